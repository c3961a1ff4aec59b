//! Suppresses the scope summaries (see `scope_summary.rs`) of checks that run inside another check. For example, a
//! property may call `history::linearizable` in every state, and only the search around it should print a summary.

use std::cell::Cell;

thread_local! {
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
}

/// Calls `run`, and suppresses the summaries of the entry points that it calls on this thread. It is for a caller
/// that prints its own summary.
pub(crate) fn quietly<T>(run: impl FnOnce() -> T) -> T {
    /// Also restores the flag if `run` panics.
    struct Restore(bool);

    impl Drop for Restore {
        fn drop(&mut self) {
            IS_QUIET.set(self.0);
        }
    }

    let _restore = Restore(IS_QUIET.replace(true));
    run()
}

/// Whether this thread is inside a call of [`quietly`].
pub(crate) fn is_quiet() -> bool {
    IS_QUIET.get()
}
