//! Another leader takes over the transactions of a failed one, or two leaders compete.

use quorate::commit::paxos::Ballot;
use quorate::commit::paxos::leader::{Notice, Phase};
use quorate::commit::{Nodes, Outcome, TxId, Vote, participant};
use quorate_core::internal::hidden::leader::Timer;
use quorate_core::internal::hidden::paxos::Message;

use crate::bench::{A, Bench, L1, L2, R};

/// Delivers everything until no message is left, without the first leader.
fn finish_without_first_leader(bench: &mut Bench) {
    bench.network.cut_off = vec![L1];
    bench.run_until_idle();
}

/// Whether every manager that voted was told the outcome once, all nodes have the same one, and no transaction is left.
/// If no manager was asked to vote before the leader crashed, nobody knows of the transaction, and it has no outcome.
fn has_one_outcome(bench: &Bench, begun: TxId) -> bool {
    let mut voted = bench.application.0.values().filter(|manager| manager.prepare_requests == [begun]);
    let outcomes = bench.all_outcomes().get(&begun).map_or(0, |outcomes| outcomes.len());
    let is_decided = voted.clone().next().is_none() || outcomes == 1;
    is_decided && outcomes <= 1 && voted.all(|manager| manager.outcomes.len() == 1) && bench.is_idle()
}

#[test]
fn a_leader_crash_at_any_message_blocks_no_transaction() {
    for delivered in 0..40 {
        for back in [false, true] {
            let mut bench = Bench::new(2);
            let begun = bench.begin(L1);
            for _ in 0..delivered {
                bench.deliver_one();
            }
            finish_without_first_leader(&mut bench);
            assert!(has_one_outcome(&bench, begun), "crash after {delivered} messages");
            if back {
                bench.network.cut_off.clear();
                bench.restart(L1);
            }
            bench.network.cut_off.clear();
            bench.run_until_idle();
            assert!(has_one_outcome(&bench, begun), "crash after {delivered} messages, restarted: {back}");
        }
    }
}

#[test]
fn a_unanimous_yes_commits_without_the_first_leader() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(L1);
    bench.deliver_round();
    bench.network.cut_off = vec![L1];
    bench.deliver_round();
    finish_without_first_leader(&mut bench);
    assert_eq!(bench.outcomes(L2), [(begun, Outcome::Commit)]);
    assert_eq!((bench.outcomes_at(R[0]).len(), bench.outcomes_at(R[1]).len()), (1, 1));
    assert!(bench.leader_notified(L2, &Notice::TookOver { tx: begun }));
    assert!(bench.is_idle());
}

#[test]
fn a_takeover_proposes_a_vote_reported_by_one_acceptor() {
    // One acceptor has the first vote, and none has the second. So the new leader may propose any second vote: a no.
    let mut bench = Bench::new(2);
    bench.votes(R[1], None);
    let begun = bench.begin(L1);
    bench.deliver_round();
    bench.network.intercept(|_, to, _| to == A[1] || to == A[2]);
    bench.deliver_all();
    finish_without_first_leader(&mut bench);
    assert_eq!(bench.outcomes(L2), [(begun, Outcome::Abort)]);
    let no = |(_, _, message): &(_, _, Message<u32>)| match message {
        Message::Phase2a { votes, .. } => votes[..] == [(R[0], Vote::Yes), (R[1], Vote::No)],
        _ => false,
    };
    assert!(bench.delivered.iter().any(no), "a no must be proposed where no vote was reported");
}

#[test]
fn the_new_leader_informs_the_coordinator() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(L1);
    bench.deliver_round();
    bench.deliver_round();
    bench.network.intercept(|_, to, _| to == L1);
    for _ in 0..3 {
        bench.doubt(R[0]);
    }
    bench.network.intercept(|_, to, _| to == L1);
    bench.deliver_all();
    assert_eq!(bench.outcomes(L1), [(begun, Outcome::Commit)]);
    assert_eq!(bench.outcomes(L2), [(begun, Outcome::Commit)]);
    assert!(bench.is_idle());
}

#[test]
fn a_coordinator_that_missed_the_end_learns_of_it_later() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(L1);
    bench.deliver_round();
    bench.network.cut_off = vec![L1];
    bench.run_until_idle();
    assert!(bench.is_idle());
    bench.network.cut_off.clear();
    bench.expire_twice(L1, Timer::Votes);
    bench.deliver_all();
    assert!(bench.leader_notified(L1, &Notice::OutcomeUnknown { tx: begun }));
    assert!(bench.is_idle());
}

#[test]
fn ballots_of_two_leaders_differ_and_ascend() {
    let mut bench = Bench::new(2);
    bench.votes(R[1], None);
    let begun = bench.begin(L1);
    bench.deliver_all();
    let asked = |bench: &Bench| -> Vec<(_, Ballot)> {
        let ballot = |(from, _, message): &(_, _, _)| match message {
            Message::Phase1a { ballot, .. } => Some((*from, *ballot)),
            _ => None,
        };
        bench.network.iter().filter_map(ballot).collect()
    };
    bench.cancel(L1, begun);
    let first = asked(&bench)[0].1;
    bench.network.clear();
    let managers = [R[0], R[1]].into_iter().collect();
    bench.deliver_to(L2, R[0], Message::Inquire { tx: begun, managers });
    let second = asked(&bench)[0].1;
    assert_eq!((first, second), (Ballot { round: 2, rank: 0 }, Ballot { round: 1, rank: 1 }));
    assert!(first > second && second > Ballot::ZERO);
}

