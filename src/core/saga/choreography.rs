//! Choreographed sagas: event-driven participants that react to each other's events, without a central orchestrator.
//!
//! # Start here
//! Every node that carries out steps runs one [`Participant`]. It knows the [`Definition`](crate::saga::Definition), so it can tell by itself
//! when its steps are due. Send [`Request::Begin`], answer each [`Notice::Call`] with [`Request::Answer`], and wait for
//! [`Notice::Ended`]. The promises are those of [`saga`](super). `Message`, `Cell`, `Entry` and `Timer` are
//! internal: an event loop passes and stores them unread.
//!
//! # Protocol
//! After *Sagas* (Garcia-Molina and Salem 1987); choreography is Richardson's (*Microservices Patterns*, 2018, 4.2.1).
//!
//! A step begins when all of its dependencies are known to be done. Its participant first persists that the step is
//! done, then publishes this to the participants whose steps depend on it. If a step up to the pivot is refused, or one
//! before the pivot is given up after its last attempt, its participant publishes this to all. Then no participant
//! begins further steps. Steps that never began are without effect at once; steps that may have an effect are undone as
//! soon as all steps that depend on them are without effect. The initiator learns the results of all branches, and
//! publishes to all how the saga ended.
//!
//! # Why no coordinator is needed
//! *Only the participant of a step decides its result*, done or given up: once, and durably before any other
//! participant learns of it. A saga is completed if all of its steps are done, and compensated if one was given up. The
//! pivot depends on all steps that can be given up, so it cannot be done once one of them was. So the two ends exclude
//! each other without a vote.
//!
//! *A cancellation is only a request.* The initiator that cancels, or whose deadline passes, cannot know how far the
//! others are. Its request spreads like an event. Each participant gives up those of its steps up to the pivot that are
//! not done, but a pivot that has begun continues. So a race between request and pivot does no harm: only the end of
//! the saga shows whether the request came in time.
//!
//! *Facts are never retracted, and each event carries all facts that its sender knows* ([`Facts`]). A participant that
//! learns of a step also learns of everything that led to it. So events may be lost, repeated, late and out of order,
//! and the reply to an event carries facts too.
//!
//! # Duties of the application
//! [`Call`] lists them. In addition, the participant of a step must not change while sagas of that version run, and
//! definitions and limits must be the same at all participants.
//!
//! ```
//! # use std::collections::VecDeque;
//! # use std::sync::Arc;
//! use quorate::id::{ClusterId, NodeId, RequestId};
//! use quorate::machine::{Effect, Input, Machine};
//! use quorate::saga::choreography::{Config, Member, Notice, Participant, Request};
//! use quorate::saga::{
//!     Definition, DefinitionId, End, Kind, Outcome, StepGraph, Policy, SagaId, Step, TaskId, Version,
//! };
//! use quorate::time::Time;
//!
//! const SHOP: NodeId = NodeId(0);
//! const BANK: NodeId = NodeId(1);
//! let step = |task, service, kind, after| Step { task, service, kind, after, policy: Policy::default() };
//!
//! let mut order = StepGraph::new();
//! let reserve = order.add_step(step(TaskId(1), SHOP, Kind::Compensatable, vec![]));
//! let pay = order.add_step(step(TaskId(2), BANK, Kind::Pivot, vec![reserve]));
//! order.add_step(step(TaskId(3), SHOP, Kind::Retriable, vec![pay]));
//! let order = Definition::new(DefinitionId(1), Version(1), order)?;
//!
//! let config = Arc::new(Config::new(ClusterId(1), [SHOP, BANK], [order]));
//! let start = |me| Participant::<u64>::new(Member { me, config: config.clone() });
//! let mut nodes = [start(SHOP)?, start(BANK)?];
//! let begin = Request::Begin {
//!     id: RequestId(1),
//!     saga: SagaId(1),
//!     definition: DefinitionId(1),
//!     version: Version(1),
//!     input: 4711, // the number of the order
//! };
//! // This example has no disk, so it handles effects at once. A real driver releases them through the ledger.
//! let (mut inputs, mut ends) = (VecDeque::from([(SHOP, Input::Request(begin))]), vec![]);
//! while let Some((at, input)) = inputs.pop_front() {
//!     let node = &mut nodes[at.0 as usize];
//!     let (next, effects) = node.stepped(input, Time::ZERO, &[]);
//!     *node = next;
//!     for effect in effects {
//!         match effect {
//!             Effect::Send { to, message, .. } => inputs.push_back((to, Input::Message { from: at, message })),
//!             // Reserve, pay, ship: once for each key.
//!             Effect::Notify { notice: Notice::Call(call), .. } => {
//!                 inputs.push_back((at, Input::Request(Request::Answer(call.answer(Outcome::Done)))));
//!             }
//!             Effect::Notify { notice: Notice::Ended { end, .. }, .. } => ends.push((at, end)),
//!             _ => {}
//!         }
//!     }
//! }
//! assert_eq!(ends, [(SHOP, End::Completed), (BANK, End::Completed)]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Which effects wait for the disk
//! All effects wait until the records that they depend on are durable: events, acknowledgements, calls, and replies to
//! requests. Only [`Notice::Rejected`] is immediate: it states nothing about durable state.
//!
//! # Decisions
//! *What others know is not persisted.* After a crash, a participant publishes all facts that others may need again,
//! and the replies show what they know.
//!
//! *The initiator collects the results.* While it is down, steps are carried out and undone as usual, but no
//! participant learns the end. It is no coordinator: it decides only when to request a cancellation.
//!
//! *A saga that does not end keeps all later sagas of its initiator from being forgotten*, because sagas are
//! forgotten in the order of their ids. Once [`Config::max_sagas`] of them have accumulated, the initiator
//! can begin no more. In return, a participant needs only one id for each initiator, the low watermark
//! ([`Notice::Forgotten`]), to distinguish a late event from the first event of a new saga.

