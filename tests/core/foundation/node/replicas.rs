//! A replicated service on wire nodes, with the default configuration and packets of 1,200 bytes.

use std::time::Duration;

use quorate::durable::Image;
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::node::{WireNode, WireStartError};
use quorate::raft::{self, ChangeError, MemberChange};
use quorate::replicated::backup::{BackupStep, NewCluster, Restoration, RestorationStep};
use quorate::replicated::{Cause, Config, Error, Member, Notice, Operation, Replica, Request};
use quorate::testing::Cluster;

use crate::fixture::{Carrier, Net, ONE, TWO, options};
use crate::lines::{Lines, NODES, compact_early, member};

const MINUTE: Duration = Duration::from_secs(60);

type Group = Net<Replica<Lines>>;

/// Three nodes, and their leader.
fn group(carrier: Carrier, tune: fn(&mut Config)) -> (Group, NodeId) {
    let mut net = Group::new(carrier);
    NODES.into_iter().for_each(|id| net.boot(id, member(id, tune)));
    let leader = elect(&mut net);
    (net, leader)
}

fn elect(net: &mut Group) -> NodeId {
    let leads =
        |net: &mut Group| NODES.into_iter().find(|id| net.host(*id).node.machine().leadership().is_some());
    net.until(MINUTE, leads).expect("a leader")
}

fn write(net: &mut Group, at: NodeId, bytes: usize) -> Result<(), Error> {
    net.ask(at, Request::Write { id: RequestId(1), command: "x".repeat(bytes), number: None });
    outcome(net, at)
}

fn outcome(net: &mut Group, at: NodeId) -> Result<(), Error> {
    let answer = net.until(MINUTE, |net| {
        net.host(at).notices.drain(..).find_map(|notice| match notice {
            Notice::Applied { .. } | Notice::Done { .. } => Some(Ok(())),
            Notice::Failed { error, .. } => Some(Err(error)),
            _ => None,
        })
    });
    answer.expect("an answer")
}

/// Stops a follower, and calls `meanwhile` with the leader. Returns the number of snapshots that the follower then restores.
fn catch_up(carrier: Carrier, tune: fn(&mut Config), meanwhile: fn(&mut Group, NodeId)) -> u64 {
    let (mut net, leader) = group(carrier, tune);
    let follower = NODES.into_iter().find(|id| *id != leader).unwrap();
    for number in 0..200 {
        if number == 5 {
            net.stop(follower);
            meanwhile(&mut net, leader);
        }
        write(&mut net, leader, 1000).unwrap();
    }
    net.boot(follower, member(follower, tune));
    let has_all = |net: &mut Group| (net.host(follower).node.machine().state().0.len() == 200).then_some(());
    net.until(MINUTE, has_all).expect("the follower catches up");
    net.host(follower).node.machine().status().snapshots_restored
}

#[test]
fn a_follower_catches_up_from_the_log_despite_faults() {
    assert_eq!(catch_up(Carrier::FaultyDatagrams, |_| {}, |_, _| {}), 0);
}

#[test]
fn a_follower_catches_up_from_a_snapshot_despite_faults() {
    assert!(catch_up(Carrier::FaultyDatagrams, compact_early, |_, _| {}) > 0);
}

#[test]
fn a_commit_takes_one_round_trip() {
    let (mut net, leader) = group(Carrier::Datagrams, |_| {});
    net.until(Duration::from_secs(3), |_| None::<()>);
    let began = net.now;
    write(&mut net, leader, 10).unwrap();
    assert_eq!(net.now.since(began), Duration::from_millis(2));
}

#[test]
fn the_largest_command_arrives_and_a_larger_one_is_refused() {
    let (mut net, leader) = group(Carrier::Datagrams, |_| {});
    let limit = net.host(leader).node.machine().config().raft.max_command_bytes;
    assert_eq!(limit, 6272, "the manual states this limit");
    assert_eq!(write(&mut net, leader, limit - 4), Ok(()));
    let refusal = Error::NotApplied(Cause::Refused(raft::Refusal::TooLarge { limit }));
    assert_eq!(write(&mut net, leader, limit), Err(refusal));
}

