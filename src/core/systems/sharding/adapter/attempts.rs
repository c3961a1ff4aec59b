//! Retries a client's request across failovers and moves, and decides which error its caller finally gets.
//! `windows.rs` decides when an attempt is sent, and when it counts as lost.

use alloc::collections::BTreeSet;
use core::time::Duration;

use super::{Contacts, Error, Failure, Timing, Turns};
use crate::id::{GroupId, NodeId};
use crate::replicated::client::attempts::Attempts;
use crate::replicated::client::schedule::{RetrySchedule, RetryTiming};
use crate::replicated::{self, Cause, CommandNumber};
use crate::sharding::{Epoch, Key, Layout, Next, Refusal, RouteError, Router, Ticket};
use crate::time::Time;

/// The bounds of the backoff between two attempts. The arrival of a new layout cuts a pause short.
const PAUSE_MIN: Duration = Duration::from_millis(2);
pub const PAUSE_MAX: Duration = Duration::from_millis(200);
/// How long we retry a write that is rejected because a minority of the group has full disks. That gives a
/// full leader time to hand over to a member with space.
const HAND_OVER_TIME: Duration = Duration::from_secs(5);

/// The retry state of one client request. The [`Router`] finds the owning group and the command number. The
/// client logic of [`replicated`] tracks the deadline, and whether an attempt may have run.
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
    /// The cause to report if the deadline passes.
    cause: Cause,
    /// The nodes that have rejected an attempt because their disk is full, and the time of the first retry
    /// after such a rejection.
    full: BTreeSet<NodeId>,
    full_since: Option<Time>,
}

/// Which replicas a request may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Reach {
    /// Any member of the group that owns the keys. A write carries a command number, so it is safe to retry.
    Anywhere,
    /// Only the replicas on this node. A write carries no command number, so we retry it only if it certainly
    /// has not run.
    Here,
}

