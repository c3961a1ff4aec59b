//! The bytes of records and frames. Integers are little-endian.
//!
//! Every `.log` and `.snap` file is a sequence of records, and a read can begin at any record:
//!
//! | bytes | 4 | 1 | 1 | 4 | length |
//! |---|---|---|---|---|---|
//! | field | length | [`Kind`], from 1 | the log of an entry, else 0 | group | content |
//!
//! In a host's store, the group field names the group that a cell or entry belongs to. Otherwise it is 0.
//!
//! A frame is a [`Kind::Header`] and a body: any number of values, and one [`Kind::Changes`].
//!
//! Each checksum covers a *place* in addition to the data. The place consists of the store's random salt and
//! what identifies the data: for a cell its id, for an entry its file, log and index, and for a frame its
//! file and offset. It is not written with the data. So bytes that belong to another place, or to another
//! store, fail the check.

use core::ops::RangeInclusive;
use std::collections::BTreeMap;

use super::PLAIN;
use super::index::{Change, FileId};
use crate::id::{CellId, GroupId, LogId};
use crate::internal;
use crate::wire::{self, EncodeError};

pub(super) const PREFIX_BYTES: usize = 10;
pub(super) const CHECKSUM_BYTES: usize = size_of::<u32>();
/// The length of a frame header's content: three `u64`s and a CRC-32.
const HEADER_CONTENT_BYTES: u32 = 28;
pub(super) const HEADER_BYTES: usize = PREFIX_BYTES + HEADER_CONTENT_BYTES as usize;
/// The maximum length of the content of a record.
pub(super) const CONTENT_BYTES_MAX: usize = 3 << 30;

#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// Starts a frame. Holds the batch number and the body's length and checksum, [followed by their own
    /// checksum](seal).
    Header,
    /// The value of a cell, followed by its checksum.
    Cell,
    Entry(LogId),
    /// A sequence of [`Change`]s.
    Changes,
    /// A table of the byte offsets of the archive entries that follow: see `offsets.rs`.
    Offsets,
}

/// A random number chosen when the store is created. It is part of the *place* that a checksum covers (see
/// the module header), so that data from another store fails the check.
#[derive(Clone, Copy)]
pub(super) struct Salt(pub(super) u64);

pub(super) type Place = [u8; 26];

impl Salt {
    /// The salt for the values of `group`, so that their checksums also cover the group. Group 0 gets the
    /// store's salt unchanged.
    pub(super) fn of_group(self, group: GroupId) -> Self {
        Self(self.0 ^ u64::from(group.0))
    }

    /// The place (the extra checksum input) of a cell. It omits the file number, so that a checkpoint can
    /// copy the cell to a new segment without recomputing its checksum.
    pub(super) fn of_cell(self, cell: CellId) -> Place {
        self.place([b'c', cell.0], 0, 0)
    }

    pub(super) fn of_entry(self, file: FileId, log: LogId, index: u64) -> Place {
        self.place([b'e', log.0], file.number, index)
    }

    pub(super) fn of_frame(self, file: FileId, offset: u64) -> Place {
        self.place([b'f', 0], file.number, offset)
    }

    pub(super) fn of_slot(self, offset: u64) -> Place {
        self.place([b's', 0], 0, offset)
    }

    fn place(self, name: [u8; 2], file: u64, position: u64) -> Place {
        let mut place = [0; 26];
        place[..8].copy_from_slice(&self.0.to_le_bytes());
        place[8..10].copy_from_slice(&name);
        place[10..18].copy_from_slice(&file.to_le_bytes());
        place[18..].copy_from_slice(&position.to_le_bytes());
        place
    }
}

/// Encodes `words`, followed by a CRC-32 over `place` and the encoded words.
pub(super) fn seal(words: &[u64], place: &[u8]) -> Vec<u8> {
    let mut bytes: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
    bytes.extend(internal::wire::checksum(&[place, &bytes]).to_le_bytes());
    bytes
}

/// The inverse of `seal`: decodes `N` words from the start of `bytes`, or returns `None` if their checksum is
/// wrong.
pub(super) fn unseal<const N: usize>(bytes: &[u8], place: &[u8]) -> Option<[u64; N]> {
    let words = bytes.as_chunks().0.first_chunk::<N>()?.map(u64::from_le_bytes);
    bytes.starts_with(&seal(&words, place)).then_some(words)
}

fn prefix(group: GroupId, kind: Kind, length: u32) -> [u8; PREFIX_BYTES] {
    let ([a, b, c, d], [e, f, g, h]) = (length.to_le_bytes(), group.0.to_le_bytes());
    let (kind, log) = match kind {
        Kind::Header => (1, 0),
        Kind::Cell => (2, 0),
        Kind::Entry(log) => (3, log.0),
        Kind::Changes => (4, 0),
        Kind::Offsets => (5, 0),
    };
    [a, b, c, d, kind, log, e, f, g, h]
}

/// Parses the record prefix `found` and returns the length of the content. `None` unless the record is of
/// this `kind` and in group 0.
pub(super) fn content_length(found: &[u8], kind: Kind) -> Option<u32> {
    let length = u32::from_le_bytes(*found.first_chunk()?);
    (found == prefix(PLAIN, kind, length)).then_some(length)
}

