//! The format of trace files: JSON lines with everything that a replay needs.
//!
//! The first line is the [`Header`]: the protocol, the world, and the initial world of the trace. Each further line is
//! one action, under its name, with the choices that its step makes, if any; its virtual time, in simulations; and a
//! description for people (`says`), which is ignored when the file is read. So are blank lines.
//!
//! ```text
//! {"quorate_trace":1,"protocol":"raft","world":{"kind":"check","name":"elections","bounds":"quick"},"origin":0,"property":"one leader a term"}
//! {"fire":{"node":1,"timer":"Election"},"says":"n1: timer election"}
//! {"deliver":{"from":1,"to":0,"message":{"RequestVote":{"term":1,"last":{"term":0,"index":0}}}}}
//! {"crash":{"node":0,"kept":1},"choices":[2],"at_ns":1500000}
//! {"wrong_start":{"node":0,"mistake":"empty_disk"}}
//! ```
//!
//! A counterexample to liveness is a *lasso*: a path followed by a cycle that repeats forever. `cycle_from`
//! in its header is the number of actions before the cycle, which extends to the end of the file. `simulated`
//! in the header describes a violation that only a simulation can detect, such as a failure to recover after
//! the faults stop. Files with either field have version 2, and files with wrong starts (operator mistakes)
//! have version 3. All others have version 1, which older releases can read too.
//!
//! Files are not trusted: their size is limited, invalid lines are rejected with their number, and an action is applied
//! only if it is possible.

use quorate::id::NodeId;
use quorate::time::Time;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{Trace, TraceError, TraceErrorKind};
use crate::basics::Level;
use crate::erased::{AnyAction, AnyRules, AnyValue};
use crate::network::Envelope;
use crate::node::{CrashCut, InboxPick};
use crate::spec::Spec;
use crate::world::{Action, ActionOf, CrashPoint, Limits, Mistake, Rules, Script};

/// The newest version of trace files that this release reads and writes.
pub const VERSION: u64 = 3;
/// The version that introduced lassos and violations that only a simulation can see.
const VERSION_SIMULATED: u64 = 2;
/// The first version.
const VERSION_FIRST: u64 = 1;
/// The longest line, in bytes.
pub const LINE_BYTES_MAX: usize = 1 << 20;
/// The most lines of a file.
pub const LINES_MAX: usize = 500_000;

/// The first line of a trace file: the protocol and the world of its actions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(clippy::exhaustive_structs, reason = "written out by whoever writes traces")]
pub struct Header {
    /// The version of the format, up to [`VERSION`]. [`Rules::write`] writes the first version that supports all that
    /// the file contains.
    pub quorate_trace: u64,
    /// The protocol, as in `cargo verify check PROTOCOL`.
    pub protocol: String,
    /// The world, with everything needed to rebuild it.
    pub world: WorldRef,
    /// The index of the initial world, from 0.
    pub origin: usize,
    /// The property that is violated at the end; `None` if none is.
    #[serde(default)]
    pub property: Option<String>,
    /// The explorer that found the trace (`dfs`, `simulation`), for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub explorer: Option<String>,
    /// For an endless run, the number of actions before its cycle. If that is all of them, nothing happens in the
    /// cycle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cycle_from: Option<usize>,
    /// The violation, if only a simulation can see it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub simulated: Option<SimulatedViolation>,
}

/// A violation that only a simulation can see, so that a replay cannot evaluate it fully.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(clippy::exhaustive_structs, reason = "written out by whoever writes traces")]
pub struct SimulatedViolation {
    /// The violated property.
    pub property: String,
    /// How the violation is detected.
    pub seen_by: SeenBy,
    /// The number of events under faults in the run, needed to run its seed again.
    pub events: u64,
}

/// How a violation is detected that no single world shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum SeenBy {
    /// By continuing without faults. The trace has only the actions under faults.
    Healing,
    /// By comparing requests with their answers.
    Answers,
    /// By the times of the actions, which a replay does not evaluate.
    Times,
    /// By the refusal of the last action, which a replay shows too.
    Refusal,
    /// Not at all: the violation is made up, to test that violations are noticed.
    Canary,
}

