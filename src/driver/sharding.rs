//! A sharded service: runs a [`Keyed`] state machine on many Raft groups, and rebalances them while they are written to.
//!
//! # Start here
//! 1. Implement [`Keyed`] for your state machine.
//! 2. In each process, call [`Setup::create`] once, and [`Setup::start`] at each start.
//! 3. Call [`Node::write`] and [`Node::read`] at any node. An [`Error`] states whether the command may have run.
//!
//! A [`Node`] routes requests, holds the replicas that the [`Layout`] gives it, and moves shards. The leader of the shard map detects
//! failures and runs the planner. [`docs/systems/sharding.md`] has a whole program, and [`docs/operate/operating-shards.md`] is the runbook.
//!
//! # Example
//! ```no_run
//! # use quorate::driver::sharding::{Setup, Sharded};
//! # use quorate::id::{ClusterId, NodeId};
//! # fn run<Counters: Sharded<Command = (String, u64), Query = String>>() -> Result<(), Box<dyn std::error::Error>> {
//! let nodes = [(NodeId(1), "db1:7100"), (NodeId(4), "db4:7100")];
//! let setup = Setup::new(ClusterId(1), NodeId(4), nodes).joining().in_domain("rack-2");
//! # #[cfg(feature = "tls")]
//! let setup = setup.with_secret_file("secret")?; // needed beyond loopback
//! setup.create("data")?;
//! let node = setup.start::<Counters>("data")?;
//! node.write(("visits".into(), 1)).wait()?;
//! node.drain(NodeId(2)).wait()?;
//! println!("{}", node.rest().wait()?);
//! # Ok(()) }
//! ```
//!
//! A move frees the disk of its source at that group's next [snapshot](crate::replicated::Config::compact_after_bytes), or when the
//! group is retired.
//!
//! The machines of the core make all decisions. This module waits, sends and stores for them.
//!
//! # Calls of an operator
//!
//! | task | call, at any node |
//! |---|---|
//! | add a node | start it with a new id, one running node, and [`Setup::joining`] |
//! | separate replicas | [`Setup::in_domain`] |
//! | remove a node | [`drain`](Node::drain); [`remove`](Node::remove) if it is dead |
//! | stop a node | [`shutdown_gracefully`](Node::shutdown_gracefully) or `shutdown`, then `join` |
//! | postpone repairs | [`set_maintenance`](Node::set_maintenance), [`set_repair_delay`](Node::set_repair_delay) |
//! | arrange by hand | `set_balancing(false)`, then [`split`](Node::split), [`merge`](Node::merge), or [`move_shard`](Node::move_shard) and `rest` |
//! | watch the cluster | [`progress`](Node::progress), `rest`, [`layout`](Node::layout), [`is_available`](Node::is_available); a [`Hindrance`] says what it waits for |
//! | watch this node | [`overall_health`](Node::overall_health), `health`, `peers`, `to_prometheus` |
//! | back up | [`backup`](Node::backup), and the function [`verify_backup`] |
//! | recover (experimental) | [`plan_recovery`](Node::plan_recovery), [`recover_group_unless_older`](Node::recover_group_unless_older), [`restore`](Node::restore), [`give_up_group`](Node::give_up_group); [`Setup::restoring`], [`Setup::salvage_from`] |
//! | change timeouts and the pace of moves | [`Timing`] |
//!
//! [`rest`](Node::rest) waits until no move or repair remains. Like `ready`, it has no timeout. While they wait, `progress` has the reasons.
//! If the map does not answer, `map_error` has the failure. A node that joins with a wrong cluster id, or a running node's id, gets no answer.
//!
//! # Limits
//!
//! | what | limit |
//! |---|---|
//! | one request | its keys must [share a shard](Keyed::colocated_prefix), so scan shard by shard |
//! | the layout, and an answer from another node | each must fit into one message: 8 MiB by default |
//! | balancing | the planner evens out bytes, not requests |
//! | the cost of a move | groups have fixed members, so a move rewrites the shard on all replicas of its new group, even those that had it |
//! | the end of a move | its keys pause. If the map or one of the two groups loses its majority just then, they may [pause until that returns](Node::move_shard) |
//! | without the map | groups serve, but nothing moves, and a restarted node cannot `write`. It can `write_here` |
//! | a group that has lost a majority of its disks | it serves nothing until an operator [recovers it](Node::recover_group) |
//! | a machine with an archive | it can neither move nor be backed up |
//! | a machine with deadlines | it needs [`Keyed::expiring`] for moves and backups |
//!
//! # What is checked
//! `cargo verify check sharding` explores moves under faults, and the decisions of a node with the code that the node runs: the retries
//! and errors of requests, the detection of dead nodes, the voters of the map, and the creation and deletion of replicas. Further
//! worlds take a backup, lose a group, and lose the map, at each step of a move. The simulation runs whole nodes that are half dead or
//! full, and backups and restores under random faults.
//!
//! # Two clusters with one id
//!
//! An address may pass from one cluster to another with the same `ClusterId`. So each cluster draws a random identity, which every message carries.
//! A node drops the messages of another identity, and reports
//! `LinkErrorKind::OtherCluster`. A node that joins takes the identity of the first node that answers, so check that address.
//!
#![cfg_attr(feature = "manual", doc = "[`docs/systems/sharding.md`]: crate::manual::sharding")]
#![cfg_attr(
    feature = "manual",
    doc = "[`docs/operate/operating-shards.md`]: crate::manual::operating_shards"
)]

