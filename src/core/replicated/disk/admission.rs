//! After a restart, holds back reads until we know that the database matches the Raft log. The *stamp* is the
//! last entry in the database (see `disk.rs`).
//!
//! A local read waits until the stamp has reached the snapshot, because the database may be older than that
//! and about to be replaced. A linearizable read waits until a read index has reached the stamp. Otherwise
//! the database could contain entries that the cluster no longer has, because an operator has rolled back the
//! logs.
//!
//! It is normal for the database to be ahead of this node's own log, because we apply an entry as soon as a
//! majority has stored it.

use alloc::vec::Vec;
use core::mem::take;

use super::Stamp;
use crate::machine::Context;
use crate::raft::{Index, Position};
use crate::replicated::application::Application;
use crate::replicated::request::dispatch::Fence;
use crate::replicated::request::pending::{Key, Pending, Task, Wait};
use crate::replicated::{Halt, Replica, Request};

type RequestOf<S> = Request<<S as Application>::Command, <S as Application>::Query>;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Admission {
    /// Whether the database has been found to contain all entries of Raft's snapshot.
    has_snapshot: bool,
    /// The index of the stamp that we found at startup, until a read index has confirmed that it is
    /// committed.
    unconfirmed: Option<Index>,
    /// The reads that wait. They are pending at the replica, so they time out as usual.
    local: Vec<Key>,
    linearizable: Vec<Key>,
}

impl Admission {
    pub(super) fn new<S: Application>(stamp: Option<Stamp>, replica: &Replica<S>) -> Self {
        Self {
            has_snapshot: reaches_snapshot(stamp, replica),
            unconfirmed: stamp.map(|stamp| stamp.last.index),
            local: Vec::new(),
            linearizable: Vec::new(),
        }
    }

    pub(super) const fn needs_fence(&self) -> bool {
        self.unconfirmed.is_some()
    }

    /// Holds a read that must wait, or fails it if the node has stopped. Returns any other request.
    pub(super) fn hold<S: Application>(
        &mut self,
        replica: &mut Replica<S>,
        request: RequestOf<S>,
        cx: &mut impl Context<Replica<S>>,
    ) -> Option<RequestOf<S>> {
        let is_halted = replica.halt.is_some();
        let is_unconfirmed = self.needs_fence() || is_halted;
        let deadline = request.deadline();
        let (held, id, task) = match request {
            Request::ReadLocal { id, query } if !self.has_snapshot || is_halted => {
                (&mut self.local, id, Task::ReadLocal(query))
            }
            Request::Read { id, query } | Request::ReadBefore { id, query, .. } if is_unconfirmed => {
                (&mut self.linearizable, id, Task::Read(query))
            }
            Request::ReadCaughtUp { id, query } if is_unconfirmed => {
                (&mut self.linearizable, id, Task::ReadCaughtUp(query))
            }
            Request::Backup { id, unix_time } if is_unconfirmed => {
                (&mut self.linearizable, id, Task::Backup(unix_time))
            }
            request => return Some(request),
        };
        if let Some(key) = replica.admit(Pending::new(id, task).with_deadline(deadline), cx) {
            // Park the read in `Wait::Raft`. Raft has never seen this key, so only `release` or a timeout
            // will move it on.
            replica.pending.set_wait(key, Wait::Raft);
            held.push(key);
        }
        None
    }

    /// Continues the reads that need not wait any longer. Returns whether there were any.
    pub(super) fn release<S: Application>(
        &mut self,
        replica: &mut Replica<S>,
        stamp: Option<Stamp>,
    ) -> Result<bool, Halt> {
        // A stamped entry was committed, so every leader must have it, and every later read index must cover
        // it. If not, the logs were rolled back. We must halt then, because the database would take new
        // commands at those indices for ones that it has already applied.
        let raft = replica.raft();
        let lacks = |last: Position| {
            raft.last().index < last.index || raft.term_at(last.index).is_some_and(|term| term != last.term)
        };
        if let Some(stamp) = stamp.filter(|stamp| raft.is_leader() && lacks(stamp.last)) {
            return Err(Halt::StateAhead(stamp.last.index));
        }
        if let (Fence::At(fence), Some(stamped)) = (replica.fence, self.unconfirmed) {
            if fence < stamped {
                return Err(Halt::StateAhead(stamped));
            }
            self.unconfirmed = None;
        }

        self.has_snapshot = self.has_snapshot || reaches_snapshot(stamp, replica);
        let local = if self.has_snapshot { take(&mut self.local) } else { Vec::new() };
        let linearizable = if self.needs_fence() { Vec::new() } else { take(&mut self.linearizable) };
        for key in &local {
            replica.pending.set_wait(*key, Wait::Applied(Index(0)));
        }
        for key in &linearizable {
            replica.pending.set_wait(*key, Wait::Attempt);
            replica.is_unblocked = true;
        }
        Ok(!local.is_empty() || !linearizable.is_empty())
    }

    /// Drops the keys of reads that have timed out.
    pub(super) fn forget_answered<S: Application>(&mut self, replica: &Replica<S>) {
        for held in [&mut self.local, &mut self.linearizable] {
            held.retain(|key| replica.pending.get(*key).is_some());
        }
    }
}

/// Whether the database has all entries of Raft's snapshot. We compare the indices as well as `is_restoring`,
/// because if the log still has its first entry, Raft replays it and never restores the snapshot.
fn reaches_snapshot<S: Application>(stamp: Option<Stamp>, replica: &Replica<S>) -> bool {
    let stamped = stamp.map_or(Index(0), |stamp| stamp.last.index);
    let raft = replica.raft();
    !raft.is_restoring() && raft.snapshot().is_none_or(|snapshot| snapshot.last.index <= stamped)
}
