//! What a node sends, and what it answers, while its writes are slow.

use std::cell::RefCell;
use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::replicated::Error::{NotApplied, Unknown};
use quorate::replicated::{Cause, CommandNumber, Message, Notice, Operation, Request};

use crate::bench::{Bench, Item, item};

type Packet = (NodeId, NodeId, Message);

#[test]
fn a_slow_write_is_sent_once() {
    let mut bench = with_open_session();
    bench.submit(bench.follower);
    let held = hold_forwards(&mut bench, 4);
    bench.cluster.delivered.clear();
    bench.cluster.network.extend(held);
    assert_eq!(bench.result(bench.follower), Ok(2));
    assert_eq!(commands(&bench.cluster.delivered), [item()]);
}

#[test]
fn a_lost_write_is_repeated_once_for_many_probes() {
    let mut bench = with_open_session();
    bench.submit(bench.follower);
    let held = hold_forwards(&mut bench, 4);
    bench.cluster.delivered.clear();
    bench.cluster.network.extend(held.into_iter().filter(|packet| commands([packet]).is_empty()));
    assert_eq!(bench.result(bench.follower), Ok(2));
    assert_eq!(commands(&bench.cluster.delivered), [item()]);
}

#[test]
fn a_write_that_only_queued_is_not_applied() {
    let mut bench = with_open_session();
    let session = bench.open(bench.follower);
    let mut held = fill_window(&mut bench);
    submit(&mut bench, item(), None);
    submit(&mut bench, item(), Some(CommandNumber { session, number: 0, acknowledged: 0 }));
    held.extend(hold_forwards(&mut bench, 6));
    assert_eq!(commands(&held), [large()]);
    let results = [(); 3].map(|()| bench.result(bench.follower));
    assert_eq!(results, [Unknown, NotApplied, Unknown].map(|error| Err(error(Cause::TimedOut))));

    // The large write was lost. A probe shows that, and frees its place.
    let began = bench.cluster.now;
    assert_eq!(bench.write(bench.follower, item()), Ok(2));
    assert!(bench.cluster.now.since(began) < Duration::from_secs(1));
}

#[test]
fn a_queued_retry_is_answered_from_its_session() {
    let mut bench = with_open_session();
    let session = bench.open(bench.follower);
    assert_eq!(bench.numbered(bench.follower, session, 0, 0), Ok(2));
    fill_window(&mut bench);
    bench.cluster.delivered.clear();
    assert_eq!(bench.numbered(bench.follower, session, 0, 0), Ok(2));
    assert_eq!(bench.numbered(bench.follower, session, 4096, 0), Err(Unknown(Cause::SessionFull)));
    assert_eq!(commands(&bench.cluster.delivered), []);

    // This attempt makes room for itself.
    assert!(bench.numbered(bench.follower, session, 4096, 1).is_ok());
    assert_eq!(bench.result(bench.follower), Ok(4));
}

/// A renewal that had to open the session first would wait for the backlog of the log twice.
#[test]
fn a_follower_opens_its_session_before_its_first_renewal() {
    let mut bench = Bench::new(|_| {});
    bench.open(bench.leader);
    bench.wait(3);
    assert_eq!(bench.cluster.machine(bench.leader).status().sessions, 1, "the state has no deadline");
    let lease = Item::Lease { left: Duration::from_secs(20), is_started: false };
    bench.write(bench.leader, lease).unwrap();
    bench.wait(5);
    assert_eq!(bench.cluster.machine(bench.leader).status().sessions, 3, "one more for each follower");
    submit(&mut bench, item(), None);
    assert_eq!(commands(bench.cluster.network.iter()), [item()]);
}

#[test]
fn a_new_term_repeats_a_write_at_once() {
    let mut bench = with_open_session();
    bench.submit(bench.follower);
    bench.cluster.deliver_except(|_, _, message| matches!(message, Message::Forward(_)));
    let began = bench.cluster.now;
    bench.cluster.request(bench.leader, Request::TransferLeadership { id: RequestId(2), to: bench.other });
    assert_eq!(bench.result(bench.follower), Ok(2));
    assert_eq!(bench.cluster.now, began);
}

#[test]
fn writes_that_waited_for_a_leader_begin_together() {
    let mut bench = with_open_session();
    bench.cluster.network.partition([bench.follower]);
    bench.wait(1);
    for _ in 0..10 {
        submit(&mut bench, large(), None);
    }
    bench.wait(3);
    bench.cluster.network.heal();
    let held = hold_forwards(&mut bench, 1);
    assert_eq!(commands(&held).len(), 10);
    bench.cluster.network.extend(held);
    assert!(matches!(bench.answer(bench.follower), Notice::Applied { .. }));
}

/// The partition loses each probe that would free the place of the first write.
#[test]
fn a_write_that_a_partition_lost_holds_no_place() {
    let mut bench = with_open_session();
    fill_window(&mut bench);
    bench.cluster.network.partition([bench.follower]);
    assert_eq!(bench.result(bench.follower), Err(Unknown(Cause::TimedOut)));
    bench.wait(10);
    bench.cluster.network.heal();
    bench.wait(2);
    let began = bench.cluster.now;
    assert_eq!(bench.write(bench.follower, item()), Ok(2));
    assert_eq!(bench.cluster.now, began);
}

fn with_open_session() -> Bench {
    let mut bench = Bench::new(|_| {});
    assert_eq!(bench.write(bench.follower, item()), Ok(1));
    bench
}

/// One such command fills an empty window.
fn large() -> Item {
    Item::Text("x".repeat(20_000))
}

fn fill_window(bench: &mut Bench) -> Vec<Packet> {
    submit(bench, large(), None);
    hold_forwards(bench, 3)
}

fn submit(bench: &mut Bench, command: Item, number: Option<CommandNumber>) {
    bench.cluster.request(bench.follower, Request::Write { id: RequestId(1), command, number });
}

/// Lets time pass, and returns the forwards instead of delivering them.
fn hold_forwards(bench: &mut Bench, seconds: u64) -> Vec<Packet> {
    let held = RefCell::new(Vec::new());
    let end = bench.cluster.now.after(Duration::from_secs(seconds));
    while bench.cluster.now < end {
        bench.cluster.expire_next();
        bench.cluster.deliver_except(|from, to, message| {
            let is_forward = matches!(message, Message::Forward(_));
            held.borrow_mut().extend(is_forward.then(|| (from, to, message.clone())));
            is_forward
        });
    }
    held.into_inner()
}

fn commands<'a>(packets: impl IntoIterator<Item = &'a Packet>) -> Vec<Item> {
    let command = |(_, _, message): &Packet| match message {
        Message::Forward(Operation::Write { command, .. }) => command.decode(),
        _ => None,
    };
    packets.into_iter().filter_map(command).collect()
}
