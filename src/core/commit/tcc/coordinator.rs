//! The coordinator of TCC transactions: a two-phase commit coordinator that presumes nothing, and that is notified of
//! stuck services.

mod api;

use super::config::{ConfigError, Member};
use super::message::Message;
use crate::Payload;
use crate::commit::Rejection;
use crate::commit::coordinator as inner;
use crate::commit::ids::{Mode, TxId};
use crate::durable::{DurableState, Image, Recover, RecoverError};
use crate::id::{NodeId, RequestId};
use crate::machine::{Capabilities, Context, Effect, EffectOf, InnerContext, Input, InputOf, Machine};
use crate::versions::OTHER_STORES;

pub(crate) use crate::commit::coordinator::Timer;
pub use crate::commit::coordinator::{Cell, Entry, Notice, Phase, Refusal};
pub use api::Request;

/// The coordinator of any number of transactions. See [the module](crate::commit::tcc).
#[doc(alias = "try-confirm-cancel")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub struct Coordinator<W> {
    inner: inner::Coordinator<W>,
}

impl<W: Payload> Coordinator<W> {
    /// A new node, with nothing durable.
    ///
    /// # Errors
    /// [`ConfigError`], if the configuration is invalid.
    pub fn new(member: Member) -> Result<Self, ConfigError> {
        member.config.validate(member.me)?;
        Ok(Self { inner: inner::Coordinator::new(member.to_commit_member())? })
    }

    fn step_inner(&mut self, input: InputOf<inner::Coordinator<W>>, cx: &mut impl Context<Self>) {
        self.inner.step(input, &mut inner_context(cx));
    }

    fn message(&mut self, from: NodeId, message: Message<W>, cx: &mut impl Context<Self>) {
        let tx = message.tx();
        let message = match message {
            // `Done` before we have decided means that the service cancelled the try by itself, after a
            // timeout or a crash, and never reported a reservation. Count that as a no vote.
            Message::Done { heuristic_outcome: None, .. } if self.phase(tx) == Some(Phase::Collecting) => {
                Message::Tried { tx, reserved: false }
            }
            other => other,
        };
        match message.into_inner(self.inner.id()) {
            Some(message) => self.step_inner(Input::Message { from, message }, cx),
            // Only `Stuck` has no translation. We report it if we still wait for that service, and otherwise
            // ignore it as stale. Neither notice below changes any state, so they need not wait for an fsync.
            None if self.inner.awaited(tx).any(|awaited| awaited == from) => {
                cx.notify_immediate(Notice::Stuck { tx, participant: from });
            }
            None if tx.coordinator != self.inner.id() => {
                cx.notify_immediate(Notice::Rejected { from, reason: Rejection::WrongCoordinator });
            }
            None => {}
        }
    }

    fn request(&mut self, request: Request<W>, cx: &mut impl Context<Self>) {
        let request = match request {
            Request::Begin { id, branches } => {
                inner::Request::Begin { id, mode: Mode::PresumedNothing, branches }
            }
            Request::Cancel { id, tx } => inner::Request::Cancel { id, tx },
            Request::WriteOff { id, service } => inner::Request::WriteOff { id, participant: service },
            Request::AbandonService { id, tx, service } => return self.abandon_service(id, tx, service, cx),
        };
        self.step_inner(Input::Request(request), cx);
    }

    fn abandon_service(&mut self, id: RequestId, tx: TxId, service: NodeId, cx: &mut impl Context<Self>) {
        let abandoned = self.inner.abandon_participant(tx, service, &mut inner_context(cx));
        self.inner.compact(&mut inner_context(cx));
        match abandoned {
            Ok(()) => cx.notify(Notice::Accepted { id }),
            // A refusal only says that nothing changed, so it need not wait for an fsync.
            Err(reason) => cx.notify_immediate(Notice::Refused { id, reason }),
        }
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

    const CAPABILITIES: Capabilities = OTHER_STORES;

    fn configured_node(member: &Self::Config) -> Option<NodeId> {
        Some(member.me)
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Start => self.step_inner(Input::Start, cx),
            Input::Message { from, message } => self.message(from, message, cx),
            Input::Timer(timer) => self.step_inner(Input::Timer(timer), cx),
            Input::Request(request) => self.request(request, cx),
            Input::Loaded { log, from, entries } => self.step_inner(Input::Loaded { log, from, entries }, cx),
        }
    }
}

