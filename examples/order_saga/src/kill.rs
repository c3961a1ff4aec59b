//! Fault injection: kills random processes, alone and together, and restarts them while customers place orders.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use example_support::Random;

use crate::processes::Shop;
use crate::shop::Role;

/// Synchronises kills with orders, so that the share of kills does not depend on the speed of the machine.
#[derive(Debug)]
pub(crate) struct KillSchedule {
    kills: AtomicU64,
    kills_planned: u64,
    orders: AtomicU64,
    orders_planned: u64,
}

impl KillSchedule {
    pub(crate) const fn new(kills_planned: u64, orders_planned: u64) -> Self {
        let (kills, orders) = (AtomicU64::new(0), AtomicU64::new(0));
        Self { kills, kills_planned, orders, orders_planned }
    }

    /// Processes killed so far.
    pub(crate) fn kills(&self) -> u64 {
        self.kills.load(Ordering::Relaxed)
    }

    /// Waits until the next order is due, and returns its number. `None` once all orders were placed.
    pub(crate) fn next_order(&self) -> Option<u64> {
        let order = self.orders.fetch_add(1, Ordering::Relaxed);
        let due = |kills: u64| order * self.kills_planned <= (kills + 2) * self.orders_planned;
        while order < self.orders_planned && !due(self.kills()) {
            thread::sleep(Duration::from_millis(5));
        }
        (order < self.orders_planned).then_some(order)
    }

    /// Marks all kills as done, so that no customer waits for one.
    fn finish(&self) {
        self.kills.fetch_max(self.kills_planned, Ordering::Relaxed);
    }
}

/// Kills and restarts processes until all planned kills are done. Calls `on_kill` after each.
pub(crate) fn kill_at_random(
    shop: &Shop,
    schedule: &KillSchedule,
    random: &mut Random,
    mut on_kill: impl FnMut(&[Role]),
) -> Result<(), String> {
    let outcome = (|| {
        while schedule.kills() < schedule.kills_planned {
            thread::sleep(Duration::from_millis(80 + random.below(250)));
            let roles = random_roles(random);
            shop.kill(&roles)?;
            schedule.kills.fetch_add(roles.len() as u64, Ordering::Relaxed);
            on_kill(&roles);
            for role in roles {
                // Half of them restart at once, before the others miss them.
                if random.one_in(2) {
                    thread::sleep(Duration::from_millis(random.below(200)));
                }
                shop.start_process(role)?;
            }
        }
        Ok(())
    })();
    schedule.finish();
    outcome
}

/// Usually one service, often the orchestrator and a service, sometimes all.
fn random_roles(random: &mut Random) -> Vec<Role> {
    let service = random.pick(&[Role::Stock, Role::Payment, Role::Shipping]);
    match random.below(8) {
        0 => Role::ALL.to_vec(),
        1..=3 => vec![Role::Orders, service],
        4 => vec![Role::Orders],
        _ => vec![service],
    }
}
