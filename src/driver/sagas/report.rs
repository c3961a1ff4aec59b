//! The state of a saga, as callers and operators receive it.

use core::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::definition::{Catalog, decode};
use super::{Error, Status, Value};
use crate::internal::saga::NOT_YET;
use crate::saga::workflow::{StepState, Work, Workflow};
use crate::saga::{Action, Cause, SagaId, StepId, StepSet};

/// The durable state of a saga at one moment. It displays as a line for an operator.
#[derive(Clone)]
pub struct Report {
    pub(super) saga: Arc<Workflow>,
    pub(super) catalog: Arc<Catalog>,
}

/// One step in a [`Report`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StepReport {
    /// Its name, with the item if it has one: `reserve[2]`.
    pub name: String,
    /// How far it is.
    pub status: StepStatus,
    /// The calls of the step and of its compensation.
    pub calls: u32,
    /// The failed attempts of the step or, once the saga is compensated, of its compensation.
    pub failed_attempts: u16,
    /// As [`Report::error`].
    pub last_error: Option<String>,
}

/// How far a step is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum StepStatus {
    /// It has not begun, or waits for its turn.
    Pending,
    /// It waits for its next attempt, for its signal or its child, or for the end of its sleep or pause.
    Waiting,
    /// Its function runs.
    Running,
    /// It has succeeded, or its wait is over.
    Done,
    /// Its condition did not hold.
    Skipped,
    /// Its compensation runs.
    Compensating,
    /// It was compensated, refused, or cancelled before its call. It has no effect, unless it is a step without an undo.
    Undone,
    /// It needs an operator.
    Stuck,
    /// An operator gave it up.
    GivenUp,
}

