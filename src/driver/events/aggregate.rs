//! The repository: runs the commands of [aggregates](crate::events::aggregate), and caches their roots.

use core::{fmt, mem};
use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use super::{Deferred, EventNode};
use crate::driver::lock;
use crate::driver::monitor::Monitor;
use crate::events::aggregate::{Aggregate, AggregateError, Execution, Root, Step};
use crate::events::{
    Append, Appended, EventAnswer, EventCommand, EventError, EventId, EventLog, EventQuery, EventResponse,
    ExpectedVersion, NewEvent, StoredEvent, StreamVersion,
};
use crate::raft::Index;
use crate::replicated::{Cause, Error, StateMachine};

/// The most events of one read. It bounds the memory of a load.
const READ_EVENTS: usize = 256;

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
    cache: Mutex<Cache<A>>,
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
        let cache = Mutex::new(Cache { capacity: 10_000, recent: HashMap::new(), older: HashMap::new() });
        Self(Arc::new(Shared { streams, cache, snapshot_error: Mutex::default() }))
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
        Deferred::new(self.run(id, command, |_| Execution::new(EventId::random())))
    }

    /// Runs a command under an idempotency key. Repeat it with the same key, at any node: see [`Execution::once`].
    pub fn execute_once(
        &self,
        id: &str,
        key: impl AsRef<[u8]>,
        command: A::Command,
    ) -> Deferred<impl Future<Output = Outcome<Appended, A>>> {
        Deferred::new(self.run(id, command, move |root| Execution::once(root, key.as_ref())))
    }

    /// A linearizable read: calls `inspect` with the aggregate after every command that has finished at any node.
    pub fn read<T>(
        &self,
        id: &str,
        inspect: impl FnOnce(&Root<A>) -> T,
    ) -> Deferred<impl Future<Output = Outcome<T, A>>> {
        Deferred::new(async move {
            let mut turn = self.turn(id).await;
            let root = self.restored(&mut turn, id).await?;
            loop {
                let (events, is_end) = self.0.streams.read(root.stream(), root.version()).await?;
                root.fold(&events)?;
                if is_end {
                    return Ok(inspect(root));
                }
            }
        })
    }

    /// Takes the last failure to store or to decode a snapshot. It has failed no command, but loads are slower.
    #[must_use]
    pub fn take_snapshot_error(&self) -> Option<AggregateError<core::convert::Infallible>> {
        lock(&self.0.snapshot_error).take()
    }

    async fn run(
        &self,
        id: &str,
        command: A::Command,
        begin: impl FnOnce(&Root<A>) -> Execution<A>,
    ) -> Outcome<Appended, A> {
        let (streams, mut turn) = (&self.0.streams, self.turn(id).await);
        let root = self.restored(&mut turn, id).await?;
        let mut execution = begin(root);
        let mut step = execution.start(root, &command);
        let appended = loop {
            step = match step {
                Step::Read => {
                    let (events, is_end) = streams.read(root.stream(), root.version()).await?;
                    execution.read(root, &command, &events, is_end)
                }
                Step::Append(expected, events) => {
                    let result = streams.append(root.stream(), expected.into(), events).await;
                    execution.appended(root, result)
                }
                Step::Done(result) => break result?,
            };
        };
        let failure = match root.take_snapshot(EventId::random) {
            Ok(None) => return Ok(appended),
            Ok(Some(snapshot)) => {
                let stream = root.snapshot_stream();
                streams.append(&stream, ExpectedVersion::Any, vec![snapshot]).await.err().map(Into::into)
            }
            Err(error) => Some(AggregateError::Unwritable(error)),
        };
        if failure.is_some() {
            *lock(&self.0.snapshot_error) = failure;
        }
        Ok(appended)
    }

    async fn turn(&self, id: &str) -> Turn<A> {
        let place = lock(&self.0.cache).place(id);
        let root = place.until(|it| (!mem::replace(&mut it.is_taken, true)).then(|| it.root.take())).await;
        Turn { place, root }
    }

    /// The cached root, or else the last snapshot.
    async fn restored<'a>(&self, turn: &'a mut Turn<A>, id: &str) -> Result<&'a mut Root<A>, EventError> {
        let root = turn.root.get_or_insert_with(|| Box::new(Root::new(id)));
        if root.needs_snapshot()
            && let Some(snapshot) = self.0.streams.last(&root.snapshot_stream()).await?
            && let Err(error) = root.restore(&snapshot)
        {
            *lock(&self.0.snapshot_error) = Some(error.into());
        }
        Ok(root)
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

