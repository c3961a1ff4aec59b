//! A leader counts and ranks the reports of five acceptors that disagree, for each of three instances.

use std::collections::BTreeSet;

use quorate::commit::paxos::{Accepted, Ballot, Config, leader};
use quorate::commit::{Outcome, TxId, Vote};
use quorate::either::{self, Either};
use quorate::id::{ClusterId, NodeId};
use quorate::internal::hidden;
use quorate::internal::hidden::paxos::Message;
use quorate::testing::{Cluster, Random};

use super::{ID, R, Site, node};
use crate::generated::dice::Dice;
use crate::generated::generator::Generator;

type Nodes = Cluster<Site>;

const L1: NodeId = NodeId(1);
const ACCEPTORS: [NodeId; 5] = [NodeId(11), NodeId(12), NodeId(13), NodeId(14), NodeId(15)];
const MAJORITY: usize = 3;
/// The ballots before that of the leader, ascending. A higher round has a lower rank.
const EARLIER: [Ballot; 4] =
    [Ballot::ZERO, Ballot { round: 3, rank: 1 }, Ballot { round: 4, rank: 0 }, Ballot { round: 4, rank: 1 }];

pub(in super::super) const MAJORITIES: Generator = Generator {
    claim: "each vote of ballot zero needs its own majority",
    must_reach: &[],
    run: |run| (0..10).for_each(|_| count_ballot_zero(&mut run.dice())),
};

pub(in super::super) const BALLOTS: Generator = Generator {
    claim: "each instance gets the vote of its highest ballot",
    must_reach: &[],
    run: |run| (0..10).for_each(|_| count_later_ballot(&mut run.dice())),
};

/// A leader alone, which has begun a transaction.
fn begin() -> (Nodes, TxId) {
    let config = Config::new(ClusterId(7), [L1, NodeId(2)], ACCEPTORS, R).into();
    let mut nodes = Nodes::with_application(Random::Fixed(0), ());
    nodes.add_node(node(L1, &config));
    nodes.request(L1, Either::Right(leader::Request::Begin { id: ID, branches: R.map(|id| (id, 9)).into() }));
    (nodes, TxId { coordinator: L1, number: 1 })
}

/// The outcomes that the leader has notified, in order.
fn outcomes(nodes: &Nodes) -> Vec<(TxId, Outcome)> {
    let outcome = |notice: &_| match *notice {
        either::Notice::Right(leader::Notice::Decided { tx, outcome }) => Some((tx, outcome)),
        _ => None,
    };
    nodes.node(L1).notices().iter().filter_map(outcome).collect()
}

fn any_votes(dice: &mut Dice) -> [Vote; 3] {
    R.map(|_| dice.pick(&[Vote::Yes, Vote::Yes, Vote::ReadOnly, Vote::No]))
}

fn count_ballot_zero(dice: &mut Dice) {
    let (mut nodes, tx) = begin();
    let votes = any_votes(dice);
    let mut reporters = R.map(|_| BTreeSet::new());
    while outcomes(&nodes).is_empty() {
        let acceptor = dice.pick(&ACCEPTORS);
        let instances = BTreeSet::from_iter(dice.some_of(&[0, 1, 2]));
        instances.iter().for_each(|&at: &usize| _ = reporters[at].insert(acceptor));
        let reported = instances.iter().map(|&at| (R[at], votes[at])).collect();
        nodes.deliver_to(L1, acceptor, Message::Phase2b { tx, ballot: Ballot::ZERO, votes: reported });
        let chosen = Vec::from_iter((0..3).filter(|at| reporters[*at].len() >= MAJORITY).map(|at| votes[at]));
        assert_eq!(outcomes(&nodes), decision(tx, &chosen), "the outcome of {chosen:?}");
    }
}

fn count_later_ballot(dice: &mut Dice) {
    let (mut nodes, tx) = begin();
    nodes.request(L1, Either::Right(leader::Request::Cancel { id: ID, tx }));
    let first = last_ballot(&mut nodes);
    nodes.deliver_to(L1, ACCEPTORS[0], Message::Preempted { tx, ballot: first, promised: EARLIER[3] });
    assert!(
        nodes.expire_if_set(L1, Either::Right(hidden::leader::Timer::Ballot), 2),
        "a preempted leader tries again"
    );
    let ballot = last_ballot(&mut nodes);
    assert!(ballot.round > EARLIER[3].round);

    // What each earlier ballot has proposed, and which of them each acceptor has accepted in each instance.
    let proposed = EARLIER.map(|_| any_votes(dice));
    let accepted = ACCEPTORS.map(|_| R.map(|_| dice.index(EARLIER.len() + 2).checked_sub(2)));
    let mut promised = BTreeSet::new();
    while promised.len() < MAJORITY {
        assert!(nodes.network.is_empty(), "phase 2 begins without a majority");
        let acceptor = dice.index(ACCEPTORS.len());
        let report = |at: usize| {
            accepted[acceptor][at].map(|it| Accepted { ballot: EARLIER[it], vote: proposed[it][at] })
        };
        let answered = dice.pick(&[first, ballot, ballot]);
        promised.extend((answered == ballot).then_some(acceptor));
        let accepted = (0..3).map(|at| (R[at], report(at))).collect();
        nodes.deliver_to(L1, ACCEPTORS[acceptor], Message::Phase1b { tx, ballot: answered, accepted });
    }
    let highest = |at: usize| promised.iter().filter_map(|acceptor| accepted[*acceptor][at]).max();
    let expected = [0, 1, 2].map(|at| highest(at).map_or(Vote::No, |it| proposed[it][at]));
    let votes = || R.into_iter().zip(expected).collect();
    assert_eq!(*nodes.network, ACCEPTORS.map(|to| (L1, to, Message::Phase2a { tx, ballot, votes: votes() })));

    let mut agreed = BTreeSet::new();
    while agreed.len() < MAJORITY {
        assert_eq!(outcomes(&nodes), []);
        let acceptor = dice.pick(&ACCEPTORS);
        let answered = dice.pick(&[Ballot::ZERO, first, ballot]);
        agreed.extend((answered == ballot).then_some(acceptor));
        nodes.deliver_to(L1, acceptor, Message::Phase2b { tx, ballot: answered, votes: votes() });
    }
    assert_eq!(outcomes(&nodes), decision(tx, &expected), "the outcome of {expected:?}");
}

/// The outcome that follows from the chosen votes, if one does.
fn decision(tx: TxId, chosen: &[Vote]) -> Vec<(TxId, Outcome)> {
    if chosen.contains(&Vote::No) {
        return vec![(tx, Outcome::Abort)];
    }
    Vec::from_iter((chosen.len() == R.len()).then_some((tx, Outcome::Commit)))
}

/// Empties the network, and returns the ballot that the leader has just begun.
fn last_ballot(nodes: &mut Nodes) -> Ballot {
    match nodes.network.drain(..).next_back() {
        Some((.., Message::Phase1a { ballot, .. })) => ballot,
        other => panic!("{other:?}"),
    }
}