#[test]
fn a_limit_of_the_application_is_retained_or_refused() {
    let recover =
        |tune| WireNode::<Replica<Lines>>::recover(options(ONE), member(ONE, tune), &Image::default(), 0);
    let field = |tune| match recover(tune) {
        Err(WireStartError::Limits(error)) => error.field,
        other => panic!("{other:?}"),
    };
    assert_eq!(field(|config| config.raft.max_command_bytes = 10_000), "max_command_bytes");
    assert_eq!(field(|config| config.raft.max_append_entries = 500), "max_append_entries");
    let node = recover(|config| config.raft.max_chunk_bytes = 100).unwrap();
    assert_eq!(node.machine().config().raft.max_chunk_bytes, 100);
}

#[test]
fn the_quota_follows_the_disk_without_a_request() {
    let (mut net, leader) = group(Carrier::Datagrams, |_| {});
    for (free_bytes, outcome) in [(0, Err(Error::NotApplied(Cause::DiskFull(leader)))), (1 << 40, Ok(()))] {
        net.host(leader).free_bytes = free_bytes;
        net.until(Duration::from_secs(2), |_| None::<()>);
        assert_eq!(write(&mut net, leader, 1000), outcome);
    }
}

#[test]
fn a_write_that_fills_the_disk_is_the_last_one() {
    let (mut net, leader) = group(Carrier::Datagrams, |_| {});
    write(&mut net, leader, 1000).unwrap();
    // Both writes precede the next periodic measurement.
    net.host(leader).free_bytes = 0;
    assert_eq!(write(&mut net, leader, 1000), Ok(()));
    assert_eq!(write(&mut net, leader, 1000), Err(Error::NotApplied(Cause::DiskFull(leader))));
}

#[test]
fn options_for_another_node_than_the_member_are_refused() {
    let refused =
        WireNode::<Replica<Lines>>::recover(options(NodeId(7)), member(ONE, |_| {}), &Image::default(), 0);
    assert!(
        matches!(&refused, Err(WireStartError::Limits(error)) if error.field == "identity"),
        "{refused:?}"
    );
}

#[test]
fn messages_without_room_for_a_command_are_refused() {
    let mut unfragmented = options(ONE);
    unfragmented.max_fragmented_bytes = 0;
    let refused =
        WireNode::<Replica<Lines>>::recover(unfragmented, member(ONE, |_| {}), &Image::default(), 0);
    assert!(matches!(refused, Err(WireStartError::Limits(_))), "{refused:?}");
}

#[test]
fn the_chunks_of_a_restored_snapshot_fit_into_messages() {
    let (mut net, leader) = group(Carrier::Datagrams, |_| {});
    (0..30).for_each(|_| write(&mut net, leader, 1000).unwrap());
    let replica = net.host(leader).node.machine();
    let mut backup = quorate_core::internal::replicated::back_up_unread(replica, MINUTE).unwrap();
    let founder = Member { me: ONE, config: Config::new(raft::Config::new(ClusterId(2), [ONE])).into() };
    let limit = options(ONE).max_message_bytes();
    let cluster = NewCluster::new(founder, &Image::default(), raft::StoreId(9), MINUTE, limit).unwrap();
    let mut restoration = Restoration::from_backup(cluster, Lines::default(), None);
    while let BackupStep::Write(bytes) = backup.next_step(&replica.status()).unwrap() {
        restoration.feed(&bytes);
    }
    restoration.feed(&[]);

    let mut bytes = 0;
    loop {
        match restoration.next_step().unwrap() {
            RestorationStep::Write(records) => {
                let length = quorate::wire::Encoding::Postcard.encode(&records).unwrap().len();
                assert!(length <= limit, "a chunk has {length} bytes");
                bytes += length;
            }
            RestorationStep::Done(_) => break,
            _ => {}
        }
    }
    assert!(bytes > 30_000);
}

/// A store for node 1 of the fixture's cluster, from the one survivor of another cluster.
fn recovered_store(lines: usize) -> Image<raft::Cell, raft::Entry<Operation>> {
    let alone = |cluster| Member { me: ONE, config: Config::new(raft::Config::new(cluster, [ONE])).into() };
    let mut old = Cluster::<Replica<Lines>>::new(7);
    old.add(ONE, alone(ClusterId(2)));
    for _ in 0..lines {
        old.request(ONE, Request::Write { id: RequestId(1), command: "x".repeat(1000), number: None });
        old.advance(Duration::from_secs(1));
    }

    let mut store = Image::default();
    let limit = options(ONE).max_message_bytes();
    let cluster = NewCluster::new(alone(ClusterId(1)), &store, raft::StoreId(9), MINUTE, limit).unwrap();
    let mut restoration = Restoration::from_survivor(cluster, Lines::default(), old.disk(ONE));
    loop {
        match restoration.next_step().unwrap() {
            RestorationStep::Write(records) => records.into_iter().for_each(|it| store.apply(it).unwrap()),
            RestorationStep::Done(_) => return store,
            _ => {}
        }
    }
}