/// Two generations of roots. An evicted root that is still in use can only cause a conflict.
struct Cache<A> {
    capacity: usize,
    recent: HashMap<String, Arc<Monitor<Place<A>>>>,
    older: HashMap<String, Arc<Monitor<Place<A>>>>,
}

struct Place<A> {
    is_taken: bool,
    root: Option<Box<Root<A>>>,
}

impl<A> Cache<A> {
    fn place(&mut self, id: &str) -> Arc<Monitor<Place<A>>> {
        if let Some(place) = self.recent.get(id) {
            return Arc::clone(place);
        }
        let place = self.older.remove(id);
        let place = place.unwrap_or_else(|| Arc::new(Monitor::new(Place { is_taken: false, root: None })));
        self.recent.insert(id.into(), Arc::clone(&place));
        if self.recent.len() >= self.capacity {
            self.older = mem::take(&mut self.recent);
        }
        place
    }
}

/// The exclusive use of a root. It ends also if the caller is cancelled.
struct Turn<A> {
    place: Arc<Monitor<Place<A>>>,
    root: Option<Box<Root<A>>>,
}

impl<A> Drop for Turn<A> {
    fn drop(&mut self) {
        // A panic in `evolve` may have left half of an event in the state.
        let root = self.root.take().filter(|_| !std::thread::panicking());
        self.place.change(|place| *place = Place { is_taken: false, root });
    }
}

enum Streams {
    Node(EventNode),
    Memory(Box<Mutex<EventLog>>),
}

impl Streams {
    async fn append(
        &self,
        stream: &str,
        expected: ExpectedVersion,
        events: Vec<NewEvent>,
    ) -> Result<Appended, EventError> {
        let log = match self {
            Self::Node(node) => return node.append(stream, expected, events).await,
            Self::Memory(log) => log,
        };
        match lock(log).apply(Index(1), EventCommand::Append(Append::new(stream, expected, events))) {
            EventResponse::Appended(appended) => Ok(appended),
            EventResponse::Refused(error) => Err(error),
            _ => Err(Error::Unknown(Cause::NotEncodable).into()),
        }
    }

    /// Some of the next events, and whether they are all.
    async fn read(&self, stream: &str, after: StreamVersion) -> Result<(Vec<StoredEvent>, bool), EventError> {
        match self {
            Self::Node(node) => {
                let events = node.read_stream(stream, after, READ_EVENTS).await?;
                let is_end = events.len() < READ_EVENTS;
                Ok((events, is_end))
            }
            Self::Memory(log) => match lock(log).query(EventQuery::Stream { stream: stream.into(), after }) {
                EventAnswer::Scan(scan) => {
                    let events = scan.into_events();
                    let is_end = events.is_empty();
                    Ok((events, is_end))
                }
                EventAnswer::Refused(error) => Err(error),
                _ => Err(Error::NotApplied(Cause::NotEncodable).into()),
            },
        }
    }

    async fn last(&self, stream: &str) -> Result<Option<StoredEvent>, EventError> {
        let version = match self {
            Self::Node(node) => node.stream_version(stream).await?,
            Self::Memory(log) => match lock(log).query(EventQuery::Version(stream.into())) {
                EventAnswer::Version(version) => version,
                _ => StreamVersion::EMPTY,
            },
        };
        let Some(before) = version.0.checked_sub(1) else { return Ok(None) };
        Ok(self.read(stream, StreamVersion(before)).await?.0.pop())
    }
}
