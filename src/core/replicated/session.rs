//! One client session: the command numbers that have run, and their responses.
//!
//! We remember a number until the client acknowledges it, even if its response is dropped for being too
//! large. So whether a command runs never depends on the size or encoding of a response, which may differ
//! between releases.

use alloc::collections::BTreeMap;

use super::SessionLimits;

/// An open session.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Session<R> {
    pub(super) limits: SessionLimits,
    /// The log time since the last write (see `clock.rs`). `None` right after a write, so that the next
    /// `Advance` is not counted: part of its time passed before the write.
    pub(super) idle_ms: Option<u32>,
    pub(super) acknowledged: u64,
    /// Each number from `acknowledged` on that has run. The value is its response and the size of that, or
    /// `None` if the response was dropped.
    pub(super) responses: BTreeMap<u64, Option<(R, u32)>>,
    /// The total size of the responses in `responses`.
    pub(super) bytes: u64,
    /// Whether the client has released this session, so that a new one may evict it once `max_sessions` are
    /// open.
    pub(super) is_released: bool,
}

impl<R> Session<R> {
    pub(super) const fn new(limits: SessionLimits) -> Self {
        Self {
            limits,
            idle_ms: None,
            acknowledged: 0,
            responses: BTreeMap::new(),
            bytes: 0,
            is_released: false,
        }
    }

    /// Forgets the responses below `number`, and returns the bytes freed. A delayed attempt may carry an
    /// older `number`, which changes nothing.
    pub(super) fn acknowledge(&mut self, number: u64) -> u64 {
        self.acknowledged = self.acknowledged.max(number);
        let before = self.bytes;
        while let Some(first) = self.responses.first_entry().filter(|first| *first.key() < number) {
            self.bytes = self.bytes.saturating_sub(first.remove().map_or(0, |(_, size)| size.into()));
        }
        before.saturating_sub(self.bytes)
    }

    /// Drops the oldest responses until at most `limit` bytes are left.
    pub(super) fn shrink_to(&mut self, limit: u64) {
        for response in self.responses.values_mut() {
            if let Some((_, size)) = response.take_if(|_| self.bytes > limit) {
                self.bytes = self.bytes.saturating_sub(size.into());
            }
        }
    }

    pub(super) fn release(&mut self) {
        self.is_released = true;
    }

    /// Advances log time. Returns false if the session expires.
    pub(super) fn survives(&mut self, elapsed_ms: u32) -> bool {
        let idle_ms = self.idle_ms.map_or(0, |idle_ms| idle_ms.saturating_add(elapsed_ms));
        self.idle_ms = Some(idle_ms);
        idle_ms < self.limits.timeout_ms
    }

    /// Whether at least half of the timeout is left.
    pub(super) fn is_fresh(&self) -> bool {
        self.idle_ms.unwrap_or(0) <= self.limits.timeout_ms / 2
    }

    pub(super) fn is_within_limits(&self) -> bool {
        self.responses.len() <= self.limits.max_responses as usize
    }
}
