//! Requests to an engine, and its notices.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use super::waits::MAX_WAITS;
use super::{MAX_KEY_BYTES, WallTime, Workflow};
use crate::id::RequestId;
use crate::saga::{Action, MAX_STEPS, SagaId, StepId, Version};

/// A command, and the time at which it was made.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "made by the embedder")]
pub struct Request {
    /// The time on the wall clock. It may go back: a wait then lasts at most twice its length, and a minute more.
    pub now: WallTime,
    /// The command.
    pub command: Command,
}

/// What the application asks of an engine. A command with an `id` gets one reply with that id, and may be repeated safely.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Command {
    /// Starts a saga, unless `key` names one already.
    Start {
        /// Correlates the reply.
        id: RequestId,
        /// The application's name for this saga.
        key: Arc<str>,
        /// The name of the plan.
        name: Arc<str>,
        /// The version of the plan. A saga that has started already retains its own.
        version: Version,
        /// The input for every step.
        input: Arc<[u8]>,
    },
    /// Reads a saga.
    Get {
        /// Correlates the reply.
        id: RequestId,
        /// The saga.
        key: Arc<str>,
    },
    /// Lists sagas in the order of their start. The reply is [`Notice::Listed`].
    List {
        /// Correlates the reply.
        id: RequestId,
        /// The sagas to list.
        filter: Filter,
        /// Only sagas with a higher id are listed. Ids begin at 1.
        after: SagaId,
        /// The most sagas in the reply.
        limit: usize,
    },
    /// Compensates a saga, unless its pivot has been called.
    Cancel {
        /// Correlates the reply.
        id: RequestId,
        /// The saga.
        key: Arc<str>,
    },
    /// Delivers a signal, before or while its step waits. The first one wins.
    Signal {
        /// Correlates the reply.
        id: RequestId,
        /// The saga.
        key: Arc<str>,
        /// The name of the step.
        step: Arc<str>,
        /// The result of the step.
        value: Arc<[u8]>,
        /// The plans, by name and version, in which this step's result has a different type than `value`. If
        /// the saga runs one of them, the command is refused with `Refusal::WrongType`.
        unfit: Vec<(Arc<str>, Version)>,
    },
    /// An operator's remedy for a stuck step, or a finding about any step of a [held](super::Status::Held) saga.
    Resolve {
        /// Correlates the reply.
        id: RequestId,
        /// The saga.
        key: Arc<str>,
        /// The name of the step.
        step: Arc<str>,
        /// The remedy.
        remedy: Remedy,
        /// As in [`Signal`](Self::Signal), for the result of [`Remedy::Done`].
        unfit: Vec<(Arc<str>, Version)>,
    },
    /// The answer to a call: see [`Call::answer`]. Ignored unless the call is the current one of its step.
    Answer {
        /// The saga.
        saga: SagaId,
        /// The step.
        step: StepId,
        /// The number of the call.
        number: u32,
        /// What the function returned.
        returned: Returned,
    },
    /// The answer to [`Notice::TimeWanted`]. It reports the time, and fails the calls that have timed out.
    ///
    /// The engine takes it as a sign that the notices before the `TimeWanted` have been delivered, and starts
    /// the timeouts of their calls. So a tick that nobody has asked for may start a timeout too early.
    Tick,
    /// Prepares a graceful stop: until its restart, the engine makes no further call. [`Notice::Drained`] follows.
    Drain,
    /// As [`Drain`](Self::Drain), with a time limit. Calls that outlast it have an unknown outcome, and are repeated after the
    /// restart. They count neither as attempts nor as restarts, except in a step that has only one attempt.
    DrainWithin(Duration),
    /// As [`Start`](Self::Start), for a plan that has steps with [`items`](super::PlanStep::items).
    StartWithItems {
        /// Correlates the reply.
        id: RequestId,
        /// The application's name for this saga.
        key: Arc<str>,
        /// The name of the plan.
        name: Arc<str>,
        /// The version of the plan.
        version: Version,
        /// The input for every step.
        input: Arc<[u8]>,
        /// The number of items of each such step. A saga that has started already retains its own.
        items: Vec<u32>,
    },
    /// The function of a call has begun. This command is optional, and is for calls that had to wait, for example
    /// for a thread. The call's timeout starts again. A [rate](super::PlanStep::rate) counts the call from now
    /// on, and without this command from its answer on.
    Begun {
        /// The saga.
        saga: SagaId,
        /// The step.
        step: StepId,
        /// The number of the call.
        number: u32,
    },
    /// An operator's action after a disaster recovery. A store that was never recovered refuses it with
    /// [`Refusal::NotHeld`].
    Reconcile {
        /// Correlates the reply.
        id: RequestId,
        /// The action.
        action: HoldAction,
    },
    /// As [`StartWithItems`](Self::StartWithItems), but [`Notice::Accepted`] comes only once the saga has settled,
    /// as for [`Wait`](Self::Wait).
    Run {
        /// Correlates the reply.
        id: RequestId,
        /// The application's name for this saga.
        key: Arc<str>,
        /// The name of the plan.
        name: Arc<str>,
        /// The version of the plan.
        version: Version,
        /// The input for every step.
        input: Arc<[u8]>,
        /// The number of items of each step that has items. Empty for most plans.
        items: Vec<u32>,
    },
    /// As [`Get`](Self::Get), but [`Notice::Accepted`] comes only once the saga has *settled*: it has ended, or is
    /// stuck or paused. If it has settled already, the reply comes immediately. A [held](super::Status::Held)
    /// saga has not settled.
    ///
    /// A restart or a change of leader loses the request, like any other without a reply, so send it again.
    Wait {
        /// Correlates the reply.
        id: RequestId,
        /// The saga.
        key: Arc<str>,
    },
}

