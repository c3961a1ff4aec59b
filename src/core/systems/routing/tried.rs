//! A record of the attempts of one request: which endpoints they went to, and what became of them. A balancer
//! shares it with the admission policy that wraps it (*above*), and with the policies of the individual
//! endpoints (*below*).
//!
//! This cannot travel in the results, because a timeout has no result, and a policy's error type hides the
//! underlying cause.

use alloc::vec::Vec;
use core::mem::take;

use super::EndpointId;
use super::balancer::Outcome;

/// Identifies a balancer. A request may pass through nested balancers, and each has its own endpoint ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BalancerId(pub usize);

/// The attempts of one request. With hedging, several may be in flight together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TriedEndpoints {
    endpoints: Vec<(BalancerId, EndpointId)>,
    running: usize,
    /// Whether the attempt in flight has reached its endpoint.
    delivery: Delivery,
    /// Whether the attempt that has just finished is *excused*: its failure says nothing about the service as
    /// a whole, so a circuit breaker above the balancer should ignore it.
    is_excused: bool,
    has_alternative: bool,
}

/// Whether a request has reached its endpoint, as reported by that endpoint's policy. Of several reports we
/// keep the maximum, so `NotSent` never overrides `Possible`, whichever arrives first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Delivery {
    #[default]
    Unreported,
    NotSent,
    Possible,
    /// Several attempts are in flight. A report does not say which one it is about, so we cannot use it.
    Ambiguous,
}

impl TriedEndpoints {
    /// The endpoints of `balancer` that this request has already tried, which its next pick should avoid.
    #[must_use]
    pub fn avoided(&self, balancer: BalancerId) -> Vec<EndpointId> {
        let own = self.endpoints.iter().filter(|(owner, _)| *owner == balancer);
        own.map(|(_, endpoint)| *endpoint).collect()
    }

    /// Records that a balancer found no endpoint for this attempt. Nothing was sent, so the attempt is
    /// excused.
    pub fn refuse(&mut self) {
        self.is_excused = true;
    }

    /// Records the start of an attempt at `endpoint`. The caller must call [`end`](Self::end) when it
    /// finishes.
    pub fn begin(&mut self, balancer: BalancerId, endpoint: EndpointId) {
        self.is_excused = false;
        self.endpoints.push((balancer, endpoint));
        self.delivery = if self.running == 0 { Delivery::Unreported } else { Delivery::Ambiguous };
        self.running += 1;
    }

    /// Records whether the call may have been sent, as reported by the endpoint's own policy.
    pub fn report_delivery(&mut self, is_unsent: bool) {
        let delivery = if is_unsent { Delivery::NotSent } else { Delivery::Possible };
        self.delivery = self.delivery.max(delivery);
    }

    /// Whether the attempt in flight has certainly sent nothing. `None` if the endpoint's policy has not
    /// reported that, or if attempts overlap.
    #[must_use]
    pub fn is_unsent(&self) -> Option<bool> {
        match self.delivery {
            Delivery::NotSent => Some(true),
            Delivery::Possible => Some(false),
            Delivery::Unreported | Delivery::Ambiguous => None,
        }
    }

    /// Records that an attempt has finished. `outcome` is `None` after a timeout. For a failure,
    /// `is_isolated` says whether it is confined to that endpoint; the balancer must have recorded the
    /// attempt before it is called.
    pub fn end(&mut self, outcome: Option<Outcome>, is_isolated: impl FnOnce() -> bool) {
        self.running = self.running.saturating_sub(1);
        self.is_excused = match outcome {
            Some(Outcome::Succeeded | Outcome::Rejected) => false,
            Some(Outcome::Cancelled) => true,
            // With nested balancers, the inner one calls this first. If it has already excused the failure,
            // keep that.
            Some(Outcome::Failed) | None => self.is_excused || is_isolated(),
        };
    }

    /// Whether an attempt is in flight at a balancer. A policy that starts a call while this is true knows
    /// that it is running below a balancer, for one endpoint.
    #[must_use]
    pub const fn is_running(&self) -> bool {
        self.running > 0
    }

    /// Records whether `balancer` still has an endpoint that this request has not tried. This is ignored
    /// unless it is the outermost balancer, because only that one is sure to receive the next retry.
    pub fn note_alternative(
        &mut self,
        balancer: BalancerId,
        has_untried: impl FnOnce(&[EndpointId]) -> bool,
    ) {
        if self.endpoints.first().is_some_and(|(outermost, _)| *outermost == balancer) {
            self.has_alternative = has_untried(&self.avoided(balancer));
        }
    }

    /// Whether a retry would go to an endpoint that has not been tried, as of the last `note_alternative`.
    #[must_use]
    pub const fn has_alternative(&self) -> bool {
        self.has_alternative
    }

    /// Returns and clears whether the attempt that has just finished is excused, for example because no
    /// endpoint was picked or its failure is confined to one endpoint. A circuit breaker above the balancer
    /// ignores such a failure.
    pub fn take_excuse(&mut self) -> bool {
        take(&mut self.is_excused)
    }
}
