//! Slots, and the table against a `BTreeMap`.

use std::collections::BTreeMap;

use proptest::prelude::*;
use quorate::sharding::{Key, KeyRange, Partitioning, Table, slot_of};

#[test]
fn slots_are_those_of_redis_cluster() {
    assert_eq!([&b"123456789"[..], b"foo", b"somekey", b""].map(slot_of), [0x31c3, 12182, 11058, 0]);
    for (name, hashed) in [("{ann}.cart", "ann"), ("a{b}{c}", "b"), ("a{{b}}", "{b")] {
        assert_eq!(slot_of(name.as_bytes()), slot_of(hashed.as_bytes()));
    }
    assert_ne!(slot_of(b"a{}{b}"), slot_of(b"b"));
    assert_eq!(Key::slot("foo").slot_parts(), (12182, &b"foo"[..]));
    assert_eq!(Partitioning::Slots.boundary(&Key::slot("foo")), Key::slot_start(12182));
    assert_eq!(KeyRange::all().slots(), 0..=16_383);
}

fn key(number: u16) -> Key {
    Key::ordered(number.to_be_bytes())
}

#[test]
fn a_measure_has_the_size_and_the_middle() {
    let mut table = Table::default();
    (0..5000).for_each(|number| _ = table.insert(key(number), [0_u8; 8]));
    let measure = table.measure(&KeyRange { start: key(1000), end: Some(key(4000)) });
    assert_eq!((measure.keys, measure.bytes, measure.middle), (3000, 30_000, Some(key(2500))));
    assert_eq!(table.measure(&KeyRange { start: key(9), end: Some(key(3)) }).keys, 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    /// Runs of keys make the tree three levels deep, and empty it again.
    #[test]
    fn a_table_and_its_clones_act_like_btree_maps(
        runs in prop::collection::vec((0..4_u8, 0..3000_u16, 1..1500_u16, 1..4_usize), 1..24),
    ) {
        let (mut table, mut map, mut clones) = (Table::default(), BTreeMap::new(), Vec::new());
        for (kind, start, len, step) in runs {
            let range = KeyRange { start: key(start), end: Some(key(start + len)) };
            let keys = (start..start + len).rev().step_by(step).map(key);
            match kind {
                0 => keys.for_each(|key| assert_eq!(table.remove(&key), map.remove(&key))),
                1 => {
                    let limit = usize::from(len) / step;
                    let dropped = Vec::from_iter(map.keys().filter(|it| range.contains(it)).take(limit).cloned());
 dropped.iter().for_each(|key| _ = map.remove(key));
                    assert_eq!(table.drop_range(&range, limit), dropped.len());
                }
                _ => keys.for_each(|key| assert_eq!(table.insert(key.clone(), len), map.insert(key, len))),
            }
            for value in table.get_mut(&key(start)).into_iter().chain(map.get_mut(&key(start))) {
                *value += 1;
            }
            assert!(table.range(&range).eq(map.range(key(start)..key(start + len))));
            assert_eq!((table.len(), table.nth(len.into())), (map.len(), map.iter().nth(len.into())));
            clones.push((table.clone(), map.clone()));
        }
        assert!(map.iter().all(|(key, value)| table.get(key) == Some(value)));
        assert!(clones.into_iter().all(|(table, map)| table.into_iter().eq(map)));
    }
}

#[test]
fn a_snapshot_and_the_next_change_copy_one_path() {
    let mut table = Table::default();
    (0..30_000).for_each(|number| _ = table.insert(key(number), vec![0_u8; 100]));
    let copied = allocation_counter::measure(|| {
        let _snapshot = table.clone().into_iter();
        table.get_mut(&key(777)).unwrap().push(1);
    });
    assert!(copied.bytes_total < 8192, "{copied:?}");
}