/// Appends a record to `out`. `fill` writes the content, and we then fill in the prefix with its length.
pub(super) fn push(
    out: &mut Vec<u8>,
    group: GroupId,
    kind: Kind,
    fill: impl FnOnce(&mut Vec<u8>) -> Result<(), EncodeError>,
) -> Result<(), EncodeError> {
    let content = out.len() + PREFIX_BYTES;
    out.resize(content, 0);
    fill(out)?;
    let length = u32::try_from(out.len() - content);
    let length = length.map_err(|_| EncodeError::TooLong { limit: CONTENT_BYTES_MAX })?;
    out[content - PREFIX_BYTES..content].copy_from_slice(&prefix(group, kind, length));
    Ok(())
}

/// Appends an encoded value with its checksum for `place`, as [`wire::encode_with_checksum`] does.
pub(super) fn copy(value: &[u8], place: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(value);
    out.extend(internal::wire::checksum(&[place, value]).to_le_bytes());
}

/// Iterates over the records in `bytes`, and yields the content of each that has this `group` and `kind`.
/// Stops at a truncated record.
pub(super) fn contents(mut bytes: &[u8], group: GroupId, kind: Kind) -> impl Iterator<Item = &[u8]> {
    core::iter::from_fn(move || {
        loop {
            let (found, rest) = bytes.split_first_chunk::<PREFIX_BYTES>()?;
            let length = u32::from_le_bytes(*found.first_chunk()?);
            let content;
            (content, bytes) = rest.split_at_checked(length as usize)?;
            if *found == prefix(group, kind, length) {
                return Some(content);
            }
        }
    })
}

/// Finds the intact entries with the given `indices` in corrupt `bytes`. One corrupt length field hides all
/// later records from [`contents`], so this scans byte by byte instead. `is_entry(index, content)` returns
/// whether `content` has a valid checksum for `index`.
pub(super) fn search(
    bytes: &[u8],
    group: GroupId,
    log: LogId,
    indices: RangeInclusive<u64>,
    is_entry: impl Fn(u64, &[u8]) -> bool,
) -> BTreeMap<u64, &[u8]> {
    let mut found = BTreeMap::new();
    let mut next = *indices.start();
    let mut sound_end = 0;
    let mut offset = 0;
    while let Some((head, rest)) = bytes[offset..].split_first_chunk::<PREFIX_BYTES>() {
        let length = u32::from_le_bytes([head[0], head[1], head[2], head[3]]);
        let content =
            rest.get(..length as usize).filter(|_| *head == prefix(group, Kind::Entry(log), length));
        // We do not know how many entries the skipped bytes held, so we try several indices. Each entry takes
        // at least `PREFIX_BYTES`, which bounds the highest index that can start here.
        let last = next.saturating_add(((offset - sound_end) / PREFIX_BYTES) as u64).min(*indices.end());
        if let Some(content) = content
            && let Some(index) = (next..=last).find(|index| is_entry(*index, content))
        {
            found.insert(index, content);
            next = index.saturating_add(1);
            offset += PREFIX_BYTES + content.len();
            sound_end = offset;
        } else {
            offset += 1;
        }
    }
    found
}

/// Completes a frame by appending `changes` and filling in the header. `frame` must consist of `HEADER_BYTES`
/// of placeholder, followed by the values.
pub(super) fn finish(
    frame: &mut Vec<u8>,
    changes: &[Change],
    batch: u64,
    place: &Place,
) -> Result<(), EncodeError> {
    push(frame, PLAIN, Kind::Changes, |out| wire::encode(changes, CONTENT_BYTES_MAX, out))?;
    let (header, body) = frame.split_at_mut(HEADER_BYTES);
    let words = [batch, body.len() as u64, internal::wire::checksum(&[place, body]).into()];
    header[..PREFIX_BYTES].copy_from_slice(&prefix(PLAIN, Kind::Header, HEADER_CONTENT_BYTES));
    header[PREFIX_BYTES..].copy_from_slice(&seal(&words, place));
    Ok(())
}

/// A frame with a valid header.
pub(super) struct Frame<'a> {
    pub(super) batch: u64,
    /// `None` if the body is torn or damaged.
    pub(super) body: Option<&'a [u8]>,
    /// The body before its checksum is verified. `None` if the file ends before the body does.
    pub(super) unchecked_body: Option<&'a [u8]>,
    /// The checksum that the body should have, according to the header.
    pub(super) checksum: u64,
}

/// If `bytes` end with a record of this `kind` in group 0, returns its content. We search backwards from the
/// end, so this works even if earlier records are corrupt.
pub(super) fn last_content(bytes: &[u8], kind: Kind) -> Option<&[u8]> {
    (PREFIX_BYTES..=bytes.len()).rev().find_map(|start| {
        let length = content_length(&bytes[start - PREFIX_BYTES..start], kind)?;
        Some(&bytes[start..]).filter(|content| content.len() == length as usize)
    })
}

/// Parses the frame at `offset` in `segment`. `None` if there is no valid frame header at that offset.
pub(super) fn parse(segment: &[u8], offset: usize, salt: Salt, file: FileId) -> Option<Frame<'_>> {
    let header = segment.get(offset..)?.strip_prefix(&prefix(PLAIN, Kind::Header, HEADER_CONTENT_BYTES))?;
    let place = salt.of_frame(file, offset as u64);
    let [batch, length, checksum] = unseal(header, &place)?;
    let body = usize::try_from(length).ok().and_then(|length| segment[offset + HEADER_BYTES..].get(..length));
    Some(Frame {
        batch,
        body: body.filter(|body| checksum == u64::from(internal::wire::checksum(&[&place, body]))),
        unchecked_body: body,
        checksum,
    })
}
