//! Sagas: long-running distributed transactions over many services. A saga either completes all of its steps or undoes
//! them with compensating transactions, and holds no lock on any service meanwhile.
//!
//! [`docs/guides/sagas.md`] is the guide to the adapter.
//!
//! # Start here
//! To run sagas of your own functions, use `driver::sagas`. Its machine is [`workflow::Engine`]. For sagas without a central node, see
//! [`choreography`]. To call other nodes from an event loop of your own:
//!
//! 1. Add each [`Step`] to a [`StepGraph`], and make a [`Definition`] of it.
//! 2. Run an [`Orchestrator`] whose [`Config`] has that definition, and a [`Service`] at each node that carries out steps.
//! 3. Send [`Request::Begin`], and wait for [`Notice::Ended`].
//!
//! | further types | purpose |
//! |---|---|
//! | [`Policy`], [`OnUnknownOutcome`] | the timeout and the retries of a step |
//! | [`Call`], [`Answer`], [`IdempotencyKey`] | carry out steps without a [`Service`] |
//! | [`SagaState`], [`Resolution`] | inspect and resolve a stuck saga |
//! | [`Message`], `Timer`, [`Cell`], [`Entry`], `Event`, the ids of cells and logs | internal: an event loop passes and stores them unread |
//!
//! # Sources
//! After *Sagas* (Garcia-Molina and Salem 1987): a saga is a set of steps, each with a compensation that undoes it. The
//! orchestrator and the three kinds of steps around a *pivot* are Richardson's (*Microservices Patterns*, 2018, chapter 4).
//!
//! # Promises
//! - **All or nothing.** Every saga ends completed or compensated, or an operator is notified which step is stuck and
//!   in which direction.
//! - **An unknown outcome is never guessed.** After a timeout or a crash of the caller or the service, the orchestrator
//!   probes the step or calls it again under the same idempotency key. A compensatable step that runs out of attempts
//!   is undone under that key, and its service remembers never to carry it out afterwards.
//! - **Exactly the steps that may have an effect are undone**, each after all steps that depend on it, at most once per
//!   key.
//! - **No compensation after the pivot.** Once the pivot has begun, neither a cancellation nor a deadline starts
//!   compensation. Once the pivot is done, nothing is undone.
//! - **A crash does not change the outcome.** The records show which steps may have been called, and the restarted
//!   orchestrator calls these again.
//! - **Two executors do no harm.** An *executor* is a process that runs an orchestrator. During a failover,
//!   the old executor may still be running. So each start of an orchestrator has its own epoch, which is
//!   durable before the first call. Services refuse calls of earlier epochs, and the orchestrator rejects
//!   answers to such calls. The store must fence the log: it must not accept records of an earlier epoch once
//!   records of a later epoch exist.
//!
//! # Calls are messages or notices
//! Each step names the node that carries it out. A call to another node is a message, which may be lost and is repeated
//! after a timeout. A call to the orchestrator's own node is a [`Notice::Call`], answered by [`Request::Answer`]: for
//! an application that reaches its services by other means. Both take the same path, since a crash loses a notice just
//! as a network loses a message. [`Call`] lists the duties of a service; [`Service`] fulfils them for the application
//! behind it.
//!
//! ```
//! # use std::sync::Arc;
//! use quorate::id::{ClusterId, NodeId, RequestId};
//! use quorate::machine::{Effect, Input, Machine};
//! use quorate::saga::{
//!     Config, Definition, DefinitionId, End, Kind, Member, Notice, Orchestrator, Outcome, Policy, Request, SagaId, Step,
//!     StepGraph, TaskId, Version,
//! };
//! use quorate::time::Time;
//!
//! const ME: NodeId = NodeId(1);
//! let step = |task, kind, after| Step { task, service: ME, kind, after, policy: Policy::default() };
//!
//! let mut order = StepGraph::new();
//! let reserve = order.add_step(step(TaskId(1), Kind::Compensatable, vec![]));
//! let pay = order.add_step(step(TaskId(2), Kind::Pivot, vec![reserve]));
//! order.add_step(step(TaskId(3), Kind::Retriable, vec![pay]));
//! let order = Definition::new(DefinitionId(1), Version(1), order)?;
//!
//! let config = Arc::new(Config::new(ClusterId(1), [order]));
//! let mut machine: Orchestrator<u64> = Orchestrator::new(Member { me: ME, config })?;
//! let begin = Request::Begin {
//!     id: RequestId(1),
//!     saga: SagaId(1),
//!     definition: DefinitionId(1),
//!     version: Version(1),
//!     input: 4711, // the number of the order
//! };
//! // This example has no disk, so it handles effects at once. A real driver releases them through the ledger.
//! let (mut inputs, mut end) = (vec![Input::Request(begin)], None);
//! while let Some(input) = inputs.pop() {
//!     let (next, effects) = machine.stepped(input, Time::ZERO, &[]);
//!     machine = next;
//!     for effect in effects {
//!         match effect {
//!             // Reserve, pay, ship: once for each key.
//!             Effect::Notify { notice: Notice::Call(call), .. } => {
//!                 inputs.push(Input::Request(Request::Answer(call.answer(Outcome::Done))));
//!             }
//!             Effect::Notify { notice: Notice::Ended { end: told, .. }, .. } => end = Some(told),
//!             _ => {}
//!         }
//!     }
//! }
//! assert_eq!(end, Some(End::Completed));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Which effects wait for the disk
//! Calls and replies to requests are released only after the records that they depend on are fsynced.
//! [`Notice::Rejected`] is released immediately, because it says nothing about durable state. So are all
//! notices about being superseded, because the records of a superseded executor may never become durable.
//!
//! # Decisions
//! *Calls are not recorded.* A step is called as soon as all of its dependencies are done, so the record of the last
//! dependency shows that the step may have been called. A saga of n steps takes n + 2 records.
//!
//! *Failed attempts are recorded*, so that the limit on attempts holds across restarts. A crash itself uses up no
//! attempt.
//!
//! *The driver adds the jitter to backoff*, as to all timers ([`Delay`](crate::time::Delay)): the machine draws no
//! random numbers, and its state holds no time.
//!
//! *Subsagas are expanded* ([`StepGraph::add_subsaga`]): their steps become steps of the one saga, so all promises hold
//! for them too.
//!
//! [`docs/guides/sagas.md`]: ../../quorate/manual/sagas/index.html

