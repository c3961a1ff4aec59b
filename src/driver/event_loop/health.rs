//! The health of any node: whether it runs, and which peers it reaches.

use core::fmt;
use core::time::Duration;

use super::disk::{DiskState, StoreDamage};
use super::error::NodeError;
use super::node::Handle;
use crate::driver::network::peers::{Directory, PeerHealth};
use crate::driver::runtime::metrics::{Counters, Metrics};
use crate::id::{ClusterId, NodeId};
use crate::machine::Machine;

/// The health report mentions the disk if its current call has lasted longer than this.
const SLOW_DISK: Duration = Duration::from_secs(1);
/// A node is not ready while a call of its disk has lasted longer than this. It equals Raft's default
/// `disk_timeout`.
const STALLED_DISK: Duration = Duration::from_secs(3);
/// A node no longer counts as running once a call of its disk has lasted so long. The liveness of a service has the same limit.
const HUNG_DISK: Duration = Duration::from_secs(60);

/// Whether a node runs, and which peers it reaches: for probes and operators. `Display` gives lines for people.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeHealth {
    /// This node.
    pub node: NodeId,
    /// Whether it runs.
    pub condition: NodeCondition,
    /// The peers that it dials, by ascending id. A node that has stopped has none.
    pub peers: Vec<PeerHealth>,
    /// The counters of the driver.
    pub metrics: Metrics,
    /// How long the present call of its disk has lasted. Zero between calls.
    pub disk_busy_for: Duration,
    /// The entries that its store cannot read, up to 32.
    pub damage: Vec<StoreDamage>,
    pub(in crate::driver) cluster: ClusterId,
    /// Why the node's adapter is not ready, with the remedy.
    pub(in crate::driver) unready_cause: Option<&'static str>,
    /// Whether the node has failed, even if `condition` is still `Stopping`. It stays there for as long as a
    /// task of the application hangs.
    has_failed: bool,
}

/// Whether a node runs.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum NodeCondition {
    /// It accepts requests.
    Running,
    /// It refuses requests, and has not stopped yet.
    Stopping,
    /// It has stopped as requested.
    Stopped,
    /// It has stopped, and `join` returns this error.
    Failed(NodeError),
}

impl NodeHealth {
    /// `outcome` is what `join` returns, once the node has stopped.
    pub(in crate::driver) fn new(
        peers: &dyn Directory,
        is_stopping: bool,
        outcome: Option<Result<(), NodeError>>,
        counters: &Counters,
        disk: &DiskState,
    ) -> Self {
        let condition = match outcome {
            Some(Ok(())) => NodeCondition::Stopped,
            Some(Err(error)) => NodeCondition::Failed(error),
            None if is_stopping => NodeCondition::Stopping,
            None => NodeCondition::Running,
        };
        Self {
            node: peers.me(),
            condition,
            peers: peers.health(),
            metrics: counters.snapshot(),
            disk_busy_for: disk.busy_for(),
            damage: disk.damage(),
            cluster: peers.identity().cluster,
            unready_cause: None,
            has_failed: false,
        }
    }

    /// Whether the node accepts requests, and its disk has not hung for a minute. It is false during a clean stop, so a liveness
    /// probe needs [`RunningNode::is_live`](crate::driver::running::RunningNode::is_live).
    #[must_use]
    pub const fn is_running(&self) -> bool {
        matches!(self.condition, NodeCondition::Running) && self.disk_busy_for.as_secs() < HUNG_DISK.as_secs()
    }

    pub(in crate::driver) fn is_live(&self) -> bool {
        let has_ended = matches!(self.condition, NodeCondition::Stopped | NodeCondition::Failed(_));
        !has_ended && !self.has_failed && self.disk_busy_for < HUNG_DISK
    }

    /// Whether the node is ready, for kinds of nodes that need no peers or quorum.
    pub(in crate::driver) fn is_ready(&self) -> bool {
        self.is_running() && self.disk_busy_for <= STALLED_DISK && self.unready_cause.is_none()
    }
}

impl<Mc: Machine> Handle<Mc> {
    /// Whether a stop of any kind has begun.
    pub(in crate::driver) fn is_stopping(&self) -> bool {
        self.shared.drain.is_stopping() || self.shared.inbox.is_stopping()
    }

    /// Whether the node runs, and which peers it reaches.
    #[must_use]
    pub fn health(&self) -> NodeHealth {
        let shared = &self.shared;
        let is_stopping = self.is_stopping();
        let health = NodeHealth::new(
            &*shared.peers,
            is_stopping,
            shared.outcome.read(Clone::clone),
            &shared.counters,
            &shared.disk,
        );
        NodeHealth { has_failed: shared.inbox.failure().is_some(), ..health }
    }
}

impl fmt::Display for NodeHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.node)?;
        match &self.condition {
            NodeCondition::Running => f.write_str("running")?,
            NodeCondition::Stopping => f.write_str("stopping")?,
            NodeCondition::Stopped => f.write_str("stopped")?,
            NodeCondition::Failed(error) => write!(f, "failed: {error}")?,
        }
        if let Some(cause) = self.unready_cause {
            write!(f, "\nnot ready: {cause}")?;
        }
        if self.disk_busy_for > SLOW_DISK {
            write!(f, "\nthe disk has hung for {:.1?}: check the device", self.disk_busy_for)?;
        }
        self.damage.iter().try_for_each(|damage| write!(f, "\n{damage}"))?;
        self.peers.iter().try_for_each(|PeerHealth { node, endpoint, is_connected }| {
            write!(f, "\n{node} at {endpoint}: {}", if *is_connected { "connected" } else { "not connected" })
        })
    }
}
