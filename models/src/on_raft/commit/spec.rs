//! The model of two-phase commit on Raft: the coordinator's replicas, the participants, and their bounds.

use std::sync::Arc;

use quorate::commit::{self, Mode, TxId, Vote, coordinator, participant};
use quorate::durable::{Image, Recover, RecoverError};
use quorate::either::Either;
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::hidden;
use quorate::on_raft::{Group, Member, Request};
use quorate::raft::{self, Cell, HARD_STATE, Term};
use serde::{Deserialize, Serialize};

use super::{History, Message, Node, properties};
use crate::raft::{is_stale_reply, lose_spare_vote};
use crate::support::{refinement, waivers};
use quorate_check::check::Bounds;
use quorate_check::hash::fingerprint;
use quorate_check::node::{Frozen, ImageOf};
use quorate_check::spec::{
    InitialState, Observation, PhaseLabel, Property, RequestOf, Spec, TimerOf, Waiver,
};
use quorate_check::world::{Action, ActionOf, World};

/// The cluster under check, and its Raft group.
const CLUSTER: ClusterId = ClusterId(1);
/// A cluster id that serves as a flag: with this id, the participants prepare one after the other. We cannot
/// add a field for that to [`CommitOnRaftSpec`], because it would break the struct literals of users.
const ORDERED_CLUSTER: ClusterId = ClusterId(u64::MAX);
/// The id of the replicated coordinator as a whole. No node has this id.
const COORDINATOR: NodeId = NodeId(99);
/// A value of `max_term` that serves as a flag: the first replica gets an invalid configuration, so it cannot
/// recover its coordinator. Only simulations use it, and no run reaches this term.
pub(super) const MISCONFIGURED: u64 = u64::MAX - 1;

/// The replicas, the participants, and the bounds of the world.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CommitOnRaftSpec {
    /// The configuration of the Raft group.
    pub raft: Arc<raft::Config>,
    /// The configuration of the coordinator and the participants.
    pub commit: Arc<commit::Config>,
    /// The replicas of the coordinator.
    pub replicas: Vec<NodeId>,
    /// The participants.
    pub participants: Vec<NodeId>,
    /// The mode of the transactions, which says what outcome is presumed if the coordinator has no record.
    pub mode: Mode,
    /// The highest term.
    pub max_term: u64,
    /// The maximum number of entries in a log. A round of heartbeats that confirms the leadership counts as
    /// one entry.
    pub max_entries: u64,
    /// Whether the world begins with a leader that has received a request for a transaction.
    pub starts_with_leader: bool,
    /// The number of transactions that are requested.
    pub transactions: u8,
    /// Whether the link from the first replica to the last is cut. The last replica is then a *witness*: it
    /// votes and follows, but never campaigns, and participants do not send to it. With its vote, another
    /// replica can become leader while the first still believes that it leads.
    pub partitioned: bool,
    /// How many bytes the log grows between two snapshots. Only simulations save snapshots, because the
    /// search's symmetry reduction cannot rename the node ids inside one.
    pub compact_after_bytes: u64,
    /// Whether an operator demotes and promotes replicas. Only in simulations.
    #[serde(default)]
    pub changes_members: bool,
}

impl CommitOnRaftSpec {
    /// A world with these numbers of replicas and participants, and these bounds on the term and the log.
    #[must_use]
    pub fn new(replicas: u64, participants: u64, (max_term, max_entries): (u64, u64), mode: Mode) -> Self {
        let names: Vec<NodeId> = (0..replicas).map(NodeId).collect();
        let participants: Vec<NodeId> =
            (replicas..replicas.saturating_add(participants)).map(NodeId).collect();
        let mut raft = raft::Config::new(CLUSTER, names.iter().copied());
        (raft.pre_vote, raft.check_quorum, raft.eager_commit) = (false, false, false);
        raft.max_inflight_messages = 2;
        raft.max_append_entries = 2;
        raft.set_max_gathered_entries(1);
        let commit = commit::Config::new(CLUSTER, participants.iter().copied().chain([COORDINATOR]));
        Self {
            raft: Arc::new(raft),
            commit: Arc::new(commit),
            replicas: names,
            participants,
            mode,
            max_term,
            max_entries,
            starts_with_leader: true,
            transactions: 1,
            partitioned: false,
            compact_after_bytes: u64::MAX,
            changes_members: false,
        }
    }

