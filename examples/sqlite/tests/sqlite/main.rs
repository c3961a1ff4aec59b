//! The example as real processes, and the driver of a state on disk within this process.

mod check;
mod clients;
mod copies;
mod duties;
mod fixture;
mod guide;
mod kills;
mod processes;
mod program;
mod released;
mod room;
mod serving;
mod starting;
mod tally;
mod wrong_copies;
