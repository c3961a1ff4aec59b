//! Vector clocks and dotted version vectors.

use core::cmp::Ordering;

use super::{Actor, CausalContext, Dot};

/// A vector clock (version vector): how many events of each actor are known.
///
/// Clocks are partially ordered: `a < b` if `b` knows all that `a` knows, and more. Two clocks that cannot be compared belong to
/// concurrent events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub struct VectorClock {
    /// Has no gaps: each actor's range of events starts at 1.
    known: CausalContext,
}

impl VectorClock {
    /// The number of known events of `actor`.
    #[must_use]
    pub fn get(&self, actor: Actor) -> u64 {
        self.known.last(actor)
    }

    /// Counts a new event of `actor`, and returns its dot. Only the actor itself may do this.
    pub fn tick(&mut self, actor: Actor) -> Dot {
        let dot = Dot { actor, seq: self.get(actor).saturating_add(1) };
        self.known.insert(dot);
        dot
    }

    /// Adds the events that `other` knows: the maximum for each actor.
    pub fn merge(&mut self, other: &Self) {
        self.known.union(&other.known);
    }

    /// Whether the event is known.
    #[must_use]
    pub fn contains(&self, dot: Dot) -> bool {
        self.known.contains(dot)
    }

    /// The known events, as a set.
    #[must_use]
    pub const fn as_context(&self) -> &CausalContext {
        &self.known
    }
}

impl PartialOrd for VectorClock {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        match (self.known.is_superset(&other.known), other.known.is_superset(&self.known)) {
            (true, true) => Some(Ordering::Equal),
            (true, false) => Some(Ordering::Greater),
            (false, true) => Some(Ordering::Less),
            (false, false) => None,
        }
    }
}

/// A dotted version vector: the event that wrote a version of a value, and what its writer had seen.
///
/// A plain vector clock cannot distinguish two concurrent writes through one server. The dot can, and it answers in one
/// look-up whether a version replaced another.
///
/// ```
/// use quorate::clock::{Actor, DottedVersion, VectorClock};
///
/// // Two clients read the same version from one server, and both write.
/// let (server, read) = (Actor::default(), VectorClock::default());
/// let mut clock = read.clone();
/// let first = DottedVersion { dot: clock.tick(server), past: read.clone() };
/// let second = DottedVersion { dot: clock.tick(server), past: read };
/// assert!(first.is_concurrent(&second));
///
/// // A third client reads both, and writes. Its version replaces them.
/// let third = DottedVersion { dot: clock.clone().tick(server), past: clock };
/// assert!(first.is_replaced_by(&third) && second.is_replaced_by(&third));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_structs, reason = "a dotted version vector is this pair")]
pub struct DottedVersion {
    /// The event that wrote the version.
    pub dot: Dot,
    /// What the writer had seen.
    pub past: VectorClock,
}

impl DottedVersion {
    /// Whether the writer of `other` had seen this version.
    #[must_use]
    pub fn is_replaced_by(&self, other: &Self) -> bool {
        other.past.contains(self.dot)
    }

    /// Whether neither writer had seen the other's version, so that both remain.
    #[must_use]
    pub fn is_concurrent(&self, other: &Self) -> bool {
        self.dot != other.dot && !self.is_replaced_by(other) && !other.is_replaced_by(self)
    }
}

#[cfg(feature = "serde")]
crate::serial::deserialize_checked! {
    VectorClock<> { known }
    |clock| if clock.known.runs().iter().all(|run| run.first == 1) { Ok(()) } else { Err("a vector clock has a gap") }
}

#[cfg(feature = "arbitrary")]
impl<'a> arbitrary::Arbitrary<'a> for VectorClock {
    fn arbitrary(u: &mut arbitrary::Unstructured<'a>) -> arbitrary::Result<Self> {
        let mut clock = Self::default();
        for entry in u.arbitrary_iter::<(Actor, u64)>()? {
            let (actor, last) = entry?;
            clock.known.insert_run(super::DotRange { actor, first: 1, last: last.max(1) });
        }
        Ok(clock)
    }
}
