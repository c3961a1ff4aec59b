//! The members of a world, the requests of their applications, and the mistakes of their operator.

use std::sync::Arc;

use quorate::durable::{IDENTITY, Identity, Record, Recover, RecoverError};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::hidden::leaderless::{Body, Cell, Membership, Message, Standing, StoreId, Timer};
use quorate::leaderless::{Config, Consistency, Launch, MEMBERSHIP, Notice, Registers, Request, Status};
use serde::{Deserialize, Serialize};

use super::properties::{self, History};
use super::render;
use crate::support::waivers;
use quorate_check::check::Bounds;
use quorate_check::node::{Frozen, ImageOf};
use quorate_check::spec::{InitialState, Observation, Property, Shown, Spec, Waiver};
use quorate_check::world::{Action, ActionOf, FoundState, Mistake, World, disk_of};

pub(super) type Node = Registers<u8, u64>;

/// The distance between the ids of a node's successive stores: more than it has runs.
const NEXT_STORE: u64 = 1 << 32;
/// The sequence numbers from this one on belong to probes for lost messages.
const FIRST_PROBE: u64 = 1 << 63;

/// What a request does to its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Access {
    /// Reads it.
    Get,
    /// Writes the number of the request.
    Put,
    /// Deletes it.
    Delete,
}

impl Access {
    pub(super) const fn request(self, number: u64, key: u8) -> Request<u8, u64> {
        let id = RequestId(number);
        match self {
            Self::Get => Request::Get { id, key },
            Self::Put => Request::Put { id, key, value: number },
            Self::Delete => Request::Delete { id, key },
        }
    }
}

/// A cluster of [`Registers`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeaderlessSpec {
    /// The configuration of all members.
    pub config: Arc<Config>,
    /// The guarantee that reads are held to. A counterexample claims more than it configures.
    pub claims: Consistency,
    /// The requests of a search, in stages, all on one key. A stage begins when all earlier calls have ended, or their nodes crashed.
    pub stages: Vec<Vec<(NodeId, Access)>>,
    /// Further requests, which may begin at any time, and delay no stage.
    pub background: Vec<(NodeId, Access)>,
    /// Whether the world begins with registered stores.
    pub is_founded: bool,
    /// Whether the timer expires.
    pub retries: bool,
    /// The nodes that an operator may start with a wrong disk or configuration.
    pub mistaken: Vec<NodeId>,
    /// Whether the operator rebuilds excluded stores.
    pub rebuilds: bool,
}

impl LeaderlessSpec {
    /// A founded cluster with majority quorums. No timer expires.
    #[must_use]
    pub fn new(nodes: u64, stages: &[&[(u64, Access)]]) -> Self {
        let mut config = Config::new(ClusterId(1), (0..nodes).map(NodeId));
        config.timeout = 2 * config.retry_interval;
        // Counting the backlog would distinguish states that behave alike. The simulation sets a limit.
        config.max_backlog_bytes = u64::MAX;
        let stage = |stage: &&[(u64, Access)]| stage.iter().map(|(node, it)| (NodeId(*node), *it)).collect();
        Self {
            config: Arc::new(config),
            claims: Consistency::Linearizable,
            stages: stages.iter().map(stage).collect(),
            background: Vec::new(),
            is_founded: true,
            retries: false,
            mistaken: Vec::new(),
            rebuilds: false,
        }
    }

    /// Adds a put by `node` to the background.
    #[must_use]
    pub fn during_put(mut self, node: u64) -> Self {
        self.background.push((NodeId(node), Access::Put));
        self
    }

    /// Sets R, W and the configured consistency.
    #[must_use]
    pub fn with_quorums(mut self, read: usize, write: usize, consistency: Consistency) -> Self {
        let quorums = &mut Arc::make_mut(&mut self.config).quorums;
        (quorums.read, quorums.write, quorums.consistency) = (read, write, consistency);
        self
    }

    /// A disk without data. Its store is new, or one of a founded cluster.
    fn disk(&self, node: NodeId, store: StoreId, standing: Standing) -> ImageOf<Self> {
        let quorums = self.config.quorums.clone();
        let known =
            |other: &NodeId| (standing == Standing::Counting && *other != node).then_some(StoreId(other.0));
        let stores = quorums.members.iter().map(known).collect();
        let membership = Cell::Membership(Membership { quorums, store, run: store.0, standing, stores });
        let identity = Cell::Identity(Identity { cluster: self.config.cluster, node });
        let mut disk = ImageOf::<Self>::default();
        for (cell, value) in [(IDENTITY, identity), (MEMBERSHIP, membership)] {
            // Writing a cell cannot fail.
            let _ = disk.apply(Record::Put { cell, value });
        }
        disk
    }
}

