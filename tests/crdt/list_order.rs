//! The order of a list: against a reference of Fugue, beside ids, and during collections.

use std::collections::{BTreeMap, BTreeSet};

use quorate::crdt::{Crdt, ItemId, List, ListOp, Refusal};

use crate::lists::{dice, entries, replicas};

type Key = Vec<(u8, usize, usize)>;
type Text = Crdt<List<char>>;
type Numbers = Crdt<List<usize>>;

fn text(list: &Text) -> String {
    list.iter().collect()
}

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
    fn edit(
        &mut self,
        ids: &[ItemId],
        author: usize,
        number: usize,
        draw: &mut impl FnMut(usize) -> usize,
    ) -> Vec<ListOp<usize>> {
        let gap = draw(ids.len() + 1);
        let left = ids[..gap].last().copied();
        let right = ids.get(gap).copied();
        if ids.is_empty() || draw(3) == 0 {
            self.insert(gap, author, number, number);
            let mut ops = vec![ListOp::Insert(gap, number)];
            ops.extend(left.map(|left| ListOp::InsertAfter(left, number)));
            ops.push(right.map_or(ListOp::Push(number), |right| ListOp::InsertBefore(right, number)));
            return ops;
        }
        let from = draw(ids.len());
        let item = ids[from];
        let value = self.values()[from];
        if draw(3) == 0 {
            self.removed.insert(value);
            return vec![ListOp::Remove(from), ListOp::RemoveItem(item)];
        }
        let to = ids[..gap].iter().filter(|other| **other != item).count();
        if to != from {
            self.insert(gap, author, number, value);
        }
        let mut ops = vec![ListOp::Move { from, to }, ListOp::MoveItem { item, to }];
        ops.extend(left.map(|neighbour| ListOp::MoveAfter { item, neighbour }));
        ops.extend(right.map(|neighbour| ListOp::MoveBefore { item, neighbour }));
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

#[test]
fn concurrent_edits_have_the_order_of_fugue() {
    for seed in 0..100 {
        let mut draw = dice(seed);
        let mut authors = replicas::<3>();
        let mut copies = <[(Numbers, Fugue); 3]>::default();
        for value in 0..100 {
            let (other, theirs) = copies[draw(3)].clone();
            let author = draw(3);
            let (list, fugue) = &mut copies[author];
            if draw(3) == 0 {
                list.merge(&other);
                fugue.merge(theirs);
            }
            if draw(30) == 0 {
                *list = Numbers::from_saved(&list.save().unwrap()).unwrap();
            }
            let ids: Vec<ItemId> = (0..list.len()).map(|index| list.id(index).unwrap()).collect();
            if draw(20) == 0 {
                let mut undone = fugue.clone().edit(&ids, author, value, &mut draw);
                undone.push(ListOp::Remove(usize::MAX));
                assert_eq!(list.apply_all(&mut authors[author], undone), Err(Refusal::OutOfRange));
            }
            let ops = fugue.edit(&ids, author, value, &mut draw);
            let _ = list.apply(&mut authors[author], ops[draw(ops.len())].clone()).unwrap();
            assert!(list.iter().eq(&fugue.values()), "seed {seed}");
        }
    }
}

#[test]
fn a_replacement_precedes_what_follows_the_old_item() {
    for [first, second, third] in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let mut authors = replicas::<3>();
        let mut here = Text::default();
        let _ = here.apply_all(&mut authors[first], "buy milk".chars().map(ListOp::Push)).unwrap();
        let mut there = here.clone();
        let _ = here.apply_all(&mut authors[second], (0..4).map(|_| ListOp::Remove(4))).unwrap();
        let _ = here.apply_all(&mut authors[second], "tea".chars().map(ListOp::Push)).unwrap();
        here.join(&there.apply(&mut authors[third], ListOp::Push('!')).unwrap());
        assert_eq!(text(&here), "buy tea!");
    }
}

#[test]
fn a_neighbour_may_have_moved_or_be_removed() {
    edit_beside_neighbours(false);
}

#[test]
fn neighbours_also_hold_under_an_older_collector() {
    edit_beside_neighbours(true);
}