    /// Changes the configurations.
    #[must_use]
    pub fn configured(mut self, change: impl FnOnce(&mut raft::Config, &mut commit::Config)) -> Self {
        change(Arc::make_mut(&mut self.raft), Arc::make_mut(&mut self.commit));
        self
    }

    /// Lets the participants prepare one after the other.
    #[must_use]
    pub fn in_order(self) -> Self {
        self.configured(|raft, commit| {
            raft.cluster = ORDERED_CLUSTER;
            commit.cluster = ORDERED_CLUSTER;
        })
    }

    fn is_in_order(&self) -> bool {
        self.commit.cluster == ORDERED_CLUSTER
    }

    /// Whether the coordinator at `node` has an invalid configuration.
    pub(super) fn is_misconfigured(&self, node: NodeId) -> bool {
        self.max_term == MISCONFIGURED && node == NodeId(0)
    }

    /// Whether `node` is the replica that never campaigns.
    fn is_witness(&self, node: NodeId) -> bool {
        self.partitioned && self.replicas.last() == Some(&node)
    }

    /// A transaction of all participants.
    pub(super) fn begin(&self, id: u64, mode: Mode) -> RequestOf<Self> {
        let branches = self.participants.iter().map(|node| (*node, ())).collect();
        let id = RequestId(id);
        Either::Left(Request::Inner(match self.is_in_order() {
            true => coordinator::Request::BeginInOrder { id, mode, branches },
            false => coordinator::Request::Begin { id, mode, branches },
        }))
    }
}

/// What the application of a participant may do next: vote if it was asked, or report that it carried out an outcome.
pub(super) fn pending_answers(machine: &Node) -> impl Iterator<Item = (TxId, participant::Phase)> {
    let open = |(_, phase): &(TxId, participant::Phase)| {
        matches!(phase, participant::Phase::Preparing | participant::Phase::Decided(_))
    };
    machine.right().into_iter().flat_map(|outside| outside.machine().transactions()).filter(open)
}

impl Spec for CommitOnRaftSpec {
    type Machine = Node;
    type History = History;

    fn nodes(&self) -> usize {
        self.replicas.len() + self.participants.len()
    }

    fn recover(&self, node: NodeId, disk: &ImageOf<Self>, applied: u64) -> Result<Node, RecoverError> {
        let member = |me| commit::Member { me, config: Arc::clone(&self.commit) };
        let config = if self.replicas.contains(&node) {
            let raft = raft::Member { me: node, config: Arc::clone(&self.raft) };
            let mut replica = Member::new(raft, COORDINATOR, member(COORDINATOR));
            replica.compact_after_bytes = self.compact_after_bytes;
            if self.is_misconfigured(node) {
                Arc::make_mut(&mut replica.machine.config).set_numbers_reserved(0);
            }
            Either::Left(replica)
        } else {
            let leading = self.replicas.iter().copied().filter(|node| !self.is_witness(*node)).collect();
            Either::Right((member(node), Group { machine_id: COORDINATOR, replicas: Arc::new(leading) }))
        };
        Node::recover(config, disk, applied)
    }

    fn check_durable_state(&self, machine: &Node, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        machine.check_durable_state(disk)
    }

