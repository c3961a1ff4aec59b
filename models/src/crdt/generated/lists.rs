//! Lists: their order under edits and collections, their size, and the return of their strays.

mod clusters;
mod group;
mod order;
mod runs;
mod strays;

use super::{Dice, Generator, Run, record, repeat, replicas, sometimes};
use crate::crdt::indexed;
use group::{Group, NODES, Past, Step};

const STEPS: usize = 100;

pub(super) const ORDER: Generator = Generator {
    claim: "edits of a list have the order of Fugue, also beside removed items",
    must_reach: &[],
    run: |run| {
        repeat(run, 1, 100, order::edit_concurrently);
        repeat(run, 4, 15, order::edit_beside_a_removed_item);
        repeat(run, 2, 30, order::edit_during_collections);
        repeat(run, 2, 20, order::splice_after_other_edits);
    },
};

pub(super) const RUNS: Generator = Generator {
    claim: "long runs converge in any order, and a short patch loses no removal",
    must_reach: &[],
    run: |run| {
        sometimes(run, 2, 10, runs::split_runs);
        repeat(run, 3, 60, runs::join_patches);
    },
};

pub(super) const COLLECTIONS: Generator = Generator {
    claim: "no collection of a list changes its order",
    must_reach: &[],
    run: |run| repeat(run, 5, STEPS / 2, collect_while_editing),
};

pub(super) const CLUSTERS: Generator = Generator {
    claim: "anti-entropy changes no order of a list under faults",
    must_reach: &[],
    run: |run| sometimes(run, 4, clusters::STEPS, clusters::edit_under_faults),
};

pub(super) const GARBAGE: Generator = Generator {
    claim: "a list stays small under load, and its garbage is collected at rest",
    must_reach: &[],
    run: |run| sometimes(run, 2, clusters::CHANGES, clusters::edit_under_load),
};

pub(super) const STRAYS: Generator = Generator {
    claim: "the items of a returning replica return to their place",
    must_reach: &[strays::RETURNED],
    run: |run| repeat(run, 3, 60, strays::edit_while_away),
};

fn collect_while_editing(dice: &mut Dice, _: &mut Run) {
    let steps = Vec::from_iter((0..dice.index(STEPS)).map(|_| (dice.index(NODES), step(dice))));
    let compacts = !dice.one_in(5);
    match dice.roll(0..=2) {
        0 => Group::run(&steps, &[compacts], None),
        1 => Group::run(&steps, &[compacts; 2], None),
        // After an admission, a round of the new collector can overlap the last collection of the previous one.
        _ => Group::run(&steps, &[dice.one_in(2), dice.one_in(2)], Some(Past::new())),
    }
}

fn step(dice: &mut Dice) -> Step {
    let index = dice.index(60);
    match dice.roll(0..=18) {
        0..2 => Step::Insert(index),
        2..4 => Step::Trail(index, dice.one_in(2)),
        4..8 => Step::Remove(index),
        8 => Step::Move(index, dice.index(60)),
        9..14 => Step::Receive(index),
        _ => Step::Collect,
    }
}
