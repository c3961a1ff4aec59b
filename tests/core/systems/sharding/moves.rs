//! Moves at sizes and with features that the worlds lack.

use std::time::Duration;

use quorate::id::NodeId;
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::sharding::{Change, GroupAnswer, GroupQuery, KeyRange, MoveId, MoverCall, Obstacle, Refusal};
use quorate::wire::Encoding;

use crate::pure::{A, B, C, Shards, founded, key};

/// Moves 1,000 keys while 50 writes arrive before each call: several times what the mover can copy. Returns the most calls in a
/// row before which no write ran.
fn longest_pause(name: impl Fn(usize) -> String) -> usize {
    let mut shards = founded();
    shards.limit(A, |limits| limits.max_backlog = 500);
    for number in 0..1000 {
        shards.write(A, &format!("k{number:06}"), "0123456789", None).unwrap();
    }
    let (mut mover, mut expected) = (shards.begin("k", B).chunk_bytes(2000), shards.group(A).state().clone());
    let (mut written, mut pause, mut longest) = (0, 0, 0);
    for calls in 0.. {
        assert!(calls < 5000, "the move does not end under writes such as {}", name(written));
        pause += 1;
        for _ in 0..50 {
            let name = name(written);
            if shards.write(A, &name, "x", None).is_err() && shards.write(B, &name, "x", None).is_err() {
                break;
            }
            expected.apply(Index(1), (name, "x".into()));
            (written, pause) = (written + 1, 0);
        }
        longest = longest.max(pause);
        if !shards.step(&mut mover) {
            break;
        }
    }
    assert_eq!(*shards.group(B).state(), expected);
    assert!(shards.group(A).state().table.is_empty());
    longest
}

#[test]
fn a_move_ends_under_overload_with_short_pauses() {
    let spread = longest_pause(|number| format!("k{:06}", number * 7919 % 1000));
    let appended = longest_pause(|number| format!("l{number:06}"));
    let hot = longest_pause(|number| format!("k{:06}", number % 3));
    assert!(spread.max(appended).max(hot) <= 10, "{spread}, {appended}, {hot}");
}

#[test]
fn a_large_value_moves_in_pieces() {
    let (mut shards, large) = (founded(), "x".repeat(100_000));
    shards.write(A, "a", &large, None).unwrap();
    shards.log.clear();
    let mut mover = shards.begin("a", B).chunk_bytes(1000).piece_bytes(4000);
    shards.finish(&mut mover);
    assert!(
        shards.log.iter().all(|(_, command, _)| Encoding::Postcard.encode(command).unwrap().len() < 4100)
    );
    assert!(mover.copied_bytes() > 100_000);
    assert_eq!(shards.read(B, &["a"]), Ok(Some(large)));
}

/// Two movers read different values, and then take turns. The second stops after `turns`.
fn move_with_rival(turns: usize) {
    let (mut shards, [old, new]) = (founded(), ["x", "y"].map(|letter| letter.repeat(100_000)));
    shards.write(A, "a", &old, None).unwrap();
    let mut first = shards.begin("a", B).piece_bytes(4000);
    let mut second = first.clone();
    assert!((0..3).all(|_| shards.step(&mut first)));
    shards.write(A, "a", &new, None).unwrap();
    assert!((0..3).all(|_| shards.step(&mut second)));
    let has_ended =
        (0..1000).any(|turn| !shards.step(&mut first) || turn < turns && !shards.step(&mut second));
    assert!(has_ended, "the rival stops after {turns} turns");
    assert!(shards.read(B, &["a"]) == Ok(Some(old + &new)));
}

#[test]
fn rival_movers_do_not_displace_each_others_pieces_for_ever() {
    (0..100).chain([usize::MAX]).for_each(move_with_rival);
}

#[test]
fn a_query_needs_all_keys_between_its_ends() {
    let mut shards = founded();
    for at in ["h", "p"] {
        shards.change(Change::Split { at: key(at) }).unwrap();
    }
    shards.move_shard("k", B);
    assert_eq!(shards.read(A, &["a", "z"]), Err(Refusal::Moved(None)));
    assert_eq!(shards.read(A, &[]), Err(Refusal::NoKey));
    shards.move_shard("k", A);
    assert_eq!(shards.read(A, &["a", "z"]), Ok(None));
    assert!(shards.group(A).owned().eq([&KeyRange::all()]));
}

