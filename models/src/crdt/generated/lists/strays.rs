//! A replica edits a list while another one collects it, because it is retired or starts from a backup.

use std::collections::BTreeSet;

use quorate::crdt::sync::Notice;
use quorate::crdt::{Crdt, Document, MapOp};
use quorate::durable::Record;
use quorate::id::LogId;

use super::super::board::{Board, BoardOp, Boards};
use super::{Dice, Run};
use crate::crdt::indexed::IndexOp;

const COLLECTOR: usize = 0;
const AWAY: usize = 1;

pub(super) const RETURNED: &str = "a replica moves its strays back";

/// The list as one side sees it.
#[derive(Clone, Default)]
struct Side {
    items: Vec<usize>,
    removed: BTreeSet<usize>,
    moved: BTreeSet<usize>,
}

impl Side {
    /// Draws words, removals and perhaps moves. Each inserted item is new.
    fn edit(&mut self, first_item: usize, dice: &mut Dice) -> Vec<BoardOp> {
        let mut ops = Vec::new();
        let may_move = dice.one_in(3);
        for _ in 0..=dice.index(16) {
            let start = dice.index(self.items.len() + 1);
            let inserts = self.items.is_empty() || dice.one_in(2);
            for offset in 0..dice.pick(&[1, 1, 3, 6]) {
                let item = first_item + ops.len();
                if inserts {
                    self.items.insert(start + offset, item);
                    ops.push(IndexOp::Insert(start + offset, item));
                } else if start < self.items.len() {
                    self.removed.insert(self.items.remove(start));
                    ops.push(IndexOp::Remove(start));
                }
            }
            if may_move && !self.items.is_empty() && dice.one_in(4) {
                let [from, to] = [(); 2].map(|()| dice.index(self.items.len()));
                let item = self.items.remove(from);
                self.items.insert(to, item);
                self.moved.insert(item);
                ops.push(IndexOp::Move { from, to });
            }
        }
        ops.into_iter().map(|op| BoardOp::Texts(MapOp::Update(0, op))).collect()
    }

    /// The items that `other` has left alone must have the order of this side.
    #[track_caller]
    fn judge(&self, other: &Self, merged: &[usize]) {
        let is_left_alone = |item: &&usize| !other.removed.contains(item) && !other.moved.contains(item);
        let expected = Vec::from_iter(self.items.iter().filter(is_left_alone));
        let found = Vec::from_iter(merged.iter().filter(|item| expected.contains(item)));
        assert_eq!(found, expected, "the order of one side, in {merged:?}");
        assert!(!merged.iter().any(|item| self.removed.contains(item)), "no removed item returns");
    }
}

fn text(state: &Crdt<Document<Board>>) -> Vec<usize> {
    state.texts.get(&0).into_iter().flat_map(|list| list.iter().copied()).collect()
}

pub(super) fn edit_while_away(dice: &mut Dice, run: &mut Run) {
    // The collection reaches the replica as a delta, as a patch, or in a pruned state.
    let (max_recent_deltas, prune_after_epochs) = dice.pick(&[(100, 100), (0, 100), (100, 1)]);
    let mut network = Boards::configured(2, usize::MAX, |config| {
        config.set_max_recent_deltas(max_recent_deltas);
        config.prune_after_epochs = prune_after_epochs;
        config.max_message_delay = None;
    });
    let mut shared = Side::default();
    network.change_all(COLLECTOR, shared.edit(0, dice));
    network.rest();
    let mut here = Side { items: shared.items, ..Side::default() };
    let mut there = here.clone();

    let backup = dice.one_in(2).then(|| network.peers[AWAY].disk.clone());
    if backup.is_none() {
        network.retire(COLLECTOR, AWAY);
    }
    network.options(COLLECTOR).set_collect_after_events(1);
    network.restart(COLLECTOR);
    network.change_all(COLLECTOR, here.edit(1000, dice));
    if let Some(backup) = backup {
        network.rest();
        let reader = &network.peers[AWAY].machine;
        let has_written = reader.state().seen().last(reader.actor()) > 0;
        assert!(!has_written || prune_after_epochs == 1, "a regular collection causes no move");
        network.peers[AWAY].disk = backup;
        network.restart(AWAY);
    }
    network.queue.clear();
    network.change_all(AWAY, there.edit(2000, dice));
    let actor = network.peers[AWAY].machine.actor();
    let events = network.board(AWAY).seen().last(actor);
    let logged = network.peers[AWAY].disk.last_index(LogId(0)).unwrap_or(0);
    // A retired replica that has changed nothing asks only at its start.
    network.admit(COLLECTOR, AWAY);
    network.settle();

    let merged = text(network.board(COLLECTOR));
    here.judge(&there, &merged);
    there.judge(&here, &merged);
    assert_eq!(text(&copy_of(&network.peers[AWAY].notices)), merged, "the notices contain the moves");
    if prune_after_epochs > 1 && network.board(AWAY).seen().last(actor) > events {
        run.reach(RETURNED);
        // No crash separates a collection from its repair.
        for from in (logged + 1..=network.peers[AWAY].disk.last_index(LogId(0)).unwrap_or(0)).rev() {
            network.peers[AWAY].disk.apply(Record::Truncate { log: LogId(0), from }).unwrap();
            network.restart(AWAY);
            there.judge(&here, &text(network.board(AWAY)));
        }
    }
}

/// The state that an application has after these notices.
fn copy_of(notices: &[Notice<Document<Board>>]) -> Crdt<Document<Board>> {
    let mut copy = Crdt::<Document<Board>>::default();
    for notice in notices {
        match notice {
            Notice::Restored { state } => copy.clone_from(state),
            Notice::Joined { changes } => _ = changes.join_into(&mut copy),
            other => assert!(!matches!(other, Notice::Outdated { .. }), "no change is dropped"),
        }
    }
    copy
}
