//! The meaning of durable records. [`Image`] is the reference for every store.

use std::ops::RangeInclusive;

use quorate::durable::{ApplyError, DurableState, Image, Record};
use quorate::id::{CellId, LogId};

const CELL: CellId = CellId(1);
const LOG: LogId = LogId(7);

type Disk = Image<&'static str, char>;

fn put(value: &'static str) -> Record<&'static str, char> {
    Record::Put { cell: CELL, value }
}

fn append(index: u64, entry: char) -> Record<&'static str, char> {
    Record::append(LOG, index, entry)
}

fn append_all(index: u64, entries: &str) -> Record<&'static str, char> {
    Record::Append { log: LOG, index, entries: entries.chars().collect() }
}

fn truncate(from: u64) -> Record<&'static str, char> {
    Record::Truncate { log: LOG, from }
}

fn discard(upto: u64) -> Record<&'static str, char> {
    Record::Discard { log: LOG, upto }
}

/// An image with all of `records` applied. Each must be valid.
fn disk(records: impl IntoIterator<Item = Record<&'static str, char>>) -> Disk {
    let mut disk = Disk::default();
    for record in records {
        disk.apply(record.clone()).unwrap_or_else(|misfit| panic!("{record:?}: {misfit}"));
    }
    disk
}

fn entries(disk: &Disk) -> Vec<(u64, char)> {
    disk.log(LOG).map(|(index, entry)| (index, *entry)).collect()
}

#[test]
fn the_last_write_to_a_cell_wins_and_a_removed_cell_is_gone() {
    let mut disk = disk([put("old"), put("new")]);
    assert_eq!(disk.get(CELL), Some(&"new"));
    disk.apply(Record::Remove { cell: CELL }).unwrap();
    assert_eq!(disk.get(CELL), None);
    disk.apply(Record::Remove { cell: CELL }).unwrap();
    assert!(disk.is_empty(), "a removed cell leaves nothing");
}

#[test]
fn cells_and_logs_are_distinguished_by_id() {
    let mut disk = disk([put("one"), append(1, 'a')]);
    disk.apply(Record::Put { cell: CellId(2), value: "two" }).unwrap();
    disk.apply(Record::append(LogId(8), 50, 'z')).unwrap();
    assert_eq!((disk.get(CELL), disk.get(CellId(2))), (Some(&"one"), Some(&"two")));
    assert_eq!((disk.last_index(LOG), disk.last_index(LogId(8))), (Some(1), Some(50)));
    assert_eq!(disk.last_index(LogId(9)), None);
}

#[test]
fn a_log_begins_at_any_index_and_has_no_gaps() {
    let mut disk = disk([append(5, 'a'), append(6, 'b')]);
    let before = disk.clone();
    assert_eq!(disk.apply(append(8, 'c')), Err(ApplyError::Gap { expected: 7, found: 8 }));
    assert_eq!(disk.apply(append(6, 'c')), Err(ApplyError::Gap { expected: 7, found: 6 }));
    assert_eq!(disk, before, "an invalid record must change nothing");
    assert_eq!(entries(&disk), [(5, 'a'), (6, 'b')]);
    assert_eq!((disk.entry(LOG, 4), disk.entry(LOG, 5), disk.entry(LOG, 7)), (None, Some(&'a'), None));
}

#[test]
fn a_record_appends_all_of_its_entries_or_none() {
    let one_by_one = disk([append(5, 'a'), append(6, 'b'), append(7, 'c')]);
    assert_eq!(disk([append_all(5, "abc")]), one_by_one);
    assert_eq!(disk([append_all(5, "a"), append_all(6, ""), append_all(6, "bc")]), one_by_one);
    assert_eq!(disk(append_all(5, "abc").split()), one_by_one);
    assert_eq!(disk([append_all(3, "")]), Disk::default());
    let refused = [
        (disk([]), append_all(u64::MAX, "ab"), ApplyError::Exhausted),
        (disk([append(u64::MAX - 1, 'a')]), append_all(u64::MAX, "bc"), ApplyError::Exhausted),
        (one_by_one, append_all(7, "cd"), ApplyError::Gap { expected: 8, found: 7 }),
    ];
    for (mut disk, record, error) in refused {
        let before = disk.clone();
        assert_eq!((disk.apply(record), disk), (Err(error), before));
    }
}

#[test]
fn a_range_ends_before_the_first_missing_entry() {
    let disk = disk([append_all(5, "abcd"), discard(5)]);
    let read = |range| disk.range(LOG, range).collect::<String>();
    assert_eq!([read(6..=7), read(7..=u64::MAX), read(8..=8)], ["bc", "cd", "d"]);
    assert_eq!([read(5..=9), read(9..=9), read(RangeInclusive::new(7, 6))], ["", "", ""]);
    assert_eq!(disk.range(LogId(9), 0..=9).count(), 0);
}

#[test]
fn truncation_removes_the_tail_and_appends_continue_there() {
    let mut disk = disk([append(1, 'a'), append(2, 'b'), append(3, 'c'), truncate(2), append(2, 'B')]);
    assert_eq!(entries(&disk), [(1, 'a'), (2, 'B')]);
    disk.apply(truncate(9)).unwrap();
    assert_eq!(entries(&disk), [(1, 'a'), (2, 'B')], "no entry after the truncation");
}

