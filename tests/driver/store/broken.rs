//! Each rule of the conformance suite fails for a store that violates it.

use std::ops::RangeInclusive;
use std::panic::catch_unwind;

use quorate::driver::{MemoryStore, Store, StoreError};
use quorate::durable::{DurableState, Record, RecoverError};
use quorate::id::{CellId, LogId};
use quorate::testing::check_store;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    HidesErrors,
    ContinuesAfterError,
    HasNoLastEntry,
    VisitsFromStart,
    HasLittleEndianKeys,
    HasShortKeys,
    ScansOnePage,
    DiscardsOnePage,
    KeepsIndexAfterTruncate,
    KeepsIndexAfterDiscard,
    ClearsBuffer,
    LoadsPastRange,
    LoadsNothing,
    IgnoresLimit,
}

struct Broken {
    inner: MemoryStore<String, String>,
    bug: Bug,
}

impl Broken {
    /// Writes `record`, but leaves the next index unchanged if the record empties its log.
    fn write_keeping_index(&mut self, mut record: Record<String, String>) -> Result<(), StoreError> {
        if let Record::Truncate { log, .. } | Record::Discard { log, .. } = record
            && let Some((last, _)) = self.inner.last_entry(log).unwrap()
        {
            let is_affected = match record {
                Record::Truncate { from: 0, .. } => self.bug == Bug::KeepsIndexAfterTruncate,
                Record::Discard { upto, .. } => self.bug == Bug::KeepsIndexAfterDiscard && upto > last,
                _ => false,
            };
            if is_affected {
                record = Record::Discard { log, upto: last };
            }
        }
        self.inner.write(&[record])
    }
}

impl DurableState<String, String> for Broken {
    fn cell(&self, cell: CellId) -> Result<Option<String>, RecoverError> {
        self.inner.cell(cell)
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, String) -> bool,
    ) -> Result<(), RecoverError> {
        let from = if self.bug == Bug::VisitsFromStart { 0 } else { from };
        let mut rows = Vec::new();
        self.inner.entries(log, from, &mut |index, entry| {
            rows.push((index, entry));
            true
        })?;
        match self.bug {
            Bug::HasLittleEndianKeys => rows.sort_by_key(|(index, _)| index.to_le_bytes()),
            Bug::HasShortKeys => rows.sort_by_key(|(index, _)| index % (1 << 32)),
            Bug::ScansOnePage => rows.truncate(1024),
            _ => {}
        }
        rows.into_iter().all(|(index, entry)| visit(index, entry));
        Ok(())
    }

    fn last_entry(&self, log: LogId) -> Result<Option<(u64, String)>, RecoverError> {
        if self.bug == Bug::HasNoLastEntry { Ok(None) } else { self.inner.last_entry(log) }
    }
}

impl Store<String, String> for Broken {
    fn write(&mut self, records: &[Record<String, String>]) -> Result<(), StoreError> {
        if self.bug == Bug::ContinuesAfterError {
            self.inner = self.inner.reopen();
        }
        if matches!(self.bug, Bug::KeepsIndexAfterTruncate | Bug::KeepsIndexAfterDiscard) {
            return records.iter().try_for_each(|record| self.write_keeping_index(record.clone()));
        }
        let mut records = records.to_vec();
        if let (Bug::DiscardsOnePage, Some(Record::Discard { log, upto })) = (self.bug, records.last_mut()) {
            let mut shorten = |first: u64, _| {
                *upto = first.saturating_add(1023).min(*upto);
                false
            };
            self.inner.entries(*log, 0, &mut shorten).unwrap();
        }
        let written = self.inner.write(&records);
        if self.bug == Bug::HidesErrors { Ok(()) } else { written }
    }

    fn load(
        &self,
        log: LogId,
        mut range: RangeInclusive<u64>,
        mut max_bytes: usize,
        entries: &mut Vec<String>,
    ) -> Result<(), StoreError> {
        match self.bug {
            Bug::ClearsBuffer => entries.clear(),
            Bug::LoadsPastRange => range = *range.start()..=u64::MAX,
            Bug::LoadsNothing => return Ok(()),
            Bug::IgnoresLimit => max_bytes = usize::MAX,
            _ => {}
        }
        self.inner.load(log, range, max_bytes, entries)
    }
}

#[test]
fn each_rule_detects_a_broken_store() {
    let cases = [
        (Bug::HidesErrors, "an invalid record is accepted"),
        (Bug::ContinuesAfterError, "a write after a failed one is accepted"),
        (Bug::HasNoLastEntry, "the last entry of"),
        (Bug::VisitsFromStart, "a visit of"),
        (Bug::HasLittleEndianKeys, "a long log, batch 0: a visit of"),
        (Bug::ScansOnePage, "a long log, batch 0: a visit of"),
        (Bug::HasShortKeys, "a long log, batch 0: a visit of"),
        (Bug::DiscardsOnePage, "a long log, batch 2: a visit of"),
        (Bug::KeepsIndexAfterTruncate, "`Truncate` lowers the next index to `from`"),
        (Bug::KeepsIndexAfterDiscard, "`Discard` raises both to at least `upto + 1`"),
        (Bug::ClearsBuffer, "must only append"),
        (Bug::LoadsPastRange, "returns other entries"),
        (Bug::LoadsNothing, "must return the first entry"),
        (Bug::IgnoresLimit, "exceeds the limit"),
    ];
    for (bug, rule) in cases {
        let create = || Broken { inner: MemoryStore::new(), bug };
        let reopen = |store: Broken| Broken { inner: store.inner.reopen(), bug };
        let panic = catch_unwind(|| check_store(create, reopen)).unwrap_err();
        let text: &String = panic.downcast_ref().unwrap();
        assert!(text.contains(rule), "{bug:?}: {text}");
    }
}
