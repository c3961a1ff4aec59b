//! Messages of a foreign cluster, which has the same cluster id and node ids and reuses an address.
//!
//! The worst such cluster is a twin: each of its messages fits the state of the receiver. So every message that a node
//! receives is also tried as one of a twin, which differs only in its stores and its identity.

use quorate::machine::{Input, Machine as _, Origin};
use quorate::raft::Message;

use super::trial::Trial;
use super::{Application, RaftOf, RaftSpec};
use quorate_check::spec::{Event, Observation, Property, ensure};

/// A transport with origins admits no such message. Without origins, a foreign leader still changes nothing.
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
        // To a registration, a twin is a node with an emptied disk.
        Message::Register { .. } | Message::RegisterReply { .. } => true,
        Message::AppendEntries { session, .. }
        | Message::Heartbeat { session, .. }
        | Message::InstallSnapshot { session, .. } => {
            *session |= FOREIGN;
            trial.step(Input::Message { from, message });
            let state = |raft: &RaftOf<A>| (raft.term(), raft.leader(), raft.last(), raft.commit());
            state(&trial.raft) == state(raft)
        }
        // A node without an identity knows only the stores of members.
        _ if raft.cluster_identity().is_none() && raft.membership().get(from).is_none() => true,
        message => [Some(FOREIGN), None]
            .into_iter()
            .all(|identity| !trial.raft.admit_message(from, Some(Origin::new(FOREIGN, identity)), message)),
    };
    ensure(is_rejected, FOREIGN_REJECTED)
}
