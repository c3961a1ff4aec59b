//! A splice equals the single operations that it stands for, and `splice_ops` replaces the items that were read.

use std::ops::Range;

use proptest::prelude::*;
use quorate::crdt::{Crdt, Delta, Refusal, Replica};
use quorate::wire;

use crate::indexed::{IndexOp, IndexedList};
use crate::lists::replicas;
use crate::network::encoded;

type Numbers = Crdt<IndexedList<usize>>;
type Ops = Vec<IndexOp<usize>>;

const NODES: usize = 3;

/// Indices and choices are reduced to those that exist.
#[derive(Clone, Debug)]
enum Step {
    /// One change: the index of each splice, and how many items it removes and inserts.
    Edit {
        splices: Vec<(usize, usize, usize)>,
        is_refused: bool,
    },
    Move(usize, usize),
    /// Joins any delta, also before its causes.
    Join(usize),
    Merge(usize),
    Compact,
    Load,
}

fn steps() -> impl Strategy<Value = Vec<(usize, Step)>> {
    let index = || 0..1000usize;
    let count = || prop_oneof![2 => 0..4usize, 1 => 0..140usize];
    let splices = prop::collection::vec((index(), count(), count()), 1..3);
    let step = prop_oneof![
        6 => (splices, prop::bool::weighted(0.15)).prop_map(|(splices, is_refused)| Step::Edit { splices, is_refused }),
        2 => (index(), index()).prop_map(|(from, to)| Step::Move(from, to)),
        2 => index().prop_map(Step::Join),
        2 => (0..NODES).prop_map(Step::Merge),
        1 => Just(Step::Compact),
        1 => Just(Step::Load),
    ];
    prop::collection::vec((0..NODES, step), 10..40)
}

fn as_splice(index: usize, remove: usize, values: Vec<usize>) -> Ops {
    vec![IndexOp::Splice { index, remove, values }]
}

fn as_single_operations(index: usize, remove: usize, values: Vec<usize>) -> Ops {
    let insertions = (index..).zip(values).map(|(index, value)| IndexOp::Insert(index, value));
    vec![IndexOp::Remove(index); remove].into_iter().chain(insertions).collect()
}

struct Editors {
    express: fn(usize, usize, Vec<usize>) -> Ops,
    lists: [Numbers; NODES],
    authors: [Replica; NODES],
    deltas: Vec<Delta<IndexedList<usize>>>,
}

impl Editors {
    fn new(express: fn(usize, usize, Vec<usize>) -> Ops) -> Self {
        Self { express, lists: Default::default(), authors: replicas(), deltas: vec![Delta::default()] }
    }

    fn step(&mut self, at: usize, step: &Step) {
        let list = &mut self.lists[at];
        let author = &mut self.authors[at];
        match *step {
            Step::Edit { ref splices, is_refused } => self.edit(at, splices, is_refused),
            Step::Move(from, to) => {
                let len = list.len().max(1);
                self.deltas.extend(list.apply(author, IndexOp::Move { from: from % len, to: to % len }));
            }
            Step::Join(choice) => {
                let bytes = encoded(&self.deltas[choice % self.deltas.len()].packed());
                list.join(&wire::decode(&bytes).unwrap());
            }
            Step::Merge(from) => _ = self.lists[at].merge(&self.lists[from].clone()).unwrap(),
            Step::Compact => self.deltas.push(list.compact(author, &list.clone()).unwrap()),
            Step::Load => {
                let loaded = Numbers::from_saved(&list.save().unwrap()).unwrap();
                assert!(loaded.iter().eq(list.iter()) && loaded.len() == list.len());
                *list = loaded;
            }
        }
    }

