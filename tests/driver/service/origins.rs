//! The driver carries origins between services, over loopback sockets.

use std::net::TcpListener;
use std::time::Duration;

use quorate::driver::MemoryStore;
use quorate::driver::service::{Event, Service, Setup};
use quorate::id::{ClusterId, NodeId};
use quorate::raft::{Cell, Entry, Index, Notice, Rejection};
use quorate::replicated::{Operation, StateMachine};

#[derive(Default)]
struct Stateless;

impl StateMachine for Stateless {
    type Command = ();
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = [u8; 0];

    fn apply(&mut self, _: Index, (): ()) {}
    fn query(&self, (): ()) {}
    fn snapshot(&self) -> [u8; 0] {
        []
    }
    fn restore(&mut self, _: u8) {}
}

fn start(stores: [&MemoryStore<Cell, Entry<Operation>>; 2]) -> [Service<Stateless>; 2] {
    let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let nodes = [0_usize, 1].map(|at| (NodeId(at as u64), listeners[at].local_addr().unwrap()));
    [0_usize, 1].map(|at| {
        let mut setup = Setup::new(ClusterId(1), nodes[at].0, nodes);
        setup.options.listener = Some(listeners[at].try_clone().unwrap());
        setup.config.request_timeout = Duration::from_secs(60);
        setup.start_with(stores[at].reopen()).unwrap()
    })
}

#[test]
fn a_service_rejects_the_campaign_of_a_foreign_store() {
    let [a, b, c, d] = [(); 4].map(|()| MemoryStore::new());
    for nodes in [start([&a, &b]), start([&c, &d])] {
        nodes[0].read(()).wait().unwrap();
        for node in nodes {
            node.shutdown();
            node.join().unwrap();
        }
    }
    let mixed = start([&a, &d]);
    let first = std::iter::from_fn(|| mixed[0].next_event())
        .find(|event| matches!(event, Event::Raft(Notice::Rejected { .. } | Notice::LeaderChanged { .. })));
    assert_eq!(
        first,
        Some(Event::Raft(Notice::Rejected { from: NodeId(1), reason: Rejection::OtherCluster }))
    );
}
