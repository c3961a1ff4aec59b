//! The durable records of a coordinator, and crash recovery from them.

use alloc::vec::Vec;

use smallvec::SmallVec;

use super::{Branch, Coordinator, Phase, Transaction, WriteOff};
use crate::Payload;
use crate::commit::config::Member;
use crate::commit::ids::{Mode, Nodes, Outcome, TxId};
use crate::durable::{
    DurableState, IDENTITY, Identity, Image, JOURNAL, Recover, RecoverError, compact, read_cell, replay,
};
use crate::id::CellId;
use crate::machine::Context;

/// The cell with the last reserved transaction number.
pub const RESERVED: CellId = CellId(1);

/// The value of a durable cell.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Cell {
    /// The owner of the durable state.
    Identity(Identity),
    /// The transaction numbers that may have been used. None of them is used again after a crash.
    Reserved {
        /// The last reserved number.
        upto: u64,
    },
    /// Replaces [`Cell::Identity`] once a participant is written off.
    WrittenOff {
        /// The owner of the durable state.
        owner: Identity,
        /// The participants that are written off, ascending.
        participants: Vec<WriteOff>,
    },
    /// Replaces [`Cell::Identity`] at a leader of Paxos Commit whose transaction numbers have a random start.
    Numbered {
        /// The owner of the durable state.
        owner: Identity,
        /// The number before the first one.
        base: u64,
    },
}

/// A journal entry: the full state of one transaction.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Entry {
    /// Prepares are about to be sent, in a mode other than presumed abort. If the coordinator crashes now, the
    /// transaction aborts.
    Collecting {
        /// The transaction.
        tx: TxId,
        /// Its mode.
        mode: Mode,
        /// Its participants.
        participants: Nodes,
    },
    /// The transaction is decided. It may be forgotten once the awaited participants have acknowledged the outcome.
    Decided {
        /// The transaction.
        tx: TxId,
        /// Its mode.
        mode: Mode,
        /// Its outcome.
        outcome: Outcome,
        /// The participants that have not acknowledged the outcome.
        awaited: Nodes,
    },
    /// The transaction is decided and forgotten. This is also the commit record of a presumed commit.
    Finished {
        /// The transaction.
        tx: TxId,
        /// Its outcome.
        outcome: Outcome,
    },
}

impl Entry {
    /// The transaction of this entry.
    #[must_use]
    pub const fn tx(&self) -> TxId {
        match self {
            Self::Collecting { tx, .. } | Self::Decided { tx, .. } | Self::Finished { tx, .. } => *tx,
        }
    }
}

impl<W: Payload> Coordinator<W> {
    /// Appends the current state of a transaction to the journal.
    pub(super) fn record(&mut self, at: usize, cx: &mut impl Context<Self>) {
        let Some(transaction) = self.transactions.get_mut(at) else { return };
        let tx = TxId { coordinator: self.me, number: transaction.number };
        let Some(entry) = entry(tx, transaction) else { return };
        transaction.journal_index = Some(self.journal.append(tx, transaction.journal_index, entry, cx));
    }

    /// Compacts the journal if it is long.
    #[inline]
    pub(in crate::commit) fn compact(&mut self, cx: &mut impl Context<Self>) {
        let limits = self.config.journal_limits(&self.journal);
        let copy = |node: &mut Self, tx: TxId, cx: &mut _| {
            if let Some(at) = node.position(tx.number) {
                node.record(at, cx);
            }
        };
        compact(self, |node| &mut node.journal, limits, copy, cx);
    }

    /// Applies one journal entry at recovery.
    fn restore(&mut self, index: u64, entry: Entry) -> Result<(), RecoverError> {
        let tx = entry.tx();
        if tx.coordinator != self.me || tx.number == 0 || tx.number > self.reserved {
            return Err(RecoverError::Inconsistent("a journal entry has a number that was never reserved"));
        }
        self.journal.restore(index)?;
        let last = self.position(tx.number).and_then(|at| self.transactions.get(at)?.journal_index);
        let (mode, phase, nodes) = match entry {
            Entry::Finished { .. } => {
                if let Some(at) = self.position(tx.number) {
                    self.transactions.remove(at);
                    self.journal.release(last);
                }
                return Ok(());
            }
            Entry::Collecting { mode, participants, .. } => (mode, Phase::Collecting, participants),
            Entry::Decided { mode, outcome, awaited, .. } => (mode, Phase::Decided(outcome), awaited),
        };
        if let Phase::Decided(outcome) = phase
            && (!mode.requires_acknowledgement(outcome) || nodes.is_empty())
        {
            return Err(RecoverError::Inconsistent("an outcome is kept that needs no acknowledgement"));
        }
        if phase == Phase::Collecting && !mode.records_participants() {
            return Err(RecoverError::Inconsistent("participants of a presumed abort are recorded"));
        }
        if nodes.contains(&self.me) || !nodes.is_sorted_by(|a, b| a < b) {
            return Err(RecoverError::Inconsistent("participants are out of order, or this node is one"));
        }
        let branches: SmallVec<_, _> =
            nodes.into_iter().map(|node| Branch { node, work: None, vote: None }).collect();
        self.journal.set_owner(tx, last);
        let number = tx.number;
        let restored = Transaction {
            number,
            mode,
            phase,
            branches,
            vote_timer_expired: false,
            unanswered: false,
            journal_index: Some(index),
            unasked: Vec::new(),
            is_new_turn: false,
            age: 0,
        };
        match self.transactions.binary_search_by_key(&number, |transaction| transaction.number) {
            Ok(at) => {
                if let Some(transaction) = self.transactions.get_mut(at) {
                    *transaction = restored;
                }
            }
            Err(at) => self.transactions.insert(at, restored),
        }
        Ok(())
    }
}

