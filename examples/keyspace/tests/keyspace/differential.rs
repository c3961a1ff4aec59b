//! The same random requests go to etcd 3.5 and to us. All responses, revisions, events and errors must be equal.
//!
//! Only these may differ: the ids of cluster and member, the term, the seconds that a lease has left, the lease ids that a server
//! chooses, the order of lists of leases and of their keys, and how revisions are grouped into responses of a watch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_protocol::client::{Client, Stream};
use etcd_protocol::{METHODS, WatchCancel, WatchCreate, WatchProgress, WatchRequest, WatchResponse};
use example_support::{Random, free_ports};
use prost::Message;
use serde_json::{Value, json};

use crate::fixture::{Fixture, http, program, soon};
use crate::requests::Requests;

#[test]
fn random_requests_get_the_answers_of_etcd() {
    compare(1, 2_000);
}

/// Four pairs of servers share the 100,000 requests, because a pair mostly waits for etcd's watches.
#[test]
#[ignore = "takes minutes; QUORATE_SEED chooses other requests"]
fn a_long_run_gets_the_answers_of_etcd() {
    let first: u64 = std::env::var("QUORATE_SEED").map_or(2, |seed| seed.parse().unwrap());
    std::thread::scope(|threads| {
        (first..first + 4).for_each(|seed| _ = threads.spawn(move || compare(seed, 25_000)))
    });
}

#[tokio::main(flavor = "current_thread")]
async fn compare(seed: u64, count: u64) {
    let Some(etcd) = program("etcd", "--version", "Version: 3.5.") else { return };
    let (fixture, port) = (Fixture::start(1), free_ports(2));
    let (address, peers) = (format!("127.0.0.1:{port}"), format!("http://127.0.0.1:{}", port + 1));
    let mut options =
        vec![format!("--data-dir={}", fixture.path("etcd")), format!("--initial-cluster=default={peers}")];
    options.extend(["listen", "advertise"].map(|name| format!("--{name}-client-urls=http://{address}")));
    options.extend(["listen", "initial-advertise"].map(|name| format!("--{name}-peer-urls={peers}")));
    options.extend(["--unsafe-no-fsync", "--log-level=error"].map(str::to_owned));
    fixture.processes.start_program(&etcd, "etcd", options).unwrap();
    fixture
        .processes
        .wait("etcd", || http(&address, "GET /health", "").filter(|(status, _)| *status == 200))
        .unwrap();

    let mut pair = Pair {
        servers: [Server::connect(address).await, Server::connect(fixture.address(1)).await],
        requests: Requests { random: Random::new(seed), revision: 1, compacted: 0 },
        last_start: 0,
        sent: 0,
        seen: BTreeMap::new(),
        differences: Vec::new(),
    };
    println!("seed {seed}");
    // A stream without a watch reports no progress.
    pair.watch(json!({ "key": "AA==", "range_end": "AA==", "prev_kv": true })).await;
    while pair.sent < count && pair.differences.len() < 10 {
        soon(pair.step()).await;
    }
    soon(pair.settle()).await;
    assert!(pair.differences.is_empty(), "{}", pair.differences.join("\n\n"));
    println!("seed {seed}, {} requests: {:?}", pair.sent, pair.seen);
    let expected = [
        "events",
        "compacted watch",
        "been compacted",
        "future revision",
        "lease not found",
        "already exists",
    ];
    for part in expected.into_iter().chain([
        "duplicate key",
        "key not found",
        "not provided",
        "is provided",
        "kv/txn",
    ]) {
        assert!(pair.seen.keys().any(|outcome| outcome.contains(part)), "no request has led to {part:?}");
    }
}

/// etcd and our server.
struct Pair {
    servers: [Server; 2],
    requests: Requests,
    /// The highest revision at which a watch starts.
    last_start: i64,
    sent: u64,
    /// How often each outcome has occurred.
    seen: BTreeMap<String, usize>,
    differences: Vec<String>,
}

impl Pair {
    async fn step(&mut self) {
        match self.requests.random.below(300) {
            0..5 => {
                let options = self.requests.watch();
                self.watch(options).await;
            }
            // Without `settle`, time would decide which events precede a compaction or a cancellation.
            5..8 => {
                self.settle().await;
                let (revision, physical) = (self.requests.some_revision(), self.requests.random.one_in(2));
                if self.ask("kv/compaction", json!({ "revision": revision, "physical": physical })).await["code"].is_null() {
                    self.requests.compacted = revision;
                }
            }
            8 => {
                self.settle().await;
                let ids = Vec::from_iter(self.servers[0].live.iter().copied().filter(|id| *id != 0));
                for id in ids.into_iter().filter(|_| self.requests.random.percent(70)) {
                    for server in &mut self.servers {
                        server.cancel(id);
                        while !server.receive().await.canceled {}
                    }
                }
            }
            9..11 => self.lock_and_campaign().await,
            11 => self.grant_shortest_lease().await,
            _ => {
                let (route, request) = self.requests.any();
                self.ask(route, request).await;
            }
        }
    }

