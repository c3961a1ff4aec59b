//! Liveness: what must happen eventually, and the fairness that it relies on.

use super::Spec;
use crate::fairness::{Fairness, LeadsTo};
use crate::world::ActionOf;

/// Liveness properties ("eventually") of a protocol, which a [`LivenessCheck`](crate::liveness::LivenessCheck) verifies.
pub trait Liveness<S: Spec> {
    /// What must happen eventually; at most [`CLAIMS_MAX`](crate::liveness::CLAIMS_MAX) claims.
    fn leads_to(&self) -> Vec<LeadsTo<S>> {
        Vec::new()
    }

    /// The fairness of an action: how often it must happen where it is possible.
    fn fairness(&self, action: &ActionOf<S>) -> Fairness {
        Fairness::default_for(action)
    }
}
