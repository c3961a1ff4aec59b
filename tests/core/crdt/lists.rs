//! Lists: against a vector, under any delivery, at size, in maps, and their tombstones.

use quorate::clock::Epoch;
use quorate::crdt::{Crdt, Delta, DotStore, LwwMap, MapOp, OrMap, Refusal, Replica};
use quorate::id::NodeId;
use serde_json::json;

use crate::indexed::{IndexOp, IndexedList};

pub use crate::history::dice;

type Numbers = Crdt<IndexedList<usize>>;

pub fn replicas<const N: usize>() -> [Replica; N] {
    std::array::from_fn(|node| Replica::new(NodeId(node as u64), Epoch(7)))
}

/// Draws an operation, and applies it to `model`.
fn edit(model: &mut Vec<usize>, value: usize, draw: &mut impl FnMut(usize) -> usize) -> IndexOp<usize> {
    if model.is_empty() || draw(2) == 0 {
        let index = draw(model.len() + 1);
        model.insert(index, value);
        return IndexOp::Insert(index, value);
    }
    let (from, to) = (draw(model.len()), draw(model.len()));
    let item = model.remove(from);
    if draw(2) == 0 {
        return IndexOp::Remove(from);
    }
    model.insert(to, item);
    IndexOp::Move { from, to }
}

pub fn entries(store: &impl DotStore) -> usize {
    let mut dots = Vec::new();
    store.dots(&mut dots);
    dots.len()
}

#[test]
fn edits_act_as_on_a_vector_and_converge_in_any_order() {
    for seed in 0..20 {
        let (mut draw, mut replicas) = (dice(seed), replicas::<3>());
        let (mut states, mut deltas) = (<[Numbers; 3]>::default(), Vec::new());
        for value in 0..300 {
            let at = draw(3);
            match draw(8) {
                0 => _ = states[at].merge(&states[draw(3)].clone()).unwrap(),
                1 => _ = states[at].join_patch(&states[draw(3)].patch(states[at].seen())).unwrap(),
                2 if !deltas.is_empty() => _ = states[at].join(&deltas[draw(deltas.len())]),
                _ => {}
            }
            let mut model: Vec<usize> = states[at].iter().copied().collect();
            deltas.push(states[at].apply(&mut replicas[at], edit(&mut model, value, &mut draw)).unwrap());
            assert!(states[at].iter().eq(&model) && states[at].len() == model.len(), "seed {seed}");
        }
        let (mut shuffled, mut group) = (Numbers::default(), Delta::default());
        while !deltas.is_empty() {
            let delta = deltas.swap_remove(draw(deltas.len()));
            shuffled.join(&delta);
            group.join(&delta);
        }
        let loaded = Numbers::from_saved(&shuffled.save().unwrap()).unwrap();
        for mut state in states.into_iter().chain([loaded]) {
            state.join(&group);
            assert!(state == shuffled && state.iter().eq(shuffled.iter()), "seed {seed}");
        }
    }
}

