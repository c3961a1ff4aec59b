//! Write-offs: an operator declares a participant lost for good, so that the coordinator can stop waiting for
//! it. Otherwise its unacknowledged transactions would eventually use up `max_transactions`.
//!
//! **The presumed outcome may be wrong for a written-off participant**, because we forget outcomes that it
//! has not acknowledged. If it returns and inquires, we must answer `WrittenOff` instead. So the write-off is
//! persisted before we forget anything, and can never be undone.
//!
//! **The report of the affected transactions is stored in the same record.** A crash could lose the notice
//! with the report after those transactions are forgotten. The operator then retries the request, and gets
//! the same report.

use alloc::vec::Vec;

use super::{Cell, Coordinator, Notice, Phase, Refusal, Transaction};
use crate::Payload;
use crate::commit::ids::{Outcome, TxId};
use crate::durable::{IDENTITY, Identity, Record};
use crate::id::{NodeId, RequestId};
use crate::machine::Context;
use crate::machine::room::number_bytes;

/// An upper bound on the fixed overhead in the encoding. It is counted once for each report, and once for the
/// record that holds them.
const HEADER_BYTES: usize = 32;
const OUTCOME_BYTES: usize = 2;

/// A participant that is [written off](super::Request::WriteOff), and the transactions that waited for it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub struct WriteOff {
    /// The participant.
    pub participant: NodeId,
    /// The transactions, ascending, with the outcome at all other participants. The outcome is `None` if this
    /// participant was the only one, and decided alone.
    ///
    /// A transaction that the coordinator had already forgotten is not listed: the participant had acknowledged it, or
    /// its outcome is the [presumption](crate::commit::Mode::presumption).
    pub transactions: Vec<(TxId, Option<Outcome>)>,
}

impl WriteOff {
    fn encoded_bytes(&self) -> usize {
        let size = |tx: &TxId| number_bytes(tx.coordinator.0) + number_bytes(tx.number) + OUTCOME_BYTES;
        self.transactions.iter().map(|(tx, _)| size(tx)).fold(HEADER_BYTES, usize::saturating_add)
    }
}

impl<W: Payload> Coordinator<W> {
    /// Whether `participant` is written off. The write-off may not be durable yet, so never answer a client
    /// from this.
    #[must_use]
    pub fn is_written_off(&self, participant: NodeId) -> bool {
        self.written_off.iter().any(|found| found.participant == participant)
    }

    pub(super) fn write_off(&mut self, id: RequestId, participant: NodeId, cx: &mut impl Context<Self>) {
        let at = match self.written_off.binary_search_by_key(&participant, |found| found.participant) {
            Ok(at) => at,
            Err(at) => {
                let transactions = self.waiting_for(participant);
                // Accept a node that is no longer a member as long as transactions still wait for it. Neither
                // refusal below changes anything, so they need not wait for an fsync.
                if participant == self.me || (!self.config.is_member(participant) && transactions.is_empty())
                {
                    let reason = Refusal::NotAParticipant(participant);
                    return cx.notify_immediate(Notice::Refused { id, reason });
                }
                let report = WriteOff { participant, transactions };
                if let Err(reason) = self.check_report(&report) {
                    return cx.notify_immediate(Notice::Refused { id, reason });
                }
                self.written_off.insert(at, report);
                self.persist_write_offs(cx);
                self.release_written_off(cx);
                at
            }
        };
        if let Some(report) = self.written_off.get(at).cloned() {
            cx.notify(Notice::WrittenOff { id, report });
        }
    }

    /// Checks that `report` and all earlier reports fit in one record, since they are stored together.
    fn check_report(&self, report: &WriteOff) -> Result<(), Refusal> {
        let Some(limit) = self.config.max_record_bytes else { return Ok(()) };
        let reports = self.written_off.iter().chain([report]);
        let bytes = reports.map(WriteOff::encoded_bytes).fold(HEADER_BYTES, usize::saturating_add);
        if bytes <= limit { Ok(()) } else { Err(Refusal::ReportTooLarge { bytes, limit }) }
    }

    /// Stores the write-offs in the identity cell, which every release reads at recovery. A release that
    /// predates write-offs cannot decode the new value and refuses to start. With a separate cell, it could
    /// miss the write-offs and give a written-off participant a wrong presumed outcome.
    fn persist_write_offs(&self, cx: &mut impl Context<Self>) {
        let owner = Identity { cluster: self.config.cluster, node: self.me };
        let value = Cell::WrittenOff { owner, participants: self.written_off.clone() };
        cx.persist(Record::Put { cell: IDENTITY, value });
    }

    /// The transactions that wait for `participant`, with the outcome that each has once it is written off.
    fn waiting_for(&self, participant: NodeId) -> Vec<(TxId, Option<Outcome>)> {
        let waits = |found: &&Transaction<W>| found.branches.iter().any(|branch| branch.node == participant);
        let outcome = |phase| match phase {
            Phase::OnePhase => None,
            // Abort even if the lost participant has already voted yes, because it would never apply its part
            // of a commit.
            Phase::Collecting => Some(Outcome::Abort),
            Phase::Decided(outcome) => Some(outcome),
        };
        self.transactions
            .iter()
            .filter(waits)
            .map(|found| (self.tx(found.number), outcome(found.phase)))
            .collect()
    }

    /// Stops waiting for the written-off participants in all transactions. This also runs after every
    /// restart, because we may have crashed after the write-off became durable, but before the records
    /// written here did.
    pub(super) fn release_written_off(&mut self, cx: &mut impl Context<Self>) {
        let lost: Vec<NodeId> = self.written_off.iter().map(|found| found.participant).collect();
        for participant in lost {
            for (tx, _) in self.waiting_for(participant) {
                match self.phase(tx) {
                    Some(Phase::OnePhase) => self.on_answer(participant, tx, None, cx),
                    Some(Phase::Collecting) => self.abort(tx.number, cx),
                    Some(Phase::Decided(_)) | None => {}
                }
                if self.awaited(tx).any(|awaited| awaited == participant) {
                    self.on_acknowledge(participant, tx, None, cx);
                }
            }
        }
    }
}
