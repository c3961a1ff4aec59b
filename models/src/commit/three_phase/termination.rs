//! The termination protocol: when a site suspects another one, the lowest unsuspected site leads the others to a
//! decision (Bernstein, Hadzilacos and Goodman 1987, 7.5, rules TR1 to TR4).

use quorate::commit::Outcome;
use quorate::id::NodeId;
use quorate::machine::Context;

use super::message::{Message, Phase};
use super::site::{COORDINATOR, LeaderState, Site, Sites};

impl Site {
    /// A site was silent for too long.
    pub(super) fn suspect(&mut self, site: NodeId, cx: &mut impl Context<Self>) {
        self.suspected = self.suspected.with(site);
        if let LeaderState::Votes { .. } = self.leader_state {
            // The suspected site may not have voted.
            return self.decide(Outcome::Abort, cx);
        }
        // This site has not voted, so no site can have committed.
        if self.phase == Phase::Initial && site == COORDINATOR {
            self.decide(Outcome::Abort, cx);
        }
        if self.leader_state != LeaderState::Idle {
            return self.advance(cx);
        }
        let lowest = (0..self.sites).map(NodeId).find(|site| !self.suspects(*site));
        if lowest == Some(self.me) && self.me > self.leader {
            self.lead(cx);
        }
    }

    /// Becomes the leader. If this site has decided, it sends the decision (TR1, TR2); otherwise it asks for the
    /// phase of every site.
    fn lead(&mut self, cx: &mut impl Context<Self>) {
        self.leader = self.me;
        if let Phase::Decided(outcome) = self.phase {
            return self.broadcast(Message::Decision { outcome }, cx);
        }
        self.leader_state = LeaderState::States { told: Sites::default(), committable: Sites::default() };
        self.broadcast(Message::StateRequest, cx);
        self.advance(cx);
    }

    /// Follows a new leader.
    pub(super) fn on_state_request(&mut self, from: NodeId, cx: &mut impl Context<Self>) {
        self.leader = from;
        self.leader_state = LeaderState::Idle;
        if self.phase == Phase::Initial {
            self.decide(Outcome::Abort, cx);
        }
        cx.send(from, Message::State { phase: self.phase });
    }

    pub(super) fn on_state(&mut self, from: NodeId, phase: Phase, cx: &mut impl Context<Self>) {
        let LeaderState::States { told, committable } = self.leader_state else { return };
        let committable = if phase == Phase::PreCommitted { committable.with(from) } else { committable };
        self.leader_state = LeaderState::States { told: told.with(from), committable };
        match phase {
            // TR1, TR2
            Phase::Decided(outcome) => self.decide(outcome, cx),
            Phase::Initial => self.decide(Outcome::Abort, cx),
            Phase::Wait | Phase::PreCommitted => self.advance(cx),
        }
    }

    /// TR3: no site is committable, so none has committed: abort. TR4: a site is committable, so all have voted yes,
    /// and one may have committed: commit.
    pub(super) fn terminate(&mut self, committable: Sites, cx: &mut impl Context<Self>) {
        if self.phase == Phase::PreCommitted || committable != Sites::default() {
            self.pre_commit(cx);
        } else {
            self.decide(Outcome::Abort, cx);
        }
    }
}
