//! A search explores only one of several equal nodes, so nodes that act differently must be unequal.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use quorate::id::RequestId;
use quorate::machine::{Input, Machine};
use quorate::raft::{Message, Request};
use quorate::time::Time;

use crate::cluster::{Cluster, n};
use crate::members::remove;

#[test]
fn leaders_differ_by_the_time_of_a_reply() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.heartbeat_round(1);
    let earlier = cluster.machine(n(1)).clone();
    let now = Time::ZERO.after(Duration::from_secs(60));
    // This reply shows only that its sender is alive.
    let message = Message::PreVoteReply { term: earlier.term(), granted: false };
    let (later, _) = earlier.stepped(Input::Message { from: n(2), message }, now, &[]);

    let accepts_removal = [&earlier, &later].map(|leader| {
        let request = Request::ChangeMembers { id: RequestId(1), changes: vec![remove(3)] };
        leader.stepped(Input::Request(request), now, &[]).0.is_changing_members()
    });
    assert_eq!(accepts_removal, [false, true]);
    assert_ne!(earlier, later);
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    assert_ne!(hasher.hash_one(earlier), hasher.hash_one(later));
}
