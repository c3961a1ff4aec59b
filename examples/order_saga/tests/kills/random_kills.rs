//! Fault injection: a few hundred orders with a lossy network and slow disks, while processes are killed repeatedly.
//! Afterwards every order is complete or undone, and every reply to a customer was true.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use example_support::Random;
use example_support::free_ports;

use crate::PROGRAM;
use crate::customers::{self, CustomerLog};
use crate::kill::{self, KillSchedule};
use crate::network::Network;
use crate::node::PORTS;
use crate::processes::{Shop, ShopConfig};
use crate::shop::Role;
use crate::{audit, operator};

/// The number of orders, unless `QUORATE_SAGA_ORDERS` is set.
const ORDERS: u64 = 250;
/// The number of kills, unless `QUORATE_SAGA_KILLS` is set.
const KILLS: u64 = 110;
const CUSTOMERS: u64 = 6;

/// The delay of each write. Slow writes mean that more data is not yet durable at a kill, most of all for `orders`.
fn disk_ms(role: Role) -> u64 {
    if role == Role::Orders { 80 } else { 10 }
}

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a setting is a number"))
}

#[test]
fn orders_are_atomic_when_processes_are_killed() {
    let seed = setting("QUORATE_SAGA_SEED").unwrap_or_else(|| Random::unseeded().below(1_000_000));
    println!("QUORATE_SAGA_SEED={seed} repeats the orders and kills, but not their timing");
    let directory = tempfile::tempdir().expect("a directory");
    let (port, through) = (free_ports(PORTS + 1), free_ports(PORTS + 1));
    let network = Network::start(through, port, seed);
    let program = PathBuf::from(PROGRAM);
    let config = ShopConfig {
        program,
        dir: directory.path().to_owned(),
        port,
        through: Some(through),
        disk_ms,
        is_reliable: false,
    };
    let shop = Shop::create(config).expect("the shop starts");
    let kills = setting("QUORATE_SAGA_KILLS").unwrap_or(KILLS);
    let orders = setting("QUORATE_SAGA_ORDERS").unwrap_or(ORDERS);
    let schedule = KillSchedule::new(kills, orders);

    let logs = order_and_kill(&shop, &schedule, seed);
    network.stop_faults();
    shop.await_all().expect("all processes run");
    operator::await_settled(&shop).expect("every order ends, or is stuck and listed");
    let ends = count_ends(&shop);
    println!("{} processes killed; {:?}; {ends:?}", schedule.kills(), network);
    assert_no_violations(&shop, &logs);
    for end in ["completed", "compensated", "open"] {
        // With few orders, some ends may not occur.
        assert!(
            orders < ORDERS || ends.keys().any(|known| known.starts_with(end)),
            "no order is {end}: {ends:?}"
        );
    }

    let mut resolutions = 0;
    operator::resolve_all(&shop, |_| resolutions += 1).expect("stuck steps can be resolved");
    println!("{resolutions} requests of the operator; {:?}", count_ends(&shop));
    assert!(!count_ends(&shop).contains_key("open"), "an order that was stuck is still open");
    assert_no_violations(&shop, &logs);
    // All of this is durable: it survives a restart of all processes.
    shop.kill(&Role::ALL).expect("all run");
    Role::ALL.into_iter().try_for_each(|role| shop.start_process(role)).expect("all start");
    shop.await_all().expect("all processes run");
    assert_no_violations(&shop, &logs);
}

/// Places orders and kills processes. After each restart of `orders`, one more customer cancels open orders, before the
/// orchestrator has recovered how far their sagas are.
fn order_and_kill(shop: &Shop, schedule: &KillSchedule, seed: u64) -> Vec<CustomerLog> {
    let (down, finished) = (AtomicBool::new(false), AtomicBool::new(false));
    thread::scope(|scope| {
        let customers: Vec<_> = (0..CUSTOMERS)
            .map(|customer| {
                let random = Random::new(seed ^ ((customer + 1) << 32));
                scope.spawn(move || customers::run_customer(shop, schedule, random))
            })
            .collect();
        let canceller = scope.spawn(|| cancel_after_crashes(shop, &down, &finished, Random::new(!seed)));
        let kill_result = kill::kill_at_random(shop, schedule, &mut Random::new(seed), |roles| {
            down.fetch_or(roles.contains(&Role::Orders), Ordering::Relaxed);
        });
        let ordered: Vec<_> =
            customers.into_iter().map(|customer| customer.join().expect("no panic")).collect();
        finished.store(true, Ordering::Relaxed);
        let cancelled = canceller.join().expect("no panic");
        kill_result.expect("processes end only by being killed");
        let logs = ordered.into_iter().chain([cancelled]);
        logs.map(|log| log.expect("every reply to a customer is consistent")).collect()
    })
}

fn cancel_after_crashes(
    shop: &Shop,
    down: &AtomicBool,
    finished: &AtomicBool,
    mut random: Random,
) -> Result<CustomerLog, String> {
    let mut log = CustomerLog::default();
    while !finished.load(Ordering::Relaxed) {
        if !down.swap(false, Ordering::Relaxed) {
            thread::sleep(Duration::from_millis(2));
            continue;
        }
        let open = audit::orders(shop)?;
        let open = open.iter().rev().filter(|order| order.end == "open").take(8);
        for order in open.filter(|_| random.one_in(2)) {
            if customers::cancel(shop, order.number)? {
                log.cancelled.push(order.number);
            }
        }
    }
    Ok(log)
}

/// The number of orders by their end.
fn count_ends(shop: &Shop) -> BTreeMap<String, usize> {
    let mut ends = BTreeMap::new();
    for order in audit::orders(shop).expect("orders are listed") {
        *ends.entry(order.end).or_default() += 1;
    }
    ends
}

fn assert_no_violations(shop: &Shop, logs: &[CustomerLog]) {
    let faults = audit::violations(shop, logs).expect("the books can be read");
    assert!(faults.is_empty(), "{} violations:\n{}", faults.len(), faults.join("\n"));
}
