//! Rolling upgrades of this library.
//!
//! The *level* of a cluster says which of this library's operations and snapshot parts are in use. (The
//! *version* does the same for the application.) The leader asks all members for the highest level that they
//! support, and raises the level through the log once all of them support it.
//!
//! The leader cannot ask a node before it is added, so a node with an old release can still become a learner.
//! The leader reports it with `Notice::Outdated`, and does not promote it. Such a node can decode
//! every message, but halts at the entry that raises the level, and `hold_outdated` prevents its promotion.

use alloc::collections::BTreeMap;

use super::application::Application;
use super::codec::encoding_at;
use super::request::pending::IGNORED;
use super::{ActiveLevel, Message, Notice, Operation, Replica, Rules, SessionId};
use crate::id::NodeId;
use crate::machine::{Capabilities, Context, Machine};
use crate::raft::Raft;
use crate::time::Time;
use crate::versions::{CHECKS_LEVEL, DISPUTES, LEVEL_1, LEVEL_2, PAGES, ROOM, SERVICE_LEVEL, VERSION_REPLY};
use crate::wire::Encoding;

/// The capabilities of every replica, whatever its state machine is.
pub const CAPABILITIES: Capabilities = Raft::<Operation>::CAPABILITIES
    .union(LEVEL_1)
    .union(LEVEL_2)
    .union(ROOM)
    .union(PAGES)
    .union(DISPUTES)
    .union(VERSION_REPLY);
/// Asks for the receiver's level. The question is disguised as closing session 0, which never exists. Every
/// release expects this form.
pub const ASK_LEVEL: Message = Message::Forward(Operation::Close(SessionId(0)));

/// What a leader knows about the levels of the members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Levels {
    reports: BTreeMap<NodeId, u32>,
    /// Whether we have proposed new `Rules` in this `clock_interval`. We do so at most once per interval.
    is_proposed: bool,
}

impl<S: Application> Replica<S> {
    /// The active level.
    pub(super) const fn level(&self) -> u32 {
        self.applier.state.rules.level
    }

    pub(super) fn supported_level(&self) -> u32 {
        SERVICE_LEVEL.min(self.config.max_level)
    }

    /// Whether writes must wait because the state machine uses an encoding other than postcard, which members
    /// may be unable to decode before level 1.
    pub(super) fn lacks_encoding(&self) -> bool {
        self.level() == 0 && encoding_at(self.state().constants().encoding, 0) != Encoding::Postcard
    }

    /// Called when the version or the level may have changed. Wakes the writes that waited for that, and
    /// updates the format of new snapshots.
    pub(super) fn on_upgraded(&mut self) {
        self.is_unblocked = true;
        self.applier.level = self.level();
        self.applier.encoding = (self.level() > 0).then(|| self.applier.state.encoding());
        self.hold_outdated();
    }

    /// At the leader: keeps Raft from promoting the members that have not reported the active level. As a
    /// voter, such a member would halt, and the cluster would tolerate one failure fewer.
    fn hold_outdated(&mut self) {
        for slot in 0..self.raft().peers().len() {
            let member = self.raft().membership().members().get(slot);
            let is_outdated = self.level() >= CHECKS_LEVEL
                && member.is_some_and(|member| self.reported_level(member.node) < self.level());
            self.applier.raft.hold_promotion(slot, is_outdated);
        }
    }

    /// Called when the leader or the members change. If a promotion now waits for a report, we ask for it
    /// right away instead of in the next interval.
    pub(super) fn check_learners(&mut self, cx: &mut impl Context<Self>) {
        self.hold_outdated();
        if self.level() >= CHECKS_LEVEL && self.raft().is_leader() {
            self.ask_levels(cx);
        }
    }

    /// Runs at the leader once per `clock_interval`. Asks the members that have not yet reported our level,
    /// and proposes new rules if possible.
    pub(super) fn check_levels(&mut self, cx: &mut impl Context<Self>) {
        self.choose_first_version(cx);
        let (wanted, members) = (self.supported_level(), self.applier.raft.membership());
        // While the level is still to be raised, discard the reports of the last interval. Their senders may
        // have been downgraded since.
        let is_raised = self.level() >= wanted;
        self.clock.levels.reports.retain(|node, _| is_raised && members.get(*node).is_some());
        self.clock.levels.is_proposed = false;
        self.ask_levels(cx);
        self.propose_rules(cx);
    }

    pub(super) fn ask_levels(&self, cx: &mut impl Context<Self>) {
        if self.founding.awaits_versions() {
            return self.ask_versions(cx);
        }
        for node in self.other_members().filter(|node| self.reported_level(*node) < self.supported_level()) {
            // The question says nothing about our durable state, so it need not wait for an fsync.
            cx.send_immediate(node, ASK_LEVEL);
        }
    }

    pub(super) fn on_level_reported(&mut self, peer: NodeId, reported: u32, cx: &mut impl Context<Self>) {
        if !self.raft().is_leader() || self.raft().membership().get(peer).is_none() {
            return;
        }
        if self.clock.levels.reports.insert(peer, reported) != Some(reported) && reported < self.level() {
            // The notice is only a diagnostic, so it need not wait for an fsync.
            cx.notify_immediate(Notice::Outdated { peer, level: self.level() });
        }
        self.hold_outdated();
        self.propose_rules(cx);
        if reported < 2 {
            self.end_founding(cx);
        }
    }

    fn reported_level(&self, node: NodeId) -> u32 {
        self.clock.levels.reports.get(&node).copied().unwrap_or(0)
    }

    /// Proposes the highest level that all members support, with this node's limits.
    fn propose_rules(&mut self, cx: &mut impl Context<Self>) {
        let levels = self.other_members().map(|node| self.reported_level(node));
        let rules = Rules {
            level: levels.fold(self.supported_level(), u32::min).max(self.level()),
            max_response_bytes: self.config.max_response_bytes,
            max_session_bytes: self.config.max_session_bytes,
        };
        let is_new = rules.level > 0 && rules != self.applier.state.rules;
        if is_new && !self.clock.levels.is_proposed && !self.founding.awaits_versions() {
            self.clock.levels.is_proposed = true;
            let operation = if rules.level >= 2 && self.level() < 2 {
                Operation::Upgrade { rules, id_offset: self.new_id_offset(cx.now()) }
            } else {
                Operation::SetRules(rules)
            };
            self.propose(IGNORED, operation, cx);
        }
    }

    /// Derives the cluster's id offset (see `founding.rs`) from our store id, which is random and differs in
    /// a recreated cluster. The time is mixed in for stores with default ids, and for clones of one disk
    /// image. We avoid [`Context::choose`], because the model checker would have to explore every value.
    fn new_id_offset(&self, now: Time) -> u64 {
        let store = self.raft().origin().map_or(0, |origin| origin.store);
        // Two clock readings may differ only in their low bits. Multiplying by 2^64 divided by the golden
        // ratio spreads that difference over the whole offset.
        let nanos = u64::try_from(now.since(Time::ZERO).as_nanos()).unwrap_or(0);
        ActiveLevel::new(SERVICE_LEVEL, store ^ nanos.wrapping_mul(0x9e37_79b9_7f4a_7c15)).id_offset
    }
}
