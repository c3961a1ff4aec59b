//! The first and the next index of a log, by the rules of `quorate::durable::Record`.

use quorate::durable::ApplyError;

/// A log has the entries `first..next`. We store these indices, because a log without entries must still
/// know where it continues. They are wider than `u64`, so that `next` can follow an entry at `u64::MAX`.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    pub(super) first: u128,
    pub(super) next: u128,
}

impl Bounds {
    /// The bounds of a new log, which begins wherever its first append is.
    pub(super) fn empty_at(index: u64) -> Self {
        Self { first: index.into(), next: index.into() }
    }

    pub(super) fn after_append(self, index: u64, count: usize) -> Result<Self, ApplyError> {
        let expected = u64::try_from(self.next).map_err(|_| ApplyError::Exhausted)?;
        if index != expected {
            return Err(ApplyError::Gap { expected, found: index });
        }
        let next = self.next + count as u128;
        if next > u128::from(u64::MAX) + 1 {
            return Err(ApplyError::Exhausted);
        }
        Ok(Self { next, ..self })
    }

    /// The log continues at `from`, but not below its first index. Raft truncates the log of a snapshot's
    /// chunks at 0, and then writes the next snapshot from the start of that log.
    pub(super) fn after_truncate(self, from: u64) -> Self {
        Self { next: u128::from(from).clamp(self.first, self.next), ..self }
    }

    /// A discard beyond the last entry moves the next index too. That happens when a follower receives a
    /// snapshot that is ahead of its log.
    pub(super) fn after_discard(self, upto: u64) -> Result<Self, ApplyError> {
        let kept = u128::from(upto.checked_add(1).ok_or(ApplyError::Exhausted)?);
        Ok(Self { first: self.first.max(kept), next: self.next.max(kept) })
    }
}