    fn edit(&mut self, at: usize, splices: &[(usize, usize, usize)], is_refused: bool) {
        let list = &mut self.lists[at];
        let author = &mut self.authors[at];
        let before: Vec<usize> = list.iter().copied().collect();
        let mut expected = before.clone();
        let mut new_values = self.deltas.len() * 1000..;
        let mut ops = Ops::new();
        for &(index, remove, insert) in splices {
            let index = index % (expected.len() + 1);
            let remove = remove.min(expected.len() - index);
            let values: Vec<usize> = new_values.by_ref().take(insert).collect();
            expected.splice(index..index + remove, values.clone());
            ops.extend((self.express)(index, remove, values));
        }
        if is_refused {
            ops.push(IndexOp::Remove(usize::MAX));
            expected = before;
        }
        let result =
            if ops.len() == 1 { list.apply(author, ops.remove(0)) } else { list.apply_all(author, ops) };
        assert_eq!(result.is_err(), is_refused);
        assert!(list.iter().eq(&expected) && list.len() == expected.len());
        self.deltas.extend(result);
    }
}

/// Equality ignores the index, so the order is compared too.
#[track_caller]
fn assert_same(left: &Numbers, right: &Numbers) {
    assert!(left == right, "the entries differ");
    assert!(left.iter().eq(right.iter()), "the order differs");
    assert!(left.save() == right.save(), "the saved bytes differ");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::tier::cases(300)))]

    #[test]
    fn a_splice_equals_its_single_operations(steps in steps()) {
        let mut spliced = Editors::new(as_splice);
        let mut single = Editors::new(as_single_operations);
        for (at, step) in &steps {
            spliced.step(*at, step);
            single.step(*at, step);
            assert_same(&spliced.lists[*at], &single.lists[*at]);
        }
        assert_eq!(spliced.authors, single.authors);

        let mut reader = Numbers::default();
        for (left, right) in spliced.deltas.iter().zip(&single.deltas).rev() {
            assert_eq!(encoded(left), encoded(right));
            assert_eq!(encoded(&left.packed()), encoded(&right.packed()));
            reader.join(left);
        }
        let mut merged = Numbers::default();
        single.lists.iter().for_each(|list| _ = merged.merge(list).unwrap());
        assert!(reader == merged && reader.iter().eq(merged.iter()));
    }
}

#[test]
fn a_splice_beyond_the_end_changes_nothing() {
    let [mut ann] = replicas();
    let mut list = Numbers::default();
    let _ = list.apply_all(&mut ann, as_splice(0, 0, vec![1, 2, 3])).unwrap();
    let before = list.clone();
    for (index, remove) in [(2, 2), (4, 0), (1, usize::MAX), (usize::MAX, 1)] {
        for values in [vec![], vec![9]] {
            assert_eq!(
                list.apply(&mut ann, IndexOp::Splice { index, remove, values }),
                Err(Refusal::OutOfRange)
            );
        }
    }
    assert!(list.apply_all(&mut ann, as_splice(3, 0, vec![])).unwrap().is_empty());
    assert_same(&list, &before);
}

/// Two processes use one epoch, and a third has inserted beside a dot that the second is yet to create.
#[test]
fn a_splice_adopts_a_place_that_awaits_its_dot() {
    let [mut ann, mut bob] = replicas();
    let mut fork = Numbers::default();
    let _ = fork.apply_all(&mut ann, as_splice(0, 0, vec![0; 9])).unwrap();
    let early = fork.apply(&mut bob, IndexOp::Insert(4, 99)).unwrap();
    let [spliced, single] = [as_splice, as_single_operations].map(|express| {
        let [mut twin] = replicas();
        let mut list = Numbers::default();
        let _ = list.apply(&mut twin, IndexOp::Push(0)).unwrap();
        list.join(&early);
        let _ = list.apply_all(&mut twin, express(1, 0, (1..9).collect())).unwrap();
        list
    });
    assert_same(&spliced, &single);
}

