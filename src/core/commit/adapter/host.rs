//! Runs several two-phase commit machines on one store: the main machine (the coordinator, or the participant
//! of a served resource), and a participant for each local resource.
//!
//! The host makes no protocol decisions. It maps each machine's records to its own part of the store (see
//! `records.rs`), and acts as the network between the machines. It queues the transactions that an
//! overloaded resource cannot take yet (see `backlog.rs`).
//!
//! **Local messages are delivered within the same step, before the sender's records are durable.** This is
//! safe because all machines write through one ledger, in order. Whatever the receiver persists or emits
//! comes after the sender's records, so a crash that loses those also loses every effect of the message. As a
//! result the last vote, the decision and the commit instructions share one fsync.
//!
//! **A participant's acknowledgement is held back until its resource has actually committed or aborted.** So
//! if the resource is lost, the coordinator still has its transactions, and a write-off can report them. To
//! the machines this just looks like a slow network.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::backlog::{self, Backlog, Waiting};
use super::receipts::{Receipt, Receipts};
use super::records::{AdapterCell, CATALOG, Catalog, MISPLACED, Part, RECEIPTS, Slot, Stored};
use super::role::Main;
use super::shape::{ShapeError, ShapeTracker};
use crate::Payload;
use crate::commit::{Config, Member, Message, Nodes, Participant, TxId, Vote, coordinator, participant};
use crate::durable::{DurableState, Record, Recover, RecoverError, replay};
use crate::id::{NodeId, RequestId};
use crate::machine::inner::InnerContext;
use crate::machine::{Capabilities, Context, Effect, EffectOf, Input, InputOf, Machine, Never};
use crate::versions::REASONS;

/// The trait bounds on the work, which is one resource's part of a transaction.
pub trait Work: Payload + Serialize + DeserializeOwned {}

