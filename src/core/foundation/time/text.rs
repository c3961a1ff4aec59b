//! Lets configuration files give durations as text, such as `"250ms"` or `"1h 30m"`, as well as in serde's
//! own form. This only affects reading, and only human-readable formats. We have our own parser because the
//! usual crate for this needs the standard library.

use core::fmt;
use core::marker::PhantomData;
use core::time::Duration;

use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{Error, MapAccess, SeqAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer};

#[cfg(feature = "resilience")]
use crate::time::Delay;

const SECOND: u128 = 1_000_000_000;

/// Each unit, with its nanoseconds.
const UNITS: [(&str, u128); 9] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("ms", 1_000_000),
    ("s", SECOND),
    ("m", 60 * SECOND),
    ("min", 60 * SECOND),
    ("h", 3_600 * SECOND),
    ("d", 86_400 * SECOND),
];

pub(crate) fn duration<'de, D: Deserializer<'de>>(source: D) -> Result<Duration, D::Error> {
    text_or_fields(source)
}

pub(crate) fn optional<'de, D: Deserializer<'de>>(source: D) -> Result<Option<Duration>, D::Error> {
    #[derive(Deserialize)]
    #[serde(transparent)]
    struct Present(#[serde(deserialize_with = "duration")] Duration);

    Ok(Option::<Present>::deserialize(source)?.map(|it| it.0))
}

/// Deserializes a `Delay` from `min` and `max`, or from a single duration that is used for both.
#[cfg(feature = "resilience")]
pub(crate) fn delay<'de, D: Deserializer<'de>>(source: D) -> Result<Delay, D::Error> {
    #[derive(Deserialize)]
    #[serde(rename = "Delay", deny_unknown_fields)]
    struct Range {
        #[serde(deserialize_with = "duration")]
        min: Duration,
        #[serde(deserialize_with = "duration")]
        max: Duration,
    }

    impl From<Duration> for Range {
        fn from(both: Duration) -> Self {
            Self { min: both, max: both }
        }
    }

    text_or_fields(source).map(|Range { min, max }| Delay::between(min, max))
}

fn text_or_fields<'de, T, D>(source: D) -> Result<T, D::Error>
where
    T: Deserialize<'de> + From<Duration>,
    D: Deserializer<'de>,
{
    if source.is_human_readable() {
        source.deserialize_any(TextOrFields(PhantomData))
    } else {
        T::deserialize(source)
    }
}

struct TextOrFields<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de> + From<Duration>> Visitor<'de> for TextOrFields<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#"a duration such as "250ms", "1.5s" or "1h 30m" (units: ns, us, ms, s, m, h, d)"#)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        parse(text).map(T::from).ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
        T::deserialize(MapAccessDeserializer::new(map))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, fields: A) -> Result<T, A::Error> {
        T::deserialize(SeqAccessDeserializer::new(fields))
    }
}

/// Parses numbers with units, such as `1h 30m`. The units must be in descending order. `None` if the text is
/// invalid, is not a whole number of nanoseconds, or overflows a `Duration`.
fn parse(text: &str) -> Option<Duration> {
    let (mut rest, mut sum, mut last_unit) = (text.trim(), 0_u128, u128::MAX);
    loop {
        let (number, after) = split_while(rest, |it| it.is_ascii_digit() || it == '.');
        let (name, after) = split_while(after, char::is_alphabetic);
        let &(_, unit) = UNITS.iter().find(|(known, unit)| *known == name && *unit < last_unit)?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
        let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
        let part = fraction.parse::<u128>().ok()?.checked_mul(unit).filter(|part| part % scale == 0)?;
        sum = whole.parse::<u128>().ok()?.checked_mul(unit)?.checked_add(part / scale)?.checked_add(sum)?;
        if after.is_empty() {
            return Some(Duration::new((sum / SECOND).try_into().ok()?, (sum % SECOND).try_into().ok()?));
        }
        (rest, last_unit) = (after, unit);
    }
}

/// Splits `text` before the first character for which `belongs` is false, and trims leading whitespace from
/// the second part.
fn split_while(text: &str, belongs: fn(char) -> bool) -> (&str, &str) {
    let (prefix, rest) = text.split_at(text.find(|it| !belongs(it)).unwrap_or(text.len()));
    (prefix, rest.trim_start())
}
