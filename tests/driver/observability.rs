//! The features `metrics` and `tracing`.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Recorder, SharedString, Unit};
use quorate::driver::MemoryStore;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber, span};

use crate::tally::Request;
use crate::threads::Node;

#[derive(Default)]
struct Counters(Mutex<BTreeMap<String, Arc<AtomicU64>>>);

impl Recorder for Counters {
    fn register_counter(&self, key: &Key, _: &metrics::Metadata<'_>) -> Counter {
        let labels: Vec<_> = key.labels().map(|label| format!("{}={}", label.key(), label.value())).collect();
        let name = format!("{} {}", key.name(), labels.join(" "));
        Counter::from_arc(Arc::<AtomicU64>::clone(self.0.lock().unwrap().entry(name).or_default()))
    }
    fn register_gauge(&self, _: &Key, _: &metrics::Metadata<'_>) -> Gauge {
        Gauge::noop()
    }
    fn register_histogram(&self, _: &Key, _: &metrics::Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
}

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

#[derive(Default)]
struct Errors(Mutex<Vec<String>>);

impl Subscriber for Errors {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        *metadata.level() == Level::ERROR
    }
    fn event(&self, event: &Event<'_>) {
        event.record(&mut |_: &Field, value: &dyn Debug| self.0.lock().unwrap().push(format!("{value:?}")));
    }
    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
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
