//! A replica and a client that also accept the requests of operators, so that a group can replace its members.

use alloc::vec::Vec;
use core::convert::identity;

use super::{GroupClient, Notice, OnRaft, Replicated};
use crate::durable::{DurableState, Image, Recover, RecoverError};
use crate::id::{LogId, NodeId, RequestId};
use crate::machine::{Capabilities, Context, EffectOf, InnerContext, Input, InputOf, Machine, Origin};
use crate::raft::{self, ChangeError, MemberChange, Position, Refusal};

/// The request id under which we pass an operator's request (an `Order`) to Raft. Only one is pending at a
/// time, so a constant will do.
pub(super) const ORDER: RequestId = RequestId(3);

/// An [`OnRaft`] replica or a [`GroupClient`] that also accepts requests of operators: [`Request`] or [`ClientRequest`].
///
/// Its configuration, messages, notices and disk are those of `N`. So a node can be restarted as either type.
///
/// # Replacing a replica
/// 1. Start the new replica with an empty list of voters. It reports its store by [`Notice::Joining`].
/// 2. Give each client the old and the new replicas ([`ClientRequest::SetReplicas`]), and the transport their addresses.
/// 3. At the leader, request [`MemberChange::Add`] and [`MemberChange::Promote`] with `replaces`.
/// 4. Once [`Notice::MembersChanged`] shows the old replica as removed, stop it, and remove it from the clients.
///
/// A client that lacks the leader in its list waits, as in a partition. A removed replica in the list does no harm.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub struct Managed<N>(N);

/// A request to a [`Managed`] replica. One request of an operator may be pending at a time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Request<R> {
    /// A request to the machine.
    Inner(R),
    /// As [`raft::Request::ChangeMembers`], at the leader. Answered by [`Notice::Done`] once its first entry is committed, or by
    /// [`Notice::Refused`] or [`Notice::Interrupted`]. A change of the voters first waits up to `disk_timeout` for their new majority:
    /// see [`ChangeError::NoLiveMajority`].
    ChangeMembers {
        /// Correlates the answer.
        id: RequestId,
        /// The changes.
        changes: Vec<MemberChange>,
    },
    /// As [`raft::Request::TransferLeadership`], at the leader: for example before it stops, to one of its
    /// [successors](raft::Raft::successors). Answered by [`Notice::Done`] or [`Notice::Refused`].
    TransferLeadership {
        /// Correlates the answer.
        id: RequestId,
        /// The next leader.
        to: NodeId,
    },
    /// Prepares a graceful stop, at any replica. Until its restart, it refuses requests with [`Notice::NotLeader`]. A leader first
    /// commits and answers its earlier steps, and then transfers the leadership. [`Notice::Retired`] follows, once.
    Retire,
    /// The store cannot read this entry: see [`Machine::damage_request`]. The replica replaces it by a snapshot. If its memory lacks
    /// the content too, [`Notice::RecoveryFailed`] follows, and you must stop the node. Because of that duty, no driver sends this
    /// request to a plain `Managed`.
    Damaged {
        /// The log.
        #[cfg_attr(feature = "check", permute(skip))]
        log: LogId,
        /// The index in it.
        index: u64,
    },
}

/// A request to a [`Managed`] client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum ClientRequest<R> {
    /// A request to the machine.
    Inner(R),
    /// Replaces [`Group::replicas`](super::Group::replicas), without an answer. The list is not durable: change the configuration
    /// for the next start as well.
    SetReplicas(Vec<NodeId>),
}

/// An operator's membership change or leadership transfer that we have passed to Raft and not answered yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Order {
    pub(super) id: RequestId,
    /// For a membership change, the position of its first log entry, once Raft has accepted it.
    pub(super) entry: Option<Position>,
}

impl<N> Managed<N> {
    /// Wraps a replica or a client.
    pub const fn new(node: N) -> Self {
        Self(node)
    }

    /// The replica or the client.
    pub const fn node(&self) -> &N {
        &self.0
    }
}

impl<M: Replicated> Managed<OnRaft<M>> {
    /// Like [`Machine::admit_message`], for a message of an outer layer that only replicas of this group may
    /// send.
    #[allow(dead_code, reason = "each outer layer is a feature")]
    pub(crate) fn admit_replica(&mut self, from: NodeId, origin: Option<Origin>) -> bool {
        self.0.applier.raft.admit_sender(from, origin, None)
    }

    /// The machine, while this replica leads. Changes made through this are not replicated, so touch only
    /// volatile state.
    #[cfg(feature = "saga")]
    pub(crate) fn machine_mut(&mut self) -> Option<&mut M> {
        self.0.leadership.as_mut().map(|life| &mut life.machine)
    }

    /// Sets whether this replica has recently given up the leadership because its calls kept failing (see
    /// `yielding.rs`). If so, it hides its election priority, so that the leadership is not handed straight
    /// back.
    #[cfg(any(feature = "commit", feature = "saga"))]
    pub(crate) fn set_yielded(&mut self, has_yielded: bool) {
        self.0.applier.hides_priority = has_yielded || self.0.corrupt || self.0.is_retiring();
    }
}

