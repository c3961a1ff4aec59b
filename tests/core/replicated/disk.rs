//! A state on disk, in virtual time: the rules that the worlds are too small for. Hosts and their reference are those of the worlds.

#[path = "../../../models/src/replicated/disk/database.rs"]
mod database;
#[path = "../../../models/src/replicated/generated/disk/fixture.rs"]
mod fixture;
#[path = "../../../models/src/replicated/disk/host.rs"]
mod host;
#[allow(dead_code, reason = "the worlds and the generated runs use other parts")]
#[path = "../../../models/src/replicated/disk/judge.rs"]
mod judge;
#[allow(dead_code, reason = "the worlds and the generated runs use other parts")]
#[path = "../../../models/src/replicated/disk/rebuilding.rs"]
mod rebuilding;

mod batches;
mod copies;
mod loading;
mod room;
mod starts;

use quorate_core::internal;