#[test]
fn two_competing_leaders_agree_on_the_outcome() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(L1);
    bench.deliver_round();
    bench.deliver_round();
    bench.network.clear();
    let managers: Nodes = [R[0], R[1]].into_iter().collect();
    for _ in 0..4 {
        bench.cancel(L1, begun);
        bench.deliver_to(L2, R[0], Message::Inquire { tx: begun, managers: managers.clone() });
        // Each promise arrives before the other leader's proposal.
        for leader in [L1, L2, L1, L2] {
            let phase1 = bench
                .network
                .intercept(|from, _, message| from == leader && matches!(message, Message::Phase1a { .. }));
            for (from, to, message) in phase1 {
                bench.deliver_to(to, from, message);
            }
            let answers = bench.network.intercept(|_, to, message| {
                to == leader && matches!(message, Message::Phase1b { .. } | Message::Preempted { .. })
            });
            for (from, to, message) in answers {
                bench.deliver_to(to, from, message);
            }
            bench.try_expire_twice(leader, Timer::Ballot);
        }
    }
    assert!(bench.outcomes(L1).is_empty() && bench.outcomes(L2).is_empty());
    bench.run_until_idle();
    assert_eq!(bench.all_outcomes(), [(begun, [Outcome::Commit].into())].into());
    assert!(bench.is_idle());
}

#[test]
fn a_preempted_leader_waits_and_retries_with_a_higher_ballot() {
    let mut bench = Bench::new(2);
    bench.votes(R[1], None);
    let begun = bench.begin(L1);
    bench.deliver_all();
    bench.cancel(L1, begun);
    let Some(Phase::Promising { ballot, .. }) = bench.leader(L1).phase(begun) else { panic!("no ballot") };
    let higher = Ballot { round: 9, rank: 1 };
    bench.network.clear();
    bench.deliver_to(L1, A[0], Message::Preempted { tx: begun, ballot, promised: higher });
    assert_eq!(bench.leader(L1).phase(begun), Some(Phase::Preempted { by: higher }));
    bench.fire_leader(L1, Timer::Ballot);
    assert!(bench.network.is_empty(), "less than a period has passed");
    bench.fire_leader(L1, Timer::Ballot);
    let above = Ballot { round: 10, rank: 0 };
    assert!(
        matches!(bench.leader(L1).phase(begun), Some(Phase::Promising { ballot, .. }) if ballot == above)
    );
}

#[test]
fn a_takeover_without_a_majority_gives_up_and_can_be_retried() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(L1);
    bench.deliver_round();
    bench.deliver_round();
    bench.network.clear();
    bench.network.cut_off = vec![L1, A[0], A[1]];
    for _ in 0..3 {
        bench.doubt(R[0]);
    }
    bench.deliver_all();
    assert_eq!(bench.leader(L2).in_flight(), 1);
    bench.expire_twice(L2, Timer::Ballot);
    assert_eq!(bench.leader(L2).in_flight(), 0);
    assert!(bench.leader_notified(L2, &Notice::GaveUp { tx: begun }));
    bench.network.cut_off = vec![L1];
    bench.doubt(R[0]);
    bench.deliver_all();
    assert_eq!(bench.outcomes(L2), [(begun, Outcome::Commit)]);
}

#[test]
fn a_manager_in_doubt_asks_its_coordinator_then_other_leaders() {
    let mut bench = Bench::new(2);
    bench.begin(L1);
    bench.deliver_round();
    bench.network.clear();
    let whom = |bench: &Bench| -> Vec<_> { bench.network.iter().map(|(_, to, _)| *to).collect() };
    bench.doubt(R[0]);
    assert_eq!(whom(&bench), [], "no inquiry within the first period");
    bench.doubt(R[0]);
    assert_eq!(whom(&bench), [L1]);
    bench.network.clear();
    bench.doubt(R[0]);
    assert_eq!(whom(&bench), [L2, L1]);
    assert_eq!(
        bench.manager(R[0]).participant().phase(crate::bench::tx(1)),
        Some(participant::Phase::InDoubt { heuristic: None }),
        "a manager in doubt never decides alone"
    );
}

#[test]
fn a_late_vote_changes_nothing_once_a_ballot_is_promised() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(L1);
    bench.deliver_round();
    let votes = bench.network.intercept(|from, _, _| from == R[1]);
    bench.deliver_all();
    bench.expire_twice(L1, Timer::Votes);
    bench.deliver_round(); // Promises, without the second vote.
    for (from, to, message) in votes {
        bench.deliver_to(to, from, message);
    }
    bench.deliver_all();
    assert_eq!(bench.outcomes(L1), [(begun, Outcome::Abort)]);
    assert_eq!(bench.outcomes_at(R[1]), [(begun, Outcome::Abort)], "although it had voted yes");
    assert!(bench.is_idle());
}
