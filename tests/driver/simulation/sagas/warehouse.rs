//! Sales with a deadline, whose bottleneck is a warehouse. A release costs as much as a reservation.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::driver::sagas::{Failure, Saga, Step};
use quorate::testing::simulation::Sim;

use crate::queueing::Workers;

/// The input of a saga: its number.
pub type Sale = usize;

#[derive(Clone)]
pub struct Warehouse {
    sim: Sim,
    workers: Workers,
    call_time: Duration,
    /// Each call in this period fails at once.
    pub outage: Range<Duration>,
    paid_at: Arc<Mutex<BTreeMap<Sale, Duration>>>,
}

impl Warehouse {
    pub fn new(sim: Sim, workers: usize, call_time: Duration) -> Self {
        let workers = Workers::new(sim, workers);
        Self { sim, workers, call_time, outage: Range::default(), paid_at: Arc::default() }
    }

    /// Adds the step that calls this warehouse.
    pub fn reserve(&self, saga: Saga<Sale>) -> Saga<Sale> {
        let reserving = self.clone();
        let releasing = self.clone();
        saga.step("reserve", move |_| reserving.clone().call(), move |_, _| releasing.clone().call())
    }

    /// Adds the pivot, which takes no time.
    pub fn charge(&self, saga: Saga<Sale>) -> Saga<Sale> {
        let Self { sim, paid_at, .. } = self.clone();
        saga.pivot("charge", move |step: Step<Sale>| {
            paid_at.lock().unwrap().insert(step.input, sim.now());
            async { Ok(()) }
        })
    }

    pub fn paid_at(&self, sale: Sale) -> Option<Duration> {
        self.paid_at.lock().unwrap().get(&sale).copied()
    }

    pub fn payments_in(&self, period: Range<Duration>) -> usize {
        self.paid_at.lock().unwrap().values().filter(|at| period.contains(*at)).count()
    }

    pub async fn call(self) -> Result<(), Failure> {
        if self.outage.contains(&self.sim.now()) {
            return Err("the warehouse is down".into());
        }
        self.workers.work(self.call_time).await;
        Ok(())
    }
}
