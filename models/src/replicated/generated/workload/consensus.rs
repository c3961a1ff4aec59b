//! Judges Raft by what its nodes have stored, sent and received.
//!
//! A reply proves something about the moment at which its request was sent. The fixture knows that moment, so no expected value
//! depends on the rounds or the slots of a leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate::Payload;
use quorate::durable::Record;
use quorate::id::NodeId;
use quorate::raft::{
    BatchId, Cell, EntryPayload, Index, LOG, Membership, Message, Position, Role, Status, Term,
};
use quorate::replicated::Operation;
use quorate::time::Time;

use super::step::is_quorum;
use super::{Entry, Raft, to_usize};

/// The beginning of a step.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Moment {
    pub(super) step: u64,
    pub(super) time: Time,
    /// The last index that any node had committed.
    pub(super) commit: Index,
}

#[derive(Default)]
pub(super) struct Consensus {
    pub(super) committed: Vec<Entry>,
    pub(super) leaderships: BTreeMap<Term, Leadership>,
    nodes: BTreeMap<NodeId, NodeHistory>,
    /// When each batch of reads was first forwarded.
    batches: BTreeMap<(NodeId, BatchId), Moment>,
}

#[derive(Default)]
struct NodeHistory {
    /// The durable log, with the entries that snapshots have replaced.
    log: Vec<Entry>,
    /// The members before and after the latest step. A quorum of either may have decided in it.
    members: [Arc<Membership>; 2],
    vote: (Term, Option<NodeId>),
    promised_until: Time,
    /// The step that sent the latest batch of reads that a leader has answered.
    answered_batch: u64,
    /// The latest batch of this run, with its leader and term. Only this one may be repeated.
    latest_batch: Option<(BatchId, NodeId, Term)>,
}

pub(super) struct Leadership {
    leader: NodeId,
    pub(super) began: Time,
    /// For each peer, the step that sent the latest heartbeat that it has answered.
    answered: BTreeMap<NodeId, u64>,
    /// For each peer, how long the leader may rely on its promises.
    leases: BTreeMap<NodeId, Time>,
    has_given_up: bool,
}

/// Logs.
impl Consensus {
    pub(super) fn on_restart(&mut self, node: NodeId) {
        self.nodes.entry(node).or_default().latest_batch = None;
    }

    pub(super) fn on_durable(&mut self, node: NodeId, record: Record<Cell, Entry>) {
        let log = &mut self.nodes.entry(node).or_default().log;
        match record {
            Record::Append { log: LOG, index, entries } => {
                assert_eq!(to_usize(index), log.len() + 1);
                log.extend(entries.iter().cloned());
            }
            Record::Truncate { log: LOG, from: from @ 1.. } => log.truncate(to_usize(from - 1)),
            Record::Put { value: Cell::Snapshot { snapshot, members, .. }, .. } => {
                let covered = &self.committed[..to_usize(snapshot.last.index.0)];
                assert!(contains(covered, snapshot.last), "a snapshot ends at another entry");
                assert_eq!(members.as_ref(), members_in(covered), "the members of a snapshot");
                if !contains(log, snapshot.last) {
                    *log = covered.to_vec();
                }
            }
            _ => {}
        }
    }

    /// With the entries that snapshots have replaced.
    pub(super) fn durable_log(&self, node: NodeId) -> &[Entry] {
        &self.nodes[&node].log
    }

    /// For a node whose records are all durable.
    pub(super) fn check_log(&self, raft: &Raft) {
        let log = &self.nodes[&raft.id()].log;
        assert_eq!(to_usize(raft.last().index.0), log.len(), "the end of the log");
        if let Some(members) = members_in(log) {
            assert_eq!(raft.membership(), members);
        } else {
            let members = raft.membership().members().iter().map(|member| (member.node, member.status));
            assert!(members.eq(raft.config().voters.iter().map(|node| (*node, Status::Voter))));
        }
    }

    pub(super) fn on_step(&mut self, raft: &Raft, received: Option<&Message<Operation>>, now: Time) {
        let node = self.nodes.entry(raft.id()).or_default();
        node.members = [Arc::clone(&node.members[1]), Arc::clone(raft.membership())];

        let vote = (raft.term(), raft.vote());
        let has_voted = raft.vote().is_some() && vote > node.vote;
        let is_transfer = matches!(
            received,
            Some(Message::TimeoutNow { .. } | Message::RequestVote { transfer: true, .. })
        );
        assert!(!has_voted || is_transfer || now >= node.promised_until, "a vote during a promise");
        node.vote = vote;

        self.check_commit(raft);
        self.check_leader(raft, now);
    }

    fn check_commit(&mut self, raft: &Raft) {
        let commit = Position { term: raft.term_at(raft.commit()).unwrap(), index: raft.commit() };
        let new = self.committed.len()..to_usize(commit.index.0);
        if !new.is_empty() {
            let holders = self.nodes.iter().filter(|(_, node)| contains(&node.log, commit));
            let holders: BTreeSet<_> = holders.map(|(id, _)| *id).collect();
            assert!(
                self.is_quorum(raft.id(), |node| holders.contains(&node)),
                "only {holders:?} have {commit:?}"
            );
            assert_eq!(commit.term, raft.term(), "a leader commits an entry of its own");
            let log = &self.nodes[holders.first().unwrap()].log;
            assert_eq!(log[..new.start].last(), self.committed.last(), "a committed entry is replaced");
            self.committed.extend_from_slice(&log[new]);
        }
        assert!(commit.index.0 == 0 || contains(&self.committed, commit), "another entry is committed");
    }

