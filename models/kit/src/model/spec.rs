//! The specification of a protocol for model checking.
//!
//! A [`Spec`] has four required methods: its nodes, their recovery, their durable state, and its properties. All
//! other methods have a default, and take effect when you implement them:
//!
//! | to describe | begin at |
//! |---|---|
//! | the application | [`requests`](Spec::requests), [`response`](Spec::response) |
//! | what must happen eventually | [`liveness_properties`](Spec::liveness_properties), [`fairness`](Spec::fairness) |
//! | initial states and bounds | [`initial_states`](Spec::initial_states), [`exceeded_bound`](Spec::exceeded_bound) |
//! | the network, clocks and wrong disks | [`loses_messages`](Spec::loses_messages), [`ticks`](Spec::ticks), [`wrong_start`](Spec::wrong_start) |
//! | [reductions](#reductions) | [`is_symmetric`](Spec::is_symmetric), [`faults_are_invisible`](Spec::faults_are_invisible) |
//! | what traces and drawings show | [`summary`](Spec::summary), [`show`](Spec::show) |
//! | what coverage counts | [`vocabulary`](Spec::vocabulary) |
//!
//! # Reductions
//! A reduction is a claim about the protocol that lets a search explore fewer states. By default nothing is
//! claimed. A search verifies the claim of symmetry, but trusts the others, so a wrong one hides bugs. The command
//! `reductions` compares checks with and without each reduction.

mod initial_state;
mod observation;
mod property;
mod rendering;
mod waiver;

use std::any::TypeId;
use std::cell::Cell;
use std::fmt::Debug;
use std::hash::Hash;

use quorate::durable::RecoverError;
use quorate::id::{NodeId, Permute};
use quorate::machine::{Codec, Machine, RecordOf};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::basics::Bounds;
use crate::coverage::Vocabulary;
use crate::fairness::{Fairness, LeadsTo};
use crate::node::{Frozen, ImageOf, Node};
use crate::world::{ActionOf, FoundState, Mistake, World};

pub use initial_state::InitialState;
pub use observation::{Event, Observation};
pub use property::{Claim, Premise, Property, ensure};
pub use rendering::{PhaseLabel, Shown};
pub use waiver::Waiver;

/// The trait bounds that every part of a state must meet: messages, records, machines and histories.
pub trait Value: Clone + Eq + Hash + Debug + Permute + Send + Sync + 'static {}
impl<T: Clone + Eq + Hash + Debug + Permute + Send + Sync + 'static> Value for T {}

/// The trait bounds for timers. Symmetry reduction does not rename node ids inside a timer, so a protocol
/// whose timers contain node ids must not claim symmetry.
pub trait TimerName: Copy + Ord + Hash + Debug + Send + Sync + 'static {}
impl<T: Copy + Ord + Hash + Debug + Send + Sync + 'static> TimerName for T {}

/// The trait bounds for values stored in trace files. They must survive a round trip through JSON.
pub trait Data: Serialize + DeserializeOwned {}
impl<T: Serialize + DeserializeOwned> Data for T {}

/// The messages of a protocol.
pub type MessageOf<S> = <<S as Spec>::Machine as Machine>::Message;
/// The timers of a protocol.
pub type TimerOf<S> = <<S as Spec>::Machine as Machine>::Timer;
/// The requests of a protocol.
pub type RequestOf<S> = <<S as Spec>::Machine as Machine>::Request;
/// The durable cells of a protocol.
pub type CellOf<S> = <<S as Spec>::Machine as Machine>::Cell;
/// The durable entries of a protocol.
pub type EntryOf<S> = <<S as Spec>::Machine as Machine>::Entry;
/// The notices of a protocol.
pub type NoticeOf<S> = <<S as Spec>::Machine as Machine>::Notice;

thread_local! {
    /// The type of the last spec that has run the default of [`Spec::check_transition`] on this thread. A search can skip
    /// visited successors of such a spec without building them.
    pub(crate) static LAST_WITHOUT_TRANSITION_CHECK: Cell<Option<TypeId>> = const { Cell::new(None) };
}

