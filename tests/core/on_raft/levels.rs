//! Rolling upgrades of an engine of workflows on Raft: when its level rises, and what an old replica receives.

use std::sync::Arc;
use std::time::Duration;

use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::{Capabilities, Machine};
use quorate::on_raft::{self, Managed, Member, Message, Notice};
use quorate::raft;
use quorate::saga::workflow::{
    self, Call, Command, Plan, PlanStep, Request, Returned, Status, WallTime, Work,
};
use quorate::saga::{Kind, Version};
use quorate::saga_on_raft::EngineOnRaft;
use quorate::testing::{Cluster, Node};
use quorate_core::internal::hidden;

type Group = Cluster<EngineOnRaft>;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const FIRST: NodeId = NODES[0];
const LAST: NodeId = NODES[2];
/// Many election timeouts.
const WHILE: Duration = Duration::from_secs(3);

fn member(me: NodeId, leader: NodeId) -> Member<workflow::Member> {
    let mut raft = raft::Config::new(ClusterId(1), NODES);
    raft.priority = u8::from(me == leader);
    let steps = vec![PlanStep::new("step", Kind::Compensatable, Work::Call, vec![])];
    let plan = Plan::new("plan", Version(1), None, steps).unwrap();
    let config = workflow::Config::new(ClusterId(1), vec![plan], 7).into();
    let engine = workflow::Member { me: NodeId(100), config };
    Member::new(raft::Member { me, config: Arc::new(raft) }, engine.me, engine)
}

/// Makes a node behave as a release without levels, or with them, from its next start on.
fn install(node: &mut Node<EngineOnRaft>, has_levels: bool) {
    node.config.max_level = u8::from(has_levels);
    node.capabilities = if has_levels { EngineOnRaft::CAPABILITIES } else { Capabilities::NONE };
    node.restart();
}

/// A new group, in which `leader` has the highest priority.
fn new_group(leader: NodeId, old: &[NodeId]) -> Group {
    let mut group = Group::new(1);
    for id in NODES {
        let mut node = Node::new(id, member(id, leader)).with_check(EngineOnRaft::check);
        install(&mut node, !old.contains(&id));
        group.add_node(node);
    }
    group
}

/// A group with these old nodes, whose `leader` has started a saga. Also returns the call of its step.
fn running_group(leader: NodeId, old: &[NodeId]) -> (Group, Call) {
    let mut group = new_group(leader, old);
    group.advance(WHILE);
    let key = "a".into();
    let name = "plan".into();
    let input = [1].into();
    send(&mut group, leader, Command::Start { id: RequestId(1), key, name, version: Version(1), input });
    let call = take_call(&mut group, leader);
    (group, call)
}

fn restart_as(group: &mut Group, id: NodeId, has_levels: bool) {
    install(group.node_mut(id), has_levels);
    group.restart(id);
}

fn send(group: &mut Group, to: NodeId, command: Command) {
    group.request(to, Request { now: WallTime(1), command });
    group.deliver_all();
}

fn take_call(group: &mut Group, at: NodeId) -> Call {
    let call =
        |notice| if let Notice::Inner(workflow::Notice::Call(call)) = notice { Some(call) } else { None };
    group.take_notices(at).into_iter().find_map(call).expect("a call")
}

fn status(group: &Group, at: NodeId) -> Status {
    group.machine(at).machine().unwrap().sagas().next().unwrap().status(true)
}

fn levels(group: &Group) -> [u8; 3] {
    NODES.map(|id| group.machine(id).level())
}

const fn is_report(message: &<EngineOnRaft as Machine>::Message) -> bool {
    matches!(message, Message::Raft(raft::Message::Persisted { .. }))
}

#[test]
fn an_old_leader_continues_the_records_of_a_new_one() {
    let (mut group, call) = running_group(FIRST, &[LAST]);
    send(&mut group, FIRST, call.answer(Returned::Unstorable("too large".into())));
    group.node_mut(LAST).config = member(LAST, LAST);
    Arc::make_mut(&mut group.node_mut(LAST).config.raft.config).priority = 2;
    restart_as(&mut group, LAST, false);
    group.advance(WHILE);
    send(&mut group, LAST, Command::Tick);
    // The old release does not expect a compensatable step to be stuck.
    assert_eq!((status(&group, LAST), levels(&group)), (Status::Running, [0; 3]));
    assert_eq!(take_call(&mut group, LAST).number, 2);
    assert!(!group.delivered.iter().any(|(_, to, message)| *to == LAST && is_report(message)));

    restart_as(&mut group, LAST, true);
    group.advance(WHILE);
    assert_eq!(levels(&group), [1; 3]);
}

