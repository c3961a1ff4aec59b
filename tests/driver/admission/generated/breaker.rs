//! The shared breaker.

use std::sync::mpsc;
use std::time::Duration;

use quorate::driver::admission::{BreakerPermit, SharedBreaker};
use quorate::resilience::Outcome;
use quorate::resilience::breaker::State;

use super::draws::{self, TICKS, untracked};
use super::drop_in_panic;
use crate::dice::{Dice, for_seeds};
use crate::reference::breaker::{BreakerModel, Ticket};
use crate::tasks::run;
use crate::tier::cases;

const STEPS: u32 = 480;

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
    let mut model = BreakerModel::new(draws::breaker(dice, tick));
    model.config.max_age = None;
    model.config.slow = None;
    let breaker = SharedBreaker::new("", untracked(&model.config)).unwrap();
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
                let outcome = end(permit, has_timeout, dice, step);
                match admission {
                    Admission::Closed { generation } if generation == model.generation => {
                        _ = model.record(outcome, now);
                    }
                    Admission::Closed { .. } => {}
                    Admission::Probe(ticket) => _ = model.finish(ticket, outcome, now),
                }
            }
            82..84 => {
                let mode = draws::mode(dice);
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

/// Ends a permit in any way, and returns its outcome.
fn end(permit: BreakerPermit<'_>, has_timeout: bool, dice: &mut Dice, step: u32) -> Outcome {
    if dice.one_in(40) {
        drop_in_panic(permit);
        return Outcome::Failed;
    }
    if dice.one_in(20) {
        return if has_timeout { Outcome::Cancelled } else { Outcome::Failed };
    }
    let outcome = draws::outcome(dice, step);
    permit.finish(outcome);
    outcome
}
