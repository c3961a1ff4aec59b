//! Proves that the corruption in a frame affects only entries of log 0, Raft's log. Recovery can then still
//! replay the frame. Each entry is checked when it is read, and Raft may not need the corrupt ones.
//!
//! The difficulty is that a frame's index changes are protected only by the checksum of the whole body, which
//! no longer matches. But each entry ends with its own CRC-32, and a CRC is linear. So all entries with the
//! same place (see `frame.rs`), the same length and a valid checksum contribute equally to the body's
//! checksum. We therefore replace each entry with a *stand-in*: zeros followed by a valid checksum. If the
//! body's checksum then matches, every byte outside the entries is intact.

use super::frame::{self, CHECKSUM_BYTES, Frame, HEADER_BYTES, Kind, PREFIX_BYTES, Salt};
use super::index::{Change, Extent, FileId};
use super::{PLAIN, RAFT_LOG};
use crate::id::GroupId;
use crate::{internal, wire};

/// Returns the corrupt body of the frame at `offset`, provided that the frame was once durable and the
/// corruption affects only entries of log 0.
pub(super) fn confined_body(segment: &[u8], offset: usize, salt: Salt, file: FileId) -> Option<&[u8]> {
    let Frame { unchecked_body, checksum, .. } = frame::parse(segment, offset, salt, file)?;
    let body = unchecked_body?;
    let body_start = offset + HEADER_BYTES;
    // A frame that follows proves that this one was completely written. Without one, this may be a torn
    // write, which must be dropped as a whole.
    frame::parse(segment, body_start + body.len(), salt, file)?;

    // We use the changes to locate the entries before we know that the changes are intact. That is safe: if
    // they are corrupt, we either fail to place the stand-ins or fail the final comparison of checksums.
    let changes: Vec<Change> = wire::decode(frame::last_content(body, Kind::Changes)?).ok()?;
    let in_body = |position: u64| usize::try_from(position).ok()?.checked_sub(body_start);
    let mut patched = body.to_vec();
    let mut group = PLAIN;
    for change in changes {
        match change {
            Change::Select(selected) | Change::Create(selected) => group = selected,
            Change::Append(RAFT_LOG, extent) => {
                let records = patched.get_mut(in_body(extent.span.start)?..in_body(extent.span.end)?)?;
                let replacement = stand_ins(records, group, &extent, salt)?;
                records.copy_from_slice(&replacement);
            }
            _ => {}
        }
    }
    let found = internal::wire::checksum(&[&salt.of_frame(file, offset as u64), &patched]);
    (u64::from(found) == checksum).then_some(body)
}

/// Builds the replacement for `records`, the bytes of `extent`: for each entry, a zero-filled record of the
/// same length with a valid checksum.
fn stand_ins(records: &[u8], group: GroupId, extent: &Extent, salt: Salt) -> Option<Vec<u8>> {
    let place = |index| salt.of_group(group).of_entry(extent.span.file, RAFT_LOG, index);
    let is_entry = |index, content: &[u8]| internal::wire::without_checksum(content, &place(index)).is_ok();
    let sound = frame::search(records, group, RAFT_LOG, extent.first..=extent.last, is_entry);
    let last_damaged = (extent.first..=extent.last).rev().find(|index| !sound.contains_key(index));

    let mut out = Vec::with_capacity(records.len());
    for index in extent.first..=extent.last {
        let rest = records.get(out.len()..)?;
        let room = rest.len().checked_sub(PREFIX_BYTES)?;
        let length = if last_damaged == Some(index) {
            // The length field of a corrupt entry may be corrupt too. For the last corrupt entry we can
            // derive the length instead, because only intact entries follow it.
            room.checked_sub(sound.range(index..).map(|(_, content)| PREFIX_BYTES + content.len()).sum())?
        } else {
            u32::from_le_bytes(*rest.first_chunk()?) as usize
        };
        if length > room {
            return None;
        }
        let value = vec![0; length.checked_sub(CHECKSUM_BYTES)?];
        let pushed = frame::push(&mut out, group, Kind::Entry(RAFT_LOG), |out| {
            frame::copy(&value, &place(index), out);
            Ok(())
        });
        pushed.ok()?;
    }
    (out.len() == records.len()).then_some(out)
}
