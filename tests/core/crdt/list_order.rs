//! The order of a list: after replacements, beside ids, and during collections.

use quorate::crdt::{Crdt, Refusal};

use crate::indexed::{IndexOp, IndexedList};
use crate::lists::{entries, replicas};

type Text = Crdt<IndexedList<char>>;

fn text(list: &Text) -> String {
    list.iter().collect()
}

#[test]
fn a_replacement_precedes_what_follows_the_old_item() {
    for [first, second, third] in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let mut authors = replicas::<3>();
        let mut here = Text::default();
        let _ = here.apply_all(&mut authors[first], "buy milk".chars().map(IndexOp::Push)).unwrap();
        let mut there = here.clone();
        let _ = here.apply_all(&mut authors[second], (0..4).map(|_| IndexOp::Remove(4))).unwrap();
        let _ = here.apply_all(&mut authors[second], "tea".chars().map(IndexOp::Push)).unwrap();
        here.join(&there.apply(&mut authors[third], IndexOp::Push('!')).unwrap());
        assert_eq!(text(&here), "buy tea!");
    }
}

#[test]
fn a_neighbour_may_have_moved_or_be_removed() {
    let [mut ann] = replicas();
    let mut list = Text::default();
    let _ = list.apply_all(&mut ann, "abcd".chars().map(IndexOp::Push)).unwrap();
    let [first, second, third, last] = [0, 1, 2, 3].map(|index| list.id(index).unwrap());
    for (op, expected) in [
        (IndexOp::MoveAfter { item: first, neighbour: third }, "bcad"),
        (IndexOp::InsertBefore(first, '1'), "bc1ad"),
        (IndexOp::InsertAfter(first, '2'), "bc1a2d"),
        (IndexOp::RemoveItem(first), "bc12d"),
        (IndexOp::InsertAfter(first, 'y'), "bc1y2d"),
        (IndexOp::InsertBefore(first, 'x'), "bc1xy2d"),
        (IndexOp::MoveBefore { item: last, neighbour: first }, "bc1xdy2"),
        (IndexOp::MoveAfter { item: second, neighbour: first }, "c1xdby2"),
        (IndexOp::MoveAfter { item: second, neighbour: second }, "c1xdby2"),
        (IndexOp::MoveBefore { item: first, neighbour: third }, "c1xdby2"),
    ] {
        let _ = list.apply(&mut ann, op).unwrap();
        assert_eq!(text(&list), expected);
    }
    let _ = list.apply_all(&mut ann, (0..7).map(|_| IndexOp::Remove(0))).unwrap();
    let _ = list.collect(&mut ann, &list.seen().clone()).unwrap();
    assert_eq!(list.apply(&mut ann, IndexOp::InsertAfter(first, 'z')), Err(Refusal::UnknownNeighbour));
}

#[test]
fn seals_wait_only_while_few_tombstones_wait() {
    let [mut ann] = replicas();
    let mut list = Text::default();
    let _ = list.apply(&mut ann, IndexOp::Push('a')).unwrap();
    // Each collection frees the position of `y`, and would need one seal for that of `x`.
    for _ in 0..100 {
        let ops = [IndexOp::Push('x'), IndexOp::Push('y'), IndexOp::Remove(1), IndexOp::Remove(1)];
        let _ = list.apply_all(&mut ann, ops).unwrap();
        let _ = list.collect(&mut ann, &list.seen().clone()).unwrap();
        assert!(entries(&*list) < 20);
    }
}

#[test]
fn two_collections_remove_all_corrections() {
    let [mut ann] = replicas();
    let mut list = Text::default();
    let _ = list.apply(&mut ann, IndexOp::Push('a')).unwrap();
    let _ =
        list.apply_all(&mut ann, (0..100).flat_map(|_| [IndexOp::Push('x'), IndexOp::Remove(1)])).unwrap();
    for _ in 0..2 {
        let _ = list.collect(&mut ann, &list.seen().clone()).unwrap();
    }
    assert_eq!(entries(&*list), 2);
}
