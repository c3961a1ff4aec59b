//! Runs the exhaustive checks on a mutant and reads their results.

use std::process::ExitStatus;
use std::time::Duration;

use serde::Deserialize;

use crate::check::{Kind, Protocol};

use super::super::{Bounds, Engine, MutantsArgs};
use super::finding::{Finding, Role};
use super::spec::{Claim, Mutant};
use super::workspace_copy::{Binary, RunError, WorkspaceCopy};
use super::{GRACE, TIMEOUT_SECONDS, parse_results};

/// The default limit on distinct states for a mutant, whose bug may make a world far larger than it normally
/// is.
const STATES_MAX: u64 = 50_000_000;

/// The part of the document of `check --json` that is read here.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Run {
    /// One entry for each check.
    pub(super) checks: Vec<RunCheck>,
    /// Whether the line that the mutant marks with `@reached;` was executed.
    #[serde(default)]
    reached: Option<bool>,
}

/// One check of a [`Run`].
#[derive(Clone, Debug, Deserialize)]
pub(super) struct RunCheck {
    name: String,
    explorer: String,
    complete: bool,
    unique: u64,
    seconds: f64,
    properties: Vec<RunProperty>,
    violation: Option<RunViolation>,
}

#[derive(Clone, Debug, Deserialize)]
struct RunProperty {
    name: String,
    kind: Kind,
    holds: bool,
}

#[derive(Clone, Debug, Deserialize)]
struct RunViolation {
    property: String,
    steps: Vec<String>,
}

impl Run {
    /// The names of all properties of the worlds that were run.
    pub(super) fn properties(&self) -> impl Iterator<Item = &str> {
        self.checks.iter().flat_map(|check| &check.properties).map(|property| property.name.as_str())
    }
}

impl RunCheck {
    /// The violated properties. A `sometimes` property that was not reached counts only if every state was expanded.
    fn violated_properties(&self) -> impl Iterator<Item = &str> {
        let named = self.violation.as_ref().map(|violation| violation.property.as_str());
        let counts = |property: &&RunProperty| property.kind != Kind::Sometimes || self.complete;
        let others = self.properties.iter().filter(|property| !property.holds).filter(counts);
        let others = others.map(|property| property.name.as_str());
        named.into_iter().chain(others.filter(move |name| Some(*name) != named))
    }
}

/// Runs the `check` command of `binary` for `protocol`, and parses its results. It stops at the first world
/// that violates a property in `until`.
pub(super) fn run(
    copy: &WorkspaceCopy,
    args: &MutantsArgs,
    binary: &Binary,
    protocol: &Protocol,
    worlds: &[String],
    until: &[String],
    engine: Option<Engine>,
) -> Result<(ExitStatus, Run), RunError> {
    let limits = args.limits;
    let timeout = limits.timeout.unwrap_or(TIMEOUT_SECONDS);
    let mut call = vec!["check".to_owned(), protocol.name.to_owned()];
    call.extend(["--bounds".to_owned(), args.bounds.name().to_owned()]);
    call.extend(["--timeout".to_owned(), timeout.to_string()]);
    // Default to one thread if we stop at a violation, so that the property that is violated first is the
    // same in every run.
    let threads = limits.threads.or_else(|| (!until.is_empty()).then_some(1));
    call.extend(threads.map(|threads| format!("--threads={threads}")));
    call.push(format!("--max-states={}", limits.max_states.unwrap_or(STATES_MAX)));
    call.extend(limits.max_memory.map(|gib| format!("--max-memory={gib}")));
    call.extend(engine.map(|engine| format!("--engine={}", engine.name())));
    call.extend(worlds.iter().map(|world| format!("--world={world}")));
    call.extend(until.iter().map(|property| format!("--fail-fast={property}")));
    let checks = if worlds.is_empty() { protocol.checks.len() } else { worlds.len() };
    let limit = Duration::from_secs(timeout.saturating_mul(checks as u64)).saturating_add(GRACE);
    let (status, text) = copy.run(binary, &call, limit)?;
    Ok((status, parse_results(&text)?))
}

/// Runs the exhaustive checks on a mutant. `marked` says whether its edit contains `@reached;`, which records
/// that the line was executed.
pub(super) fn evaluate(
    copy: &WorkspaceCopy,
    args: &MutantsArgs,
    binary: &Binary,
    protocol: &Protocol,
    mutant: &Mutant,
    marked: bool,
) -> Finding {
    let spec = &mutant.spec;
    // If the file claims that the mutant is harmless, any violation refutes that. An empty name makes
    // `--fail-fast` stop at any property.
    let any = [String::new()];
    let until = if spec.expected_outcome == Claim::Killed { &spec.expect[..] } else { &any[..] };
    let finding =
        Finding::missed("search", spec.search_misses.as_ref(), matches!(args.bounds, Bounds::Quick));
    let engine = args.engine.or(spec.engine).unwrap_or(Engine::Builtin);
    let is_supported = |name: &String| {
        let mut checks = protocol.checks.iter();
        engine != Engine::Stateright
            || checks.any(|check| check.name() == name && check.on_stateright().is_some())
    };
    let worlds: Vec<String> = spec.world.iter().filter(|name| is_supported(name)).cloned().collect();
    match run(copy, args, binary, protocol, &worlds, until, Some(engine)) {
        Ok((_, run)) => interpret(finding, mutant, &run, marked),
        Err(lost) => finding.failed(lost.to_string()),
    }
}

/// Fills in `finding` from the results of `run`. If several properties were violated, it prefers one that the
/// mutant's file expects.
fn interpret(mut finding: Finding, mutant: &Mutant, run: &Run, marked: bool) -> Finding {
    let expected = Role::Search.expected(&mutant.spec);
    let violated =
        || run.checks.iter().flat_map(|check| check.violated_properties().map(move |name| (check, name)));
    let killing = violated().find(|(_, name)| expected.iter().any(|expected| expected == name));
    finding.reached = run.reached.filter(|_| marked);
    finding.seconds = run.checks.iter().map(|check| check.seconds).sum();
    finding.states = Some(run.checks.iter().map(|check| check.unique).sum());
    if let Some((check, name)) = killing.or_else(|| violated().next()) {
        let violation = check.violation.as_ref().filter(|violation| violation.property == name);
        finding.property = Some(name.to_owned());
        finding.world = Some(check.name.clone());
        finding.explorer.clone_from(&check.explorer);
        finding.steps = violation.map(|violation| violation.steps.len());
        finding.states = Some(check.unique);
    }
    let unfinished: Vec<&str> =
        run.checks.iter().filter(|check| !check.complete).map(|check| check.name.as_str()).collect();
    if finding.property.is_none() && !unfinished.is_empty() {
        finding.detail = Some(format!("not explored to the end: {}", unfinished.join(", ")));
    }
    finding.set_verdict(&expected);
    finding
}
