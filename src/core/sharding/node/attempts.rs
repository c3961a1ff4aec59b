//! The attempts of a client's request, across failovers and moves, and the verdict that its caller gets.

use alloc::collections::BTreeSet;
use core::time::Duration;

use super::{Contacts, Error, Failure, Timing, Turns};
use crate::id::{GroupId, NodeId};
use crate::replicated::client::{Attempts, RetrySchedule, RetryTiming};
use crate::replicated::{self, Cause, CommandNumber};
use crate::sharding::{Epoch, Key, Layout, Next, Refusal, RouteError, Router, Ticket};
use crate::time::Time;

/// The bounds of the pause between two attempts. A new layout ends a pause.
const PAUSE_MIN: Duration = Duration::from_millis(2);
pub const PAUSE_MAX: Duration = Duration::from_millis(200);
/// For how long a write is repeated that a full minority refuses.
const HAND_OVER_TIME: Duration = Duration::from_secs(5);

/// One request of a client. The [`Router`] finds its owner and its number, and the client of [`replicated`] knows its doubt and
/// its deadline.
///
/// Do what [`next`](Self::next) returns, and pass each attempt without a result to [`on_setback`](Self::on_setback). At the end,
/// [`finish`](Self::finish) the request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RouteAttempts {
    ticket: Ticket,
    attempts: Attempts,
    schedule: RetrySchedule,
    turns: Turns,
    is_write: bool,
    reach: Reach,
    /// Whether an attempt has failed at a node.
    has_failed: bool,
    /// What to report at the deadline.
    cause: Cause,
    /// The nodes that attempts have found full, and the time of the first attempt after that.
    full: BTreeSet<NodeId>,
    full_since: Option<Time>,
}

/// Which replicas a request may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Reach {
    /// Any member of the owner. A write has a number, so it can be repeated.
    Anywhere,
    /// The replicas of this node. A write has no number.
    Here,
}

/// What a request needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RouteStep {
    /// Send one attempt, once.
    Send { group: GroupId, number: Option<CommandNumber> },
    /// Open a session, and pass it to the router. Wait at most for `timeout`.
    OpenSession { timeout: Duration },
    /// Wait for a layout after `epoch`, at most for `timeout`.
    AwaitLayout { epoch: Epoch, timeout: Duration },
}

/// How an attempt has ended without a result.
#[derive(Debug)]
pub enum Setback {
    Refused(Refusal),
    Failed(Failure),
}

impl RouteAttempts {
    pub fn new(
        router: &Router,
        keys: &[Key],
        is_write: bool,
        reach: Reach,
        timing: &Timing,
        now: Time,
    ) -> Self {
        let (ticket, attempts) = match reach {
            _ if !is_write => (router.read(keys), Attempts::idempotent()),
            Reach::Anywhere => (router.write(keys), Attempts::numbered()),
            // The ticket of a read takes no number.
            Reach::Here => (router.read(keys), Attempts::at_most_once()),
        };
        let timeout = timing.request_timeout;
        let retry = RetryTiming::new(timeout).with_pauses(PAUSE_MIN, PAUSE_MAX.min(timeout));
        Self {
            ticket,
            // One replica may stop because its group is retired. The keys are then in another one.
            attempts: attempts.at_any_node(),
            schedule: RetrySchedule::new(retry, now),
            turns: Turns::default(),
            is_write,
            reach,
            has_failed: false,
            cause: Cause::TimedOut,
            full: BTreeSet::new(),
            full_since: None,
        }
    }

    /// What the request needs next. The error is its verdict.
    pub fn next(&mut self, router: &mut Router, now: Time) -> Result<RouteStep, Error> {
        let left = self.schedule.time_left(now);
        if left.is_zero() {
            return Err(self.give_up(self.cause));
        }
        match router.next(&mut self.ticket) {
            Ok(Next::Send { group, number }) => Ok(RouteStep::Send { group, number }),
            Ok(Next::OpenSession) => Ok(RouteStep::OpenSession { timeout: left }),
            // The layout arrives with the heartbeats, as soon as it changes.
            Ok(Next::Refresh) => {
                let timeout = self.schedule.next_pause(now).unwrap_or_default();
                Ok(RouteStep::AwaitLayout { epoch: router.layout().epoch(), timeout })
            }
            Err(RouteError::ResponseLost) => Err(Error::Unknown(Cause::ResponseNotRetained)),
            Err(RouteError::InDoubt) => Err(Error::Unknown(Cause::SessionExpired)),
            // A group of another version may find no key in a command that an earlier attempt has applied.
            Err(RouteError::NoKey) if self.attempts.is_in_doubt() => Err(Error::Unknown(self.cause)),
            Err(RouteError::NoKey) => Err(Error::NoKey),
            Err(RouteError::SeveralShards { .. }) => Err(Error::CrossShard),
            Err(RouteError::NoLayout) => Err(self.give_up(self.cause)),
        }
    }

