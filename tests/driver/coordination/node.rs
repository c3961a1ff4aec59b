//! The adapter, on real nodes.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::task::{Context, Wake, Waker};
use std::thread;
use std::time::Duration;

use quorate::coordination::Instance;
use quorate::coordination::keyspace::{
    Compare, Get, KeyEvent, KeyRange, Keyspace, KeyspaceError, LeaseId, Put, Revision, Txn,
};
use quorate::driver::coordination::{CoordinationError, KeyspaceCall, KeyspaceNode, Watch};
use quorate::driver::service::Setup;
use quorate::id::{ClusterId, NodeId};
use quorate::replicated::Error;

use crate::fixture::{Fixture, PATIENCE, STOPPED, eventually};

const HOUR: Duration = Duration::from_secs(3600);

fn next_events(watch: &mut Watch, count: usize) -> Vec<KeyEvent> {
    let mut events = Vec::new();
    while events.len() < count {
        events.extend(watch.wait_timeout(PATIENCE).expect("an event").unwrap().events);
    }
    events
}

fn is_compacted(watch: &mut Watch) -> bool {
    matches!(
        watch.wait_timeout(PATIENCE),
        Some(Err(CoordinationError::Refused(KeyspaceError::Compacted { .. })))
    )
}

#[test]
fn a_directory_retains_its_keys_and_history() {
    let directory = tempfile::tempdir().unwrap();
    let node = KeyspaceNode::open(directory.path().join("new")).unwrap();
    let first = node.put("a", "1").wait().unwrap();
    let swap =
        Txn::new().when(Compare::modified_at("a", first)).then(Put::new("a", "2")).otherwise(Get::new("a"));
    assert!(node.txn(swap.clone()).wait().unwrap().succeeded);
    assert!(KeyspaceNode::open(directory.path().join("new")).is_err(), "the directory is in use");
    node.close().unwrap();

    let node = KeyspaceNode::open(directory.path().join("new")).unwrap();
    assert_eq!(node.txn(swap).wait().unwrap().found(0).unwrap().entries[0].value(), b"2");
    assert_eq!(node.range(Get::prefix("").at(first)).wait().unwrap().entries[0].value(), b"1");
    assert_eq!(node.delete(KeyRange::all()).wait(), Ok(1));
    assert_eq!(node.get("a").wait(), Ok(None));
    node.close().unwrap();
}

#[test]
fn close_releases_what_was_dropped_and_nothing_else() {
    let directory = tempfile::tempdir().unwrap();
    let node = KeyspaceNode::open(&directory).unwrap().with_retry_timeout(PATIENCE);
    let lease = node.keep_alive(HOUR).wait().unwrap();
    node.execute(Put::new("me", "up").lease(lease.id())).wait().unwrap();
    let guards: Vec<_> = (0..20).map(|n| node.lock(n.to_string()).ttl(HOUR).wait().unwrap()).collect();
    let registration = node.register("shop", Instance::new("a:1")).wait().unwrap();
    let held = node.lock("held").ttl(HOUR).wait().unwrap();
    drop((lease, guards, registration));
    node.close().unwrap();

    let node = KeyspaceNode::open(&directory).unwrap();
    let left = node.range(Get::prefix("")).wait().unwrap().entries;
    assert_eq!(left.iter().map(|entry| entry.key()).collect::<Vec<_>>(), [held.key()]);
    node.close().unwrap();
}

#[test]
fn a_write_that_was_never_sent_is_not_applied() {
    let directory = tempfile::tempdir().unwrap();
    let node = KeyspaceNode::open(&directory).unwrap();
    let is_not_applied = |bytes| {
        matches!(
            node.put("a", vec![0; bytes]).wait(),
            Err(CoordinationError::Unavailable(Error::NotApplied(_)))
        )
    };
    assert!(is_not_applied(2 << 20));
    node.close().unwrap();
    assert!(is_not_applied(1));
}

