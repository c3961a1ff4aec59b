//! Judges log replication at one leader: it sends all that flow control permits, and no more.

use std::collections::{BTreeMap, VecDeque};

use quorate::Payload;
use quorate::id::NodeId;
use quorate::raft::{Index, MemberInfo, Message, Mode, Progress, Status, Timer};
use quorate::time::Time;

use super::Entry;
use super::step::{Step, is_quorum, progress_of};

/// What is known about one leadership, as of the previous step.
#[derive(Default)]
pub(super) struct Replication {
    peers: BTreeMap<NodeId, Peer>,
    /// When the leader gives up on its disk, while a quorum is ahead of that.
    disk_due: Option<Time>,
}

#[derive(Default)]
struct Peer {
    matched: Index,
    /// The last index and the bytes of each unacknowledged append, while appends are pipelined.
    window: VecDeque<(Index, usize)>,
    /// Whether a single append is on its way, since the end of its log is unknown.
    is_probed: bool,
    /// The highest commit index that was sent to it.
    commit: Index,
}

impl Replication {
    pub(super) fn on_step(&mut self, step: &Step<'_>) {
        let raft = step.raft();
        if !raft.is_leader() {
            return *self = Self::default();
        }
        self.peers.retain(|node, _| raft.membership().get(*node).is_some());
        self.check_disk_timer(step);
        for (member, progress) in raft.membership().members().iter().zip(progress_of(raft)) {
            if member.node != raft.id() {
                let peer = self.peers.entry(member.node).or_default();
                peer.record(step, member.node, progress);
                peer.check(step, member, progress);
            }
        }
    }

    /// A leader whose disk lacks entries that a quorum has runs a timer. Only its own disk restarts that timer.
    fn check_disk_timer(&mut self, step: &Step<'_>) {
        let raft = step.raft();
        let matched = |node| raft.membership().slot_of(node).map(|slot| progress_of(raft)[slot].matched);
        let Some(own) = matched(raft.id()) else { return };
        let lags =
            step.node.ledger.has_pending() && is_quorum(raft.membership(), |node| matched(node) > Some(own));
        let earlier = self.disk_due.take();
        let Some((from, _)) = step.received.filter(|_| lags) else { return };
        let due = step.raft_due(Timer::Disk);
        let has_stored = matched(from) > Some(self.peers.get(&from).map_or(Index(0), |peer| peer.matched));
        // A step that changes the members sees the quorum of the earlier ones.
        if has_stored && raft.entry(raft.last().index).and_then(Entry::command).is_some() {
            let latest = step.now.after(raft.config().disk_timeout);
            assert!(due.is_some_and(|due| due <= latest), "a lagging disk has a timer");
        }
        assert!(
            earlier.is_none() || due.is_none() || due == earlier,
            "a reply restarts the timer of the disk"
        );
        self.disk_due = due;
    }
}

impl Peer {
    fn record(&mut self, step: &Step<'_>, node: NodeId, progress: &Progress) {
        let has_replied = step.received.is_some_and(|(from, _)| from == node);
        for message in step.sent_to(node) {
            match message {
                Message::AppendEntries { prev, entries, commit, .. } => {
                    self.commit = self.commit.max(*commit);
                    if !entries.is_empty() {
                        assert!(!self.is_probed || has_replied, "one append at a time probes {node}");
                        let bytes = entries.iter().filter_map(Entry::command).map(Payload::size_bytes).sum();
                        self.window.push_back((Index(prev.index.0 + entries.len() as u64), bytes));
                    }
                }
                Message::Heartbeat { commit, .. } => self.commit = self.commit.max(*commit),
                Message::Commit { committed, .. } => self.commit = self.commit.max(committed.index),
                Message::TimeoutNow { .. } => {
                    assert_eq!(progress.matched, step.raft().last().index, "a successor has the whole log");
                }
                _ => {}
            }
        }
        let is_pipelined = matches!(progress.mode, Mode::Replicate(_));
        self.window.retain(|(last, _)| is_pipelined && *last > progress.matched);
        self.is_probed = matches!(progress.mode, Mode::Probe { sent: Some(_) });
        self.matched = progress.matched;
    }

    fn check(&self, step: &Step<'_>, member: &MemberInfo, progress: &Progress) {
        let raft = step.raft();
        let node = member.node;
        let config = raft.config();
        let bytes: usize = self.window.iter().map(|(_, bytes)| bytes).sum();
        let earlier_bytes = bytes - self.window.back().map_or(0, |(_, bytes)| *bytes);
        let fits =
            self.window.len() <= config.max_inflight_messages && earlier_bytes < config.max_inflight_bytes;
        assert!(fits, "the appends to {node} exceed the window: {:?}", self.window);
        if member.status == Status::Removed {
            return;
        }

        let has_room = self.window.len() < config.max_inflight_messages && bytes < config.max_inflight_bytes;
        if has_room && matches!(progress.mode, Mode::Replicate(_)) && progress.next > raft.log_start().index {
            assert!(raft.entry(progress.next).is_none(), "an entry in memory is sent to {node} at once");
        }
        if config.eager_commit && member.status == Status::Voter && progress.matched >= raft.commit() {
            assert!(self.commit >= raft.commit(), "{node} is sent the commit index at once");
        }
        if step.has_expired(Timer::Heartbeat) {
            let is_heartbeat = |message: &Message<_>| matches!(message, Message::Heartbeat { .. });
            assert!(step.sent_to(node).any(is_heartbeat), "{node} is sent each heartbeat");
        }
    }
}
