//! A network in memory, with partitions, for tests.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::{Arc, Mutex, Weak};

use super::pipe::{Valve, pipe};
use super::{Destination, Link, PeerIdentity};
use crate::driver::runtime::duplex::Duplex;
use crate::driver::runtime::lock;
use crate::driver::runtime::monitor::Monitor;
use crate::id::NodeId;

/// The most connections that wait until a node accepts them. Further ones are refused.
const BACKLOG_MAX: usize = 128;

/// A network in memory for the nodes of one cluster, for tests. Clones refer to the same network.
///
/// It finds a node by its id. So addresses such as `"n1:1"` will do: they are never resolved or bound.
///
/// ```
/// use quorate::driver::{Options, link::MemoryNetwork};
/// use quorate::durable::Identity;
/// use quorate::id::{ClusterId, NodeId};
///
/// let network = MemoryNetwork::new();
/// let me = Identity { cluster: ClusterId(1), node: NodeId(1) };
/// let options = Options::new(me).with_link(network.link(me.node));
/// network.cut(NodeId(1), NodeId(2));
/// network.heal(NodeId(1), NodeId(2));
/// ```
#[derive(Clone, Debug, Default)]
pub struct MemoryNetwork(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    backlogs: BTreeMap<NodeId, Weak<Backlog>>,
    cuts: BTreeSet<Pair>,
    /// Handles to the pipes of the open connections between each pair of nodes, so that `cut` can break them.
    valves: BTreeMap<Pair, Vec<Valve>>,
}

/// The connections that a node has not accepted yet, and who has opened them.
type Backlog = Monitor<VecDeque<(NodeId, Duplex)>>;

/// An unordered pair of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Pair(NodeId, NodeId);

impl Pair {
    fn of(one: NodeId, other: NodeId) -> Self {
        Self(one.min(other), one.max(other))
    }
}

impl MemoryNetwork {
    /// A network without nodes.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The link for one start of `node`. New connections to `node` reach its latest link, and are refused once that is dropped.
    #[must_use]
    pub fn link(&self, node: NodeId) -> MemoryLink {
        let backlog = Arc::default();
        lock(&self.0).backlogs.insert(node, Arc::downgrade(&backlog));
        MemoryLink { network: self.clone(), node, backlog }
    }

    /// Partitions two nodes: breaks their connections, loses the bytes in them, and refuses new ones in both directions.
    pub fn cut(&self, one: NodeId, other: NodeId) {
        let pair = Pair::of(one, other);
        let mut state = lock(&self.0);
        state.cuts.insert(pair);
        let valves = state.valves.remove(&pair);
        drop(state);
        valves.iter().flatten().for_each(Valve::sever);
    }

    /// Ends a [cut](Self::cut). The nodes connect again by themselves.
    pub fn heal(&self, one: NodeId, other: NodeId) {
        lock(&self.0).cuts.remove(&Pair::of(one, other));
    }
}

/// The link of one node in a [`MemoryNetwork`]. The network vouches for the sender of each connection.
#[derive(Debug)]
pub struct MemoryLink {
    network: MemoryNetwork,
    node: NodeId,
    backlog: Arc<Backlog>,
}

impl Link for MemoryLink {
    async fn connect(&self, to: &Destination) -> io::Result<Duplex> {
        let pair = Pair::of(self.node, to.node());
        let (our_sender, their_receiver) = pipe();
        let (their_sender, our_receiver) = pipe();

        // Check for a partition and register the pipes under the same lock. Otherwise a concurrent `cut`
        // could miss this connection and leave it open.
        let mut state = lock(&self.network.0);
        if state.cuts.contains(&pair) {
            return Err(io::ErrorKind::HostUnreachable.into());
        }
        let valves = state.valves.entry(pair).or_default();
        valves.retain(Valve::is_in_use);
        valves.extend([Valve::of(&our_sender), Valve::of(&their_sender)]);
        let backlog = state.backlogs.get(&to.node()).and_then(Weak::upgrade);
        drop(state);

        let theirs = (self.node, Duplex::new(their_sender, their_receiver));
        let offer =
            |waiting: &mut VecDeque<_>| (waiting.len() < BACKLOG_MAX).then(|| waiting.push_back(theirs));
        backlog.and_then(|backlog| backlog.change(offer)).ok_or(io::ErrorKind::ConnectionRefused)?;
        Ok(Duplex::new(our_sender, our_receiver))
    }

    async fn accept(&self) -> io::Result<(PeerIdentity, Duplex)> {
        let (peer, duplex) = self.backlog.until(VecDeque::pop_front).await;
        Ok((PeerIdentity::Verified(peer), duplex))
    }
}
