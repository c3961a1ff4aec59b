//! Runs several machines of two-phase commit on one store: the main machine, and a participant for each local resource.
//!
//! The host makes no decision. It only moves records to their places, and is the network between its machines.
//!
//! **Local messages are delivered within the step, before the sender's records are durable.** All machines share one
//! ledger. So what the receiver persists or emits follows the sender's records, and a crash that loses those loses the
//! delivery too. The last vote, the decision and the instructions then share one sync.
//!
//! **An acknowledgement is delayed until the resource has carried out the outcome.** The coordinator then still waits for
//! a resource that is lost, and a write-off reports these transactions. To the machines, this is a slow network.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::receipts::{Receipt, Receipts};
use super::records::{AdapterCell, CATALOG, Catalog, MISPLACED, Part, RECEIPTS, Slot, Stored};
use super::shape::{ShapeError, ShapeTracker};
use crate::Payload;
use crate::commit::{
    Config, Coordinator, Member, Message, Nodes, Participant, TxId, Vote, coordinator, participant,
};
use crate::durable::{DurableState, Record, Recover, RecoverError, replay};
use crate::id::{NodeId, RequestId};
use crate::machine::inner::InnerContext;
use crate::machine::{Capabilities, Context, Effect, EffectOf, Input, InputOf, Machine, Never};
use crate::time::Delay;
use crate::versions::REASONS;

/// The bounds of one resource's part of a transaction.
pub trait Work: Payload + Serialize + DeserializeOwned {}

impl<W: Payload + Serialize + DeserializeOwned> Work for W {}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Request<W> {
    Coordinator(coordinator::Request<W>),
    Participant(Slot, participant::Request),
    /// A yes vote that has a receipt.
    Prepared(Receipt),
    /// An operator's request to the main participant, which has no id of its own. Followed by [`Notice::Handled`].
    Operator(RequestId, participant::Request),
    /// A clean stop has begun. Answered by [`Notice::Unfinished`], which is repeated with each change.
    Drain,
    /// Sends [`Message::Declined`] for the served resource.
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
    /// The most transactions that one machine of this node has not finished. The ends of all others are durable.
    Unfinished(usize),
    /// Follows the notices of the start, and is then repeated regularly.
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
    /// Replaces [`participant::Notice::Prepare`], and adds the participants of the transaction, ascending.
    Prepare {
        slot: Slot,
        tx: TxId,
        work: W,
        class: Nodes,
    },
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

/// The participants that a prepare names. The list is empty for the only participant of a one-phase commit, and for other inputs.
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

/// The machine that other nodes see: a coordinator, or the participant of a served resource.
pub trait Main<W: Work>:
    Recover<
        Config = Member,
        Message = Message<W>,
        Cell: Serialize + DeserializeOwned,
        Entry: Clone + Serialize + DeserializeOwned,
    >
{
    fn own_request(request: Request<W>) -> Option<Self::Request>;
    fn host_notice(notice: Self::Notice) -> Notice<W>;
    fn has_written_off(&self, node: NodeId) -> bool;
    fn as_participant(&self) -> Option<&Participant<W>>;
    fn participant_entry(entry: Self::Entry) -> Option<participant::Entry<W>>;
    fn unfinished(&self) -> usize;

    /// The transactions that `input` aborts, each with the participant that has not voted yes.
    fn lacking_votes(&self, _input: &InputOf<Self>) -> Vec<(TxId, NodeId)> {
        Vec::new()
    }
}

impl<W: Work> Main<W> for Coordinator<W> {
    fn own_request(request: Request<W>) -> Option<Self::Request> {
        if let Request::Coordinator(request) = request { Some(request) } else { None }
    }

    fn host_notice(notice: Self::Notice) -> Notice<W> {
        Notice::Coordinator(notice)
    }

    fn has_written_off(&self, node: NodeId) -> bool {
        self.is_written_off(node)
    }

    fn as_participant(&self) -> Option<&Participant<W>> {
        None
    }

    fn participant_entry(_: Self::Entry) -> Option<participant::Entry<W>> {
        None
    }

    fn unfinished(&self) -> usize {
        self.in_flight()
    }

    fn lacking_votes(&self, input: &InputOf<Self>) -> Vec<(TxId, NodeId)> {
        match *input {
            Input::Timer(coordinator::Timer::Votes) => self.overdue_votes().collect(),
            Input::Message { from, message: Message::Vote { tx, vote: Vote::No } }
                if self.phase(tx) == Some(coordinator::Phase::Collecting) =>
            {
                alloc::vec![(tx, from)]
            }
            _ => Vec::new(),
        }
    }
}

impl<W: Work> Main<W> for Participant<W> {
    fn own_request(request: Request<W>) -> Option<Self::Request> {
        if let Request::Participant(_, request) = request { Some(request) } else { None }
    }

    fn host_notice(notice: Self::Notice) -> Notice<W> {
        Notice::Participant(Slot::MAIN, notice)
    }

    fn has_written_off(&self, _: NodeId) -> bool {
        false
    }

    fn as_participant(&self) -> Option<&Self> {
        Some(self)
    }

    fn participant_entry(entry: Self::Entry) -> Option<participant::Entry<W>> {
        Some(entry)
    }

