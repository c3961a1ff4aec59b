//! Prints the progress of a search that a test has started, so that a large world never grows in silence.

use std::io::{self, Write as _};
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use crate::check::Progress;
use crate::usage::resident_bytes;

/// A search that ends within this time prints nothing. The pause doubles after each line.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
const LONGEST_PAUSE: Duration = Duration::from_secs(16);

impl Progress {
    /// Runs `search`, and prints its number of states and the memory of the process: after 2 s, and then at least every 16 s.
    ///
    /// The lines go to the standard error stream, and the test harness does not capture them. Captured output would appear only after
    /// the test, and would be lost if the memory ran out.
    pub fn printed<T>(search: impl FnOnce(&Self) -> T) -> T {
        let progress = &Self::default();
        // The test harness names each thread after its test.
        let caller = thread::current();
        let name = caller.name().unwrap_or("a check");
        thread::scope(|scope| {
            // The sender is dropped when the search returns or panics.
            let (_running, end) = mpsc::channel();
            scope.spawn(move || progress.print_until(&end, name));
            search(progress)
        })
    }

    fn print_until(&self, end: &mpsc::Receiver<()>, name: &str) {
        let began = Instant::now();
        let mut pause = FIRST_PAUSE;
        while end.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            let states = self.unique.load(Ordering::Relaxed);
            let seconds = began.elapsed().as_secs();
            let memory = resident_bytes().map(|bytes| format!(", {} MiB in this process", bytes >> 20));
            let memory = memory.unwrap_or_default();
            // A closed stream must not fail the check.
            let _ =
                writeln!(io::stderr(), "{name}: still searching after {seconds} s: {states} states{memory}");
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }
}
