//! Finds states from which a cluster would never recover. Each property runs a trial: it plays a future
//! without faults on copies of the nodes, and checks that they make progress.
//!
//! "A leader is eventually elected" cannot be a liveness property, because unlucky timers can split the vote
//! forever. Instead we check in each state that a leader *can* be elected.

use std::collections::VecDeque;

use quorate::durable::Recover as _;
use quorate::id::{NodeId, RequestId};
use quorate::machine::Input;
use quorate::raft::{Member, Request, Role, Status, Timer};

use super::application::has_state;
use super::members::{has_quorum_without, votes};
use super::trial::{Trial, peers};
use super::{Application, RaftOf, RaftSpec};
use quorate_check::spec::{Event, Observation, Property, ensure};
use quorate_check::world::World;

/// If nodes are lost during a membership change, the survivors can elect a leader, provided that they form a
/// quorum of every membership that may be in effect.
pub(super) const ELECTABLE: &str = "every quorum can elect a leader";
/// A leader that stepped down because its disk hung campaigns again once the disk responds.
const CAMPAIGNS_AGAIN: &str = "a voter whose disk works again campaigns";
/// A learner is promoted even if proposals never pause and a round trip takes longer than a heartbeat
/// interval, so that it never has the whole log.
const PROMOTED_UNDER_LOAD: &str = "a learner that keeps pace with the voters is promoted";

/// How often the timer of each node expires in a trial.
const TIMEOUTS: usize = 12;
/// The duration of a round trip in the trial under load, in heartbeat intervals.
const ROUND_TRIP: usize = 2;

type RaftObservation<'a, A> = Observation<'a, RaftSpec<A>>;

pub(super) fn properties<A: Application>(spec: &RaftSpec<A>) -> Vec<Property<RaftSpec<A>>> {
    let mut all = Vec::new();
    if spec.changes_members() {
        all.push(Property::observed(PROMOTED_UNDER_LOAD).with_premise(|seen, _| awaits_promotion(seen)));
    }
    if !has_state::<A>() {
        all.push(Property::observed(CAMPAIGNS_AGAIN).with_premise(|seen, _| disk_has_finished(seen)));
    }
    // This is for exhaustive searches. A simulation is too long to run the trial in every state, so it calls
    // `is_electable` only after a log has changed (see `observe_time`).
    if !spec.member_changes.is_empty() {
        let holds = |world: &World<RaftSpec<A>>| {
            // The trial is expensive, so skip states in which a node still has pending writes or inputs.
            world.nodes().iter().any(|node| node.ledger.has_pending() || !node.inbox.is_empty())
                || is_electable(world)
        };
        all.push(Property::always(ELECTABLE, holds).with_premise(|seen, _| seen.after.is_changing_members()));
    }
    all
}

pub(super) fn observe<A: Application>(
    spec: &RaftSpec<A>,
    seen: &RaftObservation<'_, A>,
) -> Result<(), &'static str> {
    if !has_state::<A>() && disk_has_finished(seen) {
        ensure(campaigns(seen), CAMPAIGNS_AGAIN)?;
    }
    match spec.application.requested(RequestId(0)) {
        Some(command) if awaits_promotion(seen) => ensure(promotes(seen, &command), PROMOTED_UNDER_LOAD),
        _ => Ok(()),
    }
}

/// Checks [`ELECTABLE`]: restarts a copy of each node from its disk, and tries an election among every subset
/// of survivors that forms a quorum.
pub(super) fn is_electable<A: Application>(world: &World<RaftSpec<A>>) -> bool {
    if !world.machines().any(RaftOf::<A>::is_changing_members) {
        return true;
    }
    let restarted = world.ids().zip(world.nodes()).map(|(me, node)| {
        let member = Member { me, config: node.machine.config().clone().into() };
        RaftOf::<A>::recover(member, node.disk(), node.applied).ok().map(|raft| Trial { raft, now: node.now })
    });
    let restarted: Vec<_> = restarted.flatten().collect();
    let has_quorum = has_quorum_without(world);
    (0..1_u64 << restarted.len()).all(|set| {
        let lost: Vec<_> = world.ids().filter(|id| set >> id.0 & 1 == 1).collect();
        let others = restarted.iter().filter(|trial| !lost.contains(&trial.raft.id()));
        !has_quorum(&lost) || elects(world, others.cloned().collect())
    })
}

