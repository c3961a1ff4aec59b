//! A participant in doubt waits and inquires, and never decides alone.

use quorate::commit::participant::{Notice, Phase};
use quorate::commit::{Message, Mode, Outcome, Vote};
use quorate::either::{Either, Notice::Right};
use quorate_core::internal::hidden::participant::Timer;

use crate::bench::{Bench, C, n, tx};

const IN_DOUBT: Option<Phase> = Some(Phase::InDoubt { heuristic: None });

/// n2 and n3 have voted yes. The coordinator has their votes, but its decision is lost.
fn with_lost_decisions(mode: Mode) -> Bench {
    let mut bench = Bench::new(2);
    bench.begin(mode).expect("accepted");
    bench.deliver_round();
    bench.deliver_round();
    bench.network.clear();
    assert_eq!(bench.outcomes(), [(tx(1), Outcome::Commit)]);
    bench
}

#[test]
fn no_timer_decides_for_a_participant_in_doubt() {
    let mut bench = Bench::new(2);
    bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_round();
    bench.network.cut_off = vec![C];
    for _ in 0..5 {
        assert_eq!(bench.node(n(2)).timers(), [Either::Right(Timer::Inquiry)]);
        bench.doubt(n(2));
        bench.deliver_all();
    }
    assert_eq!(bench.phase(n(2), tx(1)), IN_DOUBT);
    assert_eq!(bench.outcomes_at(n(2)), []);
    bench.expect_notice(n(2), |it| matches!(it, Right(Notice::InDoubt { .. })));
}

#[test]
fn a_participant_in_doubt_recovers_and_inquires() {
    for mode in [Mode::PresumedAbort, Mode::PresumedCommit, Mode::PresumedNothing] {
        let mut bench = with_lost_decisions(mode);
        bench.restart(n(2));
        assert_eq!(bench.phase(n(2), tx(1)), IN_DOUBT);
        bench.deliver_all();
        assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Commit)], "{mode:?}");
    }
}

#[test]
fn an_inquiry_before_the_decision_gets_no_presumed_outcome() {
    for mode in [Mode::PresumedAbort, Mode::PresumedCommit, Mode::PresumedNothing] {
        let mut bench = Bench::new(2);
        bench.votes(n(3), None);
        bench.begin(mode).expect("accepted");
        bench.deliver_all();
        bench.doubt(n(2));
        bench.doubt(n(2));
        bench.deliver_all();
        assert_eq!(bench.phase(n(2), tx(1)), IN_DOUBT, "{mode:?}");
        assert_eq!(bench.outcomes(), []);
    }
}

#[test]
fn an_inquiry_after_forgetting_is_answered_by_the_presumption() {
    // With presumed abort, an abort is forgotten at once.
    let mut bench = Bench::new(2);
    bench.votes(n(3), Vote::No);
    bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_round();
    bench.deliver_round();
    bench.network.clear();
    assert_eq!(bench.coordinator().in_flight(), 0);
    assert_eq!(bench.phase(n(2), tx(1)), IN_DOUBT);
    bench.doubt(n(2));
    bench.doubt(n(2));
    bench.deliver_all();
    assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Abort)]);
    // With presumed commit, a commit is forgotten at once.
    let mut bench = with_lost_decisions(Mode::PresumedCommit);
    assert_eq!(bench.coordinator().in_flight(), 0);
    bench.restart(C);
    bench.doubt(n(2));
    bench.doubt(n(2));
    bench.deliver_all();
    assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Commit)]);
}

#[test]
fn a_commit_is_retained_while_a_participant_may_inquire() {
    let mut bench = with_lost_decisions(Mode::PresumedAbort);
    bench.resend();
    bench.intercept(n(3));
    bench.deliver_all();
    assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Commit)]);
    assert_eq!(bench.coordinator().in_flight(), 1, "n3 has not acknowledged");
    bench.restart(C);
    bench.network.clear();
    bench.doubt(n(3));
    bench.doubt(n(3));
    bench.deliver_all();
    assert_eq!(bench.outcomes_at(n(3)), [(tx(1), Outcome::Commit)]);
}

#[test]
fn repeated_acknowledgements_of_a_participant_count_once() {
    let mut bench = with_lost_decisions(Mode::PresumedAbort);
    for _ in 0..3 {
        bench.deliver_to(C, n(2), Message::Acknowledge { tx: tx(1), heuristic_outcome: None });
    }
    assert_eq!(bench.coordinator().in_flight(), 1);
}

#[test]
fn a_peer_answers_inquiries_when_the_coordinator_is_gone() {
    let mut bench = with_lost_decisions(Mode::PresumedAbort);
    bench.resend();
    bench.intercept(n(3));
    bench.deliver_all();
    bench.network.cut_off = vec![C];
    for _ in 0..3 {
        bench.doubt(n(3));
        bench.deliver_all();
    }
    assert_eq!(bench.outcomes_at(n(3)), [(tx(1), Outcome::Commit)]);
    bench.network.cut_off.clear();
    bench.resend();
    bench.deliver_all();
    assert_eq!(bench.coordinator().in_flight(), 0);
}

#[test]
fn a_peer_that_has_not_voted_aborts_for_both() {
    for asked in [false, true] {
        let mut bench = Bench::new(2);
        bench.votes(n(3), None);
        bench.begin(Mode::PresumedAbort).expect("accepted");
        let prepare = if asked { Vec::new() } else { bench.intercept(n(3)) };
        bench.deliver_all();
        bench.network.cut_off = vec![C];
        for _ in 0..3 {
            bench.doubt(n(2));
            bench.deliver_all();
        }
        assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Abort)]);
        // The delayed prepare must not begin the transaction again.
        bench.network.cut_off.clear();
        bench.votes(n(3), Vote::Yes);
        for message in prepare {
            bench.deliver_to(n(3), C, message);
        }
        bench.resend();
        bench.deliver_all();
        assert_eq!(bench.outcomes(), [(tx(1), Outcome::Abort)]);
        assert_eq!(bench.phase(n(3), tx(1)), Some(Phase::Finished(Some(Outcome::Abort))));
    }
}

#[test]
fn a_peer_that_only_read_or_is_in_doubt_itself_does_not_know() {
    let mut bench = Bench::new(3);
    bench.votes(n(4), Vote::ReadOnly);
    bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_round();
    bench.network.cut_off = vec![C];
    for _ in 0..4 {
        bench.doubt(n(2));
        bench.deliver_all();
    }
    assert_eq!(bench.phase(n(2), tx(1)), IN_DOUBT);
    assert_eq!(bench.phase(n(4), tx(1)), Some(Phase::Finished(None)));
}

#[test]
fn a_coordinator_that_answers_spares_the_peers() {
    let mut bench = Bench::new(2);
    bench.votes(n(3), None);
    bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_all();
    for _ in 0..6 {
        bench.doubt(n(2));
        bench.deliver_all();
    }
    assert_eq!(bench.phase(n(3), tx(1)), Some(Phase::Preparing), "n3 has received no inquiry");
}
