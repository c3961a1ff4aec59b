//! Recovery from any prefix of the written records. The bench checks recovery after every record.

use std::sync::Arc;

use quorate::commit::participant::{Notice, Participant, Phase, Request};
use quorate::commit::{Config, JOURNAL, Member, Message, Mode, Outcome};
use quorate::durable::{Image, Record, Recover};
use quorate::either::{Either, Notice::Right};
use quorate::id::ClusterId;
use quorate::machine::{Effect, Input, Machine};
use quorate::time::Time;
use quorate_core::internal::hidden;

use crate::bench::{Bench, C, Work, n, tx};

#[test]
fn a_coordinator_that_crashes_before_its_decision_has_aborted() {
    let mut bench = Bench::new(2);
    bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_round();
    bench.restart(C);
    bench.deliver_all();
    assert_eq!(bench.outcomes(), [], "votes after a crash must not count");
    for id in [2, 3] {
        bench.doubt(n(id));
        bench.doubt(n(id));
    }
    bench.deliver_all();
    assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Abort)]);
    assert_eq!(bench.outcomes_at(n(3)), [(tx(1), Outcome::Abort)]);
}

#[test]
fn participants_are_recorded_in_order() {
    let mut bench = Bench::new(2);
    bench.begin_with(Mode::PresumedCommit, vec![(n(3), 1), (n(2), 1)]).expect("any order is accepted");
    bench.restart(C);
    assert_eq!(bench.coordinator().awaited(tx(1)).collect::<Vec<_>>(), [n(2), n(3)]);
}

#[test]
fn a_coordinator_resends_its_decision_after_a_crash() {
    let mut bench = Bench::new(2);
    bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_round();
    bench.deliver_round();
    bench.network.clear();
    bench.restart(C);
    bench.deliver_all();
    assert_eq!(bench.outcomes(), [(tx(1), Outcome::Commit); 2]);
    assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Commit)]);
    assert_eq!(bench.coordinator().in_flight(), 0);
}

#[test]
fn transaction_numbers_are_not_reused_after_a_crash() {
    let mut bench = Bench::with(2, |config| config.set_numbers_reserved(2));
    let mut begun = Vec::new();
    for _ in 0..5 {
        begun.push(bench.begin(Mode::PresumedAbort).expect("accepted"));
        begun.push(bench.begin(Mode::PresumedAbort).expect("accepted"));
        begun.push(bench.begin(Mode::PresumedAbort).expect("accepted"));
        bench.restart(C);
    }
    assert!(begun.is_sorted_by(|a, b| a < b), "{begun:?}");
}

#[test]
fn only_unfinished_outcomes_are_repeated_after_a_crash() {
    let mut bench = Bench::new(2);
    bench.application(n(2)).carries_out = false;
    bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_all();
    bench.restart(n(2));
    assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Commit); 2]);
    bench.ask(n(2), Request::Done { tx: tx(1) });
    bench.restart(n(2));
    assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Commit); 2]);
    assert_eq!(bench.phase(n(2), tx(1)), Some(Phase::Finished(Some(Outcome::Commit))));
}

#[test]
fn an_application_receives_only_outcomes_past_its_position() {
    let mut bench = Bench::new(2);
    bench.application(n(2)).carries_out = false;
    for _ in 0..3 {
        bench.begin(Mode::PresumedAbort).expect("accepted");
        bench.deliver_all();
    }
    let position = |notice: &Notice<Work>| match notice {
        Notice::Commit { position, .. } => Some(*position),
        _ => None,
    };
    let positions: Vec<_> = bench.notices_at(n(2)).filter_map(position).collect();
    assert!(positions.len() == 3 && positions.is_sorted_by(|a, b| a < b), "{positions:?}");
    bench.application(n(2)).outcomes.clear();
    bench.node_mut(n(2)).applied = positions[1];
    bench.restart(n(2));
    assert_eq!(bench.outcomes_at(n(2)), [(tx(3), Outcome::Commit)]);
    assert_eq!(bench.phase(n(2), tx(1)), Some(Phase::Finished(Some(Outcome::Commit))));
}

#[test]
fn prepared_work_without_a_vote_is_undone() {
    let mut bench = Bench::new(2);
    bench.votes(n(2), None);
    bench.begin(Mode::PresumedAbort).expect("accepted");
    let prepares: Vec<_> = bench.network.iter().filter(|(_, to, _)| *to == n(2)).cloned().collect();
    bench.deliver_all();
    bench.restart(n(2));
    assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Abort)]);
    bench.votes(n(2), quorate::commit::Vote::Yes);
    for (from, to, message) in prepares {
        bench.deliver_to(to, from, message);
    }
    bench.deliver_all();
    assert_eq!(bench.outcomes(), [(tx(1), Outcome::Abort)]);
}

#[test]
fn work_in_doubt_is_retained_after_a_crash() {
    let mut bench = Bench::new(2);
    bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_round();
    bench.network.cut_off = vec![C];
    bench.restart(n(2));
    bench.ask(n(2), Request::QueryOutcome { tx: tx(1) });
    bench.expect_notice(n(2), |it| *it == Right(Notice::Undecided { tx: tx(1) }));
    assert!(bench.node(n(2)).is_set(Either::Right(hidden::participant::Timer::Inquiry)), "it inquires again");
}

#[test]
fn a_crash_between_tombstone_and_watermark_keeps_the_limit() {
    let mut config = Config::new(ClusterId(7), [C, n(2), n(3)]);
    config.max_tombstones = 1;
    let member = Member { me: n(2), config: Arc::new(config) };
    let abort = |number| {
        let (tx, mode, outcome) = (tx(number), Mode::PresumedAbort, Outcome::Abort);
        Input::Message { from: C, message: Message::Decision { tx, mode, outcome } }
    };
    let mut disk = Image::default();
    for number in 1..=5 {
        let back = Participant::<Work>::recover(member.clone(), &disk, 0).expect("any prefix recovers");
        let (back, effects) = back.stepped(Input::Start, Time::ZERO, &[]);
        assert_eq!(back.transactions().count(), disk.log(JOURNAL).count().min(1), "before {number}");
        let (_, more) = back.stepped(abort(number), Time::ZERO, &[]);
        let records = effects.into_iter().chain(more).filter_map(|effect| match effect {
            Effect::Persist(record) => Some(record),
            _ => None,
        });
        // All records up to the tombstone: the crash comes before the low watermark is written.
        for record in records {
            let is_tombstone = matches!(record, Record::Append { .. });
            disk.apply(record).expect("applies");
            if is_tombstone {
                break;
            }
        }
    }
}
