//! Changes of the members: learners, promotion, replacement and removal, also under random faults.

use std::sync::Arc;

use quorate::durable::{Recover, RecoverError};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::Input;
use quorate::raft::{
    ChangeError, Config, Index, Member, MemberChange, MembershipError, Message, Notice, Raft, Refusal,
    Rejection, Request, Status, StoreId, Timer,
};

use crate::cluster::n;
use crate::node::{Command, Disk, stopped_node};
use crate::snapshots::{Cluster, cluster, pass_time, propose};

/// Creates a node that joins the cluster, and returns its store.
pub fn create(cluster: &mut Cluster, id: u64) -> StoreId {
    let mut config = Config::new(ClusterId(7), []);
    config.max_chunk_bytes = 8;
    let mut node = stopped_node(Member { me: n(id), config: Arc::new(config) }, Disk::default(), 0);
    node.loads_wait = false;
    cluster.add_node(node);
    let notice = cluster.expect_notice(n(id), |notice| matches!(notice, Notice::Joining { .. }));
    match notice {
        Notice::Joining { store } => store,
        other => panic!("not a store: {other:?}"),
    }
}

pub fn add(node: u64, store: StoreId) -> MemberChange {
    MemberChange::Add { node: n(node), store, address: b"host:1".to_vec().into() }
}

pub const fn promote(node: u64, replaces: Option<NodeId>) -> MemberChange {
    MemberChange::Promote { node: NodeId(node), replaces }
}

pub const fn remove(node: u64) -> MemberChange {
    MemberChange::Remove { node: NodeId(node) }
}

pub fn leader(cluster: &Cluster) -> NodeId {
    cluster.find(Raft::is_leader).expect("there is a leader")
}

/// Asks the leader for changes. Returns the reason if it refuses them.
pub fn change(cluster: &mut Cluster, changes: impl Into<Vec<MemberChange>>) -> Result<(), Refusal> {
    let (leader, id) = (leader(cluster), RequestId(1 << 32));
    cluster.take_notices(leader);
    cluster.request(leader, Request::ChangeMembers { id, changes: changes.into() });
    let answer = cluster.expect_notice(leader, |notice| {
        matches!(notice, Notice::Accepted { id: of, .. } | Notice::Refused { id: of, .. } if *of == id)
    });
    match answer {
        Notice::Refused { reason, .. } => Err(reason),
        _ => Ok(()),
    }
}

/// The members, as node `id` knows them.
pub fn members(cluster: &Cluster, id: u64) -> Vec<(u64, Status)> {
    let members = cluster.machine(n(id)).membership().members();
    members.iter().map(|member| (member.node.0, member.status)).collect()
}

fn started() -> Cluster {
    let mut cluster = cluster(0, |_| {});
    pass_time(&mut cluster);
    cluster
}

#[test]
fn a_learner_receives_the_log_and_never_campaigns() {
    let mut cluster = started();
    let store = create(&mut cluster, 4);
    change(&mut cluster, [add(4, store)]).unwrap();
    propose(&mut cluster, 7);
    pass_time(&mut cluster);
    assert_eq!(cluster.application.replicas[&n(4)].commands, [7]);
    cluster.network.partition([n(4)]);
    pass_time(&mut cluster);
    assert_eq!(cluster.machine(n(4)).term(), cluster.machine(leader(&cluster)).term());
    assert_eq!(members(&cluster, 4).last(), Some(&(4, Status::Learner)));
}

#[test]
fn a_node_that_joins_waits_until_it_is_added() {
    let mut cluster = started();
    create(&mut cluster, 4);
    pass_time(&mut cluster);
    let node = cluster.machine(n(4));
    assert_eq!((node.term().0, node.last().index), (0, Index(0)));
    cluster.restart(n(4));
    cluster.expect_notice(n(4), |notice| matches!(notice, Notice::Joining { .. }));
}

#[test]
fn a_member_is_replaced_by_one_request() {
    let mut cluster = started();
    (1..=30).for_each(|command| propose(&mut cluster, command));
    let store = create(&mut cluster, 4);
    let replaced = [n(1), n(2), n(3)].into_iter().find(|id| *id != leader(&cluster)).unwrap();
    cluster.network.cut_off = vec![replaced];
    change(&mut cluster, [add(4, store), promote(4, Some(replaced))]).unwrap();
    pass_time(&mut cluster);
    let voters = members(&cluster, 4);
    assert_eq!(voters.iter().filter(|(_, status)| *status == Status::Voter).count(), 3, "{voters:?}");
    assert!(voters.contains(&(4, Status::Voter)) && voters.contains(&(replaced.0, Status::Removed)));
    // One more node may fail now.
    let other = [n(1), n(2), n(3)].into_iter().find(|id| *id != leader(&cluster) && *id != replaced);
    cluster.network.cut_off.extend(other);
    propose(&mut cluster, 31);
    pass_time(&mut cluster);
    assert_eq!(cluster.application.replicas[&n(4)].commands.last(), Some(&31));
}

