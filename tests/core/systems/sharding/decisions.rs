//! Decisions of a node for cases that a simulation does not stage: earlier releases, and long runs of failures.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::id::{ClusterId, GroupId, NodeId};
use quorate::raft::Index;
use quorate::replicated::{Cause, SessionId, StateMachine};
use quorate::sharding::{
    Change, GroupAnswer, GroupQuery, KeyRange, MoveId, MovePhase, MoverCall, NodeInfo, Partitioning, Router,
};
use quorate::time::Time;
use quorate_core::internal::sharding::{
    Answer, BackupAttempts, BackupFailure, BackupHeader, Checkup, Contacts, Error, Failure, MoveRun,
    OfferWatch, Reach, RouteAttempts, RouteWindows, Timing, admits_backup, record_predecessor,
};

use crate::pure::{A, B, Shards, founded, key};

fn latest_move(shards: &Shards) -> MoveId {
    shards.layout().moves().last().unwrap().id
}

/// Each lost attempt is sent again, and those copies would lengthen the backlog that has caused the silence.
#[test]
fn only_the_oldest_attempt_at_a_silent_group_is_lost() {
    let replica = quorate::replicated::Config::new(quorate::raft::Config::new(ClusterId(1), [NodeId(1)]));
    let mut windows = RouteWindows::new(&Timing::default(), &replica);
    let deadline = Time::ZERO.after(Duration::from_secs(10));
    let follows_loss = false;
    let attempts = [(); 3].map(|()| windows.begin(A, Some(100), follows_loss, deadline, Time::ZERO));
    for (millis, expected) in [(900, [false; 3]), (1100, [true, false, false])] {
        windows.end_interval(Time::ZERO.after(Duration::from_millis(millis)));
        assert_eq!(attempts.map(|attempt| windows.is_lost(attempt)), expected);
    }
}

#[test]
fn a_move_waits_only_a_while_for_a_silent_source() {
    let mut shards = founded();
    shards.begin("a", B);
    shards.change(Change::Undo(latest_move(&shards))).unwrap();
    let layout = shards.layout();
    let timing = Timing::default();
    let called_after = |wait| {
        let mut run = MoveRun::new(layout.moves().next().unwrap(), &timing, 1 << 20, Time::ZERO);
        run.skip_silent_source(layout, &timing, Time::ZERO.after(wait));
        let Some(MoverCall::Write(group, _)) = run.call() else { panic!("{run:?}") };
        group
    };
    assert_eq!(called_after(timing.stuck_after / 2), A);
    assert_eq!(called_after(timing.stuck_after), B);
}

#[test]
fn a_retired_source_does_not_resume() {
    let mut shards = founded();
    let mut mover = shards.begin("a", B);
    let id = latest_move(&shards);
    while shards.layout().shard_move(id).unwrap().phase == MovePhase::Copying {
        shards.step(&mut mover);
    }
    // The destination serves. The move ends with the source, which has released nothing.
    shards.step(&mut mover);
    shards.change(Change::Free(id)).unwrap();
    shards.change(Change::RetireGroup(A)).unwrap();

    let GroupAnswer::Offer(offer) = shards.group(A).query(GroupQuery::Offer) else { panic!() };
    assert_eq!(offer, Some((id, KeyRange::all())));
    assert_eq!(OfferWatch::new(A).on_offer(Index(1), offer, shards.layout()), None);
}

#[test]
fn the_relays_of_a_broken_link_take_turns() {
    let [cut, outdated, one, other] = [2, 3, 4, 5].map(NodeId);
    let mut checkup = Checkup::new(Time::ZERO);
    let mut detours: Vec<_> = (0..24)
        .map(|_| {
            checkup.on_links([cut, outdated, one, other].into_iter().map(|node| (node, node != cut)));
            checkup.detours(|node| node != outdated)
        })
        .collect();
    detours.dedup();
    let through = |relay| BTreeMap::from([(cut, relay)]);
    assert_eq!(detours, [BTreeMap::new(), through(one), through(other), through(one)]);
}

#[test]
fn a_backup_gives_up_if_shards_keep_moving() {
    let mut shards = founded();
    let mut attempts = BackupAttempts::default();
    let mut verdicts = Vec::new();
    for to in [B, A].into_iter().cycle().take(16) {
        let cut = attempts.begin(shards.layout()).unwrap();
        shards.move_shard("a", to);
        verdicts.push(attempts.is_settled(&cut, shards.layout()));
    }
    assert_eq!(verdicts.pop(), Some(Err(BackupFailure::Unsettled)));
    assert_eq!(verdicts, [Ok(false); 15]);
}

