//! What a step or a compensation receives, and how it fails.

use core::fmt;
use core::time::Duration;
use std::sync::{Arc, Mutex, OnceLock, Weak};

use super::definition::{Catalog, decode, name_of};
use super::{Error, Node, Sagas, Value};
use crate::driver::runtime::lock;
use crate::saga::workflow::{Call, ItemOrder, Returned};
use crate::saga::{MAX_STEPS, SagaId};

/// The argument of a step, and of its compensation.
pub struct Step<I> {
    /// The input of the saga.
    pub input: I,
    invocation: Invocation,
}

/// Everything that a user's function needs for one call, before the saga's input is decoded into a `Step`.
pub(super) struct Invocation {
    pub(super) call: Call,
    pub(super) catalog: Arc<Catalog>,
    pub(super) reads: Arc<FailedReads>,
    pub(super) node: Weak<Node>,
}

/// The errors that a function got while reading its saga's input and results. A retry would get the same
/// errors, so if they make the function fail, we pause the saga instead of using up attempts.
#[derive(Default)]
pub(super) struct FailedReads {
    /// Set once a stored value could not be decoded. Unless the function succeeds anyway, this becomes the
    /// answer to the call.
    unreadable: OnceLock<Returned>,
    /// The errors from asking for a result under a wrong step name or with a wrong type.
    mistakes: Mutex<Vec<Error>>,
}

impl FailedReads {
    /// Turns the `Failure` of a function into the answer for the engine, taking the function's failed reads
    /// into account.
    pub(super) fn answer(&self, Failure { reason, kind }: Failure) -> Returned {
        // A function may handle a failed read and then fail for an unrelated reason, which should be retried.
        // So we blame a read only if its error text appears in `reason`. We cannot match on the type, because
        // the function may have wrapped the error or panicked in `unwrap`.
        let is_cause =
            |error: &Error| reason.contains(&error.to_string()) || reason.contains(&format!("{error:?}"));
        if let Some(unreadable) = self.unreadable.get() {
            unreadable.clone()
        } else if let FailureKind::NotYet(pause) = kind {
            Returned::NotYet(pause)
        } else if kind == FailureKind::NotSent {
            Returned::NotSent(reason)
        } else if kind == FailureKind::Refused {
            Returned::Refused(reason)
        } else if lock(&self.mistakes).iter().any(is_cause) {
            Returned::Mistaken(reason)
        } else {
            Returned::Failed(reason)
        }
    }

    fn note_mistake(&self, error: &Error) {
        let mut mistakes = lock(&self.mistakes);
        mistakes.truncate(MAX_STEPS);
        mistakes.push(error.clone());
    }
}

impl Invocation {
    /// Checks that the running step depends on the step `name`, so that it may read its result. The result of
    /// a parallel step may or may not be there yet, depending on timing.
    fn require_earlier(&self, name: &str) -> Result<(), Error> {
        let is_earlier = || {
            let (defined, plan) = self.catalog.plan_of(&self.call)?;
            let (own, own_item) = plan.origin_of(name_of(&self.call))?;
            let (other, other_item) = plan.origin_of(name)?;
            if own != other {
                return Some(plan.depends_on(own, other));
            }
            Some(defined.step(own)?.plan.items == Some(ItemOrder::Sequential) && other_item? < own_item?)
        };
        if is_earlier() == Some(true) { Ok(()) } else { Err(self.no_result(name)) }
    }

    fn no_result(&self, name: &str) -> Error {
        let error = Error::NoResult { step: name.to_owned() };
        self.reads.note_mistake(&error);
        error
    }

    /// Passes `read` through, and notes its error in `reads`, because the user's function may swallow or wrap
    /// it. `has_begun` says whether that function is already running, and so may have had an effect.
    fn watch<T>(&self, read: Result<T, Error>, has_begun: bool) -> Result<T, Error> {
        if let Err(error @ Error::Decode { .. }) = &read {
            self.reads
                .unreadable
                .get_or_init(|| Returned::Unreadable { reason: error.to_string().into(), has_begun });
        } else if let Err(error) = &read {
            self.reads.note_mistake(error);
        }
        read
    }
}

