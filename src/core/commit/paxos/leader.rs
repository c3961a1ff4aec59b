//! The leader: begins transactions, learns their outcomes from the acceptors and sends them to the resource managers.
//! It also takes over transactions of failed leaders.

mod api;
mod ballots;
mod begin;
mod decide;
mod invariants;
mod recovery;

use alloc::vec::Vec;

use smallvec::SmallVec;

use super::ballot::{Accepted, Ballot, MAX_ROUND};
use super::config::{Config, ConfigError, Member, Role};
use super::message::Message;
use crate::Payload;
use crate::commit::Rejection;
use crate::commit::congestion::Congestion;
use crate::commit::coordinator::Cell;
use crate::commit::ids::{Nodes, Outcome, TxId, Vote};
use crate::commit::series::Series;
use crate::id::NodeId;
#[cfg(feature = "check")]
use crate::id::{Permutation, Permute};
use crate::machine::{Capabilities, Context, Input, InputOf, Machine, Never};
use crate::quorum::SlotSet;
use crate::shared::Shared;
use crate::versions::OTHER_STORES;

pub use crate::commit::coordinator::Refusal;
pub use api::{Notice, Request, Timer};

/// A leader for any number of transactions: its own, and those of failed leaders. See [the
/// module](crate::commit::paxos).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Leader<W> {
    me: NodeId,
    /// Our index in `Config::leaders`. It is part of each ballot, so two leaders never use the same ballot.
    rank: u8,
    config: Shared<Config>,
    /// Whether we have already emitted the record that stores this node's identity.
    identified: bool,
    /// The next unused number. Transaction numbers and ballot rounds share this counter, and are each
    /// derived from it and from `series`.
    next: u64,
    /// The highest number that we have reserved on disk. After a crash, `next` continues above it, so no
    /// number is used twice.
    reserved: u64,
    /// The transactions that we still track, sorted by id.
    transactions: Vec<Transaction<W>>,
    /// The total size of all work in `transactions`, in bytes.
    bytes: usize,
    armed: Armed,
    congestion: Congestion,
    /// Unlike a coordinator of two-phase commit, we cannot keep the series in `reserved`, because another
    /// leader's ballot can raise that counter.
    series: Series,
    /// Whether another node has refused this store since the last restart.
    is_refused: bool,
}

/// A transaction that this leader still tracks, because it is undecided or acknowledgements are missing.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
struct Transaction<W> {
    tx: TxId,
    /// Whether our application began the transaction since the last restart, and so expects to be told the
    /// outcome. `false` if we took it over.
    begun_here: bool,
    phase: Phase,
    /// The resource managers, ascending. After the decision only those whose acknowledgement is missing.
    branches: SmallVec<Branch<W>, 4>,
    /// Whether the current phase's timer (`Timer::Votes` or `Timer::Ballot`) has fired since the phase began.
    /// Timers are shared between transactions, so only the second expiry shows that a full period has passed.
    phase_timer_expired: bool,
    /// Whether [`Timer::Resend`] has fired since the phase began. If so, each further expiry retransmits.
    unanswered: bool,
    /// The age of the prepares (see `congestion.rs`).
    #[cfg_attr(feature = "serde", serde(default))]
    age: u32,
}

/// One resource manager, and the state of its Paxos instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
struct Branch<W> {
    node: NodeId,
    /// The work to send in the `Prepare`. `None` if we took the transaction over, or once ballot 0 is over.
    work: Option<W>,
    /// In ballot 0 and in phase 1, the highest-ballot vote that an acceptor has reported. In phase 2, the
    /// vote that we propose.
    vote: Option<Accepted>,
    /// In ballot 0, the acceptors that have reported this vote, by their index in `Config::acceptors`.
    by: SlotSet,
}

/// The state of a transaction at a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_enums, reason = "the phases of the paper, and a preempted ballot")]
pub enum Phase {
    /// Ballot 0: the acceptors collect the votes.
    Voting,
    /// Phase 1 of a ballot of this leader.
    Promising {
        /// The ballot.
        ballot: Ballot,
        /// The acceptors that have promised, as slots.
        by: SlotSet,
    },
    /// Phase 2 of a ballot of this leader.
    Proposing {
        /// The ballot.
        ballot: Ballot,
        /// The acceptors that have accepted the proposed votes, as slots.
        by: SlotSet,
    },
    /// An acceptor has promised a higher ballot of another leader. This leader waits, and then begins a higher one.
    Preempted {
        /// The higher ballot.
        by: Ballot,
    },
    /// The outcome is decided, and acknowledgements are awaited.
    Decided(Outcome),
}

/// Which timers are set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
struct Armed {
    votes: bool,
    ballot: bool,
    resend: bool,
}

