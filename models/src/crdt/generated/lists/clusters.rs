//! Lists under anti-entropy: their order under faults, and their size under load.

use std::collections::BTreeSet;

use quorate::crdt::MapOp;

use super::super::board::{BoardOp, Boards};
use super::super::{at_most, entries};
use super::group::TRAIL;
use super::{Dice, Run};
use crate::crdt::indexed::IndexOp;

pub(super) const STEPS: usize = 200;
pub(super) const CHANGES: usize = 60;
/// The length of the list under load.
const ITEMS: usize = 4;

const fn update(key: usize, op: IndexOp<usize>) -> BoardOp {
    BoardOp::Lists(MapOp::Update(key, op))
}

pub(super) fn edit_under_faults(dice: &mut Dice, _: &mut Run) {
    let nodes = dice.pick(&[2, 2, 2, 3]);
    let max_recent_deltas = dice.pick(&[1, 1024]);
    let prune_after_epochs = dice.pick(&[1, 100, 100]);
    let fan_out = dice.pick(&[1, 8]);
    let mut network = Boards::configured(nodes, usize::MAX, |config| {
        config.set_collect_after_events(1);
        config.set_max_log_entries(8);
        config.set_max_recent_deltas(max_recent_deltas);
        config.prune_after_epochs = prune_after_epochs;
        config.fan_out = fan_out;
    });
    network.change_all(1, [0, 1].map(|key| update(key, IndexOp::Push(0))));
    network.settle();
    if dice.one_in(2) {
        let older = dice.index(nodes);
        network.peers[older].is_old = true;
        network.restart(older);
    }
    let mut draw = |below| dice.index(below);
    let mut orders = BTreeSet::new();
    for value in 1..STEPS {
        let node = draw(nodes);
        match draw(32) {
            0..=15 => edit_at_random(&mut network, node, value, &mut draw),
            16 => network.restart(node),
            17 => network.queue.retain(|(from, ..)| *from != node),
            18 => network.queue.make_contiguous().reverse(),
            19 | 20 => network.tick(),
            _ => network.deliver(1 + draw(4 * nodes)),
        }
        assert!(retains_orders(&network, &mut orders), "no two items swap");
    }
    network.settle();
    assert!(retains_orders(&network, &mut orders), "no two items swap");
}

/// Item 0 remains, because concurrent runs in an emptied list may swap.
fn edit_at_random(network: &mut Boards, node: usize, value: usize, draw: &mut impl FnMut(usize) -> usize) {
    let key = value / 50 % 2;
    let list = network.board(node).lists.get(&key).unwrap();
    let index = draw(list.len() + 1);
    let ops = if list.get(index).is_some_and(|item| *item > 0) && draw(list.len()) > 0 {
        vec![IndexOp::Remove(index)]
    } else if draw(4) == 0 {
        let length = [1, TRAIL][draw(2)];
        let paste = IndexOp::Splice { index, remove: 0, values: vec![value; length + 1] };
        vec![paste, IndexOp::Splice { index, remove: length, values: Vec::new() }]
    } else {
        let length = [0, 0, 0, 1, 1, TRAIL][draw(6)];
        let trail = (0..length).flat_map(|_| [IndexOp::Insert(index + 1, value), IndexOp::Remove(index)]);
        [IndexOp::Insert(index, value)].into_iter().chain(trail).collect()
    };
    network.change_all(node, ops.into_iter().map(|op| update(key, op)));
}

/// Adds each pair of items that a replica shows. Returns false if a pair was shown in the other order before.
fn retains_orders(network: &Boards, orders: &mut BTreeSet<(usize, usize)>) -> bool {
    for (_, list) in network.peers.iter().flat_map(|peer| peer.machine.state().lists.iter()) {
        let items: Vec<usize> = list.iter().copied().collect();
        for (index, &second) in items.iter().enumerate() {
            for &first in &items[..index] {
                if orders.insert((first, second)) && orders.contains(&(second, first)) {
                    return false;
                }
            }
        }
    }
    true
}

/// Each change leaves garbage, and the number of items as it is.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Workload {
    Queue,
    Moves,
    Corrections,
    RemovedLists,
}

impl Workload {
    fn change(self, number: usize, dice: &mut Dice) -> Vec<BoardOp> {
        let from = dice.index(ITEMS);
        let ops = match self {
            Self::Queue => [IndexOp::Push(number), IndexOp::Remove(1)],
            Self::Moves => [
                IndexOp::Move { from, to: (from + 1) % ITEMS },
                IndexOp::Move { from, to: dice.index(ITEMS) },
            ],
            Self::Corrections => [IndexOp::Insert(from, number), IndexOp::Remove(from)],
            Self::RemovedLists => {
                let mut ops = vec![update(number + 1, IndexOp::Push(0)); 4];
                ops.push(BoardOp::Lists(MapOp::Remove(number + 1)));
                return ops;
            }
        };
        ops.into_iter().cycle().take(8).map(|op| update(0, op)).collect()
    }
}

/// The replicas never agree during the load, which leaves about four entries of garbage with each change.
pub(super) fn edit_under_load(dice: &mut Dice, _: &mut Run) {
    let workload =
        dice.pick(&[Workload::Queue, Workload::Moves, Workload::Corrections, Workload::RemovedLists]);
    let mut network = Boards::configured(2, usize::MAX, |config| {
        config.set_collect_after_events(16);
        config.max_message_delay = None;
    });
    network.change_all(0, (0..ITEMS).map(|item| update(0, IndexOp::Push(item))));
    network.rest();
    let writer = dice.index(2);
    let size = |network: &Boards| entries(&network.board(1).lists);
    let mut most = 0;
    for number in 0..CHANGES {
        let earlier = network.queue.len();
        network.change_all(writer, workload.change(number, dice));
        network.deliver(earlier);
        most = most.max(size(&network));
        if number % 4 == 0 {
            network.tick();
        }
    }
    // A collection at rest is due after these events.
    network.change_all(writer, (0..4).flat_map(|_| Workload::RemovedLists.change(CHANGES, dice)));
    at_most(network.rest(), 8, "the intervals until the collections end");
    at_most(most, 3 * CHANGES, &format!("the entries under {workload:?}"));
    let limit = match workload {
        Workload::Corrections | Workload::RemovedLists => 2 * ITEMS,
        Workload::Queue => 2 * ITEMS + 2 * TRAIL,
        Workload::Moves => 2 * ITEMS + 4 * TRAIL,
    };
    at_most(size(&network), limit, &format!("the entries at rest after {workload:?}"));
}