#[test]
fn a_burst_waits_for_its_turn_and_leaves_room_for_renewals() {
    let cluster = Fixture::new(1);
    let node = &cluster.nodes[0];
    let lease = node.grant(HOUR).wait().unwrap();
    let begin = |n: u32| node.put(n.to_string(), "").wait_timeout(Duration::ZERO);
    let mut calls: Vec<_> = (0..3000).filter_map(|n| begin(n).err()).collect();
    assert_eq!(node.renew(lease).wait(), Ok(HOUR));
    let written = || node.status().wait().unwrap().keys;
    // Nobody polls the pending calls, so none of them makes room for another.
    assert!(written() <= 3000 - calls.len() as u64 + 1024, "{} were sent at once", written());
    let last = calls.pop().unwrap();
    drop(calls);
    last.wait().unwrap();
}

#[test]
fn writes_run_once_and_watches_go_on_when_the_leader_stops() {
    let mut cluster = Fixture::new(3);
    let leader = cluster.leader();
    let follower = cluster.nodes[(leader + 1) % 3].clone();
    let mut watch = cluster.nodes[leader].watch("counter").wait().unwrap();
    let mut events = Vec::new();
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| (0..50).for_each(|_| _ = follower.put("counter", "").wait().unwrap()));
        }
        events = next_events(&mut watch, 10);
        cluster.stop(leader);
    });
    assert_eq!(follower.get("counter").wait().unwrap().unwrap().version(), 200);

    // The restarted node has not reached the cursor yet.
    cluster.restart(leader);
    let mut watch = cluster.nodes[leader].watch_from("counter", events.last().unwrap().revision().next());
    events.extend(next_events(&mut watch, 200 - events.len()));
    assert!(events.iter().map(|event| event.entry.version()).eq(1..=200));
}

#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, SeqCst);
    }
}

#[test]
fn a_write_wakes_exactly_the_watchers_of_its_key() {
    let cluster = Fixture::new(1);
    let node = &cluster.nodes[0];
    let ends: [&[u8]; 8] = [b"", b"\0", b"a", b"a\xff", b"ab", b"ac", b"b", b"\xff"];
    let ranges: Vec<_> =
        ends[1..].iter().flat_map(|start| ends.map(|end| KeyRange::new(*start, end))).collect();
    for key in &ends[1..] {
        let mut watches = Vec::new();
        for keys in &ranges {
            let (mut watch, wakes) = (node.watch(keys.clone()).wait().unwrap(), Arc::new(Wakes::default()));
            eventually("the start", || watch.progress());
            assert!(watch.poll_next(&mut Context::from_waker(&Arc::clone(&wakes).into())).is_pending());
            watches.push((keys, watch, wakes));
        }
        let revision = node.put(*key, "").wait().unwrap();
        for (keys, mut watch, wakes) in watches {
            if keys.contains(key) {
                eventually("the wake-up", || (wakes.0.load(SeqCst) == 1).then_some(()));
                assert_eq!(watch.progress(), None, "progress must not overtake the event");
                assert_eq!(next_events(&mut watch, 1)[0].revision(), revision);
            }
            eventually("progress", || watch.progress().filter(|progress| *progress == revision));
            assert_eq!(wakes.0.load(SeqCst), usize::from(keys.contains(key)), "{keys:?}");
        }
    }
}

#[test]
fn writes_wake_none_of_ten_thousand_idle_watchers() {
    let cluster = Fixture::new(1);
    let node = &cluster.nodes[0];
    let wakes = Arc::new(Wakes::default());
    let waker = Arc::clone(&wakes).into();
    let from = node.put("other", "").wait().unwrap().next();
    let keys = |number| match number % 2 {
        0 => KeyRange::key(format!("idle/{number}")),
        _ => KeyRange::prefix(format!("idle/{number}/")),
    };
    let mut watches: Vec<_> = (0..10_000).map(|number| node.watch_from(keys(number), from)).collect();
    for watch in &mut watches {
        eventually("the start", || watch.progress());
        assert!(watch.poll_next(&mut Context::from_waker(&waker)).is_pending());
    }

    for number in 10_000..10_050 {
        node.put(format!("idle/{number}/key"), "").wait().unwrap();
    }
    let last = node.put("idle/7/key", "").wait().unwrap();
    eventually("the wake-up", || (wakes.0.load(SeqCst) > 0).then_some(()));
    assert_eq!(next_events(&mut watches[7], 1)[0].revision(), last);
    assert!(watches.iter().all(|watch| watch.progress() == Some(last)));
    assert_eq!(wakes.0.load(SeqCst), 1);
}

