//! The [`Gate`] of a node, which its host and its tasks share.

use core::time::Duration;
use std::sync::{Mutex, MutexGuard};

use crate::driver::network::link_error::{LinkError, LinkErrorKind, OnLinkError};
use crate::driver::runtime::{Throttle, lock, reached};
use crate::driver::service::{Admitted, Guard};
use crate::id::NodeId;
use crate::internal::sharding::{Gate, Standing};
use crate::machine::Origin;
use crate::sharding::MAP;

/// We report a rejected sender at most once in this interval.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct SharedGate {
    gate: Mutex<Gate>,
    on_link_error: OnLinkError,
    reported: Mutex<Throttle<NodeId>>,
}

impl SharedGate {
    pub(super) fn new(gate: Gate, on_link_error: OnLinkError) -> Self {
        Self { gate: Mutex::new(gate), on_link_error, reported: Mutex::new(Throttle::new(REPORT_INTERVAL)) }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Gate> {
        lock(&self.gate)
    }

    fn report_outdated(&self, from: NodeId) {
        if lock(&self.reported).admits(from) {
            let text = format!("{from} runs a release that is too old for this cluster: upgrade it");
            self.on_link_error.report(LinkError::new(LinkErrorKind::Outdated, None, text));
        }
    }

    pub(super) fn report(&self, from: NodeId) {
        reached("sharding: another cluster is rejected");
        if !lock(&self.reported).admits(from) {
            return;
        }
        let text = format!("{from} belongs to another cluster with the same id: correct the address");
        self.on_link_error.report(LinkError::new(LinkErrorKind::OtherCluster, None, text));
    }
}

impl Guard for SharedGate {
    fn origin(&self) -> Origin {
        self.lock().origin()
    }

    fn admit(&self, from: NodeId, origin: Option<Origin>) -> Admitted {
        let standing = self.lock().admit(from, origin);
        match standing {
            Standing::Member => Admitted::All,
            Standing::Unproven => Admitted::NotesAnd(MAP),
            // Every supported release sends an origin, which names the sender's cluster (see the core's
            // `systems/sharding/gate.rs`). So a sender without one needs an upgrade, and we report that
            // instead of a foreign cluster.
            Standing::Stranger if origin.is_none() => {
                self.report_outdated(from);
                Admitted::Nothing
            }
            Standing::Stranger => {
                self.report(from);
                Admitted::Nothing
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::internal::sharding::Affiliation;

    #[test]
    fn an_outdated_peer_is_not_reported_as_another_cluster() {
        let mut affiliation = Affiliation::default();
        affiliation.identity = Some(7);
        affiliation.is_sealed = true;
        let (report, reports) = std::sync::mpsc::channel();
        let on_link_error = OnLinkError::new(move |error| _ = report.send(error.kind));
        let gate = SharedGate::new(Gate::new(NodeId(1), 1, true, affiliation), on_link_error);

        assert!(matches!(gate.admit(NodeId(2), None), Admitted::Nothing));
        assert_eq!(reports.try_recv(), Ok(LinkErrorKind::Outdated));
        assert!(matches!(gate.admit(NodeId(3), Some(Origin::new(3, Some(8)))), Admitted::Nothing));
        assert_eq!(reports.try_recv(), Ok(LinkErrorKind::OtherCluster));
    }
}