// | file | concern | source |
// |---|---|---|
// | `facts.rs` | facts about a saga, and merging them | |
// | `config.rs` | the configuration of a participant, with all limits | |
// | `message.rs` | events, calls and answers; the duties of an application | Richardson, 4.2.1 |
// | `api.rs` | requests of the application, notices to it, timers | |
// | `progress.rs` | the durable state of a saga, and which steps to call next | Garcia-Molina and Salem, 4 and 5 |
// | `execution.rs` | decisions, calls, retries with backoff, compensation | |
// | `publish.rs` | publishing facts to the peers that need them, until acknowledged | Richardson, 4.2.1 |
// | `receive.rs` | handling events, which may be late, repeated or out of order | |
// | `answer.rs` | handling answers of the application | |
// | `request.rs` | handling requests: begin, cancel, resolve, forget | |
// | `low_watermark.rs` | forgetting finished sagas, and recognizing late events | |
// | `recovery.rs` | durable records, log compaction and crash recovery | Garcia-Molina and Salem, 6 |
// | `invariants.rs` | the invariants of one participant | |
// | `permute.rs`, `canonical.rs` | state reduction for model checkers | |

mod answer;
mod api;
mod canonical;
mod config;
mod execution;
mod facts;
mod invariants;
mod low_watermark;
mod message;
#[cfg(feature = "check")]
mod permute;
mod progress;
mod publish;
mod receive;
mod recovery;
mod request;
#[cfg(feature = "serde")]
mod serial;

use alloc::collections::BTreeMap;

use super::{Attempt, End, SagaId, StepId};
use crate::Payload;
use crate::durable::{Identity, Journal, Limits, compact};
use crate::id::NodeId;
use crate::machine::{Context, Input, InputOf, Machine};
use crate::shared::Shared;

pub use super::RequestRefusal as Refusal;
pub use crate::durable::JOURNAL;
pub use api::{Notice, Rejection, Request};
pub use config::{Config, ConfigError, Member};
pub use facts::Facts;
pub use message::{Answer, Call, GlobalSagaId};
pub use progress::SagaState;
pub use recovery::LOW_WATERMARKS;

