//! The members, health and events of a node that runs a machine [on Raft](crate::on_raft), such as sagas.
//!
//! An adapter wraps its machine in [`Watched`], passes the replica's notices to the [`ClusterMonitor`], and
//! gives operators the [`ClusterHandle`].
#![allow(dead_code, reason = "each adapter uses a part, and each is a feature")]

use core::convert::identity;
use core::fmt;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::health::answered_connections;
use super::members::View;
use super::reply::{Promise, Untyped, Value};
use super::{Event, Health, Location, Member, Reply};
use crate::driver::event_loop::Driven;
use crate::driver::event_loop::disk::DiskState;
use crate::driver::event_loop::error::{NodeError, RequestError};
use crate::driver::event_loop::inbox::Stop;
use crate::driver::event_loop::node::{Handle, Shared};
use crate::driver::network::options::Options;
use crate::driver::network::peers::Directory;
use crate::driver::runtime::metrics::Counters;
use crate::driver::runtime::monitor::{Channel, block_on};
use crate::driver::runtime::{Callers, Runtime, lock};
use crate::id::{LogId, NodeId, RequestId};
use crate::internal::InnerContext;
use crate::internal::on_raft::PULSE;
use crate::internal::replicated::{AddressBook, Vitals, Watch};
use crate::machine::{Capabilities, Context, Effect, EffectOf, Input, InputOf, Machine, Origin};
use crate::on_raft::{ChangeOf, Notice, OnRaft, Replicated};
use crate::raft::{self, MemberChange, Refusal, Role, StoreId};
use crate::replicated::{Cause, Error, Operation};
use crate::time::{Delay, Time};

/// The most events that wait for the application.
const EVENTS_MAX: usize = 1024;
/// The most membership changes and leadership transfers that may wait for a reply. A few are enough, because
/// the replica carries out only one at a time.
const CHANGES_MAX: usize = 16;

/// One node's view of its cluster, for operators: members, health and events. Clones refer to the same node.
///
/// The methods equal those of a [`Service`](super::Service). A node that is not replicated is ready while it runs, and has no members.
///
/// `E` is the type of the node's events. Sagas have their own, `sagas::Event`.
#[derive(Clone)]
pub struct ClusterHandle<E = Event> {
    state: Arc<State>,
    events: Arc<Channel<E>>,
    node: Arc<dyn Fn() -> Activity + Send + Sync>,
    change: Arc<Change>,
}

type Change = dyn Fn(RequestId, Order) -> Result<(), Cause> + Send + Sync;

/// The request of an operator.
enum Order {
    Members(Vec<MemberChange>),
    Leader(NodeId),
}

/// What the driver knows about a node.
struct Activity {
    is_stopping: bool,
    counters: Arc<Counters>,
    disk: Arc<DiskState>,
    peers: Arc<dyn Directory>,
}

/// The state that the event loop shares with the handles.
struct State {
    health: Mutex<(Watch, Vitals)>,
    /// `None` if the node is not replicated.
    view: Option<Mutex<View>>,
    changes: Mutex<Callers<Promise>>,
    runtime: Runtime,
    #[cfg(feature = "tls")]
    tls: Option<crate::driver::network::tls::Tls>,
}

impl<E> ClusterHandle<E> {
    /// Whether this node is ready or what it waits for, and what it knows about each member. It never waits for the node.
    #[must_use]
    pub fn health(&self) -> Health {
        let Activity { is_stopping, counters, disk, peers } = (self.node)();
        let joining = self.joining_store();
        let vitals = lock(&self.state.health).1.read(self.state.runtime.now(), is_stopping, joining);
        let vitals = vitals.with_connections(|leader| peers.unanswered_for(leader));
        let mut health = Health::new(vitals, counters.snapshot());
        health.peers = if self.state.view.is_some() { answered_connections(&*peers) } else { peers.health() };
        #[cfg(feature = "tls")]
        let health = health.with_tls(self.state.tls.as_ref());
        health.with_disk(&disk, None)
    }

