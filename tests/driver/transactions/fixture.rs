//! A resource in memory that fails or waits on demand, and setups whose timeouts do not expire by accident. The simulation uses them too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate::driver::transactions::{
    BranchEnded, BranchId, Reply, Resource, ResourceError, Setup, Vote, Work,
};
use quorate::testing::simulation::Sim;
use quorate::time::Delay;

pub const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(3);

#[derive(Clone, Default)]
pub struct Account(Arc<Mutex<State>>);

#[derive(Default)]
pub struct State {
    pub balance: i64,
    pub prepared: BTreeMap<String, i64>,
    /// The methods that were called, in order, except `prepared`.
    pub calls: Vec<(&'static str, BranchId)>,
    pub scans: usize,
    /// The methods that fail. A prepare first does its work.
    pub failing: BTreeSet<&'static str>,
    /// The methods that wait before they return.
    pub hanging: BTreeSet<&'static str>,
    /// The methods that have waited, and those that have returned.
    pub held: BTreeSet<&'static str>,
    pub passed: BTreeSet<&'static str>,
    /// The answer to a prepare, if not yes.
    pub vote: Option<Vote>,
    /// Whether a prepare fails as one whose work has committed by itself.
    pub ends_branches: bool,
    pub max_prepared: Option<usize>,
    pub max_concurrent_prepares: Option<usize>,
    /// The receipts that a prepare adds.
    pub receipts: Vec<String>,
}

impl Account {
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    pub fn count(&self, method: &str) -> usize {
        self.state().calls.iter().filter(|(called, _)| *called == method).count()
    }

    /// Waits for the first call of `method`.
    pub fn await_call(&self, method: &str) -> BranchId {
        wait(method, || self.count(method) > 0);
        self.state().calls.iter().find(|(called, _)| *called == method).unwrap().1.clone()
    }

    /// Waits until nothing is prepared, and returns the balance.
    pub fn settled(&self) -> i64 {
        wait("nothing to be prepared", || self.state().prepared.is_empty());
        self.state().balance
    }

    fn pass(&self, method: &'static str) -> Result<(), ResourceError> {
        wait("the test to release a call", || {
            let state = &mut *self.state();
            let hangs = state.hanging.contains(method);
            if hangs { &mut state.held } else { &mut state.passed }.insert(method);
            !hangs
        });
        if self.state().failing.contains(method) { Err(format!("{method} is broken").into()) } else { Ok(()) }
    }
}

impl Resource<i64> for Account {
    async fn prepare(&self, id: &BranchId, amount: &i64) -> Result<Vote, ResourceError> {
        assert_ne!(*amount, i64::MIN, "a bug in the resource");
        if self.state().ends_branches {
            return Err(BranchEnded.into());
        }
        let vote = self.state().vote.unwrap_or(Vote::Yes);
        self.state().receipts.iter().for_each(|line| id.add_receipt(line));
        if vote == Vote::Yes {
            self.state().prepared.insert(id.to_string(), *amount);
        }
        self.state().calls.push(("prepare", id.clone()));
        self.pass("prepare").map(|()| vote)
    }

    async fn commit(&self, id: &BranchId, _: &i64) -> Result<(), ResourceError> {
        self.state().calls.push(("commit", id.clone()));
        self.pass("commit")?;
        let mut state = self.state();
        state.balance += state.prepared.remove(&id.to_string()).unwrap_or(0);
        Ok(())
    }

    async fn abort(&self, id: &BranchId) -> Result<(), ResourceError> {
        self.state().calls.push(("abort", id.clone()));
        self.pass("abort")?;
        self.state().prepared.remove(&id.to_string());
        Ok(())
    }

    async fn prepared(&self, prefix: &str) -> Result<Vec<String>, ResourceError> {
        let found = self.state().prepared.keys().cloned().collect();
        // The survey of other stores counts as no scan.
        if prefix == "quorate-" {
            return Ok(found);
        }
        self.state().scans += 1;
        self.pass("prepared").map(|()| found)
    }

    fn max_prepared(&self) -> Option<usize> {
        self.state().max_prepared
    }

    fn max_concurrent_prepares(&self) -> Option<usize> {
        self.state().max_concurrent_prepares
    }
}

/// Repeats quickly, and never times out.
pub fn patient<W: Work>(mut setup: Setup<W>) -> Setup<W> {
    setup.config.resend_interval = Delay::exactly(Duration::from_millis(20));
    setup.config.vote_timeout = Delay::exactly(TIMEOUT * 2);
    setup.config.prepare_timeout = setup.config.vote_timeout;
    setup.options.limits.connect_interval = Duration::from_millis(20);
    setup.scan_interval = Duration::ZERO;
    setup.on_event(|_| {})
}

/// Polls a condition: in virtual time inside a simulation, and otherwise in real time.
pub fn wait(what: &str, mut happens: impl FnMut() -> bool) {
    let mut waited = Duration::ZERO;
    while !happens() {
        assert!(waited < TIMEOUT, "timeout while waiting for {what}");
        match Sim::current() {
            Some(sim) => sim.block_on(sim.sleep(POLL_INTERVAL)),
            None => std::thread::sleep(POLL_INTERVAL),
        }
        waited += POLL_INTERVAL;
    }
}

pub fn answer<T>(reply: Reply<T>) -> Result<T, quorate::driver::transactions::Error> {
    reply.wait_timeout(TIMEOUT).unwrap_or_else(|_| panic!("no reply"))
}

macro_rules! stop {
    ($node:expr) => {{
        $node.shutdown_now();
        $node.join().unwrap();
    }};
}
pub(crate) use stop;
