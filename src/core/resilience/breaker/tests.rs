//! Tests of the breaker by example. Property tests are in `properties`.

mod clock;
mod half_open;
mod options;
mod properties;
mod untrusted;

use alloc::vec::Vec;
use core::time::Duration;

use super::*;
use crate::id::{LogId, RequestId};
use crate::machine::{Effect, EffectOf, Input, Machine, Release};
use crate::resilience::JITTER_STEPS;
use crate::resilience::backoff::longest;
use crate::time::Delay;

/// Opens at 4 or more outcomes of which half failed, in a window of 10, for 100 ns. Half-open rounds have 3
/// probes, 2 at once, and any failure reopens. Leases last 50 ns. At most 8 calls are in flight.
fn config() -> Config {
    Config {
        window: 10,
        min_calls: 4,
        threshold: Ratio::HALF,
        open_for: Delay::exactly(Duration::from_nanos(100)),
        probes: 3,
        probes_in_flight: 2,
        probe_threshold: Ratio::new(1, 3).unwrap(),
        lease: Duration::from_nanos(50),
        max_in_flight: 8,
        ..Config::default()
    }
}

/// A breaker under test, with a clock that the test controls and no jitter.
struct Scenario {
    breaker: Breaker,
    now: u64,
}

impl Scenario {
    fn new(config: Config) -> Self {
        Self { breaker: Breaker::new(config).unwrap(), now: 1000 }
    }

    /// A breaker of [`config`] that has just opened.
    fn opened() -> Self {
        let mut scenario = Self::new(config());
        (0..4).for_each(|_| scenario.call(Outcome::Failed));
        assert_eq!(scenario.breaker.state(), State::Open);
        scenario
    }

    /// A breaker of [`config`] whose open time has just passed, before any call.
    fn due() -> Self {
        let mut scenario = Self::opened();
        scenario.now += 100;
        scenario
    }

    fn acquire(&mut self) -> Result<Token, Refusal> {
        let admission = self.breaker.acquire(Time(self.now), |_| 0);
        assert_eq!(self.breaker.check(), Ok(()));
        admission
    }

    fn finish(&mut self, token: Token, outcome: Outcome) -> Result<Option<Change>, FinishError> {
        let change = self.breaker.finish(token, outcome, Time(self.now), |_| 0);
        assert_eq!(self.breaker.check(), Ok(()));
        change
    }

    /// A call that begins and ends now.
    fn call(&mut self, outcome: Outcome) {
        let token = self.acquire().expect("admitted");
        self.finish(token, outcome).expect("outstanding");
    }
}

const OPENED: Change = Change::Opened { wait: Duration::from_nanos(100) };

const fn nanos(nanos: u64) -> Duration {
    Duration::from_nanos(nanos)
}

#[test]
fn old_successes_do_not_delay_opening() {
    let mut s = Scenario::new(config());
    (0..10_000).for_each(|_| s.call(Outcome::Succeeded));
    (0..4).for_each(|_| s.call(Outcome::Failed));
    assert_eq!((s.breaker.calls(), s.breaker.failures()), (10, 4));
    assert_eq!(s.breaker.state(), State::Closed);
    let fifth = s.acquire().unwrap();
    assert_eq!(s.finish(fifth, Outcome::Failed), Ok(Some(OPENED)));
}

#[test]
fn old_failures_leave_the_window() {
    let mut s = Scenario::new(config());
    (0..10).for_each(|_| s.call(Outcome::Succeeded));
    (0..4).for_each(|_| s.call(Outcome::Failed));
    (0..6).for_each(|_| s.call(Outcome::Succeeded));
    assert_eq!(s.breaker.failures(), 4);
    s.call(Outcome::Succeeded);
    assert_eq!(s.breaker.failures(), 3);
    assert!(s.breaker.outcomes().take(3).all(|failed| failed));
}

#[test]
fn the_breaker_stays_closed_below_min_calls() {
    let mut s = Scenario::new(config());
    (0..3).for_each(|_| s.call(Outcome::Failed));
    assert_eq!(s.breaker.state(), State::Closed);
    s.call(Outcome::Ignored);
    assert_eq!(s.breaker.state(), State::Closed, "what is ignored is no call");
    let fourth = s.acquire().unwrap();
    assert_eq!(s.finish(fourth, Outcome::Succeeded), Ok(Some(OPENED)), "3 of 4, once there are 4");
}

#[test]
fn only_a_rate_at_or_above_the_threshold_opens() {
    let third = Config { window: 300, min_calls: 300, threshold: Ratio::new(1, 3).unwrap(), ..config() };
    for (failures, state) in [(99, State::Closed), (100, State::Open)] {
        let mut s = Scenario::new(third);
        (0..failures).for_each(|_| s.call(Outcome::Failed));
        (failures..300).for_each(|_| s.call(Outcome::Succeeded));
        assert_eq!(s.breaker.state(), state, "{failures} of 300");
    }
}

