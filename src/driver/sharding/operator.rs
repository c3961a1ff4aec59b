//! Requests of operators, and the progress of rebalancing.

use core::future::ready;
use core::time::Duration;
use std::sync::Arc;

use super::shared::Shared;
use super::{Error, Node, Objection, Progress, Sharded};
use crate::driver::adapter::pending::Pending;
use crate::id::{GroupId, NodeId};
use crate::internal::sharding::{MapCall, Request, colocated, operated};
use crate::sharding::{Epoch, Key, MapError};

/// Requests of operators, at any node. Each one begins when you wait for it. It ends when the map has committed it, and this
/// node's [`layout`](Self::layout) shows it. The work that follows ends with [`rest`](Self::rest).
impl<S: Sharded> Node<S> {
    /// Moves all replicas away from `node`. The map then forgets the node, which stops by itself. Its id can never return.
    /// For a node that is already down, this is a [removal](Self::remove). A node that dies later does not count as removed.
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
        if colocated::<S>(&at).is_some_and(|together| together.start != at) {
            return Pending::lazy(ready(Err(Error::Refused(Objection::Map(MapError::CannotSplit(at))))));
        }
        operate(self.shared(), Request::Split(at))
    }

    /// Merges the two shards that meet at `at`. They must be in one group: [move](Self::move_shard) one of them first.
    pub fn merge(&self, at: Key) -> Pending<(), Error> {
        operate(self.shared(), Request::Merge(at))
    }

    /// Begins to move the shard of `key` to another group of the layout. A move that cannot complete is undone.
    ///
    /// # Failures during a move
    /// These rules also hold for the moves of the planner. The times are the default of `Timing::stuck_after`.
    ///
    /// If the source has no leader, the map undoes the move. After another 10 s the destination drops its copy, and is free for other
    /// moves. The source resumes by itself once it has a leader.
    ///
    /// If the destination loses its majority before it has all keys, the map undoes the move after about 10 s. The source serves the
    /// keys meanwhile, unless it has already paused them for the last step. Paused keys resume with the undo, which needs the map's
    /// majority.
    ///
    /// A request for a paused key waits. If the pause outlasts its timeout, it fails with `NotApplied`. A write may also fail with
    /// `Unknown`.
    ///
    /// Once the phase is `Complete`, the keys belong to the destination, and wait for its majority. The source retains its copy for a
    /// recovery. It serves its other keys, but takes part in no other move until the destination has a leader or is recovered.
    pub fn move_shard(&self, key: Key, to: GroupId) -> Pending<(), Error> {
        operate(self.shared(), Request::Move(key, to))
    }

    /// Switches balancing on or off. Switch it off before you split, merge or move by hand, or the planner may revert that.
    /// Replicas still leave nodes that drain or are down.
    pub fn set_balancing(&self, is_on: bool) -> Pending<(), Error> {
        operate(self.shared(), Request::SetBalancing(is_on))
    }

    /// Sets for how long a node may fail before its replicas are replaced. `None` returns to [`down_after`](super::Timing::down_after).
    ///
    /// Refused until all nodes run a release with this request. Afterwards no node can be downgraded.
    pub fn set_repair_delay(&self, delay: Option<Duration>) -> Pending<(), Error> {
        operate(self.shared(), Request::SetRepairDelay(delay))
    }

    /// Begins or ends the maintenance of `node`. Meanwhile it retains its replicas however long it is away, and balancing waits.
    /// Its groups then survive one failure fewer. A [`drain`](Self::drain) or a [removal](Self::remove) takes precedence.
    ///
    /// Refused until all nodes run a release with this request. Afterwards no node can be downgraded.
    pub fn set_maintenance(&self, node: NodeId, is_on: bool) -> Pending<(), Error> {
        operate(self.shared(), Request::SetMaintenance(node, is_on))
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
        let (answer, is_in_doubt) = shared.call_map(MapCall::Operate(request)).await?;
        catch_up(&shared, operated(answer, is_in_doubt)?).await;
        Ok(())
    })
}

async fn catch_up(shared: &Shared, epoch: Epoch) {
    let caught_up = shared.layout_with(|layout| layout.epoch() >= epoch);
    shared.executor.timeout(shared.timing.request_timeout, caught_up).await;
}

async fn progress(shared: Arc<Shared>) -> Result<Progress, Error> {
    let (answer, _) = shared.call_map(MapCall::Progress).await?;
    let progress = answer.into_progress().ok_or(Error::AnswerNotSent)?;
    catch_up(&shared, progress.epoch).await;
    Ok(progress)
}

async fn rest(shared: Arc<Shared>) -> Result<Progress, Error> {
    loop {
        // Wait until this node has registered. Otherwise the cluster could appear to be at rest only because
        // the planner does not know about us yet.
        shared.layout_with(|layout| layout.node(shared.profile.id).is_some()).await?;
        match progress(Arc::clone(&shared)).await {
            Ok(progress) if progress.is_at_rest() => return Ok(progress),
            _ => shared.executor.sleep(shared.timing.heartbeat_interval).await,
        }
    }
}
