//! A wrapper for immutable data that many copies of a machine share, such as its configuration.

use alloc::sync::Arc;
use core::hash::{Hash, Hasher};
use core::ops::Deref;

use crate::config::Member;
use crate::id::NodeId;

/// An `Arc` that contributes nothing to the hash of the machine that holds it, which makes hashing cheaper.
/// `PartialEq` still compares the value. That is consistent, because equal values still have equal hashes.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
pub(crate) struct Shared<T>(pub(crate) Arc<T>);

impl<C> Shared<C> {
    /// The node `me` with this configuration.
    #[allow(dead_code, reason = "a node of `rpc` needs no id")]
    pub(crate) fn member(&self, me: NodeId) -> Member<C> {
        Member { me, config: Arc::clone(&self.0) }
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: PartialEq> PartialEq for Shared<T> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0
    }
}

impl<T: Eq> Eq for Shared<T> {}

impl<T> Hash for Shared<T> {
    fn hash<H: Hasher>(&self, _state: &mut H) {}
}
