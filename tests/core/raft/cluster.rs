//! A cluster of Raft nodes without a clock: a test controls every message, disk and timer.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use quorate::id::{NodeId, RequestId};
use quorate::raft::{Config, Member, Raft, Request, Role, Timer};
use quorate::testing;

use crate::node::{
    Queries, RaftNode, RoleKind, StoredState, member, registered_disk, stopped_node, used_disk,
};

pub use crate::node::{Command, Disk};

/// A cluster of `quorate::testing`, with helpers for Raft.
pub struct Cluster {
    cluster: testing::Cluster<Raft<Command>>,
    pub config: Arc<Config>,
    requests: u64,
}

impl Deref for Cluster {
    type Target = testing::Cluster<Raft<Command>>;

    fn deref(&self) -> &Self::Target {
        &self.cluster
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.cluster
    }
}

pub fn n(id: u64) -> NodeId {
    NodeId(id)
}

impl Cluster {
    pub fn new(size: u64) -> Self {
        Self::with(size, |_| {})
    }

    pub fn with(size: u64, configure: impl FnOnce(&mut Config)) -> Self {
        Self::seeded(0, size, configure)
    }

    /// A new cluster. Its random numbers depend on `seed`.
    pub fn seeded(seed: u32, size: u64, configure: impl FnOnce(&mut Config)) -> Self {
        let mut cluster = Self::without_nodes(seed, size, configure);
        for id in 1..=size {
            let disk = registered_disk(&cluster.member(n(id)));
            cluster.boot(n(id), disk, 0);
        }
        cluster
    }

    /// A cluster that restarts. Each item of `pasts` is the stored state of a node, from node 1 on.
    pub fn restarted(seed: u32, pasts: &[StoredState<'_>], configure: impl FnOnce(&mut Config)) -> Self {
        let mut cluster = Self::without_nodes(seed, pasts.len() as u64, configure);
        for (id, past) in (1..).zip(pasts) {
            let disk = used_disk(&cluster.member(n(id)), *past);
            cluster.boot(n(id), disk, 0);
        }
        cluster
    }

    fn without_nodes(seed: u32, size: u64, configure: impl FnOnce(&mut Config)) -> Self {
        Self { cluster: testing::Cluster::new(seed), config: member(1, size, configure).config, requests: 0 }
    }

    fn member(&self, me: NodeId) -> Member {
        Member { me, config: self.config.clone() }
    }

    /// Starts a node from `disk`. It replaces the one with the same id, and that one's notices.
    pub fn boot(&mut self, id: NodeId, disk: Disk, applied: u64) {
        let node = stopped_node(self.member(id), disk, applied);
        self.add_node(node);
    }

    /// Crashes and restarts a node. It loses everything that is not durable.
    pub fn crash(&mut self, id: NodeId, applied: u64) {
        let disk = self.disk(id).clone();
        self.boot(id, disk, applied);
    }

    pub fn node(&self, id: u64) -> &RaftNode {
        self.cluster.node(n(id))
    }

    pub fn node_mut(&mut self, id: u64) -> &mut RaftNode {
        self.cluster.node_mut(n(id))
    }

    /// Makes all held records durable, and carries out what waited for them.
    pub fn sync(&mut self, id: NodeId) {
        while self.cluster.node_mut(id).write_next().is_some() {}
        self.carry_out(id);
    }

    /// Expires the election timer until the node asks for votes. A follower first forgets its leader.
    pub fn election_timeout(&mut self, id: u64) {
        self.fire(n(id), Timer::Election);
        // The first timeout may only have cleared the follower's leader.
        if *self.node(id).machine.role() == (Role::Follower { leader: None }) {
            self.fire(n(id), Timer::Election);
        }
    }

    /// Has the leader send heartbeats, and tail probes to followers that owe a reply.
    pub fn heartbeat(&mut self, id: u64) {
        self.fire(n(id), Timer::Heartbeat);
        self.fire(n(id), Timer::Probe);
    }

    /// Has the node ask for votes, and delivers all messages.
    pub fn campaign(&mut self, id: u64) {
        self.election_timeout(id);
        self.deliver_all();
    }

    /// Has the leader send heartbeats, and delivers all messages.
    pub fn heartbeat_round(&mut self, id: u64) {
        self.heartbeat(id);
        self.deliver_all();
    }

    /// Makes a node the leader. First, the other nodes forget their leader.
    pub fn elect(&mut self, id: u64) {
        for other in self.ids() {
            if other != n(id) && !self.network.cut_off.contains(&other) {
                // A leader steps down once it has received nothing between two timeouts.
                while self.machine(other).is_leader() {
                    self.election_timeout(other.0);
                }
                self.election_timeout(other.0);
                self.network.retain(|(from, ..)| *from != other);
            }
        }
        self.campaign(id);
        assert!(self.node(id).machine.is_leader(), "n{id} is elected");
    }

    pub fn propose(&mut self, id: u64, commands: &[Command]) -> RequestId {
        self.requests += 1;
        let request = RequestId(self.requests);
        self.request(n(id), Request::Propose { id: request, commands: commands.iter().copied().collect() });
        request
    }

    /// Proposes commands, and delivers all messages.
    pub fn replicate(&mut self, id: u64, commands: &[Command]) {
        self.propose(id, commands);
        self.deliver_all();
    }

    /// The commands that a node's application has received, in order.
    pub fn applied(&self, id: u64) -> Vec<Command> {
        self.node(id).applied()
    }

    /// Answers the node's requests to load entries, with at most `most` entries each. Returns the number of requests.
    pub fn answer_loads(&mut self, id: u64, most: usize) -> usize {
        let loads = std::mem::take(&mut self.node_mut(id).loads);
        for (log, from, upto) in &loads {
            self.node_mut(id).load(*log, *from, *upto, most);
            self.carry_out(n(id));
        }
        loads.len()
    }

    /// The disk of node `id` of three. Its log entries have these `terms`.
    pub fn used_disk(id: u64, term: u64, terms: &[u64]) -> Disk {
        used_disk(&member(id, 3, |_| {}), (term, None, terms))
    }

    pub fn terms(&self, id: u64) -> Vec<u64> {
        self.node(id).log_terms()
    }
}

/// The state of every node, from node 1 on.
impl Cluster {
    pub fn roles(&self) -> Vec<RoleKind> {
        self.nodes.values().map(Queries::role).collect()
    }

    pub fn current_terms(&self) -> Vec<u64> {
        self.nodes.values().map(Queries::term).collect()
    }

    pub fn commits(&self) -> Vec<u64> {
        self.nodes.values().map(Queries::commit).collect()
    }

    pub fn logs(&self) -> Vec<Vec<u64>> {
        self.nodes.values().map(Queries::log_terms).collect()
    }

    /// All nodes that consider themselves leader.
    pub fn leaders(&self) -> Vec<u64> {
        self.nodes.values().filter(|node| node.machine.is_leader()).map(|node| node.machine.id().0).collect()
    }
}
