//! A client of the group: a machine that sees all replicas as one node.

use alloc::vec::Vec;
use core::marker::PhantomData;

use super::Group;
use super::api::Message;
use crate::durable::{DurableState, Image, Recover, RecoverError};
use crate::id::NodeId;
use crate::machine::{
    Capabilities, Context, Effect, EffectOf, InnerContext, Input, InputOf, Machine, Origin,
};
use crate::shared::Shared;

/// Machine `M`, to which a group of replicas is one node. What `M` sends to that node goes to all replicas, and a
/// message from any replica comes from that node. `C` is the command of the replicas' log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub struct GroupClient<M, C> {
    machine: M,
    // Skipping `group` is correct only for a permutation that maps replicas to replicas.
    #[cfg_attr(feature = "check", permute(skip))]
    group: Shared<Group>,
    #[cfg_attr(feature = "check", permute(skip))]
    commands: PhantomData<fn() -> C>,
}

impl<M, C> GroupClient<M, C> {
    /// Wraps `machine`, so that it communicates with `group`.
    #[must_use]
    pub fn new(machine: M, group: Group) -> Self {
        Self { machine, group: Shared(group.into()), commands: PhantomData }
    }

    /// The group, as this client knows it.
    #[must_use]
    pub fn group(&self) -> &Group {
        &self.group
    }

    pub(super) fn set_replicas(&mut self, replicas: Vec<NodeId>) {
        self.group = Shared(Group { replicas: replicas.into(), ..*self.group }.into());
    }

    /// The machine itself.
    #[must_use]
    pub const fn machine(&self) -> &M {
        &self.machine
    }
}

impl<M: Machine<Message: Clone>, C: PartialEq> Machine for GroupClient<M, C> {
    type Config = (M::Config, Group);
    type Message = Message<C, M::Message>;
    type Timer = M::Timer;
    type Request = M::Request;
    type Cell = M::Cell;
    type Entry = M::Entry;
    type Notice = M::Notice;

    const CAPABILITIES: Capabilities = M::CAPABILITIES;

    fn for_peer(message: Self::Message, peer: Capabilities) -> Option<Self::Message> {
        match message {
            Message::Inner(message) => M::for_peer(message, peer).map(Message::Inner),
            other => Some(other),
        }
    }

    fn configured_node((config, _): &Self::Config) -> Option<NodeId> {
        M::configured_node(config)
    }

    fn seed_config((config, _): &mut Self::Config, seed: u64) {
        M::seed_config(config, seed);
    }

    fn fit_to_messages(
        (config, _): &mut Self::Config,
        max_bytes: usize,
    ) -> Result<(), crate::config::ConfigError> {
        M::fit_to_messages(config, max_bytes)
    }

    fn space_request(used_bytes: u64, free_bytes: u64) -> Option<Self::Request> {
        M::space_request(used_bytes, free_bytes)
    }

    fn member_address(&self, node: NodeId) -> Option<&[u8]> {
        self.machine.member_address(node)
    }

    fn origin(&self) -> Option<Origin> {
        self.machine.origin()
    }

    fn admit_message(&mut self, from: NodeId, origin: Option<Origin>, message: &Self::Message) -> bool {
        match message {
            Message::Inner(message) if !self.group.replicas.contains(&from) => {
                self.machine.admit_message(from, origin, message)
            }
            _ => true,
        }
    }

    fn is_urgent(message: &Self::Message) -> bool {
        matches!(message, Message::Inner(message) if M::is_urgent(message))
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let group = &*self.group;
        let input = match input {
            Input::Start => Input::Start,
            Input::Message { from, message: Message::Inner(message) } => {
                let from = if group.replicas.contains(&from) { group.machine_id } else { from };
                Input::Message { from, message }
            }
            // These are messages between replicas, never for a node outside of the group.
            Input::Message { message: Message::Raft(_) | Message::ChunkSaved, .. } => return,
            Input::Timer(timer) => Input::Timer(timer),
            Input::Request(request) => Input::Request(request),
            Input::Loaded { log, from, entries } => Input::Loaded { log, from, entries },
        };
        let mut inner = InnerContext::new(cx, |effect, cx| forward::<M, C>(effect, group, cx))
            .with_encoding(Message::Inner);
        self.machine.step(input, &mut inner);
    }
}

/// Passes on an effect of the machine: messages to the id of the group go to all replicas.
fn forward<M: Machine<Message: Clone>, C: PartialEq>(
    effect: EffectOf<M>,
    group: &Group,
    cx: &mut impl Context<GroupClient<M, C>>,
) {
    cx.emit(match effect {
        Effect::Send { to, message, release } if to == group.machine_id => {
            for &to in group.replicas.iter() {
                cx.emit(Effect::Send { to, message: Message::Inner(message.clone()), release });
            }
            return;
        }
        Effect::Send { to, message, release } => {
            Effect::Send { to, message: Message::Inner(message), release }
        }
        Effect::Persist(record) => Effect::Persist(record),
        Effect::SetTimer { timer, after } => Effect::SetTimer { timer, after },
        Effect::CancelTimer(timer) => Effect::CancelTimer(timer),
        Effect::Notify { notice, release } => Effect::Notify { notice, release },
        Effect::Load { log, from, upto } => Effect::Load { log, from, upto },
    });
}

impl<M: Recover<Message: Clone>, C: PartialEq> Recover for GroupClient<M, C> {
    fn recover(
        (config, group): Self::Config,
        stored: &(impl DurableState<Self::Cell, Self::Entry> + ?Sized),
        applied: u64,
    ) -> Result<Self, RecoverError> {
        Ok(Self::new(M::recover(config, stored, applied)?, group))
    }

    fn check_durable_state(&self, image: &Image<Self::Cell, Self::Entry>) -> Result<(), &'static str> {
        self.machine.check_durable_state(image)
    }
}
