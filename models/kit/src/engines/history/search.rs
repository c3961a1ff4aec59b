//! Searches for an order of operations that explains their outcomes: the algorithm of Wing and Gong 1993 with the
//! just-in-time linearization of Lowe 2017.
//!
//! The search goes through the returns in time order. An operation is *open* between its call and its return.
//! Before each return, some open operations take effect in any order, and the returning one must have taken
//! effect by then. Nothing is lost by delaying each operation until just before the next return. So a
//! *configuration* (a node of the search) only needs the object's state and the set of open operations that
//! have taken effect. Operations that have returned are forgotten, and no configuration is tried twice. The
//! search fails when no configuration is left, so the calls after a violation cost nothing.
//!
//! Three rules keep the search small:
//! - A read that matches the current state takes effect immediately. It changes nothing, so any order in
//!   which it takes effect later also works with it now. This does not apply to a write of the current value,
//!   because later it might change the state.
//! - Equal operations of unknown outcome are interchangeable, so we group them into *kinds* and only count
//!   how many of each kind we have used. We don't use one if the next would overwrite its effect.
//! - If two configurations differ only in how many operations of unknown outcome they have used, the one that
//!   used fewer can do everything that the other can. Operations that cannot affect any known outcome are
//!   ignored.
//!
//! So a write of unknown outcome does not double the work. At each return, a register has at most one
//! configuration per value and set of open calls, however many such writes there are.

use smallvec::SmallVec;

use super::object::{Observed, SearchHints, Sequential, Step};
use crate::hash::Map;

/// An operation to be ordered.
#[derive(Debug)]
pub(super) struct Task<'a, O, R> {
    /// The index of the call in the history.
    pub(super) call: u32,
    /// The earliest time at which it can take effect.
    pub(super) called: u64,
    /// The latest time at which it can take effect; `None` if it may take effect at any time, or never.
    pub(super) returned: Option<u64>,
    /// Whether it may have had no effect, although it returned. Set for the calls that shrinking has
    /// forgotten (see `shrink.rs`).
    pub(super) optional: bool,
    pub(super) operation: &'a O,
    /// The outcome, if known.
    pub(super) outcome: Option<&'a R>,
}

impl<O, R> Clone for Task<'_, O, R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<O, R> Copy for Task<'_, O, R> {}

impl<O, R> Task<'_, O, R> {
    /// Whether it certainly took effect.
    pub(super) const fn is_certain(&self) -> bool {
        self.returned.is_some() && !self.optional
    }
}

/// The tasks of an object.
pub(super) type TaskOf<'a, S> = Task<'a, <S as Sequential>::Operation, <S as Sequential>::Outcome>;

/// The result of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SearchResult {
    /// There is an order.
    Order,
    /// There is no order. `stuck` is the call that could not be placed in the order that got furthest.
    None { stuck: u32 },
    /// The budget was not sufficient.
    OutOfBudget,
    /// The tasks overlap too much for `OPEN_MAX`, whatever the budget is.
    TooLarge,
}

/// Searches for an order of `tasks`, and subtracts the tried configurations from `budget`.
pub(super) fn search<S: Sequential>(spec: &S, tasks: &[TaskOf<'_, S>], budget: &mut u64) -> SearchResult {
    let mut history = tasks.iter().map(|task| Observed {
        operation: task.operation,
        outcome: task.outcome,
        certain: task.is_certain(),
        called: task.called,
        returned: task.returned,
    });
    let foresight = spec.search_hints(&mut history);
    match Plan::of(spec, tasks, &*foresight) {
        Some(plan) => Search { spec, plan, foresight: &*foresight, visited: Map::default() }.run(budget),
        None => SearchResult::TooLarge,
    }
}

/// The maximum length of `Plan::open`, whose entries take four bytes each.
pub(super) const OPEN_MAX: usize = 1 << 26;

/// A bit set of open operations. Each operation holds one bit position, its *slot*, from its call to its
/// return. The slot is then reused.
type Slots = SmallVec<u64, 2>;

/// The tasks, prepared for the search.
struct Plan<'a, O, R> {
    /// The tasks that returned, in the order of their returns.
    returns: Vec<PreparedTask<'a, O, R>>,
    /// The index in `returns` after the last task that certainly took effect. The search succeeds once it
    /// gets there.
    end: usize,
    /// The operations that are open just before return `i` are `open[starts[i]..starts[i + 1]]`.
    starts: Vec<u32>,
    /// For each return in turn, the indices in `returns` of the operations that are open just before it. The
    /// returning operation comes first.
    open: Vec<u32>,
    /// The largest number of operations that are open at the same time, and so the number of bits in `Slots`.
    slots: usize,
    /// The operations of unknown outcome, grouped into kinds and sorted by the time of each kind's first
    /// call.
    kinds: Vec<Kind<'a, O>>,
}

