//! Checks that a follower which needs a snapshot blocks neither the leader's log compaction nor its commits.
//! Each property tries a request on a copy of the leader (see `trial.rs`).

use std::time::Duration;

use quorate::id::NodeId;
use quorate::machine::{Effect, Input};
use quorate::raft::{MemberChange, Mode, Notice, Refusal, Request, Status};

use super::application::has_state;
use super::members::REQUEST;
use super::trial::{Trial, peers, progress};
use super::{Application, RaftOf, RaftSpec, snapshots};
use quorate_check::spec::{Event, Observation, Property, ensure};

/// A follower that has stopped replying does not make the leader refuse a new snapshot. Otherwise the log
/// would keep growing, and the application would copy its state for nothing.
const SILENCE_DELAYS_NOTHING: &str = "a silent follower delays no snapshot";
/// A leader refuses to remove a voter if the remaining quorum would need a follower that is still receiving a
/// snapshot, unless the change is forced. Otherwise nothing could commit until the transfer ends.
const NEW_VOTERS_HAVE_LOG: &str = "no removal makes a quorum depend on a snapshot in transit";

/// How far the trial advances the clock to make followers look silent. It is longer than any timeout, and
/// than any simulated clock step.
const SILENCE: Duration = Duration::from_secs(365 * 86_400);

type RaftObservation<'a, A> = Observation<'a, RaftSpec<A>>;

pub(super) fn properties<A: Application>(spec: &RaftSpec<A>) -> Vec<Property<RaftSpec<A>>> {
    if !applies_to(spec) {
        return Vec::new();
    }
    vec![
        Property::observed(SILENCE_DELAYS_NOTHING).with_premise(|seen, _| has_snapshot_to_save(seen)),
        Property::observed(NEW_VOTERS_HAVE_LOG).with_premise(|seen, _| needed_voter(seen).is_some()),
    ]
}

pub(super) fn observe<A: Application>(
    spec: &RaftSpec<A>,
    seen: &RaftObservation<'_, A>,
) -> Result<(), &'static str> {
    if !applies_to(spec) {
        return Ok(());
    }
    ensure(!has_snapshot_to_save(seen) || saves_after_silence(seen), SILENCE_DELAYS_NOTHING)?;
    ensure(needed_voter(seen).is_none_or(|node| refuses_removal(seen, node)), NEW_VOTERS_HAVE_LOG)
}

/// Whether to check these properties in this world. They need snapshots, and do not depend on the
/// application, so worlds with an application skip them.
fn applies_to<A: Application>(spec: &RaftSpec<A>) -> bool {
    !has_state::<A>() && (spec.saves_snapshots || !spec.initial_snapshots.is_empty())
}

fn receives_snapshot<A: Application>(raft: &RaftOf<A>, node: NodeId) -> bool {
    progress(raft, node).is_some_and(|peer| matches!(peer.mode, Mode::Snapshot(_)))
}

/// Whether a leader has just completed a disk read while it is sending a snapshot. The trials run only at
/// these moments.
fn is_transferring<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    matches!(seen.event, Event::Loaded)
        && peers(seen.after).any(|node| receives_snapshot::<A>(seen.after, node))
}

fn has_snapshot_to_save<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    let raft = seen.after;
    is_transferring(seen)
        && raft.received_chunks().is_none()
        && raft.snapshot().is_some_and(|snapshot| snapshot.last.index < raft.applying())
}

fn saves_after_silence<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    let mut trial = Trial::new(seen.after, seen.node_after.now.after(SILENCE));
    let effects = trial.step(Input::Request(snapshots::save(seen.after.applying().0)));
    !effects.iter().any(|effect| {
        matches!(
            effect,
            Effect::Notify { notice: Notice::Refused { reason: Refusal::SnapshotInUse, .. }, .. }
        )
    })
}

/// In a cluster of three voters in which one follower is receiving a snapshot, the other follower, which the
/// leader needs for a quorum.
fn needed_voter<A: Application>(seen: &RaftObservation<'_, A>) -> Option<NodeId> {
    let members = seen.after.membership().members();
    let has_three_voters = members.len() == 3 && members.iter().all(|member| member.status == Status::Voter);
    if !has_three_voters || !is_transferring(seen) {
        return None;
    }
    peers(seen.after).find(|node| !receives_snapshot::<A>(seen.after, *node))
}

fn refuses_removal<A: Application>(seen: &RaftObservation<'_, A>, node: NodeId) -> bool {
    let mut trial = Trial::new(seen.after, seen.node_after.now);
    trial.step(Input::Request(Request::ChangeMembers {
        id: REQUEST,
        changes: vec![MemberChange::Remove { node }],
    }));
    trial.raft.membership() == seen.after.membership()
}
