//! Durable storage for *receipts*: text that a resource attaches to a branch when it prepares, and gets back
//! when it commits or aborts. See [`BranchId::add_receipt`](super::BranchId::add_receipt).
//!
//! **A receipt is persisted before its yes vote.** So wherever a crash cuts off the records, a branch that
//! can commit still has its receipt.
//!
//! Receipts have their own journal, which releases that predate them never read. Releasing a receipt writes
//! nothing, because recovery can ask the participant whether the branch is still unfinished, and transaction
//! ids are never reused.

use alloc::collections::BTreeMap;
use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::Slot;
use crate::commit::{Config, TxId};
use crate::durable::{Journal, Limits, RecoverError, compact};
use crate::machine::{Context, Input, InputOf, Machine, Never};

/// The receipt of one branch. This is also the type of the journal's entries.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub struct Receipt {
    pub slot: Slot,
    pub tx: TxId,
    #[cfg_attr(feature = "check", permute(skip))]
    pub text: String,
}

/// The receipts of unfinished branches. The participants' transaction limits bound their number. This is a
/// `Machine` whose only request persists a receipt.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Receipts {
    /// Each receipt with the index of its latest journal entry.
    held: BTreeMap<(Slot, TxId), (Receipt, u64)>,
    journal: Journal<(Slot, TxId)>,
    /// The journal is compacted above this number of entries.
    slack: u64,
}

impl Receipts {
    pub(super) fn new(config: &Config) -> Self {
        Self { held: BTreeMap::new(), journal: Journal::default(), slack: config.journal_slack as u64 }
    }

    /// Applies one entry at recovery.
    pub(super) fn restore(
        &mut self,
        index: u64,
        receipt: Receipt,
        is_needed: bool,
    ) -> Result<(), RecoverError> {
        self.journal.restore(index)?;
        if is_needed {
            self.hold(receipt, index);
        }
        Ok(())
    }

    pub(super) fn of(&self, slot: Slot) -> impl Iterator<Item = &Receipt> {
        self.held.values().map(|(receipt, _)| receipt).filter(move |receipt| receipt.slot == slot)
    }

    /// Drops the receipt of a branch that has committed or aborted.
    pub(super) fn release(&mut self, slot: Slot, tx: TxId) {
        self.journal.release(self.held.remove(&(slot, tx)).map(|(_, index)| index));
    }

    fn append(&mut self, receipt: Receipt, cx: &mut impl Context<Self>) {
        let index = self.journal.next_index();
        self.journal.append_event(receipt.clone(), cx);
        self.hold(receipt, index);
    }

    fn hold(&mut self, receipt: Receipt, index: u64) {
        let branch = (receipt.slot, receipt.tx);
        let earlier = self.held.insert(branch, (receipt, index));
        self.journal.set_owner(branch, earlier.map(|(_, index)| index));
    }
}

impl Machine for Receipts {
    type Config = ();
    type Message = Never;
    type Timer = Never;
    type Request = Receipt;
    type Cell = Never;
    type Entry = Receipt;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let Input::Request(receipt) = input else { return };
        self.append(receipt, cx);
        let copy = |receipts: &mut Self, branch, cx: &mut _| {
            if let Some((receipt, _)) = receipts.held.get(&branch) {
                receipts.append(receipt.clone(), cx);
            }
        };
        let limits = Limits::soft(self.slack);
        compact(self, |receipts| &mut receipts.journal, limits, copy, cx);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test")]
mod tests {
    use alloc::sync::Arc;

    use super::*;
    use crate::commit::adapter::{AdapterCell, Catalog, Cell, Entry, Host, Request, Stored};
    use crate::commit::{Coordinator, Message, Participant};
    use crate::durable::{Image, JOURNAL, replay};
    use crate::id::{ClusterId, NodeId};
    use crate::machine::Effect;
    use crate::time::Time;
    use crate::wire;

    fn receipt(number: u64) -> Receipt {
        Receipt { slot: Slot(2), tx: TxId { coordinator: NodeId(100), number }, text: "a".into() }
    }

    /// These types are not exported, so `tests/data/golden` cannot check their encoding. The bytes are stored on
    /// disk, and must never change.
    #[test]
    fn the_bytes_of_receipts_and_levels_are_pinned() {
        let entry =
            wire::decode::<Entry<(), Coordinator<()>>>(&[wire::VERSION, 127, 127, 2, 100, 5, 1, b'a']);
        assert_eq!(entry.unwrap(), Stored::Adapter(Stored::Adapter(receipt(5))));
        let cell = wire::decode::<Cell<Coordinator<()>>>(&[wire::VERSION, 127, 3, 1]);
        assert_eq!(cell.unwrap(), Stored::Adapter(AdapterCell::Level(1)));
    }

    /// The adapter's coordinator never uses one-phase commit, but a plain `Coordinator` may send it to a
    /// served resource. The yes vote is then also the commit, so the receipt must be durable first.
    #[test]
    fn a_one_phase_commit_has_its_receipt_after_any_crash() {
        let receipt = Receipt { slot: Slot::MAIN, ..receipt(1) };
        let tx = receipt.tx;
        let me = NodeId(1);
        let config = Arc::new(Config::new(ClusterId(1), [me, tx.coordinator]));
        let recover = |disk: &Image<_, _>| {
            let catalog = Catalog { store: 7, names: [].into() };
            Host::<(), Participant<()>>::recover(me, &config, catalog, [].into_iter(), disk).unwrap()
        };
        let mut disk = Image::default();
        let mut host = recover(&disk);
        let ask = Input::Message { from: tx.coordinator, message: Message::OnePhase { tx, work: () } };
        for input in [Input::Start, ask, Input::Request(Request::Prepared(receipt.clone()))] {
            let (next, effects) = host.stepped(input, Time::ZERO, &[]);
            host = next;
            for effect in effects {
                let Effect::Persist(record) = effect else { continue };
                disk.apply(record).unwrap();
                let recovered = recover(&disk);
                let is_due = recovered.participant(Slot::MAIN).unwrap().has_unapplied_outcome(tx);
                assert_eq!(recovered.receipts(Slot::MAIN).next(), is_due.then_some(&receipt));
            }
        }
        assert!(recover(&disk).receipts(Slot::MAIN).eq([&receipt]));
    }

    #[test]
    fn compaction_retains_an_unfinished_receipt() {
        let config = Config::new(ClusterId(1), [NodeId(1)]);
        let slack = config.journal_slack as u64;
        let mut receipts = Receipts::new(&config);
        let mut disk = Image::default();
        for number in 1..4 * slack {
            let (next, effects) = receipts.stepped(Input::Request(receipt(number)), Time::ZERO, &[]);
            receipts = next;
            for effect in effects {
                if let Effect::Persist(record) = effect {
                    disk.apply(record).unwrap();
                }
            }
            if number > 1 {
                receipts.release(Slot(2), receipt(number).tx);
            }
        }
        let mut recovered = Receipts::new(&config);
        replay(&disk, JOURNAL, |index, entry| recovered.restore(index, entry.clone(), entry == receipt(1)))
            .unwrap();
        assert_eq!(recovered, receipts);
        assert!(recovered.of(Slot(2)).eq([&receipt(1)]));
        assert!(recovered.journal.len() <= slack);
    }
}