    /// For [`Reach::Anywhere`]: the member that gets the attempt, and its timeout. See [`Turns::next`].
    pub fn member(
        &mut self,
        contacts: &Contacts,
        layout: &Layout,
        group: GroupId,
        lags: bool,
        timing: &Timing,
        now: Time,
    ) -> Result<(NodeId, Duration), Failure> {
        if matches!(self.cause, Cause::DiskFull(_)) {
            // While the leader is full, all members refuse. It hands over within a few seconds, if a majority has room.
            let is_overdue = now.since(*self.full_since.get_or_insert(now)) >= HAND_OVER_TIME;
            if is_overdue || !contacts.has_majority(layout, group, |node| !self.full.contains(&node)) {
                return Err(Failure::not_applied(self.cause));
            }
        }
        let (node, timeout) =
            self.turns.next(contacts, layout, group, lags, timing).ok_or(Failure::ABSENT)?;
        Ok((node, timeout.min(self.schedule.time_left(now))))
    }

    /// For [`Reach::Here`]: checks that this node should get the attempt. If its replica `has_halted`, and an attempt has
    /// failed, the client is redirected.
    pub fn check_here(
        &self,
        contacts: &Contacts,
        layout: &Layout,
        group: GroupId,
        has_halted: bool,
    ) -> Result<(), Error> {
        contacts
            .redirect(layout, group, self.has_failed && has_halted)
            .map_or(Ok(()), |it| Err(Error::Moved(it)))
    }

    /// An attempt has no result. The error is the verdict, if another attempt is unsafe or cannot help.
    pub fn on_setback(&mut self, router: &mut Router, setback: Setback) -> Result<(), Error> {
        match setback {
            Setback::Refused(refusal) => {
                router.refused(&mut self.ticket, refusal);
                self.cause = Cause::TimedOut;
                Ok(())
            }
            Setback::Failed(Failure::Replica(error)) => self.on_failure(error),
            // The attempt has run, but its result is unreadable. So would that of another attempt be.
            Setback::Failed(Failure::AnswerNotSent | Failure::NotLeader(_)) => Err(match self.reach {
                Reach::Here => Error::new(Cause::NotEncodable, self.is_write),
                Reach::Anywhere if self.is_write => Error::Unknown(Cause::ResponseNotRetained),
                Reach::Anywhere => Error::AnswerNotSent,
            }),
        }
    }

    /// The verdict if the request ends between two attempts, for example because this node stops.
    pub fn give_up(&self, cause: Cause) -> Error {
        self.attempts.give_up(cause).into()
    }

    /// Ends the request, whatever its outcome.
    pub fn finish(&mut self, router: &mut Router) {
        router.release(&mut self.ticket);
    }

    fn on_failure(&mut self, error: replicated::Error) -> Result<(), Error> {
        let (replicated::Error::NotApplied(cause) | replicated::Error::Unknown(cause)) = error;
        // The replica has made its own retries. Only after its end can another one help.
        if self.reach == Reach::Here && cause != Cause::Stopped {
            return Err(error.into());
        }
        // A read has no effect, whatever has become of it.
        let error = if self.is_write { error } else { replicated::Error::NotApplied(cause) };
        if error == replicated::Error::NotApplied(cause) {
            self.ticket.not_applied();
        }
        let has_asked_member = self.turns.is_open();
        self.turns.end(false);
        self.has_failed = true;
        // It is another node, or a retired group, that has stopped.
        self.cause = if cause == Cause::Stopped { Cause::TimedOut } else { cause };
        if has_asked_member && let replicated::Error::NotApplied(Cause::DiskFull(node)) = error {
            // The choice of the next member decides whether the whole group is full.
            self.full.insert(node);
            return Ok(());
        }
        Ok(self.attempts.on_failure(error)?)
    }
}

impl<F: Into<Failure>> From<F> for Setback {
    fn from(failure: F) -> Self {
        Self::Failed(failure.into())
    }
}
