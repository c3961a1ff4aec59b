//! The pure policy, and the permits of the shared one.

use std::sync::mpsc;
use std::time::Duration;

use quorate::driver::admission::{Permit, SharedPolicy};
use quorate::id::RequestId;
use quorate::machine::{Effect, Input, InputOf, Machine, Recorder};
use quorate::resilience::adaptive::Signal;
use quorate::resilience::breaker::State;
use quorate::resilience::policy::{Config, Notice, Policy, Refusal, Request};
use quorate::resilience::retry::{Attempt, Budget};
use quorate::resilience::{Outcome, Ratio, Token, bulkhead};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{Instant, sleep};

use super::{TICKS, at, drop_in_panic};
use crate::dice::{Dice, for_seeds};
use crate::reference::breaker::BreakerModel;
use crate::reference::load::LimitModel;
use crate::reference::policy::{BudgetModel, Decisions, PolicyModel};
use crate::tasks::run;
use crate::tier::cases;

const STEPS: u32 = 300;

/// Any parts, with any options.
fn draw(dice: &mut Dice, tick: Duration) -> (Config, PolicyModel) {
    let breaker = dice.breaker(tick);
    let max_calls = breaker.max_in_flight.min(dice.roll(1..=6));
    let bulkhead = bulkhead::Config { max_calls, max_waiting: dice.roll(0..=5) };
    let breaker = (!dice.one_in(5)).then_some(breaker);
    let (quota, bucket) = dice.one_in(2).then(|| dice.quota(tick)).unzip();
    let deposit = dice.roll(1..=10);
    let retries = dice.one_in(2).then(|| dice.roll(0..=3));
    let budget = retries.map(|burst| Budget::new(Ratio::new(deposit, 10).unwrap(), burst));
    let model = PolicyModel {
        breaker: breaker.map(BreakerModel::new),
        budget: retries.map(|burst| BudgetModel { deposit, balance: 10 * burst, most: 10 * burst }),
        bucket,
        limit: max_calls,
        max_waiting: bulkhead.max_waiting as usize,
        ..PolicyModel::default()
    };
    (Config { breaker, budget, bulkhead, quota }, model)
}

#[test]
fn a_policy_agrees_with_its_reference() {
    for_seeds(cases(1600), &mut |dice| {
        let tick = dice.pick(&TICKS);
        let (config, model) = draw(dice, tick);
        let policy = Policy::new(config).unwrap();
        let mut pure = Pure { policy, model, held: Vec::new(), decisions: Vec::new(), timer: None };
        for step in 0..STEPS {
            if dice.one_in(3) {
                pure.adjust(dice, tick, config.bulkhead.max_calls);
            }
            let input = pure.step_model(dice, tick, step);
            pure.step_policy(input);
            let Pure { policy, model, decisions, timer, .. } = &pure;
            assert_eq!((decisions, *timer), (&model.decisions, model.next_change()), "step {step}");
            assert_eq!((policy.running(), policy.waiting()), (model.running.len(), model.waiting.len()));
            let counts = policy.breaker().map(|it| [it.calls(), it.failures(), it.slow_calls()]);
            assert_eq!(counts, model.breaker.as_ref().map(BreakerModel::counts), "step {step}");
        }
    });
}

struct Pure {
    policy: Policy,
    model: PolicyModel,
    /// Some of these tokens have ended.
    held: Vec<(Token, usize)>,
    decisions: Decisions,
    timer: Option<Duration>,
}

impl Pure {
    /// Makes a change that is no step.
    fn adjust(&mut self, dice: &mut Dice, tick: Duration, max_calls: u32) {
        let Self { policy, model, held, .. } = self;
        let time = tick * dice.roll(0..=5);
        match dice.roll(0..=6) {
            0 => {
                policy.pause(time, at(model.now));
                model.pause(time);
            }
            1 => {
                policy.set_max_pause(time, at(model.now));
                model.set_max_pause(time);
            }
            2 => {
                let limit = dice.roll(0..=7);
                policy.set_limit(limit);
                model.limit = limit.clamp(1, max_calls);
            }
            _ if held.is_empty() => {}
            _ => {
                let (token, call) = &held[dice.index(held.len())];
                policy.extend_lease(token, 3 * time);
                if let Some((breaker, ticket)) = model.lease_of(*call) {
                    breaker.extend_lease(ticket, 3 * time);
                }
            }
        }
    }

