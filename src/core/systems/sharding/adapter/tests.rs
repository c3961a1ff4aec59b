//! Unit tests for the decisions of a node that affect only delays and reports. The decisions that safety
//! depends on are covered by the model checks.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use super::*;
use crate::id::{GroupId, NodeId};
use crate::raft::{Index, Status};
use crate::replicated::{self, Cause, SessionId};
use crate::sharding::gate::{Affiliation, Standing};
use crate::sharding::step::Reply;
use crate::sharding::{
    Change, Goals, Key, KeyRange, Layout, MAP, MapCommand, Measure, NodeInfo, Obstacle, Partitioning,
    Refusal, Router, StepReply,
};
use crate::time::Time;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const SOURCE: GroupId = GroupId(1);
const DESTINATION: GroupId = GroupId(2);

fn at(millis: u64) -> Time {
    Time::ZERO.after(Duration::from_millis(millis))
}

fn info(node: NodeId) -> NodeInfo {
    NodeInfo::new(alloc::format!("db{}:1", node.0)).disk(node.0)
}

fn changed(mut layout: Layout, changes: &[Change]) -> Layout {
    for change in changes {
        layout.apply(change).unwrap();
    }
    layout
}

/// Both groups have all three nodes, and prefer node 2 as their leader. The source owns the only shard.
fn founded() -> Layout {
    let mut changes = Vec::from(NODES.map(|id| Change::AddNode { id, node: info(id) }));
    let members = vec![NodeId(2), NodeId(1), NodeId(3)];
    changes.extend([SOURCE, DESTINATION].map(|id| Change::CreateGroup { id, members: members.clone() }));
    changes.push(Change::Found { partitioning: Partitioning::Order, groups: vec![SOURCE] });
    let layout = changed(Layout::default(), &changes);
    let first = layout.moves().next().unwrap().id;
    changed(layout, &[Change::Forget(first)])
}

fn moving() -> Layout {
    changed(founded(), &[Change::Move { range: KeyRange::all(), from: SOURCE, to: DESTINATION }])
}

/// A founder with the disk that the layout has for `node`, and a seed for node 2.
fn founder(node: NodeId) -> (Profile, Saved) {
    let saved = Saved::new(node.0, vec![node]);
    let seeds = BTreeMap::from([(NodeId(2), "seed:1".into())]);
    (Profile::new(node, info(node), Partitioning::Order, seeds, &saved), saved)
}

fn request(is_write: bool, reach: Reach) -> (Router, RouteAttempts) {
    let mut router = Router::default();
    router.update(founded().into());
    router.opened(SessionId(1));
    let keys = [Key::ordered("a")];
    let mut attempts = RouteAttempts::new(&router, &keys, is_write, reach, &Timing::default(), at(0));
    assert!(matches!(attempts.next(&mut router, at(0)), Ok(RouteStep::Send { group: SOURCE, .. })));
    (router, attempts)
}

#[test]
fn a_lost_read_is_reported_as_not_applied() {
    let (mut router, mut attempts) = request(false, Reach::Anywhere);
    attempts.on_setback(&mut router, Failure::SILENCE.into()).unwrap();
    assert_eq!(attempts.next(&mut router, at(10_000)), Err(Error::NotApplied(Cause::TimedOut)));
}

#[test]
fn a_write_in_doubt_is_not_reported_as_keyless() {
    let (mut router, mut attempts) = request(true, Reach::Anywhere);
    attempts.on_setback(&mut router, Failure::SILENCE.into()).unwrap();
    assert!(matches!(attempts.next(&mut router, at(0)), Ok(RouteStep::AwaitLayout { .. })));
    assert!(matches!(attempts.next(&mut router, at(0)), Ok(RouteStep::Send { .. })));
    attempts.on_setback(&mut router, Setback::Refused(Refusal::NoKey)).unwrap();
    assert!(matches!(attempts.next(&mut router, at(0)), Err(Error::Unknown(_))));
}

#[test]
fn a_halted_replica_redirects_after_its_failure() {
    let (mut router, mut attempts) = request(true, Reach::Here);
    let contacts = Contacts::new(NodeId(1), []);
    assert_eq!(attempts.check_here(&contacts, &founded(), SOURCE, true), Ok(()));
    attempts.on_setback(&mut router, Failure::ABSENT.into()).unwrap();
    let redirect = attempts.check_here(&contacts, &founded(), SOURCE, true);
    assert!(matches!(redirect, Err(Error::Moved(Moved { node: NodeId(2), .. }))), "{redirect:?}");
}