    async fn ask(&mut self, route: &str, request: Value) -> Value {
        let (is_json, [etcd, we]) = (self.requests.random.one_in(10), &self.servers);
        let (expected, found) =
            tokio::join!(etcd.ask(route, &request, is_json), we.ask(route, &request, is_json));
        self.sent += 1;
        if expected != found {
            self.differences.push(format!(
                "request {}, to {route}: {request}\netcd: {expected}\n  we: {found}",
                self.sent
            ));
        }
        self.requests.revision = self.requests.revision.max(number(&found["header"]["revision"]));
        *self.seen.entry(found["message"].as_str().unwrap_or(route).to_owned()).or_default() += 1;
        found
    }

    async fn watch(&mut self, options: Value) {
        let options = WatchCreate::decode(&WatchCreate::schema().from_json(&options).unwrap()[..]).unwrap();
        self.last_start = self.last_start.max(options.start_revision);
        self.sent += 1;
        for server in &mut self.servers {
            server
                .watches
                .send(&WatchRequest { create_request: Some(options.clone()), ..Default::default() })
                .unwrap();
            let id = loop {
                if let WatchResponse { created: true, watch_id, .. } = server.receive().await {
                    break watch_id;
                }
            };
            server.options.insert(id, options.clone());
        }
    }

    /// Waits until all watches have delivered everything, and compares it.
    async fn settle(&mut self) {
        // After a difference, the revisions may never meet.
        assert!(self.differences.is_empty(), "{}", self.differences.join("\n\n"));
        // Progress at a new revision cannot be the answer to an earlier request.
        let target = self.last_start.max(self.requests.revision) + 1;
        while self.requests.revision < target {
            self.ask("kv/put", json!({ "key": "Yw==" })).await;
        }
        let [etcd, we] = &mut self.servers;
        let (expected, mut found) = tokio::join!(etcd.drain(target), we.drain(target));
        for (id, expected) in expected {
            let found = found.remove(&id).unwrap_or_default();
            let at = expected.iter().zip(&found).take_while(|(expected, found)| expected == found).count();
            let (options, compacted) = (&we.options.get(&id), self.requests.compacted);
            let (left, right) = (json!(expected.get(at)), json!(found.get(at)));
            if expected != found {
                self.differences.push(format!(
                    "watch {id}, {options:?}, compacted at {compacted}\netcd: {left}\n  we: {right}"
                ));
            }
            for item in found {
                let kinds = [
                    ("kv", "events"),
                    ("compact_revision", "compacted watch"),
                    ("cancel_reason", "refused watch"),
                ];
                if let Some((_, outcome)) = kinds.into_iter().find(|(field, _)| !item[field].is_null()) {
                    *self.seen.entry(outcome.to_owned()).or_default() += 1;
                }
            }
        }
        assert!(found.is_empty(), "only we have sent {found:?}");
    }

    /// Nobody waits here, and no key remains. No lease asks twice: we would write its key again, and etcd would not.
    async fn lock_and_campaign(&mut self) {
        // For a negative lease id, only etcd puts a sign into the key.
        let (name, lease, value) = ("bG9jaw==", self.requests.lease().abs(), self.requests.value());
        let lock = self.ask("lock/lock", json!({ "name": name, "lease": lease })).await;
        self.ask("lock/unlock", json!({ "key": lock["key"] })).await;
        let campaign = json!({ "name": name, "lease": lease, "value": self.requests.value() });
        let leader = self.ask("election/campaign", campaign).await["leader"].take();
        self.ask("election/leader", json!({ "name": name })).await;
        for _ in 0..2 {
            self.ask("election/proclaim", json!({ "leader": leader, "value": value })).await;
            self.ask("election/leader", json!({ "name": name })).await;
            self.ask("election/resign", json!({ "leader": leader })).await;
        }
    }

    async fn grant_shortest_lease(&mut self) {
        let request = json!({ "TTL": self.requests.random.below(4) as i64 - 1 });
        let mut responses = Vec::new();
        for server in &self.servers {
            let mut response = server.ask("lease/grant", &request, false).await;
            assert!(number(&response["ID"]) > 0, "{response}");
            server.ask("lease/revoke", &json!({ "ID": response["ID"].take() }), false).await;
            responses.push(response);
        }
        self.sent += 1;
        assert_eq!(responses[0], responses[1]);
    }
}

