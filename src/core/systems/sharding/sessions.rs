//! Exactly-once execution across moves: what a group remembers about the commands that it has run.
//!
//! A command is identified by its session and its number in that session. After running it, the group stores
//! a *record* with the response. A session's *watermark* is the number below which the client has
//! acknowledged all commands, so that their records can be deleted.
//!
//! Invariant: if a numbered command has run and this group serves its lowest key, then the group has the
//! command's record, or has a watermark above its number, or has expired its session. In each case a retry
//! does not run again. These facts never become false, so the destination of a move can safely merge the
//! source's facts into its own.

use serde::{Deserialize, Serialize};

use super::key::Bytes;
use super::tree::Tree;
use super::{GroupLimits, Key, Refusal};
use crate::replicated::{CommandNumber, SessionId};

/// Responses up to this size are stored even when more than half of `max_retained_bytes` is in use.
const SMALL_RESPONSE_BYTES: u32 = 64;

/// Identifies a command: its session, and its number in that session.
pub(super) type Slot = (SessionId, u64);

/// The record of a command that has run, kept to answer retries.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Record {
    /// The command's lowest key. When that key moves to another group, this record moves with it.
    pub(super) key: Key,
    pub(super) response: Option<Bytes>,
}

impl Record {
    /// The bytes that this record counts toward [`GroupLimits::max_retained_bytes`].
    pub(super) fn size(&self) -> usize {
        64 + self.key.as_bytes().len() + self.response.as_ref().map_or(0, |response| response.0.len())
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Sessions {
    /// This session and all lower ones are expired.
    pub(super) expired: SessionId,
    /// For each session, the highest `acknowledged` that it has sent. Commands with lower numbers are
    /// finished.
    pub(super) watermarks: Tree<SessionId, u64>,
    pub(super) records: Tree<Slot, Record>,
    bytes: u64,
}

impl Sessions {
    /// The retained response if the command has run, or `None` if it may run now.
    pub(super) fn look_up(&self, (session, number): Slot) -> Result<Option<&Bytes>, Refusal> {
        if session <= self.expired {
            return Err(Refusal::SessionExpired);
        }
        if self.watermarks.get(&session).is_some_and(|watermark| number < *watermark) {
            return Err(Refusal::Acknowledged);
        }
        let record = self.records.get(&(session, number));
        record.map(|record| record.response.as_ref().ok_or(Refusal::ResponseNotRetained)).transpose()
    }

    pub(super) fn record(&mut self, attempt: CommandNumber, mut record: Record, limits: &GroupLimits) {
        self.acknowledge(attempt.session, attempt.acknowledged);
        // Once half of the budget is used, store only small responses. Otherwise one client with large
        // responses could fill the budget and cause the sessions of all others to be evicted.
        let is_tight = self.bytes + record.size() as u64 > limits.max_retained_bytes / 2;
        let largest = limits.max_response_bytes.min(if is_tight { SMALL_RESPONSE_BYTES } else { u32::MAX });
        record.response.take_if(|response| response.0.len() > largest as usize);
        self.insert((attempt.session, attempt.number), record);
        self.evict(limits);
    }

    pub(super) fn acknowledge(&mut self, session: SessionId, acknowledged: u64) {
        if session > self.expired && self.watermarks.get(&session).is_none_or(|old| *old < acknowledged) {
            self.watermarks.insert(session, acknowledged);
            self.remove_records((session, 0), |slot| *slot < (session, acknowledged));
        }
    }

    pub(super) fn insert(&mut self, slot: Slot, record: Record) {
        if self.look_up(slot) == Ok(None) {
            self.acknowledge(slot.0, 0);
            self.bytes += record.size() as u64;
            self.records.insert(slot, record);
        }
    }

    /// Expires `session` and all lower ones.
    pub(super) fn expire(&mut self, session: SessionId) {
        self.expired = self.expired.max(session);
        while self.watermarks.pop_from(&SessionId(0), |id| *id <= session).is_some() {}
        self.remove_records(Slot::default(), |(id, _)| *id <= session);
    }

    pub(super) fn evict(&mut self, limits: &GroupLimits) {
        while (self.watermarks.len() > limits.max_sessions.max(1) as usize
            || self.bytes > limits.max_retained_bytes)
            && let Some(&(oldest, _)) = self.watermarks.nth(0)
        {
            self.expire(oldest);
        }
    }

    fn remove_records(&mut self, start: Slot, is_obsolete: impl Fn(&Slot) -> bool) {
        while let Some(record) = self.records.pop_from(&start, &is_obsolete) {
            self.bytes -= record.size() as u64;
        }
    }
}
