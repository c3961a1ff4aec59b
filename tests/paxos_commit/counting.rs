//! A leader counts and ranks the reports of five acceptors that disagree, for each of three instances.

use std::collections::BTreeSet;

use quorate::commit::paxos::{Accepted, Ballot, Message, leader};
use quorate::commit::{Outcome, TxId, Vote};
use quorate::id::NodeId;

use crate::bench::{Bench, L1, R};
use crate::dice::{Dice, for_seeds};
use crate::tier::cases;

const ACCEPTORS: [NodeId; 5] = [NodeId(11), NodeId(12), NodeId(13), NodeId(14), NodeId(15)];
const MAJORITY: usize = 3;
/// The ballots before that of the leader, ascending. A higher round has a lower rank.
const EARLIER: [Ballot; 4] =
    [Ballot::ZERO, Ballot { round: 3, rank: 1 }, Ballot { round: 4, rank: 0 }, Ballot { round: 4, rank: 1 }];

fn any_votes(dice: &mut Dice) -> [Vote; 3] {
    R.map(|_| dice.pick(&[Vote::Yes, Vote::Yes, Vote::ReadOnly, Vote::No]))
}

#[test]
fn each_vote_of_ballot_zero_needs_its_own_majority() {
    for_seeds(cases(1000), &mut |dice| {
        let mut bench = Bench::with(3, 5, |_| {});
        let tx = bench.begin(L1);
        let votes = any_votes(dice);
        let mut reporters = R.map(|_| BTreeSet::new());
        while bench.outcomes(L1).is_empty() {
            let acceptor = dice.pick(&ACCEPTORS);
            let instances = BTreeSet::from_iter(dice.some_of(&[0, 1, 2]));
            instances.iter().for_each(|&at: &usize| _ = reporters[at].insert(acceptor));
            let reported = instances.iter().map(|&at| (R[at], votes[at])).collect();
            bench.deliver_to(L1, acceptor, Message::Phase2b { tx, ballot: Ballot::ZERO, votes: reported });
            let chosen =
                Vec::from_iter((0..3).filter(|at| reporters[*at].len() >= MAJORITY).map(|at| votes[at]));
            assert_eq!(bench.outcomes(L1), decision(tx, &chosen));
        }
    });
}

#[test]
fn each_instance_gets_the_vote_of_its_highest_ballot() {
    for_seeds(cases(1000), &mut |dice| {
        let mut bench = Bench::with(3, 5, |_| {});
        let tx = bench.begin(L1);
        bench.cancel(L1, tx);
        let first = last_ballot(&mut bench);
        bench.deliver_to(L1, ACCEPTORS[0], Message::Preempted { tx, ballot: first, promised: EARLIER[3] });
        bench.expire_twice(L1, leader::Timer::Ballot);
        let ballot = last_ballot(&mut bench);
        assert!(ballot.round > EARLIER[3].round);

        // What each earlier ballot has proposed, and which of them each acceptor has accepted in each instance.
        let proposed = EARLIER.map(|_| any_votes(dice));
        let accepted = ACCEPTORS.map(|_| R.map(|_| dice.index(EARLIER.len() + 2).checked_sub(2)));
        let mut promised = BTreeSet::new();
        while promised.len() < MAJORITY {
            assert!(bench.network.is_empty(), "phase 2 begins without a majority");
            let acceptor = dice.index(ACCEPTORS.len());
            let report = |at: usize| {
                accepted[acceptor][at].map(|it| Accepted { ballot: EARLIER[it], vote: proposed[it][at] })
            };
            let answered = dice.pick(&[first, ballot, ballot]);
            promised.extend((answered == ballot).then_some(acceptor));
            let accepted = (0..3).map(|at| (R[at], report(at))).collect();
            bench.deliver_to(L1, ACCEPTORS[acceptor], Message::Phase1b { tx, ballot: answered, accepted });
        }
        let highest = |at: usize| promised.iter().filter_map(|acceptor| accepted[*acceptor][at]).max();
        let expected = [0, 1, 2].map(|at| highest(at).map_or(Vote::No, |it| proposed[it][at]));
        let votes = || R.into_iter().zip(expected).collect();
        assert_eq!(
            *bench.network,
            ACCEPTORS.map(|to| (L1, to, Message::Phase2a { tx, ballot, votes: votes() }))
        );

        let mut agreed = BTreeSet::new();
        while agreed.len() < MAJORITY {
            assert_eq!(bench.outcomes(L1), []);
            let acceptor = dice.pick(&ACCEPTORS);
            let answered = dice.pick(&[Ballot::ZERO, first, ballot]);
            agreed.extend((answered == ballot).then_some(acceptor));
            bench.deliver_to(L1, acceptor, Message::Phase2b { tx, ballot: answered, votes: votes() });
        }
        assert_eq!(bench.outcomes(L1), decision(tx, &expected));
    });
}

/// The outcome that follows from the chosen votes, if one does.
fn decision(tx: TxId, chosen: &[Vote]) -> Vec<(TxId, Outcome)> {
    if chosen.contains(&Vote::No) {
        return vec![(tx, Outcome::Abort)];
    }
    Vec::from_iter((chosen.len() == R.len()).then_some((tx, Outcome::Commit)))
}

/// Empties the network, and returns the ballot that the leader has just begun.
fn last_ballot(bench: &mut Bench) -> Ballot {
    match bench.network.drain(..).next_back() {
        Some((.., Message::Phase1a { ballot, .. })) => ballot,
        other => panic!("{other:?}"),
    }
}
