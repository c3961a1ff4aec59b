//! The adapter of sagas, with real stores, threads and processes.
#![cfg(all(feature = "saga", feature = "std"))]
#![allow(unreachable_pub, reason = "a test binary has no public")]
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the adapter runs on real time and threads"
)]

mod calls;
mod keys;
#[cfg(feature = "tokio")]
mod kills;
mod operators;
#[cfg(feature = "tokio")]
mod paused;
#[cfg(feature = "raft")]
mod replicated;
mod types;
mod values;
mod waits;

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate::driver::sagas::{Error, Failure, Refusal, Reply, Report, Sagas, Step};
use quorate::saga::Policy;

const PATIENCE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

fn outcome<T>(reply: Reply<T>) -> Result<T, Error> {
    reply.wait_timeout(PATIENCE).unwrap_or_else(|_| panic!("no reply"))
}

#[track_caller]
fn ok<T>(reply: Reply<T>) -> T {
    outcome(reply).unwrap()
}

#[track_caller]
fn refusal(reply: Reply<Report>) -> Refusal {
    match outcome(reply) {
        Err(Error::Refused(refusal)) => refusal,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn needs_operator(reply: Reply<Report>) -> Report {
    match outcome(reply) {
        Err(Error::NeedsOperator(report)) => report,
        other => panic!("{other:?}"),
    }
}

fn eventually<T>(mut attempt: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = attempt() {
            return found;
        }
        assert!(begun.elapsed() < PATIENCE, "the condition never held");
        std::thread::sleep(Duration::from_millis(2));
    }
}

fn stop(sagas: Sagas) {
    sagas.shutdown();
    sagas.join().unwrap();
}

fn done<I>(_: Step<I>) -> Result<(), Failure> {
    Ok(())
}

fn undone<I, T>(_: Step<I>, _: Option<T>) -> Result<(), Failure> {
    Ok(())
}

fn refused<I>(_: Step<I>) -> Result<(), Failure> {
    Err(Failure::refused("no"))
}

fn twice(policy: &mut Policy) {
    (policy.max_attempts, policy.max_undo_attempts, policy.backoff) = (2, 2, Duration::from_millis(1));
}

/// What functions have done, in order.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<String>>>);

impl Log {
    fn add(&self, line: impl ToString) {
        self.0.lock().unwrap().push(line.to_string());
    }

    fn lines(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }

    fn await_lines(&self, count: usize) {
        eventually(|| (self.lines().len() >= count).then_some(()));
    }

    /// A compensation that logs its argument.
    fn undo<I, T: std::fmt::Debug>(&self) -> impl Fn(Step<I>, Option<T>) -> Result<(), Failure> + use<I, T> {
        let log = self.clone();
        move |_, result| {
            log.add(format!("undo {result:?}"));
            Ok(())
        }
    }
}

/// A function that blocks until the sender sends, or is dropped.
fn gate() -> (Sender<()>, impl Fn() + Send + Sync) {
    let (open, wait) = channel();
    let wait: Mutex<Receiver<()>> = Mutex::new(wait);
    (open, move || _ = wait.lock().unwrap().recv())
}
