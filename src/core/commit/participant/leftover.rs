//! Aborts *leftover* work: what the application reports as prepared after its transaction has aborted here,
//! or without this participant having any record of it.
//!
//! A prepare may finish after its abort was carried out, and a store of release 0.1.4 may lack the record of
//! a prepare. In both cases we record an ordinary abort instruction, so that `Notice::Abort` is the only way in
//! which an application is told to undo work.

use super::table::{Lookup, State};
use super::{Participant, Request};
use crate::Payload;
use crate::commit::ids::{Outcome, TxId, Vote};
use crate::machine::Context;

impl Request {
    /// Whether the application says with this request that it may hold prepared work.
    pub(super) const fn reports_work(self) -> bool {
        matches!(self, Self::Vote { vote: Vote::Yes, .. } | Self::Fail { .. } | Self::QueryOutcome { .. })
    }
}

impl<W: Payload> Participant<W> {
    /// Called when we refuse a request that reports work for `tx`. Records an instruction to abort that work and
    /// returns its position, unless we know that the transaction has committed, or may still commit.
    pub(super) fn record_leftover(&mut self, tx: TxId, cx: &mut impl Context<Self>) -> Option<u64> {
        let outcome = Outcome::Abort;
        let lookup = self.lookup(tx);
        let is_unknown = matches!(lookup, Lookup::Unknown);
        let has_room = match lookup {
            _ if !self.can_be_prepared(tx) => return None,
            Lookup::Found(State::Decided { outcome: Outcome::Abort, heuristic_outcome: None, .. }) => true,
            // We have sent no yes vote for an unknown transaction, so we may abort it on our own.
            Lookup::Unknown
            | Lookup::BelowWatermark
            | Lookup::Found(State::Finished { outcome: Some(Outcome::Abort), heuristic_outcome: None }) => {
                self.table.counts.live < self.config.max_transactions
            }
            Lookup::Found(_) => return None,
        };
        let tombstone = State::Finished { outcome: Some(outcome), heuristic_outcome: None };
        // A host never lets an abort overtake its prepare, so a late vote needs no second abort. Its scan must
        // report an orphan before it aborts it, so it acts on the refusal instead. The tombstone stops a
        // delayed prepare from starting the transaction meanwhile.
        if self.config.is_hosted {
            if is_unknown {
                self.persist_state(tx, tombstone, cx);
            }
            return None;
        }
        // Take a new position even if an abort is still unconfirmed. The application may have carried that one
        // out before the prepare finished, and would skip its position as a duplicate.
        let position = self.journal.next_index();
        let pending = State::Decided { outcome, heuristic_outcome: None, done: false, position, work: None };
        // With a full table we still order the abort, but cannot keep it open until it is confirmed.
        self.persist_state(tx, if has_room { pending } else { tombstone }, cx);
        Some(position)
    }

    /// Looks up what we may tell other nodes about `tx`.
    ///
    /// At or below the low watermark, an abort may stem from `record_leftover`, which cannot know the real
    /// outcome there: the application may have sent a duplicate vote for a transaction that has committed. So we
    /// answer as we would once the abort is confirmed and its tombstone dropped.
    #[inline]
    pub(super) fn lookup_for_peer<'a>(&self, tx: TxId, lookup: Lookup<'a, W>) -> Lookup<'a, W> {
        match lookup {
            Lookup::Found(State::Decided { outcome: Outcome::Abort, heuristic_outcome: None, .. })
                if self
                    .table
                    .low_watermarks()
                    .any(|(node, mark)| node == tx.coordinator && tx.number <= mark) =>
            {
                Lookup::BelowWatermark
            }
            other => other,
        }
    }

    /// Whether `tx` is an id for which we would accept a prepare: a valid number from another member.
    fn can_be_prepared(&self, tx: TxId) -> bool {
        tx.number > 0 && tx.coordinator != self.me && self.config.is_member(tx.coordinator)
    }
}
