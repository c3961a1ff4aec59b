//! What the attempts of one request have shown. A balancer shares it with the policies above and below it.
//!
//! Results cannot carry these facts: a timeout has no result, and the error of a policy hides a cause whose type is unknown.

use alloc::vec::Vec;
use core::mem::take;

use super::EndpointId;
use super::balancer::Outcome;

/// Distinguishes the balancers of one request. They may be nested, and each numbers its own endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BalancerId(pub usize);

/// The attempts of one request, which may overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TriedEndpoints {
    endpoints: Vec<(BalancerId, EndpointId)>,
    running: usize,
    /// Of the running attempt.
    delivery: Delivery,
    /// Whether the attempt that has just ended shows nothing about later calls.
    is_excused: bool,
    has_alternative: bool,
}

/// Whether a request has reached its endpoint, according to the policy of that endpoint. The greatest report counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Delivery {
    #[default]
    Unreported,
    NotSent,
    Possible,
    /// A report names no attempt, so it proves nothing while attempts overlap.
    Ambiguous,
}

impl TriedEndpoints {
    /// The endpoints that the next pick of `balancer` should avoid.
    #[must_use]
    pub fn avoided(&self, balancer: BalancerId) -> Vec<EndpointId> {
        let own = self.endpoints.iter().filter(|(owner, _)| *owner == balancer);
        own.map(|(_, endpoint)| *endpoint).collect()
    }

    /// A balancer has picked no endpoint, so this attempt has ended already.
    pub fn refuse(&mut self) {
        self.is_excused = true;
    }

    /// An attempt begins at `endpoint`. It must [`end`](Self::end).
    pub fn begin(&mut self, balancer: BalancerId, endpoint: EndpointId) {
        self.is_excused = false;
        self.endpoints.push((balancer, endpoint));
        self.delivery = if self.running == 0 { Delivery::Unreported } else { Delivery::Ambiguous };
        self.running += 1;
    }

    /// The policy of an endpoint reports how its call has ended.
    pub fn report_delivery(&mut self, is_unsent: bool) {
        let delivery = if is_unsent { Delivery::NotSent } else { Delivery::Possible };
        self.delivery = self.delivery.max(delivery);
    }

    /// Whether the running attempt has sent nothing, if its policy has reported that.
    #[must_use]
    pub fn is_unsent(&self) -> Option<bool> {
        match self.delivery {
            Delivery::NotSent => Some(true),
            Delivery::Possible => Some(false),
            Delivery::Unreported | Delivery::Ambiguous => None,
        }
    }

    /// An attempt ends. It has no outcome after a timeout. `is_isolated` tells whether a failure concerns only its endpoint,
    /// after the balancer has counted this attempt.
    pub fn end(&mut self, outcome: Option<Outcome>, is_isolated: impl FnOnce() -> bool) {
        self.running = self.running.saturating_sub(1);
        self.is_excused = match outcome {
            Some(Outcome::Succeeded | Outcome::Rejected) => false,
            Some(Outcome::Cancelled) => true,
            // A nested balancer has ended first, and its excuse remains valid.
            Some(Outcome::Failed) | None => self.is_excused || is_isolated(),
        };
    }

    /// Whether an attempt runs. A policy that begins meanwhile is below a balancer.
    #[must_use]
    pub const fn is_running(&self) -> bool {
        self.running > 0
    }

    /// Notes whether `balancer` has an endpoint that is up besides those tried. Only the outermost balancer receives every retry, so
    /// the others are not asked.
    pub fn note_alternative(
        &mut self,
        balancer: BalancerId,
        has_untried: impl FnOnce(&[EndpointId]) -> bool,
    ) {
        if self.endpoints.first().is_some_and(|(outermost, _)| *outermost == balancer) {
            self.has_alternative = has_untried(&self.avoided(balancer));
        }
    }

    /// Whether the next attempt would go to a new endpoint, as last noted.
    #[must_use]
    pub const fn has_alternative(&self) -> bool {
        self.has_alternative
    }

    /// Whether the attempt that has just ended shows nothing about later calls: it has reached no endpoint, or its failure is
    /// isolated. A breaker above the balancer ignores that failure.
    pub fn take_excuse(&mut self) -> bool {
        take(&mut self.is_excused)
    }
}
