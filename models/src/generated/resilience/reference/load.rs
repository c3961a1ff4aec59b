//! The shipped adaptive limit and shedder, as parts of the reference of a policy.
//!
//! Both are heuristics, so nothing predicts their single decisions. A policy must pass them the right facts, and obey them.
//! `limits.rs` judges their effects.

use std::cell::Cell;
use std::time::Duration;

use quorate::id::RequestId;
use quorate::machine::{Input, Recorder};
use quorate::resilience::Outcome;
use quorate::resilience::adaptive::{self, AdaptiveLimit, Signal};
use quorate::resilience::policy::{Candidate, Config, Policy, Request, Shedder};
use quorate::resilience::rate_limit::Quota;
use quorate::resilience::retry::Attempt;
use quorate::time::Time;

const TICK: Duration = Duration::from_millis(1);

pub(crate) struct LimitModel(AdaptiveLimit);

impl LimitModel {
    pub(crate) fn new(config: adaptive::Config, max_calls: u32) -> Self {
        Self(AdaptiveLimit::new(config, max_calls).unwrap())
    }

    /// Returns the new limit.
    pub(crate) fn record(&mut self, signal: Signal, running: u32, began: Duration, now: Duration) -> u32 {
        self.0.record(signal, running, Time::ZERO.after(began), Time::ZERO.after(now));
        self.0.limit()
    }
}

#[derive(Default)]
pub(crate) struct ShedderModel(Shedder);

impl ShedderModel {
    pub(crate) fn sheds(&self, left: Duration, full: Duration, has_rivals: bool) -> bool {
        let mut candidate = any_candidate();
        candidate.left = left;
        candidate.has_rivals = has_rivals;
        self.0.sheds(&candidate, full)
    }

    pub(crate) fn judge(
        &mut self,
        outcome: Outcome,
        took: Duration,
        given: Duration,
        full: Duration,
    ) -> Outcome {
        self.0.judge(outcome, took, given, full)
    }
}

/// Only a policy can create a candidate. Here the second call waits for a cell.
fn any_candidate() -> Candidate {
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
    found.take().unwrap()
}
