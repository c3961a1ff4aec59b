//! The `simulate` command: simulates seeds and reports the results.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::check::Protocol;
use crate::coverage::Coverage;
use crate::simulate::{
    Campaign, ExplainedFailure, Options, Reached, Report, SeedFailure, Simulation, Tally, TraceHash,
    run_quietly,
};

use super::progress::ProgressLine;
use super::table::{Column, Row, count, count_noun, rate, seconds, short_count, table, wrapped};
use super::{HOLDS, Registry, Screen, SimulateArgs, UNDECIDED, VIOLATED, coverage, interrupt, json, select};

/// How often we redraw the progress line.
const POLL: Duration = Duration::from_millis(100);
/// The most failing seeds that are listed without traces.
const SEEDS_NAMED_MAX: usize = 20;
/// `--verbose` lists the pairs of features that were never active together, and this many of the rarest other
/// pairs.
const RAREST_PAIRS: usize = 5;

/// Parses `A..B`, the seeds from `A` up to but not including `B`, or one seed.
pub(super) fn seeds(text: &str) -> Result<Range<u64>, String> {
    let number =
        |text: &str| text.trim().parse::<u64>().map_err(|error| format!("`{text}` is not a number: {error}"));
    let seeds = match text.split_once("..") {
        Some((first, end)) => number(first)?..number(end)?,
        None => {
            let one = number(text)?;
            one..one.checked_add(1).ok_or("this seed is too large")?
        }
    };
    if seeds.is_empty() {
        Err("the range is empty: expected A..B with A below B".to_owned())
    } else {
        Ok(seeds)
    }
}

/// Parses `K/N`: shard `K` of `N`, counted from 1.
pub(super) fn shard(text: &str) -> Result<(u64, u64), String> {
    let (share, of) = text.split_once('/').ok_or("expected K/N, as in 1/4")?;
    let number =
        |text: &str| text.trim().parse::<u64>().map_err(|error| format!("`{text}` is not a number: {error}"));
    match (number(share)?, number(of)?) {
        (share, of) if (1..=of).contains(&share) => Ok((share - 1, of)),
        _ => Err("expected K/N with K from 1 to N".to_owned()),
    }
}

/// The named protocols, which must have a simulation; if none is named, all that have one.
fn select_simulations<'a>(
    registry: &'a Registry,
    names: &[String],
) -> Result<Vec<(&'a Protocol, &'a dyn Simulation)>, String> {
    let protocols = select::protocols(registry, names)?;
    let with =
        |protocol: &&'a Protocol| protocol.simulation.as_deref().map(|simulation| (*protocol, simulation));
    let can: Vec<_> = protocols.iter().filter_map(with).collect();
    match protocols.iter().find(|protocol| protocol.simulation.is_none()) {
        Some(cannot) if !names.is_empty() => {
            Err(format!("`{}` has no simulation: set `Protocol::simulation`, or select others", cannot.name))
        }
        _ if can.is_empty() => Err("no protocol that can be simulated is registered".to_owned()),
        _ => Ok(can),
    }
}

