//! Many transfers arrive at once, beside a steady load. Any of them may fail, but the steady ones soon commit again.

use std::time::Duration;

use quorate::driver::transactions::Transactions;

use super::{ALL, Bank, Transfer};

/// The time after the burst from which each new transfer must commit.
const RECOVERY: Duration = Duration::from_secs(30);
const JUDGED_TRANSFERS: u32 = 5;
const SHORTEST_INTERVAL: Duration = Duration::from_millis(500);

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
