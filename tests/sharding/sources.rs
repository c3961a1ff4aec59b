//! The order of the sources of a recovery, and the first steps of a rescue.

use std::time::Duration;

use quorate::id::{ClusterId, NodeId};
use quorate::raft::{Index, Position, Term};
use quorate::replicated::backup::{RecoverySource, SourceVerdict};
use quorate::sharding::{Change, KeyRange, Layout, MovePhase, Obstacle};
use quorate_core::internal::replicated::{UtcTime, plan_service};
use quorate_core::internal::sharding::{Claims, Remedy, Rescue, RescueStep, custodians};

use crate::pure::{A, B, Shards, founded};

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

#[test]
fn an_uncommitted_offer_hides_no_newer_backup() {
    let mut shards = founded();
    let mut claims = Claims::of_all_keys(Layout::default(), Vec::new());
    let place = claims.list(backup(1, [2, 50], 0));
    let is_of_this_cluster = true;
    claims.add_section(place, &[KeyRange::all()], shards.group(A), is_of_this_cluster);
    let mut mover = shards.begin("a", B);
    (0..2).for_each(|_| assert!(shards.step(&mut mover)));
    let mut deposed = store(1, [1, 9], 0);
    deposed.group = Some(A);
    let place = claims.list(deposed);
    claims.add_replica(place, A, shards.group(A)).unwrap();
    assert!(claims.plan(Remedy::Recover).check().is_err());
}

/// A has given its shard to B, which is lost before it serves.
fn lose_destination(shards: &mut Shards) {
    let mut mover = shards.begin("a", B);
    while shards.layout().moves().all(|task| task.phase == MovePhase::Copying) {
        shards.step(&mut mover);
    }
    for node in shards.layout().group(B).unwrap().members.clone() {
        shards.change(Change::SetDown { node, is_down: true }).unwrap();
        shards.change(Change::SetDraining { node, is_draining: true }).unwrap();
    }
}

/// Commit 0423ce6b drops the shard as soon as the lost group is freed.
#[test]
fn only_nodes_that_retain_a_shard_may_see_it_freed() {
    let mut shards = founded();
    lose_destination(&mut shards);
    shards.change(Change::SetVoters(vec![NodeId(2), NodeId(3)])).unwrap();
    let id = shards.layout().moves().next().unwrap().id;
    assert_eq!(custodians(shards.layout(), &Change::Free(id)), [NodeId(1), NodeId(3)]);
    assert_eq!(custodians(shards.layout(), &Change::Undo(id)), []);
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
