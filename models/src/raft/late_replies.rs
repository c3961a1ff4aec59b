//! State-space reduction: identifies replies that can no longer affect their receiver, so that the checker
//! can remove them from the network.
//!
//! A leader records every reply of its term as a sign of life, even a rejected vote. So the type of a reply
//! alone never shows that it has no effect.

use quorate::Payload;
use quorate::id::NodeId;
use quorate::raft::{Index, Message, Raft, Role, Term};

use super::trial::progress;
use quorate_check::spec::{MessageOf, Spec};
use quorate_check::world::{Action, ActionOf, World};

/// Whether `message` is a reply that its receiver can never use any more; `durable` is the term on the receiver's disk.
///
/// This is sound for two reasons:
/// - The receiver learns no term from the reply, now or after a crash, since its disk is in the reply's term or a later
///   one.
/// - Such a reply counts only for a candidate or a leader of its term. A node whose durable term is the reply's, and that is
///   neither, never becomes either in that term: a campaign begins a later term, and only a candidate becomes a leader.
pub(crate) fn is_stale_reply<C: Payload>(raft: &Raft<C>, durable: Term, message: &Message<C>) -> bool {
    let leads_or_may = matches!(raft.role(), Role::Candidate { .. } | Role::Leader(_));
    match message {
        Message::PreVoteReply { term, .. }
        | Message::RequestVoteReply { term, .. }
        | Message::AppendEntriesReply { term, .. }
        | Message::HeartbeatReply { term, .. } => *term <= durable && !(raft.term() == *term && leads_or_may),
        _ => false,
    }
}

/// Whether `message` only tells a leader what it has already recorded: that `from` is alive, or that its disk
/// works.
///
/// This is sound only if the clock stands still, and if `from` cannot be removed and added again, because the
/// leader's record then stays valid. Once the leadership ends, the reply is [stale](is_stale_reply).
pub(super) fn is_redundant_reply<C: Payload>(raft: &Raft<C>, from: NodeId, message: &Message<C>) -> bool {
    let Some(peer) = progress(raft, from).filter(|peer| peer.last_reply().is_some()) else { return false };
    match message {
        Message::PreVoteReply { term, .. } | Message::RequestVoteReply { term, granted: false, .. } => {
            *term == raft.term()
        }
        // A granted vote also shows that the peer's disk works. That is redundant only if the peer has
        // already acknowledged an entry.
        Message::RequestVoteReply { term, .. } => *term == raft.term() && peer.matched > Index(0),
        Message::HeartbeatReply { term, round: 0, priority: 0, .. } => {
            *term == raft.term() && !raft.config().check_quorum
        }
        _ => false,
    }
}

/// For a prologue: an action that drops a vote reply which `candidate` does not need in order to win.
/// `to_raft` extracts the Raft message from the message type of the world.
///
/// Such a reply would use up the bound on messages in flight, so the new leader could not send its first
/// appends, and the prologue would end too early.
pub(crate) fn lose_spare_vote<S: Spec, C: Payload>(
    world: &World<S>,
    candidate: &Raft<C>,
    to_raft: fn(&MessageOf<S>) -> Option<&Message<C>>,
) -> Option<ActionOf<S>> {
    let Role::Candidate { votes } = candidate.role() else { return None };
    let majority = candidate.config().voters.len() / 2 + 1;
    let mut votes = votes.len();
    for envelope in world.network().iter().filter(|envelope| envelope.to == candidate.id()) {
        match to_raft(&envelope.message) {
            Some(Message::RequestVoteReply { granted: true, .. }) if votes < majority => votes += 1,
            Some(Message::RequestVoteReply { .. } | Message::PreVoteReply { .. }) => {
                return Some(Action::Drop(envelope.clone()));
            }
            _ => {}
        }
    }
    None
}
