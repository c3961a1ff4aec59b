//! `Repository`, which runs commands on [aggregates](crate::events::aggregate) and caches each aggregate's
//! current state (its `Root`).

use core::{fmt, mem};
use std::sync::{Arc, Mutex};

use super::{Deferred, EventNode};
use crate::driver::runtime::lock;
use crate::driver::runtime::monitor::Monitor;
use crate::events::aggregate::{Aggregate, AggregateError, Execution, Root};
use crate::events::{Appended, EventId, EventLog};
use crate::internal::events::{self, Generations, Operation, RootRead, Stepped, run_in_memory};

type Outcome<T, A> = Result<T, AggregateError<<A as Aggregate>::Rejection>>;

/// Runs commands on the aggregates of one type. Clones share a cache.
///
/// A command on a cached aggregate needs one append and no read. Commands on one aggregate take turns within a repository.
/// A conflict with another repository, at any node, makes the command catch up and decide again.
///
/// ```no_run
/// # use quorate::driver::events::{EventNode, Repository};
/// # use quorate::events::aggregate::Aggregate;
/// # fn run<Account: Aggregate<Rejection = String>>(deposit: Account::Command) -> Result<(), Box<dyn std::error::Error>> {
/// let accounts = Repository::<Account>::new(&EventNode::open("data")?);
/// let done = accounts.execute_once("alice", "payment-17", deposit).wait()?; // or .await
/// let version = accounts.read("alice", |root| root.version()).wait()?;
/// assert!(version >= done.version);
/// # Ok(()) }
/// ```
pub struct Repository<A>(Arc<Shared<A>>);

struct Shared<A> {
    streams: Streams,
    cache: Mutex<Generations<Arc<Monitor<Place<A>>>>>,
    snapshot_error: Mutex<Option<AggregateError<core::convert::Infallible>>>,
}

impl<A: Aggregate> Repository<A> {
    /// A repository on the log of `node`.
    #[must_use]
    pub fn new(node: &EventNode) -> Self {
        Self::on(Streams::Node(node.clone()))
    }

    /// A repository on an [`EventLog`] of its own, without disk or threads. Use it to test the code that sends commands.
    #[must_use]
    pub fn in_memory() -> Self {
        Self::on(Streams::Memory(Box::default()))
    }

    fn on(streams: Streams) -> Self {
        Self(Arc::new(Shared { streams, cache: Mutex::default(), snapshot_error: Mutex::default() }))
    }

    /// The cache retains the last `aggregates` that were used, and at most twice as many. The default is 10,000.
    #[must_use]
    pub fn with_cache(self, aggregates: usize) -> Self {
        lock(&self.0.cache).capacity = aggregates;
        self
    }

    /// Runs a command at most once, and returns the version and position that the aggregate has after it.
    /// To repeat a command after an unknown outcome or a cancellation, use [`execute_once`](Self::execute_once).
    pub fn execute(
        &self,
        id: &str,
        command: A::Command,
    ) -> Deferred<impl Future<Output = Outcome<Appended, A>>> {
        Deferred::new(self.command(id, command, |_| Execution::new(EventId::random())))
    }

    /// Runs a command under an idempotency key. Repeat it with the same key, at any node: see [`Execution::once`].
    pub fn execute_once(
        &self,
        id: &str,
        key: impl AsRef<[u8]>,
        command: A::Command,
    ) -> Deferred<impl Future<Output = Outcome<Appended, A>>> {
        Deferred::new(self.command(id, command, move |root| Execution::once(root, key.as_ref())))
    }

    /// A linearizable read: calls `inspect` with the aggregate after every command that has finished at any node.
    pub fn read<T>(
        &self,
        id: &str,
        inspect: impl FnOnce(&Root<A>) -> T,
    ) -> Deferred<impl Future<Output = Outcome<T, A>>> {
        Deferred::new(async move {
            let mut turn = self.turn(id).await;
            let root = turn.root(id);
            let mut read = RootRead::default();
            self.run(|outcome, report| read.step(root, outcome, report)).await?;
            Ok(inspect(root))
        })
    }

    /// Takes the last failure to store or to decode a snapshot. It has failed no command, but loads are slower.
    #[must_use]
    pub fn take_snapshot_error(&self) -> Option<AggregateError<core::convert::Infallible>> {
        lock(&self.0.snapshot_error).take()
    }

    async fn command(
        &self,
        id: &str,
        command: A::Command,
        begin: impl FnOnce(&Root<A>) -> Execution<A>,
    ) -> Outcome<Appended, A> {
        let mut turn = self.turn(id).await;
        let root = turn.root(id);
        let mut operation = Operation::command(begin(root), EventId::random());
        self.run(move |outcome, report| operation.step(root, Some(&command), outcome, report)).await
    }

    async fn run(
        &self,
        mut step: impl FnMut(events::Outcome, Report<'_>) -> Stepped<Appended, AggregateError<A::Rejection>>,
    ) -> Outcome<Appended, A> {
        let snapshot_error = &self.0.snapshot_error;
        let mut report = |error| *lock(snapshot_error) = Some(error);
        let step = move |outcome| step(outcome, &mut report);
        match &self.0.streams {
            Streams::Node(node) => node.run(None, step).await,
            Streams::Memory(log) => run_in_memory(|| lock(log), step),
        }
    }

    async fn turn(&self, id: &str) -> Turn<A> {
        let place =
            lock(&self.0.cache).get_or(id, || Arc::new(Monitor::new(Place { is_taken: false, root: None })));
        let root = place.until(|it| (!mem::replace(&mut it.is_taken, true)).then(|| it.root.take())).await;
        Turn { place, root }
    }
}

impl<A> Clone for Repository<A> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<A: Aggregate> fmt::Debug for Repository<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Repository").field(&A::NAME).finish()
    }
}

/// A callback for failures to store or decode a snapshot, which do not fail the command.
type Report<'a> = &'a mut dyn FnMut(AggregateError<core::convert::Infallible>);

struct Place<A> {
    is_taken: bool,
    root: Option<Box<Root<A>>>,
}

/// Exclusive access to one aggregate's cached root, like the guard of an async mutex. Dropping it puts the
/// root back and lets the next command proceed, even if the caller's future was cancelled.
struct Turn<A> {
    place: Arc<Monitor<Place<A>>>,
    root: Option<Box<Root<A>>>,
}

impl<A: Aggregate> Turn<A> {
    fn root(&mut self, id: &str) -> &mut Root<A> {
        self.root.get_or_insert_with(|| Box::new(Root::new(id)))
    }
}

impl<A> Drop for Turn<A> {
    fn drop(&mut self) {
        // If the application's `evolve` panicked, an event may be only half applied to the state. Discard the
        // root, so that the next command loads it again.
        let root = self.root.take().filter(|_| !std::thread::panicking());
        self.place.change(|place| *place = Place { is_taken: false, root });
    }
}

enum Streams {
    Node(EventNode),
    Memory(Box<Mutex<EventLog>>),
}
