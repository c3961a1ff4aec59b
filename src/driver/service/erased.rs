//! Type erasure: the node runs every state machine as an [`Erased`], so it is compiled once, in this library.
//!
//! A user's program compiles only the two generic `impl`s below for its own types: the calls of its state
//! machine, and its serde code.

use core::any::Any;
use core::time::Duration;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::{Arc, Mutex};

use super::Served;
use super::port::AnswerMeter;
use crate::driver::runtime::monitor::{Monitor, block_on};
use crate::driver::runtime::{Runtime, catch_unwind, lock, spawn_thread};
use crate::internal::replicated::{
    Application, Constants, Hooks, PartSource, PreparedCommand, ResponseHash, Retainable, Sequel,
};
use crate::raft::Index;
use crate::replicated::{ActiveLevel, Data, Encoded, Halt};
use crate::wire::{EncodeError, Encoding};

/// A value of a type that only the caller knows.
pub(super) type AnyValue = Box<dyn Any + Send>;
type Parts = Box<dyn PartSource + Send>;

/// Carries a query to the event loop, and its answer back. Both use the same box, so a read needs only one
/// allocation.
pub(super) struct Exchange<S: Served> {
    pub(super) query: Option<S::Query>,
    pub(super) answer: Option<S::Answer>,
    /// Set for the query of a remote client. If it declines the query, there is no answer.
    pub(super) meter: Option<AnswerMeter<S::Answer>>,
}

/// A state machine of any type.
pub(super) trait AnyState: Hooks + Send {
    fn apply(&mut self, index: Index, command: &Encoded) -> Option<Response>;
    /// Answers an [`Exchange`].
    fn query(&self, exchange: &mut dyn Any);
    fn snapshot(&self) -> Parts;
    fn empty(&self) -> Box<dyn AnyState>;
    fn decode_response(&self, response: &Encoded) -> Option<Response>;
    fn take_response<'a>(&self, bytes: &'a [u8]) -> Option<(Response, &'a [u8])>;
}

impl<S: Served> AnyState for S {
    fn apply(&mut self, index: Index, command: &Encoded) -> Option<Response> {
        Application::apply(self, index, command).map(Response::new)
    }

    fn query(&self, exchange: &mut dyn Any) {
        if let Some(Exchange::<S> { query, answer, meter }) = exchange.downcast_mut() {
            *answer = query.take().and_then(|query| match meter {
                Some(meter) => meter.run(|| Application::query(self, query)),
                None => Some(Application::query(self, query)),
            });
        }
    }

    fn snapshot(&self) -> Parts {
        Box::new(Application::snapshot(self))
    }

    fn empty(&self) -> Box<dyn AnyState> {
        Box::new(Application::empty(self))
    }

    fn decode_response(&self, response: &Encoded) -> Option<Response> {
        Application::decode_response(self, response).map(Response::new)
    }

    fn take_response<'a>(&self, bytes: &'a [u8]) -> Option<(Response, &'a [u8])> {
        Application::take_response(self, bytes).map(|(response, rest)| (Response::new(response), rest))
    }
}

/// A response of any type. We box it instead of encoding it, so that its caller receives it even if it cannot
/// be encoded.
pub(super) struct Response(Box<dyn AnyResponse>);

trait AnyResponse: Retainable + Any + Send {
    fn duplicate(&self) -> Response;
}

impl<R: Data + Clone + Send + 'static> AnyResponse for R {
    fn duplicate(&self) -> Response {
        Response::new(self.clone())
    }
}

impl Response {
    fn new(response: impl AnyResponse) -> Self {
        Self(Box::new(response))
    }

    pub(super) fn into_any(self) -> AnyValue {
        self.0
    }
}

impl Clone for Response {
    fn clone(&self) -> Self {
        self.0.duplicate()
    }
}

impl Retainable for Response {
    fn measure(&self, encoding: Encoding) -> u32 {
        self.0.measure(encoding)
    }

    fn encode(&self, encoding: Encoding) -> Option<Encoded> {
        self.0.encode(encoding)
    }

    fn outline(&self) -> ResponseHash {
        self.0.outline()
    }
}

/// A halt at a stored value that the application's type cannot read. Unlike the `Halt` alone, it names that
/// type.
#[derive(Debug, thiserror::Error)]
#[error("cannot read a stored `{name}`: {halt}")]
pub(super) struct ChangedType {
    pub(super) name: &'static str,
    #[source]
    pub(super) halt: Halt,
}

/// The result of a query.
pub(super) enum Answer {
    /// The [`Exchange`].
    Given(AnyValue),
    Panicked,
}

/// Wraps the application's state machine. It catches panics in queries, and takes snapshots on another thread
/// so that the event loop keeps running.
pub(super) struct Erased {
    /// Shared only with the thread that copies a snapshot.
    state: Arc<Mutex<Box<dyn AnyState>>>,
    /// Cached here, because the snapshot thread may hold the lock of `state` when we need them.
    constants: Constants,
    runtime: Runtime,
    /// The index of the entry for which `apply` or `advance` is running. After a panic it stays set, which
    /// tells `DrivenReplica` the entry to blame.
    pub(super) applying: Option<Index>,
    /// Taken from the state together with the response, so that a command needs no further lock.
    sequel: Option<Sequel>,
}

