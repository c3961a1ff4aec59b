//! Lets a majority with enough disk space continue while a minority is full. `quota.rs` defines *room*,
//! *full* and *reserve*.
//!
//! We count a voter towards such a majority only if it has recently reported its room, because otherwise it
//! may be down. So a node that learns of a short disk starts to report its own room, even if that is ample.
//! If the reports do not add up to a quorum, for example because a voter is down or runs an old release, the
//! smallest disk limits the cluster.
//!
//! The full node protects itself: it *declines* entries and snapshots, which means that it drops these
//! messages. To Raft they are simply lost, so safety is not affected. The node still answers heartbeats, and
//! votes.

use super::{AMPLE_BYTES, Disk};
use crate::Payload;
use crate::id::NodeId;
use crate::machine::Context;
use crate::quorum::SlotSet;
use crate::raft::{self, Entry};
use crate::replicated::application::Application;
use crate::replicated::{Message, Operation, Replica};

/// After declining a message, a node counts as full for this many `clock_interval`s. During the last of them,
/// it accepts messages again if they fit.
const DECLINE_INTERVALS: u8 = 3;
/// A node that lacks room while a quorum has some reports `DiskFull` and hands over after this many
/// intervals, or sooner if it declines a message. We wait because a compaction often ends a brief shortage.
const SHORT_INTERVALS: u8 = 2;
/// We accept a batch of up to this size even with no free space, because a store keeps a reserve for it. That
/// lets a new leader's first entry through.
const SMALL_BYTES: u64 = 4096;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Minority {
    /// The intervals for which we still count as declining. Counts down from [`DECLINE_INTERVALS`].
    declining: u8,
    /// The consecutive intervals in which we lacked room while a quorum had some, up to [`SHORT_INTERVALS`].
    short: u8,
    /// For a state on disk: the size of the last database copy that we declined. We keep counting as full
    /// until it would fit. Otherwise we would report room once the leader has discarded its copy, and the
    /// leader would make another one in vain.
    declined_copy: Option<u64>,
}

impl Minority {
    pub(super) const fn is_declining(self) -> bool {
        self.declining > 0
    }
}

impl<S: Application> Replica<S> {
    /// The bytes of commands that we may still admit, and the node that sets this limit. A command must fit
    /// on our disk, on the leader's, and on those of a quorum.
    pub(in crate::replicated) fn admitted_room(&self) -> Option<(NodeId, u64)> {
        let least = self.room()?;
        let me = self.raft().id();
        if least.0 == me {
            return Some(least);
        }
        let own = (me, self.own_room().unwrap_or(u64::MAX));
        let of_leader = self.raft().leader().and_then(|leader| Some((leader, self.reported_room(leader)?)));
        let reports = self.quota.peers.iter().map(|(node, (room, _))| (*node, *room));
        let fits = |(_, room): &(NodeId, u64)| {
            *room <= own.1
                && of_leader.is_none_or(|(_, limit)| *room <= limit)
                && self.is_quorum(self.peers_with_room(*room).chain([me]))
        };
        reports.chain([own]).filter(fits).chain([least]).max_by_key(|(_, room)| *room)
    }

    /// Whether our disk is too small to keep up with the cluster, so that clients should use another node.
    pub(in crate::replicated) const fn is_outgrown(&self) -> bool {
        self.quota.minority.is_declining() || self.quota.minority.short >= SHORT_INTERVALS
    }

    pub(in crate::replicated) fn largest_command(&self) -> u64 {
        self.config.raft.max_command_bytes as u64
    }

    pub(super) fn on_minority_interval(&mut self, cx: &mut impl Context<Self>) {
        let room = if self.quota.minority.is_declining() { 0 } else { self.own_room().unwrap_or(u64::MAX) };
        if room >= AMPLE_BYTES && self.quota.peers.values().any(|(room, _)| *room < AMPLE_BYTES) {
            // Like every report of our room, this is only an estimate, so it need not wait for an fsync.
            self.other_members().for_each(|node| cx.send_immediate(node, Message::Room(AMPLE_BYTES)));
        }
        let room = if self.quota.minority.is_declining() { 0 } else { self.lasting_room().unwrap_or(room) };
        // We count as short only if a quorum of other nodes has room for two commands of the largest size.
        // Equal disks do not fill up at exactly the same entry, so without that margin the first one to fill
        // up would take itself for the outlier.
        let is_short = self.config.enforce_quota
            && room < self.largest_command()
            && self.is_quorum(self.peers_with_room(self.largest_command().saturating_mul(2)));
        let declined = self.quota.disk.zip(self.quota.minority.declined_copy);
        let lacks_room =
            declined.is_some_and(|(disk, whole)| !self.fits_snapshot(&disk, whole, whole.saturating_mul(2)));
        let minority = &mut self.quota.minority;
        minority.short = if is_short { SHORT_INTERVALS.min(minority.short + 1) } else { 0 };
        minority.declining = minority.declining.saturating_sub(1).max(lacks_room.into());
    }

