//! Invalid input from peers and applications causes no panic and changes no decision.

use quorate::commit::coordinator;
use quorate::commit::participant::{Notice, Refusal, Request};
use quorate::commit::{Message, Mode, Nodes, Outcome, Rejection, TxId, Vote};
use quorate::either::Either;
use quorate::either::Notice::{Left, Right};
use quorate::id::{LogId, NodeId};
use quorate::machine::Input;
use quorate_core::internal::hidden;
use quorate_core::internal::hidden::participant::Timer;

use crate::bench::{Bench, C, Work, n, tx};

/// One message of each kind.
fn messages(tx: TxId, peers: &[NodeId]) -> Vec<Message<Work>> {
    let mode = Mode::PresumedCommit;
    let peers: Nodes = peers.iter().copied().collect();
    vec![
        Message::Prepare { tx, mode, peers, work: 1 },
        Message::OnePhase { tx, work: 1 },
        Message::Vote { tx, vote: Vote::Yes },
        Message::Decision { tx, mode, outcome: Outcome::Commit },
        Message::Acknowledge { tx, heuristic_outcome: Some(Outcome::Commit) },
        Message::Inquire { tx, mode },
        Message::InquirePeer { tx },
        Message::Answer { tx, outcome: Some(Outcome::Commit) },
    ]
}

#[test]
fn no_message_from_any_node_breaks_an_invariant() {
    let numbers = [0, 1, 2, u64::MAX];
    let names = [C, n(2), n(3), n(99)];
    let mut bench = Bench::with(2, |config| {
        config.max_tombstones = 1;
        config.set_journal_slack(1);
    });
    bench.begin(Mode::PresumedAbort).expect("accepted");
    for round in 0..3_usize {
        for number in numbers {
            for coordinator in names {
                for from in names {
                    for message in messages(TxId { coordinator, number }, &names[..=round]) {
                        for to in [C, n(2), n(3)] {
                            bench.deliver_to(to, from, message.clone());
                        }
                    }
                }
            }
        }
        bench.expire_if_set(C, Either::Left(hidden::coordinator::Timer::Resend), 2);
        bench.expire_if_set(C, Either::Left(hidden::coordinator::Timer::Votes), 2);
        bench.expire_if_set(n(2), Either::Right(Timer::Inquiry), 1);
        bench.network.clear();
        bench.restart(n(2));
        bench.restart(C);
    }
}

#[test]
fn invalid_messages_of_a_peer_are_rejected() {
    let mut bench = Bench::new(2);
    bench.begin(Mode::PresumedAbort).expect("accepted");
    let vote = |tx| Message::Vote { tx, vote: Vote::Yes };
    let of_n2 = TxId { coordinator: n(2), number: 1 };
    let said = [
        (n(99), vote(tx(1)), Rejection::NotAMember),
        (C, vote(tx(1)), Rejection::Misdirected),
        (n(2), vote(of_n2), Rejection::WrongCoordinator),
        (n(2), vote(tx(9)), Rejection::NeverBegun),
        (n(2), Message::InquirePeer { tx: tx(1) }, Rejection::Misdirected),
    ];
    for (from, message, reason) in said {
        bench.deliver_to(C, from, message);
        let told = Left(coordinator::Notice::Rejected { from, reason });
        assert_eq!(bench.take_notices(C).last(), Some(&told));
    }
    bench.step(C, Input::Loaded { log: LogId(0), from: 0, entries: Vec::new() });
    let told = Left(coordinator::Notice::Rejected { from: C, reason: Rejection::UnexpectedLoad });
    assert_eq!(bench.take_notices(C).last(), Some(&told));
}

#[test]
fn a_participant_obeys_only_the_transactions_coordinator() {
    let mut bench = Bench::new(2);
    bench.begin(Mode::PresumedAbort).expect("accepted");
    bench.deliver_round();
    let commit = Message::Decision { tx: tx(1), mode: Mode::PresumedAbort, outcome: Outcome::Commit };
    bench.deliver_to(n(2), n(3), commit.clone());
    let told = Right(Notice::Rejected { from: n(3), reason: Rejection::WrongCoordinator });
    assert_eq!(bench.take_notices(n(2)).last(), Some(&told));
    // It participates in no transaction of its own.
    let own = TxId { coordinator: n(2), number: 1 };
    bench.deliver_to(n(2), n(3), Message::InquirePeer { tx: own });
    let told = Right(Notice::Rejected { from: n(3), reason: Rejection::Misdirected });
    assert_eq!(bench.take_notices(n(2)).last(), Some(&told));
    assert_eq!(bench.outcomes_at(n(2)), []);
    // It does not commit a transaction without its own vote.
    let unheard = Message::Decision { tx: tx(7), mode: Mode::PresumedAbort, outcome: Outcome::Commit };
    bench.deliver_to(n(2), C, unheard);
    let told = Right(Notice::Rejected { from: C, reason: Rejection::Contradiction });
    assert_eq!(bench.take_notices(n(2)).last(), Some(&told));
    // It does not change a decision.
    bench.deliver_to(n(2), C, commit);
    let abort = Message::Decision { tx: tx(1), mode: Mode::PresumedAbort, outcome: Outcome::Abort };
    bench.deliver_to(n(2), C, abort);
    assert_eq!(bench.take_notices(n(2)).last(), Some(&told));
    assert_eq!(bench.outcomes_at(n(2)), [(tx(1), Outcome::Commit)]);
}

#[test]
fn invalid_requests_of_the_application_are_refused() {
    let mut bench = Bench::new(2);
    let refused = |bench: &mut Bench, request, reason: Refusal| {
        bench.ask(n(2), request);
        let told = Right(Notice::Refused { tx: tx(1), reason });
        assert_eq!(bench.take_notices(n(2)).last(), Some(&told));
    };
    let ready = Request::Vote { tx: tx(1), vote: Vote::Yes };
    refused(&mut bench, Request::Vote { tx: tx(1), vote: Vote::No }, Refusal::NoVoteWanted);
    refused(&mut bench, Request::Done { tx: tx(1) }, Refusal::NotDecided);
    assert_eq!(bench.begin(Mode::PresumedAbort), Ok(tx(1)));
    bench.deliver_round();
    refused(&mut bench, ready, Refusal::AlreadyVoted);
    refused(&mut bench, Request::Done { tx: tx(1) }, Refusal::NotDecided);
    bench.deliver_all();
    refused(&mut bench, Request::QueryOutcome { tx: tx(1) }, Refusal::AlreadyFinished);
}

#[test]
fn a_request_about_an_impossible_transaction_writes_nothing() {
    let mut bench = Bench::new(2);
    let before = bench.node(n(2)).records_written;
    for (coordinator, number) in [(C, 0), (n(2), 1), (n(99), 1)] {
        let tx = TxId { coordinator, number };
        bench.ask(n(2), Request::QueryOutcome { tx });
        let told = Right(Notice::Refused { tx, reason: Refusal::AlreadyFinished });
        assert_eq!(bench.take_notices(n(2)).last(), Some(&told));
    }
    assert_eq!(bench.node(n(2)).records_written, before);
    bench.restart(n(2));
}
