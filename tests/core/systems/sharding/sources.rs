//! The order of the sources of a recovery, and the first steps of a rescue.

use std::time::Duration;

use quorate::id::{ClusterId, NodeId};
use quorate::raft::{Index, Position, Term};
use quorate::replicated::backup::{RecoverySource, SourceVerdict};
use quorate::replicated::{ActiveLevel, StateMachine};
use quorate::sharding::{Change, KeyRange, Layout, MovePhase, Obstacle};
use quorate_core::internal::replicated::{UtcTime, plan_service};
use quorate_core::internal::sharding::{Claims, Cut, Remedy, Rescue, RescueStep};

use crate::pure::{A, B, C, Shards, Texts, founded, key};

const NOW: Duration = Duration::from_secs(1_800_000_000);

fn store(cluster: u64, [term, index]: [u64; 2], age_seconds: u64) -> RecoverySource {
    let mut source = RecoverySource::default();
    source.cluster = Some(ClusterId(cluster));
    source.last = Some(Position { term: Term(term), index: Index(index) });
    source.age = Some(Duration::from_secs(age_seconds));
    source
}

fn backup(cluster: u64, position: [u64; 2], age_seconds: u64) -> RecoverySource {
    let mut source = store(cluster, position, age_seconds);
    source.is_backup = true;
    source
}

#[test]
fn positions_order_one_cluster_and_ages_order_two() {
    use SourceVerdict::{Newer, NotNewer, Uncertain};
    let restored_a_minute_ago = (NOW.as_secs() - 60) * 1_000_000;
    let cases = [
        (store(1, [1, 59], 0), store(1, [2, 57], 9), Newer),
        (store(1, [2, 57], 9), backup(1, [2, 57], 0), NotNewer),
        (store(1, [9, 99], 900), backup(2, [1, 5], 60), Newer),
        (store(2, [2, restored_a_minute_ago], 0), backup(1, [9, 99], 900), NotNewer),
        // The files of this store may be a fresh copy.
        (store(1, [9, 99], 0), backup(2, [1, 5], 60), Uncertain),
        // Two clusters have had this id.
        (store(2, [9, 50], 0), backup(2, [2, 99], 60), Uncertain),
        (store(2, [9, 1 << 50], 0), store(2, [2, restored_a_minute_ago], 0), Uncertain),
        (store(2, [2, restored_a_minute_ago], 0), backup(2, [9, 1 << 50], 900), Uncertain),
    ];
    for (chosen, other, verdict) in cases {
        let plan = plan_service(chosen, vec![other], NOW);
        assert_eq!((plan.sources[1].verdict, plan.check().is_ok()), (verdict, verdict == NotNewer), "{plan}");
    }
}

#[test]
fn the_time_of_a_backup_is_a_date() {
    let dates = [0, 951_868_799, 4_107_542_400].map(|seconds| UtcTime(seconds).to_string());
    assert_eq!(dates, ["1970-01-01 00:00:00 UTC", "2000-02-29 23:59:59 UTC", "2100-03-01 00:00:00 UTC"]);
}

/// A backup of a later term, and then a replica that has seen a later move. Each has this id offset, if any.
fn beside_an_offer(offsets: [Option<u64>; 2]) -> Claims {
    let mut shards = founded();
    let mut section = shards.group(A).clone();
    let mut mover = shards.begin("a", B);
    (0..2).for_each(|_| assert!(shards.step(&mut mover)));
    for (copy, offset) in [&mut section, shards.group(A)].into_iter().zip(offsets) {
        offset.into_iter().for_each(|offset| copy.set_level(ActiveLevel::new(2, offset)));
    }
    let mut claims = Claims::of_all_keys(Layout::default(), Vec::new());
    let place = claims.list(backup(1, [2, 50], 0));
    let is_of_this_cluster = true;
    claims.add_section(place, &[KeyRange::all()], &section, is_of_this_cluster);
    let mut deposed = store(1, [1, 9], 0);
    deposed.group = Some(A);
    let place = claims.list(deposed);
    claims.add_replica(place, A, shards.group(A)).unwrap();
    claims
}

