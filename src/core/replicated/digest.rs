//! Detection of divergence: all replicas hash their state at one entry, and the leader appends its hash.

use super::application::Application;
use super::pending::IGNORED;
use super::{Notice, Operation, Replica};
use crate::id::NodeId;
use crate::machine::Context;
use crate::raft::Index;
use crate::time::Time;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Digests {
    /// This replica's latest digest, with its entry and the time of its computation.
    latest: Option<(Index, u64, Time)>,
    /// Whether the state may have changed since then.
    pub(super) is_stale: bool,
    pub(super) diverged: Option<Index>,
}

impl<S: Application> Replica<S> {
    pub(super) fn request_digests(&mut self, cx: &mut impl Context<Self>) {
        // While entries wait, an earlier request may be among them. Its comparison is then lost, not wrong.
        let is_due = self.digests.is_stale && self.level() > 0 && !self.state().is_copying_snapshot();
        if is_due && (self.digests.latest.is_some() || self.state().digest().is_some()) {
            self.propose(IGNORED, Operation::TakeDigest, cx);
        }
    }

    pub(super) fn take_digest(&mut self, cx: &mut impl Context<Self>) {
        let (now, index) = (cx.now(), self.applier.applied.index);
        // A replay of the log would otherwise hash the whole state once for each interval of the past.
        if self
            .digests
            .latest
            .is_some_and(|(.., at)| at <= now && now.since(at) < self.config.clock_interval / 2)
        {
            return;
        }
        let Some(digest) = self.state().digest() else { return };
        (self.digests.latest, self.digests.is_stale) = (Some((index, digest, now)), false);
        if self.raft().is_leader() {
            self.propose(IGNORED, Operation::CompareDigest { node: self.raft().id(), index, digest }, cx);
        }
    }

    pub(super) fn compare_digest(
        &mut self,
        peer: NodeId,
        index: Index,
        digest: u64,
        cx: &mut impl Context<Self>,
    ) {
        if self.digests.latest.is_some_and(|(at, own, _)| at == index && own != digest) {
            self.digests.diverged.get_or_insert(index);
            cx.notify_immediate(Notice::Diverged { peer, index });
        }
    }
}
