//! Checks sequential consistency: all calls have one order that respects the order of each client.
//!
//! Unlike linearizability, this cannot be checked for each object separately: each may be consistent alone
//! while the whole history is not. The problem is NP-complete even for distinct values (Gibbons and Korach
//! 1997). So we try two shortcuts first: a linearizable history is sequentially consistent, and a history
//! that violates causal consistency is not. Only then do we run a search, with a budget.

use foldhash::quality::FixedState;
use std::hash::BuildHasher as _;

use super::call::{Client, Key};
use super::causal::{Causality, causal};
use super::linearizable::{HistoryOf, linearizable};
use super::object::{Sequential, Step};
use super::shrink::shrink;
use super::verdict::{Undecided, Verdict, Violation, summarised};
use crate::hash::{Map, Set};

/// When we shrink a violation, the number of configurations that the search may try for one candidate set of
/// calls.
const BUDGET_SHRINK: u64 = 20_000;
const BECAUSE: &str = "no order of these calls that keeps to each client's own explains their outcomes, whatever the effects of all other calls:";

/// Checks that one order of all calls, which respects the order of each client, explains all outcomes (Lamport 1979).
/// Times of different clients are not compared. A call of unknown outcome comes after the earlier calls of its client,
/// but not necessarily before the later ones.
///
/// `budget` is the number of configurations to try.
pub fn sequential<S: Sequential>(spec: &S, history: &HistoryOf<S>, budget: u64) -> Verdict {
    summarised::<S>("sequential consistency", history, || {
        if has_increasing_times(history) && linearizable(spec, history, budget / 2).holds() {
            return Verdict::Holds;
        }
        if let Ok(verdict @ Verdict::Violated(_)) = causal(spec, history, Causality::Convergent) {
            return verdict;
        }
        let all: Vec<u32> = (0..u32::try_from(history.calls().len()).unwrap_or(u32::MAX)).collect();
        match Search::new(spec, history, &all).run(&mut { budget }) {
            Some(true) => Verdict::Holds,
            Some(false) => Verdict::Violated(explanation(spec, history)),
            None => Verdict::Undecided(Undecided::Budget { key: None }),
        }
    })
}

/// Whether each client's next call begins strictly after its previous answer. Only then does a linearizable
/// order respect each client's own order, because events with equal times count as concurrent.
fn has_increasing_times<O, R>(history: &super::call::History<O, R>) -> bool {
    let mut last: Map<Client, u64> = Map::default();
    history.calls().iter().all(|call| {
        let until = call.returned().map_or(call.called, |(at, _)| at);
        last.insert(call.client, until).is_none_or(|before| before < call.called)
    })
}

fn explanation<S: Sequential>(spec: &S, history: &HistoryOf<S>) -> Violation {
    let places = (0_u32..).zip(history.calls());
    let mut calls: Vec<u32> =
        places.filter(|(_, call)| call.returned().is_some()).map(|(at, _)| at).collect();
    let minimal = shrink(&mut calls, |calls| Search::new(spec, history, calls).run(&mut { BUDGET_SHRINK }));
    let calls = calls.into_iter().map(|call| call as usize).collect();
    Violation { reason: BECAUSE, calls, stuck: None, minimal }
}

/// A call, prepared for the search.
struct PreparedCall<'a, S: Sequential> {
    key: usize,
    operation: &'a S::Operation,
    outcome: Option<&'a S::Outcome>,
    is_read: bool,
    called: u64,
}

/// A call of unknown outcome. It may take effect at any point after the first `after` completed calls of its
/// client `session`, or never.
struct UnknownCall<'a, S: Sequential> {
    item: PreparedCall<'a, S>,
    session: usize,
    after: usize,
}

/// Which call the search places next in the order: the next completed call of the client with this index
/// (`Next`), or the entry of `unknown_calls` with this index (`Unknown`).
#[derive(Clone, Copy)]
enum SearchStep {
    Next(usize),
    Unknown(usize),
}