/// Not part of the public API: see `internal/hidden.rs`.
pub(crate) mod hidden {
    pub use super::api::Timer;
    pub use super::message::{Message, Publication};
    pub use super::progress::Event;
    pub use super::recovery::{Cell, Entry};
}
pub(crate) use hidden::*;

use progress::Saga;

/// A participant in choreographed sagas: it carries out its steps when events show that they are due.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Participant<D> {
    me: NodeId,
    config: Shared<Config>,
    /// Whether the record with our identity (cluster and node id) is on disk or has been handed to the disk.
    identified: bool,
    /// Whether we have resumed our sagas since this process started.
    begun: bool,
    /// For each initiator, the low watermark: all of its sagas below this one are forgotten. 0 if there is none.
    low_watermarks: BTreeMap<NodeId, SagaId>,
    journal: Journal<GlobalSagaId>,
    sagas: BTreeMap<GlobalSagaId, Saga<D>>,
}

impl<D: Payload> Participant<D> {
    /// A new participant without durable state.
    ///
    /// # Errors
    /// [`ConfigError`], if the configuration is invalid.
    pub fn new(member: Member) -> Result<Self, ConfigError> {
        member.config.validate(member.me)?;
        Ok(Self {
            me: member.me,
            config: Shared(member.config),
            identified: false,
            begun: false,
            low_watermarks: BTreeMap::new(),
            journal: Journal::default(),
            sagas: BTreeMap::new(),
        })
    }
}

impl<D: Payload> Machine for Participant<D> {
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
        // On the first input after a start, resume the recovered sagas. The handlers below assume that every
        // step that is due has an attempt in progress.
        if !self.begun {
            self.begun = true;
            Identity { cluster: self.config.cluster, node: self.me }.persist(
                &mut self.identified,
                Cell::Identity,
                cx,
            );
            self.resume(cx);
        }
        match input {
            Input::Start | Input::Loaded { .. } => {}
            Input::Message { from, message } => self.on_message(from, message, cx),
            Input::Timer(Timer::Step { saga, step }) => self.on_step_timer(saga, step, cx),
            Input::Timer(Timer::Resend { saga }) => self.on_publish(saga, cx),
            Input::Timer(Timer::Deadline { saga }) => self.on_deadline(saga, cx),
            Input::Request(request) => self.on_request(request, cx),
        }
        let limits = Limits::hard(self.config.log_limit());
        compact(self, |machine| &mut machine.journal, limits, Self::copy, cx);
    }
}

/// Inspection for checks, metrics and tests.
///
/// This state is ahead of the disk: never answer a client from it, only from effects.
impl<D: Payload> Participant<D> {
    /// The configuration.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// The low watermark of `initiator`: all of its sagas below this one are forgotten.
    #[must_use]
    pub fn forgotten_below(&self, initiator: NodeId) -> SagaId {
        self.low_watermark(initiator)
    }

    /// The number of entries in the log.
    #[must_use]
    pub fn log_entries(&self) -> u64 {
        self.journal.len()
    }

    /// The retained sagas, ended ones included, with their durable state.
    pub fn sagas(&self) -> impl ExactSizeIterator<Item = (GlobalSagaId, &SagaState<D>)> {
        self.sagas.iter().map(|(name, saga)| (*name, &saga.state))
    }

    /// How a saga ended. `None` if this participant does not know of an end, or does not retain the saga.
    #[must_use]
    pub fn end(&self, saga: GlobalSagaId) -> Option<End> {
        self.sagas.get(&saga)?.state.facts.end(self.definition(saga)?)
    }

    /// The current attempt at a step.
    #[must_use]
    pub fn attempt(&self, saga: GlobalSagaId, step: StepId) -> Attempt {
        self.sagas.get(&saga).map_or(Attempt::Idle, |saga| saga.attempts.get(step))
    }

    /// Whether this participant has unacknowledged facts about the saga, which it keeps publishing.
    #[must_use]
    pub fn is_publishing(&self, saga: GlobalSagaId) -> bool {
        self.unacknowledged(saga).iter().any(|facts| !facts.is_empty())
    }
}
