//! Runs a [`Machine`] as an [`Actor`] of stateright, behind the shipped ledger.
//!
//! The network, the crashes, the search and the linearizability tester are then stateright's. No rule of a
//! [`World`](crate::world::World) takes part, so the verdict is independent of this kit's fault model.
//!
//! The actor at index `n` of an [`ActorModel`](stateright::actor::ActorModel) is the node `NodeId(n)`. The messages are the machine's
//! own, so a machine that speaks [`RegisterMsg`](stateright::actor::register::RegisterMsg) can serve stateright's clients.
//! Each one passes through [`Machine::for_peer`] and is encoded and decoded when it leaves, so it arrives as it would at a real node.
//!
//! # Disks and crashes
//! Stateright saves state and sends messages in one atomic step, which would hide a bug in which a message
//! leaves before its record is fsynced. So the fsync of each record is a separate action, and so is the
//! release of the outputs that waited for it. A crash can come before either: see [`LocalAction`].
//!
//! Stateright's `max_crashes` bounds only the actors that are down at once. So the [`Storage`] counts the starts, and
//! `within_boundary` can bound the [`crashes`] of a whole run. An actor that is down still shows its last state.
//!
//! If a timer sends again, bound the network and each node's [`pending_effects`](ActorState::pending_effects). Otherwise the search
//! never ends.
//!
//! # What is not shown
//! - A timer that is set may expire at any moment. Time does not pass, so a step may read the clock only
//!   [`with_frozen_clock`](MachineActor::with_frozen_clock).
//! - Other inputs can overtake a message to the node itself only while at most four such messages wait.
//! - A crash does not cut a record of several entries, nor separate the outputs of one action.
//! - A message cannot carry an [origin](Machine::origin), so a machine that has one may send only
//!   [`without_origins`](MachineActor::without_origins).
//! - Each peer has all capabilities, so a message may have another form for older peers only
//!   [`without_older_peers`](MachineActor::without_older_peers).
//! - Stateright evaluates no property outside `within_boundary`, and reports no gaps. Write a `sometimes` property for each
//!   situation that the model is about.

mod state;

use std::any::type_name;
use std::borrow::Cow;
use std::fmt::{self, Debug};
use std::hash::Hash;
use std::sync::Arc;

use quorate::durable::{Image, RecoverError};
use quorate::id::NodeId;
use quorate::ledger::Output;
use quorate::machine::{Capabilities, Input, Machine};
use serde::Serialize;
use serde::de::DeserializeOwned;
use stateright::actor::{Actor, ActorModelState, Id, Out, model_timeout};

use crate::network::transmitted;
use crate::scope_summary::ScopeSummary;

pub use state::{ActorState, Storage};

/// The bounds that stateright needs of a machine and its types. Every machine that meets them has this trait.
pub trait Explorable:
    Machine<
        Message: Clone + Debug + Hash + Ord,
        Timer: Debug + Hash,
        Cell: Clone + Debug + Eq + Hash,
        Entry: Clone + Debug + Eq + Hash,
        Notice: Clone + Debug + Eq + Hash,
    > + Clone
    + Debug
    + Eq
    + Hash
{
}

impl<M> Explorable for M where
    M: Machine<
            Message: Clone + Debug + Hash + Ord,
            Timer: Debug + Hash,
            Cell: Clone + Debug + Eq + Hash,
            Entry: Clone + Debug + Eq + Hash,
            Notice: Clone + Debug + Eq + Hash,
        > + Clone
        + Debug
        + Eq
        + Hash
{
}

/// The maximum number of queued messages from a node to itself. Beyond it, the oldest is delivered
/// immediately. Without a limit, a timer that sends such a message would make the state space infinite.
const LOOPBACKS_MAX: usize = 4;
/// How many equal notices an actor retains by default. With one, "each notice is emitted once" could never fail.
const NOTICE_COPIES_MIN: usize = 2;

type Disk<M> = Image<<M as Machine>::Cell, <M as Machine>::Entry>;
type Recovery<M> = dyn Fn(NodeId, &Disk<M>) -> Result<M, RecoverError> + Send + Sync;

