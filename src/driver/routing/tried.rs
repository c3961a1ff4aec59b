//! `Tried`, the shared record of one request's attempts. Through it, a balancer exchanges information with
//! the admission policy that wraps it and with the policies of its endpoints. The logic is in
//! `core/systems/routing/tried.rs`.

use std::sync::{Arc, Mutex};

use super::{Picked, SharedBalancer};
use crate::driver::runtime::lock;
use crate::internal::routing::{TriedEndpoints, has_untried, is_isolated_failure};
use crate::routing::EndpointId;
use crate::routing::balancer::{Outcome, Refusal};

/// The endpoints that one request was sent to. Put a new one into each request; the copies of that request share it.
/// `HttpRules` does that for you. A copy for another service, such as a mirror, needs a new one.
#[derive(Clone, Debug, Default)]
pub struct Tried(Arc<Mutex<TriedEndpoints>>);

impl Tried {
    pub(in crate::driver) fn report_delivery(&self, is_unsent: bool) {
        lock(&self.0).report_delivery(is_unsent);
    }

    pub(in crate::driver) fn take_excuse(&self) -> bool {
        lock(&self.0).take_excuse()
    }

    pub(in crate::driver) fn is_running(&self) -> bool {
        lock(&self.0).is_running()
    }

    pub(in crate::driver) fn has_alternative(&self) -> bool {
        lock(&self.0).has_alternative()
    }
}

/// One attempt in flight at one endpoint. Dropping it records the attempt as finished, so that also happens
/// if a timeout cancels it.
pub(super) struct Running<S> {
    // The order of these fields matters, because it is their drop order. `picked` must report the attempt to
    // the balancer before `note` asks the balancer whether the failure is isolated.
    picked: Picked<S>,
    note: Option<Note<S>>,
}

/// A guard that records the end of an attempt in the request's `Tried` when it is dropped.
struct Note<S> {
    tried: Tried,
    balancer: SharedBalancer<S>,
    endpoint: EndpointId,
    /// Set by `Running::finish`. It stays `None` if the attempt was dropped unfinished, as happens on a
    /// timeout.
    outcome: Option<Outcome>,
    is_unsent: bool,
}

impl<S> Running<S> {
    /// Picks an endpoint, and avoids those in `tried`.
    pub(super) fn begin(
        balancer: &SharedBalancer<S>,
        key: Option<&[u8]>,
        tried: Option<&Tried>,
    ) -> Result<Self, Refusal> {
        let Some(tried) = tried else {
            return Ok(Self { picked: balancer.pick_for(key, &[])?, note: None });
        };
        let mut attempts = lock(&tried.0);
        let picked = balancer.pick_for(key, &attempts.avoided(balancer.id()));
        let picked = picked.inspect_err(|_| attempts.refuse())?;
        let endpoint = picked.id();
        attempts.begin(balancer.id(), endpoint);
        // This pick may have taken the last untried endpoint. Update the flag now, because a hedge may start
        // before this attempt finishes.
        if attempts.has_alternative() {
            note_alternative(&mut attempts, balancer);
        }
        let note = Note {
            tried: tried.clone(),
            balancer: balancer.clone(),
            endpoint,
            outcome: None,
            is_unsent: false,
        };
        Ok(Self { picked, note: Some(note) })
    }

    pub(super) fn target(&self) -> &S {
        &self.picked
    }

    /// Whether this attempt has certainly sent nothing, according to the endpoint's own policy. `None` if
    /// there is no such report.
    pub(super) fn is_unsent(&self) -> Option<bool> {
        lock(&self.note.as_ref()?.tried.0).is_unsent()
    }

    pub(super) fn finish(mut self, outcome: Outcome, is_unsent: bool) {
        self.picked.finish(outcome);
        if let Some(note) = &mut self.note {
            note.outcome = Some(outcome);
            note.is_unsent = is_unsent;
        }
    }
}

impl<S> Drop for Note<S> {
    fn drop(&mut self) {
        let mut attempts = lock(&self.tried.0);
        attempts.end(self.outcome, || {
            self.balancer.inspect(|balancer| is_isolated_failure(balancer, self.endpoint, self.is_unsent))
        });
        if self.outcome != Some(Outcome::Succeeded) {
            note_alternative(&mut attempts, &self.balancer);
        }
    }
}

fn note_alternative<S>(attempts: &mut TriedEndpoints, shared: &SharedBalancer<S>) {
    attempts.note_alternative(shared.id(), |tried| shared.inspect(|balancer| has_untried(balancer, tried)));
}
