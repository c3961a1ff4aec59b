//! The Paxos acceptor: stores promises and accepted votes until a leader tells it to forget the transaction.

mod api;
mod finished;
mod invariants;
#[cfg(feature = "check")]
mod permute;
mod phases;
mod recovery;
mod table;

use alloc::vec::Vec;

use super::ballot::{Ballot, Instances};
use super::config::{Config, ConfigError, Member, Role};
use super::message::Message;
use crate::Payload;
use crate::commit::Rejection;
use crate::commit::ids::TxId;
use crate::durable::{Identity, Journal};
use crate::id::NodeId;
use crate::machine::{Capabilities, Context, Input, InputOf, Machine, Never};
use crate::shared::Shared;
use crate::versions::OTHER_STORES;

pub use api::Notice;
pub use recovery::FINISHED;

/// Not part of the public API: see `internal/hidden.rs`.
pub(crate) mod hidden {
    pub use super::api::Timer;
    pub use super::recovery::{Cell, Entry, FinishedTransactions};
}
pub(crate) use hidden::*;

use table::Origin;

/// An acceptor for the transactions of any number of coordinators. See [the module](crate::commit::paxos).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "serde", serde(bound(serialize = "")))]
pub struct Acceptor<W> {
    me: NodeId,
    config: Shared<Config>,
    /// Whether we have already emitted the record that stores this node's identity.
    identified: bool,
    /// The transactions of each coordinator, ascending by coordinator.
    origins: Vec<Origin>,
    /// The number of live transactions: those that are not finished.
    live: usize,
    journal: Journal<Owner>,
    /// The index of the oldest `Entry::Finished` that the [`FINISHED`] cell may not include yet. Compaction
    /// must rewrite that cell before it truncates the journal past this index.
    finished_index: Option<u64>,
    /// Whether [`Timer::Idle`] is set.
    idle_timer_set: bool,
    #[cfg_attr(feature = "serde", serde(skip))]
    work: core::marker::PhantomData<fn() -> W>,
}

/// The piece of state that still needs a journal entry. Compaction saves that state again before it discards
/// the entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
enum Owner {
    /// A live transaction.
    Transaction(TxId),
    /// The set of finished transactions, which compaction saves to the [`FINISHED`] cell.
    Finished,
}

/// The state of a transaction at an acceptor.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(clippy::exhaustive_enums, reason = "all that an acceptor can know")]
pub enum Phase {
    /// The acceptor takes part in the transaction's ballots.
    Live {
        /// The acceptor ignores lower ballots.
        promised: Ballot,
        /// The last accepted vote of each instance.
        accepted: Instances,
    },
    /// A leader told the acceptor to forget the transaction.
    Finished,
    /// Below the low watermark, where finished and unknown numbers are not distinguished. The acceptor takes no part in
    /// it.
    Forgotten,
}

impl<W: Payload> Acceptor<W> {
    /// A new node, with nothing durable.
    ///
    /// # Errors
    /// [`ConfigError`], if the configuration is invalid.
    pub fn new(member: Member) -> Result<Self, ConfigError> {
        member.config.validate(member.me, Role::Acceptor)?;
        Ok(Self {
            me: member.me,
            config: Shared(member.config),
            identified: false,
            origins: Vec::new(),
            live: 0,
            journal: Journal::default(),
            finished_index: None,
            idle_timer_set: false,
            work: core::marker::PhantomData,
        })
    }

    fn message(&mut self, from: NodeId, message: Message<W>, cx: &mut impl Context<Self>) {
        let tx = message.tx();
        if let Err(reason) = self.validate_message(from, tx, &message) {
            return reject(from, reason, cx);
        }
        match message {
            Message::Vote { managers, vote, .. } => self.on_vote(from, tx, &managers, vote, cx),
            Message::Phase1a { ballot, managers, .. } => self.on_phase1a(from, tx, ballot, &managers, cx),
            Message::Phase2a { ballot, votes, .. } => self.on_phase2a(from, tx, ballot, &votes, cx),
            Message::Forget { .. } => self.on_forget(tx, cx),
            _ => reject(from, Rejection::Misdirected, cx),
        }
    }

