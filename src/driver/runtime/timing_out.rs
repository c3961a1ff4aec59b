//! Lets a guard distinguish a timeout from a cancellation, as [`std::thread::panicking`] lets it recognise a panic.
//!
//! Both drop the future that holds the guard. That future may be any code of the user, so no argument can carry the reason.

use core::cell::Cell;

thread_local!(static IS_ACTIVE: Cell<bool> = const { Cell::new(false) });

/// Calls `drop_future`, which drops a future that has timed out.
pub(crate) fn scope(drop_future: impl FnOnce()) {
    let before = IS_ACTIVE.replace(true);
    let _restore = super::futures::OnDrop(|| IS_ACTIVE.set(before));
    drop_future();
}

/// Whether this thread is dropping a future that has timed out.
pub(crate) fn is_active() -> bool {
    IS_ACTIVE.get()
}
