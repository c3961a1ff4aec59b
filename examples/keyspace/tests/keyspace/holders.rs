//! Which client the services Lock and Election name as the holder or the leader.

use etcd_protocol::client::Client;
use etcd_protocol::*;

use crate::fixture::{Fixture, put, soon};

async fn grant(client: &Client, id: i64) {
    client.call(&GrantRequest { id, ttl: 3600 }).await.unwrap();
}

async fn campaign(client: &Client, name: &str, lease: i64) -> LeaderKey {
    let request = CampaignRequest { name: name.into(), lease, value: Vec::new() };
    soon(client.call(&request)).await.unwrap().leader.unwrap()
}

/// Waits until the replica of the client's node has `key`.
#[cfg(unix)]
async fn await_key(client: &Client, key: &str) {
    let request = RangeRequest { key: key.into(), serializable: true, ..Default::default() };
    while client.call(&request).await.unwrap().count == 0 {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
}

#[cfg(unix)]
#[tokio::test]
async fn a_lagging_node_grants_nothing_that_the_waiter_has_lost() {
    const HOLDER: i64 = 1;
    const REVOKED: i64 = 2;
    const DETACHED: i64 = 3;
    const SUCCESSOR: i64 = 4;
    let fixture = Fixture::start(3);
    let first = fixture.client(1).await;
    for lease in [HOLDER, REVOKED, DETACHED, SUCCESSOR] {
        grant(&first, lease).await;
    }
    // The test also holds if the leader changes, or is unknown just now.
    let leader = u16::try_from(first.call(&StatusRequest {}).await.unwrap().leader).unwrap().max(1);
    let follower = leader % 3 + 1;
    let current = fixture.client(leader).await;
    let lagging = fixture.client(follower).await;

    let queues = [("lock", REVOKED), ("election", REVOKED), ("overwritten", DETACHED)];
    let mut waiters = Vec::new();
    for (name, lease) in queues {
        campaign(&current, name, HOLDER).await;
        let client = lagging.clone();
        waiters.push(tokio::spawn(async move {
            if name == "election" {
                client.call(&CampaignRequest { name: name.into(), lease, value: Vec::new() }).await.map(drop)
            } else {
                client.call(&LockRequest { name: name.into(), lease }).await.map(drop)
            }
        }));
        soon(await_key(&lagging, &format!("{name}/{lease}"))).await;
    }
    // This round trip gives the last waiter the time to start its watch.
    put(&lagging, "filler", b"").await;

    fixture.processes.signal(follower, "STOP").unwrap();
    put(&current, "filler", b"").await;
    current.call(&RevokeRequest { id: HOLDER }).await.unwrap();
    // These writes exceed `max_inflight_bytes`, so the follower receives the rest in a later round trip. Until then its
    // replica shows the waiters at the front.
    for _ in 0..72 {
        put(&current, "filler", &vec![0; 250_000]).await;
    }
    current.call(&RevokeRequest { id: REVOKED }).await.unwrap();
    // A key without a lease is no contender.
    put(&current, &format!("overwritten/{DETACHED}"), b"").await;
    for (name, _) in queues {
        campaign(&current, name, SUCCESSOR).await;
    }
    fixture.processes.signal(follower, "CONT").unwrap();

    let mut granted = Vec::new();
    for ((name, _), waiter) in queues.into_iter().zip(waiters) {
        granted.extend(soon(waiter).await.unwrap().is_ok().then_some(name));
    }
    assert!(granted.is_empty(), "two clients hold each of {granted:?}");
}

#[tokio::test]
async fn the_leader_is_a_contender_of_that_election() {
    let fixture = Fixture::start(1);
    let client = fixture.client(1).await;
    let leader = async |name: &str| {
        let response = client.call(&LeaderRequest { name: name.into() }).await;
        response.map(|it| it.kv.unwrap().key).map_err(|failure| failure.message)
    };
    grant(&client, 1).await;
    put(&client, "jobs/settings", b"no lease").await;
    let nested = campaign(&client, "jobs/nightly", 1).await;
    assert_eq!(leader("jobs").await, Err("election: no leader".into()));
    let outer = campaign(&client, "jobs", 1).await;
    assert_eq!(leader("jobs").await, Ok(outer.key));
    assert_eq!(leader("jobs/nightly").await, Ok(nested.key));
}

#[tokio::test]
async fn a_key_of_another_election_cannot_proclaim_or_resign() {
    let fixture = Fixture::start(1);
    let client = fixture.client(1).await;
    grant(&client, 1).await;
    let nested = campaign(&client, "jobs/nightly", 1).await;
    let named = |name: &str| Some(LeaderKey { name: name.into(), ..nested.clone() });
    for name in ["jobs", "jobs/night"] {
        let proclaimed = client.call(&ProclaimRequest { leader: named(name), value: Vec::new() }).await;
        assert!(proclaimed.is_err(), "{name}");
        assert!(client.call(&ResignRequest { leader: named(name) }).await.is_err(), "{name}");
    }
    // A client may omit the name.
    for name in ["jobs/nightly", ""] {
        client.call(&ProclaimRequest { leader: named(name), value: Vec::new() }).await.unwrap();
    }
}

#[tokio::test]
async fn a_node_serves_no_local_read_before_it_has_caught_up() {
    let fixture = Fixture::create(3);
    fixture.run(1, &[]);
    let is_listening = || std::net::TcpStream::connect(fixture.address(1)).ok();
    fixture.processes.wait("the port for clients", is_listening).unwrap();
    let client = fixture.client(1).await;
    let request = RangeRequest { key: "leader".into(), serializable: true, ..Default::default() };
    let alone = tokio::time::timeout(std::time::Duration::from_secs(1), client.call(&request)).await;
    assert!(!matches!(alone, Ok(Ok(_))), "a node without a quorum has answered");
    fixture.run(2, &[]);
    fixture.run(3, &[]);
    fixture.await_ready(1);
    assert_eq!(soon(client.call(&request)).await.unwrap().count, 0);
}

#[cfg(unix)]
#[tokio::test]
async fn a_stopped_server_leaves_no_waiter_in_the_queue() {
    let fixture = Fixture::start(1);
    let client = fixture.client(1).await;
    grant(&client, 1).await;
    grant(&client, 2).await;
    campaign(&client, "door", 1).await;
    let waiter = client.clone();
    tokio::spawn(async move { waiter.call(&LockRequest { name: "door".into(), lease: 2 }).await.is_ok() });
    soon(await_key(&client, "door/2")).await;

    fixture.processes.stop(1).unwrap();
    fixture.run(1, &[]);
    fixture.await_ready(1);
    let queue = RangeRequest { key: "door/".into(), range_end: "door0".into(), ..Default::default() };
    let found = fixture.client(1).await.call(&queue).await.unwrap();
    assert_eq!(Vec::from_iter(found.kvs.iter().map(|entry| entry.lease)), [1]);
}
