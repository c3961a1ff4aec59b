//! Nodes, a network between them, and virtual time.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use super::history::{Event, History};
use super::{DiskOf, Envelope, Network, Node, Random, Testable};
use crate::id::NodeId;
use crate::machine::{Capabilities, Input, InputOf};
use crate::time::Time;

/// If the nodes are still busy after this many messages or timers, we assume that they loop forever, and
/// panic.
const STEPS_MAX: usize = 100_000;

/// The applications of all nodes: what they do when they are notified.
pub trait Application<M: Testable> {
    /// Handles a notice as it leaves `node`, and returns the request that the application makes in response, if any.
    fn on_notice(&mut self, node: &Node<M>, notice: &M::Notice) -> Option<M::Request>;

    /// Returns the requests that the application makes after `node` has restarted, for example about work that it finds
    /// unfinished.
    fn on_restart(&mut self, _node: &Node<M>) -> Vec<M::Request> {
        Vec::new()
    }
}

/// An application that makes no requests of its own.
impl<M: Testable> Application<M> for () {
    fn on_notice(&mut self, _: &Node<M>, _: &M::Notice) -> Option<M::Request> {
        None
    }
}

/// A cluster in memory. See the [module](super).
#[derive(Clone)]
pub struct Cluster<M: Testable, A = ()> {
    /// The nodes, up or down.
    pub nodes: BTreeMap<NodeId, Node<M>>,
    /// The messages in flight, and partitions.
    pub network: Network<M::Message>,
    /// The applications.
    pub application: A,
    /// All messages that were delivered, oldest first. Deliver them again to test duplicates.
    pub delivered: Vec<Envelope<M::Message>>,
    /// The source of [random events](Self::random_events), from which each new node also gets its own random numbers.
    pub random: Random,
    /// The virtual time. [`advance`](Self::advance) moves it and expires timers; setting it expires none.
    pub now: Time,
    /// The virtual time at which each node last started, which is the zero of its clock. `None` unless
    /// `with_restarting_clocks` was called.
    starts: Option<BTreeMap<NodeId, Time>>,
    history: History<M>,
}

impl<M: Testable> Cluster<M> {
    /// An empty cluster. Each `seed` gives other random numbers, and each run with one seed is the same.
    #[must_use]
    pub fn new(seed: u32) -> Self {
        Self::with_application(Random::Seeded(seed), ())
    }
}

impl<M: Testable, A: Application<M>> Cluster<M, A> {
    /// An empty cluster with an application.
    #[must_use]
    pub fn with_application(random: Random, application: A) -> Self {
        let (nodes, network, history) = (BTreeMap::new(), Network::new(), History::new());
        Self {
            nodes,
            network,
            application,
            delivered: Vec::new(),
            random,
            now: Time::ZERO,
            starts: None,
            history,
        }
    }

    /// Lets the clock of a node begin at zero with each later start, as it does in a driver. This detects a machine that stores a
    /// [`Time`]. Without this option, each machine reads [`now`](Self::now), which runs on through a restart.
    ///
    /// Compute the deadline of a request from the [`clock`](Self::clock) of its node.
    #[must_use]
    pub fn with_restarting_clocks(mut self) -> Self {
        self.starts.get_or_insert_default();
        self
    }

    /// Adds a node with an empty disk, and starts it.
    pub fn add(&mut self, id: NodeId, config: M::Config) {
        self.add_node(Node::new(id, config));
    }

    /// Adds a node, for example one with a past on its disk, and starts it. It replaces a node with the same id.
    pub fn add_node(&mut self, mut node: Node<M>) {
        let id = node.id();
        node.random = self.random.fork();
        self.nodes.insert(id, node);
        self.step(id, Input::Start);
    }

    /// The ids of all nodes, up or down.
    #[must_use]
    pub fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// The first running node whose machine is `wanted`, for example the leader.
    #[must_use]
    pub fn find(&self, wanted: impl Fn(&M) -> bool) -> Option<NodeId> {
        self.nodes.values().find(|node| node.is_up() && wanted(&node.machine)).map(Node::id)
    }

    /// A node.
    ///
    /// # Panics
    /// If the cluster has no such node.
    #[must_use]
    pub fn node(&self, id: NodeId) -> &Node<M> {
        self.nodes.get(&id).unwrap_or_else(|| panic!("the cluster has no node {id}"))
    }

    /// A node, to change its disk, its random numbers or the time of its crash. To feed it, use the methods of the
    /// cluster, which collect its messages.
    ///
    /// # Panics
    /// If the cluster has no such node.
    pub fn node_mut(&mut self, id: NodeId) -> &mut Node<M> {
        self.nodes.get_mut(&id).unwrap_or_else(|| panic!("the cluster has no node {id}"))
    }

    /// The machine of a node. Its state may be ahead of the disk.
    ///
    /// # Panics
    /// If the cluster has no such node.
    #[must_use]
    pub fn machine(&self, id: NodeId) -> &M {
        &self.node(id).machine
    }

