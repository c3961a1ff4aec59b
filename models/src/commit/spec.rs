//! A world of two-phase commit: its nodes, planned transactions, and bounds.

use std::sync::Arc;

use quorate::commit::{Config, JOURNAL, Member, Mode, Outcome, TxId, Vote, coordinator, participant};
use quorate::durable::{Recover, RecoverError};
use quorate::either::{Either, Notice};
use quorate::id::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

use super::coverage;
use super::liveness;
use super::{
    Coordinator, History, Message, Node, Participant, application, observe, properties, render, ways_out,
};
use crate::support::{refinement, waivers};
use quorate_check::check::Bounds;
use quorate_check::coverage::Vocabulary;
use quorate_check::hash::fingerprint;
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::node::{Frozen, ImageOf};
use quorate_check::spec::{
    Event, NoticeOf, Observation, PhaseLabel, Property, RequestOf, Shown, Spec, Waiver,
};
use quorate_check::world::{ActionOf, World};

/// The cluster under check.
const CLUSTER: ClusterId = ClusterId(1);
/// A cluster id that serves as a flag: with this id, the participants prepare one after the other. We cannot
/// add a field for that to [`CommitSpec`], because it would break the struct literals of users.
const ORDERED_CLUSTER: ClusterId = ClusterId(u64::MAX);

/// A transaction that the world will request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedTransaction {
    /// The mode, which says what outcome is presumed if the coordinator has no record of the transaction.
    pub mode: Mode,
    /// Its participants.
    pub participants: Vec<NodeId>,
}

/// Coordinators, participants, and the transactions that are requested.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CommitSpec {
    /// The configuration of all nodes.
    pub config: Arc<Config>,
    /// How many coordinators there are: the first nodes.
    pub coordinators: u64,
    /// The transactions that are requested, in this order.
    pub planned: Vec<PlannedTransaction>,
    /// The votes that applications may give.
    pub votes: Vec<Vote>,
    /// How many heuristic decisions operators may make. Each forces an outcome at a participant that is in
    /// doubt.
    pub resolutions: usize,
    /// Whether a transaction may be requested before the previous one is forgotten.
    pub overlaps: bool,
    /// Whether transactions may be cancelled.
    pub cancels: bool,
    /// Whether applications detect duplicate instructions by their position (sequence number) instead of by
    /// transaction id.
    pub positions: bool,
    /// Whether applications only vote: they neither confirm instructions nor ask about prepared transactions after a
    /// crash. Other worlds cover that.
    pub minimal_applications: bool,
    /// Whether messages that a correct receiver would ignore stay in flight. Otherwise the search removes
    /// them, which saves states but would hide a bug that makes the receiver act on them.
    pub late_messages: bool,
    /// Whether an operator may write off one participant (declare it lost for good). The coordinator's
    /// application then also queries each transaction that the coordinator forgets.
    #[serde(default)]
    pub writes_off: bool,
    /// Whether applications may fail to prepare, finish a prepare after its abort, or find prepared work of
    /// which their participant has no record.
    #[serde(default)]
    pub fails: bool,
    /// The states that the world must reach.
    pub expect: Expect,
}

/// The states that a world must reach, so that its check is not vacuous.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Expect {
    /// A transaction commits.
    pub commits: bool,
    /// A transaction aborts.
    pub aborts: bool,
    /// A participant learns the outcome from a peer.
    pub cooperates: bool,
    /// An operator's heuristic decision contradicts the outcome.
    pub damages: bool,
    /// A participant drops its record of a transaction, and knows only from its low watermark that the
    /// transaction is over.
    pub forgets: bool,
}

impl CommitSpec {
    /// One coordinator and `participants` participants, which vote yes or no. No transaction is planned yet.
    #[must_use]
    pub fn new(participants: u64) -> Self {
        Self::with_coordinators(1, participants)
    }

