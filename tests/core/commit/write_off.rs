//! A participant that is lost for good.

use quorate::commit::coordinator::{Notice, Refusal, Request, WriteOff};
use quorate::commit::{Mode, Outcome, participant};
use quorate::either::{Either, Notice::Left};
use quorate::id::{NodeId, RequestId};

use crate::bench::{Bench, C, n, tx};

fn write_off(bench: &mut Bench, participant: NodeId) -> Result<WriteOff, Refusal> {
    bench.request(C, Either::Left(Request::WriteOff { id: RequestId(0), participant }));
    match bench.node(C).notices().last() {
        Some(Left(Notice::WrittenOff { report, .. })) => Ok(report.clone()),
        Some(Left(Notice::Refused { reason, .. })) => Err(*reason),
        other => panic!("{other:?} is no answer"),
    }
}

/// Transaction 1 has committed, and n3 has not received the decision.
fn commit_without_n3(bench: &mut Bench) {
    bench.begin(Mode::PresumedAbort).unwrap();
    bench.deliver_round();
    bench.deliver_round();
    bench.intercept(n(3));
    bench.deliver_all();
}

#[test]
fn a_write_off_empties_a_full_coordinator_and_reports_all() {
    let mut bench = Bench::with(2, |config| config.max_transactions = 3);
    commit_without_n3(&mut bench);
    bench.begin(Mode::PresumedCommit).unwrap();
    bench.begin_with(Mode::PresumedAbort, vec![(n(3), 1)]).unwrap();
    bench.intercept(n(3));
    assert_eq!(bench.begin_with(Mode::PresumedAbort, vec![(n(2), 1)]), Err(Refusal::Full));

    let report = write_off(&mut bench, n(3)).unwrap();
    assert_eq!(
        report.transactions,
        [(tx(1), Some(Outcome::Commit)), (tx(2), Some(Outcome::Abort)), (tx(3), None)]
    );
    assert_eq!(
        bench.coordinator().awaited(tx(2)).collect::<Vec<_>>(),
        [n(2)],
        "the others are still awaited"
    );
    bench.restart(C);
    bench.intercept(n(3));
    bench.deliver_all();
    assert_eq!(bench.coordinator().in_flight(), 0);
    assert_eq!(write_off(&mut bench, n(3)), Ok(report));
    assert_eq!(bench.begin(Mode::PresumedAbort), Err(Refusal::WrittenOff(n(3))));
    assert!(bench.begin_with(Mode::PresumedAbort, vec![(n(2), 1)]).is_ok());
}

#[test]
fn a_participant_that_returns_learns_the_outcome_only_from_peers() {
    let mut bench = Bench::new(2);
    commit_without_n3(&mut bench);
    write_off(&mut bench, n(3)).unwrap();
    bench.restart(n(3));
    bench.deliver_all();
    assert!(bench.notices_at(n(3)).any(|notice| *notice == participant::Notice::WrittenOff { tx: tx(1) }));
    assert_eq!(bench.phase(n(3), tx(1)), Some(participant::Phase::InDoubt { heuristic: None }));
    bench.doubt(n(3));
    bench.deliver_all();
    assert_eq!(bench.outcomes_at(n(3)), [(tx(1), Outcome::Commit)]);
}

#[test]
fn only_participants_can_be_written_off() {
    let mut bench = Bench::new(2);
    for node in [C, n(9)] {
        assert_eq!(write_off(&mut bench, node), Err(Refusal::NotAParticipant(node)));
    }
}

#[test]
fn a_write_off_aborts_whichever_votes_have_arrived() {
    for mode in [Mode::PresumedAbort, Mode::PresumedCommit, Mode::PresumedNothing] {
        // Each bit is a participant whose vote is late.
        for late in 1..8 {
            for lost in 2..=4 {
                let mut bench = Bench::new(3);
                bench.begin(mode).unwrap();
                bench.deliver_round();
                let votes = bench.network.intercept(|from, _, _| late & (1 << (from.0 - 2)) != 0);
                bench.deliver_all();

                let report = write_off(&mut bench, n(lost)).unwrap();
                assert_eq!(report.transactions, [(tx(1), Some(Outcome::Abort))], "{mode:?} {late:b} n{lost}");
                bench.network.extend(votes);
                bench.deliver_all();
                for other in (2..=4).filter(|other| *other != lost) {
                    assert_eq!(bench.outcomes_at(n(other)), [(tx(1), Outcome::Abort)]);
                }
            }
        }
    }
}
