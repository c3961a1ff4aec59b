//! Requests that change several members at once, some of which are down. The result must be what the operator has asked for.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::raft::{ChangeError, MemberChange, Notice, Refusal, Request, Status, StoreId};

use crate::cluster::{Cluster, n};
use crate::members::{add, promote, remove};
use crate::tier;

const LEADER: u64 = 4;
const VOTERS: [u64; 3] = [1, 3, 6];
const LEARNERS: [u64; 2] = [2, 5];

type Statuses = BTreeMap<NodeId, Status>;

#[test]
fn a_request_has_its_effect_or_a_true_refusal() {
    for seed in 0..tier::cases(1200) {
        let mut cluster = with_silent_members(seed);
        let changes = random_changes(&mut cluster);
        println!("seed {seed}: {changes:?} without {:?}", cluster.network.cut_off);
        let before = statuses(&cluster);
        let wanted = wanted(before.clone(), &changes);
        let expected = expected_refusal(&cluster.network.cut_off, &changes);

        let refusal = request(&mut cluster, changes);
        assert_eq!(refusal, expected);
        for _ in 0..3 {
            cluster.heartbeat_round(LEADER);
        }
        let meanwhile = statuses(&cluster);
        for learner in cluster.network.cut_off.iter().filter(|node| LEARNERS.contains(&node.0)) {
            assert!(
                !matches!(meanwhile.get(learner), Some(Status::Voter | Status::Joining)),
                "{meanwhile:?}"
            );
        }

        cluster.network.heal();
        for _ in 0..4 {
            cluster.heartbeat_round(LEADER);
        }
        assert_eq!(statuses(&cluster), if refusal.is_some() { before } else { wanted });
    }
}

/// At most one voter is silent, and any of the learners.
fn with_silent_members(seed: u32) -> Cluster {
    let mut cluster = Cluster::seeded(seed, 6, |_| {});
    cluster.nodes.values_mut().for_each(|node| node.recovers_each_prefix = false);
    cluster.campaign(LEADER);
    assert_eq!(
        request(&mut cluster, LEARNERS.map(|node| MemberChange::Demote { node: n(node) }).into()),
        None
    );
    cluster.deliver_all();

    let voter = VOTERS.get(cluster.choose(4)).copied();
    let learners = LEARNERS.into_iter().filter(|_| cluster.choose(3) == 0);
    cluster.network.cut_off = learners.chain(voter).map(n).collect();
    cluster.now = cluster.now.after(Duration::from_secs(1));
    cluster.replicate(LEADER, &[7]);
    cluster
}

/// Each member occurs once at most.
fn random_changes(cluster: &mut Cluster) -> Vec<MemberChange> {
    let mut voters = VOTERS.to_vec();
    voters.rotate_left(cluster.choose(3));
    let mut changes = Vec::new();
    for learner in LEARNERS {
        match cluster.choose(6) {
            0 => changes.push(remove(learner)),
            1 | 2 => changes.push(promote(learner, None)),
            3 => changes.push(promote(learner, voters.pop().map(n))),
            _ => {}
        }
    }
    for voter in voters {
        match cluster.choose(6) {
            0 => changes.push(MemberChange::Demote { node: n(voter) }),
            1 | 2 => changes.push(remove(voter)),
            _ => {}
        }
    }
    // This learner changes the slot of every member.
    changes.extend((cluster.choose(2) == 0).then(|| add(0, StoreId(9))));
    changes.sort_by_cached_key(|_| cluster.choose(100));
    changes
}

fn wanted(mut members: Statuses, changes: &[MemberChange]) -> Statuses {
    for change in changes {
        match *change {
            MemberChange::Add { node, .. } | MemberChange::Demote { node } => {
                members.insert(node, Status::Learner);
            }
            MemberChange::Remove { node } => _ = members.remove(&node),
            MemberChange::Promote { node, replaces } => {
                members.insert(node, Status::Voter);
                members.retain(|other, _| Some(*other) != replaces);
            }
            _ => {}
        }
    }
    members
}

fn expected_refusal(silent: &[NodeId], changes: &[MemberChange]) -> Option<ChangeError> {
    let count = |is: fn(&MemberChange) -> bool| changes.iter().filter(|change| is(change)).count();
    let demoted = count(|it| matches!(it, MemberChange::Demote { .. }));
    let removed = count(|it| matches!(it, MemberChange::Remove { node } if VOTERS.contains(&node.0)));
    let successors = count(|it| matches!(it, MemberChange::Promote { replaces: None, .. }));
    if demoted + removed == 0 {
        return None;
    }

    let before = VOTERS.into_iter().chain([LEADER]).map(|node| (n(node), Status::Voter)).collect();
    let mut voters = wanted(before, changes);
    voters.retain(|_, status| *status == Status::Voter);
    let absent: Vec<_> = voters.keys().copied().filter(|node| silent.contains(node)).collect();
    match absent.iter().find(|node| LEARNERS.contains(&node.0)) {
        Some(learner) => (demoted > 0 || removed > successors).then_some(ChangeError::NotCaughtUp(*learner)),
        None => (2 * absent.len() >= voters.len()).then(|| ChangeError::NoLiveMajority(absent[0])),
    }
}

fn request(cluster: &mut Cluster, changes: Vec<MemberChange>) -> Option<ChangeError> {
    cluster.request(n(LEADER), Request::ChangeMembers { id: RequestId(0), changes });
    cluster.take_notices(n(LEADER)).into_iter().find_map(|notice| match notice {
        Notice::Refused { reason: Refusal::MemberChange(error), .. } => Some(error),
        _ => None,
    })
}

fn statuses(cluster: &Cluster) -> Statuses {
    let members = cluster.machine(n(LEADER)).membership().members().iter();
    members.filter(|it| it.status != Status::Removed).map(|it| (it.node, it.status)).collect()
}
