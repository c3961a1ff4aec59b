//! The Paxos Commit cluster under check: roles, bounds, and the requests of applications.

use std::sync::Arc;

use quorate::commit::paxos::{
    Accepted, Acceptor, Ballot, Config, Leader, Member, ResourceManager, Role, acceptor, leader,
};
use quorate::commit::{Outcome, TxId, Vote, participant};
use quorate::durable::{Recover, RecoverError};
use quorate::either::Either;
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::hidden;
use quorate::internal::hidden::paxos::Message;
use serde::{Deserialize, Serialize};

use super::liveness;
use super::{History, Site, properties};
use crate::support::{refinement, waivers};
use quorate_check::check::Bounds;
use quorate_check::hash::fingerprint;
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::node::{Frozen, ImageOf};
use quorate_check::spec::{MessageOf, Observation, PhaseLabel, Property, RequestOf, Spec, Waiver};
use quorate_check::world::{ActionOf, World};

const CLUSTER: ClusterId = ClusterId(1);

/// The highest transaction number in worlds whose acceptors never forget.
const MOST_NUMBERS: u64 = 4;

/// A Paxos Commit cluster with its configuration and bounds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PaxosCommitSpec {
    /// The configuration of all nodes.
    pub config: Arc<Config>,
    /// The votes that applications may give.
    pub votes: Vec<Vote>,
    /// How many transactions each leader begins, indexed by its rank (its position in `config.leaders`).
    pub transactions_per_leader: Vec<u64>,
    /// How many ballots each leader may begin beyond ballot 0, by rank; `None` for any number.
    pub ballots: Option<Vec<u64>>,
    /// Whether leaders resend.
    pub resends: bool,
    /// Whether acceptors ask leaders to finish idle transactions.
    pub lingers: bool,
    /// Whether resource managers abort when their application does not answer in time.
    pub hurries: bool,
    /// Whether resource managers in doubt send inquiries to leaders.
    pub doubts: bool,
    /// Whether acceptors forget finished transactions.
    pub forgets: bool,
    /// Whether applications carry out outcomes.
    pub carries_out: bool,
    /// Whether messages that a correct receiver ignores stay in flight: replies of acceptors that no leader
    /// waits for any more, and votes below a promised ballot. Otherwise the search removes them, which would
    /// hide a bug that makes a node count them.
    pub keeps_late_reports: bool,
    /// An acceptor that has failed for good: it receives nothing.
    pub down: Option<NodeId>,
}

impl PaxosCommitSpec {
    /// A cluster with these numbers of nodes. The leaders get the lowest ids, followed by the acceptors and
    /// then the resource managers. The first leader begins one transaction, applications vote yes or no, and
    /// there are no resends and no ballots beyond ballot 0.
    #[must_use]
    pub fn new(leaders: u64, acceptors: u64, managers: u64) -> Self {
        let names = |from: u64, many: u64| (from..from + many).map(NodeId);
        let behind = leaders + acceptors;
        let mut config =
            Config::new(CLUSTER, names(0, leaders), names(leaders, acceptors), names(behind, managers));
        config.commit.set_numbers_reserved(1);
        let ranks = config.leaders.len();
        let mut transactions_per_leader = vec![0; ranks];
        transactions_per_leader.iter_mut().take(1).for_each(|many| *many = 1);
        Self {
            config: Arc::new(config),
            votes: vec![Vote::Yes, Vote::No],
            transactions_per_leader,
            ballots: Some(vec![0; ranks]),
            resends: false,
            lingers: false,
            hurries: false,
            doubts: false,
            forgets: false,
            carries_out: false,
            keeps_late_reports: false,
            down: None,
        }
    }

    /// With another configuration.
    #[must_use]
    pub fn configured(mut self, change: impl FnOnce(&mut Config)) -> Self {
        change(Arc::make_mut(&mut self.config));
        self
    }

    /// With resource managers that first send their vote to a majority only. Acceptors are not interchangeable then.
    #[must_use]
    pub fn with_quorum_asked_first(self) -> Self {
        self.configured(|config| config.initial_acceptors = config.quorum())
    }

