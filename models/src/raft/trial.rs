//! A *trial* lets a property feed inputs to a copy of a node and check the effects, without changing the
//! world.
//!
//! A world then only has to reach a state in which a bug is latent. The trial supplies the inputs that expose
//! it, which keeps the state space small.

use std::time::Duration;

use quorate::Payload;
use quorate::durable::Image;
use quorate::id::NodeId;
use quorate::machine::{Effect, EffectOf, Input, InputOf, Machine as _, Recorder};
use quorate::raft::{Cell, Entry, Index, Message, Outcome, Progress, Raft, Role, StoreId};
use quorate::time::Time;

/// The most steps in one call of `settle`, so that a node that keeps sending itself messages cannot hang the
/// check.
const OWN_INPUTS_MAX: usize = 256;

/// A copy of a node, and its clock.
#[derive(Clone)]
pub(super) struct Trial<C> {
    pub(super) raft: Raft<C>,
    pub(super) now: Time,
}

impl<C: Payload> Trial<C> {
    pub(super) fn new(raft: &Raft<C>, now: Time) -> Self {
        Self { raft: raft.clone(), now }
    }

    pub(super) fn step(&mut self, input: InputOf<Raft<C>>) -> Vec<EffectOf<Raft<C>>> {
        let mut cx = Recorder::new(self.now, &[]);
        self.raft.step(input, &mut cx);
        cx.effects
    }

    /// Steps `input` with an infinitely fast disk: the node's messages to itself and its reads from `disk`
    /// are fed back immediately. Returns the messages to other nodes.
    pub(super) fn settle(
        &mut self,
        input: InputOf<Raft<C>>,
        disk: &Image<Cell, Entry<C>>,
    ) -> Vec<(NodeId, Message<C>)> {
        let (mut inputs, mut sent) = (std::collections::VecDeque::from([input]), Vec::new());
        for _ in 0..OWN_INPUTS_MAX {
            let Some(input) = inputs.pop_front() else { break };
            for effect in self.step(input) {
                match effect {
                    Effect::Send { to, message, .. } if to != self.raft.id() => sent.push((to, message)),
                    Effect::Send { to, message, .. } => {
                        inputs.push_back(Input::Message { from: to, message });
                    }
                    Effect::Load { log, from, upto } => {
                        let entries = disk.range(log, from..=upto).cloned().collect();
                        inputs.push_back(Input::Loaded { log, from, entries });
                    }
                    _ => {}
                }
            }
        }
        sent
    }

    /// The reply of a member to a round of this leader's heartbeats, without a promise.
    pub(super) fn heartbeat_reply(&self, from: NodeId, round: u64) -> InputOf<Raft<C>> {
        let (term, store, promise) = (self.raft.term(), store_of(&self.raft, from), Duration::ZERO);
        Input::Message { from, message: Message::HeartbeatReply { term, store, round, promise, priority: 0 } }
    }

    /// The acknowledgement of this leader's log up to `index` by a member.
    pub(super) fn acknowledgement(&self, from: NodeId, index: Index) -> InputOf<Raft<C>> {
        let (term, store, outcome) = (self.raft.term(), store_of(&self.raft, from), Outcome::Matched(index));
        let session = progress(&self.raft, from).map_or(0, |peer| peer.session);
        Input::Message { from, message: Message::AppendEntriesReply { term, session, store, outcome } }
    }
}

/// The store that `raft` has recorded for a member.
pub(super) fn store_of<C: Payload>(raft: &Raft<C>, node: NodeId) -> StoreId {
    let registered = raft.stores().and_then(|stores| stores.ids.get(&node).copied());
    registered.or_else(|| raft.membership().get(node).map(|member| member.store)).unwrap_or_default()
}

/// A leader's view of a member.
pub(super) fn progress<C: Payload>(raft: &Raft<C>, node: NodeId) -> Option<&Progress> {
    let Role::Leader(leader) = raft.role() else { return None };
    leader.progress.get(raft.membership().slot_of(node)?)
}

/// The other members.
pub(super) fn peers<C: Payload>(raft: &Raft<C>) -> impl Iterator<Item = NodeId> {
    raft.membership().members().iter().map(|member| member.node).filter(|node| *node != raft.id())
}
