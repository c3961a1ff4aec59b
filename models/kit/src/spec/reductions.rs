//! State-space reduction: what a protocol claims, so that fewer states need exploring.

use quorate::id::NodeId;

use super::{MessageOf, Spec};
use crate::node::{Frozen, Node};

/// What a protocol claims for state-space reduction: symmetry, partial-order reduction, and messages without
/// effect.
///
/// By default nothing is claimed and every state is explored. A search verifies the claim of symmetry, but trusts
/// the others, so a wrong one hides bugs. The command `reductions` compares checks with and without each reduction.
///
/// With [`is_symmetric`](Self::is_symmetric), every method of [`Spec`] and its extensions must treat all nodes
/// of a kind alike: renaming the nodes in the arguments renames the answer, and changes nothing else.
/// [`Rules::check_symmetry`](crate::world::Rules::check_symmetry) tests that.
pub trait ReductionClaims<S: Spec> {
    /// Whether nodes (of one [kind](Self::kind)) are interchangeable, so that worlds that differ only by the
    /// names of nodes count as one. `false` for nodes with ranks, neighbours or roles by name. The
    /// [origin](quorate::machine::Machine::origin) of a message is not renamed, so it must not depend on a name.
    ///
    /// A search compares each step that it has not seen before with the same step of renamed nodes. If they differ, it starts
    /// again without the reduction, and its summary says so. It tries all renamings if there are at most 720, as for six
    /// nodes. Beyond that it only swaps two nodes, which can miss a bug of one link, and the summary says that too.
    ///
    /// Properties of states, [`requests`](Spec::requests) and [`check_transition`](Spec::check_transition) read the whole
    /// world, and are compared only in the states that have a new step. If they treat one node differently, the reduction
    /// can still hide a bug. If the search misses a `sometimes` property, it starts again without the reduction before it
    /// fails, unless the spec has [`UnmetPremises`](super::Waiver::UnmetPremises).
    fn is_symmetric(&self) -> bool {
        false
    }

    /// The kind of a node, where not all are alike: with [`is_symmetric`](Self::is_symmetric), only nodes of
    /// one kind are interchangeable. Participants are, for example, but not with their coordinator. Each kind must be
    /// a contiguous range of names: if the kinds descend from one node to the next, a search uses no symmetry.
    fn kind(&self, node: NodeId) -> u8 {
        let _ = node;
        0
    }

    /// A summary of a machine that no renaming of nodes changes. The finer the summary, the faster symmetry is.
    fn signature(&self, machine: &S::Machine) -> u64 {
        let _ = machine;
        0
    }

    /// A hash of what `machine` knows about the node `about`, such as whether it voted for that node, or that
    /// node's replication progress. It must not depend on node ids: renaming the nodes in both arguments must
    /// give the same result. Symmetry reduction uses it to distinguish nodes with the same
    /// [`signature`](Self::signature).
    fn relation(&self, machine: &S::Machine, about: NodeId) -> u64 {
        let _ = (machine, about);
        0
    }

    /// A summary of a message that no renaming of nodes changes.
    fn message_signature(&self, message: &MessageOf<S>) -> u64 {
        let _ = message;
        0
    }

    /// Whether delivering `message` to `receiver` has no effect, now and at any later time. That must hold
    /// whatever happens to the receiver first, including a crash that reverts it to its disk. Such a message
    /// is removed from the network immediately, because it would only count against the limit on messages in
    /// flight.
    fn is_without_effect(&self, receiver: &Frozen<S>, from: NodeId, message: &MessageOf<S>) -> bool {
        let _ = (receiver, from, message);
        false
    }

    /// Whether [`requests`](Spec::requests) and all properties ignore the messages in flight and the budgets
    /// spent ([`World::network`](crate::world::World::network),
    /// [`World::spent`](crate::world::World::spent)), except for the number of requests. If so, the search
    /// drops a message only when an action would otherwise exceed the limit on messages in flight, and skips
    /// actions that do nothing but spend a budget. `world/successors.rs` explains why that is sound.
    fn faults_are_invisible(&self) -> bool {
        false
    }

    /// Whether the search may treat a step that sends nothing, and the fsync of its records, as atomic: no
    /// other node acts until the records are durable or the node has crashed.
    ///
    /// That is sound only if the timing of the fsync cannot be observed. So no property may compare the
    /// node's state with what other nodes do in the meantime, except through messages that the node has sent.
    /// And a node's requests may depend only on that node and on what others have sent. See
    /// `world/successors.rs`.
    fn flushes_atomically(&self) -> bool {
        false
    }

    /// Whether a node that waits for its disk may send messages in the meantime (immediate effects), so that
    /// others can know what the node loses in a crash.
    fn sends_before_persist(&self) -> bool {
        true
    }

    /// Returns the canonical node and history that stand for all those that behave alike from now on. For
    /// machines with values that only grow (generations, serial numbers, clock readings): such values become
    /// relative to the present, so that the number of worlds is finite. Called after each action for the node
    /// that it changed, and for every node of an initial world. `None` if node and history are canonical
    /// already.
    ///
    /// Values that are renamed in the machine must be renamed in the history and in the requests alike. Neither
    /// messages nor other nodes may refer to them.
    ///
    /// [`Node::started_at`] grows for ever if neither crashes nor ticks are limited. [`Node::new`] sets it to zero.
    fn canonicalize(
        &self,
        id: NodeId,
        node: &Node<S>,
        history: &S::History,
    ) -> Option<(Node<S>, S::History)> {
        let _ = (id, node, history);
        None
    }
}