/// Wraps `cx` for the inner two-phase commit coordinator, and translates the messages that it sends to TCC
/// messages.
fn inner_context<W: Payload>(cx: &mut impl Context<Coordinator<W>>) -> impl Context<inner::Coordinator<W>> {
    InnerContext::new(cx, |effect: EffectOf<inner::Coordinator<W>>, cx| {
        cx.emit(match effect {
            Effect::Persist(record) => Effect::Persist(record),
            Effect::Send { to, message, release } => {
                let Some(message) = Message::from_inner(message) else { return };
                Effect::Send { to, message, release }
            }
            Effect::SetTimer { timer, after } => Effect::SetTimer { timer, after },
            Effect::CancelTimer(timer) => Effect::CancelTimer(timer),
            Effect::Notify { notice, release } => Effect::Notify { notice, release },
            Effect::Load { log, from, upto } => Effect::Load { log, from, upto },
        });
    })
    .with_encoding(|message: crate::commit::Message<W>| {
        let tx = message.tx();
        Message::from_inner(message).unwrap_or(Message::Cancel { tx })
    })
}

/// Read access for checks, metrics and tests.
///
/// The in-memory state may not be durable yet. Never answer a peer or a client from these methods, only from
/// effects.
impl<W: Payload> Coordinator<W> {
    /// This node.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.inner.id()
    }

    /// The number of transactions that have not ended.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.inner.in_flight()
    }

    /// The number of entries in the durable journal.
    #[must_use]
    pub fn journal_len(&self) -> u64 {
        self.inner.journal_len()
    }

    /// The number of the next transaction.
    #[must_use]
    pub const fn next_number(&self) -> u64 {
        self.inner.next_number()
    }

    /// The state of a transaction; `None` if it has ended or was never begun.
    #[must_use]
    pub fn phase(&self, tx: TxId) -> Option<Phase> {
        self.inner.phase(tx)
    }

    /// The transactions that have not ended.
    pub fn transactions(&self) -> impl Iterator<Item = (TxId, Phase)> {
        self.inner.transactions()
    }

    /// The services that have not yet acknowledged that the decision is carried out.
    pub fn awaited(&self, tx: TxId) -> impl Iterator<Item = NodeId> {
        self.inner.awaited(tx)
    }

    /// Checks the node's own invariants.
    ///
    /// # Errors
    /// A short description of the violated invariant, which is a bug in this crate.
    pub fn check(&self) -> Result<(), &'static str> {
        self.inner.check()?;
        if self.inner.transactions().any(|(_, phase)| phase == Phase::OnePhase) {
            return Err("a transaction uses one-phase commit, which TCC never does");
        }
        Ok(())
    }
}

impl<W: Payload> Recover for Coordinator<W> {
    /// `applied` is ignored: a coordinator repeats its notices for all transactions that have not ended.
    fn recover(
        member: Member,
        stored: &(impl DurableState<Cell, Entry> + ?Sized),
        applied: u64,
    ) -> Result<Self, RecoverError> {
        member.config.validate(member.me).map_err(RecoverError::config)?;
        Ok(Self { inner: inner::Coordinator::recover(member.to_commit_member(), stored, applied)? })
    }

    fn check_durable_state(&self, image: &Image<Cell, Entry>) -> Result<(), &'static str> {
        self.inner.check_durable_state(image)
    }
}

#[cfg(feature = "serde")]
crate::serial::deserialize_checked!(
    Coordinator<W: Payload> { inner }
    |node| node.check()
);
