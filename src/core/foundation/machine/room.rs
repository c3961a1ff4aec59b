//! Computes how large a payload can be and still fit into a message, so that a machine can reject a request
//! that it could never send.
//!
//! To measure a payload, the machine wraps it in a *trial message*, which is encoded but never sent. The
//! check applies only to new requests and does not change the configuration. So a node can still recover
//! larger payloads from its disk, and receive them from its peers.
#![allow(dead_code, reason = "each family uses a part, and each is a feature")]

use super::{Context, Machine};

/// An upper bound for the encoding of a trial message without its payload.
const TRIAL_BYTES: usize = 64;
/// The bytes that a message reserves for everything but its payload. This is more than [`TRIAL_BYTES`],
/// because the real messages may have larger ids and counters than the trial message, and those take more
/// bytes to encode.
pub(crate) const HEADER_BYTES: usize = 128;
/// The longest encoding of a `u64`.
pub(crate) const NUMBER_BYTES: usize = 10;

/// The largest payload that fits into a message, if the message must also carry a list that takes
/// `list_bytes`.
pub(crate) fn payload_room<Mc: Machine>(list_bytes: usize, cx: &impl Context<Mc>) -> usize {
    cx.max_message_bytes().saturating_sub(HEADER_BYTES).saturating_sub(list_bytes)
}

/// The size of the payload in the message `trial`. The application has `declared` a size, which may be wrong,
/// so it is clamped to the range that the encoded length of `trial` allows. If the driver encodes nothing,
/// `declared` is trusted.
pub(crate) fn payload_bytes<Mc: Machine>(
    declared: usize,
    trial: &dyn Fn() -> Mc::Message,
    cx: &impl Context<Mc>,
) -> usize {
    cx.encoded_bytes(trial).map_or(declared, |bytes| declared.clamp(bytes.saturating_sub(TRIAL_BYTES), bytes))
}

/// The length of `number` in the wire format.
pub(crate) const fn number_bytes(number: u64) -> usize {
    (number | 1).ilog2() as usize / 7 + 1
}