    /// The members, as far as this node knows. Empty while it waits to join.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        self.state.view.as_ref().map(|view| lock(view).members()).unwrap_or_default()
    }

    /// The store to name in [`MemberChange::Add`], while this node waits to join. It is known shortly after the start.
    #[must_use]
    pub fn joining_store(&self) -> Option<StoreId> {
        lock(self.state.view.as_ref()?).book.joining
    }

    /// Changes the members, at the leader. Write each address with [`Location::to_bytes`]. The reply arrives once the first entry is
    /// committed; [`members`](Self::members) shows the progress of a promotion.
    pub fn change_members(&self, changes: impl IntoIterator<Item = MemberChange>) -> Reply<()> {
        self.order(Order::Members(changes.into_iter().collect()))
    }

    /// Transfers the leadership of this node to another voter. The reply arrives once `to` leads.
    ///
    /// A leader of sagas first waits for its running steps, as in a graceful stop. It never interrupts one that runs at most once:
    /// after 30 s of waiting for such a step, it refuses with [`Refusal::TimedOut`]. A coordinator of transactions does not wait, so
    /// its undecided transactions abort.
    pub fn transfer_leadership(&self, to: NodeId) -> Reply<()> {
        self.order(Order::Leader(to))
    }

    fn order(&self, order: Order) -> Reply<()> {
        self.submit(order).unwrap_or_else(|cause| Untyped::ready(Err(Error::NotApplied(cause)))).typed()
    }

    fn submit(&self, mut order: Order) -> Result<Untyped, Cause> {
        if let (Some(view), Order::Members(changes)) = (&self.state.view, &mut order) {
            *changes = lock(view).with_addresses(core::mem::take(changes)).map_err(Cause::Refused)?;
        }
        let (promise, reply) = Untyped::new(None, true);
        let inserted = lock(&self.state.changes).insert(promise);
        let id = inserted.map_err(|(_, reason)| reason.pick(Cause::Full, Cause::Stopped))?;
        if let Err(cause) = (self.change)(id, order) {
            self.state.reply(id, Err(Error::NotApplied(cause)));
        }
        Ok(reply)
    }

    /// Blocks until the next event, and takes it. `None` once the node has stopped and all events were taken. The application
    /// may ignore events: only the latest 1,024 are retained.
    #[must_use]
    pub fn next_event(&self) -> Option<E> {
        block_on(self.next_event_async())
    }

    /// As [`next_event`](Self::next_event), for asynchronous code.
    pub async fn next_event_async(&self) -> Option<E> {
        self.events.pop().await
    }
}

impl<E> fmt::Debug for ClusterHandle<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterHandle").finish_non_exhaustive()
    }
}

impl State {
    fn reply(&self, id: RequestId, result: Result<(), Error>) {
        let promise = lock(&self.changes).remove(id);
        if let Some(promise) = promise {
            promise.complete(result.map(Value::new));
        }
    }

    fn publish<M: Replicated>(&self, replica: &OnRaft<M>, now: Time) {
        let (watch, vitals) = &mut *lock(&self.health);
        watch.publish_on_raft(replica, now, vitals);
        vitals.at = self.runtime.now();
    }
}

/// An adapter's type of events. It can express those that every replica reports.
pub(in crate::driver) trait ClusterEvent {
    const REGISTERING: Self;
    const SNAPSHOT_FAILED: Self;

    fn of_raft(notice: raft::Notice<Operation>) -> Self;

    fn log(&self);
}

impl ClusterEvent for Event {
    const REGISTERING: Self = Self::Registering;
    const SNAPSHOT_FAILED: Self = Self::SnapshotFailed;

    fn of_raft(notice: raft::Notice<Operation>) -> Self {
        Self::Raft(notice)
    }

    fn log(&self) {
        Self::log(self);
    }
}

/// The event loop's side of a [`ClusterHandle`], which publishes health and events. Drop it when the node
/// stops.
pub(in crate::driver) struct ClusterMonitor<E = Event> {
    state: Arc<State>,
    events: Arc<Channel<E>>,
}

impl<E: ClusterEvent> ClusterMonitor<E> {
    /// For a node that is not replicated.
    pub(in crate::driver) fn alone(options: &Options) -> Self {
        Self::new(options, None)
    }

    fn new(options: &Options, view: Option<View>) -> Self {
        let state = Arc::new(State {
            health: Mutex::new((Watch::default(), Vitals::alone(options.identity, options.runtime.now()))),
            view: view.map(Mutex::new),
            changes: Mutex::new(Callers::new(CHANGES_MAX)),
            runtime: options.runtime.clone(),
            #[cfg(feature = "tls")]
            tls: options.tls.clone(),
        });
        Self { state, events: Arc::new(Channel::new()) }
    }

    pub(in crate::driver) fn handle(&self) -> Unattached<E> {
        Unattached { state: Arc::clone(&self.state), events: Arc::clone(&self.events) }
    }

    pub(in crate::driver) fn report(&self, event: E) {
        event.log();
        self.events.push(event, EVENTS_MAX);
    }

