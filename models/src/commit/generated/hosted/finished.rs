//! Discards the finished work of a stopped node, as a start with another type of work does.

use std::collections::BTreeMap;

use quorate::commit::{TxId, participant};
use quorate::id::LogId;
use quorate::internal::commit::{Host, Main, Slot, Stored, discard_finished};

use super::resources::Work;
use crate::commit::generated::process::DiskOf;
use crate::support::encoded::{Encoded, convert};

/// Returns whether any work was discarded. The run continues on this disk, and so judges that nothing else is lost.
/// The store has the resources `slots`, of which the next start is configured to run only `running`.
pub(super) fn discard<M: Main<Work>>(
    disk: &mut DiskOf<Host<Work, M>>,
    slots: &[Slot],
    running: &[Slot],
) -> bool {
    let before = journals::<M>(disk, slots);
    let last = last_entries(&before);
    let records = discard_finished(&Encoded(disk), running).expect("the store is readable");
    let unfinished = Vec::from_iter(last.iter().filter(|(_, it)| has_work(it)).map(|((slot, _), _)| *slot));
    let is_prevented = unfinished.iter().any(|slot| running.contains(slot));
    assert_eq!(records.is_none(), is_prevented, "only unfinished work of a running resource prevents it");
    let has_finished_work =
        |all: &Journals| all.iter().any(|(slot, it)| has_work(it) && !unfinished.contains(slot));
    let Some(records) = records else { return false };
    assert_eq!(records.is_empty(), !has_finished_work(&before), "only work is a reason to write");
    for record in &records {
        disk.apply(convert(record)).expect("each record fits the disk");
    }
    let after = journals::<M>(disk, slots);
    assert!(!has_finished_work(&after), "no work remains: {after:?}");
    assert_eq!(last_entries(&after), last, "each transaction retains its last entry");
    !records.is_empty()
}

type Journals = Vec<(Slot, participant::Entry<Work>)>;

fn journals<M: Main<Work>>(disk: &DiskOf<Host<Work, M>>, slots: &[Slot]) -> Journals {
    let mut all = Vec::new();
    for &slot in slots {
        let log = if slot == Slot::MAIN { quorate::commit::JOURNAL } else { LogId(15 + slot.0) };
        for (_, entry) in disk.log(log) {
            let entry = match entry.clone() {
                Stored::Main(entry) => M::participant_entry(entry),
                Stored::Adapter(Stored::Main(entry)) => Some(entry),
                Stored::Adapter(Stored::Adapter(_)) => None,
            };
            all.push((slot, entry.expect("the journal of a participant has only its own entries")));
        }
    }
    all
}

fn last_entries(journals: &Journals) -> BTreeMap<(Slot, TxId), &participant::Entry<Work>> {
    journals.iter().map(|(slot, entry)| ((*slot, entry.tx()), entry)).collect()
}

const fn has_work(entry: &participant::Entry<Work>) -> bool {
    use participant::Entry::{Decided, Prepared, Preparing};
    matches!(entry, Preparing { .. } | Prepared { .. } | Decided { work: Some(_), .. })
}