#[test]
fn a_hand_over_wakes_one_of_many_waiting_locks() {
    let cluster = Fixture::new(1);
    let node = &cluster.nodes[0];
    let guard = node.lock("door").ttl(HOUR).wait().unwrap();
    let wakes = Arc::new(Wakes::default());
    let waker = Arc::clone(&wakes).into();
    let mut waiters: Vec<_> = (0..100).map(|_| node.lock("door").ttl(HOUR).into_future()).collect();
    for waiter in &mut waiters {
        assert!(Pin::new(waiter).poll(&mut Context::from_waker(&waker)).is_pending());
    }
    eventually("the queue", || (node.range(Get::prefix("door/")).wait().unwrap().count == 101).then_some(()));

    node.put("other", "").wait().unwrap();
    assert_eq!(wakes.0.load(SeqCst), 0);
    guard.release().wait().unwrap();
    eventually("the wake-up", || (wakes.0.load(SeqCst) > 0).then_some(()));
    node.put("other", "").wait().unwrap();
    assert_eq!(wakes.0.load(SeqCst), 1);
}

#[test]
fn a_compaction_ends_only_the_watches_that_lose_events() {
    let cluster = Fixture::new(1);
    let node = &cluster.nodes[0];
    let [mut quiet, mut slow] = ["quiet", "busy"].map(|key| node.watch(key).wait().unwrap());
    eventually("the start", || quiet.progress());
    let first = node.put("busy", "1").wait().unwrap();
    let last = node.put("busy", "2").wait().unwrap();
    eventually("progress", || quiet.progress().filter(|progress| *progress == last));
    node.compact(last).wait().unwrap();

    assert!(is_compacted(&mut node.watch_from("busy", first)));
    assert!(is_compacted(&mut slow) && is_compacted(&mut slow));
    assert_eq!(
        next_events(&mut node.watch_from("busy", last), 1)[0].previous.as_ref().unwrap().value(),
        b"1"
    );
    let mut future = node.watch_from("quiet", Revision(last.0 + 2));
    node.put("quiet", "1").wait().unwrap();
    node.put("quiet", "2").wait().unwrap();
    assert_eq!(next_events(&mut quiet, 2).len(), 2);
    assert_eq!(next_events(&mut future, 1)[0].entry.value(), b"2");
}

#[test]
fn a_watch_pages_through_a_long_history() {
    let cluster = Fixture::new(1);
    let node = &cluster.nodes[0];
    for _ in 0..80 {
        node.txn((0..128u8).fold(Txn::new(), |txn, key| txn.then(Put::new([key], "")))).wait().unwrap();
    }
    node.put("last", "").wait().unwrap();
    let events = next_events(&mut node.watch_from(&[7], Revision(1)), 80);
    assert!(events.iter().map(|event| event.entry.version()).eq(1..=80));
    assert_eq!(next_events(&mut node.watch_from("last", Revision(1)), 1).len(), 1);
}

#[test]
fn concurrent_renewals_share_entries() {
    let cluster = Fixture::new(1);
    let node = &cluster.nodes[0];
    let leases = [node.grant(HOUR).wait().unwrap(), LeaseId(1)];
    let before = node.service().applied();
    let mut calls: Vec<_> = (0..2000).map(|at| node.renew(leases[at % 2])).collect();
    let poll = |call: &mut KeyspaceCall<_>| Pin::new(call).poll(&mut Context::from_waker(Waker::noop()));
    let polled: Vec<_> = calls.iter_mut().map(poll).collect();
    for (at, (call, polled)) in calls.into_iter().zip(polled).enumerate() {
        let result = if let std::task::Poll::Ready(result) = polled { result } else { call.wait() };
        assert_eq!(result.ok(), [Some(HOUR), None][at % 2]);
    }
    assert!(node.service().applied().0 - before.0 < 2000);
}

#[test]
fn a_stop_ends_watches_and_calls() {
    let cluster = Fixture::new(1);
    let node = &cluster.nodes[0];
    let (mut watch, lease) = (node.watch("a").wait().unwrap(), node.keep_alive(HOUR).wait().unwrap());
    cluster.stop(0);
    assert!(matches!(watch.wait_timeout(PATIENCE), Some(Err(CoordinationError::Unavailable(_)))));
    assert!(lease.ended().wait_timeout(PATIENCE).is_ok());
    assert_eq!(node.put("a", "").wait(), Err(STOPPED.into()));
    assert_eq!(node.renew(lease.id()).wait(), Err(STOPPED.into()));
    assert_eq!(node.watch_from("a", Revision(1)).wait(), Err(STOPPED.into()));
}

