//! Fingerprints: 64-bit hashes of states, the same in every run of one program.
//!
//! They differ between platforms, and may differ between builds. So do not store them, or compare them between nodes.

use std::hash::{BuildHasher, Hash, Hasher as _};

use foldhash::quality::FixedState;

/// An arbitrary but fixed seed, because counts and traces must not vary between runs.
const SEED: u64 = 0x7175_6f72_6174_6521;

/// The fingerprint of `value`.
#[must_use]
pub fn fingerprint<T: Hash + ?Sized>(value: &T) -> u64 {
    FixedState::with_seed(SEED).hash_one(value)
}

/// Combines two words into one. The order matters.
pub(crate) fn mix(a: u64, b: u64) -> u64 {
    let mut hasher = FixedState::with_seed(SEED).build_hasher();
    hasher.write_u64(a);
    hasher.write_u64(b);
    hasher.finish()
}

/// A hash set with a fixed seed. Use it for lookups only, and never depend on its iteration order.
pub(crate) type Set<T> = std::collections::HashSet<T, foldhash::fast::FixedState>;
/// A hash map with a fixed seed. Use it for lookups only, and never depend on its iteration order.
pub(crate) type Map<K, V> = std::collections::HashMap<K, V, foldhash::fast::FixedState>;
