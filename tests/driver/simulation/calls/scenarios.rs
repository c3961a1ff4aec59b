//! Deadlines, retries, cancellations and stops. The nodes share the test's host, and its simulated sockets.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use quorate::driver::rpc::CallError::{MayHaveRun, NotRun};
use quorate::driver::rpc::{Cause, Method, Rpc, Setup};
use quorate::driver::{Endpoint, Options, StartError};
use quorate::durable::Identity;
use quorate::id::{ClusterId, NodeId};
use quorate::testing::simulation::{Fault, Sim};

const SERVER: NodeId = NodeId(1);
const CLIENT: NodeId = NodeId(2);
const AT_CLIENT: (NodeId, &str) = (CLIENT, "localhost:7102");
const PATIENCE: Duration = Duration::from_secs(60);
/// Longer than two nodes need to connect.
const SECOND: Duration = Duration::from_secs(1);
/// Longer than a few round trips.
const MOMENT: Duration = Duration::from_millis(10);

const DOUBLE: Method<u64, u64> = Method::new("double");
const HANG: Method<(), ()> = Method::new("hang");

fn scripted(test: impl AsyncFn(Sim) + Send + Sync + 'static) {
    crate::scenario(0..2).run(test);
}

fn node(me: NodeId) -> Setup {
    node_with_server_at(me, "localhost:7101")
}

fn node_with_server_at(me: NodeId, address: &str) -> Setup {
    Setup::among(ClusterId(1), me, [(SERVER, address), AT_CLIENT])
        .serve(DOUBLE, |number, _| async move { 2 * number })
}

#[test]
fn calls_run_once_although_queues_drop_messages() {
    const RECORD: Method<u64, ()> = Method::new("record");
    scripted(async |_| {
        let [mut server, mut client] = [SERVER, CLIENT].map(node);
        server.options.limits.messages_out = 8;
        client.options.limits.messages_out = 8;
        let (record, ran) = channel();
        let _server =
            server.serve_blocking(RECORD, move |number, _| record.send(number).unwrap()).start().unwrap();
        let client = client.start().unwrap();
        let calls = Vec::from_iter((0..200).map(|number| client.call(SERVER, RECORD, &number, PATIENCE)));
        calls.into_iter().for_each(|call| call.wait().unwrap());
        let mut ran = Vec::from_iter(ran.try_iter());
        ran.sort_unstable();
        assert_eq!(ran, Vec::from_iter(0..200));
        assert!(client.metrics().messages_dropped > 0);
    });
}

#[test]
fn a_blocking_handler_sees_the_cancellation() {
    scripted(async |sim| {
        let (events, received) = channel();
        let server = node(SERVER).serve_blocking(HANG, move |(), call| {
            events.send("started").unwrap();
            while !call.is_abandoned() {
                sim.block_on(sim.sleep(MOMENT));
            }
            events.send("abandoned").unwrap();
        });
        let _server = server.start().unwrap();
        let client = node(CLIENT).start().unwrap();
        let mut call = client.call(SERVER, HANG, &(), Duration::MAX);
        sim.sleep(SECOND).await;
        assert_eq!(Vec::from_iter(received.try_iter()), ["started"]);
        call.cancel();
        assert_eq!(call.await, Err(MayHaveRun(Cause::Cancelled)));
        sim.sleep(2 * MOMENT).await;
        assert_eq!(received.try_recv(), Ok("abandoned"));
    });
}

#[test]
fn a_call_that_reaches_no_callee_has_not_run() {
    scripted(async |sim| {
        let client = node(CLIENT).start().unwrap();
        for timeout in [Duration::ZERO, SECOND] {
            let deadline = sim.now() + timeout;
            assert_eq!(client.call(SERVER, DOUBLE, &1, timeout).await, Err(NotRun(Cause::TimedOut)));
            assert!((deadline..deadline + MOMENT).contains(&sim.now()));
        }
    });
}

