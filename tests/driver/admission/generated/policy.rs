//! The permits of the shared policy.

use std::sync::mpsc;
use std::time::Duration;

use quorate::driver::admission::{Permit, SharedPolicy};
use quorate::resilience::Outcome;
use quorate::resilience::adaptive::{AdaptiveLimit, Signal};
use quorate::resilience::breaker::State;
use quorate::resilience::policy::Refusal;
use quorate::resilience::retry::Attempt;
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{Instant, sleep};

use super::draws::{self, TICKS};
use super::drop_in_panic;
use super::twins::Twins;
use crate::dice::{Dice, for_seeds};
use crate::reference::policy::PolicyModel;
use crate::tasks::run;
use crate::tier::cases;

const STEPS: u32 = 300;

/// A shared policy in tokio's virtual time, and its reference.
pub(super) struct Shared {
    pub(super) policy: SharedPolicy,
    pub(super) model: PolicyModel,
    pub(super) twins: Twins,
    pub(super) tick: Duration,
    pub(super) origin: Instant,
    transitions: mpsc::Receiver<(State, State)>,
}

impl Shared {
    pub(super) fn new(dice: &mut Dice) -> Self {
        let tick = dice.pick(&TICKS);
        let (config, mut model) = draws::policy(dice, tick);
        let mut twins = Twins::default();
        let policy = if dice.one_in(2) {
            let adaptive = draws::adaptive(dice, config.bulkhead.max_calls);
            twins.adaptive = Some(AdaptiveLimit::new(adaptive, config.bulkhead.max_calls).unwrap());
            model.limit = adaptive.initial;
            SharedPolicy::adaptive("", config, adaptive).unwrap()
        } else {
            SharedPolicy::new("", config).unwrap()
        };
        let (sender, transitions) = mpsc::channel();
        policy.on_transition(move |it| _ = sender.send((it.from, it.to)));
        Self { policy, model, twins, tick, origin: Instant::now(), transitions }
    }

    /// An operator changes a setting, or time passes.
    pub(super) async fn disturb(&mut self, dice: &mut Dice) {
        let Self { policy, model, tick, .. } = self;
        let time = *tick * dice.pick(&[0, 1, 1, 1, 2, 3, 5]);
        match dice.roll(0..=11) {
            0 => {
                let mode = draws::mode(dice);
                assert_eq!(policy.set_mode(mode), model.breaker.is_some());
                model.set_mode(mode);
            }
            1 => {
                let (quota, bucket) = (!dice.one_in(3)).then(|| draws::quota(dice, *tick)).unzip();
                policy.set_quota(quota);
                model.set_quota(bucket);
            }
            2 => self.set_max_pause(2 * time),
            3 | 4 => self.pause(2 * time),
            _ => {
                sleep(time).await;
                let end = model.now + time;
                model.serve_until(end);
                model.now = end;
            }
        }
    }

    pub(super) fn set_max_pause(&mut self, limit: Duration) {
        self.policy.set_max_pause(limit);
        self.model.set_max_pause(limit);
        self.model.step();
    }

    pub(super) fn pause(&mut self, retry_after: Duration) {
        self.policy.pause(retry_after);
        self.model.pause(retry_after);
    }

    pub(super) fn compare_status(&mut self) {
        let Self { policy, model, transitions, .. } = self;
        let status = policy.status();
        model.step();
        assert_eq!((status.running, status.waiting), (model.running.len(), model.waiting.len()));
        assert_eq!((status.limit, status.retries), (model.limit, model.budget.map(|it| it.balance / 10)));
        let Some(breaker) = &mut model.breaker else { return };
        assert_eq!(status.breaker, Some(breaker.state));
        assert_eq!([status.calls, status.failures, status.slow_calls], breaker.counts());
        assert_eq!(Vec::from_iter(transitions.try_iter()), std::mem::take(&mut breaker.transitions));
    }
}

#[test]
fn each_waiting_task_gets_its_permit_on_time() {
    for_seeds(cases(1200), &mut |dice| run(compare_permits(dice)));
}

/// Returns when its wait has ended, and how.
type Caller = JoinHandle<(Duration, Result<Permit, Refusal>)>;

async fn compare_permits(dice: &mut Dice) {
    let mut shared = Shared::new(dice);
    let mut callers: Vec<(usize, Caller)> = Vec::new();
    let mut permits = Vec::new();
    for step in 0..STEPS {
        match dice.roll(0..=99) {
            0..42 => {
                let max_wait = shared.tick * dice.roll(0..=8);
                let policy = shared.policy.clone();
                let caller = tokio::spawn(async move {
                    let result = if max_wait.is_zero() {
                        policy.try_acquire()
                    } else {
                        policy.acquire(max_wait).await
                    };
                    (shared.origin.elapsed(), result)
                });
                callers.push((shared.model.acquire(Attempt::First, max_wait, None), caller));
            }
            42..68 => {
                let Some((call, permit)) = dice.take(&mut permits) else { continue };
                let (outcome, signal) = end(permit, dice, step);
                shared.twins.finish(&mut shared.model, call, outcome, signal);
            }
            68..72 => {
                let Some((call, caller)) = dice.take(&mut callers) else { continue };
                caller.abort();
                shared.twins.finish(&mut shared.model, call, Outcome::Cancelled, Signal::Unsuccessful);
            }
            72..77 if !permits.is_empty() => {
                let (call, permit) = &permits[dice.index(permits.len())];
                let timeout = shared.tick * dice.roll(4..=12);
                permit.allow(timeout);
                if let Some((breaker, ticket)) = shared.model.lease_of(*call) {
                    breaker.allow(ticket, timeout);
                }
            }
            // A status steps the policy, which could hide a lost wake-up. So it is rare.
            77..81 => shared.compare_status(),
            _ => shared.disturb(dice).await,
        }
        yield_now().await;
        for (call, caller) in std::mem::take(&mut callers) {
            let expected = shared.model.decisions[call];
            if expected.is_none() && !caller.is_finished() {
                callers.push((call, caller));
                continue;
            }
            let (time, result) = tokio::time::timeout(shared.tick, caller).await.expect("a wake-up").unwrap();
            let decision = result.map(|permit| permits.push((call, permit)));
            assert_eq!(Some((time, decision)), expected, "step {step}");
        }
    }
    shared.compare_status();
}

/// Ends a permit in any way. Returns what the breaker and the adaptive limit must count.
fn end(permit: Permit, dice: &mut Dice, step: u32) -> (Outcome, Signal) {
    let outcome = draws::outcome(dice, step);
    match outcome {
        Outcome::Failed if dice.one_in(4) => {
            permit.finish_overloaded();
            return (outcome, Signal::Overloaded);
        }
        Outcome::Failed if dice.one_in(8) => drop_in_panic(permit),
        Outcome::Cancelled => drop(permit),
        _ => permit.finish(outcome),
    }
    (outcome, if outcome == Outcome::Succeeded { Signal::Succeeded } else { Signal::Unsuccessful })
}
