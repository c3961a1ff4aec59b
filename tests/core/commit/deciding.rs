//! Atomicity: all participants commit, or none does.

use quorate::commit::coordinator::{Notice, Refusal, Request};
use quorate::commit::participant::Phase;
use quorate::commit::{Message, Mode, Outcome, TxId, Vote};
use quorate::either::{Either, Notice::Left};
use quorate::id::RequestId;

use crate::bench::{Bench, C, n, tx};

const MODES: [Mode; 3] = [Mode::PresumedAbort, Mode::PresumedCommit, Mode::PresumedNothing];

#[test]
fn a_unanimous_yes_commits_everywhere_and_is_forgotten() {
    for mode in MODES {
        let mut bench = Bench::new(3);
        let begun = bench.begin(mode).expect("accepted");
        bench.deliver_all();
        assert_eq!(bench.outcomes(), [(begun, Outcome::Commit)]);
        for id in [2, 3, 4] {
            assert_eq!(bench.outcomes_at(n(id)), [(begun, Outcome::Commit)]);
        }
        assert_eq!(bench.coordinator().in_flight(), 0, "{mode:?}");
        bench.expect_notice(C, |it| *it == Left(Notice::Forgotten { tx: begun }));
    }
}

#[test]
fn a_coordinator_lists_votes_and_missing_acknowledgements() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(Mode::PresumedAbort).expect("accepted");
    let other = bench.begin(Mode::PresumedAbort).expect("accepted");
    // The same numbers of another coordinator are unknown here.
    let strange = TxId { coordinator: n(2), ..begun };
    let votes = |bench: &Bench, tx| bench.coordinator().participants(tx).collect::<Vec<_>>();
    let awaited = |bench: &Bench, tx| bench.coordinator().awaited(tx).collect::<Vec<_>>();
    assert_eq!(votes(&bench, begun), [(n(2), None), (n(3), None)]);
    assert!(votes(&bench, strange).is_empty() && bench.coordinator().phase(strange).is_none());
    let vote = |tx, vote| Message::Vote { tx, vote };
    bench.deliver_to(C, n(3), vote(begun, Vote::Yes));
    assert_eq!(votes(&bench, begun), [(n(2), None), (n(3), Some(Vote::Yes))]);
    assert!(awaited(&bench, begun).is_empty(), "no decision yet");
    bench.deliver_to(C, n(2), vote(begun, Vote::Yes));
    assert_eq!(awaited(&bench, begun), [n(2), n(3)]);
    assert!(awaited(&bench, strange).is_empty() && awaited(&bench, other).is_empty());
    bench.deliver_to(C, n(2), Message::Acknowledge { tx: begun, heuristic_outcome: None });
    assert_eq!(awaited(&bench, begun), [n(3)]);
    bench.deliver_to(C, n(3), Message::Acknowledge { tx: begun, heuristic_outcome: None });
    assert!(votes(&bench, begun).is_empty(), "the transaction is forgotten");
}

#[test]
fn one_no_vote_aborts_everywhere() {
    for mode in MODES {
        let mut bench = Bench::new(3);
        bench.votes(n(3), Vote::No);
        let begun = bench.begin(mode).expect("accepted");
        bench.deliver_all();
        assert_eq!(bench.outcomes(), [(begun, Outcome::Abort)]);
        assert_eq!(bench.outcomes_at(n(2)), [(begun, Outcome::Abort)]);
        assert_eq!(bench.outcomes_at(n(3)), [], "a participant that votes no aborts by itself");
        assert_eq!(bench.outcomes_at(n(4)), [(begun, Outcome::Abort)]);
        assert_eq!(bench.coordinator().in_flight(), 0, "{mode:?}");
    }
}

#[test]
fn a_read_only_participant_is_not_sent_the_outcome() {
    for mode in MODES {
        let mut bench = Bench::new(2);
        bench.votes(n(2), Vote::ReadOnly);
        let begun = bench.begin(mode).expect("accepted");
        bench.deliver_all();
        assert_eq!(bench.outcomes(), [(begun, Outcome::Commit)]);
        assert_eq!(bench.outcomes_at(n(2)), []);
        assert_eq!(bench.outcomes_at(n(3)), [(begun, Outcome::Commit)]);
        assert_eq!(bench.phase(n(2), begun), Some(Phase::Finished(None)));
    }
}

#[test]
fn a_read_only_presumed_abort_transaction_writes_no_record() {
    let mut bench = Bench::new(2);
    bench.votes(n(2), Vote::ReadOnly);
    bench.votes(n(3), Vote::ReadOnly);
    let begun = bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_all();
    assert_eq!(bench.outcomes(), [(begun, Outcome::Commit)]);
    assert_eq!(bench.coordinator().journal_len(), 0);
}

#[test]
fn a_presumed_abort_that_aborts_costs_the_coordinator_no_record() {
    let mut bench = Bench::new(2);
    bench.votes(n(2), Vote::No);
    bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_all();
    assert_eq!(bench.coordinator().journal_len(), 0);
    assert_eq!(bench.coordinator().in_flight(), 0);
}

#[test]
fn a_single_participant_decides_in_one_phase() {
    for (vote, outcome) in
        [(Vote::Yes, Outcome::Commit), (Vote::No, Outcome::Abort), (Vote::ReadOnly, Outcome::Commit)]
    {
        let mut bench = Bench::new(1);
        bench.votes(n(2), vote);
        let begun = bench.begin(Mode::PresumedCommit).expect("accepted");
        assert_eq!(bench.count_in_flight(|said| matches!(said, Message::OnePhase { .. })), 1);
        bench.deliver_all();
        assert_eq!(bench.outcomes(), [(begun, outcome)]);
        let told: &[_] = if vote == Vote::Yes { &[(begun, outcome)] } else { &[] };
        assert_eq!(bench.outcomes_at(n(2)), told);
        assert_eq!(bench.coordinator().journal_len(), 0, "only the participant stores the decision");
    }
}

