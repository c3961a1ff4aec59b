//! Delays the first writes and sessions of a new cluster until it has chosen its id offset.
//!
//! The id offset is a random number that is added to session and lease ids. Without it, a cluster that is
//! recreated would issue the same ids as its predecessor, whose clients may still use them. The offset is set
//! when level 2 becomes active (see `level.rs`), so the leader holds back writes and new sessions until then.
//! But raising the level needs every member, and a majority must be enough for progress. So the leader stops
//! waiting once a member reports a lower level, or after half of `request_timeout`.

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
    /// Called when the leader changes. We drop the withheld operations, because their senders will retry
    /// them.
    pub(super) fn restart_founding(&mut self, now: Time) {
        self.founding = match self.founding {
            Founding::Over => Founding::Over,
            _ if self.raft().is_leader() => Founding::Waiting { since: now, withheld: Vec::new() },
            _ => Founding::Following,
        };
    }

    /// At the leader: proposes an operation that may be lost or duplicated without harm. While the cluster
    /// waits for its id offset, an `Open` is held back instead.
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

    /// Called on every timer. While we wait for level 2, asks the members for their levels again, in case a
    /// message was lost.
    pub(super) fn continue_founding(&mut self, cx: &mut impl Context<Self>) {
        let Founding::Waiting { since, .. } = self.founding else { return };
        // Give up after half of `request_timeout`, so that the requests that we hold back can still succeed.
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
