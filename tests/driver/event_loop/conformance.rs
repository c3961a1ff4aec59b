//! The conformance suite, on real sockets.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::time::Duration;

use quorate::driver::{self, Handle, MemoryStore, Notices, Options, Runtime};
use quorate::id::NodeId;
use quorate::testing::conformance::{self, Disk, Driver, NODES, Observation, Probe, Script};

use crate::tally::{identity, listener, runtime};

struct Host {
    runtime: Runtime,
    /// It stays open between two starts, so that no other test gets its port.
    listener: TcpListener,
    store: MemoryStore<u64, u64>,
}

struct Hosts {
    hosts: BTreeMap<NodeId, Host>,
    running: BTreeMap<NodeId, (Handle<Probe>, Notices<Probe>)>,
}

impl Driver for Hosts {
    fn start(&mut self, node: NodeId) {
        let host = &self.hosts[&node];
        let mut options = Options::new(identity(node.0));
        options.runtime = host.runtime.clone();
        options.listener = Some(host.listener.try_clone().unwrap());
        options.peers =
            self.hosts.iter().map(|(id, host)| (*id, host.listener.local_addr().unwrap())).collect();
        options.peers.remove(&node);
        self.running.insert(node, driver::start(options, (), 0, host.store.reopen()).unwrap());
    }

    fn crash(&mut self, node: NodeId) {
        let (handle, _) = self.running.remove(&node).unwrap();
        handle.shutdown();
        // This makes a paused write fail.
        drop(self.hosts[&node].store.reopen());
        let _ = handle.join();
    }

    fn request(&mut self, node: NodeId, request: Script) {
        let _ = self.running[&node].0.request(request);
    }

    fn next_notice(&mut self, node: NodeId, timeout: Duration) -> Option<Observation> {
        self.running[&node].1.recv_timeout(timeout).ok().flatten()
    }

    fn set_disk(&mut self, node: NodeId, disk: Disk) {
        let store = &self.hosts[&node].store;
        match disk {
            Disk::Working => store.resume_writes(),
            Disk::Paused => store.pause_writes(),
            Disk::Failing => store.fail_write(store.writes() + 1, 0),
        }
    }
}

fn check(on_tokio: [bool; 2]) {
    let host =
        |on_tokio| Host { runtime: runtime(on_tokio), listener: listener(), store: MemoryStore::new() };
    let new =
        || Hosts { hosts: NODES.into_iter().zip(on_tokio.map(host)).collect(), running: BTreeMap::new() };
    assert_eq!(conformance::check(new), Ok(()));
}

#[test]
fn the_driver_on_threads_conforms() {
    check([false, false]);
}

#[cfg(feature = "tokio")]
#[test]
fn the_driver_on_tokio_conforms() {
    check([true, true]);
}

#[cfg(feature = "tokio")]
#[test]
fn a_cluster_of_both_drivers_conforms() {
    check([true, false]);
    check([false, true]);
}
