//! Messages that no correct peer sends. Each is rejected with its reason, and changes nothing.

use std::sync::Arc;

use quorate::commit::Rejection::{
    self, Contradiction, Malformed, Misdirected, NeverBegun, NotAMember, NotAParticipant, WrongCoordinator,
    WrongRole,
};
use quorate::commit::paxos::{self, Ballot, acceptor, leader};
use quorate::commit::{Config, Member, Message, Mode, Nodes, Outcome, TxId, Vote, coordinator, participant};
use quorate::either::Either;
use quorate::either::Notice::{Left, Right};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::hidden;
use quorate::testing::{Cluster, Random, Testable};

use crate::generated::dice::Dice;
use crate::generated::generator::Generator;

/// The coordinator, another one, and a node that is no member.
const C: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);
const STRANGER: NodeId = NodeId(99);
const ACCEPTOR: NodeId = NodeId(11);
/// The participants of the first transaction, and one that has no part in it.
const P: NodeId = NodeId(21);
const Q: NodeId = NodeId(22);
const IDLE: NodeId = NodeId(23);
const ID: RequestId = RequestId(0);

pub(super) const REASONS: Generator = Generator {
    claim: "a message that no correct peer sends is rejected, and changes nothing",
    must_reach: &[],
    run: |run| {
        reject_in_two_phases(&mut run.dice());
        reject_in_paxos(&mut run.dice());
    },
};

/// A sender, a receiver, a message, and the reason for its rejection.
type Case<M> = (NodeId, NodeId, M, Rejection);

/// The clusters below have no randomness, so their transactions are numbered from 1.
const fn tx(number: u64) -> TxId {
    TxId { coordinator: C, number }
}

fn nodes(all: &[NodeId]) -> Nodes {
    all.iter().copied().collect()
}

/// In the first transaction, `P` has voted yes, and `Q` is not asked yet. `P` prepares the second one alone.
fn reject_in_two_phases(dice: &mut Dice) {
    let mut config = Config::new(ClusterId(7), [C, OTHER, P, Q, IDLE]);
    config.max_participants = 2;
    let config = Arc::new(config);
    let mut cluster = Cluster::<super::two_phase::Site>::with_application(Random::Fixed(0), ());
    cluster.add(C, Either::Left(Member { me: C, config: config.clone() }));
    cluster.add(P, Either::Right(Member { me: P, config }));
    let mode = dice.pick(&[Mode::PresumedAbort, Mode::PresumedCommit]);
    for branches in [vec![(P, 0), (Q, 0)], vec![(P, 0)]] {
        cluster.request(C, Either::Left(coordinator::Request::BeginInOrder { id: ID, mode, branches }));
    }
    cluster.deliver_all();
    cluster.request(P, Either::Right(participant::Request::Vote { tx: tx(1), vote: Vote::Yes }));
    let vote = |tx| Message::Vote { tx, vote: Vote::Yes };
    let answer = |tx| Message::Answer { tx, outcome: Some(Outcome::Commit) };
    let decision = |tx, outcome| Message::Decision { tx, mode, outcome };
    let prepare = |peers: &[NodeId]| Message::Prepare { tx: tx(3), mode, peers: nodes(peers), work: 0 };
    let cases = vec![
        (C, C, vote(tx(1)), Misdirected),
        (STRANGER, C, vote(tx(1)), NotAMember),
        (P, C, vote(TxId { coordinator: OTHER, number: 1 }), WrongCoordinator),
        (P, C, vote(tx(0)), NeverBegun),
        (P, C, vote(tx(3)), NeverBegun),
        (P, C, decision(tx(1), Outcome::Abort), Misdirected),
        (P, C, vote(tx(2)), Misdirected),
        (Q, C, vote(tx(1)), Misdirected),
        (IDLE, C, vote(tx(1)), NotAParticipant),
        (P, C, Message::Inquire { tx: tx(2), mode }, Misdirected),
        (P, C, answer(tx(1)), Misdirected),
        (Q, C, answer(tx(2)), NotAParticipant),
        (P, P, answer(tx(1)), Misdirected),
        (Q, P, answer(TxId { coordinator: P, number: 1 }), Misdirected),
        (STRANGER, P, answer(tx(1)), NotAMember),
        (Q, P, answer(TxId { coordinator: STRANGER, number: 1 }), NotAMember),
        (C, P, decision(tx(0), Outcome::Abort), NeverBegun),
        (Q, P, decision(tx(1), Outcome::Abort), WrongCoordinator),
        (C, P, prepare(&[Q]), Malformed),
        (C, P, prepare(&[P, Q, IDLE]), Malformed),
        (C, P, vote(tx(1)), Misdirected),
        (IDLE, P, answer(tx(1)), NotAParticipant),
        (Q, P, Message::InquirePeer { tx: tx(2) }, NotAParticipant),
        (C, P, decision(tx(2), Outcome::Abort), Contradiction),
        (C, P, decision(tx(3), Outcome::Commit), Contradiction),
        (C, P, Message::OnePhase { tx: tx(1), work: 0 }, Contradiction),
    ];
    judge(&mut cluster, cases, dice, |notice| match *notice {
        Left(coordinator::Notice::Rejected { reason, .. })
        | Right(participant::Notice::Rejected { reason, .. }) => Some(reason),
        _ => None,
    });
}