/// Runs `simulate`. Returns the exit status, or the reason why it could not run.
pub(super) fn simulate(
    registry: &Registry,
    args: &SimulateArgs,
    screen: &mut Screen<'_>,
) -> Result<u8, String> {
    let protocols = select_simulations(registry, &args.protocols)?;
    json::reserve_stdout(args.json.as_deref(), screen);
    let stop = interrupt::stop_flag();
    let mut ran: Vec<ProtocolRun> = Vec::new();
    let is_one = protocols.len() == 1;
    for (protocol, simulation) in protocols {
        let plan = plan(args);
        if !is_one {
            screen.print_progress(format_args!("simulating {}", protocol.name));
        }
        let report = run_with_progress(protocol.name, simulation, &plan, stop, screen);
        let command = |seed: u64| {
            let canary = if args.canary { " --canary" } else { "" };
            format!(
                "{} simulate {} --seeds {seed}..{} --events {}{canary}",
                registry.command,
                protocol.name,
                u128::from(seed) + 1,
                args.events
            )
        };
        for explained in &report.explained {
            let SeedFailure { seed, property, .. } = &explained.failure;
            screen.print("");
            screen.print_failure(&format!("VIOLATED: {property}, in {} from seed {seed}", protocol.name));
            screen.print(violation_text(explained, &command(*seed), screen.width));
            if let Some(folder) = args.trace.as_ref().filter(|_| has_trace(explained)) {
                screen.print(format_args!("  trace: {}", write_trace(folder, protocol.name, explained)?));
            }
        }
        if let Some(more) = unexplained_violations(&report, command) {
            screen.print(more);
        }
        ran.push(ProtocolRun::new(protocol.name, simulation, &plan, report));
    }
    if args.verbose {
        screen.print(format_args!("\n{}\n", details(&ran, screen.width)));
    } else {
        screen.print(format_args!("\n{}\nDetails: simulate --verbose", overview(&ran, screen.width)));
    }
    screen.print(crate::scope_summary::SKIPPED_BY_SIMULATION);
    let hash: TraceHash = ran.iter().map(|ran| ran.report.hash).sum();
    if let Some(file) = &args.json {
        let planted = (registry.mutants.reached)();
        json::write(&Document::new(args, &ran, hash, planted), file, screen)?;
    }
    screen.print(format_args!("trace hash: {hash}"));
    Ok(status(&ran))
}

/// The simulation of one protocol.
struct ProtocolRun {
    protocol: &'static str,
    /// The number of seeds to run.
    seeds_planned: u64,
    report: Report,
    /// How many seeds reached each state of `Simulated::must_reach`.
    required: BTreeMap<&'static str, Reached>,
    /// The `sometimes` properties and `must_reach` states that no seed reached, although the campaign was
    /// large enough to expect it.
    unreached: Vec<&'static str>,
}

impl ProtocolRun {
    fn new(protocol: &'static str, simulation: &dyn Simulation, plan: &Campaign, report: Report) -> Self {
        let required = report.required(simulation, plan);
        let mut unreached = report.unreached(plan.options.events);
        unreached.extend(report.missed(simulation, plan));
        unreached.sort_unstable();
        unreached.dedup();
        Self { protocol, seeds_planned: plan.len(), report, required, unreached }
    }
}

fn plan(args: &SimulateArgs) -> Campaign {
    let default = Campaign::default();
    Campaign {
        seeds: args.seeds.clone(),
        shard: args.shard,
        options: Options { events: args.events, canary: args.canary },
        threads: args.threads.map_or(default.threads, usize::from),
        fail_fast: args.fail_fast,
        explained_max: if args.no_traces { 0 } else { default.explained_max },
    }
}

fn status(ran: &[ProtocolRun]) -> u8 {
    match ran {
        _ if ran.iter().any(|ran| !ran.report.failures.is_empty()) => VIOLATED,
        _ if ran.iter().any(|ran| !ran.report.complete || !ran.unreached.is_empty()) => UNDECIDED,
        _ => HOLDS,
    }
}

