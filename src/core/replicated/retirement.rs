//! Removes the entries from before an upgrade from the log, by saving a snapshot soon after it.
//!
//! A small service may never compact its log. Each restart and each new member would then replay the entries
//! of old versions, so the application could never delete its code for them. The same goes for the commands
//! from before level 3, which have no checksum, and would be misread once their type changes.

use super::Replica;
use super::application::Application;
use super::codec::encoding_at;
use crate::raft::Index;
use crate::raft::lagging::SnapshotReason;
use crate::time::Time;
use crate::wire::Encoding;

/// The `clock_interval`s between an upgrade and its snapshot. Followers can store the earlier entries
/// meanwhile. Afterwards they would need the whole snapshot.
const DELAY_INTERVALS: u8 = 2;
/// The pause before another attempt, if the entries are still there because the snapshot has failed.
const RETRY_INTERVALS: u8 = 32;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Retirement {
    /// Whether the state has seen a command or the passing of time. If not, there is nothing to replay, so a
    /// new cluster saves no snapshot when it chooses its version.
    pub(super) has_history: bool,
    /// The active version before the entry that is being applied.
    version: u32,
    until_save: u8,
}

impl Retirement {
    pub(super) const fn on_restored(&mut self, version: u32) {
        self.has_history = true;
        self.version = version;
    }
}

impl<S: Application> Replica<S> {
    /// Called after an entry that may have raised the version or the level, before `on_upgraded`.
    pub(super) fn retire_earlier_entries(&mut self) {
        // For a state on disk, only the driver knows the encoding of the commands. A marker is cheap.
        let wanted = if self.applier.external.is_some() {
            Encoding::Checked
        } else {
            self.state().constants().encoding
        };
        let adds_checksums = encoding_at(wanted, self.applier.level) != encoding_at(wanted, self.level());
        let is_new_version = self.version() > self.retirement.version;
        self.retirement.version = self.version();
        if self.retirement.has_history && (is_new_version || adds_checksums) {
            self.retire_entries(Index(self.applied().0.saturating_sub(1)));
        }
    }

    /// Plans a snapshot that replaces the entries up to `last`.
    pub(super) fn retire_entries(&mut self, last: Index) {
        self.applier.raft.retire_entries(last);
        self.retirement.until_save = DELAY_INTERVALS;
    }

    pub(super) fn on_retirement_interval(&mut self, now: Time) {
        self.retirement.until_save = self.retirement.until_save.saturating_sub(1);
        let is_due = self.retirement.until_save == 0 && self.raft().has_retired_entries();
        // If our state has diverged it may be wrong, and the log is what could rebuild a correct one.
        if !is_due || self.digests.diverged().is_some() {
            return;
        }
        // A state on disk saves a snapshot on request only for this reason (see `request_marker`).
        let reason =
            if self.applier.external.is_some() { SnapshotReason::Disk } else { SnapshotReason::Growth };
        if self.applier.compact(reason, now) {
            self.retirement.until_save = RETRY_INTERVALS;
        }
    }
}
