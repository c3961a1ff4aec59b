//! A graceful stop: a leader transfers its leadership before its node stops.

use super::hosted::Report;
use super::router::UNANSWERED;
use crate::raft::Raft;
use crate::replicated::{Config, Operation, Request};
use crate::time::Time;

#[derive(Clone, Copy)]
pub(super) struct Stopping {
    deadline: Time,
    /// The transfers that were requested, and the earliest time for the next one.
    attempts: usize,
    next_attempt: Time,
    /// What the router knows.
    is_handed_over: bool,
}

impl Stopping {
    pub(super) fn new(config: &Config, now: Time) -> Self {
        Self {
            deadline: now.after(config.request_timeout),
            attempts: 0,
            next_attempt: now,
            is_handed_over: false,
        }
    }

    /// The next transfer to request. The successors take turns, in case one cannot win.
    pub(super) fn next_transfer<C, Q>(&mut self, raft: &Raft<Operation>, now: Time) -> Option<Request<C, Q>> {
        if now < self.next_attempt || raft.transfer_target().is_some() {
            return None;
        }
        let successors = raft.successors(now);
        let to = *successors.get(self.attempts.checked_rem(successors.len())?)?;
        (self.attempts, self.next_attempt) = (self.attempts + 1, now.after(raft.config().heartbeat_interval));
        Some(Request::TransferLeadership { id: UNANSWERED, to })
    }

    pub(super) fn report(&mut self, raft: &Raft<Operation>, now: Time) -> Option<Report> {
        if now >= self.deadline {
            return Some(Report::StopOverdue);
        }
        // A transfer lasts until the successor is elected, which may need the vote of this node.
        let is_handed_over = raft.transfer_target().is_none() && raft.successors(now).is_empty();
        let is_new = core::mem::replace(&mut self.is_handed_over, is_handed_over) != is_handed_over;
        // Repeated, because a request that the full queue refuses leaves the router's table without a notice.
        (is_new || is_handed_over).then_some(Report::HandedOver(is_handed_over))
    }
}
