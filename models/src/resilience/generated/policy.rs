//! All parts of admission control in one run: a policy with its breaker, budget, bulkhead, rate limit and pauses, an adaptive limit, a
//! shedder, and callers with retries, hedges and deadlines.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::mem::take;
use std::ops::RangeInclusive;
use std::time::Duration;

use quorate::id::RequestId;
use quorate::machine::{Effect, Input, InputOf, Recorder};
use quorate::resilience::adaptive::{AdaptiveLimit, Signal};
use quorate::resilience::breaker::{Breaker, State};
use quorate::resilience::policy::{Notice, Policy, Request, Shedder};
use quorate::resilience::retry::{Attempt, Budget, Next};
use quorate::resilience::{JITTER_STEPS, Outcome, Token};

use super::breaker::state_after;
use super::caller::Caller;
use super::draws::{self, TICKS, at};
use super::reference::breaker::BreakerModel;
use super::reference::policy::{Decisions, PolicyModel};
use super::{Dice, Generator, Run, record, repeat};

const STEPS: u32 = 300;
const MAX_WAIT_TICKS: u32 = 9;

const RIVALS: &str = "a call with rivals could start";
const MEETING: &str =
    "one policy with all parts retries, hedges, sheds, adapts its limit and opens with jitter";

pub(super) const POLICIES: Generator = Generator {
    claim: "a policy and its callers keep their promises under all options together, and are idle at the end",
    must_reach: &[RIVALS, MEETING],
    run: |run| repeat(run, 60, STEPS, compare_policy),
};

/// The events of a case that the states of `must_reach` consist of.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Seen {
    Rivals,
    Retry,
    Hedge,
    Shed,
    NewLimit,
    Jitter,
}

fn compare_policy(dice: &mut Dice, run: &mut Run) {
    let tick = dice.pick(&TICKS);
    let (mut config, mut model) = draws::policy(dice, tick);
    config.breaker.iter_mut().for_each(|breaker| breaker.open_for.max += tick * dice.roll(0..=2));
    model.breaker = config.breaker.map(BreakerModel::new);
    let max_calls = config.bulkhead.max_calls;
    let adaptive = dice.one_in(2).then(|| draws::adaptive(dice, max_calls));
    let mut pure = Pure {
        policy: Policy::new(config).unwrap(),
        adaptive: adaptive.map(|it| (AdaptiveLimit::new(it, max_calls).unwrap(), it.min..=max_calls)),
        shedder: Shedder::default(),
        callers: Vec::new(),
        model,
        held: Vec::new(),
        ended: Vec::new(),
        decisions: Vec::new(),
        timeouts: Vec::new(),
        candidates: Vec::new(),
        states: Vec::new(),
        timer: None,
        seen: BTreeSet::new(),
    };
    let caller_percent = dice.pick(&[0, 0, 50, 90]);
    for step in 0..STEPS {
        if dice.one_in(3) {
            pure.adjust(dice, tick, max_calls);
        }
        pure.act(dice, tick, step, caller_percent);
        while pure.serve_a_caller(dice) {}
    }
    if pure.seen.contains(&Seen::Rivals) {
        run.reach(RIVALS);
    }
    let meeting = BTreeSet::from([Seen::Retry, Seen::Hedge, Seen::Shed, Seen::NewLimit, Seen::Jitter]);
    if pure.seen.is_superset(&meeting) && config.budget.is_some() && config.quota.is_some() {
        run.reach(MEETING);
    }
    pure.heal(dice, tick);
}