// | file | concern | source |
// |---|---|---|
// | `definition.rs` | steps, their dependency graph, subsagas, and their validation | Richardson, 4.3.2 |
// | `config.rs` | the configuration of an orchestrator, with all limits | |
// | `message.rs` | calls and answers, idempotency keys, and the duties of a service | |
// | `api.rs` | requests of the application, notices to it, timers | |
// | `progress.rs` | the durable state of a saga, and which steps to call next | Garcia-Molina and Salem, 4 and 5 |
// | `table.rs` | the sagas of an orchestrator, by id | |
// | `attempts.rs` | the current attempt at each step, and what follows if it fails | |
// | `execution.rs` | calling services, retries with backoff, compensation | |
// | `answer.rs` | handling answers, which may be late, repeated or out of order | |
// | `request.rs` | handling requests: begin, cancel, resolve, forget | |
// | `recovery.rs` | durable records, log compaction and crash recovery | Garcia-Molina and Salem, 6 |
// | `invariants.rs` | the invariants of one orchestrator | |
// | `permute.rs`, `canonical.rs` | state reduction for model checkers | |
// | `service.rs`, `service/` | the service side of a call: deduplication and fencing | |
// | `workflow.rs`, `workflow/` | sagas of one application: keys, results, sleeps and signals | |
// | `choreography.rs` | sagas without an orchestrator: participants that react to events | Richardson, 4.2.1 |

mod answer;
mod api;
mod attempts;
mod canonical;
pub mod choreography;
mod config;
mod definition;
mod execution;
mod invariants;
mod message;
#[cfg(feature = "check")]
mod permute;
mod progress;
mod recovery;
mod request;
#[cfg(feature = "serde")]
mod serial;
pub mod service;
mod table;
pub mod workflow;

use crate::Payload;
use crate::durable::{Journal, Limits, compact};
use crate::id::{NodeId, id};
use crate::machine::{Context, Input, InputOf, Machine};
use crate::shared::Shared;

pub use crate::durable::JOURNAL;
pub use api::{End, Notice, Rejection, Request, RequestRefusal, Resolution};
pub use attempts::{Attempt, PerStep};
pub use canonical::Canonicalized;
pub use config::{Config, ConfigError, Member};
pub use definition::{
    Definition, DefinitionError, Kind, MAX_STEPS, OnUnknownOutcome, Policy, Step, StepGraph, StepSet,
};
pub use message::{Action, Answer, Call, IdempotencyKey, Message, Outcome};
pub use progress::{Cause, SagaState};
pub use recovery::{Cell, EPOCH, Entry, FORGOTTEN};
pub use service::{Service, Stage};

/// Not part of the public API: see `internal/hidden.rs`.
pub(crate) mod hidden {
    pub use super::api::Timer;
    pub use super::progress::Event;
}
pub(crate) use hidden::*;

use progress::Saga;
use table::SagaTable;

id!(
    /// The id of a saga, unique for its orchestrator. Chosen by the application, never reused.
    SagaId(u64),
    "saga-"
);
id!(
    /// The id of a step: its position in the definition.
    StepId(u8),
    "step-"
);
id!(
    /// The id of a definition, shared by all of its versions.
    DefinitionId(u64),
    "definition-"
);
id!(
    /// A version of a definition. Do not change a version that has run: see [`Definition::fingerprint`].
    Version(u32),
    "v"
);
id!(
    /// Tells a service what to do for a step. The application chooses the meaning.
    TaskId(u64),
    "task-"
);
id!(
    /// Numbers the starts of an orchestrator, across all processes that run it: a fencing token. Later epochs are
    /// higher; 0 is before the first.
    Epoch(u64),
    "epoch-"
);

