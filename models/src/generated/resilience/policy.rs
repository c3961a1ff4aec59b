//! The policy: breaker, retry budget, bulkhead, rate limit, pauses and load shedding together.

use std::cell::RefCell;
use std::mem::take;
use std::time::Duration;

use quorate::id::RequestId;
use quorate::machine::{Effect, Input, InputOf, Recorder};
use quorate::resilience::adaptive::Signal;
use quorate::resilience::breaker::{Breaker, Change, State};
use quorate::resilience::policy::{Notice, Policy, Request};
use quorate::resilience::retry::{Attempt, Budget};
use quorate::resilience::{Outcome, Token};

use super::draws::{self, TICKS, at};
use super::reference::breaker::BreakerModel;
use super::reference::policy::{Decisions, PolicyModel};
use super::{Dice, Generator, Run, repeat};

const STEPS: u32 = 300;
const MAX_WAIT_TICKS: u32 = 9;

const RIVALS: &str = "a call with rivals could start";

pub(super) const POLICIES: Generator = Generator {
    claim: "a policy agrees with its reference, and is idle once its calls have ended",
    must_reach: &[RIVALS],
    run: |run| repeat(run, 30, STEPS, compare_policy),
};

fn compare_policy(dice: &mut Dice, run: &mut Run) {
    let tick = dice.pick(&TICKS);
    let (config, model) = draws::policy(dice, tick);
    let mut pure = Pure {
        policy: Policy::new(config).unwrap(),
        model,
        held: Vec::new(),
        decisions: Vec::new(),
        timeouts: Vec::new(),
        states: Vec::new(),
        timer: None,
    };
    for step in 0..STEPS {
        if dice.one_in(3) {
            pure.adjust(dice, tick, config.bulkhead.max_calls);
        }
        let input = pure.step_model(dice, tick, step);
        if pure.model.candidates.iter().any(|(.., has_rivals)| *has_rivals) {
            run.reach(RIVALS);
        }
        pure.step_policy(input);
        pure.compare(step);
    }
    pure.heal(tick);
}

