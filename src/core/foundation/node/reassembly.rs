//! Joins the fragments of one sender's packets. Fragments may be lost, duplicated and reordered.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use super::PacketError;
use crate::time::Time;
use crate::wire::frame::packet::Fragment;

/// An incomplete packet is discarded after this long without a new fragment. The time counts from the latest
/// fragment and not from the first, because on a slow link the whole packet may take longer.
pub(super) const EXPIRY: Duration = Duration::from_secs(20);

/// The incomplete packets, oldest first.
#[derive(Default)]
pub(super) struct Reassembly(VecDeque<Incomplete>);

struct Incomplete {
    packet: u64,
    count: u8,
    pieces: BTreeMap<u8, Vec<u8>>,
    expires_at: Time,
}

impl Reassembly {
    /// Adds a fragment, and returns the packet that it completes. No packet may exceed `max_bytes`.
    ///
    /// If `max_incomplete` packets are already waiting for fragments, a new one evicts the oldest, which has
    /// probably lost a fragment.
    pub(super) fn add(
        &mut self,
        fragment: Fragment<'_>,
        max_bytes: usize,
        max_incomplete: usize,
        now: Time,
    ) -> Result<Option<Vec<u8>>, PacketError> {
        let Fragment { packet, index, count, piece } = fragment;
        if index >= count {
            return Err(PacketError::Fragment);
        }
        let at = self.0.iter().position(|it| it.packet == packet && it.count == count);
        let mut incomplete = at.and_then(|at| self.0.remove(at)).unwrap_or(Incomplete {
            packet,
            count,
            pieces: BTreeMap::new(),
            expires_at: now,
        });
        if incomplete.pieces.insert(index, piece.into()).is_none() {
            incomplete.expires_at = now.after(EXPIRY);
        }
        if incomplete.pieces.values().map(Vec::len).sum::<usize>() > max_bytes {
            return Err(PacketError::TooLong { limit: max_bytes });
        }
        if incomplete.pieces.len() == usize::from(count) {
            return Ok(Some(incomplete.pieces.into_values().collect::<Vec<_>>().concat()));
        }
        if self.0.len() >= max_incomplete {
            self.0.pop_front();
        }
        self.0.push_back(incomplete);
        Ok(None)
    }

    /// Discards the incomplete packets that have expired. Returns when the next one will expire.
    pub(super) fn expire(&mut self, now: Time) -> Option<Time> {
        self.0.retain(|incomplete| incomplete.expires_at > now);
        self.0.shrink_to_fit();
        self.0.iter().map(|incomplete| incomplete.expires_at).min()
    }
}