/// One node as an actor of stateright. See [the module](self).
///
/// The search panics if recovery fails, if a record does not fit the disk, if a message does not decode, or if a step makes a
/// [choice](quorate::machine::Context::choose) or reads the clock. Only a world explores choices and time. It also panics if the
/// sender of a message has an [origin](Self::without_origins), or if the message has [another form](Self::without_older_peers) for older peers.
#[derive(Clone)]
pub struct MachineActor<M: Explorable> {
    recover: Arc<Recovery<M>>,
    first_disk: Disk<M>,
    requests: fn(&ActorState<M>) -> Vec<M::Request>,
    is_retained: fn(&M::Notice) -> bool,
    notice_copies: usize,
    may_read_clock: bool,
    omits_origins: bool,
    omits_older_peers: bool,
    can_expire: fn(M::Timer) -> bool,
    transmit: fn(&M::Message) -> M::Message,
}

/// An action of one node. Stateright explores it as a timeout, which may happen at any moment while it is possible.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum LocalAction<T> {
    /// A timer of the machine expires.
    Expire(T),
    /// The application makes the request at this index of [its list](MachineActor::with_requests).
    Request(usize),
    /// The next record becomes durable.
    Flush,
    /// The outputs that waited for durable records leave the node.
    Release,
    /// The machine receives the oldest entries that it has asked to read back.
    Load,
    /// The machine receives only this number of those entries.
    PartialLoad(usize),
    /// The machine receives its oldest message to itself.
    Loopback,
}

impl<M: Explorable> MachineActor<M> {
    /// A node that `recover` creates from its disk, at the first start and after each crash.
    #[must_use]
    pub fn new(
        recover: impl Fn(NodeId, &Image<M::Cell, M::Entry>) -> Result<M, RecoverError> + Send + Sync + 'static,
    ) -> Self
    where
        M::Message: Serialize + DeserializeOwned,
    {
        Self { transmit: decoded, ..Self::without_encoding(recover) }
    }

    /// As [`new`](Self::new), but messages arrive unchanged, without being encoded and decoded. This is for an event loop with its
    /// own encoding.
    #[must_use]
    pub fn without_encoding(
        recover: impl Fn(NodeId, &Image<M::Cell, M::Entry>) -> Result<M, RecoverError> + Send + Sync + 'static,
    ) -> Self {
        Self {
            recover: Arc::new(recover),
            first_disk: Image::default(),
            requests: |_| Vec::new(),
            is_retained: |_| false,
            notice_copies: NOTICE_COPIES_MIN,
            may_read_clock: false,
            omits_origins: false,
            omits_older_peers: false,
            can_expire: |_| true,
            transmit: Clone::clone,
        }
    }

    /// Sets the disk of the first start. By default it is empty.
    #[must_use]
    pub fn with_disk(self, first_disk: Image<M::Cell, M::Entry>) -> Self {
        Self { first_disk, ..self }
    }

    /// Lists the requests that the application may make next. By default there are none.
    #[must_use]
    pub fn with_requests(self, requests: fn(&ActorState<M>) -> Vec<M::Request>) -> Self {
        Self { requests, ..self }
    }

    /// Selects the notices that [`Storage::notices`] retains for properties. By default it retains none, since each adds states.
    ///
    /// It retains up to two equal notices. That shows a repetition, and keeps the model finite.
    #[must_use]
    pub fn with_notices(self, is_retained: fn(&M::Notice) -> bool) -> Self {
        Self { is_retained, ..self }
    }

    /// Retains up to `copies_max` equal notices, for a property that counts beyond two. It never retains fewer than two.
    #[must_use]
    pub fn with_repeated_notices(self, copies_max: usize) -> Self {
        Self { notice_copies: copies_max.max(NOTICE_COPIES_MIN), ..self }
    }

    /// Lets steps read the clock, which always shows zero. Nothing that depends on the time is then explored.
    #[must_use]
    pub fn with_frozen_clock(self) -> Self {
        Self { may_read_clock: true, ..self }
    }

    /// Lets a machine send although it has an [origin](Machine::origin), as Raft and CRDT replicas do. [`Machine::admit_message`] then
    /// receives `None`, so the model cannot show that the right messages are admitted. A world passes origins on.
    #[must_use]
    pub fn without_origins(self) -> Self {
        Self { omits_origins: true, ..self }
    }

    /// Lets a machine send messages that [`Machine::for_peer`] changes or drops for an older peer. Only their form for a peer with all
    /// capabilities is explored.
    #[must_use]
    pub fn without_older_peers(self) -> Self {
        Self { omits_older_peers: true, ..self }
    }

