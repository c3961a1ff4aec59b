//! Decides from the failed attempts of a request whether it may be retried, and which error its caller gets.

use crate::raft::Refusal;
use crate::replicated::{Cause, Error};

/// The attempts of one request, one after the other. It decides whether another attempt is safe and useful.
///
/// Report each failure to [`on_failure`](Self::on_failure). By default all attempts go to the same node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Attempts {
    kind: Kind,
    is_at_any_node: bool,
    is_in_doubt: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Kind {
    Idempotent,
    AtMostOnce,
    Numbered,
}

impl Attempts {
    /// For a read, or a command that may run twice.
    #[must_use]
    pub const fn idempotent() -> Self {
        Self::new(Kind::Idempotent)
    }

    /// For a command without a number that must not run twice. It is repeated only while no attempt may have run.
    #[must_use]
    pub const fn at_most_once() -> Self {
        Self::new(Kind::AtMostOnce)
    }

    /// For a command with a [number](crate::replicated::CommandNumber) that no other client sends.
    #[must_use]
    pub const fn numbered() -> Self {
        Self::new(Kind::Numbered)
    }

    const fn new(kind: Kind) -> Self {
        Self { kind, is_at_any_node: false, is_in_doubt: false }
    }

    /// The attempts may go to different nodes, so a node that has [stopped](Cause::Stopped) does not end the request.
    #[must_use]
    pub const fn at_any_node(self) -> Self {
        Self { is_at_any_node: true, ..self }
    }

    /// Records a failed attempt. `Ok` permits another one. An attempt without an answer has failed as [`Error::Unknown`].
    ///
    /// # Errors
    /// The error for the caller, if another attempt is unsafe or cannot succeed.
    pub const fn on_failure(&mut self, error: Error) -> Result<(), Error> {
        self.is_in_doubt |= self.may_have_run(error);
        let is_safe = !self.is_in_doubt || !matches!(self.kind, Kind::AtMostOnce);
        let (Error::NotApplied(cause) | Error::Unknown(cause)) = error;
        if is_safe && self.may_pass(error) { Ok(()) } else { Err(self.give_up(cause)) }
    }

    /// The error for the caller, if the request ends between two attempts: at a deadline, for example.
    #[must_use]
    pub const fn give_up(&self, cause: Cause) -> Error {
        if self.is_in_doubt { Error::Unknown(cause) } else { Error::NotApplied(cause) }
    }

    /// Whether a failed attempt may have run, or may still run. If so, a refusal by the state machine proves nothing about it.
    #[must_use]
    pub const fn is_in_doubt(&self) -> bool {
        self.is_in_doubt
    }

    /// Whether a later attempt may succeed after `error`. It need not be safe.
    #[must_use]
    pub const fn may_pass(&self, error: Error) -> bool {
        let (Error::NotApplied(cause) | Error::Unknown(cause)) = error;
        let needs_other_node = matches!(cause, Cause::Stopped | Cause::Diverged);
        error.is_transient() && (self.is_at_any_node || !needs_other_node)
    }

    const fn may_have_run(self, error: Error) -> bool {
        match (error, self.kind) {
            (Error::NotApplied(_), _) => false,
            // A node checks the size before it sends anything, so this attempt did not run. The node says
            // `Unknown` only because it cannot know about other attempts with this number, whereas we have
            // seen them all.
            (Error::Unknown(Cause::Refused(Refusal::TooLarge { .. })), Kind::Numbered) => false,
            (Error::Unknown(_), _) => true,
        }
    }
}
