//! Replicas with an emptied disk, with a machine that cannot recover, and with records that do not read back.

use std::time::Duration;

use quorate::durable::{DurableState, Image, Record, Recover, RecoverError};
use quorate::id::{CellId, ClusterId, NodeId};
use quorate::machine::{Context, Input, InputOf, Machine, Never, RecordOf};
use quorate::on_raft::{Member, Notice, OnRaft, Replicated};
use quorate::raft;
use quorate::testing::{Cluster, Node};
use quorate_core::internal::hidden::on_raft::Timer;
use serde::{Deserialize, Serialize};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const FIRST: NodeId = NODES[0];

thread_local!(static IS_READABLE: std::cell::Cell<bool> = const { std::cell::Cell::new(true) });

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "u8")]
struct Value(u8);

impl TryFrom<u8> for Value {
    type Error = &'static str;

    fn try_from(value: u8) -> Result<Self, Self::Error> {
        IS_READABLE.get().then_some(Self(value)).ok_or("unreadable")
    }
}

/// Stores each request, and then acknowledges it. Its configuration is whether it can recover.
#[derive(Clone, Debug)]
struct Register;

impl Machine for Register {
    type Config = bool;
    type Message = Never;
    type Timer = Never;
    type Request = u8;
    type Cell = Value;
    type Entry = Never;
    type Notice = u8;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        if let Input::Request(value) = input {
            cx.persist(Record::Put { cell: CellId(1), value: Value(value) });
            cx.notify(value);
        }
    }
}

impl Recover for Register {
    fn recover(
        recovers: bool,
        _: &(impl DurableState<Value, Never> + ?Sized),
        _: u64,
    ) -> Result<Self, RecoverError> {
        recovers.then_some(Self).ok_or(RecoverError::Inconsistent("as the test asked"))
    }

    fn check_durable_state(&self, _: &Image<Value, Never>) -> Result<(), &'static str> {
        Ok(())
    }
}

impl Replicated for Register {
    fn size_bytes(_: &RecordOf<Self>) -> usize {
        1
    }
}

type Group = Cluster<OnRaft<Register>>;

/// A replica that cannot recover is also the preferred leader.
fn replica(me: NodeId, recovers: bool) -> Node<OnRaft<Register>> {
    let mut config = raft::Config::new(ClusterId(1), NODES);
    config.priority = (!recovers).into();
    let mut member = Member::new(raft::Member { me, config: config.into() }, NodeId(100), recovers);
    member.compact_after_bytes = 0;
    let mut node = Node::new(me, member.clone()).with_check(OnRaft::<Register>::check);
    node.machine = OnRaft::<Register>::new(member).unwrap();
    node
}

/// The first replica is elected first.
fn group(recovers: [bool; 3]) -> Group {
    let mut group = Cluster::new(3);
    NODES.into_iter().zip(recovers).for_each(|(me, recovers)| group.add_node(replica(me, recovers)));
    group.deliver_all();
    group.fire(FIRST, Timer::Raft(raft::Timer::Election));
    group.deliver_all();
    assert!(group.machine(FIRST).raft().is_leader());
    group
}

/// Whether a value is acknowledged, some seconds from now.
fn stores(group: &mut Group, value: u8) -> bool {
    group.advance(Duration::from_secs(3));
    let Some(leader) = group.find(|replica| replica.machine().is_some()) else { return false };
    group.request(leader, value);
    group.advance(Duration::from_secs(1));
    group.node(leader).notices().contains(&Notice::Inner(value))
}

#[test]
fn an_emptied_disk_elects_no_replica_that_lags() {
    let mut group = group([true; 3]);
    group.network.partition([NODES[1]]);
    assert!(stores(&mut group, 1));
    group.network.heal();
    group.network.partition([FIRST]);
    group.add_node(replica(NODES[2], true));
    assert!(!stores(&mut group, 2));
    group.network.heal();
    group.advance(Duration::from_secs(10));
    assert_eq!(group.machine(NODES[1]).committed().get(CellId(1)), Some(&Value(1)));
}

#[test]
fn stores_that_never_registered_need_only_a_majority() {
    let mut group = Group::new(3);
    for me in [FIRST, NODES[1]] {
        let (member, mut disk) = (replica(me, true).config, Image::default());
        member.raft.registered_records().into_iter().for_each(|record| disk.apply(record).unwrap());
        group.add_node(Node::with_disk(me, member, disk, 0));
    }
    assert!(stores(&mut group, 1));
}

#[test]
fn one_healthy_replica_is_enough_to_run_the_machine() {
    for second_is_down in [false, true] {
        let mut group = group([false, false, true]);
        if second_is_down {
            group.crash(NODES[1], 0);
        }
        assert!(stores(&mut group, 1));
        group.delivered.clear();
        group.advance(Duration::from_secs(30));
        let is_transfer = |message: &_| {
            matches!(message, quorate::on_raft::Message::Raft(raft::Message::TimeoutNow { .. }))
        };
        assert!(!group.delivered.iter().any(|(.., message)| is_transfer(message)));
    }
}

#[test]
fn an_unreadable_record_is_never_acknowledged() {
    let mut group = group([true; 3]);
    IS_READABLE.set(false);
    assert!(!stores(&mut group, 1));
    group.expect_notice(FIRST, |notice| *notice == Notice::UnreadableRecord);
    IS_READABLE.set(true);
    assert!(group.machine(FIRST).committed().is_empty() && stores(&mut group, 2));
}

#[test]
fn the_machine_continues_after_a_failed_snapshot() {
    let mut group = group([true; 3]);
    group.request(FIRST, 1);
    IS_READABLE.set(false);
    group.deliver_all();
    group.expect_notice(FIRST, |notice| *notice == Notice::SnapshotFailed);
    IS_READABLE.set(true);
    assert!(stores(&mut group, 2));
}
