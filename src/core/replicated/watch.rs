//! Derives the health of a node from its replica. Nothing here affects the protocol.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::application::Application;
use super::health::{Condition, MemberHealth, Obstacle, Progress, Vitals};
use super::{Operation, Replica};
use crate::Payload;
use crate::id::NodeId;
use crate::raft::{self, Index, MemberInfo, Membership, Mode, Raft, Role, Status};
use crate::time::Time;

/// How many maximum election timeouts may pass before we report a problem: a silent member, a state that
/// lags, or a lost connection to the leader.
const PATIENCE: u32 = 4;

/// The health of a machine on Raft, which its driver keeps. A `Replica` has an `Observer` of its own, so its
/// driver needs only a `Publisher`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Watch {
    /// Must see the messages and notices of the machine.
    pub observer: Observer,
    publisher: Publisher,
}

/// What a node observes besides the state of Raft.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Observer {
    /// The sender and the time of the latest message from a leader. A leader is always in touch with itself.
    contact: Option<(NodeId, Time)>,
    /// The highest commit index that a leader has sent us. Raft's own commit index is capped at the end of
    /// our log, so it does not show how far we lag.
    commit: Index,
    /// Whether the leader's latest heartbeat named no entry, so that we cannot tell its commit index. That is
    /// the case while we wait for a snapshot.
    is_commit_hidden: bool,
    /// A recent commit index, and when we learned of it. We count as current if we apply it soon enough.
    /// Comparing with the very latest commit index would not work, because under load a node always trails
    /// that.
    goal: Option<(Index, Time)>,
    is_current: bool,
    /// Since when the node has known no leader.
    alone_since: Option<Time>,
    /// When we last rejoined the cluster: we found a leader after a long time without one, or were receiving
    /// or loading a snapshot.
    returned: Option<Time>,
    /// The commit index that a leader named when we started, or when we returned after being out of touch.
    /// Until we have applied it, we are catching up, and not just working through a backlog.
    missed: Option<Index>,
    /// The members whose latest reply to a heartbeat was not admitted: it came from another store or cluster.
    strangers: BTreeSet<NodeId>,
    /// The voters that have refused to record this node's store.
    rejections: BTreeMap<NodeId, raft::Rejection>,
}

/// Keeps the [`Vitals`] of a node up to date.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Publisher {
    /// At the leader: for each live member that lacks entries, its matched index and since when that has not
    /// moved.
    behind: BTreeMap<NodeId, (Index, Time)>,
    /// The membership from which `former_members` was last computed, and whether it was committed then.
    members: Option<(Arc<Membership>, bool)>,
}

/// What a replica must still load before it is ready. Each pair is the number done and the total.
#[derive(Clone, Copy)]
pub(crate) struct Loads {
    /// The chunks of a snapshot on its disk.
    pub(crate) chunks: Option<(u64, u64)>,
    /// The pages of the leader's archive.
    pub(crate) pages: Option<(u64, u64)>,
    /// Whether it has yet to apply a read index obtained since it started. A heartbeat names no commit index
    /// beyond its receiver's log, so only such a read shows what a restarted node has missed.
    pub(crate) awaits_fence: bool,
    /// How long committed entries may wait to be applied while the replica stays ready, if that is longer
    /// than the usual patience. Under load all replicas have such a backlog, although they answer in time.
    pub(crate) max_backlog: Duration,
}

impl Watch {
    /// Updates the fields of `health` that follow from Raft, after a step. The caller must have updated
    /// `health.status` first.
    pub(crate) fn publish_raft<C: Payload>(
        &mut self,
        raft: &Raft<C>,
        loads: Loads,
        now: Time,
        health: &mut Vitals,
    ) {
        self.observer.on_step(raft, loads, health.status.applied, now);
        health.condition = self.observer.condition(raft, loads, health.status.applied.index);
        self.publisher.publish_raft(&self.observer, raft, now, health);
    }
}

impl Publisher {
    /// The health of a replica that has no publisher yet.
    #[must_use]
    pub fn first_vitals<S: Application>(replica: &Replica<S>, now: Time) -> Vitals {
        let raft = replica.raft();
        let mut health = Vitals {
            cluster: raft.config().cluster,
            node: raft.id(),
            condition: Condition::NoLeader,
            status: replica.status(),
            commit: raft.commit(),
            last: raft.last().index,
            members: Vec::new(),
            room_bytes: None,
            full_disk: None,
            cluster_identity: None,
            at: now,
            is_stopped: false,
            disk_timeout: raft.config().disk_timeout,
            stalled_after: replica.config().clock_interval.saturating_add(raft.config().disk_timeout),
            patience: patience(raft),
            former_members: BTreeSet::new(),
        };
        Self::default().publish(replica, now, &mut health);
        health
    }

