//! Enumerates CRDT histories, and checks the rules of `crdt.rs` for every subset of their changes.

pub(super) mod model;

use std::any::type_name;
use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::failure::{Scene, SceneChange};
use super::history::{Set, Visible};
use super::tested::Tested;
use super::{DUPLICATES, EFFECT, LOCAL, MERGE, ORDER, Origin, Replicated, VIEW};
use crate::engine::Progress;
use crate::numbers::count;
use crate::simulate::Rng;

/// The size of histories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "made by the caller")]
pub struct Bounds {
    /// The most replicas.
    pub replicas: u64,
    /// The most changes; at most 16, because the states of all their sets are in memory.
    pub changes: usize,
}

/// The most changes that [`Bounds::changes`] allows.
pub(super) const CHANGES_MAX: usize = 16;

/// What a search has explored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "two counts")]
pub struct Explored {
    /// The histories, up to the names of replicas.
    pub histories: u64,
    /// The states that were compared.
    pub states: u64,
}

/// A history that violates a rule. No shorter one does, if it was found by [`exhaustive`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Violation {
    /// The rule: one of the constants of the [module](super), or an [invariant](Replicated::violated) of the type.
    pub rule: &'static str,
    /// One line for each change.
    pub history: Vec<String>,
    /// The two results that should be equal.
    pub difference: String,
    pub(super) scene: Box<Scene>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "violated: {}", self.rule)?;
        self.history.iter().try_for_each(|line| writeln!(f, "  {line}"))?;
        write!(f, "{}", self.difference)
    }
}

impl std::error::Error for Violation {}

/// Explores all histories within `bounds`, shorter ones first. If all rules hold, it prints a summary.
///
/// # Errors
/// The first [`Violation`]; that of [`EFFECT`] if no change was made.
pub fn exhaustive<R: Replicated>(subject: &R, bounds: Bounds) -> Result<Explored, Violation> {
    let tested = &Tested::default();
    let explored = deepen(subject, tested, bounds, &Progress::default())?;
    tested.print(bounds, explored);
    Ok(explored)
}

/// Like [`exhaustive`], but counts each history as a state in `progress`. It raises the length limit one
/// change at a time (iterative deepening), so the first violation is a shortest one.
pub(super) fn deepen<R: Replicated>(
    subject: &R,
    tested: &Tested,
    bounds: Bounds,
    progress: &Progress,
) -> Result<Explored, Violation> {
    let count = || {
        progress.unique.fetch_add(1, Ordering::Relaxed);
        false
    };
    let changes = bounds.changes.min(CHANGES_MAX);
    let mut explored = Explored::default();
    for changes in 1..=changes {
        explored = explore(subject, tested, Bounds { changes, ..bounds }, 1, &count)?;
    }
    unless_vacuous(explored)
}

fn unless_vacuous(explored: Explored) -> Result<Explored, Violation> {
    if explored.states > 0 {
        return Ok(explored);
    }
    let difference =
        "no change was made: list an operation that changes the empty state, and set no bound to 0"
            .to_owned();
    Err(Violation { rule: EFFECT, history: Vec::new(), difference, scene: Box::default() })
}

/// Explores `histories` random histories of `bounds.changes` changes. It prints each rule that held, and the bounds, once
/// per process.
///
/// # Errors
/// The first [`Violation`]; that of [`EFFECT`] if no change was made.
pub fn random<R: Replicated>(
    subject: &R,
    bounds: Bounds,
    seed: u64,
    histories: u64,
) -> Result<Explored, Violation> {
    let ops = subject.ops();
    let tested = &Tested::default();
    let mut rng = Rng::new(seed, "histories");
    let mut explored = Explored::default();
    for _ in 0..histories {
        let mut history = History::new(subject, tested);
        let changes = bounds.changes.min(CHANGES_MAX);
        // An operation without effect adds no change, so we retry. Limit the attempts, because no operation
        // may have an effect any more.
        for _ in 0..changes * 8 {
            if history.changes.len() == changes {
                break;
            }
            let replica = rng.below(bounds.replicas);
            let past = Set::try_from(rng.below(1 << history.changes.len())).unwrap_or(0);
            if let Some(op) = rng.pick(&ops) {
                history.push(replica, history.closure(past | history.own(replica)), op)?;
            }
        }
        explored.histories += 1;
        explored.states += history.compared;
    }
    unless_vacuous(explored)?;
    let extent = || format!("holds in {} random histories", count(histories));
    tested.summary(bounds).print_once("crdt::random", type_name::<R>(), &extent);
    Ok(explored)
}

