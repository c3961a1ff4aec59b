//! Corners of the protocol in which clients rely on the behaviour of Redis.

use std::io::Write;

use redis_protocol::resp2::types::OwnedFrame;

use crate::client::{Connection, info, request};
use crate::handshakes::replies;
use crate::processes::{Cluster, wait};

#[test]
fn numbers_transactions_and_quotes_follow_redis() {
    let cluster = Cluster::start(1);
    let node = cluster.clients()[0];
    wait("the new version", || info(node).filter(|info| info.is_upgraded));
    let no_number = "-ERR value is not an integer or out of range";
    for (requests, expected) in [
        ("SET b 007, INCR b, SET b +5, INCR b, SET b -0, INCR b", ["+OK NAN"; 3].join(" ").as_str()),
        ("INCRBY e +1, INCRBY e -10", "NAN :-10"),
        ("MULTI, SET f 1, INCRBY f x, EXEC, GET f", "+OK +QUEUED +QUEUED *2 +OK NAN $1 1"),
        ("MULTI, SET g 1, MULTI, EXEC", "+OK +QUEUED -ERR MULTI calls can not be nested *1 +OK"),
        ("MULTI, CLIENT SETNAME n, GET g, EXEC, CLIENT GETNAME", "+OK +QUEUED +QUEUED *2 +OK $1 1 $1 n"),
        ("MULTI, CLIENT SETNAME n, DISCARD, CLIENT GETNAME", "+OK +QUEUED +OK $-1"),
        ("AUTH default x, AUTH other x", "+OK -WRONGPASS invalid username-password pair"),
        ("CONFIG GET APPENDO* sav?", "*4 $10 appendonly $3 yes $4 save $0 "),
        ("*-1,*0,PING", "+PONG"),
        (r#"ECHO "a\x41\t\q", ECHO 'a\'b\n', ECHO a"b c", ECHO """#, "$4 aA\tq $5 a'b\\n $4 ab c $0 "),
        ("SET post HTTP/1.1, GET post", "+OK $8 HTTP/1.1"),
        (&format!("DEL {}", "g ".repeat(1024)), ":1"),
    ] {
        assert_eq!(replies(node, requests).replace(no_number, "NAN"), expected, "{requests}");
    }
    let words: Vec<&[u8]> = [b"DEL".as_slice()].into_iter().chain([b"f".as_slice(); 5000]).collect();
    assert_eq!(Connection::open(node).unwrap().call(&words).unwrap(), OwnedFrame::Integer(1));
}

#[test]
fn the_body_of_an_http_request_never_runs() {
    let cluster = Cluster::start(1);
    let node = cluster.clients()[cluster.leader()];
    for head in ["POST / HTTP/1.1\r\nHost: x", "PUT / HTTP/1.0", "GET /a HTTP/1.1", "host:x"] {
        let mut connection = Connection::open(node).unwrap();
        write!(connection.stream, "{head}\r\n\r\nSET http 1\r\n").unwrap();
        assert!(connection.is_closed(), "{head}");
    }
    assert_eq!(replies(node, "GET http"), "$-1");
}

/// Both directions carry far more than the buffers of the sockets hold.
#[test]
fn a_client_may_write_a_whole_pipeline_before_it_reads() {
    let cluster = Cluster::start(1);
    let mut connection = Connection::open(cluster.clients()[cluster.leader()]).unwrap();
    let value = |n: u16| n.to_le_bytes().repeat(25_000);
    connection.stream.set_write_timeout(Some(example_support::TIMEOUT)).unwrap();
    for n in 0..1000 {
        connection.stream.write_all(&request(&[b"ECHO", &value(n)])).expect("the node reads ahead");
    }
    connection.stream.shutdown(std::net::Shutdown::Write).unwrap();
    for n in 0..1000 {
        assert!(connection.reply().unwrap() == OwnedFrame::BulkString(value(n)), "reply {n}");
    }
    assert!(connection.is_closed());
}
