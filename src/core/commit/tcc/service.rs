//! The service: a participant of two-phase commit whose application may fail to confirm or cancel, and whose
//! reservations may expire.

mod api;
mod carry_out;
mod expiry;

use alloc::vec::Vec;

use super::config::{Config, ConfigError, Member};
use super::message::Message;
use crate::Payload;
use crate::commit::Rejection;
use crate::commit::ids::{Outcome, TxId, Vote};
use crate::commit::participant as inner;
use crate::durable::{DurableState, Image, Recover, RecoverError};
use crate::id::NodeId;
#[cfg(feature = "check")]
use crate::id::{Permutation, Permute};
use crate::machine::{Capabilities, Context, Effect, EffectOf, InnerContext, Input, InputOf, Machine};
use crate::shared::Shared;
use crate::versions::OTHER_STORES;

pub use crate::commit::participant::{Cell, Entry, Phase, Refusal};
pub use api::{Notice, Request};

/// Not part of the public API: see `internal/hidden.rs`.
pub(crate) mod hidden {
    pub use super::api::Timer;
}
pub(crate) use hidden::*;

use carry_out::FailingTransaction;

/// A service in the transactions of any number of coordinators. See [the module](crate::commit::tcc).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Service<W> {
    inner: inner::Participant<W>,
    config: Shared<Config>,
    /// The transactions whose confirm or cancel has failed in the application, sorted by id. Invariant: each
    /// has an outcome that is not carried out yet.
    failing: Vec<FailingTransaction>,
    /// The reservations that already existed when [`Timer::Expiry`] last fired, sorted by id. The next expiry
    /// cancels those that are still held.
    expiring: Vec<TxId>,
    /// Whether [`Timer::Expiry`] is set.
    expiry_timer_set: bool,
}

impl<W: Payload> Service<W> {
    /// A new node, with nothing durable.
    ///
    /// # Errors
    /// [`ConfigError`], if the configuration is invalid.
    pub fn new(member: Member) -> Result<Self, ConfigError> {
        member.config.validate(member.me)?;
        let inner = inner::Participant::new(member.to_commit_member())?;
        Ok(Self::from_inner(inner, member))
    }

    fn from_inner(inner: inner::Participant<W>, member: Member) -> Self {
        let config = Shared(member.config);
        Self { inner, config, failing: Vec::new(), expiring: Vec::new(), expiry_timer_set: false }
    }

    /// Steps the inner two-phase commit participant. Its acknowledgements and no votes are intercepted (see
    /// `inner_context`), and are sent only if the application has nothing left to carry out.
    fn step_inner(&mut self, input: InputOf<inner::Participant<W>>, cx: &mut impl Context<Self>) {
        let mut finished = Vec::new();
        self.inner.step(input, &mut inner_context(cx, &mut finished));
        for (tx, is_known) in finished {
            match is_known {
                true => self.send_status(tx, cx),
                // Hold back the no vote until the application has released whatever it reserved. After a no
                // vote the coordinator stops waiting for us, so it would never hear that the cancel had
                // failed.
                false if self.inner.has_unapplied_outcome(tx) => {}
                false => cx.send(tx.coordinator, Message::Tried { tx, reserved: false }),
            }
        }
        self.failing.retain(|failing| self.inner.has_unapplied_outcome(failing.tx));
    }

    fn message(&mut self, from: NodeId, message: Message<W>, cx: &mut impl Context<Self>) {
        match message.into_inner(self.inner.id()) {
            Some(message) => self.step_inner(Input::Message { from, message }, cx),
            // The message changed nothing, so the notice need not wait for an fsync.
            None => cx.notify_immediate(Notice::Rejected { from, reason: Rejection::Misdirected }),
        }
    }

    fn request(&mut self, request: Request, cx: &mut impl Context<Self>) {
        let inner = match request {
            Request::Reserved { tx } => inner::Request::Vote { tx, vote: Vote::Yes },
            Request::NotReserved { tx } => inner::Request::Vote { tx, vote: Vote::No },
            Request::Done { tx } => return self.done(tx, cx),
            Request::Failed { tx } => return self.failed(tx, cx),
            Request::Retry { tx } => return self.retry(tx, cx),
            Request::Abandon { tx } => return self.give_up(tx, cx),
            Request::Release { tx } => inner::Request::Resolve { tx, outcome: Outcome::Abort },
            Request::QueryOutcome { tx } => inner::Request::QueryOutcome { tx },
            Request::Forget { tx } => inner::Request::Forget { tx },
        };
        self.step_inner(Input::Request(inner), cx);
        self.set_expiry_timer(cx);
    }
}

impl<W: Payload> Machine for Service<W> {
    type Config = Member;
    type Message = Message<W>;
    type Timer = Timer;
    type Request = Request;
    type Cell = Cell;
    type Entry = Entry<W>;
    type Notice = Notice<W>;

    const CAPABILITIES: Capabilities = OTHER_STORES;

    fn for_peer(message: Message<W>, peer: Capabilities) -> Option<Message<W>> {
        (peer.contains(OTHER_STORES) || !matches!(message, Message::OtherStore { .. })).then_some(message)
    }

    fn configured_node(member: &Self::Config) -> Option<NodeId> {
        Some(member.me)
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Start => {
                self.step_inner(Input::Start, cx);
                self.set_expiry_timer(cx);
            }
            Input::Message { from, message } => self.message(from, message, cx),
            Input::Timer(Timer::Try) => self.step_inner(Input::Timer(inner::Timer::Prepare), cx),
            Input::Timer(Timer::Retry) => self.on_retry(cx),
            Input::Timer(Timer::Expiry) => self.on_expiry_timeout(cx),
            Input::Request(request) => self.request(request, cx),
            Input::Loaded { log, from, entries } => self.step_inner(Input::Loaded { log, from, entries }, cx),
        }
    }
}

