//! Lists the events of a failed run of one machine.
//!
//! A fuzzer's input bytes decode differently as soon as a type gains a variant, so a failure report must make
//! sense without them. But formatting every event would slow the fuzzer down. So we repeat a run after it has
//! failed, and record the events only then.

use std::cell::RefCell;
use std::fmt::{self, Write as _};

use quorate::time::Time;

use crate::panics::{catch_panic, last_suppressed};

thread_local! {
    /// The events so far, while this thread repeats a failed run.
    static EVENTS: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Returns the result of `run`, which must be deterministic. If it fails, runs it again and appends the list
/// of its events to the error.
///
/// # Panics
/// If `run` panics. The message has the location and text of that panic, and the events.
pub(super) fn explained<T>(run: &dyn Fn() -> Result<T, String>) -> Result<T, String> {
    match catch_panic(run) {
        Some(Ok(value)) => Ok(value),
        Some(Err(error)) => Err(error + &events_text(run)),
        None => {
            let cause = last_suppressed().unwrap_or_else(|| "panicked".to_owned());
            panic!("the run {cause}{}", events_text(run))
        }
    }
}

/// Records an event. Call this before the event happens, because it may panic.
pub(super) fn record(event: fmt::Arguments<'_>) {
    EVENTS.with_borrow_mut(|events| {
        if let Some(events) = events {
            events.push(event.to_string());
        }
    });
}

/// Records the input of a step, with its time.
pub(super) fn record_input(input: &dyn fmt::Debug, now: Time) {
    record(format_args!("at {} ns: {input:?}", now.0));
}

/// Repeats a failed run, and returns its events as further lines.
fn events_text<T>(run: &dyn Fn() -> Result<T, String>) -> String {
    EVENTS.set(Some(Vec::new()));
    let has_passed = matches!(catch_panic(run), Some(Ok(_)));
    let events = EVENTS.take().unwrap_or_default();
    let mut text = String::new();
    if has_passed {
        text.push_str("\nthe same input has passed when it was repeated, so some step is not deterministic");
    }
    if !events.is_empty() {
        text.push_str("\nthe events of this input:");
    }
    for (number, event) in (1..).zip(events) {
        // Writing to a string cannot fail.
        let _ = write!(text, "\n{number:>4}. {event}");
    }
    text
}