    /// Updates `health` after a step.
    pub fn publish<S: Application>(&mut self, replica: &Replica<S>, now: Time, health: &mut Vitals) {
        let raft = replica.raft();
        let room = replica.room();
        let observer = &replica.observer.0;
        health.status = replica.status();
        health.condition = replica.condition_by(observer);
        self.publish_raft(observer, raft, now, health);
        // A state on disk that has diverged is not copied (see `disk/saving.rs`), so the transfer would show
        // no progress and no reason.
        if replica.applier.external.is_some() && health.status.diverged.is_some() {
            for member in &mut health.members {
                if matches!(member.waits_for, Some(Obstacle::Snapshot(_))) {
                    member.waits_for = Some(Obstacle::LeaderDiverged);
                }
            }
        }
        health.room_bytes = replica.admitted_room().map(|(_, bytes)| bytes);
        let largest = raft.config().max_command_bytes as u64;
        health.full_disk = room.filter(|(_, bytes)| *bytes < largest).map(|(node, _)| node);
        // Flag full members only while the cluster as a whole has room. If it is full anyway, a full learner
        // makes nothing worse, and may be needed to replace a lost node.
        let has_room = health.room_bytes.is_none_or(|bytes| bytes >= largest);
        if raft.is_leader() && replica.config().enforce_quota && has_room {
            for member in &mut health.members {
                let is_full = replica.reported_room(member.node).is_some_and(|bytes| bytes < largest);
                if is_full && member.is_live == Some(true) {
                    member.waits_for = Some(Obstacle::DiskFull);
                }
            }
        }
    }

    /// Updates the indices and the members in `health`. The caller must have updated `health.status` first.
    fn publish_raft<C: Payload>(
        &mut self,
        observer: &Observer,
        raft: &Raft<C>,
        now: Time,
        health: &mut Vitals,
    ) {
        health.commit = observer.commit.max(raft.commit());
        health.last = raft.last().index;
        health.cluster_identity = raft.cluster_identity();
        let members = raft.membership().members().iter().enumerate();
        let present = members.filter(|(_, member)| member.status != Status::Removed);
        health.members.clear();
        health.members.extend(present.map(|(slot, member)| observer.member(raft, slot, member, now)));
        health.disk_timeout = raft.config().disk_timeout;
        health.patience = patience(raft);
        self.mark_stuck(now, health);
        self.publish_former_members(raft, health);
    }

    /// Updates `health.former_members`. They change only when the membership changes or commits, so most
    /// steps skip the computation.
    fn publish_former_members<C: Payload>(&mut self, raft: &Raft<C>, health: &mut Vitals) {
        let is_committed = raft.members_index() <= raft.commit();
        let is_published = self.members.as_ref().is_some_and(|(members, was_committed)| {
            Arc::ptr_eq(members, raft.membership()) && *was_committed == is_committed
        });
        if !is_published {
            self.members = Some((Arc::clone(raft.membership()), is_committed));
            health.former_members = raft.former_members();
        }
    }

    /// At the leader: marks members that lack entries and have stored none for `disk_timeout`. Heartbeat
    /// replies do not wait for an fsync, so this is the only sign that a member's disk hangs.
    fn mark_stuck(&mut self, now: Time, health: &mut Vitals) {
        let is_behind = |member: &MemberHealth| {
            let gets_snapshot = matches!(member.waits_for, Some(Obstacle::Snapshot(_)));
            member.is_live == Some(true) && member.lag != Some(0) && !gets_snapshot
        };
        let leads = health.status.leader == Some(health.node);
        self.behind
            .retain(|node, _| leads && health.members.iter().any(|it| it.node == *node && is_behind(it)));
        for member in health.members.iter_mut().filter(|member| leads && is_behind(member)) {
            let matched = Index(member.lag.map_or(0, |lag| health.last.0.saturating_sub(lag)));
            let (known, since) = self.behind.entry(member.node).or_insert((matched, now));
            if *known != matched {
                *known = matched;
                *since = now;
            } else if now.since(*since) > health.disk_timeout {
                member.waits_for = Some(Obstacle::Stuck);
            }
        }
    }
}

impl Observer {
    /// Raft has emitted `notice`.
    pub fn on_notice(&mut self, notice: &raft::Notice<Operation>) {
        if let raft::Notice::NotRegistered { peer, reason } = notice {
            self.rejections.insert(*peer, *reason);
        }
    }

