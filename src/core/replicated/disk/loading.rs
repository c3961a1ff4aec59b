//! Loads a snapshot, after a restart or a transfer from the leader. We always read its sessions. If the
//! database is older than the snapshot, we also install the snapshot's files in its place.
//!
//! One chunk is in memory at a time. The files go to a temporary directory, so a crash or a newer snapshot
//! leaves the current database untouched, and the installation simply starts over.

use super::contents::{Content, Contents};
use super::external::READ;
use super::planner::Planner;
use super::stamp::needs_installation;
use super::{Job, OnDisk, Stamp};
use crate::machine::{Context, Release};
use crate::raft::{Request, SnapshotInfo};
use crate::replicated::application::Application;
use crate::replicated::applier::AppliedState;
use crate::replicated::{Halt, Replica};
use crate::time::Time;

/// The progress of loading a snapshot, whose sessions have the type `T`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Loading<T> {
    load: Option<Load<T>>,
    /// Whether Raft is reading a chunk. It may be one of a snapshot that was replaced since.
    is_reading: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Load<T> {
    snapshot: SnapshotInfo,
    /// The number of chunks that were read.
    chunks: u64,
    contents: Contents<T>,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    Sessions,
    /// The files are unpacked, and then installed. They have this stamp.
    Files(Stamp),
    /// The database has all entries of the snapshot.
    Complete,
}

impl<T> Default for Loading<T> {
    fn default() -> Self {
        Self { load: None, is_reading: false }
    }
}

impl<T> Loading<T> {
    /// Drops the load in progress, because Raft has a newer snapshot.
    pub(super) fn restart(&mut self) {
        self.load = None;
    }

    pub(super) fn chunks_read(&self) -> u64 {
        self.load.as_ref().map_or(0, |load| load.chunks)
    }

    /// Handles Raft's refusal to read a chunk. That is expected if the snapshot was replaced, in which case
    /// `restart` has dropped the load. Otherwise the disk cannot read the chunk, and we halt.
    pub(super) fn on_refused(&mut self) -> Result<(), Halt> {
        self.is_reading = false;
        self.load.as_ref().map_or(Ok(()), |load| Err(Halt::UnreadableSnapshot(load.snapshot.last.index)))
    }
}

impl<S: Application> OnDisk<S> {
    /// Reads the next chunk, installs the files, or finishes the load, provided that no job or read is in
    /// flight. Returns whether we have sent a request to Raft.
    pub(super) fn continue_loading(
        &mut self,
        replica: &mut Replica<S>,
        cx: &mut impl Context<Replica<S>>,
    ) -> Result<bool, Halt> {
        let Some(&snapshot) = replica.raft().snapshot().filter(|_| replica.raft().is_restoring()) else {
            return Ok(false);
        };
        if self.loading.is_reading || !self.is_between_batches(replica) {
            return Ok(false);
        }
        let load = self.loading.load.get_or_insert_with(|| Load {
            snapshot,
            chunks: 0,
            contents: Contents::new(replica.applier.state.empty()),
            stage: Stage::Sessions,
        });
        let index = snapshot.last.index;
        match load.stage {
            Stage::Complete => self.complete_loading(replica, cx)?,
            _ if load.chunks < snapshot.chunks => {
                self.loading.is_reading = true;
                replica.applier.request(Request::ReadSnapshot { id: READ, index, chunk: load.chunks }, cx);
            }
            Stage::Files(_) if load.contents.is_whole() => {
                // Install only once the snapshot and the cluster's identity are durable in our store.
                // Otherwise a crash could leave a database that the store does not match.
                self.begin_work(Job::Install, None, Release::AfterPersist, cx.now());
                return Ok(false);
            }
            Stage::Sessions | Stage::Files(_) => return Err(Halt::UnreadableSnapshot(index)),
        }
        Ok(true)
    }

    pub(super) fn on_chunk(&mut self, replica: &Replica<S>, data: &[u8], now: Time) -> Result<(), Halt> {
        self.loading.is_reading = false;
        let Some(load) = &mut self.loading.load else { return Ok(()) };
        let last = load.snapshot.last;
        load.chunks = load.chunks.saturating_add(1);
        let parts = load.contents.feed(data).ok_or(Halt::UnreadableSnapshot(last.index))?;

        // The `Content` part follows the sessions. Once we have it, we can decide whether we need the files
        // after it.
        let is_first = load.stage == Stage::Sessions;
        if is_first && let Some(content) = load.contents.content {
            load.stage = match (needs_installation(self.stamp, last, content)?, content) {
                (true, Content::Copy(stamp)) if stamp.last.index >= last.index => {
                    stamp.check_for(replica)?;
                    Stage::Files(stamp)
                }
                (true, _) => return Err(Halt::UnreadableSnapshot(last.index)),
                (false, _) => Stage::Complete,
            };
        }
        if matches!(load.stage, Stage::Files(_)) && (is_first || !parts.is_empty()) {
            self.begin_work(Job::Unpack { is_first, parts }, None, Release::Immediate, now);
        }
        Ok(())
    }

    /// Handles the end of `Job::Install`. We record the new stamp even if a newer snapshot has cancelled the
    /// load meanwhile, because the database has been replaced either way.
    pub(super) fn on_installed(&mut self, stamp: Option<&[u8]>) -> Result<(), Halt> {
        self.end_work()?;
        let stamp = Stamp::decode(stamp.ok_or(Halt::ForeignState)?)?;
        self.stamp = Some(stamp);
        if let Some(load) = &mut self.loading.load {
            if load.stage != Stage::Files(stamp) {
                return Err(Halt::ForeignState);
            }
            load.stage = Stage::Complete;
        }
        Ok(())
    }

    /// Gives the sessions to the replica, which continues after the snapshot.
    fn complete_loading(
        &mut self,
        replica: &mut Replica<S>,
        cx: &mut impl Context<Replica<S>>,
    ) -> Result<(), Halt> {
        let Some(Load { snapshot, contents, .. }) = self.loading.load.take() else { return Ok(()) };
        self.planner = Planner::after(&contents.sessions, snapshot.last);
        if self.planner.version() > replica.supported_version() {
            return Err(Halt::UnsupportedVersion(self.planner.version()));
        }
        if self.planner.level() > replica.supported_level() {
            return Err(Halt::UnsupportedLevel(self.planner.level()));
        }
        self.log_bytes = 0;
        self.recent_responses = None;
        let is_copy = matches!(contents.content, Some(Content::Copy(_)));
        replica.applier.on_snapshot_replaced(is_copy.then_some(snapshot.last.index));
        replica.applier.adopt(contents.sessions, snapshot.last, cx);
        replica.on_restored(cx);
        Ok(())
    }
}
