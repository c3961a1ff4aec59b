//! One value for each worker thread, to avoid contention between workers.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The number of slots, which is more than the usual number of worker threads. With more threads, some share
/// a slot.
const SLOTS: usize = 32;

/// A value for each worker, each on its own cache lines.
#[derive(Debug)]
pub(crate) struct PerThread<T> {
    slots: [Padded<T>; SLOTS],
}

#[derive(Debug, Default)]
#[repr(align(128))]
struct Padded<T>(Mutex<T>);

static WORKERS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static SLOT: usize = WORKERS.fetch_add(1, Ordering::Relaxed) % SLOTS;
}

impl<T: Default> Default for PerThread<T> {
    fn default() -> Self {
        Self { slots: std::array::from_fn(|_| Padded::default()) }
    }
}

impl<T> PerThread<T> {
    /// The value of this thread.
    pub(crate) fn local(&self) -> MutexGuard<'_, T> {
        let stripe = SLOT.with(|stripe| *stripe);
        // Ignore poisoning: every value is consistent between any two statements that change it.
        self.slots[stripe].0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// All values, one after the other.
    pub(crate) fn all(&self) -> impl Iterator<Item = MutexGuard<'_, T>> {
        self.slots.iter().map(|stripe| stripe.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
