//! States from which a cluster would never recover. Each property is a trial of a future without faults.
//!
//! Timers may split votes for ever, so the election of a leader is no liveness property. That a leader *can* be elected
//! is a property of each state.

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

/// Whichever nodes are lost during a change, the others can elect a leader if they are a quorum of all members that may count.
pub(super) const ELECTABLE: &str = "every quorum can elect a leader";
/// A leader that stepped down because of a slow read or write does not stay out.
const CAMPAIGNS_AGAIN: &str = "a voter whose disk works again campaigns";
/// Proposals never pause, and a round trip takes longer than a heartbeat interval.
const PROMOTED_UNDER_LOAD: &str = "a learner that keeps pace with the voters is promoted";

/// How often the timer of each node expires in a trial.
const TIMEOUTS: usize = 12;
/// The heartbeat intervals of a round trip under load.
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
    // A simulation tries elections only after a log has changed.
    if !spec.member_changes.is_empty() {
        let holds = |world: &World<RaftSpec<A>>| {
            // Trials are costly, so they wait until all nodes have finished their writes.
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

/// Checks [`ELECTABLE`], for nodes that restart from their disks.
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

/// The election timers of `nodes` expire in turn, and all messages between them arrive before the next expiry.
fn elects<A: Application>(world: &World<RaftSpec<A>>, mut nodes: Vec<Trial<A::Command>>) -> bool {
    let ids: Vec<_> = nodes.iter().map(|trial| trial.raft.id()).collect();
    // Each node tries twice in a row, since its first campaign may only teach it the term of the others.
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

/// A follower with a vote receives the last result that its disk owed it.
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

/// A leader has committed entries, and a learner waits for its vote. A leader without a vote leaves that to its successor.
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
