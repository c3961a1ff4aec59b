//! Type-erased values of a model, so that the checker is compiled once for all models.

use std::any::Any;
use std::cmp::Ordering;
use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::hash::fingerprint;

/// The trait bounds that every part of a model must meet. Values with equal hashes count as equal, so the
/// hash must cover everything that matters. Hash the fields of a state, not its snapshot. Otherwise the
/// checker cannot notice a field that the snapshot leaves out.
pub trait Value: Clone + Hash + Debug + Send + Sync + 'static {}
impl<T: Clone + Hash + Debug + Send + Sync + 'static> Value for T {}

trait Object: Any + Debug + Send + Sync {}
impl<T: Any + Debug + Send + Sync> Object for T {}

/// A type-erased, reference-counted value. Equality, order and hashing use only its fingerprint.
///
/// A trace file stores only the fingerprint and the `Debug` text. So a value that was read from a file cannot
/// be downcast. It can only be used to look up the equal, real value in a world.
#[derive(Clone)]
pub(super) struct Erased {
    fingerprint: u64,
    value: Arc<dyn Object>,
}

impl Erased {
    pub(super) fn new<T: Value>(value: T) -> Self {
        Self { fingerprint: fingerprint(&value), value: Arc::new(value) }
    }

    /// Panics if the value has another type.
    pub(super) fn get<T: Any>(&self) -> &T {
        let value: &dyn Any = &*self.value;
        value.downcast_ref().unwrap_or_else(|| self.wrong_type())
    }

    fn wrong_type(&self) -> ! {
        panic!("{self:?} is not a value of this model")
    }
}

impl PartialEq for Erased {
    fn eq(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint
    }
}

impl Eq for Erased {}

impl PartialOrd for Erased {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Erased {
    fn cmp(&self, other: &Self) -> Ordering {
        self.fingerprint.cmp(&other.fingerprint)
    }
}

impl Hash for Erased {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.fingerprint);
    }
}

impl Debug for Erased {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

impl Serialize for Erased {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.fingerprint, format!("{self:?}")).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Erased {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (fingerprint, text) = Deserialize::deserialize(deserializer)?;
        Ok(Self { fingerprint, value: Arc::new(Text(text)) })
    }
}

struct Text(String);

impl Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A reference-counted value that is left out of state comparisons: all instances are equal and hash to
/// nothing.
#[derive(Default)]
pub(super) struct Ignored<T>(pub(super) Arc<T>);

impl<T> Clone for Ignored<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Deref for Ignored<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> PartialEq for Ignored<T> {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl<T> Eq for Ignored<T> {}

impl<T> Hash for Ignored<T> {
    fn hash<H: Hasher>(&self, _state: &mut H) {}
}

impl<T> Debug for Ignored<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}
