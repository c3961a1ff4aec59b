//! The limits of memory and of the log, and invalid configurations.

use std::time::Duration;

use quorate::durable::JOURNAL;
use quorate::id::{ClusterId, NodeId};
use quorate::leaderless::{Config, Error, Notice, Request, Status};
use quorate_core::internal::hidden::leaderless::Timer;

use crate::fixture::{A, B, C, Fixture, ID, put};

#[test]
fn each_limit_has_its_answer() {
    let mut fixture = Fixture::new(3, |config| {
        (config.max_keys, config.max_entry_bytes, config.max_stored_bytes, config.max_operations) =
            (2, 20, 25, 1);
    });
    assert_eq!(fixture.write(A, 1, Some("thirteen byte")), Err(Error::TooLarge { bytes: 21, limit: 20 }));
    // Deleting a key that never existed takes no room.
    for (key, value) in [(9, None), (1, Some("x")), (2, Some("x")), (2, None)] {
        fixture.write(A, key, value).unwrap();
    }
    let full = Err(Error::Full { keys: 2, bytes: 17 });
    assert_eq!((fixture.write(A, 3, Some("")), fixture.write(A, 2, Some("nine byte"))), (full, full));
    assert_eq!((fixture.get(B, 3), fixture.write(A, 2, Some("8 bytes."))), (Ok(None), Ok(())));
    fixture.cluster.request(A, put(1, "y"));
    fixture.cluster.request(A, put(1, "z"));
    fixture
        .cluster
        .expect_notice(A, |it| *it == Notice::Written { id: ID, result: Err(Error::Busy { limit: 1 }) });
}

#[test]
fn full_members_still_read_delete_and_rebuild() {
    let mut fixture = Fixture::new(3, |config| config.max_keys = 1);
    for (down, writer, key) in [(C, A, 1), (A, C, 2)] {
        fixture.cluster.crash(down, 0);
        fixture.write(writer, key, Some("x")).unwrap();
        fixture.cluster.restart(down);
    }
    assert_eq!((fixture.get(C, 1), fixture.write(A, 2, None)), (Ok(Some("x".into())), Ok(())));
    fixture.empty(B);
    fixture.cluster.request(B, Request::Rebuild);
    fixture.settle();
    assert_eq!(fixture.cluster.machine(B).status(), Status::Counting);
}

#[test]
fn a_hung_disk_does_not_fill_the_memory() {
    let mut fixture = Fixture::new(3, |config| config.max_backlog_bytes = 10_000);
    fixture.cluster.node_mut(C).disk_works = false;
    (0..200).for_each(|key| fixture.write(A, key, Some("x")).unwrap());
    let waiting = fixture.cluster.node(C).ledger.pending().count();
    assert!(waiting <= 10_000 / 64, "{waiting} effects wait");
    assert_eq!(fixture.get(C, 199), Err(Error::DiskBehind));
    fixture.cluster.node_mut(C).disk_works = true;
    fixture.cluster.carry_out(C);
    assert_eq!(fixture.get(C, 199), Ok(Some("x".into())));
}

#[test]
fn a_burst_of_large_values_is_repeated_late_but_in_time() {
    let mut fixture = Fixture::new(3, |_| {});
    let large = "x".repeat(200_000);
    fixture.write(A, 1, Some(&large)).unwrap();
    (0..200).for_each(|_| fixture.cluster.request(A, Request::Get { id: ID, key: 1 }));
    fixture.cluster.deliver_except(|_, _, _| true);
    for interval in 0..20 {
        fixture.cluster.fire(A, Timer::Retry);
        assert!(!fixture.cluster.deliver_one(), "a repetition in interval {interval}");
    }
    fixture.settle();
    let read = Notice::Read { id: ID, result: Ok(Some(large)) };
    assert_eq!(fixture.cluster.take_notices(A).iter().filter(|it| **it == read).count(), 200);
}

#[test]
fn one_large_busy_value_does_not_fill_the_log() {
    let mut fixture = Fixture::new(1, |config| config.set_log_slack_bytes(0));
    (1..=200).for_each(|key| fixture.write(A, key, Some("small")).unwrap());
    let (large, entry_bytes) = ("x".repeat(5000), |value: usize| value + 8 + 64);
    let live = 200 * entry_bytes(5) + entry_bytes(5000);
    for round in 0..100 {
        fixture.write(A, 0, Some(&large)).unwrap();
        let log = fixture.cluster.disk(A).log(JOURNAL);
        let bytes: usize = log.map(|(_, it)| entry_bytes(it.version.value.as_ref().unwrap().len())).sum();
        assert!(bytes <= 3 * live, "{bytes} bytes in round {round}");
        if round % 30 == 0 {
            fixture.cluster.crash(A, 0);
            fixture.cluster.restart(A);
        }
    }
    assert!((1..=200).all(|key| fixture.local(A, key) == Some("small")));
}

#[test]
fn weak_or_invalid_settings_are_refused_by_name() {
    type Change = fn(&mut Config);
    let cases: [(Change, &str); 7] = [
        (|it| it.quorums.read = 1, "choose Consistency::Eventual"),
        (|it| (it.quorums.read, it.quorums.write) = (3, 1), "quorums.write is 1"),
        (|it| it.quorums.write = 4, "quorums.write is 4"),
        (|it| it.quorums.members.push(NodeId(3)), "each node once"),
        (|it| it.quorums.members.clear(), "members has 0"),
        (|it| it.max_keys = 0, "max_keys is 0"),
        (|it| it.timeout = Duration::ZERO, "timeout is 0"),
    ];
    for (change, expected) in cases {
        let mut config = Config::new(ClusterId(1), [C, A, B]);
        config.validate().unwrap();
        change(&mut config);
        let refusal = config.validate().unwrap_err().to_string();
        assert!(refusal.contains(expected), "{refusal}");
    }
}
