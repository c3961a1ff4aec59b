//! Who must answer before a rescue, and how many nodes it needs.

use std::time::Duration;

use quorate::id::{GroupId, NodeId};
use quorate::raft::Position;
use quorate::replicated::StateMachine;
use quorate::replicated::backup::RecoverySource;
use quorate::sharding::{Change, GroupAnswer, GroupQuery, Layout, NodeInfo, Obstacle, Partitioning};
use quorate_core::internal::sharding::{Claims, Remedy, Rescue, RescueStep};

use crate::pure::{A, B, Texts, founded};
use crate::sources::lose_destination;

/// The nodes 1 to 6. A is on the first three, and B on the others.
fn two_groups() -> Layout {
    let mut layout = Layout::default();
    for id in (1..=6).map(NodeId) {
        layout.apply(&Change::AddNode { id, node: NodeInfo::new("host") }).unwrap();
    }
    for (id, members) in [(A, [1, 2, 3]), (B, [4, 5, 6])] {
        layout.apply(&Change::CreateGroup { id, members: members.map(NodeId).into() }).unwrap();
    }
    layout.apply(&Change::Found { partitioning: Partitioning::Slots, groups: vec![A, B] }).unwrap();
    for id in Vec::from_iter(layout.moves().map(|task| task.id)) {
        layout.apply(&Change::Forget(id)).unwrap();
    }
    layout
}

fn remove(layout: &mut Layout, nodes: &[u64]) {
    for node in nodes.iter().copied().map(NodeId) {
        layout.apply(&Change::SetDown { node, is_down: true }).unwrap();
        layout.apply(&Change::SetDraining { node, is_draining: true }).unwrap();
    }
}

fn silent(claims: &Claims) -> Option<(Option<GroupId>, String)> {
    claims.check_answers().err().map(|newer| (newer.source.group, newer.source.name))
}

#[test]
fn each_member_must_report_its_position_or_be_removed() {
    let mut layout = two_groups();
    remove(&mut layout, &[1, 2, 4, 5]);
    layout.apply(&Change::SetDown { node: NodeId(6), is_down: true }).unwrap();
    let mut claims = Claims::of_lost_groups(&layout, None);
    assert_eq!(silent(&claims), Some((Some(A), NodeId(3).to_string())));

    let mut report = RecoverySource::default();
    claims.list_member(A, NodeId(3), report.clone());
    assert_eq!(claims.check_answers().unwrap_err().source.last, None);
    report.last = Some(Position::default());
    claims.list_member(A, NodeId(3), report);
    assert_eq!(silent(&claims), Some((Some(B), NodeId(6).to_string())));

    remove(&mut layout, &[6]);
    assert_eq!(silent(&Claims::of_lost_groups(&layout, Some(B))), None);
}

#[test]
fn a_previous_owner_must_answer_through_its_leader() {
    let mut shards = founded();
    lose_destination(&mut shards);
    let layout = shards.layout().clone();
    for only in [None, Some(B)] {
        for is_reached in [false, true] {
            let mut claims = Claims::of_lost_groups(&layout, only);
            claims.ask_sources(&layout, |_| is_reached, |_, _, _| None);
            let refusal = claims.check_answers().unwrap_err();
            assert!(refusal.to_string().contains("start n1 and run `recover`"), "{refusal}");
            assert_eq!(claims.plan(Remedy::Restore).check(), Err(refusal));
            claims.accept_loss();
            assert!(claims.settle(Remedy::Recover).is_empty());
        }
        let mut claims = Claims::of_lost_groups(&layout, only);
        let read = |_, owner, export| match shards.group(owner).query(GroupQuery::Export(export)) {
            GroupAnswer::Step(reply) => Some(reply),
            other => panic!("{other:?}"),
        };
        claims.ask_sources(&layout, |_| true, read);
        assert_eq!((claims.check_answers(), claims.plan(Remedy::Restore).check()), (Ok(()), Ok(())));
    }
}

#[test]
fn a_holder_that_appears_later_stops_the_rescue() {
    let mut layout = two_groups();
    remove(&mut layout, &[1, 2, 3]);
    let [restore, recovery] = [None, Some(A)].map(|only| Claims::of_lost_groups(&layout, only));
    assert_eq!(restore.check_holders(&layout), Ok(()));

    remove(&mut layout, &[4, 5]);
    assert_eq!((restore.check_holders(&layout), recovery.check_holders(&layout)), (Err(B), Ok(())));
    layout.apply(&Change::SetDraining { node: NodeId(3), is_draining: false }).unwrap();
    assert_eq!(recovery.check_holders(&layout), Err(A));
}

#[test]
fn a_new_group_has_a_majority_of_the_replicas_that_fit() {
    // Three nodes remain.
    let mut layout = two_groups();
    remove(&mut layout, &[1, 2, 3]);
    for (replicas, nodes, is_enough) in
        [(3, 1, false), (3, 2, true), (5, 1, false), (5, 2, true), (1, 1, true)]
    {
        let mut rescue = Rescue::giving_up(A, <Texts>::default(), Duration::ZERO).with_replicas(replicas);
        let lightest = &[4, 5].map(NodeId)[..nodes];
        match rescue.next(&layout, lightest) {
            Ok(RescueStep::Change(_)) if is_enough => {}
            Err(Obstacle::NoDestination) if !is_enough => {}
            other => panic!("{nodes} of {replicas}: {other:?}"),
        }
    }
}

#[test]
fn too_few_nodes_are_refused_before_a_source_drops_its_shard() {
    let mut shards = founded();
    lose_destination(&mut shards);
    let mut rescue = Rescue::giving_up(B, <Texts>::default(), Duration::ZERO).with_replicas(3);
    assert_eq!(rescue.next(shards.layout(), &[NodeId(3)]), Err(Obstacle::NoDestination));
}
