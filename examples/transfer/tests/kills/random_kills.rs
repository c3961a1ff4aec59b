//! Fault injection: kills processes at random moments under load.
//!
//! `QUORATE_TRANSFER_KILLS` sets the number of kills, and `QUORATE_TRANSFER_SEED` the seed. A seed repeats the kills
//! and the transfers, but not their timing.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::thread;
use std::time::Duration;

use example_support::Random;
use quorate_transfer::cluster::{Bank, Cluster, Process};

use crate::check::{self, Tally};
use crate::load::{ACCOUNTS, Load, OPENING_BALANCE};

const CLIENTS: usize = 8;
const KILLS: u64 = 300;
/// From this number of kills on, the test also checks that every kind of event has occurred.
const KILLS_FOR_COVERAGE: u64 = 100;

#[test]
fn money_is_conserved_when_processes_are_killed() {
    let Some(cluster) = crate::start_cluster() else { return };
    let seed = setting("QUORATE_TRANSFER_SEED").unwrap_or_else(|| Random::unseeded().number());
    let kills = setting("QUORATE_TRANSFER_KILLS").unwrap_or(KILLS);
    println!("QUORATE_TRANSFER_SEED={seed} QUORATE_TRANSFER_KILLS={kills}");
    let mut random = Random::new(seed);
    let mut run = RandomKills { cluster, random: random.clone(), kills: BTreeMap::new() };
    for bank in Bank::BOTH {
        let accounts = ACCOUNTS.map(|account| (account, OPENING_BALANCE));
        run.cluster.open_accounts(bank, accounts).expect("a new database takes accounts");
    }
    random.number();
    let load = Load::start(run.cluster.client_address(Process::Coordinator), CLIENTS, &mut random);
    for bank in Bank::BOTH.into_iter().filter(|_| kills >= KILLS_FOR_COVERAGE) {
        run.kill_server(bank, &load);
    }
    while run.kills.values().sum::<u64>() < kills {
        run.kill_at_random(&load);
    }
    load.await_progress(CLIENTS as u64, || run.cluster.check_nodes());
    let mut sent = load.finish();

    check::await_settled(&mut run.cluster);
    let tally = check::check(&run.cluster, &sent);
    let settled = check::settle_unknown(&run.cluster, &mut sent);
    check::check(&run.cluster, &sent);
    run.summarise(&tally, settled, sent.len());
    run.restart_all();
    check::await_settled(&mut run.cluster);
    let again = check::check(&run.cluster, &sent);
    assert_eq!(again.unknown, 0, "a settled transfer has a known outcome");
    if kills >= KILLS_FOR_COVERAGE {
        run.assert_coverage(&tally);
    }
}

fn setting<T: FromStr>(name: &str) -> Option<T> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}: {text:?} is not a number")))
}

struct RandomKills {
    cluster: Cluster,
    random: Random,
    /// The number of kills by process.
    kills: BTreeMap<&'static str, u64>,
}

impl RandomKills {
    /// Injects one random fault under load, and restarts what it killed.
    fn kill_at_random(&mut self, load: &Load) {
        load.await_progress(2, || self.cluster.check_nodes());
        self.wait_up_to_ms(40);
        let bank = self.random.pick(&Bank::BOTH);
        match self.random.below(100) {
            ..30 => self.kill(&[Process::Coordinator]),
            30..58 => self.kill(&[Process::Bank(bank)]),
            // One bank may know a decision, and the other not, when the coordinator is killed too.
            58..80 => self.kill(&[Process::Bank(bank), Process::Coordinator]),
            80..90 => self.kill(&[Process::Coordinator, Process::Bank(bank)]),
            90..98 => self.leave_down(bank),
            _ => self.kill_server(bank, load),
        }
    }

    /// Kills `processes` within a few milliseconds of each other, and restarts them in any order.
    fn kill(&mut self, processes: &[Process]) {
        for process in processes {
            self.kill_one(*process);
            self.wait_up_to_ms(6);
        }
        let mut again = processes.to_vec();
        if self.random.percent(50) {
            again.reverse();
        }
        for process in again {
            self.start(process);
        }
    }

    /// Keeps a process down for so long that the others notice: votes time out, and participants in doubt ask for the
    /// outcome.
    fn leave_down(&mut self, bank: Bank) {
        let process = self.random.pick(&[Process::Coordinator, Process::Bank(bank)]);
        self.kill_one(process);
        self.wait_up_to_ms(800);
        self.start(process);
    }

