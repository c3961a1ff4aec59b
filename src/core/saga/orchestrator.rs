//! The orchestrator: a machine that calls remote services, and decides when to compensate.
//!
//! | file | concern | source |
//! |---|---|---|
//! | `execution.rs` | calling services, retries with backoff, compensation | |
//! | `answer.rs` | handling answers, which may be late, repeated or out of order | |
//! | `request.rs` | handling requests: begin, cancel, resolve, forget | |
//! | `recovery.rs` | durable records, log compaction and crash recovery | Garcia-Molina and Salem, 6 |
//! | `invariants.rs`, `serial.rs` | the invariants of one orchestrator, which deserialization checks | |
//! | `permute.rs`, `canonical.rs` | state reduction for model checkers | |

mod answer;
pub(super) mod canonical;
mod execution;
mod invariants;
#[cfg(feature = "check")]
mod permute;
pub(super) mod recovery;
pub(super) mod request;
#[cfg(feature = "serde")]
mod serial;

use super::progress::Saga;
use super::table::SagaTable;
use super::{
    Attempt, Cell, Config, ConfigError, End, Entry, Epoch, Member, Message, Notice, Rejection, Request,
    RequestRefusal, SagaId, SagaState, StepId, Timer,
};
use crate::Payload;
use crate::durable::{Journal, Limits, compact};
use crate::id::NodeId;
use crate::machine::{Context, Input, InputOf, Machine};
use crate::shared::Shared;

/// An orchestrator of sagas: it calls the services and decides when to compensate. See [the module](super).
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
