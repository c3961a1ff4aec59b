//! The Redis protocol as clients see it: commands, pipelining, malformed requests and limits.

use std::io::Write;

use redis_protocol::resp2::types::OwnedFrame;

use crate::client::{Connection, info, request};
use crate::processes::{Cluster, wait};
use crate::resp::{ARGUMENT_BYTES_MAX, ARGUMENTS_MAX, INLINE_BYTES_MAX};

fn error(frame: OwnedFrame) -> String {
    match frame {
        OwnedFrame::Error(text) => text,
        other => panic!("expected an error, got {other:?}"),
    }
}

fn bulk(text: &str) -> OwnedFrame {
    OwnedFrame::BulkString(text.into())
}

fn simple(text: &str) -> OwnedFrame {
    OwnedFrame::SimpleString(text.into())
}

fn calls(connection: &mut Connection, line: &str) -> OwnedFrame {
    let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    connection.call(&words).expect("a reply")
}

/// Repeats a request until it succeeds: a busy machine may cause elections.
fn succeeds(connection: &mut Connection, line: &str) -> OwnedFrame {
    wait(line, || match calls(connection, line) {
        OwnedFrame::Error(error) => {
            assert!(error.ends_with("not applied") || error.ends_with("outcome unknown"), "{line}: {error}");
            None
        }
        reply => Some(reply),
    })
}

#[test]
fn every_node_serves_writes_and_linearizable_reads() {
    let cluster = Cluster::start(3);
    let open = |client| Connection::open(client).expect("it takes clients");
    let mut nodes: Vec<_> = cluster.clients().into_iter().map(open).collect();
    for n in 0..90 {
        assert_eq!(succeeds(&mut nodes[n % 3], &format!("SET key{n} x")), simple("OK"));
        assert_eq!(succeeds(&mut nodes[n / 3 % 3], &format!("GET key{n}")), bulk("x"));
    }
}

#[test]
fn reads_write_nothing_to_the_log() {
    let cluster = Cluster::start(1);
    let mut connection = Connection::open(cluster.clients()[0]).expect("it takes clients");
    wait("the entry that raises the level", || info(cluster.clients()[0]).filter(|info| info.is_upgraded));
    succeeds(&mut connection, "SET a 1");
    let applied = || info(cluster.clients()[0]).expect("it runs").applied;
    let before = applied();
    for line in ["GET a", "MGET a b", "EXISTS a", "DBSIZE", "MULTI", "GET a", "EXEC"] {
        succeeds(&mut connection, line);
    }
    assert_eq!(applied(), before);
}

#[test]
fn a_minority_refuses_requests_with_an_error() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let follower = (leader + 1) % 3;
    cluster.kill(leader);
    cluster.kill((leader + 2) % 3);
    let address = cluster.clients()[follower];
    wait("the follower to miss its leader", || info(address)?.leader.is_none().then_some(()));
    let waiting = ["SET a 1\r\n", "GET a\r\n"].map(|line| {
        let mut connection = Connection::open(address).expect("it takes clients");
        connection.stream.write_all(line.as_bytes()).expect("it reads");
        connection
    });
    for mut connection in waiting {
        let error = error(connection.reply().expect("a reply"));
        assert!(error.starts_with("CLUSTERDOWN "), "{error}");
    }
    cluster.start_node(leader);
    let mut connection = Connection::open(address).expect("it takes clients");
    assert_eq!(succeeds(&mut connection, "GET a"), OwnedFrame::Null, "a refused write was applied");
}

#[test]
fn commands_behave_as_in_redis() {
    let cluster = Cluster::start(1);
    cluster.leader();
    let mut connection = Connection::open(cluster.clients()[0]).expect("it takes clients");
    for (line, reply) in [
        ("GET a", OwnedFrame::Null),
        ("SET a 41", simple("OK")),
        ("incr a", OwnedFrame::Integer(42)),
        ("GET a", bulk("42")),
        ("SET b x", simple("OK")),
        ("DEL a b c a", OwnedFrame::Integer(2)),
        ("INCR a", OwnedFrame::Integer(1)),
        ("SET a -9223372036854775808", simple("OK")),
        ("INCR a", OwnedFrame::Integer(i64::MIN + 1)),
        ("ECHO hello", bulk("hello")),
        ("PING hello", bulk("hello")),
        ("MSET x 1 y 2", simple("OK")),
        ("SET x 7 NX", OwnedFrame::Null),
        ("SET z 7 XX", OwnedFrame::Null),
        ("SET y 7 xx", simple("OK")),
        ("DECRBY y 3", OwnedFrame::Integer(4)),
        ("MGET x y z", OwnedFrame::Array(vec![bulk("1"), bulk("4"), OwnedFrame::Null])),
        ("EXISTS x x z", OwnedFrame::Integer(2)),
        ("DBSIZE", OwnedFrame::Integer(3)),
        ("MULTI", simple("OK")),
        ("INCRBY x 5", simple("QUEUED")),
        ("PING", simple("QUEUED")),
        ("GET x", simple("QUEUED")),
        ("EXEC", OwnedFrame::Array(vec![OwnedFrame::Integer(6), simple("PONG"), bulk("6")])),
        ("CLUSTER KEYSLOT foo", OwnedFrame::Integer(12_182)),
        ("SELECT 0", simple("OK")),
    ] {
        assert_eq!(calls(&mut connection, line), reply, "{line}");
    }
    calls(&mut connection, "SET text x");
    calls(&mut connection, "SET most 9223372036854775807");
    for (line, expected) in [
        ("GET", "ERR wrong number of arguments for 'get' command"),
        ("GET a b", "ERR wrong number of arguments for 'get' command"),
        ("DEL", "ERR wrong number of arguments for 'del' command"),
        ("SET a 1 EX 5", "ERR syntax error: the only options of SET are NX and XX; keys do not expire"),
        ("FLUSHALL", "ERR unknown command 'FLUSHALL'"),
        ("a\r\n+b", "ERR unknown command 'a  +b'"),
        ("MSET a 1 b", "ERR wrong number of arguments for 'mset' command"),
        ("EXEC", "ERR EXEC without MULTI"),
        ("DECRBY a -9223372036854775808", "ERR increment or decrement would overflow"),
        ("INCR text", "ERR value is not an integer or out of range"),
        ("INCR most", "ERR increment or decrement would overflow"),
    ] {
        assert_eq!(error(calls(&mut connection, line)), expected, "{line}");
    }
    assert_eq!(calls(&mut connection, "QUIT"), simple("OK"));
    assert!(connection.is_closed());
}

