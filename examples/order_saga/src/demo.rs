//! The demo: starts a shop, kills its processes under load, resolves stuck steps, and checks the accounts.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{SystemTime, UNIX_EPOCH};

use example_support::Random;

use crate::args::DemoArgs;
use crate::customers::{self, CustomerLog};
use crate::kill::{self, KillSchedule};
use crate::processes::{Shop, ShopConfig};
use crate::shop::Role;
use crate::{audit, operator, print_line};

/// The number of concurrent customers.
const CUSTOMERS: u64 = 4;

/// Runs the demo. Without `--dir`, its temporary directory is removed, unless there was an error.
pub(crate) fn run(args: &DemoArgs, port: u16) -> Result<(), String> {
    let seed = args.seed.unwrap_or_else(|| Random::unseeded().below(1_000_000));
    let dir = directory(args)?;
    let program =
        std::env::current_exe().map_err(|error| format!("cannot find the path of this program: {error}"))?;
    let config =
        ShopConfig { program, dir: dir.clone(), port, through: None, disk_ms: |_| 0, is_reliable: false };
    print_line(&format!("seed {seed}: {} orders, {} processes killed", args.orders, args.kills));
    let shop = Shop::create(config)?;
    let outcome = order_and_kill(&shop, args, seed).and_then(|logs| resolve_and_check(&shop, &logs));
    drop(shop);
    match outcome {
        Ok(()) if args.dir.is_none() => {
            fs::remove_dir_all(&dir).map_err(|error| format!("cannot remove {}: {error}", dir.display()))
        }
        Ok(()) => Ok(()),
        Err(error) => Err(format!("{error}\nthe logs and data of the processes are in {}", dir.display())),
    }
}

fn directory(args: &DemoArgs) -> Result<PathBuf, String> {
    let Some(dir) = &args.dir else {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let name = format!("order-saga-{}-{}", std::process::id(), now.subsec_nanos());
        return Ok(std::env::temp_dir().join(name));
    };
    if example_support::has_contents(dir) {
        return Err(format!("--dir: {} is not empty: name an empty or a new directory", dir.display()));
    }
    Ok(Path::new(dir).to_owned())
}

/// Places orders while processes are killed.
fn order_and_kill(shop: &Shop, args: &DemoArgs, seed: u64) -> Result<Vec<CustomerLog>, String> {
    let schedule = KillSchedule::new(args.kills, args.orders);
    let (logs, kill_result) = thread::scope(|scope| {
        let customers: Vec<_> = (0..CUSTOMERS)
            .map(|customer| {
                let (schedule, random) = (&schedule, Random::new(seed ^ ((customer + 1) << 32)));
                scope.spawn(move || customers::run_customer(shop, schedule, random))
            })
            .collect();
        let mut killed = 0;
        let kill_result = kill::kill_at_random(shop, &schedule, &mut Random::new(seed), |roles| {
            killed += roles.len();
            let names: Vec<_> = roles.iter().map(|role| role.name()).collect();
            print_line(&format!("kill -9 {}   ({killed} so far)", names.join(", ")));
        });
        let logs = customers.into_iter().map(|customer| customer.join());
        let logs: Result<Vec<_>, _> = logs.collect();
        (logs, kill_result)
    });
    kill_result?;
    let logs = logs.map_err(|_| "a customer thread panicked: this is a bug in the demo".to_owned())?;
    logs.into_iter().collect()
}

/// Waits until no order changes any more, resolves stuck steps, and checks the accounts before and after.
fn resolve_and_check(shop: &Shop, logs: &[CustomerLog]) -> Result<(), String> {
    print_line("all processes are restarted: waiting until every order has ended or is stuck");
    shop.await_all()?;
    operator::await_settled(shop)?;
    print_summary(shop)?;
    check(shop, logs)?;
    for line in shop.ask_until_answered(Role::Orders, "stuck")? {
        print_line(&line);
    }
    operator::resolve_all(shop, |action| print_line(&format!("operator: {action}")))?;
    print_summary(shop)?;
    check(shop, logs)
}

fn print_summary(shop: &Shop) -> Result<(), String> {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for order in audit::orders(shop)? {
        let end = if order.end == "open" { "stuck".to_owned() } else { order.end };
        *counts.entry(end).or_default() += 1;
    }
    print_line("");
    for (end, count) in &counts {
        print_line(&format!("{count:>6}  {end}"));
    }
    print_line("");
    Ok(())
}

fn check(shop: &Shop, logs: &[CustomerLog]) -> Result<(), String> {
    let faults = audit::violations(shop, logs)?;
    if faults.is_empty() {
        print_line(
            "the accounts are correct: each order is complete or undone, each effect happened once, goods and money \
             are conserved, and all replies to customers were true",
        );
        return Ok(());
    }
    Err(format!("the accounts are wrong:\n  {}", faults.join("\n  ")))
}
