//! Leaderless registers as pure machines.

mod fixture;
mod limits;
mod links;
mod overload;
mod registers;
mod stores;