impl<W: Payload + Serialize + DeserializeOwned> Work for W {}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Request<W> {
    Coordinator(coordinator::Request<W>),
    Participant(Slot, participant::Request),
    /// A yes vote, with the receipt to store alongside it (see `receipts.rs`).
    Prepared(Receipt),
    /// An operator's request to the served resource's participant. Participant requests have no id, so we add
    /// one, and send [`Notice::Handled`] with it afterwards.
    Operator(RequestId, participant::Request),
    /// Starts a graceful shutdown. Answered by [`Notice::Unfinished`], which is sent again whenever the count
    /// changes.
    Drain,
    /// Tells the coordinator why the served resource votes no, with a [`Message::Declined`].
    Decline {
        tx: TxId,
        reason: Option<String>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub enum Notice<W> {
    Coordinator(coordinator::Notice),
    Participant(Slot, participant::Notice<W>),
    /// All notices for this request of an operator have been delivered.
    Handled(RequestId),
    /// During a graceful shutdown, the largest number of unfinished transactions at any one machine of this
    /// node. When this notice is delivered, the completion of all other transactions is durable.
    Unfinished(usize),
    /// A periodic tick for the dispatcher. The first one follows the notices that `Input::Start` produces.
    Tick,
    /// A remote resource has sent [`Message::Declined`].
    Declined {
        tx: TxId,
        from: NodeId,
        #[cfg_attr(feature = "check", permute(skip))]
        reason: Option<String>,
    },
    /// The transaction is about to abort, because this participant has not voted yes.
    LacksVote(TxId, NodeId),
    /// Sent instead of [`participant::Notice::Prepare`]. `class` adds the transaction's participants, in
    /// ascending order, by which the dispatcher groups prepares (see `prepares.rs`).
    Prepare {
        slot: Slot,
        tx: TxId,
        work: W,
        class: Nodes,
    },
    /// This resource has a transaction that the coordinator's store cannot have begun. The node must stop.
    Outdated(TxId, NodeId),
}

impl<W> Notice<W> {
    fn with_class(self, class: &Nodes) -> Self {
        match self {
            Self::Participant(slot, participant::Notice::Prepare { tx, work }) => {
                Self::Prepare { slot, tx, work, class: class.clone() }
            }
            other => other,
        }
    }
}

/// The participants listed in `input`, if it is a `Prepare` message. Empty for any other input, including a
/// one-phase commit.
fn class_of<W, M: Machine<Message = Message<W>>>(input: &InputOf<M>) -> Nodes {
    match input {
        Input::Message { message: Message::Prepare { peers, .. }, .. } => peers.clone(),
        _ => Nodes::new(),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer<T> {
    Main(T),
    Local(Slot, participant::Timer),
    Tick,
}

pub type Cell<M> = Stored<<M as Machine>::Cell, AdapterCell>;
pub type Entry<W, M> = Stored<<M as Machine>::Entry, Stored<participant::Entry<W>, Receipt>>;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Host<W, M> {
    me: NodeId,
    main: M,
    locals: BTreeMap<Slot, Participant<W>>,
    /// For each participant, the field and variant names of its stored work (see `shape.rs`).
    shapes: BTreeMap<Slot, ShapeTracker>,
    catalog: Catalog,
    receipts: Receipts,
    stores_receipts: bool,
    /// Maps each replica of a replicated coordinator to the id that the replicas share.
    replicas: BTreeMap<NodeId, NodeId>,
    /// The messages to deliver within this step: those between the main machine and local participants, and a
    /// served participant's acknowledgements, which may have to be held back. Empty between steps.
    mail: VecDeque<Mail<W>>,
    /// The acknowledgements that we hold back until the resource has committed or aborted.
    delayed: BTreeMap<(Slot, TxId), Message<W>>,
    backlog: Backlog<coordinator::Request<W>>,
    config: Arc<Config>,
    is_draining: bool,
    /// The number in the last [`Notice::Unfinished`].
    unfinished: Option<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Mail<W> {
    To(Slot, Message<W>),
    From(Slot, Message<W>),
}

impl<W: Work, M: Main<W>> Host<W, M> {
    /// Recovers the main machine, and the participants in `slots` that are not written off.
    pub fn recover(
        me: NodeId,
        config: &Arc<Config>,
        catalog: Catalog,
        slots: impl Iterator<Item = Slot>,
        store: &dyn DurableState<Cell<M>, Entry<W, M>>,
    ) -> Result<Self, RecoverError> {
        let config = &Arc::new(Config { is_hosted: true, ..Config::clone(config) });
        let member = |me| Member { me, config: Arc::clone(config) };
        let part = Part { store, slot: Slot::MAIN, cell: Stored::into_main, entry: Stored::into_main };
        let main = M::recover(member(me), &part, 0)?;
        let mut locals = BTreeMap::new();
        for slot in slots.filter(|slot| *slot != Slot::MAIN && !main.has_written_off(slot.node())) {
            let cell =
                |cell| if let Stored::Adapter(AdapterCell::Local(cell)) = cell { Some(cell) } else { None };
            let entry = |entry: Entry<W, M>| entry.into_adapter()?.into_main();
            let part = Part { store, slot, cell, entry };
            locals.insert(slot, Participant::recover(member(slot.node()), &part, 0)?);
        }
        let mut host = Self {
            me,
            main,
            locals,
            shapes: BTreeMap::new(),
            catalog,
            receipts: Receipts::new(config),
            stores_receipts: true,
            replicas: BTreeMap::new(),
            mail: VecDeque::new(),
            delayed: BTreeMap::new(),
            backlog: Backlog::EMPTY,
            config: Arc::clone(config),
            is_draining: false,
            unfinished: None,
        };
        replay(store, RECEIPTS, |index, entry| {
            let receipt = entry.into_adapter().and_then(Stored::into_adapter).ok_or(MISPLACED)?;
            let is_needed = host.needs_receipt(receipt.slot, receipt.tx);
            host.receipts.restore(index, receipt, is_needed)
        })?;
        Ok(host)
    }

    /// Whether a branch's receipt must be kept, because we may still have to call the resource to commit or
    /// abort it.
    fn needs_receipt(&self, slot: Slot, tx: TxId) -> bool {
        // The resource is missing from the current configuration, but an operator may add it back while its
        // branch is still in doubt. Keep the receipt unless the resource has been written off.
        let Some(participant) = self.participant(slot) else {
            return !self.main.has_written_off(slot.node());
        };
        let is_in_doubt = participant.phase(tx) == Some(participant::Phase::InDoubt { heuristic: None });
        is_in_doubt || participant.has_unapplied_outcome(tx)
    }

    pub(super) fn receipts(&self, slot: Slot) -> impl Iterator<Item = &Receipt> {
        self.receipts.of(slot)
    }

    /// Sets whether receipts are persisted. A replicated coordinator turns this off until all its replicas
    /// run a release that can read them.
    pub const fn set_stores_receipts(&mut self, stores_receipts: bool) {
        self.stores_receipts = stores_receipts;
    }

    fn persist_receipt<C: Context<Self>>(&mut self, receipt: Receipt, cx: &mut C) {
        let emit = |effect: EffectOf<Receipts>, cx: &mut C| match effect {
            Effect::Persist(Record::Append { index, entries, .. }) => {
                let entries = entries.map(|receipt| Stored::Adapter(Stored::Adapter(receipt)));
                cx.persist(Record::Append { log: RECEIPTS, index, entries });
            }
            Effect::Persist(Record::Discard { upto, .. }) => {
                cx.persist(Record::Discard { log: RECEIPTS, upto });
            }
            // `Receipts` only appends to and discards from its journal.
            _ => {}
        };
        self.receipts.step(Input::Request(receipt), &mut InnerContext::<Self, _, _, Never>::new(cx, emit));
    }

    /// Checks that `W` decodes the stored unfinished work to the values that were written, and starts
    /// tracking the field and variant names of new work (see `shape.rs`).
    pub fn track_shapes(&mut self, store: &dyn DurableState<Cell<M>, Entry<W, M>>) -> Result<(), ShapeError> {
        for slot in self.locals.keys().copied().chain([Slot::MAIN]) {
            let Some(participant) = self.participant(slot) else { continue };
            let entry = |stored: Entry<W, M>| match stored {
                Stored::Main(entry) => M::participant_entry(entry),
                Stored::Adapter(entry) => entry.into_main(),
            };
            let journal = Part { store, slot, cell: |_| None, entry };
            let tracker = ShapeTracker::recover(&journal, participant.in_flight() > 0)?;
            self.shapes.insert(slot, tracker);
        }
        Ok(())
    }

    /// If the work in `message` uses field or variant names that are not recorded yet, persists them. This
    /// must happen before the participant in `slot` persists the work itself.
    fn note_shape(&mut self, slot: Slot, message: &Message<W>, cx: &mut impl Context<Self>) {
        if let Message::Prepare { work, .. } | Message::OnePhase { work, .. } = message
            && let Some(shape) = self.shapes.get_mut(&slot).and_then(|tracker| tracker.note(work))
        {
            cx.persist(Record::Put { cell: slot.shape_cell(), value: Stored::Adapter(shape) });
        }
    }

    /// Filters `slots` down to the resources that are not written off, which are those that `recover` would
    /// run. It decodes no work, so it succeeds even if the work's type has changed.
    pub fn running_slots(
        me: NodeId,
        config: &Arc<Config>,
        slots: &[Slot],
        store: &dyn DurableState<Cell<M>, Entry<W, M>>,
    ) -> Result<Vec<Slot>, RecoverError> {
        if slots == [Slot::MAIN] {
            return Ok(slots.to_vec());
        }
        let part = Part { store, slot: Slot::MAIN, cell: Stored::into_main, entry: Stored::into_main };
        let main = M::recover(Member { me, config: Arc::clone(config) }, &part, 0)?;
        Ok(slots.iter().copied().filter(|slot| !main.has_written_off(slot.node())).collect())
    }

    /// Registers the replicas of replicated coordinators, each mapped to the id that its group shares. A
    /// message for that id then goes to all replicas, and a message from any replica counts as coming from
    /// that id.
    pub fn set_replicas(&mut self, replicas: BTreeMap<NodeId, NodeId>) {
        self.replicas = replicas;
    }

    /// States that this coordinator has no network, so that a new store may number its transactions from 1.
    pub fn set_standalone(&mut self) {
        self.main.set_standalone();
    }

    /// The id of the coordinator's next transaction. `None` if this node is no coordinator.
    pub(super) fn next_transaction(&self) -> Option<TxId> {
        let number = self.main.as_coordinator()?.next_number();
        Some(TxId { coordinator: self.me, number })
    }

    /// Reports that the store is outdated. On Raft, a deposed leader also sees numbers beyond its own: those of
    /// its successor. So the notice must wait for a record, which such a leader cannot commit.
    fn notify_outdated(&self, tx: TxId, resource: NodeId, cx: &mut impl Context<Self>) {
        self.persist_catalog(cx);
        cx.notify(Notice::Outdated(tx, resource));
    }

    /// Whether the coordinator has yet to give out the id `tx`.
    fn is_yet_to_begin(&self, tx: TxId) -> bool {
        self.main
            .as_coordinator()
            .is_some_and(|it| tx.coordinator == self.me && tx.number >= it.next_number())
    }

    pub const fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    pub fn persist_catalog(&self, cx: &mut impl Context<Self>) {
        let catalog = AdapterCell::Catalog(self.catalog.clone());
        cx.persist(Record::Put { cell: CATALOG, value: Stored::Adapter(catalog) });
    }

    pub(super) const fn id(&self) -> NodeId {
        self.me
    }

    pub fn participant(&self, slot: Slot) -> Option<&Participant<W>> {
        if slot == Slot::MAIN { self.main.as_participant() } else { self.locals.get(&slot) }
    }

    fn start(&mut self, cx: &mut impl Context<Self>) {
        // Branch ids contain the catalog's store number and slots, so the catalog must be durable before a
        // resource sees one. It is, because every call is triggered by a notice, which waits for this record.
        self.persist_catalog(cx);
        self.step_main(Input::Start, cx);
        for slot in self.locals.keys().copied().collect::<Vec<_>>() {
            self.step_local(slot, Input::Start, cx);
        }
    }

    fn request(&mut self, request: Request<W>, cx: &mut impl Context<Self>) {
        if let Request::Participant(slot, participant::Request::Done { tx }) = request {
            self.mail.extend(self.delayed.remove(&(slot, tx)).map(|message| Mail::From(slot, message)));
            self.receipts.release(slot, tx);
        }
        match request {
            Request::Prepared(receipt) => {
                let yes = participant::Request::Vote { tx: receipt.tx, vote: Vote::Yes };
                let vote = Request::Participant(receipt.slot, yes);
                // The transaction may have aborted while the prepare was running, and then the receipt is not
                // needed. Otherwise persist it before the vote, so that no durable yes vote lacks its
                // receipt.
                let phase = self.participant(receipt.slot).and_then(|it| it.phase(receipt.tx));
                if self.stores_receipts && phase == Some(participant::Phase::Preparing) {
                    self.persist_receipt(receipt, cx);
                }
                self.request(vote, cx);
            }
            Request::Operator(id, request) => {
                self.request(Request::Participant(Slot::MAIN, request), cx);
                cx.notify(Notice::Handled(id));
            }
            Request::Drain => self.is_draining = true,
            Request::Decline { tx, reason } => self.send_to_coordinator(Message::Declined { tx, reason }, cx),
            // The scan has found this branch under our store's prefix. It is no orphan, and may have committed.
            Request::Participant(slot, participant::Request::QueryOutcome { tx })
                if self.is_yet_to_begin(tx) =>
            {
                self.notify_outdated(tx, slot.node(), cx);
            }
            Request::Participant(slot, request) if slot != Slot::MAIN => {
                self.step_local(slot, Input::Request(request), cx);
            }
            request => {
                if let Some(request) = M::own_request(request) {
                    self.step_main(Input::Request(request), cx);
                }
            }
        }
    }

    fn deliver_mail(&mut self, cx: &mut impl Context<Self>) {
        while let Some(mail) = self.mail.pop_front() {
            match mail {
                Mail::To(slot, message) => {
                    self.note_shape(slot, &message, cx);
                    self.step_local(slot, Input::Message { from: self.me, message }, cx);
                }
                Mail::From(slot, message @ Message::Acknowledge { tx, .. })
                    if self.is_carrying_out(slot, tx) =>
                {
                    self.delayed.insert((slot, tx), message);
                }
                Mail::From(Slot::MAIN, message) => self.send_to_coordinator(message, cx),
                Mail::From(slot, message) => {
                    self.step_main(Input::Message { from: slot.node(), message }, cx);
                }
            }
        }
    }

    /// Passes a request to the coordinator, but queues a transaction that its congestion window would refuse.
    fn admit(&mut self, request: coordinator::Request<W>, cx: &mut impl Context<Self>) {
        use coordinator::Request::{Begin, BeginInOrder};

        if let Begin { id, ref branches, .. } | BeginInOrder { id, ref branches, .. } = request {
            let class = backlog::class_of(branches);
            let ahead = self.backlog.queue(&class).map_or(0, VecDeque::len);
            // Waiting callers count against the driver's limit, so one queue must leave some of it to the others.
            if ahead >= self.config.max_transactions.div_ceil(4) {
                return Self::refuse(id, cx);
            }
            if ahead > 0 || !self.main.has_room_at(&class) {
                let deadline = cx.now().after(self.config.vote_timeout.min);
                return self.backlog.push(class, Waiting { id, deadline, transaction: request });
            }
        }
        self.request(Request::Coordinator(request), cx);
    }

    fn refuse(id: RequestId, cx: &mut impl Context<Self>) {
        cx.notify(Notice::Coordinator(coordinator::Notice::Refused {
            id,
            reason: coordinator::Refusal::Full,
        }));
    }

    /// Begins the waiting transactions that fit into their windows now, and refuses those that have waited for
    /// one `vote_timeout`.
    fn serve_queues(&mut self, cx: &mut impl Context<Self>) {
        while let Some((_, next)) = self.backlog.pop(|class, _| self.main.has_room_at(class)) {
            self.request(Request::Coordinator(next.transaction), cx);
            self.deliver_mail(cx);
        }
        while let Some((_, late)) = self.backlog.pop(|_, deadline| deadline <= cx.now()) {
            Self::refuse(late.id, cx);
        }
    }

    fn send_to_coordinator(&self, message: Message<W>, cx: &mut impl Context<Self>) {
        address(&self.replicas, message.tx().coordinator, message, |to, message| cx.send(to, message));
    }

    fn notify_unfinished(&mut self, cx: &mut impl Context<Self>) {
        let locals = self.locals.iter().filter(|(slot, _)| !self.main.has_written_off(slot.node()));
        let at_main = self.main.unfinished().saturating_add(self.backlog.len());
        let count = locals.map(|(_, local)| local.in_flight()).fold(at_main, usize::max);
        if self.unfinished.replace(count) != Some(count) {
            cx.notify(Notice::Unfinished(count));
        }
    }

    /// Whether `message` would begin a transaction at the served resource.
    fn is_new_work(&self, message: &Message<W>) -> bool {
        matches!(message, Message::Prepare { .. } | Message::OnePhase { .. })
            && self.main.as_participant().is_some_and(|served| served.phase(message.tx()).is_none())
    }

    fn is_carrying_out(&self, slot: Slot, tx: TxId) -> bool {
        matches!(
            self.participant(slot).and_then(|participant| participant.phase(tx)),
            Some(participant::Phase::Decided(_))
        )
    }

    fn step_main<C: Context<Self>>(&mut self, input: InputOf<M>, cx: &mut C) {
        for (tx, node) in self.main.lacking_votes(&input) {
            cx.notify(Notice::LacksVote(tx, node));
        }
        let class = class_of::<W, M>(&input);
        let replicas = &self.replicas;
        let mail = &mut self.mail;
        let emit = |effect: EffectOf<M>, cx: &mut C| match effect {
            Effect::Persist(record) => cx.persist(Slot::MAIN.place(record, Stored::Main, Stored::Main)),
            // Route an ordinary acknowledgement through `mail`, where it is held back until the resource has
            // carried out the outcome. One that reports heuristic damage skips this, and goes out through the
            // next arm.
            Effect::Send {
                message: message @ Message::Acknowledge { heuristic_outcome: None, .. }, ..
            } => {
                mail.push_back(Mail::From(Slot::MAIN, message));
            }
            Effect::Send { to, message, release } => match Slot::of(to) {
                Some(slot) => mail.push_back(Mail::To(slot, message)),
                None => address(replicas, to, message, |to, message| {
                    cx.emit(Effect::Send { to, message, release });
                }),
            },
            Effect::SetTimer { timer, after } => cx.set_timer(Timer::Main(timer), after),
            Effect::CancelTimer(timer) => cx.cancel_timer(Timer::Main(timer)),
            Effect::Notify { notice, release } => {
                cx.emit(Effect::Notify { notice: M::host_notice(notice).with_class(&class), release });
            }
            // No machine of two-phase commit reads its journal back.
            Effect::Load { .. } => {}
        };
        let cx = InnerContext::<Self, _, _, Message<W>>::new(cx, emit);
        // Hide the message size limit from the machine, because work for a local resource is never sent. For
        // remote work, the driver has checked at startup that `max_work_bytes` fits in a message.
        self.main.step(input, &mut cx.with_encoding(|message| message).without_message_limit());
    }

    /// Steps a local participant. If it is not running, because its resource is not configured or is written
    /// off, the input is dropped, as for a node that is down.
    fn step_local<C: Context<Self>>(&mut self, slot: Slot, input: InputOf<Participant<W>>, cx: &mut C) {
        let Some(local) = self.locals.get_mut(&slot) else { return };
        let class = class_of::<W, Participant<W>>(&input);
        let me = self.me;
        let mail = &mut self.mail;
        let emit = |effect: EffectOf<Participant<W>>, cx: &mut C| match effect {
            Effect::Persist(record) => {
                cx.persist(slot.place(
                    record,
                    |cell| Stored::Adapter(AdapterCell::Local(cell)),
                    |entry| Stored::Adapter(Stored::Main(entry)),
                ));
            }
            Effect::Send { to, message, .. } if to == me => mail.push_back(Mail::From(slot, message)),
            Effect::SetTimer { timer, after } => cx.set_timer(Timer::Local(slot, timer), after),
            Effect::CancelTimer(timer) => cx.cancel_timer(Timer::Local(slot, timer)),
            Effect::Notify { notice, release } => {
                cx.emit(Effect::Notify {
                    notice: Notice::Participant(slot, notice).with_class(&class),
                    release,
                });
            }
            // Drop inquiries to peers. A local participant runs in the same process as its coordinator, so it
            // can always ask that instead.
            Effect::Send { .. } | Effect::Load { .. } => {}
        };
        local.step(input, &mut InnerContext::<Self, _, _, Message<W>>::new(cx, emit));
    }
}

/// Passes `message` to `send` for each replica of `to`, or for `to` itself if it has none.
fn address<X: Clone>(
    replicas: &BTreeMap<NodeId, NodeId>,
    to: NodeId,
    message: X,
    mut send: impl FnMut(NodeId, X),
) {
    let mut own = replicas.iter().filter(|(_, coordinator)| **coordinator == to).peekable();
    if own.peek().is_none() {
        return send(to, message);
    }
    own.for_each(|(replica, _)| send(*replica, message.clone()));
}

impl<W: Work, M: Main<W>> Machine for Host<W, M> {
    type Config = ();
    type Message = Message<W>;
    type Timer = Timer<M::Timer>;
    type Request = Request<W>;
    type Cell = Cell<M>;
    type Entry = Entry<W, M>;
    type Notice = Notice<W>;

    const CAPABILITIES: Capabilities = M::CAPABILITIES.union(REASONS);

    fn for_peer(message: Message<W>, peer: Capabilities) -> Option<Message<W>> {
        match message {
            Message::Declined { .. } => peer.contains(REASONS).then_some(message),
            message => M::for_peer(message, peer),
        }
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let ticks = matches!(input, Input::Start | Input::Timer(Timer::Tick));
        match input {
            Input::Start => self.start(cx),
            // We are shutting down, so drop prepares for new transactions, as if we were down already. The
            // coordinator will retransmit them or abort.
            Input::Message { message, .. } if self.is_draining && self.is_new_work(&message) => {}
            Input::Message { from, message: Message::Declined { tx, reason } } => {
                cx.notify(Notice::Declined { tx, from, reason });
            }
            Input::Message { from, message } => {
                let from = self.replicas.get(&from).copied().unwrap_or(from);
                if self.main.as_coordinator().is_some_and(|it| it.is_outdated_by(from, message.tx())) {
                    self.notify_outdated(message.tx(), from, cx);
                }
                self.note_shape(Slot::MAIN, &message, cx);
                self.step_main(Input::Message { from, message }, cx);
            }
            Input::Timer(Timer::Main(timer)) => self.step_main(Input::Timer(timer), cx),
            Input::Timer(Timer::Local(slot, timer)) => self.step_local(slot, Input::Timer(timer), cx),
            Input::Request(Request::Coordinator(request)) => self.admit(request, cx),
            Input::Request(request) => self.request(request, cx),
            Input::Timer(Timer::Tick) | Input::Loaded { .. } => {}
        }
        self.deliver_mail(cx);
        self.serve_queues(cx);
        if self.is_draining {
            self.notify_unfinished(cx);
        }
        if ticks {
            cx.notify(Notice::Tick);
            cx.set_timer(Timer::Tick, self.config.resend_interval);
        }
    }
}
