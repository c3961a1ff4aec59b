//! Fuzzes recovery from a disk with arbitrary contents: written by another node, by another version, or at random.

use arbitrary::{Arbitrary, Result as Drawn, Unstructured};
use quorate::durable::{Image, Record, Recover};
use quorate::id::{CellId, LogId};
use quorate::machine::RecordOf;

use super::Tally;
use super::events::record;
use super::start::{checked_with_disk, run_target};
use super::steps::{DiskOrigin, Harness};
use super::subject::{DiskOf, MachineOf, Subject, recover};

/// The maximum number of random records that we apply on top of a disk that the machine wrote itself.
const CHANGES_MAX: usize = 4;
/// Those random records are confined to this many cells, logs and log indices, so that they are likely to hit
/// existing data.
const CELLS: u8 = 3;
const LOGS: u8 = 2;
const INDICES: u64 = 8;

/// Recovers from an arbitrary disk, or from the machine's own disk with foreign changes. Damage must lead to a typed
/// error. A machine that recovers must agree with the disk, and then runs as `bytes` determine.
///
/// # Errors
/// The violated property, and all events that have led to it.
///
/// # Panics
/// If the machine panics. The message lists the events too.
pub fn recovery<S: Subject>(bytes: &[u8]) -> Result<Tally, String>
where
    DiskOf<S>: for<'a> Arbitrary<'a>,
    RecordOf<MachineOf<S>>: for<'a> Arbitrary<'a>,
{
    run_target::<S, _>("fuzz::recovery", checked_with_disk, &|| {
        let mut u = Unstructured::new(bytes);
        let Ok((subject, disk, applied)) = arbitrary_foreign_disk::<S>(&mut u) else { return Ok(None) };
        let disk = visible_to_recovery::<S>(&disk);
        record(format_args!("the disk is replaced by {disk:?}, applied {applied}"));
        let Ok(machine) = recover(&subject, &disk, applied) else { return Ok(None) };
        machine.check_durable_state(&disk)?;
        Harness::start(&subject, disk, applied, DiskOrigin::Foreign, &u)?.run(&mut u).map(Some)
    })
}

fn arbitrary_foreign_disk<S: Subject>(u: &mut Unstructured<'_>) -> Drawn<(S, DiskOf<S>, u64)>
where
    DiskOf<S>: for<'a> Arbitrary<'a>,
    RecordOf<MachineOf<S>>: for<'a> Arbitrary<'a>,
{
    let subject = S::arbitrary(u)?;
    if u.ratio(1, 4)? {
        return Ok((subject, u.arbitrary()?, u.arbitrary()?));
    }
    let (mut disk, mut applied) = subject.arbitrary_disk(u)?;
    for _ in 0..u.int_in_range(0..=CHANGES_MAX)? {
        let mut change: RecordOf<MachineOf<S>> = u.arbitrary()?;
        clamp_ids(&mut change);
        // Skip a record that does not apply. A real store would have rejected it, so it could not be on a
        // disk.
        _ = disk.apply(change);
    }
    if u.ratio(1, 8)? {
        applied = u.arbitrary()?;
    }
    Ok((subject, disk, applied))
}

/// Reduces the cell id, log id and index of a random record to small values, so that it is likely to hit data
/// that exists.
fn clamp_ids<V, E>(change: &mut Record<V, E>) {
    match change {
        Record::Put { cell, .. } | Record::Remove { cell } => cell.0 %= CELLS,
        Record::Append { log, index: at, .. }
        | Record::Truncate { log, from: at }
        | Record::Discard { log, upto: at } => {
            log.0 %= LOGS;
            *at %= INDICES;
        }
    }
}

/// Rebuilds `disk` from only what recovery can read: its cells and entries. An emptied log also remembers its
/// next index, but to recovery it looks like a log that was never written. We drop that index, because the
/// disk would otherwise reject the machine's first append.
fn visible_to_recovery<S: Subject>(disk: &DiskOf<S>) -> DiskOf<S> {
    let mut seen = Image::default();
    for cell in (0..=u8::MAX).map(CellId) {
        if let Some(value) = disk.get(cell) {
            // `Put` cannot fail.
            _ = seen.apply(Record::Put { cell, value: value.clone() });
        }
    }
    for log in (0..=u8::MAX).map(LogId) {
        let mut entries = disk.log(log);
        // A random disk may have a log that runs past index `u64::MAX`. Appending those entries fails, so we
        // leave them out.
        _ = entries.try_for_each(|(index, entry)| seen.apply(Record::append(log, index, entry.clone())));
    }
    seen
}
