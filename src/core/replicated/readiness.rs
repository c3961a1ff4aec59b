//! The readiness of a replica in your own event loop: whether it can serve requests, or what it waits for.

use core::fmt;

use super::health::Vitals;
use super::watch::Watch;
use super::{Member, Message, Notice, Operation, Replica, Request, StateMachine, Timer};
use crate::config::ConfigError;
use crate::durable::{DurableState, Image, Recover, RecoverError};
use crate::id::{LogId, NodeId};
use crate::machine::{
    Capabilities, Context, Effect, EffectOf, InnerContext, Input, InputOf, Machine, Origin,
};
use crate::raft;
use crate::time::Time;

pub use super::health::Condition;

/// A [`Replica`] that also answers a readiness probe, by the rules of the driver's services.
///
/// Run it in place of the replica. It has the same configuration, requests, messages and records, so it opens the
/// same store and joins the same cluster. It sends [`Request::CatchUp`] at its start.
///
/// A replica alone cannot answer, because its own commit index ends with its log. How far it lags shows only in the
/// leader's messages, and in the time that it takes to apply them. This machine observes both.
///
/// ```
/// use quorate::node::WireNode;
/// use quorate::replicated::{StateMachine, readiness::WatchedReplica};
///
/// /// The status and the body of an HTTP probe.
/// fn probe<S: StateMachine>(node: &WireNode<WatchedReplica<S>>) -> (u16, String) {
///     let status = if node.machine().is_ready() { 200 } else { 503 };
///     (status, node.machine().condition().to_string())
/// }
/// ```
///
/// # What only your loop knows
/// The condition is that of the latest step, so poll the node before you ask. A machine sees neither a stalled loop,
/// nor a write that hangs, nor its connections. In particular, a ready follower that can no longer send stays ready
/// while it receives its leader's heartbeats.
pub struct WatchedReplica<S: StateMachine> {
    replica: Replica<S>,
    watch: Watch,
    vitals: Vitals,
}

impl<S: StateMachine> WatchedReplica<S> {
    /// Wraps a replica that has taken no step yet, such as that of [`Replica::recover_with`].
    #[must_use]
    pub fn new(replica: Replica<S>) -> Self {
        let vitals = Watch::first_vitals(&replica, Time::ZERO);
        Self { replica, watch: Watch::default(), vitals }
    }

    /// Whether the replica has a leader and a current state. See [`Condition::Ready`] for the limit of this answer.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        *self.condition() == Condition::Ready
    }

    /// Whether the replica is ready, or what it waits for. One that has [halted](Replica::halt) is `Stopped`.
    /// `Joining` names no store here: take it from [`raft::Notice::Joining`], which waits until the store is durable.
    #[must_use]
    pub const fn condition(&self) -> &Condition {
        &self.vitals.condition
    }

    /// The replica.
    #[must_use]
    pub const fn replica(&self) -> &Replica<S> {
        &self.replica
    }

    fn step_replica(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let Self { replica, watch, .. } = self;
        let observed = InnerContext::new(cx, |effect: EffectOf<Self>, cx| {
            if let Effect::Notify { notice: Notice::Raft(notice), .. } = &effect {
                watch.on_notice(notice);
            }
            cx.emit(effect);
        });
        replica.step(input, &mut observed.with_encoding(|message| message));
    }
}

impl<S: StateMachine> Machine for WatchedReplica<S> {
    type Config = Member;
    type Message = Message;
    type Timer = Timer;
    type Request = Request<S::Command, S::Query>;
    type Cell = raft::Cell;
    type Entry = raft::Entry<Operation>;
    type Notice = Notice<S::Response, S::Answer>;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        if let Input::Message { from, message } = &input {
            self.watch.on_message(*from, message, self.replica.raft(), cx.now());
        }
        let is_start = matches!(input, Input::Start);
        self.step_replica(input, cx);
        // A restarted node cannot tell by itself which commits it has missed. `CatchUp` asks the leader for a
        // read index, and we are not ready until we have applied it.
        if is_start {
            self.step_replica(Input::Request(Request::CatchUp), cx);
        }
        self.watch.publish(&self.replica, cx.now(), &mut self.vitals);
        // A halted replica ignores its timers, so its Raft node would never forget its leader, and we could
        // report `Ready` for ever.
        if self.replica.halt().is_some() {
            self.vitals.condition = Condition::Stopped;
        }
    }

    const CAPABILITIES: Capabilities = Replica::<S>::CAPABILITIES;

    fn for_peer(message: Message, peer: Capabilities) -> Option<Message> {
        Replica::<S>::for_peer(message, peer)
    }

    fn configured_node(member: &Member) -> Option<NodeId> {
        Replica::<S>::configured_node(member)
    }

    fn fit_to_messages(member: &mut Member, max_bytes: usize) -> Result<(), ConfigError> {
        Replica::<S>::fit_to_messages(member, max_bytes)
    }

    fn space_request(used_bytes: u64, free_bytes: u64) -> Option<Self::Request> {
        Replica::<S>::space_request(used_bytes, free_bytes)
    }

    fn damage_request(log: LogId, index: u64) -> Option<Self::Request> {
        Replica::<S>::damage_request(log, index)
    }

    fn is_urgent(message: &Message) -> bool {
        Replica::<S>::is_urgent(message)
    }

    fn member_address(&self, node: NodeId) -> Option<&[u8]> {
        self.replica.member_address(node)
    }

    fn origin(&self) -> Option<Origin> {
        self.replica.origin()
    }

    fn admit_message(&mut self, from: NodeId, origin: Option<Origin>, message: &Message) -> bool {
        self.replica.admit_message(from, origin, message)
    }
}

impl<S: StateMachine + Default> Recover for WatchedReplica<S> {
    fn recover(
        member: Member,
        stored: &(impl DurableState<Self::Cell, Self::Entry> + ?Sized),
        applied: u64,
    ) -> Result<Self, RecoverError> {
        Replica::recover(member, stored, applied).map(Self::new)
    }

    fn check_durable_state(&self, image: &Image<Self::Cell, Self::Entry>) -> Result<(), &'static str> {
        self.replica.check_durable_state(image)
    }
}

impl<S: StateMachine> fmt::Debug for WatchedReplica<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchedReplica").field("condition", self.condition()).finish_non_exhaustive()
    }
}