    /// `coordinators` coordinators and `participants` participants, with ids in this order.
    #[must_use]
    pub fn with_coordinators(coordinators: u64, participants: u64) -> Self {
        let nodes = coordinators.saturating_add(participants);
        let mut config = Config::new(CLUSTER, (0..nodes).map(NodeId));
        config.set_numbers_reserved(1);
        Self {
            config: Arc::new(config),
            coordinators,
            planned: Vec::new(),
            votes: vec![Vote::Yes, Vote::No],
            resolutions: 0,
            overlaps: false,
            cancels: false,
            positions: false,
            minimal_applications: false,
            late_messages: false,
            writes_off: false,
            fails: false,
            expect: Expect::default(),
        }
    }

    /// Adds a transaction of the first coordinator with all participants.
    #[must_use]
    pub fn with_transaction(mut self, mode: Mode) -> Self {
        let participants = self.participants();
        self.planned.push(PlannedTransaction { mode, participants });
        self
    }

    /// Changes the configuration.
    #[must_use]
    pub fn configured(mut self, change: impl FnOnce(&mut Config)) -> Self {
        change(Arc::make_mut(&mut self.config));
        self
    }

    /// Lets the participants prepare in order, the highest id first.
    #[must_use]
    pub fn in_order(self) -> Self {
        self.configured(|config| config.cluster = ORDERED_CLUSTER)
    }

    pub(super) fn is_in_order(&self) -> bool {
        self.config.cluster == ORDERED_CLUSTER
    }

    /// The nodes that are not coordinators.
    pub(super) fn participants(&self) -> Vec<NodeId> {
        self.config.members.iter().copied().filter(|node| !self.is_coordinator(*node)).collect()
    }

    const fn is_coordinator(&self, node: NodeId) -> bool {
        node.0 < self.coordinators
    }
}

impl Spec for CommitSpec {
    type Machine = Node;
    type History = History;

    fn nodes(&self) -> usize {
        self.config.members.len()
    }

    fn recover(&self, node: NodeId, disk: &ImageOf<Self>, applied: u64) -> Result<Node, RecoverError> {
        let member = Member { me: node, config: Arc::clone(&self.config) };
        let member = if self.is_coordinator(node) { Either::Left(member) } else { Either::Right(member) };
        Node::recover(member, disk, applied)
    }

