//! Invalid messages are rejected with a notice, and change nothing.

use quorate::commit::tcc::{coordinator, service};
use quorate::commit::{Outcome, Rejection, TxId};
use quorate::either::Notice::{Left, Right};
use quorate::id::NodeId;
use quorate_core::internal::hidden::tcc::Message;

use crate::bench::{Bench, C, Work, n, tx};

fn rejected_by_service(bench: &mut Bench, from: NodeId, message: Message<Work>) -> Option<Rejection> {
    let (before, _) = (bench.service(n(2)).clone(), bench.take_notices(n(2)));
    bench.deliver_to(n(2), from, message);
    assert_eq!(*bench.service(n(2)), before);
    match bench.take_notices(n(2))[..] {
        [Right(service::Notice::Rejected { from: named, reason })] if named == from => Some(reason),
        _ => None,
    }
}

fn rejected_by_coordinator(bench: &mut Bench, from: NodeId, message: Message<Work>) -> Option<Rejection> {
    let (before, _) = (bench.coordinator().clone(), bench.take_notices(C));
    bench.deliver_to(C, from, message);
    assert_eq!(*bench.coordinator(), before);
    match bench.take_notices(C)[..] {
        [Left(coordinator::Notice::Rejected { from: named, reason })] if named == from => Some(reason),
        _ => None,
    }
}

#[test]
fn a_service_accepts_messages_of_its_coordinator_only() {
    let mut bench = Bench::new(2);
    let begun = bench.begin();
    let mut rejected = |from, message| rejected_by_service(&mut bench, from, message);
    assert_eq!(rejected(n(3), Message::Confirm { tx: begun }), Some(Rejection::WrongCoordinator));
    assert_eq!(rejected(n(9), Message::Confirm { tx: begun }), Some(Rejection::NotAMember));
    assert_eq!(
        rejected(C, Message::Confirm { tx: begun }),
        Some(Rejection::Contradiction),
        "no reservation to confirm"
    );
    assert_eq!(rejected(C, Message::Cancel { tx: tx(0) }), Some(Rejection::NeverBegun));
    assert_eq!(rejected(n(3), Message::Stuck { tx: begun }), Some(Rejection::Misdirected));
    assert_eq!(
        rejected(C, Message::Done { tx: begun, heuristic_outcome: None }),
        Some(Rejection::Misdirected)
    );
    assert_eq!(rejected(C, Message::Tried { tx: begun, reserved: true }), Some(Rejection::Misdirected));
}

#[test]
fn a_coordinator_accepts_messages_of_its_services_only() {
    let mut bench = Bench::new(2);
    let begun = bench.begin();
    let foreign = TxId { coordinator: n(3), number: 1 };
    let tried = |tx| Message::Tried { tx, reserved: true };
    let mut rejected = |from, message| rejected_by_coordinator(&mut bench, from, message);
    assert_eq!(rejected(n(9), tried(begun)), Some(Rejection::NotAMember));
    assert_eq!(rejected(n(2), tried(tx(7))), Some(Rejection::NeverBegun));
    assert_eq!(rejected(n(2), tried(foreign)), Some(Rejection::WrongCoordinator));
    assert_eq!(rejected(n(2), Message::Stuck { tx: foreign }), Some(Rejection::WrongCoordinator));
    assert_eq!(rejected(n(2), Message::Stuck { tx: tx(7) }), None, "the transaction may have ended");
    assert_eq!(rejected(n(2), Message::Confirm { tx: begun }), Some(Rejection::Misdirected));
    assert_eq!(rejected(n(2), Message::Try { tx: begun, work: 1 }), Some(Rejection::Misdirected));
}

#[test]
fn a_cancel_after_a_confirmation_is_rejected() {
    let mut bench = Bench::new(2);
    let begun = bench.begin();
    bench.deliver_all();
    let told = rejected_by_service(&mut bench, C, Message::Cancel { tx: begun });
    assert_eq!(told, Some(Rejection::Contradiction));
    assert_eq!(bench.decided(), [(begun, Outcome::Commit)]);
}