#[test]
fn pipelined_requests_are_answered_in_order() {
    let cluster = Cluster::start(1);
    cluster.leader();
    let mut connection = Connection::open(cluster.clients()[0]).expect("it takes clients");
    let mut bytes = Vec::new();
    for n in 0..3000 {
        bytes.extend(request(&[b"INCR", b"n"]));
        bytes.extend(request(&[b"GET", b"n"]));
        bytes.extend(request(&[b"ECHO", n.to_string().as_bytes()]));
    }
    bytes.extend_from_slice(b"\r\nPING\r\n  get   n \r\n");
    let mut writing = connection.stream.try_clone().expect("a second handle");
    let writer = std::thread::spawn(move || writing.write_all(&bytes));
    for n in 0..3000 {
        assert_eq!(connection.reply().expect("a reply"), OwnedFrame::Integer(n + 1));
        assert_eq!(connection.reply().expect("a reply"), bulk(&(n + 1).to_string()));
        assert_eq!(connection.reply().expect("a reply"), bulk(&n.to_string()));
    }
    assert_eq!(connection.reply().expect("a reply"), simple("PONG"));
    assert_eq!(connection.reply().expect("a reply"), bulk("3000"));
    writer.join().expect("no panic").expect("all was sent");
}

#[test]
fn a_malformed_request_closes_only_its_connection() {
    let cluster = Cluster::start(1);
    cluster.leader();
    let address = cluster.clients()[0];
    let largest = vec![b'x'; ARGUMENT_BYTES_MAX];
    let mut good = Connection::open(address).expect("it takes clients");
    assert_eq!(good.call(&[b"SET", b"large", &largest]).expect("a reply"), simple("OK"));
    assert_eq!(good.call(&[b"GET", b"large"]).expect("a reply"), OwnedFrame::BulkString(largest.clone()));

    let too_large = [largest.as_slice(), b"x"].concat();
    let many = vec![b"x".as_slice(); ARGUMENTS_MAX + 1];
    for (bytes, expected) in [
        (request(&[b"SET", b"a", &too_large]), "invalid bulk length"),
        (request(&[b"DEL", &largest, &largest]), "too big request"),
        (request(&many), "invalid multibulk length"),
        (b"*01\r\n".to_vec(), "invalid multibulk length"),
        (b"ECHO \"a\r\n".to_vec(), "unbalanced quotes"),
        (b"ECHO 'a'b\r\n".to_vec(), "unbalanced quotes"),
        (b"*99999999999999999999999\r\n".to_vec(), "invalid multibulk length"),
        (b"*1\r\n$-1\r\n".to_vec(), "invalid bulk length"),
        (b"*1\r\n$4\r\nPINGxx".to_vec(), "invalid bulk length"),
        (b"*1\r\n:4\r\n".to_vec(), "an argument must be a bulk string"),
        (b"*1\r\n".repeat(100_000), "an argument must be a bulk string"),
        (vec![b'x'; INLINE_BYTES_MAX + 1], "too big inline request"),
    ] {
        let mut bad = Connection::open(address).expect("it takes clients");
        // The server may close the connection before everything is written.
        let _ = bad.stream.write_all(&bytes);
        let error = error(bad.reply().expect("an error before the connection closes"));
        assert!(error.starts_with("ERR Protocol error: ") && error.contains(expected), "{expected}: {error}");
        assert!(bad.is_closed(), "{expected}");
    }
    assert_eq!(calls(&mut good, "PING"), simple("PONG"));
}

#[test]
fn clients_over_the_limit_are_refused() {
    let cluster = Cluster::start(1);
    let address = cluster.clients()[0];
    let mut clients = Vec::new();
    let refused = (0..1000).find_map(|_| {
        let mut client = Connection::open(address).expect("it connects");
        match client.call(&[b"PING"]) {
            Ok(OwnedFrame::SimpleString(_)) => {
                clients.push(client);
                None
            }
            Ok(reply) => Some(Some(error(reply))),
            Err(_) => Some(None),
        }
    });
    let refused = refused.expect("there is a limit");
    assert!(refused.is_none_or(|error| error.starts_with("ERR max number of clients")));
    assert!(clients.len() >= 500, "only {} were accepted", clients.len());
    clients.clear();
    wait("a free place for a client", || {
        let mut client = Connection::open(address).ok()?;
        client.call(&[b"PING"]).ok().filter(|reply| *reply == simple("PONG"))
    });
}