    /// Whether this node drops `message` for lack of room.
    pub(in crate::replicated) fn declines(&mut self, message: &raft::Message<Operation>) -> bool {
        let Some(disk) = self.quota.disk.filter(|_| self.config.enforce_quota) else { return false };
        let mut copy_bytes = None;
        // `carried` is the size of this message, and `needed` is what must fit for the message to be of use.
        // `is_too_much` says that we would rather decline it, if a quorum can do without us.
        let (carried, needed, is_too_much) = match message {
            _ if self.raft().is_leader() => return false,
            raft::Message::AppendEntries { entries, .. } => {
                let sizes = entries.iter().filter_map(Entry::command).map(|it| it.size_bytes() as u64);
                let bytes = sizes.fold(0, u64::saturating_add);
                (bytes, bytes, !entries.is_empty() && self.is_overdrawn(&disk))
            }
            raft::Message::InstallSnapshot { chunk, .. } => {
                // A partial snapshot is useless, so all remaining chunks must fit. We estimate them from this
                // chunk, since no later one is longer.
                let bytes = chunk.data.as_ref().map_or(0, |data| data.len() as u64);
                let whole = chunk.snapshot.chunks.saturating_mul(bytes);
                let rest = whole.saturating_sub(chunk.number.saturating_mul(bytes));
                // For a state on disk, the database files are unpacked next to the chunks, so we need the
                // space twice. If we accepted the snapshot without it, we would halt at every restart.
                let rest = if self.applier.external.is_some() { rest.saturating_add(whole) } else { rest };
                copy_bytes = self.applier.external.as_ref().map(|_| whole);
                (bytes, rest, bytes > 0 && !self.fits_snapshot(&disk, whole, rest))
            }
            _ => return false,
        };
        // While declining, drop Raft's empty probes as well. Each reply would make the leader send its
        // megabytes again.
        if self.quota.minority.declining > 1 {
            return true;
        }
        // If the quorum needs us, we accept entries until the reserve is nearly gone, because the next one
        // may be a deletion. Add `expected_growth`, since a backlog arrives faster than the disk is measured,
        // and leave a margin for the store's overhead.
        let usable = disk.free.saturating_sub(disk.reserve() / 32).max(SMALL_BYTES);
        let overflows = needed > 0 && needed.saturating_add(disk.expected_growth()) > usable;
        let declines =
            overflows || (is_too_much && self.is_quorum(self.peers_with_room(self.largest_command())));
        // A snapshot transfer begins with a message without data, which says nothing about the size of the
        // copy. Keep `declined_copy` as it is then.
        if copy_bytes != Some(0) {
            self.quota.minority.declined_copy = copy_bytes.filter(|_| declines);
        }
        if declines {
            self.quota.minority.declining = DECLINE_INTERVALS;
        } else {
            self.expect_growth(carried, 0);
        }
        declines
    }

    /// Whether the remaining `rest` bytes of a snapshot of `whole` bytes fit now, and a second snapshot of
    /// that size will fit next to it later.
    fn fits_snapshot(&self, disk: &Disk, whole: u64, rest: u64) -> bool {
        // A snapshot that is less than half of what we store will free space, so it may use up the reserve as
        // a deletion may.
        let margin = if whole < self.stored_bytes() / 2 { 0 } else { disk.reserve() / 8 };
        whole <= disk.capacity / 2 && rest.saturating_add(margin) <= disk.free
    }

    /// Whether we have used half of the reserve, or little of it is actually free. The quota stops writes
    /// before that if all disks are equal, so this means that ours is smaller than the others.
    fn is_overdrawn(&self, disk: &Disk) -> bool {
        let needed = disk.needed(self.stored_bytes()).saturating_add(self.single_bytes());
        needed.saturating_sub(disk.reserve() / 2) > disk.capacity || disk.free <= disk.reserve() / 8
    }

    pub(super) fn peers_with_room(&self, bytes: u64) -> impl Iterator<Item = NodeId> {
        self.quota.peers.iter().filter(move |(_, (room, _))| *room >= bytes).map(|(node, _)| *node)
    }

    pub(super) fn is_quorum(&self, nodes: impl Iterator<Item = NodeId>) -> bool {
        let members = self.raft().membership();
        let mut slots = SlotSet::EMPTY;
        nodes.filter_map(|node| members.slot_of(node)).for_each(|slot| slots.insert(slot));
        members.is_quorum(slots)
    }
}