#[test]
fn an_uncommitted_offer_hides_no_newer_backup() {
    let winners = |claims: &Claims| Vec::from_iter(claims.settle(Remedy::Salvage).into_keys());
    let one_group = beside_an_offer([Some(7), Some(7)]);
    assert_eq!((winners(&one_group), one_group.incomparable()), (vec![0], None));
    assert!(one_group.plan(Remedy::Recover).check().is_err());

    let two_groups = beside_an_offer([Some(7), Some(8)]);
    assert_eq!((winners(&two_groups), two_groups.incomparable()), (vec![1], None));
    assert_eq!(two_groups.plan(Remedy::Recover).check(), Ok(()));

    for unknown in [[None, None], [Some(7), None]].map(beside_an_offer) {
        assert_eq!(unknown.incomparable().unwrap().group, Some(A));
        assert!(unknown.plan(Remedy::Recover).check().is_err());
    }
}

/// A has given its shard to B, which is lost before it serves.
pub(crate) fn lose_destination(shards: &mut Shards) {
    let mut mover = shards.begin("a", B);
    while shards.layout().moves().all(|task| task.phase == MovePhase::Copying) {
        shards.step(&mut mover);
    }
    write_off(shards, NodeId(2));
}

fn write_off(shards: &mut Shards, node: NodeId) {
    shards.change(Change::SetDown { node, is_down: true }).unwrap();
    shards.change(Change::SetDraining { node, is_draining: true }).unwrap();
}

/// Runs a rescue into groups that exist already. No shard at the key `unreadable` moves. Returns the changes too.
fn carry_out(
    shards: &mut Shards,
    mut rescue: Rescue<Texts>,
    unreadable: Option<&str>,
) -> (Result<u64, Obstacle>, Vec<Change>) {
    let mut changes = Vec::new();
    loop {
        let layout = shards.layout().clone();
        match rescue.next(&layout, &[NodeId(3)]) {
            Ok(RescueStep::Change(Change::CreateGroup { members, .. })) => {
                rescue.on_changed(Change::CreateGroup { id: C, members }, layout.epoch());
            }
            Ok(RescueStep::Change(change)) => {
                changes.push(change.clone());
                rescue.on_changed(change.clone(), shards.change(change).unwrap());
            }
            Ok(RescueStep::Run(task)) => {
                let fails = unreadable.is_some_and(|name| task.range.contains(&key(name)));
                if fails {
                    shards.change(Change::Undo(task.id)).unwrap();
                }
                let mut mover = rescue.mover(&task);
                for calls in 0.. {
                    let Some(call) = mover.call() else { break };
                    assert!(calls < 100, "the move does not end");
                    match rescue.answer(&task, &call, &layout) {
                        Some(reply) => mover.on_group(reply),
                        None => _ = shards.step(&mut mover),
                    }
                }
                let has_ended = true;
                rescue.on_run(has_ended, fails.then_some(Obstacle::Unreadable));
            }
            Ok(RescueStep::Done(rescued)) => return (Ok(rescued.keys), changes),
            Err(obstacle) => return (Err(obstacle), changes),
        }
    }
}

fn restoring(shards: &mut Shards) -> Rescue<Texts> {
    let is_of_this_cluster = true;
    Rescue::from_backup(vec![KeyRange::all()], shards.group(A).clone(), is_of_this_cluster, NOW).unwrap()
}

/// A `Free` would make the previous owner drop the shard before a new group has it.
#[test]
fn a_rescue_bypasses_a_missed_move() {
    let mut shards = founded();
    let rescue = restoring(&mut shards);
    shards.write(A, "a", "after the backup", None).unwrap();
    lose_destination(&mut shards);
    let (keys, changes) = carry_out(&mut shards, rescue, None);
    assert_eq!(keys, Ok(1));
    assert!(!changes.iter().any(|change| matches!(change, Change::Free(_))));
    assert!(changes.iter().any(|change| matches!(change, Change::Bypass(_))));
}

#[test]
fn a_shard_that_was_written_in_its_move_is_fetched_again() {
    let mut shards = founded();
    let rescue = restoring(&mut shards);
    let mut mover = shards.begin("a", B);
    (0..2).for_each(|_| assert!(shards.step(&mut mover)));
    // The source records this write in its journal, and discards the record once the destination has it.
    shards.write(A, "a", "after the offer", None).unwrap();
    while shards.layout().moves().all(|task| task.phase == MovePhase::Copying) {
        shards.step(&mut mover);
    }
    write_off(&mut shards, NodeId(2));
    assert_eq!(carry_out(&mut shards, rescue, None).0, Ok(1));
    assert_eq!(shards.read(C, &["a"]), Ok(Some("after the offer".into())));
}

