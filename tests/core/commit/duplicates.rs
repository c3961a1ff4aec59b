//! Duplicate, late and reordered messages get the same answer as before, and change nothing.

use quorate::commit::participant::Phase;
use quorate::commit::{Message, Mode, Nodes, Outcome, Vote};

use crate::bench::{Bench, C, Work, n, tx};

fn prepare(number: u64) -> Message<Work> {
    let peers: Nodes = [n(2), n(3)].into_iter().collect();
    Message::Prepare { tx: tx(number), mode: Mode::PresumedAbort, peers, work: 9 }
}

fn votes(bench: &Bench) -> Vec<Vote> {
    let vote = |(.., message): &(_, _, Message<Work>)| match message {
        Message::Vote { vote, .. } => Some(*vote),
        _ => None,
    };
    bench.network.iter().filter_map(vote).collect()
}

#[test]
fn a_repeated_prepare_gets_the_same_vote() {
    for vote in [Vote::Yes, Vote::No, Vote::ReadOnly] {
        let mut bench = Bench::new(2);
        bench.votes(n(2), vote);
        bench.deliver_to(n(2), C, prepare(1));
        // A repeated prepare must not lead to a new vote.
        bench.votes(n(2), Vote::Yes);
        bench.deliver_to(n(2), C, prepare(1));
        bench.restart(n(2));
        bench.deliver_to(n(2), C, prepare(1));
        assert_eq!(votes(&bench), [vote; 3]);
        assert_eq!(bench.application(n(2)).prepare_requests, [tx(1)]);
    }
}

#[test]
fn a_prepare_after_the_outcome_locks_nothing_again() {
    for outcome in [Outcome::Commit, Outcome::Abort] {
        for carries_out in [true, false] {
            let mut bench = Bench::new(2);
            bench.application(n(2)).carries_out = carries_out;
            bench.deliver_to(n(2), C, prepare(1));
            let decision = Message::Decision { tx: tx(1), mode: Mode::PresumedAbort, outcome };
            bench.deliver_to(n(2), C, decision);
            bench.network.clear();
            bench.deliver_to(n(2), C, prepare(1));
            bench.restart(n(2));
            bench.deliver_to(n(2), C, prepare(1));
            assert_eq!(bench.application(n(2)).prepare_requests, [tx(1)]);
            assert!(!votes(&bench).contains(&Vote::Yes));
            let expected = if carries_out { Phase::Finished(Some(outcome)) } else { Phase::Decided(outcome) };
            assert_eq!(bench.phase(n(2), tx(1)), Some(expected));
        }
    }
}

#[test]
fn a_repeated_decision_is_acknowledged_but_carried_out_once() {
    let mut bench = Bench::new(2);
    bench.deliver_to(n(2), C, prepare(1));
    bench.network.clear();
    let decision = Message::Decision { tx: tx(1), mode: Mode::PresumedAbort, outcome: Outcome::Commit };
    bench.deliver_to(n(2), C, decision.clone());
    bench.deliver_to(n(2), C, decision.clone());
    bench.restart(n(2));
    bench.deliver_to(n(2), C, decision);
    assert_eq!(
        bench.count_in_flight(|said| matches!(said, Message::Acknowledge { heuristic_outcome: None, .. })),
        3
    );
    assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Commit)]);
}

#[test]
fn an_abort_that_overtakes_its_prepare_is_remembered() {
    let mut bench = Bench::new(2);
    let decision = Message::Decision { tx: tx(1), mode: Mode::PresumedAbort, outcome: Outcome::Abort };
    bench.deliver_to(n(2), C, decision);
    bench.restart(n(2));
    bench.deliver_to(n(2), C, prepare(1));
    assert_eq!(bench.application(n(2)).prepare_requests, []);
    assert_eq!(votes(&bench), [Vote::No]);
}

#[test]
fn a_late_vote_and_a_late_acknowledgement_change_nothing() {
    let mut bench = Bench::new(2);
    bench.votes(n(3), Vote::No);
    let begun = bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_all();
    for vote in [Vote::Yes, Vote::ReadOnly, Vote::No] {
        for id in [2, 3] {
            bench.deliver_to(C, n(id), Message::Vote { tx: begun, vote });
            bench.deliver_to(C, n(id), Message::Acknowledge { tx: begun, heuristic_outcome: None });
        }
    }
    assert_eq!(bench.outcomes(), [(begun, Outcome::Abort)]);
    assert_eq!(bench.network.len(), 0);
}

#[test]
fn a_presumed_abort_does_not_undo_a_finished_commit() {
    let mut bench = Bench::new(2);
    let begun = bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_all();
    bench.deliver_to(C, n(2), Message::Inquire { tx: begun, mode: Mode::PresumedAbort });
    assert_eq!(
        bench.count_in_flight(|said| matches!(said, Message::Answer { outcome: Some(Outcome::Abort), .. })),
        1
    );
    bench.deliver_all();
    assert_eq!(bench.outcomes_at(n(2)), [(begun, Outcome::Commit)]);
    assert_eq!(bench.phase(n(2), begun), Some(Phase::Finished(Some(Outcome::Commit))));
}

#[test]
fn redelivery_of_all_messages_in_any_order_changes_nothing() {
    for mode in [Mode::PresumedAbort, Mode::PresumedCommit, Mode::PresumedNothing] {
        for vote in [Vote::Yes, Vote::No, Vote::ReadOnly] {
            let mut bench = Bench::new(2);
            bench.votes(n(3), vote);
            bench.begin(mode).expect("accepted");
            let mut said = Vec::new();
            while let Some(next) = bench.network.front().cloned() {
                said.push(next);
                bench.deliver_one();
            }
            let told = (bench.outcomes_at(n(2)).to_vec(), bench.outcomes_at(n(3)).to_vec(), bench.outcomes());
            bench.restart(n(2));
            bench.restart(C);
            for (from, to, message) in said.iter().rev().chain(&said) {
                bench.deliver_to(*to, *from, message.clone());
                bench.deliver_all();
            }
            let now = (bench.outcomes_at(n(2)).to_vec(), bench.outcomes_at(n(3)).to_vec(), bench.outcomes());
            assert_eq!(told, now, "{mode:?} {vote:?}");
            assert_eq!(bench.coordinator().in_flight(), 0);
        }
    }
}
