//! What a failure or a timeout at one endpoint means for a policy above the balancer.

use super::{Balancer, CONCLUSIVE_FAILURES, Config, Entry, Outcome, Token};
use crate::routing::EndpointId;
use crate::routing::math::decay;

/// Whether a failure, which the balancer has counted, shows nothing about the service. That is so if its endpoint receives no
/// more calls, or is dead while another one works. It is also so while a retry is finding out whether an ejected endpoint works.
///
/// Scattered errors make no endpoint dead, so they count. In a total outage, failures count once no endpoint seems to work.
#[must_use]
pub fn is_isolated_failure(balancer: &Balancer, endpoint: EndpointId, is_unsent: bool) -> bool {
    let Some(at) = balancer.position(endpoint).filter(|at| balancer.entries[*at].is_eligible) else {
        return true;
    };
    // In a large fleet, the few failures before each ejection would fill the window of a breaker.
    let is_dead = is_unsent || only_fails(&balancer.entries[at]) || balancer.health.is_failing_at(at);
    // Without ejections, failed calls never move to a standby.
    let can_fail_over = balancer.config.health.eject_after > 0;
    let works = |other: &Entry| !only_fails(other) && (other.is_eligible || can_fail_over);
    // Under load, the refused connections would open a breaker sooner than a restarted server can answer.
    let awaits_trial = || balancer.entries.iter().any(|other| other.is_on_trial);
    is_dead && (healthy(balancer).any(|other| other.id != endpoint && works(other)) || awaits_trial())
}

/// Whether a pick that avoids `tried` would find another endpoint, which may be an ejected one.
#[must_use]
pub fn has_untried(balancer: &Balancer, tried: &[EndpointId]) -> bool {
    balancer.entries.iter().any(|entry| balancer.takes_retry(entry, tried))
}

/// The outcome of a call whose policy has timed it out. The balancer must have been polled.
///
/// The call has failed if a working endpoint would have answered sooner. So a caller with a hopeless deadline ejects nothing.
#[must_use]
pub fn outcome_of_timeout(balancer: &Balancer, token: &Token) -> Outcome {
    // A raised limit declares that long waits are normal.
    let hang_after = balancer.config.hang_after;
    if hang_after.is_none() || hang_after > Config::default().hang_after {
        return Outcome::Cancelled;
    }
    let Some(Some(call)) = balancer.calls.get(token.slot) else { return Outcome::Cancelled };
    let now = balancer.health.now().0;
    let working = healthy(balancer).filter(|entry| entry.has_answered && entry.failures == 0);
    // The estimates decay, so an old peak cannot hide a hang for ever.
    let latencies = working.map(|entry| decay(entry.latency, now - entry.sampled.0, balancer.decay_rate));
    if now - call.began.0 > latencies.min().unwrap_or(0) { Outcome::Failed } else { Outcome::Cancelled }
}

/// Whether the endpoint has no recent answer to set against its failures.
pub(super) const fn only_fails(entry: &Entry) -> bool {
    entry.failures >= if entry.has_answered { CONCLUSIVE_FAILURES } else { 1 }
}

fn healthy(balancer: &Balancer) -> impl Iterator<Item = &Entry> {
    let health = &balancer.health;
    balancer.entries.iter().filter(|entry| health.is_up(entry.id) && !health.is_ejected(entry.id))
}
