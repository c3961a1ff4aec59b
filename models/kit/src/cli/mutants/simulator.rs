//! Runs the simulator on a mutant and reads its results.

use std::process::ExitStatus;
use std::time::Duration;

use serde::Deserialize;

use crate::check::Protocol;

use super::super::MutantsArgs;
use super::super::watch::NEVER_PANICS;
use super::finding::{Finding, Role};
use super::spec::Mutant;
use super::workspace_copy::{Binary, RunError, WorkspaceCopy};
use super::{GRACE, TIMEOUT_SECONDS, parse_results};

/// The part of the document of `simulate --json` that is read here.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Run {
    simulations: Vec<RunSimulation>,
    /// Whether the line that the mutant marks with `@reached;` was executed.
    #[serde(default)]
    reached: Option<bool>,
}

/// One protocol of a [`Run`].
#[derive(Clone, Debug, Deserialize)]
struct RunSimulation {
    seeds: u64,
    complete: bool,
    seconds: f64,
    violations: Vec<RunViolation>,
    explained: Vec<RunExplained>,
}

#[derive(Clone, Debug, Deserialize)]
struct RunViolation {
    seed: u64,
    property: String,
    event: u64,
}

#[derive(Clone, Debug, Deserialize)]
struct RunExplained {
    seed: u64,
    steps: Vec<String>,
}

/// Simulates `protocol` in the copy, up to the first failing seed.
pub(super) fn run(
    copy: &WorkspaceCopy,
    args: &MutantsArgs,
    binary: &Binary,
    protocol: &Protocol,
) -> Result<(ExitStatus, Run), RunError> {
    let mut call = vec!["simulate".to_owned(), protocol.name.to_owned(), "--fail-fast".to_owned()];
    call.push(format!("--seeds={}..{}", args.seeds.start, args.seeds.end));
    call.push(format!("--events={}", args.events));
    call.extend(args.no_traces.then(|| "--no-traces".to_owned()));
    // Unlike the search, the simulator need not be limited to one thread. It reports the same first failing
    // seed with any number.
    call.extend(args.limits.threads.map(|threads| format!("--threads={threads}")));
    let limit = Duration::from_secs(args.limits.timeout.unwrap_or(TIMEOUT_SECONDS)).saturating_add(GRACE);
    let (status, text) = copy.run(binary, &call, limit)?;
    Ok((status, parse_results(&text)?))
}

/// Runs the simulator on a mutant. `marked` says whether its edit contains `@reached;`, which records that
/// the line was executed.
pub(super) fn evaluate(
    copy: &WorkspaceCopy,
    args: &MutantsArgs,
    binary: &Binary,
    protocol: &Protocol,
    mutant: &Mutant,
    marked: bool,
) -> Finding {
    let finding = Finding::missed("simulator", mutant.spec.simulator_misses.as_ref(), false);
    match run(copy, args, binary, protocol) {
        Ok((_, run)) => interpret(finding, args, mutant, &run, marked),
        Err(lost) => interpret_failure(finding, mutant, marked, lost),
    }
}

/// Fills in `finding` from the results of `run`.
fn interpret(mut finding: Finding, args: &MutantsArgs, mutant: &Mutant, run: &Run, marked: bool) -> Finding {
    finding.reached = run.reached.filter(|_| marked);
    let [simulation] = &run.simulations[..] else {
        return finding.failed("it simulated no protocol, or several".to_owned());
    };
    finding.seconds = simulation.seconds;
    if let Some(failure) = simulation.violations.first() {
        let explained = simulation.explained.iter().find(|explained| explained.seed == failure.seed);
        finding.property = Some(failure.property.clone());
        finding.seed = Some(failure.seed);
        finding.seeds = Some(failure.seed.saturating_sub(args.seeds.start).saturating_add(1));
        finding.event = Some(failure.event);
        finding.steps = explained.map(|explained| explained.steps.len());
    } else if simulation.complete {
        finding.seeds = Some(simulation.seeds);
    } else {
        return finding.failed(format!("it was stopped after {} seeds", simulation.seeds));
    }
    finding.set_verdict(&Role::Simulator.expected(&mutant.spec));
    finding
}

/// Fills in `finding` for a simulation that exited without writing results. If it panicked, that counts as a
/// violation of `NEVER_PANICS`, although we don't know the seed.
fn interpret_failure(mut finding: Finding, mutant: &Mutant, marked: bool, lost: RunError) -> Finding {
    match lost {
        RunError::Failed(why) => finding.failed(why),
        RunError::Panicked(why) => {
            // The process died before it could report whether the marked line ran. We assume that it did,
            // since the mutant caused a panic.
            finding.reached = marked.then_some(true);
            (finding.property, finding.detail) = (Some(NEVER_PANICS.to_owned()), Some(why));
            finding.set_verdict(&Role::Simulator.expected(&mutant.spec));
            finding
        }
    }
}
