//! The successors of a world in an exhaustive exploration, and the partial-order reductions that leave some of
//! them out.
//!
//! # Covered worlds
//! Take two worlds with the same nodes, history and number of requests. One *covers* the other if it has all
//! of the other's messages in flight and has spent no more of any fault budget. Whatever happens in the
//! covered world can then also happen in the covering one, which still covers it afterwards. The reasons:
//! - A message that is delivered in one world is in flight in both. What a node sends is added to both
//!   networks. Equal messages either merge in both, or count as separate messages in both.
//! - A message that is lost in the covered world need not be delivered in the covering one.
//! - Messages without effect are removed from both.
//!
//! So covered worlds need not be visited if properties and requests look only at nodes, history and number of
//! requests ([`Spec::faults_are_invisible`](crate::spec::Spec::faults_are_invisible)).
//! Two reductions follow:
//! - **Late losses.** Losing a message leads to a covered world, so we don't explore a loss by itself. But
//!   the limit on messages in flight can withhold an action from the covering world that would fit in the
//!   covered one. In that case we drop just enough messages to make the action fit, in every combination, and
//!   apply the action immediately. The action fits in the covered world, so one of these combinations is a
//!   subset of the messages that the covered world has lost. We never drop the message being delivered, or
//!   one that merges with a message of the action, because that would free no capacity. On a network without losses, the
//!   dropped messages stand for late ones, which arrive only after the end of the trace.
//! - **No action that only spends a budget.** Such an action leaves nodes, history and requests unchanged and
//!   sends nothing new, so it leads to a covered world. Examples are a message that its receiver ignores, and
//!   a crash that loses nothing.
//!
//! # Atomic flushes
//! A node whose last step sent nothing is *silent* until the records of that step are durable. While a node
//! is silent, no other node acts. Either all of its records become durable together, or it crashes. The
//! reasons:
//! - Whatever the others could do meanwhile, they can also do after the records are durable. The messages
//!   that the fsync releases are then in flight, but need not be delivered.
//! - If the node crashes before the records are durable, it might as well crash immediately. Any steps that
//!   it took meanwhile are lost, except that they consumed messages (which can simply stay in flight) and
//!   counted requests.
//! - Before the crash, others can only observe the immediate effects of the waiting node. So the node itself
//!   may still take steps if they can make it send
//!   ([`Spec::sends_before_persist`](crate::spec::Spec::sends_before_persist)), and
//!   requests are always tried. For the same reason, the fsync pauses at a record that releases an input to the
//!   node's own inbox.
//! - The node may also take steps that send nothing as long as it holds back a notice. The application may make
//!   a request after such a step but before that notice, and a crash may keep the record of the step but lose
//!   the notice. The fsync pauses at each record that releases a notice, because the application may answer it
//!   before it receives the next one.
//!
//! A silent node receives only messages that were sent before it became silent. So an order of events may need
//! more messages in flight than it does without this reduction, and the limit on those then withholds it.
//!
//! This needs more than invisible faults: neither properties nor requests may compare the state of one node
//! with actions of others
//! ([`Spec::flushes_atomically`](crate::spec::Spec::flushes_atomically)).
//!
//! # Unbounded networks
//! If neither duplicates nor messages in flight are limited, a delivery is the same as a duplication followed
//! by a loss. So **delivered messages stay in flight** until the spec declares them to be without effect.
//! With late losses, the search then reaches exactly the same nodes and histories, each with as many messages
//! in flight as possible.
//!
//! # Wrong starts
//! A start by an operator's mistake ([`Action::WrongStart`]) depends on its node and on a budget of its own, as
//! a crash does. So a world that spent less of that budget still covers one that spent more, and late losses,
//! layers and symmetry remain sound. Two reductions rely on disks that keep what they hold, and are off in
//! worlds with such a budget:
//! - **Messages without effect stay in flight.** Raft's argument for their removal is that the term on the
//!   receiver's disk never decreases. An emptied disk is in term 0 again, and an old vote would count.
//! - **Records become durable one by one.** A crash can lose any suffix of the pending records. A wrong start
//!   loses all of them, so it cannot stand in for a crash after some of them were written.