// | file | concern |
// |---|---|
// | `route.rs`, `operator.rs` | the requests of clients and of operators |
// | `follow.rs` | heartbeats, which also fetch the layout |
// | `keeper.rs`, `saved.rs` | the groups, peers and saved layout of this node |
// | `leader.rs`, `supervisor.rs` | the leader of a data group, and that of the map |
// | `link.rs`, `gate.rs` | calls between nodes, and the rejection of other clusters |
// | `backup.rs`, `backup_file.rs`, `pause.rs` | backups, and the pause of the planner |
// | `recovery.rs`, `survivors.rs`, `salvage.rs`, `recovery_error.rs` | lost groups, and a lost map |
// | `monitoring.rs` | probes and metrics |
// | `shared.rs`, `replica.rs` | what the tasks of a node share |

mod backup;
mod backup_file;
mod follow;
mod gate;
mod keeper;
mod leader;
mod link;
mod monitoring;
mod operator;
mod pause;
mod recovery;
mod recovery_error;
mod replica;
mod route;
mod salvage;
mod saved;
mod setup;
mod shared;
mod supervisor;
mod survivors;
mod windows;

use core::fmt;
use core::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::service::{Health, Served};
use crate::driver::adapter::pending::Pending;
use crate::driver::adapter::reply::ReplyFuture;
use crate::driver::adapter::running::{RunningNode, forward_lifecycle};
use crate::driver::event_loop::error::NodeError;
use crate::driver::runtime::monitor::block_on;
use crate::id::{GroupId, NodeId};
use crate::internal::sharding::{Read, Write};
use crate::replicated::{Data, StateMachine};
use crate::sharding::{Epoch, Keyed, Layout};
use shared::Shared;

#[doc(inline)]
pub use crate::internal::sharding::{
    Error, Hindrance, Moved, Objection, Progress, Rescued, ShardBackup, Timing,
};
pub use backup_file::verify_backup;
pub use recovery_error::RecoveryError;
pub use salvage::SalvageSources;
pub use setup::Setup;

/// A keyed state machine whose requests can be repeated, and sent to other nodes. Implemented for every such machine.
pub trait Sharded: Keyed + Served + StateMachine<Command: Clone, Query: Data + Clone, Answer: Data> {}

impl<S> Sharded for S where S: Keyed + Served + StateMachine<Command: Clone, Query: Data + Clone, Answer: Data>
{}

