//! Lets a drop guard distinguish a timeout from a cancellation, much as [`std::thread::panicking`] lets it
//! recognise a panic.
//!
//! In both cases the future that holds the guard is simply dropped. That future can be arbitrary user code,
//! so we cannot pass the reason as an argument, and set a thread-local flag during the drop instead.

use core::cell::Cell;

thread_local!(static IS_ACTIVE: Cell<bool> = const { Cell::new(false) });

/// Calls `drop_future`, which should drop a future that has timed out. `is_active` returns true during the
/// call.
pub(crate) fn scope(drop_future: impl FnOnce()) {
    let before = IS_ACTIVE.replace(true);
    let _restore = super::futures::OnDrop(|| IS_ACTIVE.set(before));
    drop_future();
}

/// Whether this thread is dropping a future that has timed out.
pub(crate) fn is_active() -> bool {
    IS_ACTIVE.get()
}
