//! Judges leader election at one node: its votes, its campaigns, its timers, and the end of its leadership.
//!
//! Safety permits any delay and any refusal. These rules exclude those that the protocol has no reason for.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::id::NodeId;
use quorate::raft::Timer::{Disk, Election, Heartbeat, Probe, Read, Transfer};
use quorate::raft::{Message, Position, Role, Status, Term};
use quorate::replicated::Timer;
use quorate::time::Time;

use super::step::{Step, is_quorum};
use super::{Raft, RaftMessage, ms};

/// No option promises a leader more than this.
const LONGEST_LEASE: Duration = ms(200);
const MAX_DOUBLINGS: u32 = 5;

/// What is known about one run of a node, as of its previous step.
pub(super) struct Elections {
    term: Term,
    vote: Option<NodeId>,
    leader: Option<NodeId>,
    last: Position,
    is_registered: bool,
    /// When the transfer that it has begun times out.
    transfer_due: Option<Time>,
    /// No promise binds it from this time on.
    free_at: Time,
    /// No fewer than the terms that have begun since it last knew a leader.
    failures: u32,
    /// At a leader: the members that have replied since its last check of the quorum.
    active: BTreeSet<NodeId>,
    has_had_hung_disk: bool,
    may_retry_until: Time,
}

impl Elections {
    pub(super) fn new(raft: &Raft, now: Time) -> Self {
        let is_registered = !matches!(raft.role(), Role::Registering { .. });
        Self {
            term: raft.term(),
            vote: raft.vote(),
            leader: None,
            last: raft.last(),
            is_registered,
            transfer_due: None,
            free_at: now.after(LONGEST_LEASE),
            failures: if is_registered { 0 } else { MAX_DOUBLINGS },
            active: BTreeSet::new(),
            has_had_hung_disk: false,
            may_retry_until: Time::ZERO,
        }
    }

    /// `does_disk_hang`: a fault delays the writes or the loads of this node.
    pub(super) fn on_step(&mut self, step: &Step<'_>, does_disk_hang: bool) {
        let raft = step.raft();
        if self.is_registered {
            self.check_reply(step);
            if self.leader == Some(raft.id()) {
                self.check_leadership(step, does_disk_hang);
            } else if step.has_expired(Election) {
                self.check_campaign(step);
            }
        }
        self.failures =
            if raft.leader().is_some() { 0 } else { self.failures + u32::from(raft.term() > self.term) };
        self.check_timers(step);

        self.active.retain(|node| raft.is_leader() && raft.membership().get(*node).is_some());
        self.term = raft.term();
        self.vote = raft.vote();
        self.leader = raft.leader();
        self.last = raft.last();
        self.is_registered = !matches!(raft.role(), Role::Registering { .. });
    }

    fn check_reply(&mut self, step: &Step<'_>) {
        let Some((from, message)) = step.received_by_raft() else { return };
        let raft = step.raft();
        let has_other_leader = self.leader.is_some_and(|leader| leader != from);
        let is_free = step.now >= self.free_at;
        match *message {
            Message::Heartbeat { term, .. } => self.check_heartbeat(step, from, term),
            Message::PreVote { term, last } => {
                let may_grant = term > self.term && last >= self.last && !has_other_leader;
                let expected =
                    |granted| Message::PreVoteReply { term: if granted { term } else { self.term }, granted };
                let is_right = |reply: &RaftMessage| {
                    (may_grant && *reply == expected(true))
                        || (!(may_grant && is_free) && *reply == expected(false))
                };
                assert!(step.sent_to(from).any(is_right), "a pre-vote that may be granted: {may_grant}");
                assert_eq!((raft.term(), raft.vote()), (self.term, self.vote), "a pre-vote changes nothing");
            }
            Message::RequestVote { term, last, transfer } => {
                let has_vote_left =
                    term > self.term || (term == self.term && self.vote.is_none_or(|it| it == from));
                let has_granted = (raft.term(), raft.vote()) == (term, Some(from));
                if !transfer && raft.config().check_quorum && has_other_leader {
                    assert_eq!((raft.term(), raft.vote()), (self.term, self.vote), "a leader is protected");
                } else if (transfer || is_free) && has_vote_left && last >= self.last {
                    assert!(has_granted, "a free node votes for a candidate with its whole log");
                    let earliest = step.now.after(raft.config().election_timeout.min);
                    assert!(step.raft_due(Election) >= Some(earliest), "a vote restarts the election timer");
                }
            }
            _ => {}
        }
    }

    fn check_heartbeat(&mut self, step: &Step<'_>, from: NodeId, term: Term) {
        let raft = step.raft();
        let is_reply =
            |it: &Message<_>| matches!(*it, Message::HeartbeatReply { term, .. } if term == raft.term());
        assert!(step.sent_to(from).any(is_reply), "each heartbeat is answered at once");
        if term < self.term {
            return;
        }
        self.free_at = step.now.after(LONGEST_LEASE);
        assert_eq!(
            (raft.term(), raft.leader()),
            (term, Some(from)),
            "a node follows the sender of a heartbeat"
        );
        let timeout = raft.config().election_timeout;
        let longest = if protects_leaders(raft) { timeout.min } else { timeout.max };
        let left = step.raft_due(Election).map(|due| due.since(step.now));
        assert!(
            (Some(timeout.min)..=Some(longest)).contains(&left),
            "a heartbeat restarts the timer: {left:?}"
        );
    }

