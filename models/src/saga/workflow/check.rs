//! The API with which users model-check the plan of their own saga in a test.

use std::time::Duration;

use quorate::id::ClusterId;
use quorate::id::RequestId;
use quorate::saga::workflow::{Command, Config, Plan, PlanStep, Status, Work, Workflow};
use quorate::saga::{StepId, Version};
use quorate_check::explore::WorldCheck;
use quorate_check::world::Limits;

use super::WorkflowSpec;
use super::plan_history::PlanHistory;
use super::plan_spec::{Invariant, PlanSpec, lacks_undo};
use super::polling::PAUSE;
use super::properties::was_skipped;
use crate::support::user_search::UserSearch;

/// The items of each step that has items.
const ITEMS: u32 = 2;
/// The key of the only saga.
const KEY: &str = "a";

/// A test of the plan of a saga, on the engine that `driver::sagas` runs.
///
/// One saga starts. Each call succeeds, fails with an unknown outcome, or is refused. Signals and a cancellation arrive at any time or
/// never, waits and the deadline expire, and the process crashes between any two records. The engine's promises and your invariants must hold
/// throughout, and the saga must be able to complete.
///
/// A step with items runs for two, such as `reserve[0]` and `reserve[1]`. A condition is true or false. Rates are ignored.
/// A step that starts a child is checked as one call, so check the child's plan separately.
/// A plan does not show which functions answer "not yet", so name them with [`polling`](Self::polling).
///
/// Your functions are not called. A retry has no backoff, no operator resolves a stuck step, and each request waits until earlier
/// records are durable. [`docs/check/checking.md`] has an example.
///
/// Each parallel step multiplies the states, and so does each crash. Invariants add some more.
/// `models/README.md` has the cost of a typical plan. If the search reaches its limit, lower
/// [`max_crashes`](Self::max_crashes), or raise [`max_states`](Self::max_states).
///
/// [`docs/check/checking.md`]: ../../quorate/manual/checking/index.html#ready-made-checks
#[derive(Clone, Debug)]
#[must_use = "call `assert_holds`"]
pub struct PlanCheck {
    spec: PlanSpec,
    max_crashes: u64,
    search: UserSearch,
}

impl PlanCheck {
    /// Takes the result of `driver::sagas::Saga::plan_parts`, or the arguments of [`Plan::new`].
    ///
    /// # Panics
    /// If they form no valid plan.
    #[track_caller]
    pub fn new((name, version, deadline, steps): (&str, Version, Option<Duration>, Vec<PlanStep>)) -> Self {
        let plan = match Plan::new(name, version, deadline, steps) {
            Ok(plan) => plan,
            Err(error) => panic!("INVALID: {error}"),
        };
        let items: Vec<u32> = plan.steps().iter().filter_map(|step| step.items.map(|_| ITEMS)).collect();
        let mut steps = match plan.with_items(&items) {
            Ok(run) => run.steps().to_vec(),
            Err(refusal) => panic!("INVALID: {refusal}"),
        };
        for step in steps.iter_mut().filter(|step| step.work == Work::Child) {
            step.work = Work::Call;
        }
        let Config { max_restarts, max_calls, .. } = Config::new(ClusterId(1), Vec::new(), 0);
        let workflow = WorkflowSpec {
            script: script(name, version, &steps),
            steps,
            deadline,
            max_restarts,
            max_calls,
            failures: true,
            refusals: true,
            // The canonical log takes the place of compaction.
            long_log: true,
            // Not every plan can be compensated, and nobody gives up.
            expect: [true, false, false],
            ..WorkflowSpec::default()
        };
        let spec = PlanSpec { workflow, invariants: Vec::new(), max_attempts: 1 };
        Self { spec, max_crashes: 1, search: UserSearch::DEFAULT }
    }