struct Pure {
    policy: Policy,
    /// With the range that its options allow.
    adaptive: Option<(AdaptiveLimit, RangeInclusive<u32>)>,
    shedder: Shedder,
    callers: Vec<Caller>,
    model: PolicyModel,
    /// Some of these tokens have ended.
    held: Vec<(Token, usize)>,
    /// The tokens that we have finished.
    ended: Vec<Token>,
    decisions: Decisions,
    /// The full time of each call that may be shed.
    timeouts: Vec<Option<Duration>>,
    /// The calls that the last step has offered to the shedder, as in the reference.
    candidates: Vec<(usize, Duration, bool)>,
    /// The states of the breaker that the last step has notified.
    states: Vec<State>,
    timer: Option<Duration>,
    seen: BTreeSet<Seen>,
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
            3 if dice.one_in(8) => {
                *policy = postcard::from_bytes(&postcard::to_vec(&*policy).unwrap()).unwrap();
                // A serialised policy omits its pause, and its limits for pauses and for running calls.
                model.set_max_pause(Duration::ZERO);
                model.limit = max_calls;
                model.breaker.iter_mut().for_each(BreakerModel::reload);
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

    /// Makes any step. The timer may be overdue by then. `caller_percent` of the arrivals are callers, and the others single attempts.
    fn act(&mut self, dice: &mut Dice, tick: Duration, step: u32, caller_percent: u32) {
        if dice.one_in(4) {
            self.model.now += tick * dice.pick(&[1, 1, 1, 2, 5]);
        }
        self.model.breaker.iter_mut().for_each(|breaker| breaker.draws_longest = dice.one_in(2));
        match dice.roll(0..=99) {
            0..55 if dice.roll(1..=100) <= caller_percent => {
                self.callers.push(Caller::new(dice, tick, self.model.now));
                self.fire_timer();
            }
            0..55 => {
                let attempt = dice.pick(&[Attempt::First, Attempt::First, Attempt::Retry, Attempt::Hedge]);
                let max_wait = tick * dice.roll(0..=MAX_WAIT_TICKS);
                self.acquire(attempt, max_wait, dice.one_in(2).then_some(max_wait));
            }
            55..90 if !self.held.is_empty() => {
                let (token, call) = dice.pick(&self.held);
                let outcome = draws::outcome(dice, step);
                if outcome == Outcome::Failed && dice.one_in(3) {
                    self.policy.limit_open_time(&token, tick / 2);
                    if let Some((breaker, ticket)) = self.model.lease_of(call) {
                        breaker.limit_open_time(ticket, tick / 2);
                    }
                }
                self.finish(call, outcome, dice);
            }
            90..92 => {
                let mode = draws::mode(dice);
                self.step(Input::Request(Request::SetMode(mode)), |model| {
                    // A new mode is no notified transition.
                    model.step();
                    let due = model.breaker.as_ref().map_or(0, |breaker| breaker.transitions.len());
                    model.set_mode(mode);
                    model.breaker.iter_mut().for_each(|breaker| breaker.transitions.truncate(due));
                });
            }
            92..96 => {
                let (quota, bucket) = (!dice.one_in(3)).then(|| draws::quota(dice, tick)).unzip();
                self.step(Input::Request(Request::SetQuota(quota)), |model| model.set_quota(bucket));
            }
            96..98 if !self.ended.is_empty() => {
                // Another call has probably taken over the slot of this token, and must not be affected.
                let token = dice.pick(&self.ended);
                self.policy.extend_lease(&token, 20 * tick);
                self.policy.limit_open_time(&token, tick / 2);
                let finish = Request::Finish { token, outcome: Outcome::Failed };
                self.step(Input::Request(finish), PolicyModel::step);
            }
            _ => self.fire_timer(),
        }
    }

    /// Lets one caller abandon an attempt, begin one, or end. Returns `false` if all of them wait.
    fn serve_a_caller(&mut self, dice: &mut Dice) -> bool {
        let now = self.model.now;
        let mut attempts = self.callers.iter().flat_map(|caller| &caller.attempts);
        if let Some((&call, _)) = attempts.find(|(_, timeout)| timeout.is_some_and(|it| it <= now)) {
            self.finish(call, Outcome::Failed, dice);
            return true;
        }
        let mut polls = self.callers.iter_mut().map(|caller| caller.poll(now)).enumerate();
        let Some((position, next)) = polls.find(|(_, next)| !matches!(next, Next::Wait(_))) else {
            return false;
        };
        if let Next::Begin(attempt) = next {
            self.seen.extend((attempt == Attempt::Retry).then_some(Seen::Retry));
            self.seen.extend((attempt == Attempt::Hedge).then_some(Seen::Hedge));
            let caller = &mut self.callers[position];
            caller.attempts.insert(self.decisions.len(), None);
            let may_wait = attempt != Attempt::Hedge || dice.one_in(2);
            let max_wait = if may_wait { caller.deadline - now } else { Duration::ZERO };
            let full = caller.attempt_time(now);
            self.acquire(attempt, max_wait, Some(full));
        } else {
            for call in self.callers.remove(position).attempts.into_keys() {
                self.finish(call, Outcome::Cancelled, dice);
            }
        }
        true
    }

    fn acquire(&mut self, attempt: Attempt, max_wait: Duration, full: Option<Duration>) {
        let id = RequestId(self.decisions.len() as u64);
        record(&attempt);
        self.decisions.push(None);
        self.timeouts.push(full);
        let request = Request::Acquire { id, attempt, max_wait };
        self.step(Input::Request(request), |model| _ = model.acquire(attempt, max_wait, full));
    }

    /// Passes the end of a call to its caller, the shedder, the adaptive limit and the policy.
    fn finish(&mut self, call: usize, mut outcome: Outcome, dice: &mut Dice) {
        let now = self.model.now;
        let mut caller = self.callers.iter_mut().find(|caller| caller.attempts.contains_key(&call));
        caller.iter_mut().for_each(|caller| caller.end(call, outcome, now, dice));
        if let Some((began, Ok(()))) = self.decisions[call] {
            match (self.timeouts[call], caller) {
                (Some(full), Some(caller)) => {
                    outcome = self.shedder.judge(outcome, now - began, caller.attempt_time(began), full);
                }
                (Some(full), None) => {
                    _ = self.shedder.judge(outcome, now - began, full / dice.roll(1..=3), full);
                }
                (None, _) => {}
            }
            self.adapt(outcome, began);
        }
        let (token, _) = self.held.iter().find(|(_, other)| *other == call).expect("a token").clone();
        self.step(Input::Request(Request::Finish { token, outcome }), |model| model.finish(call, outcome));
    }

    fn adapt(&mut self, outcome: Outcome, began: Duration) {
        let Some((adaptive, allowed)) = &mut self.adaptive else { return };
        let signal = match outcome {
            Outcome::Succeeded => Signal::Succeeded,
            Outcome::Failed => Signal::Overloaded,
            Outcome::Ignored | Outcome::Cancelled => Signal::Unsuccessful,
        };
        record(&signal);
        let before = adaptive.limit();
        adaptive.record(signal, self.policy.running().try_into().unwrap(), at(began), at(self.model.now));
        let limit = adaptive.limit();
        assert!(allowed.contains(&limit), "the adaptive limit {limit} is outside {allowed:?}");
        self.seen.extend((limit != before).then_some(Seen::NewLimit));
        self.policy.set_limit(limit);
        self.model.limit = limit;
    }

    fn fire_timer(&mut self) {
        self.step(Input::Timer(()), PolicyModel::step);
    }

    /// The reference follows the policy, because it needs the decisions that the shedder makes in this step.
    fn step(&mut self, input: InputOf<Policy>, follow: impl FnOnce(&mut PolicyModel)) {
        self.step_policy(input);
        follow(&mut self.model);
        self.compare();
        self.callers.iter_mut().for_each(|caller| caller.observe(&self.decisions));
    }

    fn step_policy(&mut self, input: InputOf<Policy>) {
        let draws_longest = self.model.breaker.as_ref().is_some_and(|breaker| breaker.draws_longest);
        // An expired lease can open the breaker, and a failed probe can open it again in the same step.
        let jitter = [if draws_longest { JITTER_STEPS - 1 } else { 0 }; 2];
        let mut recorder = Recorder::new(at(self.model.now), &jitter);
        if let Input::Request(request) = &input {
            record(request);
        }
        let offered = RefCell::new(Vec::new());
        self.policy.step_shedding(input, &mut recorder, |candidate| {
            let call = call_of(&self.held, &candidate.token);
            let is_shed = self.timeouts[call].is_some_and(|full| self.shedder.sheds(candidate, full));
            offered.borrow_mut().push((call, candidate.clone(), is_shed));
            is_shed
        });
        for (call, candidate, is_shed) in offered.into_inner() {
            self.candidates.push((call, candidate.left, candidate.has_rivals));
            self.model.shed.extend(is_shed.then_some(call));
            self.seen.extend(is_shed.then_some(Seen::Shed));
            self.seen.extend(candidate.has_rivals.then_some(Seen::Rivals));
        }
        self.seen.extend((!recorder.choice_bounds.is_empty()).then_some(Seen::Jitter));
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
        record(&notice);
        if let Notice::Admitted { id, .. } | Notice::Queued { id, .. } | Notice::Refused { id, .. } = &notice
        {
            assert_eq!(id.0, newest as u64, "a reply has the id of its request");
        }
        if let Notice::Admitted { token, .. } | Notice::Queued { token, .. } = &notice {
            self.held.push((token.clone(), newest));
        }
        let (call, decision) = match notice {
            Notice::Admitted { .. } => (newest, Ok(())),
            Notice::Refused { reason, .. } => (newest, Err(reason)),
            Notice::Started { token } => (call_of(&self.held, &token), Ok(())),
            Notice::Dismissed { token, reason } => (call_of(&self.held, &token), Err(reason)),
            Notice::Finished { token, .. } => return assert!(self.release(token), "a token ends once"),
            Notice::FinishRefused { token, .. } => return assert!(!self.release(token), "a token can end"),
            Notice::Changed(change) => return self.states.push(state_after(change)),
            Notice::ModeSet(mode) => return assert_eq!(mode, self.policy.breaker().map(Breaker::mode)),
            _ => return,
        };
        decision.err().iter().for_each(record);
        assert_eq!(
            self.decisions[call].replace((self.model.now, decision)),
            None,
            "one decision for each call"
        );
    }

    /// Notes that we have finished `token`. Returns false if it was already finished or dismissed.
    fn release(&mut self, token: Token) -> bool {
        let Some(position) = self.held.iter().position(|(held, _)| *held == token) else { return false };
        let (_, call) = self.held.remove(position);
        self.ended.push(token);
        !matches!(self.decisions[call], Some((_, Err(_))))
    }

    fn compare(&mut self) {
        let Self { policy, model, decisions, candidates, timer, states, .. } = self;
        let now = model.now;
        assert_eq!(take(candidates), take(&mut model.candidates), "the calls that could start");
        assert_eq!((&*decisions, *timer), (&model.decisions, model.next_change()), "at {now:?}");
        assert_eq!((policy.running(), policy.waiting()), (model.running.len(), model.waiting.len()));
        let retries = model.budget.map(|budget| budget.balance / 10);
        assert_eq!((policy.limit(), policy.budget().map(Budget::available)), (model.limit, retries));
        let counts = policy.breaker().map(|it| [it.calls(), it.failures(), it.slow_calls()]);
        assert_eq!(counts, model.breaker.as_ref().map(BreakerModel::counts), "at {now:?}");
        let transitions = model.breaker.iter_mut().flat_map(|breaker| take(&mut breaker.transitions));
        assert_eq!(take(states), Vec::from_iter(transitions.map(|(_, to)| to)), "at {now:?}");
    }

    /// No further call arrives, and the service hangs until the callers have ended. The timer alone ends each other wait, and then the
    /// running calls end.
    fn heal(&mut self, dice: &mut Dice, tick: Duration) {
        while !self.callers.is_empty() {
            self.model.now += tick * dice.roll(1..=5);
            self.fire_timer();
            while self.serve_a_caller(dice) {}
        }
        let end = self.model.now + tick * MAX_WAIT_TICKS;
        while let Some(due) = self.timer {
            assert!(due <= end, "each wait ends within its limit");
            self.model.now = due;
            self.fire_timer();
        }
        for (_, call) in self.held.clone() {
            assert!(self.decisions[call].is_some(), "each call is admitted or refused");
            self.finish(call, Outcome::Cancelled, dice);
        }
        let leases = self.policy.breaker().map_or(0, Breaker::in_flight);
        assert_eq!((self.policy.outstanding().count(), leases, self.timer), (0, 0, None), "idle again");
    }
}

fn call_of(held: &[(Token, usize)], token: &Token) -> usize {
    held.iter().find(|(other, _)| other == token).expect("a token that was notified").1
}