#[test]
fn a_nested_call_inherits_the_deadline() {
    const OUTER: Method<(), Duration> = Method::new("outer");
    const DEADLINE: Method<(), Duration> = Method::new("deadline");
    scripted(async |sim| {
        let server = node(SERVER).serve(OUTER, move |(), call| async move {
            sim.sleep(SECOND).await;
            call.call(call.caller(), DEADLINE, &()).await.unwrap()
        });
        let _server = server.start().unwrap();
        let client = node(CLIENT).serve_blocking(DEADLINE, move |(), call| sim.now() + call.time_left());
        let client = client.start().unwrap();
        let deadline = sim.now() + PATIENCE;
        let inherited = client.call(SERVER, OUTER, &(), PATIENCE).await.unwrap();
        assert!(inherited.abs_diff(deadline) < MOMENT, "{inherited:?}");
    });
}

#[test]
fn a_restarted_callee_does_not_run_a_call_again() {
    const NEW_ADDRESS: &str = "localhost:7103";
    scripted(async |sim| {
        // Each handler sends a reference to a value that lives as long as its future.
        let (started, handlers) = channel();
        let hang = move |(), _| {
            let alive = Arc::new(());
            started.send(Arc::downgrade(&alive)).unwrap();
            async move {
                pending::<()>().await;
                drop(alive);
            }
        };
        let server = node(SERVER).serve(HANG, hang.clone());
        let stop_timeout = server.options.limits.stop_timeout;
        let server = server.start().unwrap();
        let client = node(CLIENT).start().unwrap();
        let call = client.call(SERVER, HANG, &(), PATIENCE);
        sim.sleep(SECOND).await;
        let handler = handlers.try_recv().unwrap();
        drop(server);
        sim.sleep(stop_timeout - MOMENT).await;
        assert_eq!(handler.strong_count(), 1, "the stop waits for the handler");
        sim.sleep(2 * MOMENT).await;
        assert_eq!(handler.strong_count(), 0, "the stop drops the handler");

        let _server = node_with_server_at(SERVER, NEW_ADDRESS).serve(HANG, hang).start().unwrap();
        client.set_peer(SERVER, NEW_ADDRESS.parse::<Endpoint>().unwrap()).unwrap();
        assert_eq!(call.await, Err(MayHaveRun(Cause::SessionLost)));
        assert_eq!(client.call(SERVER, DOUBLE, &1, PATIENCE).await, Ok(2));
        assert!(handlers.try_recv().is_err(), "the call has run again");
    });
}

#[test]
fn a_full_or_stopped_node_ends_its_calls() {
    scripted(async |sim| {
        let mut client = node(CLIENT);
        client.options.limits.requests = 1;
        let stop_timeout = client.options.limits.stop_timeout;
        let client = client.start().unwrap();
        let call = || client.call(SERVER, DOUBLE, &1, PATIENCE);
        let open = call();
        assert_eq!(call().await, Err(NotRun(Cause::CallerBusy)));
        client.shutdown();
        assert_eq!(open.await, Err(MayHaveRun(Cause::Stopped)));
        assert!((stop_timeout..stop_timeout + MOMENT).contains(&sim.now()));
        client.join().unwrap();
        assert_eq!(call().await, Err(NotRun(Cause::Stopped)));
    });
}

/// A partition holds the answer back for as long as a slow link would need for it.
#[test]
fn a_clean_stop_waits_for_a_long_answer_to_leave() {
    const TEXT: Method<usize, String> = Method::new("text");
    const BYTES: usize = 900_000;
    scripted(async |sim| {
        let nodes = sim.nodes(2, move |boot| {
            let text = move |bytes, _| async move {
                sim.inject(Fault::DropOutgoing(SERVER.into()));
                sim.inject(Fault::Stop(SERVER.into()));
                sim.spawn(async move {
                    sim.sleep(85 * MOMENT).await;
                    sim.heal(Fault::DropOutgoing(SERVER.into()));
                });
                "x".repeat(bytes)
            };
            Ok(Setup::among(boot.cluster(), boot.me(), boot.members()).serve(TEXT, text).start()?)
        });
        let call = async |rpc: &Rpc| rpc.call(SERVER, TEXT, &BYTES, PATIENCE).await.map(|text| text.len());
        assert_eq!(nodes.get(CLIENT).call(call).await, Ok(Ok(BYTES)));
    });
}

#[test]
fn a_clean_stop_waits_to_refuse_a_recent_caller() {
    scripted(async |sim| {
        let [server, client] = [SERVER, CLIENT].map(|me| node(me).start().unwrap());
        sim.sleep(SECOND).await;
        assert_eq!(client.call(SERVER, DOUBLE, &1, SECOND).await, Ok(2));
        server.shutdown();
        sim.sleep(35 * MOMENT).await;
        assert_eq!(client.call(SERVER, DOUBLE, &1, SECOND).await, Err(NotRun(Cause::Stopped)));
    });
}

