//! Proves that the damage of a frame is confined to entries of log 0. The replay then goes on, and each entry is judged when it is read.
//!
//! The changes of a frame have no checksum but that of the whole body. But an entry ends with its own CRC-32, and a CRC is linear. So all
//! entries with the same place, the same length and a right checksum have the same effect on the checksum of the body. This module puts
//! such a *stand-in* into the place of each entry. If the body then has its checksum, every other byte is as it was written.

use super::frame::{self, CHECKSUM_BYTES, Frame, HEADER_BYTES, Kind, PREFIX_BYTES, Salt};
use super::index::{Change, Extent, FileId};
use super::{PLAIN, RAFT_LOG};
use crate::id::GroupId;
use crate::{internal, wire};

/// The damaged body of the frame at `offset`, if the frame was durable, and only its entries of log 0 are damaged.
pub(super) fn confined_body(segment: &[u8], offset: usize, salt: Salt, file: FileId) -> Option<&[u8]> {
    let Frame { unchecked_body, checksum, .. } = frame::parse(segment, offset, salt, file)?;
    let body = unchecked_body?;
    let body_start = offset + HEADER_BYTES;
    // Without a later frame, this one may be torn. It must then be dropped as a whole.
    frame::parse(segment, body_start + body.len(), salt, file)?;

    // The changes are not verified yet. Wrong ones misplace the stand-ins, or fail the last check themselves.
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

/// Records that are as long as the `records` of `extent`, and have right checksums.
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
            // Its stated length may be damaged too. It ends where the sound entries after it begin.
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
