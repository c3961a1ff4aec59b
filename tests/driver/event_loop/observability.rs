//! The features `metrics` and `tracing`.

#[path = "../../support/observers.rs"]
mod observers;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use observers::{Counters, Errors};
use quorate::driver::MemoryStore;

use crate::tally::Request;
use crate::threads::Node;

#[test]
fn counters_are_exported_with_the_identity_of_their_node() {
    let counters = Counters::default();
    let node = metrics::with_local_recorder(&counters, || Node::alone(MemoryStore::new()));
    (1..=3).for_each(|amount| node.request(Request::Add(amount)));
    node.wait_done(3);
    node.stop();
    assert_eq!(
        counters.0.lock().unwrap()["quorate_requests_total cluster=7 node=1"].load(Ordering::SeqCst),
        3
    );
}

#[test]
fn a_failure_is_traced_with_its_reason() {
    let errors = Arc::new(Errors::default());
    tracing::subscriber::set_global_default(Arc::clone(&errors)).unwrap();
    // Another test may have reached the event while there was no subscriber.
    tracing::callsite::rebuild_interest_cache();
    let store = MemoryStore::new();
    store.fail_write(1, 0);
    let node = Node::alone(store);
    node.request(Request::Add(1));
    let expected = format!("stopped: {}", node.handle.join().unwrap_err());
    assert!(errors.0.lock().unwrap().contains(&expected));
}