/// An orchestrator of sagas: it calls the services and decides when to compensate. See [the module](self).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Orchestrator<D> {
    me: NodeId,
    config: Shared<Config>,
    /// Whether the record with our identity (cluster and node id) is on disk or has been handed to the disk.
    identified: bool,
    /// Whether we have persisted a new epoch and resumed our sagas since this process started.
    begun: bool,
    epoch: Epoch,
    /// The epoch of the process that has taken over this orchestrator from us, once a service has reported
    /// it. From then on we only refuse requests.
    superseded: Option<Epoch>,
    /// The highest id of any saga that was forgotten. New sagas need a higher id, so that no idempotency key
    /// is reused.
    highest_forgotten: Option<SagaId>,
    journal: Journal<SagaId>,
    sagas: SagaTable<Saga<D>>,
}

impl<D: Payload> Orchestrator<D> {
    /// A new orchestrator without durable state.
    ///
    /// # Errors
    /// [`ConfigError`], if the configuration is invalid.
    pub fn new(member: Member) -> Result<Self, ConfigError> {
        member.config.validate()?;
        Ok(Self {
            me: member.me,
            config: Shared(member.config),
            identified: false,
            begun: false,
            epoch: Epoch(0),
            superseded: None,
            highest_forgotten: None,
            journal: Journal::default(),
            sagas: SagaTable::new(),
        })
    }
}

impl<D: Payload> Machine for Orchestrator<D> {
    type Config = Member;
    type Message = Message<D>;
    type Timer = Timer;
    type Request = Request<D>;
    type Cell = Cell;
    type Entry = Entry<D>;
    type Notice = Notice<D>;

    fn configured_node(member: &Self::Config) -> Option<NodeId> {
        Some(member.me)
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        if let Some(epoch) = self.superseded {
            return refuse_superseded(&input, epoch, cx);
        }
        // The first input after a start begins a new epoch. Persist it before we make any call. Otherwise we
        // could crash and use the same epoch again, and services could not fence out the earlier process.
        if !self.begun {
            self.begun = true;
            self.persist_epoch(cx);
            self.resume(cx);
        }
        match input {
            Input::Start | Input::Loaded { .. } => {}
            Input::Message { from, message: Message::Answer(answer) } if from != self.me => {
                self.on_answer(from, answer, cx);
            }
            Input::Message { from, .. } => answer::reject(from, Rejection::Misdirected, cx),
            Input::Timer(Timer::Step { saga, step }) => self.on_step_timer(saga, step, cx),
            Input::Timer(Timer::Deadline { saga }) => self.on_deadline(saga, cx),
            Input::Request(request) => self.on_request(request, cx),
        }
        let limits = Limits::hard(self.config.log_limit());
        compact(self, |machine| &mut machine.journal, limits, Self::copy, cx);
    }
}

/// Handles an input after another process has taken over this orchestrator in the later `epoch`: refuses
/// requests, and ignores everything else.
///
/// The refusal must not wait for an fsync, because the store may have fenced us out, and our records would
/// then never become durable. Sending it immediately is safe, because it says nothing about our records.
fn refuse_superseded<D: Payload>(
    input: &InputOf<Orchestrator<D>>,
    epoch: Epoch,
    cx: &mut impl Context<Orchestrator<D>>,
) {
    if let Input::Request(request) = input
        && let Some(id) = request.id()
    {
        cx.notify_immediate(Notice::Refused { id, reason: RequestRefusal::Superseded { epoch } });
    }
}

/// Inspection for checks, metrics and tests.
///
/// This state is ahead of the disk: never answer a client from it, only from effects.
impl<D: Payload> Orchestrator<D> {
    /// The configuration.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// The current epoch. Before the first input, this is still the epoch from before the restart.
    #[must_use]
    pub const fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The epoch of the executor that replaced this one, if one is known.
    #[must_use]
    pub const fn superseded(&self) -> Option<Epoch> {
        self.superseded
    }

    /// The highest saga that was forgotten.
    #[must_use]
    pub const fn highest_forgotten(&self) -> Option<SagaId> {
        self.highest_forgotten
    }

    /// The number of entries in the log.
    #[must_use]
    pub fn log_entries(&self) -> u64 {
        self.journal.len()
    }

    /// The retained sagas, ended ones included, with their durable state.
    pub fn sagas(&self) -> impl ExactSizeIterator<Item = (SagaId, &SagaState<D>)> {
        self.sagas.iter().map(|(id, saga)| (*id, &saga.state))
    }

    /// How a saga ended. `None` if it is still running or not retained.
    #[must_use]
    pub fn end(&self, saga: SagaId) -> Option<End> {
        self.sagas.get(&saga)?.state.end(self.definition(saga)?)
    }

    /// The current attempt at a step.
    #[must_use]
    pub fn attempt(&self, saga: SagaId, step: StepId) -> Attempt {
        self.sagas.get(&saga).map_or(Attempt::Idle, |saga| saga.attempts.get(step))
    }
}
