//! The durable state of an acceptor, and recovery from it. The journal is its write-ahead log.

use alloc::vec::Vec;

use super::finished::FinishedNumbers;
use super::table::{Ballots, Lookup, Origin};
use super::{Acceptor, Member, Owner};
use crate::Payload;
use crate::commit::ids::TxId;
use crate::commit::paxos::ballot::{Ballot, Instances};
use crate::durable::{
    DurableState, IDENTITY, Identity, Image, JOURNAL, Record, Recover, RecoverError, compact, read_cell,
    replay,
};
use crate::id::{CellId, NodeId};
use crate::machine::Context;

/// The cell of the finished transactions.
pub const FINISHED: CellId = CellId(1);

/// The value of a durable cell.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Cell {
    /// The owner of the durable state.
    Identity(Identity),
    /// The finished transactions, sorted by coordinator. Those that finished after this cell was written are
    /// only in the journal.
    Finished(Vec<FinishedTransactions>),
}

/// The finished transactions of one coordinator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "part of a durable record")]
pub struct FinishedTransactions {
    /// The coordinator.
    pub coordinator: NodeId,
    /// Up to here, a transaction that is not in the journal is finished or unknown. This node takes no part in it.
    pub low_watermark: u64,
    /// Spans of finished numbers, first and last: ascending, above the low watermark, with a gap between any two.
    pub spans: Vec<(u64, u64)>,
}

/// An entry of the journal: the complete state of one transaction.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Entry {
    /// The promise and the accepted votes, in all instances.
    Ballots {
        /// The transaction.
        tx: TxId,
        /// The acceptor ignores lower ballots.
        promised: Ballot,
        /// The last accepted vote of each instance.
        accepted: Instances,
    },
    /// A leader told the acceptor to forget the transaction.
    Finished {
        /// The transaction.
        tx: TxId,
    },
}

impl Entry {
    /// The transaction of this entry.
    #[must_use]
    pub const fn tx(&self) -> TxId {
        match self {
            Self::Ballots { tx, .. } | Self::Finished { tx } => *tx,
        }
    }
}

impl<W: Payload> Acceptor<W> {
    /// Appends the state of all instances of a transaction to the journal.
    pub(super) fn record(&mut self, tx: TxId, cx: &mut impl Context<Self>) {
        let next = self.journal.next_index();
        let Some(ballots) = self.ballots_mut(tx) else { return };
        let (entry, last) = (entry(tx, ballots), ballots.journal_index.replace(next));
        self.journal.append(Owner::Transaction(tx), last, entry, cx);
    }

    /// Journals that `tx` is finished. The first such entry since the `FINISHED` cell was last written gets
    /// the owner `Owner::Finished`. When compaction reaches it, it rewrites the cell, which then covers the
    /// later entries too.
    pub(super) fn record_finished(&mut self, tx: TxId, cx: &mut impl Context<Self>) {
        let entry = Entry::Finished { tx };
        if self.finished_index.is_some() {
            self.journal.append_event(entry, cx);
        } else {
            self.finished_index = Some(self.journal.append(Owner::Finished, None, entry, cx));
        }
    }

    /// Compacts the journal if it is long. Live transactions are appended again, and the set of finished
    /// transactions is saved to the `FINISHED` cell.
    pub(super) fn compact(&mut self, cx: &mut impl Context<Self>) {
        let limits = self.config.commit.journal_limits(&self.journal);
        let copy = |node: &mut Self, owner, cx: &mut _| match owner {
            Owner::Transaction(tx) => node.record(tx, cx),
            Owner::Finished => {
                let value = Cell::Finished(node.finished_transactions());
                Context::<Self>::persist(cx, Record::Put { cell: FINISHED, value });
                node.journal.release(node.finished_index.take());
            }
        };
        compact(self, |node| &mut node.journal, limits, copy, cx);
    }

    fn finished_transactions(&self) -> Vec<FinishedTransactions> {
        let ended = |origin: &Origin| FinishedTransactions {
            coordinator: origin.coordinator,
            low_watermark: origin.finished.low_watermark,
            spans: origin.finished.spans.to_vec(),
        };
        self.origins.iter().map(ended).collect()
    }

    fn restore_finished(&mut self, ended: Vec<FinishedTransactions>) -> Result<(), RecoverError> {
        if !ended.is_sorted_by(|a, b| a.coordinator < b.coordinator) {
            return Err(RecoverError::Inconsistent("the coordinators in the finished cell are out of order"));
        }
        for FinishedTransactions { coordinator, low_watermark, spans } in ended {
            let Some(finished) = FinishedNumbers::from_parts(low_watermark, &spans) else {
                return Err(RecoverError::Inconsistent("the finished numbers are out of order"));
            };
            self.origins.push(Origin { coordinator, finished, live: alloc::collections::VecDeque::new() });
        }
        Ok(())
    }