/// A world, with everything needed to rebuild it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase", deny_unknown_fields)]
#[non_exhaustive]
pub enum WorldRef {
    /// A world that is explored exhaustively.
    Check {
        /// The name within the protocol.
        name: String,
        /// The level of bounds.
        bounds: Level,
        /// Replaced limits (`check --limit`).
        #[serde(default, skip_serializing_if = "Limits::is_unset")]
        limits: Limits,
    },
    /// A world that is simulated.
    Simulation {
        /// The name within the protocol.
        name: String,
        /// The seed of the run.
        seed: u64,
        /// The spec of the protocol, as it was simulated.
        parameters: serde_json::Value,
    },
}

impl WorldRef {
    /// The explored world `name`, with `limits` in place of its own.
    #[must_use]
    pub fn check(name: &str, bounds: Level, limits: Limits) -> Self {
        Self::Check { name: name.to_owned(), bounds, limits }
    }

    /// The name of the world within its protocol.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Check { name, .. } | Self::Simulation { name, .. } => name,
        }
    }
}

impl Header {
    /// The header of a trace without a violation, from the first initial world.
    #[must_use]
    pub fn new(protocol: &str, world: WorldRef) -> Self {
        Self {
            quorate_trace: VERSION_FIRST,
            protocol: protocol.to_owned(),
            world,
            origin: 0,
            property: None,
            explorer: None,
            cycle_from: None,
            simulated: None,
        }
    }

    /// The lowest version of the format that can represent this header and `actions`, so that older releases
    /// can read the file if possible.
    fn version<M, T, R>(&self, actions: &[Action<M, T, R>]) -> u64 {
        let limited = match &self.world {
            WorldRef::Check { limits, .. } => limits.wrong_starts.is_some(),
            WorldRef::Simulation { .. } => false,
        };
        if limited || actions.iter().any(|action| matches!(action, Action::WrongStart(..))) {
            VERSION
        } else if self.cycle_from.is_some() || self.simulated.is_some() {
            VERSION_SIMULATED
        } else {
            VERSION_FIRST
        }
    }

    /// Reads the header of a file. The other lines are ignored.
    ///
    /// # Errors
    /// The first line is not a valid header.
    pub fn read(text: &str) -> Result<Self, TraceError> {
        if text.is_empty() {
            return Err(TraceErrorKind::Empty.at_line(1));
        }
        let (number, line) = filled_lines(text).next().ok_or(TraceErrorKind::NotATrace.at_line(1))?;
        parse_header(line).map_err(|fault| fault.at_line(number))
    }
}

/// The content of a trace file.
#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::exhaustive_structs, reason = "written out by whoever writes traces")]
pub struct RecordedTrace<A> {
    /// The header.
    pub header: Header,
    /// The actions.
    pub trace: Trace<A>,
    /// The virtual time of each action, where known.
    pub times: Vec<Option<Time>>,
}

/// The recorded traces of a protocol.
pub type RecordedTraceOf<S> = RecordedTrace<ActionOf<S>>;

impl<A> RecordedTrace<A> {
    /// A trace without times.
    #[must_use]
    pub fn new(header: Header, trace: Trace<A>) -> Self {
        Self { header: Header { origin: trace.origin, ..header }, trace, times: Vec::new() }
    }
}

/// Reads a trace file. [`Rules::replay`] then finds out whether its actions are possible.
///
/// # Errors
/// The first invalid line, and why.
pub fn read<M, T, R>(text: &str) -> Result<RecordedTrace<Action<M, T, R>>, TraceError>
where
    M: DeserializeOwned,
    T: DeserializeOwned,
    R: DeserializeOwned,
{
    read_with(text, &|line, action| {
        action.try_map(
            |json| parse_value(line, json, &serde_json::from_str),
            |json| parse_value(line, json, &serde_json::from_str),
            |json| parse_value(line, json, &serde_json::from_str),
        )
    })
}

/// An action whose message, timer or request is still unparsed JSON. This keeps the line parser independent
/// of the protocol's types.
type RawAction<'a> = Action<&'a RawValue, &'a RawValue, &'a RawValue>;

