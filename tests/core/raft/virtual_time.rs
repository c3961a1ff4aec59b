//! A cluster in virtual time. Timers expire when they are due. The test sets the latency of messages and the duration
//! of syncs.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::id::NodeId;
use quorate::ledger::Batch;
use quorate::raft::Message;
use quorate::time::Time;

use crate::cluster::Cluster;
use crate::node::Command;

pub const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

pub struct Simulation {
    pub cluster: Cluster,
    /// The time between the sending and the delivery of a message.
    pub latency: Duration,
    /// The duration of a sync. Records written meanwhile wait for the next sync.
    pub sync_time: Duration,
    /// Messages by the time of their arrival, then in the order in which they were sent.
    messages: BTreeMap<(Time, u64), (NodeId, NodeId, Message<Command>)>,
    message_count: u64,
    syncs: BTreeMap<NodeId, (Time, Batch)>,
}

impl Simulation {
    /// Messages arrive after 1 ms, and records are durable at once, until a test changes these times.
    pub fn new(cluster: Cluster) -> Self {
        let (messages, syncs) = (BTreeMap::new(), BTreeMap::new());
        Self { cluster, latency: ms(1), sync_time: ms(0), messages, message_count: 0, syncs }
    }

    pub fn run_for(&mut self, time: Duration) {
        self.run_until(time, |_| false);
    }

    /// Runs until `done` returns true, at most for `limit`. Returns the elapsed time, or `None` if the limit is
    /// reached.
    pub fn run_until(&mut self, limit: Duration, done: impl Fn(&Cluster) -> bool) -> Option<Duration> {
        let start = self.cluster.now;
        let end = start.after(limit);
        self.start_work();
        while !done(&self.cluster) {
            let Some(next) = self.next_event().filter(|next| *next <= end) else {
                self.cluster.now = end;
                return None;
            };
            self.cluster.now = next;
            self.handle_events();
            self.start_work();
        }
        Some(self.cluster.now.since(start))
    }

    fn next_event(&self) -> Option<Time> {
        let timers = self.cluster.nodes.values().filter_map(|node| node.ledger.next_due());
        let message = self.messages.first_key_value().map(|((arrival, _), _)| *arrival);
        timers.chain(message).chain(self.syncs.values().map(|(end, _)| *end)).min()
    }

    fn handle_events(&mut self) {
        let now = self.cluster.now;
        for id in self.cluster.ids() {
            if self.syncs.get(&id).is_some_and(|(end, _)| *end <= now)
                && let Some((_, batch)) = self.syncs.remove(&id)
            {
                self.cluster.node_mut(id.0).complete(batch);
                self.cluster.carry_out(id);
            }
            self.cluster.node_mut(id.0).now = now;
            while let Some(timer) = self.cluster.node(id.0).due_timer() {
                self.cluster.fire(id, timer);
            }
            self.cluster.answer_loads(id.0, usize::MAX);
        }
        while let Some(next) = self.messages.first_entry()
            && next.key().0 <= now
        {
            let (from, to, message) = next.remove();
            if self.cluster.network.is_connected(from, to) {
                self.cluster.deliver_to(to, from, message);
            }
        }
    }

    /// Starts a sync at each idle disk that has records to write, and sends the messages of all nodes.
    fn start_work(&mut self) {
        let now = self.cluster.now;
        for (id, node) in &mut self.cluster.nodes {
            node.disk_works = self.sync_time.is_zero();
            if !node.disk_works
                && !self.syncs.contains_key(id)
                && let Some(batch) = node.ledger.begin_batch(usize::MAX)
            {
                self.syncs.insert(*id, (now.after(self.sync_time), batch));
            }
        }
        for sent in self.cluster.network.drain(..) {
            self.message_count += 1;
            self.messages.insert((now.after(self.latency), self.message_count), sent);
        }
    }
}
