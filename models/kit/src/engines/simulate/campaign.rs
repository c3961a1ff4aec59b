//! Simulates many seeds on many threads. The number of threads does not change the result.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::digest::TraceHash;
use super::record::Tally;
use super::run::{ExplainedFailure, Options, SeedFailure, SeedReport, Simulation};
use crate::coverage::Coverage;
use crate::numbers::count;
use crate::scope_summary::{SKIPPED_BY_SIMULATION, ScopeSummary};

/// The default number of failing seeds that are explained, the first ones: enough to see whether they share a cause.
pub const EXPLAINED_MAX: usize = 20;

/// The number of seeds, each of at least [`UNREACHED_EVENTS_MIN`] events, that must have been able to reach a
/// `sometimes` property before missing it counts against the campaign. With fewer seeds, it may be chance.
pub const UNREACHED_SEEDS_MIN: u64 = 1_000;
/// The minimum number of events of each of these [`UNREACHED_SEEDS_MIN`] seeds.
pub const UNREACHED_EVENTS_MIN: u64 = 1_000;

/// A campaign fails for missing a state of `Simulated::must_reach` only if at least this many of its seeds
/// list that state. With fewer, the miss may be bad luck.
const REQUIRED_SEEDS_MIN: u64 = 100;
/// The minimum number of events per seed for a missed `must_reach` state to fail the campaign.
const REQUIRED_EVENTS_MIN: u64 = 5_000;

/// The seeds of a campaign, and how they are run.
#[derive(Clone, Debug)]
pub struct Campaign {
    /// The seeds.
    pub seeds: Range<u64>,
    /// Runs only shard `k` of `n` of these seeds, `k` counted from 0.
    pub shard: (u64, u64),
    /// The options of each run.
    pub options: Options,
    /// The number of threads.
    pub threads: usize,
    /// Stops after the first failing seed.
    pub fail_fast: bool,
    /// The number of failing seeds that are explained.
    pub explained_max: usize,
}

impl Default for Campaign {
    fn default() -> Self {
        Self {
            seeds: 0..1000,
            shard: (0, 1),
            options: Options::default(),
            threads: std::thread::available_parallelism().map_or(1, usize::from),
            fail_fast: false,
            explained_max: EXPLAINED_MAX,
        }
    }
}

impl Campaign {
    /// The number of seeds.
    #[must_use]
    pub fn len(&self) -> u64 {
        let (share, of) = self.shard;
        (self.seeds.end.saturating_sub(self.seeds.start) + of.saturating_sub(share + 1)) / of.max(1)
    }

    /// Whether there are no seeds.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn seed(&self, at: u64) -> u64 {
        let (share, of) = self.shard;
        self.seeds.start.saturating_add(at.saturating_mul(of).saturating_add(share))
    }
}

/// The number of seeds that reached a property, and of those that could have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Reached {
    /// The seeds that reached it.
    pub seeds: u64,
    /// The seeds whose parameters allow it.
    pub of: u64,
}

/// The result of a campaign.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The number of completed seeds.
    pub seeds: u64,
    /// Whether all seeds were completed.
    pub complete: bool,
    /// Counts of events, over all seeds.
    pub tally: Tally,
    /// The longest time that healing took, in virtual nanoseconds.
    pub healing_max_ns: u128,
    /// How many seeds reached each `sometimes` property and each required state, by name.
    pub reached: BTreeMap<&'static str, Reached>,
    /// The coverage of the protocol's phases and transitions.
    pub coverage: Coverage,
    /// The failures, by seed.
    pub failures: Vec<SeedFailure>,
    /// The first failures, with shortened traces.
    pub explained: Vec<ExplainedFailure>,
    /// The hash of all traces, in 128 bits.
    pub hash: TraceHash,
    /// Real time.
    pub elapsed: Duration,
}

impl Report {
    /// The `sometimes` properties that no seed reached, in runs of `events` events each: the campaign did not test any
    /// claim about them. Empty if there were too few seeds, or too short ones, to tell.
    #[must_use]
    pub fn unreached(&self, events: u64) -> Vec<&'static str> {
        let missing = self.reached.iter().filter(|(_, reached)| {
            events >= UNREACHED_EVENTS_MIN && reached.of >= UNREACHED_SEEDS_MIN && reached.seeds == 0
        });
        missing.map(|(name, _)| *name).collect()
    }

    /// The states of [`Simulated::must_reach`](super::Simulated::must_reach) that no seed of `campaign` reached, although
    /// at least 100 completed seeds list them. Empty if the seeds had fewer than 5,000 events each.
    #[must_use]
    pub fn missed(&self, simulation: &dyn Simulation, campaign: &Campaign) -> Vec<&'static str> {
        if campaign.options.events < REQUIRED_EVENTS_MIN {
            return Vec::new();
        }
        let required = self.required(simulation, campaign).into_iter();
        let missed = required.filter(|(_, reached)| reached.of >= REQUIRED_SEEDS_MIN && reached.seeds == 0);
        missed.map(|(name, _)| name).collect()
    }

    /// The entries of [`Self::reached`] for the states of `Simulated::must_reach`, without the `sometimes`
    /// properties.
    pub(crate) fn required(
        &self,
        simulation: &dyn Simulation,
        campaign: &Campaign,
    ) -> BTreeMap<&'static str, Reached> {
        let names = (0..self.seeds).flat_map(|at| simulation.must_reach(campaign.seed(at)));
        let mut required = BTreeMap::new();
        required.extend(names.filter_map(|name| Some((name, *self.reached.get(name)?))));
        required
    }

    fn add(&mut self, seed: SeedReport) {
        self.seeds += 1;
        self.healing_max_ns = self.healing_max_ns.max(seed.tally.healing_ns);
        self.tally += seed.tally;
        for (name, reached) in seed.reached {
            let entry = self.reached.entry(name).or_default();
            entry.of += 1;
            entry.seeds += u64::from(reached);
        }
        self.coverage.merge(&seed.coverage);
        self.failures.extend(seed.failure);
        self.hash = [self.hash, seed.hash].into_iter().sum();
    }

    fn merge(&mut self, other: Self) {
        self.seeds += other.seeds;
        self.healing_max_ns = self.healing_max_ns.max(other.healing_max_ns);
        self.tally += other.tally;
        for (name, reached) in other.reached {
            let entry = self.reached.entry(name).or_default();
            entry.of += reached.of;
            entry.seeds += reached.seeds;
        }
        self.coverage.merge(&other.coverage);
        self.failures.extend(other.failures);
        self.hash = [self.hash, other.hash].into_iter().sum();
    }
}

