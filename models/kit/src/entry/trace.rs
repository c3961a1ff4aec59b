//! Traces: sequences of actions that can be replayed, minimised, printed and saved as files.
//!
//! A replay applies each action under the rules and bounds of the world, and stops at the first one that is
//! impossible. Once a bug is fixed, its trace typically stops where the machine now behaves differently, and
//! [`check_regression`] passes. A trace may contain requests that `Spec::requests` does not offer, because a
//! machine must handle any request.

use crate::check::Protocol;

pub use crate::replay::{
    Cycle, Header, LINE_BYTES_MAX, LINES_MAX, Minimised, PropertyViolation, RecordedTrace, RecordedTraceOf,
    Replayed, Replayer, SeenBy, SimulatedViolation, Trace, TraceError, TraceErrorKind, TraceOf, VERSION,
    WorldRef, read,
};

/// The header of a trace file, and the rules of its world in `protocols`.
///
/// # Errors
/// The header is invalid, or there is no such protocol or world.
pub fn load_rules<'a>(
    protocols: impl IntoIterator<Item = &'a Protocol> + Clone,
    text: &str,
) -> Result<(Header, Box<dyn Replayer>), TraceError> {
    let header = Header::read(text)?;
    let found = protocols.clone().into_iter().find(|protocol| protocol.name == header.protocol);
    let Some(protocol) = found else {
        let known = protocols.into_iter().map(|protocol| protocol.name.to_owned()).collect();
        return Err(TraceErrorKind::UnknownProtocol { name: header.protocol, known }.at_line(1));
    };
    let rules = find_rules(protocol, &header.world).map_err(|fault| fault.at_line(1))?;
    Ok((header, rules))
}

fn find_rules(protocol: &Protocol, world: &WorldRef) -> Result<Box<dyn Replayer>, TraceErrorKind> {
    let name = world.name().to_owned();
    let (bounds, limits) = match world {
        WorldRef::Check { bounds, limits, .. } => (bounds, limits),
        WorldRef::Simulation { parameters, seed, .. } => {
            let simulation = protocol.simulation.as_ref().ok_or(TraceErrorKind::NotReplayable(name))?;
            return simulation.replayer(parameters.clone()).map_err(|error| {
                let (protocol, message) = (protocol.name.to_owned(), error.to_string());
                TraceErrorKind::UnreadableParameters { protocol, seed: *seed, message }
            });
        }
    };
    let Some(check) = protocol.checks.iter().find(|check| check.name() == name) else {
        let known = protocol.checks.iter().map(|check| check.name().to_owned()).collect();
        return Err(TraceErrorKind::UnknownWorld { name, known });
    };
    check.replayer(*bounds, limits).ok_or(TraceErrorKind::NotReplayable(name))
}

/// For regression tests: checks that a trace no longer violates any property. Returns the number of applied actions.
/// This is less than all if an action is no longer possible, because the fixed machine behaves differently.
///
/// # Errors
/// The file is invalid, or a property is violated.
pub fn check_regression(protocol: &Protocol, text: &str) -> Result<usize, String> {
    let (_, rules) = load_rules([protocol], text).map_err(|bad| bad.to_string())?;
    let replayed = rules.replay_file(text).map_err(|bad| bad.to_string())?;
    match replayed.violations.first() {
        Some(violation) => Err(format!(
            "\"{}\" is violated after {} actions:\n  {}\n{}",
            violation.property,
            violation.after,
            replayed.steps.join("\n  "),
            replayed.state
        )),
        None => {
            let steps = crate::numbers::count_noun(replayed.steps.len(), "step");
            let headline = format!("the safety properties of `{}` hold in {steps} of a trace", protocol.name);
            crate::scope_summary::ScopeSummary::default().print(&headline);
            Ok(replayed.steps.len())
        }
    }
}
