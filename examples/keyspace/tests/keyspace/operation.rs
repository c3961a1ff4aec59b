//! What operators rely on: probes, the alarm, metrics, limits, members and certificates.

use std::fs;
use std::net::TcpStream;
use std::sync::Arc;

use etcd_protocol::*;
use example_support::{TIMEOUT, run, wait};
use serde_json::json;
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject};
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore, crypto::ring};

use crate::fixture::{Fixture, PROGRAM, http, http_text, put, soon};
use crate::streams::{everything_from, watch};

fn probe(fixture: &Fixture, target: &str) -> u16 {
    http(&fixture.address(1), &format!("GET {target}"), "").unwrap().0
}

/// A probe fails if its read takes half a second, as it may on a busy machine.
fn await_success(fixture: &Fixture, target: &str) {
    wait(target, || (probe(fixture, target) == 200).then_some(()));
}

fn gauge(fixture: &Fixture, name: &str) -> Option<u64> {
    let (_, metrics) = http_text(&fixture.address(1), "GET /metrics", "")?;
    let prefix = format!("quorate_keyspace_{name} ");
    metrics.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok())
}

/// A node sets the limits of the cluster shortly after it is ready.
fn await_quota(fixture: &Fixture, bytes: u64) {
    wait("the quota", || gauge(fixture, "max_bytes").filter(|quota| *quota == bytes));
}

#[tokio::test]
async fn only_probes_of_readiness_need_a_quorum() {
    let liveness = [
        "/livez?verbose",
        "/livez/serializable_read",
        "/readyz/serializable_read",
        "/health?exclude=NOSPACE&serializable=true",
        "/readyz?exclude=linearizable_read",
    ];
    let readiness = ["/health", "/health?serializable=false", "/readyz?verbose", "/readyz/linearizable_read"];
    let fixture = Fixture::start(2);
    for target in liveness.into_iter().chain(readiness) {
        await_success(&fixture, target);
    }
    let client = fixture.client(1).await;
    let mut changes = client.stream(&[]).await.unwrap();
    changes.finish(&HealthWatchRequest::default()).unwrap();
    while soon(changes.next()).await.unwrap().status != ServingStatus::Serving as i32 {}

    fixture.processes.kill([2]);
    let unready = HealthResponse { status: ServingStatus::NotServing as i32 };
    assert_eq!(soon(changes.next()).await.unwrap(), unready);
    assert_eq!(client.call(&HealthCheckRequest::default()).await.unwrap(), unready);
    assert_eq!(client.call(&HealthCheckRequest { service: "other".into() }).await.unwrap_err().code, 5);
    for target in liveness {
        await_success(&fixture, target);
    }
    assert_eq!(readiness.map(|target| probe(&fixture, target)), [503; 4]);
}

#[tokio::test]
async fn a_full_keyspace_raises_the_alarm_until_it_has_room() {
    let fixture = Fixture::start_with(1, &["--max-bytes=100000"]);
    await_quota(&fixture, 100_000);
    let client = fixture.client(1).await;
    let signals = async || {
        [
            !client.call(&AlarmRequest::default()).await.unwrap().alarms.is_empty(),
            client.call(&StatusRequest {}).await.unwrap().errors == ["memberID:1 alarm:NOSPACE"],
            probe(&fixture, "/health") == 503,
            gauge(&fixture, "no_space") == Some(1),
        ]
    };
    let oversized = PutRequest { key: b"k".into(), value: vec![0; 200_000], ..Default::default() };
    assert_eq!(client.call(&oversized).await.unwrap_err().code, 8);
    assert_eq!(signals().await, [false; 4]);

    put(&client, "k", &vec![0; 95_000]).await;
    assert_eq!(signals().await, [true; 4]);
    await_success(&fixture, "/health?exclude=NOSPACE");
    await_success(&fixture, "/readyz");
    let _watch = watch(&client, &[], everything_from(0)).await;
    let sizes = ["bytes", "keys", "leases", "watchers"].map(|name| wait(name, || gauge(&fixture, name)));
    assert_eq!(sizes, [95_129, 1, 0, 1]);

    client.call(&DeleteRequest { key: b"k".into(), ..Default::default() }).await.unwrap();
    assert_eq!(signals().await, [false; 4]);
}

