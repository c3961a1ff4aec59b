//! Runs the user's functions as the [`CallTable`] decides: blocking ones on pools of threads, asynchronous ones on tokio.

use core::any::Any;
use core::time::Duration;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, OnceLock, Weak};

use super::Node;
use super::definition::{Catalog, Function, Outcome};
use super::failures::Failures;
use super::step::{FailedReads, Invocation};
use crate::driver::event_loop::error::StartError;
use crate::driver::runtime::monitor::Monitor;
use crate::driver::runtime::{Abort, Pool, Runtime, Tasks, catch_unwind, lock, reached};
use crate::internal::saga::{AfterCall, Beginning, CallTable, LaneId};
use crate::saga::workflow::{Call, Command, Returned};
use crate::saga::{Action, SagaId, StepId};
use crate::time::Time;

type Answers = Box<dyn Fn(Command) + Send + Sync>;

pub(super) struct Workers {
    catalog: Arc<Catalog>,
    pub(super) runtime: Runtime,
    /// The runtime of asynchronous functions.
    #[cfg(feature = "tokio")]
    tokio: Option<Runtime>,
    /// One thread pool for each step. A hung function keeps its thread even after its timeout, so with a
    /// shared pool it could starve the other steps.
    pools: BTreeMap<LaneId, Arc<Pool>>,
    answers: OnceLock<Answers>,
    state: Mutex<State>,
    pub(super) failures: Mutex<Failures>,
    /// Wakes `watch` and `join`. Signalled when a new call has an earlier deadline than the others, when the
    /// node stops, and when a function finishes after the stop.
    news: Monitor<()>,
}

#[derive(Default)]
struct State {
    table: CallTable,
    /// The node, which step functions can obtain through `Step::sagas`. `None` until `attach` is called at
    /// the end of startup.
    node: Option<Weak<Node>>,
    /// The calls that arrived before `node` was set, because the event loop resumes sagas while startup is
    /// still in progress. There is at most one for each step of a saga. `attach` starts them.
    early_calls: Vec<Call>,
    /// Abort handles for the asynchronous functions of unanswered calls. Aborting may drop the future on the
    /// spot, and its `Turn` locks this state, so release the lock first.
    tasks: BTreeMap<(SagaId, StepId), Abort>,
    /// The time at which `watch` next checks for calls that have waited too long for their function to begin.
    next_watch: Option<Time>,
    is_stopped: bool,
}

impl Workers {
    pub(super) fn start(catalog: Arc<Catalog>, runtime: &Runtime) -> Result<Arc<Self>, StartError> {
        let workers = Arc::new(Self {
            #[cfg(feature = "tokio")]
            tokio: tokio_for(&catalog, runtime).map_err(StartError::Options)?,
            pools: pools(&catalog, runtime),
            failures: Mutex::new(Failures::new(&catalog.config)),
            catalog,
            runtime: runtime.clone(),
            answers: OnceLock::new(),
            state: Mutex::default(),
            news: Monitor::default(),
        });
        Tasks::new(runtime.clone(), |_| {}).spawn(
            "saga-timeouts".to_owned(),
            None,
            Arc::clone(&workers).watch(),
        )?;
        Ok(workers)
    }

    /// Sets the node that step functions can access, and starts the calls that were waiting for it.
    pub(super) fn attach(self: &Arc<Self>, node: Weak<Node>) {
        let mut state = lock(&self.state);
        state.node = Some(node);
        let early_calls = core::mem::take(&mut state.early_calls);
        drop(state);
        early_calls.into_iter().for_each(|call| self.run(call));
    }

    /// Sets the function that sends answers to the engine, unless it is set already.
    pub(super) fn answer_to(&self, answers: impl FnOnce() -> Answers) {
        self.answers.get_or_init(answers);
    }

    pub(super) fn submit(self: &Arc<Self>, call: Call) {
        let step = self.catalog.step_of(&call);
        let timeout = step.map_or(Duration::MAX, |step| step.plan.policy.timeout.at(u32::MAX));
        let now = self.runtime.now();
        let mut state = lock(&self.state);
        let starts = state.table.submit(&call, now, timeout);
        let is_early = starts && state.node.is_none();
        if is_early {
            state.early_calls.push(call.clone());
        }
        let deadline = state.table.deadline(&call);
        let is_earliest = deadline.is_some_and(|at| state.next_watch.is_none_or(|watch| at < watch));
        if is_earliest {
            state.next_watch = deadline;
        }
        drop(state);
        if is_earliest {
            self.news.change(|()| {});
        }
        if is_early {
            return;
        }
        if starts {
            self.run(call);
        } else {
            reached("sagas: a call waits for an earlier one");
        }
    }

