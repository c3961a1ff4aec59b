//! Leaderless registers as pure machines. They need no real time, so `cargo test-quick` runs them.

mod fixture;
mod limits;
mod registers;
mod stores;
