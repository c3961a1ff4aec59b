//! The coordinator of two-phase commit: collects votes, decides, and remembers each outcome that a participant may
//! still ask for.

mod api;
mod begin;
mod decide;
mod invariants;
#[cfg(feature = "check")]
mod permute;
mod recovery;
mod turns;
mod write_off;

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use smallvec::SmallVec;

use super::config::{Config, ConfigError, Member};
use super::congestion::Congestion;
use super::ids::{Mode, Outcome, TxId, Vote};
use super::message::Message;
use super::series::Series;
use super::{Payload, Rejection};
use crate::durable::{Identity, Journal};
use crate::id::NodeId;
use crate::machine::{Capabilities, Context, Input, InputOf, Machine};
use crate::shared::Shared;
use crate::versions::{ANNOUNCEMENTS, OTHER_STORES, WRITE_OFFS};

pub use api::{Notice, Refusal, Request};
pub(super) use recovery::read_reserved_number;
pub use recovery::{Cell, Entry, RESERVED};
pub use write_off::WriteOff;

/// Not part of the public API: see `internal/hidden.rs`.
pub(crate) mod hidden {
    pub use super::api::Timer;
}
pub(crate) use hidden::*;

/// Coordinates any number of transactions. See [the module](crate::commit).
#[doc(alias = "two-phase commit")]
#[doc(alias = "2PC")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Coordinator<W> {
    me: NodeId,
    config: Shared<Config>,
    /// Whether we have already emitted the record that stores this node's identity.
    identified: bool,
    /// The number of the next transaction. Invariant: `next <= reserved + 1`.
    next: u64,
    /// The highest transaction number that we have reserved on disk. After a crash, numbering continues above
    /// it, so no number is used twice. Unless it is 0, it also determines the store's series (see `series.rs`).
    reserved: u64,
    /// The transactions that we still track, sorted by number.
    transactions: VecDeque<Transaction<W>>,
    /// The total size of the work in `transactions`, which we keep for resending prepares.
    bytes: usize,
    journal: Journal<TxId>,
    /// The participants that an operator has declared lost for good, sorted by node id (see `write_off.rs`).
    written_off: Vec<WriteOff>,
    congestion: Congestion,
    /// Whether a participant has refused this store since the last restart.
    is_refused: bool,
    /// Whether all participants live in the same store, so that a new one needs no random series.
    is_standalone: bool,
}

/// A transaction that the coordinator still tracks, because it is undecided or acknowledgements are missing.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
struct Transaction<W> {
    number: u64,
    mode: Mode,
    phase: Phase,
    /// The participants, ascending. Once the transaction is decided, only those whose acknowledgement is awaited.
    branches: SmallVec<Branch<W>, 4>,
    /// Whether the vote timer, which all transactions share, has fired once for this transaction. If so, the
    /// next expiry aborts the transaction.
    vote_timer_expired: bool,
    /// Whether the resend timer has fired since the transaction began, was decided, or asked its next
    /// participant. If so, each further expiry retransmits the unanswered messages.
    unanswered: bool,
    /// The index of this transaction's latest journal entry, if it has one.
    journal_index: Option<u64>,
    /// With `BeginInOrder`, the participants that have not been sent a prepare yet, in reverse order: the
    /// last one is asked next (see `turns.rs`).
    #[cfg_attr(feature = "serde", serde(default))]
    unasked: Vec<NodeId>,
    /// With `BeginInOrder`, whether we have asked the next participant since the vote timer last fired. If
    /// so, the next expiry is skipped, because that participant has had only part of a timer period.
    #[cfg_attr(feature = "serde", serde(default))]
    is_new_turn: bool,
    /// The age of the latest prepares (see `congestion.rs`).
    #[cfg_attr(feature = "serde", serde(default))]
    age: u32,
}

/// One participant of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
struct Branch<W> {
    node: NodeId,
    /// The participant's work; `None` once it has voted.
    work: Option<W>,
    vote: Option<Vote>,
}

