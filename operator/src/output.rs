//! Output for people. A closed pipe is ignored: it must not stop a node, or a change that is half done.

use std::fmt::Display;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use quorate::driver::LogQueue;

/// The shortest time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Prints a result.
pub(crate) fn print(text: impl Display) {
    let _ = writeln!(io::stdout(), "{}", text.to_string().trim_end());
}

/// Prints an event of a node, which must not wait for the reader.
pub(crate) fn log_event(text: impl Display) {
    LogQueue::stderr().print(text);
}

/// Prints the progress of a command.
pub(crate) fn log(text: impl Display) {
    let _ = io::stderr().write_all(format!("{text}\n").as_bytes());
}

/// Prints the progress of a long operation, without repetitions and at a limited rate.
#[derive(Default)]
pub(crate) struct Ticker {
    last: Option<(Instant, String)>,
}

impl Ticker {
    pub(crate) fn show(&mut self, progress: impl Display) {
        if self.last.as_ref().is_some_and(|(shown, _)| shown.elapsed() < PROGRESS_INTERVAL) {
            return;
        }
        let line = progress.to_string();
        if self.last.as_ref().is_none_or(|(_, last)| *last != line) {
            log(&line);
            self.last = Some((Instant::now(), line));
        }
    }
}
