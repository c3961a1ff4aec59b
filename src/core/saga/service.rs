//! The service side of a saga: an idempotent receiver. It deduplicates and fences calls, and so fulfils the duties
//! listed in [`Call`] for the application behind it.
//!
//! # Start here
//! Run a [`Service`] at each node that carries out steps. Answer each [`Notice::Do`] and [`Notice::Undo`] with a [`Request`].
//! `Cell` and `Entry` are internal: an event loop stores them unread.
//!
//! # Promises
//! - **One action at a time.** The application never works on two actions of one key at once.
//! - **At most once each.** Once the application has reported a key as done, it is not asked to do it again; the same
//!   holds for undone.
//! - **No late effect.** The application is not asked to do a key after an undo, even if the undo came first; nor after
//!   a refusal, for a saga that its owner has forgotten, or for an executor of an earlier epoch.
//! - **Durable first.** Records are persisted before the answers and notices that depend on them are released.
//!
//! # Duties of the application
//! The application must do and undo each [`IdempotencyKey`] at most once. After a crash between an effect and
//! its report, it is asked again under the same key. So it must deduplicate by key (an `INSERT` under a
//! unique key, a payment's idempotency key), or store the key in the same transaction as the effect. A
//! [`Notice::Undo`] may arrive for a step that the application tried but did not complete, and it must report
//! the step as undone all the same. It is never asked to undo a step that it was not asked to do. Once it has
//! reported a final result, it must stand by that result whatever it is asked later, because after a crash
//! the report may arrive just after the service has repeated its notice.
//!
//! The application is asked again only when the orchestrator calls again, so the service stores no notices. The
//! application must report a result for each notice, if necessary [`Request::Failed`]. Until it does, or until a crash,
//! it counts as working on the key and is not asked again. It repeats a report that its driver was too busy to accept.
//!
//! # What is durable
//! A cell holds the latest epoch and the low watermark of each orchestrator. A log holds the stage of each key: one
//! entry when the application is first asked to do or to undo it, and one when the result is known. Each entry
//! describes its key completely, so compaction copies entries that are still needed from the head to the tail. Keys
//! below the low watermark are not retained.
//!
//! ```
//! use std::sync::Arc;
//! use quorate::id::{ClusterId, NodeId};
//! use quorate::machine::{Effect, Input, Machine};
//! use quorate::saga::service::{Config, Member, Notice, Request};
//! use quorate::saga::{Action, Call, Epoch, IdempotencyKey, Message, Outcome, SagaId, Service, StepId, TaskId};
//! use quorate::time::Time;
//!
//! let (orders, warehouse) = (NodeId(1), NodeId(2));
//! let config = Arc::new(Config::new(ClusterId(1)));
//! let mut machine: Service<u64> = Service::new(Member { me: warehouse, config })?;
//! let key = IdempotencyKey { owner: orders, saga: SagaId(7), step: StepId(0) };
//! let call = |action| Message::Call(Call {
//!     key, epoch: Epoch(1), attempt: 0, action, low_watermark: SagaId(1), task: TaskId(3), input: 4711,
//! });
//!
//! // The call arrives twice, and its undo overtakes a third copy. This example has no disk, so it handles effects at
//! // once. A real driver releases them through the ledger.
//! let calls = [Action::Do, Action::Do, Action::Undo, Action::Do];
//! let mut inputs: Vec<_> =
//!     calls.iter().rev().map(|action| Input::Message { from: orders, message: call(*action) }).collect();
//! let (mut reserved, mut answers) = (Vec::new(), Vec::new());
//! while let Some(input) = inputs.pop() {
//!     let (next, effects) = machine.stepped(input, Time::ZERO, &[]);
//!     machine = next;
//!     for effect in effects {
//!         match effect {
//!             Effect::Notify { notice: Notice::Do { key, input, .. }, .. } => {
//!                 reserved.push(input);
//!                 inputs.push(Input::Request(Request::Done { key }));
//!             }
//!             Effect::Notify { notice: Notice::Undo { key, input, .. }, .. } => {
//!                 reserved.retain(|order| *order != input);
//!                 inputs.push(Input::Request(Request::Undone { key }));
//!             }
//!             Effect::Send { message: Message::Answer(answer), .. } => answers.push(answer.outcome),
//!             _ => {}
//!         }
//!     }
//! }
//! assert_eq!(answers, [Outcome::Done, Outcome::Done, Outcome::Undone, Outcome::Refused]);
//! assert!(reserved.is_empty());
//! # Ok::<(), quorate::saga::service::ConfigError>(())
//! ```

// | file | concern |
// |---|---|
// | `calls.rs` | handling calls: epoch fencing, low watermarks, direct answers, notices to the application |
// | `request.rs` | handling reports of the application |
// | `recovery.rs` | durable records, log compaction and crash recovery |
// | `config.rs` | the configuration, with all limits |
// | `api.rs` | reports of the application and notices to it |
// | `serial.rs` | serialization of a whole service |
// | `invariants.rs` | the invariants of one service |
// | `permute.rs`, `canonical.rs` | state reduction for model checkers |

mod api;
mod calls;
mod canonical;
mod config;
mod invariants;
#[cfg(feature = "check")]
mod permute;
mod recovery;
mod request;
#[cfg(feature = "serde")]
mod serial;

use alloc::collections::BTreeMap;
use core::marker::PhantomData;

