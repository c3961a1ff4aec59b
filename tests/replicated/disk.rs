//! A state on disk, in virtual time: the rules that the worlds are too small for. Hosts and their reference are those of the worlds.

#[path = "../../models/src/replicated/disk/database.rs"]
mod database;
#[path = "../../models/src/replicated/disk/host.rs"]
mod host;
#[path = "../../models/src/replicated/disk/judge.rs"]
mod judge;
#[path = "../../models/src/replicated/disk/rebuilding.rs"]
mod rebuilding;

mod batches;
#[cfg(feature = "std")]
mod check;
mod copies;
mod fixture;
mod loading;
mod room;
mod simulation;
mod starts;

use quorate_core::internal;
