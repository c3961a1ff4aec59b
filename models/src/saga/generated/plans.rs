//! Random plans with every option. They share the names of their steps, and disagree in all else.

use std::sync::Arc;
use std::time::Duration;

use quorate::saga::workflow::{CallRate, ItemOrder, Plan, PlanStep, StepCondition, Work};
use quorate::saga::{Kind, StepId, Version};

use super::fixture::SECOND;
use crate::generated::dice::Dice;
use crate::generated::inputs::record;

/// One name is the beginning of another, as that of a step is the beginning of its items'.
pub(super) const STEP_NAMES: [&str; 5] = ["pay", "payout", "pack", "ship", "mail"];
pub(super) const TRUE_RESULTS: [&[u8]; 2] = [&[1], &[2, 2]];

/// The arguments of [`Plan::new`]. The reference reads only these.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Draft {
    pub(super) name: Arc<str>,
    pub(super) version: Version,
    pub(super) deadline: Option<Duration>,
    pub(super) steps: Vec<PlanStep>,
}

impl Draft {
    pub(super) fn random(name: &str, version: u32, random: &mut Dice) -> Self {
        let mut names = STEP_NAMES;
        random.shuffle(&mut names);
        // The ids are in another order than the dependencies.
        let mut ids: Vec<_> = (0..random.pick(&[1, 2, 3, 3, 4, 5])).map(StepId).collect();
        random.shuffle(&mut ids);
        let pivot = random.index(ids.len() + 1);

        let mut steps: Vec<(StepId, PlanStep)> = Vec::new();
        for (rank, id) in ids.iter().enumerate() {
            let kind = match rank.cmp(&pivot) {
                std::cmp::Ordering::Less => Kind::Compensatable,
                std::cmp::Ordering::Equal => Kind::Pivot,
                std::cmp::Ordering::Greater => Kind::Retriable,
            };
            let mut step = random_step(names[rank], kind, random);
            for (earlier_id, earlier) in &steps {
                if kind == Kind::Pivot || earlier.kind == Kind::Pivot || random.one_in(2) {
                    step.after.push(*earlier_id);
                    if earlier.items.is_none() && random.one_in(3) {
                        let mut condition =
                            StepCondition::new(*earlier_id, TRUE_RESULTS.map(Arc::from).into());
                        condition.runs_if = random.one_in(2);
                        step.condition = Some(condition);
                    }
                }
            }
            steps.push((*id, step));
        }
        steps.sort_by_key(|(id, _)| *id);
        Self {
            name: name.into(),
            version: Version(version),
            deadline: random.pick(&[None, None, Some(2 * SECOND), Some(5 * SECOND)]),
            steps: steps.into_iter().map(|(_, step)| step).collect(),
        }
    }

    /// This draft with a change that needs a new version, but without one.
    pub(super) fn changed_in_place(&self, random: &mut Dice) -> Self {
        let mut changed = self.clone();
        let step = &mut changed.steps[random.index(self.steps.len())];
        match (&mut step.condition, step.work) {
            (Some(condition), _) => condition.runs_if = !condition.runs_if,
            (_, Work::Signal(wait) | Work::Sleep(wait)) => step.work = Work::OptionalSignal(wait),
            _ => step.name = "renamed".into(),
        }
        changed
    }

    pub(super) fn plan(&self) -> Plan {
        for step in &self.steps {
            record(&step.kind);
            record(&step.work);
            step.items.iter().for_each(record);
        }
        Plan::new(&self.name, self.version, self.deadline, self.steps.clone()).unwrap()
    }
}

fn random_step(name: &str, kind: Kind, random: &mut Dice) -> PlanStep {
    let mut step = PlanStep::new(name, kind, Work::Call, Vec::new());
    if random.one_in(4) {
        let wait = SECOND * random.pick(&[1, 3]);
        step.work = random.pick(&[Work::Sleep(wait), Work::Signal(wait), Work::OptionalSignal(wait)]);
        return step;
    }
    step.policy.max_attempts = random.pick(&[1, 2, 4]);
    step.policy.max_undo_attempts = random.pick(&[1, 2, 3]);
    step.policy.backoff = SECOND * random.pick(&[0, 0, 1, 2]);
    step.policy.max_backoff = 4 * SECOND;
    step.concurrency = random.pick(&[None, None, Some(1), Some(2)]);
    step.rate =
        random.one_in(4).then(|| CallRate::new(random.pick(&[1, 2, 3]), SECOND * random.pick(&[1, 2])));
    step.is_at_most_once = random.one_in(3);
    step.lacks_undo = random.one_in(5);
    if kind == Kind::Pivot {
        step.is_imported = random.one_in(3);
    } else {
        step.items = random.pick(&[None, None, None, Some(ItemOrder::Parallel), Some(ItemOrder::Sequential)]);
    }
    step
}
