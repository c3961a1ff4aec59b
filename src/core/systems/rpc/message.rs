//! The ids, messages, requests, notices and timers of a node.

use alloc::vec::Vec;
use core::time::Duration;

use super::CallError;
use crate::id::{NodeId, RequestId, id, no_nodes_inside};
use crate::time::Time;

id!(
    /// One run of a node, from a start to the next crash: its epoch. Ids of runs differ, but have no order in time.
    RunId(u64),
    "run-"
);

/// The correlation id of a call. Together with the caller's [`NodeId`] it is unique, also across restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on the wire")]
pub struct CallId {
    /// The run of the caller.
    pub run: RunId,
    /// The number of calls that this run has made before, to any callee.
    pub sequence: u64,
}

/// The id of a session. A callee never issues one twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on the wire")]
pub struct SessionId {
    /// The run of the callee.
    pub run: RunId,
    /// The number of sessions that this run has opened before.
    pub number: u64,
}

no_nodes_inside!(RunId, CallId, SessionId, CallError);

/// A message between a caller and a callee.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Message<P> {
    /// The caller asks for the session of its run. Within a session, it is a [barrier](super#progress).
    Open {
        /// Names the run, and distinguishes the reply from replies to earlier attempts.
        nonce: CallId,
    },
    /// The reply to `Open`.
    Opened {
        /// As in `Open`.
        nonce: CallId,
        /// `None` if the callee has too many callers.
        session: Option<SessionId>,
    },
    /// A call, or a retry of it.
    Call {
        /// The same for all retries.
        session: SessionId,
        /// The call.
        call: CallId,
        /// The time until the caller's deadline. Clocks of different nodes are not comparable.
        time_left: Duration,
        /// The request.
        request: P,
    },
    /// The result of a call.
    Answer {
        /// The call.
        call: CallId,
        /// The answer, or why there is none.
        result: Result<P, CallError>,
    },
    /// Acknowledges or cancels all calls before `next`, except for those in `open`.
    Progress {
        /// The session.
        session: SessionId,
        /// The id of the caller's next call.
        next: CallId,
        /// The sequence numbers of the calls that have not ended, ascending.
        open: Vec<u64>,
        /// Whether the callee replies with `Resend`.
        is_probe: bool,
    },
    /// Confirms the session, and lists the open calls that are not running: the call or its answer may be lost.
    Resend {
        /// The session.
        session: SessionId,
        /// Their sequence numbers, ascending.
        calls: Vec<u64>,
    },
    /// The callee does not know the session.
    SessionLost {
        /// The session.
        session: SessionId,
    },
}

/// A request of the application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Request<P> {
    /// Calls a node, which may be this one. One [`Notice::Ended`] follows.
    Call {
        /// Returned in the notice.
        id: RequestId,
        /// The callee.
        to: NodeId,
        /// When the call times out, on this node's clock. It is a point in time, so that time in queues counts.
        deadline: Time,
        /// The request.
        request: P,
    },
    /// Ends the open calls with this id, and informs their callees. Has no effect on a call that has ended.
    Cancel {
        /// As in `Call`.
        id: RequestId,
    },
    /// Completes a [`Notice::Called`]. Each needs a reply, even if it was abandoned: until then it counts against
    /// [`max_running`](super::Config::max_running). Further replies have no effect.
    ///
    /// Reply with [`Cause::Stopped`](super::Cause::Stopped) only if this node stops.
    Reply {
        /// The caller.
        to: NodeId,
        /// The call.
        call: CallId,
        /// The answer, or why there is none.
        result: Result<P, CallError>,
    },
}

/// A notice to the application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Notice<P> {
    /// A call of this node has ended.
    Ended {
        /// As in [`Request::Call`].
        id: RequestId,
        /// The answer, or why there is none.
        result: Result<P, CallError>,
    },
    /// A call has arrived for the first time. Run it, and pass the result to [`Request::Reply`].
    Called {
        /// The caller.
        from: NodeId,
        /// The call.
        call: CallId,
        /// The deadline on this node's clock, late by the time in transit. Pass it on to nested calls.
        deadline: Time,
        /// The request.
        request: P,
    },
    /// The answer to a running call is no longer needed: it was cancelled, it timed out, or its session ended.
    Abandoned {
        /// The caller.
        from: NodeId,
        /// The call.
        call: CallId,
    },
    /// A message was dropped, because its list of calls is not ascending.
    Rejected {
        /// The sender.
        from: NodeId,
    },
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Timer {
    /// The earliest deadline of this node's calls.
    Deadline,
    /// The caller probes its callees.
    Retry,
    /// The callee abandons late calls, and forgets silent callers.
    Sweep,
}
