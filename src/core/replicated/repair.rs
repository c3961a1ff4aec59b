//! Reacts to a corrupt or full disk. A replica replaces corrupt entries and chunks by saving a new snapshot
//! from memory. If it cannot fix the problem that way, it hands over its leadership to a healthier node.

use alloc::vec::Vec;
use core::mem::take;

use super::application::Application;
use super::request::pending::IGNORED;
use super::{ARCHIVE, Halt, Replica};
use crate::id::{LogId, NodeId};
use crate::machine::Context;
use crate::raft::lagging::SnapshotReason;
use crate::raft::{self, Index, Role};
use crate::time::Time;

/// The `clock_interval`s between two snapshots for a repair. Without a pause, one that fails would be retried
/// immediately.
const SAVE_INTERVALS: u8 = 4;
/// The initial pause between two leadership transfers, in intervals. Each transfer delays writes, and the
/// next leader may have the same problem. So the pause doubles for as long as the cause remains.
const TRANSFER_INTERVALS: u8 = 2;
/// For how many intervals we count as impaired after a corrupt archive page was reported.
const PAGE_INTERVALS: u8 = 128;

/// Countdowns and pauses for repairs, all in `clock_interval`s.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Repair {
    until_save: u8,
    until_transfer: u8,
    transfer_pause: u8,
    page_report: u8,
    /// Whether a member has asked in this interval for a page that the disk cannot read.
    pub(super) owes_page: bool,
}

impl<S: Application> Replica<S> {
    pub(super) fn on_damaged(&mut self, log: LogId, index: u64, cx: &mut impl Context<Self>) {
        if log == ARCHIVE {
            self.repair.page_report = PAGE_INTERVALS;
        } else if self.halt.is_none()
            && let Some(lost) = self.applier.raft.note_damage(log, Index(index))
        {
            self.stop(Halt::Damaged(lost), cx);
        }
    }

    /// Called at the end of each step. Begins a snapshot once we have applied far enough that it would
    /// replace corrupt entries or chunks.
    pub(super) fn continue_repair(&mut self, now: Time) {
        let is_due = self.repair.until_save == 0 && self.raft().is_repaired_by(self.applied());
        // If our state has diverged it may be wrong. Don't compact then, because the log is what could
        // rebuild a correct state.
        let is_trusted = self.halt.is_none() && self.digests.diverged().is_none();
        if is_due && is_trusted && self.applier.compact(SnapshotReason::Disk, now) {
            self.repair.until_save = SAVE_INTERVALS;
        }
    }

    pub(super) fn on_repair_interval(&mut self, cx: &mut impl Context<Self>) {
        let Repair { until_save, until_transfer, page_report, owes_page, .. } = &mut self.repair;
        for left in [until_save, until_transfer, page_report] {
            *left = left.saturating_sub(1);
        }
        let owes_page = take(owes_page);
        let stays_damaged = self.digests.diverged().is_some() && self.raft().is_repaired_by(self.applied());
        // Hand over if we cannot do a leader's job. That includes a state that a majority disagrees with
        // (`is_overruled`): our snapshots would spread it to followers until it became the majority.
        let should_resign = owes_page || stays_damaged || self.is_overruled() || self.is_outgrown();
        let should_resign = should_resign || self.applier.cannot_copy();
        self.applier.is_impaired = should_resign || self.repair.page_report > 0;
        if !self.applier.is_impaired {
            self.repair.transfer_pause = 0;
        }
        if should_resign
            && self.repair.until_transfer == 0
            && let Some(to) = self.better_leader(cx)
        {
            self.repair.transfer_pause = self.repair.transfer_pause.saturating_mul(2).max(TRANSFER_INTERVALS);
            self.repair.until_transfer = self.repair.transfer_pause;
            self.applier.request(raft::Request::TransferLeadership { id: IGNORED, to }, cx);
        }
    }

    /// Picks a successor that has all committed entries, and that is not full as well if our problem is disk
    /// space. The choice rotates with the term, because two nodes that lack the same page could otherwise
    /// hand over to each other for ever.
    fn better_leader(&self, cx: &impl Context<Self>) -> Option<NodeId> {
        let raft = self.raft();
        let Role::Leader(leader) = raft.role() else { return None };
        let is_fit = |node: &NodeId| {
            let progress = raft.membership().slot_of(*node).and_then(|slot| leader.progress.get(slot));
            let is_full = self.reported_room(*node).is_some_and(|room| room < self.largest_command());
            progress.is_some_and(|it| it.matched >= raft.commit()) && !(is_full && self.is_outgrown())
        };
        let fit: Vec<_> = raft.successors(cx.now()).into_iter().filter(is_fit).collect();
        let turn = raft.term().0.checked_rem(fit.len() as u64)?;
        fit.get(usize::try_from(turn).ok()?).copied()
    }
}