pub(super) fn membership(disk: &ImageOf<LeaderlessSpec>) -> Option<&Membership> {
    if let Cell::Membership(membership) = disk.get(MEMBERSHIP)? { Some(membership) } else { None }
}

pub(super) fn counts(node: &Frozen<LeaderlessSpec>) -> bool {
    membership(node.disk()).is_some_and(|it| it.standing == Standing::Counting)
}

/// Whether the disk has taken the place of a lost one.
pub(super) fn is_replacement(disk: &ImageOf<LeaderlessSpec>) -> bool {
    membership(disk).is_some_and(|it| it.store.0 >= NEXT_STORE)
}

impl Spec for LeaderlessSpec {
    type Machine = Node;
    type History = History;

    fn nodes(&self) -> usize {
        self.config.quorums.members.len()
    }

    fn recover(&self, node: NodeId, disk: &ImageOf<Self>, _: u64) -> Result<Node, RecoverError> {
        Node::recover(Launch::new(node, Arc::clone(&self.config), node.0), disk, 0)
    }

    fn check_durable_state(&self, machine: &Node, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        machine.check_durable_state(disk)
    }

    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<Request<u8, u64>>) {
        let mut numbers = 1..;
        for (position, stage) in [&self.background].into_iter().chain(&self.stages).enumerate() {
            let mut has_ended = true;
            for ((at, access), number) in stage.iter().zip(&mut numbers) {
                let call = world.history().call(number);
                has_ended &= call.is_some_and(|call| !call.is_open());
                if call.is_none() && *at == node {
                    requests.push(access.request(number, 0));
                }
            }
            if !has_ended && position > 0 {
                return;
            }
        }
    }

    fn response(&self, notice: &Notice<u64>) -> Option<Request<u8, u64>> {
        (self.rebuilds && *notice == Notice::Status(Status::Excluded)).then_some(Request::Rebuild)
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Result<(), &'static str> {
        history.observe(self, seen)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all(self)
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::COMMON
    }

    fn summary(&self, machine: &Self::Machine) -> String {
        render::summary(machine)
    }

    fn show(&self, shown: &Shown<'_, Self>) -> String {
        render::show(shown)
    }

    fn initial_states(&self) -> Vec<InitialState<Self>> {
        let founders = self.config.quorums.members.iter().filter(|_| self.is_founded);
        let disks = founders.map(|node| (self.disk(*node, StoreId(node.0), Standing::Counting), 0)).collect();
        vec![InitialState { disks, history: History::default() }]
    }

    /// Each founded node has stored the number of its first run.
    fn prologue(&self, _: &World<Self>, offered: &[ActionOf<Self>]) -> Option<ActionOf<Self>> {
        offered.iter().find(|action| self.is_founded && matches!(action, Action::Flush(_))).cloned()
    }

    fn bounds(&self) -> Bounds {
        Bounds::from([(
            "calls",
            Some(self.stages.iter().chain([&self.background]).map(Vec::len).sum::<usize>() as u64),
        )])
    }

    fn wrong_start(
        &self,
        node: NodeId,
        mistake: Mistake,
        disk: &ImageOf<Self>,
        _: u64,
    ) -> Option<FoundState<Self>> {
        let disk = match mistake {
            // The new store's random id differs from all earlier ones.
            Mistake::EmptyDisk => {
                self.disk(node, StoreId(membership(disk)?.store.0 + NEXT_STORE), Standing::New)
            }
            Mistake::DiskOf(other) => disk_of(self, other, node, membership(disk).and(Some(disk))?),
            Mistake::OtherPeers => {
                let other = Self::new(self.nodes() as u64 + 1, &[]);
                return membership(disk).map(|_| FoundState::from_disk(&other, node, disk.clone(), 0));
            }
            Mistake::OlderDisk(_) => return None,
        };
        Some(FoundState::from_disk(self, node, disk, 0))
    }

    /// Without rebuilds any number of disks may be lost, if one remains. Rebuilds need fewer than W lost at once.
    fn survives_wrong_start(&self, world: &World<Self>, node: NodeId, _: Mistake) -> bool {
        let lost = world.ids().zip(world.nodes()).filter(|(id, it)| *id == node || !counts(it)).count();
        self.mistaken.contains(&node)
            && lost < if self.rebuilds { self.config.quorums.write } else { self.nodes() }
    }

    fn can_expire(&self, _: NodeId, _: &Timer) -> bool {
        self.retries
    }

    /// These replies follow their requests, so an operation that is not open has ended. The answer to a probe
    /// belongs to no operation, and may cause a retransmission.
    fn is_without_effect(&self, receiver: &Frozen<Self>, _: NodeId, message: &Message<u8, u64>) -> bool {
        matches!(message.body, Body::Tag { id, .. } | Body::Written { id } if id.sequence < FIRST_PROBE && !receiver.machine.is_open(id))
    }

    fn merges_equal_messages(&self) -> bool {
        true
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }
}
