//! Heuristic decisions: an operator resolves a transaction in doubt, and learns of any damage.

use quorate::commit::coordinator;
use quorate::commit::participant::{Notice, Phase, Refusal, Request};
use quorate::commit::{Mode, Outcome, Rejection, Vote};
use quorate::either::Either;
use quorate::either::Notice::{Left, Right};
use quorate::id::RequestId;

use crate::bench::{Bench, C, Work, n, tx};

/// n2 is in doubt and cut off from the coordinator, which has committed.
fn in_doubt() -> Bench {
    let mut bench = Bench::new(2);
    bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_round();
    bench.deliver_round();
    bench.network.clear();
    bench
}

fn resolve(outcome: Outcome) -> Request {
    Request::Resolve { tx: tx(1), outcome }
}

fn damage(bench: &Bench) -> Vec<Notice<Work>> {
    let notices = bench.notices_at(n(2));
    notices.filter(|notice| matches!(notice, Notice::HeuristicDamage { .. })).cloned().collect()
}

#[test]
fn a_heuristic_decision_releases_locks_and_is_marked_as_such() {
    let mut bench = in_doubt();
    bench.ask(n(2), resolve(Outcome::Abort));
    assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Abort)]);
    bench.expect_notice(n(2), |it| matches!(it, Right(Notice::Abort { heuristic: true, .. })));
    assert_eq!(bench.phase(n(2), tx(1)), Some(Phase::InDoubt { heuristic: Some(Outcome::Abort) }));
}

#[test]
fn damage_is_reported_to_operator_and_coordinator() {
    let mut bench = in_doubt();
    bench.ask(n(2), resolve(Outcome::Abort));
    bench.resend();
    bench.deliver_all();
    let told =
        Notice::HeuristicDamage { tx: tx(1), heuristic_outcome: Outcome::Abort, outcome: Outcome::Commit };
    assert_eq!(damage(&bench), [told]);
    let told = Left(coordinator::Notice::HeuristicDamage {
        tx: tx(1),
        participant: n(2),
        heuristic_outcome: Outcome::Abort,
    });
    bench.expect_notice(C, |it| *it == told);
    assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Abort)], "the heuristic outcome remains");
    assert_eq!(bench.coordinator().in_flight(), 0);
}

#[test]
fn damage_is_reported_until_it_is_forgotten() {
    let mut bench = in_doubt();
    bench.ask(n(2), resolve(Outcome::Abort));
    bench.application(n(2)).carries_out = false;
    bench.resend();
    bench.deliver_all();
    bench.restart(n(2));
    assert_eq!(damage(&bench).len(), 2);
    bench.ask(n(2), Request::Done { tx: tx(1) });
    bench.restart(n(2));
    assert_eq!(damage(&bench).len(), 3);
    // The application confirms each report. That is neither refused nor written again.
    bench.take_notices(n(2));
    let written = bench.node(n(2)).records_written;
    bench.ask(n(2), Request::Done { tx: tx(1) });
    assert_eq!(bench.take_notices(n(2)), []);
    assert_eq!(bench.node(n(2)).records_written, written);
    bench.ask(n(2), Request::Forget { tx: tx(1) });
    bench.intercept(C);
    bench.restart(n(2));
    assert_eq!(damage(&bench).len(), 3);
    assert_eq!(bench.intercept(C), []);
}

