//! Shortens the trace of a failing run.
//!
//! Uses delta debugging (Zeller and Hildebrandt 2002) on actions, with one addition: an action that is no
//! longer possible is replaced by a similar one. For example, removing an election from the middle of a trace
//! changes all later terms, so none of the later messages is ever sent exactly as recorded. But a vote
//! request between the same two nodes still is, and we deliver that one instead.

use std::cmp::Reverse;
use std::mem::discriminant;

use quorate::id::Permutation;

use super::erased::AnySimulated;
use super::record::{OpenRequests, RunRecord, Timed};
use super::run::{Run, SeedFailure};
use super::timeline::Timeline;
use super::{ANSWERED_ONCE, CANARY, NOTHING_WITHHELD};
use crate::erased::{AnyAction, AnyEnvelope, AnyWorld};
use crate::node::CrashCut;
use crate::replay::{count_events, merge_position, move_item};
use crate::world::{Action, CrashPoint, node_index};

/// The maximum number of actions that shrinking may replay in total.
const BUDGET: u64 = 3_000_000;
/// `without_a_pair` tries a quadratic number of candidates, so it only runs on traces up to this length.
const PAIRED_MAX: usize = 60;

/// The failure that a shorter trace must still show.
enum Goal {
    /// The property is violated in the final world.
    Violates(&'static str),
    /// A request gets more than one answer.
    AnsweredTwice,
    /// The property is violated some time after the faults have ended.
    ViolatesAfterFaults(&'static str),
    /// An action similar to this one happens. Used for the fake `CANARY` failure, which has no real condition
    /// to test.
    Happens(AnyAction),
}

/// The search for a shorter trace.
pub(super) struct Shrinking<'a> {
    rules: &'a dyn AnySimulated,
    run: &'a Run,
    goal: Goal,
    budget: u64,
}

/// The state of a replay after some of the actions.
#[derive(Clone)]
struct ReplayPoint {
    world: AnyWorld,
    awaiting: OpenRequests,
    timeline: Timeline,
    taken: Vec<Timed>,
}

impl<'a> Shrinking<'a> {
    pub(super) fn new(
        rules: &'a dyn AnySimulated,
        run: &'a Run,
        failure: &SeedFailure,
        actions: &[Timed],
    ) -> Self {
        let goal = match (failure.property, actions.last()) {
            (CANARY, Some((_, last))) => Goal::Happens(last.clone()),
            (property, _) if failure.healing => Goal::ViolatesAfterFaults(property),
            (ANSWERED_ONCE, _) => Goal::AnsweredTwice,
            (property, _) => Goal::Violates(property),
        };
        Self { rules, run, goal, budget: BUDGET }
    }

    /// Shrinks `actions` to a short trace that still reaches the goal. The remaining actions keep their
    /// times. Returns `None` if `actions` does not reach the goal, not even after removing any one or two of
    /// them.
    pub(super) fn shortest(mut self, actions: &[Timed]) -> Option<Vec<Timed>> {
        let world = self.rules.initial_worlds().into_iter().next()?;
        let (awaiting, timeline) = (OpenRequests::default(), Timeline::default());
        let origin = ReplayPoint { world, awaiting, timeline, taken: Vec::new() };
        let mut best = match self.attempt(origin.clone(), actions) {
            Some(best) => best,
            None => self.without_one(&origin, actions).or_else(|| self.without_a_pair(&origin, actions))?,
        };
        loop {
            best = self.without_chunks(&origin, best);
            match self.without_a_pair(&origin, &best) {
                Some(shorter) => best = shorter,
                None => return Some(self.group_events(&origin, best)),
            }
        }
    }

    /// Makes the trace easier to read, by moving each flush and inbox read directly behind the previous
    /// action of its node, provided that the goal is still reached. The two then count as one event (see
    /// `replay/event_grouping.rs`).
    fn group_events(&mut self, origin: &ReplayPoint, mut best: Vec<Timed>) -> Vec<Timed> {
        let count = |timed: &[Timed]| {
            let actions: Vec<_> = timed.iter().map(|(_, action)| action.clone()).collect();
            count_events(&actions)
        };
        for at in 0..best.len() {
            let Some(to) = merge_position(&best, at, |(_, action)| action) else { continue };
            let mut tried = move_item(&best, at, to);
            let before = to.checked_sub(1).and_then(|before| tried.get(before)).map(|(time, _)| *time);
            if let (Some((time, _)), Some(before)) = (tried.get_mut(to), before) {
                *time = before;
            }
            if let Some(gathered) = self.attempt(origin.clone(), &tried)
                && gathered.len() <= best.len()
                && count(&gathered) < count(&best)
            {
                best = gathered;
            }
        }
        best
    }

