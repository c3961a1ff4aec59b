//! Tokens: each one admits one call, and is finished once with the outcome of that call.

use core::fmt;

use crate::id::{id, no_nodes_inside};

id!(
    /// The period between two transitions of a breaker. Every transition begins a new generation and
    /// thereby ends every outstanding token. In a bulkhead or a policy, each use of a slot is a generation.
    Generation(u64),
    "generation "
);

impl Generation {
    /// The generation after this one. Wraps after 2^64 transitions, which is never reached in practice.
    pub(super) const fn next(self) -> Self {
        Self(self.0.wrapping_add(1))
    }

    /// Whether this generation came before `other`.
    pub(super) const fn is_before(self, other: Self) -> bool {
        let distance = other.0.wrapping_sub(self.0);
        distance != 0 && distance <= u64::MAX / 2
    }
}

/// The permission to make one call. Must be finished once, with an [`Outcome`].
///
/// A token is not `Copy`: [`finish`](super::breaker::Breaker::finish) consumes it, so the compiler prevents a second
/// end. Where tokens travel as data (in requests, in bytes) they can be cloned, and the breaker itself detects
/// a second end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[must_use = "a token occupies a place until it ends"]
pub struct Token {
    pub(super) generation: Generation,
    /// In a breaker, the number of the token within its generation, from 1. In a bulkhead or a policy, the
    /// index of the call's slot.
    pub(super) serial: u64,
}

impl Token {
    /// The generation in which the token was issued.
    #[must_use]
    pub const fn generation(&self) -> Generation {
        self.generation
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "token {} of {}", self.serial, self.generation)
    }
}

/// How a call ended. The caller decides which errors count as failures. The rule is the same in every state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_enums, reason = "the four ways in which an admission ends")]
pub enum Outcome {
    /// The service is healthy. Counts as a success.
    Succeeded,
    /// The service is not healthy. Counts as a failure.
    Failed,
    /// The call ended, but says nothing about the health of the service (for example, because of a bad
    /// argument). Frees the token's place and is not counted.
    Ignored,
    /// The caller gave up before the call ended, or never made it. Frees the token's place and is not counted.
    Cancelled,
}

/// Why a token could not be ended. Its end changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_enums, reason = "the past, the present and the future of a token")]
pub enum FinishError {
    /// The token is of an earlier generation: the breaker has changed its state since. The caller made no
    /// mistake.
    Late,
    /// The token has ended already: this is a second end, or the lease
    /// expired.
    Ended,
    /// The token was never issued here: the caller confuses two issuers, or the token was forged.
    Unknown,
}

impl fmt::Display for FinishError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Late => "the breaker has changed its state since the token was issued",
            Self::Ended => "the token has ended already, or its lease expired",
            Self::Unknown => "the token was never issued here",
        })
    }
}

impl core::error::Error for FinishError {}

no_nodes_inside!(Generation, Token, Outcome, FinishError);
