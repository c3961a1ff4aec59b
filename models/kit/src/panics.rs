//! Catches panics of machines under check. Their messages are suppressed, since a run can meet the same panic
//! thousands of times.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;

thread_local! {
    static QUIET: Cell<bool> = const { Cell::new(false) };
    static SUPPRESSED: Cell<Option<String>> = const { Cell::new(None) };
}

/// Takes the place and the message of this thread's last suppressed panic.
pub(crate) fn take_suppressed() -> Option<String> {
    SUPPRESSED.take()
}

/// Returns the result of `task`, or `None` if it panics.
///
/// After a panic, the caller must drop everything that `task` was changing: it may be inconsistent.
pub(crate) fn catch_panic<T>(task: impl FnOnce() -> T) -> Option<T> {
    let was = silence();
    let outcome = catch_unwind(AssertUnwindSafe(task)).ok();
    QUIET.set(was);
    outcome
}

/// Suppresses the messages of this thread's panics. Returns whether they were suppressed before.
fn silence() -> bool {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if QUIET.get() {
                SUPPRESSED.set(Some(info.to_string()));
            } else {
                before(info);
            }
        }));
    });
    QUIET.replace(true)
}