impl<I: Value> Step<I> {
    pub(super) fn new(invocation: Invocation) -> Result<Self, Error> {
        let saga = &invocation.call.saga;
        let input = invocation.watch(decode(&saga.outline.name, None, &saga.progress.input), false)?;
        Ok(Self { input, invocation })
    }

    /// The idempotency key: pass it to the system that has the effect. It is the same for all calls of this step. Its
    /// compensation has another one, so a refund is not taken for a repetition of the charge. It has at most 42 characters,
    /// and up to 3 more for each ancestor of a child.
    ///
    /// Switch a compensation from [`step_key`](Self::step_key) to this key only with a new [version](super::Saga::version): a
    /// compensation that is repeated under another key takes effect twice.
    #[must_use]
    pub fn call_key(&self) -> String {
        self.invocation.call.call_key()
    }

    /// The [call key](Self::call_key) of the step, also during its compensation. A compensation uses it to
    /// look up the step's request at the other system, or to have that request rejected if it arrives later.
    /// No other step has this key: not in another store, and not when the saga's key is used again. It has at
    /// most 40 characters.
    ///
    /// Never send it as the idempotency key of a compensation: the other system would drop a refund as a
    /// duplicate of the charge.
    #[must_use]
    pub fn step_key(&self) -> String {
        self.invocation.call.step_key()
    }

    /// The key under which the saga was started. For a child, see [`Report::child_key`](super::Report::child_key).
    #[must_use]
    pub fn key(&self) -> &str {
        &self.invocation.call.saga.key
    }

    /// A weak handle of the node that runs this step, for example to signal another saga. Neither it nor its clones keep the node running.
    ///
    /// A function that waits in [`Sagas::run`] or [`Sagas::wait`] keeps occupying one of the slots for
    /// concurrent calls, and its timeout applies. To start a saga and wait for it, use
    /// [`Saga::child`](super::Saga::child). Never call [`Sagas::join`] in a step: it waits for that step.
    ///
    /// # Errors
    /// [`Error::Stopped`], if the node has no handle left. During a stop, each request fails with that error too.
    /// Passing it on costs an attempt, so a step with few attempts should answer [`Failure::not_yet`] instead.
    pub fn sagas(&self) -> Result<Sagas, Error> {
        let node = self.invocation.node.upgrade().ok_or(Error::Stopped)?;
        Ok(Sagas(node, None))
    }

    /// The saga's number in its store.
    #[must_use]
    pub fn id(&self) -> SagaId {
        self.invocation.call.saga.id
    }

    /// Counts the calls of this step and then of its compensation, from 1, across restarts and leaders: a fencing token.
    #[must_use]
    pub const fn call_number(&self) -> u32 {
        self.invocation.call.number
    }

    /// The item of a step that runs [for each](super::Saga::for_each) item, counted from 0. In any other step it is 0.
    #[must_use]
    pub fn item(&self) -> usize {
        let Invocation { call, catalog, .. } = &self.invocation;
        let origin = catalog.plan_of(call).and_then(|(_, plan)| plan.origin_of(name_of(call)));
        origin.and_then(|(_, item)| item).unwrap_or(0)
    }

    /// The results of the earlier step `name` [for each](super::Saga::for_each) item. Empty if the step was skipped.
    ///
    /// # Errors
    /// This step does not depend on `name`, or an item has no result of type `T`.
    pub fn results<T: Value>(&self, name: &str) -> Result<Vec<T>, Error> {
        let Invocation { call, catalog, .. } = &self.invocation;
        self.invocation.require_earlier(name)?;
        self.invocation.watch(catalog.results(&call.saga, name), true)
    }

    /// The recorded result of the earlier step or signal `name`.
    ///
    /// # Errors
    /// This step does not depend on `name`, or `name` has no result of type `T`. No retry would help, so a function that fails or panics
    /// with the text of this error [pauses](super::Status::Paused) its saga. The same holds for the other methods that read results.
    /// Before the pivot, its deadline and `cancel` still compensate such a saga. Once the pivot is called, only a corrected release
    /// continues it.
    pub fn result<T: Value>(&self, name: &str) -> Result<T, Error> {
        self.optional_result(name)?.ok_or_else(|| self.invocation.no_result(name))
    }

