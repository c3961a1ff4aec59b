//! The specification of a protocol for model checking: one trait that every protocol implements, and optional
//! ones.
//!
//! | trait | content |
//! |---|---|
//! | [`Spec`] | nodes, crash recovery, requests, safety and liveness properties: always |
//! | [`Environment`] | initial states, bounds of the state space, faults, clocks |
//! | [`ReductionClaims`] | state-space reduction: symmetry, partial-order reduction |
//! | [`Rendering`] | what traces and drawings show |
//! | [`CoverageClasses`] | the phases, inputs and outcomes that coverage counts |
//! | [`Liveness`] | the fairness that liveness properties assume |
//!
//! A spec names the optional traits that it implements in [`Spec::extensions`].

mod coverage;
mod environment;
mod extensions;
mod liveness;
mod reductions;
mod rendering;
mod waiver;

use std::fmt::Debug;
use std::hash::Hash;

use quorate::durable::RecoverError;
use quorate::id::{NodeId, Permute};
use quorate::ledger::OutputOf;
use quorate::machine::{Machine, RecordOf};
use quorate::time::Delay;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::basics::Kind;
use crate::coverage::{CRASHED, FLUSHED, LOADED, START};
use crate::fairness::LeadsTo;
use crate::node::{Frozen, ImageOf};
use crate::world::{Mistake, World};

pub use coverage::CoverageClasses;
pub use environment::{Environment, InitialState};
pub use extensions::Extensions;
pub use liveness::Liveness;
pub use reductions::ReductionClaims;
pub use rendering::{PhaseLabel, Rendering, Shown};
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
        Ok(())
    }

    /// The properties that every world is checked for.
    fn properties(&self) -> Vec<Property<Self>>;

    /// What must happen eventually, on every fair run; nothing by default. [`assert_all_hold`](crate::assert_all_hold)
    /// and liveness worlds check these claims, and every other check names them as not judged.
    ///
    /// To change what counts as a fair run, implement [`Liveness`].
    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        Vec::new()
    }

    /// The waivers for behaviour that this spec's worlds leave out on purpose; none by default. When a
    /// check fails because its world lacks some behaviour, the message names the waiver that would allow it.
    fn waivers(&self) -> &[Waiver] {
        &[]
    }

    /// The optional traits that this spec implements; none by default. For example, with its own bounds:
    /// `Extensions { environment: self, ..Extensions::default() }`. A trait that is not named here has no
    /// effect.
    fn extensions(&self) -> Extensions<'_, Self> {
        Extensions::default()
    }
}

/// The liveness claims of `spec`, from both places in which it can declare them.
pub(crate) fn all_leads_to<S: Spec>(spec: &S) -> Vec<LeadsTo<S>> {
    let mut claims = spec.liveness_properties();
    claims.append(&mut spec.extensions().liveness.leads_to());
    claims
}

/// An event at one node.
pub enum Event<'a, S: Spec> {
    /// The machine received `Start`.
    Started,
    /// The machine received a message, possibly from its own node. A message that it does not
    /// [admit](Machine::admit_message) causes no event.
    Received {
        /// The sender.
        from: NodeId,
        /// The message.
        message: &'a MessageOf<S>,
    },
    /// A timer expired.
    Expired(TimerOf<S>),
    /// The application made a request.
    Requested(&'a RequestOf<S>),
    /// The machine received the entries that it had asked to read back.
    Loaded,
    /// A record became durable.
    Flushed,
    /// The node crashed, after `outputs` had left it and `durable` had been persisted.
    Crashed,
    /// The node recovered from its disk. `Started` follows.
    Recovered,
    /// After a crash, an operator started the node by mistake with a wrong disk. `Recovered` follows: from that
    /// disk or, if recovery refused it, from the node's own.
    WrongStart {
        /// The mistake.
        mistake: Mistake,
        /// Whether recovery refused the wrong disk.
        refused: bool,
    },
}

impl<S: Spec> Event<'_, S> {
    /// The kind of this event, as named in [`coverage`](crate::coverage).
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Started => START,
            Self::Received { .. } => "a message",
            Self::Expired(_) => "a timer",
            Self::Requested(_) => "a request",
            Self::Loaded => LOADED,
            Self::Flushed => FLUSHED,
            Self::Crashed | Self::Recovered | Self::WrongStart { .. } => CRASHED,
        }
    }
}

/// An event and the changes that it caused.
pub struct Observation<'a, S: Spec> {
    /// The node of the event.
    pub node: NodeId,
    /// The event.
    pub event: Event<'a, S>,
    /// The machine before.
    pub before: &'a S::Machine,
    /// The machine after.
    pub after: &'a S::Machine,
    /// The index up to which the application had applied everything before.
    pub applied_before: u64,
    /// The messages and notices that left the node in this event.
    pub outputs: &'a [OutputOf<S::Machine>],
    /// The records that became durable in this event.
    pub durable: &'a [RecordOf<S::Machine>],
    /// The timers that the machine set, with the range of each delay.
    pub timers_set: &'a [(TimerOf<S>, Delay)],
    /// The whole node after the event. Comparisons between nodes belong into properties of worlds, not of
    /// events.
    pub node_after: &'a Frozen<S>,
}

/// How a property is checked.
pub enum Claim<S: Spec> {
    /// A predicate over a world.
    State(fn(&World<S>) -> bool),
    /// [`Spec::observe`] or [`Spec::check_transition`] reports the property's name when it is violated.
    Observed,
}

/// A named property.
pub struct Property<S: Spec> {
    /// Its name.
    pub name: &'static str,
    /// `Always` or `Sometimes`.
    pub kind: Kind,
    /// How it is checked.
    pub claim: Claim<S>,
    /// For an `Always` property, the events that it is about, if named.
    pub premise: Option<Premise<S>>,
}

/// Whether an event is one that a property is about. The history is the one before the event.
pub type Premise<S> = fn(&Observation<'_, S>, &<S as Spec>::History) -> bool;

impl<S: Spec> Property<S> {
    /// A property that must hold in every world.
    ///
    /// A predicate of `always` that panics counts as violated, and so does an observer. The failure then shows the message of the
    /// panic, and the trace.
    #[must_use]
    pub const fn always(name: &'static str, holds: fn(&World<S>) -> bool) -> Self {
        Self { name, kind: Kind::Always, claim: Claim::State(holds), premise: None }
    }

    /// A property that must hold in at least one world, to show that the check is not vacuous.
    #[must_use]
    pub const fn sometimes(name: &'static str, holds: fn(&World<S>) -> bool) -> Self {
        Self { name, kind: Kind::Sometimes, claim: Claim::State(holds), premise: None }
    }

    /// A property that [`Spec::observe`] must never report as violated.
    #[must_use]
    pub const fn observed(name: &'static str) -> Self {
        Self { name, kind: Kind::Always, claim: Claim::Observed, premise: None }
    }

    /// Adds the premise of this property. Reports say whether any event met it. If none did in any world, the
    /// property is vacuous, and the check fails.
    #[must_use]
    pub const fn with_premise(self, premise: Premise<S>) -> Self {
        Self { premise: Some(premise), ..self }
    }
}

/// For [`Spec::observe`]: the name of `property` as an error unless it `holds`.
///
/// # Errors
/// It does not hold.
pub const fn ensure(holds: bool, property: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(property) }
}