/// A depth-first search with backtracking. It recognises visited configurations by a 128-bit hash.
struct Search<'s, 'a, S: Sequential> {
    spec: &'s S,
    sessions: Vec<Vec<PreparedCall<'a, S>>>,
    unknown_calls: Vec<UnknownCall<'a, S>>,
    /// For each client, how many of its completed calls have been placed in the order.
    done: Vec<usize>,
    used: Vec<bool>,
    states: Vec<S::State>,
    remaining: usize,
    visited: Set<u128>,
    /// The undo log for backtracking: the steps so far, each with the object's previous state if the step
    /// changed it.
    trail: Vec<(SearchStep, Option<S::State>)>,
}

impl<'s, 'a, S: Sequential> Search<'s, 'a, S> {
    /// Prepares a search that uses the outcomes of only the calls in `certain`, which must be sorted. All
    /// other calls are treated as having an unknown outcome.
    fn new(spec: &'s S, history: &'a HistoryOf<S>, certain: &[u32]) -> Self {
        let (mut clients, mut keys): (Map<Client, usize>, Map<Key, usize>) = Default::default();
        let (mut sessions, mut unknown_calls) = (Vec::<Vec<PreparedCall<'a, S>>>::new(), Vec::new());
        for (at, call) in (0_u32..).zip(history.calls()) {
            let session = *clients.entry(call.client).or_insert(sessions.len());
            if session == sessions.len() {
                sessions.push(Vec::new());
            }
            let count = keys.len();
            let key = *keys.entry(call.key).or_insert(count);
            let outcome =
                call.returned().map(|(_, outcome)| outcome).filter(|_| certain.binary_search(&at).is_ok());
            let (operation, called) = (&call.operation, call.called);
            let is_read = spec.is_read(operation, outcome);
            let item = PreparedCall { key, operation, outcome, is_read, called };
            let Some(own) = sessions.get_mut(session) else { continue };
            if outcome.is_some() {
                own.push(item);
            } else if !is_read {
                unknown_calls.push(UnknownCall { item, session, after: own.len() });
            }
        }
        Self {
            spec,
            done: vec![0; sessions.len()],
            used: vec![false; unknown_calls.len()],
            states: (0..keys.len()).map(|_| spec.initial()).collect(),
            remaining: sessions.iter().map(Vec::len).sum(),
            visited: Set::default(),
            trail: Vec::new(),
            sessions,
            unknown_calls,
        }
    }

    /// Whether there is an order; `None` if the budget is not sufficient.
    fn run(mut self, budget: &mut u64) -> Option<bool> {
        // The backtracking stack. Each entry holds the length of `trail` at a choice point, and the steps not
        // yet tried there, with the next one to try at the end.
        let mut forks: Vec<(usize, Vec<SearchStep>)> = Vec::new();
        loop {
            self.apply_reads();
            if self.remaining == 0 {
                return Some(true);
            }
            *budget = budget.checked_sub(1)?;
            let moves = if self.visited.insert(self.fingerprint()) { self.moves() } else { Vec::new() };
            forks.push((self.trail.len(), moves));
            loop {
                let Some((length, moves)) = forks.last_mut() else { return Some(false) };
                let length = *length;
                let next = moves.pop();
                self.undo_to(length);
                match next {
                    Some(next) if self.apply_step(next) => break,
                    Some(_) => {}
                    None => {
                        forks.pop();
                    }
                }
            }
        }
    }

    /// A hash of the current configuration.
    fn fingerprint(&self) -> u128 {
        let half =
            |seed| u128::from(FixedState::with_seed(seed).hash_one((&self.done, &self.used, &self.states)));
        half(1) << 64 | half(2)
    }

    /// Applies all reads that match the state. They change nothing, so any order in which they come later also works
    /// now.
    fn apply_reads(&mut self) {
        let mut session = 0;
        while let Some(own) = self.sessions.get(session) {
            let next = self.done.get(session).and_then(|done| own.get(*done));
            let fits = next.is_some_and(|item| item.is_read) && self.apply_step(SearchStep::Next(session));
            session += usize::from(!fits);
        }
    }

    /// The possible next steps, other than reads, sorted so that the most promising one is popped first:
    /// completed calls before those of unknown outcome, and earlier calls before later ones.
    fn moves(&self) -> Vec<SearchStep> {
        let next = self.sessions.iter().zip(&self.done).enumerate();
        let next = next.filter_map(|(session, (own, done))| {
            own.get(*done).map(|item| (item, SearchStep::Next(session)))
        });
        let is_open = |maybe: &UnknownCall<'a, S>| {
            self.done.get(maybe.session).is_some_and(|done| *done >= maybe.after)
        };
        let maybes = self.unknown_calls.iter().zip(&self.used).enumerate();
        let maybes = maybes.filter(|(_, (maybe, used))| !**used && is_open(maybe));
        let maybes = maybes.map(|(at, (maybe, _))| (&maybe.item, SearchStep::Unknown(at)));
        let mut moves: Vec<(bool, u64, SearchStep)> = next
            .chain(maybes)
            .filter(|(item, _)| !item.is_read)
            .map(|(item, way)| (item.outcome.is_none(), item.called, way))
            .collect();
        moves.sort_by_key(|(unknown, called, _)| std::cmp::Reverse((*unknown, *called)));
        moves.into_iter().map(|(_, _, way)| way).collect()
    }

