//! The histories of a type as a stateright model: a state is a history, and an action adds one change.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use stateright::{Checker, Model, Property};

use super::{Bounds, Choice, Explored, History, Replicated, Tested, Violation, unless_vacuous};
use crate::engine::Progress;
use crate::explore::poll;
use crate::usage::is_memory_nearly_full;

const RULES: &str = "the rules of a replicated type";

/// Explores all histories within `bounds` by stateright's breadth-first search, so that a violating one is a shortest one.
pub(in super::super) fn explore<R: Replicated>(
    subject: R,
    tested: Arc<Tested>,
    bounds: Bounds,
    progress: &Progress,
) -> Result<Explored, Violation> {
    let ops = subject.ops();
    let mut checker =
        Histories { subject, tested, ops, bounds, is_stopped: AtomicBool::new(false) }.checker().spawn_bfs();
    for worker in checker.handles() {
        poll(&mut || {
            progress.unique.store(checker.unique_state_count() as u64, Ordering::Relaxed);
            checker.model().is_stopped.fetch_or(is_memory_nearly_full(), Ordering::Relaxed);
            worker.is_finished()
        });
        worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    }
    assert!(
        !checker.model().is_stopped.load(Ordering::Relaxed),
        "INCOMPLETE: the search stopped at the end of memory. Lower `changes`, which is {}, or use the built-in search",
        bounds.changes
    );
    if let Some(path) = checker.discovery(RULES) {
        let Histories { subject, tested, ops, .. } = checker.model();
        let replayed = History::new(subject, tested).replay(&path.last_state().choices, ops);
        return Err(replayed.expect_err("a history violated a rule only once: the type is not deterministic"));
    }
    // Subtract the initial state, which is the empty history.
    let histories = checker.unique_state_count() as u64 - 1;
    unless_vacuous(Explored { histories, states: histories })
}

struct Histories<R: Replicated> {
    subject: R,
    tested: Arc<Tested>,
    ops: Vec<R::Op>,
    bounds: Bounds,
    is_stopped: AtomicBool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Checked {
    choices: Vec<Choice>,
    violates: bool,
}

impl<R: Replicated> Model for Histories<R> {
    type State = Checked;
    /// An action is the extended history itself. `actions` checks all extensions in one go, so that it
    /// replays the shorter history only once.
    type Action = Checked;

    fn init_states(&self) -> Vec<Checked> {
        vec![Checked::default()]
    }

    fn actions(&self, state: &Checked, actions: &mut Vec<Checked>) {
        if state.violates
            || state.choices.len() >= self.bounds.changes
            || self.is_stopped.load(Ordering::Relaxed)
        {
            return;
        }
        let mut history = History::new(&self.subject, &self.tested);
        if history.replay(&state.choices, &self.ops).is_err() {
            return actions.push(Checked { violates: true, ..state.clone() });
        }
        for choice @ (replica, past, op) in history.choices(&self.ops, self.bounds) {
            let pushed = history.push(replica, past, &self.ops[op]);
            if pushed == Ok(false) {
                continue;
            }
            history.pop();
            let choices = [&state.choices[..], &[choice]].concat();
            actions.push(Checked { choices, violates: pushed.is_err() });
        }
    }

    fn next_state(&self, _: &Checked, longer: Checked) -> Option<Checked> {
        Some(longer)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(RULES, |_, state: &Checked| !state.violates)]
    }
}
