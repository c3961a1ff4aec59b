//! Reads the events of one history from files, in quorate's format or in Jepsen's.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::history::{Builder, Client, Event, EventKind, History, Key, Limits, VERSION};

use super::jepsen::Invocation;
use super::records::{self, Record, name};
use super::{HistoryArgs, Model};

/// We hold a whole file in memory. This leaves over 250 bytes for each of the most calls that a history may have.
const FILE_GIB_MAX: u64 = 4;
/// The maximum number of unknown fields that the warning about ignored fields lists.
const IGNORED_MAX: usize = 20;
/// How much we quote of a file without events. That is enough to show a code fence or the zeros of UTF-16.
const SHOWN_CHARACTERS: usize = 20;
/// Clients that have names instead of numbers get ids from this value upwards, so that they are unlikely to
/// collide with numbered clients.
const FIRST_NAMED_CLIENT: u32 = 1_000_000_000;

/// Oddities in the files that we warn about after checking them.
#[derive(Default)]
pub(super) struct Warnings {
    pub(super) ignored_fields: BTreeSet<String>,
    /// Whether we ordered Jepsen's events by their position in the file, although their `time` fields suggest
    /// another order.
    pub(super) unordered: bool,
}

fn read_file(file: &Path) -> Result<String, String> {
    if fs::metadata(file).is_ok_and(|metadata| metadata.len() > FILE_GIB_MAX << 30) {
        return Err(format!("the file is larger than {FILE_GIB_MAX} GiB: record a shorter history"));
    }
    fs::read_to_string(file).map_err(|error| match error.kind() {
        ErrorKind::InvalidData => {
            "the file is not UTF-8: convert it, for example with `iconv -f UTF-16 -t UTF-8`".to_owned()
        }
        _ => error.to_string(),
    })
}

/// Reads `files` as one history.
pub(super) fn read<O: DeserializeOwned, R: DeserializeOwned>(
    files: &[PathBuf],
    args: &HistoryArgs,
    warnings: &mut Warnings,
) -> Result<History<O, R>, String> {
    let mut reader = Reader { model: args.model, by_time: args.merge, ..Reader::default() };
    let (mut builder, mut calls) = (Builder::default(), 0);
    for file in files {
        let failed = |why: String| format!("{}: {why}", file.display());
        let text = read_file(file).map_err(failed)?;
        let mut is_history = false;
        let mut visit = |line, mut record: Record| {
            is_history |= record.contains_key("quorate_history");
            let Some(Event { client, at, kind }) = reader.event(line, &mut record, warnings)? else {
                return Ok(());
            };
            is_history = true;
            calls += usize::from(matches!(kind, EventKind::Called(..)));
            if calls > Limits::default().calls_max {
                return Err("more calls than the limit allows".to_owned());
            }
            let kind = match kind {
                EventKind::Called(key, operation) => EventKind::Called(key, typed("call", &operation)?),
                EventKind::Returned(outcome) => EventKind::Returned(typed("ok", &outcome)?),
                EventKind::Failed => EventKind::Failed,
                EventKind::Unknown => EventKind::Unknown,
            };
            let hint = if files.len() > 1 {
                " (with --merge, a number means the same client in all files)"
            } else {
                ""
            };
            builder.push(Event { client, at, kind }).map_err(|error| format!("{error}{hint}"))
        };
        records::for_each(&text, &mut visit).map_err(failed)?;
        if !is_history {
            let start: String = text.chars().take(SHOWN_CHARACTERS).collect();
            return Err(failed(format!(
                "not a history: no event was found in a file that begins with {start:?}; `history --help` shows \
                 the formats"
            )));
        }
    }
    Ok(builder.finish().with_names(reader.keys.into_iter().map(|(name, key)| (key, name))))
}

/// Deserialises `value`. `field` names it in the error message.
pub(super) fn typed<T: DeserializeOwned>(field: &str, value: &Value) -> Result<T, String> {
    T::deserialize(value).map_err(|error| format!("`{field}` is {value}: {error}"))
}

fn required(record: &mut Record, field: &str) -> Result<Value, String> {
    optional(record, field)
        .ok_or_else(|| format!("the event has no `{field}`; `history --help` shows the formats"))
}

fn optional(record: &mut Record, field: &str) -> Option<Value> {
    record.remove(field).filter(|value| !value.is_null())
}

/// Takes a field whose value is a keyword, such as `:invoke`. In JSON it may be written with or without the
/// colon.
fn keyword(record: &mut Record, field: &str) -> Result<String, String> {
    Ok(name(required(record, field)?).trim_start_matches(':').to_lowercase())
}

/// Parses a timestamp. It may be a string, because JSON writers often quote large integers to avoid rounding
/// them.
fn time(field: &str, value: Value) -> Result<u64, String> {
    let text = name(value);
    text.parse()
        .map_err(|_| format!("`{field}` is {text}: a time is a whole number, for example of nanoseconds"))
}

/// An event whose operation or outcome is still JSON.
type JsonEvent = Event<Value, Value>;