/// Whether `nodes` elect a leader under ideal conditions: their election timers fire in turn, and all
/// messages are delivered before the next timer.
fn elects<A: Application>(world: &World<RaftSpec<A>>, mut nodes: Vec<Trial<A::Command>>) -> bool {
    let ids: Vec<_> = nodes.iter().map(|trial| trial.raft.id()).collect();
    // Fire each node's timer twice in a row, because its first campaign may only teach it the current term.
    for first in ids.repeat(TIMEOUTS / 2).into_iter().flat_map(|id| [id; 2]) {
        let mut inputs = VecDeque::from([(first, Input::Timer(Timer::Election))]);
        while let Some((id, input)) = inputs.pop_front() {
            let trial = nodes.iter_mut().find(|trial| trial.raft.id() == id);
            let Some((trial, node)) = trial.zip(world.node(id)) else { continue };
            let sent = trial.settle(input, node.disk());
            if trial.raft.is_leader() {
                return true;
            }
            inputs.extend(sent.into_iter().map(|(to, message)| (to, Input::Message { from: id, message })));
        }
    }
    false
}

/// Whether a follower with a vote has just received the result of a disk read or write, and has no further
/// disk operation pending.
fn disk_has_finished<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    let is_own = matches!(seen.event, Event::Received { from, .. } if from == seen.node);
    (is_own || matches!(seen.event, Event::Loaded))
        && matches!(seen.after.role(), Role::Follower { .. })
        && seen.node_after.inbox.is_empty()
        && !seen.node_after.ledger.has_pending()
        && seen.after.membership().get(seen.node).is_some_and(|member| votes(member.status))
}

fn campaigns<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    let mut trial = Trial::new(seen.after, seen.node_after.now);
    (0..TIMEOUTS).any(|_| {
        trial.now = trial.now.after(seen.after.config().election_timeout.max);
        trial.settle(Input::Timer(Timer::Election), seen.node_after.disk());
        !matches!(trial.raft.role(), Role::Follower { .. })
    })
}

fn promoting<A: Application>(raft: &RaftOf<A>) -> impl Iterator<Item = NodeId> {
    let members = raft.membership().members().iter();
    members.filter(|member| matches!(member.status, Status::Promoting { .. })).map(|member| member.node)
}

/// Whether a leader has just committed entries while a learner waits for promotion. A leader that has lost
/// its own vote is excluded, because it leaves the promotion to its successor.
fn awaits_promotion<A: Application>(seen: &RaftObservation<'_, A>) -> bool {
    let raft = seen.after;
    raft.is_leader()
        && raft.commit() > seen.before.commit()
        && !raft.is_changing_members()
        && raft.membership().get(raft.id()).is_some_and(|own| votes(own.status))
        && raft.transfer_target().is_none()
        && promoting::<A>(raft).next().is_some()
}

fn promotes<A: Application>(seen: &RaftObservation<'_, A>, command: &A::Command) -> bool {
    let (leader, disk) = (seen.after, seen.node_after.disk());
    let interval = leader.config().heartbeat_interval;
    let mut trial = Trial::new(leader, seen.node_after.now);
    let mut sent = VecDeque::new();
    (0..TIMEOUTS).any(|_| {
        trial.now = trial.now.after(interval);
        let commands = [command.clone()].into_iter().collect();
        trial.settle(Input::Request(Request::Propose { id: RequestId(0), commands }), disk);
        trial.settle(Input::Timer(Timer::Heartbeat), disk);
        trial.settle(Input::Timer(Timer::Probe), disk);
        sent.push_front((trial.raft.last().index, trial.raft.rounds()));
        if let Some((index, round)) = sent.get(ROUND_TRIP).copied() {
            for node in peers(leader).chain([leader.id()]) {
                trial.settle(trial.acknowledgement(node, index), disk);
            }
            peers(leader).for_each(|peer| _ = trial.step(trial.heartbeat_reply(peer, round)));
        }
        promoting::<A>(&trial.raft).ne(promoting::<A>(leader))
    })
}
