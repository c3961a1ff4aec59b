//! Logging that never blocks the caller. Each sink (stderr, stdout and `tracing`) has a bounded queue, and a
//! background thread that writes it out.

use core::fmt;
use core::panic::AssertUnwindSafe;
use core::time::Duration;
use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Condvar, Mutex};
use std::thread;
use std::time::Instant;

use super::lock;

const MAX_LINES: usize = 1024;
/// How long `flush` waits for one sink, at most.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

static STDERR: LogQueue = LogQueue::new(|line| drop(io::stderr().write_all(format!("{line}\n").as_bytes())));
static STDOUT: LogQueue = LogQueue::new(|line| drop(writeln!(io::stdout(), "{line}")));
#[cfg(feature = "tracing")]
static TRACING: LogQueue = LogQueue::new(|line| tracing::warn!("{line}"));
static DROPPED: AtomicU64 = AtomicU64::new(0);

/// Prints lines without blocking. The driver reports its problems in this way.
///
/// `eprintln!` blocks for as long as nobody reads the output, for example while a log shipper hangs. In a callback or on the runtime of a
/// node, it would freeze that node. Here a thread of its own writes instead. Once 1,024 lines wait, further ones are dropped, and
/// counted in [`Metrics::log_lines_dropped`](crate::driver::Metrics::log_lines_dropped). A closed output is ignored.
///
/// Rust itself prints a panic, and an error that `main` returns, without a queue. To avoid those waits too, set a
/// [panic hook](std::panic::set_hook), and return an `ExitCode`.
///
/// ```
/// use quorate::driver::LogQueue;
///
/// LogQueue::stderr().print("node 2 does not reply");
/// LogQueue::flush_all();
/// ```
pub struct LogQueue {
    write: fn(&str),
    backlog: Mutex<Backlog>,
    emptied: Condvar,
}

/// Writes one line or event.
type Job = Box<dyn FnOnce() + Send>;

struct Backlog {
    jobs: VecDeque<Job>,
    /// When the writer thread began its current job. `None` if no writer thread is running.
    busy_since: Option<Instant>,
    /// The number of dropped lines that we have not yet reported in the log itself.
    dropped: u64,
}

impl LogQueue {
    const fn new(write: fn(&str)) -> Self {
        let backlog = Backlog { jobs: VecDeque::new(), busy_since: None, dropped: 0 };
        Self { write, backlog: Mutex::new(backlog), emptied: Condvar::new() }
    }

    /// The queue of standard error.
    #[must_use]
    pub fn stderr() -> &'static Self {
        &STDERR
    }

    /// The queue of standard output.
    #[must_use]
    pub fn stdout() -> &'static Self {
        &STDOUT
    }

    /// Queues a line. A simulation has it in its timeline instead.
    pub fn print(&'static self, line: impl fmt::Display) {
        let line = line.to_string();
        if_simulated!(|process| process.log(super::simulated::Topic::Activity, line));
        self.push(Box::new(move || (self.write)(&line)));
    }

    /// Waits until the queued lines are written, at most 2 s for each output. Call it before the process exits. A node does so once it has
    /// stopped, before its `join` returns.
    pub fn flush_all() {
        #[cfg(feature = "testing")]
        if super::simulated::current().is_some() {
            return;
        }
        STDERR.flush();
        STDOUT.flush();
        #[cfg(feature = "tracing")]
        TRACING.flush();
    }

    fn flush(&'static self) {
        let mut backlog = lock(&self.backlog);
        self.start_thread(&mut backlog);
        // Count the time that the current write has already taken against the timeout, so that a sink that
        // has been stuck for long does not delay us at all.
        let patience =
            backlog.busy_since.map_or(Duration::ZERO, |since| FLUSH_TIMEOUT.saturating_sub(since.elapsed()));
        drop(self.emptied.wait_timeout_while(backlog, patience, |backlog| backlog.busy_since.is_some()));
    }

    fn push(&'static self, job: Job) {
        let mut backlog = lock(&self.backlog);
        let is_full = backlog.jobs.len() >= MAX_LINES;
        if is_full {
            backlog.dropped += 1;
        } else {
            backlog.jobs.push_back(job);
        }
        self.start_thread(&mut backlog);
        drop(backlog);
        if is_full {
            DROPPED.fetch_add(1, Ordering::Relaxed);
            #[cfg(feature = "metrics")]
            metrics::counter!("quorate_log_lines_dropped_total").increment(1);
        }
    }

    /// Starts the writer thread if there are jobs and it is not running. It exits once the queue is empty. If
    /// spawning fails, the next `push` or `flush` tries again.
    fn start_thread(&'static self, backlog: &mut Backlog) {
        if backlog.busy_since.is_some() || backlog.jobs.is_empty() {
            return;
        }
        let started = thread::Builder::new().name("quorate-log".to_owned()).spawn(|| {
            while let Some(job) = self.next_job() {
                // The job may call the application's `tracing` subscriber. Do not let a panic in it kill the
                // writer thread.
                let _ = super::catch_unwind(AssertUnwindSafe(job));
            }
            self.emptied.notify_all();
        });
        backlog.busy_since = started.is_ok().then(Instant::now);
    }

    fn next_job(&'static self) -> Option<Job> {
        let mut backlog = lock(&self.backlog);
        let mut job = backlog.jobs.pop_front();
        if job.is_none() && backlog.dropped > 0 {
            let dropped = core::mem::take(&mut backlog.dropped);
            let line =
                format!("quorate: {dropped} lines were dropped, because this log was not read in time");
            job = Some(Box::new(move || (self.write)(&line)));
        }
        backlog.busy_since = job.is_some().then(Instant::now);
        job
    }
}

impl fmt::Debug for LogQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogQueue").finish_non_exhaustive()
    }
}

/// Prints a line to standard error, without blocking.
pub(crate) fn print_problem(problem: &dyn fmt::Display) {
    if_simulated!(|_| STDERR.print(problem));
    STDERR.print(format_args!("quorate: {problem}"));
}

/// Reports a problem both as an event and on standard error.
pub(in crate::driver) fn warn(text: &str) {
    event!(warn, "{text}");
    print_problem(&text);
}

/// Calls `emit` on a background thread, with the caller's `tracing` subscriber and span. Most subscribers
/// write to a pipe, which could otherwise block the caller.
#[cfg(feature = "tracing")]
pub(crate) fn trace_later(message: String, emit: fn(&str)) {
    if_simulated!(|_| emit(&message));
    let span = tracing::Span::current();
    let subscriber = tracing::dispatcher::get_default(Clone::clone);
    TRACING.push(Box::new(move || {
        if subscriber.is::<tracing::subscriber::NoSubscriber>() {
            // Do not call `with_default` here. Once any subscriber has been set, even a no-op one, `tracing`
            // stops forwarding events to the `log` crate.
            emit(&message);
        } else {
            tracing::dispatcher::with_default(&subscriber, move || span.in_scope(|| emit(&message)));
        }
    }));
}

/// The total number of lines that the queues of this process have dropped.
pub(crate) fn dropped_lines() -> u64 {
    if_simulated!(|_| 0);
    DROPPED.load(Ordering::Relaxed)
}