    /// Handles the notices that concern operators, and ignores the others.
    pub(in crate::driver) fn on_notice<R, N, Mc: Driven>(&self, notice: &Notice<R, N>, node: &Shared<Mc>) {
        let state = &self.state;
        let Some(view) = &state.view else { return };
        let of_raft = match *notice {
            Notice::MembersChanged { ref members } => {
                if let Err(error) = lock(view).follow(Arc::clone(members), &node.peers) {
                    node.inbox.stop(Stop::Failed(NodeError::Halted(Arc::new(error))));
                }
                raft::Notice::MembersChanged { members: Arc::clone(members) }
            }
            Notice::Joining { store } => {
                lock(view).book.joining = Some(store);
                raft::Notice::Joining { store }
            }
            Notice::LeaderChanged { term, leader } => raft::Notice::LeaderChanged { term, leader },
            Notice::Rejected { from, reason } => raft::Notice::Rejected { from, reason },
            Notice::NotRegistered { peer, reason } => raft::Notice::NotRegistered { peer, reason },
            Notice::LostEntries { peer, acknowledged, intact } => {
                raft::Notice::LostEntries { peer, acknowledged, intact }
            }
            Notice::LongMessagesLost { peer } => raft::Notice::LongMessagesLost { peer },
            Notice::SnapshotFailed => return self.report(E::SNAPSHOT_FAILED),
            Notice::RecoveryFailed(ref cause) => {
                // If corruption has caused the failure, report the store's error instead, because it names
                // the file.
                let disk = &node.disk;
                let damage = disk.error_in(None, &raft::CHUNKS).or_else(|| disk.error_in(None, &[raft::LOG]));
                let halted = || NodeError::Halted(Arc::new(cause.clone()));
                return node.inbox.stop(Stop::Failed(damage.map_or_else(halted, NodeError::Store)));
            }
            Notice::Done { id } => return state.reply(id, Ok(())),
            Notice::Refused { id, reason } => {
                return state.reply(id, Err(Error::NotApplied(Cause::Refused(reason))));
            }
            Notice::Interrupted { id } => {
                return state.reply(id, Err(Error::Unknown(Cause::LeadershipEnded)));
            }
            _ => return,
        };
        lock(&state.health).0.observer.on_notice(&of_raft);
        self.report(E::of_raft(of_raft));
    }
}

impl<E> Drop for ClusterMonitor<E> {
    fn drop(&mut self) {
        lock(&self.state.health).1.is_stopped = true;
        let changes = lock(&self.state.changes).close();
        changes.for_each(|promise| promise.complete(Err(Error::Unknown(Cause::Stopped))));
        self.events.close();
    }
}

/// A [`ClusterHandle`] whose node has not started yet.
pub(in crate::driver) struct Unattached<E> {
    state: Arc<State>,
    events: Arc<Channel<E>>,
}

impl<E> Unattached<E> {
    pub(in crate::driver) fn attach<N: Clustered>(self, handle: &Handle<Watched<N>>) -> ClusterHandle<E> {
        let weak = Arc::downgrade(&self.state);
        handle.shared.peers.set_dial_rule(Arc::new(move |peer, unanswered_for| {
            weak.upgrade().is_none_or(|state| lock(&state.health).1.dials(peer, unanswered_for))
        }));
        let node = handle.clone();
        let change = move |id, order| {
            let request = match order {
                Order::Members(changes) => N::change_members(id, changes),
                Order::Leader(to) => N::transfer_leadership(id, to),
            };
            node.request(request).map_err(|error| match error {
                RequestError::Full(_) => Cause::Full,
                RequestError::Stopped(_) => Cause::Stopped,
            })
        };
        ClusterHandle { change: Arc::new(change), ..self.attach_alone(handle) }
    }

    pub(in crate::driver) fn attach_alone<Mc: Driven>(self, handle: &Handle<Mc>) -> ClusterHandle<E> {
        let node = handle.clone();
        ClusterHandle {
            state: self.state,
            events: self.events,
            node: Arc::new(move || Activity {
                is_stopping: node.is_stopping(),
                counters: Arc::clone(&node.shared.counters),
                disk: Arc::clone(&node.shared.disk),
                peers: Arc::clone(&node.shared.peers),
            }),
            change: Arc::new(|_, _| Err(Cause::Refused(Refusal::NotAVoter))),
        }
    }
}

/// A machine that contains an `OnRaft` replica, which `Watched` can then observe.
pub(in crate::driver) trait Clustered: Driven {
    /// The machine that Raft replicates.
    type Inner: Replicated;

    fn replica(&self) -> &OnRaft<Self::Inner>;

