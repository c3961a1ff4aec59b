//! Runs a test with many seeds, and sums up the runs.
#![allow(clippy::disallowed_methods, reason = "a campaign reads its environment, outside of any run")]

use core::fmt;
use core::ops::Range;
use core::panic::Location;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Sim;
use super::diagnosis::{self, Test};
use crate::driver::runtime::Stopwatch;
use crate::driver::runtime::monitor::block_on;
use crate::driver::runtime::simulated::{Record, Settings};

/// If a test asks for random faults, at least one in this many runs must actually inject one. Otherwise the
/// test fails, because it exercises too little.
const FAULTY_RUNS_RARITY: u64 = 4;
pub(super) const SEEDS: &str = "QUORATE_SEEDS";
pub(super) const FAULTS: &str = "QUORATE_FAULTS";
pub(super) const TIMELINE: &str = "QUORATE_TIMELINE";

/// Runs `test` once for each seed, with the defaults of [`Simulation`].
///
/// # Panics
/// A run fails. The message has its seed, its timeline, and the command that repeats it.
#[track_caller]
pub fn simulate(seeds: Range<u64>, test: impl AsyncFn(Sim) + Send + Sync + 'static) -> Summary {
    Simulation::new(seeds).run(test)
}

/// The settings of [`simulate`].
///
/// | environment variable | example | effect |
/// |---|---|---|
/// | `QUORATE_SEEDS` | `17`, `0..1000` | replaces the seeds of each test |
/// | `QUORATE_FAULTS` | `2,5`, `none`, `all` | injects only these of the random faults, and removes none after a failure |
/// | `QUORATE_TIMELINE` | `all` | prints the whole timeline of each run |
///
/// # Limits and defaults
///
/// | setting | default | change it with |
/// |---|---|---|
/// | period of faults | 30 s | `FaultMix::duration`, up to an hour |
/// | one random fault | 10 ms to 20 s; up to three at once | `FaultMix::longest_fault` |
/// | drift of a clock; step of a wall clock | 1 %; 10 s | `FaultMix::max_drift_ppm`, `max_clock_step` |
/// | a run counts as hung | after both a million turns, and 15 virtual minutes more than its longest period of faults | `Simulation::time_limit` |
/// | a task counts as blocked | after 30 real seconds | `Simulation::real_time_limit` |
/// | seeds that run twice | the first | `Simulation::repeat_first` |
/// | search for fewer faults | 20 real seconds | `QUORATE_FAULTS=all` skips it |
#[derive(Clone, Debug)]
#[must_use = "it does nothing until it is run"]
pub struct Simulation {
    seeds: Range<u64>,
    settings: Settings,
    repeated_seeds: u64,
    required: Vec<&'static str>,
}

impl Simulation {
    /// The defaults, for these seeds.
    pub const fn new(seeds: Range<u64>) -> Self {
        let patience = Duration::from_secs(30);
        let settings = Settings { seed: 0, faults: None, draws_limits: true, time_limit: None, patience };
        Self { seeds, settings, repeated_seeds: 1, required: Vec::new() }
    }

    /// No seed [varies](Sim::vary) a limit or a timeout. Use it for a test that asserts exact times or counts.
    pub const fn default_limits(mut self) -> Self {
        self.settings.draws_limits = false;
        self
    }

    /// A run fails if it has not ended after this virtual time.
    ///
    /// By default a run fails once it has taken both 15 minutes and a million turns of tasks. Its longest period of faults is added to
    /// that time. So an idle node may sleep for days, but a cluster that sends heartbeats meanwhile needs this setting.
    pub const fn time_limit(mut self, limit: Duration) -> Self {
        self.settings.time_limit = Some(limit);
        self
    }

    /// A run fails if one task computes or blocks for this real time without a simulated wait: 30 s by default.
    pub const fn real_time_limit(mut self, limit: Duration) -> Self {
        self.settings.patience = limit;
        self
    }

    /// Runs the first `count` seeds twice, and fails if the runs differ: 1 by default.
    ///
    /// The schedules and notes of both runs, and all bytes that were sent and written, must be equal. Otherwise the report names the
    /// task and the time up to which the runs are equal, and how each continues.
    pub const fn repeat_first(mut self, count: u64) -> Self {
        self.repeated_seeds = count;
        self
    }

    /// Fails unless some run has [counted](Sim::count) each of these names. So a test cannot pass without reaching what it is meant to
    /// test. It has no effect while `QUORATE_SEEDS` selects fewer seeds than the test has.
    pub fn must_reach(mut self, names: impl IntoIterator<Item = &'static str>) -> Self {
        self.required.extend(names);
        self
    }

    /// Runs `test` once for each seed, and prints the summary.
    ///
    /// # Panics
    /// A run fails, there is no seed, an environment variable is invalid, or the runs have not reached what they must.
    #[track_caller]
    pub fn run(self, test: impl AsyncFn(Sim) + Send + Sync + 'static) -> Summary {
        match self.campaign(&Test(Arc::new(move || block_on(Box::pin(test(Sim(()))))))) {
            Ok(summary) => summary,
            Err(report) => panic!("{report}"),
        }
    }