struct Pure {
    policy: Policy,
    model: PolicyModel,
    /// Some of these tokens have ended.
    held: Vec<(Token, usize)>,
    decisions: Decisions,
    /// The full time of each call that may be shed.
    timeouts: Vec<Option<Duration>>,
    /// The states of the breaker that the last step has notified.
    states: Vec<State>,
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
        let Self { policy, model, held, decisions, timeouts, .. } = self;
        if dice.one_in(4) {
            model.now += tick * dice.pick(&[1, 1, 1, 2, 5]);
        }
        Input::Request(match dice.roll(0..=99) {
            0..55 => {
                let attempt = dice.pick(&[Attempt::First, Attempt::First, Attempt::Retry, Attempt::Hedge]);
                let max_wait = tick * dice.roll(0..=MAX_WAIT_TICKS);
                let full = dice.one_in(2).then_some(max_wait);
                decisions.push(None);
                timeouts.push(full);
                let id = RequestId(model.acquire(attempt, max_wait, full) as u64);
                Request::Acquire { id, attempt, max_wait }
            }
            55..90 if !held.is_empty() => {
                let (token, call) = held[dice.index(held.len())].clone();
                let outcome = draws::outcome(dice, step);
                if outcome == Outcome::Failed && dice.one_in(3) {
                    policy.limit_open_time(&token, tick / 2);
                    if let Some((breaker, ticket)) = model.lease_of(call) {
                        breaker.limit_open_time(ticket, tick / 2);
                    }
                }
                if let (Some(full), Some((began, _))) = (timeouts[call], model.running.get(&call)) {
                    let took = model.now - *began;
                    let given = full / dice.roll(1..=3);
                    model.shedder.judge(outcome, took, given, full);
                }
                model.finish(call, outcome, Some(Signal::Unsuccessful));
                Request::Finish { token, outcome }
            }
            90..92 => {
                let mode = draws::mode(dice);
                // A new mode is no notified transition.
                model.step();
                let due = model.breaker.as_ref().map_or(0, |breaker| breaker.transitions.len());
                model.set_mode(mode);
                model.breaker.iter_mut().for_each(|breaker| breaker.transitions.truncate(due));
                Request::SetMode(mode)
            }
            92..96 => {
                let (quota, bucket) = (!dice.one_in(3)).then(|| draws::quota(dice, tick)).unzip();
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
        let candidates = RefCell::new(Vec::new());
        self.policy.step_shedding(input, &mut recorder, |candidate| {
            let call = call_of(&self.held, &candidate.token);
            candidates.borrow_mut().push((call, candidate.left, candidate.has_rivals));
            self.timeouts[call]
                .is_some_and(|full| self.model.shedder.sheds(candidate.left, full, candidate.has_rivals))
        });
        assert_eq!(candidates.into_inner(), take(&mut self.model.candidates), "the calls that could start");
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
        let (call, decision) = match notice {
            Notice::Admitted { .. } => (newest, Ok(())),
            Notice::Refused { reason, .. } => (newest, Err(reason)),
            Notice::Started { token } => (call_of(&self.held, &token), Ok(())),
            Notice::Dismissed { token, reason } => (call_of(&self.held, &token), Err(reason)),
            Notice::Finished { token, .. } | Notice::FinishRefused { token, .. } => {
                return self.held.retain(|(held, _)| *held != token);
            }
            Notice::Changed(change) => {
                return self.states.push(match change {
                    Change::Opened { .. } => State::Open,
                    Change::HalfOpened => State::HalfOpen,
                    Change::Closed => State::Closed,
                });
            }
            _ => return,
        };
        assert_eq!(
            self.decisions[call].replace((self.model.now, decision)),
            None,
            "one decision for each call"
        );
    }

    fn compare(&mut self, step: u32) {
        let Self { policy, model, decisions, timer, states, .. } = self;
        assert_eq!((&*decisions, *timer), (&model.decisions, model.next_change()), "step {step}");
        assert_eq!((policy.running(), policy.waiting()), (model.running.len(), model.waiting.len()));
        let retries = model.budget.map(|budget| budget.balance / 10);
        assert_eq!((policy.limit(), policy.budget().map(Budget::available)), (model.limit, retries));
        let counts = policy.breaker().map(|it| [it.calls(), it.failures(), it.slow_calls()]);
        assert_eq!(counts, model.breaker.as_ref().map(BreakerModel::counts), "step {step}");
        let transitions = model.breaker.iter_mut().flat_map(|breaker| take(&mut breaker.transitions));
        assert_eq!(take(states), Vec::from_iter(transitions.map(|(_, to)| to)), "step {step}");
    }

    /// No further call arrives. The timer alone ends each wait, and then the running calls end.
    fn heal(&mut self, tick: Duration) {
        let end = self.model.now + tick * MAX_WAIT_TICKS;
        while let Some(due) = self.timer {
            assert!(due <= end, "each wait ends within its limit");
            self.model.now = due;
            self.model.step();
            self.step_policy(Input::Timer(()));
            self.compare(STEPS);
        }
        for (token, call) in self.held.clone() {
            assert!(self.decisions[call].is_some(), "each call is admitted or refused");
            self.model.finish(call, Outcome::Cancelled, None);
            self.step_policy(Input::Request(Request::Finish { token, outcome: Outcome::Cancelled }));
        }
        let leases = self.policy.breaker().map_or(0, Breaker::in_flight);
        assert_eq!((self.policy.outstanding().count(), leases, self.timer), (0, 0, None), "idle again");
    }
}

fn call_of(held: &[(Token, usize)], token: &Token) -> usize {
    held.iter().find(|(other, _)| other == token).expect("a token that was notified").1
}
