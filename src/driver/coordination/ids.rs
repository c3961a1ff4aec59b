//! A generator of Snowflake ids. The [`Dispenser`] makes the decisions, and a background task reserves the
//! ranges of ids.

mod local;

use core::fmt;
use core::task::Waker;
use std::path::Path;
use std::sync::{Arc, Mutex};

use super::KeyspaceNode;
use super::node::wall_time;
use crate::coordination::ids::{IdConfig, IdError, IdRange, Minter, Snowflake};
use crate::driver::adapter::opening::IfMissing;
use crate::driver::adapter::reply::{Promise, ReplyFuture};
use crate::driver::runtime::monitor::{Monitor, block_on};
use crate::driver::runtime::{Executor, OnDrop, Runtime, catching, lock, random, spawn_thread};
use crate::internal::coordination::{Dispenser, STOPPED, WorkerMark, granted_range, key_of_ids};
use local::LocalMark;

impl KeyspaceNode {
    /// A generator for the id space `name`, which takes a free worker from the keyspace. Use one for each process: if more
    /// generators are busy than the layout has workers, they wait for each other.
    ///
    /// # Errors
    /// The name or the configuration is invalid.
    pub fn ids(&self, name: &str, config: IdConfig) -> Result<IdGenerator, IdError> {
        let minter = Minter::new(config)?;
        key_of_ids(name)?;
        let source = Source::Keyspace { node: self.background(), name: name.to_owned(), seed: random() };
        Ok(IdGenerator::new(minter, source, Arc::clone(&self.shared.executor), Some(self.clone())))
    }
}

/// Generates ascending [Snowflake ids](crate::coordination::ids) that never repeat. Clones share one generator.
///
/// An id takes no I/O while its range lasts, and a busy generator reserves the next range ahead of time.
///
/// ```
/// use quorate::coordination::ids::IdConfig;
/// use quorate::driver::coordination::IdGenerator;
///
/// # let directory = tempfile::tempdir()?;
/// let ids = IdGenerator::open(&directory, IdConfig::default(), 7)?; // or `node.ids("orders", config)`
/// assert!(ids.generate().wait()? < ids.generate().wait()?);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct IdGenerator(Arc<Owner>);

struct Owner {
    shared: Arc<Shared>,
    /// If the ranges come from a keyspace, this handle keeps its node running.
    _node: Option<KeyspaceNode>,
}

struct Shared {
    dispenser: Mutex<Dispenser<Promise<Snowflake, IdError>>>,
    /// Wakes the background task when a new range is needed or the generator closes. Minting from the current
    /// range does not wake it.
    needs: Monitor<()>,
    source: Source,
    executor: Arc<Executor>,
}

enum Source {
    Keyspace {
        node: KeyspaceNode,
        name: String,
        seed: u64,
    },
    /// A store on the local disk. Set to `None` when the generator is dropped, to close the store.
    Local(Box<Mutex<Option<LocalMark>>>),
}

impl IdGenerator {
    /// A generator for `worker`, with its mark in a store in `directory`. A missing or empty directory gets a new store.
    ///
    /// The worker must belong to this directory alone, for ever. Dropping the last clone waits for a write in progress.
    ///
    /// # Errors
    /// The configuration is invalid or differs from the stored one, or the store is damaged or in use.
    pub fn open(directory: impl AsRef<Path>, config: IdConfig, worker: u64) -> Result<Self, IdError> {
        Self::local(directory.as_ref(), IfMissing::Create, config, worker, false)
    }

    /// Creates the store of `worker` in `directory`, once in its life.
    ///
    /// # Errors
    /// The configuration is invalid, the directory is not empty, or the disk failed.
    pub fn create(directory: impl AsRef<Path>, config: IdConfig, worker: u64) -> Result<(), IdError> {
        // We create a minter only to validate the configuration.
        Minter::new(config)?;
        LocalMark::create(directory.as_ref(), &WorkerMark::new(&config, worker)?).map_err(local::io)
    }

    /// As [`open`](Self::open), but never [creates](Self::create) a store. An empty one could repeat ids.
    ///
    /// # Errors
    /// As `open`, and [`IdError::Io`] if the store is missing.
    pub fn start(directory: impl AsRef<Path>, config: IdConfig, worker: u64) -> Result<Self, IdError> {
        Self::local(directory.as_ref(), IfMissing::Refuse, config, worker, false)
    }

    /// As [`open`](Self::open), for a directory that was [restored from a backup](crate::coordination::ids#restored-backups), or
    /// that replaces a lost one. The first id waits for `max_clock_error` and one range.
    ///
    /// # Errors
    /// As [`open`](Self::open), or the clock does not fit the store.
    pub fn open_restored(
        directory: impl AsRef<Path>,
        config: IdConfig,
        worker: u64,
    ) -> Result<Self, IdError> {
        Self::local(directory.as_ref(), IfMissing::Create, config, worker, true)
    }

