//! The conformance suite on the example's event loop, with real sockets, threads and files.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use embedded::Fallible;
use embedded::event_loop::{Application, EventLoop, Handle, MAX_PACKET_BYTES};
use embedded::store::Store;
use quorate::durable::Identity;
use quorate::id::{ClusterId, NodeId};
use quorate::node::{WireNode, WireOptions};
use quorate::testing::conformance::{self, Disk, Driver, NODES, Observation, Probe, Script};
use tempfile::TempDir;

use crate::faulty_store::{DiskSwitch, FaultyStore};

#[test]
fn the_event_loop_passes_the_conformance_suite() {
    assert_eq!(conformance::check(Nodes::new), Ok(()));
}

/// The two nodes of the suite.
struct Nodes {
    directory: TempDir,
    /// The sockets stay open while their nodes are down, so that no other test takes the ports.
    listeners: BTreeMap<NodeId, TcpListener>,
    running: BTreeMap<NodeId, Running>,
}

struct Running {
    handle: Handle<Probe, Script>,
    notices: Receiver<Observation>,
    disk: Arc<DiskSwitch>,
    thread: JoinHandle<Fallible>,
}

impl Nodes {
    fn new() -> Self {
        let listeners = NODES.map(|node| (node, TcpListener::bind("127.0.0.1:0").unwrap())).into();
        let nodes = Self { directory: TempDir::new().unwrap(), listeners, running: BTreeMap::new() };
        for node in NODES {
            Store::create(&nodes.file(node)).unwrap();
        }
        nodes
    }

    fn file(&self, node: NodeId) -> PathBuf {
        self.directory.path().join(node.to_string())
    }
}

impl Driver for Nodes {
    fn start(&mut self, node: NodeId) {
        let identity = Identity { cluster: ClusterId(1), node };
        let store = FaultyStore::open(&self.file(node));
        let disk = Arc::clone(&store.disk);
        let listener = self.listeners[&node].try_clone().unwrap();
        let (sender, notices) = channel();
        let addresses = self.listeners.iter().map(|(peer, listener)| (*peer, listener.local_addr().unwrap()));
        let options = WireOptions::new(identity, MAX_PACKET_BYTES).with_addresses(addresses);
        let probe = WireNode::<Probe, _>::recover(options, (), &store, 0).unwrap();
        let event_loop = EventLoop::new(probe, store, listener, |_| Relay(sender)).unwrap();
        let handle = event_loop.handle();
        let thread = thread::spawn(move || event_loop.run());
        self.running.insert(node, Running { handle, notices, disk, thread });
    }

    fn crash(&mut self, node: NodeId) {
        let running = self.running.remove(&node).unwrap();
        // A paused write must neither reach the store nor keep the store's worker from exiting.
        running.disk.set(Disk::Failing);
        running.handle.stop();
        let _ = running.thread.join().unwrap();
    }

    fn request(&mut self, node: NodeId, request: Script) {
        self.running[&node].handle.send(request);
    }

    fn next_notice(&mut self, node: NodeId, timeout: Duration) -> Option<Observation> {
        self.running[&node].notices.recv_timeout(timeout).ok()
    }

    fn set_disk(&mut self, node: NodeId, disk: Disk) {
        self.running[&node].disk.set(disk);
    }
}

/// Passes the suite's scripts to the probe, and the probe's notices to the suite.
struct Relay(Sender<Observation>);

impl Application<Probe> for Relay {
    type Input = Script;

    fn on_input(&mut self, script: Script, _: &Probe) -> Option<Script> {
        Some(script)
    }

    fn on_notice(&mut self, notice: Observation, _: &Probe) -> Fallible {
        Ok(self.0.send(notice)?)
    }
}