#[test]
fn dropping_the_last_handle_frees_the_directory() {
    let directory = tempfile::tempdir().unwrap();
    let node = KeyspaceNode::open(&directory).unwrap();
    let (watch, lease) = (node.watch("a").wait().unwrap(), node.keep_alive(HOUR).wait().unwrap());
    drop((node, watch, lease));
    let node = eventually("the stop", || KeyspaceNode::open(&directory).ok());
    assert_eq!(node.status().wait().unwrap().leases, 0);
    node.close().unwrap();
}

#[test]
fn a_deep_transaction_is_refused_before_it_is_encoded() {
    let cluster = Fixture::new(1);
    let deep = (0..1500).fold(Txn::new().then(Put::new("a", "")), |txn, _| Txn::new().then(txn));
    assert_eq!(cluster.nodes[0].txn(deep).wait(), Err(KeyspaceError::TooManyOps { max: 128 }.into()));
}

#[test]
fn a_restore_ends_watches_and_leases_and_repeats_no_token() {
    let (cluster, directory) = (Fixture::new(1), tempfile::tempdir().unwrap());
    let (old, backup, data) =
        (&cluster.nodes[0], directory.path().join("backup"), directory.path().join("data"));
    let lease = old.grant(HOUR).wait().unwrap();
    old.execute(Put::new("saved", "").lease(lease)).wait().unwrap();
    old.service().backup(&backup, |_, _| {}).unwrap();
    let (lost_revision, lost_lease) = (old.put("lost", "").wait().unwrap(), old.grant(HOUR).wait().unwrap());

    let setup = Setup::new(ClusterId(2), NodeId(1), [(NodeId(1), "127.0.0.1:1")]);
    let setup = setup.listen_on("127.0.0.1:0".parse().unwrap());
    let _report = setup.restore::<Keyspace>(&backup, &data, |_, _| {}).unwrap();
    let new = KeyspaceNode::start(setup, &data).unwrap();
    assert!(new.put("new", "").wait().unwrap() > lost_revision);
    assert!(new.grant(HOUR).wait().unwrap() > lost_lease);
    assert!(new.get("saved").wait().unwrap().is_some() && new.get("lost").wait().unwrap().is_none());
    assert_eq!(new.renew(lease).wait(), Err(KeyspaceError::LeaseNotFound(lease).into()));
    assert!(is_compacted(&mut new.watch_from("lost", lost_revision.next())));
    new.close().unwrap();
}

#[cfg(feature = "tokio")]
#[test]
fn a_node_runs_on_one_thread_of_tokio() {
    let directory = tempfile::tempdir().unwrap();
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let setup = Setup::new(ClusterId(1), NodeId(1), [(NodeId(1), "127.0.0.1:1")]).on_tokio();
        let setup = setup.listen_on("127.0.0.1:0".parse().unwrap());
        setup.create(&directory).unwrap();
        let node = KeyspaceNode::start(setup, &directory).unwrap();
        let mut watch = node.watch("a").await.unwrap();
        let lease = node.keep_alive(HOUR).await.unwrap();
        node.execute(Put::new("a", "").lease(lease.id())).await.unwrap();
        assert!(!watch.next().await.unwrap().events[0].is_delete());
        assert_eq!(node.renew(lease.id()).await, Ok(HOUR));
        drop(lease);
        assert!(watch.next().await.unwrap().events[0].is_delete());
    });
}

#[cfg(feature = "tokio")]
#[test]
fn leases_end_and_are_renewed_in_virtual_time() {
    let directory = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.unwrap().block_on(async {
        let setup = Setup::new(ClusterId(1), NodeId(1), [(NodeId(1), "127.0.0.1:1")]).on_tokio();
        let setup = setup.listen_on("127.0.0.1:0".parse().unwrap());
        setup.create(&directory).unwrap();
        let node = KeyspaceNode::start(setup, &directory).unwrap();
        let ttl = Duration::from_secs(10);
        let abandoned = node.grant(ttl).await.unwrap();
        node.execute(Put::new("abandoned", "").lease(abandoned)).await.unwrap();
        let guard = node.lock("held").ttl(ttl).await.unwrap();

        tokio::time::sleep(ttl * 6).await;
        assert_eq!(node.get("abandoned").await, Ok(None));
        assert!(guard.is_valid());
        assert!(node.get(guard.key()).await.unwrap().is_some());
    });
}

