//! A node to poll: runs any [`Machine`](crate::machine::Machine) in your own event loop, on your own transport and store (sans-I/O).
//!
//! Packets, requests, finished [jobs](StoreJob) and the time go in. Packets to send, jobs for the store, notices and the next
//! deadline come out. The node does the rest: write-ahead ordering, group commit, timers, and the addresses and checks of its peers.
//!
//! | type | exchanges | use it if |
//! |---|---|---|
//! | `WireNode` (feature `wire`) | bytes | your transport carries datagrams or streams |
//! | [`TypedNode`] | messages | you encode messages yourself, or all nodes are in one process |
//!
//! A `WireNode` contains a `TypedNode`, and so does the event loop of `quorate::driver`. The page [`docs/embed/event-loop.md`] of the manual
//! has a whole program.
//!
#![cfg_attr(feature = "raft", doc = "```")]
#![cfg_attr(not(feature = "raft"), doc = "```ignore")]
//! use quorate::durable::{Image, Recover};
//! use quorate::id::{ClusterId, NodeId};
//! use quorate::node::{TypedAction, TypedNode};
//! use quorate::raft::{Config, Member, Raft};
//! use quorate::time::Time;
//!
//! // A cluster of one node, with a disk in memory and a virtual clock.
//! let me = NodeId(1);
//! let mut disk = Image::default();
//! let member = Member { me, config: Config::new(ClusterId(1), [me]).into() };
//! let mut node = TypedNode::new(me, Raft::<u64>::recover(member, &disk, 0)?, 7);
//! let mut now = Time::ZERO;
//! while !node.machine().is_leader() {
//!     while let Some(action) = node.poll(now) {
//!         if let TypedAction::Store(job) = action {
//!             node.done(job.run(&mut disk)?, now);
//!         }
//!     }
//!     now = now.max(node.deadline().ok_or("no timer is set")?);
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! [`docs/embed/event-loop.md`]: ../../quorate/manual/event_loop/index.html

#[cfg(feature = "wire")]
mod addresses;
mod blocking;
mod draws;
pub(crate) mod duties;
#[cfg(feature = "wire")]
mod framed;
mod job;

#[cfg(feature = "wire")]
mod options;
#[cfg(feature = "wire")]
pub(crate) mod provenance;
#[cfg(feature = "wire")]
mod reassembly;
#[cfg(feature = "wire")]
mod receive;
mod schedule;
mod typed;
#[cfg(feature = "wire")]
mod warning;

#[cfg(feature = "wire")]
pub use addresses::PeerAddress;
pub use blocking::{BlockingStore, DiskSpace};
#[cfg(feature = "wire")]
pub use framed::{WireAction, WireNode};
pub use job::{ClaimJob, JobDone, LoadJob, MeasureJob, StoreJob, StoreWarning, WriteJob};
#[cfg(feature = "wire")]
pub use options::{WireOptions, WireStartError};
#[cfg(feature = "wire")]
pub use receive::{InboundStream, StreamStep};
pub use schedule::{JobDoneOf, StoreJobOf};
pub use typed::{TypedAction, TypedNode};
#[cfg(feature = "wire")]
pub use warning::{NodeWarning, PacketError};