/// The maximum numbers of replicas and changes in a history that `from_bytes` decodes.
const FROM_BYTES: Bounds = Bounds { replicas: 4, changes: 7 };

/// Explores the history that these bytes describe: for each change the replica, what it has, and the operation.
/// It prints each rule that held, and the bounds, once per process.
///
/// # Errors
/// The [`Violation`].
pub fn from_bytes<R: Replicated>(subject: &R, bytes: &[u8]) -> Result<Explored, Violation> {
    let tested = &Tested::default();
    let (ops, mut history) = (subject.ops(), History::new(subject, tested));
    for [replica, past, op] in bytes.as_chunks().0.iter().take(FROM_BYTES.changes) {
        let replica = u64::from(*replica) % FROM_BYTES.replicas;
        let past = Set::from(*past) & ((1 << history.changes.len()) - 1);
        let past = history.closure(past | history.own(replica));
        if let Some(op) = usize::from(*op).checked_rem(ops.len()).and_then(|op| ops.get(op)) {
            history.push(replica, past, op)?;
        }
    }
    tested
        .summary(FROM_BYTES)
        .print_once("crdt::from_bytes", type_name::<R>(), &|| "an input holds".to_owned());
    Ok(Explored { histories: 1, states: history.compared })
}

/// Explores all histories of up to `bounds.changes` changes with some threads. Stops early if `stop` says so.
pub(super) fn explore<R: Replicated>(
    subject: &R,
    tested: &Tested,
    bounds: Bounds,
    threads: usize,
    stop: &Stop<'_>,
) -> Result<Explored, Violation> {
    let ops = subject.ops();
    // Split the work among the threads by the first two changes of each history.
    let mut beginnings = Vec::new();
    let mut history = History::new(subject, tested);
    history.beginnings(&ops, bounds, &mut Vec::new(), &mut beginnings)?;
    let (next, total) = (AtomicUsize::new(0), Mutex::new(Ok(Explored::default())));
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                while let Some(beginning) = beginnings.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let found = History::new(subject, tested).explore_from(beginning, &ops, bounds, stop);
                    let Ok(mut total) = total.lock() else { return };
                    match (&mut *total, found) {
                        (Ok(total), Ok(found)) => {
                            total.histories += found.histories;
                            total.states += found.states;
                        }
                        (total @ Ok(_), Err(violation)) => {
                            *total = Err(violation);
                            return;
                        }
                        (Err(_), _) => return,
                    }
                }
            });
        }
    });
    total.into_inner().unwrap_or(Ok(Explored::default()))
}

/// Called for each history. Returns whether to end the search.
pub(super) type Stop<'a> = dyn Fn() -> bool + Sync + 'a;

/// One way to extend a history: the replica that makes the change, the set of changes that it has seen, and
/// the index of the operation.
type Choice = (u64, Set, usize);

struct Made<R: Replicated> {
    replica: u64,
    op: R::Op,
    past: Set,
    delta: R::Delta,
}

/// A history, with the replica state that results from each subset of its changes.
struct History<'a, R: Replicated> {
    subject: &'a R,
    tested: &'a Tested,
    changes: Vec<Made<R>>,
    /// The state for each subset of `changes`, indexed by the subset's bit mask.
    states: Vec<R::State>,
    compared: u64,
}

impl<'a, R: Replicated> History<'a, R> {
    fn new(subject: &'a R, tested: &'a Tested) -> Self {
        Self { subject, tested, changes: Vec::new(), states: vec![R::State::default()], compared: 0 }
    }

    /// The causal closure of `set`: its changes, and all changes that they had seen.
    fn closure(&self, set: Set) -> Set {
        self.within(set).fold(set, |all, (_, change)| all | change.past)
    }

    /// The changes of one replica.
    fn own(&self, replica: u64) -> Set {
        let own = self.within(Set::MAX).filter(|(_, change)| change.replica == replica);
        own.fold(0, |all, (at, _)| all | 1 << at)
    }

    fn within(&self, set: Set) -> impl Iterator<Item = (usize, &Made<R>)> {
        self.changes.iter().enumerate().filter(move |(at, _)| set & (1 << at) != 0)
    }

    fn state(&self, set: Set) -> Option<&R::State> {
        self.states.get(usize::try_from(set).ok()?)
    }