    /// With all optional messages and timeouts.
    #[must_use]
    pub fn with_everything(self) -> Self {
        Self {
            resends: true,
            lingers: true,
            hurries: true,
            doubts: true,
            forgets: true,
            carries_out: true,
            ..self
        }
    }

    /// The resource managers, ascending.
    pub fn managers(&self) -> impl Iterator<Item = NodeId> + '_ {
        let members = self.config.commit.members.iter().copied();
        members.filter(|id| self.config.role(*id) == Role::ResourceManager)
    }
}

pub(super) const fn as_leader(site: &Site) -> Option<&Leader<u8>> {
    site.right()
}

pub(super) fn as_acceptor(site: &Site) -> Option<&Acceptor<u8>> {
    site.left().and_then(Either::right)
}

pub(super) fn as_resource_manager(site: &Site) -> Option<&ResourceManager<u8>> {
    site.left().and_then(Either::left)
}

impl Spec for PaxosCommitSpec {
    type Machine = Site;
    type History = History;

    fn nodes(&self) -> usize {
        self.config.commit.members.len()
    }

    fn recover(&self, node: NodeId, disk: &ImageOf<Self>, applied: u64) -> Result<Site, RecoverError> {
        let member = Member { me: node, config: Arc::clone(&self.config) };
        let config = match self.config.role(node) {
            Role::ResourceManager => Either::Left(Either::Left(member)),
            Role::Acceptor => Either::Left(Either::Right(member)),
            Role::Leader => Either::Right(member),
        };
        Site::recover(config, disk, applied)
    }

    fn check_durable_state(&self, machine: &Site, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        machine.check_durable_state(disk)
    }

