//! Replicas in `WireNode`s, with packets of 1,200 bytes and the default settings.

use std::collections::VecDeque;
use std::time::Duration;

use quorate::clock::Epoch;
use quorate::crdt::sync::{AntiEntropy, Cell, Changes, Incarnation, Notice, Request};
use quorate::crdt::{DotStore, GCounter};
use quorate::durable::{Identity, Image};
use quorate::id::{ClusterId, NodeId};
use quorate::node::{WireAction, WireNode, WireOptions};
use quorate::time::Time;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::network::{ID, incarnation};

struct Group<S: DotStore> {
    nodes: Vec<WireNode<AntiEntropy<S>>>,
    disks: Vec<Image<Cell<S>, Changes<S>>>,
    starts: u64,
    now: Time,
}

impl<S: DotStore + Serialize + DeserializeOwned> Group<S> {
    fn new(nodes: usize) -> Self {
        Self { nodes: Vec::new(), disks: vec![Image::default(); nodes], starts: 0, now: Time::ZERO }
    }

    fn start_all(&mut self) {
        self.nodes.clear();
        for (node, disk) in self.disks.iter().enumerate() {
            self.starts += 1;
            let random = self.starts.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let identity = Identity { cluster: ClusterId(1), node: NodeId(node as u64) };
            let run = Incarnation { epoch: Epoch(random), ..incarnation(node, self.disks.len()) };
            self.nodes.push(
                WireNode::recover(WireOptions::with_seed(identity, 1200, random), run, disk, 0).unwrap(),
            );
        }
    }

    fn change(&mut self, node: usize, op: S::Op) {
        self.nodes[node].request(Request::Change { id: ID, wall_ms: 0, op }, self.now);
    }

    fn run(&mut self, seconds: u32) {
        for _ in 0..seconds {
            let mut awake: VecDeque<usize> = (0..self.nodes.len()).collect();
            while let Some(node) = awake.pop_front() {
                self.serve(node, &mut awake);
            }
            self.now = self.now.after(Duration::from_secs(1));
        }
    }

    fn serve(&mut self, node: usize, awake: &mut VecDeque<usize>) {
        while let Some(action) = self.nodes[node].poll(self.now) {
            match action {
                WireAction::Send { to, packet, .. } => {
                    let to = usize::try_from(to.0).unwrap();
                    self.nodes[to].receive(NodeId(node as u64), &packet, self.now);
                    awake.push_back(to);
                }
                WireAction::Store(job) => {
                    self.nodes[node].done(job.run(&mut self.disks[node]).unwrap(), self.now);
                }
                WireAction::Notify(notice) => {
                    assert!(!matches!(notice, Notice::Rejected { .. } | Notice::Duplicate { .. }));
                }
                WireAction::Warn(warning) => panic!("{warning}"),
            }
        }
    }
}

#[test]
fn a_long_value_before_the_first_packet_is_sendable() {
    let mut group = Group::<quorate::crdt::LwwRegister<String>>::new(2);
    group.start_all();
    group.change(0, "x".repeat(10_000));
    group.run(5);
    assert_eq!(group.nodes[1].machine().state().value().map(String::len), Some(10_000));
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn thirty_replicas_converge_after_100_restarts_each() {
    let mut group = Group::<GCounter>::new(30);
    // All but the last runs end before the replicas have compared their digests.
    for _ in 0..100 {
        group.start_all();
        group.run(1);
        (0..30).for_each(|node| group.change(node, 1));
        group.run(1);
    }
    group.run(60);
    assert!(group.nodes.iter().all(|node| node.machine().state().value() == 3000));
    assert!(group.nodes.iter().all(|node| node.machine().is_in_sync()));
}