    /// Records whether `admit_message` has accepted `message`, in order to report members that reply from the
    /// wrong store.
    pub fn on_raft_admission<C: Payload>(
        &mut self,
        from: NodeId,
        message: &raft::Message<C>,
        is_admitted: bool,
        raft: &Raft<C>,
    ) {
        if let raft::Message::HeartbeatReply { .. } = message {
            self.strangers.retain(|node| *node != from && raft.membership().get(*node).is_some());
            self.strangers.extend((!is_admitted).then_some(from));
        }
    }

    /// The replica is about to receive `message`. `None` is a message of another layer than Raft.
    pub fn on_raft_message<C: Payload>(
        &mut self,
        from: NodeId,
        message: Option<&raft::Message<C>>,
        raft: &Raft<C>,
        now: Time,
    ) {
        // The leader of another cluster may have the same node id as our leader. Raft rejects its messages
        // only later, in the step, so we must filter them here.
        let is_foreign = message.is_some_and(|it| raft.is_for_other_store(it));
        if raft.leader() == Some(from) && !is_foreign {
            if self.contact.is_some_and(|(_, at)| now.since(at) > patience(raft)) {
                self.missed = None;
            }
            self.contact = Some((from, now));
            match message {
                Some(raft::Message::AppendEntries { commit, .. }) => {
                    self.commit = self.commit.max(*commit);
                    // The first appends after a partition may have waited in the connection, and name an old
                    // commit index. So the appends that follow shortly after them count too.
                    if self.missed.is_none() || self.has_just_returned(raft, now) {
                        self.missed = Some(self.commit);
                    }
                    self.is_commit_hidden = false;
                }
                Some(raft::Message::Heartbeat { acknowledged, .. }) => {
                    self.is_commit_hidden = acknowledged.index == Index(0);
                }
                _ => {}
            }
        }
    }

    /// The replica has taken a step, and has now applied the log up to `applied`.
    pub(crate) fn on_step<C: Payload>(
        &mut self,
        raft: &Raft<C>,
        loads: Loads,
        applied: raft::Position,
        now: Time,
    ) {
        self.commit = self.commit.max(raft.commit());
        if raft.is_leader() {
            self.contact = Some((raft.id(), now));
        }
        self.follow_return(raft, loads, now);
        self.follow_goal(raft, applied, loads.max_backlog, now);
    }

    fn follow_return<C: Payload>(&mut self, raft: &Raft<C>, loads: Loads, now: Time) {
        if raft.received_chunks().is_some() || loads.chunks.is_some() {
            self.returned = Some(now);
        }
        if raft.leader().is_none() {
            self.alone_since.get_or_insert(now);
        } else if self.alone_since.take().is_some_and(|since| now.since(since) > patience(raft)) {
            self.returned = Some(now);
        }
        if self.returned == Some(now) {
            self.missed = None;
        }
        if raft.is_leader() {
            self.missed.get_or_insert(self.commit);
        }
    }

    fn has_just_returned<C: Payload>(&self, raft: &Raft<C>, now: Time) -> bool {
        self.returned.is_some_and(|at| now.since(at) <= patience(raft))
    }

    fn follow_goal<C: Payload>(
        &mut self,
        raft: &Raft<C>,
        applied: raft::Position,
        max_backlog: Duration,
        now: Time,
    ) {
        let Some((goal, since)) = self.goal else {
            return self.goal = raft.leader().map(|_| (self.commit, now));
        };
        // Trailing the commit index a little is normal under load. But if we have just rejoined and our log
        // lacks committed entries, those may be very old, so we are not current.
        let lacks_old_entries = self.has_just_returned(raft, now) && self.commit > raft.last().index;
        // A backlog of entries to apply gets a longer grace period, because it affects all nodes alike, and a
        // load balancer would drop the whole cluster. That does not hold for entries that we have not
        // received, or that were committed while we were away.
        let is_backlog = goal <= raft.last().index && self.missed.is_some_and(|it| it <= applied.index);
        let grace = if is_backlog { patience(raft).max(max_backlog) } else { patience(raft) };
        let is_recent = now.since(since) <= grace && !lacks_old_entries;
        // Before an entry of the current term is committed, the commit index may be far too low.
        let knows_commit = applied.term == raft.term() && (raft.is_leader() || !self.is_commit_hidden);
        if applied.index >= goal && knows_commit {
            self.is_current = applied.index >= self.commit || (is_recent && goal > Index(0));
            self.goal = Some((self.commit, now));
        } else {
            self.is_current &= is_recent;
        }
    }