/// The journal entry that describes a transaction's current state. Returns `None` in the phases that need no
/// record: one-phase commit, and collecting votes under presumed abort.
#[inline]
fn entry<W>(tx: TxId, transaction: &Transaction<W>) -> Option<Entry> {
    let nodes: Nodes = transaction.branches.iter().map(|branch| branch.node).collect();
    match (transaction.phase, transaction.mode) {
        (Phase::Decided(outcome), mode) => Some(Entry::Decided { tx, mode, outcome, awaited: nodes }),
        (Phase::Collecting, mode) if mode.records_participants() => {
            Some(Entry::Collecting { tx, mode, participants: nodes })
        }
        (Phase::Collecting | Phase::OnePhase, _) => None,
    }
}

/// Checks that the store belongs to the node `own`, and returns the highest reserved transaction number.
/// Returns `None` if the store is new.
pub(in crate::commit) fn read_reserved_number<E>(
    own: Identity,
    stored: &(impl DurableState<Cell, E> + ?Sized),
) -> Result<Option<u64>, RecoverError> {
    let reserved = read_cell!(stored, RESERVED, Cell::Reserved { upto } => upto);
    let found = read_cell!(stored, IDENTITY, Cell::Identity(found) | Cell::WrittenOff { owner: found, .. } | Cell::Numbered { owner: found, .. } => found);
    Ok(own.recover(found, stored, &[RESERVED])?.then(|| reserved.unwrap_or(0)))
}

impl<W: Payload> Recover for Coordinator<W> {
    /// `_applied` is ignored: after a restart, a coordinator repeats every outcome that it has not forgotten.
    fn recover(
        member: Member,
        stored: &(impl DurableState<Cell, Entry> + ?Sized),
        _applied: u64,
    ) -> Result<Self, RecoverError> {
        let mut node = Self::new(member.clone()).map_err(RecoverError::config)?;
        let found =
            read_reserved_number(Identity { cluster: member.config.cluster, node: member.me }, stored)?;
        node.identified = found.is_some();
        node.reserved = found.unwrap_or(0);
        // We cannot tell which of the reserved numbers were used before the crash, so skip all of them.
        node.next = node.reserved.saturating_add(1);
        if let Some(Cell::WrittenOff { participants, .. }) = stored.cell(IDENTITY)? {
            node.written_off = participants;
        }
        if !node.written_off.is_sorted_by(|a, b| a.participant < b.participant)
            || node.is_written_off(node.me)
        {
            return Err(RecoverError::Inconsistent(
                "write-offs are out of order, or this node is written off",
            ));
        }
        replay(stored, JOURNAL, |index, entry| node.restore(index, entry))?;
        Ok(node)
    }

    fn check_durable_state(&self, image: &Image<Cell, Entry>) -> Result<(), &'static str> {
        let member = self.config.member(self.me);
        let durable = Self::recover(member, image, 0).map_err(|_| "what is durable does not recover")?;
        if durable.identified != self.identified {
            return Err("the durable identity differs");
        }
        if durable.written_off != self.written_off {
            return Err("the durable write-offs differ");
        }
        if durable.reserved != self.reserved {
            return Err("the durable reservation differs");
        }
        if durable.journal != self.journal {
            return Err("the durable journal begins, ends or goes on elsewhere");
        }
        let mut held = self.transactions.iter().filter(|transaction| transaction.journal_index.is_some());
        for found in &durable.transactions {
            let Some(held) = held.next() else { return Err("a transaction is durable that is forgotten") };
            // Individual acknowledgements are not persisted, so the entry on disk may list more participants
            // than we still wait for. That is harmless: after a crash they are sent the outcome again.
            let among = |node| found.branches.iter().any(|branch| branch.node == node);
            if (held.number, held.mode, held.phase, held.journal_index)
                != (found.number, found.mode, found.phase, found.journal_index)
                || !held.branches.iter().all(|branch| among(branch.node))
            {
                return Err("a durable transaction differs");
            }
        }
        if held.next().is_some() { Err("a transaction is not durable") } else { Ok(()) }
    }
}
