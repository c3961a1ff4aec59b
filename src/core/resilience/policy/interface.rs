//! The configuration, requests and notices of a policy.

use core::fmt;
use core::time::Duration;

use crate::id::RequestId;
use crate::resilience::breaker::{self, Change, Mode};
use crate::resilience::rate_limit::Quota;
use crate::resilience::retry::{Attempt, Budget};
use crate::resilience::{FinishError, Outcome, Token, bulkhead};

/// The parts of a policy. By default it has only a bulkhead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct Config {
    /// The circuit breaker. Its `max_in_flight` must be at least the bulkhead's `max_calls`.
    pub breaker: Option<breaker::Config>,
    /// The budget for retries and hedges.
    pub budget: Option<Budget>,
    /// The limits on running and waiting calls. Every policy has them, because they bound its memory.
    pub bulkhead: bulkhead::Config,
    /// The rate limit. Each attempt takes one cell.
    pub quota: Option<Quota>,
}

/// A request to a policy.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub enum Request {
    /// Requests admission. The reply is [`Notice::Admitted`], [`Notice::Queued`] or [`Notice::Refused`].
    Acquire {
        /// Correlates the reply.
        id: RequestId,
        /// A first attempt adds to the retry budget, and the others are paid from it.
        attempt: Attempt,
        /// The call waits for less than this time; with zero, not at all.
        max_wait: Duration,
    },
    /// Ends a running or a waiting call. The reply is [`Notice::Finished`] or [`Notice::FinishRefused`].
    Finish {
        /// The token.
        token: Token,
        /// How the call ended. It is not counted if the call still waited.
        outcome: Outcome,
    },
    /// Sets the mode of the breaker. The reply is [`Notice::ModeSet`].
    SetMode(Mode),
    /// Changes or removes the rate limit. The reply is [`Notice::QuotaSet`].
    SetQuota(Option<Quota>),
}

/// A notice from a policy. All notices are immediate effects, because a policy persists nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Notice {
    /// The call may be made.
    Admitted {
        /// The id of the request.
        id: RequestId,
        /// To be finished once.
        token: Token,
    },
    /// The call waits. [`Started`](Self::Started) or [`Dismissed`](Self::Dismissed) follows, unless it is finished first.
    Queued {
        /// The id of the request.
        id: RequestId,
        /// To be finished once, unless it is dismissed.
        token: Token,
    },
    /// The call must not be made.
    Refused {
        /// The id of the request.
        id: RequestId,
        /// The first part that refused.
        reason: Refusal,
    },
    /// A waiting call may be made.
    Started {
        /// Its token.
        token: Token,
    },
    /// A waiting call must not be made.
    Dismissed {
        /// Its token, which has ended.
        token: Token,
        /// Why its wait ended.
        reason: Refusal,
    },
    /// The token has ended as requested.
    Finished {
        /// The token.
        token: Token,
        /// How it ended.
        outcome: Outcome,
    },
    /// The token was not outstanding. Its end changed nothing.
    FinishRefused {
        /// The token.
        token: Token,
        /// Why it was not outstanding.
        reason: FinishError,
    },
    /// The breaker changed its state.
    Changed(Change),
    /// The mode of the breaker; `None` if the policy has no breaker.
    ModeSet(Option<Mode>),
    /// The new quota applies.
    QuotaSet,
}

/// Why a call was not admitted. It has taken nothing from any part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Refusal {
    /// The breaker refuses calls.
    Breaker(breaker::Refusal),
    /// The retry budget is used up.
    Budget,
    /// No place is free, and the call cannot wait.
    Full,
    /// No cell is left for this call or the policy [pauses](super::Policy::pause), and the call cannot wait that long.
    Limited {
        /// The time until a cell is left over, if the calls that wait take theirs on time and no other call arrives.
        retry_after: Duration,
    },
    /// The call has waited for its `max_wait`, or was [shed](super::Shedder) because too little of its time was left.
    TimedOut,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Breaker(refusal) => refusal.fmt(f),
            Self::Budget => f.write_str("the retry budget is used up"),
            Self::Full => bulkhead::Full.fmt(f),
            Self::Limited { retry_after } => {
                write!(f, "the rate limit is reached for another {retry_after:?}")
            }
            Self::TimedOut => f.write_str("the call timed out before it was admitted"),
        }
    }
}

impl core::error::Error for Refusal {}
