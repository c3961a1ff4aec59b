//! The event store in one directory.

use quorate::driver::events::EventNode;
use quorate::driver::{StartError, StoreError};
use quorate::events::{Append, EventError, EventPosition, ExpectedVersion, NewEvent, StreamVersion};
use quorate::id::ClusterId;
use quorate::wire::Encoding;

use crate::fixture::{Host, PATIENCE, event, patient_node, small_limits, take};

const START: EventPosition = EventPosition::START;
const ANY: ExpectedVersion = ExpectedVersion::Any;

#[test]
fn events_and_their_ids_survive_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let node = EventNode::open(&directory).unwrap();
    let events = [event(1).metadata("by Ada"), event(2)];
    let first = node.append("a", StreamVersion::EMPTY, events.clone()).wait().unwrap();
    let again = EventNode::open(&directory);
    assert!(matches!(again, Err(StartError::Store(StoreError::Locked { .. }))), "{again:?}");
    node.close().unwrap();

    let node = EventNode::open(&directory).unwrap();
    let retry = node.append("a", StreamVersion::EMPTY, events.clone()).wait().unwrap();
    assert_eq!((first.is_repeat, retry.is_repeat, retry.position), (false, true, first.position));
    let conflict = EventError::Conflict { expected: StreamVersion::EMPTY, actual: StreamVersion(2) };
    assert_eq!(node.append("a", StreamVersion::EMPTY, [event(3)]).wait(), Err(conflict));
    let read = node.read_stream("a", StreamVersion::EMPTY, usize::MAX).wait().unwrap();
    let read = read.into_iter().map(|it| NewEvent::with_id(it.id, it.kind, it.data).metadata(it.metadata));
    assert_eq!(read.collect::<Vec<_>>(), events);
    assert_eq!(node.stream_version("a").wait(), Ok(StreamVersion(2)));
}

#[test]
fn the_largest_append_fits_and_a_larger_one_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let node = patient_node(directory.path());
    let stream = "s".repeat(Append::MAX_STREAM_BYTES);
    let mut events: Vec<_> = (1..Append::MAX_EVENTS)
        .map(|_| NewEvent::new("k".repeat(300), [7; 300]).metadata([8; 300]))
        .collect();
    events.push(NewEvent::new("", vec![9; Append::MAX_BYTES - 900 * events.len()]));
    node.append(&stream, ANY, events).wait().unwrap();
    assert_eq!(node.read_all(START, usize::MAX).wait().unwrap().len(), Append::MAX_EVENTS);
    let huge = NewEvent::new("", vec![0; 5_000_000]);
    assert_eq!(node.append("s", ANY, [huge]).wait(), Err(EventError::TooLarge { bytes: 5_000_000 }));
}

#[test]
fn reads_and_subscriptions_begin_at_any_cursor() {
    let directory = tempfile::tempdir().unwrap();
    let node = EventNode::open(&directory).unwrap();
    node.set_limits(small_limits()).wait().unwrap();
    let replies: Vec<_> =
        (0..30).map(|n| node.append(["a", "b", "b"][n % 3], ANY, [event(1), event(2)])).collect();
    replies.into_iter().for_each(|reply| _ = reply.wait().unwrap());
    let all = node.read_all(START, usize::MAX).wait().unwrap();
    assert!(all.iter().map(|it| it.position.0).eq(1..=60));
    for after in [0, 1, 17, 38, 59, 60] {
        let (cursor, rest) = (EventPosition(after as u64), &all[after..]);
        assert_eq!(node.read_all(cursor, 11).wait().unwrap(), rest[..rest.len().min(11)]);
        assert_eq!(take(&mut node.subscribe(cursor), rest.len()), rest);
        let of_b: Vec<_> = rest.iter().filter(|it| &*it.stream == "b").cloned().collect();
        assert_eq!(take(&mut node.subscribe_stream("b", cursor), of_b.len()), of_b);
        let version = StreamVersion(40 - of_b.len() as u64);
        assert_eq!(node.read_stream("b", version, usize::MAX).wait().unwrap(), of_b);
    }
}

#[test]
fn a_cursor_beyond_the_end_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let node = EventNode::open(&directory).unwrap();
    let (last, position) = (node.append("a", ANY, [event(1)]).wait().unwrap().position, EventPosition(2));
    let ahead = EventError::PositionAhead { position, last };
    assert_eq!(node.read_all(position, 1).wait(), Err(ahead.clone()));
    for mut subscription in [node.subscribe(position), node.subscribe_stream("a", position)] {
        assert_eq!(subscription.recv_timeout(PATIENCE), Ok(Some(Err(ahead.clone()))));
        assert_eq!(subscription.recv_timeout(PATIENCE), Ok(None));
    }
    let ahead = EventError::VersionAhead { version: StreamVersion(2), actual: StreamVersion(1) };
    assert_eq!(node.read_stream("a", StreamVersion(2), 1).wait(), Err(ahead));
}

