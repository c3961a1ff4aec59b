//! The circuit breaker, with and without tokens for the calls of its closed state, and as a machine.

use std::time::Duration;

use quorate::id::RequestId;
use quorate::machine::{Effect, Input, Machine, Recorder};
use quorate::resilience::breaker::{Breaker, Change, Mode, Notice, Refusal, Request, State, Token};
use quorate::resilience::{FinishError, JITTER_STEPS, Outcome};

use super::draws::{self, TICKS, at};
use super::reference::breaker::{BreakerModel, Ticket};
use super::{Dice, Generator, Run, record, repeat};

const STEPS: u32 = 480;
/// More than the longest lease and the longest open time together.
const HEALING_TICKS: u32 = 40;

// The first of the hundred numbers that select each frequent operation of the pure breaker.
const ACQUIRE: u32 = 0;
const FINISH: u32 = 35;
const EXTEND: u32 = 65;
const RECORD: u32 = 74;

const REOPENED: &str = "a half-open round fails";
const CLOSED: &str = "a breaker without tokens closes again";

pub(super) const OPERATIONS: Generator = Generator {
    claim: "a breaker agrees with its reference, and closes once its service has recovered",
    must_reach: &[REOPENED, CLOSED],
    run: |run| repeat(run, 60, STEPS, compare_operations),
};

pub(super) const OUTAGES: Generator = Generator {
    claim: "an outage leaves the window with its refusal",
    must_reach: &[],
    run: |run| repeat(run, 200, 4, compare_outage),
};

fn compare_operations(dice: &mut Dice, run: &mut Run) {
    let tick = dice.pick(&TICKS);
    let mut config = draws::breaker(dice, tick);
    config.open_for.max += tick * dice.roll(0..=2);
    if dice.one_in(20) {
        // A window stores its outcomes as bits, and these sizes are around the end of a word.
        config.window = dice.pick(&[63, 64, 65, 129]);
        config.min_calls = config.window - dice.roll(0..=3);
    }
    let is_untracked = dice.one_in(5);
    let breaker = if is_untracked {
        config.max_age = None;
        config.slow = None;
        config.max_in_flight = config.probes_in_flight;
        Breaker::untracked(draws::untracked(&config))
    } else {
        Breaker::new(config)
    };
    let model = BreakerModel::new(config);
    let mut pure = Pure { breaker: breaker.unwrap(), model, held: Vec::new(), tick, now: tick * 50 };
    // Each run repeats one operation much more often than the others.
    let favourite = dice.pick(&[ACQUIRE, FINISH, EXTEND, RECORD]);
    for step in 0..STEPS {
        let operation = if dice.one_in(4) { favourite } else { dice.roll(0..=99) };
        pure.act(operation, dice, step);
        pure.compare(step);
    }
    if pure.model.transitions.contains(&(State::HalfOpen, State::Open)) {
        run.reach(REOPENED);
    }
    if is_untracked && pure.model.transitions.contains(&(State::HalfOpen, State::Closed)) {
        run.reach(CLOSED);
    }
    pure.heal();
}

