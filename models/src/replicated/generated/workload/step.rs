//! One step of a node, with the messages to itself that follow at once.

use quorate::id::NodeId;
use quorate::raft::{self, Membership, Progress, Role, Status};
use quorate::replicated::{Message, Timer};
use quorate::testing::{Envelope, Node};
use quorate::time::Time;

use super::{Raft, RaftMessage, Replica};

pub(super) struct Step<'a> {
    /// The node after the step.
    pub(super) node: &'a Node<Replica>,
    pub(super) received: Option<(NodeId, &'a Message)>,
    pub(super) expired: Option<Timer>,
    pub(super) sent: &'a [Envelope<Message>],
    pub(super) has_answered: bool,
    pub(super) now: Time,
}

impl Step<'_> {
    pub(super) const fn raft(&self) -> &Raft {
        self.node.machine.raft()
    }

    pub(super) fn due(&self, wanted: Timer) -> Option<Time> {
        self.node.ledger.timers().iter().find(|(timer, _)| *timer == wanted).map(|(_, due)| due)
    }

    pub(super) fn raft_due(&self, timer: raft::Timer) -> Option<Time> {
        self.due(Timer::Raft(timer))
    }

    pub(super) fn has_expired(&self, timer: raft::Timer) -> bool {
        self.expired == Some(Timer::Raft(timer))
    }

    pub(super) const fn received_by_raft(&self) -> Option<(NodeId, &RaftMessage)> {
        match self.received {
            Some((from, Message::Raft(message))) => Some((from, message)),
            _ => None,
        }
    }

    pub(super) fn sent_to(&self, peer: NodeId) -> impl Iterator<Item = &RaftMessage> {
        self.sent.iter().filter_map(move |(_, to, message)| match message {
            Message::Raft(message) if *to == peer => Some(message),
            _ => None,
        })
    }
}

/// The progress of each member, by slot. Empty unless `raft` leads.
pub(super) fn progress_of(raft: &Raft) -> &[Progress] {
    match raft.role() {
        Role::Leader(leader) => &leader.progress,
        _ => &[],
    }
}

/// Whether the nodes that count are a majority of the old voters, and one of the new voters.
pub(super) fn is_quorum(members: &Membership, counts: impl Fn(NodeId) -> bool) -> bool {
    let old = [Status::Voter, Status::Demoting, Status::Leaving];
    let new = [Status::Voter, Status::Joining];
    [&old[..], &new].iter().all(|side| {
        let voters = members.members().iter().filter(|member| side.contains(&member.status));
        voters.map(|voter| if counts(voter.node) { 1 } else { -1 }).sum::<i32>() > 0
    })
}