    fn unfinished(&self) -> usize {
        self.in_flight()
    }
}

pub type Cell<M> = Stored<<M as Machine>::Cell, AdapterCell>;
pub type Entry<W, M> = Stored<<M as Machine>::Entry, Stored<participant::Entry<W>, Receipt>>;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Host<W, M> {
    me: NodeId,
    main: M,
    locals: BTreeMap<Slot, Participant<W>>,
    /// One for each participant.
    shapes: BTreeMap<Slot, ShapeTracker>,
    catalog: Catalog,
    receipts: Receipts,
    stores_receipts: bool,
    /// The replicas of other coordinators, each with the id of its coordinator.
    replicas: BTreeMap<NodeId, NodeId>,
    /// Messages between the main machine and a local participant, and its own acknowledgements. Empty between steps.
    mail: VecDeque<Mail<W>>,
    /// The acknowledgements of outcomes that are not carried out yet.
    delayed: BTreeMap<(Slot, TxId), Message<W>>,
    tick: Delay,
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
            receipts: Receipts::default(),
            stores_receipts: true,
            replicas: BTreeMap::new(),
            mail: VecDeque::new(),
            delayed: BTreeMap::new(),
            tick: config.resend_interval,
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

    /// Whether a commit or an abort may still follow the yes vote of a branch.
    fn needs_receipt(&self, slot: Slot, tx: TxId) -> bool {
        // A resource that this start lacks may return later.
        let Some(participant) = self.participant(slot) else {
            return !self.main.has_written_off(slot.node());
        };
        let is_in_doubt = participant.phase(tx) == Some(participant::Phase::InDoubt { heuristic: None });
        is_in_doubt || participant.has_unapplied_outcome(tx)
    }

    pub(super) fn receipts(&self, slot: Slot) -> impl Iterator<Item = &Receipt> {
        self.receipts.of(slot)
    }

    /// Turn it off while a replica cannot read receipts.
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
            // A journal has no other effects.
            _ => {}
        };
        self.receipts.step(Input::Request(receipt), &mut InnerContext::<Self, _, _, Never>::new(cx, emit));
    }

    /// Checks that this type reads the unfinished work as it was stored, and begins to track the shape of new work.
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

    /// Persists the shape of the work in `message`, before the participant in `slot` persists that work.
    fn note_shape(&mut self, slot: Slot, message: &Message<W>, cx: &mut impl Context<Self>) {
        if let Message::Prepare { work, .. } | Message::OnePhase { work, .. } = message
            && let Some(shape) = self.shapes.get_mut(&slot).and_then(|tracker| tracker.note(work))
        {
            cx.persist(Record::Put { cell: slot.shape_cell(), value: Stored::Adapter(shape) });
        }
    }

    /// Those of `slots` whose participants would be recovered. Reads no work.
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

    /// Names the replicas of other coordinators, each with the id of its coordinator. A message for that id goes to all its replicas,
    /// and a message of any of them counts as the coordinator's.
    pub fn set_replicas(&mut self, replicas: BTreeMap<NodeId, NodeId>) {
        self.replicas = replicas;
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
        // No resource sees an id before this is durable: all calls follow a notice.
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
                // The vote may come after an abort.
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

    fn send_to_coordinator(&self, message: Message<W>, cx: &mut impl Context<Self>) {
        address(&self.replicas, message.tx().coordinator, message, |to, message| cx.send(to, message));
    }

    fn notify_unfinished(&mut self, cx: &mut impl Context<Self>) {
        let locals = self.locals.iter().filter(|(slot, _)| !self.main.has_written_off(slot.node()));
        let count = locals.map(|(_, local)| local.in_flight()).fold(self.main.unfinished(), usize::max);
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
            // Damage is reported at once.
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
        // Local work needs no message. For remote work, the driver has checked `max_work_bytes` at the start.
        self.main.step(input, &mut cx.with_encoding(|message| message).without_message_limit());
    }

    /// Steps a local participant. An input for one that does not run is lost, as for a node that is down.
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
            // Its coordinator is never down while it runs, so it needs no peers.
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
            // To the coordinator, this node is down already: it sends the prepare again, or aborts.
            Input::Message { message, .. } if self.is_draining && self.is_new_work(&message) => {}
            Input::Message { from, message: Message::Declined { tx, reason } } => {
                cx.notify(Notice::Declined { tx, from, reason });
            }
            Input::Message { from, message } => {
                let from = self.replicas.get(&from).copied().unwrap_or(from);
                self.note_shape(Slot::MAIN, &message, cx);
                self.step_main(Input::Message { from, message }, cx);
            }
            Input::Timer(Timer::Main(timer)) => self.step_main(Input::Timer(timer), cx),
            Input::Timer(Timer::Local(slot, timer)) => self.step_local(slot, Input::Timer(timer), cx),
            Input::Request(request) => self.request(request, cx),
            Input::Timer(Timer::Tick) | Input::Loaded { .. } => {}
        }
        self.deliver_mail(cx);
        if self.is_draining {
            self.notify_unfinished(cx);
        }
        if ticks {
            cx.notify(Notice::Tick);
            cx.set_timer(Timer::Tick, self.tick);
        }
    }
}
