//! Transfers between two PostgreSQL servers with two-phase commit: by plain statements, and through one and three coordinators.
//!
//! All sides run the same statements on the same servers, with real syncs, and take turns. Each caller is a thread that begins its next
//! transfer when both servers have committed the last one. Any failed transfer ends the run.

mod bank;
mod ours;
mod plain;

use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

use bank::{ACCOUNTS, Bank, Transfer};
use harness::median;
use ours::Coordinators;
use plain::Plain;
use quorate::driver::transactions::ResourceError;

const USAGE: &str = "\
transfers between two PostgreSQL servers: quorate beside plain PREPARE TRANSACTION

usage: cargo run --profile bench --manifest-path benches/postgres/Cargo.toml -- [options]

  --rounds N       windows of each side, taken in turn; the median counts (default 5)
  --window-ms N    length of a window, in milliseconds (default 1000)
  --load C,A       only C callers (1 to 16) on A accounts (1 to 100)
  --only N         only N coordinators, or the plain statements if N is 0: for a profiler
  --help

The servers and the logs are created in TMPDIR.";

/// The connections for work at each server. Each side has as many for commits.
const CONNECTIONS: usize = 8;
/// Opens the connections of a side before its windows.
const WARM_UP: Duration = Duration::from_millis(300);

type Result<T> = std::result::Result<T, ResourceError>;

#[derive(Clone, Copy)]
struct Load {
    callers: usize,
    accounts: u64,
}

/// A way to commit transfers.
trait Side: Sync {
    fn name(&self) -> String;

    /// Returns once both servers have committed. No two threads pass the same `caller`.
    fn transfer(&self, caller: usize, transfer: Transfer) -> Result<()>;
}

fn main() -> Result<()> {
    let Some(options) = options()? else {
        println!("{USAGE}");
        return Ok(());
    };
    let bank = Bank::create()?;
    let mut sides: Vec<Box<dyn Side>> = Vec::new();
    for &count in &options.coordinators {
        sides.push(match count {
            0 => Box::new(Plain::connect(&bank)?),
            _ => Box::new(Coordinators::start(&bank, count)?),
        });
    }
    for &load in &options.loads {
        compare(&bank, &sides, load, &options)?;
    }
    bank.audit()
}

/// Prints the rate of each side, and its ratio to that of the first side in the same round.
fn compare(bank: &Bank, sides: &[Box<dyn Side>], load: Load, options: &Options) -> Result<()> {
    for side in sides {
        rate(bank, &**side, load, WARM_UP)?;
    }
    let mut rates = vec![Vec::new(); sides.len()];
    for _ in 0..options.rounds {
        for (side, rates) in sides.iter().zip(&mut rates) {
            rates.push(rate(bank, &**side, load, options.window)?);
        }
    }
    println!("callers: {}, accounts: {}", load.callers, load.accounts);
    for (side, own) in sides.iter().zip(&rates) {
        let ratios: Vec<f64> = own.iter().zip(&rates[0]).map(|(own, first)| own / first).collect();
        let lowest = ratios.iter().copied().fold(f64::INFINITY, f64::min);
        let highest = ratios.iter().copied().fold(0.0, f64::max);
        println!(
            "  {:16} {:6.0} a second, ratio {:.2} ({lowest:.2} to {highest:.2})",
            side.name(),
            median(own.clone()),
            median(ratios)
        );
    }
    Ok(())
}

/// The committed transfers a second in one window, which ends with its last transfer.
fn rate(bank: &Bank, side: &dyn Side, load: Load, window: Duration) -> Result<f64> {
    let ready = Barrier::new(load.callers + 1);
    let call = |caller| -> Result<u32> {
        ready.wait();
        let begun = Instant::now();
        let mut committed = 0;
        while begun.elapsed() < window {
            side.transfer(caller, bank.next_transfer(load.accounts))?;
            committed += 1;
        }
        Ok(committed)
    };
    thread::scope(|scope| {
        let callers = Vec::from_iter((0..load.callers).map(|caller| scope.spawn(move || call(caller))));
        let begun = Instant::now();
        ready.wait();
        let counts = callers.into_iter().map(|caller| caller.join().expect("a caller does not panic"));
        let committed = counts.sum::<Result<u32>>()?;
        Ok(f64::from(committed) / begun.elapsed().as_secs_f64())
    })
}

/// The options of the command line.
struct Options {
    rounds: usize,
    window: Duration,
    loads: Vec<Load>,
    /// The number of coordinators of each side; 0 for the plain statements.
    coordinators: Vec<u64>,
}

fn options() -> Result<Option<Options>> {
    use lexopt::prelude::*;
    let loads =
        [(1, ACCOUNTS), (16, 4), (16, ACCOUNTS)].map(|(callers, accounts)| Load { callers, accounts });
    let mut options = Options {
        rounds: 5,
        window: Duration::from_secs(1),
        loads: loads.into(),
        coordinators: vec![0, 1, 3],
    };
    let mut parser = lexopt::Parser::from_env();
    while let Some(argument) = parser.next()? {
        match argument {
            Long("rounds") => options.rounds = parser.value()?.parse::<usize>()?.max(1),
            Long("window-ms") => options.window = Duration::from_millis(parser.value()?.parse()?),
            Long("load") => options.loads = vec![parser.value()?.parse_with(parse_load)?],
            Long("only") => options.coordinators = vec![parser.value()?.parse()?],
            Long("help") | Short('h') => return Ok(None),
            other => return Err(other.unexpected().into()),
        }
    }
    Ok(Some(options))
}

fn parse_load(text: &str) -> Result<Load> {
    let (callers, accounts) = text.split_once(',').ok_or("write the callers and the accounts, as in 16,4")?;
    let load = Load { callers: callers.parse()?, accounts: accounts.parse()? };
    if !(1..=2 * CONNECTIONS).contains(&load.callers) || !(1..=ACCOUNTS).contains(&load.accounts) {
        return Err(format!("use 1 to {} callers, and 1 to {ACCOUNTS} accounts", 2 * CONNECTIONS).into());
    }
    Ok(load)
}
