//! Each family in wire nodes with its default settings: packets of 1,200 bytes, loss, reordering and restarts.
//!
//! An unsendable message fails every test. Each workload passes the thresholds of its family, and includes its largest request.
#![allow(dead_code, reason = "each family uses a part, and each is a feature")]

#[cfg(feature = "rpc")]
mod calls;
#[cfg(feature = "commit")]
mod commit;
#[cfg(feature = "crdt")]
mod crdts;
#[cfg(feature = "saga")]
mod orchestration;
mod raft;
#[cfg(feature = "leaderless")]
mod registers;
#[cfg(feature = "saga")]
mod sagas;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use quorate::Payload;
use quorate::config::Member;
use quorate::durable::{Image, JOURNAL};
use quorate::id::{ClusterId, NodeId};
use quorate::machine::Machine;
use quorate::node::{WireNode, WireStartError};
use quorate::on_raft::{self, OnRaft, Replicated};
use quorate::testing::conformance::Disk;
use quorate::time::Time;

use crate::fixture::{Carrier, Hosted, Net, ONE, TWO, options};
use crate::lines::NODES;

const CLUSTER: ClusterId = ClusterId(1);
const THREE: NodeId = NodeId(3);
/// The id of a machine on Raft.
const GROUP: NodeId = NodeId(100);
const SECOND: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(120);
/// The most jobs in progress.
const WINDOW: usize = 16;

/// Nodes on a faulty network, and the jobs of their application.
struct Fleet<M: Machine> {
    net: Net<M>,
    /// Makes a configuration from the id of a node and a new random number.
    configure: fn(NodeId, u64) -> M::Config,
    starts: u64,
    /// The unfinished jobs, and when each begins again.
    jobs: BTreeMap<u64, Time>,
}

impl<M: Hosted> Fleet<M> {
    /// The nodes 1 to `count`.
    fn new(count: u64, configure: fn(NodeId, u64) -> M::Config) -> Self {
        let net = Net::new(Carrier::FaultyDatagrams);
        let mut fleet = Self { net, configure, starts: 0, jobs: BTreeMap::new() };
        (1..=count).for_each(|id| fleet.restart(NodeId(id)));
        fleet.wait(2 * SECOND);
        fleet
    }

