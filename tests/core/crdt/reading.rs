//! What an application reads: ranges, borrowed keys, changed keys, plain values and saved states.

use std::collections::BTreeSet;
use std::ops::Bound;

use quorate::crdt::{
    AddWinsSet, Crdt, GCounter, LwwMap, MapOp, MvRegister, OrMap, Plain, RemoveWinsSet, SetOp,
};
use quorate::wire::DecodeError;
use serde_json::json;

use crate::lists::{dice, replicas};

#[test]
fn ranges_and_lengths_skip_tombstones() {
    let ([mut replica], mut set) = (replicas(), Crdt::<RemoveWinsSet<usize>>::default());
    let ops = (0..400).map(|n| if n % 3 == 0 { SetOp::Remove(2 * n) } else { SetOp::Add(2 * n) });
    let _ = set.apply_all(&mut replica, ops).unwrap();
    let model: BTreeSet<usize> = (0..400).filter(|n| n % 3 != 0).map(|n| 2 * n).collect();
    assert_eq!(set.len(), model.len());
    for start in 0..810 {
        let open = (Bound::Excluded(start), Bound::Included(start + 9));
        assert!(set.range(start..start + 9).eq(model.range(start..start + 9)));
        assert!(set.range(open).eq(model.range(open)));
    }
    assert!(set.range(..5).eq(&[2, 4]));
    assert_eq!(set.range((Bound::Included(9), Bound::Excluded(2))).count(), 0);
}

#[test]
fn strings_are_found_by_str_and_shown_as_plain_json() {
    let ([mut replica], mut map) = (replicas(), Crdt::<LwwMap<String, AddWinsSet<String>>>::default());
    let add = |key: &str| MapOp::Update(key.into(), SetOp::Add("x".into()));
    let _ = map.apply_all(&mut replica, [add("a"), add("b"), add("c"), MapOp::Remove("b".into())]).unwrap();
    assert!(map.get("a").is_some_and(|set| set.contains("x") && !set.contains("y")));
    assert!(map.get("b").is_none() && map.len() == 2);
    assert!(map.range("b".to_owned()..).map(|(key, _)| key).eq(["c"]));
    assert_eq!(json!(map.plain()), json!({ "a": ["x"], "c": ["x"] }));
}

#[test]
fn joins_report_exactly_the_keys_whose_entries_change() {
    type Map = Crdt<OrMap<usize, OrMap<usize, MvRegister<usize>>>>;
    let (mut draw, mut replicas) = (dice(1), replicas::<3>());
    let (mut states, mut deltas) = (<[Map; 3]>::default(), Vec::new());
    for value in 0..1000 {
        let op = match draw(4) {
            0 => MapOp::Remove(draw(6)),
            1 => MapOp::Update(draw(6), MapOp::Remove(draw(2))),
            _ => MapOp::Update(draw(6), MapOp::Update(draw(2), value)),
        };
        let (from, to) = (draw(3), draw(3));
        deltas.push(states[from].apply(&mut replicas[from], op).unwrap());
        let (before, other) = (states[to].clone(), states[from].clone());
        let reported = match draw(8) {
            0 => states[to].merge_reporting(&other).unwrap(),
            1 => states[to].join_patch_reporting(&other.patch(before.seen())).unwrap(),
            _ => states[to].join_reporting(&deltas[value - draw(5).min(value)]),
        };
        let changed: Vec<usize> = (0..6).filter(|key| before.get(key) != states[to].get(key)).collect();
        assert_eq!(reported, changed);
    }
}

#[test]
fn damaged_saves_are_rejected() {
    let ([mut replica], mut counter) = (replicas(), Crdt::<GCounter>::default());
    let _ = counter.apply(&mut replica, 5).unwrap();
    let mut saved = counter.save().unwrap();
    assert_eq!(Crdt::from_saved(&saved), Ok(counter));
    saved[3] ^= 1;
    assert_eq!(Crdt::<GCounter>::from_saved(&saved), Err(DecodeError::Checksum));
    assert_eq!(Crdt::<GCounter>::from_saved(&[]), Err(DecodeError::Truncated));
}

#[cfg(feature = "std")]
#[test]
fn two_loads_of_one_save_share_no_dot() {
    let ([mut replica], mut counter) = (replicas(), Crdt::<GCounter>::default());
    let _ = counter.apply(&mut replica, 1).unwrap();
    let saved = counter.save().unwrap();
    for by in [10, 100] {
        let (mut loaded, mut again) = Crdt::<GCounter>::load(&saved, replica.actor().node).unwrap();
        counter.join(&loaded.apply(&mut again, by).unwrap());
    }
    assert_eq!(counter.value(), 111);
}
