//! Wake-ups, deadlines and leaderships.

use std::time::Duration;

use quorate::driver::service::Reply;
use quorate::driver::{MemoryStore, StartError};
use quorate::replicated::{Cause, Error};

use super::{Host, OLD, Shelf, put, three};
use crate::tally::eventually;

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
fn a_write_as_leader_ends_with_its_leadership() {
    let (_hosts, nodes) = three();
    let mut found = None;
    eventually("a leader writes", || {
        found = nodes.iter().enumerate().find_map(|(at, node)| {
            let leadership = node.leadership().wait_timeout(Duration::ZERO).ok()?.unwrap();
            node.write_as_leader(&leadership, (1, None)).wait().ok().map(|_| (at, leadership))
        });
        found.is_some()
    });
    let (at, first) = found.unwrap();
    let (old, new) = (&nodes[at], &nodes[(at + 1) % 3]);
    let (ended, mut next) = (first.ended(), Some(new.leadership()));
    eventually("the next node leads", || {
        nodes.iter().for_each(|node| _ = node.transfer_leadership(new.health().node).wait());
        next = next
            .take()
            .unwrap()
            .wait_timeout(Duration::from_millis(200))
            .map(|it| assert!(it.unwrap().term() > first.term()))
            .err();
        next.is_none()
    });
    assert_eq!(wait(ended), Ok(()));
    for node in [old, new] {
        assert_eq!(
            node.write_as_leader(&first, (1, None)).wait(),
            Err(Error::NotApplied(Cause::LeadershipEnded))
        );
    }
}

#[test]
fn a_prototype_of_another_type_is_refused() {
    let setup = Host::new(OLD, 1).setup(&[]).with_state(super::backup::Other::<false>);
    let result = setup.start_with::<Shelf>(MemoryStore::new());
    assert!(matches!(result, Err(StartError::Options(error)) if error.field == "with_state"));
}