impl<W: Payload> Leader<W> {
    /// A new node, with nothing durable.
    ///
    /// # Errors
    /// [`ConfigError`], if the configuration is invalid.
    pub fn new(member: Member) -> Result<Self, ConfigError> {
        member.config.validate(member.me, Role::Leader)?;
        Ok(Self {
            me: member.me,
            rank: member.config.rank(member.me).unwrap_or_default(),
            config: Shared(member.config),
            identified: false,
            next: 1,
            reserved: 0,
            transactions: Vec::new(),
            bytes: 0,
            armed: Armed::default(),
            congestion: Congestion::default(),
            series: Series::default(),
            is_refused: false,
        })
    }

    fn message(&mut self, from: NodeId, message: Message<W>, cx: &mut impl Context<Self>) {
        let tx = message.tx();
        if let Err(reason) = self.validate_message(from, tx, &message) {
            return reject(from, reason, cx);
        }
        let slot = self.config.slot(from).unwrap_or(usize::MAX);
        match message {
            Message::Phase1b { ballot, accepted, .. } => {
                self.on_phase1b(from, slot, tx, ballot, &accepted, cx);
            }
            Message::Phase2b { ballot, votes, .. } => self.on_phase2b(from, slot, tx, ballot, &votes, cx),
            Message::Preempted { ballot, promised, .. } => self.on_preempted(tx, ballot, promised, cx),
            Message::Finished { .. } => self.on_finished(tx, cx),
            Message::Decision { outcome, .. } => self.on_decision(from, tx, outcome, cx),
            Message::Acknowledge { heuristic_outcome, .. } => {
                self.on_acknowledge(from, tx, heuristic_outcome, cx);
            }
            Message::Inquire { managers, .. } => {
                self.congestion.on_message(&managers);
                self.on_inquire(from, tx, &managers, cx);
            }
            Message::OtherStore { .. } => self.on_other_store(from, tx, cx),
            Message::Prepare { .. }
            | Message::Vote { .. }
            | Message::Phase1a { .. }
            | Message::Phase2a { .. }
            | Message::PresumedAbort { .. }
            | Message::Forget { .. } => reject(from, Rejection::Misdirected, cx),
        }
    }

    /// Rejects a message that no correct peer could have sent, because it is malformed or does not fit the
    /// sender's role.
    fn validate_message(&self, from: NodeId, tx: TxId, message: &Message<W>) -> Result<(), Rejection> {
        if from == self.me {
            return Err(Rejection::Misdirected);
        }
        if !self.config.commit.is_member(from) {
            return Err(Rejection::NotAMember);
        }
        self.config.check_tx_id(tx)?;
        if self.is_yet_to_begin(tx) {
            return Err(Rejection::NeverBegun);
        }
        let role = self.config.role(from);
        let is_its_part = match message {
            Message::Phase1b { .. }
            | Message::Phase2b { .. }
            | Message::Preempted { .. }
            | Message::Finished { .. } => role == Role::Acceptor,
            Message::Decision { .. } => role == Role::Leader,
            Message::Acknowledge { .. } => role == Role::ResourceManager,
            Message::OtherStore { .. } => role != Role::Leader,
            Message::Inquire { managers, .. } => {
                self.config.check_managers(managers.iter().copied())?;
                role == Role::Acceptor || managers.contains(&from)
            }
            _ => true,
        };
        if !is_its_part {
            return Err(Rejection::WrongRole);
        }
        match message {
            Message::Preempted { promised, .. } if promised.round > MAX_ROUND => Err(Rejection::Malformed),
            _ => Ok(()),
        }
    }

    /// Whether `tx` is an id that we may still give out. We treat the ids of an earlier store with our node id
    /// like those of any other leader.
    fn is_yet_to_begin(&self, tx: TxId) -> bool {
        tx.coordinator == self.me
            && Series::of(tx.number) == self.series
            && tx.number.saturating_sub(self.series.base()) >= self.next
    }

    fn position(&self, tx: TxId) -> Option<usize> {
        self.transactions.binary_search_by_key(&tx, |transaction| transaction.tx).ok()
    }

    fn transaction_mut(&mut self, tx: TxId) -> Option<&mut Transaction<W>> {
        let at = self.position(tx)?;
        self.transactions.get_mut(at)
    }

    /// Inserts a transaction whose id is not in the table.
    fn insert(&mut self, transaction: Transaction<W>) {
        let at = self.transactions.partition_point(|other| other.tx < transaction.tx);
        self.transactions.insert(at, transaction);
    }

    /// Whether we have capacity to begin one more transaction (`begun_here`), or to take one over.
    ///
    /// The two kinds are limited separately, to avoid a deadlock. Acceptors that are full of stalled
    /// transactions drop new ones until a leader takes the stalled ones over. So our own new transactions
    /// must not use up the capacity for takeovers.
    fn has_room(&self, begun_here: bool) -> bool {
        let most = self.config.commit.max_transactions;
        let alike =
            || self.transactions.iter().filter(|transaction| transaction.begun_here == begun_here).count();
        self.transactions.len() < most || alike() < most
    }
}

impl<W> Transaction<W> {
    fn managers(&self) -> Nodes {
        self.branches.iter().map(|branch| branch.node).collect()
    }

