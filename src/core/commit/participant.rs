//! The participant of two-phase commit: asks its application to prepare, votes, and after a yes vote waits for the
//! outcome, even across crashes.

mod api;
mod doubt;
mod invariants;
mod leftover;
mod outcome;
#[cfg(feature = "check")]
mod permute;
mod recovery;
mod table;
mod vote;

use super::config::{Config, ConfigError, Member};
use super::ids::{Nodes, Outcome, TxId};
use super::message::Message;
use super::{Payload, Rejection};
use crate::durable::{Identity, Journal};
use crate::id::NodeId;
use crate::machine::{Capabilities, Context, Input, InputOf, Machine};
use crate::shared::Shared;
use crate::versions::{ANNOUNCEMENTS, OTHER_STORES, WRITE_OFFS};

pub use api::{Notice, Refusal, Request};
pub use recovery::{Cell, Entry, LOW_WATERMARKS};
pub use table::Heuristic;

/// Not part of the public API: see `internal/hidden.rs`.
pub(crate) mod hidden {
    pub use super::api::Timer;
}
pub(crate) use hidden::*;

use table::{Doubt, Lookup, PrepareRequest, State, Table};

/// Takes part in the transactions of any number of coordinators. See [the module](crate::commit).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Participant<W> {
    me: NodeId,
    config: Shared<Config>,
    /// Whether we have already emitted the record that stores this node's identity.
    identified: bool,
    /// The position that the application passed to recovery. It had carried out all commit and abort
    /// instructions up to this one, so we do not deliver those again.
    applied: u64,
    table: Table<W>,
    journal: Journal<TxId>,
    /// Whether [`Timer::Prepare`] is set.
    prepare_timer_set: bool,
    /// Whether [`Timer::Inquiry`] is set.
    inquiry_timer_set: bool,
}

/// The phase of a transaction at a participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_enums, reason = "all that a participant can know")]
pub enum Phase {
    /// The application has not answered. No vote is durable.
    Preparing,
    /// The participant has voted yes and does not know the outcome.
    InDoubt {
        /// An operator's heuristic decision.
        heuristic: Option<Outcome>,
    },
    /// The outcome is known, and the application has not carried it out.
    Decided(Outcome),
    /// The transaction is finished here; `None` if the vote was read-only, so that the outcome is unknown.
    Finished(Option<Outcome>),
    /// The transaction is at or below the low watermark: it has finished, or will never be voted for.
    Forgotten,
}

impl<W: Payload> Participant<W> {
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
            applied: 0,
            table: Table::new(),
            journal: Journal::default(),
            prepare_timer_set: false,
            inquiry_timer_set: false,
        })
    }

    fn message(&mut self, from: NodeId, message: Message<W>, cx: &mut impl Context<Self>) {
        let tx = message.tx();
        if from == self.me || tx.coordinator == self.me {
            return reject(from, Rejection::Misdirected, cx);
        }
        if !self.config.is_member(tx.coordinator) || (from != tx.coordinator && !self.config.is_member(from))
        {
            return reject(from, Rejection::NotAMember, cx);
        }
        if tx.number == 0 {
            return reject(from, Rejection::NeverBegun, cx);
        }
        let from_peer = matches!(message, Message::InquirePeer { .. } | Message::Answer { .. });
        if !from_peer && from != tx.coordinator {
            return reject(from, Rejection::WrongCoordinator, cx);
        }
        match message {
            Message::Prepare { mode, peers, work, .. } => {
                if peers.len() > self.config.max_participants || !peers.contains(&self.me) {
                    return reject(from, Rejection::Malformed, cx);
                }
                self.on_prepare(tx, PrepareRequest { one_phase: false, mode, peers, work }, cx);
            }
            Message::OnePhase { work, .. } => self.on_prepare(tx, PrepareRequest::one_phase(work), cx),
            Message::Decision { mode, outcome, .. } => self.on_decision(tx, mode, outcome, cx),
            Message::InquirePeer { .. } => self.on_inquire_peer(from, tx, cx),
            Message::Answer { outcome, .. } => self.on_answer(from, tx, outcome, cx),
            Message::WrittenOff { .. } => self.on_written_off(tx, cx),
            Message::Announce { .. } => self.table.announce(tx, self.config.max_transactions),
            Message::Vote { .. }
            | Message::Acknowledge { .. }
            | Message::Inquire { .. }
            | Message::OtherStore { .. }
            | Message::Declined { .. } => {
                reject(from, Rejection::Misdirected, cx);
            }
        }
    }

    fn request(&mut self, request: Request, cx: &mut impl Context<Self>) {
        let refusal = match request {
            Request::Vote { tx, vote } => self.on_vote(tx, vote, cx),
            Request::Fail { tx } => self.fail(tx, cx),
            Request::Done { tx } => self.done(tx, cx),
            Request::Resolve { tx, outcome } => self.resolve(tx, outcome, cx),
            Request::QueryOutcome { tx } => self.query_outcome(tx, cx),
            Request::Forget { tx } => self.forget(tx, cx),
        };
        if let Err((tx, reason)) = refusal {
            let abort = if request.reports_work() { self.record_leftover(tx, cx) } else { None };
            // Unlike the coordinator's refusals, this one must wait for the fsync, because it can reveal an
            // abort that is not durable yet.
            cx.notify(Notice::Refused { tx, reason });
            if let Some(position) = abort {
                cx.notify(Notice::Abort { tx, position, heuristic: false });
            }
        }
    }
}