/// Runs a campaign on its own threads, and shows its progress from this one.
fn run_with_progress(
    name: &str,
    simulation: &dyn Simulation,
    plan: &Campaign,
    stop: &AtomicBool,
    screen: &mut Screen<'_>,
) -> Report {
    let mut line = ProgressLine::new(format!("simulate {name}"), screen.live);
    let (done, started) = (AtomicU64::new(0), Instant::now());
    std::thread::scope(|scope| {
        let work = scope.spawn(|| run_quietly(simulation, plan, &done, stop));
        while !work.is_finished() {
            std::thread::sleep(POLL);
            let text = progress(done.load(Ordering::Relaxed), plan.len(), started.elapsed());
            line.set_text(&text);
            line.log(screen, || text);
        }
        work.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// The progress in words, with the estimated time left.
fn progress(done: u64, of: u64, spent: Duration) -> String {
    let left = match (u32::try_from(of - done.min(of)), u32::try_from(done)) {
        _ if done >= of => ", shortening traces".to_owned(),
        (Ok(left), Ok(done)) if done > 0 => {
            format!(", {} left", seconds((spent * left / done).as_secs_f64()))
        }
        _ => String::new(),
    };
    format!("{} of {} seeds, {}{left}", short_count(done), short_count(of), seconds(spent.as_secs_f64()))
}

/// Whether a failure comes with a trace. A custom `Simulation` that is not built on a `World` has no actions
/// to show.
fn has_trace(explained: &ExplainedFailure) -> bool {
    explained.file.is_some() || !explained.steps.is_empty()
}

/// A violation as text: when it happened, the command that reproduces it, and a short trace.
fn violation_text(explained: &ExplainedFailure, command: &str, width: u16) -> String {
    let ExplainedFailure { failure, steps, events, state, .. } = explained;
    let when = if failure.healing { "after the faults had ended" } else { "under faults" };
    if !has_trace(explained) {
        return format!("  to reproduce it: {command}\n  {}", state.replace('\n', "\n  "));
    }
    let mut text = format!(
        "  {when}, at event {}\n  to reproduce it: {command}\n  a short trace, {}, {}:",
        count(failure.event),
        count_noun(steps.len(), "step"),
        count_noun(*events, "event"),
    );
    let digits = steps.len().to_string().len();
    for (number, step) in (1..).zip(steps) {
        let (indent, width) = (4 + digits + 2, usize::from(width));
        let _ =
            write!(text, "\n    {number:>digits$}. {}", wrapped(step, width.saturating_sub(indent), indent));
    }
    let then = if failure.healing { "the state after healing" } else { "the state after the last step" };
    let _ = write!(text, "\n  {then}:");
    state.lines().for_each(|line| _ = write!(text, "\n    {line}"));
    text
}

/// Lists the failing seeds for which no trace was printed, each with the command that reproduces it. `None`
/// if there are none.
fn unexplained_violations(report: &Report, command: impl Fn(u64) -> String) -> Option<String> {
    let explained =
        |failure: &&SeedFailure| report.explained.iter().any(|one| one.failure.seed == failure.seed);
    let others: Vec<&SeedFailure> = report.failures.iter().filter(|failure| !explained(failure)).collect();
    let more = if report.explained.is_empty() { "" } else { " more" };
    let mut text = format!("\n{}{more} failed:", count_noun(others.len(), "seed"));
    for failure in others.iter().take(SEEDS_NAMED_MAX) {
        let _ = write!(text, "\n  {} ({})", command(failure.seed), failure.property);
    }
    if others.len() > SEEDS_NAMED_MAX {
        let _ = write!(text, "\n  and {} more", count((others.len() - SEEDS_NAMED_MAX) as u64));
    }
    (!others.is_empty()).then_some(text)
}

/// Writes a trace into `folder`, and returns its path.
fn write_trace(folder: &Path, protocol: &str, explained: &ExplainedFailure) -> Result<String, String> {
    let Some(text) = &explained.file else {
        return Err(format!("a message of {protocol} cannot be written as JSON, so no trace is saved"));
    };
    let file = folder.join(format!("{protocol}-seed-{}.jsonl", explained.failure.seed));
    json::write_file(&file, text.as_bytes())
        .map_err(|error| format!("the trace to {} failed: {error}", file.display()))?;
    Ok(file.display().to_string())
}

/// The default table: a row for each protocol, followed by warnings.
fn overview(ran: &[ProtocolRun], width: u16) -> String {
    let columns = [
        Column::Text("protocol"),
        Column::Number("seeds"),
        Column::Number("events"),
        Column::Number("time"),
        Column::Number("violations"),
        Column::Text("verdict"),
    ];
    let row = |ran: &ProtocolRun| {
        let report = &ran.report;
        let verdict = match report {
            _ if !report.failures.is_empty() => "VIOLATED",
            _ if !report.complete => "incomplete",
            _ if !ran.unreached.is_empty() => "NEVER REACHED",
            _ => "no violation",
        };
        let cells = vec![
            ran.protocol.to_owned(),
            count(report.seeds),
            count(report.tally.events),
            seconds(report.elapsed.as_secs_f64()),
            count(report.failures.len() as u64),
            verdict.to_owned(),
        ];
        let required = ran.required.iter().map(|(name, reached)| {
            format!("must reach \"{name}\": {} of {} seeds did", count(reached.seeds), count(reached.of))
        });
        Row { cells, notes: pair_summary(report).into_iter().chain(required).chain(warnings(ran)).collect() }
    };
    table(width, &columns, &ran.iter().map(row).collect::<Vec<_>>())
}

/// A line that says how many pairs of features were ever active at the same moment. `None` if the protocol
/// declares no features.
fn pair_summary(report: &Report) -> Option<String> {
    let pairs = &report.coverage.feature_pairs;
    let met = pairs.values().filter(|seeds| **seeds > 0).count();
    (!pairs.is_empty()).then(|| format!("{met} of {} pairs of features met", pairs.len()))
}

/// All pairs of features, sorted by the number of seeds in which both were active at the same moment, rarest
/// first.
fn feature_pairs(report: &Report) -> Vec<FeaturePair> {
    let pairs = report.coverage.feature_pairs.iter();
    let mut pairs: Vec<_> = pairs.map(|(&features, &seeds)| FeaturePair { features, seeds }).collect();
    pairs.sort_by_key(|pair| pair.seeds);
    pairs
}

/// Caveats for a protocol's row: states that were never reached, and seeds that were not run.
fn warnings(ran: &ProtocolRun) -> Vec<String> {
    let mut warnings = Vec::new();
    if !ran.unreached.is_empty() {
        warnings.push(format!("NEVER REACHED, so nothing was tested about it: {}", ran.unreached.join("; ")));
    }
    if !ran.report.complete {
        warnings.push(format!(
            "INCOMPLETE: {} of {} seeds were run",
            count(ran.report.seeds),
            count(ran.seeds_planned)
        ));
    }
    warnings
}

/// The table that `--verbose` prints, with faults, coverage, and how many seeds reached each `sometimes` property.
fn details(ran: &[ProtocolRun], width: u16) -> String {
    let columns = [
        Column::Text("protocol"),
        Column::Number("seeds"),
        Column::Number("events"),
        Column::Number("events/s"),
        Column::Number("simulated"),
        Column::Number("per second"),
        Column::Number("crashes"),
        Column::Number("lost"),
        Column::Number("partitions"),
        Column::Number("answered"),
        Column::Number("violations"),
    ];
    let rows: Vec<Row> = ran.iter().map(row).collect();
    table(width, &columns, &rows)
}

#[allow(clippy::cast_precision_loss, reason = "rates and times for people")]
fn row(ran: &ProtocolRun) -> Row {
    let (report, tally) = (&ran.report, &ran.report.tally);
    let (spent, simulated) = (report.elapsed.as_secs_f64().max(0.001), tally.simulated_ns as f64 / 1e9);
    let cells = vec![
        ran.protocol.to_owned(),
        count(report.seeds),
        count(tally.events),
        rate(tally.events as f64 / spent),
        seconds(simulated),
        seconds(simulated / spent),
        count(tally.crashes),
        count(tally.lost),
        count(tally.partitions),
        format!("{} of {}", count(tally.answered), count(tally.requests)),
        count(report.failures.len() as u64),
    ];
    let mut notes = Vec::new();
    if tally.target_changes > 0 {
        let each = tally.target_changes as f64 / report.seeds.max(1) as f64;
        notes.push(format!(
            "{} leader changes ({each:.1} per seed), {} targeted faults",
            count(tally.target_changes),
            count(tally.targeted_faults)
        ));
    }
    notes.push(format!(
        "{} durable records, {} crashes with lost writes, {} pauses, {} duplicates, {} clocks set; healed within {}",
        count(tally.flushed),
        count(tally.lossy_crashes),
        count(tally.pauses),
        count(tally.duplicated),
        count(tally.clock_steps),
        seconds(report.healing_max_ns as f64 / 1e9),
    ));
    if tally.wrong_starts > 0 {
        let (wrong, refused) = (count(tally.wrong_starts), count(tally.refused_starts));
        notes.push(format!("{wrong} wrong starts, {refused} refused"));
    }
    if tally.slow_disks > 0 {
        notes.push(format!("disks stayed slow in {} seeds", count(tally.slow_disks)));
    }
    if tally.slow_links > 0 {
        notes.push(format!("links stayed slow in {} seeds", count(tally.slow_links)));
    }
    if tally.narrow_links > 0 {
        notes.push(format!("links had a bandwidth in {} seeds", count(tally.narrow_links)));
    }
    if tally.lost_nodes > 0 {
        notes.push(format!("nodes were lost for good in {} seeds", count(tally.lost_nodes)));
    }
    let seen = |(name, reached): (&&str, &Reached)| format!("{name}: {} of {}", reached.seeds, reached.of);
    let reached: Vec<String> = report.reached.iter().map(seen).collect();
    notes.push(format!("seeds that reached: {}", reached.join("; ")));
    if report.coverage.has_vocabulary() {
        notes.push(format!("coverage: {}", coverage::coverage_summary(&report.coverage)));
        notes.extend(coverage::unmet(&report.coverage));
    }
    if let Some(summary) = pair_summary(report) {
        let pairs = feature_pairs(report);
        let named = pairs.partition_point(|pair| pair.seeds == 0) + RAREST_PAIRS;
        let text = |FeaturePair { features: (one, other), seeds }| format!("{one} + {other}: {seeds}");
        let rarest: Vec<_> = pairs.into_iter().take(named).map(text).collect();
        notes.push(format!("{summary}; seeds of the rarest: {}", rarest.join("; ")));
    }
    notes.extend(warnings(ran));
    Row { cells, notes }
}

/// The document written by `simulate --json`.
#[derive(Serialize)]
struct Document<'a> {
    seeds: (u64, u64),
    /// The shard and the number of shards, counted from 1.
    shard: (u64, u64),
    events: u64,
    simulations: Vec<Entry<'a>>,
    trace_hash: String,
    /// For mutation testing: whether the line that the mutant marks with `@reached;` was executed. Null
    /// outside of a mutant build.
    reached: Option<bool>,
}

#[derive(Serialize)]
struct Entry<'a> {
    protocol: &'a str,
    seeds: u64,
    complete: bool,
    seconds: f64,
    tally: &'a Tally,
    reached: &'a BTreeMap<&'static str, Reached>,
    #[serde(skip_serializing_if = "Coverage::has_no_vocabulary")]
    coverage: &'a Coverage,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    feature_pairs: Vec<FeaturePair>,
    unreached: &'a [&'static str],
    violations: &'a [SeedFailure],
    explained: &'a [ExplainedFailure],
    trace_hash: String,
}

