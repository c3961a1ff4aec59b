//! A graceful stop: a leader transfers its leadership before its node stops.

use crate::id::NodeId;
use crate::raft::Raft;
use crate::replicated::{Config, Operation};
use crate::time::Time;

/// The progress of a graceful stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "no part of the interface")]
pub enum StopReport {
    /// Whether the cluster can do without this node now. If so, the node stops once its callers are answered.
    HandedOver(bool),
    /// The deadline has passed, so the node stops immediately.
    Overdue,
}

/// A graceful stop that has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Stopping {
    deadline: Time,
    /// The transfers that were requested, and the earliest time for the next one.
    attempts: usize,
    next_attempt: Time,
    /// The last report.
    is_handed_over: bool,
}

impl Stopping {
    /// Begins a graceful stop, which may last up to `request_timeout`.
    #[must_use]
    pub fn new(config: &Config, now: Time) -> Self {
        Self {
            deadline: now.after(config.request_timeout),
            attempts: 0,
            next_attempt: now,
            is_handed_over: false,
        }
    }

    /// The node to which we should now try to transfer the leadership, if any. We rotate through the
    /// successors, in case one of them cannot win.
    pub fn next_transfer(&mut self, raft: &Raft<Operation>, now: Time) -> Option<NodeId> {
        if now < self.next_attempt || raft.transfer_target().is_some() {
            return None;
        }
        let successors = raft.successors(now);
        let to = *successors.get(self.attempts.checked_rem(successors.len())?)?;
        self.attempts = self.attempts.wrapping_add(1);
        self.next_attempt = now.after(raft.config().heartbeat_interval);
        Some(to)
    }

    /// Called after each step of a stopping node. Returns what the driver must be told, if anything.
    pub fn report(&mut self, raft: &Raft<Operation>, now: Time) -> Option<StopReport> {
        if now >= self.deadline {
            return Some(StopReport::Overdue);
        }
        // Wait until a transfer has finished, because the successor may need our vote to be elected.
        let is_handed_over = raft.transfer_target().is_none() && raft.successors(now).is_empty();
        let is_new = core::mem::replace(&mut self.is_handed_over, is_handed_over) != is_handed_over;
        // Keep reporting `true` after every step, because each report makes the driver check whether any
        // caller still waits. If the driver's request queue is full, it removes the rejected caller without a
        // notice from the replica, so nothing else may trigger that check.
        (is_new || is_handed_over).then_some(StopReport::HandedOver(is_handed_over))
    }
}
