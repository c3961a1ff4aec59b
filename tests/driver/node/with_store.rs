//! Wire nodes that run their jobs on real files, in virtual time.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use quorate::driver::{Store, StoreError, WalStore};
use quorate::durable::{Record, RecoverError};
use quorate::id::{LogId, NodeId, RequestId};
use quorate::machine::{Effect, Release};
use quorate::node::{WireAction, WireNode, WireStartError};
use quorate::raft::{Cell, Entry};
use quorate::replicated::{Notice, Operation, Replica, Request};
use quorate::testing::conformance::{Observation, Probe};
use quorate::time::Time;
use tempfile::TempDir;

use crate::fixture::{ONE, TWO, options};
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
            while let Some(action) = node.poll(now) {
                match action {
                    WireAction::Send { to, packet, .. } => packets.push((*from, to, packet)),
                    WireAction::Notify(Notice::Applied { .. }) => self.applied += 1,
                    WireAction::Notify(_) => {}
                    WireAction::Store(job) => node.done(job.run(store).unwrap(), now),
                    WireAction::Warn(warning) => self.warnings.push(warning.to_string()),
                }
            }
        }
        for (from, to, packet) in packets {
            if self.cut_off != Some(from) && self.cut_off != Some(to) {
                self.hosts.get_mut(&to).unwrap().node.receive(from, &packet, now);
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
    // A leader that waited for its next regular snapshot would read the damaged one again and again.
    assert!(matches!(&group.warnings[..], [it] if it.contains(".snap is damaged")), "{:?}", group.warnings);
}

type ProbeStore = WalStore<u64, u64>;

/// A started probe with an empty store.
fn probe(directory: &TempDir) -> (WireNode<Probe>, ProbeStore) {
    let identity = options(ONE).identity;
    ProbeStore::create(directory.path(), identity, &[]).unwrap();
    let store = ProbeStore::open(directory.path(), identity).unwrap();
    let mut node = WireNode::recover(options(ONE), (), &store, 0).unwrap();
    while node.poll(Time::ZERO).is_some() {}
    (node, store)
}

/// The error of the node's next job, after which the node has nothing more to do.
fn failure(node: &mut WireNode<Probe>, store: &mut ProbeStore) -> StoreError {
    let Some(WireAction::Store(job)) = node.poll(Time::ZERO) else { panic!("no job") };
    let error = job.run(store).unwrap_err();
    assert!(node.poll(Time::ZERO).is_none());
    error
}

#[test]
fn a_node_refuses_the_open_store_of_another_node() {
    let directory = TempDir::new().unwrap();
    let (_, store) = probe(&directory);
    let refusal = WireNode::<Probe>::recover(options(TWO), (), &store, 0).unwrap_err();
    assert_eq!(refusal, WireStartError::Recover(RecoverError::Foreign { found: options(ONE).identity }));
}

#[test]
fn a_failed_write_releases_no_notice() {
    let directory = TempDir::new().unwrap();
    let (mut node, mut store) = probe(&directory);
    store.write(&[Record::append(LogId(0), 1, 10)]).unwrap();
    let after_a_gap = Effect::Persist(Record::append(LogId(0), 7, 70));
    let mark = Effect::Notify { notice: Observation::Mark(1), release: Release::AfterPersist };
    node.request(vec![after_a_gap, mark], Time::ZERO);
    assert!(matches!(failure(&mut node, &mut store), StoreError::Apply { .. }));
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
    assert!(matches!(failure(&mut node, &mut store), StoreError::Damaged { .. }));
}
