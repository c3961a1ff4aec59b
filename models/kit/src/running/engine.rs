//! The interface of the exhaustive search engines: the `Check` trait, the options of a run, and its progress
//! counters.

use std::io::{self, Write as _};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use crate::basics::{Bounds, Kind, Level, Reductions};
use crate::replay::Replayer;
use crate::report::Report;
use crate::spec::Waiver;
use crate::usage::{is_memory_nearly_full, resident_bytes};
use crate::world::Limits;

/// A search that runs on the caller's thread checks its time and memory limits each time it has generated
/// this many states.
pub(crate) const POLL_STATES: u64 = 1024;
/// The delay before the first progress line, so that a short search prints nothing. It doubles after each
/// line, up to `LONGEST_PAUSE`.
pub(crate) const FIRST_PAUSE: Duration = Duration::from_secs(2);
pub(crate) const LONGEST_PAUSE: Duration = Duration::from_secs(16);

/// A world with its bounds, ready to be explored.
pub trait Check: Send + Sync {
    /// The protocol that the check belongs to.
    fn protocol(&self) -> &'static str;

    /// The check's name, unique within the protocol.
    fn name(&self) -> &'static str;

    /// What varies in this world, in a few words.
    fn varies(&self) -> &'static str;

    /// The bounds at a level.
    fn bounds(&self, level: Level) -> Bounds;

    /// The lowest level at which the check runs unless it is selected by name. Large worlds are not for every
    /// change.
    fn min_level(&self) -> Level {
        Level::Quick
    }

    /// Whether [`Reductions`] have an effect on this check.
    fn supports_reductions(&self) -> bool {
        true
    }

    /// The properties of the spec that [`run`](Self::run) does not check: each `LeadsTo` in a safety world,
    /// and each `sometimes` in a liveness world. The summary of a passing check names them, on the command
    /// line only if no other world has checked them.
    fn skipped_claims(&self, level: Level) -> Vec<(&'static str, Kind)> {
        let _ = level;
        Vec::new()
    }

    /// The properties that [`run`](Self::run) checks. If a run of the command line leaves this world out, the selected worlds need
    /// not judge them.
    fn judged_claims(&self, level: Level) -> Vec<(&'static str, Kind)> {
        let _ = level;
        Vec::new()
    }

    /// Whether the spec of this world has `waiver`.
    fn waives(&self, waiver: Waiver) -> bool {
        let _ = waiver;
        false
    }

    /// Explores the world until it is complete, a violation is found, or the run is stopped. A property
    /// whose premise is not met is listed as holding, because another world may meet that premise. The command
    /// line and [`Report::holds`] make that decision.
    fn run(&self, level: Level, options: &RunOptions, progress: &Progress) -> Report;

    /// The same check with stateright as its engine, which ignores [`Reductions::layers`]. `None` unless this is a
    /// safety world.
    fn on_stateright(&self) -> Option<Box<dyn Check>> {
        None
    }

    /// Whether both engines explore this world by default ([`Protocol::cross_checked`](crate::check::Protocol::cross_checked)).
    fn is_cross_checked(&self) -> bool {
        false
    }

    /// Serves stateright's web explorer on a loopback port until the process ends.
    fn serve_explorer(&self, level: Level, port: u16);

    /// The rules of this check for replaying trace files, with `limits` replacing its own where set. `None` if
    /// the check supports no replay.
    fn replayer(&self, level: Level, limits: &Limits) -> Option<Box<dyn Replayer>> {
        let _ = (level, limits);
        None
    }
}

/// Options of a run.
#[derive(Clone, Copy, Debug)]
pub struct RunOptions {
    /// The number of worker threads.
    pub threads: usize,
    /// Stop after this time. The report is then incomplete.
    pub timeout: Option<Duration>,
    /// Stop at this number of distinct states. The report is then incomplete.
    pub max_states: Option<u64>,
    /// Stop once the process uses this much memory, or at once on a system that does not report memory. The report is
    /// then incomplete. `None` stands for four fifths of the memory of the machine or container on Linux, and for no limit elsewhere.
    pub max_memory_bytes: Option<u64>,
    /// Limits that replace those of the level, where set.
    pub limits: Limits,
    /// The state-space reductions to use.
    pub reductions: Reductions,
}

impl RunOptions {
    /// Whether a run that `began` then and has found `unique` states has reached one of its limits.
    pub(crate) fn is_exceeded(&self, began: Instant, unique: u64) -> bool {
        self.timeout.is_some_and(|timeout| began.elapsed() >= timeout)
            || self.max_states.is_some_and(|most| unique >= most)
            || self.lacks_memory()
    }

    pub(crate) fn lacks_memory(&self) -> bool {
        let is_heavy = |most| resident_bytes().is_none_or(|used| used >= most);
        self.max_memory_bytes.map_or_else(is_memory_nearly_full, is_heavy)
    }
}

impl Default for RunOptions {
    fn default() -> Self {
        let threads = thread::available_parallelism().map_or(1, usize::from);
        Self {
            threads,
            timeout: None,
            max_states: None,
            max_memory_bytes: None,
            limits: Limits::default(),
            reductions: Reductions::ALL,
        }
    }
}

/// Counters that a running check updates, for others to watch.
#[derive(Debug, Default)]
pub struct Progress {
    /// States generated so far.
    pub states: AtomicU64,
    /// Distinct states so far.
    pub unique: AtomicU64,
    /// States expanded so far: `unique - expanded` is the frontier.
    pub expanded: AtomicU64,
    /// The longest path so far.
    pub depth: AtomicU64,
    /// Set this to stop the check early. Its report then says that it is incomplete.
    pub stop: AtomicBool,
}

impl Progress {
    /// Whether the check was asked to stop.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Runs `search`, and prints its number of states and the memory of the process: after 2 s, and then at least every 16 s.
    ///
    /// The lines go to the standard error stream, and the test harness does not capture them. Captured output would appear only after
    /// the test, and would be lost if the memory ran out.
    pub fn printed<T>(search: impl FnOnce(&Self) -> T) -> T {
        let progress = &Self::default();
        // Label the lines with the thread's name, which under the test harness is the name of the test.
        let caller = thread::current();
        let name = caller.name().unwrap_or("a check");
        thread::scope(|scope| {
            // The printing thread exits when `_running` is dropped, which happens when `search` returns or
            // panics.
            let (_running, end) = mpsc::channel();
            scope.spawn(move || progress.print_until(&end, name));
            search(progress)
        })
    }

    fn print_until(&self, end: &mpsc::Receiver<()>, name: &str) {
        let began = Instant::now();
        let mut pause = FIRST_PAUSE;
        while end.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            // Unlike `eprintln!`, this does not panic if stderr is closed, and the test harness does not
            // capture it.
            let _ = writeln!(io::stderr(), "{name}: {}", self.log_text(began.elapsed()));
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// The progress line for a search that has been running for `spent`.
    pub(crate) fn log_text(&self, spent: Duration) -> String {
        let states = self.unique.load(Ordering::Relaxed);
        let memory = resident_bytes().map(|bytes| format!(", {} MiB in this process", bytes >> 20));
        format!("still searching after {} s: {states} states{}", spent.as_secs(), memory.unwrap_or_default())
    }
}
