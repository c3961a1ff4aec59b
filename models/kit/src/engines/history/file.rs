//! Reads and writes histories as JSON lines, so that one process can record and another can check.
//!
//! The first line identifies the format: `{"quorate_history":1}`. Each further line is an event; those of one client
//! must be in order:
//!
//! ```json
//! {"client":3,"at":120,"key":"x","call":{"write":5}}
//! {"client":3,"at":150,"ok":"done"}
//! {"client":4,"at":151,"failed":true}
//! {"client":5,"at":160,"unknown":true}
//! ```
//!
//! `key` may be omitted if there is only one object. Operations and outcomes are written in serde's format for their
//! types, such as `"read"` and `{"value":5}`. Unknown fields are an error, so that a misspelt outcome is not read as an
//! unknown one. The command `history` is more tolerant, and reads Jepsen's formats too.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, BufRead, Read as _, Write};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::call::{Answer, Builder, Client, Event, EventError, EventKind, History, Key};

/// The version of the format that is written, and the only one that can be read.
pub const VERSION: u32 = 1;

/// Limits for reading a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "written out by callers, with a default for the rest")]
pub struct Limits {
    /// The most calls.
    pub calls_max: usize,
    /// The longest line, in bytes.
    pub line_bytes_max: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self { calls_max: 16_000_000, line_bytes_max: 16 << 20 }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    quorate_history: u32,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, bound(deserialize = "O: Deserialize<'de>, R: Deserialize<'de>"))]
struct Line<O, R> {
    client: Client,
    at: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    call: Option<O>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ok: Option<R>,
    #[serde(default, skip_serializing_if = "is_false")]
    failed: bool,
    #[serde(default, skip_serializing_if = "is_false")]
    unknown: bool,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "as serde calls it")]
fn is_false(flag: &bool) -> bool {
    !*flag
}

/// A file that is not a valid history.
#[derive(Debug)]
pub enum ReadError {
    /// The file could not be read.
    Io(io::Error),
    /// The first line is not the header of a history of [`VERSION`].
    NotAHistory(String),
    /// A line is not an event.
    Line {
        /// The number of the line, from 1.
        line: usize,
        /// The error.
        why: String,
    },
    /// An event contradicts the earlier ones of its client.
    Malformed {
        /// The number of the line, from 1.
        line: usize,
        /// The error.
        malformed: EventError,
    },
    /// The file exceeds a limit.
    TooLong {
        /// The number of the line that exceeds it, from 1.
        line: usize,
        /// The exceeded limit.
        why: &'static str,
    },
}

impl<O: DeserializeOwned, R: DeserializeOwned> History<O, R> {
    /// Reads a history.
    ///
    /// # Errors
    /// [`ReadError`], with the invalid line and the reason.
    pub fn read(mut from: impl BufRead, limits: Limits) -> Result<Self, ReadError> {
        let mut keys: BTreeMap<String, Key> = BTreeMap::new();
        let mut builder = Builder::default();
        let (mut text, mut line) = (Vec::new(), 0);
        let mut calls = 0;
        loop {
            text.clear();
            line += 1;
            let read = from.by_ref().take(limits.line_bytes_max).read_until(b'\n', &mut text);
            if read.map_err(ReadError::Io)? == 0 {
                break;
            }
            if text.last() != Some(&b'\n') && text.len() as u64 >= limits.line_bytes_max {
                return Err(ReadError::TooLong { line, why: "bytes of a line" });
            }
            if line == 1 {
                header(&text)?;
                continue;
            }
            if text.trim_ascii().is_empty() {
                continue;
            }
            let parsed: Line<O, R> = serde_json::from_slice(&text)
                .map_err(|error| ReadError::Line { line, why: error.to_string() })?;
            calls += usize::from(parsed.call.is_some());
            if calls > limits.calls_max {
                return Err(ReadError::TooLong { line, why: "calls" });
            }
            let event =
                event(parsed, &mut keys).map_err(|why| ReadError::Line { line, why: why.to_owned() })?;
            builder.push(event).map_err(|malformed| ReadError::Malformed { line, malformed })?;
        }
        if line == 1 {
            return Err(ReadError::NotAHistory("the file is empty".to_owned()));
        }
        Ok(builder.finish().with_names(keys.into_iter().map(|(name, key)| (key, name))))
    }
}

fn header(text: &[u8]) -> Result<(), ReadError> {
    match serde_json::from_slice::<Header>(text) {
        Ok(Header { quorate_history: VERSION }) => Ok(()),
        Ok(Header { quorate_history }) => Err(ReadError::NotAHistory(format!(
            "version {quorate_history} is not supported: this release only reads version {VERSION}"
        ))),
        Err(error) => Err(ReadError::NotAHistory(format!(
            "the first line must be {{\"quorate_history\":{VERSION}}}: {error}"
        ))),
    }
}

/// Converts a line to an event.
fn event<O, R>(line: Line<O, R>, keys: &mut BTreeMap<String, Key>) -> Result<Event<O, R>, &'static str> {
    let Line { client, at, key, call, ok, failed, unknown } = line;
    if key.is_some() && call.is_none() {
        return Err("only a call has a `key`");
    }
    let kind = match (call, ok, failed, unknown) {
        (Some(operation), None, false, false) => {
            let count = keys.len() as u64;
            let key = *keys.entry(key.unwrap_or_default()).or_insert(Key(count));
            EventKind::Called(key, operation)
        }
        (None, Some(outcome), false, false) => EventKind::Returned(outcome),
        (None, None, true, false) => EventKind::Failed,
        (None, None, false, true) => EventKind::Unknown,
        _ => return Err("an event must have exactly one of `call`, `ok`, `failed` and `unknown`"),
    };
    Ok(Event { client, at, kind })
}

impl<O: Serialize, R: Serialize> History<O, R> {
    /// Writes the history. Reading it returns the same calls. Keys are renumbered, and keep their names.
    ///
    /// # Errors
    /// Any error of `to`.
    pub fn write(&self, mut to: impl Write) -> io::Result<()> {
        let mut put = |line: &dyn Fn(&mut Vec<u8>) -> serde_json::Result<()>| {
            let mut text = Vec::new();
            line(&mut text)?;
            text.push(b'\n');
            to.write_all(&text)
        };
        put(&|text| serde_json::to_writer(text, &Header { quorate_history: VERSION }))?;
        // Write each answer directly after its call. The lines are then not sorted by time, but `read` only
        // needs the events of each client to be in order.
        for call in self.calls() {
            let line = |at| Line::<&O, &R> {
                client: call.client,
                at,
                key: None,
                call: None,
                ok: None,
                failed: false,
                unknown: false,
            };
            let called =
                Line { key: Some(self.name(call.key)), call: Some(&call.operation), ..line(call.called) };
            put(&|text| serde_json::to_writer(text, &called))?;
            let answer = match &call.answer {
                Answer::Returned { at, outcome } => Line { ok: Some(outcome), ..line(*at) },
                Answer::Unknown => Line { unknown: true, ..line(call.called) },
            };
            put(&|text| serde_json::to_writer(text, &answer))?;
        }
        Ok(())
    }
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) => write!(f, "it could not be read: {error}"),
            Self::NotAHistory(why) => write!(f, "not a history: {why}"),
            Self::Line { line, why } => write!(f, "line {line}: {why}"),
            Self::Malformed { line, malformed } => write!(f, "line {line}: {malformed}"),
            Self::TooLong { line, why } => write!(f, "line {line}: more {why} than the limit allows"),
        }
    }
}

impl std::error::Error for ReadError {}
