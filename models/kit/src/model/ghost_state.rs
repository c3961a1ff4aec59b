//! The ghost state (history) of a world, shared by all worlds in which it is equal.

use std::fmt;
use std::hash::Hash;
use std::ops::Deref;
use std::sync::OnceLock;

use crate::hash::fingerprint;

/// An immutable history with its fingerprint, which is computed on demand.
pub(crate) struct GhostState<H> {
    fingerprint: OnceLock<u64>,
    history: H,
}

impl<H> GhostState<H> {
    pub(crate) const fn new(history: H) -> Self {
        Self { fingerprint: OnceLock::new(), history }
    }
}

impl<H: Hash> GhostState<H> {
    pub(crate) fn fingerprint(&self) -> u64 {
        *self.fingerprint.get_or_init(|| fingerprint(&self.history))
    }
}

impl<H> Deref for GhostState<H> {
    type Target = H;

    fn deref(&self) -> &H {
        &self.history
    }
}

impl<H: PartialEq> PartialEq for GhostState<H> {
    fn eq(&self, other: &Self) -> bool {
        self.history == other.history
    }
}

impl<H: Eq> Eq for GhostState<H> {}

impl<H: fmt::Debug> fmt::Debug for GhostState<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.history.fmt(f)
    }
}
