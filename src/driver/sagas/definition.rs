//! Defines a saga from named functions, and erases their types.

mod child;
mod options;

use core::any::{Any, TypeId, type_name};
use core::fmt;
use core::marker::PhantomData;
use core::time::Duration;
use std::sync::{Arc, Mutex};

use super::step::Invocation;
use super::{Error, Failure, Step, Value};
use crate::config::ConfigError;
use crate::driver::runtime::lock;
use crate::saga::workflow::{Call, Config, Plan, PlanStep, Returned, Work, Workflow};
use crate::saga::{Kind, Policy, StepId, Version};
use crate::time::Delay;
use crate::wire::Encoding;

/// The default number of attempts to do a step, and to undo it. From the tenth attempt on, each backoff lasts
/// at least 15 s, so the attempts take at least 72 minutes and outlast an outage of an hour.
const ATTEMPTS: u16 = 300;

/// The definition of a saga with the input `I`: steps that run in the order in which they are added.
///
/// Compensatable steps come first, then at most one pivot, then retriable steps. [`Setup::open`](super::Setup::open) reports
/// mistakes.
///
/// By default a call times out after 60 s, and the pause between attempts doubles from 100 ms to 30 s. A step and its compensation
/// have 300 attempts each, which outlast an outage of an hour. A timeout drops an asynchronous function. A blocking one
/// continues, its result is discarded, and the next call for its key waits for it.
pub struct Saga<I> {
    pub(super) defined: Defined,
    input: PhantomData<fn(I)>,
}

#[derive(Clone)]
pub(super) struct Defined {
    pub(super) name: Arc<str>,
    pub(super) version: Version,
    pub(super) input: TypeId,
    deadline: Option<Duration>,
    pub(super) steps: Vec<DefinedStep>,
    mistake: Option<String>,
}

#[derive(Clone)]
pub(super) struct DefinedStep {
    pub(super) plan: PlanStep,
    pub(super) result: TypeId,
    pub(super) forward: Option<Function>,
    pub(super) undo: Option<Function>,
    count_items: Option<CountItems>,
    child: Option<Arc<Defined>>,
    #[cfg(feature = "saga-json")]
    pub(super) complete: super::json::Complete,
}

/// The user's function that computes the number of items of a `for_each` step from the saga's input, with the
/// input's type erased.
type CountItems = Arc<dyn Fn(&dyn Any) -> usize + Send + Sync>;

type PlanParts<'a> = (&'a str, Version, Option<Duration>, Vec<PlanStep>);

pub(super) type Outcome = Result<Returned, Failure>;
#[cfg(feature = "tokio")]
type Task = core::pin::Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// A user's function with its types erased: a wrapper decodes its arguments and encodes its result.
#[derive(Clone)]
pub(super) enum Function {
    Blocking(Arc<dyn Fn(Invocation) -> Outcome + Send + Sync>),
    #[cfg(feature = "tokio")]
    Async(Arc<dyn Fn(Invocation) -> Task + Send + Sync>),
}

