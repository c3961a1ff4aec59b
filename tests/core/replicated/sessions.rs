//! Client sessions: retries, limits and expiry.

use quorate::replicated::Error::{NotApplied, Unknown};
use quorate::replicated::{Cause, Request, SessionId};

use crate::bench::{Bench, ID, item};

#[test]
fn each_number_runs_once_in_any_order() {
    let mut bench = Bench::new(|_| {});
    let session = bench.open(bench.follower);
    for node in bench.cluster.ids() {
        assert_eq!(bench.numbered(node, session, 1, 0), Ok(1));
        assert_eq!(bench.numbered(node, session, 0, 0), Ok(2));
    }
}

#[test]
fn a_full_session_refuses_and_drops_no_response() {
    let mut bench = Bench::new(|config| config.sessions.max_responses = 1);
    let (node, session) = (bench.other, bench.open(bench.leader));
    assert_eq!(bench.numbered(node, session, 0, 0), Ok(1));
    assert_eq!(bench.numbered(node, session, 1, 0), Err(Unknown(Cause::SessionFull)));
    assert_eq!(bench.numbered(node, session, 0, 0), Ok(1));
    assert_eq!(bench.numbered(node, session, 1, 1), Ok(2));
    assert_eq!(bench.numbered(node, session, 0, 0), Err(Unknown(Cause::Acknowledged)));
}

#[test]
fn a_session_expires_only_when_unused() {
    let mut bench = Bench::new(|config| config.sessions.timeout_ms = 3000);
    let (node, session) = (bench.other, bench.open(bench.leader));
    for _ in 0..3 {
        bench.wait(3);
        assert_eq!(bench.numbered(node, session, 0, 0), Ok(1));
    }
    bench.wait(5);
    for session in [session, SessionId(999)] {
        assert_eq!(bench.numbered(node, session, 1, 0), Err(Unknown(Cause::SessionExpired)));
    }
    assert_eq!(bench.read(node), Ok(1));
}

#[test]
fn log_time_stands_still_without_a_leader() {
    let mut bench = Bench::new(|config| config.sessions.timeout_ms = 8000);
    let session = bench.open(bench.leader);
    bench.wait(2);
    bench.cluster.network.cut_off.extend([bench.leader, bench.follower]);
    bench.wait(60);
    bench.cluster.network.heal();
    bench.wait(3);
    assert_eq!(bench.numbered(bench.other, session, 0, 0), Ok(1));
}

#[test]
fn a_node_replaces_its_own_expired_session() {
    let mut bench = Bench::new(|config| config.sessions.timeout_ms = 2000);
    for expected in 1..=5 {
        assert_eq!(bench.write(bench.follower, item()), Ok(expected));
        bench.wait(expected as u64);
    }
}

#[test]
fn clients_cannot_take_the_sessions_for_forwarding() {
    let mut bench = Bench::new(|config| config.sessions.max_sessions = 1);
    let first = bench.open(bench.follower);
    bench.cluster.request(bench.follower, Request::CloseSession(first));
    assert_ne!(bench.open(bench.follower), first);
    bench.cluster.request(bench.other, Request::OpenSession { id: ID });
    assert_eq!(bench.result(bench.other), Err(NotApplied(Cause::TooManySessions)));
    assert_eq!(bench.write(bench.other, item()), Ok(1));
}

#[test]
fn a_released_session_stays_usable_for_its_timeout() {
    let mut bench = Bench::new(|_| {});
    let node = bench.follower;
    let session = bench.open(node);
    bench.cluster.request(node, Request::ReleaseSession(session));
    bench.wait(50);
    assert_eq!(bench.numbered(node, session, 0, 0), Ok(1));
}

#[test]
fn a_released_session_makes_room_also_after_a_restore() {
    let mut bench = Bench::new(|config| {
        crate::snapshots::compacting(config);
        config.sessions.max_sessions = 2;
    });
    let node = bench.leader;
    let (held, released) = (bench.open(node), bench.open(node));
    bench.cluster.request(node, Request::ReleaseSession(released));
    (1..=9).for_each(|expected| assert_eq!(bench.write(node, item()), Ok(expected)));
    bench.cluster.restart(bench.other);
    let new = bench.open(node);
    assert!(bench.cluster.nodes.values().all(|node| node.machine.sessions().eq([held, new])));
}

#[test]
fn a_command_that_is_too_large_ends_its_retries() {
    let mut bench = Bench::new(|config| config.raft.max_command_bytes = 3);
    let session = bench.open(bench.leader);
    assert!(!bench.numbered(bench.leader, session, 0, 0).unwrap_err().is_transient());
    assert!(Unknown(Cause::TimedOut).is_transient());
}
