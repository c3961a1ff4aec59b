//! The conformance suite for stores: compares a [`BlockingStore`] with the reference, [`Image`].

use alloc::borrow::ToOwned;
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};
use core::fmt::Display;

use super::Random;
use crate::durable::{DurableState, Identity, Image, Record};
use crate::id::{CellId, ClusterId, LogId, NodeId};
use crate::node::BlockingStore;

type Batch = Vec<Record<String, String>>;

const IDS: [u8; 4] = [0, 1, 2, u8::MAX];

/// The rules that decide at which index a store must accept an append. They are easy to get wrong, and a
/// store that does so fails only at a later append, so the message about a rejected append includes them.
const INDEX_RULES: &str = "A log that was never written accepts an append at any index, and ignores `Truncate` \
    and `Discard`. Any other log has a first and a next index, even without entries. `Truncate` lowers the next \
    index to `from`, but not below the first index. `Discard` raises both to at least `upto + 1`. An append \
    without entries does nothing, at any index";

/// Checks that an implementation of [`BlockingStore`] has the semantics of [`Image`], also after it is opened again.
///
/// `create` returns a new, empty store. `reopen` closes a store, and opens its data again. The suite covers cells, appends,
/// truncation, discarding, the next index of an empty log, large values, a long log, the limits of loads, invalid records and
/// the owner. It cannot see whether a store really syncs, or whether it detects damage. To check an asynchronous store, wrap it
/// in a type that waits for each call.
///
/// # Panics
/// If the store violates a rule. The message names the rule.
pub fn check_blocking_store<S>(mut create: impl FnMut() -> S, mut reopen: impl FnMut(S) -> S)
where
    S: BlockingStore<String, String, Error: Display>,
{
    check_owner(create(), &mut reopen);
    for (case, batches) in cases() {
        let (mut store, mut image) = (create(), Image::default());
        compare(&store, &image, "a new store");
        for (number, batch) in batches.into_iter().enumerate() {
            let case = format!("{case}, batch {number}");
            if let Err(error) = store.persist(&batch) {
                let appends = batch.iter().any(|record| matches!(record, Record::Append { .. }));
                let rules =
                    if appends { format!("\nThe rules for indices: {INDEX_RULES}.") } else { String::new() };
                panic!("{case}: a valid batch is rejected: {error}{rules}");
            }
            batch.into_iter().for_each(|record| image.apply(record).expect("the cases are valid"));
            compare(&store, &image, &case);
            store = reopen(store);
            compare(&store, &image, &format!("{case}, opened again"));
        }
    }
    for log in IDS.map(LogId) {
        let invalid = [append(log, 9, 1), append(log, 6, 1), Record::Discard { log, upto: u64::MAX }];
        invalid.into_iter().for_each(|record| check_invalid(create(), &mut reopen, log, record));
    }
}

/// A store may get its owner when it is created. Any other store must keep the owner that a node gives it.
fn check_owner<S: BlockingStore<String, String, Error: Display>>(
    mut store: S,
    reopen: &mut impl FnMut(S) -> S,
) {
    let given =
        store.owner().unwrap_or_else(|error| panic!("the owner of a new store is unreadable: {error}"));
    let owner = given.unwrap_or(Identity { cluster: ClusterId(u64::MAX), node: NodeId(7) });
    store.set_owner(owner).unwrap_or_else(|error| panic!("the owner is rejected: {error}"));
    let store = reopen(store);
    assert!(store.owner() == Ok(Some(owner)), "the owner differs after the store is opened again");
    compare(&store, &Image::default(), "a store with only an owner");
}

fn put(cell: u8, value: &str) -> Record<String, String> {
    Record::Put { cell: CellId(cell), value: value.to_owned() }
}

fn append(log: LogId, index: u64, count: u64) -> Record<String, String> {
    let entries = (0..count).map(|offset| format!("{offset} of {count} from {index} in {log}")).collect();
    Record::Append { log, index, entries }
}

fn cases() -> Vec<(String, Vec<Batch>)> {
    let remove = |cell| Record::Remove { cell: CellId(cell) };
    let cells = vec![
        vec![put(0, "a"), put(u8::MAX, ""), put(0, "b"), remove(2)],
        vec![],
        vec![remove(0), put(1, &"large".repeat(60_000)), remove(u8::MAX), put(u8::MAX, "c")],
    ];
    let mut cases = vec![("cells".to_owned(), cells), ("random records".to_owned(), random_batches())];
    cases.push(("a long log".to_owned(), long_log()));
    for log in [LogId(0), LogId(1)] {
        let (truncate, discard) =
            (|from| Record::Truncate { log, from }, |upto| Record::Discard { log, upto });
        let large = |index| Record::append(log, index, "large".repeat(60_000));
        let logs = [
            (
                "a log begins at any index",
                vec![vec![truncate(0), discard(50), append(log, 3, 0)], vec![append(log, 7, 3)]],
            ),
            (
                "truncation",
                vec![vec![append(log, 1, 5), truncate(4), append(log, 4, 3)], vec![truncate(9), truncate(6)]],
            ),
            (
                "a truncation of all entries",
                vec![vec![append(log, 5, 2)], vec![truncate(0)], vec![append(log, 5, 1)]],
            ),
            (
                "a discard beyond the end",
                vec![
                    vec![append(log, 1, 4), discard(2)],
                    vec![discard(9), discard(3)],
                    vec![append(log, 10, 1)],
                ],
            ),
            ("the highest index", vec![vec![append(log, u64::MAX - 1, 2)], vec![truncate(u64::MAX)]]),
            ("a replaced entry", vec![vec![append(log, 1, 2), truncate(2), append(log, 2, 1)]]),
            ("large entries", vec![vec![large(1), append(log, 2, 2), large(4)]]),
        ];
        cases.extend(logs.map(|(case, batches)| (format!("{case} ({log})"), batches)));
    }
    cases
}