impl<I: Value> Saga<I> {
    /// Version 1 of the saga `name`, without steps.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let (version, input, steps) = (Version(1), TypeId::of::<I>(), Vec::new());
        let defined = Defined { name: name.into(), version, input, deadline: None, steps, mistake: None };
        Self { defined, input: PhantomData }
    }

    /// Sets the version. Raise it when the names, order or kinds of steps change, or a stored type does. Register the old version
    /// too, until its sagas have ended: they are [paused](super::Status::Paused) otherwise.
    #[must_use]
    pub const fn version(mut self, version: u32) -> Self {
        self.defined.version = Version(version);
        self
    }

    /// Compensates a saga that has not called its pivot (or, without one, ended) this long after its start.
    ///
    /// The deadline bounds the decision, and not the end: a compensation waits for a service that is down.
    ///
    /// Once a saga has missed its deadline, younger sagas go first at its steps, until their queues are empty. A first call that has queued
    /// for half of the time that its saga had left then waits behind the calls that have not. Pivots keep their order. Set the step's
    /// [`concurrency`](Self::concurrency) to what its service can do, so that the queue forms here and not in that service.
    #[must_use]
    pub const fn deadline(mut self, deadline: Duration) -> Self {
        self.defined.deadline = Some(deadline);
        self
    }

    /// Adds a compensatable step. `undo` receives the step's result, or `None` if its outcome is unknown.
    #[cfg(feature = "tokio")]
    #[must_use]
    pub fn step<T: Value, F, U>(
        self,
        name: &str,
        run: impl Fn(Step<I>) -> F + Send + Sync + 'static,
        undo: impl Fn(Step<I>, Option<T>) -> U + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<T, Failure>> + Send + 'static,
        U: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let undo = asynchronous(move |step: Step<I>| {
            let undone = step.own_result().map(|result| undo(step, result));
            async move { undone?.await }
        });
        self.add::<T>(name, Kind::Compensatable, Work::Call, Some(asynchronous(run)), Some(undo))
    }

    /// Adds a step that needs no compensation, such as a query. Behind the pivot it equals [`retriable`](Self::retriable).
    #[cfg(feature = "tokio")]
    #[must_use]
    pub fn step_without_undo<T: Value, F>(
        self,
        name: &str,
        run: impl Fn(Step<I>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        self.add_without_undo::<T>(name, Work::Call, Some(asynchronous(run)))
    }

    /// Adds the step that decides the saga. If it is refused, the saga is compensated; once it is done, nothing is.
    #[cfg(feature = "tokio")]
    #[must_use]
    pub fn pivot<T: Value, F>(self, name: &str, run: impl Fn(Step<I>) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        self.add::<T>(name, Kind::Pivot, Work::Call, Some(asynchronous(run)), None)
    }

    /// Adds a step behind the pivot. It is stuck if it is refused, or its attempts are used up.
    #[cfg(feature = "tokio")]
    #[must_use]
    pub fn retriable<T: Value, F>(
        self,
        name: &str,
        run: impl Fn(Step<I>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        self.add::<T>(name, Kind::Retriable, Work::Call, Some(asynchronous(run)), None)
    }

    /// Adds a compensatable step that runs on a thread. `undo` receives the step's result, or `None` if its outcome is unknown.
    #[must_use]
    pub fn blocking_step<T: Value>(
        self,
        name: &str,
        run: impl Fn(Step<I>) -> Result<T, Failure> + Send + Sync + 'static,
        undo: impl Fn(Step<I>, Option<T>) -> Result<(), Failure> + Send + Sync + 'static,
    ) -> Self {
        let undo = blocking(move |step: Step<I>| {
            let result = step.own_result()?;
            undo(step, result)
        });
        self.add::<T>(name, Kind::Compensatable, Work::Call, Some(blocking(run)), Some(undo))
    }

    /// Adds a step that runs on a thread and needs no compensation, such as a query. Behind the pivot it equals
    /// [`blocking_retriable`](Self::blocking_retriable).
    #[must_use]
    pub fn blocking_step_without_undo<T: Value>(
        self,
        name: &str,
        run: impl Fn(Step<I>) -> Result<T, Failure> + Send + Sync + 'static,
    ) -> Self {
        self.add_without_undo::<T>(name, Work::Call, Some(blocking(run)))
    }

    /// Adds the pivot, which runs on a thread. If it is refused, the saga is compensated; once it is done, nothing is.
    #[must_use]
    pub fn blocking_pivot<T: Value>(
        self,
        name: &str,
        run: impl Fn(Step<I>) -> Result<T, Failure> + Send + Sync + 'static,
    ) -> Self {
        self.add::<T>(name, Kind::Pivot, Work::Call, Some(blocking(run)), None)
    }

    /// Adds a step behind the pivot that runs on a thread. It is stuck if it is refused, or its attempts are used up.
    #[must_use]
    pub fn blocking_retriable<T: Value>(
        self,
        name: &str,
        run: impl Fn(Step<I>) -> Result<T, Failure> + Send + Sync + 'static,
    ) -> Self {
        self.add::<T>(name, Kind::Retriable, Work::Call, Some(blocking(run)), None)
    }

    /// Adds a durable sleep. It holds no thread or task, and continues across restarts.
    ///
    /// Waits use the wall clock, so a clock that jumps ahead ends them early. Suppose that a sleep of an hour begins while the
    /// clock is a year ahead. It then ends an hour after the correction. Deadlines and the retention are treated alike, and
    /// retries are due at once. Nothing stored changes, because the second time may be the wrong one. So a restart begins that
    /// hour again.
    #[must_use]
    pub fn sleep(self, name: &str, duration: Duration) -> Self {
        self.add_without_undo::<()>(name, Work::Sleep(duration), None)
    }

    /// Adds a wait for a [signal](super::Sagas::signal), which becomes the step's result. If none arrives within `deadline`, the
    /// saga is compensated or, behind the pivot, stuck.
    #[must_use]
    pub fn signal<T: Value>(self, name: &str, deadline: Duration) -> Self {
        self.add_without_undo::<T>(name, Work::Signal(deadline), None)
    }

    /// As [`signal`](Self::signal), but after the deadline the saga continues: see [`Step::optional_result`].
    #[must_use]
    pub fn optional_signal<T: Value>(self, name: &str, deadline: Duration) -> Self {
        self.add_without_undo::<T>(name, Work::OptionalSignal(deadline), None)
    }

    /// Lets the step that was added last wait for these earlier steps, in place of the previous one. Steps that do not depend on
    /// each other run in parallel.
    #[must_use]
    pub fn after(self, names: &[&str]) -> Self {
        let find = |name: &&str| {
            self.defined.position(name).ok_or_else(|| format!("{name:?}, which is no earlier step"))
        };
        match names.iter().map(find).collect() {
            Ok(after) => self.change_last("after", |step| step.after = after),
            Err(what) => self.with_mistake(format!("wait for {what}")),
        }
    }

    /// Changes the timeout and the retries of the step that was added last, and of its compensation.
    #[must_use]
    pub fn policy(self, change: impl FnOnce(&mut Policy)) -> Self {
        self.change_last("policy", |step| change(&mut step.policy))
    }

    /// The name, the version, the deadline and the steps, without their functions: the arguments of [`Plan::new`]. The model checker
    /// takes them, in `quorate_models::saga::PlanCheck`.
    ///
    /// # Errors
    /// The mistake in the definition that [`Setup::open`](super::Setup::open) would report.
    pub fn plan_parts(&self) -> Result<PlanParts<'_>, ConfigError> {
        let Defined { name, version, deadline, steps, .. } = &self.defined;
        self.defined.plan()?;
        Ok((name, *version, *deadline, steps.iter().map(|step| step.plan.clone()).collect()))
    }

    fn change_last(mut self, method: &str, change: impl FnOnce(&mut PlanStep)) -> Self {
        let Some(step) = self.defined.steps.last_mut() else {
            return self.with_mistake(format!("begin with `{method}`: add the step first"));
        };
        change(&mut step.plan);
        self
    }

    fn with_mistake(mut self, mistake: String) -> Self {
        self.defined.mistake.get_or_insert(mistake);
        self
    }

    fn add_without_undo<T: Value>(self, name: &str, work: Work, forward: Option<Function>) -> Self {
        let is_behind = self.defined.has_pivot();
        self.add::<T>(
            name,
            if is_behind { Kind::Retriable } else { Kind::Compensatable },
            work,
            forward,
            None,
        )
    }

    fn add<T: Value>(
        mut self,
        name: &str,
        kind: Kind,
        work: Work,
        forward: Option<Function>,
        undo: Option<Function>,
    ) -> Self {
        let steps = &mut self.defined.steps;
        let previous = steps.len().checked_sub(1).and_then(|at| u8::try_from(at).ok()).map(StepId);
        let mut plan = PlanStep::new(name, kind, work, previous.into_iter().collect());
        plan.policy.timeout = Delay::exactly(Duration::from_secs(60));
        plan.policy.max_attempts = ATTEMPTS;
        plan.policy.max_undo_attempts = ATTEMPTS;
        plan.lacks_undo = undo.is_none();
        steps.push(DefinedStep {
            plan,
            result: TypeId::of::<T>(),
            forward,
            undo,
            count_items: None,
            child: None,
            #[cfg(feature = "saga-json")]
            complete: super::json::complete::<T>,
        });
        self
    }
}

