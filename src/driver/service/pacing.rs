//! Paces the snapshots of a host. Unpaced, a few large ones take most of the event loop, and the writes of all groups wait.

use core::time::Duration;
use std::sync::{Arc, Mutex};

use crate::driver::lock;
use crate::time::Time;

/// The snapshots of all groups together take one part in this many of the event loop's time.
const PARTS: u32 = 4;
/// The most time that counts for one chunk. A longer time means that the process was suspended.
const CHUNK_TIME_MAX: Duration = Duration::from_millis(250);

/// The turns of one group. A clone paces another group of the same host.
///
/// The measure is elapsed time, so snapshots also slow down while other processes need the CPU.
#[derive(Clone, Default)]
pub(super) struct Pace {
    /// The end of the last turn that any group has reserved.
    reserved_until: Arc<Mutex<Time>>,
    /// How long this group took to encode its last chunk.
    pub(super) chunk_time: Duration,
}

impl Pace {
    /// Reserves the turn for a chunk, and returns the time until it begins. Turns are in order, so no group starves.
    pub(super) fn reserve(&self, now: Time) -> Duration {
        let mut until = lock(&self.reserved_until);
        let begins = now.max(*until);
        *until = begins.after(self.chunk_time.min(CHUNK_TIME_MAX) * PARTS);
        begins.since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_take_turns_and_an_idle_host_has_no_wait() {
        let (ms, host) = (Duration::from_millis, Pace::default());
        let [fast, suspended] = [1, 60_000].map(|time| Pace { chunk_time: ms(time), ..host.clone() });
        let waits = [&fast, &suspended, &fast].map(|group| group.reserve(Time::ZERO));
        assert_eq!(waits, [0, 4, 1004].map(ms));
        assert_eq!(fast.reserve(Time::ZERO.after(ms(1008))), Duration::ZERO);
    }
}
