//! Pauses the planner during a backup or a recovery, so that it starts no moves that would interfere.

use std::sync::Arc;

use super::shared::Shared;
use super::{Error, Objection};
use crate::driver::runtime::lock;
use crate::id::NodeId;
use crate::internal::sharding::{Answer, Call, MapCall, report_interval};
use crate::replicated::Cause;
use crate::sharding::Layout;

/// Calls a function once per report interval until this value is dropped. It runs as a separate task, so it
/// continues while the owner is blocked on file I/O.
pub(super) struct Renewal {
    _owner: Arc<()>,
}

impl Renewal {
    pub(super) fn start<F: Future + Send + 'static>(
        shared: &Arc<Shared>,
        renew: impl Fn(Arc<Shared>) -> F + Send + Sync + 'static,
    ) -> Self {
        let owner = Arc::new(());
        let owned = Arc::downgrade(&owner);
        let node = Arc::clone(shared);
        shared.executor.spawn(async move {
            loop {
                node.executor.sleep(report_interval(&node.timing)).await;
                if owned.strong_count() == 0 || node.executor.is_closed() {
                    return;
                }
                renew(Arc::clone(&node)).await;
            }
        });
        Self { _owner: owner }
    }
}

/// A guard that keeps the planner from planning moves, splits and merges until it is dropped. This is best
/// effort: a new leader of the map knows nothing of the pause until our next renewal.
pub(super) struct Pause {
    pub(super) shared: Arc<Shared>,
    _renewal: Renewal,
}

impl Pause {
    /// Fails if this node already holds a pause. The map learns of the pause at the first call to
    /// [`layout`](Self::layout), or at the first renewal.
    pub(super) fn new(shared: &Arc<Shared>) -> Result<Self, Error> {
        if shared.view.change(|view| core::mem::replace(&mut view.is_pausing, true)) {
            return Err(Error::Refused(Objection::Busy(shared.profile.id)));
        }
        let renewal =
            Renewal::start(shared, |shared| async move { drop(shared.call_map(MapCall::Pause).await) });
        Ok(Self { shared: Arc::clone(shared), _renewal: renewal })
    }

    /// Starts or renews the pause. Returns a layout with every change that was committed before this call,
    /// and the best members for a new group.
    pub(super) async fn layout(&self) -> Result<(Arc<Layout>, Vec<NodeId>), Error> {
        let shared = &self.shared;
        // If another node holds the pause, keep trying for a while. A backup pauses only briefly, and the
        // pause of a dead node expires.
        let deadline = shared.executor.now().after(shared.timing.request_timeout);
        let paused = loop {
            match shared.call_map(MapCall::Pause).await?.0 {
                Answer::Paused(Err(Objection::Busy(_))) if shared.executor.now() < deadline => {
                    shared.executor.sleep(shared.timing.heartbeat_interval).await;
                }
                Answer::Paused(paused) => break paused.map_err(Error::Refused)?,
                _ => return Err(Error::AnswerNotSent),
            }
        };
        let current = shared.layout_with(|layout| layout.epoch() >= paused.epoch);
        let layout = shared.executor.timeout(shared.timing.request_timeout, current).await;
        Ok((layout.ok_or(Error::NotApplied(Cause::TimedOut))??, paused.lightest))
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        let shared = &self.shared;
        // We do not retry this call. If it is lost, the pause expires by itself, because we no longer renew
        // it.
        let leader = lock(&shared.contacts).leader();
        if let Some(leader) = leader.filter(|leader| shared.host.has_answered(*leader)) {
            shared.link.notify(leader, Call::Map(MapCall::Resume));
        }
        shared.view.change(|view| view.is_pausing = false);
    }
}
