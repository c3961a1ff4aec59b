//! The numbers of commands, and their acknowledgement.

use alloc::collections::BTreeSet;

use crate::replicated::{CommandNumber, Request, SessionId};

/// Numbers the commands of a session, and acknowledges those that are finished.
///
/// It must not outlive its process, and a clone must not send commands: both would reuse numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct CommandNumbers {
    next: u64,
    unfinished: BTreeSet<u64>,
}

/// How a client ends a session that it no longer needs. Convert it into a [`Request`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "an adapter must send both")]
pub enum SessionEnd {
    /// [`Request::CloseSession`].
    Close(SessionId),
    /// [`Request::ReleaseSession`].
    Release(SessionId),
}

impl CommandNumbers {
    /// The number for all attempts of a new command.
    pub fn begin(&mut self) -> u64 {
        let number = self.next;
        self.next = number.saturating_add(1);
        self.unfinished.insert(number);
        number
    }

    /// What the next attempt of the command `number` carries: it acknowledges all commands below the first unfinished one.
    #[must_use]
    pub fn attempt(&self, session: SessionId, number: u64) -> CommandNumber {
        let acknowledged = self.unfinished.first().copied().unwrap_or(self.next);
        CommandNumber { session, number, acknowledged }
    }

    /// The command will not be repeated, so the replicas may forget its response.
    pub fn finish(&mut self, number: u64) {
        self.unfinished.remove(&number);
    }

    /// Whether every command is finished.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.unfinished.is_empty()
    }

    /// Whether a few old, unfinished commands keep the next one from running. A command runs only if its
    /// number is within a window of `max_responses` from the oldest unfinished one.
    ///
    /// If more than half of that window is unfinished, the session is merely busy and will soon have capacity
    /// again. We don't report that as blocked, because opening new sessions throughout a burst would use up
    /// the cluster's `max_sessions`.
    pub(super) fn is_blocked(&self, max_responses: u32) -> bool {
        let Some(&oldest) = self.unfinished.first() else { return false };
        let end = oldest.saturating_add(max_responses.into());
        // Count only the unfinished commands inside the window. Those beyond it cannot have run yet.
        self.next >= end && self.unfinished.range(..end).nth(max_responses as usize / 2).is_none()
    }

    /// How to end `session`. If it has begun no command, or one is unfinished, another client may hold its id. Then it is only
    /// released.
    #[must_use]
    pub fn end(&self, session: SessionId) -> SessionEnd {
        if self.next > 0 && self.is_idle() {
            SessionEnd::Close(session)
        } else {
            SessionEnd::Release(session)
        }
    }
}

impl<C, Q> From<SessionEnd> for Request<C, Q> {
    fn from(end: SessionEnd) -> Self {
        match end {
            SessionEnd::Close(session) => Self::CloseSession(session),
            SessionEnd::Release(session) => Self::ReleaseSession(session),
        }
    }
}
