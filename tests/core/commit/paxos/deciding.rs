//! The normal case: votes go to the acceptors, and the outcome is what a majority of them reports.

use std::collections::BTreeSet;

use quorate::commit::paxos::Ballot;
use quorate::commit::paxos::leader::{Notice, Phase};
use quorate::commit::{Outcome, Vote, participant};
use quorate_core::internal::hidden::leader::Timer;
use quorate_core::internal::hidden::paxos::Message;

use crate::bench::{A, Bench, L1, R, tx};

#[test]
fn all_vote_yes_and_all_apply() {
    let mut bench = Bench::new(3);
    let begun = bench.begin(L1);
    bench.deliver_all();
    assert_eq!(bench.outcomes(L1), [(begun, Outcome::Commit)]);
    for id in R {
        assert_eq!(bench.outcomes_at(id), [(begun, Outcome::Commit)]);
    }
    assert!(bench.is_idle());
    assert!(bench.leader_notified(L1, &Notice::Forgotten { tx: begun }));
}

#[test]
fn one_no_aborts_and_is_not_sent_to_its_voter() {
    let mut bench = Bench::new(3);
    bench.votes(R[1], Vote::No);
    let begun = bench.begin(L1);
    bench.deliver_all();
    assert_eq!(bench.outcomes(L1), [(begun, Outcome::Abort)]);
    assert_eq!(bench.outcomes_at(R[0]), [(begun, Outcome::Abort)]);
    assert_eq!(bench.outcomes_at(R[1]), []);
    assert_eq!(bench.outcomes_at(R[2]), [(begun, Outcome::Abort)]);
    assert!(bench.is_idle());
}

#[test]
fn a_read_only_participant_skips_the_second_phase() {
    let mut bench = Bench::new(2);
    bench.votes(R[0], Vote::ReadOnly);
    let begun = bench.begin(L1);
    bench.deliver_all();
    assert_eq!(bench.outcomes(L1), [(begun, Outcome::Commit)]);
    assert_eq!((bench.outcomes_at(R[0]).len(), bench.outcomes_at(R[1]).len()), (0, 1));
    let told = |(_, to, message): &(_, _, _)| *to == R[0] && matches!(message, Message::Decision { .. });
    assert!(!bench.delivered.iter().any(told));
    assert!(bench.is_idle());
}

#[test]
fn when_all_only_read_there_is_no_second_phase() {
    let mut bench = Bench::new(2);
    bench.votes(R[0], Vote::ReadOnly);
    bench.votes(R[1], Vote::ReadOnly);
    let begun = bench.begin(L1);
    bench.deliver_all();
    assert_eq!(bench.outcomes(L1), [(begun, Outcome::Commit)]);
    assert!(!bench.delivered.iter().any(|(.., message)| matches!(message, Message::Decision { .. })));
    assert!(bench.is_idle());
}

#[test]
fn the_loss_of_one_acceptor_delays_nothing() {
    let mut bench = Bench::new(2);
    bench.network.cut_off = vec![A[2]];
    let begun = bench.begin(L1);
    bench.deliver_all();
    assert_eq!(bench.outcomes(L1), [(begun, Outcome::Commit)]);
    assert!(bench.is_idle());
}

#[test]
fn transactions_finish_only_with_a_majority_of_acceptors() {
    let mut bench = Bench::new(2);
    bench.network.cut_off = vec![A[0], A[2]];
    let begun = bench.begin(L1);
    bench.run_until_idle();
    assert!(bench.all_outcomes().is_empty());
    assert_eq!(
        bench.manager(R[0]).participant().phase(begun),
        Some(participant::Phase::InDoubt { heuristic: None })
    );
    bench.network.cut_off.clear();
    bench.run_until_idle();
    assert_eq!(bench.all_outcomes()[&begun].len(), 1);
    assert_eq!((bench.outcomes_at(R[0]).len(), bench.outcomes_at(R[1]).len()), (1, 1));
    assert!(bench.is_idle());
}

#[test]
fn repeated_reports_of_one_acceptor_count_once() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(L1);
    bench.deliver_round();
    bench.deliver_round();
    let reports = bench.network.intercept(|_, to, _| to == L1);
    assert_eq!(reports.len(), 3);
    for _ in 0..5 {
        let (from, to, message) = reports[0].clone();
        bench.deliver_to(to, from, message);
    }
    assert_eq!(bench.leader(L1).phase(begun), Some(Phase::Voting));
    let (from, to, message) = reports[1].clone();
    bench.deliver_to(to, from, message);
    assert_eq!(bench.leader(L1).phase(begun), Some(Phase::Decided(Outcome::Commit)));
}