#[test]
fn an_open_breaker_rejects_with_retry_after() {
    let mut s = Scenario::opened();
    assert_eq!(s.acquire(), Err(Refusal::Open { retry_after: nanos(100) }));
    s.now += 99;
    assert_eq!(s.acquire(), Err(Refusal::Open { retry_after: nanos(1) }));
    s.now += 1;
    assert!(s.acquire().is_ok());
}

#[test]
fn finishing_a_token_twice_is_refused_while_closed() {
    let mut s = Scenario::new(config());
    let (first, second) = (s.acquire().unwrap(), s.acquire().unwrap());
    assert_eq!(s.finish(first.clone(), Outcome::Failed), Ok(None));
    assert_eq!(s.finish(first, Outcome::Failed), Err(FinishError::Ended));
    assert_eq!((s.breaker.calls(), s.breaker.in_flight()), (1, 1), "the other call is still in flight");
    assert_eq!(s.finish(second, Outcome::Succeeded), Ok(None));
}

#[test]
fn tokens_end_in_any_order() {
    let mut s = Scenario::new(Config { window: 100, min_calls: 100, ..config() });
    for order in [[0, 1, 2, 3], [3, 2, 1, 0], [2, 0, 3, 1]] {
        let tokens: Vec<Token> = (0..4).map(|_| s.acquire().unwrap()).collect();
        assert!(s.breaker.outstanding().eq(tokens.iter().cloned()));
        for which in order {
            assert_eq!(s.finish(tokens[which].clone(), Outcome::Failed), Ok(None));
            assert_eq!(s.finish(tokens[which].clone(), Outcome::Failed), Err(FinishError::Ended));
        }
    }
    assert_eq!((s.breaker.calls(), s.breaker.in_flight()), (12, 0));
}

#[test]
fn a_token_never_given_out_is_unknown() {
    let mut s = Scenario::new(config());
    let _pending = s.acquire().unwrap();
    for (generation, serial) in [(0, 0), (0, 2), (0, u64::MAX), (1, 1), (u64::MAX / 2, 1)] {
        let forged = Token { generation: Generation(generation), serial };
        assert_eq!(s.finish(forged, Outcome::Failed), Err(FinishError::Unknown), "{generation} {serial}");
    }
    assert_eq!((s.breaker.calls(), s.breaker.in_flight()), (0, 1));
}

#[test]
fn ignored_and_cancelled_calls_only_free_their_places() {
    let mut s = Scenario::new(config());
    for outcome in [Outcome::Ignored, Outcome::Cancelled] {
        (0..100).for_each(|_| s.call(outcome));
    }
    assert_eq!((s.breaker.calls(), s.breaker.in_flight()), (0, 0));
}

#[test]
fn calls_beyond_max_in_flight_are_rejected() {
    let mut s = Scenario::new(config());
    let mut tokens: Vec<Token> = (0..8).map(|_| s.acquire().unwrap()).collect();
    s.now += 20;
    assert_eq!(s.acquire(), Err(Refusal::Full { retry_after: nanos(30) }));
    s.finish(tokens.pop().unwrap(), Outcome::Cancelled).unwrap();
    assert!(s.acquire().is_ok());
    assert!(matches!(s.acquire(), Err(Refusal::Full { .. })));
}

#[test]
fn hanging_calls_open_the_breaker_when_leases_expire() {
    let mut s = Scenario::new(config());
    let hung: Vec<Token> = (0..4).map(|_| s.acquire().unwrap()).collect();
    s.now += 49;
    assert!(s.acquire().is_ok());
    s.now += 1;
    assert_eq!(s.acquire(), Err(Refusal::Open { retry_after: nanos(100) }));
    for late in hung {
        assert_eq!(s.finish(late, Outcome::Succeeded), Err(FinishError::Late));
    }
}

#[test]
fn lost_tokens_free_their_places_when_leases_expire() {
    let never = Ratio::new(1, 1).unwrap();
    let mut s = Scenario::new(Config { threshold: never, ..config() });
    s.call(Outcome::Succeeded);
    let lost: Vec<Token> = (0..8).map(|_| s.acquire().unwrap()).collect();
    assert!(s.acquire().is_err());
    s.now += 50;
    assert!(s.acquire().is_ok());
    assert_eq!((s.breaker.in_flight(), s.breaker.failures()), (1, 8));
    for lost in lost {
        assert_eq!(s.finish(lost, Outcome::Succeeded), Err(FinishError::Ended));
    }
}

