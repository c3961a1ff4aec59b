//! Checks that a node rejects the messages of a foreign cluster, which has the same cluster id and node ids
//! and has reached it through a reused address.
//!
//! The hardest case is a *twin* of our cluster, which differs only in its store ids and its identity, so that
//! each of its messages fits the receiver's state. We don't model a second cluster. Instead, every message
//! that a node receives is also tried on a copy of the node, as if the twin had sent it.

use quorate::machine::{Input, Machine as _, Origin};
use quorate::raft::Message;

use super::trial::Trial;
use super::{Application, RaftOf, RaftSpec};
use quorate_check::spec::{Event, Observation, Property, ensure};

/// `admit_message` rejects a message with a foreign origin. A foreign leader's messages change nothing even
/// if the transport carries no origins.
const FOREIGN_REJECTED: &str = "messages of a foreign cluster are rejected";

/// The identity of the cluster under check.
pub(super) const IDENTITY: u64 = 1;
/// The twin's identity, and the id of its stores.
const FOREIGN: u64 = 7 << 32;

pub(super) fn property<A: Application>() -> Property<RaftSpec<A>> {
    Property::observed(FOREIGN_REJECTED).with_premise(super::coverage::is_sent_by_a_peer)
}

pub(super) fn observe<A: Application>(seen: &Observation<'_, RaftSpec<A>>) -> Result<(), &'static str> {
    let Event::Received { from, message } = seen.event else { return Ok(()) };
    let (raft, mut message) = (seen.before, message.clone());
    let mut trial = Trial::new(raft, seen.node_after.now);
    let is_rejected = match &mut message {
        _ if from == seen.node => true,
        // Skip these: registration treats a twin like a node whose disk was wiped, which other worlds cover.
        Message::Register { .. } | Message::RegisterReply { .. } => true,
        Message::AppendEntries { session, .. }
        | Message::Heartbeat { session, .. }
        | Message::InstallSnapshot { session, .. } => {
            *session |= FOREIGN;
            trial.step(Input::Message { from, message });
            let state = |raft: &RaftOf<A>| (raft.term(), raft.leader(), raft.last(), raft.commit());
            state(&trial.raft) == state(raft)
        }
        // A node without a cluster identity can only recognise its members, by their store ids. It cannot be
        // expected to reject any other sender.
        _ if raft.cluster_identity().is_none() && raft.membership().get(from).is_none() => true,
        message => [Some(FOREIGN), None]
            .into_iter()
            .all(|identity| !trial.raft.admit_message(from, Some(Origin::new(FOREIGN, identity)), message)),
    };
    ensure(is_rejected, FOREIGN_REJECTED)
}
