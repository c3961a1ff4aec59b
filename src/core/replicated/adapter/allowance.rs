//! Divides the disk of a host among its Raft groups.
//!
//! All groups may save a snapshot at the same time, so the free space must hold a second copy of all their
//! data, plus a *reserve*. Client writes may not use the reserve. Moves of shards may use most of it, because
//! a shard is stored twice before it leaves a full node.

use serde::{Deserialize, Serialize};

/// The reserve is a quarter of the disk, up to this size. It holds a few shards of the default size.
const MAX_RESERVE_BYTES: u64 = 1 << 30;
/// The lower bound of `log_percent`. Each snapshot rewrites a group's data, so a nearly full host would
/// otherwise do little else.
const MIN_LOG_PERCENT: u64 = 4;

/// The disk budget of a host at one moment. All sizes are bytes of data. Each of them takes two bytes of
/// disk, because a new snapshot is written next to the old one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HostSpace {
    /// What `room` would be if the host were empty.
    pub capacity: u64,
    /// The bytes that client writes may still add.
    pub room: u64,
    /// The bytes that moves of shards may still add.
    pub move_room: u64,
    /// Whether a command of the largest size is refused.
    pub is_full: bool,
    /// The bytes of trailing entries that all groups together may keep. These are log entries that a snapshot
    /// already covers, kept for followers that lag.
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

    /// Whether two thirds of the budget are used. From then on, reclaiming the space of obsolete entries is
    /// worth extra copying.
    #[must_use]
    pub const fn is_short(&self) -> bool {
        self.room <= self.capacity / 3
    }

    /// How large a group's log may grow before it is compacted early, as a percentage of the group's stored
    /// bytes. This keeps all logs together within about half of the remaining room, so that writes that only
    /// overwrite data do not fill the host.
    #[must_use]
    pub fn log_percent(&self) -> u64 {
        let held = self.capacity.saturating_sub(self.room).max(1);
        (self.room.saturating_mul(50) / held).clamp(MIN_LOG_PERCENT, 100)
    }

    /// One group's share of the room, while `writers` groups admit commands concurrently. The share fits at
    /// least the largest command unless the whole host is full.
    #[must_use]
    pub fn room_of_group(&self, writers: usize, max_command_bytes: u64) -> u64 {
        (self.room / writers.max(1) as u64).max(max_command_bytes).min(self.room)
    }

    /// The bytes of trailing entries that each of `groups` groups may keep. Rounded to a power of two, so
    /// that their configuration seldom changes.
    #[must_use]
    pub fn trailing_bytes(&self, groups: usize) -> u64 {
        let trailing = if self.is_short() { self.trailing / 4 } else { self.trailing };
        (trailing / 2 / groups.max(1) as u64).next_power_of_two()
    }
}