#[test]
fn a_leader_that_removes_itself_steps_down() {
    let mut cluster = started();
    let removed = leader(&cluster);
    change(&mut cluster, [remove(removed.0)]).unwrap();
    pass_time(&mut cluster);
    assert_ne!(leader(&cluster), removed);
    let term = cluster.machine(leader(&cluster)).term();
    assert!(members(&cluster, leader(&cluster).0).contains(&(removed.0, Status::Removed)));
    pass_time(&mut cluster);
    assert_eq!(cluster.machine(leader(&cluster)).term(), term, "the removed member disturbs nobody");
    propose(&mut cluster, 5);
    pass_time(&mut cluster);
    assert_eq!(cluster.application.replicas[&leader(&cluster)].commands, [5]);
}

#[test]
fn all_members_can_be_replaced_at_once() {
    let mut cluster = started();
    propose(&mut cluster, 1);
    let mut changes = Vec::new();
    for id in 4..=6 {
        changes.extend([add(id, create(&mut cluster, id)), promote(id, Some(n(id - 3)))]);
    }
    change(&mut cluster, changes).unwrap();
    pass_time(&mut cluster);
    pass_time(&mut cluster);
    assert!(leader(&cluster) > n(3));
    cluster.network.cut_off = vec![n(1), n(2), n(3)];
    propose(&mut cluster, 2);
    pass_time(&mut cluster);
    assert_eq!(cluster.application.replicas[&n(5)].commands, [1, 2]);
}

#[test]
fn a_truncated_change_brings_the_earlier_members_back() {
    let mut cluster = started();
    let cut_off = leader(&cluster);
    cluster.network.cut_off = vec![cut_off];
    let (id, changes) = (RequestId(1), vec![remove(if cut_off == n(1) { 2 } else { 1 })]);
    cluster.request(cut_off, Request::ChangeMembers { id, changes });
    assert!(cluster.machine(cut_off).membership().is_joint());
    pass_time(&mut cluster);
    propose(&mut cluster, 1);
    cluster.network.heal();
    pass_time(&mut cluster);
    let all = [1, 2, 3].map(|id| (id, Status::Voter));
    assert_eq!(members(&cluster, cut_off.0), all);
    let changed = |notice: &Notice<Command>| matches!(notice, Notice::MembersChanged { members } if !members.is_joint());
    cluster.expect_notice(cut_off, changed);
}

#[test]
fn members_survive_restarts() {
    let mut cluster = started();
    let store = create(&mut cluster, 4);
    change(&mut cluster, [add(4, store)]).unwrap();
    pass_time(&mut cluster);
    let before = members(&cluster, 4);
    for id in [n(1), n(4)] {
        cluster.restart(id);
        assert_eq!(members(&cluster, id.0), before);
        cluster.expect_notice(id, |notice| matches!(notice, Notice::MembersChanged { .. }));
    }
}

#[test]
fn a_snapshot_contains_the_members() {
    let mut cluster = cluster(5, |_| {});
    pass_time(&mut cluster);
    let store = create(&mut cluster, 4);
    change(&mut cluster, [add(4, store)]).unwrap();
    (1..=20).for_each(|command| propose(&mut cluster, command));
    cluster.deliver_all();
    let store = create(&mut cluster, 5);
    change(&mut cluster, [add(5, store)]).unwrap();
    pass_time(&mut cluster);
    assert_eq!(cluster.application.replicas[&n(5)].restored, 1);
    assert_eq!(members(&cluster, 5).len(), 5);
    cluster.restart(n(5));
    assert_eq!(members(&cluster, 5), members(&cluster, leader(&cluster).0));
}

#[test]
fn invalid_changes_are_refused_with_a_reason() {
    let mut cluster = started();
    let store = create(&mut cluster, 4);
    let refused = |reason| Err(Refusal::MemberChange(reason));
    let all = [1, 2, 3].map(remove);
    let cases = [
        (vec![add(1, StoreId(5))], ChangeError::IdInUse(n(1))),
        (vec![add(4, store), add(4, store)], ChangeError::AlreadyAMember(n(4))),
        (vec![remove(9)], ChangeError::NotAMember(n(9))),
        (vec![promote(1, None)], ChangeError::NotALearner(n(1))),
        (vec![add(4, store), promote(4, Some(n(9)))], ChangeError::NotAMember(n(9))),
        (all.to_vec(), ChangeError::Invalid(MembershipError::NoVoters)),
    ];
    for (changes, reason) in cases {
        assert_eq!(change(&mut cluster, changes), refused(reason));
    }
    change(&mut cluster, [remove(1)]).unwrap();
    assert_eq!(change(&mut cluster, [remove(2)]), refused(ChangeError::InProgress));
}

#[test]
fn an_id_never_changes_its_store() {
    let mut cluster = started();
    let removed = if leader(&cluster) == n(3) { 2 } else { 3 };
    change(&mut cluster, [remove(removed)]).unwrap();
    pass_time(&mut cluster);
    let other = StoreId(99);
    let refused = Refusal::MemberChange(ChangeError::IdInUse(n(removed)));
    assert_eq!(change(&mut cluster, [add(removed, other)]), Err(refused));
    // The same disk may come back.
    change(&mut cluster, [add(removed, StoreId::default()), promote(removed, None)]).unwrap();
    pass_time(&mut cluster);
    assert_eq!(members(&cluster, removed), [1, 2, 3].map(|id| (id, Status::Voter)));
}