    fn restore(&mut self, index: u64, entry: Entry) -> Result<(), RecoverError> {
        let tx = entry.tx();
        if tx.number == 0 {
            return Err(RecoverError::Inconsistent("an entry has transaction number 0"));
        }
        self.journal.restore(index)?;
        match entry {
            Entry::Finished { tx } => {
                self.mark_finished(tx);
                // We cannot tell whether the `FINISHED` cell already includes this entry, so assume that it
                // does not. At worst, compaction rewrites the cell once more than needed.
                if self.finished_index.is_none() {
                    self.finished_index = Some(index);
                    self.journal.set_owner(Owner::Finished, None);
                }
            }
            // The `FINISHED` cell can be newer than this entry. If it says that the transaction is finished,
            // the old entry must not make it live again.
            Entry::Ballots { .. } if matches!(self.lookup(tx), Lookup::Finished) => {}
            Entry::Ballots { tx, promised, accepted } => {
                if !accepted.is_sorted_by(|a, b| a.0 < b.0) || accepted.is_empty() {
                    return Err(RecoverError::Inconsistent("resource managers are out of order"));
                }
                let beyond = accepted.iter().filter_map(|(_, accepted)| *accepted);
                if beyond.into_iter().any(|accepted| accepted.ballot > promised) {
                    return Err(RecoverError::Inconsistent(
                        "a vote was accepted in a higher ballot than the promised one",
                    ));
                }
                let last = self.ballots_mut(tx).and_then(|ballots| ballots.journal_index);
                self.journal.set_owner(Owner::Transaction(tx), last);
                let (instances, journal_index) = (accepted, Some(index));
                let number = tx.number;
                self.insert(
                    tx,
                    Ballots { number, promised, instances, journal_index, idle: false, asked: false },
                );
            }
        }
        Ok(())
    }
}

/// The journal entry for a transaction's current state.
fn entry(tx: TxId, ballots: &Ballots) -> Entry {
    Entry::Ballots { tx, promised: ballots.promised, accepted: ballots.instances.clone() }
}

impl<W: Payload> Recover for Acceptor<W> {
    /// `_applied` is ignored: an acceptor's application applies nothing.
    fn recover(
        member: Member,
        stored: &(impl DurableState<Cell, Entry> + ?Sized),
        _applied: u64,
    ) -> Result<Self, RecoverError> {
        let own = Identity { cluster: member.config.commit.cluster, node: member.me };
        let mut node = Self::new(member).map_err(RecoverError::config)?;
        let finished = read_cell!(stored, FINISHED, Cell::Finished(finished) => finished);
        let found = read_cell!(stored, IDENTITY, Cell::Identity(found) => found);
        node.identified = own.recover(found, stored, &[FINISHED])?;
        node.restore_finished(finished.unwrap_or_default())?;
        replay(stored, JOURNAL, |index, entry| node.restore(index, entry))?;
        Ok(node)
    }

    fn check_durable_state(&self, image: &Image<Cell, Entry>) -> Result<(), &'static str> {
        let member = self.config.member(self.me);
        let durable = Self::recover(member, image, 0).map_err(|_| "the durable state cannot be recovered")?;
        if durable.identified != self.identified {
            return Err("the durable identity differs");
        }
        // Compare only the index ranges of the two journals, and the contents separately below. The journals
        // may differ in which entry `Owner::Finished` owns, because recovery cannot reconstruct that exactly.
        let indices = |node: &Self| (node.journal.first_index(), node.journal.next_index());
        if indices(&durable) != indices(self) {
            return Err("the durable journal differs");
        }
        let over = |node: &Self| -> Vec<FinishedTransactions> {
            let any = |ended: &FinishedTransactions| ended.low_watermark > 0 || !ended.spans.is_empty();
            node.finished_transactions().into_iter().filter(any).collect()
        };
        if over(&durable) != over(self) {
            return Err("the durable finished transactions differ");
        }
        let held = self.ballots().filter(|(_, ballots)| ballots.journal_index.is_some());
        let told = |(tx, ballots): (TxId, &Ballots)| (ballots.journal_index, entry(tx, ballots));
        if durable.ballots().map(told).eq(held.map(told)) {
            Ok(())
        } else {
            Err("the durable live transactions differ")
        }
    }
}
