//! A state as bytes, for an application that stores it by itself.

use alloc::vec::Vec;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::kernel::{History, Part};
use super::packing::Form;
use super::serial::Lenient;
use super::shape::{Shape, misfit};
use super::store::Derived;
use super::{Crdt, DotStore};
use crate::clock::CausalContext;
use crate::wire::{self, DecodeError, EncodeError};

/// A label that is mixed into the checksum, so that stored bytes of another kind are not accepted as a CRDT
/// state.
const PLACE: &[u8] = b"crdt";

/// The first byte of a packed state, as releases before 0.2 wrote it.
const PACKED_VERSION: u8 = 2;

/// The first byte of their format that has the latest steps of the [journal](super::journal) before a packed
/// state.
const JOURNAL_VERSION: u8 = 3;

/// The first byte of today's format: the steps, the [shape](super::shape), and the state in either form. An
/// older release reports an unknown version.
const SHAPE_VERSION: u8 = 4;

/// The saved journal may take at most one byte for this many bytes of state. A small state therefore saves no
/// journal, which is fine because its patches are short anyway.
const STATE_BYTES_PER_STEP_BYTE: usize = 32;

/// Steps of the journal, newest first.
type SavedSteps = Vec<(CausalContext, History)>;

impl<S: DotStore + Serialize + DeserializeOwned> Crdt<S> {
    /// The state as bytes, with a version, a checksum and a check of the type. They contain no [`Replica`](super::Replica), so any node can load them.
    ///
    /// Lists are [packed](super::Delta::packed). A longer state with lists also notes its latest changes, so that
    /// [patches](Self::patch) are short after a load. Equal states can therefore have different bytes. For an earlier release, use
    /// [`save_unpacked`](Self::save_unpacked).
    ///
    /// # Errors
    /// [`EncodeError::Unreadable`], if a key or a value would not read back as written.
    pub fn save(&self) -> Result<Vec<u8>, EncodeError> {
        let is_packed = self.history.is_worth_packing::<S>() && self.has(Part::Place);
        let state = if is_packed { self.encode_packed()? } else { checked(self)? };
        let steps = self.latest_steps(if is_packed { state.len() / STATE_BYTES_PER_STEP_BYTE } else { 0 });
        let foreign = self.history.needed(&self.store, &self.foreign.0);
        let shape = foreign.extended_by(&self.store).map_err(|_| EncodeError::Unreadable)?;
        let mut header = Vec::new();
        wire::encode(&(steps, shape), usize::MAX, &mut header)?;
        Ok([&[SHAPE_VERSION], with_checksum([header, state].concat()).as_slice()].concat())
    }

    fn encode_packed(&self) -> Result<Vec<u8>, EncodeError> {
        // Only the application's keys and values need the read-back check. Most of a list's bytes are dots and
        // places, so check a copy without them.
        checked(&self.in_form(Form::Values).store)?;
        let mut bytes = Vec::new();
        wire::encode(&self.in_form(Form::Packed), usize::MAX, &mut bytes)
            .map_err(|_| EncodeError::Unreadable)?;
        Ok(bytes)
    }

    /// The newest steps of the journal that fit into `room` bytes when they are encoded.
    fn latest_steps(&self, mut room: usize) -> SavedSteps {
        let mut steps = SavedSteps::new();
        for (events, history) in self.journal.0.latest() {
            let step =
                (events.clone(), History { form: Derived(history.best_form::<S>()), ..history.clone() });
            let bytes = postcard::to_vec(&step).ok();
            let Some(rest) = bytes.and_then(|bytes| room.checked_sub(bytes.len())) else { break };
            room = rest;
            steps.push(step);
        }
        steps
    }

    /// As [`save`](Self::save), in version 1, which every release reads. It has no check of the type, and a text takes about five
    /// times the space.
    ///
    /// # Errors
    /// As for [`save`](Self::save).
    pub fn save_unpacked(&self) -> Result<Vec<u8>, EncodeError> {
        checked(self).map(with_checksum)
    }

    /// The state that [`save`](Self::save) wrote, and a replica of `node` with a new random epoch. So no dot is used twice, however
    /// old the bytes are and however often they are loaded. Each epoch with a change remains in the causal context, with 32 bytes.
    ///
    /// # Errors
    /// As for [`from_saved`](Self::from_saved).
    #[cfg(feature = "std")]
    #[cfg_attr(
        all(target_family = "wasm", not(target_os = "emscripten")),
        deprecated = "panics in WebAssembly: use `from_saved` and `Replica::new`"
    )]
    #[allow(deprecated, reason = "this function has the same warning")]
    pub fn load(bytes: &[u8], node: crate::id::NodeId) -> Result<(Self, super::Replica), DecodeError> {
        Ok((Self::from_saved(bytes)?, super::Replica::fresh(node)))
    }

    /// The state that [`save`](Self::save) wrote, to read or to merge it. To change it, create a replica with a new random epoch,
    /// as `load` does with the feature `std`.
    ///
    /// # Errors
    /// [`DecodeError`], if the bytes are damaged or do not fit the type. If they were saved with another type,
    /// the error is [`ChangedType`](DecodeError::ChangedType).
    pub fn from_saved(bytes: &[u8]) -> Result<Self, DecodeError> {
        let ((steps, shape), bytes): ((SavedSteps, Shape), _) = match bytes {
            [SHAPE_VERSION, rest @ ..] => take_header(wire::without_checksum(rest, PLACE)?)?,
            [JOURNAL_VERSION, rest @ ..] => {
                let (steps, state) = take_header(wire::without_checksum(rest, PLACE)?)?;
                ((steps, Shape::default()), state)
            }
            [PACKED_VERSION, rest @ ..] | rest => (Default::default(), wire::without_checksum(rest, PLACE)?),
        };
        // Deserialising a state verifies that its entries are sorted and valid, so we can skip the usual
        // check of encoding it again and comparing the bytes.
        let mut state: Self = wire::Encoding::decode(bytes).map_err(|_| {
            // The checksum is right, so the type has changed. The store comes first, and decodes by itself if
            // the difference is in a field of a `Document`.
            let field = take_header::<Lenient<S>>(bytes).ok().and_then(|(Lenient(store), _)| misfit(&store));
            DecodeError::ChangedType { field: field.unwrap_or_default() }
        })?;
        let check = shape.check(&state.store).map_err(|_| DecodeError::Malformed)?;
        state.foreign.0 = check.into_foreign().map_err(|field| DecodeError::ChangedType { field })?;
        state.unpack();
        for (events, history) in steps.into_iter().rev() {
            state.journal.0.note(events, &history);
        }
        Ok(state)
    }
}

/// Decodes the first value in `bytes`, and returns it with the remaining bytes.
fn take_header<H: DeserializeOwned>(bytes: &[u8]) -> Result<(H, &[u8]), DecodeError> {
    let body = bytes.strip_prefix(&[wire::VERSION]).ok_or(DecodeError::Malformed)?;
    postcard::take_from_bytes(body).map_err(|_| DecodeError::Malformed)
}

/// Encodes a value and checks that it reads back unchanged. Every failure is reported as `Unreadable`: a
/// record checks its own values while it is encoded, and postcard discards the reason if that check fails.
fn checked<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>, EncodeError> {
    wire::Encoding::Postcard.encode(value).map_err(|_| EncodeError::Unreadable)
}

fn with_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.extend(wire::checksum(&[PLACE, &bytes]).to_le_bytes());
    bytes
}
