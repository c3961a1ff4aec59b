//! The pause of the planner, for a backup or a rescue.

use std::sync::Arc;

use super::shared::Shared;
use super::{Error, Objection};
use crate::driver::runtime::lock;
use crate::id::NodeId;
use crate::internal::sharding::{Answer, Call, MapCall};
use crate::replicated::Cause;
use crate::sharding::Layout;

/// Repeats a call in each report interval until it is dropped, also while its owner blocks on a file.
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
                node.executor.sleep(node.timing.report_interval).await;
                if owned.strong_count() == 0 || node.executor.is_closed() {
                    return;
                }
                renew(Arc::clone(&node)).await;
            }
        });
        Self { _owner: owner }
    }
}

/// No move, split or merge is planned until this is dropped, unless the map changes its leader.
pub(super) struct Pause {
    pub(super) shared: Arc<Shared>,
    _renewal: Renewal,
}

impl Pause {
    /// The pause begins with the first call of [`layout`](Self::layout).
    pub(super) fn new(shared: &Arc<Shared>) -> Result<Self, Error> {
        if shared.view.change(|view| core::mem::replace(&mut view.is_pausing, true)) {
            return Err(Error::Refused(Objection::Busy(shared.profile.id)));
        }
        let renewal =
            Renewal::start(shared, |shared| async move { drop(shared.call_map(MapCall::Pause).await) });
        Ok(Self { shared: Arc::clone(shared), _renewal: renewal })
    }

    /// A layout with every change that was committed before this call, and the best members for a new group.
    pub(super) async fn layout(&self) -> Result<(Arc<Layout>, Vec<NodeId>), Error> {
        let shared = &self.shared;
        // The pause of a backup is short, and that of a node that has died expires.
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
        // If this call is lost, the pause expires.
        let leader = lock(&shared.contacts).leader();
        if let Some(leader) = leader.filter(|leader| shared.has_operations(*leader)) {
            shared.link.notify(leader, Call::Map(MapCall::Resume));
        }
        shared.view.change(|view| view.is_pausing = false);
    }
}