/// Implements the items of [`Machine`] that `Managed` simply forwards to the wrapped `$node`.
macro_rules! like {
    ($node:ty) => {
        type Config = <$node as Machine>::Config;
        type Message = <$node as Machine>::Message;
        type Timer = <$node as Machine>::Timer;
        type Cell = <$node as Machine>::Cell;
        type Entry = <$node as Machine>::Entry;
        type Notice = <$node as Machine>::Notice;

        const CAPABILITIES: Capabilities = <$node>::CAPABILITIES;

        fn for_peer(message: Self::Message, peer: Capabilities) -> Option<Self::Message> {
            <$node>::for_peer(message, peer)
        }

        fn configured_node(config: &Self::Config) -> Option<NodeId> {
            <$node>::configured_node(config)
        }

        fn seed_config(config: &mut Self::Config, seed: u64) {
            <$node>::seed_config(config, seed);
        }

        fn fit_to_messages(
            config: &mut Self::Config,
            max_bytes: usize,
        ) -> Result<(), crate::config::ConfigError> {
            <$node>::fit_to_messages(config, max_bytes)
        }

        fn member_address(&self, node: NodeId) -> Option<&[u8]> {
            self.0.member_address(node)
        }

        fn origin(&self) -> Option<Origin> {
            self.0.origin()
        }

        fn admit_message(&mut self, from: NodeId, origin: Option<Origin>, message: &Self::Message) -> bool {
            self.0.admit_message(from, origin, message)
        }

        fn is_urgent(message: &Self::Message) -> bool {
            <$node>::is_urgent(message)
        }
    };
}

impl<M: Replicated> Machine for Managed<OnRaft<M>> {
    type Request = Request<M::Request>;
    like!(OnRaft<M>);

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let cx =
            &mut InnerContext::new(cx, |effect: EffectOf<Self>, cx| cx.emit(effect)).with_encoding(identity);
        match split::<OnRaft<M>, _>(input) {
            Ok(input) => self.0.step(input, cx),
            Err(Request::Inner(request)) => self.0.step(Input::Request(request), cx),
            Err(Request::ChangeMembers { id, changes }) => {
                self.0.begin_order(id, raft::Request::ChangeMembers { id: ORDER, changes }, cx);
            }
            Err(Request::TransferLeadership { id, to }) => {
                self.0.begin_order(id, raft::Request::TransferLeadership { id: ORDER, to }, cx);
            }
            Err(Request::Retire) => self.0.retire(cx),
            Err(Request::Damaged { log, index }) => self.0.on_damaged(log, index, cx),
        }
    }
}

impl<M: Machine<Message: Clone>, C: PartialEq> Machine for Managed<GroupClient<M, C>> {
    type Request = ClientRequest<M::Request>;
    like!(GroupClient<M, C>);

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let cx =
            &mut InnerContext::new(cx, |effect: EffectOf<Self>, cx| cx.emit(effect)).with_encoding(identity);
        match split::<GroupClient<M, C>, _>(input) {
            Ok(input) => self.0.step(input, cx),
            Err(ClientRequest::Inner(request)) => self.0.step(Input::Request(request), cx),
            Err(ClientRequest::SetReplicas(replicas)) => self.0.set_replicas(replicas),
        }
    }
}

/// Returns a request as `Err`, for the wrapper to handle, and any other input as `Ok`, converted for the
/// wrapped node.
fn split<N: Machine, R>(input: Input<N::Message, N::Timer, R, N::Entry>) -> Result<InputOf<N>, R> {
    match input {
        Input::Start => Ok(Input::Start),
        Input::Message { from, message } => Ok(Input::Message { from, message }),
        Input::Timer(timer) => Ok(Input::Timer(timer)),
        Input::Loaded { log, from, entries } => Ok(Input::Loaded { log, from, entries }),
        Input::Request(request) => Err(request),
    }
}

impl<N: Recover> Recover for Managed<N>
where
    Self: Machine<Config = N::Config, Cell = N::Cell, Entry = N::Entry>,
{
    fn recover(
        config: N::Config,
        stored: &(impl DurableState<N::Cell, N::Entry> + ?Sized),
        applied: u64,
    ) -> Result<Self, RecoverError> {
        N::recover(config, stored, applied).map(Self)
    }

    fn check_durable_state(&self, image: &Image<N::Cell, N::Entry>) -> Result<(), &'static str> {
        self.0.check_durable_state(image)
    }
}

impl<M: Replicated> OnRaft<M> {
    fn begin_order(
        &mut self,
        id: RequestId,
        request: raft::Request<super::ChangeOf<M>>,
        cx: &mut impl Context<Self>,
    ) {
        let machine = self.config.machine_id;
        let adds_machine = matches!(&request, raft::Request::ChangeMembers { changes, .. }
            if changes.iter().any(|change| matches!(change, MemberChange::Add { node, .. } if *node == machine)));
        let reason = if adds_machine {
            ChangeError::AlreadyAMember(machine)
        } else if self.order.is_some() {
            ChangeError::InProgress
        } else {
            self.order = Some(Order { id, entry: None });
            self.applier.request(request, cx);
            return self.process_events(cx);
        };
        // A refusal only says that nothing changed, so it need not wait for an fsync.
        cx.notify_immediate(Notice::Refused { id, reason: Refusal::MemberChange(reason) });
    }

    /// Answers a pending membership change once its entry is committed, or once we no longer lead the term
    /// that proposed it.
    pub(super) fn continue_order(&mut self, cx: &mut impl Context<Self>) {
        let Some(Order { id, entry: Some(Position { term, index }) }) = self.order else { return };
        let (raft, is_leader) = (self.raft(), self.is_leader_in(term));
        if index <= raft.commit() && (is_leader || raft.term_at(index) == Some(term)) {
            self.order = None;
            cx.notify(Notice::Done { id });
        } else if !is_leader {
            self.order = None;
            // `Interrupted` only says that the result is unknown, so it need not wait for an fsync.
            cx.notify_immediate(Notice::Interrupted { id });
        }
    }
}
