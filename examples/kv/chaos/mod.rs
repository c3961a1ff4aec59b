//! A chaos test: processes of `kv` on loopback serve clients under faults, and every call is checked for linearizability.
//!
//! | file | concern |
//! |---|---|
//! | `faults.rs` | the faults, and their order |
//! | `cluster.rs` | the processes |
//! | `proxy.rs` | partitions |
//! | `sharded.rs` | with `--shards`: the processes, and how they join, drain and are killed |
//! | `pauses.rs` | with `--megabytes`: how long keys pause while they move |
//! | `load.rs` | the clients, and the history of their calls |
//! | `remote.rs` | with `--clients`: the calls through quorate's own client |
//!
//! The seed selects the faults and the clients' choices. Timing differs between runs. A killed process loses no written
//! page, so this is no test of power cuts.

mod cluster;
mod faults;
mod load;
mod pauses;
mod proxy;
mod remote;
mod sharded;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::{Parser, value_parser};
use example_support::Random;
use quorate_check::history::{self, BUDGET, HistoryOf, Kv, KvOperation, linearizable};

use cluster::Cluster;
use load::Load;

/// Fewer acknowledged operations are too little load for a verdict.
const OPERATIONS_MIN: u64 = 2000;

/// Runs kv under kills, pauses, partitions, replacements, compactions and an upgrade, and checks linearizability.
///
/// Exit codes: 0 linearizable, 1 violated or failed, 3 incomplete.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo chaos")]
pub(crate) struct Options {
    /// The number of operations that must be acknowledged.
    #[arg(long, default_value_t = 1_000_000, value_parser = value_parser!(u64).range(1..=20_000_000))]
    operations: u64,
    /// Selects the faults and the operations. The default is random.
    #[arg(long)]
    seed: Option<u64>,
    /// The absolute path of an older kv, which the cluster is upgraded from. Without it, the upgrade is a rolling restart.
    #[arg(long, value_name = "KV")]
    old: Option<PathBuf>,
    /// First upgrades the cluster with its level and version held, and rolls it back. The older kv must be 0.1.4 or later.
    #[arg(long, requires = "old")]
    roll_back: bool,
    /// The time limit. A run that reaches it is incomplete.
    #[arg(long, default_value_t = 1800, value_parser = value_parser!(u64).range(..=86_400))]
    seconds: u64,
    /// The negative control: nodes answer reads from their own state, so the check must fail.
    #[arg(long)]
    planted_bug: bool,
    /// A cluster with shards goes from three nodes to six and back, while nodes are killed.
    #[arg(long, conflicts_with_all = ["old", "planted_bug"])]
    shards: bool,
    /// The load uses quorate's own client instead of the Redis protocol, so it repeats its writes at other nodes.
    #[arg(long, conflicts_with_all = ["old", "planted_bug", "shards"])]
    clients: bool,
    /// No faults: loads this much data, adds three nodes, and prints the bytes moved (about half) and the longest pause of a key.
    #[arg(long, requires = "shards", value_parser = value_parser!(u64).range(1..=100_000))]
    megabytes: Option<u64>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Linearizable,
    /// A run without faults has printed its figures, and lost no data.
    Measured,
    /// The history is not linearizable.
    Violated(String),
    /// A node ended, the cluster made no progress, or replicas differ.
    Failed(String),
    /// The run shows too little: it lacks load or faults, or the checker could not decide.
    Incomplete(String),
}

impl From<String> for Verdict {
    fn from(error: String) -> Self {
        Self::Failed(error)
    }
}

/// Prints the seed, the counts and the verdict. Retains the directory of an unexpected violation or failure.
pub(crate) fn run(options: &Options) -> Verdict {
    let seed = options.seed.unwrap_or_else(|| Random::unseeded().number());
    println!("seed {seed}");
    match &options.old {
        Some(old) => println!("upgrade from {}", old.display()),
        None if options.shards => {}
        None => println!("no --old: a rolling restart takes the place of the upgrade"),
    }
    let directory = tempfile::Builder::new().prefix("kv-chaos-").tempdir().expect("a temporary directory");
    let verdict = run_in(directory.path(), options, Random::new(seed)).unwrap_or_else(|verdict| verdict);
    match &verdict {
        Verdict::Linearizable => println!("linearizable"),
        Verdict::Measured => {}
        Verdict::Violated(calls) => println!("NOT linearizable: {calls}"),
        Verdict::Failed(error) => println!("failed: {error}"),
        Verdict::Incomplete(lack) => println!("incomplete: {lack}"),
    }
    if matches!(verdict, Verdict::Violated(_) | Verdict::Failed(_)) && !options.planted_bug {
        println!("stores, logs and history are in {}", directory.keep().display());
    }
    verdict
}

