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
    /// Observers see the events of the prologue, but state predicates are only checked on its last state. The
    /// prologue is cut short after 256 actions, or at an action that is refused. The exploration then begins
    /// from there, and the summary of the check says so.
    fn prologue(&self, world: &World<S>, offered: &[ActionOf<S>]) -> Option<ActionOf<S>> {
        let _ = (world, offered);
        None
    }

    /// If `machine` exceeds one of the protocol's own bounds, returns the name of that bound (such as
    /// `"terms"`). The action that led to this machine is then withheld (not explored) and counted under that
    /// name.
    fn exceeded_bound(&self, machine: &S::Machine) -> Option<&'static str> {
        let _ = machine;
        None
    }

    /// The protocol's own bounds, for the report.
    fn bounds(&self) -> Bounds {
        Bounds::new()
    }

    /// The disk and the recovered machine that `node` ends up with if an operator restarts it with `mistake`.
    /// `disk` and `applied` are what the preceding crash left behind. Returns `None` if the model does not
    /// include this mistake, which is the default. The result must depend only on the arguments, so derive
    /// another node's disk from this one with [`disk_of`](crate::world::disk_of).
    ///
    /// If recovery rejects the wrong disk, the node restarts with its own disk. Otherwise the world continues
    /// with the returned state.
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
    /// This models a value that a real node generates at random on each start, such as an incarnation id.
    /// [`Spec::recover`] sees only the disk, so without this record two incarnations would get the same id
    /// whenever the first one wrote nothing. Store a crash counter in a cell, and derive the id from it. The
    /// method is not given the machine, so it cannot accidentally save state that the crash should lose.
    ///
    /// A disk with nothing but this record counts as that of a first start. [`wrong_start`](Self::wrong_start) receives the disk with
    /// the record, and must pass the count on. Each crash yields a new state, so bound the crashes.
    fn record_at_crash(&self, node: NodeId, disk: &ImageOf<S>) -> Option<RecordOf<S::Machine>> {
        let _ = (node, disk);
        None
    }

    /// Whether the network can lose messages. Even with `false`, a crash loses the messages that are still
    /// waiting for an fsync. Few real networks are as reliable as `false` assumes.
    ///
    /// For a network that delivers every message, also return `true` from [`keeps_equal_messages`](Self::keeps_equal_messages).
    fn loses_messages(&self) -> bool {
        true
    }

    /// Whether a message stays in flight beside an equal one with the same sender and receiver, so that both can arrive.
    ///
    /// By default the two merge into one, which keeps a world with retransmissions small. But a protocol that counts its
    /// messages then sees a loss, even on a network without losses. The summary of a check says if messages have merged.
    ///
    /// With `true`, each copy counts towards [`Limits::in_flight`](crate::world::Limits::in_flight). Set that limit if a timer
    /// sends again, or the world is infinite. A search then explores every loss at every moment, even with
    /// [`faults_are_invisible`](super::ReductionClaims::faults_are_invisible).
    ///
    /// One merge remains, because real nodes have it too: the [ledger](quorate::ledger) drops a message if the last effect
    /// that waits for an fsync is an equal message. The summary reports that too. Number your messages if it must not happen.
    fn keeps_equal_messages(&self) -> bool {
        false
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

    /// The amounts by which one tick can move a node's clock, in nanoseconds. Leave it empty if the machine
    /// reads no clock. If it is empty and a step reads the clock, the check fails unless the spec has a
    /// [`Waiver`](super::Waiver).
    ///
    /// A clock begins at zero with each start of its node. For properties, [`Node::true_time`](crate::node::Node::true_time) runs on.
    fn ticks(&self) -> &[i64] {
        &[]
    }

    /// Whether `timer` may expire on node `id`. Returning `false` bounds the state space, for example to keep
    /// a node passive so that it only responds to others. Reports list it as the bound `can_expire`.
    fn can_expire(&self, id: NodeId, timer: &TimerOf<S>) -> bool {
        let _ = (id, timer);
        true
    }

    /// Whether a message that a node sends to itself arrives before the results of disk reads that the node
    /// requested earlier. That models a runtime that reads in the background. By default, such messages and
    /// read results arrive in the order in which the node emitted the messages and the read requests.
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