/// The addresses in the last notice of a node about its members.
fn addresses(net: &mut Group, at: NodeId) -> Vec<Vec<u8>> {
    let members = net.host(at).notices.iter().rev().find_map(|notice| match notice {
        Notice::Raft(raft::Notice::MembersChanged { members }) => Some(members),
        _ => None,
    });
    members.expect("a notice").members().iter().map(|member| member.address.to_vec()).collect()
}

/// The steps of "Add a member" in the manual.
#[test]
fn a_member_joins_a_recovered_cluster_and_learns_addresses() {
    let mut net = Group::new(Carrier::FaultyDatagrams);
    net.boot_on(ONE, member(ONE, |config| config.raft.voters = vec![ONE]), recovered_store(20));
    let joiner = member(TWO, |config| config.raft.voters.clear());
    net.boot(TWO, joiner.clone());
    let store = net.host(TWO).notices.iter().find_map(|notice| match notice {
        Notice::Raft(raft::Notice::Joining { store }) => Some(*store),
        _ => None,
    });
    write(&mut net, ONE, 1).unwrap();

    let changes = vec![
        MemberChange::Move { node: ONE, address: b"one".to_vec().into() },
        MemberChange::Add { node: TWO, store: store.unwrap(), address: b"two".to_vec().into() },
        MemberChange::Promote { node: TWO, replaces: None },
    ];
    net.ask(ONE, Request::ChangeMembers { id: RequestId(1), changes });
    assert_eq!(outcome(&mut net, ONE), Ok(()));
    let votes = |net: &mut Group| {
        let members = net.host(TWO).node.machine().raft().membership();
        members.get(TWO).filter(|member| member.status == raft::Status::Voter).map(drop)
    };
    net.until(MINUTE, votes).expect("the new member votes");

    net.boot(TWO, joiner);
    assert_eq!(addresses(&mut net, TWO), [b"one", b"two"]);
    write(&mut net, TWO, 1).unwrap();
    assert_eq!(net.host(TWO).node.machine().state().0.len(), 22);
}

fn change(net: &mut Group, leader: NodeId, change: MemberChange) -> Result<(), Error> {
    net.ask(leader, Request::ChangeMembers { id: RequestId(1), changes: vec![change] });
    outcome(net, leader)
}

fn learner(id: u64, address_bytes: usize) -> MemberChange {
    let address = vec![b'a'; address_bytes].into();
    MemberChange::Add { node: NodeId(id), store: raft::StoreId(u64::MAX - id), address }
}

#[test]
fn the_longest_list_of_members_travels_with_a_snapshot() {
    let restored = catch_up(Carrier::Datagrams, compact_early, |net, leader| {
        (4..10).for_each(|id| change(net, leader, learner(id, 250)).unwrap());
        let too_long = ChangeError::TooLong { bytes: 1729, limit: 1728 };
        let outcomes = (0..250).rev().map(|bytes| change(net, leader, learner(10, bytes)));
        let last_refusal = outcomes.map_while(Result::err).last();
        assert_eq!(
            last_refusal,
            Some(Error::NotApplied(Cause::Refused(raft::Refusal::MemberChange(too_long))))
        );
    });
    assert!(restored > 0);
}

#[test]
fn a_list_of_members_that_is_too_long_can_shrink() {
    let (mut net, leader) = group(Carrier::Datagrams, |config| config.raft.max_chunk_bytes = 1000);
    (4..20).for_each(|id| change(&mut net, leader, learner(id, 250)).unwrap());
    NODES.into_iter().for_each(|id| net.boot(id, member(id, |_| {})));
    let leader = elect(&mut net);
    let refusal = change(&mut net, leader, learner(20, 0)).unwrap_err().to_string();
    assert!(refusal.contains("lower max_chunk_bytes"), "{refusal}");
    assert_eq!(change(&mut net, leader, MemberChange::Remove { node: NodeId(4) }), Ok(()));
}

#[test]
fn members_without_addresses_count_against_an_append() {
    let add_many =
        |net: &mut Group, leader| (4..64).for_each(|id| change(net, leader, learner(id, 0)).unwrap());
    assert_eq!(catch_up(Carrier::Datagrams, |_| {}, add_many), 0);
}