/// What a request needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RouteStep {
    /// Send one attempt. Do not retransmit it: to retry, call `next` again.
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
            // A write to a local replica needs no session or command number, so it uses the ticket of a read.
            Reach::Here => (router.read(keys), Attempts::at_most_once()),
        };
        let timeout = timing.request_timeout;
        let retry = RetryTiming::new(timeout).with_pauses(PAUSE_MIN, PAUSE_MAX.min(timeout));
        Self {
            ticket,
            // Keep retrying if a replica has stopped. Its group may have been retired, in which case the keys
            // are now in another group.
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

    /// Returns the next step of the request. An error is final, and goes to the client.
    pub fn next(&mut self, router: &mut Router, now: Time) -> Result<RouteStep, Error> {
        let left = self.schedule.time_left(now);
        if left.is_zero() {
            return Err(self.give_up(self.cause));
        }
        match router.next(&mut self.ticket) {
            Ok(Next::Send { group, number }) => Ok(RouteStep::Send { group, number }),
            Ok(Next::OpenSession) => Ok(RouteStep::OpenSession { timeout: left }),
            // We need not query the map, because its leader answers our pending heartbeat as soon as the
            // layout changes. Just wait for that.
            Ok(Next::Refresh) => {
                let timeout = self.schedule.next_pause(now).unwrap_or_default();
                Ok(RouteStep::AwaitLayout { epoch: router.layout().epoch(), timeout })
            }
            Err(RouteError::ResponseLost) => Err(Error::Unknown(Cause::ResponseNotRetained)),
            Err(RouteError::InDoubt) => Err(Error::Unknown(Cause::SessionExpired)),
            // `NoKey` normally means that the command has not run. But an earlier attempt may have been
            // applied by a group with another version of the application, which did find keys in it.
            Err(RouteError::NoKey) if self.attempts.is_in_doubt() => Err(Error::Unknown(self.cause)),
            Err(RouteError::NoKey) => Err(Error::NoKey),
            Err(RouteError::SeveralShards { .. }) => Err(Error::CrossShard),
            Err(RouteError::NoLayout) => Err(self.give_up(self.cause)),
        }
    }

    /// The time at which the request fails, unless it has a result by then.
    pub fn deadline(&self, now: Time) -> Time {
        now.after(self.schedule.time_left(now))
    }

    /// For [`Reach::Anywhere`]: chooses the member of `group` for the next attempt. See [`Turns::next`].
    pub fn member(
        &mut self,
        contacts: &Contacts,
        layout: &Layout,
        group: GroupId,
        lags: bool,
        timing: &Timing,
        now: Time,
    ) -> Result<NodeId, Failure> {
        if matches!(self.cause, Cause::DiskFull(_)) {
            // While the leader's disk is full, the write is rejected whichever member we ask. If a majority
            // has space, the leader hands over within a few seconds, so keep trying for that long.
            let is_overdue = now.since(*self.full_since.get_or_insert(now)) >= HAND_OVER_TIME;
            if is_overdue || !contacts.has_majority(layout, group, |node| !self.full.contains(&node)) {
                return Err(Failure::not_applied(self.cause));
            }
        }
        let (node, _) = self.turns.next(contacts, layout, group, lags, timing).ok_or(Failure::ABSENT)?;
        Ok(node)
    }

    /// For [`Reach::Here`]: returns a redirect if this node has no replica of `group`. It also redirects if
    /// the local replica `has_halted` and an attempt has already failed.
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

    /// Handles an attempt that was rejected or has failed. Returns the final error if a retry would be unsafe
    /// or cannot help.
    pub fn on_setback(&mut self, router: &mut Router, setback: Setback) -> Result<(), Error> {
        match setback {
            Setback::Refused(refusal) => {
                router.refused(&mut self.ticket, refusal);
                self.cause = Cause::TimedOut;
                Ok(())
            }
            Setback::Failed(Failure::Replica(error)) => self.on_failure(error),
            // The attempt has run, but its result could not be encoded, sent or decoded. A retry would fail
            // in the same way, so give up.
            Setback::Failed(Failure::AnswerNotSent | Failure::NotLeader(_)) => Err(match self.reach {
                Reach::Here => Error::new(Cause::NotEncodable, self.is_write),
                Reach::Anywhere if self.is_write => Error::Unknown(Cause::ResponseNotRetained),
                Reach::Anywhere => Error::AnswerNotSent,
            }),
        }
    }

    /// The error to return if the request is aborted between two attempts, for example because this node
    /// stops.
    pub fn give_up(&self, cause: Cause) -> Error {
        self.attempts.give_up(cause).into()
    }

    /// Releases the request's command number. Call this whatever the outcome, so that groups can discard the
    /// stored response.
    pub fn finish(&mut self, router: &mut Router) {
        router.release(&mut self.ticket);
    }

    fn on_failure(&mut self, error: replicated::Error) -> Result<(), Error> {
        let (replicated::Error::NotApplied(cause) | replicated::Error::Unknown(cause)) = error;
        // The local replica has already retried by itself. Another attempt can help only if that replica has
        // stopped, because its keys may then be in another group.
        if self.reach == Reach::Here && cause != Cause::Stopped {
            return Err(error.into());
        }
        // A read has no side effects, so it counts as not applied even if its outcome is unknown.
        let error = if self.is_write { error } else { replicated::Error::NotApplied(cause) };
        if error == replicated::Error::NotApplied(cause) {
            self.ticket.not_applied();
        }
        let has_asked_member = self.turns.is_open();
        self.turns.end(false);
        self.has_failed = true;
        // `Stopped` here refers to a replica on another node, or to a retired group. The caller would take it
        // to mean that this node has stopped, so report a timeout instead.
        self.cause = if cause == Cause::Stopped { Cause::TimedOut } else { cause };
        if has_asked_member && let replicated::Error::NotApplied(Cause::DiskFull(node)) = error {
            // One full disk is not final. Record the node and retry; `member` gives up once too many members
            // are full.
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
