//! Capabilities: how nodes of different releases negotiate their messages during a rolling upgrade.

/// The optional messages that a node can decode, as a set of 64 bits.
///
/// A node [announces](super::Machine::CAPABILITIES) its set on each connection, and a sender
/// [adapts](super::Machine::for_peer) its messages to that set. Bits 0 to 31 belong to this crate.
/// Bits 32 to 63 are for your machines. A bit never changes its meaning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Capabilities(pub(crate) u64);

impl Capabilities {
    /// The set of a node that announces nothing.
    pub const NONE: Self = Self(0);

    /// The set with one capability. Use it to define a constant.
    ///
    /// # Panics
    /// If `number` is above 63; in a constant, at compile time.
    #[must_use]
    pub const fn bit(number: u32) -> Self {
        assert!(number < u64::BITS, "the number of a capability is at most 63");
        Self(1 << number)
    }

    /// The capabilities of both sets.
    #[must_use]
    pub const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether this set has all capabilities of `other`.
    #[must_use]
    pub const fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}