    fn campaign(mut self, test: &Test) -> Result<Summary, String> {
        if Sim::current().is_some() {
            return Err("a simulation cannot run inside of another one".to_owned());
        }
        let seeds = variable(SEEDS, "17 or 0..1000", parse_seeds)?.unwrap_or_else(|| self.seeds.clone());
        if seeds.is_empty() {
            return Err(format!(
                "the seeds are {seeds:?}, so nothing would run: give a range such as 0..100"
            ));
        }
        let selected = variable(FAULTS, "2,5 or none or all", parse_faults)?;
        let may_shrink = selected.is_none();
        self.settings.faults = selected.flatten();
        let prints_timeline = variable(TIMELINE, "all", |text| (text == "all").then_some(()))?.is_some();

        let mut summary = Summary::default();
        for seed in seeds {
            let settings = Settings { seed, ..self.settings.clone() };
            let stopwatch = Stopwatch::start();
            let record = test.run(&settings);
            summary.add(&record, stopwatch.elapsed());
            if prints_timeline {
                record.timeline.iter().for_each(|entry| println!("{entry}"));
            }
            if record.failure.is_some() {
                return Err(diagnosis::explain(test, settings, record, may_shrink));
            }
            if summary.runs <= self.repeated_seeds {
                diagnosis::compare(seed, &record, &test.run(&settings))?;
            }
        }
        println!("{summary}");
        if summary.runs >= self.seeds.end.saturating_sub(self.seeds.start) && self.settings.faults.is_none() {
            self.check_coverage(&summary)?;
        }
        Ok(summary)
    }

    fn check_coverage(&self, summary: &Summary) -> Result<(), String> {
        let Summary { runs, calm_runs, .. } = *summary;
        if (runs - calm_runs) * FAULTY_RUNS_RARITY < runs {
            return Err(format!(
                "`with_faults` has injected no fault in {calm_runs} of {runs} runs: start a node, and give `with_faults` work that \
                 repeats while `faults_continue`"
            ));
        }
        if let Some((place, _)) = summary.vain_questions.iter().find(|(_, count)| **count == runs) {
            return Err(format!(
                "`faults_continue` at {place} was false at each call, so a loop on it has never run: begin that loop inside of \
                 `with_faults`"
            ));
        }
        let missed: Vec<_> = self.required.iter().filter(|name| summary.count(name) == 0).collect();
        if missed.is_empty() {
            Ok(())
        } else {
            Err(format!("no run has reached {missed:?}: add seeds, work or faults"))
        }
    }
}

/// Reads an environment variable. An empty one counts as unset.
fn variable<T>(name: &str, examples: &str, parse: fn(&str) -> Option<T>) -> Result<Option<T>, String> {
    let text = std::env::var_os(name).unwrap_or_default();
    match text.to_string_lossy().trim() {
        "" => Ok(None),
        text => parse(text).map(Some).ok_or_else(|| format!("{name} is {text:?}: write it as {examples}")),
    }
}

fn parse_seeds(text: &str) -> Option<Range<u64>> {
    let number = |text: &str| text.trim().parse::<u64>().ok();
    if let Some((first, last)) = text.split_once("..=") {
        return Some(number(first)?..number(last)?.checked_add(1)?);
    }
    match text.split_once("..") {
        Some((first, end)) => Some(number(first)?..number(end)?),
        None => Some(number(text)?..number(text)?.checked_add(1)?),
    }
}

/// Parses `QUORATE_FAULTS`. Returns `None` if `text` is invalid, `Some(None)` for "all", and otherwise the
/// numbers of the faults to inject.
fn parse_faults(text: &str) -> Option<Option<BTreeSet<usize>>> {
    match text {
        "all" => Some(None),
        "none" => Some(Some(BTreeSet::new())),
        _ => text.split(',').map(|number| number.trim().parse().ok()).collect::<Option<_>>().map(Some),
    }
}

/// The sum of the runs of a test. Repetitions of a seed are not included.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Summary {
    /// The number of seeds.
    pub runs: u64,
    /// The number of random faults.
    pub faults: usize,
    /// The time in the simulation.
    pub virtual_time: Duration,
    /// The time by the real clock.
    pub real_time: Duration,
    /// A hash of the schedules, and of all bytes that were sent and written. One build gives the same for the same seeds.
    pub digest: u64,
    /// The number of runs that asked for random faults, but in which none was injected.
    calm_runs: u64,
    /// For each call site of `faults_continue`, the number of runs in which it never returned true.
    vain_questions: BTreeMap<&'static Location<'static>, u64>,
    counters: BTreeMap<&'static str, u64>,
}

impl Summary {
    /// How often the runs have [counted](Sim::count) `name`.
    #[must_use]
    pub fn count(&self, name: &str) -> u64 {
        self.counters.get(name).copied().unwrap_or(0)
    }

    fn add(&mut self, record: &Record, real_time: Duration) {
        self.runs += 1;
        self.calm_runs += u64::from(record.planned.is_some() && record.injected.is_empty());
        self.faults += record.injected.len();
        self.virtual_time += record.ended.unwrap_or_default();
        self.real_time += real_time;
        self.digest = self.digest.rotate_left(1) ^ record.digest;
        for (place, was_true) in &record.questions {
            *self.vain_questions.entry(place).or_default() += u64::from(!was_true);
        }
        for (name, count) in &record.counters {
            *self.counters.entry(name).or_default() += count;
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { runs, faults, virtual_time, real_time, .. } = self;
        let speed = virtual_time.div_duration_f64(*real_time);
        write!(
            f,
            "{runs} seeds, {faults} faults, {virtual_time:.0?} in {real_time:.2?}: {speed:.0} times real time"
        )?;
        self.counters.iter().try_for_each(|(name, count)| write!(f, "\n{count:>9}  {name}"))
    }
}