/// Runs a campaign. `done` counts finished seeds. `stop` ends it early, and [`Report::complete`] is then false.
///
/// With [`Campaign::fail_fast`], the number of threads affects which seeds after the first failing one are run, but not
/// which seed is the first to fail.
///
/// If the campaign is complete and no seed fails, it prints a summary of its scope.
pub fn campaign(
    simulation: &dyn Simulation,
    campaign: &Campaign,
    done: &AtomicU64,
    stop: &AtomicBool,
) -> Report {
    let report = run_quietly(simulation, campaign, done, stop);
    if report.complete && report.failures.is_empty() {
        print_summary(simulation, campaign);
    }
    report
}

/// As [`campaign()`], without the summary.
pub(crate) fn run_quietly(
    simulation: &dyn Simulation,
    campaign: &Campaign,
    done: &AtomicU64,
    stop: &AtomicBool,
) -> Report {
    let began = Instant::now();
    let next = AtomicU64::new(0);
    let first_failure = AtomicU64::new(u64::MAX);
    let work = || {
        let mut report = Report::default();
        loop {
            let at = next.fetch_add(1, Ordering::Relaxed);
            let past = campaign.fail_fast && at > first_failure.load(Ordering::Relaxed);
            if at >= campaign.len() || past || stop.load(Ordering::Relaxed) {
                return report;
            }
            let Some(seed) = simulation.run(campaign.seed(at), &campaign.options, stop) else {
                return report;
            };
            if seed.failure.is_some() {
                first_failure.fetch_min(at, Ordering::Relaxed);
            }
            report.add(seed);
            done.fetch_add(1, Ordering::Relaxed);
        }
    };
    let mut report = Report::default();
    on_threads(campaign.threads, work).into_iter().for_each(|part| report.merge(part));
    report.failures.sort_unstable_by_key(|failure| failure.seed);
    if campaign.fail_fast {
        report.failures.truncate(1);
    }
    report.complete = report.seeds == campaign.len();
    report.explained = explain(simulation, campaign, &report.failures, stop);
    report.elapsed = began.elapsed();
    report
}

/// Prints the summary of a campaign that has passed.
fn print_summary(simulation: &dyn Simulation, campaign: &Campaign) {
    let mut checked = Vec::new();
    for name in (0..campaign.len()).flat_map(|at| simulation.safety_properties(campaign.seed(at))) {
        if !checked.contains(&name) {
            checked.push(name);
        }
    }
    // A `Simulation` that names no property may have no spec, and we don't know what it checks.
    let has_spec = !checked.is_empty();
    checked.extend(has_spec.then_some("the protocol settles after the faults end"));
    let mut summary =
        ScopeSummary::of_invariants(&checked, &[("events", Some(campaign.options.events))].into());
    if has_spec {
        summary.note(SKIPPED_BY_SIMULATION.to_owned());
    }
    summary.print(&format!("the simulation holds for {} seeds", count(campaign.len())));
}

/// Explains the first failing seeds, in order, with shortened traces.
fn explain(
    simulation: &dyn Simulation,
    campaign: &Campaign,
    failures: &[SeedFailure],
    stop: &AtomicBool,
) -> Vec<ExplainedFailure> {
    let failures = failures.get(..campaign.explained_max.min(failures.len())).unwrap_or(failures);
    let (next, explained) = (AtomicU64::new(0), Mutex::new(BTreeMap::new()));
    on_threads(campaign.threads.min(failures.len()), || {
        while !stop.load(Ordering::Relaxed) {
            let at = usize::try_from(next.fetch_add(1, Ordering::Relaxed)).unwrap_or(usize::MAX);
            let Some(failure) = failures.get(at) else { return };
            if let Some(one) = simulation.explain(failure.seed, &campaign.options) {
                explained.lock().unwrap_or_else(PoisonError::into_inner).insert(failure.seed, one);
            }
        }
    });
    explained.into_inner().unwrap_or_else(PoisonError::into_inner).into_values().collect()
}

/// Runs `work` on each of `threads` threads and returns their results.
fn on_threads<T: Send>(threads: usize, work: impl Fn() -> T + Sync) -> Vec<T> {
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(&work)).collect();
        // Re-raise a worker's panic. Its results are lost, so the report would be incomplete.
        workers
            .into_iter()
            .map(|worker| worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}