#[test]
fn a_paused_saga_continues_when_the_level_rises() {
    let (mut group, call) = running_group(FIRST, &[LAST]);
    send(&mut group, FIRST, call.answer(Returned::Unstorable("needs CBOR".into())));
    assert_eq!(status(&group, FIRST), Status::Paused);
    restart_as(&mut group, LAST, true);
    group.advance(WHILE);
    assert_eq!(group.machine(FIRST).machine().unwrap().check(), Ok(()));
    send(&mut group, FIRST, Command::Tick);
    let call = take_call(&mut group, FIRST);
    send(&mut group, FIRST, call.answer(Returned::Unstorable("too large".into())));
    assert_eq!(status(&group, FIRST), Status::Stuck);
}

#[test]
fn the_removal_of_the_last_old_replica_stalls_no_output() {
    let mut group = Cluster::<Managed<EngineOnRaft>>::new(1);
    for id in NODES {
        let mut member = member(id, FIRST);
        member.max_level = u8::from(id != LAST);
        group.add_node(Node::<Managed<EngineOnRaft>>::new(id, member).with_check(|it| it.node().check()));
    }
    group.advance(WHILE);
    let changes = vec![raft::MemberChange::Remove { node: LAST }];
    group.request(FIRST, on_raft::Request::ChangeMembers { id: RequestId(1), changes });
    group.advance(WHILE);
    let leader = group.machine(FIRST).node();
    assert_eq!((leader.level(), leader.pending_steps()), (1, 0));
}

#[test]
fn the_report_of_a_downgraded_replica_expires() {
    let (mut group, _) = running_group(FIRST, &[NodeId(2)]);
    restart_as(&mut group, LAST, false);
    group.advance(WHILE);
    restart_as(&mut group, NodeId(2), true);
    group.advance(WHILE);
    assert_eq!(levels(&group), [0; 3]);
}

#[test]
fn a_new_group_begins_at_the_level_of_its_registration() {
    let mut group = new_group(FIRST, &[]);
    group.deliver_all();
    // The first election is late, and one member is down by then.
    group.now = group.now.after(WHILE);
    group.network.cut_off.push(LAST);
    group.advance(WHILE);
    assert_eq!(levels(&group), [1, 1, 0]);
}

#[test]
fn a_replica_that_is_downgraded_too_late_gets_no_level() {
    let (mut group, _) = running_group(FIRST, &[NodeId(2)]);
    restart_as(&mut group, LAST, false);
    restart_as(&mut group, NodeId(2), true);
    group.expire_if_set(FIRST, hidden::on_raft::Timer::Raft(raft::Timer::Heartbeat), 1);
    group.advance(WHILE);
    assert_eq!(levels(&group), [1, 1, 0]);
    restart_as(&mut group, LAST, true);
    group.advance(WHILE);
    assert_eq!(levels(&group), [1; 3]);
}

#[test]
fn a_replica_does_not_run_at_a_level_of_a_later_release() {
    let (mut group, _) = running_group(FIRST, &[]);
    let at_later_level = |entry: &raft::Entry<_>| {
        let text = serde_json::to_string(entry).unwrap();
        serde_json::from_str(&text.replace(r#"{"Level":1}"#, r#"{"Level":200}"#)).ok()
    };
    for id in NODES {
        let disk = group.disk(id).filter_map(|cell| Some(cell.clone()), at_later_level).unwrap();
        group.add_node(Node::with_disk(id, member(id, FIRST), disk, 0));
    }
    group.advance(WHILE);
    assert_eq!(group.find(|replica| replica.machine().is_some()), None);
    let notices = NODES.map(|id| group.take_notices(id)).concat();
    assert!(notices.iter().any(|notice| matches!(notice, Notice::RecoveryFailed(_))));
}
