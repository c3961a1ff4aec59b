//! The liveness properties of Paxos Commit: what must eventually happen once there are no more crashes.
//!
//! Without timing assumptions, no protocol guarantees that one of several competing ballots succeeds (Fischer, Lynch
//! and Paterson, Impossibility of Distributed Consensus with One Faulty Process, 1985). The guarantee is progress:
//! either a transaction is finished, or another ballot begins. So a liveness world allows a few ballots, and the
//! property holds trivially on a run in which the last of them has begun.

use quorate::commit::participant;
use quorate::either::Either;

use super::spec::as_leader;
use super::{PaxosCommitSpec, Site};
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::world::{Action, ActionOf, World};

/// How many ballots each leader begins in a liveness world, beyond ballot 0.
pub(super) const BALLOTS: u64 = 2;

/// As long as a majority of the acceptors is up, a leader eventually finishes each transaction that it
/// tracks, or begins its last allowed ballot.
pub const DECIDES: &str = "a leader eventually finishes every transaction, unless ballots compete forever";

pub(super) fn liveness_properties() -> Vec<LeadsTo<PaxosCommitSpec>> {
    let to = |world: &World<PaxosCommitSpec>| !is_undecided(world) || has_started_last_ballot(world);
    vec![LeadsTo { name: DECIDES, from: is_undecided, to, allowed_forever: is_fault_free }]
}

/// Applications eventually carry out every outcome. A timer that stays set eventually fires, even if a
/// bound of the world disables it from time to time.
pub(super) fn fairness(action: &ActionOf<PaxosCommitSpec>) -> Fairness {
    match action {
        Action::Request(_, Either::Left(Either::Left(participant::Request::Done { .. })), _) => {
            Fairness::Weak
        }
        Action::Fire(..) => Fairness::Strong,
        other => Fairness::default_for(other),
    }
}

/// Whether `action` may occur infinitely often in the runs that we check: anything but a crash, a duplicate
/// or a request to a leader.
const fn is_fault_free(action: &ActionOf<PaxosCommitSpec>) -> bool {
    !matches!(action, Action::Crash(..) | Action::Duplicate(..) | Action::Request(_, Either::Right(_), _))
}

fn is_undecided(world: &World<PaxosCommitSpec>) -> bool {
    world.machines().any(|site| as_leader(site).is_some_and(|leader| leader.in_flight() > 0))
}

/// Whether some leader has begun its last allowed ballot. Transactions and ballots share one counter, and the
/// transaction has taken number 1.
fn has_started_last_ballot(world: &World<PaxosCommitSpec>) -> bool {
    let last = |site: &Site| as_leader(site).is_some_and(|leader| leader.next_number() > 1 + BALLOTS);
    world.machines().any(last)
}
