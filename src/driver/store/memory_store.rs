//! An in-memory store with fault injection, for tests.

use core::ops::RangeInclusive;
use std::sync::{Arc, Mutex};

use serde::Serialize;

use super::{Store, StoreError};
use crate::driver::runtime::lock;
use crate::driver::runtime::monitor::{Monitor, block_on};
use crate::durable::{DurableState, Identity, Image, OwnedState, Record, RecoverError};
use crate::id::{CellId, LogId};
use crate::node::BlockingStore;

/// An in-memory store for tests. It can fail or pause writes on request.
///
/// Clones share one disk. Its content survives a node, but not the process. Pass a clone to the node, and call
/// [`reopen`](Self::reopen) before the node's next start.
#[derive(Debug)]
pub struct MemoryStore<V, E> {
    disk: Arc<Disk<V, E>>,
    /// How many times [`MemoryStore::reopen`] had been called when this handle was created. Writes through an
    /// older handle are rejected, so that a node from before a restart cannot modify the disk.
    life: u64,
}

#[derive(Debug)]
struct Disk<V, E> {
    state: Mutex<State<V, E>>,
    /// Wakes writers that are blocked by `pause_writes`. Signal it after changing `state` and releasing that
    /// lock, because a waiter locks `state` while it holds this monitor.
    resumed: Monitor<()>,
}

#[derive(Debug)]
struct State<V, E> {
    image: Image<V, E>,
    life: u64,
    /// The number of writes since the last reopening.
    writes: u64,
    fault: Option<Fault>,
    failed: bool,
    paused: bool,
}

#[derive(Clone, Copy, Debug)]
struct Fault {
    write: u64,
    durable_changes: usize,
}

impl<V, E> Default for MemoryStore<V, E> {
    fn default() -> Self {
        let state =
            State { image: Image::default(), life: 0, writes: 0, fault: None, failed: false, paused: false };
        Self { disk: Arc::new(Disk { state: Mutex::new(state), resumed: Monitor::default() }), life: 0 }
    }
}

impl<V, E> Clone for MemoryStore<V, E> {
    fn clone(&self) -> Self {
        Self { disk: Arc::clone(&self.disk), life: self.life }
    }
}

impl<V, E> MemoryStore<V, E> {
    /// An empty store.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Makes write number `write` since the last reopening fail (the first is 1), although its first
    /// `durable_changes` [changes](Record::changes) become durable. All later writes fail too, until the store is
    /// reopened.
    pub fn fail_write(&self, write: u64, durable_changes: usize) {
        lock(&self.disk.state).fault = Some(Fault { write, durable_changes });
    }

    /// Blocks every write until [`resume_writes`](Self::resume_writes), to simulate a slow disk.
    pub fn pause_writes(&self) {
        lock(&self.disk.state).paused = true;
    }

    /// Continues blocked writes.
    pub fn resume_writes(&self) {
        lock(&self.disk.state).paused = false;
        self.disk.resumed.change(|()| {});
    }

    /// The number of writes since the last reopening, including unfinished and failed ones.
    #[must_use]
    pub fn writes(&self) -> u64 {
        lock(&self.disk.state).writes
    }

    /// Reopens the disk for a restarted node, and removes all faults. Writes through older handles are refused from
    /// now on.
    #[must_use]
    pub fn reopen(&self) -> Self {
        let mut state = lock(&self.disk.state);
        state.life = state.life.wrapping_add(1);
        (state.writes, state.fault, state.failed, state.paused) = (0, None, false, false);
        let life = state.life;
        drop(state);
        self.disk.resumed.change(|()| {});
        Self { disk: Arc::clone(&self.disk), life }
    }
}

impl<V: Clone, E: Clone> MemoryStore<V, E> {
    /// A copy of the durable state.
    #[must_use]
    pub fn image(&self) -> Image<V, E> {
        lock(&self.disk.state).image.clone()
    }
}

impl<V: Clone, E: Clone> DurableState<V, E> for MemoryStore<V, E> {
    fn cell(&self, cell: CellId) -> Result<Option<V>, RecoverError> {
        Ok(lock(&self.disk.state).image.get(cell).cloned())
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, E) -> bool,
    ) -> Result<(), RecoverError> {
        // Iterate over a copy, so that we do not hold the lock and `visit` can call the store without
        // deadlocking.
        self.image().entries(log, from, visit)
    }

    fn last_entry(&self, log: LogId) -> Result<Option<(u64, E)>, RecoverError> {
        lock(&self.disk.state).image.last_entry(log)
    }
}

impl<V: Clone, E: Clone> OwnedState<V, E> for MemoryStore<V, E> {
    fn owner(&self) -> Result<Option<Identity>, RecoverError> {
        lock(&self.disk.state).image.owner()
    }
}

impl<V: Clone, E: Clone> MemoryStore<V, E> {
    pub(super) fn record_owner(&self, owner: Identity) {
        // An image accepts any owner.
        let _ = lock(&self.disk.state).image.set_owner(owner);
    }
}

impl<V, E> Store<V, E> for MemoryStore<V, E>
where
    V: Clone + Send,
    E: Clone + Send + Serialize,
{
    fn write(&mut self, records: &[Record<V, E>]) -> Result<(), StoreError> {
        let mut state = lock(&self.disk.state);
        state.writes = state.writes.saturating_add(1);
        let write = state.writes;
        let must_wait = |state: &State<V, E>| state.paused && state.life == self.life;
        while must_wait(&state) {
            drop(state);
            block_on(self.disk.resumed.until(|()| (!must_wait(&lock(&self.disk.state))).then_some(())));
            state = lock(&self.disk.state);
        }
        if state.failed || state.life != self.life {
            return Err(StoreError::PreviousWriteFailed);
        }
        let fault = state.fault.filter(|fault| fault.write == write);
        let survive = fault.map_or(usize::MAX, |fault| fault.durable_changes);
        let mut image = state.image.clone();
        for record in records.iter().flat_map(Record::split).take(survive) {
            let log = match record {
                Record::Append { log, .. } | Record::Truncate { log, .. } | Record::Discard { log, .. } => {
                    log
                }
                Record::Put { .. } | Record::Remove { .. } => LogId::default(),
            };
            if let Err(error) = image.apply(record) {
                state.failed = true;
                return Err(StoreError::Apply { log, error });
            }
        }
        state.image = image;
        state.failed = fault.is_some();
        if state.failed { Err(StoreError::Injected) } else { Ok(()) }
    }

    fn load(
        &self,
        log: LogId,
        range: RangeInclusive<u64>,
        max_bytes: usize,
        entries: &mut Vec<E>,
    ) -> Result<(), StoreError> {
        let state = lock(&self.disk.state);
        let (mut left, earlier) = (max_bytes, entries.len());
        for entry in state.image.range(log, range) {
            let mut bytes = Vec::new();
            crate::wire::encode(entry, usize::MAX, &mut bytes)?;
            let fits = left.checked_sub(bytes.len());
            if fits.is_none() && entries.len() > earlier {
                break;
            }
            entries.push(entry.clone());
            left = fits.unwrap_or(0);
        }
        Ok(())
    }
}