#[test]
fn a_participant_reports_damage_whose_notice_a_crash_lost() {
    for kept in [1, 2] {
        // An operator commits at n2, but the coordinator aborts. It presumes aborts, so it never asks n2 again.
        let mut bench = Bench::new(2);
        bench.votes(n(3), Vote::No);
        bench.application(n(2)).carries_out = false;
        bench.begin(Mode::PresumedAbort).expect("accepted");
        bench.deliver_round();
        bench.deliver_round();
        bench.ask(n(2), resolve(Outcome::Commit));
        // The abort arrives just before the application confirms the commit, and one fsync covers both.
        bench.node_mut(n(2)).disk_works = false;
        bench.deliver_all();
        bench.ask(n(2), Request::Done { tx: tx(1) });
        bench.crash(n(2), kept);
        assert_eq!(damage(&bench), []);

        bench.node_mut(n(2)).disk_works = true;
        bench.restart(n(2));
        bench.deliver_all();
        let heuristic_outcome = Outcome::Commit;
        let here = Notice::HeuristicDamage { tx: tx(1), heuristic_outcome, outcome: Outcome::Abort };
        assert_eq!(damage(&bench), [here], "{kept} records kept");
        let there = coordinator::Notice::HeuristicDamage { tx: tx(1), participant: n(2), heuristic_outcome };
        assert!(bench.node(C).notices().contains(&Left(there)), "{kept} records kept");
    }
}

#[test]
fn a_wrong_heuristic_decision_is_still_marked_when_a_restart_repeats_it() {
    let mut bench = in_doubt();
    bench.application(n(2)).carries_out = false;
    bench.ask(n(2), resolve(Outcome::Abort));
    bench.resend();
    bench.deliver_all();
    assert_eq!(damage(&bench).len(), 1);
    bench.take_notices(n(2));
    bench.restart(n(2));
    bench.expect_notice(n(2), |it| matches!(it, Right(Notice::Abort { heuristic: true, .. })));
}

#[test]
fn a_coordinator_reports_damage_before_the_end_is_durable() {
    let mut bench = in_doubt();
    bench.ask(n(2), resolve(Outcome::Abort));
    bench.resend();
    bench.deliver_round();
    // The acknowledgements arrive while the first record of another transaction is being written.
    bench.node_mut(C).disk_works = false;
    let branches = vec![(n(2), 9), (n(3), 9)];
    let begin = coordinator::Request::Begin { id: RequestId(9), mode: Mode::PresumedCommit, branches };
    bench.request(C, Either::Left(begin));
    bench.deliver_all();
    bench.crash(C, 2);
    bench.restart(C);
    assert_eq!(bench.coordinator().phase(tx(1)), None);
    let heuristic_outcome = Outcome::Abort;
    let told = coordinator::Notice::HeuristicDamage { tx: tx(1), participant: n(2), heuristic_outcome };
    assert!(bench.node(C).notices().contains(&Left(told)));
}

#[test]
fn an_applied_heuristic_decision_is_not_repeated_after_a_crash() {
    let positions = |bench: &Bench| -> Vec<u64> {
        let position = |notice: &Notice<Work>| match notice {
            Notice::Commit { position, .. } | Notice::Abort { position, .. } => Some(*position),
            _ => None,
        };
        bench.notices_at(n(2)).filter_map(position).collect()
    };
    for (carries_out, applies) in [(true, false), (false, true), (false, false)] {
        let mut bench = in_doubt();
        bench.application(n(2)).carries_out = carries_out;
        bench.ask(n(2), resolve(Outcome::Abort));
        let told = positions(&bench);
        assert_eq!(told.len(), 1);
        bench.application(n(2)).carries_out = false;
        bench.resend();
        bench.deliver_all();
        // After a crash, an instruction is repeated unless the application has confirmed it or stored its position.
        bench.node_mut(n(2)).applied = if applies { told[0] } else { 0 };
        bench.restart(n(2));
        assert_eq!(damage(&bench).len(), 2);
        let expected = if carries_out || applies { told } else { told.repeat(2) };
        assert_eq!(positions(&bench), expected);
    }
}

#[test]
fn a_heuristic_decision_is_repeated_until_it_is_applied() {
    for (carries_out, count) in [(false, 2), (true, 1)] {
        let mut bench = in_doubt();
        bench.application(n(2)).carries_out = carries_out;
        bench.ask(n(2), resolve(Outcome::Abort));
        bench.restart(n(2));
        assert_eq!(bench.outcomes_at(n(2)).len(), count, "applied: {carries_out}");
    }
}