use std::sync::Arc;

use quorate::id::NodeId;
use quorate::ledger::{Output, PendingEffect};
use smallvec::SmallVec;

use super::apply::AppliedAction;
use super::choices::SEARCH_SCRIPTS_MAX;
use super::preview::IsKnown;
use super::transition::Sent;
use super::{Action, ActionOf, Refused, Rules, Spent, Withheld, World, count_withheld};
use crate::network::{Envelope, Network};
use crate::spec::{MessageOf, Spec};

/// Room for the actions of a typical state, so that their list is allocated once.
const ACTIONS_EXPECTED: usize = 16;

/// The messages that are lost to make room for others.
pub type Lost<M> = SmallVec<Envelope<M>, 1>;

/// An action that can happen next, with the resulting world.
pub struct Successor<S: Spec> {
    /// The messages that are lost before the action.
    pub lost: Lost<MessageOf<S>>,
    /// The action.
    pub action: ActionOf<S>,
    /// How often the action is repeated. Only the last repetition can have a visible effect.
    pub times: usize,
    /// The world after, under the canonical names of its nodes.
    pub next: World<S>,
}

impl<S: Spec> Rules<S> {
    /// Adds the successors of `world` that an exploration must visit, in a fixed order. Counts the actions that
    /// a bound withholds, even if a loss makes room for them.
    pub fn successors(&self, world: &World<S>, successors: &mut Vec<Successor<S>>, withheld: &mut Withheld) {
        self.for_each_successor(world, withheld, &mut |successor| successors.push(successor));
    }

    pub(crate) fn for_each_successor(
        &self,
        world: &World<S>,
        withheld: &mut Withheld,
        visit: &mut dyn FnMut(Successor<S>),
    ) {
        for action in self.explored_actions(world, withheld) {
            self.follow(world, action, withheld, visit);
        }
    }

    /// As `for_each_successor`, but may pass `None` for a successor that `is_known` (see `preview.rs`).
    pub(crate) fn for_each_new_successor(
        &self,
        world: &World<S>,
        is_known: IsKnown<'_>,
        withheld: &mut Withheld,
        visit: &mut dyn FnMut(Option<World<S>>),
    ) {
        let actions = self.explored_actions(world, withheld);
        let known = self.known_successors(world, &actions, is_known);
        for (at, action) in actions.into_iter().enumerate() {
            if known.get(at) == Some(&true) {
                visit(None);
            } else {
                self.follow(world, action, withheld, &mut |found| visit(Some(found.next)));
            }
        }
    }

    /// The possible actions that no reduction leaves out.
    fn explored_actions(&self, world: &World<S>, withheld: &mut Withheld) -> Vec<ActionOf<S>> {
        let covers = self.late_losses;
        let mut actions = Vec::with_capacity(ACTIONS_EXPECTED);
        self.add_actions(world, &mut actions, withheld, !covers, SEARCH_SCRIPTS_MAX);
        // See "Unbounded networks" in the module header: `Duplicate` covers `Deliver`.
        if covers
            && !self.keeps_equal_messages
            && self.limits.duplicates.is_none()
            && self.limits.in_flight.is_none()
        {
            actions.retain(|action| !matches!(action, Action::Deliver(..)));
        }
        if !self.explores_crashes {
            actions.retain(|action| !matches!(action, Action::Crash(..) | Action::WrongStart(..)));
        }
        if let Some(silent) = world.silent_node {
            actions.retain(|action| action.node() == Some(silent));
        }
        if self.explores_crashes {
            self.add_interruptions(world, &mut actions, SEARCH_SCRIPTS_MAX);
        }
        actions
    }

