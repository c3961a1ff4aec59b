//! Explains a run that has failed: repeats it, removes the faults that the failure does not need, and prints its timeline.
#![allow(clippy::disallowed_methods, reason = "the command names the test, outside of any run")]

use core::time::Duration;
use std::sync::Arc;

use super::HostId;
use super::campaign::{FAULTS, SEEDS, TIMELINE};
use crate::driver::runtime::Stopwatch;
use crate::driver::runtime::simulated::{Entry, Record, Settings, Topic, TurnMark, World};

/// The real-time budget for shrinking a failed run to fewer faults. No new attempt starts after it.
const SHRINKING_TIME: Duration = Duration::from_secs(20);
/// A failure report shows only an excerpt of the timeline: the latest faults with a little activity before
/// each, the latest notes, and the final activity. These constants limit the lines of each kind.
const FAULT_LINES: usize = 60;
/// Starts and stops of nodes have their own limit, so that a crash loop cannot push the injected faults out
/// of the report.
const RESTART_LINES: usize = 30;
const LINES_BEFORE_FAULT: usize = 2;
const NOTE_LINES: usize = 20;
const LAST_LINES: usize = 15;

pub(super) struct Test(pub(super) Arc<dyn Fn() + Send + Sync>);

impl Test {
    pub(super) fn run(&self, settings: &Settings) -> Record {
        let test = Arc::clone(&self.0);
        World::run(settings.clone(), Box::new(move || test()))
    }
}

/// Fails if two runs of `seed` differ.
pub(super) fn compare(seed: u64, first: &Record, second: &Record) -> Result<(), String> {
    if first.digest == second.digest && kind(first) == kind(second) {
        return Ok(());
    }
    let turns = first.turns.iter().zip(&second.turns);
    let equal_turns = turns.take_while(|(one, other)| one.digest == other.digest).count();
    let lines = first.timeline.iter().zip(&second.timeline);
    let equal_lines = lines.take_while(|(one, other)| one.digest == other.digest).count();
    let last_equal =
        first.turns[..equal_turns].last().map_or_else(|| "they start".to_owned(), TurnMark::to_string);
    Err(format!(
        "two runs of seed {seed} diverge. Some code depends on more than the seed: on the order of a `HashMap`, a real clock, a random \
         number, a thread, the order in which a channel wakes its receivers, or state that outlives a run.\n\
         They are still equal when {last_equal}.\nIn the first run, {}\nIn the second run, {}",
        continuation(first, equal_turns, equal_lines),
        continuation(second, equal_turns, equal_lines)
    ))
}

/// Describes what a run did next, after the scheduler turns and timeline lines that it has in common with the
/// other run.
fn continuation(record: &Record, equal_turns: usize, equal_lines: usize) -> String {
    let mut text = match (record.turns.get(equal_turns), record.ended) {
        (Some(turn), _) => format!("{turn}."),
        (None, Some(end)) => format!("the test ends at {:.6} s.", end.as_secs_f64()),
        (None, None) => "a task is stuck.".to_owned(),
    };
    if let Some(line) = record.timeline.get(equal_lines) {
        text += &format!(" Its timeline continues with\n{line}");
    }
    if let Some(cause) = &record.failure {
        text += &format!("\n(that run fails: {})", cause.text);
    }
    text
}

fn kind(record: &Record) -> Option<&str> {
    record.failure.as_ref().map(|cause| cause.kind.as_str())
}

