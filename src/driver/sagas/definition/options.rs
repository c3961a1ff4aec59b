//! Builder methods that configure the most recently added step: its limits, its condition and its items.

use core::any::TypeId;
use core::time::Duration;
use std::sync::Arc;

use super::{Saga, Value};
use crate::saga::workflow::{CallRate, ItemOrder, StepCondition};
use crate::wire::Encoding;

impl<I: Value> Saga<I> {
    /// Limits the step that was added last, with its compensation, to this many calls at once. All sagas and versions of this name
    /// share the limit of the latest version. A blocking function counts until it returns, even after its timeout.
    ///
    /// By default a step has a share of [`max_calls`](crate::saga::workflow::Config::max_calls), which also bounds this limit.
    ///
    /// # Waiting
    /// Each step has its own queue and its own threads, which its items, its compensation and all versions
    /// share. Waiting for a free slot, for the rate or for a thread is not an attempt, and the timeout starts
    /// when the function begins. But a call may also wait for a blocking function that has timed out in the
    /// same step of the same saga. That wait counts as an attempt.
    ///
    /// Hung blocking functions may occupy all threads of a step. A further call then waits for a thread for half
    /// of its timeout, but at most 2 s, and returns to the queue if it gets none. During each such wait, the
    /// engine must assume that the function is running. That matters for a pivot, which cannot be undone:
    /// `cancel` is refused during the wait, and the saga's deadline takes effect up to 2 s late.
    #[must_use]
    pub fn concurrency(self, calls: usize) -> Self {
        self.change_last("concurrency", |step| step.concurrency = Some(calls))
    }

    /// Limits the step that was added last, with its retries and its compensation, to this many calls in any `period`. The count
    /// begins anew after a restart, and at a new leader.
    #[must_use]
    pub fn rate(self, calls: usize, period: Duration) -> Self {
        self.change_last("rate", |step| step.rate = Some(CallRate::new(calls, period)))
    }

    /// Never repeats the step that was added last, not even after a crash: for a system that cannot deduplicate. If its outcome is
    /// unknown, a compensatable step is compensated, and any other is stuck. An operator's retry allows one more call.
    ///
    /// The outcome is also unknown if the step outlasts a graceful stop: see [`stop_timeout`](crate::driver::Limits::stop_timeout).
    ///
    /// An unreadable value does not pause the saga once this step has begun. The step may have had its effect before it read the
    /// value, so it is compensated or stuck.
    #[must_use]
    pub fn at_most_once(self) -> Self {
        self.change_last("at_most_once", |step| step.is_at_most_once = true)
    }

    /// Declares that another system may have called the pivot, which was added last, before its sagas were
    /// imported. Once the steps before it are done, such a saga can no longer be cancelled and ignores its
    /// deadline, even while the pivot is still queued.
    ///
    /// An import that replays the earlier steps can still be compensated during the replay. So give such sagas no deadline, and
    /// do not cancel them, as `examples/order_saga` shows.
    #[must_use]
    pub fn imported(self) -> Self {
        self.change_last("imported", |step| step.is_imported = true)
    }

    /// Skips the step that was added last, unless the earlier step or signal `name` has the result `true`. A skipped step has no
    /// result and is never compensated.
    ///
    /// A signal that has arrived early is discarded when its step is skipped. From then on it is refused as
    /// [too late](crate::saga::workflow::Refusal::SignalTooLate), also if it is a repetition.
    ///
    /// The result of `name` is recorded, so the decision is the same after a restart. A missing result counts as `false`.
    #[must_use]
    pub fn only_if(self, name: &str) -> Self {
        self.with_condition(name, true)
    }

    /// Skips the step that was added last if the earlier step or signal `name` has the result `true`.
    #[must_use]
    pub fn unless(self, name: &str) -> Self {
        self.with_condition(name, false)
    }

    /// Runs the step that was added last once for each item, in parallel. `count` returns the number of items when a saga starts,
    /// and the resulting plan is stored with that saga. A saga has at most 64 steps, each item included.
    ///
    /// The steps of `reserve` are named `reserve[0]`, `reserve[1]` and so on. Each has its own keys, attempts and compensation. See
    /// [`Step::item`](super::Step::item) and [`Step::results`](super::Step::results).
    ///
    /// A count of 0 omits the step. A start with more than 64 steps fails with `TooManySteps`. Because the plan is stored, a
    /// change of `count` affects no running saga.
    #[must_use]
    pub fn for_each(self, count: impl Fn(&I) -> usize + Send + Sync + 'static) -> Self {
        self.with_items(ItemOrder::Parallel, count)
    }

    /// As [`for_each`](Self::for_each), but one item after another. They are compensated in reverse order.
    #[must_use]
    pub fn for_each_in_order(self, count: impl Fn(&I) -> usize + Send + Sync + 'static) -> Self {
        self.with_items(ItemOrder::Sequential, count)
    }

    /// Computes the number of items for each `for_each` step from the saga's `input`, in the order of the
    /// steps.
    pub(in crate::driver::sagas) fn items(&self, input: &I) -> Vec<u32> {
        let counts = self.defined.steps.iter().filter_map(|step| step.count_items.as_ref());
        counts.map(|count| u32::try_from(count(input)).unwrap_or(u32::MAX)).collect()
    }

    fn with_items(mut self, order: ItemOrder, count: impl Fn(&I) -> usize + Send + Sync + 'static) -> Self {
        if let Some(step) = self.defined.steps.last_mut() {
            step.count_items = Some(Arc::new(move |input| input.downcast_ref().map_or(0, &count)));
        }
        self.change_last("for_each", |step| step.items = Some(order))
    }

    fn with_condition(self, name: &str, runs_if: bool) -> Self {
        let returns_bool =
            |id: &_| self.defined.step(*id).is_some_and(|step| step.result == TypeId::of::<bool>());
        let Some(tested) = self.defined.position(name).filter(returns_bool) else {
            return self.with_mistake(format!("test {name:?}, which is no earlier step that returns a bool"));
        };
        if self.defined.steps.last().is_some_and(|step| step.plan.condition.is_some()) {
            return self
                .with_mistake(format!("test {name:?} as a second condition: compute both in one step"));
        }
        // The engine compares the stored result with these bytes, so list `true` in every encoding.
        // `Encoding::Adaptive` needs no entry, because it writes a `bool` exactly as `SelfDescribing` does.
        let encoded = [Encoding::Postcard, Encoding::SelfDescribing].map(|encoding| encoding.encode(&true));
        let mut condition =
            StepCondition::new(tested, encoded.into_iter().flatten().map(Arc::from).collect());
        condition.runs_if = runs_if;
        self.change_last("only_if", |step| step.condition = Some(condition))
    }
}