    /// Returns the same step as an input of the policy. Its timer may be overdue by then.
    fn step_model(&mut self, dice: &mut Dice, tick: Duration, step: u32) -> InputOf<Policy> {
        let Self { policy, model, held, decisions, .. } = self;
        if dice.one_in(4) {
            model.now += tick * dice.pick(&[1, 1, 1, 2, 5]);
        }
        Input::Request(match dice.roll(0..=99) {
            0..55 => {
                let attempt = dice.pick(&[Attempt::First, Attempt::First, Attempt::Retry, Attempt::Hedge]);
                let max_wait = tick * dice.roll(0..=9);
                decisions.push(None);
                Request::Acquire {
                    id: RequestId(model.acquire(attempt, max_wait, None) as u64),
                    attempt,
                    max_wait,
                }
            }
            55..90 if !held.is_empty() => {
                let (token, call) = held[dice.index(held.len())].clone();
                let outcome = dice.outcome(step);
                if outcome == Outcome::Failed && dice.one_in(3) {
                    policy.limit_open_time(&token, tick / 2);
                    if let Some((breaker, ticket)) = model.lease_of(call) {
                        breaker.limit_open_time(ticket, tick / 2);
                    }
                }
                model.finish(call, outcome, Some(Signal::Unsuccessful));
                Request::Finish { token, outcome }
            }
            90..92 => {
                let mode = dice.mode();
                model.set_mode(mode);
                Request::SetMode(mode)
            }
            92..96 => {
                let (quota, bucket) = (!dice.one_in(3)).then(|| dice.quota(tick)).unzip();
                model.set_quota(bucket);
                Request::SetQuota(quota)
            }
            _ => {
                model.step();
                return Input::Timer(());
            }
        })
    }

    fn step_policy(&mut self, input: InputOf<Policy>) {
        let mut recorder = Recorder::new(at(self.model.now), &[]);
        self.policy.step(input, &mut recorder);
        for effect in recorder.effects {
            match effect {
                Effect::SetTimer { after, .. } => self.timer = Some(self.model.now + after.max),
                Effect::CancelTimer(()) => self.timer = None,
                Effect::Notify { notice, .. } => self.on_notice(notice),
                other => panic!("{other:?}"),
            }
        }
    }

    fn on_notice(&mut self, notice: Notice) {
        let newest = self.decisions.len().saturating_sub(1);
        if let Notice::Admitted { token, .. } | Notice::Queued { token, .. } = &notice {
            self.held.push((token.clone(), newest));
        }
        let call_of = |token| self.held.iter().find(|(held, _)| *held == token).unwrap().1;
        let (call, decision) = match notice {
            Notice::Admitted { .. } => (newest, Ok(())),
            Notice::Refused { reason, .. } => (newest, Err(reason)),
            Notice::Started { token } => (call_of(token), Ok(())),
            Notice::Dismissed { token, reason } => (call_of(token), Err(reason)),
            Notice::Finished { token, .. } | Notice::FinishRefused { token, .. } => {
                return self.held.retain(|(held, _)| *held != token);
            }
            _ => return,
        };
        assert_eq!(self.decisions[call].replace((self.model.now, decision)), None);
    }
}

/// A shared policy in tokio's virtual time, and its reference.
pub(super) struct Shared {
    pub(super) policy: SharedPolicy,
    pub(super) model: PolicyModel,
    pub(super) tick: Duration,
    pub(super) origin: Instant,
    transitions: mpsc::Receiver<(State, State)>,
}

impl Shared {
    pub(super) fn new(dice: &mut Dice) -> Self {
        let tick = dice.pick(&TICKS);
        let (config, mut model) = draw(dice, tick);
        let policy = if dice.one_in(2) {
            let adaptive = dice.adaptive(config.bulkhead.max_calls);
            model.adaptive = Some(LimitModel::new(adaptive, config.bulkhead.max_calls));
            model.limit = adaptive.initial;
            SharedPolicy::adaptive("", config, adaptive).unwrap()
        } else {
            SharedPolicy::new("", config).unwrap()
        };
        let (sender, transitions) = mpsc::channel();
        policy.on_transition(move |it| _ = sender.send((it.from, it.to)));
        Self { policy, model, tick, origin: Instant::now(), transitions }
    }

    /// An operator changes a setting, or time passes.
    pub(super) async fn disturb(&mut self, dice: &mut Dice) {
        let Self { policy, model, tick, .. } = self;
        let time = *tick * dice.pick(&[0, 1, 1, 1, 2, 3, 5]);
        match dice.roll(0..=11) {
            0 => {
                let mode = dice.mode();
                assert_eq!(policy.set_mode(mode), model.breaker.is_some());
                model.set_mode(mode);
            }
            1 => {
                let (quota, bucket) = (!dice.one_in(3)).then(|| dice.quota(*tick)).unzip();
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
                shared.model.finish(call, outcome, Some(signal));
            }
            68..72 => {
                let Some((call, caller)) = dice.take(&mut callers) else { continue };
                caller.abort();
                shared.model.finish(call, Outcome::Cancelled, Some(Signal::Unsuccessful));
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
    let outcome = dice.outcome(step);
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