    /// Leaders can begin transactions; the applications of resource managers can vote and carry out outcomes.
    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<RequestOf<Self>>) {
        let Some(machine) = world.node(node).map(|node| &node.machine) else { return };
        let rank = self.config.leaders.iter().position(|leader| *leader == node);
        if let Some(may) = rank.and_then(|rank| self.transactions_per_leader.get(rank)) {
            let begun = world.history().begun_by(node);
            if begun < *may {
                let branches = self.managers().map(|id| (id, 0)).collect();
                let id = RequestId(begun);
                requests.push(Either::Right(leader::Request::Begin { id, branches }));
            }
        }
        let Some(manager) = as_resource_manager(machine) else { return };
        for (tx, phase) in manager.participant().transactions() {
            match phase {
                participant::Phase::Preparing => {
                    let ready = self.votes.iter().map(|vote| participant::Request::Vote { tx, vote: *vote });
                    requests.extend(ready.map(|request| Either::Left(Either::Left(request))));
                }
                participant::Phase::Decided(_) if self.carries_out => {
                    requests.push(Either::Left(Either::Left(participant::Request::Done { tx })));
                }
                _ => {}
            }
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Result<(), &'static str> {
        properties::observe(self, seen, history)
    }

    fn check_transition(&self, before: &World<Self>, after: &World<Self>) -> Result<(), &'static str> {
        refinement::check(self, before, after)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all(self)
    }

    /// The world begins once the records of each node's first start are durable. Exploring the states in
    /// which they are still pending would multiply the states by five.
    fn waivers(&self) -> &[Waiver] {
        waivers::STARTED
    }

    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        liveness::liveness_properties()
    }

    fn fairness(&self, action: &ActionOf<Self>) -> Fairness {
        liveness::fairness(action)
    }

    fn exceeded_bound(&self, machine: &Site) -> Option<&'static str> {
        if let Some(leader) = as_leader(machine) {
            let rank = self.config.leaders.iter().position(|id| *id == leader.id());
            if let (Some(ballots), Some(rank)) = (&self.ballots, rank) {
                let of = |list: &Vec<u64>| list.get(rank).copied().unwrap_or(0);
                if leader.next_number() > 1 + of(&self.transactions_per_leader) + of(ballots) {
                    return Some("ballots");
                }
            }
            if !self.resends && leader.unanswered() > 0 {
                return Some("resends");
            }
        }
        if let Some(acceptor) = as_acceptor(machine) {
            if !self.lingers && acceptor.idle() > 0 {
                return Some("lingers");
            }
            let over = |leader: &NodeId| {
                let mut names = (1..=MOST_NUMBERS).map(|number| TxId { coordinator: *leader, number });
                names.any(|tx| acceptor.phase(tx) == Some(acceptor::Phase::Finished))
            };
            if !self.forgets && self.config.leaders.iter().any(over) {
                return Some("forgets");
            }
        }
        let participant = as_resource_manager(machine)?.participant();
        match () {
            () if !self.hurries && participant.unanswered() > 0 => Some("hurries"),
            () if !self.doubts && participant.long_in_doubt() > 0 => Some("doubts"),
            () => None,
        }
    }

    fn bounds(&self) -> Bounds {
        let of = |switch: bool| if switch { None } else { Some(0) };
        let ballots = self.ballots.as_ref().map(|ballots| ballots.iter().sum());
        Bounds::from([
            ("acceptors", Some(self.config.acceptors.len() as u64)),
            ("ballots", ballots),
            ("resends", of(self.resends)),
            ("lingers", of(self.lingers)),
            ("hurries", of(self.hurries)),
            ("doubts", of(self.doubts)),
            ("forgets", of(self.forgets)),
        ])
    }

    fn makes_choices(&self) -> bool {
        self.config.leaders.len() > 2
    }

    /// A correct receiver ignores these messages, now and after any crash: messages of old ballots, and
    /// messages about a transaction that is decided or finished on its disk. If `lingers` is set, we keep all
    /// messages to working acceptors, because any message resets the idle flag that decides when an acceptor
    /// asks a leader to finish the transaction.
    fn is_without_effect(&self, receiver: &Frozen<Self>, _from: NodeId, message: &MessageOf<Self>) -> bool {
        let tx = message.tx();
        match &receiver.machine {
            Either::Left(Either::Left(_)) => is_without_effect_at_manager(receiver, tx, message),
            Either::Left(Either::Right(acceptor)) if self.down == Some(acceptor.id()) => true,
            Either::Left(Either::Right(_)) => {
                !self.keeps_late_reports
                    && !self.lingers
                    && is_without_effect_at_acceptor(receiver, tx, message)
            }
            Either::Right(leader) => {
                !self.keeps_late_reports && is_without_effect_at_leader(leader, tx, message)
            }
        }
    }

    fn merges_equal_messages(&self) -> bool {
        true
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }

    fn flushes_atomically(&self) -> bool {
        true
    }

    /// All messages are sent after persisting.
    fn sends_before_persist(&self) -> bool {
        false
    }

    /// Resource managers are interchangeable, and so are acceptors. We claim no symmetry if an acceptor is
    /// down, or if votes first go to only some acceptors. Leaders are never interchangeable, because each has
    /// its own rank, so `kind` tells them apart.
    fn is_symmetric(&self) -> bool {
        self.config.initial_acceptors == self.config.acceptors.len() && self.down.is_none()
    }

    fn kind(&self, node: NodeId) -> u8 {
        let rank = self.config.leaders.iter().position(|leader| *leader == node);
        match self.config.role(node) {
            Role::Leader => rank.and_then(|rank| u8::try_from(rank).ok()).unwrap_or(u8::MAX),
            Role::Acceptor => u8::MAX - 1,
            Role::ResourceManager => u8::MAX,
        }
    }

    fn signature(&self, machine: &Site) -> u64 {
        match machine {
            Either::Left(Either::Left(manager)) => {
                let participant = manager.participant();
                let phases: Vec<_> = participant.transactions().collect();
                fingerprint(&(phases, participant.journal_len()))
            }
            Either::Left(Either::Right(acceptor)) => {
                let live = acceptor.transactions().map(|tx| (tx, acceptor.phase(tx).map(promised)));
                fingerprint(&(live.collect::<Vec<_>>(), acceptor.journal_len()))
            }
            // `kind` already distinguishes the leaders by rank.
            Either::Right(_) => 0,
        }
    }

    fn relation(&self, machine: &Site, about: NodeId) -> u64 {
        if let Some(acceptor) = as_acceptor(machine) {
            let accepted = acceptor.transactions().map(|tx| accepted(acceptor, tx, about));
            return fingerprint(&accepted.collect::<Vec<_>>());
        }
        let (Some(leader), Ok(slot)) = (as_leader(machine), self.config.acceptors.binary_search(&about))
        else {
            return 0;
        };
        let has_answered = |phase| match phase {
            leader::Phase::Promising { by, .. } | leader::Phase::Proposing { by, .. } => by.contains(slot),
            _ => false,
        };
        let answered: Vec<_> = leader.transactions().map(|(_, phase)| has_answered(phase)).collect();
        fingerprint(&answered)
    }

    fn message_signature(&self, message: &Message<u8>) -> u64 {
        let tx = message.tx();
        match message {
            Message::Vote { vote, .. } => fingerprint(&(1, tx, vote)),
            Message::Phase1a { ballot, .. } => fingerprint(&(2, tx, ballot)),
            Message::Phase1b { ballot, accepted, .. } => {
                let mut accepted: Vec<_> = accepted.iter().map(|(_, accepted)| *accepted).collect();
                accepted.sort_unstable();
                fingerprint(&(3, tx, ballot, accepted))
            }
            Message::Phase2a { ballot, votes, .. } => fingerprint(&(4, tx, ballot, sorted(votes))),
            Message::Phase2b { ballot, votes, .. } => fingerprint(&(5, tx, ballot, sorted(votes))),
            Message::Preempted { ballot, promised, .. } => fingerprint(&(6, tx, ballot, promised)),
            Message::Decision { outcome, .. } => fingerprint(&(7, tx, outcome)),
            Message::Acknowledge { heuristic_outcome, .. } => fingerprint(&(8, tx, heuristic_outcome)),
            Message::Prepare { .. } => fingerprint(&(9, tx)),
            Message::Finished { .. } => fingerprint(&(10, tx)),
            Message::PresumedAbort { .. } => fingerprint(&(11, tx)),
            Message::Inquire { .. } => fingerprint(&(12, tx)),
            Message::Forget { .. } => fingerprint(&(13, tx)),
            _ => 0,
        }
    }

    fn summary(&self, machine: &Site) -> String {
        match machine {
            Either::Left(Either::Left(manager)) => {
                let phases =
                    manager.participant().transactions().map(|(tx, phase)| format!("{tx} {phase:?}"));
                phases.collect::<Vec<_>>().join(", ")
            }
            Either::Left(Either::Right(acceptor)) => {
                let live = acceptor.transactions().filter_map(|tx| match acceptor.phase(tx)? {
                    acceptor::Phase::Live { promised, accepted } => {
                        let votes = accepted.iter().map(|(id, vote)| match vote {
                            Some(vote) => format!("{id} {:?} in {}", vote.vote, vote.ballot),
                            None => format!("{id} -"),
                        });
                        Some(format!("{tx} promised {promised}: {}", votes.collect::<Vec<_>>().join(", ")))
                    }
                    other => Some(format!("{tx} {other:?}")),
                });
                live.collect::<Vec<_>>().join("; ")
            }
            Either::Right(leader) => {
                let phases = leader.transactions().map(|(tx, phase)| format!("{tx} {phase:?}"));
                phases.collect::<Vec<_>>().join(", ")
            }
        }
    }

    fn phase_label(&self, machine: &Site) -> Option<PhaseLabel> {
        let (_, phase) = as_leader(machine)?.transactions().next()?;
        let (label, hue) = match phase {
            leader::Phase::Voting => ("voting".to_owned(), 215),
            leader::Phase::Promising { ballot, .. } => (format!("phase 1 of {ballot}"), 55),
            leader::Phase::Proposing { ballot, .. } => (format!("phase 2 of {ballot}"), 30),
            leader::Phase::Preempted { by } => (format!("overtaken by {by}"), 5),
            leader::Phase::Decided(outcome) => (outcome.to_string(), 145),
        };
        Some(PhaseLabel { label, hue })
    }
}