/// The first refusal comes just before the server would exit.
#[test]
fn a_clean_stop_leaves_no_later_call_in_doubt() {
    scripted(async |sim| {
        let [server, client] = [SERVER, CLIENT].map(|me| node(me).start().unwrap());
        let call = || client.call(SERVER, DOUBLE, &1, SECOND);
        assert_eq!(call().await, Ok(2));
        server.shutdown();
        for pause in [60 * MOMENT, 20 * MOMENT] {
            sim.sleep(pause).await;
            assert_eq!(call().await, Err(NotRun(Cause::Stopped)));
        }
        server.join().unwrap();
        assert_eq!(call().await, Err(NotRun(Cause::TimedOut)));
    });
}

/// A simulated socket sometimes accepts only a part of a keep-alive.
#[test]
fn short_writes_close_no_connection() {
    scripted(async |sim| {
        let nodes = [SERVER, CLIENT].map(|me| node(me).start().unwrap());
        sim.sleep(PATIENCE).await;
        assert_eq!(nodes.map(|node| (node.metrics().connects, node.metrics().reconnects)), [(1, 0); 2]);
    });
}

#[test]
fn the_limit_of_requests_drops_no_answer() {
    scripted(async |_| {
        let mut server = node(SERVER);
        server.options.limits.requests = 1;
        let _server = server.start().unwrap();
        let client = node(CLIENT).start().unwrap();
        let calls = Vec::from_iter((0..20).map(|number| client.call(SERVER, DOUBLE, &number, SECOND)));
        for (number, call) in (0..).zip(calls) {
            assert_eq!(call.await, Ok(2 * number), "an answer is lost");
        }
    });
}

/// A node that introduces itself, and that lists only the server.
fn introduced(me: NodeId) -> Setup {
    let address = |node: NodeId| format!("localhost:{}", 7100 + node.0);
    let nodes = BTreeMap::from([SERVER, me].map(|node| (node, address(node))));
    let mut setup = Setup::among(ClusterId(1), me, nodes);
    setup.options.introduce_as(address(me).parse().unwrap());
    setup.serve(DOUBLE, |number, _| async move { 2 * number })
}

#[test]
fn a_server_outlives_its_clients() {
    scripted(async |sim| {
        let mut server = introduced(SERVER);
        server.options.limits.connections = 4;
        server.config.max_peers = 8;
        let server = server.start().unwrap();
        let _resident = introduced(CLIENT).start().unwrap();
        for id in 100..170 {
            let client = introduced(NodeId(id)).start().unwrap();
            assert_eq!(client.call(SERVER, DOUBLE, &id, SECOND).await, Ok(2 * id));
            client.shutdown_now();
            sim.sleep(SECOND / 2).await;
            assert!(server.health().peers.len() <= 4);
        }
        assert_eq!(server.call(CLIENT, DOUBLE, &1, SECOND).await, Ok(2), "a connected client remains");
    });
}

#[test]
fn a_departed_client_is_not_dialled_and_may_return() {
    scripted(async |sim| {
        let server = introduced(SERVER).start().unwrap();
        for _ in 0..2 {
            let client = introduced(CLIENT).start().unwrap();
            assert_eq!(client.call(SERVER, DOUBLE, &1, SECOND).await, Ok(2));
            client.shutdown_now();
            sim.sleep(9 * SECOND).await;
            assert_eq!(server.health().peers.len(), 1);
            sim.sleep(3 * SECOND).await;
            let attempts = server.metrics().connects_failed;
            sim.sleep(3 * SECOND).await;
            assert_eq!(server.metrics().connects_failed, attempts);
        }
    });
}

