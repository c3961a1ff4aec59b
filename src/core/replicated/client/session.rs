//! One session for all writes of a process, which is replaced when necessary.

use alloc::vec::Vec;
use core::time::Duration;

use super::numbers::{CommandNumbers, SessionEnd};
use crate::replicated::config::DEFAULT_MAX_RESPONSES;
use crate::replicated::{Cause, CommandNumber, Error, SessionId, SessionLimits};
use crate::time::Time;

/// Gives each write a number in a session, so that it runs once however often it is repeated.
///
/// Create a [`SessionWrite`] for a command. Before each attempt, do what [`next`](Self::next) returns. When the write has a
/// result, or is given up, [`finish`](Self::finish) it. Any number of writes may be in progress.
///
/// A write never moves to another session, since it could run once in each. A client must not outlive its process, and a clone
/// must not send commands: both would reuse numbers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SessionClient {
    max_idle: Duration,
    max_responses: u32,
    /// The session of new writes, and when the last write that succeeded in it began.
    current: Option<(SessionId, Time)>,
    /// The current session, and earlier ones until `take_ended` returns them.
    sessions: Vec<(SessionId, CommandNumbers)>,
    is_opening: bool,
    /// The number of failures to open a session, and the cause of the last one.
    failures: u64,
    cause: Cause,
}

/// One write of a [`SessionClient`], across its attempts.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[must_use = "the replicas retain responses until the write is finished"]
pub struct SessionWrite {
    began: Time,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    New,
    /// The write waits for a session. Holds the value of `SessionClient::failures` when it began to wait, so
    /// that it notices if the opening fails.
    Waiting(u64),
    Numbered(SessionId, u64),
}

/// What a write needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "an adapter must make every call")]
pub enum WriteStep {
    /// Send one attempt with this number.
    Send(CommandNumber),
    /// Send [`Request::OpenSession`](crate::replicated::Request::OpenSession), pass its result to
    /// [`SessionClient::on_opened`], and ask again. Other writes wait for that result, even if this write is given up.
    OpenSession,
    /// Ask again after the next [`SessionClient::on_opened`].
    AwaitSession,
}

impl SessionWrite {
    /// A write that begins `now`.
    pub const fn new(now: Time) -> Self {
        Self { began: now, stage: Stage::New }
    }
}

impl SessionClient {
    /// A client without a session. It replaces a session that was idle for `max_idle`, because a write in an expired session has
    /// an unknown outcome. Use a quarter of the [timeout](crate::replicated::SessionLimits::timeout_ms) of sessions.
    #[must_use]
    pub const fn new(max_idle: Duration) -> Self {
        Self {
            max_idle,
            max_responses: DEFAULT_MAX_RESPONSES,
            current: None,
            sessions: Vec::new(),
            is_opening: false,
            failures: 0,
            cause: Cause::TimedOut,
        }
    }

    /// For replicas whose [`max_responses`](crate::replicated::SessionLimits::max_responses) is not the default. A write that stays
    /// unfinished blocks its session after so many more, so the client then opens another one for new writes.
    #[must_use]
    pub const fn with_max_responses(mut self, max_responses: u32) -> Self {
        self.max_responses = max_responses;
        self
    }

    /// Adopts the limits of the node through which new sessions are opened.
    pub(super) fn set_limits(&mut self, limits: SessionLimits) {
        self.max_idle = Duration::from_millis(limits.timeout_ms.into()) / 4;
        self.max_responses = limits.max_responses;
    }

    /// What `write` needs next.
    ///
    /// # Errors
    /// [`Error::NotApplied`], if the session that the write has waited for could not be opened. The write may ask again.
    pub fn next(&mut self, write: &mut SessionWrite) -> Result<WriteStep, Error> {
        let usable = self.current.filter(|(_, used)| write.began.since(*used) <= self.max_idle);
        let usable = usable.filter(|(session, _)| !self.is_blocked(*session));
        let (session, number) = match (write.stage, usable) {
            (Stage::Numbered(session, number), _) => (session, number),
            (_, Some((session, _))) => (session, self.numbers(session)?.begin()),
            (_, None) => return self.await_session(write),
        };
        write.stage = Stage::Numbered(session, number);
        Ok(WriteStep::Send(self.numbers(session)?.attempt(session, number)))
    }

    /// The result of [`WriteStep::OpenSession`].
    pub fn on_opened(&mut self, result: Result<SessionId, Error>, now: Time) {
        self.is_opening = false;
        match result {
            Ok(session) => {
                self.current = Some((session, now));
                self.sessions.push((session, CommandNumbers::default()));
            }
            Err(Error::NotApplied(cause) | Error::Unknown(cause)) => {
                self.failures = self.failures.wrapping_add(1);
                self.cause = cause;
            }
        }
    }

    /// Ends a write, whatever its result. Later writes acknowledge its number.
    #[allow(clippy::needless_pass_by_value, reason = "a finished write must not be sent again")]
    pub fn finish(&mut self, write: SessionWrite, result: Result<(), Error>) {
        let Stage::Numbered(session, number) = write.stage else { return };
        if let Ok(numbers) = self.numbers(session) {
            numbers.finish(number);
        }
        // If the write belongs to a session that has been replaced, its result says nothing about the current
        // one.
        let Some((_, used)) = self.current.as_mut().filter(|(current, _)| *current == session) else {
            return;
        };
        match result {
            Ok(()) => *used = write.began.max(*used),
            Err(Error::Unknown(Cause::SessionExpired)) => self.current = None,
            Err(_) => {}
        }
    }

    /// Gives up the current session, before a stop for example. A later write opens a new one.
    pub const fn retire_session(&mut self) {
        self.current = None;
    }

    /// A session that no write needs any longer. Send the request, or else the session stays until it expires. Call this after
    /// each [`on_opened`](Self::on_opened) and [`finish`](Self::finish).
    pub fn take_ended(&mut self) -> Option<SessionEnd> {
        let current = self.current.map(|(session, _)| session);
        let at = self.sessions.iter().position(|(id, numbers)| Some(*id) != current && numbers.is_idle())?;
        let (session, numbers) = self.sessions.remove(at);
        Some(numbers.end(session))
    }

    /// Lets `write` wait for a new session. Only the first such write is told to open one. If the opening
    /// fails, every write that waited for it gets the error.
    const fn await_session(&mut self, write: &mut SessionWrite) -> Result<WriteStep, Error> {
        if matches!(write.stage, Stage::Waiting(failures) if failures != self.failures) {
            write.stage = Stage::New;
            return Err(Error::NotApplied(self.cause));
        }
        write.stage = Stage::Waiting(self.failures);
        let was_opening = core::mem::replace(&mut self.is_opening, true);
        Ok(if was_opening { WriteStep::AwaitSession } else { WriteStep::OpenSession })
    }

    fn is_blocked(&self, session: SessionId) -> bool {
        self.sessions.iter().any(|(id, numbers)| *id == session && numbers.is_blocked(self.max_responses))
    }

    /// The command numbers of `session`. Fails only if the caller passes a write that another `SessionClient`
    /// has numbered.
    fn numbers(&mut self, session: SessionId) -> Result<&mut CommandNumbers, Error> {
        let found = self.sessions.iter_mut().find(|(id, _)| *id == session);
        found.map(|(_, numbers)| numbers).ok_or(Error::Unknown(Cause::SessionExpired))
    }
}
