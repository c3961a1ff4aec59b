//! A ledger's timers behave as a map, whether they are few or thousands.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use quorate::ledger::Timers;
use quorate::time::Time;

fn assert_same(timers: &Timers<u64>, map: &BTreeMap<u64, Time>) {
    let expected = Vec::from_iter(map.iter().map(|(timer, due)| (*timer, *due)));
    assert_eq!(Vec::from_iter(timers.iter()), expected);
    assert_eq!(timers.iter().skip(1).len(), map.len().saturating_sub(1));

    // These timers have another history, and so another form in memory.
    let mut rebuilt = Timers::new();
    expected.iter().rev().for_each(|(timer, due)| rebuilt.set(*timer, *due));
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    assert_eq!(*timers, rebuilt);
    assert_eq!(hasher.hash_one(timers), hasher.hash_one(&rebuilt));
    #[cfg(feature = "serde")]
    {
        let json = serde_json::to_value(timers).unwrap();
        assert_eq!(json, serde_json::json!({ "set": expected }));
        assert_eq!(serde_json::from_value::<Timers<u64>>(json).unwrap(), rebuilt);
    }
    if let Some((timer, due)) = expected.last() {
        rebuilt.set(*timer, Time(due.0 + 1));
        assert_ne!(*timers, rebuilt);
        assert_ne!(hasher.hash_one(timers), hasher.hash_one(&rebuilt));
    }
}

#[test]
fn timers_agree_with_a_map_as_they_grow_and_shrink() {
    let mut state = 1_u64;
    let mut below = |limit: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) % limit
    };
    let mut timers = Timers::new();
    let mut map = BTreeMap::new();
    // With few due times, many timers tie. 4,500 timers need a tree of three levels.
    for (size, times) in [(40, 3), (4500, 100_000), (200, 5)] {
        for (is_growing, sets_in_ten) in [(true, 8), (false, 2)] {
            while if is_growing { map.len() < size } else { !map.is_empty() } {
                let (timer, due) = (below(4 * size as u64), Time(below(times)));
                if below(10) < sets_in_ten {
                    timers.set(timer, due);
                    map.insert(timer, due);
                } else if below(2) == 0 {
                    let timer = map.range(timer..).next().filter(|_| below(4) > 0).map_or(timer, |it| *it.0);
                    timers.cancel(timer);
                    map.remove(&timer);
                } else {
                    let next = map.iter().map(|(timer, due)| (*due, *timer)).min();
                    assert_eq!(timers.next_due(), next.map(|(due, _)| due));
                    let expired = next.filter(|(next, _)| *next <= due).map(|(_, timer)| timer);
                    assert_eq!(timers.expire(due), expired);
                    expired.map(|timer| map.remove(&timer));
                }
                if map.len() < 40 || below(200) == 0 {
                    assert_same(&timers, &map);
                }
            }
        }
    }
}
