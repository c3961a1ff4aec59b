//! What the applier, the quota and the digests of a replica know about its state on disk.

use alloc::collections::VecDeque;

use crate::Payload;
use crate::id::RequestId;
use crate::raft::lagging::SnapshotReason;
use crate::raft::{Index, Notice};
use crate::replicated::applier::Applier;

/// The applier's view of a state on disk. An applier that has one applies only the entries that
/// [`OnDisk`](super::OnDisk) gives it, and neither saves nor restores snapshots itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::replicated) struct External<C> {
    /// The notices of Raft about committed entries and snapshots. Empty between steps.
    pub(super) notices: VecDeque<Notice<C>>,
    /// The size of the database's files.
    pub(super) file_bytes: u64,
    /// The part of them that the database will reuse, and that a copy omits.
    pub(super) reusable_bytes: u64,
    /// The database's sizes when we began our copy of it, for as long as we are making or storing that copy.
    pub(super) before_copy: Option<Sizes>,
    /// The estimated size of the committed entries that the database has not applied yet.
    pub(in crate::replicated) queued_bytes: u64,
    /// The last index of the current snapshot, if it includes the database's files. Only such a snapshot may
    /// be sent to followers.
    pub(in crate::replicated) copy: Option<Index>,
    /// Whether we must compact the log soon, by saving a marker (see `disk.rs`), because the disk is full or
    /// corrupt.
    needs_marker: bool,
    /// Whether a follower waits for a copy that this leader fails to make.
    pub(super) cannot_copy: bool,
    /// The latest digest of the database, with its entry.
    pub(in crate::replicated) digest: Option<(Index, u64)>,
    /// False once the database has returned no digest. We cannot ask it outside of a job, so we assume true
    /// until then.
    pub(in crate::replicated) may_have_digests: bool,
}

/// The sizes of a database at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Sizes {
    file_bytes: u64,
    data_bytes: u64,
}

/// The ids of the requests to Raft that save and read chunks.
pub(super) const SAVE: RequestId = RequestId(u64::MAX);
pub(super) const READ: RequestId = RequestId(u64::MAX - 1);

impl<C> External<C> {
    pub(super) const fn new(file_bytes: u64) -> Self {
        Self {
            notices: VecDeque::new(),
            file_bytes,
            reusable_bytes: 0,
            before_copy: None,
            queued_bytes: 0,
            copy: None,
            needs_marker: false,
            cannot_copy: false,
            digest: None,
            may_have_digests: true,
        }
    }

    /// The size that a copy of the database has. While a copy exists, growth since it began does not count.
    pub(in crate::replicated) fn data_bytes(&self) -> u64 {
        let data_bytes = self.file_bytes.saturating_sub(self.reusable_bytes);
        self.before_copy.map_or(data_bytes, |before| before.data_bytes.min(data_bytes))
    }

    pub(super) fn on_copy_begun(&mut self) {
        self.before_copy = Some(Sizes { file_bytes: self.file_bytes, data_bytes: self.data_bytes() });
    }

    /// Whether a notice of Raft must go to `OnDisk` instead of the applier: it is about committed entries or
    /// snapshots.
    pub(in crate::replicated) const fn concerns(notice: &Notice<C>) -> bool {
        matches!(
            notice,
            Notice::Committed { .. }
                | Notice::Restore { .. }
                | Notice::SnapshotChunk { .. }
                | Notice::SnapshotSaved { .. }
                | Notice::Refused { id: SAVE | READ, .. }
        )
    }

    pub(in crate::replicated) fn push(&mut self, notice: Notice<C>) {
        self.notices.push_back(notice);
    }

    /// Records what the database returned when it was asked for its digest after the entry at `index`.
    pub(super) fn set_digest(&mut self, index: Index, digest: Option<u64>) {
        self.digest = digest.map(|digest| (index, digest));
        self.may_have_digests = digest.is_some();
    }
}

impl<T, C: Payload, E> Applier<T, C, E> {
    /// The size of the database's data. 0 for a state in memory.
    pub(in crate::replicated) fn external_bytes(&self) -> u64 {
        self.external.as_deref().map_or(0, External::data_bytes)
    }

    /// The size of the database's files. 0 for a state in memory.
    pub(in crate::replicated) fn file_bytes(&self) -> u64 {
        self.external.as_ref().map_or(0, |external| external.file_bytes)
    }

    /// By how much the files have grown since this node's copy began. A database retains old pages while a checkpoint reads them.
    pub(in crate::replicated) fn growth_during_copy(&self) -> u64 {
        let before = self.external.as_ref().and_then(|external| external.before_copy);
        before.map_or(0, |before| self.file_bytes().saturating_sub(before.file_bytes))
    }

    /// Asks `OnDisk` for a marker, a snapshot without the database's files, if the disk is full or corrupt
    /// and one would help. Returns whether it did. Other reasons are ignored here, because `disk/saving.rs`
    /// checks them itself.
    pub(in crate::replicated) fn request_marker(&mut self, reason: SnapshotReason) -> bool {
        let helps = self.log_bytes > 0 || self.raft.is_repaired_by(self.applied.index);
        let Some(external) = self.external.as_mut().filter(|_| helps && reason == SnapshotReason::Disk)
        else {
            return false;
        };
        external.needs_marker = true;
        true
    }

    pub(in crate::replicated) fn cannot_copy(&self) -> bool {
        self.external.as_ref().is_some_and(|external| external.cannot_copy)
    }

    pub(super) fn needs_marker(&self) -> bool {
        self.external.as_ref().is_some_and(|external| external.needs_marker)
    }

    pub(super) fn has_copy(&self) -> bool {
        self.external.as_ref().is_some_and(|external| external.copy.is_some())
    }

    /// Records that Raft has a new snapshot. `copy` is its last index if it is known to include the
    /// database's files.
    pub(super) fn on_snapshot_replaced(&mut self, copy: Option<Index>) {
        if let Some(external) = &mut self.external {
            external.copy = copy;
            external.needs_marker = false;
        }
    }

    /// Whether Raft has accepted the chunk that it was just given.
    pub(super) fn has_saved_chunk(&self) -> bool {
        let notice = self.external.as_ref().and_then(|external| external.notices.back());
        matches!(notice, Some(Notice::SnapshotSaved { .. }))
    }
}
