//! Ordered prepares, which avoid distributed deadlocks by lock ordering. Each participant is sent its prepare
//! (gets its *turn*) only after the previous one has voted.
//!
//! A participant holds its locks from the prepare until it learns the outcome. If all transactions visit the
//! participants in the same order, a transaction only waits for transactions that have got at least as far in
//! that order. So no cycle of waits can span two participants.
//!
//! **The order is not persisted.** A crash aborts every undecided transaction, so the order is never needed
//! after recovery. An abort is also sent to the participants that were never asked. They persist a tombstone,
//! and do not notify their application.
//!
//! **Participants that wait for their turn are sent an `Announce`.** While the transaction waits, later ones
//! can finish at such a participant and raise its low watermark (see `participant/table.rs`). Without the
//! announcement, the participant would reject the eventual prepare as too late.

use super::begin::send_prepare;
use super::{Coordinator, Transaction};
use crate::Payload;
use crate::commit::ids::TxId;
use crate::machine::Context;

/// Sends the prepare to the next participant in the order, if any is left. Called when a participant has
/// voted yes or read-only.
pub(super) fn ask_next<W: Payload>(
    tx: TxId,
    transaction: &mut Transaction<W>,
    cx: &mut impl Context<Coordinator<W>>,
) {
    if transaction.unasked.pop().is_none() {
        return;
    }
    // Restart the vote timeout. The first participant gets two full timer periods if the coordinator was
    // idle. `is_new_turn` skips the rest of the current period, so that later participants get at least as
    // long.
    transaction.vote_timer_expired = false;
    transaction.is_new_turn = true;
    transaction.unanswered = false;
    transaction.age = 0;
    send_prepare(tx, transaction, |_, _| true, cx);
}
