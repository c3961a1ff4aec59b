//! Presumed commit: an unknown transaction counts as committed, so participants are recorded before they are asked.

use quorate::commit::coordinator::{Entry, Phase};
use quorate::commit::participant;
use quorate::commit::{JOURNAL, Message, Mode, Outcome, Vote};
use quorate::either::Either;

use crate::bench::{Bench, C, n, tx};

#[test]
fn a_crash_between_collecting_and_decision_aborts() {
    let mut bench = Bench::new(2);
    bench.begin(Mode::PresumedCommit).expect("accepted");
    bench.deliver_round();
    bench.network.clear();
    bench.restart(C);
    assert_eq!(bench.coordinator().phase(tx(1)), Some(Phase::Decided(Outcome::Abort)));
    bench.deliver_all();
    assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Abort)]);
    assert_eq!(bench.outcomes_at(n(3)), [(tx(1), Outcome::Abort)]);
    assert_eq!(bench.coordinator().in_flight(), 0, "all have acknowledged");
}

#[test]
fn prepares_wait_until_the_participants_are_durable() {
    let mut bench = Bench::new(2);
    bench.begin(Mode::PresumedAbort).expect("numbers are reserved");
    bench.deliver_all();
    bench.node_mut(C).disk_works = false;
    let branches = vec![(n(2), 1), (n(3), 1)];
    let begin = quorate::commit::coordinator::Request::Begin {
        id: quorate::id::RequestId(9),
        mode: Mode::PresumedCommit,
        branches,
    };
    bench.request(C, Either::Left(begin));
    assert_eq!(bench.network.len(), 0);
}

#[test]
fn an_abort_is_not_forgotten_before_all_have_acknowledged() {
    let mut bench = Bench::new(3);
    bench.votes(n(4), Vote::No);
    bench.begin(Mode::PresumedCommit).expect("accepted");
    bench.deliver_round();
    bench.network.cut_off = vec![n(2)];
    bench.deliver_all();
    assert_eq!(bench.coordinator().in_flight(), 1, "if it were forgotten, n2 would presume a commit");
    bench.restart(C);
    bench.network.clear();
    bench.network.cut_off.clear();
    bench.doubt(n(2));
    bench.doubt(n(2));
    bench.deliver_all();
    assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Abort)]);
    bench.resend();
    bench.deliver_all();
    assert_eq!(bench.coordinator().in_flight(), 0);
}

#[test]
fn an_abort_before_its_prepare_leaves_a_durable_tombstone() {
    let mut bench = Bench::new(2);
    bench.begin(Mode::PresumedCommit).expect("accepted");
    let prepares = bench.intercept(n(2));
    bench.votes_timeout();
    bench.deliver_all();
    assert_eq!(bench.coordinator().in_flight(), 0, "n2 has acknowledged, so the coordinator forgets");
    bench.restart(n(2));
    for message in prepares {
        bench.deliver_to(n(2), n(1), message);
    }
    assert_eq!(bench.node(n(2)).timers(), [], "n2 is not in doubt");
    bench.deliver_all();
    assert_eq!(
        bench.application(n(2)).prepare_requests,
        [],
        "a second vote would lead to an inquiry and a presumed commit"
    );
    assert_eq!(bench.phase(n(2), tx(1)), Some(participant::Phase::Finished(Some(Outcome::Abort))));
}

#[test]
fn a_commit_costs_no_acknowledgement() {
    let mut bench = Bench::new(2);
    bench.begin(Mode::PresumedCommit).expect("accepted");
    bench.deliver_round();
    bench.deliver_round();
    assert_eq!(bench.count_in_flight(|said| matches!(said, Message::Decision { .. })), 2);
    bench.deliver_round();
    assert_eq!(bench.network.len(), 0);
    let last = bench.disk(C).log(JOURNAL).next_back().map(|(_, entry)| entry.clone());
    assert_eq!(last, Some(Either::Left(Entry::Finished { tx: tx(1), outcome: Outcome::Commit })));
}
