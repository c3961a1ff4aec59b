//! One disk budget for all groups of a host.
//!
//! All groups may save a snapshot at the same time. So the free space must hold a second copy of all their data, and a *reserve*.
//! Clients may not use the reserve. Moves may use most of it, because a shard is stored twice before it leaves a full node.

use serde::{Deserialize, Serialize};

/// The reserve is a quarter of the disk, up to this size. It holds a few shards of the default size.
const MAX_RESERVE_BYTES: u64 = 1 << 30;
/// Limits how often a nearly full host rewrites its data.
const MIN_LOG_PERCENT: u64 = 4;

/// The budget of a host at one moment. All sizes are bytes of data, of which each needs two bytes of the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HostSpace {
    /// The room of the empty host.
    pub capacity: u64,
    /// What clients may still add.
    pub room: u64,
    /// What moves may still add.
    pub move_room: u64,
    /// Whether a command of the largest size is refused.
    pub is_full: bool,
    /// What all groups together may retain of the entries that their snapshots cover.
    trailing: u64,
}

impl HostSpace {
    /// The store has `used` bytes in files, and may take `free` more. The next snapshots of its groups need `unsaved` bytes.
    #[must_use]
    pub fn new(used: u64, free: u64, unsaved: u64, max_command_bytes: u64) -> Self {
        let disk = used.saturating_add(free);
        let reserve = (disk / 4).min(MAX_RESERVE_BYTES);
        let spare = free.saturating_sub(unsaved);
        let room = spare.saturating_sub(reserve) / 2;
        Self {
            capacity: (disk - reserve) / 2,
            room,
            move_room: spare.saturating_sub(reserve / 4) / 2,
            is_full: room < max_command_bytes,
            trailing: disk / 32,
        }
    }

    /// Whether two thirds of the budget are used, so that dead entries are worth more copying.
    #[must_use]
    pub const fn is_short(&self) -> bool {
        self.room <= self.capacity / 3
    }

    /// The percentage of a group's bytes that its log may take before an early snapshot. All logs together then take at most half as
    /// much as the room that is left, so overwrites do not fill the host.
    #[must_use]
    pub fn log_percent(&self) -> u64 {
        let held = self.capacity.saturating_sub(self.room).max(1);
        (self.room.saturating_mul(50) / held).clamp(MIN_LOG_PERCENT, 100)
    }

    /// The room of one group while `writers` groups admit commands at the same time. A group is full only if its host is.
    #[must_use]
    pub fn room_of_group(&self, writers: usize, max_command_bytes: u64) -> u64 {
        (self.room / writers.max(1) as u64).max(max_command_bytes).min(self.room)
    }

    /// The trailing bytes of each of so many `groups`. A power of two, so that their configuration seldom changes.
    #[must_use]
    pub fn trailing_bytes(&self, groups: usize) -> u64 {
        let trailing = if self.is_short() { self.trailing / 4 } else { self.trailing };
        (trailing / 2 / groups.max(1) as u64).next_power_of_two()
    }
}