#[test]
fn members_take_turns_and_timeouts_double() {
    let contacts = Contacts::new(NodeId(3), []);
    let mut turns = Turns::default();
    let mut fail = || {
        let (node, timeout) = turns.next(&contacts, &founded(), SOURCE, false, &Timing::default()).unwrap();
        turns.end(false);
        (node.0, timeout.as_secs())
    };
    assert_eq!([fail(), fail(), fail(), fail()], [(3, 1), (2, 1), (1, 1), (3, 2)]);
}

#[test]
fn a_round_for_the_map_asks_only_one_silent_node() {
    let timing = Timing::default();
    let mut contacts = Contacts::new(NodeId(1), []);
    contacts.set_silent(&NODES);
    let mut attempts = MapAttempts::new(&MapCall::Progress, &timing, at(0));
    let asked = [(); 6].map(|()| match attempts.next(&mut contacts, &founded(), &timing, at(0)).unwrap() {
        MapStep::Ask { node, .. } => Some(node.0),
        MapStep::Pause(_) => None,
    });
    assert_eq!(asked, [Some(1), Some(2), None, Some(1), Some(3), None]);
}

#[test]
fn a_full_disk_does_not_end_the_doubt_of_a_map_call() {
    let full = Cause::DiskFull(NodeId(1));
    let mut attempts = MapAttempts::new(&MapCall::Progress, &Timing::default(), at(0));
    attempts.on_failure(&Failure::SILENCE).unwrap();
    let verdict = attempts.on_failure(&replicated::Error::NotApplied(full).into());
    assert_eq!(verdict, Err(Error::Unknown(full)));
}

#[test]
fn a_request_that_fails_halfway_has_an_unknown_outcome() {
    let verdict = |applied| {
        let call = MapCall::Operate(Request::Remove(NodeId(3)));
        let mut attempts = MapAttempts::new(&call, &Timing::default(), at(0));
        attempts.on_failure(&Failure::NotLeader(None).after_changes(applied)).unwrap();
        attempts.give_up(Cause::TimedOut)
    };
    assert_eq!(verdict(0), Error::NotApplied(Cause::TimedOut));
    assert_eq!(verdict(1), Error::Unknown(Cause::TimedOut));
}

#[test]
fn a_founder_stops_if_its_cluster_was_founded_without_it() {
    let react = |profile: &Profile, saved: &Saved| {
        let news = News { update: founded().into(), silent: Vec::new(), is_invited: false };
        Follower::on_news(news, profile, &saved.gate(profile.id), &mut Contacts::new(profile.id, []))
    };
    let (mut profile, saved) = founder(NodeId(1));
    assert_eq!(react(&profile, &saved), Reaction::Ignore(None));
    profile.info.disk = 9;
    assert_eq!(react(&profile, &saved), Reaction::Stop(Objection::IdInUse(NodeId(1))));

    let (mut profile, saved) = founder(NodeId(4));
    assert_eq!(react(&profile, &saved), Reaction::Stop(Objection::NotJoining(NodeId(4))));
    assert_eq!(profile.misfit(&Layout::default()), None);
    profile.partitioning = Partitioning::Slots;
    assert!(matches!(profile.misfit(&founded()), Some(Objection::OtherPartitioning { .. })));
}

#[test]
fn an_unproven_node_may_only_follow_and_add_a_new_id() {
    let mut gate = founder(NodeId(1)).1.gate(NodeId(1));
    gate.on_layout(&founded());
    let add = |id| Call::Map(MapCall::Command(MapCommand::Change(Change::AddNode { id, node: info(id) })));
    let open = Call::Map(MapCall::Command(MapCommand::OpenSession));
    assert!(may_call(NodeId(4), Standing::Unproven, &Call::Map(MapCall::Progress), &gate));
    assert!(may_call(NodeId(4), Standing::Unproven, &add(NodeId(4)), &gate));
    assert!(!may_call(NodeId(2), Standing::Unproven, &add(NodeId(2)), &gate));
    assert!(!may_call(NodeId(4), Standing::Unproven, &open, &gate));
    gate.learn(Some(1));
    assert!(!may_call(NodeId(4), Standing::Unproven, &add(NodeId(4)), &gate));
}

#[test]
fn a_seed_is_used_until_a_layout_replaces_it() {
    let (profile, saved) = founder(NodeId(1));
    let peer = Chore::SetPeer(NodeId(2), "db2:1".into());
    let mut keeper = Keeper::new(&profile, saved);
    let chores =
        keeper.reconcile(&founded(), Affiliation::default(), &[MAP], false, &Timing::default(), at(0));
    assert!(chores.unwrap().contains(&peer));
    assert!(keeper.start(&[MAP]).contains(&peer));

    let mut corrected = profile;
    corrected.seeds.insert(NodeId(2), "new:1".into());
    assert!(!Keeper::new(&corrected, keeper.saved().clone()).start(&[MAP]).contains(&peer));
}