#[test]
fn a_no_aborts_once_a_majority_of_acceptors_reports_it() {
    let mut bench = Bench::new(2);
    bench.votes(R[1], Vote::No);
    let begun = bench.begin(L1);
    bench.deliver_round();
    bench.deliver_round();
    let reports = bench.network.intercept(|_, to, _| to == L1);
    let mut told = BTreeSet::new();
    for (from, to, message) in reports {
        assert!(
            told.len() >= 2 || bench.leader(L1).phase(begun) == Some(Phase::Voting),
            "a single report decides nothing"
        );
        told.insert(from);
        bench.deliver_to(to, from, message);
    }
    assert!(told.len() >= 2);
    assert_eq!(bench.outcomes(L1), [(begun, Outcome::Abort)]);
}

#[test]
fn an_acceptor_reports_all_votes_at_once_or_a_no() {
    let mut bench = Bench::new(3);
    let begun = bench.begin(L1);
    bench.deliver_round();
    let votes = bench.network.intercept(|_, to, _| to == A[0]);
    bench.network.clear();
    for (from, to, message) in votes.into_iter().take(2) {
        bench.deliver_to(to, from, message);
    }
    assert!(bench.network.is_empty(), "the acceptor waits for the third vote");
    let no = Message::Vote { tx: begun, managers: R.into_iter().collect(), vote: Vote::No };
    bench.deliver_to(A[0], R[2], no);
    let (from, _, report) = bench.network[0].clone();
    let votes = [(R[0], Vote::Yes), (R[1], Vote::Yes), (R[2], Vote::No)].into_iter().collect();
    assert_eq!((from, report), (A[0], Message::Phase2b { tx: begun, ballot: Ballot::ZERO, votes }));
}

#[test]
fn lost_messages_are_resent_in_every_phase() {
    for lost in 0..6 {
        let mut bench = Bench::new(2);
        let begun = bench.begin(L1);
        for _ in 0..lost {
            bench.deliver_round();
        }
        bench.network.clear();
        for _ in 0..3 {
            bench.try_expire_twice(L1, Timer::Resend);
            bench.deliver_all();
        }
        assert_eq!(bench.outcomes(L1), [(begun, Outcome::Commit)], "lost after {lost} rounds");
        for id in bench.acceptors() {
            bench.acceptor_timeout(id);
        }
        bench.deliver_all();
        assert!(bench.is_idle(), "lost after {lost} rounds");
    }
}

#[test]
fn duplicated_and_reversed_messages_change_nothing() {
    let mut bench = Bench::new(3);
    let begun = bench.begin(L1);
    while let Some((from, to, message)) = bench.network.pop_back() {
        bench.deliver_to(to, from, message.clone());
        bench.deliver_to(to, from, message);
    }
    for (from, to, message) in std::mem::take(&mut bench.delivered) {
        bench.deliver_to(to, from, message);
    }
    bench.run_until_idle();
    assert_eq!(bench.all_outcomes(), [(begun, [Outcome::Commit].into())].into());
    for id in R {
        assert_eq!(bench.outcomes_at(id), [(begun, Outcome::Commit)]);
        assert_eq!(bench.application(id).prepare_requests, [begun]);
    }
    assert!(bench.is_idle());
}

#[test]
fn a_vote_timeout_starts_a_ballot_that_aborts() {
    let mut bench = Bench::new(2);
    bench.votes(R[1], None);
    let begun = bench.begin(L1);
    bench.deliver_all();
    bench.expire_twice(L1, Timer::Votes);
    assert!(bench.outcomes(L1).is_empty());
    assert!(matches!(bench.leader(L1).phase(begun), Some(Phase::Promising { .. })));
    bench.deliver_all();
    assert_eq!(bench.outcomes(L1), [(begun, Outcome::Abort)]);
    assert_eq!(bench.outcomes_at(R[0]), [(begun, Outcome::Abort)]);
    assert!(bench.outcomes_at(R[1]).contains(&(begun, Outcome::Abort)));
    assert!(bench.is_idle());
}

#[test]
fn a_timeout_commits_what_all_have_voted_for() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(L1);
    bench.deliver_round();
    bench.deliver_round();
    bench.network.clear(); // The reports are lost.
    bench.expire_twice(L1, Timer::Votes);
    bench.deliver_all();
    assert_eq!(bench.outcomes(L1), [(begun, Outcome::Commit)]);
    assert!(bench.is_idle());
}

#[test]
fn a_cancelled_transaction_aborts_unless_all_have_voted_for_it() {
    for (votes, outcome) in [(None, Outcome::Abort), (Some(Vote::Yes), Outcome::Commit)] {
        let mut bench = Bench::new(2);
        bench.votes(R[1], votes);
        let begun = bench.begin(L1);
        bench.deliver_round();
        bench.deliver_round();
        bench.cancel(L1, begun);
        bench.deliver_all();
        assert_eq!(bench.outcomes(L1), [(begun, outcome)]);
        assert!(bench.is_idle());
    }
}

#[test]
fn many_transactions_run_at_once() {
    let mut bench = Bench::new(3);
    for _ in 0..20 {
        bench.begin(L1);
    }
    bench.deliver_all();
    assert_eq!(bench.outcomes(L1), (1..=20).map(|it| (tx(it), Outcome::Commit)).collect::<Vec<_>>());
    assert!(bench.is_idle());
}