/// The promised ballot alone. `signature` must not depend on node ids, so it cannot use the rest of the
/// phase, which names the resource managers.
fn promised(phase: acceptor::Phase) -> Option<Ballot> {
    match phase {
        acceptor::Phase::Live { promised, .. } => Some(promised),
        _ => None,
    }
}

/// The vote that an acceptor has accepted in the instance of `manager`.
fn accepted(acceptor: &Acceptor<u8>, tx: TxId, manager: NodeId) -> Option<Accepted> {
    match acceptor.phase(tx) {
        Some(acceptor::Phase::Live { accepted, .. }) => {
            accepted.iter().find(|(of, _)| *of == manager).and_then(|(_, accepted)| *accepted)
        }
        _ => None,
    }
}

/// The votes without the names of their senders.
fn sorted(votes: &[(NodeId, Vote)]) -> Vec<Vote> {
    let mut votes: Vec<Vote> = votes.iter().map(|(_, vote)| *vote).collect();
    votes.sort_unstable();
    votes
}

/// The last journal entry of a transaction on a resource manager's disk.
pub(super) fn last_participant_entry(
    node: &Frozen<PaxosCommitSpec>,
    tx: TxId,
) -> Option<&participant::Entry<u8>> {
    let entries = node.disk().log(quorate::commit::JOURNAL).rev();
    let mut of_tx = entries.filter_map(|(_, entry)| entry.left()?.left()).filter(|entry| entry.tx() == tx);
    of_tx.next()
}