fn run_in(directory: &Path, options: &Options, mut random: Random) -> Result<Verdict, Verdict> {
    if let Some(megabytes) = options.megabytes {
        return pauses::run(directory, options, megabytes);
    }
    let (begun, mut injected) = (Instant::now(), Vec::new());
    // The nodes end with their branch, before the check needs the memory.
    let (mut load, ended, needed, description) = if options.shards {
        let mut cluster = sharded::Cluster::found(directory, options)?;
        let mut load = Load::start(&cluster, &mut random)?;
        let ended = sharded::drive(&mut cluster, &mut load, options, &mut random, &mut injected);
        load.stop()?;
        (load, ended, sharded::KINDS.map(|kind| (kind, 0)).into(), cluster.describe())
    } else {
        let mut cluster = Cluster::start(directory, options)?;
        let mut load = Load::start(&cluster, &mut random)?;
        let ended = drive(&mut cluster, &mut load, options, &mut random, &mut injected);
        load.stop()?;
        (load, ended, needed_events(cluster.compactions, cluster.transfers), cluster.describe())
    };
    let history = load.finish()?;
    let counts = Counts::new(&history, &injected, needed);
    println!("{}, {} refused, in {:.0?}", counts.describe_load(), load.refused(), begun.elapsed());
    println!("events: {:?}", counts.events);
    println!("{description}");

    let checking = Instant::now();
    let verdict = linearizable(&Kv, &history, BUDGET);
    println!("checked {} calls in {:.1?}", history.calls().len(), checking.elapsed());
    if !options.planted_bug && (verdict.violation().is_some() || matches!(ended, Err(Verdict::Failed(_)))) {
        let file = File::create(directory.join("history.jsonl")).map(BufWriter::new);
        let saved = file.and_then(|mut file| history.write(&mut file).and_then(|()| file.flush()));
        saved.unwrap_or_else(|error| println!("cannot save the history: {error}"));
    }
    Ok(match (verdict, ended) {
        (history::Verdict::Violated(violation), _) => Verdict::Violated(violation.explain(&history)),
        (_, Err(verdict)) => verdict,
        (history::Verdict::Undecided(reason), _) => Verdict::Incomplete(reason.explain(&history)),
        _ => counts.lack(options.operations).map_or(Verdict::Linearizable, Verdict::Incomplete),
    })
}

/// Injects the faults, with equal shares of the load during and after each. At the end, all nodes restart and all keys are read.
fn drive(
    cluster: &mut Cluster,
    load: &mut Load,
    options: &Options,
    random: &mut Random,
    injected: &mut Vec<&'static str>,
) -> Result<(), Verdict> {
    let plan = faults::plan(options, random);
    let share = options.operations.div_ceil(2 * plan.len() as u64 + 1);
    load.advance(cluster, share)?;
    for fault in plan {
        fault.inject(cluster, random, |cluster| load.advance(cluster, share))?;
        injected.push(fault.kind());
        load.advance(cluster, share)?;
    }
    load.stop()?;
    cluster.restart_all()?;
    load.read_all_keys(cluster)?;
    cluster.compare_replicas()
}

/// What a run without shards must contain, with the counts of the events that are no faults.
fn needed_events(compactions: u64, transfers: u64) -> BTreeMap<&'static str, u64> {
    let others = [("compaction", compactions), ("snapshot for a new node", transfers)];
    faults::kinds().map(|kind| (kind, 0)).chain(others).collect()
}

/// What a run has covered.
#[derive(Clone, Debug)]
struct Counts {
    reads: u64,
    writes: u64,
    unknown: u64,
    /// A complete run has each of them.
    events: BTreeMap<&'static str, u64>,
}

impl Counts {
    fn new(history: &HistoryOf<Kv>, injected: &[&'static str], events: BTreeMap<&'static str, u64>) -> Self {
        let mut counts = Self { reads: 0, writes: 0, unknown: 0, events };
        for call in history.calls() {
            match (call.returned(), &call.operation) {
                (None, _) => counts.unknown += 1,
                (_, KvOperation::Get) => counts.reads += 1,
                _ => counts.writes += 1,
            }
        }
        injected.iter().for_each(|kind| *counts.events.entry(kind).or_default() += 1);
        counts
    }

    fn describe_load(&self) -> String {
        let Self { reads, writes, unknown, .. } = self;
        format!(
            "operations: {} acknowledged ({reads} reads, {writes} writes), {unknown} unknown",
            reads + writes
        )
    }

    /// Why the run is no evidence, even if its history is linearizable.
    fn lack(&self, operations: u64) -> Option<String> {
        let (acknowledged, needed) = (self.reads + self.writes, operations.max(OPERATIONS_MIN));
        if acknowledged < needed {
            return Some(format!("{acknowledged} operations were acknowledged, but {needed} are needed"));
        }
        if self.reads.min(self.writes) < acknowledged / 10 || self.unknown > acknowledged / 2 {
            return Some("too few reads, too few writes, or too many unknown outcomes".to_owned());
        }
        self.events
            .iter()
            .find(|(_, count)| **count == 0)
            .map(|(missing, _)| format!("there was no {missing}"))
    }
}

#[test]
fn a_run_without_load_or_without_a_fault_is_incomplete() {
    let mut whole = Counts::new(
        &HistoryOf::<Kv>::from_events([]).unwrap(),
        &Vec::from_iter(faults::kinds()),
        needed_events(1, 1),
    );
    (whole.reads, whole.writes, whole.unknown) = (2000, 2000, 9);
    assert_eq!(whole.lack(4000), None);
    assert!(whole.lack(4001).is_some());
    let changes: [fn(&mut Counts); 6] = [
        |counts| (counts.reads, counts.writes) = (900, 900),
        |counts| counts.writes = 100,
        |counts| counts.unknown = 3000,
        |counts| _ = counts.events.insert("compaction", 0),
        |counts| _ = counts.events.insert("snapshot for a new node", 0),
        |counts| _ = counts.events.insert("partition", 0),
    ];
    for change in changes {
        let mut counts = whole.clone();
        change(&mut counts);
        assert!(counts.lack(1).is_some(), "{counts:?}");
    }
}