    /// Starts the user's function for `call`. The call must hold its step's lock in the `CallTable`, which
    /// keeps two functions of the step from overlapping.
    fn run(self: &Arc<Self>, call: Call) {
        let mut turn = Turn { workers: Arc::clone(self), call: call.clone(), result: None };
        let step = self.catalog.step_of(&call);
        let function = step
            .and_then(|step| if call.action == Action::Undo { &step.undo } else { &step.forward }.clone());
        match function {
            None => {}
            Some(Function::Blocking(function)) => self.run_on_thread(&call, move || {
                let Some(invocation) = turn.begin() else { return };
                let reads = Arc::clone(&invocation.reads);
                let outcome = catch_unwind(AssertUnwindSafe(|| function(invocation)));
                turn.end(outcome.unwrap_or_else(panicked), &reads);
            }),
            #[cfg(feature = "tokio")]
            Some(Function::Async(function)) => self.spawn(&call, async move {
                let Some(invocation) = turn.begin() else { return };
                let reads = Arc::clone(&invocation.reads);
                let outcome = crate::driver::runtime::catching(function(invocation)).await;
                turn.end(outcome.unwrap_or_else(panicked), &reads);
            }),
        }
    }

    fn run_on_thread(&self, call: &Call, job: impl FnOnce() + Send + 'static) {
        let lane = LaneId::of(&self.catalog.config, &call.saga, call.step);
        if let Some(pool) = lane.and_then(|lane| self.pools.get(&lane)) {
            pool.run(job);
        }
    }

    #[cfg(feature = "tokio")]
    fn spawn(&self, call: &Call, task: impl Future<Output = ()> + Send + 'static) {
        let Some(task) = self.tokio.as_ref().map(|tokio| tokio.spawn_abortable(task)) else {
            return;
        };
        let mut state = lock(&self.state);
        if state.table.is_open(call) {
            state.tasks.insert((call.saga.id, call.step), task);
        } else {
            drop(state);
            task.abort();
        }
    }

    /// The background task that answers calls whose function does not begin in time. It runs until the node stops.
    async fn watch(self: Arc<Self>) {
        while let Some(until) = self.expire() {
            let has_news = self.news.until(|()| {
                let state = lock(&self.state);
                (state.is_stopped || state.next_watch != until).then_some(())
            });
            let timeout = until.map_or(Duration::MAX, |at| at.since(self.runtime.now()));
            self.runtime.timeout(timeout, has_news).await;
        }
    }

    /// Answers the calls that have waited too long, and aborts their asynchronous functions. Returns `None`
    /// once the node has stopped. Otherwise returns the next deadline, which is `Some(None)` if no call waits.
    fn expire(&self) -> Option<Option<Time>> {
        let mut state = lock(&self.state);
        let late = state.table.expire(self.runtime.now());
        let tasks: Vec<_> =
            late.iter().filter_map(|(call, _)| state.tasks.remove(&(call.saga.id, call.step))).collect();
        state.next_watch = state.table.next_deadline();
        let next = (!state.is_stopped).then_some(state.next_watch);
        drop(state);
        tasks.into_iter().for_each(Abort::abort);
        late.into_iter().for_each(|(call, returned)| self.answer(&call, returned));
        next
    }

    /// Tells the engine that the function of `call` has begun. The engine needs that only for a rate limit, or
    /// to start the timeout again after a late beginning, so we skip it otherwise.
    fn report_begin(&self, call: &Call, beginning: Beginning) {
        let lane = LaneId::of(&self.catalog.config, &call.saga, call.step);
        let rate = lane.and_then(|lane| self.catalog.definitions.get(lane.plan)?.step(lane.step)?.plan.rate);
        if let Some(answers) = self.answers.get().filter(|_| rate.is_some() || beginning == Beginning::Late) {
            answers(Command::Begun { saga: call.saga.id, step: call.step, number: call.number });
        }
    }

    fn answer(&self, call: &Call, returned: Returned) {
        if let Returned::Failed(reason) | Returned::Mistaken(reason) | Returned::NotSent(reason) = &returned {
            self.count_failure(call, reason);
        }
        if let Some(answers) = self.answers.get() {
            answers(call.answer(returned));
        }
    }

    fn count_failure(&self, call: &Call, reason: &str) {
        let now = self.runtime.now();
        lock(&self.failures).count(&self.catalog.config, call, reason, now);
    }

    /// Cancels a call for which the engine no longer waits. An asynchronous function is aborted. A blocking one
    /// runs on, and its result is discarded.
    pub(super) fn abandon(&self, call: &Call, has_timed_out: bool) {
        let mut state = lock(&self.state);
        if !state.table.abandon(call) {
            return;
        }
        let task = state.tasks.remove(&(call.saga.id, call.step));
        drop(state);
        task.into_iter().for_each(Abort::abort);
        if has_timed_out {
            self.count_failure(call, "timed out");
        }
    }

