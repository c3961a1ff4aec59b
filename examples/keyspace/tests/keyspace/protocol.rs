//! What the server refuses, the gateway, and the command line.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use etcd_protocol::{Call, PutRequest, RangeRequest, TxnRequest};
use example_support::{Processes, TIMEOUT, free_ports, run, wait};
use flate2::{Compression, write::GzEncoder};
use prost::Message;
use serde_json::{Value, json};

use crate::fixture::{Fixture, PROGRAM, http, put};

#[tokio::test]
async fn grpc_refuses_what_it_would_have_to_ignore() {
    let fixture = Fixture::start(1);
    let client = fixture.client(1).await;
    let refusals: [(&str, &[u8], u32, &str); 8] = [
        ("/etcdserverpb.KV/RangeStream", b"", 12, "does not implement /etcdserverpb.KV/RangeStream"),
        ("/etcdserverpb.Auth/UserAdd", b"", 12, "does not implement"),
        ("/etcdserverpb.Auth/Authenticate", b"", 9, "etcdserver: authentication is not enabled"),
        (PutRequest::PATH, b"\x0a\x01k\x38\x01", 12, "PutRequest has no field 7"),
        (TxnRequest::PATH, b"\x12\x07\x12\x05\x0a\x01k\x38\x01", 12, "PutRequest has no field 7"),
        (RangeRequest::PATH, b"\x0a\x01k\x28\x03", 12, "RangeRequest.sort_order is 3"),
        (PutRequest::PATH, b"\x0a\x05k", 3, "PutRequest.key is truncated"),
        (PutRequest::PATH, b"\x08\x01", 3, "PutRequest.key has the wrong wire type"),
    ];
    for (path, request, code, text) in refusals {
        let failure = client.call_bytes(path, request).await.unwrap_err();
        assert!(failure.code == code && failure.message.contains(text), "{path}: {failure}");
    }
    let large = PutRequest { key: b"k".into(), value: vec![0; 1_600_000], ..Default::default() };
    assert_eq!(
        client.call(&large).await.unwrap_err().to_string(),
        "status 3: etcdserver: request is too large"
    );
    assert_eq!(put(&client, "k", &vec![0; 1_570_000]).await, 2, "no refused request has changed a key");
}