    fn restart(&mut self, id: NodeId) {
        self.starts += 1;
        self.net.boot(id, (self.configure)(id, self.starts.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    }

    /// Runs `jobs` while each running node crashes once. A job begins again until `on_notice` [finishes](Self::finish) it.
    fn work(
        &mut self,
        mut jobs: Range<u64>,
        begin: impl Fn(&mut Self, u64),
        mut on_notice: impl FnMut(&mut Self, NodeId, M::Notice),
    ) {
        let mut victims = self.running();
        let period = (jobs.end - jobs.start) / (victims.len() as u64 + 1);
        let mut last_progress = self.net.now;
        while !jobs.is_empty() || !self.jobs.is_empty() {
            let now = self.net.now;
            assert!(now.since(last_progress) < PATIENCE, "these jobs do not finish: {:?}", self.jobs.keys());
            let mut victim = None;
            if self.jobs.len() < WINDOW
                && let Some(job) = jobs.next()
            {
                self.jobs.insert(job, now);
                last_progress = now;
                victim = victims.pop_if(|_| (job + 1).is_multiple_of(period));
            }
            // A crash loses the records of the last millisecond.
            victim.into_iter().for_each(|id| self.net.host(id).disk = Disk::Paused);
            while let Some((&job, due)) = self.jobs.iter_mut().find(|(_, due)| **due <= now) {
                *due = now.after(3 * SECOND);
                begin(self, job);
            }
            self.tick(&mut on_notice);
            victim.into_iter().for_each(|id| self.restart(id));
        }
    }

    fn finish(&mut self, job: u64) {
        self.jobs.remove(&job);
    }

    fn tick(&mut self, on_notice: &mut impl FnMut(&mut Self, NodeId, M::Notice)) {
        self.net.tick();
        while let Some((id, notice)) =
            self.net.hosts.iter_mut().find_map(|(id, host)| Some((*id, host.notices.pop_front()?)))
        {
            on_notice(self, id, notice);
        }
    }

    /// Runs until `on_notice` returns something.
    fn first<T>(&mut self, mut on_notice: impl FnMut(&mut Self, NodeId, M::Notice) -> Option<T>) -> T {
        let mut found = Vec::new();
        let end = self.net.now.after(PATIENCE);
        while found.is_empty() {
            assert!(self.net.now < end, "the notice is missing");
            self.tick(&mut |fleet, id, notice| found.extend(on_notice(fleet, id, notice)));
        }
        found.remove(0)
    }

    /// The notice that `request` causes at once.
    fn answer(&mut self, id: NodeId, request: M::Request) -> Option<M::Notice> {
        self.net.host(id).notices.clear();
        self.net.ask(id, request);
        self.net.host(id).notices.pop_front()
    }

    fn wait(&mut self, duration: Duration) {
        self.net.until(duration, |_| None::<()>);
    }

    fn wait_for(&mut self, id: NodeId, holds: impl Fn(&M) -> bool) {
        let reached = self.net.until(5 * PATIENCE, |net| holds(net.host(id).node.machine()).then_some(()));
        reached.expect("the node reaches the state");
    }

    fn running(&self) -> Vec<NodeId> {
        self.net.hosts.iter().filter(|(_, host)| host.is_up).map(|(id, _)| *id).collect()
    }

    /// The running nodes take turns.
    fn node_for(&self, job: u64) -> NodeId {
        let running = self.running();
        running[usize::try_from(job).unwrap() % running.len()]
    }

    /// The running node that `leads`, or else any node.
    fn find(&self, leads: impl Fn(&M) -> bool) -> NodeId {
        self.running().into_iter().find(|id| leads(self.machine(*id))).unwrap_or(ONE)
    }

    fn machine(&self, id: NodeId) -> &M {
        self.net.hosts[&id].node.machine()
    }

    fn has_compacted(&self, id: NodeId) -> bool {
        is_compacted(&self.net.hosts[&id].image)
    }
}

impl<M: Replicated> Fleet<OnRaft<M>>
where
    OnRaft<M>: Hosted,
{
    fn leader(&self) -> NodeId {
        self.find(|replica| replica.machine().is_some())
    }
}

fn is_compacted<V: Clone, E: Clone>(image: &Image<V, E>) -> bool {
    image.log(JOURNAL).next().is_some_and(|(first, _)| first > 1)
}

fn member<C>(me: NodeId, config: C) -> Member<C> {
    Member { me, config: config.into() }
}

/// One of three replicas of a machine.
fn replica<C>(me: NodeId, config: C) -> on_raft::Member<Member<C>> {
    on_raft::Member::new(member(me, quorate::raft::Config::new(CLUSTER, NODES)), GROUP, member(GROUP, config))
}

fn assert_needs_its_own_id<M: Hosted>(configure: impl Fn(NodeId) -> M::Config) {
    let started = WireNode::<M>::recover(options(ONE), configure(TWO), &Image::default(), 0);
    assert!(
        matches!(&started, Err(WireStartError::Limits(error)) if error.field == "identity"),
        "{started:?}"
    );
}

/// A payload that declares any size.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
struct Blob {
    job: u64,
    text: String,
    declared_bytes: usize,
}

impl Blob {
    fn new(job: u64, bytes: usize) -> Self {
        Self { job, text: "x".repeat(bytes), declared_bytes: bytes }
    }

    fn understated(job: u64, bytes: usize) -> Self {
        Self { declared_bytes: 1, ..Self::new(job, bytes) }
    }

    /// One job in eight has the largest size.
    fn mixed(job: u64, limit: usize) -> Self {
        Self::new(job, if job.is_multiple_of(8) { limit } else { 8 })
    }

    /// Beyond `limit` by one byte, beyond the configured limit too, and with a wrong size.
    fn too_large(limit: usize) -> [Self; 3] {
        [Self::new(0, limit + 1), Self::new(0, 2 << 20), Self::understated(0, 8192)]
    }
}

impl Payload for Blob {
    fn size_bytes(&self) -> usize {
        self.declared_bytes
    }
}