/// What an operator does with [held](super::Status::Held) sagas, besides recording their steps with
/// [`Command::Resolve`]. Experimental.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum HoldAction {
    /// As [`Command::Cancel`], for the held saga with this key. The saga stays held.
    Cancel(Arc<str>),
    /// Lets the saga with this key continue, if it is held, together with its children.
    Release(Arc<str>),
    /// Always refused. An earlier release may still send it, and the variants keep their numbers on the wire.
    #[doc(hidden)]
    Removed(SagaId),
    /// Stops holding new sagas, and releases none. Keys begin to expire again an hour later. The reply is an empty [`Notice::Listed`].
    Lift,
}

impl Command {
    /// [`StartWithItems`](Self::StartWithItems), or [`Start`](Self::Start) if `items` is empty.
    #[must_use]
    pub fn start(
        id: RequestId,
        key: Arc<str>,
        name: Arc<str>,
        version: Version,
        input: Arc<[u8]>,
        items: Vec<u32>,
    ) -> Self {
        if items.is_empty() {
            Self::Start { id, key, name, version, input }
        } else {
            Self::StartWithItems { id, key, name, version, input, items }
        }
    }

    /// The saga that the command names.
    pub(super) fn key(&self) -> Option<&str> {
        match self {
            Self::Start { key, .. }
            | Self::StartWithItems { key, .. }
            | Self::Run { key, .. }
            | Self::Get { key, .. }
            | Self::Wait { key, .. }
            | Self::Cancel { key, .. }
            | Self::Signal { key, .. }
            | Self::Resolve { key, .. }
            | Self::Reconcile { action: HoldAction::Cancel(key) | HoldAction::Release(key), .. } => Some(key),
            Self::List { .. }
            | Self::Reconcile { .. }
            | Self::Begun { .. }
            | Self::Answer { .. }
            | Self::Tick
            | Self::Drain
            | Self::DrainWithin(_) => None,
        }
    }

