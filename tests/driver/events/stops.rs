//! A clean stop finishes what the node has accepted.

use quorate::driver::events::EventNode;
use quorate::events::ExpectedVersion;
use quorate::events::broker::{BrokerError, GroupConfig};
use quorate::id::ClusterId;
use quorate::replicated::{Cause, Error};

use crate::fixture::{Host, PATIENCE, event, take};

/// Starts a single node whose stop may take long.
fn patient(host: &Host) -> EventNode {
    let mut setup = host.setup(&[]);
    setup.options.limits.stop_timeout = PATIENCE;
    host.start(setup)
}

#[test]
fn a_clean_stop_stores_publishes_and_appends() {
    let stops: [fn(&EventNode); 2] = [|_| {}, |node| node.service().shutdown_gracefully()];
    for begin_stop in stops {
        let host = Host::new(ClusterId(1), 1);
        let node = patient(&host);
        node.declare_group("g", GroupConfig::new("#")).wait().unwrap();
        let producer = node.producer();
        for number in 0..100 {
            drop(producer.publish("a", &number));
            drop(node.append("s", ExpectedVersion::Any, [event(number)]));
        }
        begin_stop(&node);
        node.close().unwrap();
        let stopped = BrokerError::Request(Error::NotApplied(Cause::Stopped));
        assert_eq!(producer.publish("a", &0).wait(), Err(stopped));

        let node = patient(&host);
        assert_eq!(node.group_status("g").wait().unwrap().backlog, 100);
        assert_eq!(node.stream_version("s").wait().unwrap().0, 100);
        node.close().unwrap();
    }
}

#[test]
fn a_clean_stop_stores_acks_and_returns_the_prefetch() {
    let host = Host::new(ClusterId(1), 1);
    let node = patient(&host);
    let mut config = GroupConfig::new("#");
    config.ack_timeout = PATIENCE * 10;
    node.declare_group("g", config).wait().unwrap();
    let producer = node.producer();
    (0..10).for_each(|number: u32| _ = producer.publish("a", &number).wait().unwrap());
    let mut consumer = node.consume::<u32>("g", 10);
    take(&mut consumer, 6).into_iter().for_each(|delivery| drop(delivery.ack()));
    node.close().unwrap();

    let node = patient(&host);
    let status = node.group_status("g").wait().unwrap();
    assert_eq!((status.backlog, status.ready), (4, 4));
    assert_eq!(take(&mut node.consume::<u32>("g", 1), 1)[0].attempt(), 1);
    node.close().unwrap();
}

#[test]
fn dropped_appends_are_repeated_after_a_full_queue() {
    let host = Host::new(ClusterId(1), 1);
    let mut setup = host.setup(&[]);
    setup.options.limits.stop_timeout = PATIENCE;
    setup.options.limits.requests = 16;
    let node = host.start(setup);
    (0..200).for_each(|number| drop(node.append("s", ExpectedVersion::Any, [event(number)])));
    node.close().unwrap();

    let node = patient(&host);
    assert_eq!(node.stream_version("s").wait().unwrap().0, 200);
    node.close().unwrap();
}