impl Report {
    /// The key under which the saga was started.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.saga.key
    }

    /// The saga's number in its store: they count from 1, in the order of their start.
    #[must_use]
    pub fn id(&self) -> SagaId {
        self.saga.id
    }

    /// How far the saga is.
    #[must_use]
    pub fn status(&self) -> Status {
        self.saga.status(!self.catalog.runs_sagas || self.catalog.definition_of(&self.saga).is_some())
    }

    /// Why the saga is compensated, if it is. Steps count from 0, in the order of the definition.
    #[must_use]
    pub fn cause(&self) -> Option<Cause> {
        self.saga.progress.cause
    }

    /// The input of the saga.
    ///
    /// # Errors
    /// It has another type.
    pub fn input<I: Value>(&self) -> Result<I, Error> {
        let defined = self.catalog.definition_of(&self.saga).map(|defined| defined.input);
        decode(&self.saga.outline.name, defined, &self.saga.progress.input)
    }

    /// The result of the step or signal `name`. It stays after a compensation.
    ///
    /// # Errors
    /// The step has no result, or one of another type.
    pub fn result<T: Value>(&self, name: &str) -> Result<T, Error> {
        self.catalog.result(&self.saga, name)?.ok_or_else(|| Error::NoResult { step: name.to_owned() })
    }

    /// The results of the step `name` [for each](super::Saga::for_each) item. Empty if the step was skipped.
    ///
    /// # Errors
    /// An item has no result, or one of another type.
    pub fn results<T: Value>(&self, name: &str) -> Result<Vec<T>, Error> {
        self.catalog.results(&self.saga, name)
    }

    /// Each step with its status and its last error, in the order of the definition. After its definition was removed, a skipped
    /// step is reported as done.
    #[must_use]
    pub fn steps(&self) -> Vec<StepReport> {
        let skipped = self.catalog.config.skipped_steps(&self.saga);
        let report = |(id, state): (StepId, &StepState)| StepReport {
            name: self.name(id).to_owned(),
            status: if skipped.contains(id) { StepStatus::Skipped } else { self.status_of(id, state) },
            calls: state.calls,
            failed_attempts: self.saga.progress.failed_attempts.get(id),
            last_error: error_of(state).map(str::to_owned),
        };
        (0..=u8::MAX).map(StepId).zip(&self.saga.steps).map(report).collect()
    }

    /// The reason of the last refusal or failure of the step `name` or of its compensation, cut to 256 bytes. The success of
    /// the step clears it, and so does its answer "not yet".
    ///
    /// A step that has never succeeded retains its own error before that of its compensation:
    /// `sold out; its compensation: connection reset`.
    #[must_use]
    pub fn error(&self, name: &str) -> Option<&str> {
        error_of(self.saga.step(self.saga.step_named(name)?)?)
    }

    /// The steps that need an operator. If there is a [cause](Self::cause), their compensations are stuck.
    #[must_use]
    pub fn stuck(&self) -> Vec<&str> {
        self.names(self.saga.stuck())
    }

    /// The [key](super::Step::call_key) under which the other system knows the step `name` or, if there is a [cause](Self::cause),
    /// its compensation. `None` if the saga has no such step.
    #[must_use]
    pub fn call_key(&self, name: &str) -> Option<String> {
        let action = if self.cause().is_some() { Action::Undo } else { Action::Do };
        Some(self.saga.call_key(self.saga.step_named(name)?, action))
    }

    /// The key of the saga that has started this one as its [child](super::Saga::child).
    #[must_use]
    pub fn parent_key(&self) -> Option<&str> {
        self.saga.parent_key()
    }

    /// The key under which the step `name` starts its [child](super::Saga::child), or has started it. Name an item as `stay[2]`.
    /// `None` if the saga has no such step, or if its definition shows that the step starts no child.
    #[must_use]
    pub fn child_key(&self, name: &str) -> Option<String> {
        let step = self.saga.step_named(name)?;
        let starts_child =
            self.catalog.step_named(&self.saga, name).is_none_or(|step| step.plan.work == Work::Child);
        starts_child.then(|| self.saga.child_key(step))
    }

    /// The steps whose effect exists or may exist. After [`Status::GivenUp`], these are what remains to be cleared up.
    #[must_use]
    pub fn effects(&self) -> Vec<&str> {
        self.names(self.saga.effects())
    }

    /// Everything that is stored: the name and version of the definition, times, and the state of each step.
    #[must_use]
    pub fn state(&self) -> &Workflow {
        &self.saga
    }

    fn status_of(&self, id: StepId, state: &StepState) -> StepStatus {
        let progress = &self.saga.progress;
        match state.running {
            Some(Action::Undo) => StepStatus::Compensating,
            Some(_) => StepStatus::Running,
            None if self.saga.given_up.contains(id) => StepStatus::GivenUp,
            None if progress.stuck.contains(id) => StepStatus::Stuck,
            None if progress.undone.union(progress.refused).contains(id) => StepStatus::Undone,
            None if progress.done.contains(id) && (progress.cause.is_none() || state.wakes_at.is_none()) => {
                StepStatus::Done
            }
            None if state.wakes_at.is_some() => StepStatus::Waiting,
            None if state.may_have_effect && self.is_child_step(id) => StepStatus::Waiting,
            None => StepStatus::Pending,
        }
    }

    fn is_child_step(&self, id: StepId) -> bool {
        self.catalog.step_named(&self.saga, self.name(id)).is_some_and(|step| step.plan.work == Work::Child)
    }

    fn names(&self, steps: StepSet) -> Vec<&str> {
        steps.iter().map(|step| self.name(step)).collect()
    }

    fn name(&self, step: StepId) -> &str {
        self.saga.outline.steps.get(usize::from(step.0)).map_or("", |name| name)
    }
}

/// The step's error message. The engine stores the marker `NOT_YET` in the same field for a polling step,
/// which is not an error, so we hide it.
fn error_of(state: &StepState) -> Option<&str> {
    state.error.as_deref().filter(|error| *error != NOT_YET)
}

impl fmt::Display for Report {
    #[warn(clippy::wildcard_enum_match_arm)]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (saga, status) = (&self.saga, self.status());
        write!(f, "{:?} ({} {}): {status:?}", saga.key, saga.outline.name, saga.progress.version)?;
        if let Some(cause) = self.cause() {
            match cause {
                Cause::Refused(step) => write!(f, "; {} was refused", self.name(step))?,
                Cause::Exhausted(step) => write!(f, "; the outcome of {} is unknown", self.name(step))?,
                Cause::Cancelled => f.write_str("; cancelled")?,
                Cause::DeadlineExceeded => f.write_str("; a deadline passed")?,
                _ => crate::driver::adapter::unknown_variant(),
            }
        }
        let effects = if status == Status::GivenUp { saga.effects() } else { StepSet::EMPTY };
        for (label, steps) in [("stuck", saga.stuck()), ("given up", saga.given_up), ("may remain", effects)]
        {
            if !steps.is_empty() {
                write!(f, "; {label}: {}", self.names(steps).join(", "))?;
            }
        }
        let mut errors = saga.outline.steps.iter().filter_map(|name| Some((name, self.error(name)?)));
        errors.try_for_each(|(name, error)| write!(f, "; {name}: {error:?}"))
    }
}

impl fmt::Debug for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Report({self})")
    }
}