impl<I> Clone for Saga<I> {
    fn clone(&self) -> Self {
        Self { defined: self.defined.clone(), input: PhantomData }
    }
}

impl<I> fmt::Debug for Saga<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.defined.fmt(f)
    }
}

impl fmt::Debug for Defined {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} ", self.name, self.version)?;
        f.debug_list().entries(self.steps.iter().map(|step| &step.plan.name)).finish()
    }
}

fn blocking<I: Value, T: Value>(
    run: impl Fn(Step<I>) -> Result<T, Failure> + Send + Sync + 'static,
) -> Function {
    Function::Blocking(Arc::new(move |invocation| {
        let catalog = Arc::clone(&invocation.catalog);
        Ok(catalog.returned(&run(Step::new(invocation)?)?))
    }))
}

#[cfg(feature = "tokio")]
fn asynchronous<I: Value, T: Value, F>(run: impl Fn(Step<I>) -> F + Send + Sync + 'static) -> Function
where
    F: Future<Output = Result<T, Failure>> + Send + 'static,
{
    let run = Arc::new(run);
    Function::Async(Arc::new(move |invocation| {
        let (run, catalog) = (Arc::clone(&run), Arc::clone(&invocation.catalog));
        Box::pin(async move {
            let result = run(Step::new(invocation)?).await?;
            Ok(catalog.returned(&result))
        })
    }))
}

impl Defined {
    pub(super) fn plan(&self) -> Result<Plan, ConfigError> {
        if let Some(mistake) = &self.mistake {
            return Err(ConfigError { field: "steps", problem: format!("of {:?} {mistake}", self.name) });
        }
        Plan::new(
            &self.name,
            self.version,
            self.deadline,
            self.steps.iter().map(|step| step.plan.clone()).collect(),
        )
        .map_err(|error| self.explain_pivot(error))
    }

    fn position(&self, name: &str) -> Option<StepId> {
        let at = self.steps.iter().position(|step| *step.plan.name == *name)?;
        u8::try_from(at).ok().map(StepId)
    }

    pub(super) fn step(&self, step: StepId) -> Option<&DefinedStep> {
        self.steps.get(usize::from(step.0))
    }
}

/// All saga definitions that are registered on this node, and how to encode their values. `definitions[i]`
/// belongs to `config.plans[i]`.
pub(super) struct Catalog {
    pub(super) config: Arc<Config>,
    pub(super) definitions: Vec<Defined>,
    pub(super) encoding: Encoding,
    /// The most bytes that the names of fields and variants may add to one encoded value. Beyond that, the
    /// value is stored without names.
    pub(super) name_bytes: usize,
    pub(super) format: Mutex<Format>,
    /// False when we only list the store of a stopped node. A saga whose definition is not registered is then
    /// not reported as paused.
    pub(super) runs_sagas: bool,
}

/// The encoding to use for new values. A replicated store may use [`Encoding::Adaptive`] only once all
/// members support it, which is feature level 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Format {
    /// We do not know the group's feature level yet: we have neither been leader nor seen level 1 activated.
    Unknown,
    /// The group is at level 0, so a member may run a release that reads only postcard.
    Postcard,
    Configured,
}

