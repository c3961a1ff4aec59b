//! Calls that last: watches, renewals, and waiting for a lock.

use etcd_protocol::client::{Client, Stream};
use etcd_protocol::*;

use crate::fixture::{Fixture, put, soon};

pub(crate) async fn watch(
    client: &Client,
    headers: &[(&str, &str)],
    options: WatchCreate,
) -> Stream<WatchRequest> {
    let mut stream = client.stream(headers).await.unwrap();
    stream.send(&WatchRequest { create_request: Some(options), ..Default::default() }).unwrap();
    assert!(soon(stream.next()).await.unwrap().created);
    stream
}

pub(crate) fn everything_from(start_revision: i64) -> WatchCreate {
    WatchCreate { key: vec![0], range_end: vec![0], start_revision, ..Default::default() }
}

async fn next_event(stream: &mut Stream<WatchRequest>) -> (EventType, String) {
    let mut events = soon(stream.next()).await.unwrap().events;
    assert_eq!(events.len(), 1, "{events:?}");
    (EventType::of(events[0].kind), String::from_utf8(events.remove(0).kv.unwrap().key).unwrap())
}

async fn grant(client: &Client, id: i64, ttl: i64) {
    client.call(&GrantRequest { id, ttl }).await.unwrap();
}

#[tokio::test]
async fn progress_follows_all_events_of_a_slow_reader() {
    let fixture = Fixture::start(1);
    let client = fixture.client(1).await;
    let mut last = 0;
    for _ in 0..12 {
        last = put(&client, "key", &vec![0; 300_000]).await;
    }
    let mut stream = client.stream(&[]).await.unwrap();
    let create = WatchRequest { create_request: Some(everything_from(2)), ..Default::default() };
    for request in
        [&create, &create, &WatchRequest { progress_request: Some(WatchProgress {}), ..Default::default() }]
    {
        stream.send(request).unwrap();
    }
    let mut revisions = [Vec::new(), Vec::new()];
    let progress = loop {
        let response = soon(stream.next()).await.unwrap();
        let Ok(id) = usize::try_from(response.watch_id) else { break response };
        revisions[id].extend(response.events.into_iter().map(|event| event.kv.unwrap().mod_revision));
    };
    assert_eq!(revisions, [Vec::from_iter(2..=last), Vec::from_iter(2..=last)]);
    assert_eq!(progress.header.unwrap().revision, last);
}

#[tokio::test]
async fn a_large_revision_arrives_in_fragments_if_asked() {
    let fixture = Fixture::start(1);
    let client = fixture.client(1).await;
    for key in ["a", "b"] {
        put(&client, key, &vec![0; 800_000]).await;
    }
    client.call(&DeleteRequest { key: vec![0], range_end: vec![0], prev_kv: false }).await.unwrap();
    for (fragment, expected) in [(true, &[(true, 1), (false, 1)][..]), (false, &[(false, 2)])] {
        let mut stream =
            watch(&client, &[], WatchCreate { fragment, prev_kv: true, ..everything_from(4) }).await;
        for expected in expected {
            let response = soon(stream.next()).await.unwrap();
            assert_eq!((response.fragment, response.events.len()), *expected);
        }
    }
}

#[tokio::test]
async fn a_lease_expires_and_a_quiet_watch_reports_progress() {
    let fixture = Fixture::start_with(1, &["--watch-progress-interval=200"]);
    let client = fixture.client(1).await;
    let mut quiet = watch(
        &client,
        &[],
        WatchCreate { key: b"quiet".into(), progress_notify: true, ..Default::default() },
    )
    .await;
    let mut events = watch(&client, &[], everything_from(0)).await;
    grant(&client, 1, 3600).await;
    // On a slow machine, the lease may end before the put.
    let leased = PutRequest { key: b"leased".into(), lease: 2, ..Default::default() };
    while client.call(&leased).await.is_err() {
        grant(&client, 2, 2).await;
    }
    assert_eq!(next_event(&mut events).await, (EventType::Put, "leased".into()));
    assert_eq!(next_event(&mut events).await, (EventType::Delete, "leased".into()));

    let mut renewals = client.stream(&[]).await.unwrap();
    [1, 2, 1].into_iter().for_each(|id| renewals.send(&KeepAliveRequest { id }).unwrap());
    for expected in [(1, 3600), (2, 0), (1, 3600)] {
        assert_eq!(soon(renewals.next()).await.map(|response| (response.id, response.ttl)), Ok(expected));
    }
    soon(async { while quiet.next().await.unwrap().header.unwrap().revision != 3 {} }).await;
}

#[tokio::test]
async fn a_lock_passes_in_order_and_skips_a_waiter_that_left() {
    let fixture = Fixture::start(1);
    let client = fixture.client(1).await;
    let mut events = watch(&client, &[], everything_from(0)).await;
    let mut waiters = Vec::new();
    for lease in 1..=4 {
        grant(&client, lease, 3600).await;
        let client = client.clone();
        waiters
            .push(tokio::spawn(async move { client.call(&LockRequest { name: b"l".into(), lease }).await }));
        assert_eq!(next_event(&mut events).await, (EventType::Put, format!("l/{lease}")));
    }
    let [first, leaving, third, expiring] = waiters.try_into().unwrap();
    let first = soon(first).await.unwrap().unwrap();
    leaving.abort();
    assert_eq!(next_event(&mut events).await, (EventType::Delete, "l/2".into()));
    client.call(&RevokeRequest { id: 4 }).await.unwrap();
    assert!(!third.is_finished());
    let released = client.call(&UnlockRequest { key: first.key }).await.unwrap();
    let third = soon(third).await.unwrap().unwrap();
    assert_eq!((&third.key[..], &third.header), (&b"l/3"[..], &released.header));
    client.call(&UnlockRequest { key: third.key }).await.unwrap();
    assert_eq!(soon(expiring).await.unwrap().unwrap_err().message, "mutex: session is expired");
}

