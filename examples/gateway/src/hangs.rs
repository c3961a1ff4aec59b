//! The servers whose last failure was a hang. While such a server is ejected, a retry would only spend its timeout there.
//!
//! The balancer recognises a hang by the duration of a call, which here includes uploads and long polls. So the gateway disables
//! that, and notes its own timeouts and unanswered probes.

use std::collections::BTreeSet;
use std::sync::Mutex;

use quorate::driver::routing::{Picked, SharedBalancer};
use quorate::routing::EndpointId;
use quorate::routing::balancer::Outcome;

use crate::limits::lock;
use crate::pool::Pool;

pub(crate) struct Hangs {
    servers: SharedBalancer<Pool>,
    hung: Mutex<BTreeSet<EndpointId>>,
}

impl Hangs {
    pub(crate) fn new(servers: SharedBalancer<Pool>) -> Self {
        Self { servers, hung: Mutex::default() }
    }

    /// Ends an attempt whose server has remained silent.
    pub(crate) fn finish_hung(&self, server: Picked<Pool>) {
        let current: BTreeSet<_> = self.servers.status().iter().map(|status| status.id).collect();
        let mut hung = lock(&self.hung);
        // Discovery replaces servers, so the set would otherwise grow for ever.
        hung.retain(|id| current.contains(id));
        hung.insert(server.id());
        drop(hung);
        server.finish(Outcome::Failed);
    }

    /// Ends any other attempt. Each ejection follows a failure, so other outcomes need no note.
    pub(crate) fn finish(&self, server: Picked<Pool>, outcome: Outcome) {
        if outcome == Outcome::Failed {
            lock(&self.hung).remove(&server.id());
        }
        server.finish(outcome);
    }

    /// The servers that an attempt should avoid after those `tried`.
    pub(crate) fn avoided(&self, tried: &[EndpointId]) -> Vec<EndpointId> {
        let mut avoided = tried.to_vec();
        if !tried.is_empty() {
            let ejected = self.servers.status().into_iter().filter(|status| status.is_ejected);
            let hung = lock(&self.hung);
            avoided.extend(ejected.map(|status| status.id).filter(|id| hung.contains(id)));
        }
        avoided
    }
}