    /// The disk of a node.
    ///
    /// # Panics
    /// If the cluster has no such node.
    #[must_use]
    pub fn disk(&self, id: NodeId) -> &DiskOf<M> {
        &self.node(id).disk
    }
}

/// Inputs.
impl<M: Testable, A: Application<M>> Cluster<M, A> {
    /// Feeds a node one input, and carries out all effects that this allows. Has no effect on a node that is down.
    ///
    /// # Panics
    /// If the input is a timer that is not set, or if the cluster has no such node.
    pub fn step(&mut self, id: NodeId, input: InputOf<M>) {
        if let (Input::Start, Some(starts)) = (&input, &mut self.starts) {
            starts.insert(id, self.now);
        }
        let now = self.clock(id);
        let node = self.node_mut(id);
        node.now = now;
        if node.is_up() {
            self.history.push(id, Event::Input(input.clone()));
            self.node_mut(id).feed(input);
            self.carry_out(id);
        }
    }

    /// Makes a request to a node.
    ///
    /// # Panics
    /// If the cluster has no such node.
    pub fn request(&mut self, id: NodeId, request: M::Request) {
        self.step(id, Input::Request(request));
    }

    /// Expires a timer, whether or not it is due.
    ///
    /// # Panics
    /// If the timer is not set, or if the cluster has no such node.
    pub fn fire(&mut self, id: NodeId, timer: M::Timer) {
        self.step(id, Input::Timer(timer));
    }

    /// Expires a timer this many times, as long as the machine sets it again. Returns whether it was set.
    ///
    /// Many machines act only if nothing has happened for a full period, which is when a timer expires for the second
    /// time.
    ///
    /// # Panics
    /// If the cluster has no such node.
    pub fn expire_if_set(&mut self, id: NodeId, timer: M::Timer, times: usize) -> bool {
        let was_set = self.node(id).is_set(timer);
        for _ in 0..times {
            if self.node(id).is_set(timer) {
                self.fire(id, timer);
            }
        }
        was_set
    }

    /// Delivers a message that is not in flight: a late or a forged one.
    ///
    /// # Panics
    /// If the cluster has no such node.
    pub fn deliver_to(&mut self, to: NodeId, from: NodeId, message: M::Message) {
        let Some(message) = M::for_peer(message, self.node(to).capabilities) else { return };
        self.delivered.push((from, to, message.clone()));
        self.step(to, Input::Message { from, message });
    }

    /// Carries out the effects of a node that may happen now: for a node whose disk works again.
    ///
    /// # Panics
    /// If the cluster has no such node.
    pub fn carry_out(&mut self, id: NodeId) {
        let Self { nodes, network, application, history, .. } = self;
        let node = nodes.get_mut(&id).unwrap_or_else(|| panic!("the cluster has no node {id}"));
        let was_up = node.is_up();
        node.carry_out(network, |node, notice| {
            history.push(id, Event::Notified(notice.clone()));
            let request = application.on_notice(node, notice)?;
            history.push(id, Event::Input(Input::Request(request.clone())));
            Some(request)
        });
        if was_up && !node.is_up() {
            history.push(id, Event::Crashed);
        }
    }
}

/// Messages.
impl<M: Testable, A: Application<M>> Cluster<M, A> {
    /// Delivers the oldest message that can arrive. Returns false if there is none. A message to a node that is down
    /// or unknown is lost.
    pub fn deliver_one(&mut self) -> bool {
        self.network.next_arrival().map(|envelope| self.arrive(envelope)).is_some()
    }

    /// Delivers the oldest message for which `wanted` returns true, before all others. Returns false if there is none.
    /// A message that cannot cross a partition is lost.
    pub fn deliver_first(&mut self, wanted: impl Fn(NodeId, NodeId, &M::Message) -> bool) -> bool {
        let found = self.network.iter().position(|(from, to, message)| wanted(*from, *to, message));
        let Some(envelope) = found.and_then(|at| self.network.remove(at)) else { return false };
        if self.network.is_connected(envelope.0, envelope.1) {
            self.arrive(envelope);
        }
        true
    }

    /// Delivers the messages that are in flight now, but not those sent in response.
    pub fn deliver_round(&mut self) {
        for envelope in self.network.next_round() {
            self.arrive(envelope);
        }
    }

    fn arrive(&mut self, (from, to, message): Envelope<M::Message>) {
        if self.nodes.contains_key(&to) && self.admits(to, from, &message) {
            self.deliver_to(to, from, message);
        }
    }

    /// Asks the receiver whether it admits the message, given the sender's origin, as a real driver does. The
    /// check is skipped if either node is a test fixture with the store id 0, or if the receiver simulates an
    /// old release that knows no origins.
    fn admits(&mut self, to: NodeId, from: NodeId, message: &M::Message) -> bool {
        let (Some(sender), receiver) = (self.nodes.get(&from), self.node(to)) else { return true };
        let is_fixture = |node: &Node<M>| node.machine.origin().is_some_and(|origin| origin.store == 0);
        let is_old =
            |node: &Node<M>| node.capabilities == Capabilities::NONE && M::CAPABILITIES != Capabilities::NONE;
        // `admits` rejects a network message from a node to itself, but a test may inject one on purpose, so
        // let it through.
        if from == to || is_fixture(sender) || is_fixture(receiver) || is_old(receiver) || !receiver.is_up() {
            return true;
        }
        let origin = sender.machine.origin().filter(|_| !is_old(sender));
        self.node_mut(to).duties().admits(from, origin, message)
    }