    /// All ways to extend this history by one change. Replicas are interchangeable, so we only try the first
    /// one that has not made a change yet. A replica must have seen its own changes, and the causal past of
    /// everything that it has seen.
    fn choices(&self, ops: &[R::Op], bounds: Bounds) -> Vec<Choice> {
        let used = self.changes.iter().map(|change| change.replica + 1).max().unwrap_or(0);
        let all: Set = (1 << self.changes.len()) - 1;
        let mut choices = Vec::new();
        for replica in 0..bounds.replicas.min(used + 1) {
            let own = self.own(replica);
            for past in (0..=all).filter(|past| past & own == own && self.closure(*past) == *past) {
                choices.extend((0..ops.len()).map(|op| (replica, past, op)));
            }
        }
        choices
    }

    /// Collects all two-change prefixes of histories, as units of work for the threads. A prefix is shorter
    /// if the bounds or the type allow no further change.
    fn beginnings(
        &mut self,
        ops: &[R::Op],
        bounds: Bounds,
        choices: &mut Vec<Choice>,
        found: &mut Vec<Vec<Choice>>,
    ) -> Result<(), Violation> {
        if choices.len() == bounds.changes.min(2) {
            found.push(choices.clone());
            return Ok(());
        }
        let before = found.len();
        for choice @ (replica, past, op) in self.choices(ops, bounds) {
            let Some(op) = ops.get(op) else { continue };
            if self.push(replica, past, op)? {
                choices.push(choice);
                self.beginnings(ops, bounds, choices, found)?;
                choices.pop();
                self.pop();
            }
        }
        if found.len() == before {
            found.push(choices.clone());
        }
        Ok(())
    }

    fn explore_from(
        mut self,
        beginning: &[Choice],
        ops: &[R::Op],
        bounds: Bounds,
        stop: &Stop<'_>,
    ) -> Result<Explored, Violation> {
        self.replay(beginning, ops)?;
        let mut explored = Explored { histories: 1, states: 0 };
        self.continue_all(ops, bounds, stop, &mut explored)?;
        explored.states = self.compared;
        Ok(explored)
    }

    fn replay(&mut self, choices: &[Choice], ops: &[R::Op]) -> Result<(), Violation> {
        for (replica, past, op) in choices {
            if let Some(op) = ops.get(*op) {
                self.push(*replica, *past, op)?;
            }
        }
        Ok(())
    }

    fn continue_all(
        &mut self,
        ops: &[R::Op],
        bounds: Bounds,
        stop: &Stop<'_>,
        explored: &mut Explored,
    ) -> Result<(), Violation> {
        if self.changes.len() >= bounds.changes {
            return Ok(());
        }
        for (replica, past, op) in self.choices(ops, bounds) {
            let Some(op) = ops.get(op) else { continue };
            if self.push(replica, past, op)? {
                explored.histories += 1;
                if !stop() {
                    self.continue_all(ops, bounds, stop, explored)?;
                }
                self.pop();
            }
        }
        Ok(())
    }

    fn pop(&mut self) {
        self.changes.pop();
        self.states.truncate(1 << self.changes.len());
    }

    /// Appends a change in which `replica`, having seen the changes `past`, applies `op`. Then checks the
    /// rules for every subset that contains it. Returns false if the operation has no effect.
    fn push(&mut self, replica: u64, past: Set, op: &R::Op) -> Result<bool, Violation> {
        let number = self.changes.len();
        let own = u64::from(self.own(replica).count_ones());
        let Some(mut changed) = self.state(past).cloned() else { return Ok(false) };
        let origin = Origin { replica, own, time: number as u64 };
        let Some(delta) = self.subject.apply(&mut changed, origin, op) else { return Ok(false) };
        let new: Set = 1 << number;
        self.changes.push(Made { replica, op: op.clone(), past, delta });
        for set in 0..new {
            let state = self.joined(set, number);
            self.states.push(state);
        }
        self.require(LOCAL, past | new, &changed)?;
        for set in new..new << 1 {
            self.check_set(set, number)?;
        }
        Ok(true)
    }

    /// The state of `set` after the delta of change `number` is joined into it.
    fn joined(&self, set: Set, number: usize) -> R::State {
        let mut state = self.state(set).cloned().unwrap_or_default();
        if let Some(change) = self.changes.get(number) {
            self.subject.join(&mut state, &change.delta);
        }
        state
    }

    /// Whether a replica can have exactly the changes in `set`. If the type requires causal delivery, the set
    /// must be causally closed.
    fn is_possible(&self, set: Set) -> bool {
        !self.subject.needs_causal_order() || self.closure(set) == set
    }

