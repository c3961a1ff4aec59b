//! The cost of a step of Raft, and of a commit among three nodes in memory: no disk, no network, one thread.

use std::collections::VecDeque;
use std::hint::black_box;
use std::sync::Arc;

use criterion::{BatchSize, Criterion};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::ledger::{Ledger, LedgerOf, Output};
use quorate::machine::{Input, InputOf, Machine, RecordOf};
use quorate::raft::{
    Config, Entry, EntryPayload, Index, Member, Message, Notice, Position, Raft, Request, Term, Timer,
};
use quorate::time::Time;

use crate::bench;
use crate::nodes::BATCH;

type Bytes = Arc<[u8]>;
type Node = Raft<Bytes>;

fn config() -> Config {
    let mut config = Config::new(ClusterId(1), (1..=3).map(NodeId));
    // A small cache is soon full, as in a cluster that has run for a while.
    config.max_cached_entries = 1024;
    config.max_uncommitted_entries = 1024;
    config
}

fn command(bytes: usize) -> Bytes {
    vec![7; bytes].into()
}

/// A node with its ledger. A list of records, which is emptied regularly, serves as its disk.
struct Driven {
    node: Node,
    ledger: LedgerOf<Node>,
    disk: Vec<RecordOf<Node>>,
    committed: u64,
}

impl Driven {
    fn new(me: u64) -> Self {
        Self::with(config(), me)
    }

    fn with(config: Config, me: u64) -> Self {
        let me = NodeId(me);
        let node = Raft::preregistered_for_tests(Member { me, config: Arc::new(config) })
            .expect("a valid configuration");
        let mut driven = Self { node, ledger: Ledger::new(me), disk: Vec::new(), committed: 0 };
        driven.step(Input::Start);
        driven
    }

    fn step(&mut self, input: InputOf<Node>) {
        self.node.step(input, &mut self.ledger.context(Time::ZERO, || 0));
    }

    /// Writes all pending records as one batch.
    fn flush(&mut self) -> bool {
        let Some(batch) = self.ledger.begin_batch(usize::MAX) else { return false };
        if self.disk.len() > 4096 {
            self.disk.clear();
        }
        self.disk.extend(self.ledger.batch().cloned());
        self.ledger.complete(batch);
        true
    }

    /// Carries out all effects until none is left. Messages go to `network`.
    fn settle(&mut self, network: &mut VecDeque<(NodeId, NodeId, Message<Bytes>)>) {
        let me = self.node.id();
        loop {
            while let Some(output) = self.ledger.next_output() {
                match output {
                    Output::Send { to, message } => network.push_back((me, to, message)),
                    Output::Loopback(message) => self.step(Input::Message { from: me, message }),
                    Output::Notify(Notice::Committed { first, entries }) => {
                        self.committed = first.0 + entries.len() as u64 - 1;
                    }
                    Output::Notify(notice) => drop(black_box(notice)),
                    Output::Load { .. } => {}
                }
            }
            if !self.flush() {
                return;
            }
        }
    }
}

/// Three nodes. The first one leads.
struct Cluster {
    nodes: [Driven; 3],
    network: VecDeque<(NodeId, NodeId, Message<Bytes>)>,
}

impl Cluster {
    fn elected() -> Self {
        Self::with(&config())
    }

    fn with(config: &Config) -> Self {
        let nodes = [1, 2, 3].map(|me| Driven::with(config.clone(), me));
        let mut cluster = Self { nodes, network: VecDeque::new() };
        cluster.nodes[0].step(Input::Timer(Timer::Election));
        cluster.pump();
        assert!(cluster.nodes[0].node.is_leader());
        cluster
    }

    /// Delivers messages in the order of sending until none is left.
    fn pump(&mut self) {
        for node in &mut self.nodes {
            node.settle(&mut self.network);
        }
        while let Some(sent) = self.network.pop_front() {
            self.deliver(sent);
        }
    }

    fn deliver(&mut self, (from, to, message): (NodeId, NodeId, Message<Bytes>)) {
        if let Some(node) = self.nodes.iter_mut().find(|node| node.node.id() == to) {
            node.step(Input::Message { from, message });
            node.settle(&mut self.network);
        }
    }