    /// Transactions are requested from the leader. Participants vote and carry out outcomes.
    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<RequestOf<Self>>) {
        let Some(machine) = world.node(node).map(|node| &node.machine) else { return };
        if let Either::Left(replica) = machine {
            if replica.node().machine().is_some() && world.history().requested < self.transactions {
                requests.push(self.begin(0, self.mode));
            }
            return;
        }
        for (tx, phase) in pending_answers(machine) {
            let asks = match phase {
                participant::Phase::Preparing => {
                    [Vote::Yes, Vote::No].map(|vote| participant::Request::Vote { tx, vote }).to_vec()
                }
                _ => vec![participant::Request::Done { tx }],
            };
            requests.extend(asks.into_iter().map(Either::Right));
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Result<(), &'static str> {
        properties::observe(self, seen, history)
    }

    fn check_transition(&self, before: &World<Self>, after: &World<Self>) -> Result<(), &'static str> {
        refinement::check(self, before, after)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = properties::all();
        all.extend(refinement::property(self));
        // In a world that tests a burst of requests with several participants, `max_entries` is only large
        // enough for aborts, so we cannot require a commit. Allowing one would multiply the states by ten or
        // more.
        if self.raft.max_uncommitted_bytes == properties::BURST_BYTES && self.participants.len() > 1 {
            all.retain(|property| property.name != properties::COMMITS);
        }
        all
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::ON_RAFT
    }

    /// The replicas start on disks on which they have already recorded each other's stores, so the search
    /// skips that registration.
    fn initial_states(&self) -> Vec<InitialState<Self>> {
        let disk = |node: &NodeId| {
            let (member, mut disk) =
                (raft::Member { me: *node, config: Arc::clone(&self.raft) }, Image::default());
            for record in member.registered_records::<raft::Entry<_>>() {
                // We can ignore an error, because the first check of the world would reject the resulting
                // disk.
                let _ = disk.apply(record);
            }
            let cell = |cell: &Cell| Some(Either::Left(cell.clone()));
            (disk.filter_map(cell, |entry| Some(Either::Left(Clone::clone(entry)))).unwrap_or_default(), 0)
        };
        vec![InitialState { disks: self.replicas.iter().map(disk).collect(), ..InitialState::default() }]
    }

    /// Runs a fixed sequence of actions before the search starts: the first replica is elected, and receives
    /// a request for a transaction. If `partitioned` is set, the sequence continues until the coordinator's
    /// first message to a participant is in flight.
    fn prologue(&self, world: &World<Self>, offered: &[ActionOf<Self>]) -> Option<ActionOf<Self>> {
        let said = || world.network().iter().any(|envelope| matches!(envelope.message, Message::Inner(_)));
        if !self.starts_with_leader || world.history().requested > 0 && (!self.partitioned || said()) {
            return None;
        }
        let leads = properties::replicas(world).any(|replica| replica.raft().is_leader());
        let rank = |action: &&ActionOf<Self>| match action {
            Action::Flush(_) | Action::Inbox(..) => 0,
            Action::Deliver(..) => 1,
            Action::Fire(node, Either::Left(hidden::on_raft::Timer::Raft(timer)), _)
                if *node == NodeId(0) =>
            {
                match (leads, timer) {
                    (false, raft::Timer::Election) => 2,
                    // A heartbeat brings the first commit index to the followers.
                    (true, raft::Timer::Heartbeat) if !has_ready_coordinator(world) => 2,
                    _ => 9,
                }
            }
            Action::Request(..) if has_ready_coordinator(world) => 3,
            _ => 9,
        };
        let loss =
            lose_spare_vote(world, properties::replicas(world).next()?.raft(), |message| match message {
                Message::Raft(message) => Some(message),
                _ => None,
            });
        loss.or_else(|| offered.iter().min_by_key(rank).filter(|action| rank(action) < 9).cloned())
    }

    fn can_expire(&self, id: NodeId, timer: &TimerOf<Self>) -> bool {
        let campaigns = matches!(timer, Either::Left(hidden::on_raft::Timer::Raft(raft::Timer::Election)));
        !campaigns || !self.is_witness(id)
    }

    fn is_connected(&self, from: NodeId, to: NodeId) -> bool {
        from != NodeId(0) || !self.is_witness(to)
    }

    fn exceeded_bound(&self, machine: &Node) -> Option<&'static str> {
        let replica = machine.left()?.node();
        let raft = replica.raft();
        if raft.term().0 > self.max_term {
            return Some("terms");
        }
        // A step of the coordinator that writes no records adds no entry. It needs a round of heartbeats
        // instead, or waits for the next round. So we also count rounds and pending steps, or they could grow
        // without bound.
        let waiting = raft.applying().0 + replica.pending_steps() as u64;
        (waiting.max(raft.last().index.0 + raft.rounds()) > self.max_entries).then_some("entries")
    }

    fn bounds(&self) -> Bounds {
        let transactions = ("transactions", Some(u64::from(self.transactions)));
        Bounds::from([("terms", Some(self.max_term)), ("entries", Some(self.max_entries)), transactions])
    }

    /// Replicas are interchangeable, and so are participants. That includes the first leader, which differs
    /// from the others only in its state.
    fn is_symmetric(&self) -> bool {
        // Ids matter if the participants prepare in order, and with pre-vote, where they break a tie between
        // pre-candidates.
        !self.is_in_order() && !self.raft.pre_vote
    }

    fn kind(&self, node: NodeId) -> u8 {
        let replica = self.replicas.contains(&node);
        match node {
            // Kinds must ascend with the ids of nodes.
            NodeId(0) if self.partitioned => 0,
            node if self.is_witness(node) => 2,
            _ if replica => 1,
            _ => 3,
        }
    }

    fn signature(&self, machine: &Node) -> u64 {
        match machine {
            Either::Left(replica) => {
                let (replica, raft) = (replica.node(), replica.node().raft());
                let role = (raft.is_leader(), raft.term(), raft.last(), raft.applying());
                let life = replica.machine().map(|machine| machine.transactions().collect::<Vec<_>>());
                fingerprint(&(role, raft.vote() == Some(raft.id()), replica.pending_steps(), life))
            }
            Either::Right(outside) => fingerprint(&outside.machine().transactions().collect::<Vec<_>>()),
        }
    }

    fn merges_equal_messages(&self) -> bool {
        true
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }

    /// Stale Raft replies have no effect, as in the model of Raft. Neither has a message for the coordinator
    /// that is sent to the witness, which never leads.
    fn is_without_effect(&self, receiver: &Frozen<Self>, _from: NodeId, message: &Message) -> bool {
        let Either::Left(replica) = &receiver.machine else { return false };
        let replica = replica.node();
        let Message::Raft(message) = message else { return self.is_witness(replica.raft().id()) };
        let durable = match receiver.disk().get(HARD_STATE) {
            Some(Either::Left(Cell::HardState { term, .. })) => *term,
            _ => Term(0),
        };
        is_stale_reply(replica.raft(), durable, message)
    }

    /// The requests of a node depend on that node alone, and no property compares the messages of nodes.
    fn flushes_atomically(&self) -> bool {
        true
    }

    fn phase_label(&self, machine: &Node) -> Option<PhaseLabel> {
        let replica = machine.left()?.node();
        let term = replica.raft().term();
        let (label, hue) = match (replica.raft().is_leader(), replica.machine().is_some()) {
            (true, true) => (format!("coordinates, {term}"), 145),
            (true, false) => (format!("leads, {term}"), 90),
            _ => (format!("replica, {term}"), 215),
        };
        Some(PhaseLabel { label, hue })
    }

    fn summary(&self, machine: &Node) -> String {
        match machine {
            Either::Left(replica) => {
                let (replica, raft) = (replica.node(), replica.node().raft());
                let machine = replica.machine().map(|machine| machine.transactions().collect::<Vec<_>>());
                format!(
                    "{}, last {}, applied {}, pending {}, {machine:?}",
                    raft.term(),
                    raft.last().index,
                    raft.applying(),
                    replica.pending_steps()
                )
            }
            Either::Right(outside) => {
                let transactions: Vec<_> = outside.machine().transactions().collect();
                format!("{transactions:?}")
            }
        }
    }
}

fn has_ready_coordinator(world: &World<CommitOnRaftSpec>) -> bool {
    properties::replicas(world).any(|replica| replica.machine().is_some() && replica.pending_steps() == 0)
}