#[test]
fn an_import_waits_for_the_version_of_the_source() {
    let mut shards = founded();
    shards.group(A).set_version(1);
    let mut mover = shards.begin("a", B);
    assert!((0..20).all(|_| shards.step(&mut mover)) && mover.is_waiting());
    shards.group(B).set_version(1);
    shards.finish(&mut mover);
    assert_eq!(shards.read(B, &["a"]), Ok(None));
}

#[test]
fn a_key_that_expires_behind_the_scan_stays_deleted() {
    let mut shards = founded();
    shards.write(A, "ttl", "x", None).unwrap();
    let mut mover = shards.begin("a", B);
    while shards.group(B).state().table.is_empty() {
        assert!(shards.step(&mut mover));
    }
    shards.group(A).advance(Index(2), Duration::from_secs(1));
    shards.finish(&mut mover);
    assert_eq!(shards.read(B, &["ttl"]), Ok(None));
}

#[test]
fn unsupported_deadlines_and_archives_undo_the_move() {
    for (name, obstacle) in [("ttl", Obstacle::LogTime), ("page", Obstacle::Archive)] {
        let mut shards = Shards::<false>::new();
        shards.write(A, name, "x", None).unwrap();
        assert_eq!(shards.group(A).take_page().is_some(), name == "page");
        let mut mover = shards.begin("a", B);
        shards.finish(&mut mover);
        assert_eq!((mover.obstacle(), shards.read(A, &[name])), (Some(obstacle), Ok(Some("x".into()))));
    }
}

#[test]
fn a_replica_that_lags_exports_nothing() {
    let mut shards = founded();
    let mut mover = shards.begin("a", B);
    (0..2).for_each(|_| assert!(shards.step(&mut mover)));
    let lagging = shards.group(A).clone();
    shards.write(A, "a", "x", None).unwrap();
    (0..3).for_each(|_| assert!(shards.step(&mut mover)));
    let Some(MoverCall::Read(_, export)) = mover.call() else { panic!("{mover:?}") };
    let GroupAnswer::Step(reply) = lagging.query(GroupQuery::Export(export)) else { panic!() };
    mover.on_group(reply);
    assert!(mover.is_waiting());
}

#[test]
fn a_dead_destination_is_retired_and_blocks_nothing() {
    let mut shards = founded();
    let mut mover = shards.begin("a", B);
    while shards.read(A, &["a"]).is_ok() {
        assert!(shards.step(&mut mover));
    }
    shards.change(Change::SetDown { node: NodeId(2), is_down: true }).unwrap();
    for _ in 0..20 {
        match mover.call() {
            Some(MoverCall::Write(B, _)) => mover.on_failure(shards.layout()),
            _ => _ = shards.step(&mut mover),
        }
    }
    assert_eq!((mover.call(), mover.obstacle()), (None, Some(Obstacle::DestinationDown)));
    assert!(shards.layout().is_retired(B) && shards.read(A, &["a"]).is_ok());
    shards.move_shard("a", C);
    assert_eq!(shards.read(C, &["a"]), Ok(None));
}

#[test]
fn a_freed_move_ends_after_its_winner_is_retired() {
    let mut shards = founded();
    let run_without = |shards: &mut Shards, silent| {
        let mut mover = shards.mover();
        for _ in 0..20 {
            match mover.call() {
                Some(MoverCall::Write(id, _)) if id == silent => mover.on_failure(shards.layout()),
                _ => _ = shards.step(&mut mover),
            }
        }
    };
    shards.begin("a", B);
    shards.change(Change::Undo(MoveId(shards.layout().epoch().0))).unwrap();
    run_without(&mut shards, B);
    shards.move_shard("a", C);
    shards.change(Change::RetireGroup(A)).unwrap();
    assert_eq!(shards.layout().moves().count(), 1);
    run_without(&mut shards, A);
    assert_eq!(shards.layout().moves().count(), 0);
}