#[derive(Default)]
struct Reader {
    model: Model,
    /// Whether Jepsen's events are ordered by `time`, not by their position.
    by_time: bool,
    keys: BTreeMap<String, Key>,
    named_clients: BTreeMap<String, Client>,
    open: BTreeMap<Client, Invocation>,
    position: u64,
    latest_invocation: u64,
}

impl Reader {
    /// Converts a record into an event. Returns `None` for a file header, and for the events of Jepsen's
    /// nemesis (its fault injector).
    fn event(
        &mut self,
        line: usize,
        record: &mut Record,
        warnings: &mut Warnings,
    ) -> Result<Option<JsonEvent>, String> {
        let has = |field| record.contains_key(field);
        let is_jepsen = (has("process") || has("f")) && !(has("client") && has("at"));
        let event = match record.remove("quorate_history") {
            Some(version) if name(version.clone()) != VERSION.to_string() => {
                return Err(format!(
                    "version {version} is not supported: this release only reads version {VERSION}"
                ));
            }
            Some(_) if record.values().any(|value| value[0].is_object()) => {
                return Err("the header contains a list of events: save that list alone".to_owned());
            }
            Some(_) => None,
            None if !is_jepsen => Some(self.native(record)?),
            None if matches!(record.get("process").and_then(Value::as_str), Some("nemesis" | ":nemesis")) => {
                return Ok(None);
            }
            None => Some(self.jepsen(line, record, warnings)?),
        };
        let room = IGNORED_MAX - warnings.ignored_fields.len();
        warnings.ignored_fields.extend(record.keys().take(room).cloned());
        Ok(event)
    }

    fn native(&mut self, record: &mut Record) -> Result<JsonEvent, String> {
        let (client, at) = (self.client(required(record, "client")?), time("at", required(record, "at")?)?);
        let mut flag = |field| optional(record, field).map_or(Ok(false), |value| typed(field, &value));
        let (failed, unknown, key) = (flag("failed")?, flag("unknown")?, optional(record, "key"));
        let kind = match (optional(record, "call"), optional(record, "ok"), failed, unknown) {
            (Some(operation), None, false, false) => EventKind::Called(self.key(key), operation),
            (None, Some(outcome), false, false) => EventKind::Returned(outcome),
            (None, None, true, false) => EventKind::Failed,
            (None, None, false, true) => EventKind::Unknown,
            _ => {
                return Err(
                    "an event must have exactly one of `call`, `ok`, `failed` and `unknown`".to_owned()
                );
            }
        };
        Ok(Event { client, at, kind })
    }

    fn jepsen(
        &mut self,
        line: usize,
        record: &mut Record,
        warnings: &mut Warnings,
    ) -> Result<JsonEvent, String> {
        let (client, function) = (self.client(required(record, "process")?), keyword(record, "f")?);
        let (key, value) = (optional(record, "key"), optional(record, "value").unwrap_or_default());
        let time = optional(record, "time").map(|value| time("time", value));
        let known_time = time.clone().and_then(Result::ok);
        record.retain(|field, _| !["index", "error"].contains(&field.as_str()));
        let open = self.open.remove(&client);
        let kind = match keyword(record, "type")?.as_str() {
            "invoke" => {
                let (invocation, operation) = Invocation::new(self.model, function, &value)?;
                if key.is_some() && invocation.key.is_some() {
                    return Err(format!(
                        "the value is {value}: beside a `key`, it must be a number or a string"
                    ));
                }
                let key = self.key(key.or_else(|| invocation.key.clone()));
                self.open.insert(client, invocation);
                self.latest_invocation = self.latest_invocation.max(known_time.unwrap_or(0));
                EventKind::Called(key, operation)
            }
            "ok" => {
                EventKind::Returned(open.ok_or("an `ok` without an `invoke`")?.complete(&function, value)?)
            }
            "fail" => EventKind::Failed,
            "info" => EventKind::Unknown,
            other => return Err(format!("`type` is `{other}`: expected invoke, ok, fail or info")),
        };
        warnings.unordered |= !self.by_time && known_time.is_some_and(|time| time < self.latest_invocation);
        // Without `--merge`, an event's time is its position in the file. We use the line number where we
        // can, so that a violation points into the file, and count up if several events share a line.
        self.position = (self.position + 1).max(line as u64);
        let at =
            if self.by_time { time.ok_or("--merge needs a `time` in every event")?? } else { self.position };
        Ok(Event { client, at, kind })
    }

    fn key(&mut self, key: Option<Value>) -> Key {
        let next = Key(self.keys.len() as u64);
        *self.keys.entry(name(key.unwrap_or_default())).or_insert(next)
    }

    fn client(&mut self, client: Value) -> Client {
        let name = name(client);
        let named = u32::try_from(self.named_clients.len()).unwrap_or(u32::MAX);
        let next = Client(FIRST_NAMED_CLIENT.saturating_add(named));
        name.parse().map_or_else(|_| *self.named_clients.entry(name).or_insert(next), Client)
    }
}
