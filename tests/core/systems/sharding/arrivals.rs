//! Values that fall due, or meet another version, while they move.

use std::time::Duration;

use quorate::raft::Index;
use quorate::replicated::{ActiveLevel, StateMachine};
use quorate::sharding::{Change, Group, GroupAnswer, GroupCommand, GroupQuery, GroupResponse, MoverCall};

use crate::pure::{B, Shards, founded};
use crate::wallet::{ACCOUNT, Wallet};

/// Moves a wallet of 100 euros, of which 30 are held. `between` gets both groups and the number of the next call. Returns the
/// cents at the destination.
fn moved(level: u32, between: impl Fn(&mut [Group<Wallet>; 2], usize)) -> u64 {
    let (mut shards, mut groups) = filled(level);
    run_move(&mut shards, &mut groups, End::Complete, between);
    cents_of(&groups[1])
}

#[derive(Clone, Copy, PartialEq)]
enum End {
    Complete,
    /// The map undoes the move once the copy is whole.
    Undo,
}

fn filled(level: u32) -> (Shards, [Group<Wallet>; 2]) {
    let shards = founded();
    let mut groups = [Group::default(), Group::default()];
    if level >= 2 {
        groups.iter_mut().for_each(|group: &mut Group<Wallet>| group.set_level(ActiveLevel::new(level, 0)));
    }
    for (_, command, _) in &shards.log {
        let GroupCommand::Step(step) = command else { continue };
        groups[0].apply(Index(1), GroupCommand::Step(step.clone()));
    }
    groups[0].apply(Index(1), GroupCommand::Write { command: (70, 30), number: None });
    (shards, groups)
}

fn run_move(
    shards: &mut Shards,
    groups: &mut [Group<Wallet>; 2],
    end: End,
    between: impl Fn(&mut [Group<Wallet>; 2], usize),
) {
    let mut mover = shards.begin(ACCOUNT, B).chunk_bytes(16);
    for number in 0..100 {
        between(groups, number);
        match mover.call() {
            None => break,
            Some(MoverCall::Map(change)) => {
                if let (&Change::Complete(id), End::Undo) = (&change, end) {
                    shards.change(Change::Undo(id)).unwrap();
                }
                mover.on_map(shards.change(change));
            }
            Some(MoverCall::Write(id, step)) => {
                match groups[id.0 as usize - 1].apply(Index(1), GroupCommand::Step(step)) {
                    GroupResponse::Step(reply) => mover.on_group(reply),
                    other => panic!("{other:?}"),
                }
            }
            Some(MoverCall::Read(_, export)) => match groups[0].query(GroupQuery::Export(export)) {
                GroupAnswer::Step(reply) => mover.on_group(reply),
                other => panic!("{other:?}"),
            },
        }
    }
}

fn cents_of(group: &Group<Wallet>) -> u64 {
    let GroupAnswer::Read(cents) = group.query(GroupQuery::Read(())) else {
        panic!("the move has not ended")
    };
    cents
}

/// The distinct results of all timings of a write at the source, and of the deadline in each group.
fn sums_after_expiries(level: u32) -> std::collections::BTreeSet<u64> {
    let timings = (0..14).flat_map(|a| (0..14).flat_map(move |b| (0..14).map(move |c| (a, [b, c]))));
    let run = |(write, ticks): (usize, [usize; 2])| {
        moved(level, |groups, number| {
            if number == write {
                groups[0].apply(Index(1), GroupCommand::Write { command: (0, 0), number: None });
            }
            for (group, _) in groups.iter_mut().zip(ticks).filter(|(_, tick)| *tick == number) {
                group.advance(Index(1), Duration::from_secs(1));
            }
        })
    };
    timings.map(run).collect()
}

#[test]
fn an_expiry_of_two_keys_takes_effect_once() {
    assert_eq!(sums_after_expiries(2), [10_000].into());
}

#[test]
fn an_undone_move_leaves_no_due_key_at_its_destination() {
    let (mut shards, mut groups) = filled(2);
    let tick = |group: &mut Group<Wallet>| group.advance(Index(1), Duration::from_secs(1));
    run_move(&mut shards, &mut groups, End::Undo, |groups, _| tick(&mut groups[1]));
    tick(&mut groups[0]);
    run_move(&mut shards, &mut groups, End::Complete, |_, _| {});
    assert_eq!(cents_of(&groups[1]), 10_000);
}

#[test]
fn a_snapshot_of_a_destination_has_its_due_keys() {
    let cents = moved(2, |[_, destination], _| {
        destination.advance(Index(1), Duration::from_secs(1));
        let mut restored = destination.empty();
        destination.snapshot().for_each(|part| restored.restore(part));
        restored.set_level(ActiveLevel::new(2, 0));
        *destination = restored;
    });
    assert_eq!(cents, 10_000);
}

#[test]
fn a_destination_converts_whenever_it_is_upgraded() {
    for upgrade in 0..14 {
        let cents = moved(2, |groups, number| {
            if number == upgrade {
                groups[1].set_version(1);
            }
            groups[1].advance(Index(1), Duration::from_secs(1));
        });
        assert_eq!(cents, 10_000, "upgraded before call {upgrade}");
    }
}

#[test]
fn entries_below_level_2_replay_by_the_old_rules() {
    assert!(sums_after_expiries(1).contains(&13_000));
    assert_eq!(moved(1, |groups, _| groups[1].set_version(1)), 100);
}