/// A load builds the index at once, and a join extends it.
#[test]
fn a_loaded_list_reads_and_continues_like_the_saved_one() {
    for seed in 0..20 {
        let (mut draw, mut replicas) = (dice(seed), replicas::<3>());
        let (mut states, mut deltas) = (<[Numbers; 3]>::default(), Vec::new());
        for value in 0..200 {
            let at = draw(3);
            if draw(8) == 0 {
                states[at].merge(&states[draw(3)].clone()).unwrap();
            }
            let op = edit(&mut states[at].iter().copied().collect(), value, &mut draw);
            deltas.push(states[at].apply(&mut replicas[at], op).unwrap());
        }
        let (mut joined, mut loaded) = (Numbers::default(), Numbers::default());
        while !deltas.is_empty() {
            let delta = deltas.swap_remove(draw(deltas.len()));
            joined.join(&delta);
            loaded.join(&delta);
            if draw(10) == 0 {
                loaded = Numbers::from_saved(&loaded.save().unwrap()).unwrap();
            }
            let values: Vec<_> = (0..joined.len()).map(|index| joined.get(index).unwrap()).collect();
            let (start, mut rest) = (draw(values.len() + 1), values.iter().copied());
            assert!(loaded.range(start..).eq(rest.clone().skip(start)), "seed {seed}");
            let mut both_ends = loaded.iter();
            for _ in 0..=values.len() {
                match draw(2) {
                    0 => assert_eq!(both_ends.next(), rest.next(), "seed {seed}"),
                    _ => assert_eq!(both_ends.next_back(), rest.next_back(), "seed {seed}"),
                }
            }
        }
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn deep_trees_need_no_stack_and_arrive_in_reverse() {
    const ITEMS: usize = 10_000;
    let work = || {
        for index_of in [|len| len, |_| 0, |len: usize| len / 2] {
            let ([mut replica], mut list, mut model) = (replicas(), Numbers::default(), Vec::new());
            let insert = |value| {
                model.insert(index_of(value), value);
                list.apply(&mut replica, IndexOp::Insert(index_of(value), value)).unwrap()
            };
            let deltas: Vec<_> = (0..ITEMS).map(insert).collect();
            let mut reversed = Numbers::default();
            deltas.iter().rev().for_each(|delta| _ = reversed.join(delta));
            assert!(list.iter().eq(&model) && reversed.iter().eq(&model));
            assert!(Numbers::from_saved(&list.save().unwrap()).unwrap().iter().eq(&model));
        }
    };
    std::thread::Builder::new().stack_size(128 << 10).spawn(work).unwrap().join().unwrap();
}

#[test]
fn an_id_follows_its_item_and_a_removal_wins() {
    let ([mut ann, mut bob], mut here) = (replicas(), Numbers::default());
    let _ = here.apply_all(&mut ann, (0..4).map(IndexOp::Push)).unwrap();
    let (mut there, [first, second]) = (here.clone(), [0, 1].map(|index| here.id(index).unwrap()));
    let ops = [IndexOp::MoveItem { item: first, to: 3 }, IndexOp::MoveItem { item: second, to: 1 }];
    let moves = here.apply_all(&mut ann, ops).unwrap();
    assert!(here.iter().eq(&[2, 1, 3, 0]) && here.index_of(first) == Some(3));
    let ops = [IndexOp::RemoveItem(second), IndexOp::MoveItem { item: first, to: 1 }];
    let others = there.apply_all(&mut bob, ops).unwrap();
    assert_eq!(here.join_reporting(&others), [first, second]);
    there.join(&moves);
    assert!(here.iter().eq(&[2, 0, 3]) && there.iter().eq(here.iter()));
    assert!(here.range(1..9).eq(&[0, 3]) && here.range(..=0).eq(&[2]) && here.index_of(second).is_none());

    for op in [IndexOp::RemoveItem(second), IndexOp::MoveItem { item: second, to: 0 }] {
        assert!(here.apply(&mut ann, op).unwrap().is_empty());
    }
    for op in [IndexOp::Insert(4, 0), IndexOp::Remove(3), IndexOp::Move { from: 0, to: 3 }] {
        assert_eq!(here.apply(&mut ann, op), Err(Refusal::OutOfRange));
    }
    assert_eq!(here, there);
}

#[test]
fn a_removed_list_is_hidden_and_orders_concurrent_items() {
    macro_rules! check {
        ($map:ty) => {
            let ([mut ann, mut bob], mut here) = (replicas(), Crdt::<$map>::default());
            let insert = |index, value| MapOp::Update(0, IndexOp::Insert(index, value));
            let _ = here.apply_all(&mut ann, [insert(0, 'a'), insert(1, 'b')]).unwrap();
            let mut there = here.clone();
            let _ = here.apply(&mut ann, MapOp::Remove(0)).unwrap();
            here = Crdt::from_saved(&here.save().unwrap()).unwrap();
            assert!(here.get(&0).is_none() && here.len() == 0);

            bob.set_wall_time(1000);
            here.join(&there.apply_all(&mut bob, [insert(2, 'z'), insert(1, 'y'), insert(0, 'x')]).unwrap());
            assert!(here.get(&0).unwrap().iter().eq(&['x', 'y', 'z']));

            let _ = here.apply(&mut ann, MapOp::Remove(0)).unwrap();
            for _ in 0..2 {
                let _ = here.collect(&mut ann, &here.seen().clone()).unwrap();
            }
            assert_eq!(entries(&*here), 0);
        };
    }
    check!(OrMap<u8, IndexedList<char>>);
    check!(LwwMap<u8, IndexedList<char>>);
}

#[test]
fn an_update_after_a_lost_one_retains_the_places() {
    let ([mut ann, mut bob], mut here) = (replicas(), Crdt::<LwwMap<u8, IndexedList<char>>>::default());
    let (mut there, push) = (here.clone(), |value| MapOp::Update(0, IndexOp::Push(value)));
    bob.set_wall_time(1000);
    let _ = here.apply(&mut ann, push('a')).unwrap();
    let _ = there.apply(&mut bob, MapOp::Remove(0)).unwrap();
    here.merge(&there).unwrap();
    there.merge(&here).unwrap();
    there.join(&here.apply(&mut ann, push('b')).unwrap());
    assert!(here == there && here.get(&0).unwrap().iter().eq(&['b']));
}

#[test]
fn a_collection_does_not_disturb_concurrent_edits() {
    for seed in 0..20 {
        let (mut draw, [mut ann, mut bob]) = (dice(seed), replicas());
        let (mut here, mut model) = (Numbers::default(), Vec::new());
        let _ = here.apply_all(&mut ann, (0..60).map(|value| edit(&mut model, value, &mut draw))).unwrap();
        let before_removal = here.seen().clone();
        let _ = here.apply_all(&mut ann, [IndexOp::Push(0), IndexOp::Remove(model.len())]).unwrap();
        assert!(here.collect(&mut ann, &before_removal).unwrap().is_empty());

        let mut there = here.clone();
        let collection = here.collect(&mut ann, there.seen()).unwrap();
        assert!(entries(&*here) < entries(&*there));
        let edits = (60..90).map(|value| edit(&mut model, value, &mut draw));
        here.join(&there.apply_all(&mut bob, edits).unwrap());
        there.join(&collection);
        assert!(here == there && here.iter().eq(&model) && there.iter().eq(&model), "seed {seed}");
    }
}

#[test]
fn places_that_form_a_cycle_lose_no_item() {
    let ([mut replica], mut list) = (replicas(), Numbers::default());
    let _ = list.apply_all(&mut replica, (0..3).map(IndexOp::Push)).unwrap();
    for parent in [1, 5] {
        let mut state = serde_json::to_value(&list).unwrap();
        let anchor = state.pointer_mut("/store/places/0/1/0/1/anchor").unwrap();
        *anchor = json!({ "RightOf": { "To": { "actor": replica.actor(), "seq": parent } } });
        let damaged: Numbers = serde_json::from_value(state).unwrap();
        let mut items: Vec<_> = damaged.iter().copied().collect();
        items.sort_unstable();
        assert_eq!(items, [0, 1, 2]);
    }
}
