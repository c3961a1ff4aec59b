//! The table of outstanding tokens. Each has a *serial*, which numbers it within its generation, and a
//! *lease*: the time after which the call counts as failed if the caller has not finished it.

use alloc::collections::VecDeque;
use core::time::Duration;

use super::FinishError;
use crate::time::Time;

/// A serial that no token ever has.
const NEVER: u64 = 0;
/// In canonical form (see `canonical.rs`), the serial shared by all finished tokens of the current
/// generation.
const ENDED: u64 = 1;
/// In canonical form, the serial of the oldest outstanding token.
const FIRST: u64 = 2;

/// One outstanding token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct Lease {
    pub(super) serial: u64,
    /// When the token was issued, moved back if the clock goes back. The token's age is measured from here.
    pub(super) since: Time,
    /// By how many nanoseconds `extend_lease` has made this lease longer than the configured one.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(super) extension: u64,
}

/// The tokens of the current generation: the next serial, and the outstanding tokens.
///
/// Invariant: the leases are sorted by serial, which is the order of admission, and therefore by `since` as well.
/// So the oldest lease is always at the front.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct Outstanding {
    next: u64,
    older: VecDeque<Lease>,
    /// The newest lease, or `None` if no token is outstanding. It is kept outside `older` because every call
    /// reads it, and a field is faster to access than the ring buffer.
    youngest: Option<Lease>,
}

impl Outstanding {
    /// Creates an empty table with room for `capacity` tokens, so that [`admit`](Self::admit) never allocates.
    pub(super) fn with_capacity(capacity: usize) -> Self {
        Self { next: 1, older: VecDeque::with_capacity(capacity), youngest: None }
    }

    /// Forgets all tokens and restarts the serials, for a new generation.
    pub(super) fn clear(&mut self) {
        self.next = 1;
        self.older.clear();
        self.youngest = None;
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.older.len() + usize::from(self.youngest.is_some())
    }

    #[inline]
    pub(super) fn oldest(&self) -> Option<&Lease> {
        self.youngest.as_ref().map(|youngest| self.older.front().unwrap_or(youngest))
    }

    /// The lease that expires first. Ties go to the oldest.
    pub(super) fn next_to_expire(&self) -> Option<&Lease> {
        let order = |lease: &Lease| u128::from(lease.since.0) + u128::from(lease.extension);
        let mut first = self.oldest()?;
        for lease in self.iter() {
            if order(lease) < order(first) {
                first = lease;
            }
            // Leases are sorted by start time, so no later one can expire before a lease that was not
            // extended.
            if lease.extension == 0 {
                break;
            }
        }
        Some(first)
    }

    /// Makes the token's lease at least `extension` nanoseconds longer than the configured one. Does nothing
    /// if the token is not outstanding.
    pub(super) fn extend(&mut self, serial: u64, extension: u64) {
        // Search from the newest lease, because a token is usually extended right after it is issued.
        let mut youngest_first = self.older.iter_mut().chain(&mut self.youngest).rev();
        if let Some(lease) = youngest_first.find(|lease| lease.serial == serial) {
            lease.extension = lease.extension.max(extension);
        }
    }