impl<W: Payload> Machine for Participant<W> {
    type Config = Member;
    type Message = Message<W>;
    type Timer = Timer;
    type Request = Request;
    type Cell = Cell;
    type Entry = Entry<W>;
    type Notice = Notice<W>;

    const CAPABILITIES: Capabilities = WRITE_OFFS.union(ANNOUNCEMENTS).union(OTHER_STORES);

    fn for_peer(message: Message<W>, peer: Capabilities) -> Option<Message<W>> {
        (peer.contains(OTHER_STORES) || !matches!(message, Message::OtherStore { .. })).then_some(message)
    }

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
            Input::Start => self.start(cx),
            Input::Message { from, message } => self.message(from, message, cx),
            Input::Timer(Timer::Prepare) => self.on_prepare_timeout(cx),
            Input::Timer(Timer::Inquiry) => self.on_inquiry_timeout(cx),
            Input::Request(request) => self.request(request, cx),
            Input::Loaded { .. } => reject(self.me, Rejection::UnexpectedLoad, cx),
        }
        self.compact(cx);
    }
}

/// Inspects a participant, for checks, metrics and tests.
///
/// The in-memory state may not be durable yet. Never answer a client from these methods, only from effects.
impl<W: Payload> Participant<W> {
    /// This node.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.me
    }

    /// The number of transactions that have not finished.
    #[must_use]
    pub const fn in_flight(&self) -> usize {
        self.table.counts.live
    }

    /// The number of transactions that the application has not answered since before `Timer::Prepare` last
    /// expired.
    #[must_use]
    pub fn unanswered(&self) -> usize {
        self.table
            .branches()
            .filter(|(_, it)| matches!(it.state, State::Preparing { prepare_timer_expired: true, .. }))
            .count()
    }

    /// The number of transactions in doubt since before `Timer::Inquiry` last expired.
    #[must_use]
    pub fn long_in_doubt(&self) -> usize {
        let fresh = |state: &State<W>| matches!(state, State::Prepared { doubt: Doubt::Fresh, .. });
        let prepared = |state: &State<W>| matches!(state, State::Prepared { .. });
        self.table.branches().filter(|(_, it)| prepared(&it.state) && !fresh(&it.state)).count()
    }

    /// Bytes of work in memory.
    #[must_use]
    pub const fn held_bytes(&self) -> usize {
        self.table.counts.bytes
    }

    /// The number of entries in the durable journal.
    #[must_use]
    pub fn journal_len(&self) -> u64 {
        self.journal.len()
    }

    pub(crate) fn has_announcement(&self, tx: TxId) -> bool {
        self.table.has_announcement(tx)
    }

    /// The phase of a transaction; `None` if it is unknown.
    #[must_use]
    pub fn phase(&self, tx: TxId) -> Option<Phase> {
        match self.lookup(tx) {
            Lookup::Found(state) => Some(state.phase()),
            Lookup::BelowWatermark => Some(Phase::Forgotten),
            Lookup::Unknown => None,
        }
    }

    /// The participants of `tx`, including this node. Returns `None` unless `tx` is preparing or in doubt
    /// here.
    pub(in crate::commit) fn peers(&self, tx: TxId) -> Option<&Nodes> {
        match self.lookup(tx) {
            Lookup::Found(State::Preparing { request, .. } | State::Prepared { request, .. }) => {
                Some(&request.peers)
            }
            Lookup::Found(_) | Lookup::BelowWatermark | Lookup::Unknown => None,
        }
    }

    /// The transactions that are remembered individually.
    pub fn transactions(&self) -> impl Iterator<Item = (TxId, Phase)> {
        self.table.branches().map(|(tx, branch)| (tx, branch.state.phase()))
    }
}

impl<W> State<W> {
    const fn phase(&self) -> Phase {
        match self {
            Self::Preparing { .. } => Phase::Preparing,
            Self::Prepared { heuristic: Some(heuristic), .. } => {
                Phase::InDoubt { heuristic: Some(heuristic.outcome) }
            }
            Self::Prepared { heuristic: None, .. } => Phase::InDoubt { heuristic: None },
            Self::Decided { outcome, .. } => Phase::Decided(*outcome),
            Self::Finished { outcome, .. } => Phase::Finished(*outcome),
        }
    }
}

/// Notifies the application that an input from a peer (or the driver) was rejected and dropped.
fn reject<W: Payload>(from: NodeId, reason: Rejection, cx: &mut impl Context<Participant<W>>) {
    // The input changed nothing, so the notice need not wait for an fsync.
    cx.notify_immediate(Notice::Rejected { from, reason });
}