    /// Kills a PostgreSQL server, and sometimes its bank before the server is back.
    fn kill_server(&mut self, bank: Bank, load: &Load) {
        *self.kills.entry("postgres").or_default() += 1;
        self.cluster.server_mut(bank).kill();
        if self.random.percent(30) {
            self.kill_one(Process::Bank(bank));
            self.start(Process::Bank(bank));
        }
        self.wait_up_to_ms(200);
        self.cluster.server_mut(bank).start().unwrap_or_else(|error| panic!("{error}"));
        load.await_progress(1, || self.cluster.check_nodes());
    }

    fn kill_one(&mut self, process: Process) {
        *self.kills.entry(process.name()).or_default() += 1;
        // A node that has already ended was not killed: report it.
        self.cluster.check_nodes().unwrap_or_else(|error| panic!("{error}"));
        self.cluster.kill_node(process);
    }

    /// Starts a node. The coordinator may use another presumption than before.
    fn start(&mut self, process: Process) {
        let presume: &[&str] = match process {
            Process::Coordinator if self.random.percent(50) => &["--presume", "commit"],
            _ => &[],
        };
        self.cluster.start_node(process, presume).unwrap_or_else(|error| panic!("{error}"));
    }

    fn wait_up_to_ms(&mut self, most: u64) {
        let micros = self.random.below(most * 1000);
        thread::sleep(Duration::from_micros(micros));
    }

    /// Kills all processes at once, and restarts them.
    fn restart_all(&mut self) {
        Process::ALL.into_iter().for_each(|process| self.cluster.kill_node(process));
        for bank in Bank::BOTH {
            self.cluster.server_mut(bank).kill();
            self.cluster.server_mut(bank).start().unwrap_or_else(|error| panic!("{error}"));
        }
        Process::ALL.into_iter().for_each(|process| self.start(process));
        for process in Process::ALL {
            self.cluster.await_node(process).unwrap_or_else(|error| panic!("{error}"));
        }
    }

    /// The number of prepared transactions that banks found after restarts, and the number of those restarts.
    fn count_recovered(&self) -> (u64, usize) {
        let logs: Vec<_> = Bank::BOTH.into_iter().map(|bank| self.cluster.log(Process::Bank(bank))).collect();
        let lines = logs.iter().flat_map(|log| log.lines());
        let counts = lines.filter_map(|line| {
            let (_, rest) = line.split_once(": ")?;
            rest.strip_suffix(" prepared transactions found")?.parse::<u64>().ok()
        });
        let counts: Vec<_> = counts.filter(|count| *count > 0).collect();
        (counts.iter().sum(), counts.len())
    }

    fn summarise(&self, tally: &Tally, settled: usize, sent: usize) {
        let (found, restarts) = self.count_recovered();
        println!("kills: {} in all, {:?}", self.kills.values().sum::<u64>(), self.kills);
        println!("prepared transactions found after a restart: {found}, in {restarts} restarts");
        println!(
            "transfers: {sent} sent, {} committed, {} aborted {:?}, {} unknown of which {settled} were settled later",
            tally.committed,
            tally.aborted.values().sum::<usize>(),
            tally.aborted,
            tally.unknown,
        );
    }

    /// Checks that every kind of event has occurred: otherwise the test has checked less than it claims.
    fn assert_coverage(&self, tally: &Tally) {
        assert!(tally.committed > 100, "few transfers were committed: {tally:?}");
        assert!(
            tally.aborted.contains_key("insufficient funds"),
            "no transfer exceeded a balance: {tally:?}"
        );
        assert!(self.count_recovered().0 > 0, "no bank found a prepared transaction after a restart");
        for process_name in ["coordinator", "bank-a", "bank-b", "postgres"] {
            assert!(
                self.kills.contains_key(process_name),
                "{process_name} was never killed: {:?}",
                self.kills
            );
        }
    }
}

impl Drop for RandomKills {
    fn drop(&mut self) {
        if thread::panicking() {
            println!("kills so far: {:?}", self.kills);
            for process in Process::ALL {
                let log = self.cluster.log(process);
                let tail: Vec<_> = log.lines().rev().take(15).collect();
                println!("{}, the last lines of its log first:\n  {}", process.name(), tail.join("\n  "));
            }
        }
    }
}