#[tokio::test]
async fn an_observer_sees_each_leader_and_its_value() {
    let fixture = Fixture::start(1);
    let client = fixture.client(1).await;
    let mut observer = client.stream(&[]).await.unwrap();
    observer.finish(&ObserveRequest { name: b"e".into() }).unwrap();
    let mut observed = async || soon(observer.next()).await.unwrap().kv.unwrap().value;
    for lease in [1, 2] {
        grant(&client, lease, 3600).await;
        let leader = client
            .call(&CampaignRequest { name: b"e".into(), lease, value: b"new".into() })
            .await
            .unwrap()
            .leader;
        assert_eq!(observed().await, b"new");
        client.call(&ProclaimRequest { leader: leader.clone(), value: b"ready".into() }).await.unwrap();
        assert_eq!(observed().await, b"ready");
        client.call(&ResignRequest { leader }).await.unwrap();
    }
}

#[tokio::test]
async fn a_watch_outlives_the_leader_but_not_the_majority() {
    let fixture = Fixture::start(3);
    let leader = fixture.leader().await;
    let (survivor, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let client = fixture.client(survivor).await;
    let mut events = watch(&client, &[], everything_from(0)).await;
    put(&client, "before", b"").await;
    assert_eq!(next_event(&mut events).await.1, "before");
    fixture.processes.kill([leader]);
    assert_eq!(put(&client, "after", b"").await, 3);
    assert_eq!(next_event(&mut events).await.1, "after");

    let mut demanding = client.stream(&[("hasleader", "true")]).await.unwrap();
    demanding.send(&WatchRequest { create_request: Some(everything_from(4)), ..Default::default() }).unwrap();
    let created = soon(demanding.next()).await;
    fixture.processes.kill([other]);
    let failure = if created.is_ok() { soon(demanding.next()).await } else { created };
    assert_eq!(failure.unwrap_err().to_string(), "status 14: etcdserver: no leader");
    let stale = RangeRequest { key: b"after".into(), serializable: true, ..Default::default() };
    assert_eq!(client.call(&stale).await.unwrap().count, 1);

    fixture.run(leader, &[]);
    fixture.await_ready(survivor);
    put(&client, "again", b"").await;
    assert_eq!(next_event(&mut events).await.1, "again");
}

#[tokio::test]
async fn an_observer_sees_each_of_many_quick_proclamations() {
    let fixture = Fixture::start(1);
    let client = fixture.client(1).await;
    grant(&client, 1, 3600).await;
    let won = client.call(&CampaignRequest { name: b"e".into(), lease: 1, value: vec![] }).await.unwrap();
    let mut observer = client.stream(&[]).await.unwrap();
    observer.finish(&ObserveRequest { name: b"e".into() }).unwrap();
    soon(observer.next()).await.unwrap();
    for number in 0..50 {
        let request = ProclaimRequest { leader: won.leader.clone(), value: vec![number] };
        let client = client.clone();
        tokio::spawn(async move { client.call(&request).await });
    }
    for version in 2..52 {
        assert_eq!(soon(observer.next()).await.unwrap().kv.unwrap().version, version);
    }
}

#[tokio::test]
async fn ten_thousand_watches_and_renewals_outlast_an_outage() {
    const COUNT: i64 = 10_000;
    let fixture = Fixture::start(2);
    let client = fixture.client(1).await;
    grant(&client, 1, 3600).await;
    client.call(&StatusRequest {}).await.unwrap();
    fixture.processes.kill([2]);

    // The renewals remain unread, because the first of them waits for a quorum.
    let mut renewals = client.stream(&[]).await.unwrap();
    let mut watches = client.stream(&[]).await.unwrap();
    for number in 0..COUNT {
        renewals.send(&KeepAliveRequest { id: 1 }).unwrap();
        let create = WatchCreate { key: format!("k{number}").into(), ..Default::default() };
        watches.send(&WatchRequest { create_request: Some(create), ..Default::default() }).unwrap();
    }
    for number in 0..COUNT {
        assert_eq!(soon(watches.next()).await.unwrap().watch_id, number);
    }

    fixture.run(2, &[]);
    fixture.await_ready(2);
    for _ in 0..COUNT {
        match soon(renewals.next()).await {
            Ok(renewed) => assert_eq!(renewed.ttl, 3600),
            // On a slow machine the outage outlasts the first renewal. That ends only its stream.
            Err(failure) if failure.message == "etcdserver: request timed out" => break,
            Err(failure) => panic!("{failure}"),
        }
    }
    put(&client, "k9999", b"").await;
    assert_eq!(next_event(&mut watches).await.1, "k9999");
}
