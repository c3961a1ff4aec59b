//! Printing results, progress and events. Write errors such as a closed pipe are ignored, because they must
//! not stop a node or interrupt a change that is half done.

use std::fmt::Display;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use quorate::driver::LogQueue;
use quorate::id::NodeId;

use crate::Operated;

/// The shortest time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Prints the result of a command to standard output.
pub(crate) fn print(text: impl Display) {
    let _ = writeln!(io::stdout(), "{}", text.to_string().trim_end());
}

/// Logs an event of a running node to standard error. It goes through a queue, so that the node does not
/// block if nobody reads that output.
pub(crate) fn log_event(text: impl Display) {
    LogQueue::stderr().print(text);
}

/// Logs an event of the node `me`, whose kind is `N`.
pub(crate) fn log_node<N: Operated>(NodeId(me): NodeId, event: impl Display) {
    log_event(format_args!("{} {me}: {event}", N::LOG_NAME));
}

/// Prints a command's progress to standard error.
pub(crate) fn log(text: impl Display) {
    let _ = io::stderr().write_all(format!("{text}\n").as_bytes());
}

/// Prints the progress of a long operation: at most one line per `PROGRESS_INTERVAL`, and only if the text
/// has changed.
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
