//! Liveness of two-phase commit: once crashes have ended, every transaction finishes, so that locks and memory are
//! released.
//!
//! This does not assume that applications vote, because a missing vote times out. It does assume that they
//! carry out their commit and abort instructions.

use quorate::commit::participant;
use quorate::either::Either;

use super::{CommitSpec, Node};
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::spec::{RequestOf, TimerOf};
use quorate_check::world::{Action, ActionOf, World};

/// A coordinator decides even if participants do not answer, and forgets the transaction once all know the outcome.
pub const FORGETS: &str = "a coordinator eventually finishes every transaction";
/// No participant stays in doubt or keeps locks forever.
pub const RELEASES: &str = "a participant eventually finishes every transaction";

pub(super) fn liveness_properties() -> Vec<LeadsTo<CommitSpec>> {
    vec![
        LeadsTo {
            name: FORGETS,
            from: has_pending_coordinator,
            to: |world| !has_pending_coordinator(world),
            allowed_forever: is_fault_free,
        },
        LeadsTo {
            name: RELEASES,
            from: has_pending_participant,
            to: |world| !has_pending_participant(world),
            allowed_forever: is_fault_free,
        },
    ]
}

/// Applications eventually carry out their instructions (weak fairness). A timer that stays set
/// eventually fires, even if the limit on messages in flight keeps disabling it in between (strong
/// fairness).
pub(super) fn fairness(action: &ActionOf<CommitSpec>) -> Fairness {
    match action {
        Action::Request(_, Either::Right(participant::Request::Done { .. }), _) => Fairness::Weak,
        Action::Fire(..) => Fairness::Strong,
        other => Fairness::default_for(other),
    }
}

/// Whether the action is neither a crash, nor a request to a coordinator, nor an operator's decision.
const fn is_fault_free<M>(action: &Action<M, TimerOf<CommitSpec>, RequestOf<CommitSpec>>) -> bool {
    !matches!(
        action,
        Action::Crash(..)
            | Action::Request(_, Either::Left(_) | Either::Right(participant::Request::Resolve { .. }), _)
    )
}

fn has_pending_coordinator(world: &World<CommitSpec>) -> bool {
    world.machines().any(|node| node.left().is_some_and(|coordinator| coordinator.in_flight() > 0))
}

fn has_pending_participant(world: &World<CommitSpec>) -> bool {
    let live = |node: &Node| node.right().is_some_and(|participant| participant.in_flight() > 0);
    world.machines().any(live)
}