    /// The election timer of a node that does not lead has expired.
    fn check_campaign(&self, step: &Step<'_>) {
        let raft = step.raft();
        let members = raft.membership();
        if self.leader.is_some() && protects_leaders(raft) {
            assert_eq!((raft.term(), raft.leader()), (self.term, None), "a silent leader is forgotten first");
            let timeout = raft.config().election_timeout;
            let latest = step.now.after(timeout.max - timeout.min);
            assert!(
                step.raft_due(Election) <= Some(latest),
                "the campaign follows within the longest timeout"
            );
        } else if members.get(raft.id()).is_some_and(|own| own.status == Status::Voter)
            && step.now >= self.free_at
            && !self.has_had_hung_disk
        {
            if raft.config().pre_vote && !is_quorum(members, |node| node == raft.id()) {
                let has_asked = matches!(raft.role(), Role::PreCandidate { .. }) && raft.term() == self.term;
                assert!(has_asked, "a voter without a leader begins a pre-vote");
            } else {
                assert_eq!(raft.term().0, self.term.0 + 1, "a voter without a leader campaigns");
            }
        }
    }

    /// The node was the leader before this step.
    fn check_leadership(&mut self, step: &Step<'_>, does_disk_hang: bool) {
        let raft = step.raft();
        if let Some((from, Message::HeartbeatReply { term, .. } | Message::AppendEntriesReply { term, .. })) =
            step.received_by_raft()
            && *term == self.term
        {
            self.active.insert(from);
        }
        if step.has_expired(Election) {
            let has_quorum =
                is_quorum(raft.membership(), |node| node == raft.id() || self.active.contains(&node));
            assert_eq!(raft.is_leader(), has_quorum, "a leader stays exactly if a quorum has replied");
            self.active.clear();
        } else if step.has_expired(Disk) {
            assert!(raft.is_leader() || does_disk_hang, "a disk that works deposes no leader");
            self.has_had_hung_disk |= !raft.is_leader();
        } else if !raft.is_leader() && raft.term() == self.term {
            let own = raft.membership().get(raft.id()).map(|own| own.status);
            assert!(own != Some(Status::Voter), "a voter steps down only for a reason");
        }
    }

    /// Whatever waits has a timer, and no other timer is set.
    fn check_timers(&mut self, step: &Step<'_>) {
        let replica = &step.node.machine;
        let raft = step.raft();
        let config = raft.config();
        let check = |timer: Timer, is_needed: bool, longest: Duration| {
            let left = step.due(timer).map(|due| due.since(step.now));
            assert!(left.is_some() == is_needed && left <= Some(longest), "{timer:?} expires in {left:?}");
        };
        let longest = config.election_timeout.max;
        let backoff = longest * (1 << self.failures.min(MAX_DOUBLINGS));
        check(Timer::Raft(Election), !raft.is_leader() || config.check_quorum, backoff);
        check(Timer::Raft(Heartbeat), raft.is_leader(), config.heartbeat_interval);
        check(Timer::Raft(Probe), raft.is_leader(), config.heartbeat_interval);
        check(Timer::Clock, true, replica.config().clock_interval);
        // After slow writes, the timer outlasts the last request by up to one timeout.
        let retry_interval = replica.config().retry_interval;
        if replica.status().pending > 0 {
            self.may_retry_until = step.now.after(replica.config().request_timeout + retry_interval * 2);
            check(Timer::Retry, true, retry_interval);
        } else if step.has_answered {
            // A request that ends in its first step was never seen as pending, but may have started the timer.
            self.may_retry_until = self.may_retry_until.max(step.now.after(retry_interval));
        } else if step.now > self.may_retry_until {
            check(Timer::Retry, false, retry_interval);
        }
        if !raft.is_leader() {
            check(Timer::Raft(Disk), false, Duration::ZERO);
        }
        // A leader also waits for the reads of its followers.
        if !raft.is_leader() || raft.pending_reads() > 0 {
            check(Timer::Raft(Read), raft.pending_reads() > 0, longest);
        }
        if replica.fetched_pages().is_some() {
            check(Timer::Fetch, true, replica.config().request_timeout);
        }
        self.transfer_due =
            raft.transfer_target().map(|_| self.transfer_due.unwrap_or(step.now.after(longest)));
        if self.transfer_due.is_some() {
            assert_eq!(step.raft_due(Transfer), self.transfer_due, "a transfer lasts one election timeout");
        }
    }
}

fn protects_leaders(raft: &Raft) -> bool {
    raft.config().pre_vote || raft.config().check_quorum
}
