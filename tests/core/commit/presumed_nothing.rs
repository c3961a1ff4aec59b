//! Presumed nothing: participants are recorded before they are asked, and both outcomes are acknowledged.

use quorate::commit::coordinator::{Entry, Phase};
use quorate::commit::{JOURNAL, Mode, Outcome};
use quorate::either::Either;

use crate::bench::{Bench, C, n, tx};

const MODE: Mode = Mode::PresumedNothing;

#[test]
fn neither_outcome_is_forgotten_before_all_have_acknowledged() {
    for outcome in [Outcome::Commit, Outcome::Abort] {
        let mut bench = Bench::new(2);
        bench.begin(MODE).expect("accepted");
        bench.deliver_round();
        match outcome {
            Outcome::Commit => bench.deliver_round(),
            Outcome::Abort => {
                bench.network.clear();
                bench.votes_timeout();
            }
        }
        bench.network.cut_off = vec![n(3)];
        bench.deliver_all();
        assert_eq!(bench.coordinator().phase(tx(1)), Some(Phase::Decided(outcome)));
        bench.restart(C);
        bench.network.cut_off.clear();
        bench.deliver_all();
        assert_eq!(bench.outcomes_at(n(2)), [(tx(1), outcome)]);
        assert_eq!(bench.outcomes_at(n(3)), [(tx(1), outcome)]);
        assert_eq!(bench.coordinator().in_flight(), 0);
    }
}

#[test]
fn a_coordinator_aborts_after_a_crash_before_its_decision() {
    let mut bench = Bench::new(2);
    bench.begin(MODE).expect("accepted");
    let entries: Vec<_> = bench.disk(C).log(JOURNAL).map(|(_, entry)| entry.clone()).collect();
    let participants = [n(2), n(3)].into_iter().collect();
    assert_eq!(entries, [Either::Left(Entry::Collecting { tx: tx(1), mode: MODE, participants })]);
    bench.deliver_round();
    bench.network.clear();
    bench.restart(C);
    bench.deliver_all();
    assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Abort)], "n2 learns it without an inquiry");
    assert_eq!(bench.coordinator().in_flight(), 0);
}

#[test]
fn a_single_participant_is_asked_in_two_phases() {
    let mut bench = Bench::new(1);
    bench.begin(MODE).expect("accepted");
    assert_eq!(bench.coordinator().phase(tx(1)), Some(Phase::Collecting));
    bench.deliver_all();
    assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Commit)]);
    assert_eq!(bench.coordinator().in_flight(), 0);
}