/// The message for a run that has failed.
pub(super) fn explain(test: &Test, mut settings: Settings, mut record: Record, may_shrink: bool) -> String {
    let mut lines = Vec::new();
    // Do not rerun a test that got stuck. Its thread may still hold locks, and each rerun would leak another
    // thread.
    if may_shrink && !record.is_stuck {
        let injected = record.injected.len();
        match compare(settings.seed, &record, &test.run(&settings)) {
            Err(divergence) => {
                lines.push(format!("The command below may not repeat this failure: {divergence}"));
            }
            Ok(()) if injected > 0 => {
                let is_complete = shrink(test, &mut settings, &mut record);
                let remark = if is_complete { "" } else { " (the search for fewer is incomplete)" };
                lines.push(format!(
                    "It fails with {} of its {injected} faults{remark}.",
                    record.injected.len()
                ));
            }
            Ok(()) => {}
        }
    }
    if !record.choices.is_empty() {
        let choices: Vec<_> =
            record.choices.iter().map(|(name, value)| format!("{name} = {value}")).collect();
        lines.push(format!("Drawn settings: {}", choices.join(", ")));
    }
    lines.extend(excerpt(&record.timeline));
    let cause = record.failure.map(|cause| cause.text).unwrap_or_default();
    format!(
        "seed {} fails: {cause}\n\n{}\n\nRepeat it with the command below. Add {TIMELINE}=all for the whole timeline.\n    {}",
        settings.seed,
        lines.join("\n"),
        command(&settings)
    )
}

/// Minimises the faults of a failed run by delta debugging: tries leaving out ever smaller ranges of faults,
/// and keeps each removal after which the test still fails for the same reason. Returns false if time ran
/// out.
fn shrink(test: &Test, settings: &mut Settings, record: &mut Record) -> bool {
    let stopwatch = Stopwatch::start();
    let mut length = record.injected.len();
    while length > 0 {
        let before = record.injected.len();
        // Work backwards from the last fault. Removing a late fault does not change the run before it, so the
        // failure is more likely to be preserved.
        let mut end = before;
        while end > 0 {
            if stopwatch.elapsed() >= SHRINKING_TIME {
                return false;
            }
            let start = end.saturating_sub(length);
            let mut faults = record.injected.clone();
            faults.drain(start..end);
            let fewer = Settings { faults: Some(faults.into_iter().collect()), ..settings.clone() };
            let attempt = test.run(&fewer);
            if kind(&attempt) == kind(record) {
                *settings = fewer;
                *record = attempt;
            }
            end = start.min(record.injected.len());
        }
        // When we are down to single faults, repeat the pass until it removes nothing, because removing one
        // fault can make another unnecessary.
        if length > 1 || record.injected.len() == before {
            length /= 2;
        }
    }
    true
}

fn excerpt(timeline: &[Entry]) -> Vec<String> {
    let mut lines = Vec::new();
    let mut faults_left = FAULT_LINES;
    let mut restarts_left = RESTART_LINES;
    let mut notes_left = NOTE_LINES;
    let mut activity_left = LAST_LINES;
    let gap = format!("{:>12}", "...");
    for entry in timeline.iter().rev() {
        let left = if entry.host == HostId::TEST { &mut faults_left } else { &mut restarts_left };
        if entry.topic == Topic::Fault && *left > 0 {
            *left -= 1;
            activity_left = activity_left.max(LINES_BEFORE_FAULT);
            lines.push(entry.to_string());
        } else if entry.topic == Topic::Note && notes_left > 0 {
            notes_left -= 1;
            lines.push(entry.to_string());
        } else if activity_left > 0 {
            activity_left -= 1;
            lines.push(entry.to_string());
        } else if lines.last() != Some(&gap) {
            lines.push(gap.clone());
        }
    }
    lines.push("Timeline:".to_owned());
    lines.reverse();
    lines
}

fn command(settings: &Settings) -> String {
    let faults = match &settings.faults {
        None => "all".to_owned(),
        Some(faults) if faults.is_empty() => "none".to_owned(),
        Some(faults) => faults.iter().map(usize::to_string).collect::<Vec<_>>().join(","),
    };
    let mut command = format!("{SEEDS}={} {FAULTS}={faults} cargo test", settings.seed);
    if let Ok(package) = std::env::var("CARGO_PKG_NAME") {
        command += &format!(" -p {package}");
    }
    // The test harness names each thread after its test, which gives us the name to filter on. Add
    // `--include-ignored`, because long simulations are often marked `#[ignore]`.
    if let Some(test) = std::thread::current().name().filter(|name| *name != "main") {
        command += &format!(" -- --include-ignored --exact {test}");
    }
    command
}
