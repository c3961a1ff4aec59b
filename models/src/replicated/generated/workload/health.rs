//! Judges the health that a node publishes after each step, by the rustdoc of its conditions and obstacles.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate::id::NodeId;
use quorate::internal::replicated::{
    Condition, MemberHealth, Obstacle, Publisher, Vitals, progress_of, with_disk,
};
use quorate::raft::{self, EntryPayload, Index, MemberInfo, Mode, Progress, Role, Status, StoreId};
use quorate::replicated::Message;
use quorate::time::Time;

use super::{Dice, Entry, NODES, Notice, Raft, Replica, ms, step};

const MINUTE: Duration = Duration::from_secs(60);

/// The health of one run of a node, and what the node has learned.
pub(super) struct Monitor {
    publisher: Publisher,
    pub(super) vitals: Vitals,
    /// The highest commit index, and the unapplied ones with the time of their arrival.
    commit: Index,
    unapplied: VecDeque<(Index, Time)>,
    /// A heartbeat that acknowledges no entry carries no commit index. Until a later message does, a follower may be far behind.
    may_miss_commits: bool,
    contact: Option<(NodeId, Time)>,
    has_known_leader: bool,
    has_been_current: bool,
    has_been_ready: bool,
    /// The last entry that any node had committed when this run began.
    committed_before: Index,
    /// The least room that each peer has reported.
    rooms: BTreeMap<NodeId, u64>,
    has_lost_long_messages: bool,
    behind: BTreeMap<NodeId, Behind>,
}

/// A live member that lacks entries.
struct Behind {
    matched: Index,
    since: Time,
    /// The same, but later than any transfer of a snapshot.
    uses_log_since: Option<Time>,
}

impl Monitor {
    pub(super) fn new(replica: &Replica, committed_before: Index, now: Time) -> Self {
        Self {
            publisher: Publisher::default(),
            vitals: Publisher::first_vitals(replica, now),
            commit: Index(0),
            unapplied: VecDeque::new(),
            may_miss_commits: false,
            contact: None,
            has_known_leader: false,
            has_been_current: false,
            has_been_ready: false,
            committed_before,
            rooms: BTreeMap::new(),
            has_lost_long_messages: false,
            behind: BTreeMap::new(),
        }
    }

    /// The node has admitted `message`, while it followed `leader`.
    pub(super) fn on_message(&mut self, from: NodeId, message: &Message, leader: Option<NodeId>, now: Time) {
        if let Message::Room(bytes) = *message {
            let least = self.rooms.entry(from).or_insert(bytes);
            *least = bytes.min(*least);
        }
        if leader == Some(from) {
            self.contact = Some((from, now));
            match message {
                Message::Raft(raft::Message::AppendEntries { commit, .. }) => {
                    self.learn(*commit, now);
                    self.may_miss_commits = false;
                }
                Message::Raft(raft::Message::Heartbeat { acknowledged, .. }) => {
                    self.may_miss_commits = acknowledged.index == Index(0);
                }
                _ => {}
            }
        }
    }

    pub(super) fn on_step(&mut self, replica: &Replica, notices: &[Notice], now: Time) {
        let raft = replica.raft();
        self.publisher.publish(replica, now, &mut self.vitals);
        self.vitals.at = now;
        let is_loss = |it: &Notice| matches!(it, Notice::Raft(raft::Notice::LongMessagesLost { .. }));
        self.has_lost_long_messages |= notices.iter().any(is_loss);
        self.learn(raft.commit(), now);
        self.contact.take_if(|_| raft.is_leader());
        self.unapplied.retain(|(index, _)| *index > replica.applied());
        assert_eq!((self.vitals.commit, self.vitals.last), (self.commit, raft.last().index), "the indices");
        self.check_condition(replica, now);
        self.has_known_leader |= raft.leader().is_some();

        let full = replica.room().filter(|(_, bytes)| *bytes < raft.config().max_command_bytes as u64);
        assert_eq!(self.vitals.full_disk, full.map(|(node, _)| node), "the full disk");
        self.behind.retain(|node, _| raft.is_leader() && is_present(raft, *node));
        let members = raft.membership().members().iter().enumerate();
        let mut shown = 0;
        for (slot, member) in members.filter(|(_, member)| member.status != Status::Removed) {
            self.check_member(
                replica,
                member,
                step::progress_of(raft).get(slot),
                self.vitals.members[shown],
                now,
            );
            shown += 1;
        }
        assert_eq!(self.vitals.members.len(), shown, "the number of members");
    }

    fn learn(&mut self, commit: Index, now: Time) {
        if commit > self.commit {
            self.commit = commit;
            self.unapplied.push_back((commit, now));
        }
    }