#[test]
fn an_emptied_log_retains_its_next_index() {
    let mut disk = disk([append(5, 'a'), truncate(0)]);
    assert_eq!((disk.last_index(LOG), disk.is_empty()), (None, false));
    assert_eq!(disk.apply(append(1, 'b')), Err(ApplyError::Gap { expected: 5, found: 1 }));
    disk.apply(append(5, 'b')).unwrap();
    assert_eq!(entries(&disk), [(5, 'b')]);
}

#[test]
fn discarding_drops_the_head_and_keeps_the_indices() {
    let mut disk = disk([append(1, 'a'), append(2, 'b'), append(3, 'c'), discard(2)]);
    assert_eq!(entries(&disk), [(3, 'c')]);
    disk.apply(discard(1)).unwrap();
    assert_eq!(entries(&disk), [(3, 'c')], "discarding again changes nothing");
    disk.apply(truncate(1)).unwrap();
    assert_eq!(
        disk.apply(append(1, 'x')),
        Err(ApplyError::Gap { expected: 3, found: 1 }),
        "the head stays dropped"
    );
}

#[test]
fn discarding_past_the_end_moves_the_end() {
    let mut disk = disk([append(1, 'a'), discard(10)]);
    assert_eq!((entries(&disk), disk.last_index(LOG)), (vec![], None));
    disk.apply(append(11, 'b')).unwrap();
    assert_eq!(entries(&disk), [(11, 'b')]);
}

#[test]
fn truncating_an_unwritten_log_changes_nothing() {
    let mut disk = disk([truncate(3), discard(9)]);
    assert!(disk.is_empty());
    disk.apply(append(4, 'a')).unwrap();
    assert_eq!(disk.last_index(LOG), Some(4));
}

#[test]
fn the_end_of_the_number_range_is_refused_without_overflow() {
    let mut disk = disk([append(u64::MAX, 'a')]);
    assert_eq!(disk.last_index(LOG), Some(u64::MAX));
    assert_eq!((entries(&disk), disk.entry(LOG, u64::MAX)), (vec![(u64::MAX, 'a')], Some(&'a')));
    let before = disk.clone();
    assert_eq!(disk.apply(append(u64::MAX, 'b')), Err(ApplyError::Exhausted));
    assert_eq!(disk.apply(append(0, 'b')), Err(ApplyError::Exhausted));
    assert_eq!(disk.apply(discard(u64::MAX)), Err(ApplyError::Exhausted));
    assert_eq!(disk, before);
    disk.apply(truncate(u64::MAX)).unwrap();
    disk.apply(append(u64::MAX, 'b')).unwrap();
    assert_eq!(entries(&disk), [(u64::MAX, 'b')]);
}

#[test]
fn recovery_reads_cells_and_any_suffix_of_a_log() {
    let disk = disk([put("value"), append(3, 'a'), append(4, 'b'), append(5, 'c')]);
    let read = |from: u64, at_most: usize| {
        let mut seen = Vec::new();
        let visit = &mut |index, entry| {
            seen.push((index, entry));
            seen.len() < at_most
        };
        DurableState::entries(&disk, LOG, from, visit).unwrap();
        seen
    };
    assert_eq!(DurableState::cell(&disk, CELL), Ok(Some("value")));
    assert_eq!(DurableState::cell(&disk, CellId(9)), Ok(None));
    assert_eq!(read(4, 9), [(4, 'b'), (5, 'c')]);
    assert_eq!(read(0, 2), [(3, 'a'), (4, 'b')], "the visitor can stop the read");
    assert_eq!(read(6, 9), []);
}

#[cfg(feature = "check")]
#[test]
fn renaming_nodes_reaches_cells_entries_and_records() {
    use quorate::id::{NodeId, Permutation, Permute as _};

    let swap = Permutation::new(&[1, 0]);
    let records = |a: u64, b: u64| {
        [
            Record::Put { cell: CELL, value: NodeId(a) },
            Record::append(LOG, 1, NodeId(b)),
            Record::Truncate { log: LOG, from: 9 },
        ]
    };
    let image = |records: [Record<NodeId, NodeId>; 3]| {
        let mut image = Image::default();
        records.into_iter().for_each(|record| image.apply(record).unwrap());
        image
    };
    let mut renamed = image(records(0, 1));
    renamed.permute(&swap);
    assert_eq!(renamed, image(records(1, 0)));

    let mut renamed = records(0, 1);
    renamed.iter_mut().for_each(|record| record.permute(&swap));
    assert_eq!(renamed, records(1, 0));
}

#[test]
fn only_a_refused_read_of_a_sound_log_is_repeated() {
    use std::time::Duration;

    use quorate_core::internal::{ReadAttempts, ReadFailure};

    let pauses = |is_refusal, has_known_damage| -> Duration {
        let mut attempts = ReadAttempts::default();
        std::iter::from_fn(|| attempts.on_failure(ReadFailure { is_refusal, has_known_damage }))
            .take(100)
            .sum()
    };
    assert_eq!(pauses(true, false).as_secs(), 1);
    assert_eq!([pauses(true, true), pauses(false, false)], [Duration::ZERO; 2]);
}
