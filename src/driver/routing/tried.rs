//! What the attempts of one request have shown. A balancer shares it with the policies above and below it.
//!
//! Results cannot carry these facts: a timeout has no result, and the error of a policy hides a cause whose type is unknown.

use core::mem::take;
use std::sync::{Arc, Mutex};

use super::shared::BalancerId;
use super::{Picked, SharedBalancer};
use crate::driver::lock;
use crate::routing::EndpointId;
use crate::routing::balancer::{Outcome, Refusal};

/// The endpoints that one request was sent to. Put a new one into each request; the copies of that request share it.
/// `HttpRules` does that for you. A copy for another service, such as a mirror, needs a new one.
#[derive(Clone, Debug, Default)]
pub struct Tried(Arc<Mutex<Attempts>>);

#[derive(Debug, Default)]
struct Attempts {
    /// Balancers may be nested, and each numbers its own endpoints.
    endpoints: Vec<(BalancerId, EndpointId)>,
    running: usize,
    /// Of the running attempt.
    delivery: Delivery,
    /// Whether the attempt that has just ended shows nothing about later calls.
    is_excused: bool,
}

/// Whether a request has reached its endpoint, according to the policy of that endpoint. The greatest report counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Delivery {
    #[default]
    Unreported,
    NotSent,
    Possible,
    /// A report names no attempt, so it proves nothing while attempts overlap.
    Ambiguous,
}

impl Tried {
    /// A policy reports how its call has ended.
    pub(in crate::driver) fn report_delivery(&self, is_unsent: bool) {
        let delivery = if is_unsent { Delivery::NotSent } else { Delivery::Possible };
        let mut attempts = lock(&self.0);
        attempts.delivery = attempts.delivery.max(delivery);
    }

    /// Whether the attempt that has just ended shows nothing about later calls: it has reached no endpoint, or the balancer now
    /// avoids that endpoint.
    pub(in crate::driver) fn take_excuse(&self) -> bool {
        take(&mut lock(&self.0).is_excused)
    }
}

/// One attempt at one endpoint. It ends when it is dropped, also by a timeout.
pub(super) struct Running<S> {
    // The fields are dropped in this order. So the balancer has counted the attempt before the note asks about its endpoint.
    picked: Picked<S>,
    note: Option<Note<S>>,
}

/// Notes the end of an attempt when it is dropped.
struct Note<S> {
    tried: Tried,
    balancer: SharedBalancer<S>,
    endpoint: EndpointId,
    /// `None` after a timeout.
    outcome: Option<Outcome>,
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
        let own = attempts.endpoints.iter().filter(|(owner, _)| *owner == balancer.id());
        let avoided: Vec<_> = own.map(|(_, endpoint)| *endpoint).collect();
        let picked = balancer.pick_for(key, &avoided);
        attempts.is_excused = picked.is_err();
        let picked = picked?;
        let endpoint = picked.id();
        attempts.endpoints.push((balancer.id(), endpoint));
        attempts.delivery = if attempts.running == 0 { Delivery::Unreported } else { Delivery::Ambiguous };
        attempts.running += 1;
        let note = Note { tried: tried.clone(), balancer: balancer.clone(), endpoint, outcome: None };
        Ok(Self { picked, note: Some(note) })
    }

    pub(super) fn target(&self) -> &S {
        &self.picked
    }

    /// Whether the policy of the endpoint has sent nothing, if it has reported that.
    pub(super) fn is_unsent(&self) -> Option<bool> {
        let delivery = lock(&self.note.as_ref()?.tried.0).delivery;
        match delivery {
            Delivery::NotSent => Some(true),
            Delivery::Possible => Some(false),
            Delivery::Unreported | Delivery::Ambiguous => None,
        }
    }

    pub(super) fn finish(mut self, outcome: Outcome) {
        self.picked.finish(outcome);
        if let Some(note) = &mut self.note {
            note.outcome = Some(outcome);
        }
    }
}

impl<S> Drop for Note<S> {
    fn drop(&mut self) {
        let is_excused = match self.outcome {
            Some(Outcome::Succeeded | Outcome::Rejected) => false,
            Some(Outcome::Cancelled) => true,
            _ => !self.balancer.is_eligible(self.endpoint),
        };
        let mut attempts = lock(&self.tried.0);
        attempts.running -= 1;
        attempts.is_excused = is_excused;
    }
}