#[test]
fn a_correct_heuristic_decision_does_no_damage() {
    for carries_out in [true, false] {
        let mut bench = in_doubt();
        bench.application(n(2)).carries_out = carries_out;
        bench.ask(n(2), resolve(Outcome::Commit));
        bench.resend();
        bench.deliver_all();
        assert_eq!(damage(&bench), []);
        assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Commit)]);
        let ended = Phase::Finished(Some(Outcome::Commit));
        let expected = if carries_out { ended } else { Phase::Decided(Outcome::Commit) };
        assert_eq!(bench.phase(n(2), tx(1)), Some(expected));
    }
}

#[test]
fn a_heuristic_decision_is_durable_but_not_given_to_peers() {
    let mut bench = in_doubt();
    bench.ask(n(2), resolve(Outcome::Abort));
    bench.network.cut_off = vec![C];
    bench.restart(n(2));
    assert_eq!(bench.phase(n(2), tx(1)), Some(Phase::InDoubt { heuristic: Some(Outcome::Abort) }));
    for _ in 0..4 {
        bench.doubt(n(3));
        bench.deliver_all();
    }
    assert_eq!(bench.phase(n(3), tx(1)), Some(Phase::InDoubt { heuristic: None }));
}

#[test]
fn an_operator_decides_a_transaction_in_doubt_only_once() {
    let mut bench = in_doubt();
    bench.ask(n(2), resolve(Outcome::Abort));
    bench.ask(n(2), resolve(Outcome::Commit));
    bench.ask(n(2), Request::Resolve { tx: tx(2), outcome: Outcome::Commit });
    let refused = |number| Notice::Refused { tx: tx(number), reason: Refusal::NotInDoubt };
    bench.expect_notice(n(2), |it| *it == Right(refused(1)));
    bench.expect_notice(n(2), |it| *it == Right(refused(2)));
    assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Abort)]);
}

#[test]
fn damage_is_reported_even_to_an_undecided_coordinator() {
    // n3 had not voted, so it aborted, and n2 learned of that after its operator had committed. The coordinator still
    // collects votes.
    let mut bench = Bench::new(2);
    bench.begin(Mode::PresumedCommit).expect("accepted");
    bench.intercept(n(3));
    bench.deliver_round();
    bench.intercept(C);
    for _ in 0..3 {
        bench.doubt(n(2));
    }
    bench.ask(n(2), resolve(Outcome::Commit));
    bench.intercept(C);
    bench.deliver_round();
    bench.deliver_round();
    bench.intercept(C);
    assert_eq!(damage(&bench).len(), 1, "n2 knows");
    // The reply of n2 is lost, so the coordinator asks again. After a plain no, it would forget the damage.
    bench.resend();
    bench.deliver_all();
    use coordinator::Notice::HeuristicDamage;
    bench.expect_notice(
        C,
        |it| matches!(it, Left(HeuristicDamage { participant, .. }) if *participant == n(2)),
    );
}

/// Presumed abort with room for two tombstones. The operator of n2 aborted a committed transaction and acknowledged the
/// damage, but the coordinator does not know of it. Then `more` transactions run.
fn with_damage_and_later_transactions(more: u64) -> Bench {
    let mut bench = Bench::with(2, |config| config.max_tombstones = 2);
    bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_round();
    bench.deliver_round();
    bench.network.clear();
    bench.ask(n(2), resolve(Outcome::Abort));
    bench.resend();
    bench.intercept(n(3));
    bench.deliver_round();
    bench.intercept(C);
    bench.ask(n(2), Request::Done { tx: tx(1) });
    bench.intercept(C);
    for _ in 0..more {
        bench.begin(Mode::PresumedAbort).expect("accepted");
        bench.deliver_all();
    }
    bench
}

