//! Three replicas edit a list while some of them collect it. `tests/core/crdt/list_garbage.rs` includes this file too.

use std::collections::BTreeSet;

use quorate::crdt::{Crdt, Delta, ListFollower, Replica};

use super::indexed::{IndexOp, IndexedList};
use super::replicas;

type Numbers = Crdt<IndexedList<usize>>;
/// Changes, by their numbers.
pub(super) type Past = BTreeSet<usize>;
/// An item, and those of its moves that a replica has. Together they name one position.
type Placed = (usize, Vec<usize>);

pub(super) const NODES: usize = 3;
/// So many tombstones in a row are worth a bridge.
pub(super) const TRAIL: usize = 18;

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Insert(usize),
    /// Inserts an item at the end of a trail of tombstones, which grows forwards or backwards.
    Trail(usize, bool),
    Remove(usize),
    Move(usize, usize),
    /// Receives one of the missing changes, with its causes.
    Receive(usize),
    /// Begins a round of collection, or ends it.
    Collect,
}

struct Change {
    delta: Delta<IndexedList<usize>>,
    causes: Past,
    moved: Option<usize>,
}

#[derive(Default)]
struct Node {
    list: Numbers,
    past: Past,
    /// The state at the start of its round.
    round: Option<(Numbers, Past)>,
    follower: ListFollower,
    view: Vec<usize>,
}

/// Without collections, two positions have one order at all replicas and at all times. That is the oracle.
pub(super) struct Group {
    nodes: [Node; NODES],
    authors: [Replica; NODES],
    changes: Vec<Change>,
    /// The collections that each later one has received. `None` if they may be concurrent.
    collections: Option<Past>,
    orders: BTreeSet<(Placed, Placed)>,
}

impl Group {
    /// The first nodes collect. `compacts` has for each of them whether it builds bridges.
    pub(super) fn run(steps: &[(usize, Step)], compacts: &[bool], collections: Option<Past>) {
        let mut group = Self {
            nodes: Default::default(),
            authors: replicas(),
            changes: Vec::new(),
            collections,
            orders: BTreeSet::new(),
        };
        for &(at, step) in steps {
            match step {
                Step::Receive(choice) => group.receive_one(at, choice),
                Step::Collect => group.collect(at % compacts.len(), compacts[at % compacts.len()]),
                _ => group.edit(at, step),
            }
        }
        // Here, each bridge arrives before its parent, and before the places that it replaces.
        let mut reversed = Numbers::default();
        group.changes.iter().rev().for_each(|change| _ = reversed.join(&change.delta));
        let loaded = Numbers::from_saved(&reversed.save().unwrap()).unwrap();
        for at in 0..NODES {
            group.receive(at, &(0..group.changes.len()).collect());
            let list = &group.nodes[at].list;
            assert!(*list == loaded && list.iter().eq(reversed.iter()) && list.iter().eq(loaded.iter()));
        }
    }

    fn edit(&mut self, at: usize, step: Step) {
        let value = self.changes.len();
        let mut expected = self.nodes[at].view.clone();
        let len = expected.len();
        let mut moved = None;
        let mut ops = Vec::new();
        match step {
            Step::Insert(index) | Step::Trail(index, _) => {
                let index = index % (len + 1);
                expected.insert(index, value);
                ops.push(IndexOp::Insert(index, value));
                if let Step::Trail(_, is_forwards) = step {
                    let next = IndexOp::Insert(index + usize::from(is_forwards), value);
                    let previous = IndexOp::Remove(index + usize::from(!is_forwards));
                    ops.extend([next, previous].into_iter().cycle().take(2 * TRAIL));
                }
            }
            Step::Remove(index) if len > 0 => {
                expected.remove(index % len);
                ops.push(IndexOp::Remove(index % len));
            }
            Step::Move(from, to) if len > 0 => {
                let item = expected.remove(from % len);
                expected.insert(to % len, item);
                moved = Some(item);
                ops.push(IndexOp::Move { from: from % len, to: to % len });
            }
            _ => return,
        }
        let delta = self.nodes[at].list.apply_all(&mut self.authors[at], ops).unwrap();
        self.publish(at, delta, moved);
        assert_eq!(self.nodes[at].view, expected);
    }

    fn collect(&mut self, at: usize, compacts: bool) {
        let node = &mut self.nodes[at];
        let Some((stable, past)) = node.round.take() else {
            let past = node.past.clone();
            node.round = Some((node.list.clone(), past.clone()));
            return (0..NODES).for_each(|other| self.receive(other, &past));
        };
        // Causal stability: only the changes of authors with the stable state may still be on their way.
        let concurrent =
            (0..self.changes.len()).filter(|number| !self.changes[*number].causes.is_superset(&past));
        self.receive(at, &concurrent.chain(self.collections.iter().flatten().copied()).collect());

        let before = self.nodes[at].view.clone();
        let list = &mut self.nodes[at].list;
        let author = &mut self.authors[at];
        let delta =
            if compacts { list.compact(author, &stable) } else { list.collect(author, stable.seen()) };
        self.publish(at, delta.unwrap(), None);
        assert_eq!(self.nodes[at].view, before);
        if let Some(collections) = &mut self.collections {
            collections.clone_from(&self.nodes[at].past);
        }
    }

    fn publish(&mut self, at: usize, delta: Delta<IndexedList<usize>>, moved: Option<usize>) {
        if !delta.is_empty() {
            let causes = self.nodes[at].past.clone();
            self.nodes[at].past.insert(self.changes.len());
            self.changes.push(Change { delta, causes, moved });
            self.observe(at);
        }
    }

    fn receive_one(&mut self, at: usize, choice: usize) {
        let missing = (0..self.changes.len()).filter(|number| !self.nodes[at].past.contains(number));
        if let Some(number) = missing.cycle().nth(choice) {
            self.receive(at, &self.changes[number].causes.iter().copied().chain([number]).collect());
        }
    }

    fn receive(&mut self, at: usize, changes: &Past) {
        for &number in changes {
            let node = &mut self.nodes[at];
            if node.past.insert(number) {
                assert!(self.changes[number].delta.follows(&node.list));
                node.list.join(&self.changes[number].delta);
                self.observe(at);
            }
        }
    }

    fn observe(&mut self, at: usize) {
        let Node { list, past, follower, view, .. } = &mut self.nodes[at];
        for splice in follower.follow(list) {
            view.splice(splice.range, splice.values);
        }
        assert!(list.iter().eq(&*view), "the view has not followed");

        let moves =
            |item| past.iter().copied().filter(|number| self.changes[*number].moved == Some(item)).collect();
        let placed: Vec<Placed> = view.iter().map(|item| (*item, moves(*item))).collect();
        for (index, second) in placed.iter().enumerate() {
            for first in &placed[..index] {
                let has_swapped = self.orders.contains(&(second.clone(), first.clone()));
                assert!(!has_swapped, "{first:?} and {second:?} have swapped at node {at}");
                self.orders.insert((first.clone(), second.clone()));
            }
        }
    }
}
