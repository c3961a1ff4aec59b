//! The trait that a user implements, and the types in its methods.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::time::Time;

use super::erased::Erased;
use super::typed::{Stage, Turn};
use super::{Scope, Value};
use crate::check::Kind;
use crate::simulate::Rng;

pub(super) type CommandOf<M> = <<M as Model>::State as StateMachine>::Command;
pub(super) type QueryOf<M> = <<M as Model>::State as StateMachine>::Query;
pub(super) type Pages = [Arc<[u8]>];

/// All clients of a state machine, with the resources that they write to and the ghost state of their properties.
///
/// Every method must be deterministic. A world is finite only if the model is: limit what clients begin.
pub trait Model: Value {
    /// The state machine.
    type State: StateMachine<Command: Value, Response: Value, Query: Value, Answer: Value> + Value;
    /// What a client does of its own accord, such as a new call, a poll, or a write to a resource.
    type Action: Value;
    /// The context of a call, which returns with its reply.
    type Tag: Value;
    /// Ghost state about the log, for [`observe`](Self::observe) and the properties. Clients cannot see it.
    type Ghost: Value + Default;

    /// What `client` may do while its clock shows `now`. Any action may be delayed for any time, so a pause needs no code.
    fn actions(&self, client: usize, now: Time) -> Vec<Self::Action>;

    /// Performs one of the [`actions`](Self::actions).
    fn act(&mut self, action: Self::Action, cx: &mut Client<'_, Self>);

    /// Receives the reply to a call. Each call has at most one.
    fn reply(&mut self, tag: Self::Tag, reply: Reply<Self::State>, cx: &mut Client<'_, Self>);

    /// The client crashes and restarts: discard its volatile state. Its earlier writes may still run, but have no replies.
    fn crash(&mut self, cx: &mut Client<'_, Self>) {
        let _ = cx;
    }

    /// The properties. At most 32 of them are `always` or `sometimes`.
    fn properties(&self) -> Vec<Property<Self>>;

    /// Draws the parameters of one long run, for simulation and fuzzing.
    fn sampled(rng: &mut Rng) -> (Self, Scope);

    /// The state before the first command, and before the first part of a snapshot.
    fn empty(&self) -> Self::State {
        Self::State::default()
    }

    /// The commands that are applied before the clients begin.
    fn prepared(&self) -> Vec<CommandOf<Self>> {
        Vec::new()
    }

    /// Observes each entry of the log once, with the states before and after it.
    ///
    /// # Errors
    /// The name of the [observed](Property::observed) property that the entry violates.
    fn observe(
        ghost: &mut Self::Ghost,
        before: &Self::State,
        entry: Entry<'_, Self::State>,
        after: &Self::State,
    ) -> Result<(), &'static str> {
        let _ = (ghost, before, entry, after);
        Ok(())
    }

    /// Liveness, in simulations: this must become true after the faults end. Clients continue to act meanwhile.
    #[must_use]
    fn is_settled(view: &View<'_, Self>) -> bool {
        let _ = view;
        true
    }
}

/// The outcome of a call.
#[allow(clippy::exhaustive_enums, reason = "a client must handle every outcome")]
pub enum Reply<S: StateMachine> {
    /// The command has run.
    Written(S::Response),
    /// The answer to a query.
    Read(S::Answer),
    /// The outcome is unknown. A command may have run, or may run at any later time.
    Failed,
}

/// A change of the state.
#[non_exhaustive]
pub enum Entry<'a, S: StateMachine> {
    /// A command was applied.
    Command {
        /// Its index in the log.
        index: Index,
        /// The command.
        command: &'a S::Command,
        /// Its response.
        response: &'a S::Response,
    },
    /// Log time advanced.
    Advance {
        /// Its index in the log.
        index: Index,
        /// By how much.
        elapsed: Duration,
    },
    /// A backup replaced the state.
    Restored {
        /// The last entry in the backup.
        from: Index,
        /// The index after which the log continues.
        to: Index,
    },
}

/// The context of one step of one client.
pub struct Client<'a, M> {
    pub(super) turn: &'a mut Turn,
    pub(super) pages: &'a Pages,
    pub(super) model: PhantomData<M>,
}

impl<M: Model> Client<'_, M> {
    /// The number of this client.
    #[must_use]
    pub const fn id(&self) -> usize {
        self.turn.client
    }

    /// The reading of its clock.
    #[must_use]
    pub const fn now(&self) -> Time {
        self.turn.now
    }

    /// Sends a command. It runs at most once, unless the scope has [duplicates](Scope::duplicates).
    pub fn write(&mut self, tag: M::Tag, command: CommandOf<M>) {
        self.turn.call(Erased::new(tag), Stage::Write(Erased::new(command)));
    }

    /// Sends a linearizable read. A restored snapshot must give the same answer, also from fields that `Hash` omits.
    pub fn read(&mut self, tag: M::Tag, query: QueryOf<M>) {
        self.turn.call(Erased::new(tag), Stage::Read(Erased::new(query)));
    }

    /// Sends a read to any replica, which may [lag](Scope::lag).
    pub fn read_local(&mut self, tag: M::Tag, query: QueryOf<M>) {
        self.turn.call(Erased::new(tag), Stage::ReadLocal(Erased::new(query)));
    }

    /// With a [`Reply::Read`]: a page from the archive of the replica that answered.
    #[must_use]
    pub fn page(&self, number: u64) -> Option<&[u8]> {
        page(self.pages, number)
    }

    /// Violates the [observed](Property::observed) `property` unless it `holds`.
    pub fn ensure(&mut self, holds: bool, property: &'static str) {
        if !holds {
            self.turn.violated.get_or_insert(property);
        }
    }
}

/// A moment of a run, as properties see it.
pub struct View<'a, M: Model> {
    /// The clients.
    pub model: &'a M,
    /// The state after the last entry.
    pub state: &'a M::State,
    /// The ghost state after the last entry.
    pub ghost: &'a M::Ghost,
    /// Whether no call is in flight, and log time has caught up. Always false in a simulation, which cannot know.
    pub is_quiet: bool,
    pub(super) pages: &'a Pages,
    pub(super) clock: &'a dyn Fn(usize) -> Time,
}

impl<M: Model> View<'_, M> {
    /// The reading of a client's clock.
    #[must_use]
    pub fn clock(&self, client: usize) -> Time {
        (self.clock)(client)
    }

    /// A page of the archive.
    #[must_use]
    pub fn page(&self, number: u64) -> Option<&[u8]> {
        page(self.pages, number)
    }
}

fn page(pages: &Pages, number: u64) -> Option<&[u8]> {
    pages.get(usize::try_from(number).ok()?).map(|page| &**page)
}

/// A named property of a model.
pub struct Property<M: Model> {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) holds: Option<fn(&View<'_, M>) -> bool>,
}

impl<M: Model> Property<M> {
    /// A property that must hold at every moment.
    #[must_use]
    pub const fn always(name: &'static str, holds: fn(&View<'_, M>) -> bool) -> Self {
        Self { name, kind: Kind::Always, holds: Some(holds) }
    }

    /// A property that must hold at some moment, to show that the check is not vacuous.
    #[must_use]
    pub const fn sometimes(name: &'static str, holds: fn(&View<'_, M>) -> bool) -> Self {
        Self { name, kind: Kind::Sometimes, holds: Some(holds) }
    }

    /// A property that [`Client::ensure`] and [`Model::observe`] must never report.
    #[must_use]
    pub const fn observed(name: &'static str) -> Self {
        Self { name, kind: Kind::Always, holds: None }
    }
}