    /// Checks all rules for `set`, which contains the change `newest`. Its stored state received `newest`
    /// last, so we compare that with the states in which each other change arrives last, or arrives twice.
    fn check_set(&mut self, set: Set, newest: usize) -> Result<(), Violation> {
        if !self.is_possible(set) {
            return Ok(());
        }
        for number in 0..self.changes.len() {
            let one: Set = 1 << number;
            if set & one == 0 {
                continue;
            }
            if number != newest && self.is_possible(set & !one) {
                self.require(ORDER, set, &self.joined(set & !one, number))?;
            }
            if !self.subject.needs_causal_order() {
                self.require(DUPLICATES, set, &self.joined(set, number))?;
            }
        }
        let is_closed = self.closure(set) == set;
        if is_closed {
            self.check_invariants(set)?;
            self.check_view(set)?;
            self.check_merges(set)?;
        } else if let Some(view) = self.state(set).map(|state| self.subject.view(state))
            && !self.subject.allows_early(&view, &self.visible(set), &self.visible(self.closure(set)))
        {
            return Err(self.violation(VIEW, set, format!("readers see {view:?} while deltas are missing")));
        }
        Ok(())
    }

    fn visible(&self, set: Set) -> Visible<'_, R::Op> {
        Visible::new(self.within(set).map(|(at, change)| (at, change.replica, &change.op, change.past)))
    }

    fn check_merges(&mut self, set: Set) -> Result<(), Violation> {
        for other in 0..=set {
            if self.closure(other) != other {
                continue;
            }
            let (Some(mut state), Some(merged)) = (self.state(set).cloned(), self.state(other)) else {
                continue;
            };
            if !self.subject.merge(&mut state, merged) {
                return Ok(());
            }
            let mut reversed = merged.clone();
            if let Some(newer) = self.state(set) {
                self.subject.merge(&mut reversed, newer);
            }
            self.require(MERGE, set | other, &state)?;
            self.require(MERGE, set | other, &reversed)?;
        }
        Ok(())
    }

    fn check_invariants(&self, set: Set) -> Result<(), Violation> {
        let Some(invariant) = self.state(set).and_then(|state| self.subject.violated(state)) else {
            return Ok(());
        };
        Err(self.violation(invariant, set, format!("readers see {}", self.view_text(set))))
    }

    fn view_text(&self, set: Set) -> String {
        self.state(set).map(|state| format!("{:?}", self.subject.view(state))).unwrap_or_default()
    }

    /// Renders the history for traces and drawings, with an observing replica that receives the changes in
    /// `set`.
    fn scene(&self, set: Set) -> Scene {
        let numbers = |set: Set| self.within(set).map(|(at, _)| at).collect();
        let changes = self.within(Set::MAX).map(|(at, change)| SceneChange {
            replica: change.replica,
            past: numbers(change.past),
            op: format!("{:?}", change.op),
            view: self.view_text(change.past | 1 << at),
        });
        Scene { changes: changes.collect(), arrived: numbers(set), view: self.view_text(set) }
    }

    fn check_view(&self, set: Set) -> Result<(), Violation> {
        let (Some(expected), Some(state)) = (self.subject.expected(&self.visible(set)), self.state(set))
        else {
            return Ok(());
        };
        self.tested.add(VIEW);
        let view = self.subject.view(state);
        if view == expected {
            return Ok(());
        }
        Err(self.violation(VIEW, set, format!("readers see {view:?}\nbut should see {expected:?}")))
    }

    fn require(&mut self, rule: &'static str, set: Set, state: &R::State) -> Result<(), Violation> {
        self.compared += 1;
        self.tested.add(rule);
        match self.state(set) {
            Some(expected) if expected != state => Err(self.violation(
                rule,
                set,
                format!("one result:     {expected:?}\nanother result: {state:?}"),
            )),
            _ => Ok(()),
        }
    }

    fn violation(&self, rule: &'static str, set: Set, difference: String) -> Violation {
        let names = |set: Set| {
            let names: Vec<String> = self.within(set).map(|(at, _)| (at + 1).to_string()).collect();
            if names.is_empty() { "nothing".to_owned() } else { names.join(", ") }
        };
        let line = |(at, change): (usize, &Made<R>)| {
            format!(
                "{}. replica {}, which has {}: {:?}",
                at + 1,
                change.replica,
                names(change.past),
                change.op
            )
        };
        let history = self.within(Set::MAX).map(line).collect();
        Violation {
            rule,
            history,
            difference: format!("at a replica that has {}:\n{difference}", names(set)),
            scene: Box::new(self.scene(set)),
        }
    }
}
