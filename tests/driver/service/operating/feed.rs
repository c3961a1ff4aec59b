//! Wake-ups, and the prototype of a state.

use std::time::Duration;

use quorate::driver::service::Reply;
use quorate::driver::{MemoryStore, StartError};
use quorate::replicated::Error;

use super::{Host, OLD, Shelf, put, three};

fn wait<T>(reply: Reply<T>) -> Result<T, Error> {
    reply.wait_timeout(Duration::from_secs(60)).unwrap_or_else(|_| panic!("no wake-up"))
}

#[test]
fn a_consumer_at_any_node_misses_no_change() {
    let (_hosts, nodes) = three();
    std::thread::scope(|scope| {
        for node in &nodes {
            scope.spawn(move || {
                loop {
                    let seen = node.applied();
                    if node.read_local(()).wait().unwrap().values.contains_key(&49) {
                        return;
                    }
                    assert!(wait(node.applied_after(seen)).unwrap() > seen);
                }
            });
        }
        (0..50).for_each(|key| assert!(put(&nodes[0], key, 1) <= nodes[0].applied()));
    });
}

#[test]
fn a_prototype_of_another_type_is_refused() {
    let setup = Host::new(OLD, 1).setup(&[]).with_state(super::backup::Other::<false>);
    let result = setup.start_with::<Shelf>(MemoryStore::new());
    assert!(matches!(result, Err(StartError::Options(error)) if error.field == "with_state"));
}