    /// Calls `visit` with each successor that `action` leads to.
    fn follow(
        &self,
        world: &World<S>,
        action: ActionOf<S>,
        withheld: &mut Withheld,
        visit: &mut dyn FnMut(Successor<S>),
    ) {
        let covers = self.late_losses;
        if let (Action::Flush(id), Some(_)) = (&action, world.silent_node) {
            if let Some(flushed) = self.flush_silent(world, *id) {
                visit(flushed);
            }
            return;
        }
        let mut acted = match self.apply_unbounded(world, &action) {
            Ok(acted) => acted,
            Err(Refused::Bound(bound)) => {
                count_withheld(withheld, bound);
                return;
            }
            Err(Refused::Impossible) => return,
        };
        if self.flushes_atomically() {
            acted.world.silent_node = action.node().filter(|_| is_silent::<S>(world, &acted, &action));
            let goes_on = world.silent_node.is_some() && acted.world.silent_node.is_some();
            let may_matter = || {
                self.spec.sends_before_persist()
                    || has_lasting_effect::<S>(&action)
                    || world.silent_node.is_some_and(|id| held_notices(world, id) > 0)
            };
            if goes_on && !may_matter() {
                return;
            }
        }
        match self.excess_in_flight(world, &action, &acted.world) {
            0 if covers && world.covers(&acted.world) => {}
            0 => {
                let next = self.canonicalize(acted.world);
                visit(Successor { lost: Lost::new(), action, times: 1, next });
            }
            over => {
                count_withheld(withheld, "in_flight");
                if covers {
                    let merged = if self.keeps_equal_messages { &[] } else { acted.sends() };
                    let losable = droppable_messages::<S>(world, &action, &acted.world, merged);
                    for_each_combination(&losable, over, &mut SmallVec::new(), &mut |lost| {
                        let mut next = acted.world.clone();
                        for flying in lost {
                            next.network.remove(flying.envelope());
                        }
                        let next = self.canonicalize(next);
                        let lost = lost.iter().map(|flying| flying.envelope().clone()).collect();
                        visit(Successor { lost, action: action.clone(), times: 1, next });
                    });
                }
            }
        }
    }

    /// Whether the reduction "Atomic flushes" (see the module header) is in use.
    fn flushes_atomically(&self) -> bool {
        self.atomic_flushes && self.late_losses && self.spec.flushes_atomically()
    }

    /// The successor in which the pending records of the silent node `id` become durable, with no other
    /// action in between. See "Atomic flushes" in the module header.
    fn flush_silent(&self, world: &World<S>, id: NodeId) -> Option<Successor<S>> {
        let action = Action::Flush(id);
        let (mut next, mut times) = (self.apply_unbounded(world, &action).ok()?.world, 1);
        let inputs = |world: &World<S>| world.node(id).map(|node| node.inbox.len());
        let waits = |world: &World<S>| {
            world.violated_property.is_none() && world.node(id).is_some_and(|node| node.ledger.has_pending())
        };
        while waits(&next)
            && held_notices(&next, id) == held_notices(world, id)
            && (inputs(&next) == inputs(world) || !self.spec.sends_before_persist())
        {
            next = self.apply_unbounded(&next, &action).ok()?.world;
            times += 1;
        }
        let next = self.canonicalize(World { silent_node: waits(&next).then_some(id), ..next });
        Some(Successor { lost: Lost::new(), action, times, next })
    }
}

/// Whether `action` leaves its node silent: its last step sent nothing, and its records are not durable yet.
fn is_silent<S: Spec>(before: &World<S>, acted: &AppliedAction<S>, action: &ActionOf<S>) -> bool {
    let Some(id) = action.node() else { return false };
    let waits = |world: &World<S>| world.node(id).is_some_and(|node| node.ledger.has_pending());
    // If the node was already waiting for its disk without being silent, others may have seen immediate
    // effects of those earlier steps, which a crash could still lose. The reduction does not apply then. A
    // crash starts afresh, because it empties the ledger.
    let is_first = before.silent_node == Some(id) || !waits(before) || matches!(action, Action::Crash(..));
    is_first && waits(&acted.world) && !acted.sends_in_last_phase()
}

/// The number of notices that wait for an fsync at node `id`.
fn held_notices<S: Spec>(world: &World<S>, id: NodeId) -> usize {
    let pending = world.node(id).into_iter().flat_map(|node| node.ledger.pending());
    pending.filter(|effect| matches!(effect, PendingEffect::Output(Output::Notify(_)))).count()
}

