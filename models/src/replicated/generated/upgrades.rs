//! Rolling upgrades: the version and the level are the highest ones that all members support.

use quorate::id::NodeId;
use quorate::internal::replicated::back_up_unread;
use quorate::raft::{LOG, MemberChange, Status};
use quorate::replicated::backup::BackupFault;
use quorate::replicated::{Cause, Error, Halt, Operation};

use super::group::{ELECTION, Group, INTERVAL, LEADER, SECOND, THIRD};
use super::{Command, Entry, Notice, Request, ms};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

const NODES: [NodeId; 3] = [LEADER, SECOND, THIRD];

pub(super) const UPGRADES: Generator =
    Generator { claim: "a version or a level begins once all members support it", must_reach: &[], run };

fn run(run: &mut Run) {
    let mut dice = run.dice();
    match dice.below(4) {
        0 => outdated_learner(&mut dice),
        1 => founding(&mut dice),
        _ => rolling_upgrade(&mut dice),
    }
    run.count_events(1);
}

/// The first command of a new cluster runs under the highest version that all founders support.
fn founding(dice: &mut Dice) {
    let supported = NODES.map(|_| (u32::from(!dice.one_in(5)), dice.pick(&[0, 1, 2, 3, 3, 3])));
    let mut group = Group::unelected(dice, 3, &|node, config| {
        let slot = NODES.iter().position(|it| *it == node).expect("a founder");
        (config.max_version, config.max_level) = supported[slot];
    });
    let node = dice.pick(&NODES);
    group.write(node, Command::default());
    let expected = supported.iter().map(|(version, _)| *version).min();
    assert_eq!(Some(group.replica(node).state().version), expected, "the first version for {supported:?}");
    let is_activation = |entry: &Entry| matches!(entry.command(), Some(Operation::SetVersion(_)));
    let mut later = group.cluster.disk(node).log(LOG).skip_while(|(_, entry)| !is_write(entry));
    assert!(!later.any(|(_, entry)| is_activation(entry)), "no version begins after the first command");
}

fn is_write(entry: &Entry) -> bool {
    matches!(entry.command(), Some(Operation::Write { .. }))
}

fn rolling_upgrade(dice: &mut Dice) {
    let first_level = dice.roll(0..=3);
    let mut group = Group::new(dice, 3, &|config| {
        config.max_level = first_level;
        config.request_timeout = ms(500);
    });
    let old_write = dice.one_in(2).then(|| {
        group.write(LEADER, Command::default());
        group.replica(LEADER).applied()
    });
    let mut supported = NODES.map(|_| (0, first_level));
    let mut order = [0, 1, 2];
    dice.shuffle(&mut order);
    let new_command = || Command { version: 1, ..Command::default() };
    let mut active = (0, first_level);
    for slot in order {
        let version = u32::from(!dice.one_in(8));
        let level = dice.pick(&[1, 2, 3, 3]).max(first_level);
        supported[slot] = (version, level);
        group.restart_with(NODES[slot], &|config| {
            config.max_version = version;
            config.max_level = level;
        });
        group.await_catching_up(NODES[slot], ELECTION * 10);
        group.run_for(INTERVAL * 3);
        active = supported.into_iter().fold((1, 3), |least, one| (least.0.min(one.0), least.1.min(one.1)));
        for node in NODES {
            let status = group.replica(node).status();
            assert_eq!((status.version, status.level), active, "the version and the level for {supported:?}");
        }
        let expected = if active.0 == 1 { Ok(()) } else { Err(Error::NotApplied(Cause::NeedsVersion(1))) };
        assert_eq!(group.try_write(dice.pick(&NODES), new_command()), expected);
    }
    if let Some(old_write) = old_write.filter(|_| active.0 == 1 || (first_level < 3 && active.1 == 3)) {
        group.require("each log loses the command from before the upgrade", INTERVAL * 4, &|group| {
            NODES.into_iter().all(|node| group.raft(node).log_start().index >= old_write)
        });
    }
    downgrade(&mut group, active, dice);
}

/// A release that lacks the active version or level halts, and loses nothing.
fn downgrade(group: &mut Group, (version, level): (u32, u32), dice: &mut Dice) {
    let node = NODES.into_iter().find(|node| group.leader() != Some(*node)).expect("a follower");
    if dice.one_in(2) {
        // The repair of an entry moves the version and the level into a snapshot.
        group.cluster.request(node, Request::Damaged { log: LOG, index: 1 });
    }
    let lacks_version = version > 0 && dice.one_in(2);
    let halt = if lacks_version { Halt::UnsupportedVersion(version) } else { Halt::UnsupportedLevel(level) };
    group.restart_with(node, &|config| {
        config.max_version = version - u32::from(lacks_version);
        config.max_level = level - u32::from(!lacks_version);
    });
    group.require("a downgraded replica halts", ELECTION, &|group| group.replica(node).halt() == Some(halt));
    assert_eq!(group.count_notices(node, &Notice::Halted(halt)), 1);
    assert_eq!(group.try_write(node, Command::default()), Err(Error::NotApplied(Cause::Stopped)));
    assert_eq!(back_up_unread(group.replica(node), ms(0)).err(), Some(BackupFault::Halted(halt)));
    let records = group.cluster.node(node).records_written;
    group.write(group.leader().expect("a leader"), Command::default());
    assert_eq!(
        group.cluster.node(node).records_written,
        records,
        "a halted replica leaves its disk as it is"
    );

    group.restart_with(node, &|config| {
        config.max_version = version;
        config.max_level = level;
    });
    group.await_catching_up(node, ELECTION);
}

/// A learner that lacks the active level halts, and gets no vote.
fn outdated_learner(dice: &mut Dice) {
    let node = NodeId(4);
    let mut group = Group::new(dice, 3, &|config| config.raft.trailing_entries = 0);
    if dice.one_in(2) {
        group.cluster.request(LEADER, Request::Damaged { log: LOG, index: 1 });
    }
    let add = group.start_joiner(node, &|config| config.max_level = 1);
    let id = group.change(LEADER, vec![add, MemberChange::Promote { node, replaces: None }]);
    assert_eq!(group.result(LEADER, id), Ok(()));
    group.run_for(INTERVAL * 4);
    assert_eq!(group.count_notices(LEADER, &Notice::Outdated { peer: node, level: 3 }), 1);
    assert!(matches!(group.replica(node).halt(), Some(Halt::UnsupportedLevel(_))), "the learner halts");
    assert!(matches!(group.status_of(node, LEADER), Some(Status::Promoting { .. })), "the learner waits");

    group.restart_with(node, &|config| config.max_level = 2);
    group.run_for(INTERVAL * 4);
    assert_eq!(group.replica(node).halt(), Some(Halt::UnsupportedLevel(3)));
    assert!(
        matches!(group.status_of(node, LEADER), Some(Status::Promoting { .. })),
        "the learner still waits"
    );

    group.restart_with(node, &|config| config.max_level = 3);
    group.require("an upgraded learner votes", ms(2000), &|group| {
        group.status_of(node, node) == Some(Status::Voter)
    });
}