    fn check_durable_state(&self, machine: &Node, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        machine.check_durable_state(disk)
    }

    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<RequestOf<Self>>) {
        application::requests(self, world, node, requests);
    }

    fn applied_index(&self, notice: &NoticeOf<Self>) -> Option<u64> {
        match notice {
            Notice::Right(
                participant::Notice::Commit { position, .. } | participant::Notice::Abort { position, .. },
            ) if self.positions => Some(*position),
            _ => None,
        }
    }

    fn response(&self, notice: &NoticeOf<Self>) -> Option<RequestOf<Self>> {
        match notice {
            Notice::Left(coordinator::Notice::Forgotten { tx }) if self.writes_off => {
                Some(ways_out::query(*tx))
            }
            _ => None,
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Result<(), &'static str> {
        observe::observe(self, seen, history)
    }

    fn check_transition(&self, before: &World<Self>, after: &World<Self>) -> Result<(), &'static str> {
        refinement::check(self, before, after)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all(self)
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::BURSTY
    }

    fn vocabulary(&self) -> Vocabulary {
        coverage::vocabulary()
    }

    fn phase(&self, machine: &Self::Machine) -> &'static str {
        coverage::phase(machine)
    }

    fn input(&self, before: &Self::Machine, event: &Event<'_, Self>) -> &'static str {
        coverage::input(before, event)
    }

    fn outcome(&self, notice: &NoticeOf<Self>) -> Option<&'static str> {
        coverage::outcome(notice)
    }

    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        liveness::liveness_properties()
    }

    fn fairness(&self, action: &ActionOf<Self>) -> Fairness {
        liveness::fairness(action)
    }

    fn show(&self, shown: &Shown<'_, Self>) -> String {
        render::show(shown)
    }

    fn summary(&self, machine: &Self::Machine) -> String {
        render::summary(machine)
    }

    fn phase_label(&self, machine: &Self::Machine) -> Option<PhaseLabel> {
        render::phase_label(machine)
    }

    fn bounds(&self) -> Bounds {
        let (planned, resolved) = (self.planned.len() as u64, self.resolutions as u64);
        Bounds::from([("transactions", Some(planned)), ("resolved", Some(resolved))])
    }

    /// Participants are interchangeable if each takes part in every transaction. The coordinator is not one of them.
    fn is_symmetric(&self) -> bool {
        let participants = self.nodes().saturating_sub(usize::try_from(self.coordinators).unwrap_or(0));
        self.coordinators == 1
            && !self.is_in_order()
            && self.planned.iter().all(|planned| planned.participants.len() == participants)
    }

    fn kind(&self, node: NodeId) -> u8 {
        u8::from(!self.is_coordinator(node))
    }

    fn signature(&self, machine: &Node) -> u64 {
        match machine {
            Either::Left(coordinator) => fingerprint(&(coordinator.next_number(), coordinator.journal_len())),
            Either::Right(participant) => {
                let phases: Vec<_> =
                    participant.transactions().map(|(tx, phase)| (tx.number, phase)).collect();
                fingerprint(&(phases, participant.journal_len()))
            }
        }
    }

    fn relation(&self, machine: &Node, about: NodeId) -> u64 {
        let Either::Left(coordinator) = machine else { return 0 };
        let votes: Vec<_> = coordinator
            .transactions()
            .map(|(tx, _)| {
                coordinator.participants(tx).find(|(node, _)| *node == about).map(|(_, vote)| vote)
            })
            .collect();
        fingerprint(&votes)
    }

    fn message_signature(&self, message: &Message) -> u64 {
        let number = message.tx().number;
        match message {
            Message::Prepare { mode, peers, .. } => fingerprint(&(0, number, mode, peers.len())),
            Message::OnePhase { .. } => fingerprint(&(1, number)),
            Message::Vote { vote, .. } => fingerprint(&(2, number, vote)),
            Message::Decision { mode, outcome, .. } => fingerprint(&(3, number, mode, outcome)),
            Message::Acknowledge { heuristic_outcome, .. } => fingerprint(&(4, number, heuristic_outcome)),
            Message::Inquire { mode, .. } => fingerprint(&(5, number, mode)),
            Message::InquirePeer { .. } => fingerprint(&(6, number)),
            Message::Answer { outcome, .. } => fingerprint(&(7, number, outcome)),
            Message::WrittenOff { .. } => fingerprint(&(8, number)),
            Message::Announce { .. } => fingerprint(&(9, number)),
            _ => 0,
        }
    }

    /// The search removes a message if its receiver no longer waits for it, and would not wait for it after a
    /// crash either:
    ///
    /// - A coordinator counts votes only while it collects them. It never resumes that after a crash: it
    ///   recovers the decided transactions, and aborts the others.
    /// - An acknowledgement that reports no heuristic damage matters only while the coordinator has the
    ///   transaction in memory, or would recover it from disk.
    /// - In a one-phase transaction, the participant's `Answer` matters only while the coordinator waits for
    ///   it. The coordinator does not resume that wait after a crash.
    /// - A participant accepts an outcome only while it is in doubt. Once the outcome is on its disk, it
    ///   ignores an `Answer`, and a `Decision` that needs no acknowledgement. If it has committed, it also
    ///   ignores a `Prepare`.
    /// - A transaction that the coordinator does not know cannot begin later, because each number is reserved
    ///   on disk before it is sent, and so is never reused.
    fn is_without_effect(&self, receiver: &Frozen<Self>, _from: NodeId, message: &Message) -> bool {
        if self.late_messages {
            return false;
        }
        let tx = message.tx();
        match (&receiver.machine, message) {
            (Either::Left(coordinator), Message::Vote { .. }) => !matches!(
                coordinator.phase(tx),
                Some(coordinator::Phase::Collecting | coordinator::Phase::OnePhase)
            ),
            (Either::Left(coordinator), Message::Answer { .. }) => coordinator.phase(tx).is_none(),
            (Either::Left(coordinator), Message::Acknowledge { heuristic_outcome: None, .. }) => {
                coordinator.phase(tx).is_none() && !has_open_entry(receiver.disk(), tx)
            }
            (Either::Right(_), Message::Answer { .. }) => is_decided(receiver.disk(), tx),
            (Either::Right(_), Message::Decision { mode, outcome, .. }) => {
                !mode.requires_acknowledgement(*outcome) && has_durable_outcome(receiver.disk(), tx, *outcome)
            }
            (Either::Right(_), Message::Prepare { .. }) => {
                has_durable_outcome(receiver.disk(), tx, Outcome::Commit)
            }
            _ => false,
        }
    }

    /// One property does look at the messages in flight: no answer may contradict the outcome. Delaying the
    /// loss of a message is still sound, because an extra message can only violate that property, and never
    /// hide a violation.
    fn faults_are_invisible(&self) -> bool {
        true
    }

    fn flushes_atomically(&self) -> bool {
        true
    }

    /// No node uses `send_immediate`, so every message waits until the records before it are durable.
    fn sends_before_persist(&self) -> bool {
        false
    }

    fn merges_equal_messages(&self) -> bool {
        true
    }
}