/// The phase of a transaction at its coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_enums, reason = "before, after, and where another decides")]
pub enum Phase {
    /// The only participant decides.
    OnePhase,
    /// The coordinator collects votes.
    Collecting,
    /// The outcome is decided, and acknowledgements are awaited.
    Decided(Outcome),
}

impl<W: Payload> Coordinator<W> {
    /// A new node without durable state.
    ///
    /// # Errors
    /// [`ConfigError`], if the configuration is invalid.
    pub fn new(member: Member) -> Result<Self, ConfigError> {
        member.config.validate(member.me)?;
        Ok(Self {
            me: member.me,
            config: Shared(member.config),
            identified: false,
            next: 1,
            reserved: 0,
            transactions: VecDeque::new(),
            bytes: 0,
            journal: Journal::default(),
            written_off: Vec::new(),
            congestion: Congestion::default(),
            is_refused: false,
            is_standalone: false,
        })
    }

    fn message(&mut self, from: NodeId, message: Message<W>, cx: &mut impl Context<Self>) {
        let tx = message.tx();
        if from == self.me {
            return reject(from, Rejection::Misdirected, cx);
        }
        if !self.config.is_member(from) && !self.is_written_off(from) {
            return reject(from, Rejection::NotAMember, cx);
        }
        if tx.coordinator != self.me {
            return reject(from, Rejection::WrongCoordinator, cx);
        }
        // This also keeps us from presuming an outcome for a transaction of an earlier store with our id.
        if tx.number <= self.series().base() || tx.number >= self.next {
            return reject(from, Rejection::NeverBegun, cx);
        }
        self.congestion.on_message(&[from]);
        match message {
            Message::Vote { vote, .. } => self.on_vote(from, tx, vote, cx),
            Message::Acknowledge { heuristic_outcome, .. } => {
                self.on_acknowledge(from, tx, heuristic_outcome, cx);
            }
            Message::Inquire { .. } if self.is_written_off(from) => cx.send(from, Message::WrittenOff { tx }),
            Message::Inquire { mode, .. } => self.on_inquire(from, tx, mode, cx),
            Message::Answer { outcome, .. } => self.on_answer(from, tx, outcome, cx),
            Message::OtherStore { .. } => self.on_other_store(from, tx, cx),
            Message::Prepare { .. }
            | Message::OnePhase { .. }
            | Message::Decision { .. }
            | Message::InquirePeer { .. }
            | Message::Announce { .. }
            | Message::Declined { .. }
            | Message::WrittenOff { .. } => reject(from, Rejection::Misdirected, cx),
        }
    }

    fn position(&self, number: u64) -> Option<usize> {
        // Numbers have few gaps, so the first guess is the position that `number` has without gaps.
        let first = self.transactions.front()?.number;
        let guess = usize::try_from(number.checked_sub(first)?).ok()?;
        match self.transactions.get(guess) {
            Some(found) if found.number == number => Some(guess),
            _ => self.transactions.binary_search_by_key(&number, |found| found.number).ok(),
        }
    }

    const fn series(&self) -> Series {
        Series::of(self.reserved)
    }

    /// Whether a member that names `tx` proves that this store has lost records. A number of another series
    /// only shows that there are two stores, and ours may be the original.
    #[cfg(feature = "wire")]
    pub(in crate::commit) fn is_outdated_by(&self, from: NodeId, tx: TxId) -> bool {
        let is_ours =
            tx.coordinator == self.me && (self.reserved == 0 || Series::of(tx.number) == self.series());
        is_ours && tx.number >= self.next && self.config.is_member(from)
    }

    #[cfg(feature = "wire")]
    pub(in crate::commit) const fn set_standalone(&mut self) {
        self.is_standalone = true;
    }

    const fn tx(&self, number: u64) -> TxId {
        TxId { coordinator: self.me, number }
    }
}

impl<W: Payload> Machine for Coordinator<W> {
    type Config = Member;
    type Message = Message<W>;
    type Timer = Timer;
    type Request = Request<W>;
    type Cell = Cell;
    type Entry = Entry;
    type Notice = Notice;

    const CAPABILITIES: Capabilities = WRITE_OFFS.union(ANNOUNCEMENTS).union(OTHER_STORES);

