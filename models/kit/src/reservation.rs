//! Prints what a passing check has not shown.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::thread;

thread_local! {
    /// The lines that [`announce_once`] has printed on this thread.
    static ANNOUNCED: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

/// Prints a reservation of an assertion. It bypasses the test harness, which hides the output of a test that passes.
pub(crate) fn announce(line: &str) {
    let caller = thread::current();
    // A closed stream must not fail the check.
    let _ = writeln!(io::stderr(), "{}: {line}", caller.name().unwrap_or("a check"));
}

/// As [`announce`], for code that runs again and again.
pub(crate) fn announce_once(line: &str) {
    if ANNOUNCED.with_borrow_mut(|announced| announced.insert(line.to_owned())) {
        announce(line);
    }
}
