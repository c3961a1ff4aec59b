//! Rolling upgrades of the machine's records. A *level* is a version of the record format, which the machine
//! uses only once all replicas support it. See [`Replicated::LEVEL`].
//!
//! A replica reports its highest level to the leader, and to every replica that registers or campaigns, so
//! that even the first leader of a new group knows all levels from the start. The leader takes the lowest
//! level of all members, and commits it to a cell of the machine.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;

use super::{Change, ChangeOf, Message, Notice, OnRaft, Replicated};
use crate::durable::{Image, Record};
use crate::id::{CellId, NodeId};
use crate::machine::Context;
use crate::raft::{self, Commands};
use crate::time::Time;

/// The cell of the active level.
const LEVEL_CELL: CellId = CellId(u8::MAX);

/// What a replica knows about levels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Levels {
    /// The highest level that each other member has reported, and when that report expires.
    pub(super) reports: BTreeMap<NodeId, (u8, Time)>,
    /// The highest level of which the application was notified.
    notified: u8,
}

impl<C, X> Message<C, X> {
    /// Builds the message that reports the sender's highest level. `Message` is a public exhaustive enum, so
    /// we cannot add a variant. Instead we reuse `Persisted`, which Raft otherwise sends only to itself.
    const fn supports_level(level: u8) -> Self {
        Self::Raft(raft::Message::Persisted { cell: CellId(level) })
    }
}

/// The level that `message` [reports](Message::supports_level), if it is from another replica.
pub(super) const fn reported_level<M: Replicated>(message: &raft::Message<ChangeOf<M>>) -> Option<u8> {
    match message {
        raft::Message::Persisted { cell } if M::LEVEL > 0 => Some(cell.0),
        _ => None,
    }
}

/// Whether only a replica with the [`LEVELS`](crate::versions::LEVELS) capability can decode `message`: a
/// level report, or entries that set the level. Records of a higher level come after that entry in the log,
/// so withholding it keeps them from an older replica too.
pub(super) fn needs_levels<M: Replicated>(message: &raft::Message<ChangeOf<M>>) -> bool {
    match message {
        raft::Message::AppendEntries { entries, .. } if M::LEVEL > 0 => {
            let mut records = entries.iter().filter_map(raft::Entry::command).flat_map(Change::records);
            records.any(|record| matches!(record, Record::Put { cell: LEVEL_CELL, .. }))
        }
        _ => reported_level::<M>(message).is_some(),
    }
}

impl<M: Replicated> OnRaft<M> {
    /// The committed [level](Replicated::LEVEL), as far as this replica knows it.
    #[must_use]
    pub fn level(&self) -> u8 {
        self.committed().get(LEVEL_CELL).map_or(0, M::level_in)
    }

    /// Handles a message of Raft, or the report of a level.
    pub(super) fn on_raft_message(
        &mut self,
        from: NodeId,
        message: raft::Message<ChangeOf<M>>,
        cx: &mut impl Context<Self>,
    ) {
        use raft::Message::{Heartbeat, PreVote, Register, RegisterReply, RequestVote};

        let is_member = self.raft().membership().get(from).is_some();
        if let Some(level) = reported_level::<M>(&message).filter(|_| from != self.raft().id()) {
            // Let the report expire, because its sender could be downgraded later, and a stale report must
            // not raise the level.
            let lifetime = self.raft().config().election_timeout.at(u32::MAX).saturating_mul(2);
            if is_member {
                self.levels.reports.insert(from, (level, cx.now().after(lifetime)));
            }
            return;
        }
        let asks = matches!(
            message,
            Register { .. } | RegisterReply { .. } | PreVote { .. } | RequestVote { .. } | Heartbeat { .. }
        );
        if asks && is_member && self.level() < self.config.max_level {
            // The report only describes which release we run, not our durable state, so it need not wait for
            // an fsync.
            cx.send_immediate(from, Message::supports_level(self.config.max_level));
        }
        self.applier.step(crate::machine::Input::Message { from, message }, cx);
    }

    /// Proposes the highest level that all members support, if it is above the active one. The machine may
    /// use the new level immediately, because its later records come after this entry in the log and cannot
    /// commit without it.
    pub(super) fn raise_level(&mut self, cx: &mut impl Context<Self>) {
        let Some(active) = self.leadership.as_ref().map(|leadership| leadership.level) else { return };
        if active >= self.config.max_level {
            return;
        }
        // In a group that has committed no records yet, reports do not expire. They were sent during
        // registration, possibly long before the first election. Without them, a slow member would make the
        // group write its first records at level 0.
        let is_new = *self.committed() == Image::default();
        let raft = &self.applier.raft;
        self.levels.reports.retain(|node, (_, expiry)| {
            (is_new || cx.now() < *expiry) && raft.membership().get(*node).is_some()
        });
        let others = raft
            .membership()
            .members()
            .iter()
            .filter(|member| member.node != raft.id() && member.status != raft::Status::Removed);
        let reported =
            others.map(|member| self.levels.reports.get(&member.node).map_or(0, |(level, _)| *level));
        let level = reported.fold(self.config.max_level, u8::min);
        let Some(value) = M::level_cell(level).filter(|_| level > active) else { return };
        let record = Record::Put { cell: LEVEL_CELL, value };
        let bytes = M::size_bytes(&record);
        let mut commands = Commands::new();
        commands.push(Change::new(vec![record], bytes));
        if self.propose(commands, Vec::new(), cx)
            && let Some(leadership) = &mut self.leadership
        {
            leadership.level = level;
            leadership.machine.set_level(level);
        }
    }

    /// Notifies the application of a level that has been committed.
    pub(super) fn notify_level(&mut self, cx: &mut impl Context<Self>) {
        if M::LEVEL > 0 && self.level() > self.levels.notified {
            self.levels.notified = self.level();
            cx.notify(Notice::LevelActivated { level: self.level() });
        }
    }
}