/// Two features, and the number of seeds in which they were active at the same moment.
#[derive(Serialize)]
struct FeaturePair {
    features: (&'static str, &'static str),
    seeds: u64,
}

impl<'a> Document<'a> {
    fn new(args: &SimulateArgs, ran: &'a [ProtocolRun], hash: TraceHash, planted: Option<bool>) -> Self {
        let entry = |ran: &'a ProtocolRun| Entry {
            protocol: ran.protocol,
            seeds: ran.report.seeds,
            complete: ran.report.complete,
            seconds: ran.report.elapsed.as_secs_f64(),
            tally: &ran.report.tally,
            reached: &ran.report.reached,
            coverage: &ran.report.coverage,
            feature_pairs: feature_pairs(&ran.report),
            unreached: &ran.unreached,
            violations: &ran.report.failures,
            explained: &ran.report.explained,
            trace_hash: ran.report.hash.to_string(),
        };
        Self {
            seeds: (args.seeds.start, args.seeds.end),
            shard: (args.shard.0 + 1, args.shard.1),
            events: args.events,
            simulations: ran.iter().map(entry).collect(),
            trace_hash: hash.to_string(),
            reached: planted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_and_shards_are_read_or_refused_with_a_reason() {
        assert_eq!(seeds("3..9"), Ok(3..9));
        assert_eq!(seeds("17"), Ok(17..18));
        for bad in ["9..3", "4..4", "a..b", "1..", "-1..2", "18446744073709551615", ""] {
            assert!(seeds(bad).is_err(), "{bad}");
        }
        assert_eq!(shard("1/4"), Ok((0, 4)));
        assert_eq!(shard("4/4"), Ok((3, 4)));
        for bad in ["0/4", "5/4", "1", "x/2", "1/0"] {
            assert!(shard(bad).is_err(), "{bad}");
        }
    }
}
