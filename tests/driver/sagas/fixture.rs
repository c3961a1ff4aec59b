//! Helpers for replies, and simple steps. The simulation uses them too.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::driver::sagas::{Error, Failure, Refusal, Reply, Report, Sagas, Step};
use quorate::saga::Policy;
use quorate::testing::simulation::Sim;

pub const PATIENCE: Duration = Duration::from_secs(60);
pub const HOUR: Duration = Duration::from_secs(3600);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

pub fn outcome<T>(reply: Reply<T>) -> Result<T, Error> {
    reply.wait_timeout(PATIENCE).unwrap_or_else(|_| panic!("no reply"))
}

#[track_caller]
pub fn ok<T>(reply: Reply<T>) -> T {
    outcome(reply).unwrap()
}

#[track_caller]
pub fn refusal(reply: Reply<Report>) -> Refusal {
    match outcome(reply) {
        Err(Error::Refused(refusal)) => refusal,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
pub fn needs_operator(reply: Reply<Report>) -> Report {
    match outcome(reply) {
        Err(Error::NeedsOperator(report)) => report,
        other => panic!("{other:?}"),
    }
}

/// Polls a condition: in virtual time inside a simulation, and otherwise in real time.
pub fn eventually<T>(mut attempt: impl FnMut() -> Option<T>) -> T {
    let mut waited = Duration::ZERO;
    loop {
        if let Some(found) = attempt() {
            return found;
        }
        assert!(waited < PATIENCE, "the condition never held");
        match Sim::current() {
            Some(sim) => sim.block_on(sim.sleep(POLL_INTERVAL)),
            None => std::thread::sleep(POLL_INTERVAL),
        }
        waited += POLL_INTERVAL;
    }
}

pub fn stop(sagas: Sagas) {
    sagas.shutdown();
    sagas.join().unwrap();
}

pub fn done<I>(_: Step<I>) -> Result<(), Failure> {
    Ok(())
}

pub fn undone<I, T>(_: Step<I>, _: Option<T>) -> Result<(), Failure> {
    Ok(())
}

pub fn twice(policy: &mut Policy) {
    (policy.max_attempts, policy.max_undo_attempts, policy.backoff) = (2, 2, Duration::from_millis(1));
}

/// What functions have done, in order.
#[derive(Clone, Default)]
pub struct Log(Arc<Mutex<Vec<String>>>);

impl Log {
    pub fn add(&self, line: impl ToString) {
        self.0.lock().unwrap().push(line.to_string());
    }

    pub fn lines(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }

    pub fn await_lines(&self, count: usize) {
        eventually(|| (self.lines().len() >= count).then_some(()));
    }

    /// A compensation that logs its argument.
    pub fn undo<I, T: std::fmt::Debug>(
        &self,
    ) -> impl Fn(Step<I>, Option<T>) -> Result<(), Failure> + use<I, T> {
        let log = self.clone();
        move |_, result| {
            log.add(format!("undo {result:?}"));
            Ok(())
        }
    }
}