/// Among all operations, a refusal seldom stays in the window of a closed breaker until it is the oldest outcome.
/// The refused call may also end without being counted, for example in a window that is full of successes.
fn compare_outage(dice: &mut Dice, _: &mut Run) {
    let [tick, ..] = TICKS;
    let config = draws::breaker(dice, tick);
    let mut breaker = Breaker::new(config).unwrap();
    let mut model = BreakerModel::new(config);
    let mut now = Duration::ZERO;
    let token = breaker.acquire(at(now), |_| 0).unwrap();
    let mut refused = Some((token, model.acquire(now).unwrap()));
    for outcome in [Outcome::Succeeded, Outcome::Succeeded, Outcome::Failed, Outcome::Failed] {
        let calls = dice.roll(1..=config.window);
        if refused.is_some() || dice.one_in(2) {
            let expected = (0..calls).find_map(|_| model.record(outcome, now));
            assert_eq!(breaker.record(calls, outcome == Outcome::Failed, || at(now), |_| 0), expected);
        } else {
            for _ in 0..calls {
                let token = breaker.acquire(at(now), |_| 0);
                let Ok(ticket) = model.acquire(now) else { break };
                let expected = model.finish(ticket, outcome, now);
                assert_eq!(breaker.finish(token.unwrap(), outcome, at(now), |_| 0), expected);
            }
        }
        if let Some((token, ticket)) = refused.take() {
            let outcome = dice.pick(&[Outcome::Failed, Outcome::Failed, Outcome::Ignored]);
            breaker.limit_open_time(&token, tick / 2);
            model.limit_open_time(ticket, tick / 2);
            let expected = model.finish(ticket, outcome, now);
            assert_eq!(breaker.finish(token, outcome, at(now), |_| 0), expected);
        }
        now += tick * dice.roll(0..=4);
    }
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
        let is_machine = dice.one_in(3);
        let choose = |upto: u32| if draws_longest { upto - 1 } else { 0 };
        match operation {
            ACQUIRE..FINISH => {
                let found =
                    if is_machine { self.request_token(step) } else { breaker.acquire(at(now), choose) };
                let expected = self.model.acquire(now);
                assert_eq!(found.as_ref().err(), expected.as_ref().err());
                self.held.extend(found.ok().zip(expected.ok()));
                expected.err().into_iter().for_each(compare_retry_after);
            }
            FINISH..EXTEND => {
                let Some((token, ticket)) = dice.take(held) else { return };
                held.extend(dice.one_in(10).then(|| (token.clone(), ticket)));
                let outcome = draws::outcome(dice, step);
                record(&outcome);
                if dice.one_in(if outcome == Outcome::Failed { 2 } else { 20 }) {
                    let pause = tick * dice.pick(&[0, 1, 1, 1, 2, 4, 6, 8]) / 2;
                    breaker.limit_open_time(&token, pause);
                    model.limit_open_time(ticket, pause);
                }
                let found = if is_machine {
                    self.request_finish(token, outcome)
                } else {
                    breaker.finish(token, outcome, at(now), choose)
                };
                assert_eq!(found, self.model.finish(ticket, outcome, now));
            }
            EXTEND..RECORD if !held.is_empty() => {
                let (token, ticket) = &held[dice.index(held.len())];
                let length = tick * dice.roll(1..=16);
                if dice.one_in(2) {
                    breaker.extend_lease(token, length);
                    model.extend_lease(*ticket, length);
                } else {
                    breaker.extend_lease(token, breaker.config().extended_lease(length).unwrap_or_default());
                    model.allow(*ticket, length);
                }
            }
            RECORD..79 => {
                let calls = dice.pick(&[0, 1, 1, 2, 3, 11, model.config.window]);
                let outcome = if dice.one_in(4) { Outcome::Failed } else { Outcome::Succeeded };
                let expected = (0..calls).find_map(|_| model.record(outcome, now));
                assert_eq!(breaker.record(calls, outcome == Outcome::Failed, || at(now), choose), expected);
            }
            79..81 => {
                let mode = draws::mode(dice);
                record(&mode);
                if is_machine {
                    assert_eq!(self.request(Request::SetMode(mode)), [Notice::ModeSet(mode)]);
                } else {
                    breaker.set_mode(mode);
                }
                self.model.set_mode(mode);
            }
            81..83 => {
                while breaker.poll(at(now), choose).is_some() {}
                model.pass_time(now);
                if let Ok(foreign) = breaker.clone().acquire(at(now), choose) {
                    let ended = breaker.finish(foreign, Outcome::Failed, at(now), choose);
                    assert_eq!(ended, Err(FinishError::Unknown), "the token of a copy");
                }
            }
            83 => {
                *breaker = postcard::from_bytes(&postcard::to_vec(&*breaker).unwrap()).unwrap();
                model.reload();
            }
            84..86 => self.now = now.saturating_sub(tick * dice.roll(1..=5)),
            86..88 => self.now += tick * dice.roll(3..=14),
            _ => self.now += tick,
        }
    }

    /// Steps the breaker as a machine, and checks the notices of the transitions that were due by time alone.
    /// Returns the reply, and the notices that follow it.
    fn request(&mut self, request: Request) -> Vec<Notice> {
        record(&request);
        let jitter = [if self.model.draws_longest { JITTER_STEPS - 1 } else { 0 }; 2];
        let mut recorder = Recorder::new(at(self.now), &jitter);
        self.breaker.step(Input::Request(request), &mut recorder);
        let mut due = Vec::new();
        let mut replies = Vec::new();
        for effect in recorder.effects {
            let Effect::Notify { notice, .. } = effect else { panic!("{effect:?}") };
            record(&notice);
            match notice {
                Notice::LeaseExpired { token } => assert!(!self.breaker.outstanding().any(|it| it == token)),
                Notice::Changed { change, .. } if replies.is_empty() => due.push(state_after(change)),
                reply => replies.push(reply),
            }
        }
        let earlier = self.model.transitions.len();
        self.model.pass_time(self.now);
        assert_eq!(due, Vec::from_iter(self.model.transitions[earlier..].iter().map(|(_, to)| *to)));
        replies
    }

    fn request_token(&mut self, step: u32) -> Result<Token, Refusal> {
        let asked = RequestId(step.into());
        match &self.request(Request::Acquire { id: asked })[..] {
            [Notice::Admitted { id, token }] if *id == asked => Ok(token.clone()),
            [Notice::Refused { id, reason }] if *id == asked => Err(*reason),
            other => panic!("{other:?} answers {asked:?}"),
        }
    }

    fn request_finish(&mut self, token: Token, outcome: Outcome) -> Result<Option<Change>, FinishError> {
        let finished = Notice::Finished { token: token.clone(), outcome };
        match &self.request(Request::Finish { token: token.clone(), outcome })[..] {
            [reply] if *reply == finished => Ok(None),
            [reply, Notice::Changed { generation, change }] if *reply == finished => {
                assert_eq!(generation.0, self.model.generation + 1, "a transition begins a generation");
                Ok(Some(*change))
            }
            [Notice::FinishRefused { token: refused, reason }] if *refused == token => Err(*reason),
            other => panic!("{other:?} answers the end of {token:?}"),
        }
    }

    fn compare(&self, step: u32) {
        let Self { breaker, model, .. } = self;
        assert_eq!((breaker.state(), breaker.generation().0), (model.state, model.generation), "step {step}");
        assert_eq!(
            [breaker.calls(), breaker.failures(), breaker.slow_calls()],
            model.counts(),
            "step {step}"
        );
        assert_eq!(breaker.in_flight(), model.in_flight() as usize, "step {step}");
        assert_eq!(breaker.check(), Ok(()), "step {step}");
    }

    /// The service recovers, and the outstanding tokens are lost.
    fn heal(&mut self) {
        let Self { breaker, model, tick, now, .. } = self;
        breaker.set_mode(Mode::Normal);
        while breaker.poll(at(*now), |_| 0).is_some() {}
        // A success can complete a window that opens the breaker once more.
        for _ in 0..model.config.window + 2 * model.config.probes {
            *now += *tick * HEALING_TICKS;
            let token =
                breaker.acquire(at(*now), |_| 0).expect("an admission after a lease and an open time");
            breaker.finish(token, Outcome::Succeeded, at(*now), |_| 0).expect("an outstanding token");
        }
        assert_eq!((breaker.state(), breaker.in_flight()), (State::Closed, 0), "successes close the breaker");
    }
}

pub(super) const fn state_after(change: Change) -> State {
    match change {
        Change::Opened { .. } => State::Open,
        Change::HalfOpened => State::HalfOpen,
        Change::Closed => State::Closed,
    }
}

fn compare_retry_after(refusal: Refusal) {
    record(&refusal);
    let expected = match refusal {
        Refusal::Open { retry_after } | Refusal::Probing { retry_after } | Refusal::Full { retry_after } => {
            retry_after
        }
        Refusal::ForcedOpen => Duration::MAX,
    };
    assert_eq!(refusal.retry_after(), expected);
}