impl Erased {
    pub(super) fn new(state: Box<dyn AnyState>, runtime: Runtime) -> Self {
        let constants = (*state).constants();
        Self { constants, runtime, state: Arc::new(Mutex::new(state)), applying: None, sequel: None }
    }
}

impl Application for Erased {
    type Command = PreparedCommand;
    type Response = Response;
    type Query = Option<AnyValue>;
    type Answer = Answer;
    type Parts = Copied;

    fn prepare(command: PreparedCommand) -> PreparedCommand {
        command
    }

    fn apply(&mut self, index: Index, command: &Encoded) -> Option<Response> {
        self.applying = Some(index);
        let mut state = lock(&self.state);
        let response = state.apply(index, command);
        self.sequel = Hooks::take_sequel(&mut **state);
        self.applying = None;
        response
    }

    fn query(&self, query: Option<AnyValue>) -> Answer {
        let mut exchange = query.unwrap_or_else(|| Box::new(()));
        let state = lock(&self.state);
        let answered = catch_unwind(AssertUnwindSafe(|| state.query(&mut *exchange)));
        answered.map_or(Answer::Panicked, |()| Answer::Given(exchange))
    }

    fn snapshot(&self) -> Copied {
        let copying = Arc::new(Monitor::<Copying>::default());
        let state = Arc::clone(&self.state);
        let progress = Arc::clone(&copying);
        let hold = self.runtime.hold_clock();
        let spawned = spawn_thread("snapshot".to_owned(), move || {
            let _hold = hold;
            let locked = lock(&state);
            progress.change(|copying| copying.has_lock = true);
            let parts = catch_unwind(AssertUnwindSafe(|| locked.snapshot()));
            // Release the state before we publish the parts. The node may finish stopping as soon as it has
            // them, and this thread must hold nothing of the application by then.
            drop(locked);
            drop(state);
            progress.change(|copying| copying.parts = Some(parts));
        });
        if spawned.is_err() {
            return Copied { copying: None, parts: Some(lock(&self.state).snapshot()) };
        }
        // Wait until the thread holds the lock. Otherwise a later command could be applied first, and end up
        // in the snapshot.
        block_on(copying.until(|copying| copying.has_lock.then_some(())));
        Copied { copying: Some(copying), parts: None }
    }

    fn empty(&self) -> Self {
        Self::new(lock(&self.state).empty(), self.runtime.clone())
    }

    fn decode_response(&self, response: &Encoded) -> Option<Response> {
        lock(&self.state).decode_response(response)
    }

    fn take_response<'a>(&self, bytes: &'a [u8]) -> Option<(Response, &'a [u8])> {
        lock(&self.state).take_response(bytes)
    }
}

impl Hooks for Erased {
    fn constants(&self) -> Constants {
        self.constants
    }

    fn advance(&mut self, index: Index, elapsed: Duration) {
        self.applying = Some(index);
        lock(&self.state).advance(index, elapsed);
        self.applying = None;
    }

    fn next_deadline(&self) -> Option<Duration> {
        lock(&self.state).next_deadline()
    }

    fn take_page(&mut self) -> Option<Vec<u8>> {
        lock(&self.state).take_page()
    }

    fn set_version(&mut self, version: u32) {
        lock(&self.state).set_version(version);
    }

    fn set_level(&mut self, active: ActiveLevel) {
        lock(&self.state).set_level(active);
    }

    fn index_jumped(&mut self, from: Index, to: Index) {
        lock(&self.state).index_jumped(from, to);
    }

    fn digest(&self) -> Option<u64> {
        lock(&self.state).digest()
    }

    fn is_copying_snapshot(&self) -> bool {
        Arc::strong_count(&self.state) > 1
    }

    fn take_sequel(&mut self) -> Option<Sequel> {
        self.sequel.take()
    }

    fn restore_part(&mut self, part: &[u8]) -> bool {
        lock(&self.state).restore_part(part)
    }
}

/// The parts of a snapshot, or the thread that returns them.
pub(super) struct Copied {
    copying: Option<Arc<Monitor<Copying>>>,
    parts: Option<Parts>,
}

/// The progress of the thread that copies a snapshot.
#[derive(Default)]
struct Copying {
    has_lock: bool,
    /// The result of `snapshot`, or the payload of its panic.
    parts: Option<Result<Parts, AnyValue>>,
}

impl Copied {
    /// Waits for the thread, and returns its result. Later calls return `None`.
    fn join(&mut self) -> Option<Result<Parts, AnyValue>> {
        self.copying.take().map(|copying| block_on(copying.until(|copying| copying.parts.take())))
    }
}

impl PartSource for Copied {
    fn next_part(&mut self, encoding: Encoding) -> Option<Result<Vec<u8>, EncodeError>> {
        if let Some(parts) = self.join() {
            self.parts = Some(parts.unwrap_or_else(|panic| resume_unwind(panic)));
        }
        self.parts.as_mut()?.next_part(encoding)
    }
}

/// Waits for the snapshot thread, so that no application code runs after its node has stopped.
impl Drop for Copied {
    fn drop(&mut self) {
        drop(self.join());
    }
}
