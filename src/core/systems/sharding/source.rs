//! The source side of a move. The source keeps serving the range while it is copied.
//!
//! The *scan* makes one pass over the range's keys and the sessions. The *journal* lists the keys that are
//! written meanwhile, so that their new values are copied too. Each chunk holds a part of both. If the
//! journal grows too long, the source throttles writes.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::member::{Member, Values};
use super::sessions::{Sessions, Slot};
use super::step::{Body, Chunk, Cursor, Reply, Scan};
use super::tree::Tree;
use super::{Export, Key, KeyRange, Obstacle};
use crate::replicated::SessionId;
use crate::wire;

/// A fixed cost that each visited item adds to the size of a chunk. Without it, one export could skip over an
/// unbounded number of items that add no bytes.
const ITEM_BYTES: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Source {
    pub(super) range: KeyRange,
    pub(super) is_stopped: bool,
    /// The sequence number for the next journal entry.
    next: u64,
    /// Twice the journal length at which writes are paused. We count in half entries so that `catch_up` can
    /// lower the limit by half an entry for each copied write.
    room: u64,
    /// The writes that the destination may not have yet, by sequence number. Serde skips this field because a
    /// snapshot stores each entry as a separate part.
    #[serde(skip)]
    pub(super) journal: Tree<u64, Written>,
    /// For each key in the journal, the sequence number of its latest entry. We copy the value only for that
    /// entry, so a frequently written key costs little.
    #[serde(skip)]
    latest: Tree<Key, u64>,
}

/// A journal entry: the written key, and the id of the command if its session record must move with that key.
pub(super) type Written = (Key, Option<Slot>);

impl Source {
    pub(super) fn new(range: KeyRange, max_backlog: u32) -> Self {
        let room = 2 * u64::from(max_backlog);
        Self { range, is_stopped: false, next: 0, room, journal: Tree::default(), latest: Tree::default() }
    }

    pub(super) fn is_full(&self) -> bool {
        2 * self.journal.len() as u64 >= self.room.max(1)
    }

    pub(super) fn note(&mut self, key: &Key, slot: Option<Slot>) {
        if self.range.contains(key) {
            self.append(self.next, (key.clone(), slot));
            self.next = self.next.saturating_add(1);
        }
    }

    pub(super) fn append(&mut self, number: u64, written: Written) {
        self.latest.insert(written.0.clone(), number);
        self.journal.insert(number, written);
    }

    /// Discards the journal entries that the destination has imported. If the scan is done and at most
    /// `stop_within` entries are left, also stops serving the range.
    ///
    /// After the scan, each copied write lowers the journal's limit by half an entry, so two copied writes
    /// free space for only one new write. The backlog therefore shrinks under any load, while writers
    /// continue at half the speed of the copy.
    pub(super) fn catch_up(&mut self, cursor: &Cursor, stop_within: u64) {
        let is_scanned = cursor.scan == Scan::Done;
        if is_scanned {
            // Lower the limit to at most twice the current backlog. `room` counts half entries, so the factor
            // is 2 * 2. A higher limit would only delay the point at which writers are throttled.
            self.room = self.room.min(4 * self.journal.len() as u64);
        }
        while let Some((key, _)) = self.journal.pop_from(&0, |number| *number < cursor.journal) {
            if self.latest.get(&key).is_some_and(|latest| *latest < cursor.journal) {
                self.latest.remove(&key);
            }
            self.room = self.room.saturating_sub(is_scanned.into());
        }
        self.is_stopped |= is_scanned && self.journal.len() as u64 <= stop_within;
    }

    /// Builds the chunk that starts at the cursor of `export`.
    pub(super) fn export(
        &self,
        export: &Export,
        member: &Member,
        values: &dyn Values,
    ) -> Result<Reply, Obstacle> {
        // If the cursor is ahead of our journal, this replica lacks writes that the destination already has.
        // Our chunk would overwrite them with older values.
        if export.cursor.journal > self.next {
            return Ok(Reply::Outdated);
        }
        let (sessions, budget) = (&member.sessions, export.max_bytes.max(1) as usize);
        let body = Body {
            next: export.cursor.clone(),
            is_last: false,
            index: member.head.index,
            values: Vec::new(),
            expired: sessions.expired,
            watermarks: Vec::new(),
            records: Vec::new(),
        };
        let mut writer =
            Writer { source: self, sessions, values, level: member.level, body, bytes: 0, items: 0 };
        // While the scan runs, the journal gets a third of the chunk, and the scan at least twice as many
        // bytes as the journal. Otherwise writers that keep appending new keys could outrun the scan for
        // ever.
        writer.copy_journal(if export.cursor.scan == Scan::Done { budget } else { budget.div_ceil(3) })?;
        writer.scan(budget.max(writer.bytes.saturating_mul(3)))?;
        let Writer { mut body, bytes, items, .. } = writer;

        let is_scanned = body.next.scan == Scan::Done;
        body.is_last = self.is_stopped && is_scanned && body.next.journal >= self.next;
        // A `CatchUp` costs an entry in the source's log. During the scan, ask for one only when the journal
        // has reached a quarter of its limit.
        let is_due = is_scanned || self.journal.len() as u64 > self.room / 8;
        // We may stop the range once the remaining writes fit into two chunks. Estimate how many writes that
        // is from the average size of the items in this chunk.
        let stop_within = (items as u64).saturating_mul(2 * budget as u64) / bytes.max(1) as u64;
        let catch_up = (is_due && !self.is_stopped).then_some(stop_within);
        let mut encoded = Vec::with_capacity(bytes);
        wire::encode(&body, usize::MAX, &mut encoded).map_err(|_| Obstacle::Unreadable)?;
        Ok(Reply::Chunk(Chunk { body: encoded.into(), version: member.version, catch_up }))
    }
}