    /// Cancels all unanswered calls, because the engine no longer waits for them. Asynchronous functions are
    /// aborted. Blocking ones run on, and their results are discarded.
    pub(super) fn cancel_all(&self) {
        let mut state = lock(&self.state);
        state.table.cancel_all();
        let tasks = core::mem::take(&mut state.tasks);
        drop(state);
        tasks.into_values().for_each(Abort::abort);
    }

    pub(super) fn begin_drain(&self) {
        lock(&self.state).table.begin_drain();
    }

    pub(super) fn stop(&self) {
        lock(&self.state).is_stopped = true;
        self.pools.values().for_each(|pool| pool.stop());
        self.news.change(|()| {});
    }

    /// Waits until the node has stopped, and no function runs.
    pub(super) async fn join(&self) {
        let is_drained = |(): &mut ()| {
            let state = lock(&self.state);
            (state.is_stopped && state.table.is_idle()).then_some(())
        };
        self.news.until(is_drained).await;
    }
}

/// A guard for the step's lock in the `CallTable`, held while the function is queued or running. Dropping it,
/// even if the function never ran, passes the lock to a later call that waits for it. If there is none, it
/// releases the lock and normally answers the call (see `CallTable::end`).
struct Turn {
    workers: Arc<Workers>,
    call: Call,
    result: Option<Returned>,
}

impl Turn {
    /// Returns the argument for the user's function, or `None` if the call has timed out or was cancelled
    /// while it was queued.
    ///
    /// We allocate the argument here, on the thread that will also free it, because memory that is freed by
    /// another thread causes contention in the allocator.
    fn begin(&self) -> Option<Invocation> {
        let now = self.workers.runtime.now();
        let mut state = lock(&self.workers.state);
        let beginning = state.table.begin(&self.call, now);
        let is_open = beginning != Beginning::Closed;
        let node = state.node.clone().unwrap_or_default();
        drop(state);
        if is_open {
            self.workers.report_begin(&self.call, beginning);
        }
        is_open.then(|| Invocation {
            call: self.call.clone(),
            catalog: Arc::clone(&self.workers.catalog),
            reads: Arc::default(),
            node,
        })
    }

    fn end(&mut self, outcome: Outcome, reads: &FailedReads) {
        self.result = Some(outcome.unwrap_or_else(|failure| reads.answer(failure)));
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let result = self.result.take();
        let mut state = lock(&self.workers.state);
        let after_call = state.table.end(&self.call, result);
        state.tasks.remove(&(self.call.saga.id, self.call.step));
        let is_stopped = state.is_stopped;
        drop(state);
        match after_call {
            AfterCall::Answer(returned) => self.workers.answer(&self.call, returned),
            AfterCall::Start(next) => self.workers.run(next),
            AfterCall::Nothing => {}
        }
        if is_stopped {
            self.workers.news.change(|()| {});
        }
    }
}

/// Creates a thread pool for each step. Pools start their threads on demand, so an unused one costs no
/// threads.
fn pools(catalog: &Catalog, runtime: &Runtime) -> BTreeMap<LaneId, Arc<Pool>> {
    let mut pools = BTreeMap::new();
    for (plan, defined) in catalog.definitions.iter().enumerate() {
        for (step, defined) in (0..).map(StepId).zip(&defined.steps) {
            // Without a `concurrency`, allow more threads than the step can have calls. Functions that hang
            // beyond their timeout keep their threads, and a few of those should not block new calls.
            let threads = defined.plan.concurrency.unwrap_or(catalog.config.max_calls.saturating_add(1));
            pools.insert(LaneId { plan, step }, Pool::new(runtime, "saga-step", threads));
        }
    }
    pools
}

fn panicked(panic: Box<dyn Any + Send>) -> Outcome {
    let text =
        panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    Err(format!("panicked: {}", text.unwrap_or("without a message")).into())
}

/// The runtime for asynchronous steps, if there are any.
#[cfg(feature = "tokio")]
fn tokio_for(catalog: &Catalog, runtime: &Runtime) -> Result<Option<Runtime>, crate::config::ConfigError> {
    let mut steps = catalog.definitions.iter().flat_map(|defined| &defined.steps);
    let Some(step) = steps.find(|step| matches!(step.forward, Some(Function::Async(_)))) else {
        return Ok(None);
    };
    let tokio = runtime.or_current_tokio();
    let name = &step.plan.name;
    crate::internal::require!(
        tokio.is_some(),
        "runtime",
        "is not tokio, which the step {name:?} needs: open it inside one"
    );
    Ok(tokio)
}