/// More entries than a page of a scan or of a deletion usually has. In their middle, the four low bytes of the index wrap around, so
/// keys that are too short or in a wrong byte order sort differently.
fn long_log() -> Vec<Batch> {
    const WRAP: u64 = 1 << 32;
    let log = LogId(0);
    vec![
        vec![append(log, WRAP - 550, 1100)],
        vec![Record::Truncate { log, from: WRAP - 540 }],
        vec![append(log, WRAP - 540, 1100), Record::Discard { log, upto: WRAP + 550 }],
    ]
}

fn random_batches() -> Vec<Batch> {
    let (mut random, mut image) = (Random::Seeded(1), Image::default());
    let mut below = move |bound: u8| u8::try_from(random.draw() % u32::from(bound)).unwrap_or(0);
    let mut next_valid = move || loop {
        let id = IDS[usize::from(below(4))];
        let (log, near) = (LogId(id), image.last_index(LogId(id)).unwrap_or(20) + 1);
        let before = near.saturating_sub(below(8).into());
        let record = match below(8) {
            0 => put(id, &"v".repeat(below(200).into())),
            1 => Record::Remove { cell: CellId(id) },
            2 => Record::Truncate { log, from: before },
            3 => Record::Discard { log, upto: before.saturating_sub(3) },
            _ => append(log, near, below(6).into()),
        };
        if image.apply(record.clone()).is_ok() {
            return record;
        }
    };
    (0..20).map(|_| (0..6).map(|_| next_valid()).collect()).collect()
}

fn check_invalid<S: BlockingStore<String, String, Error: Display>>(
    mut store: S,
    reopen: &mut impl FnMut(S) -> S,
    log: LogId,
    invalid: Record<String, String>,
) {
    let (case, mut image) = (format!("{invalid:?} after the entries 5 and 6"), Image::default());
    store.persist(&[append(log, 5, 2)]).unwrap_or_else(|error| panic!("a valid batch is rejected: {error}"));
    image.apply(append(log, 5, 2)).expect("the log is new");
    assert!(store.persist(&[invalid, put(0, "later")]).is_err(), "{case}: an invalid record is accepted");
    assert!(store.persist(&[put(1, "later")]).is_err(), "{case}: a write after a failed one is accepted");
    compare(&reopen(store), &image, &case);
}

/// At most `limit` entries.
fn entries(
    stored: &impl DurableState<String, String>,
    log: LogId,
    from: u64,
    limit: usize,
) -> Vec<(u64, String)> {
    let mut found = Vec::new();
    let visited = stored.entries(log, from, &mut |index, entry| {
        found.push((index, entry));
        found.len() < limit
    });
    visited.unwrap_or_else(|error| panic!("{log} is unreadable from {from}: {error}"));
    found
}

fn compare(
    store: &impl BlockingStore<String, String, Error: Display>,
    image: &Image<String, String>,
    case: &str,
) {
    for (cell, log) in IDS.map(|id| (CellId(id), LogId(id))) {
        assert!(store.cell(cell) == image.cell(cell), "{case}: {cell} differs");
        assert!(store.last_entry(log) == image.last_entry(log), "{case}: the last entry of {log} differs");
        let first = image.log(log).next().map_or(1, |(index, _)| index);
        let last = image.last_index(log).unwrap_or(1);
        for from in [0, first.saturating_sub(1), first, first.midpoint(last), last.saturating_add(1)] {
            for limit in [1, usize::MAX] {
                let is_equal = entries(store, log, from, limit) == entries(image, log, from, limit);
                assert!(is_equal, "{case}: a visit of {log} from {from} differs");
            }
            for (upto, max_bytes) in [(from.saturating_add(1), usize::MAX), (u64::MAX, 0), (u64::MAX, 70)] {
                let case = format!("{case}: a load of {log} from {from} to {upto} with {max_bytes} bytes");
                let mut found = vec!["earlier".to_owned()];
                store
                    .fetch(log, from..=upto, max_bytes, &mut found)
                    .unwrap_or_else(|error| panic!("{case}: {error}"));
                let all: Vec<_> = image.range(log, from..=upto).cloned().collect();
                assert!(found.first().is_some_and(|first| first == "earlier"), "{case} must only append");
                let found = &found[1..];
                assert!(all.starts_with(found), "{case} returns other entries");
                assert!(found.is_empty() == all.is_empty(), "{case} must return the first entry");
                let bytes: usize = found.iter().map(String::len).sum();
                assert!(found.len() <= 1 || bytes <= max_bytes, "{case} exceeds the limit");
            }
        }
    }
}
