//! The room for a payload in a message. A machine refuses a request that it could never send.
//!
//! The check runs at the request, and changes no configuration. So a node still recovers and receives larger payloads.
#![allow(dead_code, reason = "each family uses a part, and each is a feature")]

use super::{Context, Machine};

/// An upper bound for the encoding of a trial message without its payload.
const TRIAL_BYTES: usize = 64;
/// Covers [`TRIAL_BYTES`], and the growth of ids and counters between the trial and the last message with the payload.
pub(crate) const HEADER_BYTES: usize = 128;
/// The longest encoding of a `u64`.
pub(crate) const NUMBER_BYTES: usize = 10;

/// The most bytes of a payload in a message that also has a list of `list_bytes`.
pub(crate) fn payload_room<Mc: Machine>(list_bytes: usize, cx: &impl Context<Mc>) -> usize {
    cx.max_message_bytes().saturating_sub(HEADER_BYTES).saturating_sub(list_bytes)
}

/// The size of the payload of `trial`: what it has `declared`, as far as its encoding agrees.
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
