//! Resources that other nodes serve, over loopback sockets.

use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};

use quorate::commit::Mode;
use quorate::driver::transactions::{Error, Event, ResourceServer, Setup, Transactions};
use quorate::id::{ClusterId, NodeId};
use tempfile::TempDir;

use crate::fixture::{Account, TIMEOUT, answer, patient, wait};

const TRANSFER: [(&str, i64); 2] = [("near", -5), ("far", 5)];

/// Node 1 coordinates, and has the resource `near`. Node 2 serves `far`.
struct Fixture {
    dir: TempDir,
    /// Kept open, so that no other process takes a port before its node starts.
    listeners: [TcpListener; 2],
    near: Account,
    far: Account,
    events: Arc<Mutex<Vec<Event>>>,
}

impl Fixture {
    fn new() -> Self {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let (dir, near, far) = (tempfile::tempdir().unwrap(), Account::default(), Account::default());
        let fixture = Self { dir, listeners, near, far, events: Arc::default() };
        let missing = fixture.setup(1).open(fixture.dir.path().join("1")).unwrap_err().to_string();
        assert!(missing.contains("create the store first"), "{missing}");
        for node in [1, 2] {
            fixture.setup(node).create(fixture.dir.path().join(node.to_string())).unwrap();
        }
        fixture
    }

    fn address(&self, node: u8) -> SocketAddr {
        self.listeners[usize::from(node - 1)].local_addr().unwrap()
    }

    fn setup(&self, node: u8) -> Setup<i64> {
        let mut setup = patient(Setup::node(ClusterId(7), NodeId(node.into()), self.address(node)));
        setup.options.listener = Some(self.listeners[usize::from(node - 1)].try_clone().unwrap());
        setup.options.limits.stop_timeout = TIMEOUT;
        let events = Arc::clone(&self.events);
        setup.on_event(move |event| events.lock().unwrap().push(event))
    }

    fn coordinator(&self, mode: Mode) -> Transactions<i64> {
        let mut setup =
            self.setup(1).resource("near", self.near.clone()).remote("far", NodeId(2), self.address(2));
        setup.mode = mode;
        setup.open(self.dir.path().join("1")).unwrap()
    }

    fn server(&self) -> ResourceServer<i64> {
        self.setup(2)
            .peer(NodeId(1), self.address(1))
            .serve("far", self.far.clone(), self.dir.path().join("2"))
            .unwrap()
    }

    fn await_event(&self, wanted: impl Fn(&Event) -> bool) {
        wait("an event", || self.events.lock().unwrap().iter().any(&wanted));
    }
}

#[test]
fn local_and_remote_resources_commit_and_abort_together() {
    for mode in [Mode::PresumedAbort, Mode::PresumedCommit] {
        let fixture = Fixture::new();
        let (transactions, _server) = (fixture.coordinator(mode), fixture.server());
        answer(transactions.run(TRANSFER)).unwrap();
        answer(transactions.run([("far", 1)])).unwrap();
        fixture.far.state().failing.insert("prepare");
        let aborted = answer(transactions.run(TRANSFER));
        assert!(matches!(aborted, Err(Error::Aborted { resource: Some(name), .. }) if name == "far"));
        fixture
            .await_event(|event| event.to_string().ends_with("\"far\" did not prepare: prepare is broken"));
        assert_eq!((fixture.near.settled(), fixture.far.settled()), (-5, 6));
    }
}
