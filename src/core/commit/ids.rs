//! Transaction ids, and the vocabulary of two-phase commit: outcomes, votes and presumption modes.

use core::fmt;

use smallvec::SmallVec;

use crate::id::{NodeId, no_nodes_inside};

/// The id of a transaction. It is never reused: its coordinator reserves the number durably before it sends the id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_structs, reason = "a coordinator and its number, for ever")]
pub struct TxId {
    /// The coordinator that began it.
    pub coordinator: NodeId,
    /// Its number at that coordinator: ascending, with gaps where the coordinator recovered from a crash.
    ///
    /// The first number is random, so that a coordinator that has lost its store does not use an id again. It
    /// may need 63 bits, so pass it as text to programs that read JSON numbers as floating point. A coordinator
    /// of `driver::transactions` without a network begins at 1.
    pub number: u64,
}

impl fmt::Display for TxId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.coordinator, self.number)
    }
}

/// A list of nodes. Up to four are stored without allocating.
pub type Nodes = SmallVec<NodeId, 4>;

/// Searches for `number` in a slice that is sorted by `number_of`. Returns its index, or the index at which
/// to insert it.
///
/// The numbers are mostly consecutive. So we first try the index that `number` would have without gaps,
/// counting back from the last element, and fall back to a binary search.
#[inline]
pub(super) fn find_by_number<T>(
    among: &[T],
    number: u64,
    number_of: impl Fn(&T) -> u64,
) -> Result<usize, usize> {
    let Some(last) = among.last() else { return Err(0) };
    let Some(back) = number_of(last).checked_sub(number) else { return Err(among.len()) };
    // If `back` exceeds the length, the index wraps around and `get` returns `None`.
    let back = usize::try_from(back).unwrap_or(usize::MAX);
    let at = among.len().wrapping_sub(1).wrapping_sub(back);
    match among.get(at) {
        Some(found) if number_of(found) == number => Ok(at),
        _ if among.first().is_none_or(|first| number < number_of(first)) => Err(0),
        _ => binary_search(among, number, number_of),
    }
}

#[cold]
#[inline(never)]
fn binary_search<T>(among: &[T], number: u64, number_of: impl Fn(&T) -> u64) -> Result<usize, usize> {
    among.binary_search_by_key(&number, number_of)
}

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_enums, reason = "all or nothing")]
pub enum Outcome {
    /// All participants apply their work.
    Commit,
    /// No participant applies its work.
    Abort,
}

impl Outcome {
    /// The opposite outcome.
    #[must_use]
    pub const fn opposite(self) -> Self {
        match self {
            Self::Commit => Self::Abort,
            Self::Abort => Self::Commit,
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Commit => "commit",
            Self::Abort => "abort",
        })
    }
}

/// A participant's answer to a prepare.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_enums, reason = "the three votes of the literature")]
pub enum Vote {
    /// The participant is prepared: it can commit and can abort, even after a crash.
    Yes,
    /// The participant has aborted.
    No,
    /// The participant changed nothing and takes no part in the second phase (Mohan, Lindsay and Obermarck 1986,
    /// section 3).
    ReadOnly,
}

/// The presumption: how a coordinator answers an inquiry about a transaction that it does not know (Mohan, Lindsay
/// and Obermarck 1986, sections 3 and 4).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_enums, reason = "the presumptions of the literature, and none")]
pub enum Mode {
    /// An unknown transaction has aborted. Commits are recorded and acknowledged; aborts cost the coordinator
    /// nothing.
    #[default]
    PresumedAbort,
    /// An unknown transaction has committed. The participants are recorded before the prepares are sent, so that a
    /// coordinator that crashes aborts. Aborts are acknowledged, commits are not.
    PresumedCommit,
    /// Nothing is presumed: the participants are recorded before the prepares are sent, and both outcomes are
    /// acknowledged. So the coordinator drives every transaction to its end, and no participant has to inquire
    /// (Samaras, Britton, Citron and Mohan, *Two-Phase Commit Optimizations and Tradeoffs in the Commercial
    /// Environment*, 1993). A single participant also takes two phases. `commit::tcc` is built on this mode.
    PresumedNothing,
}

impl Mode {
    /// The outcome that is answered for an unknown transaction.
    #[must_use]
    pub const fn presumption(self) -> Outcome {
        match self {
            Self::PresumedAbort | Self::PresumedNothing => Outcome::Abort,
            Self::PresumedCommit => Outcome::Commit,
        }
    }

    /// Whether all participants must acknowledge `outcome` before the coordinator may forget it: if it contradicts
    /// the presumption, or if nothing is presumed.
    #[must_use]
    pub fn requires_acknowledgement(self, outcome: Outcome) -> bool {
        self == Self::PresumedNothing || outcome != self.presumption()
    }

    /// Whether the participants are recorded before the prepares are sent.
    pub(super) fn records_participants(self) -> bool {
        self != Self::PresumedAbort
    }
}

no_nodes_inside!(Outcome, Vote, Mode);

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn find_by_number_agrees_with_a_binary_search() {
        for set in 0_u32..1 << 8 {
            let among: Vec<u64> = (1..=8).filter(|number| set & (1 << (number - 1)) != 0).collect();
            for number in 0..=9 {
                let found = find_by_number(&among, number, |number| *number);
                assert_eq!(found, among.binary_search(&number), "{number} in {among:?}");
            }
        }
    }
}
