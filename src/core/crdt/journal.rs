//! A journal of the latest changes to a state, which keeps the patch for a nearly up-to-date replica short.
//!
//! The state itself does not record which event removed an entry. Without the journal, we could not tell
//! which removals the other replica has missed, and every patch would have to name every entry that was ever
//! removed.

use alloc::boxed::Box;
use alloc::collections::VecDeque;

use super::dot_set::DotSet;
use super::kernel::History;
use crate::clock::CausalContext;

/// The limit on the number of dot ranges in a journal. A list insertion uses two, and the removal of one item
/// uses three.
const MAX_RUNS: usize = 1024;

/// The journal is local, and is not sent to other replicas. It is not serialised with the state either,
/// except that `Crdt::save` stores its latest steps.
#[derive(Clone, Default)]
pub(super) struct Journal(Option<Box<Steps>>);

#[derive(Clone, Default)]
struct Steps {
    /// Oldest first.
    steps: VecDeque<Step>,
    runs: usize,
}

/// The journal entry for one local change or one join.
#[derive(Clone)]
struct Step {
    /// The events that were new.
    events: CausalContext,
    /// The history of the delta, patch or state that brought `events`. It names at least every entry that
    /// they supersede.
    history: History,
}

impl Step {
    fn count_runs(&self) -> usize {
        self.events.runs().len() + self.history.count_runs()
    }
}

impl Journal {
    /// Records that the state has gained `events` from a delta, a patch or a state whose history is
    /// `history`.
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

    /// The events and the history of each step, newest first. The caller may keep any subset: with steps
    /// missing, `touched_since` returns `None` rather than a wrong result.
    #[cfg(feature = "wire")]
    pub(super) fn latest(&self) -> impl Iterator<Item = (&CausalContext, &History)> {
        let steps = self.0.iter().flat_map(|journal| journal.steps.iter().rev());
        steps.map(|step| (&step.events, &step.history))
    }

    pub(super) fn clear(&mut self) {
        self.0 = None;
    }

    /// The dots that a patch from `base` to `seen` must cover: the events that `base` lacks, and the entries
    /// that those events may have superseded. Returns `None` if some of those events are not in the journal.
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
