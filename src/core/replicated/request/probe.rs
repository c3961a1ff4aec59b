//! Loss detection: a write is retransmitted only when the log shows that it was lost, or in a new term.
//!
//! A timeout cannot tell a lost write from a slow one, and duplicates of slow writes make the log slower
//! still, until it carries little else. So a node that waits for a write periodically sends a *probe*
//! instead: a numbered entry of a few bytes, which takes the same path to the leader. Suppose that we send a
//! write, and then probe 7. If we apply probe 7 while the write is still pending, the write was lost or
//! refused.
//!
//! Safety does not depend on this rule, because a session runs each number once. A probe that overtakes a
//! write, or one from before a restart, only causes a needless duplicate.
//!
//! A probe is an empty write in session 0, with the sender's node id in `acknowledged`. No session has that
//! id, so every release appends it, and none decodes or runs it. Only its sender interprets it.

use alloc::vec::Vec;

use super::pending::Wait;
use crate::machine::Context;
use crate::raft::Term;
use crate::replicated::application::Application;
use crate::replicated::{CommandNumber, Encoded, Operation, Replica, SessionId};

const NO_SESSION: SessionId = SessionId(0);

/// The sequence number of a probe. It starts at 1 after each restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::replicated) struct ProbeNumber(u64);

/// When a write was last sent, relative to terms and probes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::replicated) struct Departure {
    pub(super) term: Term,
    /// The last probe before the attempt.
    pub(super) after: ProbeNumber,
}

impl<S: Application> Replica<S> {
    /// The departure of an attempt that is made now.
    pub(super) fn departure(&self) -> Departure {
        Departure { term: self.raft().term(), after: self.last_probe }
    }

    pub(super) fn send_probe(&mut self, cx: &mut impl Context<Self>) {
        // Don't probe while applying is far behind. If the database hangs, probes would lengthen the log
        // without end.
        if self.raft().leader().is_none() || self.is_overloaded() {
            return;
        }
        let Some(command) = Encoded::new(&()) else { return };
        self.last_probe.0 = self.last_probe.0.saturating_add(1);
        let sender = self.raft().id();
        let number = CommandNumber { session: NO_SESSION, number: self.last_probe.0, acknowledged: sender.0 };
        self.send_to_leader(Operation::Write { command, number: Some(number) }, cx);
        self.prepare_for_keep_alive(cx);
    }

    /// If `number` marks a probe that we may have sent since we started, returns its sequence number.
    pub(super) fn own_probe(&self, number: CommandNumber) -> Option<ProbeNumber> {
        let is_own = number.session == NO_SESSION && number.acknowledged == self.raft().id().0;
        Some(ProbeNumber(number.number)).filter(|probe| is_own && *probe <= self.last_probe)
    }

    /// Retransmits the writes that were sent before `probe` but are still pending, oldest first.
    pub(super) fn on_probe_applied(&mut self, probe: ProbeNumber, cx: &mut impl Context<Self>) {
        self.window.on_probe_applied(probe);
        let lost: Vec<_> = self
            .pending
            .iter()
            .filter(|(_, write)| matches!(write.wait(), Wait::Number(..)) && write.departure.after < probe)
            .map(|(key, _)| key)
            .collect();
        for key in lost {
            self.attempt(key, cx);
        }
    }
}