    pub(super) fn condition<C: Payload>(&self, raft: &Raft<C>, loads: Loads, applied: Index) -> Condition {
        if let Role::Registering { recorded_by, .. } = raft.role() {
            let is_known = |node| raft.stores().is_some_and(|stores| stores.ids.contains_key(node));
            let others = raft.config().voters.iter().enumerate().filter(|(_, node)| **node != raft.id());
            let missing = others.filter(|(slot, node)| !recorded_by.contains(*slot) || !is_known(*node));
            let missing: Vec<_> = missing.map(|(_, node)| *node).collect();
            let rejection = missing.iter().find_map(|node| Some((*node, *self.rejections.get(node)?)));
            return Condition::Registering { missing, rejection };
        }
        let own = raft.membership().get(raft.id()).map(|member| member.status);
        let is_removed = own == Some(Status::Removed) || (own.is_none() && !raft.config().voters.is_empty());
        // A leader that is being removed keeps working until it has committed that change.
        if is_removed && !raft.is_leader() {
            Condition::Removed
        } else if let Some(chunks) = loads.chunks {
            Condition::Loading(Progress::of(chunks))
        } else if raft.leader().is_none() {
            if own.is_none() { Condition::Joining { store: None } } else { Condition::NoLeader }
        } else if let Some(pages) = loads.pages {
            Condition::Fetching(Progress::of(pages))
        } else if let Some(chunks) = raft.received_chunks() {
            Condition::Receiving(Progress::of(chunks))
        } else if self.is_current && own.is_some() && !loads.awaits_fence {
            Condition::Ready
        } else {
            Condition::CatchingUp(Progress::of((applied.0, self.commit.0)))
        }
    }

    fn member<C: Payload>(
        &self,
        raft: &Raft<C>,
        slot: usize,
        member: &MemberInfo,
        now: Time,
    ) -> MemberHealth {
        let MemberInfo { node, status, .. } = *member;
        let leader = if let Role::Leader(leader) = raft.role() { Some(leader) } else { None };
        let peer = leader.and_then(|leader| leader.progress.get(slot));
        let (contact, is_expected) = match peer {
            _ if node == raft.id() => (Some(now), true),
            Some(peer) => (peer.last_reply(), true),
            None => (self.contact.filter(|(from, _)| *from == node).map(|(_, at)| at), false),
        };
        let last_contact = contact.map(|at| now.since(at));
        let is_live = last_contact.is_some_and(|silence| silence <= patience(raft));
        let matched = peer.map(|peer| peer.matched).filter(|matched| matched.0 > 0);
        let lag = matched.map(|matched| raft.last().index.0.saturating_sub(matched.0));
        let is_promoted = matches!(status, Status::Promoting { .. } | Status::Joining);
        let usual_lag = if is_promoted { 0 } else { raft.config().max_append_entries as u64 };
        let waits_for = leader.zip(peer).and_then(|(leader, peer)| match (&peer.mode, lag) {
            _ if !is_live && (leader.other_stores.contains(slot) || self.strangers.contains(&node)) => {
                Some(Obstacle::OtherStore)
            }
            _ if !is_live => Some(Obstacle::Contact),
            _ if peer.loses_long_messages() => Some(Obstacle::Stuck),
            // A transfer counts as stuck only after its first chunk. Before that, the member may be fetching
            // archive pages, or we may be saving a newer snapshot for it.
            (Mode::Snapshot(transfer), _)
                if transfer.chunk > 0 && peer.is_stalled(now, raft.config().disk_timeout) =>
            {
                Some(Obstacle::Stuck)
            }
            (Mode::Snapshot(transfer), _) => {
                let total = raft.snapshot().map(|snapshot| snapshot.chunks);
                Some(Obstacle::Snapshot(Progress { done: transfer.chunk, total }))
            }
            (_, Some(lag)) if lag > usual_lag => Some(Obstacle::Entries(lag)),
            (_, None) => {
                Some(Obstacle::Entries(raft.last().index.0.saturating_sub(raft.log_start().index.0)))
            }
            _ => is_promoted.then_some(Obstacle::Promotion),
        });
        // A follower can judge only its current leader. Other members, including a former leader, send it
        // nothing even when they are healthy.
        let is_known = is_expected || (raft.leader() == Some(node) && contact.is_some());
        MemberHealth { node, status, lag, last_contact, is_live: is_known.then_some(is_live), waits_for }
    }
}

fn patience<C: Payload>(raft: &Raft<C>) -> Duration {
    raft.config().election_timeout.max.saturating_mul(PATIENCE)
}