    fn propose(&mut self, commands: impl IntoIterator<Item = Bytes>) {
        let commands = commands.into_iter().collect();
        self.nodes[0].step(Input::Request(Request::Propose { id: RequestId(0), commands }));
    }

    /// Asserts that all proposals are committed on all nodes.
    fn check(&self, committed_before: u64, entries: u64) {
        for node in &self.nodes {
            assert_eq!(node.committed, committed_before + entries);
        }
    }
}

fn append(index: u64, command: &Bytes) -> Message<Bytes> {
    let term = if index == 1 { Term(0) } else { Term(1) };
    let entry = Entry { term: Term(1), payload: EntryPayload::Command(command.clone()) };
    Message::AppendEntries {
        term: Term(1),
        session: 0,
        prev: Position { term, index: Index(index - 1) },
        entries: [entry].into_iter().collect(),
        commit: Index(index - 1),
    }
}

pub(crate) fn steps(criterion: &mut Criterion) {
    let command = command(16);
    let (follower, steps) = follower_step(criterion, "follower appends 16 bytes", |index| Input::Message {
        from: NodeId(1),
        message: append(index, &command),
    });
    assert_eq!(follower.last().index, Index(steps));
    follower_step(criterion, "follower refuses a proposal", |_| {
        Input::Request(Request::Propose { id: RequestId(0), commands: [command.clone()].into() })
    });
    follower_step(criterion, "follower rejects a stranger", |_| Input::Message {
        from: NodeId(9),
        message: append(1, &command),
    });
    bench(criterion, "raft/step", "leader accepts 64 proposals", BATCH, |bencher| {
        let propose = |cluster: &mut Cluster| (0..BATCH).for_each(|_| cluster.propose([command.clone()]));
        bencher.iter_batched_ref(Cluster::elected, propose, BatchSize::LargeInput);
    });
}

/// `input` receives the number of the step, from 1. Returns the follower, and the number of its steps.
fn follower_step(criterion: &mut Criterion, name: &str, input: impl Fn(u64) -> InputOf<Node>) -> (Node, u64) {
    let (mut follower, mut network, mut steps) = (Driven::new(2), VecDeque::new(), 0);
    bench(criterion, "raft/step", name, 1, |bencher| {
        bencher.iter(|| {
            steps += 1;
            follower.step(input(steps));
            follower.settle(&mut network);
            network.clear();
        });
    });
    (follower.node, steps)
}

/// From the proposal to the committed notice on all three nodes.
pub(crate) fn commits(criterion: &mut Criterion) {
    for bytes in [16, 1024] {
        for (proposals, commands) in [(1, 1), (BATCH, 1), (1, BATCH)] {
            let (mut cluster, command) = (Cluster::elected(), command(bytes));
            let (before, mut entries) = (cluster.nodes[0].committed, 0);
            let name = format!("{proposals} proposals of {commands} x {bytes} bytes");
            bench(criterion, "raft/commit", &name, proposals * commands, |bencher| {
                bencher.iter(|| {
                    (0..proposals).for_each(|_| cluster.propose((0..commands).map(|_| command.clone())));
                    cluster.pump();
                    entries += proposals * commands;
                });
            });
            cluster.check(before, entries);
        }
    }
    for in_flight in [10, 10_000] {
        beside_a_slow_follower(criterion, in_flight);
    }
}

/// With so many entries in flight to a slow follower. The cost should not depend on them.
fn beside_a_slow_follower(criterion: &mut Criterion, in_flight: usize) {
    let command = command(16);
    let mut config = config();
    (config.max_inflight_messages, config.max_cached_entries) = (usize::MAX, 1 << 15);
    let (mut cluster, mut late) = (Cluster::with(&config), VecDeque::new());
    let mut commit = || {
        cluster.propose([command.clone()]);
        cluster.nodes[0].settle(&mut cluster.network);
        while let Some(sent) = cluster.network.pop_front() {
            if sent.1 != NodeId(3) {
                cluster.deliver(sent);
                continue;
            }
            late.push_back(sent);
            if late.len() > in_flight {
                late.pop_front().into_iter().for_each(|sent| cluster.deliver(sent));
            }
        }
    };
    (0..in_flight * 2).for_each(|_| commit());
    let name = format!("slow follower, {in_flight} in flight");
    bench(criterion, "raft/commit", &name, 1, |bencher| bencher.iter(&mut commit));
}
