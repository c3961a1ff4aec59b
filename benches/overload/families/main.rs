//! Prints how sharded writes, registers and served transactions behave under overload. The whole driver runs
//! in its simulation, so each machine and each profile gets the same figures.

#[path = "../../../tests/driver/simulation/sharding/sink.rs"]
#[allow(unreachable_pub, reason = "the file belongs to a test")]
mod sink;
#[path = "../../../tests/driver/simulation/transactions/overload/load.rs"]
#[allow(dead_code, unreachable_pub, reason = "the file belongs to a test, which has more cases")]
mod transactions;
mod writes;

use std::error::Error;
use std::ops::Range;
use std::sync::mpsc;
use std::time::Duration;

use quorate::driver::leaderless::{self, Leaderless};
use quorate::driver::sharding;
use quorate::testing::simulation::{Boot, Sim, Simulation};

use sink::Sink;
use transactions::{CAPACITY, Load, MISHAP_AT, Mishap, SECOND, WORK_BYTES};
use writes::{NODES, Writes};

/// How long each load is offered. The goodput is measured in the last third.
const DURATION: Duration = Duration::from_secs(36);
/// A burst has as many requests as the capacity serves in this many seconds.
const BURST_SECONDS: u32 = 5;
/// A family has recovered once every new request succeeds within this time.
const PROMPT: Duration = SECOND;

/// The figures of one family.
struct Row {
    /// The requests per second that the links can carry.
    capacity: u32,
    /// The successes per second at twice the capacity.
    goodput: f64,
    /// When the last request began that failed or was slow, in the run with a burst.
    last_slow: Duration,
}

fn main() {
    // Each simulation prints a summary, so finish them all before the table begins.
    let rows = [
        ("sharded writes", shards()),
        ("registers", registers()),
        ("served transactions", served_transactions()),
    ];
    println!("\n| family | capacity | goodput at twice the capacity | recovery from a burst |");
    println!("|---|--:|--:|--:|");
    for (family, row) in &rows {
        print(family, row);
    }
}

fn print(family: &str, row: &Row) {
    let Row { capacity, goodput, last_slow } = *row;
    let percent = 100.0 * goodput / f64::from(capacity);
    let recovery = if last_slow < DURATION * 2 / 3 {
        format!("{:.1} s", last_slow.saturating_sub(MISHAP_AT).as_secs_f64())
    } else {
        "none".to_owned()
    };
    println!("| {family} | {capacity} a second | {percent:.0} % | {recovery} |");
}

fn shards() -> Row {
    fn start(boot: &Boot) -> Result<sharding::Node<Sink>, Box<dyn Error>> {
        let setup = sharding::Setup::new(boot.cluster(), boot.me(), boot.members());
        if boot.is_first() {
            setup.create(boot.directory())?;
        }
        Ok(setup.start(boot.directory())?)
    }
    // All writes have one key, so each crosses the links of the same leader.
    Writes { start, write: |node| node.write("x".repeat(WORK_BYTES)) }.measure(CAPACITY)
}

fn registers() -> Row {
    fn start(boot: &Boot) -> Result<Leaderless<u64, String>, Box<dyn Error>> {
        let setup = leaderless::Setup::new(boot.cluster(), boot.me(), boot.members());
        if boot.is_first() {
            setup.create(boot.directory())?;
        }
        Ok(setup.start(boot.directory())?)
    }
    let write = |node: &Leaderless<u64, String>| {
        let key = Sim::current().expect("nodes run in a simulation").random(0..100);
        node.put(&key, &"x".repeat(WORK_BYTES))
    };
    // Each node sends its own writes, over its own links.
    Writes { start, write }.measure(u32::from(NODES) * CAPACITY)
}

fn served_transactions() -> Row {
    let run = |load: Load| simulate(async move |sim| Load { duration: DURATION, ..load }.run(sim).await);
    let burst = Load { mishap: Mishap::Burst(BURST_SECONDS * CAPACITY), ..Load::HALF };
    Row {
        capacity: CAPACITY,
        goodput: run(Load::DOUBLE).commits_per_second(),
        last_slow: run(burst).last_start_slower_than(PROMPT),
    }
}

/// Returns the result of `run` for the first seed.
fn simulate<T: Send + 'static>(run: impl AsyncFn(Sim) -> T + Send + Sync + 'static) -> T {
    let (sender, results) = mpsc::channel();
    scenario(0..1).run(async move |sim| sender.send(run(sim).await).expect("the receiver outlives the run"));
    results.recv().expect("the seed has run")
}

/// A simulation with the default settings. The module `transactions` also refers to this function.
fn scenario(seeds: Range<u64>) -> Simulation {
    Simulation::new(seeds).default_limits().repeat_first(0)
}
