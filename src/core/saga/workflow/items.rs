//! Dynamic fan-out: expands a plan for one saga (a *run*), so that a step with [`items`](PlanStep::items)
//! becomes one step for each item.
//!
//! A step `reserve` expands to `reserve[0]`, `reserve[1]` and so on. The saga stores these names, so recovery
//! can count the items and rebuild the same plan without decoding the input.

use alloc::sync::Arc;
use alloc::vec::Vec;
use alloc::{format, vec};
use core::time::Duration;

use super::{ItemOrder, Outline, Plan, PlanStep, Refusal, Work};
use crate::saga::{MAX_STEPS, StepId};

/// The most bytes that the number of an item adds to a name.
pub(super) const SUFFIX_BYTES: usize = "[63]".len();

impl Plan {
    /// The plan of a run with these numbers of items: one number for each step that has [`items`](PlanStep::items).
    ///
    /// # Errors
    /// [`Refusal::TooManySteps`], or [`Refusal::UnknownPlan`] if the plan has another number of such steps.
    pub fn with_items(&self, items: &[u32]) -> Result<Self, Refusal> {
        if items.len() != self.steps().iter().filter(|step| step.items.is_some()).count() {
            return Err(Refusal::UnknownPlan);
        }
        let further =
            items.iter().map(|count| usize::try_from(count.saturating_sub(1)).unwrap_or(usize::MAX));
        let total = further.fold(self.steps().len(), usize::saturating_add);
        if total > MAX_STEPS {
            return Err(Refusal::TooManySteps { steps: total });
        }

        // Assign the ids of all expanded steps first, because a step may depend on one that comes later in
        // the list.
        let mut items = items.iter().copied();
        let counts: Vec<_> = self.steps().iter().map(|step| step.items.and_then(|_| items.next())).collect();
        let mut unused = (0..).map(StepId);
        let assign =
            |count: &Option<u32>| (0..count.unwrap_or(1).max(1)).filter_map(|_| unused.next()).collect();
        let ids: Vec<Vec<StepId>> = counts.iter().map(assign).collect();
        let ids_of = |step: &StepId| ids.get(usize::from(step.0)).into_iter().flatten().copied();

        let mut steps = Vec::with_capacity(total);
        for ((origin, count), own) in self.steps().iter().zip(counts).zip(&ids) {
            let mut step = PlanStep { items: None, ..origin.clone() };
            step.after = origin.after.iter().flat_map(ids_of).collect();
            if let Some(condition) = &mut step.condition {
                condition.step = ids_of(&condition.step).next().unwrap_or_default();
            }
            match count {
                None => steps.push(step),
                // With no items, insert a zero-length sleep as a placeholder. The steps that depend on this
                // one then still wait for its dependencies.
                Some(0) => steps.push(PlanStep {
                    condition: step.condition,
                    ..PlanStep::new(&step.name, step.kind, Work::Sleep(Duration::ZERO), step.after)
                }),
                Some(_) => {
                    for (item, id) in own.iter().enumerate() {
                        steps.push(PlanStep { name: origin.name_of(item), ..step.clone() });
                        if origin.items == Some(ItemOrder::Sequential) {
                            step.after = vec![*id];
                        }
                    }
                }
            }
        }
        Self::new(&self.outline.name, self.definition.version(), self.definition.deadline(), steps)
            .map_err(|_| Refusal::UnknownPlan)
    }

    /// Maps the name of an expanded step, such as `reserve[2]`, to the step of this plan that it came from
    /// and the number of its item. A step without items has no number.
    #[must_use]
    pub fn origin_of(&self, name: &str) -> Option<(StepId, Option<usize>)> {
        (0..).map(StepId).zip(self.steps()).find_map(|(id, step)| {
            if *step.name == *name { Some((id, None)) } else { Some((id, Some(step.item_in(name)?))) }
        })
    }

    /// Counts the items of each step that has `items`, from the step names that a saga has stored. Empty if
    /// this plan has no such step.
    pub(super) fn items_in(&self, run: &Outline) -> Vec<u32> {
        let count =
            |step: &PlanStep| run.steps.iter().map(|name| u32::from(step.item_in(name).is_some())).sum();
        self.steps().iter().filter(|step| step.items.is_some()).map(count).collect()
    }
}

impl PlanStep {
    pub(super) fn name_of(&self, item: usize) -> Arc<str> {
        format!("{}[{item}]", self.name).into()
    }

    /// If `name` is an expansion of this step, such as `reserve[2]` of `reserve`, returns the number of the
    /// item.
    pub(super) fn item_in(&self, name: &str) -> Option<usize> {
        self.items?;
        name.strip_prefix(&*self.name)?.strip_prefix('[')?.strip_suffix(']')?.parse().ok()
    }
}