    /// Adds an invariant. It must hold after each step of the engine, and after each recovery.
    pub fn always(mut self, name: &'static str, holds: fn(&SagaView<'_>) -> bool) -> Self {
        self.spec.invariants.push(Invariant { name, holds });
        self
    }

    /// Lets `step` and its compensation each answer "not yet" once. A wake for it arrives at any time or never. Name an item as `reserve[0]`.
    ///
    /// # Panics
    /// If the plan has no such step with a function.
    #[track_caller]
    pub fn polling(mut self, step: &str) -> Self {
        let WorkflowSpec { steps, script, .. } = &mut self.spec.workflow;
        let names: Vec<&str> = steps.iter().filter(|it| it.work == Work::Call).map(|it| &*it.name).collect();
        assert!(
            names.contains(&step),
            "the plan has no step {step:?} with a function: name one of {names:?}"
        );
        script.push(Command::wake(RequestId(script.len() as u64), KEY.into(), step));
        self
    }

    /// Lowers the attempts of each step and each compensation to this number: 1 by default. A crash repeats a call all the same,
    /// if the step's own policy has an attempt left.
    pub const fn max_attempts(mut self, attempts: u16) -> Self {
        self.spec.max_attempts = attempts;
        self
    }

    /// Sets the most crashes in a run: 1 by default.
    pub const fn max_crashes(mut self, crashes: u64) -> Self {
        self.max_crashes = crashes;
        self
    }

    /// Sets the number of states at which the search stops, and the test fails: 2 million by default.
    pub const fn max_states(mut self, states: u64) -> Self {
        self.search.max_states = states;
        self
    }

    /// Uses stateright as the engine.
    pub const fn with_stateright(mut self) -> Self {
        self.search.uses_stateright = true;
        self
    }

    /// Explores every run.
    ///
    /// # Panics
    /// If a property is violated: with a shortest trace, the saga at its end, and the path of a drawing. Also if the saga never
    /// completes, if the search stops early, or if `max_attempts` is 0.
    #[track_caller]
    #[inline] // Only a crate that calls this function compiles the checker for its spec.
    pub fn assert_holds(self) {
        let Self { mut spec, max_crashes, search } = self;
        assert!(spec.max_attempts > 0, "max_attempts is 0, but must be at least 1");
        for PlanStep { policy, rate, .. } in &mut spec.workflow.steps {
            *rate = None;
            policy.backoff = Duration::ZERO;
            policy.max_backoff = PAUSE;
        }
        let limits = Limits { crashes: Some(max_crashes), ..Limits::default() };
        let varies = "results of calls, signals, a cancellation, time and crashes";
        let world = WorldCheck::new("saga", "plan", varies, move |_| (spec.clone(), limits));
        search.assert_holds_apart_from(&world, &[]);
    }
}

/// The start, the cancellation, and one signal for each step that waits for one. A signal that a condition tests has two values.
fn script(name: &str, version: Version, steps: &[PlanStep]) -> Vec<Command> {
    let start =
        Command::Start { id: RequestId(0), key: KEY.into(), name: name.into(), version, input: [].into() };
    let cancel = Command::Cancel { id: RequestId(1), key: KEY.into() };
    let waiting = (0..)
        .map(StepId)
        .zip(steps)
        .filter(|(_, step)| matches!(step.work, Work::Signal(_) | Work::OptionalSignal(_)));
    let values = waiting.flat_map(|(id, step)| {
        [[].into()].into_iter().chain(super::true_result(steps, id)).map(move |value| (step, value))
    });
    let signals = (2..).zip(values).map(|(id, (step, value))| Command::Signal {
        id: RequestId(id),
        key: KEY.into(),
        step: step.name.clone(),
        value,
        unfit: Vec::new(),
    });
    [start, cancel].into_iter().chain(signals).collect()
}

/// A saga as an invariant of a [`PlanCheck`] sees it.
///
/// An invariant reads the saga's `status`, and two facts about each step:
///
/// | the step | `is_done` | `may_have_effect` |
/// |---|---|---|
/// | has not begun, was skipped, or was refused at its first call | no | no |
/// | runs, has answered "not yet", or has an unknown outcome | no | yes |
/// | has succeeded before any compensation began | yes | yes, unless it only waits |
/// | was compensated | as before | no |
/// | has no undo, and its saga was compensated | as before | as before |
///
/// For example, `saga.status() != Status::Compensated || !saga.may_have_effect("reserve")` finds a forgotten
/// compensation.
#[derive(Clone, Copy, Debug)]
pub struct SagaView<'a> {
    pub(super) saga: &'a Workflow,
    pub(super) spec: &'a WorkflowSpec,
    pub(super) history: &'a PlanHistory,
}

impl SagaView<'_> {
    /// How far the saga is. It is never paused or given up, because the check has no operator and no other release.
    #[must_use]
    pub fn status(&self) -> Status {
        let has_plan = true;
        self.saga.status(has_plan)
    }

    /// Whether the step has succeeded while the saga ran forward. A later compensation does not change that. A step that its
    /// condition has skipped is not done.
    ///
    /// # Panics
    /// If the plan has no such step.
    #[must_use]
    #[track_caller]
    pub fn is_done(&self, step: &str) -> bool {
        let id = self.id(step);
        self.history.done_forward(self.saga).contains(id) && !was_skipped(self.spec, self.saga, id)
    }

    /// Whether a call of the step runs, has succeeded or has an unknown outcome, and no compensation has succeeded. The effect of a
    /// step without an undo remains in a compensated saga.
    ///
    /// # Panics
    /// If the plan has no such step.
    #[must_use]
    #[track_caller]
    pub fn may_have_effect(&self, step: &str) -> bool {
        let id = self.id(step);
        let remains = lacks_undo(self.spec, id) && self.history.application.may_have_effect(self.saga.id, id);
        remains || self.saga.effects().contains(id)
    }

    #[track_caller]
    fn id(&self, step: &str) -> StepId {
        let Some(id) = self.saga.step_named(step) else {
            panic!("the plan has no step {step:?}: name one of {:?}", self.saga.outline.steps)
        };
        id
    }
}
