//! Requests of operators, and the progress of rebalancing.

use core::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::link::{Answer, MapCall};
use super::shared::Shared;
use super::steward::Request;
use super::{Error, Node, Objection, Sharded};
use crate::driver::Pending;
use crate::id::{GroupId, NodeId};
use crate::replicated::Cause;
use crate::sharding::{Epoch, Key, MapError, Obstacle, Shortfall};

/// Requests of operators, at any node. Each one begins when you wait for it. It ends when the map has committed it, and this
/// node's [`layout`](Self::layout) shows it. The work that follows ends with [`rest`](Self::rest).
impl<S: Sharded> Node<S> {
    /// Moves all replicas away from `node`. The map then forgets the node, which stops by itself. Its id can never return.
    ///
    /// Refused if fewer than [`replicas`](crate::sharding::Goals::replicas) nodes would remain.
    pub fn drain(&self, node: NodeId) -> Pending<(), Error> {
        operate(self.shared(), Request::Drain(node))
    }

    /// Ends a [`drain`](Self::drain) or [removal](Self::remove), if the map has not forgotten the node yet.
    pub fn cancel_drain(&self, node: NodeId) -> Pending<(), Error> {
        operate(self.shared(), Request::CancelDrain(node))
    }

    /// As [`drain`](Self::drain), for a dead node: its replicas are replaced at once. Refused while it sends heartbeats.
    pub fn remove(&self, node: NodeId) -> Pending<(), Error> {
        operate(self.shared(), Request::Remove(node))
    }

    /// Makes `at` the start of a shard. No data moves. With hash slots, `at` is a [`Key::slot_start`].
    pub fn split(&self, at: Key) -> Pending<(), Error> {
        operate(self.shared(), Request::Split(at))
    }

    /// Merges the two shards that meet at `at`. They must be in one group: [move](Self::move_shard) one of them first.
    pub fn merge(&self, at: Key) -> Pending<(), Error> {
        operate(self.shared(), Request::Merge(at))
    }

    /// Begins to move the shard of `key` to another group of the layout. A move that cannot complete is undone.
    pub fn move_shard(&self, key: Key, to: GroupId) -> Pending<(), Error> {
        operate(self.shared(), Request::Move(key, to))
    }

    /// Switches balancing on or off. Switch it off before you split, merge or move by hand, or the planner may revert that.
    /// Replicas still leave nodes that drain or are down.
    pub fn set_balancing(&self, is_on: bool) -> Pending<(), Error> {
        operate(self.shared(), Request::SetBalancing(is_on))
    }

    /// What the cluster has left to do, as the leader of the map sees it.
    pub fn progress(&self) -> Pending<Progress, Error> {
        Pending::lazy(progress(Arc::clone(self.shared())))
    }

    /// Waits until the cluster [is at rest](Progress::is_at_rest). It has no timeout, and fails only if this node stops.
    pub fn rest(&self) -> Pending<Progress, Error> {
        Pending::lazy(rest(Arc::clone(self.shared())))
    }
}

fn operate(shared: &Arc<Shared>, request: Request) -> Pending<(), Error> {
    let shared = Arc::clone(shared);
    Pending::lazy(async move {
        let epoch = match shared.call_map(MapCall::Operate(request)).await? {
            (Answer::Operated(Ok(epoch)), _) => epoch,
            // The boundary may be gone because an earlier attempt has merged the shards.
            (Answer::Operated(Err(Objection::Map(MapError::CannotMerge(_)))), true) => {
                return Err(Error::Unknown(Cause::TimedOut));
            }
            (Answer::Operated(Err(objection)), _) => return Err(Error::Refused(objection)),
            _ => return Err(Error::AnswerNotSent),
        };
        catch_up(&shared, epoch).await;
        Ok(())
    })
}

async fn catch_up(shared: &Shared, epoch: Epoch) {
    let caught_up = shared.layout_with(|layout| layout.epoch() >= epoch);
    shared.executor.timeout(shared.timing.request_timeout, caught_up).await;
}

async fn progress(shared: Arc<Shared>) -> Result<Progress, Error> {
    let (Answer::Progress(progress), _) = shared.call_map(MapCall::Progress).await? else {
        return Err(Error::AnswerNotSent);
    };
    catch_up(&shared, progress.epoch).await;
    Ok(progress)
}

async fn rest(shared: Arc<Shared>) -> Result<Progress, Error> {
    loop {
        // The planner must know this node.
        shared.layout_with(|layout| layout.node(shared.me).is_some()).await?;
        match progress(Arc::clone(&shared)).await {
            Ok(progress) if progress.is_at_rest() => return Ok(progress),
            _ => shared.executor.sleep(shared.timing.heartbeat_interval).await,
        }
    }
}

/// What a cluster has left to do. `Display` gives one line for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Progress {
    /// The epoch of the layout.
    pub epoch: Epoch,
    /// The number of shards; 0 until the cluster is founded.
    pub shards: usize,
    /// The moves that have not ended.
    pub moves: usize,
    /// The changes that are due now. Others may follow them.
    pub planned: usize,
    /// The nodes that drain, or are being removed.
    pub leaving: Vec<NodeId>,
    /// The nodes that miss heartbeats. The planner waits until they are up or down.
    pub silent: Vec<NodeId>,
    /// The nodes that were silent for [`down_after`](super::Timing::down_after).
    pub down: Vec<NodeId>,
    /// The replicas that have halted on nodes that run, for example after a panic. They are not replaced.
    pub halted: Vec<(NodeId, GroupId)>,
    /// The goals that need an operator.
    pub shortfalls: Vec<Shortfall>,
    /// The groups that have recently given up a move, and why.
    pub obstacles: Vec<(GroupId, Obstacle)>,
}

impl Progress {
    /// Whether the cluster is founded, nothing moves or is planned, and no node is leaving or silent. There may be
    /// [`shortfalls`](Self::shortfalls), [`halted`](Self::halted) replicas, and nodes that are down.
    #[must_use]
    pub const fn is_at_rest(&self) -> bool {
        self.shards > 0
            && self.moves == 0
            && self.planned == 0
            && self.leaving.is_empty()
            && self.silent.is_empty()
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} shards, {} moving, {} changes planned", self.shards, self.moves, self.planned)?;
        for (nodes, state) in [(&self.leaving, "leaving"), (&self.silent, "silent"), (&self.down, "down")] {
            nodes.iter().try_for_each(|node| write!(f, "; {node} is {state}"))?;
        }
        for (node, group) in &self.halted {
            write!(f, "; {group} has halted on {node}: correct the cause, and restart the node")?;
        }
        self.obstacles.iter().try_for_each(|(group, obstacle)| write!(f, "; {group}: {obstacle}"))?;
        self.shortfalls.iter().try_for_each(|shortfall| write!(f, "; {shortfall}"))
    }
}
