//! The rules of the layout, and how routers follow it.

use quorate::id::{GroupId, NodeId};
use quorate::raft::Index;
use quorate::replicated::{SessionId, StateMachine};
use quorate::sharding::{
    Change, Epoch, GroupAnswer, GroupQuery, Key, KeyRange, Layout, MAP, MapCommand, MapError, MapResponse,
    MoveId, MovePhase, NodeInfo, Partitioning, Router,
};

use crate::pure::{A, B, C, founded, key, range};

#[test]
fn mistakes_are_refused_without_effect() {
    let mut shards = founded();
    shards.change(Change::Split { at: key("m") }).unwrap();
    shards.begin("a", B);
    let (id, node) = (MoveId(shards.layout().epoch().0), NodeId);
    let cases = [
        (Change::AddNode { id: node(1), node: NodeInfo::new("x").disk(8) }, MapError::OtherDisk(node(1))),
        (Change::RemoveNode(node(1)), MapError::NodeInUse(node(1), A)),
        (Change::CreateGroup { id: C, members: vec![node(1)] }, MapError::GroupIdUsed(C)),
        (Change::CreateGroup { id: GroupId(4), members: vec![node(1); 2] }, MapError::InvalidList),
        (Change::CreateGroup { id: GroupId(4), members: vec![node(9)] }, MapError::NoNode(node(9))),
        (Change::SetLeader { group: A, leader: node(2) }, MapError::NotMember(node(2), A)),
        (Change::RetireGroup(A), MapError::GroupInUse(A)),
        (Change::RetireGroup(B), MapError::Busy(B, id)),
        (Change::Found { partitioning: Partitioning::Slots, groups: vec![C] }, MapError::Founded),
        (Change::Split { at: key("m") }, MapError::CannotSplit(key("m"))),
        (Change::Split { at: key("c") }, MapError::Busy(A, id)),
        (Change::Merge { at: key("m") }, MapError::Busy(A, id)),
        (Change::Merge { at: key("x") }, MapError::CannotMerge(key("x"))),
        (Change::Move { range: range("m", None), from: A, to: C }, MapError::Busy(A, id)),
        (Change::Move { range: KeyRange::all(), from: A, to: C }, MapError::NoShard(KeyRange::all(), A)),
        (Change::Forget(id), MapError::WrongPhase(id, MovePhase::Copying)),
        (Change::Free(id), MapError::WrongPhase(id, MovePhase::Copying)),
    ];
    let before = shards.map.clone();
    for (change, error) in cases {
        assert_eq!(shards.change(change), Err(error));
    }
    assert_eq!(shards.map, before);
}

#[test]
fn ids_of_nodes_and_groups_never_return() {
    let (mut shards, id) = (founded(), NodeId(3));
    assert!(![MAP, C, GroupId(4)].iter().any(|group| shards.layout().is_retired(*group)));
    shards.change(Change::RetireGroup(C)).unwrap();
    shards.change(Change::SetVoters(vec![id])).unwrap();
    assert_eq!(shards.change(Change::RemoveNode(id)), Err(MapError::NodeInUse(id, MAP)));
    shards.change(Change::SetVoters(vec![NodeId(1)])).unwrap();
    shards.change(Change::RemoveNode(id)).unwrap();
    assert!(shards.layout().is_retired(C));
    assert_eq!(
        shards.change(Change::AddNode { id, node: NodeInfo::new("x") }),
        Err(MapError::NodeRemoved(id))
    );
}

#[test]
fn slots_are_shared_evenly_and_never_split() {
    let mut layout = Layout::default();
    layout.apply(&Change::AddNode { id: NodeId(1), node: NodeInfo::new("x") }).unwrap();
    for id in [A, B, C] {
        layout.apply(&Change::CreateGroup { id, members: vec![NodeId(1)] }).unwrap();
    }
    layout.apply(&Change::Found { partitioning: Partitioning::Slots, groups: vec![A, B, C] }).unwrap();
    assert!(layout.shards().map(|it| it.range.slots()).eq([0..=5460, 5461..=10921, 10922..=16383]));
    assert_eq!(layout.moves().count(), 3);
    let at = Key::slot("foo");
    assert_eq!(layout.apply(&Change::Split { at: at.clone() }), Err(MapError::CannotSplit(at)));
}

#[test]
fn a_report_gives_a_weight_and_a_split_key() {
    let mut shards = founded();
    for name in ["a", "b", "c", "d"] {
        shards.write(A, name, "12345678", None).unwrap();
    }
    let answer = shards.group(A).query(GroupQuery::Measure(vec![KeyRange::all()]));
    let GroupAnswer::Measured(measured) = answer else { panic!("{answer:?}") };
    let report = Change::Report { group: A, shards: measured };
    shards.change(report.clone()).unwrap();
    let at = shards.layout().shard(&key("a")).unwrap().middle.clone().unwrap();
    shards.change(Change::Split { at }).unwrap();
    // It is stale now.
    shards.change(report).unwrap();
    shards.move_shard("c", B);
    let weights = shards.layout().groups().map(|(_, group)| (group.shards, group.weight));
    assert!(weights.eq([(1, 20), (1, 20), (0, 0)]));
    assert!(shards.group(B).owned().eq([&range("c", None)]));
}

#[test]
fn a_router_follows_changes_or_takes_a_whole_layout() {
    let (mut shards, mut router) = (founded(), Router::default());
    let old = shards.map.query(Epoch(0));
    for number in 0..17_000_u32 {
        shards.change(Change::Split { at: Key::ordered(number.to_be_bytes()) }).unwrap();
    }
    router.update(shards.map.query(Epoch(0)));
    let copied = allocation_counter::measure(|| {
        let _snapshot = shards.map.snapshot();
        shards.change(Change::Split { at: key("m") }).unwrap();
        router.update(shards.map.query(router.layout().epoch()));
    });
    router.update(old);
    assert_eq!(router.layout(), shards.layout());
    assert!(copied.bytes_total < 100_000, "{copied:?}");
}

#[test]
fn a_recovered_map_repeats_no_session() {
    let mut map = founded().map;
    map.index_jumped(Index(10), Index(110));
    assert_eq!(map.apply(Index(111), MapCommand::OpenSession), MapResponse::Opened(SessionId(101)));
}
