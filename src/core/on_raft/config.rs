//! Configuration of a replica.

use alloc::sync::Arc;
use alloc::vec::Vec;

pub use crate::config::ConfigError;
use crate::config::require;
use crate::id::NodeId;
use crate::raft;

/// How many uncommitted entries Raft must allow beyond [`Member::max_pending_steps`]. Timer steps use them,
/// since a timer cannot be refused.
pub(super) const SPARE: usize = 16;

/// One replica: its Raft node, and the configuration of the machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Member<F> {
    /// The Raft node.
    pub raft: raft::Member,
    /// The id of the machine on the group. It must not be the id of a replica.
    pub machine_id: NodeId,
    /// The configuration of the machine: the same at every replica.
    pub machine: F,
    /// The most steps of the machine that wait for their commits. Beyond this limit, requests are refused with
    /// [`Full`](super::Notice::Full). Beyond twice the limit, messages are dropped.
    pub max_pending_steps: usize,
    /// A snapshot replaces the log once the log has grown by this many bytes, and by the size of the last snapshot.
    pub compact_after_bytes: u64,
    /// The highest [level](super::Replicated::LEVEL) that this replica reports. Set it to the active level for as long as you
    /// may want to return to the earlier release.
    pub max_level: u8,
}

impl<F> Member<F> {
    /// A replica on `raft` of the machine `machine_id`. Up to 1,024 steps may wait for their commits, and
    /// the log is compacted after 16 MiB.
    #[must_use]
    pub const fn new(raft: raft::Member, machine_id: NodeId, machine: F) -> Self {
        Self {
            raft,
            machine_id,
            machine,
            max_pending_steps: 1024,
            compact_after_bytes: 16 << 20,
            max_level: u8::MAX,
        }
    }

    /// The Raft configuration with `max_uncommitted_bytes` turned off. The replica enforces that limit
    /// itself, before each step. If Raft enforced it, it would refuse the records of a step that has already
    /// run.
    pub(super) fn unlimited_raft(&self) -> raft::Member {
        let mut raft = self.raft.clone();
        Arc::make_mut(&mut raft.config).max_uncommitted_bytes = usize::MAX;
        raft
    }

    /// Checks the configuration.
    ///
    /// # Errors
    /// The first problem found.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.raft.config.validate(self.raft.me)?;
        let (machine_id, pending) = (self.machine_id, self.max_pending_steps);
        let is_replica = machine_id == self.raft.me || self.raft.config.slot_of(machine_id).is_some();
        require!(
            !is_replica,
            "machine_id",
            "is {machine_id}, which is also the id of a replica: use another"
        );
        require!(pending > 0, "max_pending_steps", "is 0, but must be at least 1");
        let uncommitted = self.raft.config.max_uncommitted_entries;
        require!(
            uncommitted >= pending.saturating_add(SPARE),
            "max_uncommitted_entries",
            "is {uncommitted}, but must exceed max_pending_steps, {pending}, by {SPARE} or more"
        );
        Ok(())
    }
}

/// The configuration of a replica apart from Raft's own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReplicaConfig<F> {
    pub(super) machine_id: NodeId,
    pub(super) machine: F,
    pub(super) max_pending_steps: usize,
    pub(super) max_uncommitted_bytes: usize,
    /// The highest level of the machine that this replica supports.
    pub(super) max_level: u8,
}

/// A group of replicas, as nodes outside of it know it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "made by the embedder")]
pub struct Group {
    /// The id of the machine on it.
    pub machine_id: NodeId,
    /// The replicas.
    pub replicas: Arc<Vec<NodeId>>,
}