#[test]
fn appends_outlast_a_full_queue_and_a_tiny_window() {
    let directory = tempfile::tempdir().unwrap();
    let mut setup = EventNode::single(ClusterId(1));
    setup.config.max_pending_requests = 4;
    setup.create(&directory).unwrap();
    let node = EventNode::start(setup, &directory).unwrap();
    let mut limits = small_limits();
    limits.id_window = 1;
    node.set_limits(limits).wait().unwrap();
    let replies: Vec<_> = (0..20).map(|n| node.append("a", ANY, [event(n)])).collect();
    replies.into_iter().for_each(|reply| assert!(!reply.wait().unwrap().is_repeat));
    assert_eq!(node.last_position().wait(), Ok(EventPosition(20)));
}

#[test]
fn a_single_node_grows_to_three() {
    let mut first = Host::new(ClusterId(0), 1);
    let node = EventNode::open(first.data()).unwrap();
    node.set_limits(small_limits()).wait().unwrap();
    (0..3).for_each(|_| _ = node.append("a", ANY, (0..10).map(event)).wait().unwrap());
    first.cluster = node.service().health().cluster;
    node.close().unwrap();

    let mut nodes = vec![first.start(first.setup(&[]))];
    let others = [2, 3].map(|id| Host::new(first.cluster, id));
    others.iter().for_each(|host| nodes.push(host.join(&nodes)));
    nodes[2].append("a", StreamVersion(30), [event(30)]).wait().unwrap();
    let all = nodes[0].read_all(START, usize::MAX).wait().unwrap();
    nodes.iter().for_each(|node| assert_eq!(take(&mut node.subscribe(START), 31), all));
    nodes.iter().for_each(|node| node.close().unwrap());

    // Alone, a member could not reach its peers.
    for host in [&first, &others[0]] {
        let opened = EventNode::open(host.data());
        assert!(
            matches!(&opened, Err(StartError::Options(error)) if error.field == "directory"),
            "{opened:?}"
        );
    }
}

#[cfg(feature = "tokio")]
#[test]
fn a_subscription_is_a_stream_for_tasks() {
    use futures_core::Stream;

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let directory = tempfile::tempdir().unwrap();
    runtime.block_on(async {
        let setup = EventNode::single(ClusterId(1)).on_tokio();
        setup.create(&directory).unwrap();
        let node = EventNode::start(setup, &directory).unwrap();
        let mut stream = node.subscribe(START);
        let reader = tokio::spawn(async move {
            let first = std::future::poll_fn(|cx| std::pin::Pin::new(&mut stream).poll_next(cx)).await;
            (first.unwrap().unwrap(), stream.recv_batch().await.unwrap().unwrap())
        });
        node.append("a", ANY, (0..3).map(event)).await.unwrap();
        let (first, rest) = tokio::time::timeout(PATIENCE, reader).await.unwrap().unwrap();
        assert_eq!([vec![first], rest].concat(), node.read_all(START, 9).await.unwrap());
    });
}

#[cfg(feature = "tokio")]
#[test]
fn a_dropped_handle_leaves_no_task() {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    let directory = tempfile::tempdir().unwrap();
    runtime.block_on(async {
        let setup = EventNode::single(ClusterId(1)).on_tokio();
        setup.create(&directory).unwrap();
        let node = EventNode::start(setup, &directory).unwrap();
        node.last_position().await.unwrap();
        let before = runtime.metrics().num_alive_tasks();
        for _ in 0..20 {
            EventNode::from(node.service().clone()).last_position().await.unwrap();
        }
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        assert_eq!(runtime.metrics().num_alive_tasks(), before);
    });
}

#[test]
fn a_position_is_text_in_json_and_a_number_in_stores() {
    /// The type as release 0.1.4 declared it.
    mod old {
        #[derive(serde::Serialize, serde::Deserialize)]
        pub(super) struct EventPosition(pub(super) u64);
    }

    for number in [0, 7, (1 << 60) + 1, u64::MAX] {
        let (position, old) = (EventPosition(number), old::EventPosition(number));
        let json = serde_json::to_string(&position).unwrap();
        assert_eq!(json, format!("\"{number}\""));
        for json in [json, serde_json::to_string(&old).unwrap()] {
            assert_eq!(serde_json::from_str::<EventPosition>(&json).unwrap(), position);
        }
        for encoding in [Encoding::Postcard, Encoding::SelfDescribing, Encoding::Adaptive] {
            let stored = encoding.encode(&old).unwrap();
            assert_eq!(encoding.encode(&position).unwrap(), stored);
            assert_eq!(Encoding::decode(&stored), Ok(position));
        }
    }
    for invalid in ["-1", "1.5", "1e30", r#""""#, r#""seven""#, r#""18446744073709551616""#] {
        assert!(serde_json::from_str::<EventPosition>(invalid).is_err(), "{invalid}");
    }
}
