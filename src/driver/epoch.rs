//! Random epochs for replicas of CRDTs.

use std::hash::{BuildHasher, RandomState};
use std::time::SystemTime;

use crate::clock::Epoch;

impl Epoch {
    /// An epoch that is drawn from all 64-bit numbers, with a seed from the operating system.
    #[must_use]
    pub fn random() -> Self {
        // A forked process and a resumed image of a machine inherit the seed.
        Self(RandomState::new().hash_one((std::process::id(), SystemTime::now())))
    }
}