    fn is_quorum(&self, at: NodeId, counts: impl Fn(NodeId) -> bool) -> bool {
        self.nodes[&at].members.iter().any(|members| is_quorum(members, &counts))
    }
}

/// Reads and leases.
impl Consensus {
    /// Whether `raft` has the proof that it needs for a read that arrived at `since`.
    pub(super) fn is_confirmed(&self, raft: &Raft, since: Moment, now: Time) -> bool {
        self.nodes[&raft.id()].answered_batch >= since.step || self.has_led(raft, since, now)
    }

    fn has_led(&self, raft: &Raft, since: Moment, now: Time) -> bool {
        let Some(leadership) = self.leaderships.get(&raft.term()) else { return false };
        let confirms = |node| {
            let is_bound = !leadership.has_given_up && leadership.leases.get(&node) > Some(&now);
            node == raft.id() || is_bound || leadership.answered.get(&node) >= Some(&since.step)
        };
        leadership.leader == raft.id() && self.is_quorum(raft.id(), confirms)
    }

    fn check_leader(&mut self, raft: &Raft, now: Time) {
        let Role::Leader(leader) = raft.role() else { return };
        let leadership = self.leaderships.entry(raft.term()).or_insert_with(|| Leadership {
            leader: raft.id(),
            began: now,
            answered: BTreeMap::new(),
            leases: BTreeMap::new(),
            has_given_up: false,
        });
        assert_eq!(leadership.leader, raft.id(), "two leaders");
        for (member, progress) in raft.membership().members().iter().zip(&leader.progress) {
            let end = leadership.leases.get(&member.node).copied().unwrap_or_default();
            assert!(progress.promised_until <= end, "{} has promised only until {end:?}", member.node);
        }
    }

    /// `raft` receives `message`, which answers one that was sent at `asked`.
    pub(super) fn on_received(
        &mut self,
        raft: &Raft,
        from: NodeId,
        message: &Message<Operation>,
        asked: Moment,
    ) {
        match *message {
            Message::HeartbeatReply { term, promise, .. } => {
                let own = self.leaderships.get_mut(&term).filter(|it| it.leader == raft.id());
                let Some(leadership) = own else { return };
                let usable = promise.min(raft.config().lease).saturating_sub(raft.config().max_clock_error);
                raise(leadership.answered.entry(from).or_default(), asked.step);
                raise(leadership.leases.entry(from).or_default(), asked.time.after(usable));
            }
            Message::ReadIndexReply { batch, .. } => {
                let sent = self.batches[&(raft.id(), batch)];
                raise(&mut self.nodes.entry(raft.id()).or_default().answered_batch, sent.step);
            }
            _ => {}
        }
    }

    pub(super) fn on_sent(&mut self, raft: &Raft, to: NodeId, message: &Message<Operation>, now: Moment) {
        match *message {
            Message::HeartbeatReply { promise, .. } => {
                raise(&mut self.nodes.entry(raft.id()).or_default().promised_until, now.time.after(promise));
            }
            Message::TimeoutNow { term } => self.leaderships.get_mut(&term).unwrap().has_given_up = true,
            Message::ReadIndex { batch, term } => {
                let latest = &mut self.nodes.entry(raft.id()).or_default().latest_batch;
                // A copy confirms no read that has arrived after the original.
                if latest.replace((batch, to, term)) != Some((batch, to, term)) {
                    assert!(
                        self.batches.insert((raft.id(), batch), now).is_none(),
                        "{batch:?} is used twice"
                    );
                }
            }
            Message::ReadIndexReply { batch, index, .. } => {
                let sent = self.batches[&(to, batch)];
                assert!(index >= sent.commit, "a stale read index");
                assert!(self.has_led(raft, sent, now.time), "no quorum has confirmed {batch:?}");
            }
            Message::AppendEntries { ref entries, .. } if entries.len() > 1 => {
                let bytes: usize = entries.iter().filter_map(Entry::command).map(Payload::size_bytes).sum();
                assert!(entries.len() <= raft.config().max_append_entries);
                assert!(bytes <= raft.config().max_append_bytes);
            }
            _ => {}
        }
    }
}

fn raise<T: Ord + Copy>(known: &mut T, value: T) {
    *known = value.max(*known);
}

fn contains(log: &[Entry], position: Position) -> bool {
    log.get(to_usize(position.index.0 - 1)).is_some_and(|entry| entry.term == position.term)
}

fn members_in(log: &[Entry]) -> Option<&Arc<Membership>> {
    log.iter().rev().find_map(|entry| match &entry.payload {
        EntryPayload::Members(members) => Some(members),
        _ => None,
    })
}