    /// Removes chunks of consecutive actions: large chunks first, and at last single actions.
    fn without_chunks(&mut self, origin: &ReplayPoint, mut best: Vec<Timed>) -> Vec<Timed> {
        let mut chunk = best.len().div_ceil(2).max(1);
        loop {
            let length = best.len();
            let mut here = origin.clone();
            while here.taken.len() < best.len() {
                let from = here.taken.len();
                let upto = from.saturating_add(chunk).min(best.len());
                let rest = best.get(upto..).unwrap_or(&[]).to_vec();
                if let Some(shorter) = self.attempt(here.clone(), &rest)
                    && shorter.len() < best.len()
                {
                    best = shorter;
                    continue;
                }
                for action in best.get(from..upto).unwrap_or(&[]) {
                    self.take(&mut here, action);
                }
                // No action of this chunk could be applied, so the loop would make no progress. Give up with
                // the best trace so far.
                if here.taken.len() == from {
                    return best;
                }
            }
            if let Some(shorter) = merge_ticks(&best).and_then(|merged| self.attempt(origin.clone(), &merged))
            {
                best = shorter;
            }
            if self.budget == 0 || (chunk == 1 && best.len() == length) {
                return best;
            }
            chunk = chunk.div_ceil(2).min(best.len().max(1));
        }
    }

    /// Tries to remove each action in turn, and returns the first variant that reaches the goal, if any.
    fn without_one(&mut self, origin: &ReplayPoint, actions: &[Timed]) -> Option<Vec<Timed>> {
        let mut here = origin.clone();
        for (at, action) in actions.iter().enumerate() {
            if let Some(rest) = self.attempt(here.clone(), actions.get(at + 1..).unwrap_or(&[])) {
                return Some(rest);
            }
            self.take(&mut here, action);
        }
        None
    }

    /// The trace without two actions that can only be removed together, such as an election and the leadership that it
    /// starts. `None` if there are no such actions, or too many to try.
    fn without_a_pair(&mut self, origin: &ReplayPoint, best: &[Timed]) -> Option<Vec<Timed>> {
        if best.len() > PAIRED_MAX {
            return None;
        }
        let mut here = origin.clone();
        for one in 0..best.len() {
            for other in one + 1..best.len() {
                let rest: Vec<Timed> = best
                    .iter()
                    .enumerate()
                    .skip(one)
                    .filter(|(at, _)| ![one, other].contains(at))
                    .map(|(_, timed)| timed.clone())
                    .collect();
                if let Some(shorter) = self.attempt(here.clone(), &rest)
                    && shorter.len() < best.len()
                {
                    return Some(shorter);
                }
            }
            self.take(&mut here, best.get(one)?);
        }
        None
    }

    /// Continues the replay at `place` with `actions`, skipping those that are impossible. If the goal is
    /// reached, returns all actions applied since the start of the trace. Returns `None` if it is not, or the
    /// budget runs out.
    fn attempt(&mut self, mut place: ReplayPoint, actions: &[Timed]) -> Option<Vec<Timed>> {
        for action in actions {
            self.budget = self.budget.checked_sub(1)?;
            if self.take(&mut place, action) {
                return Some(place.taken);
            }
        }
        let Goal::ViolatesAfterFaults(property) = self.goal else { return None };
        let record = RunRecord::new(self.rules).with_open_requests(place.awaiting);
        let healed = self.run.heal(self.rules, place.world, 0, record);
        self.budget = self.budget.saturating_sub(healed.record.tally.events);
        healed.failure.filter(|failure| failure.property == property).map(|_| place.taken)
    }

