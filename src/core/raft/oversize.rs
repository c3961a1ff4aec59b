//! Copes with commands whose encoding is longer than the [`size_bytes`](Payload::size_bytes) that the
//! application declares.
//!
//! The configured limits for an append count declared sizes, so an append within those limits can still be
//! too long for the transport. The transport would drop it, and the leader would retransmit it forever. So
//! the leader also measures the real encoding. It refuses a command that does not fit into any message, and
//! splits an append that is too long.

use core::slice;

use super::propose::trial_append;
use super::{Index, Message, Payload, Position, Raft};
use crate::id::NodeId;
use crate::machine::Context;
use crate::machine::room::{payload_bytes, payload_room};

/// Whether `command` fits into an append of its own.
pub(super) fn is_sendable<C: Payload>(command: &C, cx: &impl Context<Raft<C>>) -> bool {
    // `check_proposal` has already checked the declared size. Pass 0, so that only the encoded size counts
    // here.
    let declared = 0;
    payload_bytes(declared, &|| trial_append(slice::from_ref(command)), cx) <= payload_room(0, cx)
}

/// Sends an append. If its encoding is too long for the transport, splits it in halves until each part fits
/// or has only one entry.
#[inline(always)]
pub(super) fn send_append<C: Payload>(to: NodeId, append: Message<C>, cx: &mut impl Context<Raft<C>>) {
    let is_too_long = || cx.encoded_bytes(&|| append.clone()).is_some_and(|it| it > cx.max_message_bytes());
    if matches!(&append, Message::AppendEntries { entries, .. } if entries.len() > 1) && is_too_long() {
        send_halves(to, append, cx);
    } else {
        // The entries need not be on our own disk before we send them (thesis, 10.2.1). Our term is already
        // durable, and we count our own copy towards a commit only after its fsync.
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