/// Whether `action` leaves a trace even if the node sends nothing and later crashes: a request is counted, a
/// crash loses state, and a tick advances true time.
const fn has_lasting_effect<S: Spec>(action: &ActionOf<S>) -> bool {
    matches!(action, Action::Request(..) | Action::Crash(..) | Action::WrongStart(..) | Action::Tick(..))
}

impl<S: Spec> World<S> {
    /// The part that a world has in common with the worlds that it covers: nodes, history and number of
    /// requests. Nothing is in flight, and no other budget is spent.
    #[must_use]
    pub fn without_faults(&self) -> Self {
        let spent = Spent { requests: self.spent.requests, ..Spent::default() };
        Self { network: Network::default(), spent, counted: None, silent_node: None, ..self.clone() }
    }

    /// Whether this world covers `other` (see the module header), so that everything that can happen in
    /// `other` can also happen here. The test is conservative: it may miss cases.
    fn covers(&self, other: &Self) -> bool {
        let same_nodes = self.nodes.iter().zip(&other.nodes).all(|(a, b)| Arc::ptr_eq(a, b) || a == b);
        let less_spent = self.spent.requests == other.spent.requests
            && self.spent.duplicates <= other.spent.duplicates
            && self.spent.crashes <= other.spent.crashes
            && self.spent.ticks <= other.spent.ticks
            && self.spent.wrong_starts <= other.spent.wrong_starts;
        same_nodes
            && less_spent
            && other.violated_property.is_none()
            && self.ghost_state == other.ghost_state
            && self.silent_node == other.silent_node
            && other.network.messages().iter().all(|it| other.network.copies(it) <= self.network.copies(it))
    }
}

/// The messages that could be dropped before `action` to bring `after` back within the `in_flight` limit.
/// Excludes the copy that `action` delivers, and the messages that are among the `merged` ones of the action.
fn droppable_messages<S: Spec>(
    world: &World<S>,
    action: &ActionOf<S>,
    after: &World<S>,
    merged: &[Sent<S>],
) -> SmallVec<Sent<S>, 4> {
    let mut arrives = match action.step() {
        Action::Deliver(envelope, _) | Action::Duplicate(envelope, _) => Some(envelope),
        _ => None,
    };
    let makes_room = |flying: &&Sent<S>| {
        arrives.take_if(|envelope| *envelope == flying.envelope()).is_none()
            && !merged.contains(*flying)
            && after.network.copies(flying) > 0
    };
    world.network.messages().iter().filter(makes_room).cloned().collect()
}

/// Calls `visit` with every combination of `so_many` elements of `all`.
fn for_each_combination<T: Clone>(
    all: &[T],
    so_many: usize,
    chosen: &mut SmallVec<T, 4>,
    visit: &mut impl FnMut(&[T]),
) {
    if so_many == 0 {
        return visit(chosen);
    }
    for (at, one) in all.iter().enumerate() {
        chosen.push(one.clone());
        for_each_combination(&all[at + 1..], so_many - 1, chosen, visit);
        chosen.pop();
    }
}

impl<S: Spec> Clone for Successor<S> {
    fn clone(&self) -> Self {
        Self {
            lost: self.lost.clone(),
            action: self.action.clone(),
            times: self.times,
            next: self.next.clone(),
        }
    }
}

impl<S: Spec> PartialEq for Successor<S> {
    fn eq(&self, other: &Self) -> bool {
        self.lost == other.lost && self.action == other.action && self.times == other.times
    }
}

impl<S: Spec> std::fmt::Debug for Successor<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.action.fmt(f)?;
        if self.times > 1 {
            write!(f, ", {} times", self.times)?;
        }
        if !self.lost.is_empty() {
            write!(f, ", {:?} being lost", self.lost)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_combination_is_visited_once() {
        let mut choices = Vec::new();
        for_each_combination(&[1, 2, 3, 4], 2, &mut SmallVec::new(), &mut |chosen| {
            choices.push(chosen.to_vec());
        });
        assert_eq!(choices, [[1, 2], [1, 3], [1, 4], [2, 3], [2, 4], [3, 4]]);
        choices.clear();
        for_each_combination(&[1], 2, &mut SmallVec::new(), &mut |chosen| choices.push(chosen.to_vec()));
        assert!(choices.is_empty());
    }
}
