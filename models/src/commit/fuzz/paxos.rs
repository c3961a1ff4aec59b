//! Fuzzes Paxos Commit: the nodes, and the decoders of messages, records and traces.

mod acceptor;
mod leader;
mod manager;

use std::sync::Arc;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::commit::paxos::{Accepted, Ballot, Config, Instances, Member, Votes};
use quorate::commit::{Nodes, TxId};
use quorate::id::{ClusterId, NodeId};
use quorate::internal::hidden::paxos::Message;

use super::{Bytes, set_small_limits};
use quorate_check::fuzz::pick;
use quorate_check::fuzz_targets;

pub use acceptor::OneAcceptor;
pub use leader::OneLeader;
pub use manager::OneManager;

type Leader = quorate::commit::paxos::Leader<Bytes>;
type Acceptor = quorate::commit::paxos::Acceptor<Bytes>;
type Manager = quorate::commit::paxos::ResourceManager<Bytes>;

/// The first id of the acceptors, and of the resource managers. Leaders begin at 1.
const ACCEPTORS: u64 = 11;
const MANAGERS: u64 = 21;

fuzz_targets!("paxos": OneLeader, OneAcceptor, OneManager; step, recovery, state, data);

/// A few nodes with limits that are soon reached.
fn arbitrary_config(u: &mut Unstructured<'_>) -> Drawn<Config> {
    let (leaders, managers) = (u.int_in_range(1..=2)?, u.int_in_range(1..=3)?);
    let acceptors = if u.arbitrary()? { 3 } else { 1 };
    let named = |first: u64, many: u64| (first..first + many).map(NodeId);
    let cluster = ClusterId(u.int_in_range(0..=1)?);
    let (leaders, acceptors) = (named(1, leaders), named(ACCEPTORS, acceptors));
    let mut config = Config::new(cluster, leaders, acceptors, named(MANAGERS, managers));
    set_small_limits(u, &mut config.commit)?;
    config.initial_acceptors = u.int_in_range(config.quorum()..=config.acceptors.len())?;
    let mut max_gaps = config.max_gaps();
    pick::limits(u, [&mut max_gaps])?;
    config.set_max_gaps(max_gaps);
    Ok(config)
}

/// A few nodes, and one of the nodes that `part` lists.
fn arbitrary_member(u: &mut Unstructured<'_>, part: impl FnOnce(&Config) -> Vec<NodeId>) -> Drawn<Member> {
    let config = Arc::new(arbitrary_config(u)?);
    let me = *u.choose(&part(&config))?;
    Ok(Member { me, config })
}

fn managers(config: &Config) -> Vec<NodeId> {
    config.commit.members.iter().copied().filter(|node| node.0 >= MANAGERS).collect()
}

/// A ballot near `at`, mostly with the rank of an existing leader.
fn any_ballot(u: &mut Unstructured<'_>, at: Ballot, rank: u8) -> Drawn<Ballot> {
    if u.ratio(1, 2)? {
        return Ok(at);
    }
    let rank = if u.ratio(1, 8)? { u.arbitrary()? } else { rank };
    Ok(Ballot { round: pick::near(u, at.round)?, rank })
}

/// The plausible fields of a message about one transaction.
struct MessageContext<'a> {
    tx: TxId,
    /// A ballot in progress.
    at: Ballot,
    /// The rank of the leader that sends or receives the message.
    rank: u8,
    managers: &'a [NodeId],
}

impl MessageContext<'_> {
    fn managers(&self, u: &mut Unstructured<'_>) -> Drawn<Nodes> {
        Ok(pick::some(u, self.managers)?.into_iter().collect())
    }

    fn votes(&self, u: &mut Unstructured<'_>) -> Drawn<Votes> {
        let some = pick::some(u, self.managers)?.into_iter();
        some.map(|manager| Ok((manager, u.arbitrary()?))).collect()
    }

    fn accepted(&self, u: &mut Unstructured<'_>) -> Drawn<Instances> {
        let some = pick::some(u, self.managers)?.into_iter();
        let accepted = |u: &mut Unstructured<'_>| {
            Ok(match u.int_in_range(0..=3)? {
                0 => None,
                1 => Some(Accepted { ballot: any_ballot(u, self.at, self.rank)?, vote: u.arbitrary()? }),
                _ => Some(Accepted { ballot: Ballot::ZERO, vote: u.arbitrary()? }),
            })
        };
        some.map(|manager| Ok((manager, accepted(u)?))).collect()
    }

    /// A message of one of these kinds.
    fn message(
        &self,
        u: &mut Unstructured<'_>,
        kinds: std::ops::RangeInclusive<u8>,
    ) -> Drawn<Message<Bytes>> {
        let tx = self.tx;
        let ballot = any_ballot(u, self.at, self.rank)?;
        Ok(match u.int_in_range(kinds)? {
            0 | 1 => Message::Phase2b { tx, ballot, votes: self.votes(u)? },
            2 => Message::Phase1b { tx, ballot, accepted: self.accepted(u)? },
            3 => Message::Preempted { tx, ballot, promised: any_ballot(u, ballot, self.rank)? },
            4 => Message::Finished { tx },
            5 => Message::Acknowledge { tx, heuristic_outcome: u.arbitrary()? },
            6 => Message::Inquire { tx, managers: self.managers(u)? },
            7 | 8 => Message::Decision { tx, outcome: u.arbitrary()? },
            9 => Message::PresumedAbort { tx },
            10 | 11 => Message::Prepare { tx, managers: self.managers(u)?, work: pick::payload(u)? },
            12 | 13 => Message::Vote { tx, managers: self.managers(u)?, vote: u.arbitrary()? },
            14 => Message::Phase1a { tx, ballot, managers: self.managers(u)? },
            15 => Message::Phase2a { tx, ballot, votes: self.votes(u)? },
            _ => Message::Forget { tx },
        })
    }
}

/// Kinds of messages that a leader, a resource manager and an acceptor receive.
const TO_LEADER: std::ops::RangeInclusive<u8> = 0..=7;
const TO_MANAGER: std::ops::RangeInclusive<u8> = 7..=11;
const TO_ACCEPTOR: std::ops::RangeInclusive<u8> = 12..=16;
const TO_ANYBODY: std::ops::RangeInclusive<u8> = 0..=16;
