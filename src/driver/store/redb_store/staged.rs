//! A redb storage backend that buffers all writes in memory until we have checked the store and accepted it.
//!
//! Opening a database writes to it: it repairs the effects of a crash and marks the file as open. If these writes
//! reached a file that is then refused, the next start could find the evidence repaired and accept the store.

use core::ops::Bound;
use std::io;
use std::sync::{Arc, PoisonError, RwLock};

use redb::{BackendError, StorageBackend};

/// A backend and its staged changes. Clones share both.
#[derive(Debug)]
pub(super) struct Staged<B> {
    shared: Arc<Shared<B>>,
}

#[derive(Debug)]
struct Shared<B> {
    backend: B,
    /// The buffered changes. `None` once `release` has written them out; later calls go directly to
    /// `backend`.
    staging: RwLock<Option<Staging>>,
}

#[derive(Debug)]
struct Staging {
    /// The length of the backend. It does not change while changes are staged.
    backend_len: u64,
    len: u64,
    changes: Vec<Change>,
}

#[derive(Debug)]
enum Change {
    Write { offset: u64, data: Vec<u8> },
    Resize { len: u64 },
    Sync,
}

impl<B> Clone for Staged<B> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared) }
    }
}

impl<B: StorageBackend> Staged<B> {
    pub(super) fn new(backend: B) -> io::Result<Self> {
        let len = backend.len()?;
        let staging = Staging { backend_len: len, len, changes: Vec::new() };
        Ok(Self { shared: Arc::new(Shared { backend, staging: RwLock::new(Some(staging)) }) })
    }

    /// Applies all staged changes to the backend in order, including fsyncs. If we crash midway, the file
    /// looks as if redb had crashed while opening it, which redb can recover from.
    pub(super) fn release(&self) -> io::Result<()> {
        let backend = &self.shared.backend;
        let mut staging = self.shared.staging.write().unwrap_or_else(PoisonError::into_inner);
        for change in staging.iter().flat_map(|staging| &staging.changes) {
            match change {
                Change::Write { offset, data } => backend.write(*offset, data)?,
                Change::Resize { len } => backend.set_len(*len)?,
                Change::Sync => backend.sync_data()?,
            }
        }
        *staging = None;
        Ok(())
    }

    /// Stages a change with `stage`, or applies it with `released` if the changes were already released.
    fn change(
        &self,
        stage: impl FnOnce(&mut Staging) -> Result<(), BackendError>,
        released: impl FnOnce(&B) -> Result<(), BackendError>,
    ) -> Result<(), BackendError> {
        if self.shared.staging.read().unwrap_or_else(PoisonError::into_inner).is_none() {
            return released(&self.shared.backend);
        }
        match &mut *self.shared.staging.write().unwrap_or_else(PoisonError::into_inner) {
            Some(staging) => stage(staging),
            None => released(&self.shared.backend),
        }
    }
}

impl Staging {
    /// Reads the content that the backend would have after all staged changes.
    fn read(&self, backend: &impl StorageBackend, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        check_end(offset, out.len(), self.len)?;
        let stored = self.backend_len.saturating_sub(offset);
        let stored = usize::try_from(stored).unwrap_or(usize::MAX).min(out.len());
        let (stored, beyond) = out.split_at_mut(stored);
        if !stored.is_empty() {
            backend.read(offset, stored)?;
        }
        beyond.fill(0);
        for change in &self.changes {
            match change {
                Change::Write { offset: start, data } => overlay(offset, out, *start, data),
                Change::Resize { len } => {
                    let kept = usize::try_from(len.saturating_sub(offset)).unwrap_or(usize::MAX);
                    out.iter_mut().skip(kept).for_each(|byte| *byte = 0);
                }
                Change::Sync => {}
            }
        }
        Ok(())
    }
}

/// Copies `data` into `out` where they overlap. `data` begins at `start`, `out` at `offset`.
fn overlay(offset: u64, out: &mut [u8], start: u64, data: &[u8]) {
    let skipped = |from: u64, to: u64| usize::try_from(to.saturating_sub(from)).unwrap_or(usize::MAX);
    let target = out.iter_mut().skip(skipped(offset, start));
    let source = data.iter().skip(skipped(start, offset));
    target.zip(source).for_each(|(target, source)| *target = *source);
}

fn check_end(offset: u64, bytes: usize, len: u64) -> Result<(), BackendError> {
    if offset.checked_add(bytes as u64).is_some_and(|end| end <= len) {
        Ok(())
    } else {
        let text = "read or write beyond the end of the store's file";
        Err(io::Error::new(io::ErrorKind::UnexpectedEof, text).into())
    }
}

impl<B: StorageBackend> StorageBackend for Staged<B> {
    fn len(&self) -> Result<u64, BackendError> {
        match &*self.shared.staging.read().unwrap_or_else(PoisonError::into_inner) {
            Some(staging) => Ok(staging.len),
            None => self.shared.backend.len(),
        }
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        match &*self.shared.staging.read().unwrap_or_else(PoisonError::into_inner) {
            Some(staging) => staging.read(&self.shared.backend, offset, out),
            None => self.shared.backend.read(offset, out),
        }
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let stage = |staging: &mut Staging| {
            staging.len = len;
            staging.changes.push(Change::Resize { len });
            Ok(())
        };
        self.change(stage, |backend| backend.set_len(len))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let stage = |staging: &mut Staging| {
            staging.changes.push(Change::Sync);
            Ok(())
        };
        self.change(stage, StorageBackend::sync_data)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let stage = |staging: &mut Staging| {
            check_end(offset, data.len(), staging.len)?;
            staging.changes.push(Change::Write { offset, data: data.to_vec() });
            Ok(())
        };
        self.change(stage, |backend| backend.write(offset, data))
    }

    fn close(&self) -> Result<(), BackendError> {
        self.shared.backend.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.shared.backend.try_lock_range(start, end)
    }

    fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.shared.backend.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.shared.backend.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.shared.backend.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.shared.backend.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.shared.backend.query_lock_range(start, end)
    }
}
