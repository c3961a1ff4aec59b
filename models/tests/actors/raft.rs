//! An election of the shipped Raft: two candidates and one more voter, one term, one crash of any node.

use std::sync::Arc;

use quorate::durable::{Image, Recover};
use quorate::id::{ClusterId, NodeId};
use quorate::raft::{Config, Member, Notice, Raft, Term, Timer};
use quorate_check::actor::{MachineActor, crashes};
use quorate_check::stateright::Expectation;
use quorate_check::stateright::actor::{ActorModel, ActorModelState, Network};

use super::hasty::MaybeHasty;
use super::violated_property;

const ONE_LEADER: &str = "a term has at most one leader";
const NODES: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];
/// The node that never campaigns.
const VOTER: NodeId = NodeId(2);

type Node = MachineActor<MaybeHasty<Raft<u8>>>;

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn raft_elects_one_leader_as_an_actor() {
    assert_eq!(violated_property(election(None)), None);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_vote_before_its_sync_elects_two_leaders() {
    assert_eq!(violated_property(election(Some(VOTER))), Some(ONE_LEADER));
}

/// A message that is never delivered counts as lost, so the network need not drop any.
fn election(hasty: Option<NodeId>) -> ActorModel<Node> {
    ActorModel::new((), ())
        .actors(NODES.map(|me| node(me, hasty)))
        .init_network(Network::new_unordered_nonduplicating([]))
        .max_crashes(1)
        .within_boundary(|_, state| is_in_first_election(state) && crashes(state) <= 1)
        .property(Expectation::Always, ONE_LEADER, |_, state| leaders(state) <= 1)
        .property(Expectation::Sometimes, "a leader is elected, and the voter has restarted", |_, state| {
            leaders(state) == 1 && state.actor_states[2].storage().starts() == 2
        })
}

fn node(me: NodeId, hasty: Option<NodeId>) -> Node {
    let mut config = Config::new(ClusterId(1), NODES);
    config.pre_vote = false;
    config.check_quorum = false;
    let member = Member { me, config: Arc::new(config) };
    let mut disk = Image::default();
    for record in member.registered_records() {
        disk.apply(record).unwrap();
    }
    let node = Node::new(move |me, disk| {
        Ok(MaybeHasty { machine: Raft::recover(member.clone(), disk, 0)?, is_hasty: hasty == Some(me) })
    });
    let node = node
        .with_frozen_clock()
        .with_disk(disk)
        .with_notices(|notice| matches!(notice, Notice::LeaderChanged { leader: Some(_), .. }));
    if me == VOTER { node.with_timers(|_| false) } else { node.with_timers(|timer| timer == Timer::Election) }
}

/// Whether no second term has begun, and no entry has reached a follower. Replication would only multiply the states.
fn is_in_first_election(state: &ActorModelState<Node>) -> bool {
    let mut nodes = state.actor_states.iter().map(|node| &node.machine().machine);
    nodes.all(|raft| raft.term() <= Term(1) && (raft.is_leader() || raft.leader().is_none()))
}

/// The number of nodes that any application was told to be the leader, also before a crash.
fn leaders(state: &ActorModelState<Node>) -> usize {
    let is_reported = |id: &NodeId| {
        let mut notices = state.actor_states.iter().flat_map(|node| node.storage().notices());
        notices.any(|notice| matches!(notice, Notice::LeaderChanged { leader, .. } if *leader == Some(*id)))
    };
    NODES.into_iter().filter(is_reported).count()
}