/// Wraps `cx` for the inner two-phase commit participant, and translates its effects.
///
/// Two replies make the coordinator stop waiting for us: an acknowledgement and a no vote. The participant
/// sends them as soon as it knows the outcome, but in TCC they must wait until the application has carried it
/// out. So they are pushed to `finished` instead of being sent, with `true` for an acknowledgement and
/// `false` for a no vote. An acknowledgement that reports heuristic damage is not intercepted.
fn inner_context<W: Payload>(
    cx: &mut impl Context<Service<W>>,
    finished: &mut Vec<(TxId, bool)>,
) -> impl Context<inner::Participant<W>> {
    InnerContext::new(cx, |effect: EffectOf<inner::Participant<W>>, cx| {
        cx.emit(match effect {
            Effect::Persist(record) => Effect::Persist(record),
            Effect::Send { to, message, release } => match Message::from_inner(message) {
                Some(Message::Done { tx, heuristic_outcome: None }) => return finished.push((tx, true)),
                Some(Message::Tried { tx, reserved: false }) => return finished.push((tx, false)),
                Some(message) => Effect::Send { to, message, release },
                None => return,
            },
            Effect::SetTimer { timer: inner::Timer::Prepare, after } => {
                Effect::SetTimer { timer: Timer::Try, after }
            }
            Effect::CancelTimer(inner::Timer::Prepare) => Effect::CancelTimer(Timer::Try),
            // A service never asks for the outcome, because the coordinator retransmits it. So it needs no
            // inquiry timer.
            Effect::SetTimer { timer: inner::Timer::Inquiry, .. }
            | Effect::CancelTimer(inner::Timer::Inquiry) => return,
            Effect::Notify { notice, release } => match Notice::from_inner(notice) {
                Some(notice) => Effect::Notify { notice, release },
                None => return,
            },
            Effect::Load { log, from, upto } => Effect::Load { log, from, upto },
        });
    })
}

/// Read access for checks, metrics and tests.
///
/// The in-memory state may not be durable yet. Never answer a peer or a client from these methods, only from
/// effects.
impl<W: Payload> Service<W> {
    /// This node.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.inner.id()
    }

    /// The number of transactions that have not ended here.
    #[must_use]
    pub const fn in_flight(&self) -> usize {
        self.inner.in_flight()
    }

    /// The total size of all retained work, in bytes.
    #[must_use]
    pub const fn held_bytes(&self) -> usize {
        self.inner.held_bytes()
    }

    /// The number of entries in the durable journal.
    #[must_use]
    pub fn journal_len(&self) -> u64 {
        self.inner.journal_len()
    }

    /// The state of a transaction, as a phase of two-phase commit: a reserved transaction is in doubt. `None` if it is
    /// unknown.
    #[must_use]
    pub fn phase(&self, tx: TxId) -> Option<Phase> {
        self.inner.phase(tx)
    }

    /// The transactions in the table, including those with a tombstone.
    pub fn transactions(&self) -> impl Iterator<Item = (TxId, Phase)> {
        self.inner.transactions()
    }

    /// Whether its confirmation or cancellation waits for an operator.
    #[must_use]
    pub fn is_stuck(&self, tx: TxId) -> bool {
        self.failing.iter().any(|failing| failing.tx == tx && failing.is_stuck())
    }

    /// Checks the node's own invariants.
    ///
    /// # Errors
    /// A short description of the violated invariant, which is a bug in this crate.
    pub fn check(&self) -> Result<(), &'static str> {
        self.inner.check()?;
        if !self.failing.is_sorted_by(|a, b| a.tx < b.tx) || !self.expiring.is_sorted_by(|a, b| a < b) {
            return Err("failing or expiring transactions are out of order");
        }
        if self.failing.iter().any(|failing| !self.inner.has_unapplied_outcome(failing.tx)) {
            return Err("a failing transaction has no outcome to carry out");
        }
        if self.config.reservation_timeout.is_none() && (self.expiry_timer_set || !self.expiring.is_empty()) {
            return Err("reservations expire, but reservation_timeout is not set");
        }
        let most = self.config.max_attempts;
        self.failing.iter().try_for_each(|failing| failing.check(most))
    }
}

impl<W: Payload> Recover for Service<W> {
    /// `applied` is the last position that the application has durably carried out, with all positions before it. These
    /// instructions are not repeated. An application that identifies transactions by [`TxId`] alone passes 0.
    fn recover(
        member: Member,
        stored: &(impl DurableState<Cell, Entry<W>> + ?Sized),
        applied: u64,
    ) -> Result<Self, RecoverError> {
        member.config.validate(member.me).map_err(RecoverError::config)?;
        let inner = inner::Participant::recover(member.to_commit_member(), stored, applied)?;
        Ok(Self::from_inner(inner, member))
    }

    fn check_durable_state(&self, image: &Image<Cell, Entry<W>>) -> Result<(), &'static str> {
        self.inner.check_durable_state(image)
    }
}

#[cfg(feature = "check")]
impl<W: Permute + Clone> Permute for Service<W> {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.inner.permute(by);
        self.failing.permute(by);
        self.failing.sort_unstable_by_key(|failing| failing.tx);
        self.expiring.permute(by);
        self.expiring.sort_unstable();
    }
}

#[cfg(feature = "serde")]
crate::serial::deserialize_checked!(
    Service<W: Payload> { inner, config, failing, expiring, expiry_timer_set }
    |node| node.config.validate(node.inner.id()), node.check()
);
