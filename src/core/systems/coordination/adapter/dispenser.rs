//! Wraps a [`Minter`] with a queue of callers that wait for an id, and decides when to reserve the next range
//! of ids.

use alloc::collections::VecDeque;
use core::time::Duration;

use crate::coordination::ids::{IdError, IdRange, Minter, Snowflake};
use crate::coordination::keyspace::KeyspaceError;
use crate::coordination::{CoordinationError, UnixMillis};

/// The pause after a failed reservation.
const BACKOFF: Duration = Duration::from_millis(50);

/// Hands out ids to callers of type `C`, in the order in which they asked.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Dispenser<C> {
    minter: Minter,
    waiting: VecDeque<C>,
    is_reserving: bool,
    is_closed: bool,
}

impl<C> Dispenser<C> {
    /// A dispenser without callers.
    #[must_use]
    pub const fn new(minter: Minter) -> Self {
        Self { minter, waiting: VecDeque::new(), is_reserving: false, is_closed: false }
    }

    /// The underlying minter, which computes the next range to reserve.
    #[must_use]
    pub const fn minter(&self) -> &Minter {
        &self.minter
    }

    /// Returns an id if one is available immediately. After `None`, the caller must [wait](Self::wait).
    #[inline]
    pub fn mint(&mut self, now: UnixMillis) -> Option<Snowflake> {
        // Don't overtake callers that are waiting, so that ids ascend in the order of the calls.
        if self.waiting.is_empty() { self.minter.mint(now) } else { None }
    }

    /// Queues a caller until the next range arrives. Hands it back if the dispenser is closed.
    pub fn wait(&mut self, caller: C) -> Result<(), C> {
        if self.is_closed {
            return Err(caller);
        }
        self.waiting.push_back(caller);
        Ok(())
    }

    /// Call this after each [`mint`](Self::mint). Returns true if a new range is needed and no reservation is
    /// in progress, in which case the caller must start one.
    #[inline]
    pub fn start_reserving(&mut self, now: UnixMillis) -> bool {
        let starts = !self.is_reserving && self.minter.wants_range(now);
        self.is_reserving |= starts;
        starts
    }

    /// Whether a reservation is needed or in progress.
    #[must_use]
    pub const fn is_reserving(&self) -> bool {
        self.is_reserving
    }

    /// Handles the result of a reservation, and answers as many waiting callers as it can. Returns how long
    /// to pause before the next reservation.
    ///
    /// We mint their ids with the time at which the reservation `began`. A slow reservation may take longer
    /// than its range lasts, and with the current time we could then never use any range.
    pub fn on_reserved(
        &mut self,
        result: Result<Option<IdRange>, IdError>,
        began: UnixMillis,
        mut answer: impl FnMut(C, Result<Snowflake, IdError>),
    ) -> Duration {
        match result {
            Ok(Some(range)) => {
                self.minter.install(range);
                while !self.waiting.is_empty()
                    && let Some(id) = self.minter.mint(began)
                    && let Some(caller) = self.waiting.pop_front()
                {
                    answer(caller, Ok(id));
                }
                self.is_reserving = !self.waiting.is_empty();
                Duration::ZERO
            }
            Ok(None) => Duration::ZERO,
            Err(IdError::ClockBehind(wait)) if wait <= self.minter.config().longest_wait() => wait,
            Err(error) => {
                self.waiting.drain(..).for_each(|caller| answer(caller, Err(error.clone())));
                self.is_reserving = false;
                BACKOFF
            }
        }
    }

    /// Closes the dispenser, so that no more callers can wait. Returns those that were waiting.
    pub fn close(&mut self) -> VecDeque<C> {
        self.is_closed = true;
        core::mem::take(&mut self.waiting)
    }

    /// Whether the dispenser was [closed](Self::close).
    #[must_use]
    pub const fn is_closed(&self) -> bool {
        self.is_closed
    }
}

/// Interprets the outcome of a [`Reservation`](crate::coordination::ids::Reservation)'s transaction. Returns
/// the `planned` range if the transaction has `succeeded`, or `None` if the caller should reserve again.
pub fn granted_range(
    planned: Option<IdRange>,
    succeeded: Result<bool, CoordinationError>,
) -> Result<Option<IdRange>, IdError> {
    match succeeded {
        Ok(succeeded) => Ok(planned.filter(|_| succeeded)),
        // We planned from a view of the keyspace that predates a compaction or a restore. Try again with a
        // fresh view.
        Err(CoordinationError::Refused(KeyspaceError::Compacted { .. })) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
