//! A state as bytes, for an application that stores it by itself.

use alloc::vec::Vec;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::kernel::{History, Part};
use super::packing::Form;
use super::store::Derived;
use super::{Crdt, DotStore};
use crate::clock::CausalContext;
use crate::wire::{self, DecodeError, EncodeError};

/// A label that is mixed into the checksum, so that stored bytes of another kind are not accepted as a CRDT
/// state.
const PLACE: &[u8] = b"crdt";

/// The first byte of a packed state. An older release then reports an unknown version, instead of a
/// misleading type mismatch.
const PACKED_VERSION: u8 = 2;

/// The first byte of the format that has the latest steps of the [journal](super::journal), followed by a
/// packed state.
const JOURNAL_VERSION: u8 = 3;

/// The saved journal may take at most one byte for this many bytes of state. A small state therefore saves no
/// journal, which is fine because its patches are short anyway.
const STATE_BYTES_PER_STEP_BYTE: usize = 32;

/// Steps of the journal, newest first.
type SavedSteps = Vec<(CausalContext, History)>;

impl<S: DotStore + Serialize + DeserializeOwned> Crdt<S> {
    /// The state as bytes, with a version and a checksum. They contain no [`Replica`](super::Replica), so any node can load them.
    ///
    /// Lists are [packed](super::Delta::packed). A longer state with lists also notes its latest changes, so that
    /// [patches](Self::patch) are short after a load. Equal states can therefore have different bytes. For an earlier release, use
    /// [`save_unpacked`](Self::save_unpacked).
    ///
    /// Do not merge a saved state with one that [anti-entropy](super::sync) has pruned since: removed entries would return, and
    /// counts would double. Back up its store instead.
    ///
    /// # Errors
    /// [`EncodeError::Unreadable`], if a key or a value would not read back as written.
    pub fn save(&self) -> Result<Vec<u8>, EncodeError> {
        if !self.history.is_worth_packing::<S>() || !self.has(Part::Place) {
            return self.save_unpacked();
        }
        let Self { store, history, .. } = self.in_form(Form::Packed);
        // Only `store` contains application values, so only `store` needs the read-back check. Reading back
        // the whole state would also build the index of every list, which is slow.
        let bytes = postcard::to_extend(&history, checked(&store)?).map_err(|_| EncodeError::Unsupported)?;
        let steps = self.latest_steps(bytes.len() / STATE_BYTES_PER_STEP_BYTE);
        if steps.is_empty() {
            return Ok([&[PACKED_VERSION], with_checksum(bytes).as_slice()].concat());
        }
        let bytes = [checked(&steps)?, bytes].concat();
        Ok([&[JOURNAL_VERSION], with_checksum(bytes).as_slice()].concat())
    }

    /// The newest steps of the journal that fit into `room` bytes when they are encoded.
    fn latest_steps(&self, mut room: usize) -> SavedSteps {
        let mut steps = SavedSteps::new();
        for (events, history) in self.journal.0.latest() {
            let step =
                (events.clone(), History { form: Derived(history.best_form::<S>()), ..history.clone() });
            let bytes = postcard::to_extend(&step, Vec::new()).ok();
            let Some(rest) = bytes.and_then(|bytes| room.checked_sub(bytes.len())) else { break };
            room = rest;
            steps.push(step);
        }
        steps
    }

    /// As [`save`](Self::save), in version 1, which every release reads. A text takes about five times the space.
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
    /// [`DecodeError`], if the bytes are damaged or do not fit the type. Their checksum is checked first, so
    /// [`Malformed`](DecodeError::Malformed) means that they were saved with another type, also of a single field.
    pub fn from_saved(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (steps, bytes) = match bytes {
            [JOURNAL_VERSION, rest @ ..] => take_steps(wire::without_checksum(rest, PLACE)?)?,
            [PACKED_VERSION, rest @ ..] | rest => (SavedSteps::new(), wire::without_checksum(rest, PLACE)?),
        };
        // Deserialising a state verifies that its entries are sorted and valid, so we can skip the usual
        // check of encoding it again and comparing the bytes.
        let mut state: Self = wire::Encoding::decode(bytes)?;
        state.unpack();
        for (events, history) in steps.into_iter().rev() {
            state.journal.0.note(events, &history);
        }
        Ok(state)
    }
}

/// Decodes the journal steps at the start of `bytes`. Returns them with the remaining bytes, which hold the
/// state.
fn take_steps(bytes: &[u8]) -> Result<(SavedSteps, &[u8]), DecodeError> {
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
