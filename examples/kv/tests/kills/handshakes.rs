//! The requests that client libraries send when they connect, and the exact bytes of the replies.

use std::io::{Read, Write};
use std::net::SocketAddr;

use redis_protocol::resp3::decode::complete::decode;

use crate::client::Connection;
use crate::processes::{Cluster, wait};

/// Pipelines requests, separated by commas, on a new connection. Returns the replies with spaces for line ends.
pub(crate) fn replies(node: SocketAddr, requests: &str) -> String {
    let mut stream = Connection::open(node).expect("it takes clients").stream;
    stream.write_all(format!("{requests},QUIT,").replace(',', "\r\n").as_bytes()).expect("it reads");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("it replies");
    // Apart from its null, RESP2 is valid RESP3.
    let mut rest = text.replace("$-1\r\n", "_\r\n").into_bytes();
    while !rest.is_empty() {
        rest.drain(..decode(&rest).expect("valid RESP3").expect("a complete reply").1);
    }
    text.replace("\r\n", " ").strip_suffix(" +OK ").expect("the reply to QUIT").to_owned()
}

#[test]
fn hello_switches_the_protocol_within_a_pipeline() {
    let cluster = Cluster::start(1);
    let node = cluster.clients()[cluster.leader()];
    let found = replies(
        node,
        "CLIENT ID, GET a, HELLO 3 SETNAME me, HELLO 4, GET a, HELLO, HELLO 2, GET a, CLIENT GETNAME",
    );
    let id = found.split(' ').next().expect("an id");
    let [two, three] = [("*14", 2), ("%7", 3)].map(|(head, version)| {
        format!(
            "{head} $6 server $5 redis $7 version $5 7.2.0 $5 proto :{version} $2 id {id} $4 mode $7 cluster $4 role \
             $6 master $7 modules *0"
        )
    });
    let refused = "-NOPROTO unsupported protocol version: use 2 or 3";
    assert_eq!(found, format!("{id} $-1 {three} {refused} _ {three} {two} $-1 $2 me"));
}

#[test]
fn handshakes_have_the_replies_of_redis() {
    let cluster = Cluster::start(1);
    for (requests, end) in [
        (
            "CLIENT SETINFO LIB-NAME x, CLIENT SETNAME y, SELECT 0, READONLY, CLIENT GETNAME",
            "+OK +OK +OK +OK $1 y",
        ),
        ("COMMAND INFO mset nothing", "*2 *10 $4 mset :-3 *1 +write :1 :-1 :2 *0 *0 *0 *0 $-1"),
        ("HELLO 3, COMMAND INFO get", "*1 *10 $3 get :2 ~1 +readonly :1 :1 :1 ~0 ~0 ~0 ~0"),
        ("HELLO 3, COMMAND DOCS, CONFIG GET databases", "%0 %1 $9 databases $1 1"),
        ("HELLO 3, INFO cluster", "=34 txt:# Cluster cluster_enabled:1 "),
        ("INFO REPLICATION", "$48 # Replication role:master connected_slaves:0 "),
        ("HELLO 3 AUTH default secret, CLIENT GETNAME", "modules *0 _"),
        ("AUTH secret", "no password is set"),
        ("SELECT 1", "-ERR DB index is out of range: use 0"),
    ] {
        let found = replies(cluster.clients()[0], requests);
        assert!(found.ends_with(end), "{requests}: {found}");
    }
    let [count, all] = ["COMMAND COUNT", "COMMAND"].map(|request| replies(cluster.clients()[0], request));
    assert!(all.starts_with(&format!("*{} *10 $3 get :2", &count[1..])), "{count}: {all}");
}

#[test]
fn every_node_names_the_leader_as_master_of_all_slots() {
    let cluster = Cluster::start(3);
    for (me, node) in cluster.clients().into_iter().enumerate() {
        let (leader, found) = wait("a stable leader", || {
            let (leader, term) = (cluster.leader(), replies(node, "CLUSTER INFO"));
            let found = replies(node, "HELLO 3, CLUSTER SLOTS, CLUSTER SHARDS, CLUSTER NODES, CLUSTER INFO");
            let is_stable = found.contains("cluster_state:ok") && replies(node, "CLUSTER INFO") == term;
            (is_stable && cluster.leader() == leader).then_some((leader, found))
        });
        let (id, port) = (format!("{:040x}", leader + 1), cluster.clients()[leader].port());
        for part in [
            format!("*1 *5 :0 :16383 *4 $9 127.0.0.1 :{port} $40 {id} %0 *4"),
            format!("*1 %2 $5 slots *2 :0 :16383 $5 nodes *3 %7 $2 id $40 {id} $4 port :{port}"),
            format!("{:040x} {node}@0 myself,", me + 1),
            "connected 0-16383\n".to_owned(),
        ] {
            assert!(found.contains(&part), "{part}: {found}");
        }
        assert_eq!(found.matches(&format!("slave {id}")).count(), 2, "{found}");
    }
}
