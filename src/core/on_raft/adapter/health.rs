//! The health of a replica, in the same terms as that of a service. Nothing here affects the protocol.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use crate::durable::Identity;
use crate::on_raft::{OnRaft, Replicated};
use crate::raft::{Index, Position, Term};
use crate::replicated::Status;
use crate::replicated::health::{Condition, Vitals};
use crate::replicated::watch::{Loads, Watch};
use crate::time::Time;

/// The driver steps even an idle replica this often, so that a stalled event loop can be told from an idle
/// one.
pub const PULSE: Duration = Duration::from_secs(1);

impl Vitals {
    /// The health of a node without Raft. It is ready for as long as it runs.
    #[must_use]
    pub fn alone(Identity { cluster, node }: Identity, now: Time) -> Self {
        let status = Status {
            term: Term(0),
            leader: Some(node),
            applied: Position { term: Term(0), index: Index(0) },
            snapshot: Index(0),
            snapshots_saved: 0,
            snapshots_restored: 0,
            version: 0,
            sessions: 0,
            pending: 0,
            level: 0,
            response_bytes: 0,
            diverged: None,
        };
        Self {
            cluster,
            node,
            condition: Condition::Ready,
            status,
            commit: Index(0),
            last: Index(0),
            members: Vec::new(),
            room_bytes: None,
            full_disk: None,
            cluster_identity: None,
            at: now,
            is_stopped: false,
            disk_timeout: crate::raft::Config::new(cluster, []).disk_timeout,
            stalled_after: Duration::MAX,
            patience: Duration::MAX,
            former_members: BTreeSet::new(),
        }
    }
}

impl Watch {
    /// As [`publish`](Self::publish), for a machine on Raft.
    pub fn publish_on_raft<M: Replicated>(&mut self, replica: &OnRaft<M>, now: Time, health: &mut Vitals) {
        let raft = replica.raft();
        let status = &mut health.status;
        status.term = raft.term();
        status.leader = raft.leader();
        status.applied = replica.applier.applied;
        status.snapshot = raft.snapshot().map_or(Index(0), |snapshot| snapshot.last.index);
        status.snapshots_saved = replica.applier.saved;
        status.snapshots_restored = replica.applier.restored;
        status.pending = replica.pending_steps();
        status.level = replica.level().into();
        health.stalled_after = PULSE.saturating_add(raft.config().disk_timeout);
        let loads = Loads {
            chunks: replica.applier.restored_chunks(),
            pages: None,
            awaits_fence: false,
            max_backlog: Duration::ZERO,
        };
        self.publish_raft(raft, loads, now, health);
    }
}
