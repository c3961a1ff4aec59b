//! A minority of full disks does not stop a majority that has room.
//!
//! Only a report proves that a voter runs and has room. So a node that learns about a short disk reports its own room, even if that is
//! ample. Beside a dead voter, or one of a release without these reports, the smallest disk counts.
//!
//! The full node protects itself: it *declines* entries and snapshots. To Raft these are lost messages, so safety is not affected.
//! The node still answers heartbeats, and votes.

use super::{AMPLE_BYTES, Disk};
use crate::Payload;
use crate::id::NodeId;
use crate::machine::Context;
use crate::quorum::SlotSet;
use crate::raft::{self, Entry};
use crate::replicated::application::Application;
use crate::replicated::{Message, Operation, Replica};

/// A node that has declined a message counts as full for this many intervals of the clock. In the last one, it tries again.
const DECLINE_INTERVALS: u8 = 3;
/// A node counts as full once it alone has lacked room for this many intervals. A compaction often ends a shorter lack.
const SHORT_INTERVALS: u8 = 2;
/// A store has a reserve for a batch of this size, such as the first entry of a leader.
const SMALL_BYTES: u64 = 4096;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Minority {
    /// Counts down from [`DECLINE_INTERVALS`].
    declining: u8,
    /// Counts up to [`SHORT_INTERVALS`].
    short: u8,
    /// The size of the copy of a database that this node has declined last. It counts as full until that would fit. Otherwise it would
    /// report room whenever its leader has no copy, and so cause the next one.
    declined_copy: Option<u64>,
}

impl Minority {
    pub(super) const fn is_declining(self) -> bool {
        self.declining > 0
    }
}

impl<S: Application> Replica<S> {
    /// The bytes of commands that this node admits, and the node that limits them. A command must fit here, at the leader, and at a
    /// quorum.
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

    /// Whether the cluster needs more room than this node has, so that clients should use another one.
    pub(in crate::replicated) const fn is_outgrown(&self) -> bool {
        self.quota.minority.is_declining() || self.quota.minority.short >= SHORT_INTERVALS
    }

    pub(in crate::replicated) fn largest_command(&self) -> u64 {
        self.config.raft.max_command_bytes as u64
    }

    pub(super) fn on_minority_interval(&mut self, cx: &mut impl Context<Self>) {
        let room = if self.quota.minority.is_declining() { 0 } else { self.own_room().unwrap_or(u64::MAX) };
        if room >= AMPLE_BYTES && self.quota.peers.values().any(|(room, _)| *room < AMPLE_BYTES) {
            self.other_members().for_each(|node| cx.send_immediate(node, Message::Room(AMPLE_BYTES)));
        }
        let room = if self.quota.minority.is_declining() { 0 } else { self.lasting_room().unwrap_or(room) };
        // With a margin, since equal disks do not run full at the same entry.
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
        // The bytes that the message carries, and those that must fit for it to be of use.
        let (carried, needed, is_too_much) = match message {
            _ if self.raft().is_leader() => return false,
            raft::Message::AppendEntries { entries, .. } => {
                let sizes = entries.iter().filter_map(Entry::command).map(|it| it.size_bytes() as u64);
                let bytes = sizes.fold(0, u64::saturating_add);
                (bytes, bytes, !entries.is_empty() && self.is_overdrawn(&disk))
            }
            raft::Message::InstallSnapshot { chunk, .. } => {
                // A part of a snapshot is useless, so all remaining chunks count. None of them is longer than this one.
                let bytes = chunk.data.as_ref().map_or(0, |data| data.len() as u64);
                let whole = chunk.snapshot.chunks.saturating_mul(bytes);
                let rest = whole.saturating_sub(chunk.number.saturating_mul(bytes));
                // The files of a copy are unpacked beside its chunks. A node that lacks the room for them halts at every start.
                let rest = if self.applier.external.is_some() { rest.saturating_add(whole) } else { rest };
                copy_bytes = self.applier.external.as_ref().map(|_| whole);
                (bytes, rest, bytes > 0 && !self.fits_snapshot(&disk, whole, rest))
            }
            _ => return false,
        };
        // Probes are dropped too. After each reply, the leader would send its megabytes again.
        if self.quota.minority.declining > 1 {
            return true;
        }
        // A node that the cluster needs uses up its reserve: the next entry may be a deletion. A backlog arrives faster than the disk
        // is measured, and the margin is for the overhead of the store.
        let usable = disk.free.saturating_sub(disk.reserve() / 32).max(SMALL_BYTES);
        let overflows = needed > 0 && needed.saturating_add(disk.expected_growth()) > usable;
        let declines =
            overflows || (is_too_much && self.is_quorum(self.peers_with_room(self.largest_command())));
        // The probe of a transfer has no data, and so no size.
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

    /// Whether the `rest` of a snapshot fits, and later its successor beside the `whole`.
    fn fits_snapshot(&self, disk: &Disk, whole: u64, rest: u64) -> bool {
        // A snapshot that frees much is a deletion, and may use the reserve.
        let margin = if whole < self.stored_bytes() / 2 { 0 } else { disk.reserve() / 8 };
        whole <= disk.capacity / 2 && rest.saturating_add(margin) <= disk.free
    }

    /// Whether half of the reserve is used. A node on a disk like those of the others never gets so far.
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