/// The last journal entry of a transaction on an acceptor's disk.
pub(super) fn last_acceptor_entry(
    node: &Frozen<PaxosCommitSpec>,
    tx: TxId,
) -> Option<&hidden::acceptor::Entry> {
    let entries = node.disk().log(quorate::commit::JOURNAL).rev();
    let mut of_tx = entries.filter_map(|(_, entry)| entry.left()?.right()).filter(|entry| entry.tx() == tx);
    of_tx.next()
}

fn is_without_effect_at_manager(node: &Frozen<PaxosCommitSpec>, tx: TxId, message: &Message<u8>) -> bool {
    use participant::Entry;
    let outcome = match last_participant_entry(node, tx) {
        Some(Entry::Decided { outcome, .. } | Entry::Finished { outcome: Some(outcome), .. }) => *outcome,
        _ => return false,
    };
    match message {
        Message::PresumedAbort { .. } => true,
        Message::Decision { outcome: told, .. } => (outcome, *told) == (Outcome::Abort, Outcome::Abort),
        Message::Prepare { .. } => outcome == Outcome::Commit,
        _ => false,
    }
}

fn is_without_effect_at_acceptor(node: &Frozen<PaxosCommitSpec>, tx: TxId, message: &Message<u8>) -> bool {
    let (is_over, is_past_votes) = match last_acceptor_entry(node, tx) {
        Some(hidden::acceptor::Entry::Finished { .. }) => (true, true),
        Some(hidden::acceptor::Entry::Ballots { promised, .. }) => (false, promised.round > 0),
        _ => (false, false),
    };
    match message {
        Message::Vote { .. } => is_past_votes,
        Message::Forget { .. } => is_over,
        _ => false,
    }
}

/// Whether `message` is a reply for a ballot or phase that the leader has left. The leader never returns to
/// it, even after a crash, because it reserves each ballot number on disk before sending it.
fn is_without_effect_at_leader(leader: &Leader<u8>, tx: TxId, message: &Message<u8>) -> bool {
    use leader::Phase;
    let phase = leader.phase(tx);
    match message {
        Message::Phase2b { ballot, .. } if ballot.round == 0 => phase != Some(Phase::Voting),
        Message::Phase1b { ballot: of, .. } => {
            !matches!(phase, Some(Phase::Promising { ballot, .. }) if ballot == *of)
        }
        Message::Phase2b { ballot: of, .. } => {
            !matches!(phase, Some(Phase::Proposing { ballot, .. }) if ballot == *of)
        }
        Message::Preempted { ballot: of, .. } => !matches!(
            phase,
            Some(Phase::Promising { ballot, .. } | Phase::Proposing { ballot, .. }) if ballot == *of
        ),
        _ => false,
    }
}