/// The handle to a running node. Clones refer to the same node, which stops [cleanly](Self::shutdown) when the last one is
/// dropped.
///
/// Requests never block. Requests that are pending at the same time may take effect in any order.
///
/// # The voters of the map
/// The map has as many voters as the cluster had founders, and at least three. Another node gets the vote of a dead one. If none is
/// free, the map regains that vote when a node returns or joins. Votes spread over the failure domains, and an even number is rounded
/// down if they must share domains.
///
/// # Nodes that are half dead
/// The times are the defaults. The *delay* is that of `set_repair_delay`.
///
/// | fault | how it is found | what follows |
/// |---|---|---|
/// | its disk hangs | each node syncs one byte every two seconds | after 14 s without a sync its heartbeats no longer count, as if it were dead |
/// | its disk is slow | that sync exceeds `disk_timeout`, by default 3 s | it gets no shards, and is emptied after the delay |
/// | it cannot reach some nodes | each node reports its broken links | one end of each link gets no shards, and is emptied after the delay |
/// | it comes and goes | its absences add up, until it has worked for 30 s | it gets no shards, and is emptied once they reach the delay |
///
/// In the last three cases the node is not marked down, because a group may need it for a majority. Another node relays what a broken
/// link cannot carry: calls to the leader of the map, and Raft's messages. So a group with one dead member, and a broken link between
/// the other two, still has a leader, and is repaired.
///
/// # The identity of the cluster
/// Each cluster draws a random identity. Every message carries it, and each node saves it with its layout.
pub struct Node<S>(Arc<Running>, PhantomData<fn() -> S>);

struct Running {
    shared: Arc<Shared>,
    /// Whether the background tasks were started. A clean stop runs on them, so without them `drop` must stop
    /// the node abruptly.
    has_started: bool,
}

/// Requests of clients.
impl<S: Sharded> Node<S> {
    /// Applies a command exactly once, wherever its keys are. The node repeats it after lost messages, failovers and moves, until
    /// [`request_timeout`](Timing::request_timeout). Repeat it yourself only after an error other than [`Error::Unknown`].
    ///
    /// While a group is slow, further writes to it wait at this node. One that times out there fails as [`Error::NotApplied`].
    /// The first write after a start needs the map, for a session.
    pub fn write(&self, command: S::Command) -> ReplyFuture<S::Response, Error> {
        route::anywhere(self.shared(), Write::<S>(command))
    }

    /// A linearizable read, wherever its keys are.
    pub fn read(&self, query: S::Query) -> ReplyFuture<S::Answer, Error> {
        route::anywhere(self.shared(), Read::<S>(query))
    }

    /// For a server whose clients route: applies a command at most once if this node has a replica of its keys, and otherwise
    /// fails with [`Error::Moved`]. It needs no session, and the group retains no response.
    ///
    /// The command is submitted at once. If its keys are moving, it is repeated while you wait for it.
    pub fn write_here(&self, command: S::Command) -> Pending<S::Response, Error> {
        Pending::lazy(route::here(self.shared(), Write::<S>(command)))
    }

    /// As [`write_here`](Self::write_here), for a linearizable read.
    pub fn read_here(&self, query: S::Query) -> Pending<S::Answer, Error> {
        Pending::lazy(route::here(self.shared(), Read::<S>(query)))
    }

    /// As [`read_here`](Self::read_here), but the answer may be of any age. It waits only until this node's replica has
    /// [caught up](super::service::Service::read_caught_up) once since its start, and afterwards needs no other node.
    pub fn read_caught_up(&self, query: S::Query) -> Pending<S::Answer, Error> {
        Pending::lazy(route::here(self.shared(), Read::<S, true>(query)))
    }
}