#[test]
fn a_one_phase_commit_is_resent_until_it_is_answered() {
    let mut bench = Bench::new(1);
    let begun = bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_round();
    bench.network.clear();
    bench.votes_timeout();
    assert_eq!(bench.outcomes(), [], "only the participant may decide");
    bench.resend();
    bench.deliver_all();
    assert_eq!(bench.outcomes(), [(begun, Outcome::Commit)]);
    assert_eq!(bench.outcomes_at(n(2)), [(begun, Outcome::Commit)]);
}

#[test]
fn a_missing_vote_aborts_an_undecided_transaction() {
    for mode in MODES {
        let mut bench = Bench::new(2);
        bench.votes(n(3), None);
        let begun = bench.begin(mode).expect("accepted");
        bench.deliver_all();
        bench.votes_timeout();
        bench.deliver_all();
        assert_eq!(bench.outcomes(), [(begun, Outcome::Abort)]);
        assert_eq!(bench.outcomes_at(n(2)), [(begun, Outcome::Abort)]);
        assert_eq!(bench.outcomes_at(n(3)), [(begun, Outcome::Abort)], "n3 was asked, so it must abort");
    }
}

#[test]
fn a_decision_is_not_taken_back_when_votes_time_out() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_round();
    bench.deliver_round();
    bench.votes_timeout();
    bench.deliver_all();
    assert_eq!(bench.outcomes(), [(begun, Outcome::Commit)]);
}

#[test]
fn a_lost_prepare_is_sent_again() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.intercept(n(3));
    bench.deliver_all();
    bench.resend();
    assert_eq!(bench.network.len(), 1, "only n3 has not voted");
    bench.deliver_all();
    assert_eq!(bench.outcomes(), [(begun, Outcome::Commit)]);
}

#[test]
fn a_participant_aborts_if_its_application_is_not_ready() {
    let mut bench = Bench::new(2);
    bench.votes(n(3), None);
    let begun = bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_all();
    bench.readiness_timeout(n(3));
    assert_eq!(bench.outcomes_at(n(3)), [(begun, Outcome::Abort)]);
    bench.deliver_all();
    assert_eq!(bench.outcomes(), [(begun, Outcome::Abort)]);
}

#[test]
fn the_application_can_cancel_an_undecided_transaction() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(Mode::PresumedAbort).expect("accepted");
    let cancel = |id| Either::Left(Request::Cancel { id: RequestId(id), tx: begun });
    bench.request(C, cancel(90));
    bench.expect_notice(C, |it| *it == Left(Notice::Accepted { id: RequestId(90) }));
    assert_eq!(bench.outcomes(), [(begun, Outcome::Abort)]);
    bench.request(C, cancel(91));
    let refused = Left(Notice::Refused { id: RequestId(91), reason: Refusal::NotPending });
    bench.expect_notice(C, |it| *it == refused);
    bench.deliver_all();
    assert!(bench.outcomes_at(n(2)).iter().all(|(_, outcome)| *outcome == Outcome::Abort));
}

#[test]
fn repeated_votes_of_one_participant_count_once() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(Mode::PresumedAbort).expect("accepted");
    for _ in 0..3 {
        bench.deliver_to(C, n(2), Message::Vote { tx: begun, vote: Vote::Yes });
    }
    assert_eq!(bench.outcomes(), [], "repeated votes count once");
}

#[test]
fn messages_wait_until_their_records_are_durable() {
    let mut bench = Bench::new(2);
    bench.node_mut(n(2)).disk_works = false;
    bench.begin(Mode::PresumedAbort).expect("it begins");
    bench.deliver_all();
    assert_eq!(bench.count_in_flight(|_| true), 0);
    assert_eq!(bench.outcomes(), [], "a vote is sent only when it is durable");
    bench.restart(n(2));
    assert_eq!(bench.phase(n(2), tx(1)), None, "the crash lost the vote");

    let mut bench = Bench::new(2);
    bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_round();
    bench.node_mut(C).disk_works = false;
    bench.deliver_all();
    assert_eq!(bench.outcomes(), []);
    assert_eq!(bench.outcomes_at(n(2)), [], "a decision is sent only when it is durable");
}

#[test]
fn many_transactions_have_independent_outcomes() {
    let mut bench = Bench::new(3);
    for number in 1..=40_u64 {
        let vote = if number % 3 == 0 { Vote::No } else { Vote::Yes };
        bench.votes(n(2 + number % 3), vote);
        let mode = MODES[usize::from(number % 2 == 0)];
        bench.begin(mode).expect("accepted");
        bench.deliver_one();
    }
    bench.deliver_all();
    let mut outcomes = bench.outcomes();
    outcomes.sort_unstable();
    outcomes.dedup_by_key(|(tx, _)| *tx);
    assert_eq!(outcomes.len(), 40);
    for (begun, outcome) in outcomes {
        for id in [2, 3, 4] {
            let told = bench.outcomes_at(n(id)).iter().filter(|(told, _)| *told == begun);
            assert!(told.clone().all(|(_, told)| *told == outcome), "{begun}");
            let committed = outcome == Outcome::Commit;
            assert!(told.clone().count() <= 1 && (!committed || told.count() == 1), "{begun}: notices");
        }
    }
    assert_eq!(bench.coordinator().in_flight(), 0);
}