    /// The id that correlates the reply, if there is one.
    #[must_use]
    pub const fn id(&self) -> Option<RequestId> {
        match self {
            Self::Start { id, .. }
            | Self::StartWithItems { id, .. }
            | Self::Run { id, .. }
            | Self::Get { id, .. }
            | Self::Wait { id, .. }
            | Self::List { id, .. }
            | Self::Cancel { id, .. }
            | Self::Signal { id, .. }
            | Self::Resolve { id, .. }
            | Self::Reconcile { id, .. } => Some(*id),
            Self::Begun { .. } | Self::Answer { .. } | Self::Tick | Self::Drain | Self::DrainWithin(_) => {
                None
            }
        }
    }
}

/// Which sagas to list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Filter {
    /// All retained sagas.
    All,
    /// Those that have not ended.
    Open,
    /// Those that are stuck, paused or held.
    NeedsOperator,
}

/// What an operator found out, did or decided about a stuck step.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Remedy {
    /// Try again, with all attempts and restarts. For any step, it also continues a saga that an unreadable value has paused.
    Retry,
    /// The step is done, with this result.
    Done(Arc<[u8]>),
    /// The step was undone by hand.
    Undone,
    /// The pivot has no effect and never will have one: compensate the saga.
    WithoutEffect,
    /// It will never succeed. After a compensation, the earlier steps are still compensated. After any other step, those that
    /// depend on it are skipped, and nothing is compensated. The saga ends as [`Status::GivenUp`](super::Status::GivenUp).
    ///
    /// A step that polls, or waits for a retry, accepts this although it is not stuck. The answer to a poll that is
    /// running is ignored.
    ///
    /// A paused or held saga accepts this for any step that was not given up before. It ends at once, and nothing is compensated.
    GiveUp,
}

/// What a step or a compensation returned.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Returned {
    /// It succeeded. The result of a compensation is ignored.
    Done(Arc<[u8]>),
    /// It will never succeed under this idempotency key, for this reason.
    Refused(Arc<str>),
    /// It failed or timed out, for this reason. It may have had an effect.
    Failed(Arc<str>),
    /// It cannot read the input or a result of its saga. The saga is [paused](super::Status::Paused): it makes no call until the
    /// engine restarts, perhaps as a release that can read the value. This costs no attempt, unless the function of a step that runs
    /// [at most once](super::PlanStep::is_at_most_once) had begun: that was its one call.
    Unreadable {
        /// Which value, and why.
        reason: Arc<str>,
        /// Whether the function had begun, and so may have had an effect.
        has_begun: bool,
    },
    /// The step succeeded, but its result cannot be stored, for this reason. Another call would not help, so the step is stuck.
    /// If the saga is being compensated, the compensation runs without the result. A result beyond
    /// [`max_saga_bytes`](super::Config::max_saga_bytes) counts the same.
    Unstorable(Arc<str>),
    /// The function has not begun and never will, for this reason. The step waits for its next turn, which costs no attempt.
    NotBegun(Arc<str>),
    /// It failed because of this mistake in the program, which no retry would mend. The saga is paused as by
    /// [`Unreadable`](Self::Unreadable), but only until its compensation starts. For a call that would not be repeated anyway,
    /// such as one that runs [at most once](super::PlanStep::is_at_most_once), it equals [`Failed`](Self::Failed).
    Mistaken(Arc<str>),
    /// It waits for something, and may have had an effect. It is called again after this pause or a [wake](Command::wake), with all its
    /// attempts and restarts. The pause is at least the `backoff` of its policy, and at most the `max_backoff`.
    ///
    /// For a step that runs [at most once](super::PlanStep::is_at_most_once), it equals [`Failed`](Self::Failed).
    NotYet(Duration),
    /// The function has sent nothing, for this reason, so this call has had no effect. It is called again after a backoff that grows
    /// with the number of its calls. This costs no attempt, not even in a step that runs [at most once](super::PlanStep::is_at_most_once).
    NotSent(Arc<str>),
    /// The answer of a step that [starts a child](super::Work::Child): which saga to start. If the child is too large, the step is
    /// refused.
    Child {
        /// The name of the child's plan.
        name: Arc<str>,
        /// The version of that plan.
        version: Version,
        /// The child's input.
        input: Arc<[u8]>,
        /// As in [`Command::StartWithItems`].
        items: Vec<u32>,
    },
}

