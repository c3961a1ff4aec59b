//! Fuzzes the disk image against a reference implementation with plain cells and logs.

use std::collections::BTreeMap;

use arbitrary::{Arbitrary, Result as Drawn, Unstructured};
use quorate::durable::{ApplyError, DurableState, Image, Record};
use quorate::id::{CellId, LogId};

use super::start::summarised;
use super::{Outcome, decode_mutated};

/// Each cell and each entry holds a number.
type Disk = Image<u16, u16>;
/// The number of cells, and of logs.
const IDS: u8 = 3;

/// Applies arbitrary records. The image must have the same content as the reference disk, and refuse the same records.
/// The rest of `bytes` is then decoded as an image, possibly after a few edits. Needs the feature `arbitrary` of `quorate`.
///
/// # Errors
/// The violated property.
pub fn image(bytes: &[u8]) -> Outcome
where
    for<'a> Disk: Arbitrary<'a>,
{
    summarised::<Disk, _>("fuzz::image", "the image agrees with a reference", || {
        let mut u = Unstructured::new(bytes);
        let (mut image, mut plain) = (Disk::default(), ReferenceDisk::default());
        let mut applied = 0;
        for _ in 0..bytes.len() {
            let Ok(record) = record(&mut u, &plain) else { break };
            if u.is_empty() {
                break;
            }
            let (found, expected) = (image.apply(record.clone()), plain.apply(&record));
            if found != expected {
                return Err(format!("{found:?} instead of {expected:?} for {record:?}"));
            }
            plain.compare(&image).map_err(|what| format!("{what}, after {record:?}: {image:?}"))?;
            applied += 1;
        }
        if let Some(mut read) = decode_mutated::<Disk>(bytes)? {
            // A decoded image may contain anything. We only check that it is self-consistent, and that extreme
            // records don't make it panic.
            for log in (0..IDS).map(LogId) {
                let entries = read.log(log).count() as u64;
                if read.last_index(log).is_some() && entries == 0 {
                    return Err(format!("{log} has a last entry and none at all: {read:?}"));
                }
                for record in [Record::Discard { log, upto: u64::MAX - 1 }, Record::Truncate { log, from: 0 }]
                {
                    read.apply(record).map_err(|misfit| misfit.to_string())?;
                }
                _ = read.apply(Record::append(log, u64::MAX, 0));
            }
            applied += 1;
        }
        Ok(applied)
    })
}

/// Generates a record whose index is usually valid for the log in `plain`, or close to valid, so that we
/// exercise the edge cases.
fn record(u: &mut Unstructured<'_>, plain: &ReferenceDisk) -> Drawn<Record<u16, u16>> {
    let (cell, log) = (CellId(u.int_in_range(0..=IDS - 1)?), LogId(u.int_in_range(0..=IDS - 1)?));
    let near = |u: &mut Unstructured<'_>, at: u64| {
        Ok(match u.int_in_range(0..=15)? {
            0 => u64::MAX,
            1 => u.arbitrary()?,
            2..=4 => at.saturating_sub(u.int_in_range(1..=4)?),
            5 | 6 => at.saturating_add(1),
            _ => at,
        })
    };
    let end = plain.logs.get(&log).map_or(0, |log| u64::try_from(log.end).unwrap_or(u64::MAX));
    Ok(match u.int_in_range(0..=9)? {
        0 => Record::Put { cell, value: u.arbitrary()? },
        1 => Record::Remove { cell },
        2 => Record::Truncate { log, from: near(u, end)? },
        3 => Record::Discard { log, upto: near(u, end)? },
        _ => {
            let entries = (0..u.int_in_range(0..=3)?).map(|_| u.arbitrary());
            let entries = entries.collect::<Drawn<_>>()?;
            Record::Append { log, index: near(u, end)?, entries }
        }
    })
}

/// The reference disk: entries by index, and the range of each log.
#[derive(Debug, Default)]
struct ReferenceDisk {
    cells: BTreeMap<CellId, u16>,
    logs: BTreeMap<LogId, ReferenceLog>,
}

#[derive(Clone, Debug, Default)]
struct ReferenceLog {
    entries: BTreeMap<u64, u16>,
    /// The lowest index that the log may still contain.
    first: u128,
    /// The index of the next entry. It is a `u128` so that it can pass `u64::MAX`, after which nothing can be
    /// appended.
    end: u128,
}

impl ReferenceDisk {
    fn apply(&mut self, record: &Record<u16, u16>) -> Result<(), ApplyError> {
        match *record {
            Record::Put { cell, value } => _ = self.cells.insert(cell, value),
            Record::Remove { cell } => _ = self.cells.remove(&cell),
            // An append is atomic, so we work on a copy of the log and store it only if every entry fits.
            Record::Append { log: name, index, ref entries } if !entries.is_empty() => {
                let fresh =
                    || ReferenceLog { first: index.into(), end: index.into(), ..ReferenceLog::default() };
                let mut log = self.logs.get(&name).cloned().unwrap_or_else(fresh);
                for (offset, entry) in (0_u128..).zip(entries.iter()) {
                    let expected = u64::try_from(log.end).map_err(|_| ApplyError::Exhausted)?;
                    if u128::from(index) + offset != log.end {
                        return Err(ApplyError::Gap { expected, found: index });
                    }
                    log.entries.insert(expected, *entry);
                    log.end += 1;
                }
                self.logs.insert(name, log);
            }
            Record::Append { .. } => {}
            Record::Truncate { log, from } => {
                let Some(log) = self.logs.get_mut(&log) else { return Ok(()) };
                log.entries.retain(|at, _| *at < from);
                log.end = log.end.min(log.first.max(from.into()));
            }
            Record::Discard { log, upto } => {
                let Some(log) = self.logs.get_mut(&log) else { return Ok(()) };
                let next = upto.checked_add(1).ok_or(ApplyError::Exhausted)?;
                log.entries.retain(|at, _| *at > upto);
                log.first = log.first.max(next.into());
                log.end = log.end.max(next.into());
            }
        }
        Ok(())
    }

    fn compare(&self, image: &Disk) -> Result<(), String> {
        for cell in (0..IDS).map(CellId) {
            if image.get(cell) != self.cells.get(&cell) {
                return Err(format!("{cell} differs"));
            }
        }
        for log in (0..IDS).map(LogId) {
            let plain: Vec<(u64, u16)> = self
                .logs
                .get(&log)
                .map_or_else(Vec::new, |log| log.entries.iter().map(|(at, entry)| (*at, *entry)).collect());
            let mut visited = Vec::new();
            let from = plain.first().map_or(0, |(at, _)| at.saturating_add(1));
            let all = |at, entry| {
                visited.push((at, entry));
                true
            };
            let read = image.entries(log, from, &mut { all });
            let same = image.log(log).map(|(at, entry)| (at, *entry)).eq(plain.iter().copied())
                && image.last_index(log) == plain.last().map(|(at, _)| *at)
                && plain.iter().all(|(at, entry)| image.entry(log, *at) == Some(entry))
                && read.is_ok()
                && visited.iter().eq(plain.iter().filter(|(at, _)| *at >= from));
            if !same {
                return Err(format!("{log} differs: {plain:?}"));
            }
        }
        Ok(())
    }
}