/// A callback that parses the JSON inside a `RawAction`. It also gets the whole line, to compute the column
/// of an error.
type Convert<'f, 'a, A> = &'f dyn Fn(&'a str, RawAction<'a>) -> Result<A, TraceErrorKind>;

fn read_with<'a, A>(text: &'a str, convert: Convert<'_, 'a, A>) -> Result<RecordedTrace<A>, TraceError> {
    let header = Header::read(text)?;
    let trace = Trace { origin: header.origin, actions: Vec::new() };
    let mut recorded = RecordedTrace { header, trace, times: Vec::new() };
    for (number, line) in filled_lines(text).skip(1) {
        if number > LINES_MAX {
            return Err(TraceErrorKind::TooManyLines.at_line(number));
        }
        let (action, at) = parse_action(line).map_err(|fault| fault.at_line(number))?;
        let action = convert(line, action).map_err(|fault| fault.at_line(number))?;
        recorded.trace.actions.push(action);
        recorded.times.push(at);
    }
    Ok(recorded)
}

impl<S: Spec> Rules<S> {
    /// Writes a trace as a file, each line with a description for people. Impossible actions are written too.
    ///
    /// # Errors
    /// A message, a timer or a request cannot be written as JSON, such as a map whose keys are not strings.
    pub fn write(&self, recorded: &RecordedTraceOf<S>) -> Result<String, serde_json::Error> {
        self.erased().write(&RecordedTrace::of::<S>(recorded))
    }
}

impl dyn AnyRules {
    /// See [`read`].
    pub(crate) fn read(&self, text: &str) -> Result<RecordedTrace<AnyAction>, TraceError> {
        read_with(text, &|line, action| {
            action.try_map(
                |json| parse_value(line, json, &|json| self.parse_message(json)),
                |json| parse_value(line, json, &|json| self.parse_timer(json)),
                |json| parse_value(line, json, &|json| self.parse_request(json)),
            )
        })
    }

    /// See [`Rules::write`].
    pub(crate) fn write(&self, recorded: &RecordedTrace<AnyAction>) -> Result<String, serde_json::Error> {
        let to_json = |value: &AnyValue| value.to_json();
        let RecordedTrace { header, trace, times } = recorded;
        let header =
            Header { quorate_trace: header.version(&trace.actions), origin: trace.origin, ..header.clone() };
        let mut text = serde_json::to_string(&header)?;
        text.push('\n');
        let mut says = self.render(trace).into_iter();
        for (at, action) in trace.actions.iter().enumerate() {
            let mut line = Line::of(&action.try_map(to_json, to_json, to_json)?);
            line.at_ns = times.get(at).copied().flatten().map(|time| time.0);
            line.says = says.next().map(shortened);
            text.push_str(&serde_json::to_string(&line)?);
            text.push('\n');
        }
        Ok(text)
    }
}

/// Truncates the `says` text of a line. That text repeats the line's message, so with a large message it
/// could push the line over `LINE_BYTES_MAX` and make the file unreadable.
fn shortened(mut description: String) -> String {
    const CHARACTERS_MAX: usize = 4096;
    if let Some((end, _)) = description.char_indices().nth(CHARACTERS_MAX) {
        description.replace_range(end.., "…");
    }
    description
}

/// The lines that are not blank, each with its number in the file.
fn filled_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    // Editors on Windows may add a byte order mark.
    let text = text.trim_start_matches('\u{feff}');
    (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty())
}

/// Converts the line number of `error`, which was computed as if the file had no blank lines, into the real
/// line number in `text`.
pub(super) fn located(error: TraceError, text: &str) -> TraceError {
    let line = filled_lines(text).take(error.line).last().map_or(error.line, |(number, _)| number);
    TraceError { line, ..error }
}

