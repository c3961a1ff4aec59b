//! Awaitable calls between two nodes on loopback sockets. Each test runs on every runtime.
#![allow(clippy::unwrap_used, reason = "a test may fail loudly")]

use std::future::pending;
use std::net::{SocketAddr, TcpListener};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Barrier};
use std::time::Duration;

use quorate::driver::rpc::CallError::{MayHaveRun, NotRun};
use quorate::driver::rpc::{Cause, Method, Rpc, Setup};
use quorate::driver::{self, MemoryStore, Options, Runtime, StartError};
use quorate::durable::Identity;
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::rpc::{Config, Incarnation, Notice, Request, RpcNode};
use quorate::time::Time;

const SERVER: NodeId = NodeId(1);
const CLIENT: NodeId = NodeId(2);
const PATIENCE: Duration = Duration::from_secs(60);

const DOUBLE: Method<u64, u64> = Method::new("double");
const HANG: Method<(), ()> = Method::new("hang");

fn on_each_runtime(test: impl Fn(&Runtime)) {
    test(&Runtime::Threads);
    #[cfg(feature = "tokio")]
    {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let handle = Runtime::Tokio(runtime.handle().clone());
        // The runtime ends with the process: nodes that have stopped leave nothing in it.
        std::thread::spawn(move || runtime.block_on(pending::<()>()));
        test(&handle);
    }
}

/// A node that listens, and its address.
fn node(node: NodeId, runtime: &Runtime) -> (Setup, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let mut options = Options::new(Identity { cluster: ClusterId(1), node });
    (options.listener, options.runtime) = (Some(listener), runtime.clone());
    let mut setup = Setup::new(options);
    setup.config.retry_interval = Duration::from_millis(20);
    (setup.serve(DOUBLE, |number, _| async move { 2 * number }), address)
}

/// A server and a client that have each other as peers.
fn pair(runtime: &Runtime) -> (Setup, Setup) {
    let ((mut server, at_server), (mut client, at_client)) = (node(SERVER, runtime), node(CLIENT, runtime));
    server.options.peers.insert(CLIENT, at_client);
    client.options.peers.insert(SERVER, at_server);
    (server, client)
}