    fn configured_node(member: &Self::Config) -> Option<NodeId> {
        Some(member.me)
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        Identity { cluster: self.config.cluster, node: self.me }.persist(
            &mut self.identified,
            Cell::Identity,
            cx,
        );
        match input {
            Input::Start => {
                self.start(cx);
                self.release_written_off(cx);
            }
            Input::Message { from, message } => self.message(from, message, cx),
            Input::Timer(Timer::Votes) => self.on_votes_timeout(cx),
            Input::Timer(Timer::Resend) => self.on_resend_timeout(cx),
            Input::Request(Request::Begin { id, mode, branches }) => {
                let unasked = Vec::new();
                self.begin(id, mode, branches, unasked, cx);
            }
            Input::Request(Request::BeginInOrder { id, mode, branches }) => {
                let unasked = branches.iter().skip(1).rev().map(|(node, _)| *node).collect();
                self.begin(id, mode, branches, unasked, cx);
            }
            Input::Request(Request::Cancel { id, tx }) => self.cancel(id, tx, cx),
            Input::Request(Request::WriteOff { id, participant }) => self.write_off(id, participant, cx),
            Input::Request(Request::Query { id, tx }) => {
                cx.notify(Notice::Status { id, phase: self.phase(tx), awaited: self.awaited(tx).collect() });
            }
            Input::Loaded { .. } => reject(self.me, Rejection::UnexpectedLoad, cx),
        }
        self.compact(cx);
    }
}

/// Inspects a coordinator, for checks, metrics and tests.
///
/// The in-memory state may not be durable yet. Never answer a client from these methods, only from effects.
impl<W: Payload> Coordinator<W> {
    /// This node.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.me
    }

    /// The number of the next transaction. Before the first one it is 1, whatever number that one will get.
    #[must_use]
    pub const fn next_number(&self) -> u64 {
        self.next
    }

    /// The number of transactions that are not forgotten.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.transactions.len()
    }

    /// The number of entries in the durable journal.
    #[must_use]
    pub fn journal_len(&self) -> u64 {
        self.journal.len()
    }

    /// The phase of a transaction; `None` if it is forgotten or was never begun.
    #[must_use]
    pub fn phase(&self, tx: TxId) -> Option<Phase> {
        let at = self.position(tx.number).filter(|_| tx.coordinator == self.me)?;
        self.transactions.get(at).map(|transaction| transaction.phase)
    }

    /// The participants whose acknowledgement of a decided transaction is awaited.
    pub fn awaited(&self, tx: TxId) -> impl Iterator<Item = NodeId> {
        let at = self.position(tx.number).filter(|_| tx.coordinator == self.me);
        let transaction = at.and_then(|at| self.transactions.get(at));
        let decided = transaction.filter(|transaction| matches!(transaction.phase, Phase::Decided(_)));
        decided.into_iter().flat_map(|transaction| transaction.branches.iter().map(|branch| branch.node))
    }

    /// The participants of a transaction that is not forgotten, ascending, with their votes. Once it is decided, only
    /// those whose acknowledgement is awaited.
    pub fn participants(&self, tx: TxId) -> impl Iterator<Item = (NodeId, Option<Vote>)> {
        let at = self.position(tx.number).filter(|_| tx.coordinator == self.me);
        let branches = at.and_then(|at| self.transactions.get(at)).map(|found| &found.branches);
        branches.into_iter().flatten().map(|branch| (branch.node, branch.vote))
    }

    /// The transactions that are not forgotten.
    pub fn transactions(&self) -> impl Iterator<Item = (TxId, Phase)> {
        self.transactions.iter().map(|transaction| (self.tx(transaction.number), transaction.phase))
    }
}

/// Notifies the application that an input from a peer (or the driver) was rejected and dropped.
fn reject<W: Payload>(from: NodeId, reason: Rejection, cx: &mut impl Context<Coordinator<W>>) {
    // The input changed nothing, so the notice need not wait for an fsync.
    cx.notify_immediate(Notice::Rejected { from, reason });
}