    /// As [`result`](Self::result), but `None` for a skipped step, and for an optional signal that did not arrive.
    ///
    /// # Errors
    /// This step does not depend on `name`, or the result has another type.
    pub fn optional_result<T: Value>(&self, name: &str) -> Result<Option<T>, Error> {
        let Invocation { call, catalog, .. } = &self.invocation;
        self.invocation.require_earlier(name)?;
        self.invocation.watch(catalog.result(&call.saga, name), true)
    }

    pub(super) fn own_result<T: Value>(&self) -> Result<Option<T>, Error> {
        let Invocation { call, catalog, .. } = &self.invocation;
        self.invocation.watch(catalog.result(&call.saga, name_of(call)), false)
    }
}

impl<I: fmt::Debug> fmt::Debug for Step<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Call { saga, step, .. } = &self.invocation.call;
        f.debug_struct("Step")
            .field("key", &saga.key)
            .field("step", step)
            .field("input", &self.input)
            .finish()
    }
}

/// Why a step or a compensation did not succeed.
///
/// Every error or text converts into one, so `?` works. Such a failure has an **unknown outcome**, as a panic or a timeout has:
/// the function is called again. Only [`Failure::refused`] is final.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    reason: Arc<str>,
    kind: FailureKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FailureKind {
    Unknown,
    Refused,
    NotSent,
    NotYet(Duration),
}

impl Failure {
    /// The step has no effect under its idempotency key, not from an earlier call either, and never will have one. The saga is
    /// compensated. A compensation, or a step behind the pivot, is stuck instead.
    #[must_use]
    pub fn refused(reason: impl fmt::Display) -> Self {
        Self { reason: reason.to_string().into(), kind: FailureKind::Refused }
    }

    /// **This call has sent nothing**, for example because a circuit breaker is open. The function is called again after its
    /// backoff, even if the step runs [at most once](super::Saga::at_most_once).
    ///
    /// This is no failed attempt, so the retries have no limit. A pivot that has never sent anything counts as not called: between
    /// its calls, the deadline and `cancel` still compensate the saga. An operator can [give up](Sagas::give_up) any other step.
    #[must_use]
    pub fn not_sent(reason: impl fmt::Display) -> Self {
        Self { reason: reason.to_string().into(), kind: FailureKind::NotSent }
    }

    /// The function waits for something: call it again after `pause`, or after a [wake](Sagas::wake).
    /// Meanwhile it occupies no thread and does not count as a running call. This is not a failed attempt:
    /// the step regains all its attempts and restarts.
    ///
    /// **The next call may come early**, so check the condition in each one. The pause is at least the [policy's](super::Saga::policy)
    /// `backoff`, and at most its `max_backoff`: 100 ms and 30 s by default. Each round writes a few small events.
    ///
    /// The step counts as one that may have had an effect. Before the pivot, a deadline or `cancel` ends the wait, and compensates the step.
    /// A pivot, a later step or a compensation polls until the function returns something else, or an operator
    /// [gives it up](Sagas::give_up).
    ///
    /// All rounds have the same [call key](Step::call_key). For an effect in each round, append a number from your own data. The
    /// [call number](Step::call_number) does not suit, because a crash raises it too.
    ///
    /// For a step that runs [at most once](super::Saga::at_most_once), this is an ordinary failure.
    #[must_use]
    pub fn not_yet(pause: Duration) -> Self {
        Self { reason: "not yet".into(), kind: FailureKind::NotYet(pause) }
    }
}

impl<E: Into<Box<dyn core::error::Error + Send + Sync>>> From<E> for Failure {
    fn from(error: E) -> Self {
        let error = error.into();
        let mut reason = error.to_string();
        for cause in core::iter::successors(error.source(), |cause| cause.source()).take(8) {
            let cause = cause.to_string();
            if !reason.contains(&cause) {
                reason = format!("{reason}: {cause}");
            }
        }
        Self { reason: reason.into(), kind: FailureKind::Unknown }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}