fn edit_beside_neighbours(has_older_collectors: bool) {
    let [mut ann] = replicas();
    ann.expect_older_collectors(has_older_collectors);
    let mut list = Text::default();
    let _ = list.apply_all(&mut ann, "abcd".chars().map(ListOp::Push)).unwrap();
    let [first, second, third, last] = [0, 1, 2, 3].map(|index| list.id(index).unwrap());
    for (op, expected) in [
        (ListOp::MoveAfter { item: first, neighbour: third }, "bcad"),
        (ListOp::InsertBefore(first, '1'), "bc1ad"),
        (ListOp::InsertAfter(first, '2'), "bc1a2d"),
        (ListOp::RemoveItem(first), "bc12d"),
        (ListOp::InsertAfter(first, 'y'), "bc1y2d"),
        (ListOp::InsertBefore(first, 'x'), "bc1xy2d"),
        (ListOp::MoveBefore { item: last, neighbour: first }, "bc1xdy2"),
        (ListOp::MoveAfter { item: second, neighbour: first }, "c1xdby2"),
        (ListOp::MoveAfter { item: second, neighbour: second }, "c1xdby2"),
        (ListOp::MoveBefore { item: first, neighbour: third }, "c1xdby2"),
    ] {
        let _ = list.apply(&mut ann, op).unwrap();
        assert_eq!(text(&list), expected);
    }
    let _ = list.apply_all(&mut ann, (0..7).map(|_| ListOp::Remove(0))).unwrap();
    let _ = list.collect(&mut ann, &list.seen().clone()).unwrap();
    assert_eq!(list.apply(&mut ann, ListOp::InsertAfter(first, 'z')), Err(Refusal::UnknownNeighbour));
}

/// In the reference, a removed neighbour remains in the vector as a mark.
#[test]
fn a_removed_neighbour_stands_for_its_gap_in_any_edits() {
    for seed in crate::tier::seeds(0..400) {
        let mut draw = dice(seed);
        let [mut ann] = replicas();
        ann.expect_older_collectors(seed % 2 == 0);
        let mut list = Numbers::default();
        let _ = list.apply_all(&mut ann, (0..5).map(|value| ListOp::Insert(draw(value + 1), value))).unwrap();
        let _ = list.apply(&mut ann, ListOp::Move { from: draw(5), to: draw(5) }).unwrap();
        let mut expected: Vec<ItemId> = (0..5).map(|index| list.id(index).unwrap()).collect();
        let neighbour = expected[draw(5)];
        let mut copy = list.clone();
        copy.join(&list.apply(&mut ann, ListOp::RemoveItem(neighbour)).unwrap());
        for value in 5..20 {
            let moved = list.id(draw(2 * list.len()));
            let is_after = draw(2) == 0;
            let op = match (moved, is_after) {
                (None, false) => ListOp::InsertBefore(neighbour, value),
                (None, true) => ListOp::InsertAfter(neighbour, value),
                (Some(item), false) => ListOp::MoveBefore { item, neighbour },
                (Some(item), true) => ListOp::MoveAfter { item, neighbour },
            };
            let reported = copy.join_reporting(&list.apply(&mut ann, op).unwrap());
            let item = moved.unwrap_or_else(|| reported[0]);
            expected.retain(|other| *other != item);
            let gap = expected.iter().position(|other| *other == neighbour).unwrap();
            expected.insert(gap + usize::from(is_after), item);
            let indices =
                expected.iter().filter(|other| **other != neighbour).map(|other| list.index_of(*other));
            assert!(indices.eq((0..list.len()).map(Some)), "seed {seed}");
            assert!(copy == list && copy.iter().eq(list.iter()), "seed {seed}");
        }
    }
}

#[test]
fn insertions_beside_tombstones_survive_each_collection() {
    for seed in crate::tier::seeds(0..200) {
        let mut draw = dice(seed);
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
                    ListOp::Remove(index)
                } else {
                    model.insert(index, value);
                    ListOp::Insert(index, value)
                };
                here.join(&there.apply(&mut bob, op).unwrap());
                assert!(here.iter().eq(&model) && there.iter().eq(&model), "seed {seed}");
            }
        }
    }
}

#[test]
fn seals_wait_only_while_few_tombstones_wait() {
    let [mut ann] = replicas();
    let mut list = Text::default();
    let _ = list.apply(&mut ann, ListOp::Push('a')).unwrap();
    // Each collection frees the position of `y`, and would need one seal for that of `x`.
    for _ in 0..100 {
        let ops = [ListOp::Push('x'), ListOp::Push('y'), ListOp::Remove(1), ListOp::Remove(1)];
        let _ = list.apply_all(&mut ann, ops).unwrap();
        let _ = list.collect(&mut ann, &list.seen().clone()).unwrap();
        assert!(entries(&*list) < 20);
    }
}

#[test]
fn two_collections_remove_all_corrections() {
    let [mut ann] = replicas();
    let mut list = Text::default();
    let _ = list.apply(&mut ann, ListOp::Push('a')).unwrap();
    let _ = list.apply_all(&mut ann, (0..100).flat_map(|_| [ListOp::Push('x'), ListOp::Remove(1)])).unwrap();
    for _ in 0..2 {
        let _ = list.collect(&mut ann, &list.seen().clone()).unwrap();
    }
    assert_eq!(entries(&*list), 2);
}
