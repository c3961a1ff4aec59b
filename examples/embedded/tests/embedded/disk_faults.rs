//! The duties of the loop that the conformance suite cannot check, on a cluster of one node.

use std::net::TcpListener;
use std::sync::mpsc::channel;
use std::thread::{self, JoinHandle};

use embedded::Fallible;
use embedded::event_loop::{EventLoop, Handle};
use embedded::protocol::Reply;
use embedded::service::{self, Addresses, Call, Replica, Service};
use embedded::store::Store;
use example_support::{TIMEOUT, wait};
use quorate::id::{ClusterId, NodeId};
use quorate::raft;
use quorate::replicated::{Config, Halt, Member};
use tempfile::TempDir;

use crate::faulty_store::FaultyStore;

struct Node {
    handle: Handle<Replica, Call>,
    thread: JoinHandle<Fallible>,
}

impl Node {
    fn start(store: FaultyStore, directory: &TempDir) -> Self {
        let me = NodeId(1);
        let mut config = Config::new(raft::Config::new(ClusterId(1), [me]));
        config.compact_after_bytes = 100;
        // Without trailing entries, a restarted node has to load its snapshot.
        config.raft.trailing_entries = 0;
        let member = Member { me, config: config.into() };
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let node = service::recover(member, &Addresses::new(), &store, directory.path()).unwrap();
        let event_loop =
            EventLoop::new(node, store, listener, |handle| Service::start(Addresses::new(), handle)).unwrap();
        Self { handle: event_loop.handle(), thread: thread::spawn(move || event_loop.run()) }
    }

    fn ask(&self, line: &str) -> Reply {
        let (reply_to, reply) = channel();
        self.handle.send(Call { command: line.parse().unwrap(), reply_to });
        reply.recv_timeout(TIMEOUT).unwrap()
    }

    fn stop(self) {
        self.handle.stop();
        self.thread.join().unwrap().unwrap();
    }
}

#[test]
fn a_full_disk_rejects_puts_but_accepts_deletions() {
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("store.redb");
    Store::create(&file).unwrap();
    let mut store = FaultyStore::open(&file);
    store.is_full = true;

    let node = Node::start(store, &directory);
    wait("a rejection", || node.ask("put key value").err().filter(|reason| reason.contains("nearly full")));
    wait("a deletion", || node.ask("delete key").ok());
    node.stop();
}

#[test]
fn the_replica_is_told_of_a_corrupt_entry() {
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("store.redb");
    Store::create(&file).unwrap();
    let node = Node::start(FaultyStore::open(&file), &directory);
    // The log must grow by about half of the database's file before a snapshot is due.
    wait("a snapshot", || {
        node.ask(&format!("put key {}", "x".repeat(60_000))).ok()?;
        node.ask("status").ok().filter(|status| !status.contains("snapshot=0 "))
    });
    // This write is acknowledged only after the records of the snapshot are durable.
    wait("a write", || node.ask("put key value").ok());
    node.stop();

    // After a restart, the replica has no sessions in memory with which to replace the snapshot, so it halts.
    let mut store = FaultyStore::open(&file);
    store.has_corrupt_loads = true;
    let node = Node::start(store, &directory);
    wait("the loop to stop", || node.thread.is_finished().then_some(()));
    let error = node.thread.join().unwrap().unwrap_err();
    assert!(matches!(error.downcast_ref(), Some(Halt::Damaged(_))), "{error}");
}