    /// The outstanding tokens, oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Lease> {
        self.older.iter().chain(&self.youngest)
    }

    /// Issues the next serial.
    #[inline]
    pub(super) fn admit(&mut self, now: Time) -> u64 {
        let serial = self.next;
        // This does not wrap in practice. `check` rejects a deserialised `next` above half the range, so it
        // would take 2^63 admissions within one generation.
        self.next = self.next.wrapping_add(1);
        if let Some(older) = self.youngest.replace(Lease { serial, since: now, extension: 0 }) {
            self.older.push_back(older);
        }
        serial
    }

    #[inline]
    pub(super) fn end(&mut self, serial: u64) -> Result<Lease, FinishError> {
        match self.youngest {
            Some(youngest) if youngest.serial == serial => {
                self.youngest = self.older.pop_back();
                Ok(youngest)
            }
            _ => self.end_older(serial),
        }
    }

    pub(super) fn end_oldest(&mut self) -> Option<Lease> {
        self.older.pop_front().or_else(|| self.youngest.take())
    }

    #[cold]
    fn end_older(&mut self, serial: u64) -> Result<Lease, FinishError> {
        if self.older.front().is_some_and(|oldest| oldest.serial == serial) {
            return self.end_oldest().ok_or(FinishError::Unknown);
        }
        match self.older.binary_search_by_key(&serial, |lease| lease.serial) {
            Ok(at) => self.older.remove(at).ok_or(FinishError::Unknown),
            Err(_) if (1..self.next).contains(&serial) => Err(FinishError::Ended),
            Err(_) => Err(FinishError::Unknown),
        }
    }

    /// A conservative check that no lease has expired, and that none starts after `now` (as it would if the
    /// clock went back). To avoid a multiplication, it treats 2^29 ns as a second, so it can return false
    /// well before a lease expires.
    #[inline]
    pub(super) fn are_all_recent(&self, lease: Duration, now: Time) -> bool {
        let is_recent =
            |it: &Lease| now.0.checked_sub(it.since.0).is_some_and(|age| age >> 29 < lease.as_secs());
        self.youngest
            .as_ref()
            .is_none_or(|youngest| is_recent(youngest) && self.older.front().is_none_or(is_recent))
    }

    /// Handles a clock that has gone back: moves the start of every lease that is later than `now` back to
    /// `now`.
    pub(super) fn observe(&mut self, now: Time) {
        for lease in self.older.iter_mut().chain(&mut self.youngest).rev() {
            if lease.since <= now {
                break;
            }
            lease.since = now;
        }
    }

    /// A copy in canonical form (see `canonical.rs`), with the tokens renumbered from [`FIRST`]. `since` maps
    /// each start time.
    pub(super) fn canonicalize(&self, since: impl Fn(Time) -> Time) -> Self {
        let mut canonical = Self { next: FIRST, ..Self::with_capacity(self.older.len()) };
        for lease in self.iter() {
            let serial = canonical.admit(since(lease.since));
            canonical.extend(serial, lease.extension);
        }
        canonical
    }

    /// A copy in which `serial` maps each token's serial, preserving their order, and `since` maps each start
    /// time. `last` is the highest serial that counts as issued.
    pub(super) fn canonicalize_by(
        &self,
        serial: impl Fn(u64) -> u64,
        last: u64,
        since: impl Fn(Time) -> Time,
    ) -> Self {
        let rename = |old: &Lease| Lease { serial: serial(old.serial), since: since(old.since), ..*old };
        let (older, youngest) = (self.older.iter().map(rename).collect(), self.youngest.as_ref().map(rename));
        Self { next: last.saturating_add(1), older, youngest }
    }

    /// The serial that [`canonicalize`](Self::canonicalize) gives to `serial`.
    pub(super) fn canonicalize_serial(&self, serial: u64) -> u64 {
        match self.iter().position(|lease| lease.serial == serial) {
            Some(at) => FIRST + at as u64,
            None if serial == NEVER => NEVER,
            None if serial < self.next => ENDED,
            // This serial has not been issued yet. Keep it the same distance ahead of the next serial.
            None => (serial - self.next).saturating_add(FIRST + self.len() as u64),
        }
    }

    /// Checks the invariants of the table.
    ///
    /// # Errors
    /// A short description of the violated invariant.
    pub(super) fn check(&self) -> Result<(), &'static str> {
        if self.next == 0 || self.next > u64::MAX / 2 {
            return Err("the next serial is out of range");
        }
        if self.youngest.is_none() && !self.older.is_empty() {
            return Err("the youngest token is missing");
        }
        let mut before: Option<&Lease> = None;
        for lease in self.iter() {
            if !(1..self.next).contains(&lease.serial) {
                return Err("a token is outstanding that was never given out");
            }
            if before.is_some_and(|before| before.serial >= lease.serial || before.since > lease.since) {
                return Err("the outstanding tokens are not in the order of admission");
            }
            before = Some(lease);
        }
        Ok(())
    }
}
