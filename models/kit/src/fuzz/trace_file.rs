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

/// Describes how `walk` violates `property`, and writes the files that the text names.
pub(super) fn failure_text<S: Spec>(rules: &Rules<S>, walk: &Walk<S>, property: &'static str) -> String {
    let rules = &rules.for_traces_of_walks();
    let short = AnyTrace::of::<S>(&walk.short_trace(rules, property));
    // The command line replays under the usual rules, and a fuzz target may have turned symmetry off.
    let usual = Rules::new(rules.spec().clone(), *rules.limits()).for_traces_of_walks();
    match translated(&short, rules, &usual, property) {
        Some(trace) => described(&usual, &usual, trace, property, walk.steps()),
        None => described(rules, rules, short, property, walk.steps()),
    }
}

/// The same trace with the names of nodes and the index that its initial world has under the rules `to`. `None` if it does not
/// violate `property` there.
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

/// `replayer` is `rules` too. `steps` is the length of the walk before it was shortened to `trace`.
fn described(
    rules: &dyn AnyRules,
    replayer: &dyn Replayer,
    trace: AnyTrace,
    property: &'static str,
    steps: usize,
) -> String {
    // A limit that is not set would be replaced by that of the world in which the trace is replayed.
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

/// Writes a file into the temporary directory. Its name depends on its content, because a fuzzer meets one failure many times
/// while it shortens an input.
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
