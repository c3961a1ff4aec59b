//! Fuzzing of admission control: a policy with arbitrary requests, walks through the worlds, and the rate limiter.

mod parts;

use std::time::Duration;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::id::{NodeId, RequestId};
use quorate::machine::{Input, InputOf};
use quorate::resilience::policy::{Config, Notice, Policy, Request};
use quorate::resilience::rate_limit::{Quota, RateLimiter};
use quorate::time::Time;
use quorate_check::fuzz::{Outcome, Subject, world_from_bytes};
use quorate_check::{answers_by_id, fuzz_targets};

use super::{CallSpec, PolicySpec, TICK, uncrashed};

pub use parts::parts;

fuzz_targets!("policy": OnePolicy; step, state, world, call, limiter, parts);

/// A policy with small limits, so that they are reached often.
#[derive(Clone, Copy, Debug)]
pub struct OnePolicy(Config);

impl Subject for OnePolicy {
    type Machine = Policy;

    answers_by_id!(Request::{Acquire} => Notice::{Admitted, Queued, Refused});

    fn arbitrary(u: &mut Unstructured<'_>) -> Drawn<Self> {
        Ok(Self(arbitrary_spec(8 * TICK, u).config))
    }

    fn node(&self) -> (NodeId, Config) {
        (NodeId(1), self.0)
    }

    fn arbitrary_input(&self, policy: &Policy, u: &mut Unstructured<'_>) -> Drawn<InputOf<Policy>> {
        let token = policy.outstanding().nth(u.int_in_range(0..=3)?);
        Ok(Input::Request(match (u.int_in_range(0..=15)?, token) {
            (0, _) => return Ok(Input::Timer(())),
            (1, _) => u.arbitrary()?,
            (2..=10, Some(token)) => Request::Finish { token, outcome: u.arbitrary()? },
            (ticks, _) => {
                Request::Acquire { id: RequestId(0), attempt: u.arbitrary()?, max_wait: TICK * (ticks - 2) }
            }
        }))
    }

    fn check_invariants(&self, policy: &Policy) -> Result<(), String> {
        Ok(policy.check()?)
    }
}

fn arbitrary_spec(unit: Duration, u: &mut Unstructured<'_>) -> PolicySpec {
    PolicySpec::drawn(unit, |most| u.int_in_range(0..=most).unwrap_or(0))
}

/// Walks through a world of a policy and its callers.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    world_from_bytes(bytes, uncrashed(), |u| Ok(arbitrary_spec(TICK, u)))
}

/// Walks through the attempts of one call.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn call(bytes: &[u8]) -> Outcome {
    world_from_bytes(bytes, uncrashed(), |u| {
        Ok(CallSpec::new(u.arbitrary()?, u.int_in_range(0..=7)?, u.int_in_range(0..=31)?))
    })
}

/// Reserves and refunds cells. The grants that are used must stay within the quota in every span of time.
///
/// # Errors
/// The grants that exceed it.
pub fn limiter(bytes: &[u8]) -> Outcome {
    let Some((first, actions)) = bytes.split_first() else { return Ok(0) };
    let (interval, burst) = (TICK * u32::from(1 + first % 4), u32::from(1 + first / 64));
    let mut limiter = RateLimiter::new(Quota::new(1, interval, burst).map_err(|error| error.to_string())?);
    let (mut now, mut grants) = (Time::ZERO, Vec::new());
    for (action, number) in actions.iter().map(|byte| (byte % 4, u32::from(byte / 4))) {
        let cells = 1 + number % burst;
        if action == 0 {
            now = now.after(TICK * (number % 8));
        } else if action == 1 && !grants.is_empty() {
            let (_, _, grant) = grants.remove(grants.len().saturating_sub(1 + number as usize % 4));
            limiter.refund(grant, now);
        } else if let Ok(grant) = limiter.reserve(cells, TICK * (number / 8), now) {
            grants.push((now.after(grant.wait()), cells, grant));
        }
    }
    grants.sort_by_key(|(at, ..)| *at);
    let mut full_at = Time::ZERO;
    for (at, cells, _) in &grants {
        full_at = full_at.max(*at).after(interval * *cells);
        if full_at.since(*at) > interval * burst {
            return Err(format!("the quota is exceeded at {at:?}: {grants:?}"));
        }
    }
    Ok(grants.len() as u64)
}
