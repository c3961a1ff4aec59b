//! Measures the used and free disk space of a store. This runs on the disk thread, because the system call
//! may block.

use core::time::Duration;
use std::sync::{Arc, Mutex};

use super::Store;
use crate::driver::runtime::{Stopwatch, lock};

/// How long a measurement stays valid. We measure again even if the store has not changed, because other
/// programs also fill and free the disk.
pub(in crate::driver) const INTERVAL: Duration = Duration::from_millis(250);
/// If the store has grown or shrunk by this much, we measure again without waiting for `INTERVAL`.
pub(in crate::driver) const STEP_BYTES: u64 = 64 << 10;

/// The latest measurement as `(used bytes, free bytes)`. It stays here until it is taken for the machine.
pub(in crate::driver) type Reading = Arc<Mutex<Option<(u64, u64)>>>;

#[derive(Default)]
pub(in crate::driver) struct Gauge {
    pub(in crate::driver) reading: Reading,
    /// The size of the store at the last measurement, and when that was.
    last: Option<(u64, Stopwatch)>,
}

impl Gauge {
    /// Updates `reading`, unless the store cannot report its size or the last measurement is still valid.
    pub(in crate::driver) fn measure<V, E>(&mut self, store: &impl Store<V, E>) {
        let Some(used) = store.used_bytes() else { return };
        if self
            .last
            .is_none_or(|(before, at)| used.abs_diff(before) >= STEP_BYTES || at.elapsed() >= INTERVAL)
        {
            self.last = Some((used, Stopwatch::start()));
            let reading = store.free_bytes().map(|free| (used, free));
            *lock(&self.reading) = reading;
        }
    }
}