#[cfg(feature = "tokio")]
#[test]
fn close_fails_on_the_only_thread_of_its_runtime() {
    let directory = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.unwrap().block_on(async {
        let setup = Setup::new(ClusterId(1), NodeId(1), [(NodeId(1), "127.0.0.1:1")]).on_tokio();
        let setup = setup.listen_on("127.0.0.1:0".parse().unwrap());
        setup.create(&directory).unwrap();
        let node = KeyspaceNode::start(setup, &directory).unwrap();
        node.put("a", "").await.unwrap();
        assert!(matches!(node.close(), Err(quorate::driver::NodeError::RuntimeBlocked)));
        node.join_async().await.unwrap();
        node.close().unwrap();
    });
}

struct Panicking(AtomicUsize);

impl Wake for Panicking {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, SeqCst);
        panic!("a planned panic");
    }
}

#[test]
fn a_panic_in_the_waker_of_an_id_spares_the_node() {
    let directory = tempfile::tempdir().unwrap();
    let node = KeyspaceNode::open(&directory).unwrap();
    let waker = Arc::new(Panicking(AtomicUsize::new(0)));
    // The first id waits for a reservation, unless this thread is held up.
    let _waiting = eventually("an id waits", || {
        let ids = node.ids("orders", Default::default()).unwrap();
        let mut id = ids.generate();
        let polled = Pin::new(&mut id).poll(&mut Context::from_waker(&Arc::clone(&waker).into()));
        polled.is_pending().then_some((ids, id))
    });
    eventually("the waker runs", || (waker.0.load(SeqCst) > 0).then_some(()));
    for _ in 0..3 {
        node.lock("a").wait().unwrap().release().wait().unwrap();
    }
}

/// Polls a put once.
fn begun_put(
    node: &KeyspaceNode,
    key: String,
) -> Result<Result<Revision, CoordinationError>, KeyspaceCall<Revision>> {
    node.put(key, "").wait_timeout(Duration::ZERO)
}

#[test]
fn a_put_that_nobody_polls_blocks_no_other_write() {
    let directory = tempfile::tempdir().unwrap();
    let setup = Setup::new(ClusterId(1), NodeId(1), [(NodeId(1), "127.0.0.1:1")]);
    let mut setup = setup.listen_on("127.0.0.1:0".parse().unwrap());
    setup.config.sessions.max_responses = 4;
    setup.create(directory.path()).unwrap();
    let node = KeyspaceNode::start(setup, directory.path()).unwrap();
    node.put("first", "").wait().unwrap();
    let parked = (0..).find_map(|n| begun_put(&node, format!("parked {n}")).err()).unwrap();
    for _ in 0..10 {
        node.put("later", "").wait().unwrap();
    }
    parked.wait().unwrap();
}

#[test]
fn a_put_that_nobody_polls_cannot_prevent_a_stop() {
    let directory = tempfile::tempdir().unwrap();
    let node = KeyspaceNode::open(directory.path()).unwrap().with_retry_timeout(Duration::MAX);
    let _parked = begun_put(&node, "first".to_owned());
    let closing = thread::spawn(move || node.close());
    eventually("the node is closed", || closing.is_finished().then_some(()));
    closing.join().unwrap().unwrap();
}

#[test]
fn a_clean_stop_finishes_the_puts_that_wait_for_a_session() {
    let directory = tempfile::tempdir().unwrap();
    let node = KeyspaceNode::open(directory.path()).unwrap().with_retry_timeout(PATIENCE * 3);
    node.get("a").wait().unwrap();
    let puts: Vec<_> = (0..8).map(|n| begun_put(&node, n.to_string())).collect();
    node.shutdown();
    for put in puts {
        put.unwrap_or_else(KeyspaceCall::wait).unwrap();
    }
    node.join().unwrap();
}
