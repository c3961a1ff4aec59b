//! A cluster in memory, for tests of your own application: nodes with disks, a network with message loss and
//! partitions, crashes and recovery, and virtual time.
//!
//! To test an application on the driver, with its adapters, sockets and files, use the module `simulation`. To test
//! the application of your own event loop, on real packets and encoded disks, use `WireCluster`.
//!
//! A [`Cluster`] runs any machine that [recovers](crate::durable::Recover), behind the shipped
//! [ledger](crate::ledger). It is deterministic: there is no thread, socket or clock, and random numbers come from a
//! [seed or a script](Random).
//!
#![cfg_attr(feature = "raft", doc = "```")]
#![cfg_attr(not(feature = "raft"), doc = "```ignore")]
//! use std::{sync::Arc, time::Duration};
//! use quorate::id::{ClusterId, NodeId, RequestId};
//! use quorate::raft::{Config, Member, Notice, Raft, Request};
//! use quorate::testing::Cluster;
//!
//! fn replicate(cluster: &mut Cluster<Raft<u64>>, command: u64) -> NodeId {
//!     cluster.advance(Duration::from_secs(2)); // enough for an election
//!     let leader = cluster.find(Raft::is_leader).expect("a majority elects a leader");
//!     let commands = [command].into_iter().collect();
//!     cluster.request(leader, Request::Propose { id: RequestId(command), commands });
//!     cluster.deliver_all();
//!     cluster.expect_notice(leader, |notice| {
//!         let Notice::Committed { entries, .. } = notice else { return false };
//!         entries.iter().any(|entry| entry.command() == Some(&command))
//!     });
//!     leader
//! }
//!
//! let config = Arc::new(Config::new(ClusterId(1), [1, 2, 3].map(NodeId)));
//! let mut cluster = Cluster::new(7); // any seed
//! for me in [1, 2, 3].map(NodeId) {
//!     cluster.add(me, Member { me, config: config.clone() });
//! }
//! let first = replicate(&mut cluster, 42);
//! cluster.crash(first, 0);
//! let second = replicate(&mut cluster, 43); // two of three nodes go on
//! assert_ne!(first, second);
//! ```
//!
//! # What a test controls
//! - **Messages**: deliver [one](Cluster::deliver_one), those [in flight](Cluster::deliver_round) or
//!   [all](Cluster::deliver_all); edit the [`Network`] to lose, duplicate, reorder or forge them, or to partition it.
//! - **Time**: [`Cluster::advance`] expires each timer when it is due, [`Cluster::fire`] expires one at any time.
//! - **Disks and crashes**: a [slow disk](Node::disk_works), a crash [between steps](Cluster::crash) or
//!   [in the middle of one](Node::crash_after), and a [restart](Cluster::restart).
//! - **Random faults**: [`Cluster::random_events`] lets any of this happen; a seed reproduces the run.
//! - **Requests and notices**: [`Cluster::request`] and [`Cluster::expect_notice`]; an [`Application`] responds to
//!   notices on its own.
//!
//! # What a test cannot do
//! Two mistakes make a test pass although the code is wrong, so both panic:
//! - **A timer that is not set cannot expire.**
//! - **A notice that was taken cannot be expected again.** Otherwise an old notice could stand for a new one that is
//!   missing.
//!
//! When a test fails, the cluster prints its latest events. To explore all orders of events instead of one, use the
//! model checker: the package `quorate-check`.

#[cfg(feature = "std")]
pub mod simulation;
#[cfg(feature = "std")]
mod store;

#[cfg(feature = "std")]
pub use crate::driver::service::check::check_disk_state;
#[doc(inline)]
pub use quorate_core::testing::*;
#[cfg(feature = "std")]
pub use simulation::simulate;
#[cfg(feature = "std")]
pub use store::check_store;
