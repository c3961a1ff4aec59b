//! The event store on three nodes: failovers, compactions, new members and backups.

use std::thread;

use quorate::driver::events::EventNode;
use quorate::events::{EventError, EventPosition, ExpectedVersion, StoredEvent, StreamVersion};
use quorate::id::ClusterId;

use crate::fixture::{Cluster, Host, PATIENCE, event, eventually, small_limits, take};

const START: EventPosition = EventPosition::START;

/// Appends 3 events to each of 4 streams, `rounds` times. Returns all events of the store.
fn fill(node: &EventNode, rounds: u64) -> Vec<StoredEvent> {
    for round in 0..rounds {
        let append = |stream| node.append(stream, ExpectedVersion::Any, (0..3).map(|_| event(round)));
        for reply in ["a", "b", "c", "d"].map(append) {
            reply.wait().unwrap();
        }
    }
    node.read_all(START, usize::MAX).wait().unwrap()
}

#[track_caller]
fn assert_has(node: &EventNode, all: &[StoredEvent]) {
    assert_eq!(take(&mut node.subscribe(START), all.len()), all);
    let of_b: Vec<_> = all.iter().filter(|it| &*it.stream == "b").cloned().collect();
    assert_eq!(node.read_stream("b", StreamVersion::EMPTY, usize::MAX).wait().unwrap(), of_b);
}

fn has_snapshot(node: &EventNode) -> bool {
    node.service().status().wait().unwrap().snapshot.0 > 0
}

#[test]
fn history_survives_compactions_restarts_and_new_members() {
    let mut cluster = Cluster::new();
    cluster.nodes[0].set_limits(small_limits()).wait().unwrap();
    fill(&cluster.nodes[0], 5);
    cluster.nodes[2].close().unwrap();
    let all = fill(&cluster.nodes[1], 30);
    assert!(all.iter().map(|it| it.position.0).eq(1..=420));
    eventually("the logs are compacted", || cluster.nodes[..2].iter().all(has_snapshot));

    // The cursor is ahead of this node, which needs a snapshot.
    cluster.restart(2);
    assert_eq!(take(&mut cluster.nodes[2].subscribe(all[400].position), 19), all[401..]);
    (0..3).for_each(|node| cluster.restart(node));
    cluster.nodes.iter().for_each(|node| assert_has(node, &all));

    let host = Host::new(ClusterId(1), 4);
    let new = host.join(&cluster.nodes);
    let all = fill(&new, 2);
    assert_has(&new, &all);
    new.close().unwrap();
    assert_has(&host.start(host.setup(&[]).joining()), &all);
}

#[test]
fn a_failover_loses_and_repeats_nothing() {
    let cluster = Cluster::new();
    cluster.nodes[0].set_limits(small_limits()).wait().unwrap();
    let leader = cluster.leader();
    let others = [1, 2].map(|offset| &cluster.nodes[(leader + offset) % 3]);
    let mut first = cluster.nodes[leader].subscribe(START);
    let (seen, acknowledged) = thread::scope(|scope| {
        let write = |node: &EventNode| -> Vec<_> {
            let append = |event: quorate::events::NewEvent| {
                (node.append("a", ExpectedVersion::Any, [event.clone()]).wait().unwrap().position, event.id)
            };
            (0..40).map(event).map(append).collect()
        };
        let writers = others.map(|node| scope.spawn(move || write(node)));
        let mut seen = take(&mut first, 10);
        cluster.nodes[leader].close().unwrap();
        seen.extend(take(&mut others[0].subscribe(seen[9].position), 70));
        (seen, writers.map(|writer| writer.join().unwrap()))
    });
    let mut acknowledged = acknowledged.concat();
    acknowledged.sort_unstable();
    assert_eq!(seen.iter().map(|it| (it.position, it.id)).collect::<Vec<_>>(), acknowledged);
    assert_eq!(others[1].stream_version("a").wait(), Ok(StreamVersion(80)));
}

/// Sends a position to a JSON parser that has only 64-bit floats, and reads what it returns.
#[allow(clippy::cast_possible_truncation, reason = "the float is a whole number")]
fn through_javascript(position: EventPosition) -> EventPosition {
    let sent = serde_json::to_value(position).unwrap();
    serde_json::from_value(sent.as_f64().map_or(sent, |rounded| (rounded as u64).into())).unwrap()
}

#[test]
fn a_restore_has_all_events_and_refuses_lost_cursors() {
    let (cluster, files) = (Cluster::new(), tempfile::tempdir().unwrap());
    let backup = files.path().join("backup");
    cluster.nodes[0].set_limits(small_limits()).wait().unwrap();
    let saved = fill(&cluster.nodes[0], 10);
    cluster.nodes[1].service().backup(&backup, |_, _| {}).unwrap();
    let (retained, lost) = (saved[119].position, fill(&cluster.nodes[0], 1)[131].position);
    drop(cluster);

    let mut first = Host::new(ClusterId(0), 1);
    first.cluster = EventNode::restore(&backup, first.data()).unwrap().founder.cluster;
    let node = EventNode::open(first.data()).unwrap();
    assert_has(&node, &saved);
    let mut resumed = node.subscribe(retained);
    let all = fill(&node, 2);
    assert_eq!(take(&mut resumed, 24), all[120..]);
    assert!(all[120].position > lost);
    for event in &all {
        assert_eq!(through_javascript(event.position), event.position);
    }
    let error = EventError::PositionLost { position: lost, retained };
    assert_eq!(node.read_all(lost, 1).wait(), Err(error.clone()));
    assert_eq!(node.subscribe_stream("a", lost).recv_timeout(PATIENCE), Ok(Some(Err(error))));
    node.close().unwrap();

    let (node, second) = (first.start(first.setup(&[])), Host::new(first.cluster, 2));
    assert_has(&second.join(std::slice::from_ref(&node)), &all);
    node.close().unwrap();
}