    fn raft_message(message: &Self::Message) -> Option<&raft::Message<ChangeOf<Self::Inner>>>;

    fn change_members(id: RequestId, changes: Vec<MemberChange>) -> Self::Request;

    fn transfer_leadership(id: RequestId, to: NodeId) -> Self::Request;
}

/// Runs `N` unchanged, and publishes its health.
pub(in crate::driver) struct Watched<N> {
    pub(in crate::driver) machine: N,
    state: Arc<State>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::driver) enum WatchedTimer<T> {
    Inner(T),
    Pulse,
}

impl<N: Clustered> Watched<N> {
    /// `nodes` are the addresses in the setup, including that of this node.
    pub(in crate::driver) fn new<E: ClusterEvent>(
        machine: N,
        nodes: BTreeMap<NodeId, Location>,
        options: &Options,
    ) -> (Self, ClusterMonitor<E>) {
        let raft = machine.replica().raft();
        let is_hosted = false;
        let book = AddressBook::new(raft.id(), nodes, Arc::clone(raft.membership()), is_hosted);
        let monitor = ClusterMonitor::new(options, Some(View::new(book)));
        monitor.state.publish(machine.replica(), Time::ZERO);
        if matches!(raft.role(), Role::Registering { .. }) {
            monitor.report(E::REGISTERING);
        }
        (Self { machine, state: Arc::clone(&monitor.state) }, monitor)
    }

    fn lift(effect: EffectOf<N>) -> EffectOf<Self> {
        match effect {
            Effect::Persist(record) => Effect::Persist(record),
            Effect::Send { to, message, release } => Effect::Send { to, message, release },
            Effect::SetTimer { timer, after } => {
                Effect::SetTimer { timer: WatchedTimer::Inner(timer), after }
            }
            Effect::CancelTimer(timer) => Effect::CancelTimer(WatchedTimer::Inner(timer)),
            Effect::Notify { notice, release } => Effect::Notify { notice, release },
            Effect::Load { log, from, upto } => Effect::Load { log, from, upto },
        }
    }
}

impl<N: Clustered> Machine for Watched<N> {
    type Config = ();
    type Message = N::Message;
    type Timer = WatchedTimer<N::Timer>;
    type Request = N::Request;
    type Cell = N::Cell;
    type Entry = N::Entry;
    type Notice = N::Notice;

    const CAPABILITIES: Capabilities = N::CAPABILITIES;

    fn for_peer(message: N::Message, peer: Capabilities) -> Option<N::Message> {
        N::for_peer(message, peer)
    }

    fn damage_request(log: LogId, index: u64) -> Option<N::Request> {
        N::damage_request(log, index)
    }

    fn origin(&self) -> Option<Origin> {
        self.machine.origin()
    }

    fn admit_message(&mut self, from: NodeId, origin: Option<Origin>, message: &N::Message) -> bool {
        let is_admitted = self.machine.admit_message(from, origin, message);
        if let Some(message) = N::raft_message(message) {
            let raft = self.machine.replica().raft();
            lock(&self.state.health).0.observer.on_raft_admission(from, message, is_admitted, raft);
        }
        is_admitted
    }

    fn is_urgent(message: &N::Message) -> bool {
        N::is_urgent(message)
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        if matches!(input, Input::Start | Input::Timer(WatchedTimer::Pulse)) {
            cx.set_timer(WatchedTimer::Pulse, Delay::exactly(PULSE));
        }
        let input = match input {
            Input::Start => Input::Start,
            Input::Message { from, message } => {
                let raft = self.machine.replica().raft();
                lock(&self.state.health).0.observer.on_raft_message(
                    from,
                    N::raft_message(&message),
                    raft,
                    cx.now(),
                );
                Input::Message { from, message }
            }
            Input::Timer(WatchedTimer::Inner(timer)) => Input::Timer(timer),
            Input::Timer(WatchedTimer::Pulse) => return self.state.publish(self.machine.replica(), cx.now()),
            Input::Request(request) => Input::Request(request),
            Input::Loaded { log, from, entries } => Input::Loaded { log, from, entries },
        };
        // Don't publish the health after a request. Requests are the most frequent input, and a message or
        // timer that does publish it follows soon.
        let is_request = matches!(input, Input::Request(_));
        let inner = InnerContext::new(cx, |effect: EffectOf<N>, cx| cx.emit(Self::lift(effect)));
        self.machine.step(input, &mut inner.with_encoding(identity));
        if !is_request {
            self.state.publish(self.machine.replica(), cx.now());
        }
    }
}