#[test]
fn the_open_time_is_drawn_from_its_range() {
    let range = |min, max| Config { open_for: Delay::between(nanos(min), nanos(max)), ..config() };
    let opened = |config: Config, drawn: u32| {
        let (mut breaker, mut asked) = (Breaker::new(config).unwrap(), Vec::new());
        let mut choose = |upto| {
            asked.push(upto);
            drawn
        };
        let mut changed = None;
        while changed.is_none() {
            let token = breaker.acquire(Time(0), &mut choose).unwrap();
            changed = breaker.finish(token, Outcome::Failed, Time(0), &mut choose).unwrap();
        }
        assert_eq!(breaker.check(), Ok(()));
        let Some(Change::Opened { wait }) = changed else { panic!("{changed:?}") };
        (wait, asked)
    };
    assert_eq!(opened(range(10, 12), 0), (nanos(10), [3].to_vec()), "as few choices as there are waits");
    assert_eq!(opened(range(10, 12), 1), (nanos(11), [3].to_vec()));
    assert_eq!(opened(range(10, 12), 2), (nanos(12), [3].to_vec()));
    assert_eq!(opened(range(10, 12), 9), (nanos(12), [3].to_vec()), "out of range is the last");
    assert_eq!(opened(range(10, 10_000_010), 1023), (nanos(10_000_010), [JITTER_STEPS].to_vec()));
    assert_eq!(opened(range(10, 10), 7), (nanos(10), Vec::new()), "nothing to choose, nothing asked");
    assert_eq!(opened(range(10, 9), 7), (nanos(10), Vec::new()), "a longest below the shortest is none");
    let endless = Config { open_for: Delay::between(nanos(1), Duration::MAX), ..config() };
    assert!(opened(endless, 1023).0 >= nanos(u64::MAX));
}

#[test]
fn new_refuses_an_invalid_config() {
    let refused = |config| Breaker::new(config).unwrap_err().field;
    assert_eq!(refused(Config { window: 0, ..config() }), "window");
    assert_eq!(refused(Config { window: MAX_WINDOW + 1, ..config() }), "window");
    assert_eq!(refused(Config { probes_in_flight: 0, ..config() }), "probes_in_flight");
}

fn notices(effects: Vec<EffectOf<Breaker>>) -> Vec<Notice> {
    let notice = |effect| match effect {
        Effect::Notify { notice, release: Release::Immediate } => notice,
        effect => panic!("{effect:?}"),
    };
    effects.into_iter().map(notice).collect()
}

#[test]
fn each_request_is_answered_once_after_earlier_events() {
    let mut breaker = Breaker::new(Config { min_calls: 1, ..config() }).unwrap();
    let mut step = |input, now| {
        let (next, effects) = breaker.stepped(Input::Request(input), Time(now), &[]);
        breaker = next;
        notices(effects)
    };
    let id = RequestId(7);
    let token = |generation, serial| Token { generation: Generation(generation), serial };
    let changed = |generation, change| Notice::Changed { generation: Generation(generation), change };
    let (failed, cancelled) = (Outcome::Failed, Outcome::Cancelled);

    assert_eq!(step(Request::Acquire { id }, 0), [Notice::Admitted { id, token: token(0, 1) }]);
    assert_eq!(
        step(Request::Finish { token: token(0, 1), outcome: failed }, 0),
        [Notice::Finished { token: token(0, 1), outcome: failed }, changed(1, OPENED)]
    );
    let reason = Refusal::Open { retry_after: nanos(1) };
    assert_eq!(step(Request::Acquire { id }, 99), [Notice::Refused { id, reason }]);
    assert_eq!(
        step(Request::Acquire { id }, 100),
        [changed(2, Change::HalfOpened), Notice::Admitted { id, token: token(2, 1) }]
    );
    assert_eq!(
        step(Request::Finish { token: token(0, 1), outcome: failed }, 100),
        [Notice::FinishRefused { token: token(0, 1), reason: FinishError::Late }]
    );
    assert_eq!(
        step(Request::Finish { token: token(2, 1), outcome: cancelled }, 300),
        [
            Notice::LeaseExpired { token: token(2, 1) },
            changed(3, OPENED),
            changed(4, Change::HalfOpened),
            Notice::FinishRefused { token: token(2, 1), reason: FinishError::Late }
        ],
        "its lease ran out at 150, and the open time at 250"
    );
}

#[test]
fn start_and_unrequested_entries_have_no_effect() {
    let breaker = Breaker::new(config()).unwrap();
    let loaded = Input::Loaded { log: LogId(0), from: 1, entries: Vec::new() };
    for input in [Input::Start, loaded] {
        let (next, effects) = breaker.stepped(input, Time(5), &[]);
        assert_eq!((next, effects.len()), (breaker.clone(), 0));
    }
}

#[test]
fn the_canonical_form_omits_growing_counters() {
    let mut s = Scenario::new(config());
    let canonical = |s: &Scenario| s.breaker.canonicalize(Time(s.now));
    (0..9).for_each(|_| s.call(Outcome::Succeeded));
    s.call(Outcome::Failed);
    let pending = s.acquire().unwrap();
    let (at_first, pending_at_first) = (canonical(&s), s.breaker.canonicalize_token(&pending));

    // Go through all states once more, with other times, other serials and another position in the ring.
    s.finish(pending, Outcome::Cancelled).unwrap();
    (0..4).for_each(|_| s.call(Outcome::Failed));
    assert_eq!(s.breaker.state(), State::Open);
    s.now += 12_345;
    (0..3).for_each(|_| s.call(Outcome::Succeeded));
    (0..13).for_each(|_| s.call(Outcome::Succeeded));
    s.call(Outcome::Failed);
    let pending = s.acquire().unwrap();
    assert_eq!(canonical(&s), at_first);
    assert_eq!(s.breaker.canonicalize_token(&pending), pending_at_first);
    s.now += 1;
    assert_ne!(canonical(&s), at_first, "the lease is a little older");
}