#[test]
fn the_gateway_refuses_what_it_would_have_to_ignore() {
    let fixture = Fixture::start(1);
    let deep = format!("{}{{}}{}", r#"{"success":{"request_txn":"#.repeat(40), "}}".repeat(40));
    let refusals = [
        ("POST /v3/kv/put", r#"{"key":"aw==","ttl":5}"#, 501, r#"PutRequest has no field "ttl""#),
        ("POST /v3/kv/put?lease=1", r#"{"key":"aw=="}"#, 501, "does not implement POST /v3/kv/put?lease=1"),
        ("POST /v3/kv/put", r#"{"key":"k"}"#, 400, r#"PutRequest.key is "k": give a string in base64"#),
        ("POST /v3/kv/put", r#"{"key":"aw==","lease":1.5}"#, 400, "PutRequest.lease is 1.5"),
        ("POST /v3/kv/put", r#"{"key":"aw==","lease":9007199254740994.0}"#, 400, "PutRequest.lease is"),
        ("POST /v3/kv/put", r#"{"key":"aw==","prev_kv":true,"prevKv":false}"#, 400, "given twice"),
        ("POST /v3/kv/put", r#"{"key":"aw=="} {"key":"aw=="}"#, 400, "exactly one request"),
        ("POST /v3/kv/put", r#"{"key":"aw==""#, 400, "not JSON"),
        ("POST /v3/kv/put\nOrigin: http://localhost", r#"{"key":"aw=="}"#, 403, "web pages"),
        (
            "POST /v3/kv/txn",
            r#"{"compare":[{"key":"aw==","target":"MOD","version":2}]}"#,
            400,
            "another target",
        ),
        (
            "POST /v3/kv/txn",
            r#"{"success":[{"request_put":{},"request_range":{}}]}"#,
            400,
            "several requests",
        ),
        ("POST /v3/kv/txn", &deep, 400, "nested deeper"),
        ("POST /v3/maintenance/alarm", r#"{"action":"ACTIVATE"}"#, 501, "changes of alarms"),
        ("POST /v3/cluster/member/remove", r#"{"ID":1}"#, 501, "does not implement"),
        ("GET /v2/keys", "", 501, "does not implement"),
    ];
    for (head, body, status, text) in refusals {
        let (found, error) = http(&fixture.address(1), head, body).unwrap();
        assert!(
            found == status && error["message"].as_str().unwrap().contains(text),
            "{body}: {found} {error}"
        );
    }
    assert_eq!(
        http(&fixture.address(1), "POST /v3/maintenance/status", "").unwrap().1["header"]["revision"],
        "1"
    );
}

#[tokio::test]
async fn gzip_whole_floats_and_foreign_queries_are_accepted() {
    let fixture = Fixture::start(1);
    let (status, lease) =
        http(&fixture.address(1), "POST /v3/lease/grant?trace=1", r#"{"TTL":10.0}"#).unwrap();
    assert_eq!((status, &lease["TTL"]), (200, &json!("10")));

    let client = fixture.client(1).await;
    let put_compressed = async |bytes| {
        let request = PutRequest { key: b"k".into(), value: vec![0; bytes], ..Default::default() };
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&request.encode_to_vec()).unwrap();
        client.call_with(PutRequest::PATH, &[("grpc-encoding", "gzip")], &encoder.finish().unwrap()).await
    };
    put_compressed(1000).await.unwrap();
    assert_eq!(put_compressed(3 << 20).await.unwrap_err().code, 8, "the limit ends the decompression");
    let found = client.call(&RangeRequest { key: b"k".into(), ..Default::default() }).await.unwrap();
    assert_eq!(found.kvs[0].value.len(), 1000);
}

#[test]
fn a_json_watch_streams_while_its_requests_arrive() {
    let fixture = Fixture::start(1);
    let mut stream = TcpStream::connect(fixture.address(1)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let lines = BufReader::new(stream.try_clone().unwrap()).lines();
    let mut results = lines
        .filter_map(|line| Some(serde_json::from_str::<Value>(&line.unwrap()).ok()?.get("result")?.clone()));
    write!(stream, "POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n")
        .unwrap();
    let mut send = |chunk: &str| write!(stream, "{:x}\r\n{chunk}\r\n", chunk.len()).unwrap();
    send(r#"{"create_request":{"key":"aw=="}"#);
    send(r#"} {"progress_"#);
    assert_eq!(results.next().unwrap()["created"], true);
    http(&fixture.address(1), "POST /v3/kv/put", r#"{"key":"aw==","value":"dg=="}"#).unwrap();
    assert_eq!(results.next().unwrap()["events"][0]["kv"]["value"], "dg==");
    send(r#"request":{}}"#);
    let progress = results.next().unwrap();
    assert_eq!((&progress["watch_id"], &progress["header"]["revision"]), (&json!("-1"), &json!("2")));
}

#[test]
fn one_command_starts_three_nodes_and_starts_them_again() {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(6));
    let processes = Processes::new(PROGRAM, directory.path());
    let data = directory.path().join("data");
    let command = ["cluster".to_owned(), format!("--dir={}", data.display()), format!("--port={port}")];
    let addresses = [0, 2, 4].map(|offset| format!("127.0.0.1:{}", port + offset));
    let ask = |node: usize, route: &str, body: &str| {
        let answer = || {
            http(&addresses[node], &format!("POST /v3/{route}"), body).filter(|(status, _)| *status == 200)
        };
        processes.wait(route, answer).unwrap().1
    };
    for round in 1..=2 {
        processes.start("cluster", &command).unwrap();
        let create = r#"{"compare":[{"key":"aw=="}],"success":[{"request_put":{"key":"aw=="}}]}"#;
        assert_eq!(ask(0, "kv/txn", create)["header"]["revision"], "2");
        assert_eq!(ask(2, "kv/range", r#"{"key":"aw=="}"#)["kvs"][0]["version"], "1");
        let members = ask(1, "cluster/member/list", "")["members"].take();
        assert_eq!(
            [0, 1, 2].map(|at| members[at]["clientURLs"].clone()),
            addresses.clone().map(|it| json!([format!("http://{it}")]))
        );
        processes.kill(["cluster"]);
        wait("the nodes to stop", || {
            (processes.log("cluster").matches(": stopped").count() == 3 * round
                && addresses.iter().all(|it| TcpStream::connect(it).is_err()))
            .then_some(())
        });
    }
    let error = run(PROGRAM, command.iter().map(String::as_str).chain(["--nodes=1"])).unwrap_err();
    assert!(error.contains("holds no cluster of --nodes 1"), "{error}");
}

#[tokio::test]
async fn a_restored_backup_has_higher_revisions_and_the_quota() {
    let fixture = Fixture::create(1);
    fixture.run(1, &["--max-bytes=10000"]);
    fixture.await_ready(1);
    let client = fixture.client(1).await;
    let large = PutRequest { key: b"large".into(), value: vec![0; 20_000], ..Default::default() };
    let delete = etcd_protocol::DeleteRequest { key: large.key.clone(), ..Default::default() };
    // The node sets the limit shortly after it is ready.
    let fill = async || while client.call(&large).await.is_ok() && client.call(&delete).await.is_ok() {};
    crate::fixture::soon(fill()).await;
    put(&client, "key", b"saved").await;
    run(PROGRAM, ["backup", &fixture.path("backup"), "--dir", &fixture.path(1)]).unwrap();
    let lost = put(&client, "key", b"lost").await;
    fixture.processes.stop(1).unwrap();
    std::fs::remove_dir_all(fixture.path(1)).unwrap();
    run(
        PROGRAM,
        fixture.command("restore", 1).into_iter().chain([fixture.path("backup"), "--cluster=2".into()]),
    )
    .unwrap();

    fixture.run(1, &["--cluster=2"]);
    fixture.await_ready(1);
    let client = fixture.client(1).await;
    let found = client.call(&RangeRequest { key: b"key".into(), ..Default::default() }).await.unwrap();
    assert_eq!(found.kvs[0].value, b"saved");
    assert!(found.header.unwrap().revision > lost);
    assert_eq!(
        client.call(&large).await.unwrap_err().to_string(),
        "status 8: etcdserver: mvcc: database space exceeded"
    );
}