/// Ann prepares a splice of `abcd`, and applies it after Bob's operation has arrived.
fn splice_after(range: Range<usize>, values: &str, from_bob: IndexOp<char>) -> String {
    let [mut ann, mut bob] = replicas();
    let mut text = Crdt::<IndexedList<char>>::default();
    let _ = text.apply_all(&mut ann, "abcd".chars().map(IndexOp::Push)).unwrap();
    let ops = text.splice_ops(range, values.chars()).unwrap();
    text.join(&text.clone().apply(&mut bob, from_bob).unwrap());
    let _ = text.apply_all(&mut ann, ops).unwrap();
    text.iter().collect()
}

#[test]
fn splice_ops_replace_the_items_that_were_read() {
    let cases = [
        (1..3, "XY", IndexOp::Insert(0, '-'), "-aXYd"),
        (1..3, "XY", IndexOp::Remove(0), "XYd"),
        (1..3, "XY", IndexOp::Remove(1), "aXYd"),
        (1..3, "XY", IndexOp::Insert(2, '-'), "aXY-d"),
        (1..3, "", IndexOp::Insert(0, '-'), "-ad"),
        (2..4, "XY", IndexOp::Push('-'), "abXY-"),
        (0..0, "XY", IndexOp::Remove(0), "XYbcd"),
        (2..2, "XY", IndexOp::Insert(0, '-'), "-abXYcd"),
        (4..4, "XY", IndexOp::Remove(0), "bcdXY"),
        (0..4, "X", IndexOp::Splice { index: 0, remove: 4, values: Vec::new() }, "X"),
    ];
    for (range, values, from_bob, expected) in cases {
        assert_eq!(
            splice_after(range.clone(), values, from_bob.clone()),
            expected,
            "{range:?}, {from_bob:?}"
        );
    }
}

#[test]
fn a_keystroke_stays_with_the_word_that_is_being_typed() {
    assert_eq!(splice_after(2..2, "X", IndexOp::Insert(2, '-')), "abX-cd");
    assert_eq!(splice_after(4..4, "X", IndexOp::Push('-')), "abcdX-");
}

#[test]
fn splice_ops_reject_a_range_outside_the_list() {
    let [mut ann] = replicas();
    let mut list = Numbers::default();
    let _ = list.apply_all(&mut ann, list.splice_ops(0..0, [1, 2, 3]).unwrap()).unwrap();
    for (start, end) in [(2, 4), (4, 4), (2, 1), (0, usize::MAX)] {
        assert_eq!(list.splice_ops(start..end, [9]), Err(Refusal::OutOfRange), "{start}..{end}");
    }
    assert_eq!(list.splice_ops(3..3, []), Ok(Vec::new()));
}

#[test]
fn a_paste_by_splice_ops_is_stored_as_a_run() {
    let [mut ann] = replicas();
    let mut text = Crdt::<IndexedList<u8>>::default();
    for range in [0..0, 250..250, 100..110] {
        let _ = text.apply_all(&mut ann, text.splice_ops(range, [7; 500]).unwrap()).unwrap();
    }
    let bytes = text.save().unwrap().len();
    assert!(bytes < text.len() + 300, "{bytes}");
}

/// The guide to lists states this cost.
#[test]
fn a_removal_takes_bounded_memory_for_each_item() {
    const ITEMS: usize = 10_000;

    let [mut ann, bob, carl] = replicas();
    let mut text = Crdt::<IndexedList<char>>::default();
    let _ = text.apply(&mut ann, IndexOp::Splice { index: 0, remove: 0, values: vec!['a'; ITEMS] }).unwrap();
    let by_index = vec![IndexOp::Splice { index: 0, remove: ITEMS, values: Vec::new() }];
    let by_id = text.splice_ops(0..ITEMS, []).unwrap();
    for (ops, mut author) in [(by_index, bob), (by_id, carl)] {
        let mut text = text.clone();
        let heap = allocation_counter::measure(|| drop(text.apply_all(&mut author, ops).unwrap()));
        let bytes_per_item = heap.bytes_max / ITEMS as u64;
        println!("{bytes_per_item} bytes for each item");
        assert!(text.is_empty() && bytes_per_item < 220);
    }
}
