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

#[test]
fn a_measure_counts_each_large_value_once() {
    let mut table = Table::default();
    (0..5000).for_each(|number| _ = table.insert(key(number), String::new()));
    let (before, range) = (table.clone(), KeyRange { start: key(1000), end: Some(key(4000)) });
    for (large, number) in (1..).zip((1000..4000).step_by(71)) {
        table.get_mut(&key(number)).unwrap().push_str(&"x".repeat(100_000));
        assert_eq!(table.measure(&range).bytes, 9000 + large * 100_002);
    }
    (1000..4000).for_each(|number| table.get_mut(&key(number)).unwrap().clear());
    assert_eq!(table.measure(&range).bytes, 9000);
    assert_eq!(table, before);
}

#[cfg(feature = "cbor")]
#[test]
fn a_value_that_postcard_cannot_write_has_a_size() {
    #[derive(Clone, serde::Serialize, serde::Deserialize)]
    struct Open {
        #[serde(flatten)]
        fields: BTreeMap<String, String>,
    }
    let mut table = Table::default();
    table.insert(key(0), Open { fields: [("text".into(), "x".repeat(1000))].into() });
    assert!(table.measure(&KeyRange::all()).bytes > 1000);
}

#[test]
fn the_last_key_of_a_range_is_the_highest_of_its_length() {
    let bytes = [0, 1, 254, 255];
    let pairs = bytes.iter().flat_map(|first| bytes.map(|second| vec![*first, second]));
    let ends = pairs.chain(bytes.map(|byte| vec![byte])).chain([vec![], vec![1, 0, 0], vec![1, 1, 7]]);
    let keys = (0..=u16::MAX).map(key).chain((0..=255).map(|byte| Key::ordered([byte])));
    let keys = Vec::from_iter(keys.chain([Key::default()]));
    for end in ends.map(Key::ordered).map(Some).chain([None]) {
        for start in [Key::default(), Key::ordered([1, 1, 1])] {
            let range = KeyRange { start, end: end.clone() };
            assert_eq!(range.last(2).as_ref(), keys.iter().filter(|key| range.contains(key)).max());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::tier::cases(12)))]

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
            let bytes = |(_, value): (&Key, &u16)| if *value < 128 { 3 } else { 4 };
            assert_eq!(table.measure(&range).bytes, table.range(&range).map(bytes).sum::<u64>());
            assert_eq!(table.measure(&KeyRange::all()).bytes, map.iter().map(bytes).sum::<u64>());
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