    /// Applies `action` or a similar one, if one is possible. Returns whether this reached the goal.
    fn take(&self, place: &mut ReplayPoint, (at, action): &Timed) -> bool {
        let Some(action) = similar_action(self.rules, &place.world, action) else { return false };
        let mut world = place.world.clone();
        place.timeline.now = *at;
        let Some(effects) = self.rules.apply(&mut world, &action, Some(&mut place.timeline)) else {
            let withheld = matches!(self.goal, Goal::Violates(NOTHING_WITHHELD));
            place.taken.extend(withheld.then_some((*at, action)));
            return withheld;
        };
        place.world = world;
        let twice = place.awaiting.note(&action, &effects).is_err();
        place.taken.push((*at, action));
        match &self.goal {
            Goal::Violates(property) => {
                effects.violated_in_time == Some(*property)
                    || self.rules.violates_named(property, &place.world)
            }
            Goal::AnsweredTwice => twice,
            Goal::Happens(wanted) => place.taken.last().is_some_and(|(_, last)| is_similar(last, wanted)),
            Goal::ViolatesAfterFaults(_) => false,
        }
    }
}

/// Renames the nodes in a trace so that the most active ones get the lowest ids. A simpler variant of the
/// protocol may have fewer nodes, and the trace then loses only the least active ones.
pub(super) fn busiest_first(rules: &dyn AnySimulated, actions: &[Timed]) -> Vec<Timed> {
    let nodes = rules.nodes();
    let actions_of =
        |node| actions.iter().filter(|(_, action)| action.node().map(node_index) == Some(node)).count();
    let mut order: Vec<usize> = (0..nodes).collect();
    order.sort_by_cached_key(|node| Reverse(actions_of(*node)));
    let mut names: Vec<u8> = vec![0; nodes];
    for (new, old) in (0..=u8::MAX).zip(&order) {
        if let Some(name) = names.get_mut(*old) {
            *name = new;
        }
    }
    let renamed = |(at, action): &Timed| (*at, rules.renamed_action(action, &Permutation::new(&names)));
    actions.iter().map(renamed).collect()
}

/// The same trace with consecutive ticks of one clock merged, at the time of the last; `None` if there are none.
fn merge_ticks(actions: &[Timed]) -> Option<Vec<Timed>> {
    let mut merged: Vec<Timed> = Vec::with_capacity(actions.len());
    for (at, action) in actions {
        match (merged.last_mut(), action) {
            (Some((last, Action::Tick(one, sum))), Action::Tick(other, by)) if one == other => {
                *sum = sum.saturating_add(*by);
                *last = *at;
            }
            _ => merged.push((*at, action.clone())),
        }
    }
    (merged.len() < actions.len()).then_some(merged)
}

/// `action` if it is possible in `world`, or else a similar one that is.
fn similar_action(spec: &dyn AnySimulated, world: &AnyWorld, action: &AnyAction) -> Option<AnyAction> {
    let node = |id| world.node(id);
    match action {
        Action::Deliver(envelope, script) => {
            Some(Action::Deliver(spec.similar_envelope(world, envelope)?, script.clone()))
        }
        Action::Duplicate(envelope, script) => {
            Some(Action::Duplicate(spec.similar_envelope(world, envelope)?, script.clone()))
        }
        Action::Drop(envelope) => Some(Action::Drop(spec.similar_envelope(world, envelope)?)),
        Action::Fire(id, timer, _) => node(*id)?.is_set(timer).then(|| action.clone()),
        Action::Flush(id) => node(*id)?.has_pending().then(|| action.clone()),
        Action::Inbox(id, pick, script) => {
            let picks = node(*id)?.picks();
            let pick = picks.iter().find(|offered| *offered == pick).or(picks.first())?;
            Some(Action::Inbox(*id, *pick, script.clone()))
        }
        Action::Crash(id, point, script) => {
            let cut = CrashCut { kept: point.cut().kept.min(node(*id)?.pending_changes()), ..point.cut() };
            Some(Action::Crash(*id, CrashPoint::Pending(cut), script.clone()))
        }
        Action::Request(id, request, script) => {
            let request = spec.request_like(world, request);
            spec.is_still_valid(world, *id, &request).then(|| Action::Request(*id, request, script.clone()))
        }
        // We don't check these in advance. If one is impossible, applying it fails in `take`.
        Action::WrongStart(..) | Action::Tick(..) => Some(action.clone()),
    }
}

/// Whether both actions are of the same kind, on the same node.
fn is_similar(one: &AnyAction, other: &AnyAction) -> bool {
    let alike = |one: &AnyEnvelope, other: &AnyEnvelope| {
        (one.from, one.to) == (other.from, other.to) && one.message.is_same_variant(&other.message)
    };
    discriminant(one) == discriminant(other)
        && one.node() == other.node()
        && match (one, other) {
            (Action::Deliver(one, _), Action::Deliver(other, _))
            | (Action::Duplicate(one, _), Action::Duplicate(other, _))
            | (Action::Drop(one), Action::Drop(other)) => alike(one, other),
            (Action::Fire(_, one, _), Action::Fire(_, other, _)) => one == other,
            (Action::WrongStart(_, one, _), Action::WrongStart(_, other, _)) => {
                discriminant(one) == discriminant(other)
            }
            _ => true,
        }
}