struct PreparedTask<'a, O, R> {
    task: Task<'a, O, R>,
    slot: u32,
    is_read: bool,
}

/// A group of operations of unknown outcome that are interchangeable in any order.
struct Kind<'a, O> {
    operation: &'a O,
    /// The time of each call, ascending.
    called: Vec<u64>,
}

impl<'a, O: Clone + Eq + std::hash::Hash, R: Clone + Eq> Plan<'a, O, R> {
    fn of<S: Sequential<Operation = O, Outcome = R>>(
        spec: &S,
        tasks: &[Task<'a, O, R>],
        foresight: &dyn SearchHints<'a, S>,
    ) -> Option<Self> {
        let mut returns: Vec<PreparedTask<'a, O, R>> = Vec::with_capacity(tasks.len());
        let mut last_return = 0;
        let matters = |operation| !spec.is_read(operation, None) && foresight.may_matter(operation);
        for task in tasks {
            if let Some(returned) = task.returned.filter(|_| task.is_certain() || matters(task.operation)) {
                last_return = last_return.max(returned);
                let is_read = spec.is_read(task.operation, task.outcome);
                let mut task = *task;
                if task.optional {
                    task.operation = foresight.representative(task.operation).unwrap_or(task.operation);
                }
                returns.push(PreparedTask { task, slot: 0, is_read });
            }
        }
        returns.sort_by_key(|ready| (ready.task.returned, ready.task.call));
        let end = returns.iter().rposition(|ready| ready.task.is_certain()).map_or(0, |last| last + 1);
        let kinds = kinds(tasks, last_return, |operation| {
            matters(operation).then(|| foresight.representative(operation).unwrap_or(operation))
        });
        let (starts, open, slots) = open_operations(&mut returns)?;
        Some(Self { returns, end, starts, open, slots, kinds })
    }

    /// The operations that are open just before return `at`.
    fn open(&self, at: usize) -> &[u32] {
        let bound = |at: usize| self.starts.get(at).map_or(self.open.len(), |start| *start as usize);
        self.open.get(bound(at)..bound(at + 1)).unwrap_or(&[])
    }
}

/// Groups equal operations of unknown outcome that were called up to `until`, and omits those that cannot affect a
/// known outcome.
fn kinds<'a, O: Eq + std::hash::Hash, R>(
    tasks: &[Task<'a, O, R>],
    until: u64,
    equal_to: impl Fn(&'a O) -> Option<&'a O>,
) -> Vec<Kind<'a, O>> {
    let mut places: Map<&O, usize> = Map::default();
    let mut kinds: Vec<Kind<'a, O>> = Vec::new();
    for task in tasks {
        if task.returned.is_some() || task.called > until {
            continue;
        }
        let Some(operation) = equal_to(task.operation) else { continue };
        let place = *places.entry(operation).or_insert(kinds.len());
        match kinds.get_mut(place) {
            Some(kind) => kind.called.push(task.called),
            None => kinds.push(Kind { operation, called: vec![task.called] }),
        }
    }
    for kind in &mut kinds {
        kind.called.sort_unstable();
    }
    kinds.sort_by_key(|kind| kind.called.first().copied());
    kinds
}

/// Computes the fields `starts`, `open` and `slots` of a `Plan`, and assigns a slot to each operation.
/// Returns `None` if `open` would exceed `OPEN_MAX`.
fn open_operations<O, R>(returns: &mut [PreparedTask<'_, O, R>]) -> Option<(Vec<u32>, Vec<u32>, usize)> {
    let mut by_call: Vec<u32> = (0..u32::try_from(returns.len()).ok()?).collect();
    by_call.sort_by_key(|at| returns.get(*at as usize).map(|ready| ready.task.called));
    let mut calls = by_call.into_iter().peekable();
    let (mut starts, mut open) = (Vec::with_capacity(returns.len() + 1), Vec::new());
    let (mut now, mut free, mut slots) = (Vec::<u32>::new(), Vec::<u32>::new(), 0_u32);
    for at in 0..returns.len() {
        let time = returns.get(at).and_then(|ready| ready.task.returned);
        while let Some(called) =
            calls.next_if(|next| returns.get(*next as usize).map(|ready| ready.task.called) <= time)
        {
            let slot = free.pop().unwrap_or_else(|| {
                slots += 1;
                slots - 1
            });
            if let Some(ready) = returns.get_mut(called as usize) {
                ready.slot = slot;
            }
            // Keep `now` sorted by index in `returns`, so that the next operation to return is first.
            let place = now.partition_point(|open| *open < called);
            now.insert(place, called);
        }
        starts.push(u32::try_from(open.len()).ok()?);
        if open.len() + now.len() > OPEN_MAX {
            return None;
        }
        open.extend_from_slice(&now);
        // Close the returning operation. It is first in `now`, because all that return earlier have been
        // removed.
        if !now.is_empty() {
            now.remove(0);
        }
        free.extend(returns.get(at).map(|ready| ready.slot));
    }
    starts.push(u32::try_from(open.len()).ok()?);
    Some((starts, open, slots as usize))
}

/// How many operations of unknown outcome have taken effect, as pairs of an index in `Plan::kinds` and a
/// nonzero count, sorted by index.
type Used = SmallVec<(u32, u32), 2>;

/// A node of the search: how far a candidate order has got, and the object's state at that point.
#[derive(Clone)]
struct Configuration<T> {
    /// The index of the next return.
    at: usize,
    state: T,
    /// The open operations that took effect, by slot.
    done: Slots,
    used: Used,
    /// If the last step applied an operation of unknown outcome and nothing has observed its effect yet, the
    /// state before that step. `next_branch` uses it to avoid overwriting that effect with another such
    /// operation.
    unneeded: Option<T>,
}

/// The key of `Search::visited`: the fields that identify a `Configuration`. The counts of applied operations
/// of unknown outcome (`used`) go into the map's value instead, because `is_new` compares them by size and
/// not for equality. `unneeded` is only a hint for pruning, and is not stored.
#[derive(PartialEq, Eq, Hash)]
struct VisitedKey<T> {
    at: usize,
    state: T,
    done: Slots,
}

struct Search<'s, 'a, S: Sequential> {
    spec: &'s S,
    plan: Plan<'a, S::Operation, S::Outcome>,
    foresight: &'s dyn SearchHints<'a, S>,
    /// The configurations tried so far. For each, we keep the minimal `Used` counts with which it was
    /// reached, because reaching it with more operations used up cannot lead anywhere new.
    visited: Map<VisitedKey<S::State>, SmallVec<Used, 1>>,
}

/// A configuration with several successors, and the next one to try.
struct Fork<T> {
    from: Configuration<T>,
    next: usize,
}

impl<S: Sequential> Search<'_, '_, S> {
    fn run(mut self, budget: &mut u64) -> SearchResult {
        let words = self.plan.slots.div_ceil(64).max(1);
        let mut forks: Vec<Fork<S::State>> = Vec::new();
        let mut furthest = 0;
        let start = Configuration {
            at: 0,
            state: self.spec.initial(),
            done: std::iter::repeat_n(0, words).collect(),
            used: Used::new(),
            unneeded: None,
        };
        let mut current = Some(start);
        loop {
            if let Some(mut here) = current.take() {
                if *budget == 0 {
                    return SearchResult::OutOfBudget;
                }
                *budget -= 1;
                let went_on = self.advance(&mut here, budget);
                furthest = furthest.max(here.at);
                if here.at >= self.plan.end {
                    return SearchResult::Order;
                }
                if went_on && self.is_new(&here) {
                    forks.push(Fork { from: here, next: 0 });
                }
            }
            let Some(fork) = forks.last_mut() else { break };
            current = next_branch(self.spec, &self.plan, self.foresight, fork, budget);
            if current.is_none() {
                forks.pop();
            }
        }
        // Hints may stop us at an optional operation, but the user should see a call with a known outcome.
        let stuck = self.plan.returns.iter().skip(furthest).find(|ready| ready.task.is_certain());
        SearchResult::None { stuck: stuck.map_or(0, |ready| ready.task.call) }
    }

    /// Advances `here` in place as long as there is only one possible next step. Returns true if it stops at
    /// a point with alternatives, and false at a dead end or at the end of the history.
    fn advance(&self, here: &mut Configuration<S::State>, budget: &mut u64) -> bool {
        loop {
            self.apply_reads(here);
            let Some(next) = self.plan.returns.get(here.at).filter(|_| here.at < self.plan.end) else {
                return false;
            };
            let alone = !next.task.optional && self.plan.open(here.at).len() == 1 && !self.may_use(here.at);
            if !alone {
                return true;
            }
            match self.spec.step(&here.state, next.task.operation, next.task.outcome) {
                Step::Impossible => return false,
                Step::Unchanged => {}
                Step::Becomes(state) => here.state = state,
            }
            if !self.foresight.is_plausible(&here.state) {
                return false;
            }
            here.unneeded = None;
            set(&mut here.done, next.slot);
            *budget = budget.saturating_sub(1);
        }
    }

    /// Whether an operation of unknown outcome can take effect before return `at`.
    fn may_use(&self, at: usize) -> bool {
        let time = self.plan.returns.get(at).and_then(|ready| ready.task.returned);
        self.plan.kinds.first().and_then(|kind| kind.called.first()).is_some_and(|first| Some(*first) <= time)
    }

    /// Applies all open reads that match the current state, and moves past each return whose operation has
    /// already taken effect.
    fn apply_reads(&self, here: &mut Configuration<S::State>) {
        while let Some(next) = self.plan.returns.get(here.at) {
            for open in self.plan.open(here.at) {
                let Some(ready) = self.plan.returns.get(*open as usize) else { continue };
                if ready.is_read
                    && !is_set(&here.done, ready.slot)
                    && !matches!(
                        self.spec.step(&here.state, ready.task.operation, ready.task.outcome),
                        Step::Impossible
                    )
                {
                    set(&mut here.done, ready.slot);
                    here.unneeded = None;
                }
            }
            if !is_set(&here.done, next.slot) {
                return;
            }
            clear(&mut here.done, next.slot);
            here.at += 1;
        }
    }

    /// Records `here` as visited. Returns false if we have tried the same configuration before with no more
    /// operations of unknown outcome used, so that this one cannot find anything new.
    fn is_new(&mut self, here: &Configuration<S::State>) -> bool {
        let place = VisitedKey { at: here.at, state: here.state.clone(), done: here.done.clone() };
        let tried = self.visited.entry(place).or_default();
        if tried.iter().any(|used| is_within(used, &here.used)) {
            return false;
        }
        tried.retain(|used| !is_within(&here.used, used));
        tried.push(here.used.clone());
        true
    }
}

/// Whether `less` uses at most as many operations of unknown outcome as `more`, of every kind.
fn is_within(less: &Used, more: &Used) -> bool {
    less.iter().all(|(kind, count)| count_of(more, *kind) >= *count)
}

fn count_of(used: &Used, kind: u32) -> u32 {
    used.iter().find(|(other, _)| *other == kind).map_or(0, |(_, count)| *count)
}

/// Returns the next untried successor of `fork`, or `None` if there are no more. There are three kinds: an
/// optional operation returns without having taken effect, an open operation takes effect, or an operation of
/// unknown outcome takes effect.
fn next_branch<'a, S: Sequential>(
    spec: &S,
    plan: &Plan<'a, S::Operation, S::Outcome>,
    foresight: &dyn SearchHints<'a, S>,
    fork: &mut Fork<S::State>,
    budget: &mut u64,
) -> Option<Configuration<S::State>> {
    let from = &fork.from;
    let open = plan.open(from.at);
    let next = plan.returns.get(from.at)?.task;
    let time = next.returned?;
    loop {
        let way = fork.next;
        fork.next += 1;
        // If the returning operation is optional, first try the branch in which it never took effect.
        if way == 0 && next.optional {
            if foresight.is_necessary(next.operation) {
                continue;
            }
            return Some(Configuration { at: from.at + 1, unneeded: None, ..from.clone() });
        }
        let way = way - usize::from(next.optional);
        if let Some(ready) = open.get(way).and_then(|at| plan.returns.get(*at as usize)) {
            // Skip reads: `apply_reads` has applied all that match this state, so the others must wait. Also
            // skip operations that have already taken effect.
            if ready.is_read || is_set(&from.done, ready.slot) {
                continue;
            }
            let state = match spec.step(&from.state, ready.task.operation, ready.task.outcome) {
                Step::Impossible => continue,
                Step::Unchanged => from.state.clone(),
                Step::Becomes(state) if foresight.is_plausible(&state) => state,
                Step::Becomes(_) => continue,
            };
            let mut done = from.done.clone();
            set(&mut done, ready.slot);
            let used = from.used.clone();
            return Some(Configuration { at: from.at, state, done, used, unneeded: None });
        }
        let which = way.checked_sub(open.len())?;
        let kind =
            plan.kinds.get(which).filter(|kind| kind.called.first().is_some_and(|first| *first <= time))?;
        let which = u32::try_from(which).ok()?;
        let called = kind.called.partition_point(|called| *called <= time);
        if count_of(&from.used, which) as usize >= called {
            continue;
        }
        *budget = budget.saturating_sub(1);
        let Step::Becomes(state) = spec.step(&from.state, kind.operation, None) else { continue };
        // Prune the branch if the previous step was also an operation of unknown outcome, and this one gives
        // the same state without it. Another branch gets there while using up fewer operations.
        let without = from.unneeded.as_ref().map(|before| spec.step(before, kind.operation, None));
        if matches!(&without, Some(Step::Becomes(same)) if *same == state) || !foresight.is_plausible(&state)
        {
            continue;
        }
        let mut used = from.used.clone();
        match used.binary_search_by_key(&which, |(kind, _)| *kind) {
            Ok(place) => used.iter_mut().skip(place).take(1).for_each(|(_, count)| *count += 1),
            Err(place) => used.insert(place, (which, 1)),
        }
        let unneeded = Some(from.state.clone());
        return Some(Configuration { at: from.at, state, done: from.done.clone(), used, unneeded });
    }
}

fn set(slots: &mut Slots, slot: u32) {
    if let Some(word) = slots.get_mut(slot as usize / 64) {
        *word |= 1 << (slot % 64);
    }
}

fn clear(slots: &mut Slots, slot: u32) {
    if let Some(word) = slots.get_mut(slot as usize / 64) {
        *word &= !(1 << (slot % 64));
    }
}

fn is_set(slots: &Slots, slot: u32) -> bool {
    slots.get(slot as usize / 64).is_some_and(|word| word & (1 << (slot % 64)) != 0)
}
