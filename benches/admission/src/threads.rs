//! Two threads at one closed breaker: nanoseconds for each call of a thread. Needs two idle cores. CPU time alone would
//! favour a lock that sleeps, so the elapsed time is there too. The median round counts, because the fastest one may be a
//! round in which the threads did not meet.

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
const TURNS: u32 = 2_000;
const HOUR: Duration = Duration::from_secs(3600);

/// A name, and a function that makes the calls with these numbers and counts their admissions.
type Entrant = (&'static str, Box<dyn Fn(Range<u64>) -> usize + Sync>);

pub fn print() {
    if thread::available_parallelism().is_ok_and(|cores| cores.get() < 2) {
        return println!("\nTwo threads need two cores.");
    }
    println!("\n| two threads | library | CPU ns | of the fastest peer | elapsed ns | of the fastest peer |");
    println!("|---|---|--:|--:|--:|--:|");
    race("breaker: admit and complete", breakers(|_| false));
    race("1 in 8 calls fails", breakers(|number| number % 8 == 0));
    race("32 calls each that end in random order", shuffled(|_| false));
    race("the same, 1 in 8 calls fails", shuffled(|number| number % 8 == 0));
}

/// The peers do not know which call ends, so the order makes no difference to them.
fn shuffled(fails: impl Fn(u64) -> bool + Copy + Sync + 'static) -> [Entrant; 3] {
    let (mut entrants, alone) = (breakers(fails), crate::alone(HOUR));
    entrants[0].1 = Box::new(move |numbers| {
        let mut running = [(); 32].map(|()| alone.try_acquire().ok());
        let ended = numbers.filter_map(|number| {
            let class = black_box(if fails(number) { Class::Failed } else { Class::Succeeded });
            swap(&mut running, alone.try_acquire().ok(), Time(number)).map(|it| it.finish(class.outcome()))
        });
        ended.count()
    });
    entrants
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
    let median = |which: usize, clock: usize| {
        let mut times = rounds.map(|times| times[which][clock]);
        times.sort_unstable();
        times[ROUNDS / 2].as_nanos() as f64 / CALLS as f64
    };
    for (which, (name, _)) in entrants.iter().enumerate() {
        let [cpu, elapsed] = [0, 1].map(|clock| {
            let (time, fastest) = (median(which, clock), median(1, clock).min(median(2, clock)));
            format!("{time:.1} | {:.2}", time / fastest)
        });
        println!("| {} | {name} | {cpu} | {elapsed} |", std::mem::take(&mut operation));
    }
}

/// The mean CPU time of the threads, and the time from the first start to the last end.
fn round((name, run): &Entrant) -> [Duration; 2] {
    let turn = AtomicU32::new(0);
    let work = |me| {
        // New threads often share a core, and a round fits into a time slice. So many turns need both threads to run at once.
        for mine in (me..TURNS).step_by(2) {
            while turn.load(SeqCst) != mine {
                spin_loop();
            }
            turn.store(mine + 1, SeqCst);
        }
        let began = Instant::now();
        (harness::cpu_time(|| assert_eq!(run(0..CALLS) as u64, CALLS, "{name}")), began, Instant::now())
    };
    let [a, b] =
        thread::scope(|scope| [0, 1].map(|me| scope.spawn(move || work(me))).map(|it| it.join().unwrap()));
    [(a.0 + b.0) / 2, a.2.max(b.2) - a.1.min(b.1)]
}
