//! When nodes forget a transaction, and that late messages do no harm afterwards.

use quorate::commit::paxos::Ballot;
use quorate::commit::paxos::acceptor::Phase;
use quorate::commit::{Outcome, TxId, Vote};
use quorate_core::internal::hidden::leader::Timer;
use quorate_core::internal::hidden::paxos::Message;

use crate::bench::{A, Bench, L1, L2, R, tx};

#[test]
fn a_commit_is_not_forgotten_before_all_have_acknowledged_it() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(L1);
    bench.deliver_round();
    bench.deliver_round();
    bench.deliver_round();
    bench.network.cut_off = vec![R[1]];
    bench.deliver_all();
    assert_eq!(bench.leader(L1).in_flight(), 1);
    assert!(A.iter().all(|id| matches!(bench.acceptor(*id).phase(begun), Some(Phase::Live { .. }))));
    bench.network.cut_off.clear();
    bench.expire_twice(L1, Timer::Resend);
    bench.deliver_all();
    assert!(A.iter().all(|id| bench.acceptor(*id).phase(begun) == Some(Phase::Finished)));
    assert!(bench.is_idle());
}

#[test]
fn an_abort_is_forgotten_at_once_but_answered_to_inquiries() {
    let mut bench = Bench::new(2);
    bench.votes(R[1], Vote::No);
    let begun = bench.begin(L1);
    bench.deliver_round();
    bench.network.cut_off = vec![R[0]];
    for (from, to, message) in bench.network.intercept(|_, _, _| true) {
        bench.deliver_to(to, from, message); // The votes of both participants.
    }
    bench.deliver_all();
    assert_eq!(bench.outcomes(L1), [(begun, Outcome::Abort)]);
    assert_eq!((bench.leader(L1).in_flight(), bench.outcomes_at(R[0]).len()), (0, 0));
    bench.network.cut_off.clear();
    bench.doubt(R[0]);
    bench.doubt(R[0]);
    bench.deliver_all();
    assert_eq!(bench.outcomes_at(R[0]), [(begun, Outcome::Abort)]);
    assert_eq!(bench.outcomes(L1), [(begun, Outcome::Abort)], "no leader repeats an unknown outcome");
    assert!(bench.is_idle());
}

/// Sends every message again that was ever sent, to the same receiver.
fn redeliver_everything(bench: &mut Bench) {
    for (from, to, message) in std::mem::take(&mut bench.delivered) {
        bench.deliver_to(to, from, message);
        bench.deliver_all();
    }
}

#[test]
fn late_messages_after_forgetting_change_nothing() {
    for vote in [Vote::Yes, Vote::No, Vote::ReadOnly] {
        let mut bench = Bench::new(2);
        bench.votes(R[1], vote);
        let begun = bench.begin(L1);
        bench.deliver_all();
        let outcomes = bench.all_outcomes();
        redeliver_everything(&mut bench);
        redeliver_everything(&mut bench);
        bench.run_until_idle();
        assert_eq!(bench.all_outcomes(), outcomes);
        assert_eq!(bench.outcomes(L1).len(), 1);
        assert_eq!(bench.application(R[0]).prepare_requests, [begun]);
        assert!(bench.outcomes_at(R[0]).len() == 1 && bench.is_idle());
    }
}

#[test]
fn late_votes_never_commit_an_aborted_transaction() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(L1);
    bench.deliver_round();
    let votes = bench.network.intercept(|_, _, message| matches!(message, Message::Vote { .. }));
    bench.expire_twice(L1, Timer::Votes);
    bench.deliver_all();
    assert_eq!(bench.outcomes(L1), [(begun, Outcome::Abort)]);
    for crashed in [false, true] {
        if crashed {
            A.iter().for_each(|id| bench.restart(*id));
        }
        for (from, to, message) in votes.clone() {
            bench.deliver_to(to, from, message);
        }
        bench.run_until_idle();
        assert_eq!(bench.all_outcomes(), [(begun, [Outcome::Abort].into())].into());
    }
}

