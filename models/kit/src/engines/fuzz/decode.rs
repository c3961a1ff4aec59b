//! Fuzzes decoders. Bytes must decode to a value or a typed error, and each value must have exactly one encoding.

use std::fmt::Debug;

use arbitrary::{Arbitrary, Result as Drawn, Unstructured};
use quorate::machine::{EffectOf, InputOf, Machine, RecordOf};
use quorate::wire::{self, DecodeError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Outcome;
use super::frame::crc32;
use super::start::summarised;
use super::subject::{MachineOf, Subject};

/// The maximum number of byte edits that we apply to a valid encoding.
const EDITS_MAX: u8 = 3;
/// The maximum length of a `place`, the bytes that name where a value is stored and that its checksum also
/// covers.
const PLACE_MAX: usize = 16;

const ONE_ENCODING: &str = "each decoded value has exactly one encoding";

/// A type that can be decoded.
pub trait Data: Serialize + DeserializeOwned + PartialEq + Debug {}
impl<T: Serialize + DeserializeOwned + PartialEq + Debug> Data for T {}

/// Data that can be drawn from bytes, too.
pub trait ArbitraryData: Data + for<'a> Arbitrary<'a> {}
impl<T: Data + for<'a> Arbitrary<'a>> ArbitraryData for T {}

/// Decodes the data of a machine: its messages, what it stores, plain and with a checksum, and what trace files hold.
/// The first byte selects the type.
///
/// # Errors
/// The violated property.
pub fn data<S: Subject>(bytes: &[u8]) -> Outcome
where
    MachineOf<S>: Machine<Message: ArbitraryData, Cell: ArbitraryData, Entry: ArbitraryData>,
    RecordOf<MachineOf<S>>: ArbitraryData,
    InputOf<MachineOf<S>>: ArbitraryData,
    EffectOf<MachineOf<S>>: ArbitraryData,
{
    summarised::<S, _>("fuzz::data", "each message, record, input and effect survives its encoding", || {
        let Some((which, rest)) = bytes.split_first() else { return Ok(0) };
        let decoded = match which % 8 {
            0 => decode_mutated::<<MachineOf<S> as Machine>::Message>(rest)?.is_some(),
            1 => decode_mutated::<RecordOf<MachineOf<S>>>(rest)?.is_some(),
            2 => seal_round_trip::<<MachineOf<S> as Machine>::Cell>(rest)?.is_some(),
            3 => seal_round_trip::<<MachineOf<S> as Machine>::Entry>(rest)?.is_some(),
            4 => decode_mutated::<InputOf<MachineOf<S>>>(rest)?.is_some(),
            5 => decode_mutated::<EffectOf<MachineOf<S>>>(rest)?.is_some(),
            6 => json_round_trip::<InputOf<MachineOf<S>>>(rest)?.is_some(),
            _ => json_round_trip::<EffectOf<MachineOf<S>>>(rest)?.is_some(),
        };
        Ok(u64::from(decoded))
    })
}

/// Decodes `bytes`; `None` if they are not a valid encoding.
///
/// # Errors
/// The violated property: a decoded value must encode to the same bytes, and these must decode to the same value.
pub fn decode<T: Data>(bytes: &[u8]) -> Result<Option<T>, String> {
    summarised::<T, _>("fuzz::decode", ONE_ENCODING, || {
        let Ok(value) = wire::decode::<T>(bytes) else { return Ok(None) };
        let mut again = Vec::new();
        wire::encode(&value, bytes.len(), &mut again).map_err(|error| format!("{error}: {value:?}"))?;
        if again != bytes {
            return Err(format!("{bytes:?} decode to {value:?}, which encodes to {again:?}"));
        }
        match wire::decode::<T>(&again) {
            Ok(same) if same == value => Ok(Some(value)),
            other => Err(format!("{value:?} decodes to {other:?}")),
        }
    })
}

/// Decodes `bytes` directly, or draws a value from them, encodes it, applies a few edits and decodes it. So the fuzzer
/// reaches encodings with a single error without having to discover the format. Without edits, the same value must be
/// decoded.
///
/// # Errors
/// The violated property.
pub fn decode_mutated<T: ArbitraryData>(bytes: &[u8]) -> Result<Option<T>, String> {
    decode_mutated_with(bytes, |u| u.arbitrary())
}

/// Like [`decode_mutated`], for a value drawn by `draw`.
///
/// # Errors
/// The violated property.
pub fn decode_mutated_with<T: Data>(
    bytes: &[u8],
    draw: impl FnOnce(&mut Unstructured<'_>) -> Drawn<T>,
) -> Result<Option<T>, String> {
    summarised::<T, _>("fuzz::decode_mutated", ONE_ENCODING, || {
        let mut u = Unstructured::new(bytes);
        let Some((&mode, raw)) = bytes.split_first() else { return Ok(None) };
        if mode > EDITS_MAX {
            return decode(raw);
        }
        let Ok((edits, value)) = arbitrary_edits(&mut u, draw) else { return Ok(None) };
        let mut encoded = Vec::new();
        wire::encode(&value, usize::MAX, &mut encoded).map_err(|error| format!("{error}: {value:?}"))?;
        if decode::<T>(&encoded)?.as_ref() != Some(&value) {
            return Err(format!("{value:?} is not decoded to the same value"));
        }
        edits.iter().for_each(|edit| edit.apply(&mut encoded));
        decode(&encoded)
    })
}

/// Encodes a value with a checksum and decodes it. This must only succeed at the same location, and any damage must be
/// detected.
///
/// # Errors
/// The violated property.
pub fn seal_round_trip<T: ArbitraryData>(bytes: &[u8]) -> Result<Option<T>, String> {
    summarised::<T, _>(
        "fuzz::seal_round_trip",
        "the checksum detects corruption and a wrong location",
        || {
            let mut u = Unstructured::new(bytes);
            let place = |u: &mut Unstructured<'_>| -> Drawn<Vec<u8>> {
                (0..u.int_in_range(0..=PLACE_MAX)?).map(|_| u.arbitrary()).collect()
            };
            let Ok((place, (edits, value))) =
                place(&mut u).and_then(|place| Ok((place, arbitrary_edits(&mut u, |u| u.arbitrary::<T>())?)))
            else {
                return Ok(None);
            };
            let mut sealed = Vec::new();
            wire::encode_with_checksum(&value, &place, usize::MAX, &mut sealed)
                .map_err(|error| format!("{error}: {value:?}"))?;
            if wire::decode_with_checksum::<T>(&sealed, &place).as_ref() != Ok(&value) {
                return Err(format!("{value:?} is not decoded to the same value at {place:?}"));
            }
            // Decoding at a different location must fail the checksum. We flip a single bit of the location, which a
            // CRC-32 always detects.
            let mut elsewhere = place.clone();
            elsewhere.first_mut().into_iter().for_each(|byte| *byte ^= 1);
            if elsewhere != place
                && wire::decode_with_checksum::<T>(&sealed, &elsewhere) != Err(DecodeError::Checksum)
            {
                return Err(format!("{value:?} of {place:?} is accepted at {elsewhere:?}"));
            }
            let mut body = sealed.split_off(sealed.len().saturating_sub(4));
            std::mem::swap(&mut body, &mut sealed);
            // Now corrupt the body in two ways. With a recomputed checksum, it must decode exactly like the same
            // bytes without a checksum. With the old checksum, it must be rejected.
            let before = body.clone();
            edits.iter().for_each(|edit| edit.apply(&mut body));
            let damaged = [body.as_slice(), &sealed].concat();
            let resealed = [body.as_slice(), &crc32(&[&place, &body]).to_le_bytes()].concat();
            if body != before
                && resealed != damaged
                && wire::decode_with_checksum::<T>(&damaged, &place).is_ok()
            {
                return Err(format!("damage is not detected: {damaged:?} at {place:?}"));
            }
            let (unsealed, plain) =
                (wire::decode_with_checksum::<T>(&resealed, &place), wire::decode::<T>(&body));
            if unsealed != plain {
                return Err(format!("sealed {unsealed:?}, plain {plain:?}"));
            }
            decode(&body)
        },
    )
}

/// Writes a value as JSON, as trace files do, and reads it back. Edited text must be a value or an error, and such a
/// value must survive the same round trip. A value can have several JSON texts, so the texts that are written are
/// compared, not those that were read.
///
/// # Errors
/// The violated property.
pub fn json_round_trip<T: ArbitraryData>(bytes: &[u8]) -> Result<Option<T>, String> {
    summarised::<T, _>("fuzz::json_round_trip", "each value is read back from its JSON", || {
        let mut u = Unstructured::new(bytes);
        let Ok((edits, value)) = arbitrary_edits(&mut u, |u| u.arbitrary::<T>()) else { return Ok(None) };
        let text = to_json(&value)?;
        if serde_json::from_str::<T>(&text).as_ref().ok() != Some(&value) {
            return Err(format!("{value:?} is not read back from {text}"));
        }
        let mut edited = text.into_bytes();
        edits.iter().for_each(|edit| edit.apply(&mut edited));
        let near = str::from_utf8(&edited).map(serde_json::from_str::<T>);
        let Ok(Ok(near)) = near else { return Ok(None) };
        let again = to_json(&near)?;
        match serde_json::from_str::<T>(&again) {
            Ok(same) if same == near && to_json(&same)? == again => Ok(Some(near)),
            other => Err(format!("{near:?} is {other:?} after {again}")),
        }
    })
}

fn to_json<T: Data>(value: &T) -> Result<String, String> {
    serde_json::to_string(value).map_err(|error| format!("{error}: {value:?}"))
}

/// Generates a list of edits, and the value to whose encoding they will be applied. The first byte determines
/// the number of edits.
fn arbitrary_edits<T>(
    u: &mut Unstructured<'_>,
    draw: impl FnOnce(&mut Unstructured<'_>) -> Drawn<T>,
) -> Drawn<(Vec<Edit>, T)> {
    let count = u.arbitrary::<u8>()?.min(EDITS_MAX);
    let edits = (0..count).map(|_| u.arbitrary()).collect::<Drawn<_>>()?;
    Ok((edits, draw(u)?))
}

/// An edit of an encoding.
#[derive(Clone, Copy, Debug, Arbitrary)]
enum Edit {
    Set { at: u16, to: u8 },
    Flip { at: u16, bit: u8 },
    Insert { at: u16, byte: u8 },
    Remove { at: u16 },
    Cut { at: u16 },
}

impl Edit {
    fn apply(self, bytes: &mut Vec<u8>) {
        let within = |at: u16, length: usize| usize::from(at).checked_rem(length).unwrap_or(0);
        let length = bytes.len();
        match self {
            Self::Set { at, to } => bytes.get_mut(within(at, length)).into_iter().for_each(|byte| *byte = to),
            Self::Flip { at, bit } => {
                bytes.get_mut(within(at, length)).into_iter().for_each(|byte| *byte ^= 1 << (bit % 8));
            }
            Self::Insert { at, byte } => bytes.insert(within(at, length + 1), byte),
            Self::Remove { at } => {
                if length > 0 {
                    bytes.remove(within(at, length));
                }
            }
            Self::Cut { at } => bytes.truncate(within(at, length)),
        }
    }
}
