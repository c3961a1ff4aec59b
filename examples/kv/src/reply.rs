//! Replies, and their encodings in RESP2 and RESP3.

use std::fmt::Display;
use std::io::Write;

use bytes::Bytes;
use quorate::raft::{ChangeError, Refusal};
use quorate::replicated::{Cause, Error};

use crate::command::{Outcome, READ_BYTES_MAX};

/// The version of RESP on a connection. `HELLO` selects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Resp2 = 2,
    Resp3 = 3,
}

/// A reply to a request. RESP2 has only arrays and bulk strings for the last three variants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Null,
    Simple(&'static str),
    Error(String),
    Integer(i64),
    Bulk(Bytes),
    Array(Vec<Self>),
    Set(Vec<Self>),
    /// Keys and values, alternating.
    Map(Vec<Self>),
    /// Lines for humans.
    Text(String),
}

impl Reply {
    pub(crate) const OK: Self = Self::Simple("OK");
    pub(crate) const EMPTY: Self = Self::Array(Vec::new());

    /// An error. Control characters become spaces, so that text from a client cannot start a new line.
    pub(crate) fn error(text: impl Display) -> Self {
        Self::Error(text.to_string().replace(char::is_control, " "))
    }

    pub(crate) fn bulk(bytes: impl Into<Bytes>) -> Self {
        Self::Bulk(bytes.into())
    }

    pub(crate) fn map(fields: impl IntoIterator<Item = (&'static str, Self)>) -> Self {
        Self::Map(fields.into_iter().flat_map(|(name, value)| [Self::bulk(name), value]).collect())
    }

    /// Appends the start of an array, whose elements must follow.
    pub(crate) fn write_array_head(length: usize, out: &mut Vec<u8>) {
        let _ = write!(out, "*{length}\r\n");
    }

    /// Appends this reply to `out` without its elements, and returns the elements, which must follow. So the encoding of
    /// many large values is never in memory as a whole.
    pub(crate) fn write_head(self, protocol: Protocol, out: &mut Vec<u8>) -> Vec<Self> {
        let is_resp3 = protocol == Protocol::Resp3;
        // Writing to a vector cannot fail.
        let _ = match &self {
            Self::Null if is_resp3 => write!(out, "_"),
            Self::Null => write!(out, "$-1"),
            Self::Simple(text) => write!(out, "+{text}"),
            Self::Error(text) => write!(out, "-{text}"),
            Self::Integer(number) => write!(out, ":{number}"),
            Self::Bulk(bytes) => write!(out, "${}\r\n", bytes.len()).and_then(|()| out.write_all(bytes)),
            Self::Text(text) if is_resp3 => write!(out, "={}\r\ntxt:{text}", text.len() + 4),
            Self::Text(text) => write!(out, "${}\r\n{text}", text.len()),
            Self::Set(items) if is_resp3 => write!(out, "~{}", items.len()),
            Self::Map(items) if is_resp3 => write!(out, "%{}", items.len() / 2),
            Self::Array(items) | Self::Set(items) | Self::Map(items) => write!(out, "*{}", items.len()),
        };
        out.extend(b"\r\n");
        match self {
            Self::Array(items) | Self::Set(items) | Self::Map(items) => items,
            _ => Vec::new(),
        }
    }
}

impl From<Outcome> for Reply {
    fn from(outcome: Outcome) -> Self {
        let value = |value: Option<Bytes>| value.map_or(Self::Null, Self::Bulk);
        match outcome {
            Outcome::Ok => Self::OK,
            Outcome::Value(found) => value(found),
            Outcome::Values(found) => Self::Array(found.into_iter().map(value).collect()),
            Outcome::Integer(number) => Self::Integer(number),
            Outcome::NotAnInteger => Self::error("ERR value is not an integer or out of range"),
            Outcome::Overflow => Self::error("ERR increment or decrement would overflow"),
            Outcome::TooLarge => Self::error(format!(
                "ERR a transaction that writes may read {READ_BYTES_MAX} bytes: read this outside of it"
            )),
        }
    }
}

/// Clients repeat a request after `TRYAGAIN` and `CLUSTERDOWN`, so an unknown outcome must never have these codes.
impl From<Error> for Reply {
    fn from(error: Error) -> Self {
        let cause = match error {
            Error::Unknown(cause) => return Self::error(format!("ERR {cause}; outcome unknown")),
            Error::NotApplied(cause) => cause,
        };
        let code = match cause {
            Cause::TimedOut | Cause::Stopped => "CLUSTERDOWN",
            Cause::DiskFull(_) => "OOM",
            Cause::Refused(Refusal::MemberChange(ChangeError::InProgress)) => "TRYAGAIN",
            Cause::Refused(Refusal::MemberChange(ChangeError::NoLiveMajority(_))) => {
                return Self::error(format!("ERR {cause} (--force); not applied"));
            }
            Cause::Refused(Refusal::TooLarge { .. } | Refusal::MemberChange(_)) => "ERR",
            _ => "TRYAGAIN",
        };
        Self::error(format!("{code} {cause}; not applied"))
    }
}