/// Fills one chunk.
struct Writer<'a> {
    source: &'a Source,
    sessions: &'a Sessions,
    values: &'a dyn Values,
    level: u32,
    body: Body,
    bytes: usize,
    items: usize,
}

impl Writer<'_> {
    fn count(&mut self, bytes: usize) {
        self.bytes += ITEM_BYTES + bytes;
        self.items += 1;
    }

    /// Adds the current values of written keys, until the chunk has `limit` bytes.
    fn copy_journal(&mut self, limit: usize) -> Result<(), Obstacle> {
        let mut sessions = BTreeSet::new();
        for (number, (key, slot)) in self.source.journal.starting_at(&self.body.next.journal) {
            if self.bytes >= limit {
                break;
            }
            self.body.next.journal = number.saturating_add(1);
            self.count(0);
            if self.source.latest.get(key) == Some(number) {
                self.copy_key(key)?;
            }
            let Some(slot) = *slot else { continue };
            if let Some(record) = self.sessions.records.get(&slot) {
                self.bytes += record.size();
                self.body.records.push((slot, record.clone()));
            }
            if let Some(watermark) = self.sessions.watermarks.get(&slot.0).filter(|_| sessions.insert(slot.0))
            {
                self.body.watermarks.push((slot.0, *watermark));
            }
        }
        Ok(())
    }

    fn copy_key(&mut self, key: &Key) -> Result<(), Obstacle> {
        let value = self.values.encoded(&KeyRange::only(key.clone()), self.level).next();
        let value = value.map(|(_, value)| value.ok_or(Obstacle::Unreadable)).transpose()?;
        self.bytes += key.as_bytes().len() + value.as_ref().map_or(0, |value| value.0.len());
        // If the scan has not reached this key yet, it will copy the value later. So we leave the key out of
        // this chunk, and only count its size against the budget.
        if !matches!(&self.body.next.scan, Scan::Keys(next) if next <= key) {
            self.body.values.push((key.clone(), value));
        }
        Ok(())
    }

    /// Continues the scan, until the chunk has `limit` bytes.
    fn scan(&mut self, limit: usize) -> Result<(), Obstacle> {
        let mut scan = self.body.next.scan.clone();
        if let Scan::Keys(start) = scan {
            scan = self.scan_keys(start, limit)?;
        }
        if let Scan::Records(start) = scan {
            scan = self.scan_records(start, limit);
        }
        if let Scan::Watermarks(start) = scan {
            scan = self.scan_watermarks(start, limit);
        }
        self.body.next.scan = scan;
        Ok(())
    }

    fn scan_keys(&mut self, start: Key, limit: usize) -> Result<Scan, Obstacle> {
        let rest = KeyRange { start, end: self.source.range.end.clone() };
        let mut previous = None;
        for (key, value) in self.values.encoded(&rest, self.level) {
            // The application must export keys in ascending order and within the range. We resume the scan
            // from the last key, so a key out of order could make us skip others.
            if !rest.contains(&key) || previous.replace(key.clone()).is_some_and(|previous| previous >= key) {
                return Err(Obstacle::Unreadable);
            }
            if self.bytes >= limit {
                return Ok(Scan::Keys(key));
            }
            let value = value.ok_or(Obstacle::Unreadable)?;
            self.count(key.as_bytes().len() + value.0.len());
            self.body.values.push((key, Some(value)));
        }
        Ok(Scan::Records(Slot::default()))
    }

    fn scan_records(&mut self, start: Slot, limit: usize) -> Scan {
        for (slot, record) in self.sessions.records.starting_at(&start) {
            if self.bytes >= limit {
                return Scan::Records(*slot);
            }
            self.count(0);
            if self.source.range.contains(&record.key) {
                self.bytes += record.size();
                self.body.records.push((*slot, record.clone()));
            }
        }
        Scan::Watermarks(SessionId(0))
    }

    fn scan_watermarks(&mut self, start: SessionId, limit: usize) -> Scan {
        for &(session, watermark) in self.sessions.watermarks.starting_at(&start) {
            if self.bytes >= limit {
                return Scan::Watermarks(session);
            }
            self.count(0);
            self.body.watermarks.push((session, watermark));
        }
        Scan::Done
    }
}