    /// Delivers messages until none is in flight. No timer expires.
    ///
    /// # Panics
    /// If the nodes do not come to rest.
    pub fn deliver_all(&mut self) {
        self.deliver_except(|_, _, _| false);
    }

    /// Delivers messages until none is in flight, except those for which `is_lost` returns true.
    ///
    /// # Panics
    /// If the nodes do not come to rest.
    pub fn deliver_except(&mut self, is_lost: impl Fn(NodeId, NodeId, &M::Message) -> bool) {
        for _ in 0..STEPS_MAX {
            self.network.retain(|(from, to, message)| !is_lost(*from, *to, message));
            if !self.deliver_one() {
                return;
            }
        }
        panic!("the nodes do not come to rest: they still send after {STEPS_MAX} messages");
    }
}

/// Time.
impl<M: Testable, A: Application<M>> Cluster<M, A> {
    /// The time that the machine of a node reads in its next step. It differs from [`now`](Self::now) only
    /// [with restarting clocks](Self::with_restarting_clocks).
    #[must_use]
    pub fn clock(&self, id: NodeId) -> Time {
        Time::ZERO.after(self.now.since(self.clock_origin(id)))
    }

    /// The virtual time at which the clock of a node was zero.
    fn clock_origin(&self, id: NodeId) -> Time {
        self.starts.as_ref().and_then(|starts| starts.get(&id)).copied().unwrap_or_default()
    }

    /// Lets virtual time pass: delivers all messages, and expires each timer when it is due. Messages take no time.
    ///
    /// # Panics
    /// If the nodes do not come to rest.
    pub fn advance(&mut self, by: Duration) {
        let end = self.now.after(by);
        self.deliver_all();
        for _ in 0..STEPS_MAX {
            if self.next_due().is_none_or(|(due, _)| due > end) {
                self.now = end;
                return;
            }
            self.expire_next();
            self.deliver_all();
        }
        panic!("the nodes do not come to rest: {STEPS_MAX} timers expired before {end:?}");
    }

    /// Lets time pass until the next timer is due, and expires it. Delivers nothing. Returns false if no timer is set.
    pub fn expire_next(&mut self) -> bool {
        let Some((due, id)) = self.next_due() else { return false };
        self.now = self.now.max(due);
        let now = self.clock(id);
        let node = self.node_mut(id);
        node.now = now;
        let timer = node.due_timer();
        timer.map(|timer| self.fire(id, timer)).is_some()
    }

    /// The virtual time at which the next timer of a running node is due, and that node.
    fn next_due(&self) -> Option<(Time, NodeId)> {
        let up = self.nodes.iter().filter(|(_, node)| node.is_up());
        up.filter_map(|(id, node)| {
            let since_origin = node.ledger.next_due()?.since(Time::ZERO);
            Some((self.clock_origin(*id).after(since_origin), *id))
        })
        .min()
    }
}

/// Crashes and notices.
impl<M: Testable, A: Application<M>> Cluster<M, A> {
    /// Crashes a node. Of the records that are not durable yet, the first `keep` survive. There are such records only
    /// while the node's disk is slow (see [`Node::disk_works`]). To crash in the middle of a step, set
    /// [`Node::crash_after`].
    ///
    /// # Panics
    /// If the cluster has no such node.
    pub fn crash(&mut self, id: NodeId, keep: usize) {
        self.node_mut(id).crash(keep);
        self.history.push(id, Event::Crashed);
    }

    /// Restarts a node from its disk, and its application. A node that is up crashes first.
    ///
    /// # Panics
    /// If the cluster has no such node.
    pub fn restart(&mut self, id: NodeId) {
        self.node_mut(id).restart();
        self.step(id, Input::Start);
        let requests = self.application.on_restart(&self.nodes[&id]);
        requests.into_iter().for_each(|request| self.request(id, request));
    }

    /// Takes all notices of a node that no call has taken before. See [`Node::take_notices`].
    ///
    /// # Panics
    /// If the cluster has no such node.
    pub fn take_notices(&mut self, id: NodeId) -> Vec<M::Notice> {
        self.node_mut(id).take_notices()
    }

    /// Takes the oldest notice of a node for which `wanted` returns true. See [`Node::expect_notice`].
    ///
    /// # Panics
    /// If there is no such notice. The message says whether it was taken before.
    pub fn expect_notice(&mut self, id: NodeId, wanted: impl FnMut(&M::Notice) -> bool) -> M::Notice {
        self.node_mut(id).expect_notice(wanted)
    }
}

/// Prints the latest events.
impl<M: Testable, A> fmt::Display for Cluster<M, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.history.fmt(f)
    }
}
