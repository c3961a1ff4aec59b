//! Wire nodes whose stores `poll_with_store` serves, on real files and in virtual time.
#![allow(clippy::disallowed_methods, reason = "the tests damage real files")]

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use quorate::driver::{LoopAction, Store, StoreError, WalStore, poll_with_store};
use quorate::durable::Record;
use quorate::id::{LogId, NodeId, RequestId};
use quorate::machine::{Effect, Release};
use quorate::node::WireNode;
use quorate::raft::{Cell, Entry};
use quorate::replicated::{Notice, Operation, Replica, Request};
use quorate::testing::conformance::{Observation, Probe};
use quorate::time::Time;
use tempfile::TempDir;

use crate::fixture::{ONE, options};
use crate::lines::{Lines, NODES, compact_early, member};

struct Host {
    node: WireNode<Replica<Lines>>,
    store: WalStore<Cell, Entry<Operation>>,
    directory: TempDir,
}

#[derive(Default)]
struct Group {
    hosts: BTreeMap<NodeId, Host>,
    cut_off: Option<NodeId>,
    now: Time,
    applied: usize,
    warnings: Vec<String>,
}

impl Group {
    fn new() -> Self {
        let start = |id| {
            let directory = TempDir::new().unwrap();
            let identity = options(id).identity;
            WalStore::<Cell, Entry<Operation>>::create(directory.path(), identity, &[]).unwrap();
            let store = WalStore::open(directory.path(), identity).unwrap();
            let node = WireNode::recover(options(id), member(id, compact_early), &store, 0).unwrap();
            (id, Host { node, store, directory })
        };
        Self { hosts: NODES.map(start).into(), ..Self::default() }
    }

    /// One millisecond.
    fn tick(&mut self) {
        self.now = self.now.after(Duration::from_millis(1));
        let now = self.now;
        let mut packets = Vec::new();
        for (from, Host { node, store, .. }) in &mut self.hosts {
            while let Some(action) = poll_with_store(node, store, || now).unwrap() {
                match action {
                    LoopAction::Send { to, packet, .. } => packets.push((*from, to, packet)),
                    LoopAction::Notify(Notice::Applied { .. }) => self.applied += 1,
                    LoopAction::Notify(_) => {}
                    LoopAction::Warn(warning) => self.warnings.push(warning),
                }
            }
        }
        for (from, to, packet) in packets {
            if self.cut_off != Some(from) && self.cut_off != Some(to) {
                self.hosts.get_mut(&to).unwrap().node.receive(None, &packet, now).unwrap();
            }
        }
    }

    fn run_until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) {
        let end = self.now.after(Duration::from_secs(60));
        while !is_done(self) {
            assert!(self.now < end, "never true: {what}");
            self.tick();
        }
    }

    fn leader(&self) -> Option<NodeId> {
        NODES.into_iter().find(|id| self.hosts[id].node.machine().leadership().is_some())
    }
}

/// Flips a bit in each file of a snapshot, where `content` first occurs.
fn damage(directory: &TempDir, content: &[u8]) {
    for file in fs::read_dir(directory).unwrap() {
        let path = file.unwrap().path();
        // A thread of the store may delete an obsolete file meanwhile.
        if path.extension().is_some_and(|it| it == "snap")
            && let Ok(mut bytes) = fs::read(&path)
            && let Some(at) = bytes.windows(content.len()).position(|it| it == content)
        {
            bytes[at] ^= 1;
            fs::write(path, bytes).unwrap();
        }
    }
}

#[test]
fn a_leader_replaces_a_damaged_snapshot_for_its_follower() {
    let mut group = Group::new();
    group.run_until("a leader", |group| group.leader().is_some());
    let leader = group.leader().unwrap();
    let follower = NODES.into_iter().find(|id| *id != leader).unwrap();
    group.cut_off = Some(follower);
    for count in 1..=60 {
        let write = Request::Write { id: RequestId(1), command: "x".repeat(1000), number: None };
        group.hosts.get_mut(&leader).unwrap().node.request(write, group.now);
        group.run_until("the write is applied", |group| group.applied == count);
    }
    let pause_end = group.now.after(Duration::from_secs(5));
    group.run_until("the snapshot is saved", |group| group.now >= pause_end);

    damage(&group.hosts[&leader].directory, b"xxxxxxxx");
    group.cut_off = None;
    let has_all = |group: &Group| group.hosts[&follower].node.machine().state().0.len() == 60;
    group.run_until("the follower catches up", has_all);
    assert!(group.warnings.first().is_some_and(|it| it.contains(".snap is damaged")), "{:?}", group.warnings);
}

type ProbeStore = WalStore<u64, u64>;

/// A started probe with an empty store.
fn probe(directory: &TempDir) -> (WireNode<Probe>, ProbeStore) {
    let identity = options(ONE).identity;
    ProbeStore::create(directory.path(), identity, &[]).unwrap();
    let mut store = ProbeStore::open(directory.path(), identity).unwrap();
    let mut node = WireNode::recover(options(ONE), (), &store, 0).unwrap();
    while poll_with_store(&mut node, &mut store, || Time::ZERO).unwrap().is_some() {}
    (node, store)
}

#[test]
fn a_failed_write_releases_no_notice() {
    let directory = TempDir::new().unwrap();
    let (mut node, mut store) = probe(&directory);
    store.write(&[Record::append(LogId(0), 1, 10)]).unwrap();
    let after_a_gap = Effect::Persist(Record::append(LogId(0), 7, 70));
    let mark = Effect::Notify { notice: Observation::Mark(1), release: Release::AfterPersist };
    node.request(vec![after_a_gap, mark], Time::ZERO);
    let polled = poll_with_store(&mut node, &mut store, || Time::ZERO);
    assert!(matches!(polled, Err(StoreError::Apply { .. })));
}

#[test]
fn damage_stops_a_machine_that_cannot_repair_it() {
    let directory = TempDir::new().unwrap();
    let (mut node, mut store) = probe(&directory);
    // The store reads this log from a file of its own, and not from memory.
    let log = LogId(1);
    store.write(&[Record::append(log, 1, u64::MAX)]).unwrap();
    damage(&directory, &[0xff; 9]);
    node.request(vec![Effect::Load { log, from: 1, upto: 1 }], Time::ZERO);
    let polled = poll_with_store(&mut node, &mut store, || Time::ZERO);
    assert!(matches!(polled, Err(StoreError::Damaged { .. })));
}