use super::{Action, Answer, Call, Epoch, IdempotencyKey, Message, Outcome};
use crate::Payload;
use crate::durable::{Identity, Journal, Limits, compact};
use crate::id::NodeId;
use crate::machine::{Context, Input, InputOf, Machine, Never};
use crate::shared::Shared;

pub use crate::durable::JOURNAL;
pub use api::{Notice, Refusal, Rejection, Request};
pub use config::{Config, ConfigError, Member};
pub use recovery::{OWNERS, Owner};

/// Not part of the public API: see `internal/hidden.rs`.
pub(crate) mod hidden {
    pub use super::recovery::{Cell, Entry};
}
pub(crate) use hidden::*;

/// The service side of sagas: it deduplicates calls for an application. See [the module](self).
#[doc(alias = "at-least-once")]
#[doc(alias = "idempotency")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Service<D> {
    me: NodeId,
    config: Shared<Config>,
    /// Whether the record with our identity (cluster and node id) is on disk or has been handed to the disk.
    identified: bool,
    owners: BTreeMap<NodeId, Owner>,
    journal: Journal<IdempotencyKey>,
    /// Invariant: each key's saga is at or above the low watermark of its owner.
    keys: BTreeMap<IdempotencyKey, KeyRecord>,
    data: PhantomData<D>,
}

/// The stage of an idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_enums, reason = "all that can be known of a key")]
pub enum Stage {
    /// The application was asked to do it, and may have done so.
    Doing,
    /// It has its effect.
    Done,
    /// It has no effect and never will have one.
    Refused,
    /// The application was asked to undo it, and may have done so.
    Undoing,
    /// It has no effect and never will have one; if it had one, that was undone.
    Undone,
}

/// What the service knows about one idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
struct KeyRecord {
    stage: Stage,
    /// The index of the key's latest log entry, which compaction must copy before discarding it.
    log_index: u64,
    /// The orchestrator's latest call for this key, which we answer when the application reports its result.
    /// It is set while the application works on the key. It is not persisted, so after a crash the next call
    /// asks the application again.
    pending_call: Option<PendingCall>,
}

/// The fields of a call that we need in order to answer it once the application has reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
struct PendingCall {
    epoch: Epoch,
    attempt: u16,
    action: Action,
}

impl PendingCall {
    const fn of<D>(call: &Call<D>) -> Self {
        Self { epoch: call.epoch, attempt: call.attempt, action: call.action }
    }

    const fn answer(self, key: IdempotencyKey, outcome: Outcome) -> Answer {
        let Self { epoch, attempt, action } = self;
        Answer { key, epoch, attempt, action, outcome }
    }
}

impl<D: Payload> Service<D> {
    /// A new service without durable state.
    ///
    /// # Errors
    /// [`ConfigError`], if the configuration is invalid.
    pub fn new(member: Member) -> Result<Self, ConfigError> {
        member.config.validate()?;
        Ok(Self {
            me: member.me,
            config: Shared(member.config),
            identified: false,
            owners: BTreeMap::new(),
            journal: Journal::default(),
            keys: BTreeMap::new(),
            data: PhantomData,
        })
    }

    /// Sends an answer, once all records that it depends on are durable.
    fn answer(&self, answer: Answer, cx: &mut impl Context<Self>) {
        cx.send(answer.key.owner, Message::Answer(answer));
    }
}

impl<D: Payload> Machine for Service<D> {
    type Config = Member;
    type Message = Message<D>;
    type Timer = Never;
    type Request = Request;
    type Cell = Cell;
    type Entry = Entry;
    type Notice = Notice<D>;

    fn configured_node(member: &Self::Config) -> Option<NodeId> {
        Some(member.me)
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        Identity { cluster: self.config.cluster, node: self.me }.persist(
            &mut self.identified,
            Cell::Identity,
            cx,
        );
        match input {
            Input::Start | Input::Loaded { .. } => {}
            Input::Message { from, message: Message::Call(call) } => self.on_call(from, call, cx),
            Input::Message { from, message: Message::Answer(_) } => {
                // Only orchestrators receive answers. The notice says nothing about durable state, so it need
                // not wait for an fsync.
                cx.notify_immediate(Notice::Rejected { from, reason: Rejection::Misdirected });
            }
            Input::Timer(never) => match never {},
            Input::Request(request) => self.on_request(request, cx),
        }
        let limits = Limits::hard(self.config.log_limit());
        compact(self, |machine| &mut machine.journal, limits, Self::copy, cx);
    }
}

/// Inspection for checks, metrics and tests.
///
/// This state is ahead of the disk: never answer a client from it, only from effects.
impl<D> Service<D> {
    /// The configuration.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// The epoch and low watermark of an orchestrator. `None` before its first call.
    #[must_use]
    pub fn owner(&self, node: NodeId) -> Option<Owner> {
        self.owners.get(&node).copied()
    }

    /// The stage of a key. `None` if the key is unknown or forgotten.
    #[must_use]
    pub fn stage(&self, key: IdempotencyKey) -> Option<Stage> {
        self.keys.get(&key).map(|known| known.stage)
    }

    /// The retained keys and their stages.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = (IdempotencyKey, Stage)> {
        self.keys.iter().map(|(key, known)| (*key, known.stage))
    }

    /// Whether the application works on a key, as far as it was asked since the last start.
    #[must_use]
    pub fn is_in_progress(&self, key: IdempotencyKey) -> bool {
        self.keys.get(&key).is_some_and(|known| known.pending_call.is_some())
    }

    /// The number of entries in the log.
    #[must_use]
    pub fn log_entries(&self) -> u64 {
        self.journal.len()
    }
}