/// Adds a handler that never answers. It reports "started", and "dropped" when its future is dropped.
fn hanging(server: Setup) -> (Rpc, Receiver<&'static str>) {
    struct Report(Sender<&'static str>);
    impl Drop for Report {
        fn drop(&mut self) {
            let _ = self.0.send("dropped");
        }
    }
    let (events, received) = channel();
    let server = server.serve(HANG, move |(), _| {
        let report = Report(events.clone());
        async move {
            report.0.send("started").unwrap();
            pending::<()>().await;
            drop(report);
        }
    });
    (server.start().unwrap(), received)
}

#[test]
fn many_calls_at_once_get_their_own_answers() {
    on_each_runtime(|runtime| {
        let (server, client) = pair(runtime);
        let (server, client) = (server.start().unwrap(), client.start().unwrap());
        for (from, to) in [(&client, SERVER), (&server, CLIENT), (&client, CLIENT)] {
            let calls = Vec::from_iter((0..1000).map(|number| from.call(to, DOUBLE, &number, Duration::MAX)));
            for (number, call) in (0..).zip(calls) {
                assert_eq!(call.wait(), Ok(2 * number));
            }
        }
    });
}

#[test]
fn blocking_handlers_do_not_wait_for_each_other() {
    on_each_runtime(|runtime| {
        let ((server, client), barrier) = (pair(runtime), Barrier::new(16));
        let _server = server.serve_blocking(HANG, move |(), _| _ = barrier.wait()).start().unwrap();
        let client = client.start().unwrap();
        for _ in 0..2 {
            let calls = [(); 16].map(|()| client.call(SERVER, HANG, &(), PATIENCE));
            assert_eq!(calls.map(|call| call.wait()), [Ok(()); 16]);
        }
    });
}

#[test]
fn dropping_a_call_drops_its_handler() {
    on_each_runtime(|runtime| {
        let (server, client) = pair(runtime);
        let ((_server, events), client) = (hanging(server), client.start().unwrap());
        let call = client.call(SERVER, HANG, &(), Duration::MAX);
        assert_eq!(events.recv_timeout(PATIENCE), Ok("started"));
        drop(call);
        assert_eq!(events.recv_timeout(PATIENCE), Ok("dropped"));
    });
}

#[test]
fn each_failure_says_whether_the_call_may_have_run() {
    const GROW: Method<Vec<u8>, Vec<u8>> = Method::new("grow");
    const JSON: Method<(), serde_json::Value> = Method::new("json");
    const BLOCKING: Method<(), ()> = Method::new("blocking");
    on_each_runtime(|runtime| {
        let (mut server, client) = pair(runtime);
        server.config.max_payload_bytes = 100;
        // Each failure must free its place.
        server.config.max_running = 1;
        let server = server
            .serve(HANG, |(), _| async { panic!("on purpose") })
            .serve_blocking(BLOCKING, |(), _| panic!("on purpose"))
            .serve_blocking(GROW, |bytes, _| bytes.repeat(2))
            .serve_blocking(JSON, |(), _| serde_json::json!({ "a": 1 }));
        let (_server, client) = (server.start().unwrap(), client.start().unwrap());
        macro_rules! error {
            ($method:expr, $request:expr) => {
                client.call(SERVER, $method, &$request, PATIENCE).wait().unwrap_err()
            };
        }
        assert_eq!(error!(HANG, ()), MayHaveRun(Cause::Panicked));
        assert_eq!(error!(BLOCKING, ()), MayHaveRun(Cause::Panicked));
        assert_eq!(error!(GROW, vec![0; 100]), NotRun(Cause::TooLarge { bytes: 115, limit: 100 }));
        assert_eq!(error!(GROW, vec![0; 60]), MayHaveRun(Cause::TooLarge { bytes: 130, limit: 100 }));
        assert_eq!(error!(JSON, ()), MayHaveRun(Cause::Unencodable));
        assert_eq!(
            error!(Method::<_, ()>::new("double"), serde_json::json!([1])),
            NotRun(Cause::Unencodable)
        );
        assert_eq!(
            error!(Method::<_, u64>::new("double"), (1, 2)),
            NotRun(Cause::Unreadable { type_name: "(i32, i32)" })
        );
        assert_eq!(
            error!(Method::<u64, bool>::new("double"), 5),
            MayHaveRun(Cause::Unreadable { type_name: "bool" })
        );
        assert_eq!(error!(Method::<u64, u64>::new("doubl"), 5), NotRun(Cause::NoHandler));
        assert_eq!(client.call(SERVER, DOUBLE, &1, PATIENCE).wait(), Ok(2));
    });
}

#[test]
fn a_restarted_caller_gets_its_own_answers() {
    on_each_runtime(|runtime| {
        let (server, at_server) = node(SERVER, runtime);
        let server = server.start().unwrap();
        for number in 0..3 {
            let (mut client, address) = node(CLIENT, runtime);
            client.options.peers.insert(SERVER, at_server);
            server.set_peer(CLIENT, address).unwrap();
            let client = client.start().unwrap();
            assert_eq!(client.call(SERVER, DOUBLE, &number, PATIENCE).wait(), Ok(2 * number));
        }
    });
}

#[test]
fn an_invalid_setup_names_its_field() {
    let field = |change: fn(Setup) -> Setup| match change(node(SERVER, &Runtime::Threads).0).start() {
        Err(StartError::Options(error)) => error.field,
        other => panic!("{other:?}"),
    };
    assert_eq!(field(|setup| setup.serve_blocking(DOUBLE, |number, _| number)), "method");
    let small_frames = |mut setup: Setup| {
        setup.options.limits.message_bytes = 1 << 20;
        setup
    };
    assert_eq!(field(small_frames), "max_payload_bytes");
}

/// Nodes of different releases must agree on these bytes.
#[test]
fn the_format_of_a_request_is_pinned() {
    let (server, client) = pair(&Runtime::Threads);
    let _server = server.start().unwrap();
    let config = Incarnation::new(Config::default(), 0);
    let (client, notices) =
        driver::start::<RpcNode<Arc<[u8]>>, _>(client.options, config, 0, MemoryStore::new()).unwrap();
    let (id, request) = (RequestId(1), Arc::from(*b"double\xff\x01\x15"));
    client.request(Request::Call { id, to: SERVER, deadline: Time(u64::MAX), request }).unwrap();
    // The request is plain postcard, as 0.1.4 sends it. The response has a tag, a checksum and then the value.
    let result = Ok(Arc::from(*b"\xcc\x65\xa3\x6e\x85\xa8\x74\x18\x5f\x2a"));
    assert_eq!(notices.recv_timeout(PATIENCE), Ok(Some(Notice::Ended { id, result })));
}

#[test]
fn a_stopping_callee_answers_its_running_calls() {
    const SLOW: Method<(), u8> = Method::new("slow");
    on_each_runtime(|runtime| {
        let (mut server, client) = pair(runtime);
        server.options.limits.stop_timeout = PATIENCE;
        let barrier = Arc::new(Barrier::new(2));
        let gate = Arc::clone(&barrier);
        let handler = move |(), _| {
            gate.wait();
            gate.wait();
            7
        };
        let server = server.serve_blocking(SLOW, handler).start().unwrap();
        let client = client.start().unwrap();
        let running = client.call(SERVER, SLOW, &(), PATIENCE / 4);
        barrier.wait();
        server.shutdown();
        let refused = client.call(SERVER, DOUBLE, &1, PATIENCE / 4).wait();
        barrier.wait();
        assert_eq!((running.wait(), refused), (Ok(7), Err(NotRun(Cause::Stopped))));
        server.join().unwrap();
    });
}

#[cfg(feature = "cbor")]
#[test]
fn both_sides_of_a_call_ignore_added_fields() {
    #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    struct Old {
        id: u8,
    }

    let (mut server, mut client) = pair(&Runtime::Threads);
    server.encoding = quorate::wire::Encoding::SelfDescribing;
    client.encoding = server.encoding;
    let handler = |old: Old, _| serde_json::json!({"id": old.id + 1, "note": "new"});
    let _server = server.serve_blocking(Method::new("next"), handler).start().unwrap();
    let client = client.start().unwrap();
    let request = serde_json::json!({"id": 1, "note": "new"});
    assert_eq!(client.call(SERVER, Method::new("next"), &request, PATIENCE).wait(), Ok(Old { id: 2 }));
}