/// The shard goes from A to B, to C, and to B again. Neither move into B has ended when all groups are lost.
#[test]
fn a_recovery_compares_all_previous_owners_of_a_shard() {
    let mut shards = founded();
    let mut mover = shards.begin("a", B);
    let first = shards.layout().moves().next().unwrap().id;
    while shards.read(B, &["a"]).is_err() {
        assert!(shards.step(&mut mover));
    }
    shards.change(Change::Free(first)).unwrap();
    shards.move_shard("a", C);
    let mut mover = shards.begin("a", B);
    while shards.read(B, &["a"]).is_err() {
        assert!(shards.step(&mut mover));
    }
    (1..=3).for_each(|node| write_off(&mut shards, NodeId(node)));
    assert_eq!(Claims::of_lost_groups(shards.layout(), Some(A)).groups(), [A, B, C]);
}

#[test]
fn a_bypass_outlasts_the_return_of_a_removed_node() {
    let mut shards = founded();
    lose_destination(&mut shards);
    let id = shards.layout().moves().next().unwrap().id;
    shards.change(Change::Bypass(id)).unwrap();
    shards.change(Change::SetDown { node: NodeId(2), is_down: false }).unwrap();
    assert!(shards.change(Change::Bypass(id)).is_err());
    assert_eq!(Cut::new(shards.layout()), Err(B));

    let mut mover = shards.mover();
    mover.on_failure(shards.layout());
    shards.finish(&mut mover);
    assert_eq!(shards.read(B, &["a"]), Ok(None));
    assert!(Cut::new(shards.layout()).is_ok());
}

#[test]
fn an_unreadable_shard_fails_a_rescue_after_the_others() {
    let mut shards = founded();
    shards.write(A, "z", "sound", None).unwrap();
    shards.change(Change::Split { at: key("m") }).unwrap();
    write_off(&mut shards, NodeId(1));
    let rescue = restoring(&mut shards);
    assert_eq!(carry_out(&mut shards, rescue, Some("a")).0, Err(Obstacle::Unreadable));
    assert_eq!(shards.read(C, &["z"]), Ok(Some("sound".into())));
}

#[test]
fn a_foreign_backup_never_replaces_an_arriving_shard() {
    // The moves of the earlier cluster have higher ids.
    let mut earlier = founded();
    [B, A, B, A].into_iter().for_each(|to| earlier.move_shard("a", to));
    let mut shards = founded();
    lose_destination(&mut shards);
    let is_of_this_cluster = false;
    let mut rescue =
        Rescue::from_backup(vec![KeyRange::all()], earlier.group(A).clone(), is_of_this_cluster, NOW)
            .unwrap();
    // An obstacle is no proof that the previous owner has dropped the shard.
    while let Ok(step) = rescue.next(shards.layout(), &[NodeId(1)]) {
        assert!(matches!(step, RescueStep::Run(_)), "{step:?}");
        let has_ended = true;
        rescue.on_run(has_ended, Some(Obstacle::Unreadable));
    }
}

#[test]
fn a_later_replica_does_not_demote_the_backup_of_its_group() {
    let mut shards = founded();
    for group in [A, B] {
        shards.group(group).set_level(ActiveLevel::new(2, group.0.into()));
    }
    let mut mover = shards.begin("a", B);
    (0..2).for_each(|_| assert!(shards.step(&mut mover)));
    let old_source = shards.group(A).clone();
    while mover.call().is_some() {
        shards.step(&mut mover);
    }
    let section = shards.group(B).clone();
    // The layout knows that B has given the shard away, so its replica does not claim it.
    let mut mover = shards.begin("a", C);
    while mover.call().is_some() {
        shards.step(&mut mover);
    }

    let mut claims = Claims::of_all_keys(shards.layout().clone(), vec![A]);
    for (group, position, state) in [(A, [9, 90], &old_source), (B, [1, 9], &section)] {
        let mut replica = store(1, position, 0);
        replica.group = Some(group);
        let place = claims.list(replica);
        claims.add_replica(place, group, state).unwrap();
    }
    let place = claims.list(backup(1, [1, 8], 0));
    let moved = Vec::from_iter(section.owned().cloned());
    let is_of_this_cluster = true;
    claims.add_section(place, &moved, &section, is_of_this_cluster);
    assert_eq!(claims.settle(Remedy::Salvage).get(&place), Some(&moved));
}