#[test]
fn an_acceptor_inquires_until_it_may_forget() {
    for role in [L1, L2] {
        let mut bench = Bench::new(2);
        let begun = bench.begin(L1);
        bench.network.cut_off = vec![];
        while bench.leader(L1).in_flight() > 0 {
            bench.deliver_one();
        }
        bench.network.intercept(|_, _, message| matches!(message, Message::Forget { .. }));
        bench.restart(L1);
        if role == L2 {
            bench.network.cut_off = vec![L1];
        }
        for id in A {
            bench.acceptor_timeout(id);
            bench.acceptor_timeout(id);
        }
        bench.deliver_all();
        assert!(A.iter().all(|id| bench.acceptor(*id).phase(begun) == Some(Phase::Finished)), "by {role}");
        assert_eq!((bench.outcomes_at(R[0]).len(), bench.outcomes_at(R[1]).len()), (1, 1));
    }
}

#[test]
fn an_acceptor_that_missed_a_forget_learns_it_from_others() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(L1);
    while bench.leader(L1).in_flight() > 0 {
        bench.deliver_one();
    }
    bench.network.intercept(|_, to, _| to == A[2]);
    bench.deliver_all();
    assert!(matches!(bench.acceptor(A[2]).phase(begun), Some(Phase::Live { .. })));
    bench.acceptor_timeout(A[2]);
    bench.deliver_all();
    assert_eq!(bench.acceptor(A[2]).phase(begun), Some(Phase::Finished));
    assert_eq!(bench.outcomes(L1), [(begun, Outcome::Commit)]);
    assert!(bench.is_idle());
}

#[test]
fn an_acceptor_ignores_transactions_beyond_its_limit_of_gaps() {
    let mut bench = Bench::with(1, 3, |config| config.set_max_gaps(2));
    for number in [2, 4, 6, 8] {
        bench.deliver_to(A[0], L1, Message::Forget { tx: tx(number) });
    }
    assert_eq!(bench.acceptor(A[0]).phase(tx(3)), Some(Phase::Forgotten));
    assert_eq!(bench.acceptor(A[0]).phase(tx(5)), None);
    assert_eq!(bench.acceptor(A[0]).phase(tx(6)), Some(Phase::Finished));
    let managers: quorate::commit::Nodes = [R[0]].into_iter().collect();
    bench.deliver_to(A[0], R[0], Message::Vote { tx: tx(3), managers: managers.clone(), vote: Vote::Yes });
    let ballot = Ballot { round: 1, rank: 0 };
    bench.deliver_to(A[0], L1, Message::Phase1a { tx: tx(3), ballot, managers });
    assert!(bench.network.is_empty(), "no reply about a forgotten transaction");
    assert_eq!(bench.rejections(A[0]), [quorate::commit::Rejection::TooLate; 2]);
}

#[test]
fn journals_stay_short_despite_one_unfinished_transaction() {
    let mut bench = Bench::with(2, 3, |config| {
        config.commit.set_journal_slack(4);
        config.commit.max_tombstones = 4;
    });
    bench.votes(R[0], None);
    let stuck = bench.begin(L1);
    bench.deliver_all();
    bench.votes(R[0], Vote::Yes);
    for _ in 0..200 {
        bench.begin(L1);
        bench.deliver_all();
    }
    for id in A {
        assert!(bench.acceptor(id).journal_len() < 12, "{} entries", bench.acceptor(id).journal_len());
        bench.restart(id);
        assert_eq!(bench.acceptor(id).phase(stuck), None, "the acceptor does not know the transaction");
        assert_eq!(bench.acceptor(id).phase(tx(2)), Some(Phase::Finished));
        assert_eq!(bench.acceptor(id).phase(tx(201)), Some(Phase::Finished));
    }
    bench.run_until_idle();
    assert_eq!(bench.outcomes(L1).len(), 201);
    assert_eq!(bench.all_outcomes()[&TxId { coordinator: L1, number: 1 }].len(), 1);
    assert!(bench.is_idle());
}

#[test]
fn a_yes_voter_never_votes_no_after_learning_of_an_abort() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(L1);
    let prepares = bench.network.clone();
    bench.deliver_round();
    bench.network.intercept(|_, _, message| matches!(message, Message::Vote { .. }));
    bench.expire_twice(L1, Timer::Votes);
    bench.deliver_all();
    assert_eq!(bench.outcomes_at(R[0]), [(begun, Outcome::Abort)]);
    for (from, to, message) in prepares {
        bench.deliver_to(to, from, message);
    }
    assert!(bench.network.is_empty(), "no second vote in ballot 0");
}
