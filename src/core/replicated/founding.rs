//! A new cluster chooses its id offset before its first write or session.
//!
//! Without the offset, the first ids of all clusters are equal. So the leader withholds writes and new sessions until level 2
//! is active. That level needs all members, but a majority must suffice for progress: the leader gives up once a member
//! reports a lower level, or has been silent for too long.

use alloc::vec::Vec;
use core::mem::replace;

use super::application::Application;
use super::request::pending::IGNORED;
use super::{Config, Operation, Replica};
use crate::machine::Context;
use crate::raft::Raft;
use crate::time::Time;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) enum Founding {
    /// This node has applied no operation, and does not lead.
    Following,
    /// This node leads, and waits for level 2.
    Waiting {
        since: Time,
        withheld: Vec<Operation>,
    },
    Over,
}

impl Founding {
    pub(super) fn new(config: &Config, raft: &Raft<Operation>) -> Self {
        if config.max_level >= 2 && raft.snapshot().is_none() { Self::Following } else { Self::Over }
    }

    pub(super) const fn is_waiting(&self) -> bool {
        matches!(self, Self::Waiting { .. })
    }
}

impl<S: Application> Replica<S> {
    /// The leader has changed. The senders of withheld operations repeat them.
    pub(super) fn restart_founding(&mut self, now: Time) {
        self.founding = match self.founding {
            Founding::Over => Founding::Over,
            _ if self.raft().is_leader() => Founding::Waiting { since: now, withheld: Vec::new() },
            _ => Founding::Following,
        };
    }

    /// At the leader: proposes an operation whose sender repeats it if it is lost.
    pub(super) fn propose_repeatable(&mut self, operation: Operation, cx: &mut impl Context<Self>) {
        match (&mut self.founding, &operation) {
            (Founding::Waiting { withheld, .. }, Operation::Open { .. }) => {
                if withheld.len() < self.config.max_pending_requests {
                    withheld.push(operation);
                }
            }
            _ => self.propose(IGNORED, operation, cx),
        }
    }

    /// A timer has expired. A question for the level may have been lost.
    pub(super) fn continue_founding(&mut self, cx: &mut impl Context<Self>) {
        let Founding::Waiting { since, .. } = self.founding else { return };
        // The requests that wait must not time out.
        if cx.now().since(since) >= self.config.request_timeout / 2 {
            self.end_founding(cx);
        } else if self.leadership().is_some() {
            self.ask_levels(cx);
        }
    }

    pub(super) fn end_founding(&mut self, cx: &mut impl Context<Self>) {
        if let Founding::Waiting { withheld, .. } = replace(&mut self.founding, Founding::Over) {
            self.is_unblocked = true;
            for operation in withheld {
                self.propose(IGNORED, operation, cx);
            }
        }
    }
}
