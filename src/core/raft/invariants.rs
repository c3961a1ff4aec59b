//! Invariants of a single node, as far as the node itself can check them.

use super::lead::Leader;
use super::propose::Gathered;
use super::{Index, Payload, Raft, Role};

impl<C: Payload> Raft<C> {
    /// Checks the node's own invariants. Deserialising a node fails if one is violated.
    ///
    /// # Errors
    /// The violated invariant. It indicates a bug in this crate.
    pub fn check(&self) -> Result<(), &'static str> {
        self.log.check()?;
        self.check_snapshots()?;
        if !self.log.is_within_limits(&self.config) {
            return Err("the cache is larger than its limits");
        }
        let last = self.last();
        if last.term > self.term {
            return Err("an entry is of a later term than the node");
        }
        if self.applying > self.commit || self.commit > last.index {
            return Err("applying, committed and last index are out of order");
        }
        let reads_on = |at| {
            at == Index(self.applying.0.saturating_add(1)) && at <= self.commit && self.log.is_evicted(at)
        };
        if !self.pending_apply_read.is_none_or(reads_on) {
            return Err("the entries read back are not the next to apply");
        }
        if !self.is_leader() && self.gathered != Gathered::NONE {
            return Err("a node that does not lead has gathered proposals");
        }
        if !self.is_leader() && self.barrier.waiting.is_some() {
            return Err("a change of the members waits at a node that does not lead");
        }
        if self.leader().is_none() && !self.reads.is_empty() {
            return Err("a node without a leader has pending reads");
        }
        if self.pending_reads() > self.config.max_pending_reads {
            return Err("more reads are pending than the limit allows");
        }
        let is_member = |slot| slot < self.membership().members().len();
        match &self.role {
            Role::Registering { .. } if self.term.0 > 0 || last.index.0 > 0 => {
                Err("a node that is not registered has taken part")
            }
            Role::Registering { recorded_by, .. } => {
                if recorded_by.iter().all(|slot| slot < self.config.voters.len()) {
                    Ok(())
                } else {
                    Err("a node that is not a voter has recorded the store")
                }
            }
            Role::Follower { leader } => {
                if *leader == Some(self.me) {
                    Err("a follower follows itself")
                } else {
                    Ok(())
                }
            }
            Role::Candidate { .. } if self.vote != Some(self.me) || self.term.0 == 0 => {
                Err("a candidate did not vote for itself in a term of its own")
            }
            Role::PreCandidate { votes } | Role::Candidate { votes } => {
                if votes.iter().all(is_member) {
                    Ok(())
                } else {
                    Err("a vote is not from a member")
                }
            }
            Role::Leader(leader) => self.check_leader(leader, is_member),
        }
    }

    fn check_leader(&self, leader: &Leader, is_member: impl Fn(usize) -> bool) -> Result<(), &'static str> {
        let last = self.last();
        if last.term != self.term || self.term.0 == 0 {
            return Err("a leader has no entry of its own term");
        }
        if leader.progress.len() != self.membership().members().len()
            || !leader.referenced_slots().iter().all(is_member)
        {
            return Err("a leader's peers are not the members");
        }
        if leader.own_slot() != self.find_own_slot() {
            return Err("a leader's own slot is not that of its store");
        }
        leader.progress.iter().try_for_each(|progress| progress.check(last.index, &self.config))?;
        if leader.progress.iter().any(|progress| progress.commit_sent > self.commit) {
            return Err("a leader sent a commit index that it has not reached");
        }
        if leader.progress.iter().any(|progress| progress.round > leader.round) {
            return Err("a peer has answered a round that has not begun");
        }
        let evicted_before = self.log.cached().next().map_or(last.index.0.saturating_add(1), |(at, _)| at.0);
        let mut bytes =
            self.log.cached_bytes(self.finished(), last.index).saturating_add(self.gathered.bytes);
        let mut before = self.finished();
        for (at, evicted) in leader.evicted_unfinished() {
            if at <= before || at.0 >= evicted_before {
                return Err("the evicted unfinished entries of a leader are out of order");
            }
            before = at;
            bytes = bytes.saturating_add(evicted);
        }
        if bytes == leader.unfinished_bytes {
            self.gathered.check()
        } else {
            Err("unfinished bytes are miscounted")
        }
    }
}

#[cfg(feature = "serde")]
crate::serial::deserialize_checked!(
    Raft<C: Payload> {
        me, config, first_members, identity_persisted, stores, term, vote, role, disk_hangs, log, commit, applying, pending_apply_read, gathered,
        reads, promise, handover, snapshots, log_repair, #[serde(default)] blocks_election, #[serde(default)] lineage,
        #[serde(default)] has_yielded, #[serde(default)] open_proposals, #[serde(default)] held;
        failed_campaigns, failed_transfers, barrier, layer
    }
    |node| node.config.validate(node.me), node.check()
);
