//! A fixture that lets a test ask a shedder about any waiting call.

use std::cell::Cell;
use std::time::Duration;

use quorate::id::RequestId;
use quorate::machine::{Input, Recorder};
use quorate::resilience::policy::{Candidate, Config, Policy, Request};
use quorate::resilience::rate_limit::Quota;
use quorate::resilience::retry::Attempt;
use quorate::time::Time;

const TICK: Duration = Duration::from_millis(1);

/// Only a policy can create a candidate. Here the second call waits for a cell.
pub(crate) fn candidate(left: Duration, has_rivals: bool) -> Candidate {
    let mut policy =
        Policy::new(Config { quota: Some(Quota::new(1, TICK, 1).unwrap()), ..Config::default() }).unwrap();
    let found = Cell::new(None);
    for now in [Duration::ZERO, Duration::ZERO, TICK] {
        let acquire = Request::Acquire { id: RequestId(0), attempt: Attempt::First, max_wait: 9 * TICK };
        policy.step_shedding(Input::Request(acquire), &mut Recorder::new(Time::ZERO.after(now), &[]), |it| {
            found.set(Some(it.clone()));
            false
        });
    }
    let mut candidate = found.take().unwrap();
    candidate.left = left;
    candidate.has_rivals = has_rivals;
    candidate
}
