//! Two threads at one closed breaker: nanoseconds of CPU time for each call. The median round counts, because the fastest
//! one may be a round in which the threads did not meet. Needs two idle cores: the last column is the share of
//! the elapsed time in which the threads ran, and at 50% they may only have taken turns.

use std::hint::{black_box, spin_loop};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, Instant};

use failsafe::CircuitBreaker;
use quorate::driver::admission::CallError;
use quorate::resilience::retry::Class;
use quorate::time::Time;

use crate::speed::swap;

const CALLS: u64 = 200_000;
const ROUNDS: usize = 15;
const HOUR: Duration = Duration::from_secs(3600);

/// A name, and a function that makes the calls with these numbers and counts their admissions.
type Entrant = (&'static str, Box<dyn Fn(Range<u64>) -> usize + Sync>);

pub fn print() {
    println!("\n| two threads | library | ns | of the fastest peer | running |\n|---|---|--:|--:|--:|");
    race("breaker: admit and complete", breakers(|_| false));
    race("the same, 1 in 8 calls fails", breakers(|number| number % 8 == 0));
    // The peers do not know which call ends, so the order makes no difference to them.
    let mut entrants = breakers(|_| false);
    let alone = crate::alone(HOUR);
    entrants[0].1 = Box::new(move |numbers| {
        let mut running = [(); 32].map(|()| alone.try_acquire().ok());
        let ended = numbers.filter_map(|number| swap(&mut running, alone.try_acquire().ok(), Time(number)));
        ended.map(|permit| permit.finish(black_box(Class::Succeeded).outcome())).count()
    });
    race("the same, 32 calls each that end in random order", entrants);
}

fn breakers(fails: impl Fn(u64) -> bool + Copy + Sync + 'static) -> [Entrant; 3] {
    let work = move |number| black_box(if fails(number) { Err(()) } else { Ok(()) });
    let (alone, failsafe, recloser) = (crate::alone(HOUR), crate::failsafe(HOUR), crate::recloser(HOUR));
    [
        entrant("quorate, `SharedBreaker`", move |number| {
            !matches!(alone.call_blocking(Class::of, || work(number)), Err(CallError::Refused(_)))
        }),
        entrant("failsafe", move |number| {
            !matches!(failsafe.call(|| work(number)), Err(failsafe::Error::Rejected))
        }),
        entrant("recloser", move |number| {
            !matches!(recloser.call(|| work(number)), Err(recloser::Error::Rejected))
        }),
    ]
}

fn entrant(name: &'static str, call: impl Fn(u64) -> bool + Sync + 'static) -> Entrant {
    (name, Box::new(move |numbers| numbers.filter(|number| call(black_box(*number))).count()))
}

fn race(mut operation: &str, entrants: [Entrant; 3]) {
    let rounds = [(); ROUNDS].map(|()| entrants.each_ref().map(round));
    let medians = [0, 1, 2].map(|which| {
        let mut times = rounds.map(|times| times[which]);
        times.sort_unstable();
        let (cpu, elapsed) = times[ROUNDS / 2];
        (cpu.as_nanos() as f64 / (2 * CALLS) as f64, 50.0 * cpu.div_duration_f64(elapsed))
    });
    for ((name, _), (time, running)) in entrants.iter().zip(medians) {
        let ratio = time / medians[1].0.min(medians[2].0);
        println!("| {} | {name} | {time:.1} | {ratio:.2} | {running:.0}% |", std::mem::take(&mut operation));
    }
}

/// The CPU time of both threads, and the elapsed time.
fn round((name, run): &Entrant) -> (Duration, Duration) {
    let (arrived, began) = (AtomicU32::new(0), Instant::now());
    let work = || {
        arrived.fetch_add(1, SeqCst);
        while arrived.load(SeqCst) < 2 {
            spin_loop();
        }
        harness::cpu_time(|| assert_eq!(run(0..CALLS) as u64, CALLS, "{name}"))
    };
    let times = thread::scope(|scope| [scope.spawn(work), scope.spawn(work)].map(|it| it.join().unwrap()));
    (times[0] + times[1], began.elapsed())
}
