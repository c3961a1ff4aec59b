//! The [`Gate`] of a node, which its host and its tasks share.

use core::time::Duration;
use std::sync::{Mutex, MutexGuard};

use crate::driver::link_error::{LinkError, LinkErrorKind, OnLinkError};
use crate::driver::lock;
use crate::driver::runtime::{Throttle, reached};
use crate::driver::service::{Admitted, Guard};
use crate::id::NodeId;
use crate::internal::sharding::{Gate, Standing};
use crate::machine::Origin;
use crate::sharding::MAP;

/// The shortest time between two reports about one sender.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Border {
    gate: Mutex<Gate>,
    on_link_error: OnLinkError,
    reported: Mutex<Throttle<NodeId>>,
}

impl Border {
    pub(super) fn new(gate: Gate, on_link_error: OnLinkError) -> Self {
        Self { gate: Mutex::new(gate), on_link_error, reported: Mutex::new(Throttle::new(REPORT_INTERVAL)) }
    }

    pub(super) fn gate(&self) -> MutexGuard<'_, Gate> {
        lock(&self.gate)
    }

    pub(super) fn report_outdated(&self, from: NodeId) {
        if lock(&self.reported).admits(from) {
            let text =
                format!("{from} runs a release that cannot read the layout of this cluster: upgrade it");
            self.on_link_error.report(LinkError::new(LinkErrorKind::OtherCluster, None, text));
        }
    }

    pub(super) fn report(&self, from: NodeId) {
        reached("sharding: another cluster is rejected");
        if !lock(&self.reported).admits(from) {
            return;
        }
        let text = format!(
            "{from} belongs to another cluster with the same id, or runs an earlier release than all nodes of this one: correct the address, or upgrade it"
        );
        self.on_link_error.report(LinkError::new(LinkErrorKind::OtherCluster, None, text));
    }
}

impl Guard for Border {
    fn origin(&self) -> Origin {
        self.gate().origin()
    }

    fn admit(&self, from: NodeId, origin: Option<Origin>) -> Admitted {
        let standing = self.gate().admit(from, origin);
        match standing {
            Standing::Member => Admitted::All,
            Standing::Unproven => Admitted::NotesAnd(MAP),
            Standing::Stranger => {
                self.report(from);
                Admitted::Nothing
            }
        }
    }
}