struct Server {
    address: String,
    client: Client,
    watches: Stream<WatchRequest>,
    options: BTreeMap<i64, WatchCreate>,
    live: BTreeSet<i64>,
    compacted: Vec<i64>,
    cancelling: BTreeSet<i64>,
    /// For each watch, its events and its other responses since the last comparison.
    received: BTreeMap<i64, Vec<Value>>,
}

impl Server {
    async fn connect(address: String) -> Self {
        let client = Client::connect(&address).await.unwrap();
        let watches = client.stream(&[]).await.unwrap();
        let (options, live, compacted, cancelling, received) = Default::default();
        Self { address, client, watches, options, live, compacted, cancelling, received }
    }

    async fn ask(&self, route: &str, request: &Value, is_json: bool) -> Value {
        let method = METHODS.iter().find(|method| method.routes.contains(&route)).unwrap();
        let mut response = if is_json {
            let (status, mut response) =
                http(&self.address, &format!("POST /v3/{route}"), &request.to_string()).unwrap();
            // Only some builds of etcd repeat the message under this name.
            response.as_object_mut().unwrap().remove("error");
            response["status"] = status.into();
            response
        } else {
            match self.client.call_bytes(method.path, &(method.request)().from_json(request).unwrap()).await {
                Ok(bytes) => (method.response)().to_json(&bytes).unwrap(),
                Err(failure) => json!({ "code": failure.code, "message": failure.message }),
            }
        };
        normalise(&mut response);
        response
    }

    fn cancel(&mut self, watch_id: i64) {
        self.cancelling.insert(watch_id);
        self.watches
            .send(&WatchRequest { cancel_request: Some(WatchCancel { watch_id }), ..Default::default() })
            .unwrap();
    }

    async fn receive(&mut self) -> WatchResponse {
        let response = self.watches.next().await.unwrap();
        let (id, mut json) =
            (response.watch_id, WatchResponse::schema().to_json(&response.encode_to_vec()).unwrap());
        normalise(&mut json);
        if let Some(events) = json["events"].as_array() {
            let received = self.received.entry(id).or_default();
            let last = received.last().map_or(0, |event| number(&event["kv"]["mod_revision"]));
            assert!(last < number(&events[0]["kv"]["mod_revision"]), "{} has split a revision", self.address);
            received.extend(events.iter().cloned());
        } else if response.created || response.canceled {
            self.received.entry(id).or_default().push(json);
        }
        match (response.created, response.canceled) {
            (true, false) => _ = self.live.insert(id),
            (false, true) if response.compact_revision != 0 => self.compacted.push(id),
            (false, true) => _ = (self.live.remove(&id), self.cancelling.remove(&id)),
            _ => {}
        }
        response
    }

    /// Requests progress until it reaches `revision`. etcd drops the request while a watch is behind or compacted.
    async fn drain(&mut self, revision: i64) -> BTreeMap<i64, Vec<Value>> {
        let mut has_progress = false;
        while !has_progress || !self.cancelling.is_empty() || !self.compacted.is_empty() {
            std::mem::take(&mut self.compacted).into_iter().for_each(|id| self.cancel(id));
            self.watches
                .send(&WatchRequest { progress_request: Some(WatchProgress {}), ..Default::default() })
                .unwrap();
            while let Ok(response) = tokio::time::timeout(Duration::from_millis(20), self.receive()).await {
                if response.watch_id == -1 && response.header.unwrap().revision == revision {
                    has_progress = true;
                    break;
                }
            }
        }
        std::mem::take(&mut self.received)
    }
}

fn number(json: &Value) -> i64 {
    json.as_str().map_or(0, |text| text.parse().unwrap())
}

fn normalise(json: &mut Value) {
    if number(json.get("grantedTTL").unwrap_or(&Value::Null)) > 0 {
        json["TTL"] = (1..=number(&json["grantedTTL"])).contains(&number(&json["TTL"])).into();
    }
    json.as_array_mut().into_iter().flatten().for_each(normalise);
    for (name, value) in json.as_object_mut().into_iter().flatten() {
        match (name.as_str(), value) {
            ("cluster_id" | "member_id" | "raft_term", value) => *value = true.into(),
            ("keys" | "leases", Value::Array(items)) => items.sort_by_key(Value::to_string),
            (_, value) => normalise(value),
        }
    }
}
