//! Replicas that return after prunings: each change is retained or reported, and only a lost one is reported.

use std::mem::take;

use quorate::crdt::Crdt;
use quorate::crdt::sync::{Cell, Notice, Request};
use quorate::durable::Record;
use quorate::id::CellId;

use super::board::{Boards, add};
use super::network::ID;
use super::{Dice, Generator, Run, record, repeat};

const WITNESS: usize = 0;
const AUTHOR: usize = 1;
const ABSENT: usize = 2;
/// An addition that the sum of all others does not reach.
const STRANDED: u16 = 1000;

const REPORTED: &str = "a returning replica reports a dropped change";
const RETAINED: &str = "a change that only a retired replica had outlives a pruning";
const UNSENT: &str = "a restored node reports its dropped change without the ends";

pub(super) const RETURNS: Generator = Generator {
    claim: "a returning replica reports exactly the changes that a pruning drops",
    must_reach: &[REPORTED, RETAINED, UNSENT],
    run: |run| repeat(run, 3, 10, return_after_prunings),
};

pub(super) const SOLE_MEMBERS: Generator = Generator {
    claim: "a restored sole member loses no change in its first pruning",
    must_reach: &[],
    run: |run| repeat(run, 1, 20, restore_sole_member),
};

fn return_after_prunings(dice: &mut Dice, run: &mut Run) {
    let mut network = Boards::configured(3, dice.pick(&[300, usize::MAX]), |config| {
        config.prune_after_epochs = 2;
        config.max_message_delay = None;
    });
    let is_epoch_known = dice.one_in(2);
    let is_stranded = !dice.one_in(3);
    let prunings = dice.pick(&[1, 1, 2, 3]);
    let has_ends = dice.one_in(2);
    let mut count = 0;
    if is_epoch_known {
        // A pruning retains the first epoch for the sum, and forgets the second.
        network.change(AUTHOR, add(1));
        network.run(AUTHOR, add(1));
        count += 2;
    }
    network.rest();
    let mut backup = network.peers[AUTHOR].disk.clone();
    let is_restored = !dice.one_in(3);
    let restores_stranded = is_restored && is_stranded && dice.one_in(2);
    if is_stranded {
        strand(&mut network);
        let lost_disk = take(&mut network.peers[AUTHOR].disk);
        network.restart(AUTHOR);
        if restores_stranded {
            backup = lost_disk;
        }
    }
    network.peers[ABSENT].is_cut_off = true;
    network.retire(WITNESS, ABSENT);
    while network.prunings(WITNESS, AUTHOR) < prunings {
        network.run(AUTHOR, add(1));
        network.pass(3);
        count += 1;
        assert!(count < 12, "a node prunes after two runs");
    }
    if !has_ends {
        network.lose_ends(WITNESS);
    }
    if is_restored {
        network.peers[AUTHOR].disk = backup;
        network.options(AUTHOR).prune_after_epochs = 100;
        network.restart(AUTHOR);
        network.pass(4);
    }
    if is_stranded && prunings == 3 {
        stall(&mut network);
    }
    reunite(&mut network);

    let is_retained = is_stranded && !is_epoch_known && prunings == 1;
    assert_eq!(network.count(WITNESS), count + if is_retained { STRANDED.into() } else { 0 });
    let is_lost = is_stranded && !is_retained;
    // Without the ends, a replica also reports an entry that a pruning has only summed.
    let is_reported = is_lost || (is_epoch_known && !has_ends);
    let has_author_lost = restores_stranded && is_lost;
    let is_self_reported = has_author_lost || (is_restored && is_epoch_known && !has_ends);
    let has_reported = |node: usize| {
        let mut notices = network.peers[node].notices.iter().inspect(record);
        notices.any(|it| matches!(it, Notice::Outdated { .. }))
    };
    let reports = [WITNESS, AUTHOR, ABSENT].map(has_reported);
    assert_eq!(reports, [false, is_self_reported, is_reported], "the reports");
    if has_author_lost && !has_ends {
        run.reach(UNSENT);
    }
    if is_retained {
        run.reach(RETAINED);
    } else if is_reported {
        run.reach(REPORTED);
    }
}

/// An addition reaches only the replica that is retired next.
fn strand(network: &mut Boards) {
    network.peers[WITNESS].is_cut_off = true;
    network.change(AUTHOR, add(STRANDED.into()));
    network.drain();
    network.peers[WITNESS].is_cut_off = false;
}

/// The absent replica returns with 32 lost states that nobody has dismissed, so it has no room for another.
/// It must keep its change, and say why it falls behind.
fn stall(network: &mut Boards) {
    for (cell, number) in (16..48).zip(1..) {
        let value = Cell::Lost { number, state: Crdt::default() };
        network.peers[ABSENT].disk.apply(Record::Put { cell: CellId(cell), value }).unwrap();
    }
    meet_witness(network);
    let mut notices = network.peers[ABSENT].notices.iter().inspect(record);
    assert!(notices.any(|it| matches!(it, Notice::Stalled)), "the stall is reported");
    assert!(network.count(ABSENT) >= STRANDED.into(), "a stalled replica keeps its change");
    network.peers[ABSENT].is_cut_off = true;
    (1..=32).for_each(|number| network.request(ABSENT, Request::Dismiss { id: ID, number }));
    network.peers[ABSENT].notices.clear();
}

/// The absent replica meets the witness first, which has the ends only from its disk.
fn meet_witness(network: &mut Boards) {
    network.peers[AUTHOR].is_cut_off = true;
    network.peers[ABSENT].is_cut_off = false;
    for node in [WITNESS, ABSENT] {
        network.options(node).prune_after_epochs = 100;
        network.restart(node);
    }
    network.pass(4);
}

fn reunite(network: &mut Boards) {
    meet_witness(network);
    network.peers[AUTHOR].is_cut_off = false;
    network.admit(WITNESS, ABSENT);
    network.settle();
}

/// The backup is from before the admission of a second member, and has only the beginning of its last epoch.
fn restore_sole_member(dice: &mut Dice, _: &mut Run) {
    let period = 3 + dice.index(2);
    let mut network = Boards::configured(2, usize::MAX, |config| config.prune_after_epochs = period);
    let [before, together, after] = [1 + dice.index(2 * period + 1), dice.index(3), dice.index(period + 1)];
    network.peers[1].is_cut_off = true;
    network.retire(0, 1);
    (0..before).for_each(|_| network.run(0, add(1)));
    let backup = network.peers[0].disk.clone();

    network.peers[1].is_cut_off = false;
    network.admit(0, 1);
    network.change(0, add(1));
    (0..together).for_each(|_| network.run(0, add(1)));
    network.settle();

    network.peers[1].is_cut_off = true;
    network.peers[0].disk = backup;
    (0..after).for_each(|_| network.run(0, add(1)));
    network.peers[1].is_cut_off = false;
    network.restart(0);
    network.settle();
    assert_eq!(
        network.count(1),
        before + 1 + together + after,
        "runs: {before}, {together}, {after} of {period}"
    );
}
