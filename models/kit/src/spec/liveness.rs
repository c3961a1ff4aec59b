//! Liveness: what must happen eventually, and the fairness that it relies on.

use quorate::id::NodeId;

use super::{Spec, TimerOf};
use crate::fairness::{Fairness, LeadsTo};
use crate::world::ActionOf;

/// The fairness under which a [`LivenessCheck`](crate::liveness::LivenessCheck) verifies the liveness properties of a protocol.
pub trait Liveness<S: Spec> {
    /// Claims that are checked in addition to [`Spec::liveness_properties`]. Prefer that method: the claims here are
    /// silently skipped unless [`Spec::extensions`] names this trait.
    fn leads_to(&self) -> Vec<LeadsTo<S>> {
        Vec::new()
    }

    /// The fairness of an action: how often it must happen where it is possible.
    fn fairness(&self, action: &ActionOf<S>) -> Fairness {
        Fairness::default_for(action)
    }

    /// Whether `timer` of node `id` is assumed to expire eventually even if steps keep resetting it. By
    /// default it is not, because each reset postpones the deadline. For example, if every heartbeat resets a
    /// retransmission timer, nothing is ever retransmitted.
    ///
    /// `true` is an assumption that no world checks. It is right if each setting aims at the same deadline, or if the steps that set
    /// the timer are further apart than its delay.
    fn expires_despite_resets(&self, id: NodeId, timer: &TimerOf<S>) -> bool {
        let _ = (id, timer);
        false
    }
}