    fn local(
        directory: &Path,
        if_missing: IfMissing,
        config: IdConfig,
        worker: u64,
        is_restored: bool,
    ) -> Result<Self, IdError> {
        let minter = Minter::new(config)?;
        let mut local = LocalMark::open(directory, &WorkerMark::new(&config, worker)?, if_missing)?;
        // Writes to the local store block on fsync, so this generator gets its own executor and thread.
        let executor = Executor::new(&Runtime::Threads);
        if is_restored {
            local.change(|mark| mark.raise_to_floor(&config, wall_time(&executor)))?;
        }
        let run = executor.run();
        spawn_thread("quorate-ids".to_owned(), || block_on(run))
            .map_err(|error| IdError::Io(format!("starting a thread: {error}")))?;
        Ok(Self::new(minter, Source::Local(Box::new(Mutex::new(Some(local)))), executor, None))
    }

    fn new(minter: Minter, source: Source, executor: Arc<Executor>, node: Option<KeyspaceNode>) -> Self {
        let dispenser = Mutex::new(Dispenser::new(minter));
        let shared = Arc::new(Shared { dispenser, needs: Monitor::default(), source, executor });
        let reserver = Arc::clone(&shared);
        let closed = Arc::clone(&shared);
        let closer = OnDrop(move || closed.close());
        shared.executor.spawn(async move {
            // Reserving wakes the application's wakers, which may panic. Catch that, so that it only closes
            // this generator and does not stop the node's other background work.
            drop(catching(reserver.reserve_ranges()).await);
            drop(closer);
        });
        Self(Arc::new(Owner { shared, _node: node }))
    }

    /// The next id: `.await` it on any executor, or block with `.wait()`. It waits for a reservation after the start and after an
    /// idle time. It waits for the clock at most for `max_ahead` + `max_clock_error`, and otherwise fails at once.
    pub fn generate(&self) -> ReplyFuture<Snowflake, IdError> {
        let shared = &self.0.shared;
        let now = wall_time(&shared.executor);
        let mut dispenser = lock(&shared.dispenser);
        let reply = if let Some(id) = dispenser.mint(now) {
            ReplyFuture::ready(Ok(id))
        } else {
            let (promise, reply) = ReplyFuture::new();
            dispenser
                .wait(promise)
                .map_or_else(|_| ReplyFuture::failed(IdError::Unavailable(STOPPED)), |()| reply)
        };
        if dispenser.start_reserving(now) {
            drop(dispenser);
            shared.needs.change(|()| ());
        }
        reply
    }
}

impl fmt::Debug for IdGenerator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dispenser = lock(&self.0.shared.dispenser);
        f.debug_struct("IdGenerator").field("minter", dispenser.minter()).finish_non_exhaustive()
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.shared.close();
        if let Source::Local(local) = &self.shared.source {
            // Taking the lock waits for any write in progress, so the store is closed by the time `drop`
            // returns.
            lock(local).take();
            self.shared.executor.close();
        }
    }
}

impl Shared {
    async fn reserve_ranges(&self) {
        while let Some(minter) = self.next_request().await {
            let began = wall_time(&self.executor);
            let result = self.reserve(&minter).await;
            // A waker runs the user's code, which could ask for another id. So collect the wakers, and wake
            // them only after releasing the lock.
            let mut wakers = Vec::new();
            let pause =
                lock(&self.dispenser).on_reserved(result, began, |caller, id| wakers.extend(caller.set(id)));
            wakers.into_iter().for_each(Waker::wake);
            self.executor.sleep(pause).await;
        }
    }

    /// Waits until a new range is needed, and returns a copy of the minter to plan it with. `None` once the
    /// generator is dropped or its node has stopped.
    async fn next_request(&self) -> Option<Minter> {
        let check = |(): &mut ()| {
            let dispenser = lock(&self.dispenser);
            if dispenser.is_closed() || self.executor.is_closed() {
                return Some(None);
            }
            dispenser.is_reserving().then(|| Some(dispenser.minter().clone()))
        };
        self.needs.until(check).await
    }

    /// Makes one attempt to reserve a range. `Ok(None)` means that the caller should try again.
    async fn reserve(&self, minter: &Minter) -> Result<Option<IdRange>, IdError> {
        match &self.source {
            Source::Keyspace { node, name, seed } => {
                let reservation = minter.reserve(&node.view().await?, name, *seed, node.wall_time())?;
                granted_range(reservation.range, node.txn(reservation.txn).await.map(|it| it.succeeded))
            }
            Source::Local(local) => {
                let mut local = lock(local);
                let local = local.as_mut().ok_or(IdError::Unavailable(STOPPED))?;
                local.change(|mark| mark.reserve(minter, wall_time(&self.executor))).map(Some)
            }
        }
    }

    fn close(&self) {
        let callers = lock(&self.dispenser).close();
        self.needs.change(|()| ());
        callers.into_iter().for_each(|caller| caller.complete(Err(IdError::Unavailable(STOPPED))));
    }
}
