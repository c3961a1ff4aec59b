//! Backpressure: the application is slow, or has stopped receiving.

use quorate::driver::{MemoryStore, Options, RequestError};

use super::Node;
use crate::tally::{Notice, Request, eventually, identity};

#[test]
fn requests_of_a_slow_application_are_refused_but_timers_run() {
    let mut options = Options::new(identity(1));
    options.limits.notices = 8;
    let node = Node::start(options, MemoryStore::new());
    let mut taken = 0;
    eventually("the node is busy", || match node.handle.request(Request::Echo) {
        Ok(()) => {
            taken += 1;
            false
        }
        Err(error) => error == RequestError::Full(Request::Echo),
    });
    let steps = node.handle.metrics().steps;
    eventually("timers go on", || node.handle.metrics().steps > steps + 3);
    assert_eq!(node.handle.metrics().requests_busy, 1);

    assert!(matches!(node.next(), Notice::Started { .. }));
    for _ in 0..taken {
        assert_eq!(node.next(), Notice::Echo);
    }
    node.request(Request::Add(5));
    assert_eq!(node.next(), Notice::Done(1));
    node.stop();
}

#[test]
fn a_full_queue_of_requests_refuses_the_next() {
    let mut options = Options::new(identity(1));
    options.limits.requests = 0;
    let node = Node::start(options, MemoryStore::new());
    let mut done = 0;
    for amount in 0..1000 {
        if node.handle.request(Request::Add(amount)).is_ok() {
            done += 1;
        }
    }
    node.wait_done(done);
    assert_eq!(node.handle.metrics().requests_busy, 1000 - done);
    node.stop();
}

#[test]
fn a_node_stops_on_shutdown_or_when_its_notices_are_dropped() {
    let Node { handle, notices } = Node::alone(MemoryStore::new());
    drop(notices);
    handle.join().unwrap();

    let node = Node::alone(MemoryStore::new());
    let clone = node.handle.clone();
    let waiter = std::thread::spawn(move || clone.join());
    node.handle.shutdown();
    node.handle.shutdown();
    assert_eq!(node.notices.recv(), None);
    assert!(waiter.join().unwrap().is_ok() && node.handle.join().is_ok());
}