    /// Enters a phase, and resets the phase's timer flags.
    fn set_phase(&mut self, phase: Phase) {
        self.phase = phase;
        (self.phase_timer_expired, self.unanswered) = (false, false);
    }
}

impl<W: Payload> Transaction<W> {
    /// The size of the work in the largest prepare, which loads its link the most. It is 0 once ballot 0 is over.
    fn work_bytes(&self) -> usize {
        let works = self.branches.iter().filter_map(|branch| branch.work.as_ref());
        works.map(W::size_bytes).max().unwrap_or(0)
    }
}

impl<W> Branch<W> {
    fn has_vote(&self, vote: Vote) -> bool {
        self.vote.is_some_and(|accepted| accepted.vote == vote)
    }
}

impl<W: Payload> Machine for Leader<W> {
    type Config = Member;
    type Message = Message<W>;
    type Timer = Timer;
    type Request = Request<W>;
    type Cell = Cell;
    type Entry = Never;
    type Notice = Notice;

    const CAPABILITIES: Capabilities = OTHER_STORES;

    fn configured_node(member: &Self::Config) -> Option<NodeId> {
        Some(member.me)
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        self.persist_identity(cx);
        match input {
            // A leader persists no transactions, so there is nothing to resume. Nodes that wait for one will
            // inquire, and we then take it over.
            Input::Start => {}
            Input::Message { from, message } => self.message(from, message, cx),
            Input::Timer(Timer::Votes) => self.on_votes_timeout(cx),
            Input::Timer(Timer::Ballot) => self.on_ballot_timeout(cx),
            Input::Timer(Timer::Resend) => self.on_resend_timeout(cx),
            Input::Request(Request::Begin { id, branches }) => self.begin(id, branches, cx),
            Input::Request(Request::Cancel { id, tx }) => self.cancel(id, tx, cx),
            Input::Loaded { .. } => reject(self.me, Rejection::UnexpectedLoad, cx),
        }
    }
}

/// Read access for checks, metrics and tests.
///
/// The in-memory state may not be durable yet. Never answer a peer or a client from these methods, only from
/// effects.
impl<W: Payload> Leader<W> {
    /// This node.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.me
    }

    /// The counter from which the next transaction number or round is derived. It begins at 1.
    #[must_use]
    pub const fn next_number(&self) -> u64 {
        self.next
    }

    /// The number of transactions that are not forgotten here.
    #[must_use]
    pub const fn in_flight(&self) -> usize {
        self.transactions.len()
    }

    /// The number of transactions that have waited for an answer since [`Timer::Resend`] last expired.
    #[must_use]
    pub fn unanswered(&self) -> usize {
        self.transactions.iter().filter(|transaction| transaction.unanswered).count()
    }

    /// The total size of all retained work, in bytes.
    #[must_use]
    pub const fn held_bytes(&self) -> usize {
        self.bytes
    }

    /// The state of a transaction here; `None` if it is unknown.
    #[must_use]
    pub fn phase(&self, tx: TxId) -> Option<Phase> {
        self.position(tx).and_then(|at| self.transactions.get(at)).map(|transaction| transaction.phase)
    }

    /// The transactions that are not forgotten here.
    pub fn transactions(&self) -> impl Iterator<Item = (TxId, Phase)> {
        self.transactions.iter().map(|transaction| (transaction.tx, transaction.phase))
    }
}

/// The permutation must map acceptors to acceptors and resource managers to resource managers. Leaders must keep their
/// ids, since their ranks differ.
#[cfg(feature = "check")]
impl<W: Permute> Permute for Leader<W> {
    fn permute(&mut self, by: &Permutation<'_>) {
        let config = self.config.clone();
        let renamed = |slot: usize| {
            let node = config.acceptors.get(slot).map(|node| by.apply(*node));
            node.and_then(|node| config.slot(node)).unwrap_or(slot)
        };
        let rename_all = |set: &mut SlotSet| {
            let mut to = SlotSet::EMPTY;
            set.iter().for_each(|slot| to.insert(renamed(slot)));
            *set = to;
        };
        self.me.permute(by);
        self.congestion.permute(by);
        for transaction in &mut self.transactions {
            transaction.tx.permute(by);
            if let Phase::Promising { by, .. } | Phase::Proposing { by, .. } = &mut transaction.phase {
                rename_all(by);
            }
            for branch in &mut transaction.branches {
                branch.node.permute(by);
                branch.work.permute(by);
                rename_all(&mut branch.by);
            }
            transaction.branches.sort_unstable_by_key(|branch| branch.node);
        }
        self.transactions.sort_unstable_by_key(|transaction| transaction.tx);
    }
}

fn reject<W: Payload>(from: NodeId, reason: Rejection, cx: &mut impl Context<Leader<W>>) {
    // The input changed nothing, so the notice need not wait for an fsync.
    cx.notify_immediate(Notice::Rejected { from, reason });
}
