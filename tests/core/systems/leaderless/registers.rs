//! Reads, writes and read repair.

use quorate::leaderless::{Consistency, Error, Notice, Request};
use quorate_core::internal::hidden::leaderless::Body;

use crate::fixture::{A, B, C, Fixture, ID, put};

#[test]
fn no_timer_is_needed_when_any_one_of_three_dies() {
    for (dead, writer, reader) in [(A, B, C), (B, C, A), (C, A, B)] {
        let Fixture { mut cluster, .. } = Fixture::new(3, |_| {});
        cluster.request(writer, put(1, "x"));
        cluster.deliver_one();
        cluster.crash(dead, 0);
        // Only messages are delivered: no time passes.
        cluster.deliver_all();
        cluster.expect_notice(writer, |it| *it == Notice::Written { id: ID, result: Ok(()) });
        cluster.request(reader, Request::Get { id: ID, key: 1 });
        cluster.deliver_all();
        cluster.expect_notice(reader, |it| *it == Notice::Read { id: ID, result: Ok(Some("x".into())) });
        assert!(cluster.node(reader).timers().is_empty());
    }
}

#[test]
fn a_read_repairs_every_member_that_replies() {
    for (reader, read, consistency) in
        [(A, 2, Consistency::Linearizable), (C, 2, Consistency::Regular), (C, 1, Consistency::Eventual)]
    {
        let mut fixture =
            Fixture::new(3, |it| (it.quorums.read, it.quorums.consistency) = (read, consistency));
        fixture.cluster.crash(C, 0);
        fixture.write(A, 1, Some("x")).unwrap();
        fixture.cluster.restart(C);
        assert_eq!(fixture.local(C, 1), None);
        fixture.get(reader, 1).unwrap();
        assert_eq!(fixture.local(C, 1), Some("x"), "{consistency:?}");
    }
}

#[test]
fn a_member_that_missed_a_deletion_does_not_undo_it() {
    let mut fixture = Fixture::new(3, |config| config.set_log_slack_bytes(0));
    fixture.write(A, 1, Some("x")).unwrap();
    fixture.cluster.crash(C, 0);
    fixture.write(A, 1, None).unwrap();
    (0..20).for_each(|_| fixture.write(A, 2, Some("compacts the log")).unwrap());
    fixture.cluster.crash(A, 0);
    fixture.cluster.crash(B, 0);
    fixture.cluster.restart(B);
    fixture.cluster.restart(C);
    assert_eq!(fixture.get(C, 1), Ok(None));
}

#[test]
fn a_write_is_in_doubt_only_after_its_first_phase() {
    let mut fixture = Fixture::new(3, |_| {});
    fixture.cluster.request(A, put(1, "x"));
    fixture.cluster.deliver_except(|_, _, message| matches!(message.body, Body::Write { .. }));
    fixture.cluster.crash(B, 0);
    fixture.cluster.crash(C, 0);
    fixture.settle();
    fixture.cluster.expect_notice(A, |it| *it == Notice::Written { id: ID, result: Err(Error::InDoubt) });
    assert_eq!(fixture.write(A, 2, Some("y")), Err(Error::NoQuorum));
    assert_eq!(fixture.get(A, 1), Err(Error::NoQuorum));
    fixture.cluster.restart(B);
    assert_eq!((fixture.get(B, 1), fixture.get(B, 2)), (Ok(Some("x".into())), Ok(None)));
}

#[test]
fn lost_messages_are_repeated() {
    let mut fixture = Fixture::new(3, |_| {});
    fixture.cluster.request(A, put(1, "x"));
    fixture.cluster.deliver_except(|_, _, _| true);
    fixture.settle();
    fixture.cluster.expect_notice(A, |it| *it == Notice::Written { id: ID, result: Ok(()) });
}