impl Catalog {
    pub(super) fn definition_of(&self, saga: &Workflow) -> Option<&Defined> {
        self.definitions.get(self.config.plan_of(saga)?)
    }

    /// The definition and the plan of the saga that `call` belongs to. Matching the name and version is
    /// enough, because the engine has already checked the fingerprint.
    pub(super) fn plan_of(&self, Call { saga, .. }: &Call) -> Option<(&Defined, &Plan)> {
        let mut all = self.definitions.iter().zip(&self.config.plans);
        all.find(|(defined, _)| defined.name == saga.outline.name && defined.version == saga.progress.version)
    }

    pub(super) fn step_of(&self, call: &Call) -> Option<&DefinedStep> {
        let (defined, plan) = self.plan_of(call)?;
        let (origin, _) = plan.origin_of(name_of(call))?;
        defined.step(origin)
    }

    /// The definition of the step `name`, as long as the saga's definition is registered.
    pub(super) fn step_named(&self, saga: &Workflow, name: &str) -> Option<&DefinedStep> {
        let at = self.config.plan_of(saga)?;
        let (origin, _) = self.config.plans.get(at)?.origin_of(name)?;
        self.definitions.get(at)?.step(origin)
    }

    pub(super) fn encode<T: Value>(&self, value: &T) -> Result<Arc<[u8]>, Error> {
        let encoded = match (self.format(), self.encoding) {
            (Format::Unknown | Format::Postcard, _) => Encoding::Postcard.encode(value),
            (_, Encoding::Adaptive | Encoding::Checked) => {
                crate::internal::wire::encode_adaptive(value, self.name_bytes)
            }
            (_, encoding) => encoding.encode(value),
        };
        encoded.map(Arc::from).map_err(|cause| Error::Encode { found: type_name::<T>(), cause })
    }