    fn check_condition(&mut self, replica: &Replica, now: Time) {
        let raft = replica.raft();
        let own = raft.membership().get(raft.id()).map(|own| own.status);
        let is_removed = own == Some(Status::Removed) || (own.is_none() && !raft.config().voters.is_empty());
        let has_own_term = self.has_known_leader && replica.status().applied.term == raft.term();
        self.has_been_current |= has_own_term;
        let progress = |(done, total)| progress_of(done, Some(total));
        let is_right = match &self.vitals.condition {
            Condition::DiskFull => replica.config().enforce_quota && (!is_removed || raft.is_leader()),
            shown if matches!(raft.role(), Role::Registering { .. }) => {
                matches!(shown, Condition::Registering { missing, rejection: None, .. } if !missing.contains(&raft.id()))
            }
            shown if is_removed && !raft.is_leader() => *shown == Condition::Removed,
            shown if raft.applying() < raft.log_start().index => matches!(shown, Condition::Loading(_)),
            shown if raft.leader().is_none() && own.is_none() => matches!(shown, Condition::Joining { .. }),
            shown if raft.leader().is_none() => *shown == Condition::NoLeader,
            shown if replica.fetched_pages().is_some() => {
                Some(shown) == replica.fetched_pages().map(progress).map(Condition::Fetching).as_ref()
            }
            shown if raft.received_chunks().is_some() => {
                Some(shown) == raft.received_chunks().map(progress).map(Condition::Receiving).as_ref()
            }
            Condition::Ready => {
                assert!(
                    replica.applied() >= self.committed_before,
                    "a ready node has all entries before its start"
                );
                self.has_been_ready = true;
                // Only entries that are in the log may wait for a whole `request_timeout`.
                let has_backlog = raft.last().index > replica.applied();
                let backlog = if has_backlog { replica.config().request_timeout } else { Duration::ZERO };
                let longest = patience(raft).max(replica.config().request_timeout);
                let limit = longest + patience(raft).max(backlog);
                // One period to reach a goal, and another one for the next goal.
                let is_recent = |(_, since): &(Index, Time)| now.since(*since) <= limit;
                own.is_some() && self.has_been_current && self.unapplied.front().is_none_or(is_recent)
            }
            Condition::CatchingUp(shown) => {
                let has_all = self.unapplied.is_empty() && (raft.is_leader() || !self.may_miss_commits);
                // The first readiness also needs a read, which faults can delay. It is required once the cluster is at rest.
                let is_ready = self.has_been_ready && own.is_some() && has_own_term && has_all;
                !is_ready && *shown == progress((replica.applied().0, self.commit.0))
            }
            _ => false,
        };
        assert!(is_right, "{} is not {:?}", raft.id(), self.vitals.condition);
    }

    fn check_member(
        &mut self,
        replica: &Replica,
        member: &MemberInfo,
        peer: Option<&Progress>,
        shown: MemberHealth,
        now: Time,
    ) {
        let raft = replica.raft();
        let node = member.node;
        let of_leader = self.contact.filter(|(from, _)| *from == node).map(|(_, at)| at);
        let contact =
            if node == raft.id() { Some(now) } else { peer.map_or(of_leader, Progress::last_reply) };
        let silence = contact.map(|at| now.since(at));
        let is_live = silence.is_some_and(|silence| silence <= patience(raft));
        let is_known =
            node == raft.id() || peer.is_some() || (raft.leader() == Some(node) && contact.is_some());
        let lag =
            peer.filter(|peer| peer.matched > Index(0)).map(|peer| raft.last().index.0 - peer.matched.0);
        assert_eq!(
            (shown.node, shown.status, shown.lag, shown.last_contact, shown.is_live),
            (node, member.status, lag, silence, is_known.then_some(is_live))
        );
        let Some(peer) = peer else { return assert_eq!(shown.waits_for, None, "only a leader waits") };

        let gets_snapshot = matches!(peer.mode, Mode::Snapshot(_));
        self.behind
            .retain(|other, it| *other != node || (is_live && lag != Some(0) && it.matched == peer.matched));
        let mut may_be_stuck = false;
        let mut is_stuck = false;
        if is_live && lag != Some(0) {
            let first = Behind { matched: peer.matched, since: now, uses_log_since: None };
            let behind = self.behind.entry(node).or_insert(first);
            behind.uses_log_since = behind.uses_log_since.or(Some(now)).filter(|_| !gets_snapshot);
            let timeout = raft.config().disk_timeout;
            may_be_stuck = now.since(behind.since) > timeout;
            is_stuck = behind.uses_log_since.is_some_and(|since| now.since(since) > timeout);
        }
        let has_been_full =
            self.rooms.get(&node).is_some_and(|room| *room < raft.config().max_command_bytes as u64);
        let is_right = match shown.waits_for {
            shown if !is_live => shown == Some(Obstacle::Contact),
            Some(Obstacle::DiskFull) => has_been_full && replica.config().enforce_quota,
            Some(Obstacle::Stuck) => may_be_stuck || gets_snapshot || self.has_lost_long_messages,
            shown => !is_stuck && shown == usual_obstacle(raft, member.status, peer, lag),
        };
        assert!(is_right, "the leader does not wait for {shown:?}");
    }

