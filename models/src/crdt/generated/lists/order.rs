//! The order of a list: against a reference of Fugue, beside ids, and during collections.

use std::collections::{BTreeMap, BTreeSet};

use quorate::clock::Epoch;
use quorate::crdt::{Crdt, ItemId, Refusal, Replica};
use quorate::id::NodeId;

use super::{Dice, Run, record, replicas};
use crate::crdt::indexed::{IndexOp, IndexedList};

type Key = Vec<(u8, usize, usize)>;
type Numbers = Crdt<IndexedList<usize>>;

/// The most items that a splice removes from the reference, or inserts. `runs.rs` makes longer splices.
const MAX_SPLICED: usize = 3;

/// Fugue as in the paper, with moves. A key is a path of sides (0 or 2), authors and numbers, and ends with the side 1.
#[derive(Clone, Default)]
struct Fugue {
    /// The number of each node, and its item. The value of an item is the number of its first node.
    nodes: BTreeMap<Key, (usize, usize)>,
    /// For each item, the winning node: the length of its chain of moves, its author, and its number.
    places: BTreeMap<usize, (usize, usize, usize)>,
    removed: BTreeSet<usize>,
}

impl Fugue {
    fn is_visible(&self, (number, item): &(usize, usize)) -> bool {
        !self.removed.contains(item) && self.places[item].2 == *number
    }

    fn values(&self) -> Vec<usize> {
        self.nodes.values().filter(|node| self.is_visible(node)).map(|(_, item)| *item).collect()
    }

    fn merge(&mut self, other: Self) {
        self.nodes.extend(other.nodes);
        self.removed.extend(other.removed);
        for (item, theirs) in other.places {
            let mine = self.places.entry(item).or_default();
            *mine = theirs.max(*mine);
        }
    }

    /// Makes a random edit, and returns all operations that express it. `ids` are those of the present items.
    /// The edit uses up to [`MAX_SPLICED`] numbers, from `number` on.
    fn edit(
        &mut self,
        ids: &[ItemId],
        author: usize,
        number: usize,
        draw: &mut impl FnMut(usize) -> usize,
    ) -> Vec<IndexOp<usize>> {
        let gap = draw(ids.len() + 1);
        let left = ids[..gap].last().copied();
        let right = ids.get(gap).copied();
        if draw(6) == 0 {
            let remove = draw(MAX_SPLICED + 1).min(ids.len() - gap);
            self.removed.extend(self.values().drain(gap..gap + remove));
            let values = Vec::from_iter(number..number + draw(MAX_SPLICED + 1));
            for (offset, value) in values.iter().enumerate() {
                self.insert(gap + offset, author, *value, *value);
            }
            return vec![IndexOp::Splice { index: gap, remove, values }];
        }
        if ids.is_empty() || draw(3) == 0 {
            self.insert(gap, author, number, number);
            let mut ops = vec![IndexOp::Insert(gap, number)];
            ops.push(IndexOp::Splice { index: gap, remove: 0, values: vec![number] });
            ops.extend(left.map(|left| IndexOp::InsertAfter(left, number)));
            ops.push(right.map_or(IndexOp::Push(number), |right| IndexOp::InsertBefore(right, number)));
            return ops;
        }
        let from = draw(ids.len());
        let item = ids[from];
        let value = self.values()[from];
        if draw(3) == 0 {
            self.removed.insert(value);
            let splice = IndexOp::Splice { index: from, remove: 1, values: Vec::new() };
            return vec![IndexOp::Remove(from), IndexOp::RemoveItem(item), splice];
        }
        let to = ids[..gap].iter().filter(|other| **other != item).count();
        if to != from {
            self.insert(gap, author, number, value);
        }
        let mut ops = vec![IndexOp::Move { from, to }, IndexOp::MoveItem { item, to }];
        ops.extend(left.map(|neighbour| IndexOp::MoveAfter { item, neighbour }));
        ops.extend(right.map(|neighbour| IndexOp::MoveBefore { item, neighbour }));
        ops
    }

    fn insert(&mut self, index: usize, author: usize, number: usize, item: usize) {
        let mut visible = self.nodes.iter().filter(|(_, node)| self.is_visible(node));
        let root = vec![(1, 0, 0)];
        let left = index.checked_sub(1).map_or(&root, |at| visible.nth(at).unwrap().0);
        let next = self.nodes.keys().find(|key| *key > left);
        let (parent, side) = match next {
            Some(next) if next.starts_with(&left[..left.len() - 1]) => (next, 0),
            _ => (left, 2),
        };
        let key = [&parent[..parent.len() - 1], &[(side, author, number), (1, 0, 0)]].concat();
        self.nodes.insert(key, (number, item));
        let moves = self.places.get(&item).map_or(0, |(moves, ..)| moves + 1);
        self.places.insert(item, (moves, author, number));
    }
}