    /// Rejects a message that no correct peer could have sent, because it is malformed or does not fit the
    /// sender's role.
    fn validate_message(&self, from: NodeId, tx: TxId, message: &Message<W>) -> Result<(), Rejection> {
        if !self.config.commit.is_member(from) {
            return Err(Rejection::NotAMember);
        }
        self.config.check_tx_id(tx)?;
        let role = match message {
            Message::Vote { managers, .. } => {
                self.config.check_managers(managers.iter().copied())?;
                if !managers.contains(&from) {
                    return Err(Rejection::NotAParticipant);
                }
                Role::ResourceManager
            }
            Message::Phase1a { ballot, managers, .. } => {
                self.config.check_managers(managers.iter().copied())?;
                self.check_ballot(from, *ballot)?;
                Role::Leader
            }
            Message::Phase2a { ballot, votes, .. } => {
                self.config.check_managers(votes.iter().map(|(manager, _)| *manager))?;
                self.check_ballot(from, *ballot)?;
                Role::Leader
            }
            _ => Role::Leader,
        };
        if self.config.role(from) == role { Ok(()) } else { Err(Rejection::WrongRole) }
    }

    /// Checks that `ballot` belongs to the sender. A leader may only use ballots with its own rank, and never
    /// round 0, which is reserved for the resource managers' own votes.
    fn check_ballot(&self, from: NodeId, ballot: Ballot) -> Result<(), Rejection> {
        let is_its_own = self.config.rank(from) == Some(ballot.rank);
        let is_a_round = ballot.round > 0 && ballot.round <= super::ballot::MAX_ROUND;
        if is_its_own && is_a_round { Ok(()) } else { Err(Rejection::Malformed) }
    }
}

impl<W: Payload> Machine for Acceptor<W> {
    type Config = Member;
    type Message = Message<W>;
    type Timer = Timer;
    type Request = Never;
    type Cell = Cell;
    type Entry = Entry;
    type Notice = Notice;

    const CAPABILITIES: Capabilities = OTHER_STORES;

    fn for_peer(message: Message<W>, peer: Capabilities) -> Option<Message<W>> {
        (peer.contains(OTHER_STORES) || !matches!(message, Message::OtherStore { .. })).then_some(message)
    }

    fn configured_node(member: &Self::Config) -> Option<NodeId> {
        Some(member.me)
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        Identity { cluster: self.config.commit.cluster, node: self.me }.persist(
            &mut self.identified,
            Cell::Identity,
            cx,
        );
        match input {
            Input::Start => self.start(cx),
            Input::Message { from, message } => self.message(from, message, cx),
            Input::Timer(Timer::Idle) => self.on_idle_timeout(cx),
            Input::Request(never) => match never {},
            Input::Loaded { .. } => reject(self.me, Rejection::UnexpectedLoad, cx),
        }
        self.compact(cx);
    }
}

/// Read access for checks, metrics and tests.
///
/// The in-memory state may not be durable yet. Never answer a peer or a client from these methods, only from
/// effects.
impl<W: Payload> Acceptor<W> {
    /// This node.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.me
    }

    /// The number of live transactions: those that are not finished.
    #[must_use]
    pub const fn in_flight(&self) -> usize {
        self.live
    }

    /// The number of live transactions without a message since `Timer::Idle` last expired.
    #[must_use]
    pub fn idle(&self) -> usize {
        self.ballots().filter(|(_, ballots)| ballots.idle).count()
    }

    /// The number of entries in the durable journal.
    #[must_use]
    pub fn journal_len(&self) -> u64 {
        self.journal.len()
    }

    /// The state of a transaction; `None` if it is unknown.
    #[must_use]
    pub fn phase(&self, tx: TxId) -> Option<Phase> {
        match self.lookup(tx) {
            table::Lookup::Live(ballots) => {
                Some(Phase::Live { promised: ballots.promised, accepted: ballots.instances.clone() })
            }
            table::Lookup::Finished => Some(Phase::Finished),
            table::Lookup::BelowWatermark => Some(Phase::Forgotten),
            table::Lookup::Unknown => None,
        }
    }

    /// The live transactions: those that are not finished.
    pub fn transactions(&self) -> impl Iterator<Item = TxId> {
        self.ballots().map(|(tx, _)| tx)
    }
}

fn reject<W: Payload>(from: NodeId, reason: Rejection, cx: &mut impl Context<Acceptor<W>>) {
    // The input changed nothing, so the notice need not wait for an fsync.
    cx.notify_immediate(Notice::Rejected { from, reason });
}