/// Parses the header.
fn parse_header(line: &str) -> Result<Header, TraceErrorKind> {
    #[derive(Deserialize)]
    struct Version {
        quorate_trace: u64,
    }
    check_length(line)?;
    if !is_object(line) {
        return Err(TraceErrorKind::NotATrace);
    }
    // Read only the version at first. A newer version may have other fields, and we want to report the
    // version instead of a parse error.
    let version: Version = serde_json::from_str(line).map_err(|_| TraceErrorKind::NotATrace)?;
    if !(VERSION_FIRST..=VERSION).contains(&version.quorate_trace) {
        return Err(TraceErrorKind::UnsupportedVersion(version.quorate_trace));
    }
    Ok(serde_json::from_str(line)?)
}

fn check_length(line: &str) -> Result<(), TraceErrorKind> {
    if line.len() > LINE_BYTES_MAX { Err(TraceErrorKind::LineTooLong) } else { Ok(()) }
}

/// Whether a line looks like a JSON object. An array must be rejected here: serde would accept it for a struct.
fn is_object(line: &str) -> bool {
    line.trim_start().starts_with('{')
}

/// Parses a message, a timer or a request that is a part of `line`. The column of an error counts from the start of the line.
fn parse_value<'a, T>(
    line: &str,
    json: &'a RawValue,
    parse: &dyn Fn(&'a str) -> serde_json::Result<T>,
) -> Result<T, TraceErrorKind> {
    parse(json.get()).map_err(|error| {
        let mut fault = TraceErrorKind::from(error);
        if let TraceErrorKind::Json { column, .. } = &mut fault {
            let offset = json.get().as_ptr().addr() - line.as_ptr().addr();
            // Some errors, such as a failed validation, have no column. Point them at the end of the value.
            *column = offset + if *column == 0 { json.get().len() } else { *column };
        }
        fault
    })
}

/// Parses a line with an action, and its virtual time.
fn parse_action(line: &str) -> Result<(RawAction<'_>, Option<Time>), TraceErrorKind> {
    check_length(line)?;
    if !is_object(line) {
        return Err(TraceErrorKind::NotAnObject);
    }
    let line: Line<&RawValue> = serde_json::from_str(line)?;
    let (at, chooses) = (line.at_ns.map(Time), line.choices.is_some());
    let action = line.action()?;
    let makes_none = matches!(action, Action::Drop(_) | Action::Flush(_) | Action::Tick(..));
    if chooses && makes_none { Err(TraceErrorKind::UnexpectedChoices) } else { Ok((action, at)) }
}

