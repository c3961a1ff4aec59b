//! Why a call has no answer, and whether it may have run.

use core::fmt;

use crate::retryable::Retryable;

/// A call has ended without an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_enums, reason = "callers decide by it whether to call again")]
pub enum CallError {
    /// The handler has not run, and never will. A new call is safe.
    NotRun(Cause),
    /// The handler may have run, in part or in full, or may still run. A new call may repeat its effect.
    MayHaveRun(Cause),
}

/// The cause of a [`CallError`]. A cause that is about a payload refers to the request with `NotRun`, and to the answer with
/// `MayHaveRun`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Cause {
    /// The deadline has passed.
    TimedOut,
    /// The application cancelled the call.
    Cancelled,
    /// This node has too many open calls or callees.
    CallerBusy,
    /// The callee has too many running calls or callers, or this caller has [its share](super::Config::max_running).
    CalleeBusy,
    /// The callee has restarted, or has forgotten this caller after a long silence.
    SessionLost,
    /// The payload exceeds [`max_payload_bytes`](super::Config::max_payload_bytes), or fits no message.
    TooLarge {
        /// Its size.
        bytes: u64,
        /// The limit.
        limit: u64,
    },
    /// The payload does not read back as written.
    Unencodable,
    /// The receiver cannot decode the payload as its type.
    Unreadable {
        /// The name of the caller's type for the payload. It is not sent, so the caller's driver fills it in.
        #[cfg_attr(feature = "serde", serde(skip))]
        #[cfg_attr(feature = "arbitrary", arbitrary(default))]
        type_name: &'static str,
    },
    /// The callee has no handler for the request.
    NoHandler,
    /// The handler panicked.
    Panicked,
    /// This node has stopped, or the callee is stopping. A reply of `NotRun(Stopped)` [holds back](super#sessions) the next calls
    /// of that caller, so do not pass it on from a nested call.
    Stopped,
    /// This node has no address of the callee. The caller's driver reports it: never use it in a reply.
    UnknownCallee,
    /// This node accepts no connections, so no answer can reach it. The caller's driver reports it: never use it in a reply.
    NoListener,
}

impl CallError {
    /// Whether the handler may have run.
    #[must_use]
    pub const fn may_have_run(self) -> bool {
        matches!(self, Self::MayHaveRun(_))
    }

    /// The cause.
    #[must_use]
    pub const fn cause(self) -> Cause {
        let (Self::NotRun(cause) | Self::MayHaveRun(cause)) = self;
        cause
    }
}

impl Retryable for CallError {
    fn may_have_run(&self) -> bool {
        Self::may_have_run(*self)
    }

    fn is_transient(&self) -> bool {
        matches!(
            self.cause(),
            Cause::TimedOut | Cause::CallerBusy | Cause::CalleeBusy | Cause::SessionLost | Cause::Stopped
        )
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (verdict, payload) =
            if self.may_have_run() { ("may have run", "answer") } else { ("did not run", "request") };
        write!(f, "the call {verdict}: ")?;
        match self.cause() {
            Cause::TimedOut if self.may_have_run() => f.write_str("its deadline passed"),
            Cause::TimedOut => f.write_str(
                "the callee was not reached in time: check that each node has the other as a peer",
            ),
            Cause::Cancelled => f.write_str("it was cancelled"),
            Cause::CallerBusy => f.write_str(
                "this node has too many calls: wait, or raise max_calls, max_peers or limits.requests",
            ),
            Cause::CalleeBusy => {
                f.write_str("the callee has too many calls: wait, or raise its max_running or max_peers")
            }
            Cause::SessionLost => f.write_str("the callee restarted, or its session_timeout passed"),
            Cause::TooLarge { bytes, limit } => {
                write!(
                    f,
                    "the {payload} has {bytes} bytes, but the limit is {limit}: raise max_payload_bytes on both nodes, or allow longer messages"
                )
            }
            Cause::Unencodable => write!(
                f,
                "the {payload} does not read back as written: check its serde attributes, or use the self-describing encoding"
            ),
            Cause::Unreadable { type_name } => write!(
                f,
                "the {payload}'s type `{type_name}` differs between the nodes: use the same one on both. Add variants at the \
                 end, and keep old names with #[serde(rename)]"
            ),
            Cause::NoHandler => f.write_str("the callee does not serve this method"),
            Cause::Panicked => f.write_str("the handler panicked"),
            Cause::Stopped => f.write_str("this node has stopped, or the callee is stopping"),
            Cause::UnknownCallee => {
                f.write_str("this node has no address of the callee: check its id, or add it with set_peer")
            }
            Cause::NoListener => f.write_str("no answer can reach this node: give it a listener or a link"),
        }
    }
}

impl core::error::Error for CallError {}
