//! Sagas with a deadline queue for a step.

use std::time::Duration;

use quorate::driver::sagas::{Saga, Sagas, Setup, Status};
use quorate::testing::simulation::Sim;

use super::warehouse::{Sale, Warehouse};
use super::{DIRECTORY, SECOND, once};

const MINUTE: Duration = Duration::from_secs(60);
const DEADLINE: Duration = Duration::from_secs(30);
/// With these, a warehouse serves 600 calls in a minute.
const WORKERS: usize = 8;
const CALL_TIME: Duration = Duration::from_millis(800);

#[test]
fn a_batch_that_fits_its_deadline_completes_in_order() {
    const SALES: usize = 250;

    once(|sim| {
        let warehouse = Warehouse::new(sim, WORKERS, CALL_TIME);
        let saga = warehouse.charge(warehouse.reserve(sale()).concurrency(WORKERS));
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        let replies = Vec::from_iter((0..SALES).map(|sale| sagas.run(&saga, &sale.to_string(), &sale)));
        for reply in replies {
            assert_eq!(reply.wait().unwrap().status(), Status::Completed);
        }
        let rounds = (0..SALES).step_by(WORKERS);
        assert!(rounds.map(|sale| warehouse.paid_at(sale)).is_sorted());
    });
}

#[test]
fn a_batch_that_fits_completes_beside_new_sales() {
    once(|sim| {
        let warehouse = Warehouse::new(sim, 1, SECOND);
        let saga = warehouse.charge(warehouse.reserve(sale()).concurrency(1));
        let sagas = offer(sim, &saga, 25, Duration::ZERO);
        for sale in 25..45 {
            drop(sagas.start(&saga, &sale.to_string(), &sale));
            sim.block_on(sim.sleep(2 * SECOND));
        }
        for sale in 0..45 {
            assert_eq!(sagas.wait(&sale.to_string()).wait().unwrap().status(), Status::Completed, "{sale}");
        }
    });
}

#[test]
fn an_overloaded_step_serves_its_capacity() {
    once(|sim| assert_capacity_is_served(sim, sale()));
}

#[test]
fn an_overloaded_step_late_in_a_saga_serves_its_capacity() {
    once(|sim| assert_capacity_is_served(sim, sale().sleep("cooling off", DEADLINE * 2 / 3)));
}

/// Each call leaves the queue before its deadline, but too late for the packing.
#[test]
fn a_step_before_a_long_one_serves_its_capacity() {
    once(|sim| {
        let warehouse = Warehouse::new(sim, 1, 2 * SECOND);
        let saga = warehouse.charge(warehouse.reserve(sale()).concurrency(1).sleep("packing", 10 * SECOND));
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        sim.block_on(sim.concurrently(14, async |caller| {
            for sale in (caller * 1000..).take_while(|_| sim.now() < 4 * MINUTE) {
                sagas.run(&saga, &sale.to_string(), &sale).await.unwrap();
            }
        }));
        let paid = warehouse.payments_in(3 * MINUTE..4 * MINUTE);
        assert!(paid >= 23, "{paid} sales are paid in the time for 30");
    });
}

fn assert_capacity_is_served(sim: Sim, beginning: Saga<Sale>) {
    let warehouse = Warehouse::new(sim, 1, 2 * SECOND);
    let saga = warehouse.charge(warehouse.reserve(beginning).concurrency(1));
    let _sagas = offer(sim, &saga, 180, SECOND * 2 / 3);
    let paid = warehouse.payments_in(MINUTE..2 * MINUTE);
    assert!(paid >= 28, "{paid} sales are paid in the time for 30");
}

#[test]
fn a_backlog_of_pivots_is_served_in_order() {
    const SALES: usize = 25;

    once(|sim| {
        // The last pivot waits for 24 s, and those before it wait while new ones arrive.
        let bank = Warehouse::new(sim, 1, 2 * SECOND);
        let saga = sale().pivot("charge", move |_| bank.clone().call()).concurrency(1);
        let sagas = offer(sim, &saga, SALES, SECOND);
        for sale in 0..SALES {
            assert_eq!(sagas.wait(&sale.to_string()).wait().unwrap().status(), Status::Completed);
        }
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn sales_recover_from_an_outage_under_continuing_load() {
    once(|sim| {
        let mut warehouse = Warehouse::new(sim, WORKERS, CALL_TIME);
        warehouse.outage = MINUTE..2 * MINUTE;
        let saga = warehouse.charge(warehouse.reserve(sale()));
        let _sagas = offer(sim, &saga, 6 * 420, MINUTE / 420);
        let paid = warehouse.payments_in(5 * MINUTE..6 * MINUTE);
        assert!(paid >= 400, "{paid} sales are paid while 420 arrive");
    });
}

fn sale() -> Saga<Sale> {
    Saga::new("sale").deadline(DEADLINE)
}

/// Starts sales at a fixed rate, whatever becomes of them.
fn offer(sim: Sim, saga: &Saga<Sale>, sales: usize, interval: Duration) -> Sagas {
    let sagas = Setup::new().with(saga).open(DIRECTORY).unwrap();
    for sale in 0..sales {
        drop(sagas.start(saga, &sale.to_string(), &sale));
        sim.block_on(sim.sleep(interval));
    }
    sagas
}