/// The last entry of a transaction on a coordinator's disk.
pub(super) fn last_coordinator_entry(disk: &ImageOf<CommitSpec>, tx: TxId) -> Option<&coordinator::Entry> {
    disk.log(JOURNAL).filter_map(|(_, entry)| entry.left()).rfind(|entry| entry.tx() == tx)
}

/// The last entry of a transaction on a participant's disk. `None` if that entry is `Preparing`, which is
/// written before the vote.
pub(super) fn last_participant_entry(
    disk: &ImageOf<CommitSpec>,
    tx: TxId,
) -> Option<&participant::Entry<super::Work>> {
    let last = disk.log(JOURNAL).filter_map(|(_, entry)| entry.right()).rfind(|entry| entry.tx() == tx);
    last.filter(|entry| !matches!(entry, participant::Entry::Preparing { .. }))
}

fn has_open_entry(disk: &ImageOf<CommitSpec>, tx: TxId) -> bool {
    matches!(
        last_coordinator_entry(disk, tx),
        Some(coordinator::Entry::Decided { .. } | coordinator::Entry::Collecting { .. })
    )
}

fn is_decided(disk: &ImageOf<CommitSpec>, tx: TxId) -> bool {
    matches!(
        last_participant_entry(disk, tx),
        Some(participant::Entry::Decided { .. } | participant::Entry::Finished { .. })
    )
}

/// Whether a participant's disk has this outcome, and no operator's decision that contradicts it.
fn has_durable_outcome(disk: &ImageOf<CommitSpec>, tx: TxId, outcome: Outcome) -> bool {
    matches!(
        last_participant_entry(disk, tx),
        Some(
            participant::Entry::Decided { outcome: known, heuristic_outcome: None, .. }
            | participant::Entry::Finished { outcome: Some(known), heuristic_outcome: None, .. }
        ) if *known == outcome
    )
}

/// Whether `participant` is in doubt, or would be after recovery from `disk`.
pub(super) fn is_in_doubt(participant: &Participant, disk: &ImageOf<CommitSpec>, tx: TxId) -> bool {
    let now = matches!(participant.phase(tx), Some(participant::Phase::InDoubt { .. }));
    now || matches!(last_participant_entry(disk, tx), Some(participant::Entry::Prepared { .. }))
}

/// The coordinator of a transaction.
pub(super) fn coordinator_of(world: &World<CommitSpec>, tx: TxId) -> Option<&Coordinator> {
    world.node(tx.coordinator).and_then(|node| node.machine.left())
}
