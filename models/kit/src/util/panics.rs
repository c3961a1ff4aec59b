//! Catches panics in machines and in properties. We suppress the panic messages of machines, because a search
//! can hit the same panic thousands of times.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;

use crate::quiet::quietly;

thread_local! {
    static QUIET: Cell<bool> = const { Cell::new(false) };
    static SUPPRESSED: RefCell<Option<String>> = const { RefCell::new(None) };
    static OF_PROPERTY: Cell<Option<String>> = const { Cell::new(None) };
}

/// Takes the message of the last panic of a property or an observer on this thread.
pub(crate) fn take_property_panic() -> Option<String> {
    OF_PROPERTY.take()
}

/// Runs a property's predicate or an observer, and returns `None` if it panics. Such a panic ends the search,
/// so it is not repeated often and we let its message be printed. A property may run a check of its own, such as
/// `history::linearizable`, which must print no summary.
pub(crate) fn catch_property_panic<T>(verdict: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(|| quietly(verdict))).map_err(|payload| note_property_panic(&*payload)).ok()
}

#[cold]
fn note_property_panic(payload: &dyn Any) {
    let formatted = payload.downcast_ref::<String>().map(String::as_str);
    let message = formatted.or_else(|| payload.downcast_ref::<&str>().copied());
    OF_PROPERTY.set(Some(message.unwrap_or("no message").to_owned()));
}

/// The source location and the message of this thread's last suppressed panic, in one line.
pub(crate) fn last_suppressed() -> Option<String> {
    SUPPRESSED.with_borrow(|panic| panic.as_ref().map(|text| text.replace('\n', " ")))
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