#[test]
fn a_backup_gives_up_without_a_snapshot_or_its_bytes() {
    let shards = founded();
    let layout = shards.layout();
    let member = NodeId(1);
    let contacts = Contacts::new(member, []);
    let mut attempts = BackupAttempts::default();
    let mut capture = |outcome| {
        let cut = attempts.begin(layout).unwrap();
        assert_eq!(attempts.next_capture(layout, &contacts), Some((A, member)));
        attempts.on_capture(member, &outcome);
        assert_eq!(attempts.next_capture(layout, &contacts), None);
        attempts.is_settled(&cut, layout)
    };
    assert_eq!(capture(Err(Failure::SILENCE)), Err(BackupFailure::NoSnapshot(A)));
    assert_eq!(capture(Ok(Answer::Captured(Ok(())))), Ok(true));

    for _ in 0..3 {
        assert_eq!(attempts.next_fetch(A), Ok(member));
        assert_eq!(attempts.on_fetch(Err(Failure::SILENCE)), None);
    }
    assert_eq!(attempts.next_fetch(A), Err(BackupFailure::NoSnapshot(A)));
}

/// The members that a write asks, one each second, and its verdict.
fn route_until_refused(mut failure_of: impl FnMut(NodeId) -> Failure) -> (Vec<u64>, Error) {
    let mut shards = founded();
    let group = GroupId(4);
    shards.change(Change::CreateGroup { id: group, members: [1, 2, 3].map(NodeId).into() }).unwrap();
    let mut router = Router::default();
    router.opened(SessionId(1));
    let contacts = Contacts::new(NodeId(9), []);
    let timing = Timing::default();
    let [is_write, lags] = [true, false];
    let mut attempts =
        RouteAttempts::new(&router, &[key("a")], is_write, Reach::Anywhere, &timing, Time::ZERO);
    let mut asked = Vec::new();
    for second in 0..20 {
        let now = Time::ZERO.after(Duration::from_secs(second));
        let failure = match attempts.member(&contacts, shards.layout(), group, lags, &timing, now) {
            Ok(node) => {
                asked.push(node.0);
                failure_of(node)
            }
            Err(failure) => failure,
        };
        if let Err(verdict) = attempts.on_setback(&mut router, failure.into()) {
            return (asked, verdict);
        }
    }
    panic!("no verdict: {asked:?}");
}

#[test]
fn only_a_full_majority_refuses_a_write_at_once() {
    let full = |node| Cause::DiskFull(NodeId(node));
    let all = route_until_refused(|node| Failure::not_applied(full(node.0)));
    assert_eq!(all, (vec![1, 2], Error::NotApplied(full(2))));
    let leader = route_until_refused(|_| Failure::not_applied(full(1)));
    assert_eq!(leader, (vec![1, 2, 3, 1, 2, 3], Error::NotApplied(full(1))));
    let in_doubt =
        route_until_refused(
            |node| if node.0 == 1 { Failure::SILENCE } else { Failure::not_applied(full(node.0)) },
        );
    assert_eq!(in_doubt, (vec![1, 2, 3], Error::Unknown(full(3))));
}

fn backup_of(cluster: u64) -> BackupHeader {
    BackupHeader {
        cluster: ClusterId(cluster),
        identity: Some(7),
        application: String::new(),
        partitioning: Partitioning::Order,
        unix_seconds: 0,
    }
}

#[test]
fn a_cluster_without_a_predecessor_admits_any_backup() {
    let placeholder = NodeId(u64::MAX);
    let admitted_after_restore = |is_recorded: bool| {
        let mut shards = founded();
        shards.change(Change::AddNode { id: placeholder, node: NodeInfo::new("") }).unwrap();
        if is_recorded {
            let record = record_predecessor(shards.layout(), &backup_of(1)).unwrap();
            let Change::AddNode { id, .. } = record else { panic!("{record:?}") };
            assert_eq!(id, NodeId(0xFFFE_9FEA_37A1_0FA7), "layouts store this id");
            shards.change(record).unwrap();
            shards.change(Change::RemoveNode(id)).unwrap();
        }
        shards.change(Change::RemoveNode(placeholder)).unwrap();
        [1, 3].map(|cluster| admits_backup(shards.layout(), ClusterId(2), Some(8), &backup_of(cluster)))
    };
    assert_eq!(admitted_after_restore(true), [true, false]);
    assert_eq!(admitted_after_restore(false), [true, true]);
}
