//! Runs one check on its own thread. Meanwhile shows its progress, and enforces its limits of time and memory.

use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use crate::check::{Check, Kind, Progress, Report, RunOptions, Violation};
use crate::report::failed;

use super::progress::ProgressLine;
use super::{Bounds, Screen, UNDECIDED, interrupt};

/// How often we redraw the progress line and check the limits on time and memory.
const POLL: Duration = Duration::from_millis(100);
/// The stack size of the thread that runs a check. It is large because a search may recurse deeply.
const STACK_BYTES: usize = 256 << 20;
/// After a check has been told to stop, how long it may go without generating a state before we consider it
/// hung.
const GRACE: Duration = Duration::from_secs(5);
/// A long search also needs time to free its memory, so we extend `GRACE` by its running time divided by
/// this.
const GRACE_DIVISOR: u32 = 10;
/// The property that is violated when a check panics.
pub(super) const NEVER_PANICS: &str = "never panics";
/// The pseudo-property that a hung check fails. It is the only one in the report that we write for such a
/// check.
const STOPS: &str = "the search ends when it is stopped";

/// A callback for when we give up on a hung check. It receives that check's report, prints all results so
/// far, and returns the exit status.
pub(super) type Conclude<'a> = &'a mut dyn FnMut(Report, &mut Screen<'_>) -> Result<u8, String>;

/// Runs `check`, and shows its progress after `title`.
///
/// A step that never returns cannot be interrupted. We cannot detach its thread either, because it borrows
/// `check`. So if a check does not finish after being told to stop, this function calls `conclude` and exits
/// the process.
pub(super) fn run_watched(
    check: &dyn Check,
    bounds: Bounds,
    options: &RunOptions,
    title: &str,
    screen: &mut Screen<'_>,
    conclude: Conclude<'_>,
) -> Report {
    let progress = &Progress::default();
    let started = Instant::now();
    let partial_report = || Report {
        protocol: check.protocol(),
        name: check.name(),
        states: progress.states.load(Ordering::Relaxed),
        unique: progress.unique.load(Ordering::Relaxed),
        depth: progress.depth.load(Ordering::Relaxed),
        ..Report::empty("none", check.bounds(bounds.into()), started.elapsed())
    };
    let outcome = std::thread::scope(|scope| {
        let (done, finished) = mpsc::channel::<()>();
        let work = move || {
            // `_done` is dropped when the check returns or panics. That closes the channel, which wakes up
            // `watch`.
            let _done = done;
            check.run(bounds.into(), options, progress)
        };
        let worker = std::thread::Builder::new()
            .name(check.name().to_owned())
            .stack_size(STACK_BYTES)
            .spawn_scoped(scope, work)
            .map_err(|error| format!("no thread could be started: {error}"))?;
        if let Err(waited) = watch(&finished, progress, options, title, screen) {
            let report = Report { properties: vec![failed(STOPS, Kind::Sometimes)], ..partial_report() };
            abandon(report, waited, screen, conclude);
        }
        worker.join().map_err(|panic| panic_message(&*panic))
    });
    // Report a panic as a violation, because a machine must handle every input without panicking.
    outcome.unwrap_or_else(|state| Report {
        properties: vec![failed(NEVER_PANICS, Kind::Always)],
        violation: Some(Violation {
            property: NEVER_PANICS,
            steps: Vec::new(),
            shortest: false,
            state,
            file: None,
        }),
        ..partial_report()
    })
}

/// Waits until the check has `finished`, and tells it to stop on Ctrl-C or at its time or memory limit. If it
/// then hangs, returns an error with the time for which it has made no progress.
fn watch(
    finished: &mpsc::Receiver<()>,
    progress: &Progress,
    options: &RunOptions,
    title: &str,
    screen: &mut Screen<'_>,
) -> Result<(), Duration> {
    let started = Instant::now();
    let mut line = ProgressLine::new(title.to_owned(), screen.live);
    let interrupted = interrupt::stop_flag();
    let mut states = 0;
    let mut idle = Duration::ZERO;
    while finished.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout) {
        line.update(progress);
        line.log(screen, || progress.log_text(started.elapsed()));
        // Pass 0 states, so that we only enforce the time and memory limits here. The check enforces
        // `max_states` itself.
        if options.is_exceeded(started, 0) || interrupted.load(Ordering::Relaxed) {
            progress.stop.store(true, Ordering::Relaxed);
        }
        // Measure the idle time by counting polls. The clock also advances while the process is suspended,
        // which would make a healthy check look hung.
        let earlier = std::mem::replace(&mut states, progress.states.load(Ordering::Relaxed));
        idle = if progress.is_stopped() && states == earlier { idle + POLL } else { Duration::ZERO };
        if idle >= GRACE + started.elapsed() / GRACE_DIVISOR {
            return Err(idle);
        }
    }
    Ok(())
}

/// Gives up on a hung check, which has made no progress for `waited`: prints an error and the results so far,
/// and exits the process.
fn abandon(report: Report, waited: Duration, screen: &mut Screen<'_>, conclude: Conclude<'_>) -> ! {
    screen.print_error(format_args!(
        "error: {}/{} was stopped, but has neither ended nor reached a new state for {} s. Look for a step or a property that \
         never returns. No further world is checked",
        report.protocol,
        report.name,
        waited.as_secs()
    ));
    let status = conclude(report, screen).unwrap_or_else(|error| {
        screen.print_error(format_args!("error: {error}"));
        UNDECIDED
    });
    std::process::exit(status.into())
}

/// The message of a panic.
fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message").to_owned()
}