    pub(super) fn format(&self) -> Format {
        *lock(&self.format)
    }

    pub(super) fn raise_format(&self, to: Format) {
        let mut format = lock(&self.format);
        *format = to.max(*format);
    }

    /// Encodes the result of a successful function as the answer to its call. If encoding fails, the answer
    /// is `Unstorable` and not `Failed`, so that the step is not run again.
    fn returned<T: Value>(&self, result: &T) -> Returned {
        self.encode(result)
            .map_or_else(|error| Returned::Unstorable(error.to_string().into()), Returned::Done)
    }

    /// The registered definitions in which the result of step `name` has a type other than `T`. We do not
    /// know here which definition a saga's key refers to, so we send this list along, and the engine rejects
    /// the command if the saga runs one of them.
    pub(super) fn unfit<T: Value>(&self, name: &str) -> Vec<(Arc<str>, Version)> {
        let differs = |(defined, plan): &(&Defined, &Plan)| {
            let step = plan.origin_of(name).and_then(|(origin, _)| defined.step(origin));
            step.is_some_and(|step| step.result != TypeId::of::<T>())
        };
        let unfit = self.definitions.iter().zip(&self.config.plans).filter(differs);
        unfit.map(|(defined, _)| (Arc::clone(&defined.name), defined.version)).collect()
    }

    /// Decodes the result of the step `name`, if it has one. If the saga's definition is registered, also
    /// checks that `T` is the step's type.
    pub(super) fn result<T: Value>(&self, saga: &Workflow, name: &str) -> Result<Option<T>, Error> {
        let step = saga.step_named(name).ok_or_else(|| Error::NoResult { step: name.to_owned() })?;
        let defined = self.step_named(saga, name);
        let bytes = saga.step(step).and_then(|step| step.result.as_deref());
        bytes.map(|bytes| decode(name, defined.map(|step| step.result), bytes)).transpose()
    }

    /// The results of all items of the step `name`.
    pub(super) fn results<T: Value>(&self, saga: &Workflow, name: &str) -> Result<Vec<T>, Error> {
        let defined = self.step_named(saga, name);
        let mut results = Vec::new();
        for item in (0..).map(|item: usize| format!("{name}[{item}]")) {
            let Some(step) = saga.step_named(&item) else { break };
            let Some(bytes) = saga.step(step).and_then(|state| state.result.as_ref()) else {
                // This item has no result. All items of a step share its condition, so if this one was
                // skipped, they all were.
                let is_skipped = self.config.skipped_steps(saga).contains(step);
                return if is_skipped { Ok(Vec::new()) } else { Err(Error::NoResult { step: item }) };
            };
            results.push(decode(&item, defined.map(|step| step.result), bytes)?);
        }
        // Distinguish a step with zero items from a wrong name. With zero items, the saga has a placeholder
        // step under the plain `name`.
        let has_no_items =
            saga.step_named(name).is_some() && defined.is_none_or(|step| step.plan.items.is_some());
        if results.is_empty() && !has_no_items {
            return Err(Error::NoResult { step: format!("{name}[0]") });
        }
        Ok(results)
    }
}

/// The name of the step that is called.
pub(super) fn name_of(call: &Call) -> &str {
    call.saga.outline.steps.get(usize::from(call.step.0)).map_or("", |name| name)
}

/// Decodes the stored input or result of the saga or step `name`. `defined` is the type that its definition
/// declares, if known, and must be `T`.
pub(super) fn decode<T: Value>(name: &str, defined: Option<TypeId>, bytes: &[u8]) -> Result<T, Error> {
    let found = type_name::<T>();
    if defined.is_some_and(|defined| defined != TypeId::of::<T>()) {
        return Err(Error::WrongType { name: name.to_owned(), found });
    }
    Encoding::decode(bytes).map_err(|cause| Error::Decode { name: name.to_owned(), found, cause })
}