    /// Selects the timers that ever expire, to bound the model. By default all do.
    #[must_use]
    pub fn with_timers(self, can_expire: fn(M::Timer) -> bool) -> Self {
        Self { can_expire, ..self }
    }

    /// The actions that are possible in `state`.
    ///
    /// We offer them to stateright as timers. Stateright hashes the actors' timer sets back to back, without
    /// their lengths, so two states that differ only in which actor has a timer can be merged. The result
    /// must therefore depend only on `state`, which is part of the hash too.
    fn actions(&self, state: &ActorState<M>) -> Vec<LocalAction<M::Timer>> {
        let timers = state.ledger.timers().iter().map(|(timer, _)| timer);
        let mut actions: Vec<_> =
            timers.filter(|timer| (self.can_expire)(*timer)).map(LocalAction::Expire).collect();
        actions.extend((0..(self.requests)(state).len()).map(LocalAction::Request));
        actions.extend(state.ledger.has_pending().then_some(LocalAction::Flush));
        actions.extend((!state.outputs.is_empty()).then_some(LocalAction::Release));
        actions.extend((!state.loaded.is_empty()).then_some(LocalAction::Load));
        actions.extend(
            state
                .loaded
                .iter()
                .take(1)
                .flat_map(|(.., entries)| 1..entries.len())
                .map(LocalAction::PartialLoad),
        );
        actions.extend((!state.loopbacks.is_empty()).then_some(LocalAction::Loopback));
        actions
    }

    /// Performs the outputs that the ledger has released. A message to the node itself is queued instead of
    /// delivered, because a real event loop may process other inputs first.
    fn release(&self, state: &mut ActorState<M>, out: &mut Out<Self>) {
        while let Some(output) = state.outputs.pop_front() {
            match output {
                Output::Send { to, message } => self.send(state, to, message, out),
                Output::Loopback(message) => {
                    state.loopbacks.push_back(message);
                    if state.loopbacks.len() > LOOPBACKS_MAX {
                        state.loop_back();
                    }
                }
                Output::Notify(notice) if (self.is_retained)(&notice) => {
                    state.retain(notice, self.notice_copies);
                }
                Output::Notify(_) => {}
                Output::Load { log, from, upto } => state.read(log, from..=upto),
            }
        }
    }

    /// Puts `message` in flight, in its form for a peer of the same release. Fails the search if a real node could send more than that.
    fn send(&self, sender: &ActorState<M>, to: NodeId, message: M::Message, out: &mut Out<Self>) {
        assert!(
            self.omits_origins || sender.machine.origin().is_none(),
            "{} has an origin, which the message of an actor cannot carry to `admit_message`: check this machine in a world, or \
             call `without_origins` if no property depends on which messages are admitted",
            sender.id
        );
        let adapted = M::for_peer(message.clone(), M::CAPABILITIES);
        assert!(
            self.omits_older_peers || M::for_peer(message.clone(), Capabilities::NONE) == adapted,
            "{message:?} has another form for older peers, and each actor has all capabilities: check that form through a wrapper \
             around your machine that sends it, and call `without_older_peers`"
        );
        if let Some(message) = adapted {
            out.send(actor_id(to), (self.transmit)(&message));
        }
    }

    /// Prints what a model of actors leaves out, once for each type of machine. The user runs stateright, so we learn neither
    /// its properties nor its verdict.
    fn print_scope(&self) {
        let omissions = [
            (true, "the passing of time, and a crash within a record or between the outputs of one action"),
            (self.omits_origins, "the origins of messages"),
            (self.omits_older_peers, "the forms of messages for older peers"),
            (true, "whatever `within_boundary` and `with_timers` exclude"),
        ];
        let mut summary = ScopeSummary::default();
        for (_, omission) in omissions.into_iter().filter(|(applies, _)| *applies) {
            summary.note(format!("NOT JUDGED: {omission}"));
        }
        summary.print_once("a `MachineActor`", type_name::<M>(), &|| {
            "stateright checks the properties of its model".to_owned()
        });
    }

    /// Makes `next` the state of the actor, and updates its storage and its possible actions.
    fn advance(&self, state: &mut Cow<'_, ActorState<M>>, next: ActorState<M>, out: &mut Out<Self>) {
        // If nothing has changed, leave the `Cow` borrowed and issue no command. Stateright then recognises
        // the step as a no-op and skips it.
        if next == **state {
            return;
        }
        if !Arc::ptr_eq(&next.storage, &state.storage) {
            out.save(Arc::clone(&next.storage));
        }
        self.actions(state).into_iter().for_each(|action| out.cancel_timer(action));
        self.offer_actions(&next, out);
        *state = Cow::Owned(next);
    }