/// A line after the header. Exactly one of the action fields must be set. `V` is the JSON of a message, a
/// timer or a request.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<V> {
    #[serde(skip_serializing_if = "Option::is_none")]
    deliver: Option<MessageLine<V>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    duplicate: Option<MessageLine<V>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    drop: Option<MessageLine<V>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fire: Option<TimerLine<V>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    request: Option<RequestLine<V>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    flush: Option<NodeLine>,
    #[serde(skip_serializing_if = "Option::is_none")]
    inbox: Option<InboxLine>,
    #[serde(skip_serializing_if = "Option::is_none")]
    crash: Option<CrashLine<V>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    wrong_start: Option<WrongStartLine>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tick: Option<ClockLine>,
    #[serde(skip_serializing_if = "Option::is_none")]
    choices: Option<Vec<u32>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    at_ns: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    says: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct MessageLine<M> {
    from: NodeId,
    to: NodeId,
    message: M,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct TimerLine<T> {
    node: NodeId,
    timer: T,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RequestLine<R> {
    node: NodeId,
    request: R,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeLine {
    node: NodeId,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct InboxLine {
    node: NodeId,
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reread: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    entries: Option<usize>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct CrashLine<V> {
    node: NodeId,
    /// How many of the node's pending effects took effect before the crash. With `during`, how many outputs of that
    /// step left the node.
    kept: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    lost_from: Option<usize>,
    /// The step that the crash interrupts.
    #[serde(skip_serializing_if = "Option::is_none")]
    during: Option<Box<Line<V>>>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct WrongStartLine {
    node: NodeId,
    mistake: Mistake,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ClockLine {
    node: NodeId,
    by_ns: i64,
}

impl<M> MessageLine<M> {
    fn envelope(self) -> Envelope<M> {
        let Self { from, to, message } = self;
        Envelope { from, to, message }
    }
}

impl<V: Clone> Line<V> {
    fn empty() -> Self {
        Self {
            deliver: None,
            duplicate: None,
            drop: None,
            fire: None,
            request: None,
            flush: None,
            inbox: None,
            crash: None,
            wrong_start: None,
            tick: None,
            choices: None,
            at_ns: None,
            says: None,
        }
    }

    /// The action; an error unless there is exactly one.
    fn action(self) -> Result<Action<V, V, V>, TraceErrorKind> {
        let choices = Script::from_vec(self.choices.unwrap_or_default());
        let mut actions: Vec<Action<V, V, V>> = Vec::new();
        actions.extend(self.deliver.map(|sent| Action::Deliver(sent.envelope(), choices.clone())));
        actions.extend(self.duplicate.map(|sent| Action::Duplicate(sent.envelope(), choices.clone())));
        actions.extend(self.drop.map(|sent| Action::Drop(sent.envelope())));
        actions.extend(self.fire.map(|fired| Action::Fire(fired.node, fired.timer, choices.clone())));
        actions.extend(self.request.map(|asked| Action::Request(asked.node, asked.request, choices.clone())));
        actions.extend(self.flush.map(|at| Action::Flush(at.node)));
        if let Some(InboxLine { node, position, reread, entries }) = self.inbox {
            let pick = InboxPick { position: position.unwrap_or(0), reread, entries };
            actions.push(Action::Inbox(node, pick, choices.clone()));
        }
        if let Some(CrashLine { node, kept, lost_from, during }) = self.crash {
            let point = match during {
                Some(step) => CrashPoint::InStep { step: Box::new(step.action()?), outputs: kept },
                None => CrashPoint::Pending(CrashCut { kept, lost_from }),
            };
            actions.push(Action::Crash(node, point, choices.clone()));
        }
        let started = self.wrong_start;
        actions.extend(started.map(|started| Action::WrongStart(started.node, started.mistake, choices)));
        actions.extend(self.tick.map(|ticked| Action::Tick(ticked.node, ticked.by_ns)));
        let count = actions.len();
        match (actions.pop(), count) {
            (Some(action), 1) => Ok(action),
            _ => Err(TraceErrorKind::NotOneAction(count)),
        }
    }

    fn of(action: &Action<V, V, V>) -> Self {
        let mut line = Self::empty();
        let passed = |Envelope { from, to, message }: &Envelope<V>| {
            Some(MessageLine { from: *from, to: *to, message: message.clone() })
        };
        match action {
            Action::Deliver(envelope, _) => line.deliver = passed(envelope),
            Action::Duplicate(envelope, _) => line.duplicate = passed(envelope),
            Action::Drop(envelope) => line.drop = passed(envelope),
            Action::Fire(node, timer, _) => line.fire = Some(TimerLine { node: *node, timer: timer.clone() }),
            Action::Request(node, request, _) => {
                line.request = Some(RequestLine { node: *node, request: request.clone() });
            }
            Action::Flush(node) => line.flush = Some(NodeLine { node: *node }),
            Action::Inbox(node, InboxPick { position, reread, entries }, _) => {
                let position = Some(*position).filter(|position| *position > 0);
                line.inbox = Some(InboxLine { node: *node, position, reread: *reread, entries: *entries });
            }
            Action::Crash(node, CrashPoint::Pending(CrashCut { kept, lost_from }), _) => {
                line.crash =
                    Some(CrashLine { node: *node, kept: *kept, lost_from: *lost_from, during: None });
            }
            Action::Crash(node, CrashPoint::InStep { step, outputs }, _) => {
                let during = Some(Box::new(Self::of(step)));
                line.crash = Some(CrashLine { node: *node, kept: *outputs, lost_from: None, during });
            }
            Action::WrongStart(node, mistake, _) => {
                line.wrong_start = Some(WrongStartLine { node: *node, mistake: *mistake });
            }
            Action::Tick(node, by_ns) => line.tick = Some(ClockLine { node: *node, by_ns: *by_ns }),
        }
        let choices = action.choices();
        line.choices = (!choices.is_empty()).then(|| choices.to_vec());
        line
    }
}