/// A configured protocol with its properties: everything that model checking and simulation need.
pub trait Spec: Clone + Send + Sync + 'static {
    /// The machine of each node.
    type Machine: Machine<
            Message: Value + Ord + Data,
            Timer: TimerName + Data,
            Request: Value + Data,
            Cell: Value,
            Entry: Value,
            Notice: Value,
        > + Value;

    /// Ghost state: facts about the past that the properties need but that no node stores.
    type History: Value + Default;

    /// The number of nodes. Their names are `NodeId(0)`, `NodeId(1)` and so on.
    fn nodes(&self) -> usize;

    /// The machine of a node that recovers from its disk, or a new machine if the disk is empty.
    ///
    /// # Errors
    /// Why the disk was refused. In a world, this is a violation.
    fn recover(
        &self,
        node: NodeId,
        disk: &ImageOf<Self>,
        applied: u64,
    ) -> Result<Self::Machine, RecoverError>;

    /// Checks that recovery from `disk` would restore the state that `machine` regards as durable.
    ///
    /// # Errors
    /// What differs.
    fn check_durable_state(&self, machine: &Self::Machine, disk: &ImageOf<Self>) -> Result<(), &'static str>;

    /// The requests that the application of `node` may make next; none by default.
    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<RequestOf<Self>>) {
        let _ = (world, node, requests);
    }

    /// The index up to which the application has durably applied everything once it has received `notice`.
    fn applied_index(&self, notice: &NoticeOf<Self>) -> Option<u64> {
        let _ = notice;
        None
    }

    /// The request that the application always makes in response to `notice`; none by default. It does not
    /// count towards any limit, and is lost if the node crashes before receiving it.
    fn response(&self, notice: &NoticeOf<Self>) -> Option<RequestOf<Self>> {
        let _ = notice;
        None
    }

    /// Observes every event and updates the history. Must be a pure function of its arguments.
    ///
    /// # Errors
    /// The name of the property that this event violates: one of [`properties`](Self::properties) with
    /// [`Claim::Observed`].
    fn observe(&self, seen: &Observation<'_, Self>, history: &mut Self::History) -> Result<(), &'static str> {
        let _ = (seen, history);
        Ok(())
    }

    /// Checks one action by the whole world before and after it, for example that it refines the steps of an abstract
    /// specification. Nodes have the same names in both worlds. Must be a pure function of its arguments.
    ///
    /// The result is not cached, unlike that of [`observe`](Self::observe), so keep it cheap. A simulation does not call it.
    ///
    /// # Errors
    /// The name of the property that this action violates, as for `observe`.
    fn check_transition(&self, before: &World<Self>, after: &World<Self>) -> Result<(), &'static str> {
        let _ = (before, after);
        LAST_WITHOUT_TRANSITION_CHECK.set(Some(TypeId::of::<Self>()));
        Ok(())
    }

    /// The properties that every world is checked for.
    fn properties(&self) -> Vec<Property<Self>>;

    /// What must happen eventually, on every fair run; nothing by default. [`assert_all_hold`](crate::assert_all_hold)
    /// and liveness worlds check these claims. Walks, fuzzers and simulations cannot, and name them as not judged.
    ///
    /// To change what counts as a fair run, implement [`fairness`](Self::fairness).
    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        Vec::new()
    }

    /// The waivers for behaviour that this spec's worlds leave out on purpose; none by default. When a
    /// check fails because its world lacks some behaviour, the message names the waiver that would allow it.
    fn waivers(&self) -> &[Waiver] {
        &[]
    }

    // Fairness

    /// The fairness of an action: how often it must happen where it is possible.
    fn fairness(&self, action: &ActionOf<Self>) -> Fairness {
        Fairness::default_for(action)
    }

    /// Whether `timer` of node `id` is assumed to expire eventually even if steps keep resetting it. By
    /// default it is not, because each reset postpones the deadline. For example, if every heartbeat resets a
    /// retransmission timer, nothing is ever retransmitted.
    ///
    /// `true` is an assumption that no world checks. It is right if each setting aims at the same deadline, or if the steps that set
    /// the timer are further apart than its delay.
    fn expires_despite_resets(&self, id: NodeId, timer: &TimerOf<Self>) -> bool {
        let _ = (id, timer);
        false
    }

    // The environment

    /// The states that a world can begin in. By default a single one, in which all nodes are new.
    fn initial_states(&self) -> Vec<InitialState<Self>> {
        vec![InitialState::default()]
    }

    /// The next action before the exploration begins; `None` once the initial state is reached. `offered` lists
    /// the actions that are possible. With a prologue, a world can begin in a state that no disk alone could
    /// produce, with an elected leader for example.
    ///
    /// Observers see the events of the prologue, but state predicates are only checked on its last state. The
    /// check fails if the prologue has over 256 actions, or one that is refused.
    fn prologue(&self, world: &World<Self>, offered: &[ActionOf<Self>]) -> Option<ActionOf<Self>> {
        let _ = (world, offered);
        None
    }

    /// If `machine` exceeds one of the protocol's own bounds, returns the name of that bound (such as
    /// `"terms"`). The action that led to this machine is then withheld (not explored) and counted under that
    /// name.
    fn exceeded_bound(&self, machine: &Self::Machine) -> Option<&'static str> {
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
        disk: &ImageOf<Self>,
        applied: u64,
    ) -> Option<FoundState<Self>> {
        let _ = (node, mistake, disk, applied);
        None
    }

    /// Whether the protocol claims to survive that `node` is started by `mistake` in this world; such a start
    /// happens only then. Most protocols survive no more than a minority of emptied disks. The answer depends
    /// on nodes and history only, as [`faults_are_invisible`](Self::faults_are_invisible)
    /// requires of requests.
    fn survives_wrong_start(&self, world: &World<Self>, node: NodeId, mistake: Mistake) -> bool {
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
    fn record_at_crash(&self, node: NodeId, disk: &ImageOf<Self>) -> Option<RecordOf<Self::Machine>> {
        let _ = (node, disk);
        None
    }

    /// Whether the network can lose messages. Even with `false`, a crash loses the messages that are still
    /// waiting for an fsync. Few real networks are as reliable as `false` assumes.
    fn loses_messages(&self) -> bool {
        true
    }

    /// Whether the messages from one node to another arrive in the order in which they left it, as on one TCP
    /// connection. Messages of different senders still interleave. quorate's driver does not promise this order.
    ///
    /// A reconnection can lose any of the messages, unless [`loses_messages`](Self::loses_messages) is false. With a
    /// budget of [`duplicates`](crate::world::Limits::duplicates), a message can also arrive twice in a row.
    fn has_ordered_channels(&self) -> bool {
        false
    }

    /// Whether messages of `from` can reach `to`: `false` across a network partition that lasts as long as the world.
    fn is_connected(&self, from: NodeId, to: NodeId) -> bool {
        let _ = (from, to);
        true
    }

    /// The encoding with which machines send long messages in chunks. None by default.
    fn codec(&self) -> Option<Codec<MessageOf<Self>>> {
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
    /// [`Waiver`].
    ///
    /// A clock begins at zero with each start of its node. For properties, [`Node::true_time`](crate::node::Node::true_time) runs on.
    fn ticks(&self) -> &[i64] {
        &[]
    }

    /// Whether `timer` may expire on node `id`. Returning `false` bounds the state space, for example to keep
    /// a node passive so that it only responds to others. Reports list it as the bound `can_expire`.
    fn can_expire(&self, id: NodeId, timer: &TimerOf<Self>) -> bool {
        let _ = (id, timer);
        true
    }

    // Reductions

    /// Whether a message may merge with an equal one that is in flight between the same nodes. That makes a world
    /// with retransmissions much smaller, but hides every bug that needs both to arrive, beyond the budget of
    /// [`duplicates`](crate::world::Limits::duplicates). Ordered channels ignore this claim.
    ///
    /// One merge happens without it, because real nodes have it too: the [ledger](quorate::ledger) drops a message if the
    /// last effect that waits for an fsync is an equal message. Number your messages if that must not happen.
    fn merges_equal_messages(&self) -> bool {
        false
    }

    /// Whether nodes (of one [kind](Self::kind)) are interchangeable, so that worlds that differ only by the
    /// names of nodes count as one. `false` for nodes with ranks, neighbours or roles by name. The
    /// [origin](quorate::machine::Machine::origin) of a message is not renamed, so it must not depend on a name.
    ///
    /// Every method of the spec must then treat all nodes of a kind alike: renaming the nodes in the arguments renames
    /// the answer, and changes nothing else. [`Rules::check_symmetry`](crate::world::Rules::check_symmetry) tests that.
    ///
    /// A search compares each step that it has not seen before with the same step of renamed nodes. If they differ, it starts
    /// again without the reduction, and its summary says so. It tries all renamings if there are at most 720, as for six
    /// nodes. Beyond that it only swaps two nodes, which can miss a bug of one link, and the summary says that too.
    ///
    /// Properties of states, [`requests`](Self::requests) and [`check_transition`](Self::check_transition) read the whole
    /// world, and are compared only in the states that have a new step. If they treat one node differently, the reduction
    /// can still hide a bug. If the search misses a `sometimes` property, it starts again without the reduction before it
    /// fails, unless the spec has [`UnmetPremises`](Waiver::UnmetPremises).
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
    fn signature(&self, machine: &Self::Machine) -> u64 {
        let _ = machine;
        0
    }

    /// A hash of what `machine` knows about the node `about`, such as whether it voted for that node, or that
    /// node's replication progress. It must not depend on node ids: renaming the nodes in both arguments must
    /// give the same result. Symmetry reduction uses it to distinguish nodes with the same
    /// [`signature`](Self::signature).
    fn relation(&self, machine: &Self::Machine, about: NodeId) -> u64 {
        let _ = (machine, about);
        0
    }

    /// A summary of a message that no renaming of nodes changes.
    fn message_signature(&self, message: &MessageOf<Self>) -> u64 {
        let _ = message;
        0
    }

    /// Whether delivering `message` to `receiver` has no effect, now and at any later time. That must hold
    /// whatever happens to the receiver first, including a crash that reverts it to its disk. Such a message
    /// is removed from the network immediately, because it would only count against the limit on messages in
    /// flight.
    fn is_without_effect(&self, receiver: &Frozen<Self>, from: NodeId, message: &MessageOf<Self>) -> bool {
        let _ = (receiver, from, message);
        false
    }

    /// Whether [`requests`](Self::requests) and all properties ignore the messages in flight and the budgets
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
        node: &Node<Self>,
        history: &Self::History,
    ) -> Option<(Node<Self>, Self::History)> {
        let _ = (id, node, history);
        None
    }

    // Rendering

    /// A machine in a few words (its role, its term): shown in traces where it changes. Without a summary, each step
    /// shows the fields that it has changed, by `Debug`.
    fn summary(&self, machine: &Self::Machine) -> String {
        let _ = machine;
        String::new()
    }

    /// The phase of a machine (its role and its term), for drawings: a phase has one colour and this label in
    /// the lane of its node. `None` where there are no phases.
    fn phase_label(&self, machine: &Self::Machine) -> Option<PhaseLabel> {
        let _ = machine;
        None
    }

    /// A message, a record or the like in a few words, for traces.
    fn show(&self, shown: &Shown<'_, Self>) -> String {
        shown.debug()
    }

    // Coverage

    /// All phases, inputs, transitions and outcomes that exist, by name. Without phases, no coverage is reported.
    fn vocabulary(&self) -> Vocabulary {
        Vocabulary::default()
    }

    /// The phase of a machine, as the vocabulary names it.
    fn phase(&self, machine: &Self::Machine) -> &'static str {
        let _ = machine;
        ""
    }

    /// The kind of input that `event` is to a machine in this state, as the vocabulary names it. Events that every machine
    /// has [are named already](Event::name).
    fn input(&self, before: &Self::Machine, event: &Event<'_, Self>) -> &'static str {
        let _ = before;
        event.name()
    }

    /// What `notice` means to an application, as the vocabulary names it, where it is worth counting.
    fn outcome(&self, notice: &NoticeOf<Self>) -> Option<&'static str> {
        let _ = notice;
        None
    }
}
