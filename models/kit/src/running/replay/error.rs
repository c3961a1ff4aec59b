//! Errors in trace files, each with a remedy.

use std::fmt;

use super::{LINE_BYTES_MAX, LINES_MAX, LassoError, VERSION};
use crate::draw::ROWS_MAX;

/// A trace file that cannot be read or replayed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "a place and what is wrong there")]
pub struct TraceError {
    /// The number of the line; the header is line 1.
    pub line: usize,
    /// What is wrong with it.
    pub kind: TraceErrorKind,
}

/// An error in a line of a trace file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TraceErrorKind {
    /// The file is empty.
    Empty,
    /// The line is longer than [`LINE_BYTES_MAX`].
    LineTooLong,
    /// There are more than [`LINES_MAX`] lines.
    TooManyLines,
    /// The first line is not a header.
    NotATrace,
    /// The file has a version that this release does not support.
    UnsupportedVersion(u64),
    /// The line is not a JSON object.
    NotAnObject,
    /// The line is not valid JSON, or has unexpected fields.
    Json {
        /// The column, from 1; 0 if the error has no column.
        column: usize,
        /// The parser's message.
        message: String,
    },
    /// The line has this many actions, not one.
    NotOneAction(usize),
    /// The line has choices, but its action makes none.
    UnexpectedChoices,
    /// The protocol is not registered.
    UnknownProtocol {
        /// The name in the file.
        name: String,
        /// The registered protocols.
        known: Vec<String>,
    },
    /// The protocol has no such world.
    UnknownWorld {
        /// The name in the file.
        name: String,
        /// The worlds of the protocol.
        known: Vec<String>,
    },
    /// The world does not support replays.
    NotReplayable(String),
    /// The parameters of a simulated protocol are not those of this release.
    UnreadableParameters {
        /// The protocol.
        protocol: String,
        /// The seed of the run.
        seed: u64,
        /// The parser's message.
        message: String,
    },
    /// The trace begins in an initial world that does not exist.
    UnknownOrigin {
        /// The index in the file, from 0.
        origin: usize,
        /// The number of initial worlds.
        origins: usize,
    },
    /// The world has no such property.
    UnknownProperty {
        /// The name in the file.
        name: String,
        /// The properties of the world.
        known: Vec<String>,
    },
    /// The action in this line is not possible after those before it.
    Refused {
        /// The action, readable.
        action: String,
        /// The reason.
        why: String,
    },
    /// The trace has too many actions for a readable drawing.
    TooManyToDraw {
        /// The number of actions.
        rows: usize,
    },
    /// No property is violated, so there is nothing to minimise.
    NoViolation,
    /// The endless run violates no property.
    NoLasso(LassoError),
}

impl TraceError {
    /// Whether the file is valid, but one of its actions is not possible. This is expected once the bug behind the
    /// trace is fixed.
    #[must_use]
    pub const fn is_refused(&self) -> bool {
        matches!(self.kind, TraceErrorKind::Refused { .. })
    }
}

impl TraceErrorKind {
    /// The error at this line.
    pub(crate) const fn at_line(self, line: usize) -> TraceError {
        TraceError { line, kind: self }
    }
}

impl From<serde_json::Error> for TraceErrorKind {
    fn from(error: serde_json::Error) -> Self {
        // Strip serde's "at line 1 column N". We parse each line separately, so its line number would be
        // misleading.
        let says = error.to_string();
        let message = says.split(" at line ").next().unwrap_or_default().to_owned();
        Self::Json { column: error.column(), message }
    }
}

impl fmt::Display for TraceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.kind)
    }
}

impl fmt::Display for TraceErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("the file is empty: a trace begins with a header"),
            Self::LineTooLong => write!(f, "the line is longer than {LINE_BYTES_MAX} bytes"),
            Self::TooManyLines => {
                write!(f, "more than {LINES_MAX} lines; minimise the trace where it was written")
            }
            Self::NotATrace => {
                write!(f, "not a trace: the first line must be a header, {{\"quorate_trace\":{VERSION},..}}")
            }
            Self::UnsupportedVersion(version) => write!(
                f,
                "version {version} is not supported, only up to {VERSION}: use the release that wrote the trace, or create it again with `check --trace`"
            ),
            Self::NotAnObject => {
                f.write_str("no action: each line must hold one, such as {\"flush\":{\"node\":0}}")
            }
            Self::Json { column: 0, message } => f.write_str(message),
            Self::Json { column, message } => write!(f, "{message} (column {column})"),
            Self::NotOneAction(0) => f.write_str("no action: a line holds one, as {\"flush\":{\"node\":0}}"),
            Self::NotOneAction(many) => write!(f, "{many} actions: put each on its own line"),
            Self::UnexpectedChoices => {
                f.write_str("the line has choices, but this action makes none: remove `choices`")
            }
            Self::UnknownProtocol { name, known } => {
                write!(f, "there is no protocol `{name}`; there are: {}", known.join(", "))
            }
            Self::UnknownWorld { name, known } => write!(
                f,
                "there is no world `{name}`; there are: {}; if the world was removed, create the trace again",
                known.join(", ")
            ),
            Self::NotReplayable(name) => write!(f, "traces of the world `{name}` cannot be replayed here"),
            Self::UnreadableParameters { protocol, seed, message } => write!(
                f,
                "the parameters of the protocol cannot be read: {message}; another release wrote them: create the trace again with `simulate {protocol} --seeds {seed}..{} --trace DIR`",
                seed.saturating_add(1)
            ),
            Self::UnknownOrigin { origin, origins } => write!(
                f,
                "there is no initial world {origin} (from 0), there are {origins}: the world has changed, or the file was edited"
            ),
            Self::UnknownProperty { name, known } => {
                write!(f, "there is no property \"{name}\"; there are: {}", known.join(", "))
            }
            Self::Refused { action, why } => write!(
                f,
                "`{action}` cannot happen here: {why}; the file was edited, or the machine now behaves differently"
            ),
            Self::TooManyToDraw { rows } => {
                write!(
                    f,
                    "{rows} actions are too many to draw, at most {ROWS_MAX} are possible: minimise the trace first"
                )
            }
            Self::NoViolation => {
                f.write_str("no property is violated at the end of this trace, so it cannot be minimised")
            }
            Self::NoLasso(why) => write!(f, "repeating this cycle for ever violates no property: {why}"),
        }
    }
}

impl std::error::Error for TraceError {}
