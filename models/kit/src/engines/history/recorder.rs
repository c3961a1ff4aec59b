//! Records the calls of clients on several threads.

use std::fmt;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use super::call::{Client, Event, EventError, EventKind, History, Key};

/// Records calls. Each client appends to its own buffer, without synchronisation. The buffers are merged after the
/// clients have finished.
#[derive(Debug)]
pub struct Recorder<O, R> {
    shared: Arc<Shared<O, R>>,
    events_max: usize,
}

#[derive(Debug)]
struct Shared<O, R> {
    clients: AtomicU32,
    open: AtomicUsize,
    done: Mutex<Vec<Event<O, R>>>,
}

/// Records the calls of one client.
#[derive(Debug)]
pub struct ClientLog<O, R> {
    client: Client,
    events: Vec<Event<O, R>>,
    events_max: usize,
    shared: Arc<Shared<O, R>>,
}

/// Why a recording is not available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordingError {
    /// This many clients are still recording.
    StillRecording(usize),
    /// The recorded events contradict each other.
    Malformed(EventError),
}

/// The buffer of a client is full. The event was not recorded; earlier ones are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogFull;

impl<O, R> Recorder<O, R> {
    /// A recorder with at most `events_max` events for each client. A call and its answer are two events.
    #[must_use]
    pub fn new(events_max: usize) -> Self {
        let shared =
            Shared { clients: AtomicU32::new(0), open: AtomicUsize::new(0), done: Mutex::new(Vec::new()) };
        Self { shared: Arc::new(shared), events_max }
    }

    /// A log for a new client. It is handed to the recorder when it is dropped.
    #[must_use]
    pub fn client(&self) -> ClientLog<O, R> {
        let client = Client(self.shared.clients.fetch_add(1, Ordering::Relaxed));
        self.shared.open.fetch_add(1, Ordering::Relaxed);
        let (events, events_max) = (Vec::new(), self.events_max);
        ClientLog { client, events, events_max, shared: Arc::clone(&self.shared) }
    }

    /// The recorded history, after all clients have finished.
    ///
    /// # Errors
    /// [`RecordingError`] if a client is still recording, in which case nothing is lost, or if the events contradict
    /// each other.
    pub fn history(&self) -> Result<History<O, R>, RecordingError> {
        let mut done = self.shared.done.lock().unwrap_or_else(PoisonError::into_inner);
        match self.shared.open.load(Ordering::Acquire) {
            0 => History::from_events(std::mem::take(&mut *done)).map_err(RecordingError::Malformed),
            open => Err(RecordingError::StillRecording(open)),
        }
    }
}

impl<O, R> ClientLog<O, R> {
    /// The client.
    #[must_use]
    pub const fn client(&self) -> Client {
        self.client
    }

    /// Records a call. Use it directly before the call is made.
    ///
    /// # Errors
    /// [`LogFull`]: the call was not recorded. Make it unrecorded, or not at all.
    pub fn called(&mut self, at: u64, key: Key, operation: O) -> Result<(), LogFull> {
        // Reserve space for the answer too, so that it can always be recorded.
        if self.events.len().saturating_add(2) > self.events_max {
            return Err(LogFull);
        }
        self.push(at, EventKind::Called(key, operation));
        Ok(())
    }

    /// Records an answer. Use it directly after the answer has arrived.
    pub fn returned(&mut self, at: u64, outcome: R) {
        self.push(at, EventKind::Returned(outcome));
    }

    /// Records that the call was refused: it had no effect and never will.
    pub fn failed(&mut self, at: u64) {
        self.push(at, EventKind::Failed);
    }

    /// Records that the client stopped waiting for the answer: the call may take effect at any time, or never.
    pub fn unknown(&mut self, at: u64) {
        self.push(at, EventKind::Unknown);
    }

    fn push(&mut self, at: u64, kind: EventKind<O, R>) {
        self.events.push(Event { client: self.client, at, kind });
    }
}

impl<O, R> Drop for ClientLog<O, R> {
    fn drop(&mut self) {
        let mut done = self.shared.done.lock().unwrap_or_else(PoisonError::into_inner);
        done.append(&mut self.events);
        self.shared.open.fetch_sub(1, Ordering::Release);
    }
}

impl fmt::Display for LogFull {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the client's buffer is full: increase `events_max`, or record shorter runs")
    }
}

impl std::error::Error for LogFull {}

impl fmt::Display for RecordingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::StillRecording(open) => write!(f, "{open} clients still record: drop their logs first"),
            Self::Malformed(malformed) => malformed.fmt(f),
        }
    }
}

impl std::error::Error for RecordingError {}
