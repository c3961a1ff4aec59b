//! A follower catches up over datagrams with a round trip of 60 ms, while 125 writes of 4 kB a second continue.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::raft::{self, Index};
use quorate::replicated::{Config, Member, Notice, Replica, Request, StateMachine, Status};

use crate::fixture::{Carrier, Net};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const WRITES_PER_SECOND: u64 = 125;

#[derive(Default)]
struct Values(BTreeMap<u64, String>);

impl StateMachine for Values {
    type Command = (u64, String);
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = BTreeMap<u64, String>;

    fn apply(&mut self, _: Index, pair: (u64, String)) {
        self.restore(pair);
    }
    fn query(&self, (): ()) {}
    fn snapshot(&self) -> Self::Snapshot {
        self.0.clone()
    }
    fn restore(&mut self, (key, value): (u64, String)) {
        self.0.insert(key, value);
    }
}

struct Fixture {
    net: Net<Replica<Values>>,
    leader: NodeId,
    keys: u64,
    millis: u64,
    writes: u64,
}

impl Fixture {
    fn write_for(&mut self, seconds: u64) {
        let end = self.millis + seconds * 1000;
        while self.millis < end {
            // Each tick delivers the packets, and adds a millisecond.
            self.millis += 30;
            self.net.now = self.net.now.after(Duration::from_millis(29));
            self.net.tick();
            while self.writes < self.millis * WRITES_PER_SECOND / 1000 {
                self.writes += 1;
                let command = (self.writes % self.keys, "x".repeat(4000));
                self.net
                    .ask(self.leader, Request::Write { id: RequestId(self.writes), command, number: None });
            }
            assert!(
                !self.net.host(self.leader).notices.drain(..).any(|it| matches!(it, Notice::Failed { .. }))
            );
        }
    }

    fn status(&self, node: NodeId) -> Status {
        self.net.hosts[&node].node.machine().status()
    }
}

fn assert_catches_up(config: &Config, keys: u64, outage_seconds: u64, within_seconds: u64) {
    let member = |me| Member { me, config: config.clone().into() };
    let mut net = Net::<Replica<Values>>::new(Carrier::Datagrams);
    for node in NODES {
        net.boot(node, member(node));
    }
    net.until(Duration::from_secs(3), |_| None::<()>);
    let leader = net.host(NODES[0]).node.machine().status().leader.unwrap();
    let follower = NODES.into_iter().find(|node| *node != leader).unwrap();
    net.stop(follower);
    let mut fixture = Fixture { net, leader, keys, millis: 0, writes: 0 };
    fixture.write_for(outage_seconds);
    fixture.net.boot(follower, member(follower));
    let is_current = (0..within_seconds).any(|_| {
        fixture.write_for(1);
        fixture.status(leader).applied.index.0 - fixture.status(follower).applied.index.0
            < WRITES_PER_SECOND / 4
    });
    assert_eq!((is_current, fixture.status(follower).snapshots_restored), (true, 1));
}

fn config() -> Config {
    Config::new(raft::Config::new(ClusterId(1), NODES))
}

fn compacting_after(bytes: u64) -> Config {
    let mut config = config();
    config.compact_after_bytes = bytes;
    config.raft.trailing_entries = 16;
    config
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_state_of_20_mb_takes_one_snapshot_and_under_three_minutes() {
    assert_catches_up(&config(), 5000, 250, 180);
}

#[test]
fn frequent_snapshots_do_not_outrun_a_follower() {
    assert_catches_up(&compacting_after(100_000), 250, 5, 12);
}

#[test]
fn an_outdated_snapshot_is_renewed_before_it_is_sent() {
    assert_catches_up(&compacting_after(3_000_000), 50, 11, 3);
}
