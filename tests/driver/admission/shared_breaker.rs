//! The breaker alone, in tokio's virtual time. `tests/loom` tries its interleavings.

use std::future::{pending, ready};
use std::sync::mpsc;
use std::time::Duration;

use quorate::driver::admission::{CallError, SharedBreaker};
use quorate::resilience::Outcome;
use quorate::resilience::breaker::{self, Mode, State, UntrackedConfig};
use quorate::resilience::retry::Class;
use quorate::time::Delay;
use tokio::time::{advance, sleep, timeout};

use super::ms;
use super::tasks::run;

#[test]
fn a_hanging_call_counts_only_when_its_timer_ends_it() {
    run(async {
        let breaker = SharedBreaker::new("", UntrackedConfig::consecutive(1)).unwrap();
        let hanging = || breaker.call(sleep(ms(20)), Class::of, pending::<Result<(), ()>>());
        assert!(timeout(ms(10), hanging()).await.is_err());
        assert_eq!(breaker.state(), State::Closed);
        assert_eq!(hanging().await, Err(CallError::TimedOut));
        assert_eq!(breaker.state(), State::Open);
    });
}

#[test]
fn a_hanging_probe_reopens_and_listeners_see_it() {
    run(async {
        let mut config = UntrackedConfig::consecutive(1);
        (config.open_for, config.probes, config.probe_lease) = (Delay::exactly(ms(10)), 1, ms(50));
        let (breaker, (sender, seen)) = (SharedBreaker::new("", config).unwrap(), mpsc::channel());
        breaker.on_transition(|_| panic!("planted"));
        breaker.on_transition(move |it| sender.send(it.to).unwrap());
        assert_eq!(
            breaker.call(sleep(ms(1)), Class::of, ready(Err::<(), _>(7))).await,
            Err(CallError::Failed(7))
        );
        advance(ms(10)).await;
        let _hanging = breaker.try_acquire().unwrap();
        assert!(breaker.try_acquire().is_err());
        advance(ms(60)).await;
        assert_eq!(breaker.call(sleep(ms(1)), Class::of, ready(Ok::<_, ()>(7))).await, Ok(7));
        breaker.set_mode(Mode::ForcedOpen);
        let (open, half) = (State::Open, State::HalfOpen);
        assert_eq!(Vec::from_iter(seen.try_iter()), [open, half, open, half, State::Closed, open]);
    });
}

#[test]
fn the_largest_window_slides_without_allocating() {
    let breaker = SharedBreaker::new("", UntrackedConfig::consecutive(breaker::MAX_WINDOW)).unwrap();
    let call = |result: Result<(), ()>| breaker.call_blocking(Class::of, || result);
    let allocations = allocation_counter::measure(|| {
        (1..breaker::MAX_WINDOW).for_each(|_| _ = call(Err(())));
        (0..=breaker::MAX_WINDOW).for_each(|_| call(Ok(())).unwrap());
        (1..breaker::MAX_WINDOW).for_each(|_| _ = call(Err(())));
    });
    assert_eq!((allocations.count_total, breaker.state()), (0, State::Closed));
    assert_eq!((call(Err(())), breaker.state()), (Err(CallError::Failed(())), State::Open));
}

#[test]
fn an_invalid_config_names_its_own_field() {
    let field = |change: fn(&mut UntrackedConfig)| {
        let mut config = UntrackedConfig::default();
        change(&mut config);
        SharedBreaker::new("", config).unwrap_err().field
    };
    assert_eq!(field(|it| it.probe_lease = Duration::ZERO), "probe_lease");
    assert_eq!(field(|it| it.probes_in_flight = 0), "probes_in_flight");
    assert_eq!(field(|it| it.probes_in_flight = u32::MAX), "probes_in_flight");
}

#[test]
fn a_new_mode_ends_the_open_time() {
    run(async {
        let mut config = UntrackedConfig::consecutive(1);
        config.open_for = Delay::exactly(ms(60_000));
        let breaker = SharedBreaker::new("", config).unwrap();
        breaker.try_acquire().unwrap().finish(Outcome::Failed);
        for left in [60_000, 59_990] {
            assert_eq!(breaker.try_acquire().err(), Some(breaker::Refusal::Open { retry_after: ms(left) }));
            advance(ms(10)).await;
        }
        breaker.set_mode(Mode::ForcedOpen);
        assert_eq!(breaker.try_acquire().err(), Some(breaker::Refusal::ForcedOpen));
    });
}

#[test]
fn racing_threads_lose_no_outcome() {
    const THREADS: usize = 4;
    const ROUNDS: usize = 2000;
    let mut config = UntrackedConfig::default();
    config.window = breaker::MAX_WINDOW;
    config.min_calls = 1;
    let breaker = SharedBreaker::new("", config).unwrap();
    let call = |outcome| breaker.try_acquire().map(|permit| permit.finish(outcome)).is_ok();
    let start = std::sync::Barrier::new(THREADS);
    let caller = || {
        start.wait();
        for _ in 0..ROUNDS {
            assert!((0..3).all(|_| call(Outcome::Succeeded)) && call(Outcome::Failed));
            assert_eq!(breaker.state(), State::Closed);
        }
    };
    std::thread::scope(|scope| (0..THREADS).for_each(|_| _ = scope.spawn(caller)));
    // The breaker opens when the failures equal the successes.
    assert_eq!((0..config.window).take_while(|_| call(Outcome::Failed)).count(), 2 * THREADS * ROUNDS);
}

#[test]
fn each_way_to_open_draws_its_jitter() {
    run(async {
        let mut config = UntrackedConfig::consecutive(1);
        config.open_for = Delay::between(ms(10), ms(20));
        config.probes = 1;
        config.probe_lease = ms(5);
        let breakers = [(); 12].map(|()| SharedBreaker::new("", config).unwrap());
        // A call fails, a probe fails, and the lease of a probe expires.
        for takes in [0, 0, 5] {
            let permits = breakers.each_ref().map(|it| it.try_acquire().unwrap());
            advance(ms(takes)).await;
            drop(permits);
            let waits = breakers.each_ref().map(|it| it.try_acquire().unwrap_err().retry_after());
            assert!(waits.iter().all(|wait| (ms(10)..=ms(20)).contains(wait)), "{waits:?}");
            assert_ne!(waits, [waits[0]; 12]);
            advance(ms(20)).await;
        }
    });
}

#[test]
fn a_listener_that_lags_ends_with_the_true_state() {
    for toggles in [3, 2000, 2001] {
        let breaker = SharedBreaker::new("", UntrackedConfig::default()).unwrap();
        let once = std::sync::Mutex::new(Some(breaker.clone()));
        breaker.on_transition(move |_| {
            let Some(breaker) = once.lock().unwrap().take() else { return };
            (0..toggles).for_each(|number| breaker.set_mode([Mode::Normal, Mode::ForcedOpen][number % 2]));
        });
        let (sender, seen) = mpsc::channel();
        breaker.on_transition(move |it| sender.send((it.from, it.to)).unwrap());
        breaker.set_mode(Mode::ForcedOpen);
        let delivered = if toggles < 1024 { toggles } else { 1024 - toggles % 2 };
        let expected = [(State::Closed, State::Open), (State::Open, State::Closed)].into_iter().cycle();
        assert_eq!(Vec::from_iter(seen.try_iter()), Vec::from_iter(expected.take(1 + delivered)));
    }
}
