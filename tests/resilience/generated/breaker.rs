//! The pure breaker and the shared one.

use std::sync::mpsc;
use std::time::Duration;

use quorate::driver::admission::{BreakerPermit, SharedBreaker};
use quorate::resilience::Outcome;
use quorate::resilience::breaker::{Breaker, Config, State, Token, UntrackedConfig};

use super::{TICKS, at, drop_in_panic};
use crate::dice::{Dice, for_seeds};
use crate::reference::breaker::{BreakerModel, Ticket};
use crate::tasks::run;
use crate::tier::cases;

const STEPS: u32 = 480;

// The first of the hundred numbers that select each frequent operation of the pure breaker.
const ACQUIRE: u32 = 0;
const FINISH: u32 = 35;
const EXTEND: u32 = 65;
const RECORD: u32 = 74;

#[test]
fn a_breaker_agrees_with_its_reference() {
    for_seeds(cases(6000), &mut |dice| {
        let tick = dice.pick(&TICKS);
        let mut config = dice.breaker(tick);
        config.open_for.max += tick * dice.roll(0..=2);
        let breaker = Breaker::new(config).unwrap();
        let mut pure =
            Pure { breaker, model: BreakerModel::new(config), held: Vec::new(), tick, now: tick * 50 };
        // Each run repeats one operation much more often than the others.
        let favourite = dice.pick(&[ACQUIRE, FINISH, EXTEND, RECORD]);
        for step in 0..STEPS {
            let operation = if dice.one_in(4) { favourite } else { dice.roll(0..=99) };
            pure.act(operation, dice, step);
            let Pure { breaker, model, .. } = &pure;
            assert_eq!(
                (breaker.state(), breaker.generation().0),
                (model.state, model.generation),
                "step {step}"
            );
            assert_eq!(
                [breaker.calls(), breaker.failures(), breaker.slow_calls()],
                model.counts(),
                "step {step}"
            );
            assert_eq!(breaker.in_flight(), model.in_flight() as usize, "step {step}");
        }
    });
}

/// Among all operations, a refusal seldom stays in the window of a closed breaker until it is the oldest outcome.
#[test]
fn an_outage_leaves_the_window_with_its_refusal() {
    for_seeds(cases(4000), &mut |dice| {
        let [tick, ..] = TICKS;
        let config = dice.breaker(tick);
        let mut breaker = Breaker::new(config).unwrap();
        let mut model = BreakerModel::new(config);
        let mut now = Duration::ZERO;
        let token = breaker.acquire(at(now), |_| 0).unwrap();
        let mut refused = Some((token, model.acquire(now).unwrap()));
        for outcome in [Outcome::Succeeded, Outcome::Succeeded, Outcome::Failed, Outcome::Failed] {
            let calls = dice.roll(1..=config.window);
            let expected = (0..calls).find_map(|_| model.record(outcome, now));
            assert_eq!(breaker.record(calls, outcome == Outcome::Failed, || at(now), |_| 0), expected);
            if let Some((token, ticket)) = refused.take() {
                breaker.limit_open_time(&token, tick / 2);
                model.limit_open_time(ticket, tick / 2);
                let expected = model.finish(ticket, Outcome::Failed, now);
                assert_eq!(breaker.finish(token, Outcome::Failed, at(now), |_| 0), expected);
            }
            now += tick * dice.roll(0..=4);
        }
    });
}

struct Pure {
    breaker: Breaker,
    model: BreakerModel,
    /// Some of these tokens have ended.
    held: Vec<(Token, Ticket)>,
    tick: Duration,
    now: Duration,
}

impl Pure {
    fn act(&mut self, operation: u32, dice: &mut Dice, step: u32) {
        let Self { ref mut breaker, ref mut model, ref mut held, tick, now } = *self;
        let draws_longest = dice.one_in(2);
        model.draws_longest = draws_longest;
        let choose = |upto: u32| if draws_longest { upto - 1 } else { 0 };
        match operation {
            ACQUIRE..FINISH => match (breaker.acquire(at(now), choose), model.acquire(now)) {
                (Ok(token), Ok(ticket)) => held.push((token, ticket)),
                (found, expected) => assert_eq!(found.err(), expected.err()),
            },
            FINISH..EXTEND => {
                let Some((token, ticket)) = dice.take(held) else { return };
                held.extend(dice.one_in(10).then(|| (token.clone(), ticket)));
                let outcome = dice.outcome(step);
                if outcome == Outcome::Failed && dice.one_in(2) {
                    let pause = tick * dice.pick(&[1, 1, 1, 2, 4, 6, 8]) / 2;
                    breaker.limit_open_time(&token, pause);
                    model.limit_open_time(ticket, pause);
                }
                assert_eq!(
                    breaker.finish(token, outcome, at(now), choose),
                    model.finish(ticket, outcome, now)
                );
            }
            EXTEND..RECORD if !held.is_empty() => {
                let (token, ticket) = &held[dice.index(held.len())];
                let length = tick * dice.roll(1..=16);
                breaker.extend_lease(token, length);
                model.extend_lease(*ticket, length);
            }
            RECORD..79 => {
                let calls = dice.pick(&[0, 1, 1, 2, 3, 11]);
                let outcome = if dice.one_in(4) { Outcome::Failed } else { Outcome::Succeeded };
                let expected = (0..calls).find_map(|_| model.record(outcome, now));
                assert_eq!(breaker.record(calls, outcome == Outcome::Failed, || at(now), choose), expected);
            }
            79..81 => {
                let mode = dice.mode();
                breaker.set_mode(mode);
                model.set_mode(mode);
            }
            81..83 => {
                while breaker.poll(at(now), choose).is_some() {}
                model.pass_time(now);
            }
            83 => {
                *breaker = postcard::from_bytes(&postcard::to_allocvec(&*breaker).unwrap()).unwrap();
                model.reload();
            }
            84..86 => self.now = now.saturating_sub(tick * dice.roll(1..=5)),
            86..88 => self.now += tick * dice.roll(3..=14),
            _ => self.now += tick,
        }
    }
}