/// `P` has voted yes, and the acceptor has that vote. It has accepted a later ballot of the second transaction.
fn reject_in_paxos(dice: &mut Dice) {
    use hidden::paxos::Message::{Decision, Finished, Forget, Inquire, Phase1a, Phase2a, Prepare};
    let mut config = paxos::Config::new(ClusterId(7), [C, OTHER], [ACCEPTOR], [P, Q, IDLE]);
    config.commit.max_participants = 2;
    let config = Arc::new(config);
    let mut cluster = Cluster::with_application(Random::Fixed(0), ());
    [C, ACCEPTOR, P].into_iter().for_each(|id| cluster.add_node(super::paxos::node(id, &config)));
    cluster.request(C, Either::Right(leader::Request::Begin { id: ID, branches: vec![(P, 0), (Q, 0)] }));
    cluster.deliver_all();
    cluster.request(P, Either::Left(Either::Left(participant::Request::Vote { tx: tx(1), vote: Vote::Yes })));
    cluster.deliver_all();
    let ballot = Ballot { round: 1, rank: 0 };
    let propose = |vote| Phase2a { tx: tx(2), ballot, votes: [(P, vote)].into_iter().collect() };
    cluster.deliver_to(ACCEPTOR, C, propose(Vote::No));
    let vote = |managers: &[NodeId], vote| hidden::paxos::Message::Vote {
        tx: tx(1),
        managers: nodes(managers),
        vote,
    };
    let decision = |tx| Decision { tx, outcome: Outcome::Abort };
    let prepare = |managers: &[NodeId]| Prepare { tx: tx(1), managers: nodes(managers), work: 0 };
    let cases = vec![
        (C, C, decision(tx(1)), Misdirected),
        (STRANGER, C, decision(tx(1)), NotAMember),
        (OTHER, C, decision(tx(0)), NeverBegun),
        (OTHER, C, decision(tx(2)), NeverBegun),
        (OTHER, C, decision(TxId { coordinator: P, number: 1 }), WrongRole),
        (P, C, decision(tx(1)), WrongRole),
        (P, C, Finished { tx: tx(1) }, WrongRole),
        (OTHER, C, hidden::paxos::Message::Acknowledge { tx: tx(1), heuristic_outcome: None }, WrongRole),
        (IDLE, C, Inquire { tx: tx(1), managers: nodes(&[P, Q]) }, WrongRole),
        (OTHER, C, Forget { tx: tx(1) }, Misdirected),
        (STRANGER, ACCEPTOR, Forget { tx: tx(1) }, NotAMember),
        (P, ACCEPTOR, Forget { tx: tx(1) }, WrongRole),
        (IDLE, ACCEPTOR, vote(&[P, Q], Vote::Yes), NotAParticipant),
        (P, ACCEPTOR, vote(&[], Vote::Yes), Malformed),
        (P, ACCEPTOR, vote(&[P, P], Vote::Yes), Malformed),
        (P, ACCEPTOR, vote(&[C, P], Vote::Yes), Malformed),
        (P, ACCEPTOR, vote(&[P, Q, IDLE], Vote::Yes), Malformed),
        (P, ACCEPTOR, vote(&[P], Vote::Yes), Contradiction),
        (P, ACCEPTOR, vote(&[P, Q], Vote::No), Contradiction),
        (C, ACCEPTOR, Phase1a { tx: tx(1), ballot, managers: nodes(&[P]) }, Contradiction),
        (C, ACCEPTOR, propose(Vote::Yes), Contradiction),
        (OTHER, ACCEPTOR, propose(Vote::No), Malformed),
        (C, ACCEPTOR, Phase1a { tx: tx(2), ballot: Ballot::ZERO, managers: nodes(&[P]) }, Malformed),
        (STRANGER, P, decision(tx(1)), NotAMember),
        (Q, P, decision(tx(1)), WrongRole),
        (C, P, prepare(&[Q, P]), Malformed),
        (C, P, prepare(&[P]), Contradiction),
        (C, P, Forget { tx: tx(1) }, Misdirected),
    ];
    judge(&mut cluster, cases, dice, |notice| match *notice {
        Left(Left(participant::Notice::Rejected { reason, .. }))
        | Left(Right(acceptor::Notice::Rejected { reason, .. }))
        | Right(leader::Notice::Rejected { reason, .. }) => Some(reason),
        _ => None,
    });
}

fn judge<M: Testable + Clone + PartialEq>(
    cluster: &mut Cluster<M>,
    mut cases: Vec<Case<M::Message>>,
    dice: &mut Dice,
    reason_of: fn(&M::Notice) -> Option<Rejection>,
) {
    cluster.network.clear();
    while let Some((from, to, message, reason)) = dice.take(&mut cases) {
        let before = cluster.machine(to).clone();
        cluster.take_notices(to);
        cluster.deliver_to(to, from, message.clone());
        let reasons = Vec::from_iter(cluster.take_notices(to).iter().map(reason_of));
        assert_eq!(reasons, [Some(reason)], "{to} rejects {message:?} of {from}");
        assert!(*cluster.machine(to) == before && cluster.network.is_empty(), "{message:?} has no effect");
    }
}
