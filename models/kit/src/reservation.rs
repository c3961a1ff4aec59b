//! Prints *reservations*: warnings about what a check did not verify, even though it passed.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::thread;

thread_local! {
    /// The lines that [`announce_once`] has printed on this thread.
    static ANNOUNCED: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

/// Prints a warning directly to stderr. `eprintln!` would be captured by the test harness, which hides the
/// output of a passing test.
pub(crate) fn announce(line: &str) {
    let caller = thread::current();
    // Ignore write errors, so that a closed stderr does not fail the check.
    let _ = writeln!(io::stderr(), "{}: {line}", caller.name().unwrap_or("a check"));
}

/// Like [`announce`], but prints each distinct line only once per thread.
pub(crate) fn announce_once(line: &str) {
    if ANNOUNCED.with_borrow_mut(|announced| announced.insert(line.to_owned())) {
        announce(line);
    }
}
