//! Interprets a failure or a timeout at one endpoint for an admission policy that wraps the balancer. That
//! policy's circuit breaker covers the whole service, so it should not open because a single endpoint is
//! down.

use super::{Balancer, CONCLUSIVE_FAILURES, Config, Entry, Outcome, Token};
use crate::routing::EndpointId;
use crate::routing::math::decay;

/// Whether a failure at `endpoint` is confined to that endpoint, so that the service's circuit breaker should
/// ignore it. The balancer must already have recorded the failure.
///
/// That is the case if the endpoint no longer receives calls. It is also the case if the endpoint is *dead*,
/// and either another endpoint works or a retry is testing whether an ejected one has recovered. An endpoint
/// is dead if the request did not reach it, if `only_fails` holds, or if only `max_ejected_percent` keeps it
/// from being ejected.
///
/// Occasional errors don't make an endpoint dead, so the breaker still sees them. In a total outage, it sees
/// the failures once no endpoint appears to work.
#[must_use]
pub fn is_isolated_failure(balancer: &Balancer, endpoint: EndpointId, is_unsent: bool) -> bool {
    let Some(at) = balancer.position(endpoint).filter(|at| balancer.entries[*at].is_eligible) else {
        return true;
    };
    // Treat an endpoint as dead even before it is ejected. In a large fleet, the few failures that lead up to
    // each ejection would otherwise be enough to open the breaker.
    let is_dead = is_unsent || only_fails(&balancer.entries[at]) || balancer.health.is_failing_at(at);
    // If ejection is disabled, failing calls never cause a failover. A healthy endpoint in a standby group is
    // then of no use, so it does not count as working.
    let can_fail_over = balancer.config.health.eject_after > 0;
    let works = |other: &Entry| !only_fails(other) && (other.is_eligible || can_fail_over);
    // A retry may be in flight to an ejected server that has restarted. Wait for its answer, because under
    // load the refused connections at other endpoints would open the breaker before it arrives.
    let awaits_trial = || balancer.entries.iter().any(|other| other.is_on_trial);
    is_dead && (healthy(balancer).any(|other| other.id != endpoint && works(other)) || awaits_trial())
}

/// Whether there is an endpoint outside `tried` that a retry could go to, even if it is an ejected one.
#[must_use]
pub fn has_untried(balancer: &Balancer, tried: &[EndpointId]) -> bool {
    balancer.entries.iter().any(|entry| balancer.takes_retry(entry, tried))
}

/// Decides how to record a call that a policy has timed out. The balancer must have been polled, so that its
/// clock is current.
///
/// The call counts as `Failed` if it took longer than the latency of the fastest working endpoint, and as
/// `Cancelled` otherwise. So a caller whose deadline is too short for any endpoint does not get endpoints
/// ejected.
#[must_use]
pub fn outcome_of_timeout(balancer: &Balancer, token: &Token) -> Outcome {
    // By raising or disabling `hang_after`, the user has declared that long waits are normal. Don't count the
    // timeout as a failure then; `record` still applies `hang_after` itself.
    let hang_after = balancer.config.hang_after;
    if hang_after.is_none() || hang_after > Config::default().hang_after {
        return Outcome::Cancelled;
    }
    let Some(Some(call)) = balancer.calls.get(token.slot) else { return Outcome::Cancelled };
    let now = balancer.health.now().0;
    let working = healthy(balancer).filter(|entry| entry.has_answered && entry.failures == 0);
    // Age each latency estimate to the present. Otherwise one old spike would keep it above the timeout
    // forever, and a hanging endpoint would never count as failed.
    let latencies = working.map(|entry| decay(entry.latency, now - entry.sampled.0, balancer.decay_rate));
    if now - call.began.0 > latencies.min().unwrap_or(0) { Outcome::Failed } else { Outcome::Cancelled }
}

/// Whether the endpoint appears dead: its last `CONCLUSIVE_FAILURES` calls have failed, or it has failed
/// without ever answering since it became eligible.
pub(super) const fn only_fails(entry: &Entry) -> bool {
    entry.failures >= if entry.has_answered { CONCLUSIVE_FAILURES } else { 1 }
}

fn healthy(balancer: &Balancer) -> impl Iterator<Item = &Entry> {
    let health = &balancer.health;
    balancer.entries.iter().filter(|entry| health.is_up(entry.id) && !health.is_ejected(entry.id))
}
