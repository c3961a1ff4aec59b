//! A burst of sales overloads a warehouse, and then half of its capacity goes on arriving.
//!
//! The warehouse does useful work until the end of the burst. One deadline later, each new sale is paid.

use std::time::Duration;

use quorate::driver::sagas::{Saga, Sagas};
use quorate::testing::simulation::{Sim, SimNodes};

use crate::sagas::warehouse::{Sale, Warehouse};

/// Long enough that the warehouse is the bottleneck on all links.
const CALL_TIME: Duration = Duration::from_secs(3);
const CALLS_IN_A_DEADLINE: u32 = 8;
const DEADLINE: Duration = CALL_TIME.saturating_mul(CALLS_IN_A_DEADLINE);
/// At twice the capacity, the first sale misses its deadline after two deadlines.
const BURST: Duration = DEADLINE.saturating_mul(4);

pub struct Burst {
    sim: Sim,
    warehouse: Warehouse,
    pub saga: Saga<Sale>,
}

impl Burst {
    pub fn new(sim: Sim) -> Self {
        let warehouse = Warehouse::new(sim, 1, CALL_TIME);
        let reserving = warehouse.reserve(Saga::new("sale").deadline(DEADLINE)).concurrency(1);
        Self { sim, saga: warehouse.charge(reserving), warehouse }
    }

    /// Draws the height of the burst, if this seed has one, and judges the payments.
    pub async fn run(&self, nodes: &SimNodes<Sagas>) {
        let sim = self.sim;
        let Some(factor) = sim.vary("burst", None, &[Some(2), Some(10)]) else { return };
        let during = (0..).map(|number| CALL_TIME * number / factor).take_while(|at| *at < BURST);
        let after = (0..CALLS_IN_A_DEADLINE).map(|number| BURST + 2 * CALL_TIME * number);
        let arrivals = Vec::from_iter(during.chain(after));
        let ends_at = sim.now() + BURST;
        sim.concurrently(arrivals.len(), async |sale| {
            sim.sleep(arrivals[sale]).await;
            let key = format!("sale-{sale}");
            nodes.retry(async |sagas| sagas.start(&self.saga, &key, &sale).await).await;
            if arrivals[sale] >= BURST + DEADLINE {
                let report = nodes.retry(async |sagas| sagas.wait(&key).await).await;
                assert!(self.warehouse.paid_at(sale).is_some(), "long after the burst: {report}");
            }
        })
        .await;
        let paid = self.warehouse.payments_in(ends_at - DEADLINE..ends_at);
        let capacity = CALLS_IN_A_DEADLINE as usize;
        assert!(4 * paid >= 3 * capacity, "{paid} sales are paid in the time for {capacity}");
        sim.count("burst");
    }
}
