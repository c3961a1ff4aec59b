//! Splits a history file into records. The content determines the syntax: JSON, EDN, or lines of a Jepsen log.

use clojure_reader::edn::{self, Edn};
use serde_json::{Map, Value};

/// The fields of one event. Keywords of EDN are strings without their colon.
pub(super) type Record = Map<String, Value>;

/// Receives each record with the number of its first line.
type Visitor<'a> = dyn FnMut(usize, Record) -> Result<(), String> + 'a;

/// The maximum nesting depth of EDN values. It is the same limit that `serde_json` applies to JSON.
const DEPTH_MAX: usize = 128;

/// Visits the records of `text` in order. An error names its line.
pub(super) fn for_each(text: &str, visit: &mut Visitor<'_>) -> Result<(), String> {
    // We would take such lines for one, and so miss the events after a comment or after another event.
    if let Some((at, _)) = text.match_indices('\r').find(|(at, _)| !text[at + 1..].starts_with(['\r', '\n']))
    {
        let line = 1 + text[..at].matches('\n').count();
        return Err(format!(
            "line {line}: a carriage return has no line feed: end each line with LF or CR LF"
        ));
    }
    let start = skip_separators(text);
    let (mut rest, close) = match start.split_at_checked(1) {
        Some(("[", rest)) => (skip_separators(rest), Some(']')),
        Some(("(", rest)) => (skip_separators(rest), Some(')')),
        _ => (start, None),
    };
    let parse = match rest.strip_prefix('{') {
        Some(fields) if fields.trim_start().starts_with('"') => first_json,
        _ if rest.starts_with(['{', '#']) => first_edn,
        _ => return log(start, 1 + text[..text.len() - start.len()].matches('\n').count(), visit),
    };
    let (mut line, mut counted) = (1, 0);
    loop {
        let offset = text.len() - rest.len();
        line += text[counted..offset].matches('\n').count();
        counted = offset;
        let failed = |why: &str| format!("line {line}: {why}");
        match close.and_then(|close| rest.strip_prefix(close)).map(skip_separators) {
            Some("") => return Ok(()),
            Some(_) => return Err(failed("more text follows the list of events")),
            None if rest.is_empty() && close.is_none() => return Ok(()),
            None if rest.is_empty() => {
                return Err(failed("the list of events is not closed: is the file complete?"));
            }
            None => {}
        }
        let (Value::Object(mut record), after) = parse(rest).map_err(|why| failed(&why))? else {
            return Err(failed("expected an event in braces"));
        };
        record.values_mut().for_each(drop_zero_fractions);
        visit(line, record).map_err(|why| failed(&why))?;
        rest = skip_separators(after);
    }
}

/// Parses a value from the command line or from a column of a log: as JSON, as EDN, or else as plain text.
pub(super) fn value(text: &str) -> Value {
    match serde_json::from_str(text).map(|value| (value, "")).or_else(|_| first_edn(text)) {
        Ok((value, "")) => value,
        _ => text.into(),
    }
}

/// Skips blanks, commas, comments and byte order marks between records.
fn skip_separators(mut text: &str) -> &str {
    loop {
        text = text.trim_start_matches(|c: char| c.is_whitespace() || c == ',' || c == '\u{feff}');
        if ![";", "# ", "//"].iter().any(|comment| text.starts_with(comment)) {
            return text;
        }
        text = text.split_once('\n').map_or("", |(_, rest)| rest);
    }
}

/// Reads `5.0` as `5`, unless the number is so large that it may have been rounded.
#[allow(clippy::cast_possible_truncation, reason = "a whole number of at most 53 bits")]
fn drop_zero_fractions(value: &mut Value) {
    match (value.as_f64(), value) {
        (_, Value::Array(items)) => items.iter_mut().for_each(drop_zero_fractions),
        (_, Value::Object(fields)) => fields.values_mut().for_each(drop_zero_fractions),
        (Some(number), value) if number.fract() == 0.0 && number.abs() < 9e15 => {
            *value = (number as i64).into();
        }
        _ => {}
    }
}

fn first_json(text: &str) -> Result<(Value, &str), String> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter();
    let value = values.next().transpose().map_err(|error| format!("invalid JSON: {error} of this event"))?;
    Ok((value.unwrap_or_default(), &text[values.byte_offset()..]))
}

fn first_edn(text: &str) -> Result<(Value, &str), String> {
    let (value, rest) = edn::read(text).map_err(|error| format!("invalid EDN: {:?}", error.code))?;
    Ok((to_json(&value, DEPTH_MAX).ok_or("the EDN is nested too deeply")?, rest))
}

fn to_json(edn: &Edn<'_>, depth: usize) -> Option<Value> {
    let inner = |edn| to_json(edn, depth.checked_sub(1)?);
    Some(match edn {
        Edn::Nil => Value::Null,
        Edn::Bool(flag) => (*flag).into(),
        Edn::Int(number) => (*number).into(),
        Edn::Double(number) if number.is_finite() => number.0.into(),
        Edn::Key(text) | Edn::Symbol(text) | Edn::Str(text) => text.as_ref().into(),
        Edn::Vector(items) | Edn::List(items) => items.iter().map(inner).collect::<Option<_>>()?,
        Edn::Map(fields) => fields
            .iter()
            .map(|(key, value)| Some((name(inner(key)?), inner(value)?)))
            .collect::<Option<_>>()?,
        Edn::Tagged(_, value) => inner(value)?,
        other => other.to_string().into(),
    })
}

/// Converts a value into a string, for use as the name of a field, a key or a client.
pub(super) fn name(value: Value) -> String {
    match value {
        Value::String(text) => text,
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

/// Visits the lines that contain `PROCESS :TYPE :FUNCTION VALUE`, after any prefix. Other lines are log messages.
fn log(text: &str, first_line: usize, visit: &mut Visitor<'_>) -> Result<(), String> {
    for (line, text) in (first_line..).zip(text.lines()) {
        let visited = log_line(text).and_then(|record| record.map_or(Ok(()), |record| visit(line, record)));
        visited.map_err(|why| format!("line {line}: {why}"))?;
    }
    Ok(())
}

fn log_line(mut text: &str) -> Result<Option<Record>, String> {
    let mut before = "";
    while !text.is_empty() {
        let (word, rest) = first_word(text);
        let (kind, columns) = first_word(rest);
        // A number that directly follows a keyword is not a process number. It belongs to a map in some log
        // message, as in `:count 3 :ok 2`.
        let process = word.parse::<u64>().ok().filter(|_| !before.trim_start_matches('{').starts_with(':'));
        if let (Some(process), ":invoke" | ":ok" | ":fail" | ":info") = (process, kind) {
            let (function, columns) = first_word(columns);
            // The value may be followed by an error message. If the columns are separated by tabs, we take
            // the next column, which may be unquoted text. Otherwise we parse one EDN value.
            let value = match kind {
                ":fail" | ":info" => Value::Null,
                _ if columns.is_empty() => return Err("the event has no value: is the line complete?".into()),
                _ if rest.contains('\t') => value(columns.split('\t').next().unwrap_or_default().trim()),
                _ => first_edn(columns)?.0,
            };
            let fields = [
                ("process", process.into()),
                ("type", kind.into()),
                ("f", function.into()),
                ("value", value),
            ];
            return Ok(Some(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()));
        }
        (before, text) = (word, rest);
    }
    Ok(None)
}

fn first_word(text: &str) -> (&str, &str) {
    text.split_once(char::is_whitespace).map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
}
