//! Producers have no threads of their own.

use std::collections::HashSet;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::thread::{self, ThreadId};

use crate::fixture::patient_node;

/// The threads that have completed a reply.
#[derive(Default)]
struct Threads(Mutex<HashSet<ThreadId>>);

impl Wake for Threads {
    fn wake(self: Arc<Self>) {
        self.0.lock().unwrap().insert(thread::current().id());
    }
}

#[test]
fn producers_share_one_thread() {
    let directory = tempfile::tempdir().unwrap();
    let node = patient_node(directory.path());
    let threads = Arc::new(Threads::default());
    let waker = Waker::from(Arc::clone(&threads));
    let mut replies = Vec::new();
    for number in 0..200 {
        let mut reply = node.producer().publish("a", &number);
        if Pin::new(&mut reply).poll(&mut Context::from_waker(&waker)).is_pending() {
            replies.push(reply);
        }
    }
    node.close().unwrap();
    assert_eq!(threads.0.lock().unwrap().len(), 1);
    for reply in replies {
        reply.wait().unwrap();
    }
}