#[tokio::test]
async fn options_change_the_limits() {
    let options = [
        "--max-bytes=50M",
        "--max-request-bytes=10 MB",
        "--max-ttl=1h30m",
        "--watch-progress-interval=1s500ms",
        "--max-txn-ops=200",
        "--max-keys-per-write=250",
        "--max-watches-per-stream=1",
    ];
    let fixture = Fixture::start_with(1, &options);
    await_quota(&fixture, 50_000_000);
    let client = fixture.client(1).await;
    put(&client, "large", &vec![0; 3_000_000]).await;

    client.call(&GrantRequest { ttl: 5400, ..Default::default() }).await.unwrap();
    client.call(&GrantRequest { ttl: 5401, ..Default::default() }).await.unwrap_err();

    let put_all = async |numbers: std::ops::Range<u32>| {
        let puts = numbers.map(|number| PutRequest { key: number.to_string().into(), ..Default::default() });
        let success = puts.map(|put| RequestOp { request_put: Some(put), ..Default::default() }).collect();
        client.call(&TxnRequest { success, ..Default::default() }).await
    };
    assert!(put_all(0..201).await.unwrap_err().message.contains("too many operations"));
    put_all(0..200).await.unwrap();
    put_all(200..300).await.unwrap();
    let delete_all = DeleteRequest { key: vec![0], range_end: vec![0], prev_kv: false };
    assert!(client.call(&delete_all).await.unwrap_err().message.contains("250"));

    let mut stream = watch(&client, &[], everything_from(0)).await;
    stream.send(&WatchRequest { create_request: Some(everything_from(0)), ..Default::default() }).unwrap();
    assert!(soon(stream.next()).await.unwrap().cancel_reason.contains("--max-watches-per-stream"));
}

#[test]
fn each_node_lists_the_client_urls_of_all() {
    let fixture = Fixture::start(3);
    let expected = [1, 2, 3].map(|node| json!([format!("http://{}", fixture.address(node))]));
    for node in 1..=3 {
        let (_, list) = http(&fixture.address(node), "POST /v3/cluster/member/list", "").unwrap();
        assert_eq!([0, 1, 2].map(|at| list["members"][at]["clientURLs"].clone()), expected);
    }
}

#[tokio::test]
async fn a_removed_member_disconnects_its_clients() {
    let fixture = Fixture::start(3);
    let leader = fixture.leader().await;
    let removed = leader % 3 + 1;
    let mut events = watch(&fixture.client(removed).await, &[], everything_from(0)).await;
    run(PROGRAM, ["members", "remove", &removed.to_string(), "--dir", &fixture.path(leader)]).unwrap();
    assert_eq!(soon(events.next()).await.unwrap_err().code, 14);
    assert_eq!(http(&fixture.address(removed), "GET /version", ""), None);
}

#[test]
fn a_renewed_certificate_is_served_once_its_key_matches() {
    let fixture = Fixture::create(1);
    for authority in ["old", "new"] {
        run(PROGRAM, ["certificates", "--nodes=1", "--out", &fixture.path(authority)]).unwrap();
    }
    let [certificate, key] = ["old/node-1.pem", "old/node-1.key"].map(|file| fixture.path(file));
    fixture.run(1, &["--client-cert", &certificate, "--client-key", &key]);
    fixture.await_ready(1);

    fs::copy(fixture.path("new/node-1.pem"), certificate).unwrap();
    wait("the report", || fixture.processes.log(1).contains("previous files remain").then_some(()));
    assert!(is_signed_by(&fixture, "old"));
    fs::copy(fixture.path("new/node-1.key"), key).unwrap();
    wait("the new certificate", || is_signed_by(&fixture, "new").then_some(()));
    assert!(!is_signed_by(&fixture, "old"));
}

/// Whether a handshake succeeds for a client that trusts only `authority`.
fn is_signed_by(fixture: &Fixture, authority: &str) -> bool {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(fixture.path(format!("{authority}/ca.pem"))).unwrap()).unwrap();
    #[allow(deprecated, reason = "it is the server's provider")]
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let config = builder
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let mut client = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
    let mut socket = TcpStream::connect(fixture.address(1)).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    client.complete_io(&mut socket).is_ok()
}

#[cfg(target_os = "linux")]
#[test]
fn the_socket_of_a_client_has_tcp_keep_alive() {
    let fixture = Fixture::start(1);
    let client = std::net::TcpStream::connect(fixture.address(1)).unwrap();
    let ports = [client.peer_addr(), client.local_addr()].map(|it| format!(":{:04X}", it.unwrap().port()));
    // A row has the local address, the remote one, and later the kind of its timer.
    let has_timer = |row: &str| {
        let fields: Vec<_> = row.split_whitespace().collect();
        fields[1].ends_with(&ports[0]) && fields[2].ends_with(&ports[1]) && fields[5].starts_with("02")
    };
    let is_probed = || std::fs::read_to_string("/proc/net/tcp").unwrap().lines().any(has_timer).then_some(());
    fixture.processes.wait("the timer of keep-alive", is_probed).unwrap();
}