#[test]
fn a_removed_node_stays_a_peer_for_two_request_timeouts() {
    let (profile, saved) = founder(NodeId(1));
    let mut keeper = Keeper::new(&profile, saved);
    let node = NodeId(2);
    let layout = changed(
        Layout::default(),
        &[Change::AddNode { id: node, node: info(node) }, Change::RemoveNode(node)],
    );
    let is_removed = [0, 20_000, 20_010].map(|millis| {
        let chores =
            keeper.reconcile(&layout, Affiliation::default(), &[], false, &Timing::default(), at(millis));
        chores.unwrap().contains(&Chore::RemovePeer(node))
    });
    assert_eq!(is_removed, [false, false, true]);
}

#[test]
fn both_formats_of_the_layout_file_read_back() {
    let mut saved = founder(NodeId(1)).1;
    assert!(saved.update(&founded(), Affiliation::default()));
    assert_eq!(Saved::decode(&saved.encode().unwrap()).unwrap(), saved);
    saved.affiliation = None;
    assert_eq!(Saved::decode(&saved.encode().unwrap()).unwrap(), saved);
}

#[test]
fn a_move_without_progress_is_undone() {
    let layout = moving();
    let task = layout.moves().next().unwrap();
    let timing = Timing::default();
    let mut run = MoveRun::new(task, &timing, 1 << 20, at(0));
    run.on_group(None, &layout);
    let early = Pace { copied_bytes: 0, undo: None, pause: Duration::from_millis(100) };
    assert_eq!(run.pace(&layout, &timing, at(400)), early);
    assert_eq!(run.pace(&layout, &timing, at(10_000)).undo, Some(Change::Undo(task.id)));
    let decided = changed(layout.clone(), &[Change::Complete(task.id)]);
    assert_eq!(run.pace(&decided, &timing, at(10_000)).undo, None);
}

#[test]
fn an_overtaken_move_is_run_again_in_its_new_phase() {
    let layout = moving();
    let mut queue = MoveQueue::new(SOURCE);
    assert_eq!(MoveQueue::new(DESTINATION).next(&layout), None);
    let task = queue.next(&layout).unwrap();
    let mut run = MoveRun::new(task, &Timing::default(), 1 << 20, at(0));
    run.on_group(Some(StepReply(Reply::Blocked(Obstacle::Archive))), &layout);
    run.pace(&layout, &Timing::default(), at(1));

    let undone = changed(layout.clone(), &[Change::Undo(task.id)]);
    assert!(queue.is_overtaken(task, &undone));
    queue.end(&run);
    assert_eq!(queue.next(&undone).map(|again| again.id), Some(task.id));
}

#[test]
fn only_a_change_of_a_few_percent_is_reported() {
    let sized = |bytes| vec![(KeyRange::all(), Measure::new(10, bytes, None))];
    let layout = changed(founded(), &[Change::Report { group: SOURCE, shards: sized(3200) }]);
    let mut reporter = Reporter::new(SOURCE);
    assert_eq!(reporter.report(&layout, sized(3300)), None);
    assert!(reporter.report(&layout, sized(3301)).is_some());
    reporter.on_reported(&layout, Index(5));
    assert!(reporter.due(&layout, Index(5)).is_empty());
    assert_eq!(reporter.due(&layout, Index(6)), [[KeyRange::all()]]);
    assert_eq!(reporter.successor(&layout, NodeId(1)), Some(NodeId(2)));
    assert_eq!(reporter.successor(&moving(), NodeId(1)), None);
}

#[test]
fn the_first_shards_wait_for_all_founders() {
    let members = NODES.map(|node| (node, Status::Voter));
    let mut steward = Steward::new(Goals::default(), Timing::default(), Partitioning::Slots);
    let mut layout = Layout::default();
    for id in NODES {
        assert_eq!(layout.groups().count(), 0);
        layout = changed(layout, &[Change::AddNode { id, node: info(id) }]);
        for _ in 0..5 {
            let changes = steward.agenda(&layout, &members).changes(&mut None);
            layout = changed(layout, &changes);
        }
    }
    assert!(layout.groups().map(|(_, group)| group.leader).take(3).eq(NODES));
    assert!(layout.shard_count() >= 3);
}

#[test]
fn a_heartbeat_from_another_disk_does_not_count() {
    let layout = founded();
    let mut steward = Steward::new(Goals::default(), Timing::default(), Partitioning::Order);
    (0..7).for_each(|_| steward.on_tick(&layout));
    steward.on_heartbeat(&layout, NodeId(1), 1, None, Vec::new());
    steward.on_heartbeat(&layout, NodeId(2), 9, None, Vec::new());
    assert_eq!(steward.news(&layout, NodeId(1), layout.clone().into()).silent, [NodeId(2), NodeId(3)]);
}
