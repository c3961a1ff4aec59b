//! The space on the disk of a store. The disk thread measures it, because the system call may block.

use core::time::Duration;
use std::sync::{Arc, Mutex};

use super::Store;
use crate::driver::runtime::{Stopwatch, lock};

/// The longest time between two measurements. Other programs fill and free the disk as well.
pub(in crate::driver) const INTERVAL: Duration = Duration::from_millis(250);
/// The change of a store's size that is measured at once.
pub(in crate::driver) const STEP_BYTES: u64 = 64 << 10;

/// The bytes that the store uses and the free ones, until the machine takes them.
pub(in crate::driver) type Reading = Arc<Mutex<Option<(u64, u64)>>>;

#[derive(Default)]
pub(in crate::driver) struct Gauge {
    pub(in crate::driver) reading: Reading,
    /// The size of the store at the last measurement, and its time.
    last: Option<(u64, Stopwatch)>,
}

impl Gauge {
    /// Has no effect if the store cannot tell, or the last measurement still holds.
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