pub(super) fn edit_concurrently(dice: &mut Dice, _: &mut Run) {
    let mut draw = |below| dice.index(below);
    let mut authors = replicas::<3>();
    let mut copies = <[(Numbers, Fugue); 3]>::default();
    let mut all_ids = BTreeSet::new();
    for value in (0..100).map(|step| step * MAX_SPLICED) {
        let (other, theirs) = copies[draw(3)].clone();
        let author = draw(3);
        let (list, fugue) = &mut copies[author];
        if draw(3) == 0 {
            list.merge(&other).unwrap();
            fugue.merge(theirs);
        }
        if draw(30) == 0 {
            *list = Numbers::from_saved(&list.save().unwrap()).unwrap();
        }
        let ids: Vec<ItemId> = (0..list.len()).map(|index| list.id(index).unwrap()).collect();
        all_ids.extend(ids.iter().copied());
        if draw(10) == 0 {
            let absent = Vec::from_iter(all_ids.iter().copied().filter(|id| !ids.contains(id)));
            edit_out_of_range(list, &mut authors[author], &mut draw);
            edit_absent_items(list, &mut authors[author], &absent, &mut draw);
        }
        if draw(10) == 0 {
            let mut undone = fugue.clone().edit(&ids, author, value, &mut draw);
            undone.push(IndexOp::Remove(usize::MAX));
            assert_eq!(list.apply_all(&mut authors[author], undone), Err(Refusal::OutOfRange));
        }
        let ops = fugue.edit(&ids, author, value, &mut draw);
        let op = ops[draw(ops.len())].clone();
        record(&op);
        let _ = list.apply(&mut authors[author], op).unwrap();
        let values = fugue.values();
        assert!(list.iter().eq(&values), "the list has the order of Fugue");
        let [first, last] = [(); 2].map(|()| draw(values.len() + 2));
        assert_eq!(list.get(first), values.get(first));
        assert!(list.range(first..=last).eq(values.iter().take(last + 1).skip(first)), "{first}..={last}");
    }
}

/// `op` must be rejected with `refusal`, or else succeed without an effect.
#[track_caller]
fn expect_no_change(list: &mut Numbers, author: &mut Replica, op: &IndexOp<usize>, refusal: Option<Refusal>) {
    let before = list.clone();
    record(op);
    let result = list.apply(author, op.clone()).inspect_err(record);
    assert_eq!(result.map(|delta| delta.is_empty()), refusal.map_or(Ok(true), Err), "{op:?}");
    assert!(*list == before && list.iter().eq(before.iter()), "{op:?} has changed the list");
}

/// Each index is the first one that is too large, or so large that adding to it would overflow.
fn edit_out_of_range(list: &mut Numbers, author: &mut Replica, draw: &mut impl FnMut(usize) -> usize) {
    let len = list.len();
    let no_item = [len, len, usize::MAX][draw(3)];
    let no_gap = no_item.saturating_add(1);
    let index = draw(len + 1);
    let too_many = [len - index + 1, usize::MAX][draw(2)];
    let values = vec![0; draw(3)];
    let mut ops = vec![
        IndexOp::Insert(no_gap, 0),
        IndexOp::Remove(no_item),
        IndexOp::Move { from: no_item, to: [index, no_item][draw(2)] },
        IndexOp::Move { from: index, to: no_item },
        IndexOp::Splice { index: no_gap, remove: draw(2), values: values.clone() },
        IndexOp::Splice { index, remove: too_many, values: values.clone() },
    ];
    ops.extend(list.id(index).map(|item| IndexOp::MoveItem { item, to: no_item }));
    for op in &ops {
        expect_no_change(list, author, op, Some(Refusal::OutOfRange));
    }
    for (start, end) in [(index, no_gap), (no_gap, no_gap), (index + 1, index)] {
        assert_eq!(list.splice_ops(start..end, values.clone()), Err(Refusal::OutOfRange), "{start}..{end}");
    }
}

/// Names one of the `absent` items, which are removed or have not arrived, and an item of another list.
fn edit_absent_items(
    list: &mut Numbers,
    author: &mut Replica,
    absent: &[ItemId],
    draw: &mut impl FnMut(usize) -> usize,
) {
    let mut other_list = Numbers::default();
    let _ = other_list.apply(&mut Replica::new(NodeId(9), Epoch(9)), IndexOp::Push(0)).unwrap();
    let foreign = other_list.id(0).unwrap();
    let Some(present) = list.id(draw(list.len() + 1)) else { return };
    for op in [
        IndexOp::InsertBefore(foreign, 0),
        IndexOp::InsertAfter(foreign, 0),
        IndexOp::MoveBefore { item: present, neighbour: foreign },
        IndexOp::MoveAfter { item: present, neighbour: foreign },
    ] {
        expect_no_change(list, author, &op, Some(Refusal::UnknownNeighbour));
    }
    let item = absent.get(draw(absent.len() + 1)).copied().unwrap_or(foreign);
    for op in [
        IndexOp::RemoveItem(item),
        IndexOp::MoveItem { item, to: 0 },
        IndexOp::MoveBefore { item, neighbour: present },
        IndexOp::MoveAfter { item, neighbour: present },
    ] {
        expect_no_change(list, author, &op, None);
    }
}

