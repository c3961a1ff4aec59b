//! The cost of one admitted call, from its request to its end.

use std::hint::black_box;
use std::time::Duration;

use criterion::Criterion;
use quorate::machine::{Effect, Input, Machine, Recorder};
use quorate::resilience::breaker::{self, Breaker};
use quorate::resilience::policy::{Config, Notice, Policy, Request};
use quorate::resilience::rate_limit::{Quota, RateLimiter};
use quorate::resilience::{Outcome, retry::Attempt};
use quorate::time::Time;

use crate::bench;
use crate::nodes::ID;

pub(crate) fn all(criterion: &mut Criterion) {
    let mut breaker = Breaker::new(breaker::Config::default()).expect("a valid configuration");
    bench(criterion, "resilience", "breaker", 1, |bencher| {
        bencher.iter(|| {
            let token = breaker.acquire(black_box(Time::ZERO), |_| 0).expect("the breaker is closed");
            breaker.finish(token, black_box(Outcome::Succeeded), black_box(Time::ZERO), |_| 0)
        });
    });

    let quota = Quota::new(1, Duration::from_nanos(1), 1).expect("a valid quota");
    let (mut limiter, mut now) = (RateLimiter::new(quota), Time::ZERO);
    bench(criterion, "resilience", "rate limiter", 1, |bencher| {
        bencher.iter(|| {
            now.0 += 1;
            limiter.check(1, black_box(now)).expect("a cell was replenished")
        });
    });

    let config = Config { breaker: Some(breaker::Config::default()), ..Config::default() };
    let (mut policy, mut cx) = (Policy::new(config).expect("a valid configuration"), Recorder::new(now, &[]));
    bench(criterion, "resilience", "policy with a breaker", 1, |bencher| {
        bencher.iter(|| {
            let acquire = Request::Acquire { id: ID, attempt: Attempt::First, max_wait: Duration::ZERO };
            policy.step(black_box(Input::Request(acquire)), &mut cx);
            let Some(Effect::Notify { notice: Notice::Admitted { token, .. }, .. }) = cx.effects.pop() else {
                panic!("a place is free")
            };
            policy.step(Input::Request(Request::Finish { token, outcome: Outcome::Succeeded }), &mut cx);
            cx.effects.pop()
        });
    });
}