#[test]
fn a_reset_repeats_each_request_once() {
    const LENGTH: Method<String, usize> = Method::new("length");
    const BYTES: usize = 5_000;
    const CALLS: usize = 8;
    scripted(async |sim| {
        let nodes = sim.nodes(2, move |boot| {
            let mut setup = Setup::among(boot.cluster(), boot.me(), boot.members());
            setup.config.retry_interval = 2 * MOMENT;
            Ok(setup.serve(LENGTH, |text, _| async move { text.len() }).start()?)
        });
        let upload = async |rpc: &Rpc| {
            rpc.call(SERVER, LENGTH, &String::new(), PATIENCE).await.unwrap();
            // Many probes fit into one round trip.
            sim.inject(Fault::SlowNetwork(SERVER.into(), SECOND / 5));
            let calls = [(); CALLS].map(|()| rpc.call(SERVER, LENGTH, &"x".repeat(BYTES), PATIENCE));
            sim.sleep(MOMENT).await;
            sim.inject(Fault::Reset(SERVER.into()));
            let before = rpc.metrics().bytes_sent;
            for call in calls {
                assert_eq!(call.await, Ok(BYTES));
            }
            sim.sleep(5 * SECOND).await;
            rpc.metrics().bytes_sent - before
        };
        let repeated = nodes.get(CLIENT).call(upload).await.unwrap();
        assert_eq!(repeated / (CALLS * BYTES) as u64, 1, "{repeated} bytes");
    });
}

#[test]
fn a_call_to_an_unknown_node_fails_at_once() {
    scripted(async |sim| {
        let mut pure_client = Setup::among(ClusterId(1), CLIENT, [(SERVER, "localhost:7101"), AT_CLIENT]);
        pure_client.options.introduce_as(AT_CLIENT.1.parse().unwrap());
        for setup in [pure_client, node(SERVER)] {
            let caller = setup.start().unwrap();
            assert_eq!(
                caller.call(NodeId(77), DOUBLE, &1, PATIENCE).await,
                Err(NotRun(Cause::UnknownCallee))
            );
        }
        assert!(sim.now() < MOMENT);
    });
}

#[test]
fn a_server_waits_for_a_callee_to_introduce_itself() {
    scripted(async |sim| {
        let server = introduced(SERVER).start().unwrap();
        let call = server.call(CLIENT, DOUBLE, &1, PATIENCE);
        sim.sleep(SECOND).await;
        let _client = introduced(CLIENT).start().unwrap();
        assert_eq!(call.await, Ok(2));
    });
}

#[test]
fn a_forgotten_client_returns_and_gets_its_answer() {
    const CUT_OFF: Method<(), usize> = Method::new("cut off");
    scripted(async |sim| {
        let nodes = sim.nodes(2, move |boot| {
            let mut members = BTreeMap::from_iter(boot.members());
            members.retain(|node, _| [SERVER, boot.me()].contains(node));
            let own = members[&boot.me()].to_string();
            let mut setup = Setup::among(boot.cluster(), boot.me(), members);
            setup.options.introduce_as(own.parse()?);
            let cut_off = move |(), _| {
                sim.inject(Fault::Isolate(CLIENT.into()));
                7
            };
            Ok(setup.serve_blocking(CUT_OFF, cut_off).start()?)
        });
        let client = nodes.get(CLIENT);
        let answer = sim.spawn(async move {
            client.call(async |rpc: &Rpc| rpc.call(SERVER, CUT_OFF, &(), PATIENCE).await).await
        });
        sim.sleep(20 * SECOND).await;
        assert_eq!(nodes.get(SERVER).call(async |rpc: &Rpc| rpc.health().peers.len()).await, Ok(0));
        sim.heal_all();
        assert_eq!(answer.await.unwrap(), Ok(Ok(7)));
    });
}

#[test]
fn a_node_without_a_listener_calls_only_itself() {
    scripted(async |_| {
        let options = || Options::new(Identity { cluster: ClusterId(1), node: CLIENT });
        let at_server: Endpoint = "localhost:7101".parse().unwrap();
        let mut with_peer = options();
        with_peer.add_peer(SERVER, at_server.clone());
        let refusal = Setup::new(with_peer).start();
        assert!(matches!(refusal, Err(StartError::Options(error)) if error.field == "listener"));

        let alone = Setup::new(options()).serve_blocking(DOUBLE, |number, _| 2 * number).start().unwrap();
        assert_eq!(alone.call(CLIENT, DOUBLE, &1, SECOND).await, Ok(2));
        alone.set_peer(SERVER, at_server).unwrap();
        assert_eq!(alone.call(SERVER, DOUBLE, &1, PATIENCE).await, Err(NotRun(Cause::NoListener)));
    });
}
