//! Delays the first writes and sessions of a new cluster until it has chosen its version and its id offset.
//!
//! Every log begins at version 0 of the application, which the founders may never have run. So the leader
//! first asks them for their versions, and appends the highest one that all support.
//!
//! The id offset is a random number that is added to session and lease ids. Without it, a cluster that is
//! recreated would issue the same ids as its predecessor, whose clients may still use them. The offset is set
//! when level 2 becomes active (see `level.rs`). The leader raises the level only after it has appended the
//! version, so a leader that finds the level raised has nothing left to wait for.
//!
//! Both steps need every member, and a majority must be enough for progress. So the leader stops waiting
//! once a member reports a level below 2, or after half of `request_timeout`.

use alloc::vec::Vec;
use core::mem::replace;

use super::application::Application;
use super::applier::AppliedState;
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
    /// This node leads, and waits for the versions of the members, and then for level 2.
    Waiting {
        since: Time,
        awaits_versions: bool,
        withheld: Vec<Operation>,
    },
    Over,
}

impl Founding {
    /// `version` is the highest one that this node supports.
    pub(super) fn new(config: &Config, version: u32, raft: &Raft<Operation>) -> Self {
        let has_choice = config.max_level >= 2 || version > 0;
        if has_choice && raft.snapshot().is_none() { Self::Following } else { Self::Over }
    }

    pub(super) const fn awaits_versions(&self) -> bool {
        matches!(self, Self::Waiting { awaits_versions: true, .. })
    }

    pub(super) const fn is_waiting(&self) -> bool {
        matches!(self, Self::Waiting { .. })
    }
}

impl<S: Application> Replica<S> {
    /// Called when the leader changes. We drop the withheld operations, because their senders will retry
    /// them.
    pub(super) fn restart_founding(&mut self, now: Time) {
        let awaits_versions = self.supported_version() > 0;
        self.founding = match self.founding {
            Founding::Over => Founding::Over,
            _ if self.raft().is_leader() => {
                Founding::Waiting { since: now, awaits_versions, withheld: Vec::new() }
            }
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

    /// At the leader: appends the version of a new cluster, once the members have reported theirs. Returns
    /// whether this call has ended the wait for them.
    pub(super) fn choose_first_version(&mut self, cx: &mut impl Context<Self>) -> bool {
        let is_due = self.founding.awaits_versions() && self.leadership().is_some();
        let Some(version) = is_due.then(|| self.common_version()).flatten() else { return false };
        if version > self.version() {
            self.propose(IGNORED, Operation::SetVersion(version), cx);
        }
        if let Founding::Waiting { awaits_versions, .. } = &mut self.founding {
            *awaits_versions = false;
        }
        if self.supported_level() < 2 {
            self.end_founding(cx);
        }
        true
    }

    /// Called on every timer. While we wait, asks the members again, in case a message was lost.
    pub(super) fn continue_founding(&mut self, cx: &mut impl Context<Self>) {
        let Founding::Waiting { since, .. } = self.founding else { return };
        // Give up after half of `request_timeout`, so that the requests that we hold back can still succeed.
        if cx.now().since(since) >= self.config.request_timeout / 2 {
            // We can apply nothing below `MIN_VERSION`, so the silent members have to support that.
            if self.founding.awaits_versions() && self.applier.state.is_retired() {
                self.propose(IGNORED, Operation::SetVersion(self.state().constants().min_version), cx);
            }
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