/// Inspecting and stopping a node.
impl<S: Sharded> Node<S> {
    /// The id of this node.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.shared().profile.id
    }

    /// The newest layout that this node knows. It is empty until the node has reached the map.
    #[must_use]
    pub fn layout(&self) -> Arc<Layout> {
        self.shared().layout()
    }

    /// Waits for a layout after `epoch`. It has no timeout.
    pub fn layout_after(&self, epoch: Epoch) -> Pending<Arc<Layout>, Error> {
        let shared = Arc::clone(self.shared());
        Pending::lazy(async move { shared.layout_with(|layout| layout.epoch() > epoch).await })
    }

    /// Waits until the layout has this node, and an owner for every key. A new cluster needs all of its founders for that. It has
    /// no timeout, and fails with [`Error::Refused`] if the cluster refuses this node.
    pub fn ready(&self) -> Pending<(), Error> {
        let shared = Arc::clone(self.shared());
        Pending::lazy(
            async move { shared.layout_with(|layout| shared.profile.is_ready(layout)).await.map(drop) },
        )
    }

    /// The node that clients should ask for the keys of `group`: its leader if this node knows it, or else a likely one. The
    /// group may also be the [map](crate::sharding::MAP).
    #[must_use]
    pub fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        if group == crate::sharding::MAP {
            return self.shared().map_leader();
        }
        let leader = self.shared().replica(group).and_then(|replica| replica.health().status.leader);
        leader.or_else(|| {
            let layout = self.layout();
            self.shared().contacts_of(&layout, group).members(&layout, group).first().copied()
        })
    }

    /// The health of each replica on this node, that of the [map](crate::sharding::MAP) first. A replica that has halted stays
    /// down until the next start, while the others continue.
    #[must_use]
    pub fn health(&self) -> Vec<(GroupId, Health)> {
        self.shared().health()
    }

    /// The nodes that this node dials, and whether it reaches them.
    #[must_use]
    pub fn peers(&self) -> Vec<crate::driver::network::peers::PeerHealth> {
        self.shared().host.health().peers
    }

    /// The counters of all groups on this node together, since its start.
    #[must_use]
    pub fn metrics(&self) -> crate::driver::runtime::metrics::Metrics {
        self.shared().host.metrics()
    }

    /// The bytes that this node has copied out of its groups since its start.
    #[must_use]
    pub fn copied_bytes(&self) -> u64 {
        self.shared().copied_bytes.load(Relaxed)
    }

    /// Stops the node cleanly; returns at once. Then call [`join`](Self::join).
    ///
    /// New requests fail. The node stops once its pending requests are answered, or else after
    /// [`stop_timeout`](super::Limits::stop_timeout). If a write fails meanwhile and its reply was dropped, `join` returns
    /// [`NodeError::Unfinished`].
    pub fn shutdown(&self) {
        self.shared().stop_cleanly();
    }

    /// Stops the node as a crash would; returns at once. Pending requests fail.
    pub fn shutdown_now(&self) {
        self.shared().stop(None);
    }

    /// Refuses new requests, hands over each leadership, and stops the node; returns at once. Then call [`join`](Self::join).
    pub fn shutdown_gracefully(&self) {
        self.shared().stop_gracefully();
    }

    /// Blocks until the node has stopped, and has closed its sockets and its store. A [drained](Self::drain) node stops by itself.
    ///
    /// # Errors
    /// [`NodeError`], if the node stopped because of a failure, or was refused by the cluster.
    pub fn join(&self) -> Result<(), NodeError> {
        let failure = block_on(self.shared().ended());
        self.shared().host.join().and(failure)
    }

    /// As [`join`](Self::join), for asynchronous code.
    ///
    /// # Errors
    /// [`NodeError`], if the node stopped because of a failure, or was refused by the cluster.
    pub async fn join_async(&self) -> Result<(), NodeError> {
        let failure = self.shared().ended().await;
        self.shared().host.join_async().await.and(failure)
    }

    fn shared(&self) -> &Arc<Shared> {
        &self.0.shared
    }
}

impl<S: Sharded> RunningNode for Node<S> {
    forward_lifecycle!();

    fn shutdown_gracefully(&self) {
        self.shutdown_gracefully();
    }

    fn is_live(&self) -> bool {
        self.overall_health().is_live()
    }

    fn is_ready(&self) -> bool {
        self.overall_health().is_ready()
    }

    fn to_prometheus(&self) -> String {
        self.to_prometheus()
    }
}

impl<S> Clone for Node<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0), PhantomData)
    }
}

impl<S> fmt::Debug for Node<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Node").field(&self.0.shared.profile.id).finish()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.has_started {
            self.shared.stop_cleanly();
        } else {
            self.shared.stop(None);
        }
    }
}
