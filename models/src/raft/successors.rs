//! Worlds that begin after several leader changes, while a disk read that the first leader started is still
//! pending. They check that its late result does not stall the delivery of committed entries.
//!
//! Exploring the elections would make the state space too large for a liveness check, so a fixed prologue
//! runs them.

use quorate::raft::Timer;

use super::worlds::limits;
use super::{Application, RaftOf, RaftSpec};
use quorate_check::check::{Level, by_level};
use quorate_check::node::PendingInput;
use quorate_check::world::{Action, ActionOf, Limits, World};

/// Node 0 leads, and starts to read its first entry from disk for a follower. Node 1 then leads, and replaces
/// that entry. Node 0, now a follower, reads the same index for its application, and mistakes the result of
/// the old read for the new one. It must retry.
pub(super) fn late_load_follower(level: Level) -> (RaftSpec, Limits) {
    led_by(&[(3, 0), (4, 1)], 4, level)
}

/// Like `late_load_follower`, but node 0 becomes leader again before the old read returns.
pub(super) fn late_load_leader(level: Level) -> (RaftSpec, Limits) {
    led_by(&[(3, 0), (4, 1), (5, 0)], 5, level)
}

fn led_by(candidates: &[(u64, u64)], max_term: u64, level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { starts_with_leader: true, ..RaftSpec::new(3, max_term) }
        .configured(|config| (config.max_cached_entries, config.max_append_entries) = (1, 1))
        .configured(|config| config.max_inflight_messages = 1)
        .with_initial_disks(&[(2, &[1]), (2, &[2]), (2, &[])])
        .with_candidates(candidates);
    (spec, limits(3, 0, 0, by_level(level, 1, 1, 2)))
}

impl<A: Application> RaftSpec<A> {
    /// Whether the world begins with [`Self::next_of_succession`].
    pub(super) fn has_successors(&self) -> bool {
        self.starts_with_leader
            && !self.checks_reads
            && !self.initial_disks.is_empty()
            && self.candidates.len() > 1
    }

    /// The next action of the prologue, in which the candidates lead in turn, each until the cluster is idle.
    /// No message is lost, and the first candidate's disk reads are held back. Its messages are delivered
    /// first, so that it evicts entries from its cache before they commit, and has to read them from disk.
    pub(super) fn next_of_succession(
        &self,
        world: &World<Self>,
        offered: &[ActionOf<Self>],
    ) -> Option<ActionOf<Self>> {
        let &(_, first) = self.candidates.first()?;
        let latest = world.machines().map(RaftOf::<A>::term).max()?;
        let next = self.candidates.iter().find(|(term, _)| *term > latest).map(|(_, node)| *node);
        let inbox = &world.node(first)?.inbox;
        let is_read = |position| matches!(inbox.get(position), Some(PendingInput::Loaded { .. }));
        let rank = |action: &ActionOf<Self>| match action {
            Action::Flush(_) => Some(0),
            Action::Deliver(envelope, _) if envelope.to == first || envelope.from == first => Some(1),
            Action::Inbox(node, pick, _) if *node != first || !is_read(pick.position) => Some(2),
            Action::Deliver(..) => Some(3),
            Action::Fire(node, Timer::Election, _) if Some(*node) == next => Some(4),
            _ => None,
        };
        offered.iter().filter(|action| rank(action).is_some()).min_by_key(|action| rank(action)).cloned()
    }
}
