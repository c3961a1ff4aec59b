//! The latest changes of a state, so that a patch for a nearly current replica is short.
//!
//! A state does not show which event has removed an entry. So a patch would have to name every entry that was ever removed.

use alloc::boxed::Box;
use alloc::collections::VecDeque;

use super::dot_set::DotSet;
use super::kernel::History;
use crate::clock::CausalContext;

/// The most ranges of dots in a journal. An insertion takes two, and the removal of one item three.
const MAX_RUNS: usize = 1024;

/// It is never sent. Only `Crdt::save` stores its latest steps.
#[derive(Clone, Default)]
pub(super) struct Journal(Option<Box<Steps>>);

#[derive(Clone, Default)]
struct Steps {
    /// Oldest first.
    steps: VecDeque<Step>,
    runs: usize,
}

/// One change or join.
#[derive(Clone)]
struct Step {
    /// The events that were new.
    events: CausalContext,
    /// Covers all entries that these events supersede.
    history: History,
}

impl Step {
    fn count_runs(&self) -> usize {
        self.events.runs().len() + self.history.count_runs()
    }
}

impl Journal {
    /// Notes that the state has received `events` with a delta, a patch or a state that has `history`.
    pub(super) fn note(&mut self, events: CausalContext, history: &History) {
        if events.is_empty() {
            return;
        }
        if history.count_runs() > MAX_RUNS {
            return self.clear();
        }
        let Steps { steps, runs } = &mut **self.0.get_or_insert_default();
        let step = Step { events, history: history.clone() };
        *runs += step.count_runs();
        steps.push_back(step);
        while *runs > MAX_RUNS
            && let Some(oldest) = steps.pop_front()
        {
            *runs -= oldest.count_runs();
        }
    }

    /// The events and the history of each step, newest first. Any selection of them is a valid journal.
    #[cfg(feature = "wire")]
    pub(super) fn latest(&self) -> impl Iterator<Item = (&CausalContext, &History)> {
        let steps = self.0.iter().flat_map(|journal| journal.steps.iter().rev());
        steps.map(|step| (&step.events, &step.history))
    }

    pub(super) fn clear(&mut self) {
        self.0 = None;
    }

    /// The events of `seen` that `base` lacks, and those whose entries they may have superseded. `None` if the journal does not reach
    /// back so far.
    pub(super) fn touched_since(&self, base: &CausalContext, seen: &CausalContext) -> Option<CausalContext> {
        let mut unexplained = DotSet::from(seen.difference(base));
        let mut touched = CausalContext::default();
        let steps = self.0.iter().flat_map(|journal| &journal.steps);
        for Step { events, history } in steps.filter(|step| !base.is_superset(&step.events)) {
            unexplained.subtract(events);
            touched.union(&history.seen);
            touched.union(&history.overtaken.as_context());
        }
        unexplained.is_empty().then(|| touched.intersection(seen))
    }
}
