//! A [`Minter`] with the callers that wait for it: when it reserves a range, and whom it answers.

use alloc::collections::VecDeque;
use core::time::Duration;

use crate::coordination::ids::{IdError, IdRange, Minter, Snowflake};
use crate::coordination::keyspace::KeyspaceError;
use crate::coordination::{CoordinationError, UnixMillis};

/// The pause after a failed reservation.
const BACKOFF: Duration = Duration::from_millis(50);

/// Gives ids to callers `C` in the order of their calls.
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

    /// The minter, which plans the reservations.
    #[must_use]
    pub const fn minter(&self) -> &Minter {
        &self.minter
    }

    /// The id for a new caller. After `None` the caller must [wait](Self::wait).
    #[inline]
    pub fn mint(&mut self, now: UnixMillis) -> Option<Snowflake> {
        // Earlier callers go first, so ids ascend in the order of the calls.
        if self.waiting.is_empty() { self.minter.mint(now) } else { None }
    }

    /// Queues a caller. A closed dispenser returns it.
    pub fn wait(&mut self, caller: C) -> Result<(), C> {
        if self.is_closed {
            return Err(caller);
        }
        self.waiting.push_back(caller);
        Ok(())
    }

    /// Call it after each [`mint`](Self::mint). Returns whether a reservation has become necessary.
    #[inline]
    pub fn start_reserving(&mut self, now: UnixMillis) -> bool {
        let starts = !self.is_reserving && self.minter.wants_range(now);
        self.is_reserving |= starts;
        starts
    }

    /// Whether a reservation is necessary, or under way.
    #[must_use]
    pub const fn is_reserving(&self) -> bool {
        self.is_reserving
    }

    /// Receives the result of a reservation, answers the callers that it can, and returns the pause before the next one.
    ///
    /// Their ids have the time at which the reservation `began`, since a slow one may outlast its own range.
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

    /// No further range will be reserved. Returns the callers that wait.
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

/// The range that the transaction of a [`Reservation`](crate::coordination::ids::Reservation) has granted, given whether it has
/// `succeeded`. `None` asks for another reservation.
pub fn granted_range(
    planned: Option<IdRange>,
    succeeded: Result<bool, CoordinationError>,
) -> Result<Option<IdRange>, IdError> {
    match succeeded {
        Ok(succeeded) => Ok(planned.filter(|_| succeeded)),
        // The view was older than a compaction or a restore.
        Err(CoordinationError::Refused(KeyspaceError::Compacted { .. })) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
