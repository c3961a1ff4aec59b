//! Leaderless registers as pure machines.

mod fixture;
mod limits;
mod registers;
mod stores;
