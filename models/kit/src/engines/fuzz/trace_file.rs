//! Turns the violation in a fuzzed world into a text, a trace file and a drawing.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::PathBuf;

use quorate::id::Permutation;

use crate::basics::Level;
use crate::erased::{AnyRules, AnyTrace};
use crate::explore::violation_at_end;
use crate::hash::fingerprint;
use crate::replay::{Header, Replayer, Trace, WorldRef};
use crate::spec::Spec;
use crate::walk::{Walk, violation_text};
use crate::world::{Limits, Rules};

/// Builds the failure message for a `walk` that violates `property`. Also writes a trace file and a drawing,
/// whose paths are in the message.
pub(super) fn failure_text<S: Spec>(rules: &Rules<S>, walk: &Walk<S>, property: &'static str) -> String {
    let rules = &rules.for_traces_of_walks();
    let short = AnyTrace::of::<S>(&walk.short_trace(rules, property));
    // The command line replays a trace file under the default rules, but the fuzz target may have turned
    // symmetry reduction off, which can change the initial worlds. So translate the trace to the default
    // rules if we can.
    let usual = Rules::new(rules.spec().clone(), *rules.limits()).for_traces_of_walks();
    match translated(&short, rules, &usual, property) {
        Some(trace) => described(&usual, &usual, trace, property, walk.steps()),
        None => described(rules, rules, short, property, walk.steps()),
    }
}

/// Converts `trace` from the rules `from` to the rules `to`, under which its initial world may have another
/// index and renamed nodes. Returns `None` if the converted trace does not violate `property`.
fn translated(trace: &AnyTrace, from: &dyn AnyRules, to: &dyn AnyRules, property: &str) -> Option<AnyTrace> {
    let (start, renaming) = to.canonicalize_with_renaming(&from.initial_world(trace.origin)?);
    let origin = to.initial_worlds().iter().position(|world| world.fingerprint() == start.fingerprint())?;
    let actions = match &renaming {
        Some(names) => {
            trace.actions.iter().map(|it| to.renamed_action(it, &Permutation::new(names))).collect()
        }
        None => trace.actions.clone(),
    };
    let trace = Trace { origin, actions };
    to.violates_named(property, &to.last_world(&trace)?).then_some(trace)
}

/// Describes the shortened `trace`, and saves its files. `rules` and `replayer` are the same object, seen
/// through two traits. `steps` is the length of the walk before it was shortened.
fn described(
    rules: &dyn AnyRules,
    replayer: &dyn Replayer,
    trace: AnyTrace,
    property: &'static str,
    steps: usize,
) -> String {
    // Write "unlimited" as `u64::MAX` instead of leaving a limit unset. A replay fills in unset limits from
    // the world that it runs in, which could reject actions of this trace.
    let any = Some(u64::MAX);
    let unlimited =
        Limits { requests: any, ticks: any, drift: any, ..Limits::faults(u64::MAX, u64::MAX, u64::MAX) };
    let world = WorldRef::check("", Level::default(), unlimited.overridden_by(rules.limits()));
    let header = Header { explorer: Some("fuzz".to_owned()), ..Header::new("", world) };
    let is_shortest = false;
    let violation = violation_at_end(rules, property, Some(trace), is_shortest, &header);
    let mut text = violation_text(property, steps, &violation.steps);
    // Writing to a string cannot fail.
    let _ = write!(text, "\nthe state at its end:\n{}", violation.state);
    let Some(file) = violation.file else { return text + "\nthe trace could not be written as JSON" };
    let drawing = replayer.drawing(&file).map(|drawing| drawing.svg()).map_err(io::Error::other);
    for (what, saved) in
        [("its drawing", drawing.and_then(|svg| save(&svg, "svg"))), ("its trace file", save(&file, "jsonl"))]
    {
        let _ = match saved {
            Ok(path) => write!(text, "\n{what}: {}", path.display()),
            Err(error) => write!(text, "\n{what} could not be written: {error}"),
        };
    }
    text
}

/// Writes `content` to a file in the temporary directory, named after its hash. A fuzzer hits the same
/// failure many times while it minimises an input, and this avoids a new file each time.
fn save(content: &str, extension: &str) -> io::Result<PathBuf> {
    let mut number = fingerprint(content);
    loop {
        let path = std::env::temp_dir().join(format!("quorate-fuzz-{number:016x}.{extension}"));
        match File::create_new(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                if std::fs::read_to_string(&path).is_ok_and(|found| found == content) {
                    return Ok(path);
                }
                number = number.wrapping_add(1);
            }
            created => {
                created?.write_all(content.as_bytes())?;
                return Ok(path);
            }
        }
    }
}
