//! Commands whose encoding is longer than their [`size_bytes`](Payload::size_bytes).
//!
//! The limits of an append count declared sizes. A leader would repeat for ever an append that its transport drops as too long. So
//! it measures: it refuses a command that fits no message, and splits an append that exceeds one.

use core::slice;

use super::propose::trial_append;
use super::{Index, Message, Payload, Position, Raft};
use crate::id::NodeId;
use crate::machine::Context;
use crate::machine::room::{payload_bytes, payload_room};

/// Whether `command` fits into an append of its own.
pub(super) fn is_sendable<C: Payload>(command: &C, cx: &impl Context<Raft<C>>) -> bool {
    // `max_command_bytes` limits the declared size.
    let declared = 0;
    payload_bytes(declared, &|| trial_append(slice::from_ref(command)), cx) <= payload_room(0, cx)
}

/// Sends an append. One that is too long leaves as consecutive appends, as if the batches had been smaller.
#[inline]
pub(super) fn send_append<C: Payload>(to: NodeId, append: Message<C>, cx: &mut impl Context<Raft<C>>) {
    let is_too_long = || cx.encoded_bytes(&|| append.clone()).is_some_and(|it| it > cx.max_message_bytes());
    if matches!(&append, Message::AppendEntries { entries, .. } if entries.len() > 1) && is_too_long() {
        send_halves(to, append, cx);
    } else {
        cx.send_immediate(to, append);
    }
}

#[cold]
fn send_halves<C: Payload>(to: NodeId, append: Message<C>, cx: &mut impl Context<Raft<C>>) {
    let Message::AppendEntries { term, session, prev, entries, commit } = append else { return };
    let half = entries.len() / 2;
    let first = entries.part(0..half);
    let Some(last) = first.last() else { return };
    let middle = Position { term: last.term, index: Index(prev.index.0.saturating_add(half as u64)) };
    for (prev, entries) in [(prev, first), (middle, entries.part(half..entries.len()))] {
        send_append(to, Message::AppendEntries { term, session, prev, entries, commit }, cx);
    }
}