    /// What a reader sees at the limits of each timeout.
    pub(super) fn check_reader(&self, replica: &Replica, committed: &[Entry], dice: &mut Dice) {
        let raft = replica.raft();
        let vitals = &self.vitals;
        let disk_timeout = raft.config().disk_timeout;
        let limit = replica.config().clock_interval + disk_timeout;
        let age = dice.pick(&[ms(0), limit, limit + ms(1), MINUTE - ms(1), MINUTE]);
        let is_stopping = dice.one_in(4);
        let is_stopped = dice.one_in(4);
        let mut published = vitals.clone();
        published.is_stopped = is_stopped;
        let read = published.read(vitals.at.after(age), is_stopping, Some(StoreId(7)));
        let is_right = match &read.condition {
            shown if is_stopped => *shown == Condition::Stopped && read.status.leader.is_none(),
            shown if age > limit => *shown == Condition::Stalled(age),
            shown if is_stopping => *shown == Condition::Stopping,
            Condition::Joining { store, .. } => *store == Some(StoreId(7)),
            shown => *shown == vitals.condition,
        };
        assert!(is_right, "after {age:?}, a reader does not see {:?}", read.condition);
        assert_eq!(read.condition.is_live(), !is_stopped && age < MINUTE, "the liveness of {read:?}");
        for (then, later) in vitals.members.iter().zip(&read.members) {
            assert_eq!(later.last_contact, then.last_contact.map(|silence| silence + age));
            assert_eq!(later.is_live, then.is_live.filter(|_| !is_stopped && age <= limit));
        }

        let busy_for = dice.pick(&[disk_timeout, disk_timeout + ms(1), MINUTE]);
        let is_final = is_stopped || age > limit || read.condition == Condition::Removed;
        let hangs = busy_for > disk_timeout && !is_final;
        let shown = with_disk(read.condition.clone(), busy_for, disk_timeout);
        assert_eq!(shown, if hangs { Condition::DiskHangs(busy_for) } else { read.condition });
        assert!(!hangs || shown.is_live() == (busy_for < MINUTE), "the liveness of {shown:?}");

        let unanswered = dice.pick(&[None, Some(patience(raft) - ms(1)), Some(patience(raft))]);
        let follows = matches!(vitals.condition, Condition::Ready | Condition::CatchingUp(_));
        let is_cut = follows && unanswered != Some(patience(raft) - ms(1));
        let unreachable = raft.leader().filter(|_| is_cut && !raft.is_leader());
        let expected = unreachable.map_or(vitals.condition.clone(), Condition::LeaderUnreachable);
        assert_eq!(vitals.clone().with_connections(|_| unanswered).condition, expected);
        self.check_dialling(raft, committed, dice.pick(&NODES));
    }

    fn check_dialling(&self, raft: &Raft, committed: &[Entry], peer: NodeId) {
        assert!(self.vitals.dials(peer, MINUTE - ms(1)), "each peer is dialled for a minute");
        if self.vitals.dials(peer, MINUTE) {
            let is_removed = raft.membership().get(peer).is_some_and(|it| it.status == Status::Removed);
            assert!(!is_removed || raft.is_changing_members(), "the former member {peer} is not dialled");
        } else {
            let omits = |entry: &Entry| match &entry.payload {
                EntryPayload::Members(members) => {
                    members.get(peer).is_none_or(|it| it.status == Status::Removed)
                }
                _ => false,
            };
            assert!(!is_present(raft, peer) && committed.iter().any(omits), "the member {peer} is dialled");
        }
    }
}

/// What a leader waits for at a live member whose disk works.
fn usual_obstacle(raft: &Raft, status: Status, peer: &Progress, lag: Option<u64>) -> Option<Obstacle> {
    let is_promoted = matches!(status, Status::Promoting { .. } | Status::Joining);
    match (&peer.mode, lag) {
        (Mode::Snapshot(transfer), _) => {
            Some(Obstacle::Snapshot(progress_of(transfer.chunk, raft.snapshot().map(|it| it.chunks))))
        }
        (_, None) => Some(Obstacle::Entries(raft.last().index.0 - raft.log_start().index.0)),
        (_, Some(0)) => is_promoted.then_some(Obstacle::Promotion),
        (_, Some(lag)) => {
            (is_promoted || lag > raft.config().max_append_entries as u64).then_some(Obstacle::Entries(lag))
        }
    }
}

fn is_present(raft: &Raft, node: NodeId) -> bool {
    raft.membership().get(node).is_some_and(|member| member.status != Status::Removed)
}

fn patience(raft: &Raft) -> Duration {
    raft.config().election_timeout.max * 4
}