    fn offer_actions(&self, state: &ActorState<M>, out: &mut Out<Self>) {
        self.actions(state).into_iter().for_each(|action| out.set_timer(action, model_timeout()));
    }
}

impl<M: Explorable> Actor for MachineActor<M> {
    type Msg = M::Message;
    type Timer = LocalAction<M::Timer>;
    type State = ActorState<M>;
    type Storage = Arc<Storage<M>>;
    type Random = ();

    fn on_start(&self, id: Id, stored: &Option<Self::Storage>, out: &mut Out<Self>) -> ActorState<M> {
        let id = node_id(id);
        let storage = match stored {
            Some(stored) => stored.restarted(),
            None => {
                self.print_scope();
                Storage::new(self.first_disk.clone())
            }
        };
        let machine = (self.recover)(id, storage.disk()).unwrap_or_else(|error| {
            panic!("{id} does not recover: {error}; its disk is {:?}", storage.disk())
        });
        let mut state = ActorState::new(id, machine, storage, self.may_read_clock);
        state.step(Input::Start);
        self.release(&mut state, out);
        out.save(Arc::clone(&state.storage));
        self.offer_actions(&state, out);
        state
    }

    fn on_msg(
        &self,
        _: Id,
        state: &mut Cow<'_, ActorState<M>>,
        from: Id,
        message: M::Message,
        out: &mut Out<Self>,
    ) {
        let from = node_id(from);
        let mut next = ActorState::clone(state);
        if next.machine.admit_message(from, None, &message) {
            next.step(Input::Message { from, message });
            self.release(&mut next, out);
        }
        self.advance(state, next, out);
    }

    fn on_timeout(
        &self,
        _: Id,
        state: &mut Cow<'_, ActorState<M>>,
        action: &Self::Timer,
        out: &mut Out<Self>,
    ) {
        let mut next = ActorState::clone(state);
        match *action {
            LocalAction::Expire(timer) => next.expire(timer),
            LocalAction::Request(index) => {
                next.step(Input::Request((self.requests)(state).swap_remove(index)));
            }
            LocalAction::Flush => next.flush(),
            LocalAction::Release => {}
            LocalAction::Load => next.load(usize::MAX),
            LocalAction::PartialLoad(entries) => next.load(entries),
            LocalAction::Loopback => next.loop_back(),
        }
        if *action != LocalAction::Flush {
            self.release(&mut next, out);
        }
        // Stateright cancels a timer when it fires. Set it again, because `advance` updates the timers only
        // if the state has changed, and otherwise the action is still possible.
        out.set_timer(*action, model_timeout());
        self.advance(state, next, out);
    }
}

impl<M: Explorable> Debug for MachineActor<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MachineActor").field("first_disk", &self.first_disk).finish_non_exhaustive()
    }
}

/// The number of crashes of machines on the way to `state`. To allow two in a run, pass `|_, state| crashes(state) <= 2` to
/// `within_boundary`.
///
/// The model may wrap its machines in other actors. A crash of an actor without a machine is not counted.
#[must_use]
pub fn crashes<M: Explorable, A: Actor<Storage = Arc<Storage<M>>>, H>(state: &ActorModelState<A, H>) -> u64 {
    let actors = state.actor_storages.iter().zip(&state.crashed);
    actors.filter_map(|(storage, is_down)| Some(storage.as_ref()?.starts() - 1 + u64::from(*is_down))).sum()
}

/// `message` as its receiver decodes it. Fails the search if it does not decode.
fn decoded<T: Debug + Serialize + DeserializeOwned>(message: &T) -> T {
    transmitted(message).unwrap_or_else(|error| {
        panic!(
            "{message:?} cannot be encoded and decoded: {error}. If your event loop has its own encoding, create the actor \
             with `without_encoding`"
        )
    })
}

fn node_id(id: Id) -> NodeId {
    NodeId(usize::from(id) as u64)
}

/// Converts a node id to an actor id. The actor need not exist, because stateright never delivers a message
/// to an unknown actor.
fn actor_id(id: NodeId) -> Id {
    Id::from(usize::try_from(id.0).unwrap_or(usize::MAX))
}
