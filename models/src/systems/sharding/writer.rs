//! A writer: it runs the shipped attempts of a request, and only carries their calls.

use std::time::Duration;

use quorate::id::{GroupId, NodeId};
use quorate::internal::sharding::{
    Contacts, Error, Failure, Operation, Reach, RouteAttempts, RouteStep, Setback, Standing, Timing, Write,
};
use quorate::raft::Index;
use quorate::replicated::{self, Cause};
use quorate::sharding::{GroupCommand, GroupResponse, Keyed, Router};
use quorate::time::Time;

use super::cluster::{Op, Registers};

/// No time passes until a writer has used up its attempts. This timeout also caps the pauses, whose lengths would multiply the states.
const TIMEOUT: Duration = Duration::from_millis(1);

/// What can happen to an attempt, besides the loss of a message.
#[derive(Clone, Copy, Debug, PartialEq, Hash)]
pub(super) enum Trouble {
    /// The member rejects it.
    Rejected(Cause),
    /// The node of the writer stops before it.
    Stop,
    /// Its response is too long for a message.
    AnswerNotSent,
    /// Its response comes from a member that the gate does not recognise yet.
    Unproven,
}

impl Trouble {
    /// Another attempt may succeed after the first rejection. After the second, that depends on the other members.
    /// The third is final.
    pub(super) const ALL: [Self; 6] = [
        Self::Rejected(Cause::Stopped),
        Self::Rejected(Cause::DiskFull(NodeId(1))),
        Self::Rejected(Cause::NotEncodable),
        Self::Stop,
        Self::AnswerNotSent,
        Self::Unproven,
    ];
}

/// The next call of a writer.
pub(super) enum Turn {
    Write(GroupId, GroupCommand<Op>),
    OpenSession,
    Refresh,
    Idle,
}

#[derive(Clone, Hash)]
pub(super) struct Writer {
    pub(super) router: Router,
    /// The next command is the last.
    pub(super) ops: Vec<Op>,
    pub(super) current: Option<(Op, RouteAttempts)>,
    pub(super) reach: Reach,
    pub(super) trouble: Option<Trouble>,
    /// The attempts that are left, for all commands together.
    attempts: u32,
    /// Whether the call in flight is an attempt.
    is_writing: bool,
}

fn timing() -> Timing {
    let mut timing = Timing::default();
    timing.request_timeout = TIMEOUT;
    timing
}

impl Writer {
    pub(super) const fn new(router: Router, ops: Vec<Op>, attempts: u32) -> Self {
        Self {
            router,
            ops,
            current: None,
            reach: Reach::Anywhere,
            trouble: None,
            attempts,
            is_writing: false,
        }
    }

    pub(super) fn begin(&mut self) {
        let Some(op) = self.ops.pop() else { return };
        let keys = Registers::command_keys(&op);
        self.current =
            Some((op, RouteAttempts::new(&self.router, &keys, true, self.reach, &timing(), Time::ZERO)));
    }

    pub(super) const fn may_meet_trouble(&self) -> bool {
        self.current.is_some() && self.trouble.is_none()
    }

    /// The error is the verdict on the current command.
    pub(super) fn next(&mut self) -> Result<Turn, Error> {
        while let Some((op, attempts)) = &mut self.current {
            if self.trouble == Some(Trouble::Stop) {
                return Err(attempts.give_up(Cause::Stopped));
            }
            let now = if self.attempts == 0 { Time::ZERO.after(TIMEOUT) } else { Time::ZERO };
            let (group, number) = match attempts.next(&mut self.router, now)? {
                RouteStep::Send { group, number } => (group, number),
                RouteStep::OpenSession { .. } => return Ok(Turn::OpenSession),
                RouteStep::AwaitLayout { .. } => return Ok(Turn::Refresh),
            };
            self.attempts -= 1;
            let contacts = Contacts::new(NodeId(0), []);
            let mut sent =
                attempts.member(&contacts, self.router.layout(), group, false, &timing(), now).map(drop);
            if let Some(Trouble::Rejected(cause)) = self.trouble {
                self.trouble = None;
                sent = Err(Failure::not_applied(cause));
            }
            match sent {
                Ok(()) => {
                    self.is_writing = true;
                    return Ok(Turn::Write(group, Write::<Registers>(op.clone()).request(number)));
                }
                Err(failure) => attempts.on_setback(&mut self.router, failure.into())?,
            }
        }
        Ok(Turn::Idle)
    }

    /// A call has ended with a response of a group, or has failed. The error is the verdict on the current command.
    pub(super) fn on_outcome(&mut self, response: Option<GroupResponse<Index>>) -> Result<(), Error> {
        let was_writing = std::mem::take(&mut self.is_writing);
        let Some((_, attempts)) = self.current.as_mut().filter(|_| was_writing) else { return Ok(()) };
        // A local replica that stops is the one failure after which a command without a number is considered for a retry.
        let stopped = Failure::Replica(replicated::Error::Unknown(Cause::Stopped));
        let outcome = response.ok_or(if self.reach == Reach::Here { stopped } else { Failure::SILENCE });
        let outcome =
            match self.trouble.take_if(|it| matches!(it, Trouble::AnswerNotSent | Trouble::Unproven)) {
                Some(Trouble::Unproven) => Failure::screen(Standing::Unproven, outcome),
                Some(_) => outcome.and(Err(Failure::AnswerNotSent)),
                None => Failure::screen(Standing::Member, outcome),
            };
        match outcome.map_err(Setback::from).and_then(Write::<Registers>::output) {
            Ok(_) => _ = self.finish(),
            Err(setback) => attempts.on_setback(&mut self.router, setback)?,
        }
        Ok(())
    }

    /// Ends the current command, and returns it.
    pub(super) fn finish(&mut self) -> Option<Op> {
        let mut current = self.current.take();
        current.iter_mut().for_each(|(_, attempts)| attempts.finish(&mut self.router));
        self.trouble = None;
        self.is_writing = false;
        // States that differ only in a router which is never used again count as one.
        if self.ops.is_empty() || self.attempts == 0 {
            *self = Self::new(Router::default(), Vec::new(), 0);
        }
        current.map(|(op, _)| op)
    }
}