#[test]
fn a_shared_breaker_agrees_with_its_reference() {
    for_seeds(cases(3000), &mut |dice| run(compare_shared(dice)));
}

/// How the reference has admitted a call.
enum Admission {
    Closed { generation: u64 },
    Probe(Ticket),
}

async fn compare_shared(dice: &mut Dice) {
    let tick = dice.pick(&TICKS);
    let mut model = BreakerModel::new(dice.breaker(tick));
    model.config.max_age = None;
    model.config.slow = None;
    let dropped = dice.pick(&[Outcome::Failed, Outcome::Cancelled]);
    let breaker = SharedBreaker::new("", untracked(&model.config, dropped)).unwrap();
    let (sender, transitions) = mpsc::channel();
    breaker.on_transition(move |it| _ = sender.send((it.from, it.to)));
    let mut held = Vec::new();
    let mut now = Duration::ZERO;
    for step in 0..STEPS {
        match dice.roll(0..=99) {
            0..42 => {
                let expected = match model.state {
                    State::Closed => Ok(Admission::Closed { generation: model.generation }),
                    State::Open | State::HalfOpen => model.acquire(now).map(Admission::Probe),
                };
                let found = breaker.try_acquire();
                assert_eq!(found.as_ref().err(), expected.as_ref().err(), "step {step}");
                let (Ok(mut permit), Ok(admission)) = (found, expected) else { continue };
                let timeout = dice.one_in(3).then(|| tick * dice.roll(1..=12));
                timeout.inspect(|timeout| permit.allow(*timeout));
                if let (Some(timeout), Admission::Probe(ticket)) = (timeout, &admission) {
                    model.allow(*ticket, timeout);
                }
                held.push((permit, admission, timeout.is_some()));
            }
            42..82 => {
                let Some((permit, admission, has_timeout)) = dice.take(&mut held) else { continue };
                let outcome = end(permit, has_timeout, dice, step).unwrap_or(dropped);
                match admission {
                    Admission::Closed { generation } if generation == model.generation => {
                        _ = model.record(outcome, now);
                    }
                    Admission::Closed { .. } => {}
                    Admission::Probe(ticket) => _ = model.finish(ticket, outcome, now),
                }
            }
            82..84 => {
                let mode = dice.mode();
                breaker.set_mode(mode);
                model.set_mode(mode);
            }
            // This passes the deferred successes on, so it is rare.
            84..86 => {
                model.pass_time(now);
                assert_eq!(breaker.state(), model.state, "step {step}");
            }
            _ => {
                let time = tick * dice.pick(&[1, 1, 1, 2, 3, 6]);
                tokio::time::advance(time).await;
                now += time;
            }
        }
        assert_eq!(
            Vec::from_iter(transitions.try_iter()),
            std::mem::take(&mut model.transitions),
            "step {step}"
        );
    }
}

/// Ends a permit in any way. Returns its outcome, unless `dropped_is_failure` decides that.
fn end(permit: BreakerPermit<'_>, has_timeout: bool, dice: &mut Dice, step: u32) -> Option<Outcome> {
    if dice.one_in(40) {
        drop_in_panic(permit);
        return None;
    }
    if dice.one_in(20) {
        return has_timeout.then_some(Outcome::Cancelled);
    }
    let outcome = dice.outcome(step);
    permit.finish(outcome);
    Some(outcome)
}

fn untracked(tracked: &Config, dropped: Outcome) -> UntrackedConfig {
    let mut config = UntrackedConfig::default();
    config.window = tracked.window;
    config.min_calls = tracked.min_calls;
    config.threshold = tracked.threshold;
    config.open_for = tracked.open_for;
    config.max_open_for = tracked.max_open_for;
    config.probes = tracked.probes;
    config.probes_in_flight = tracked.probes_in_flight;
    config.probe_threshold = tracked.probe_threshold;
    config.probe_lease = tracked.lease;
    config.dropped_is_failure = dropped == Outcome::Failed;
    config
}
