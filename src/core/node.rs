//! A node to poll: runs any [`Machine`](crate::machine::Machine) in your own event loop, on your own transport and store (sans-I/O).
//!
//! Packets, requests, finished writes and the time go in. Packets to send, batches to write, loads, notices and the next deadline
//! come out. The node does the rest: write-ahead ordering, group commit, timers, and the checks of its peers.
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
//!         if let TypedAction::Write(records) = action {
//!             records.iter().try_for_each(|record| disk.apply(record.clone()))?;
//!             node.written(records);
//!         }
//!     }
//!     now = now.max(node.deadline().ok_or("no timer is set")?);
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # A database on bare Raft
//! A node cannot run the state on disk of `quorate::driver`. If you apply the entries of `Raft` to a database yourself, you have the
//! duties in the section "Bare Raft" of [`docs/embed/event-loop.md`], and also these:
//!
//! 1. **Store the applied index in the transaction of its commands.** Otherwise a crash skips or repeats some.
//! 2. **Classify each error.** A violated constraint occurs at all nodes, and is a result. A failed disk must stop its node.
//! 3. **Compact the log with an empty snapshot**, since the data are in the database already.
//! 4. **Sync the database before that snapshot.** After a power cut, the log could not supply the lost entries.
//! 5. **Serve copies of the database over a connection of your own.** The empty snapshot gives a follower no data.
//! 6. **After `Restore`, find a peer whose copy has reached the snapshot's index.** An older copy leaves a gap.
//! 7. **Install the copy in one atomic step**, such as the rename of a synced directory.
//! 8. **Store a second index for `recover`.** A copy may be ahead of the node's log, and `recover` refuses an index beyond that log. Skip the
//!    entries up to the copy's own index.
//! 9. **Send `Restored` from another thread than the one that takes notices.** The driver refuses requests while too many notices wait.
//!
//! One risk remains. The leader counts a follower as caught up once it has the empty snapshot. So promote a new member only after its copy has arrived.
//!
//! [`docs/embed/event-loop.md`]: ../../quorate/manual/event_loop/index.html

mod draws;
pub(crate) mod duties;
#[cfg(feature = "wire")]
mod framed;
#[cfg(feature = "wire")]
mod options;
#[cfg(feature = "wire")]
pub(crate) mod provenance;
#[cfg(feature = "wire")]
mod reassembly;
#[cfg(feature = "wire")]
mod receive;
mod typed;

#[cfg(feature = "wire")]
pub use framed::{WireAction, WireNode};
#[cfg(feature = "wire")]
pub use options::{WireOptions, WireStartError};
#[cfg(feature = "wire")]
pub use receive::{InboundStream, PacketError};
pub use typed::{TypedAction, TypedNode};
