//! The shared breaker against the pure one. In a script, `F` is a call that fails and `S` one that succeeds.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use loom::sync::Mutex;
use loom::thread::spawn;
use quorate::resilience::breaker::{self, Breaker, Mode, State, UntrackedConfig};
use quorate::resilience::{Outcome, Ratio};
use quorate::time::{Delay, Time};

use crate::shared_breaker::SharedBreaker;
use crate::{NOW, SECOND, bounded};

fn outcome(call: char) -> Outcome {
    if call == 'F' { Outcome::Failed } else { Outcome::Succeeded }
}

/// A breaker that opens for a second when this many of the last 4 calls have failed, and closes after one probe.
fn shared(failures: u32) -> SharedBreaker {
    NOW.set(Duration::ZERO);
    let mut config = UntrackedConfig::consecutive(4);
    (config.threshold, config.open_for, config.probes) =
        (Ratio::new(failures, 4).unwrap(), Delay::exactly(SECOND), 1);
    SharedBreaker::new("", config).unwrap()
}

/// Makes the calls of a script, and counts the admitted ones.
fn play(breaker: &SharedBreaker, script: &str) -> usize {
    script.chars().flat_map(|call| breaker.try_acquire().map(|permit| permit.finish(outcome(call)))).count()
}

/// All orders of the calls of two threads.
fn orders(one: &str, other: &str) -> Vec<String> {
    if one.is_empty() || other.is_empty() {
        return vec![format!("{one}{other}")];
    }
    let first =
        |a: &str, b| orders(&a[1..], b).into_iter().map(|rest| format!("{}{rest}", &a[..1])).collect();
    let both: [Vec<String>; 2] = [first(one, other), first(other, one)];
    both.concat()
}

/// The failures that a pure breaker admits after a script. They reveal its window.
fn failures_to_open(failures: u32, script: &str) -> usize {
    let mut config = breaker::Config::consecutive(4);
    config.threshold = Ratio::new(failures, 4).unwrap();
    let mut pure = Breaker::new(config).unwrap();
    let mut call = |call: &char| {
        let token = pure.acquire(Time::ZERO, |_| 0);
        token.is_ok_and(|token| pure.finish(token, outcome(*call), Time::ZERO, |_| 0).is_ok())
    };
    script.chars().for_each(|it| _ = call(&it));
    "FFFF".chars().filter(call).count()
}

#[test]
fn racing_calls_count_as_in_some_order() {
    for (failures, before, one, other) in [
        (1, "", "F", "SS"),
        (1, "", "S", "SS"),
        (2, "FF", "S", "S"),
        (2, "SSSS", "FF", "SSS"),
        (2, "SSSS", "F", "SSS"),
        (3, "SSSF", "F", "SS"),
        (3, "SSSF", "SF", "FS"),
    ] {
        let after = |order| failures_to_open(failures, &format!("{before}{order}"));
        let allowed: BTreeSet<usize> = orders(one, other).into_iter().map(after).collect();
        let seen = Arc::new(std::sync::Mutex::new(BTreeSet::new()));
        let results = Arc::clone(&seen);
        bounded(move || {
            let breaker = shared(failures);
            play(&breaker, before);
            let clone = breaker.clone();
            let thread = spawn(move || play(&clone, one));
            play(&breaker, other);
            thread.join().unwrap();
            let result = play(&breaker, "FFFF");
            results.lock().unwrap().insert(result);
        });
        assert_eq!(*seen.lock().unwrap(), allowed, "{before}, then {one} beside {other}");
    }
}

#[test]
fn a_late_result_changes_nothing() {
    for late in ['F', 'S'] {
        bounded(move || {
            let breaker = shared(1);
            play(&breaker, "SSS");
            let (permit, clone) = (breaker.try_acquire().unwrap(), breaker.clone());
            let recovery = spawn(move || {
                play(&clone, "F");
                NOW.set(SECOND);
                // The probe, unless the other failure has only now opened the breaker.
                if play(&clone, "S") == 0 {
                    NOW.set(2 * SECOND);
                    play(&clone, "S");
                }
            });
            permit.finish(outcome(late));
            recovery.join().unwrap();
            assert_eq!(play(&breaker, "FFFFF"), 4, "the window was empty");
        });
    }
}

#[test]
fn racing_probes_keep_to_their_limit() {
    bounded(|| {
        let breaker = shared(4);
        play(&breaker, "FFFF");
        NOW.set(SECOND);
        let probe = move || breaker.try_acquire().map(std::mem::forget).is_ok();
        let other = spawn(probe.clone());
        assert!(probe() != other.join().unwrap());
    });
}

#[test]
fn listeners_see_transitions_in_order_and_may_use_the_breaker() {
    bounded(|| {
        let (breaker, gauge) = (shared(4), Arc::new(Mutex::new(vec![State::Closed])));
        play(&breaker, "FFF");
        let (states, inner, clone) = (Arc::clone(&gauge), breaker.clone(), breaker.clone());
        breaker.on_transition(move |it| {
            _ = inner.state();
            states.lock().unwrap().push(it.to);
        });
        let reset = spawn(move || clone.set_mode(Mode::Disabled));
        play(&breaker, "F");
        reset.join().unwrap();
        let states = gauge.lock().unwrap().clone();
        assert!(
            states == [State::Closed] || states == [State::Closed, State::Open, State::Closed],
            "{states:?}"
        );
    });
}