#[test]
fn damage_outlives_tombstones_until_the_coordinator_asks() {
    for crashes in [false, true] {
        let mut bench = with_damage_and_later_transactions(5);
        assert_eq!(bench.phase(n(2), tx(3)), Some(Phase::Forgotten), "the oldest tombstones are dropped");
        if crashes {
            bench.restart(n(2));
            bench.intercept(C);
        }
        bench.resend();
        bench.deliver_all();
        let told = Left(coordinator::Notice::HeuristicDamage {
            tx: tx(1),
            participant: n(2),
            heuristic_outcome: Outcome::Abort,
        });
        assert!(bench.node_mut(C).take_notice(|it| *it == told).is_some(), "crashed: {crashes}");
        assert_eq!(bench.coordinator().in_flight(), 0);
    }
}

#[test]
fn an_operator_can_forget_acknowledged_damage() {
    let refused = |reason| Notice::Refused { tx: tx(1), reason };
    let mut bench = in_doubt();
    bench.ask(n(2), Request::Forget { tx: tx(1) });
    assert!(
        bench.node_mut(n(2)).take_notice(|it| *it == Right(refused(Refusal::NothingToForget))).is_some(),
        "no decision"
    );

    let mut bench = with_damage_and_later_transactions(5);
    bench.ask(n(2), Request::Forget { tx: tx(1) });
    assert_eq!(bench.phase(n(2), tx(1)), Some(Phase::Forgotten));
    bench.restart(n(2));
    assert_eq!(bench.phase(n(2), tx(1)), Some(Phase::Forgotten), "still forgotten after a crash");
    bench.ask(n(2), Request::Forget { tx: tx(1) });
    assert!(
        bench.node_mut(n(2)).take_notice(|it| *it == Right(refused(Refusal::NothingToForget))).is_some(),
        "once"
    );
}

#[test]
fn an_operator_can_forget_an_applied_heuristic_decision() {
    let refused = Right(Notice::Refused { tx: tx(1), reason: Refusal::NothingToForget });
    for crashes in [false, true] {
        let mut bench = in_doubt();
        bench.application(n(2)).carries_out = false;
        bench.ask(n(2), resolve(Outcome::Abort));
        bench.ask(n(2), Request::Forget { tx: tx(1) });
        assert!(
            bench.node_mut(n(2)).take_notice(|it| *it == refused).is_some(),
            "the decision is not applied yet"
        );
        bench.ask(n(2), Request::Done { tx: tx(1) });
        bench.ask(n(2), Request::Forget { tx: tx(1) });
        if crashes {
            bench.restart(n(2));
        }
        assert_eq!(bench.phase(n(2), tx(1)), Some(Phase::Finished(Some(Outcome::Abort))));
        assert_eq!(bench.participant(n(2)).in_flight(), 0);
        // A contradicting outcome that arrives later must still be reported.
        bench.resend();
        bench.deliver_all();
        let rejected = Right(Notice::Rejected { from: C, reason: Rejection::Contradiction });
        bench.expect_notice(n(2), |it| *it == rejected);
    }
}

#[test]
fn the_number_of_heuristic_decisions_is_limited() {
    let mut bench = with_damage_and_later_transactions(0);
    let mut in_doubt_too = || {
        let tx = bench.begin(Mode::PresumedAbort).expect("accepted");
        bench.deliver_round();
        bench.deliver_round();
        bench.network.clear();
        bench.ask(n(2), Request::Resolve { tx, outcome: Outcome::Abort });
        (tx, bench.phase(n(2), tx))
    };
    let resolved = Some(Phase::InDoubt { heuristic: Some(Outcome::Abort) });
    assert_eq!(in_doubt_too().1, resolved, "the limit is two");
    let (third, phase) = in_doubt_too();
    assert_eq!(phase, Some(Phase::InDoubt { heuristic: None }));
    let refused = Right(Notice::Refused { tx: third, reason: Refusal::TooManyResolved });
    bench.expect_notice(n(2), |it| *it == refused);
    bench.ask(n(2), Request::Forget { tx: tx(1) });
    bench.ask(n(2), Request::Resolve { tx: third, outcome: Outcome::Abort });
    assert_eq!(bench.phase(n(2), third), resolved);
}
