//! Serde support for an `Option<Backoff>` in a configuration file. An omitted key means the default backoff,
//! and TOML has no null, so `None` is written as `false`.

use core::fmt;

use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{Error, MapAccess, SeqAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::resilience::Backoff;

pub(super) fn serialize<S: Serializer>(backoff: &Option<Backoff>, sink: S) -> Result<S::Ok, S::Error> {
    match backoff {
        None if sink.is_human_readable() => sink.serialize_some(&false),
        _ => backoff.serialize(sink),
    }
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(source: D) -> Result<Option<Backoff>, D::Error> {
    #[derive(Deserialize)]
    #[serde(transparent)]
    struct Present(#[serde(deserialize_with = "present")] Option<Backoff>);

    Ok(Option::<Present>::deserialize(source)?.and_then(|it| it.0))
}

fn present<'de, D: Deserializer<'de>>(source: D) -> Result<Option<Backoff>, D::Error> {
    if source.is_human_readable() {
        source.deserialize_any(BackoffOrFalse)
    } else {
        Backoff::deserialize(source).map(Some)
    }
}

/// Accepts a backoff or `false`. We use a visitor because an untagged enum would hide the error message that
/// names a misspelt key.
struct BackoffOrFalse;

impl<'de> Visitor<'de> for BackoffOrFalse {
    type Value = Option<Backoff>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a backoff with `first` and `max`, or `false` for no retry")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Self::Value, E> {
        if value { Err(E::invalid_value(Unexpected::Bool(value), &self)) } else { Ok(None) }
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        Backoff::deserialize(MapAccessDeserializer::new(map)).map(Some)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, fields: A) -> Result<Self::Value, A::Error> {
        Backoff::deserialize(SeqAccessDeserializer::new(fields)).map(Some)
    }
}