/// In the reference, a removed neighbour remains in the vector as a mark.
pub(super) fn edit_beside_a_removed_item(dice: &mut Dice, _: &mut Run) {
    let mut draw = |below| dice.index(below);
    let [mut ann] = replicas();
    let mut list = Numbers::default();
    let _ = list.apply_all(&mut ann, (0..5).map(|value| IndexOp::Insert(draw(value + 1), value))).unwrap();
    let _ = list.apply(&mut ann, IndexOp::Move { from: draw(5), to: draw(5) }).unwrap();
    let mut expected: Vec<ItemId> = (0..5).map(|index| list.id(index).unwrap()).collect();
    let neighbour = expected[draw(5)];
    let mut copy = list.clone();
    copy.join(&list.apply(&mut ann, IndexOp::RemoveItem(neighbour)).unwrap());
    for value in 5..20 {
        let moved = list.id(draw(2 * list.len()));
        let is_after = draw(2) == 0;
        let op = match (moved, is_after) {
            (None, false) => IndexOp::InsertBefore(neighbour, value),
            (None, true) => IndexOp::InsertAfter(neighbour, value),
            (Some(item), false) => IndexOp::MoveBefore { item, neighbour },
            (Some(item), true) => IndexOp::MoveAfter { item, neighbour },
        };
        let reported = copy.join_reporting(&list.apply(&mut ann, op).unwrap());
        let item = moved.unwrap_or_else(|| reported[0]);
        expected.retain(|other| *other != item);
        let gap = expected.iter().position(|other| *other == neighbour).unwrap();
        expected.insert(gap + usize::from(is_after), item);
        let indices = expected.iter().filter(|other| **other != neighbour).map(|other| list.index_of(*other));
        assert!(indices.eq((0..list.len()).map(Some)), "a removed neighbour stands for its gap");
        assert!(copy == list && copy.iter().eq(list.iter()), "the deltas have the same effect");
    }
}

/// Bob's insertions and removals arrive after Ann has read the list, and before she applies her splice.
pub(super) fn splice_after_other_edits(dice: &mut Dice, _: &mut Run) {
    let mut draw = |below| dice.index(below);
    let [mut ann, mut bob] = replicas();
    let mut list = Numbers::default();
    let mut new_values = 0..;
    for _ in 0..20 {
        let read: Vec<usize> = list.iter().copied().collect();
        let start = draw(read.len() + 1);
        let (removed, typed) = if draw(4) == 0 { (0, 1) } else { (draw(3), draw(5)) };
        let end = read.len().min(start + removed);
        let values: Vec<usize> = new_values.by_ref().take(typed).collect();
        let ops = list.splice_ops(start..end, values.clone()).unwrap();

        let mut there = list.clone();
        for value in new_values.by_ref().take(draw(4)) {
            let index = [start.min(there.len()), draw(there.len() + 1)][draw(2)];
            let removes = index < there.len() && draw(3) == 0;
            let op = if removes { IndexOp::Remove(index) } else { IndexOp::Insert(index, value) };
            list.join(&there.apply(&mut bob, op).unwrap());
        }
        let _ = list.apply_all(&mut ann, ops).unwrap();

        let shown: Vec<usize> = list.iter().copied().collect();
        let others = shown.iter().filter(|value| !values.contains(value));
        let kept = there.iter().filter(|value| !read[start..end].contains(value));
        assert!(others.eq(kept), "a splice removes the items that were read, and no others");

        let mut expected = read.clone();
        expected.splice(start..end, values.clone());
        expected.retain(|value| values.contains(value) || shown.contains(value));
        let known = shown.iter().filter(|value| expected.contains(value));
        assert!(
            known.eq(&expected),
            "the values of a splice are between the items that were around its range"
        );
        let is_adjacent = values.is_empty() || shown.windows(values.len()).any(|window| window == values);
        assert!(is_adjacent, "the values of a splice stay together");

        let position = |value: &usize| shown.iter().position(|other| other == value);
        if let ([typed], true) = (&values[..], start == end)
            && let Some(previous) = read[..start].last().and_then(position)
        {
            assert_eq!(position(typed), Some(previous + 1), "no other insertion splits a word that is typed");
        }
    }
}

pub(super) fn edit_during_collections(dice: &mut Dice, _: &mut Run) {
    let mut draw = |below| dice.index(below);
    let [mut ann, mut bob] = replicas();
    let mut here = Numbers::default();
    let mut model = Vec::new();
    for round in 0..30 {
        let mut there = here.clone();
        let collection = here.collect(&mut ann, there.seen()).unwrap();
        for value in (0..draw(6)).map(|edit| round * 10 + edit) {
            if draw(4) == 0 {
                there.join(&collection);
            }
            let index = draw(model.len() + 1);
            let op = if index < model.len() && draw(3) > 0 {
                model.remove(index);
                IndexOp::Remove(index)
            } else {
                model.insert(index, value);
                IndexOp::Insert(index, value)
            };
            here.join(&there.apply(&mut bob, op).unwrap());
            assert!(
                here.iter().eq(&model) && there.iter().eq(&model),
                "an edit beside a tombstone survives each collection"
            );
        }
    }
}