    /// Places a call next in the order. Returns false if its recorded outcome is impossible in the current
    /// state, or if it has an unknown outcome and would change nothing.
    fn apply_step(&mut self, way: SearchStep) -> bool {
        let item = match way {
            SearchStep::Next(session) => {
                let done = self.done.get(session).copied().unwrap_or(usize::MAX);
                self.sessions.get(session).and_then(|own| own.get(done))
            }
            SearchStep::Unknown(at) => self.unknown_calls.get(at).map(|maybe| &maybe.item),
        };
        let Some(item) = item else { return false };
        let Some(state) = self.states.get_mut(item.key) else { return false };
        let before = match (self.spec.step(state, item.operation, item.outcome), way) {
            (Step::Impossible, _) | (Step::Unchanged, SearchStep::Unknown(_)) => return false,
            (Step::Unchanged, SearchStep::Next(_)) => None,
            (Step::Becomes(next), _) => Some(std::mem::replace(state, next)),
        };
        self.count(way, true);
        self.trail.push((way, before));
        true
    }

    fn count(&mut self, way: SearchStep, forward: bool) {
        match way {
            SearchStep::Next(session) => {
                if let Some(done) = self.done.get_mut(session) {
                    *done = if forward { *done + 1 } else { done.saturating_sub(1) };
                    self.remaining =
                        if forward { self.remaining.saturating_sub(1) } else { self.remaining + 1 };
                }
            }
            SearchStep::Unknown(at) => {
                if let Some(used) = self.used.get_mut(at) {
                    *used = forward;
                }
            }
        }
    }

    /// Undoes steps until the trail has this length.
    fn undo_to(&mut self, length: usize) {
        while self.trail.len() > length {
            let Some((way, before)) = self.trail.pop() else { return };
            self.count(way, false);
            let key = match way {
                SearchStep::Next(session) => {
                    let done = self.done.get(session).copied().unwrap_or(usize::MAX);
                    self.sessions.get(session).and_then(|own| own.get(done)).map(|item| item.key)
                }
                SearchStep::Unknown(at) => self.unknown_calls.get(at).map(|maybe| maybe.item.key),
            };
            if let (Some(before), Some(state)) = (before, key.and_then(|key| self.states.get_mut(key))) {
                *state = before;
            }
        }
    }
}