/// A call of a step or of its compensation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Call {
    /// The saga, with its input and its durable results.
    pub saga: Arc<Workflow>,
    /// The step.
    pub step: StepId,
    /// [`Action::Do`] or [`Action::Undo`].
    pub action: Action,
    /// Counts the calls of the step and its compensation from 1, across restarts: a fencing token.
    pub number: u32,
}

impl Call {
    /// The error of a step whose call got no answer within its timeout.
    pub(crate) const TIMED_OUT: &str = "timed out";

    /// The [call key](Self::call_key) of the step, also during its compensation. Never send it as the idempotency key of a
    /// compensation. It has at most 40 characters: digits, `a` to `f`, and `-`. In a child, it extends the key
    /// of the parent's step by up to 3 characters.
    #[must_use]
    pub fn step_key(&self) -> String {
        self.saga.call_key(self.step, Action::Do)
    }

    /// The idempotency key, by which the called system deduplicates. It is the same for all calls of this step, and no other
    /// step of any saga has it. A compensation has another one, or that system would take it for a repetition of the step. It
    /// has at most 42 characters, of the same alphabet as the [step's key](Self::step_key).
    #[must_use]
    pub fn call_key(&self) -> String {
        self.saga.call_key(self.step, self.action)
    }

    /// The answer to this call.
    #[must_use]
    pub fn answer(&self, returned: Returned) -> Command {
        Command::Answer { saga: self.saga.id, step: self.step, number: self.number, returned }
    }
}

/// A notice to the application. All sagas in it are durable.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Notice {
    /// The command was carried out.
    Accepted {
        /// The command.
        id: RequestId,
        /// The saga afterwards.
        saga: Arc<Workflow>,
    },
    /// The key of a [`Command::Start`] names a saga with another name or other input bytes, or the step of a
    /// [`Command::Signal`] has received other bytes. Nothing has changed.
    Conflict {
        /// The command.
        id: RequestId,
        /// That saga.
        saga: Arc<Workflow>,
    },
    /// The command was refused, and changed nothing.
    Refused {
        /// The command.
        id: RequestId,
        /// The reason.
        reason: Refusal,
    },
    /// The reply to [`Command::List`].
    Listed {
        /// The command.
        id: RequestId,
        /// The sagas, ascending by id.
        sagas: Vec<Arc<Workflow>>,
    },
    /// Call a function, and send [`Call::answer`]. If the timeout in the step's [policy](super::PlanStep::policy)
    /// passes first, [`Abandon`](Self::Abandon) follows. The timeout starts once this notice is delivered, at
    /// most a hundredth of its length later.
    Call(Call),
    /// The saga has just ended, or has become stuck or paused. A crash can lose this notice, so use it only for
    /// monitoring. To learn the outcome of a saga, send [`Command::Run`] or [`Command::Wait`].
    Settled(Arc<Workflow>),
    /// Send [`Command::Tick`].
    TimeWanted,
    /// After [`Command::Drain`]: all calls are answered, and everything is durable. A stop now interrupts no step.
    Drained,
    /// The engine no longer waits for this call, and ignores its answer. Stop its function if that is possible.
    ///
    /// The outcome of the call is unknown. A retry or the compensation may follow immediately, so a function that
    /// cannot be stopped should finish before the next one of its step starts.
    Abandon {
        /// The call, with the current state of its saga.
        call: Call,
        /// Whether its timeout has passed, which counts as a failed attempt. Otherwise the time limit of a
        /// [drain](Command::DrainWithin) has passed, or an operator has given up a step that polls.
        has_timed_out: bool,
    },
}

