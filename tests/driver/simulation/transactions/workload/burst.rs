//! Many transfers arrive at once, beside a steady load. Any of them may fail, but the steady ones soon commit again.

use std::time::Duration;

use quorate::commit::Mode;
use quorate::driver::transactions::Transactions;
use quorate::testing::simulation::Simulation;

use super::{ALL, Bank, Transfer};
use crate::transactions::overload::load::{CAPACITY, Load, Mishap, WORK_BYTES};
use crate::transactions::overload::{assert_keeps_its_goodput, assert_recovered};

/// The time after the burst from which each new transfer must commit.
const RECOVERY: Duration = Duration::from_secs(30);
const JUDGED_TRANSFERS: u32 = 5;
const SHORTEST_INTERVAL: Duration = Duration::from_millis(500);

/// The work of a transfer is too small to fill a link, so this workload has larger work.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn the_links_to_served_resources_recover_from_a_burst() {
    Simulation::new(0..4).run(async |sim| {
        let seconds_of_work = sim.vary("burst", 5, &[3, 6]);
        let load = Load {
            mishap: Mishap::Burst(seconds_of_work * CAPACITY),
            work_bytes: sim.vary("work_bytes", [WORK_BYTES; 2], &[[100, WORK_BYTES], [WORK_BYTES, 100]]),
            mode: sim.vary("mode", Mode::PresumedAbort, &[Mode::PresumedCommit, Mode::PresumedNothing]),
            has_parallel_prepares: sim.vary("parallel_prepares", false, &[true]),
            is_replicated: cfg!(feature = "raft") && sim.vary("replicated", false, &[true]),
            ..Load::HALF
        };
        assert_recovered(&load.run(sim).await);
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn slow_resources_keep_their_goodput_in_lasting_overload() {
    Simulation::new(0..4).run(async |sim| {
        let load = Load {
            per_second: sim.vary("per_second", Load::SLOW_RESOURCES.per_second, &[2 * CAPACITY]),
            is_local: sim.vary("local", false, &[true]),
            has_parallel_prepares: sim.vary("parallel_prepares", false, &[true]),
            is_replicated: cfg!(feature = "raft") && sim.vary("replicated", false, &[true]),
            ..Load::SLOW_RESOURCES
        };
        assert_keeps_its_goodput(&load.run(sim).await);
    });
}

impl Bank {
    /// Draws the size of the burst, if this seed has one.
    pub(super) async fn check_overload(&self, transactions: &Transactions<Transfer>) {
        let sim = self.sim;
        let Some(size) = sim.vary("burst", None, &[Some(30), Some(150)]) else { return };

        // The drawn limits and links determine the capacity. One transfer at a time is within it. But its commits continue
        // after its reply, and the smallest limits have no room for the next transfer meanwhile.
        let began = sim.now();
        self.transfer(transactions, &ALL).await.expect("before the burst");
        let interval = SHORTEST_INTERVAL.max((sim.now() - began) * 3 / 2);
        let end = RECOVERY + interval * JUDGED_TRANSFERS;
        let mut arrivals = vec![Duration::ZERO; size];
        arrivals.extend((1..).map(|number| interval * number).take_while(|at| *at < end));

        sim.concurrently(arrivals.len(), async |number| {
            let arrival = arrivals[number];
            sim.sleep(arrival).await;
            if let Err(error) = self.transfer(transactions, &ALL).await {
                assert!(arrival < RECOVERY, "{arrival:?} after the burst: {error}");
                sim.count("overloaded");
            }
        })
        .await;
        self.settle().await;
    }
}