#[test]
fn a_member_with_another_store_is_reported_once() {
    let mut cluster = started();
    create(&mut cluster, 4);
    change(&mut cluster, [add(4, StoreId(99))]).unwrap();
    let leader = leader(&cluster);
    cluster.take_notices(leader);
    pass_time(&mut cluster);
    let reported = Notice::Rejected { from: n(4), reason: Rejection::OtherStore };
    let notices = cluster.take_notices(leader);
    assert_eq!(notices.iter().filter(|notice| **notice == reported).count(), 1, "{notices:?}");
}

/// The member is removed, dropped, and added again with the same disk, all in one term. Messages that it sent before must not
/// count any more, since its disk could have lost entries meanwhile.
#[test]
fn late_replies_of_a_removed_member_do_not_count() {
    let mut cluster = started();
    let leader = leader(&cluster);
    let id = if leader == n(3) { 2 } else { 3 };
    propose(&mut cluster, 1);
    cluster.deliver_all();
    let late = cluster.delivered.iter().rev().find(|(from, to, message)| {
        (*from, *to) == (n(id), leader) && matches!(message, Message::AppendEntriesReply { .. })
    });
    let late = late.cloned().unwrap().2;
    cluster.network.cut_off = vec![n(id)];
    let store = create(&mut cluster, 4);
    for changes in [vec![remove(id)], vec![add(4, store)], vec![add(id, StoreId::default())]] {
        change(&mut cluster, changes).unwrap();
        cluster.deliver_all();
        cluster.fire(leader, Timer::Heartbeat);
        cluster.deliver_all();
    }
    let matched = |cluster: &Cluster| {
        let slot = cluster.machine(leader).membership().slot_of(n(id)).unwrap();
        match cluster.machine(leader).role() {
            quorate::raft::Role::Leader(leader) => leader.progress[slot].matched,
            other => panic!("no leader: {other:?}"),
        }
    };
    assert_eq!(matched(&cluster), Index(0));
    cluster.step(leader, Input::Message { from: n(id), message: late });
    assert_eq!(matched(&cluster), Index(0));
}

#[test]
fn replicas_agree_while_members_change_under_faults() {
    for seed in 0..crate::tier::cases(200) {
        let mut cluster = cluster(u64::from(seed % 5) * 3, |config| {
            config.trailing_entries = u64::from(seed % 3);
            config.max_append_entries = 3;
        });
        cluster.reseed(seed);
        let stores = [4, 5].map(|id| (id, create(&mut cluster, id)));
        pass_time(&mut cluster);
        for command in 1..=40 {
            propose(&mut cluster, command);
            if let Some(leader) = cluster.find(Raft::is_leader) {
                let (id, store) = stores[cluster.choose(2)];
                let old = cluster.choose(5) as u64 + 1;
                let store_of = |id| {
                    stores.iter().find(|(of, _)| *of == id).map_or_else(StoreId::default, |(_, store)| *store)
                };
                let changes = match cluster.choose(6) {
                    0 => vec![add(id, store)],
                    1 => vec![add(id, store), promote(id, Some(n(old)))],
                    2 => vec![promote(id, None)],
                    3 => vec![remove(old)],
                    4 => vec![MemberChange::Demote { node: n(old) }],
                    _ => vec![add(old, store_of(old)), promote(old, None)],
                };
                cluster.request(leader, Request::ChangeMembers { id: RequestId(0), changes });
            }
            cluster.random_events(12);
        }
        cluster.heal();
        pass_time(&mut cluster);
        pass_time(&mut cluster);
        propose(&mut cluster, 1000);
        pass_time(&mut cluster);
        let raft = cluster.machine(leader(&cluster));
        let lists = &cluster.application.replicas;
        for member in raft.membership().members().iter().filter(|member| member.status != Status::Removed) {
            let list = &lists[&member.node].commands;
            assert_eq!(list.last(), Some(&1000), "seed {seed}: {} is up to date", member.node);
            assert_eq!(*list, lists[&raft.id()].commands, "seed {seed}: {}", member.node);
        }
    }
}

#[test]
fn configured_voters_do_not_matter_once_the_members_have_changed() {
    let mut cluster = started();
    let store = create(&mut cluster, 4);
    change(&mut cluster, [add(4, store)]).unwrap();
    pass_time(&mut cluster);
    let disk = cluster.disk(n(1)).clone();
    let other = |voters: [u64; 2]| Member {
        me: n(1),
        config: Arc::new(Config::new(ClusterId(7), voters.map(NodeId))),
    };
    let raft = Raft::<Command>::recover(other([1, 9]), &disk, 0).unwrap();
    assert_eq!(**raft.membership(), **cluster.machine(n(1)).membership());
    let unchanged = started().disk(n(1)).clone();
    let refused = Raft::<Command>::recover(other([1, 9]), &unchanged, 0);
    assert!(matches!(refused, Err(RecoverError::OtherVoters { .. })), "{refused:?}");
}