/// Why an engine refused a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum Refusal {
    /// [`Config::max_sagas`](super::Config::max_sagas) or [`Config::max_archive_bytes`](super::Config::max_archive_bytes) is reached.
    Full {
        /// The value of that limit.
        limit: usize,
    },
    /// The saga would exceed [`Config::max_saga_bytes`](super::Config::max_saga_bytes), or the lower limit that follows from Raft.
    TooLarge {
        /// The size that it would have.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The key is empty, or longer than [`MAX_KEY_BYTES`].
    InvalidKey {
        /// Its length.
        bytes: usize,
    },
    /// The plan is not configured in this version, or has changed since the saga began.
    UnknownPlan,
    /// No retained saga has this key.
    UnknownKey,
    /// The saga has no step of this name. For a signal: none that waits for one. For a wake: none with a function.
    UnknownStep,
    /// The saga has reached its pivot or has ended, so it cannot be cancelled.
    PastPivot,
    /// The signal's deadline has passed, its step was skipped, or the saga no longer runs forward.
    SignalTooLate,
    /// The step has received another signal. An engine reports this as [`Notice::Conflict`], so that values can be compared.
    AlreadySignalled,
    /// The saga runs a plan that the command lists in `unfit`, so the value has the wrong type for the step.
    WrongType,
    /// The step is not stuck.
    NotStuck,
    /// The remedy does not fit the step, or its direction.
    InvalidRemedy,
    /// With its items, the saga would have more than [`MAX_STEPS`] steps.
    TooManySteps {
        /// The steps that it would have.
        steps: usize,
    },
    /// The saga is [held](super::Status::Held). Repeat the request after an operator has released it.
    Held,
    /// The saga is not held, or the store does not come from a disaster recovery.
    NotHeld,
    /// In a held saga, another step must be recorded first: one that this step waits for or, for a
    /// compensation, one that waits for this step.
    OutOfTurn,
    /// The saga is a child, and its parent decides. A held child is released with its parent. A child that has done all its steps
    /// cannot be given up while its parent runs forward.
    BelongsToParent,
    /// This [`Command::Run`] or [`Command::Wait`] no longer waits, because 64 later ones wait for the same saga.
    /// The saga has started, and goes on.
    TooManyWaits,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full { limit } => {
                return write!(f, "the store has reached its limit of {limit} (max_sagas, or max_archive_bytes for ended sagas): \
                     raise it, shorten the retention, or wait");
            }
            Self::TooManySteps { steps } => {
                return write!(f, "the saga would have {steps} steps, but the limit is {MAX_STEPS}: handle several items in one step");
            }
            Self::TooLarge { bytes, limit } => {
                return write!(f, "the saga would have {bytes} bytes, but max_saga_bytes is {limit}: store less in it");
            }
            Self::InvalidKey { bytes } => {
                return write!(f, "the key has {bytes} bytes, but must have 1 to {MAX_KEY_BYTES}");
            }
            Self::TooManyWaits => {
                return write!(f, "{MAX_WAITS} later requests wait for this saga, which goes on: let callers share one request");
            }
            Self::UnknownPlan => "the saga's definition is missing or has changed: register it in that version",
            Self::UnknownKey => "no saga has this key: it was never started, or its retention has passed",
            Self::UnknownStep => "the saga has no such step or signal: check the name",
            Self::PastPivot => "the saga has reached its pivot, or has ended: too late to cancel it",
            Self::SignalTooLate => "too late: the signal's deadline has passed, its step was skipped, or the saga no longer runs forward",
            Self::AlreadySignalled => "the step has received another signal, which stays in force",
            Self::WrongType => "the saga's definition has another type for this step: use that type",
            Self::NotStuck => "the step is not stuck",
            Self::InvalidRemedy => {
                "only a pivot can be without effect, only a stuck compensation undone, and only a stuck step done; \
                 in a held saga, the finding must agree with the saga's direction and with its recorded steps"
            }
            Self::Held => "the saga is held after a recovery: try again once an operator has released it",
            Self::NotHeld => "the saga is not held, or the cluster does not come from a recovery",
            Self::BelongsToParent => "the saga is a child: release, cancel or give up its parent instead",
            Self::OutOfTurn => "another step comes first: record steps in their order, compensations in reverse order, and a child before its parent",
        })
    }
}

impl core::error::Error for Refusal {}
