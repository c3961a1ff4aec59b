//! What may happen in a world: initial states, bounds, operators' mistakes, the network, clocks and timers.

use quorate::id::NodeId;
use quorate::machine::{Codec, RecordOf};

use super::{MessageOf, Spec, TimerOf};
use crate::basics::Bounds;
use crate::node::ImageOf;
use crate::world::{ActionOf, FoundState, Mistake, World};

/// The environment of a protocol: the initial states of its worlds, the bounds of its state space, and the
/// faults that it assumes or excludes. Everything has a default.
pub trait Environment<S: Spec> {
    /// The states that a world can begin in. By default a single one, in which all nodes are new.
    fn initial_states(&self) -> Vec<InitialState<S>> {
        vec![InitialState::default()]
    }

    /// The next action before the exploration begins; `None` once the initial state is reached. `offered` lists
    /// the actions that are possible. With a prologue, a world can begin in a state that no disk alone could
    /// produce, with an elected leader for example.
    ///
    /// Observers see its events, but predicates judge only its last state. After 256 actions, or before one that is refused, the
    /// exploration begins early, and the check prints that.
    fn prologue(&self, world: &World<S>, offered: &[ActionOf<S>]) -> Option<ActionOf<S>> {
        let _ = (world, offered);
        None
    }

    /// The name of the protocol's own bound (`"terms"`) that this machine exceeds. The action that led to this
    /// machine is withheld and counted under that name.
    fn exceeded_bound(&self, machine: &S::Machine) -> Option<&'static str> {
        let _ = machine;
        None
    }

    /// The protocol's own bounds, for the report.
    fn bounds(&self) -> Bounds {
        Bounds::new()
    }

    /// What `node` finds when an operator starts it by `mistake`, after a crash that left it `disk`, with
    /// everything up to `applied` applied. `None` where such a start is not part of the model, as by default.
    /// The answer depends on the arguments alone: the disk of another node is derived from this one's
    /// ([`disk_of`](crate::world::disk_of)).
    ///
    /// Where recovery refuses, the node restarts with its own disk. Where recovery accepts, the world continues
    /// with what was found.
    fn wrong_start(
        &self,
        node: NodeId,
        mistake: Mistake,
        disk: &ImageOf<S>,
        applied: u64,
    ) -> Option<FoundState<S>> {
        let _ = (node, mistake, disk, applied);
        None
    }

    /// Whether the protocol claims to survive that `node` is started by `mistake` in this world; such a start
    /// happens only then. Most protocols survive no more than a minority of emptied disks. The answer depends
    /// on nodes and history only, as [`faults_are_invisible`](super::ReductionClaims::faults_are_invisible)
    /// requires of requests.
    fn survives_wrong_start(&self, world: &World<S>, node: NodeId, mistake: Mistake) -> bool {
        let _ = (world, node, mistake);
        true
    }

    /// A record that `disk` gains at each crash of `node`, although the machine has not written it. None by default.
    ///
    /// It stands for a value that a real node draws at each start, such as the id of its run. [`Spec::recover`] sees only the disk,
    /// so without this record it gives the same id to two runs if the first has written nothing. Put a count of the crashes into a
    /// cell, and derive the id from that. The method does not receive the machine, so it cannot save what the crash must lose.
    ///
    /// A disk with nothing but this record counts as that of a first start. [`wrong_start`](Self::wrong_start) receives the disk with
    /// the record, and must pass the count on. Each crash yields a new state, so bound the crashes.
    fn record_at_crash(&self, node: NodeId, disk: &ImageOf<S>) -> Option<RecordOf<S::Machine>> {
        let _ = (node, disk);
        None
    }

    /// Whether the network loses messages. A crash loses what waits for the disk in any case. Few real networks
    /// keep the promise that `false` assumes.
    fn loses_messages(&self) -> bool {
        true
    }

    /// Whether messages of `from` can reach `to`: `false` across a network partition that lasts as long as the world.
    fn is_connected(&self, from: NodeId, to: NodeId) -> bool {
        let _ = (from, to);
        true
    }

    /// The encoding with which machines send long messages in chunks. None by default.
    fn codec(&self) -> Option<Codec<MessageOf<S>>> {
        None
    }

    /// Whether steps make choices ([`Context::choose`](quorate::machine::Context::choose)). Choices are enumerated only
    /// then, since that costs a second step. A choice that was not announced here is a violation.
    ///
    /// A search fails at a step with more than 65,536 results. A walk draws one of them.
    fn makes_choices(&self) -> bool {
        false
    }

    /// The single steps of a node's clock, in nanoseconds; none for machines that read no
    /// clock. A check fails if a step reads a clock without ticks, unless the spec has a [`Waiver`](super::Waiver).
    ///
    /// A clock begins at zero with each start of its node. For properties, [`Node::true_time`](crate::node::Node::true_time) runs on.
    fn ticks(&self) -> &[i64] {
        &[]
    }

    /// Whether this timer of node `id` ever expires in this world. `false` is a bound, for nodes that only take part.
    fn can_expire(&self, id: NodeId, timer: &TimerOf<S>) -> bool {
        let _ = (id, timer);
        true
    }

    /// Whether a node's messages to itself overtake its unanswered reads from disk, as in a runtime that reads in the
    /// background. By default, both arrive in the order of their effects.
    fn loopbacks_overtake_reads(&self) -> bool {
        false
    }
}

/// An initial state of a world.
#[derive(Debug)]
pub struct InitialState<S: Spec> {
    /// The disk of each node, and the index up to which its application has applied everything. Missing nodes
    /// begin with an empty disk.
    pub disks: Vec<(ImageOf<S>, u64)>,
    /// The ghost state of the past.
    pub history: S::History,
}

impl<S: Spec> Default for InitialState<S> {
    fn default() -> Self {
        Self { disks: Vec::new(), history: S::History::default() }
    }
}
