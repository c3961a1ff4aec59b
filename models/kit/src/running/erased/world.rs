//! Type-erased worlds and nodes (see `erased.rs`).

use std::any::Any;
use std::fmt;

use quorate::id::NodeId;
use quorate::time::Time;

use super::{AnyEnvelope, AnyValue, downcast, wrong_type};
use crate::network::Envelope;
use crate::node::{CrashCut, InboxPick, Node, PendingInput};
use crate::spec::{Spec, TimerOf};
use crate::world::{Spent, World};

/// A type-erased `World`.
pub(crate) struct AnyWorld(Box<dyn AnyState>);

/// The trait object inside an [`AnyWorld`]. Undocumented methods forward to the [`World`] method of the same
/// name.
pub(crate) trait AnyState: Any + fmt::Debug + Send + Sync {
    fn to_any(&self) -> AnyWorld;
    fn equals(&self, other: &AnyWorld) -> bool;
    fn fingerprint(&self) -> u64;
    fn fingerprint_without_faults(&self) -> u64;
    fn spent(&self) -> &Spent;
    fn violated_property(&self) -> Option<&'static str>;
    fn violation_reason(&self) -> Option<&str>;
    fn node_count(&self) -> usize;
    fn node(&self, id: NodeId) -> Option<&dyn AnyNode>;
    /// The messages in flight, in the order of the network.
    fn messages(&self) -> Vec<AnyEnvelope>;
    fn is_in_flight(&self, envelope: &AnyEnvelope) -> bool;
}

/// A type-erased `Node`.
pub(crate) trait AnyNode {
    /// See [`Node::true_time`].
    fn true_time(&self) -> Time;
    /// See [`Node::started_at`].
    fn started_at(&self) -> Time;
    /// Whether the node's ledger holds records that are not durable yet, or outputs that wait for them.
    fn has_pending(&self) -> bool;
    /// The number of pending changes in the ledger. A crash lets some prefix of them take effect.
    fn pending_changes(&self) -> usize;
    /// The number of records that are not durable yet.
    fn pending_record_count(&self) -> usize;
    /// See [`Node::crash_points`].
    fn crash_points(&self) -> Vec<CrashCut>;
    /// The ways in which the node can receive an input from its inbox.
    fn picks(&self) -> Vec<InboxPick>;
    /// The timers that are set.
    fn timers(&self) -> Vec<AnyValue>;
    fn is_set(&self, timer: &AnyValue) -> bool;
    /// Whether the node's inbox holds an input from its own driver, such as a loopback message.
    fn has_input(&self) -> bool;
    /// Whether the next input in its inbox is a read from its disk.
    fn is_reading(&self) -> bool;
}

impl AnyWorld {
    pub(crate) fn new<S: Spec>(world: World<S>) -> Self {
        Self(Box::new(world))
    }

    pub(crate) fn typed<S: Spec>(&self) -> &World<S> {
        downcast(&*self.0)
    }

    pub(crate) fn typed_mut<S: Spec>(&mut self) -> &mut World<S> {
        let world: &mut dyn Any = &mut *self.0;
        world.downcast_mut().unwrap_or_else(|| wrong_type())
    }

    /// The ids of all nodes.
    pub(crate) fn ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (0..self.node_count() as u64).map(NodeId)
    }
}

impl std::ops::Deref for AnyWorld {
    type Target = dyn AnyState;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

impl Clone for AnyWorld {
    fn clone(&self) -> Self {
        self.0.to_any()
    }
}

impl PartialEq for AnyWorld {
    fn eq(&self, other: &Self) -> bool {
        self.0.equals(other)
    }
}

impl<S: Spec> AnyState for World<S> {
    fn to_any(&self) -> AnyWorld {
        AnyWorld::new(self.clone())
    }

    fn equals(&self, other: &AnyWorld) -> bool {
        self == other.typed::<S>()
    }

    fn fingerprint(&self) -> u64 {
        self.fingerprint()
    }

    fn fingerprint_without_faults(&self) -> u64 {
        self.fingerprint_without_faults()
    }

    fn spent(&self) -> &Spent {
        self.spent()
    }

    fn violated_property(&self) -> Option<&'static str> {
        self.violated_property()
    }

    fn violation_reason(&self) -> Option<&str> {
        self.violation_reason()
    }

    fn node_count(&self) -> usize {
        self.nodes().len()
    }

    fn node(&self, id: NodeId) -> Option<&dyn AnyNode> {
        let node: &Node<S> = self.node(id)?;
        Some(node)
    }

    fn messages(&self) -> Vec<AnyEnvelope> {
        let mut messages = Vec::new();
        for flying in self.network().messages() {
            messages.push(AnyEnvelope::of(flying.envelope()));
        }
        messages
    }

    fn is_in_flight(&self, envelope: &AnyEnvelope) -> bool {
        let wanted = Envelope { from: envelope.from, to: envelope.to, message: envelope.message.typed() };
        self.network().iter().any(|flying| flying.by_ref() == wanted)
    }
}

impl<S: Spec> AnyNode for Node<S> {
    fn true_time(&self) -> Time {
        self.true_time()
    }

    fn started_at(&self) -> Time {
        self.started_at
    }

    fn has_pending(&self) -> bool {
        self.ledger.has_pending()
    }

    fn pending_changes(&self) -> usize {
        self.ledger.pending_changes()
    }

    fn pending_record_count(&self) -> usize {
        self.pending_records().count()
    }

    fn crash_points(&self) -> Vec<CrashCut> {
        self.crash_points()
    }

    fn picks(&self) -> Vec<InboxPick> {
        let mut picks = Vec::new();
        self.for_each_pick(&mut |pick| picks.push(pick));
        picks
    }

    fn timers(&self) -> Vec<AnyValue> {
        let mut timers = Vec::new();
        for (timer, _) in self.ledger.timers().iter() {
            timers.push(AnyValue::new(timer));
        }
        timers
    }

    fn is_set(&self, timer: &AnyValue) -> bool {
        let timer: TimerOf<S> = *timer.typed();
        self.ledger.timers().iter().any(|(set, _)| set == timer)
    }

    fn has_input(&self) -> bool {
        !self.inbox.is_empty()
    }

    fn is_reading(&self) -> bool {
        matches!(self.inbox.front(), Some(PendingInput::Loaded { .. }))
    }
}
