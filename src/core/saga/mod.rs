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
// | `attempts.rs` | the current attempt at each step, and what follows if it fails | |
// | `table.rs` | the sagas of an orchestrator or an engine, by id | |
// | `orchestrator.rs`, `orchestrator/` | the machine that calls remote services, and its records | |
// | `service.rs`, `service/` | the service side of a call: deduplication and fencing | |
// | `workflow.rs`, `workflow/` | sagas of one application: keys, results, sleeps and signals | |
// | `choreography.rs` | sagas without an orchestrator: participants that react to events | Richardson, 4.2.1 |

mod api;
mod attempts;
#[cfg(feature = "siblings")]
pub mod choreography;
mod config;
mod definition;
mod message;
mod orchestrator;
mod progress;
pub mod service;
mod table;
pub mod workflow;

use crate::id::id;

pub use crate::durable::JOURNAL;
pub use api::{End, Notice, Rejection, Request, RequestRefusal, Resolution};
pub use attempts::{Attempt, PerStep};
pub use config::{Config, ConfigError, Member};
pub use definition::{
    Definition, DefinitionError, Kind, MAX_STEPS, OnUnknownOutcome, Policy, Step, StepGraph, StepSet,
};
pub use message::{Action, Answer, Call, IdempotencyKey, Message, Outcome};
pub use orchestrator::Orchestrator;
pub use orchestrator::canonical::Canonicalized;
pub use orchestrator::recovery::{Cell, EPOCH, Entry, FORGOTTEN};
pub use progress::{Cause, SagaState};
pub use service::{Service, Stage};

/// Not part of the public API: see `internal/hidden.rs`.
pub(crate) mod hidden {
    pub use super::api::Timer;
    pub use super::progress::Event;
}
pub(crate) use hidden::*;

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
