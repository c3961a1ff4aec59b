//! Applies actions to worlds.

use std::sync::Arc;

use quorate::id::NodeId;
use quorate::time::Time;

use super::transition::{Canonical, Cause, Sent, Transition};
use super::{
    Action, ActionOf, Breach, CrashPoint, OBSERVERS_NEVER_PANIC, Refused, Rules, Script, Spent, World,
    node_index,
};
use crate::ghost_state::GhostState;
use crate::network::Network;
use crate::node::Frozen;
use crate::panics::catch_property_panic;
use crate::spec::{MessageOf, Spec, TimerOf};

/// The property that a search without [`Limits::in_flight`](super::Limits::in_flight) stays below the next two limits.
pub(crate) const NETWORK_IS_BOUNDED: &str = "the number of messages in flight is bounded";
pub(super) const COPIES_MAX: usize = 8;
pub(super) const HELD_SENDS_MAX: usize = 32;

/// The result of an action.
pub(crate) struct AppliedAction<S: Spec> {
    pub(crate) world: World<S>,
    transition: Option<Arc<Transition<S>>>,
}

impl<S: Spec> AppliedAction<S> {
    pub(crate) fn sends(&self) -> &[Sent<S>] {
        self.transition.as_ref().map_or(&[], |passage| passage.sends())
    }

    /// The timers that the node set.
    pub(crate) fn timers_set(&self) -> impl Iterator<Item = TimerOf<S>> {
        self.transition.iter().flat_map(|passage| passage.timers_set()).map(|(timer, _)| *timer)
    }

    /// Whether the node sent a message in the last event of this action. For a crash, that is the first step
    /// after recovery.
    pub(super) fn sends_in_last_phase(&self) -> bool {
        self.transition.as_ref().is_some_and(|passage| passage.sends_in_last_phase())
    }
}

impl<S: Spec> Rules<S> {
    /// Returns the world after `action`, under the canonical names of its nodes.
    ///
    /// # Errors
    /// [`Refused`], if a bound withholds the action or it is impossible in this world.
    pub fn apply(&self, world: &World<S>, action: &ActionOf<S>) -> Result<World<S>, Refused> {
        self.apply_keeping_names(world, action).map(|next| self.canonicalize(next))
    }

    /// Returns the world after `action`. All nodes keep their names.
    ///
    /// # Errors
    /// [`Refused`], if a bound withholds the action or it is impossible in this world.
    pub fn apply_keeping_names(&self, world: &World<S>, action: &ActionOf<S>) -> Result<World<S>, Refused> {
        self.apply_bounded(world, action).map(|applied| applied.world)
    }

    /// Like [`apply_keeping_names`](Self::apply_keeping_names), but also returns the node's transition.
    pub(crate) fn apply_bounded(
        &self,
        world: &World<S>,
        action: &ActionOf<S>,
    ) -> Result<AppliedAction<S>, Refused> {
        let applied = self.apply_unbounded(world, action)?;
        match self.excess_in_flight(world, action, &applied.world) {
            0 => Ok(applied),
            _ => Err(Refused::Bound("in_flight")),
        }
    }

    /// By how many messages `after` exceeds the `in_flight` limit. Returns 0 if the action did not increase
    /// the number of messages in flight.
    ///
    /// If this one step sends more than the whole limit, it cannot fit even into an empty network. We record
    /// that in `is_oversized`, so that the check can report the gap.
    pub(super) fn excess_in_flight(
        &self,
        before: &World<S>,
        action: &ActionOf<S>,
        after: &World<S>,
    ) -> usize {
        let Some(most) = self.limits.in_flight else { return 0 };
        let most = usize::try_from(most).unwrap_or(usize::MAX);
        let flying = after.in_flight();
        if flying <= most || flying <= before.in_flight() {
            return 0;
        }
        let others =
            before.in_flight().saturating_sub(usize::from(matches!(action.step(), Action::Deliver(..))));
        if flying - others > most {
            self.step_cache.local().tally.step_facts.is_oversized = true;
        }
        flying - most
    }

    /// Like [`apply_keeping_names`](Self::apply_keeping_names), without the limit on messages in flight.
    pub(crate) fn apply_unbounded(
        &self,
        world: &World<S>,
        action: &ActionOf<S>,
    ) -> Result<AppliedAction<S>, Refused> {
        let mut next = world.clone();
        let transition = self.apply_in_place(&mut next, action)?;
        if next.violated_property.is_none() && !self.is_simulation {
            let verdict = catch_property_panic(|| self.spec.check_transition(world, &next));
            next.violated_property = verdict.unwrap_or(Err(OBSERVERS_NEVER_PANIC)).err();
        }
        Ok(AppliedAction { world: next, transition })
    }

    /// Applies `action` in place, and returns the transition of the node that it affected, if any. If the
    /// action is refused, `next` is left in an undefined state and must be dropped.
    pub(crate) fn apply_in_place(
        &self,
        next: &mut World<S>,
        action: &ActionOf<S>,
    ) -> Result<Option<Arc<Transition<S>>>, Refused> {
        if next.violated_property.is_some() {
            return Err(Refused::Impossible);
        }
        let (touched, passage) = match action {
            Action::Drop(envelope) => {
                next.network.remove(envelope).ok_or(Refused::Impossible)?;
                return Ok(None);
            }
            Action::Tick(id, by) => {
                next.spend(|spent| &mut spent.ticks, self.limits.ticks, "ticks")?;
                self.tick(next, *id, *by)?;
                (*id, None)
            }
            Action::Flush(id) => (*id, Some(self.apply_event(next, *id, &Cause::Flush, &Script::new())?)),
            step => self.apply_step(next, step, &[]).map(|(id, passage)| (id, Some(passage)))?,
        };
        self.canonicalize_node(next, touched, passage.as_deref());
        self.remove_without_effect(next, touched);
        Ok(passage)
    }

    /// Applies an action that ends with a step of a machine, and returns its node and its transition. Each of the
    /// `interruptions` is a crash, with the number of outputs that leave before it, and the script of its restart. The
    /// first interrupts that step, and each further one the restart before it.
    fn apply_step(
        &self,
        next: &mut World<S>,
        step: &ActionOf<S>,
        interruptions: &[(usize, &Script)],
    ) -> Result<(NodeId, Arc<Transition<S>>), Refused> {
        let flying;
        let (id, cause, script) = match step {
            Action::Deliver(envelope, script) => {
                flying = next.network.remove(envelope).ok_or(Refused::Impossible)?;
                (envelope.to, Cause::Message(&flying), script)
            }
            Action::Duplicate(envelope, script) => {
                flying = next.network.get(envelope).cloned().ok_or(Refused::Impossible)?;
                next.spend(|spent| &mut spent.duplicates, self.limits.duplicates, "duplicates")?;
                (envelope.to, Cause::Message(&flying), script)
            }
            Action::Fire(id, timer, script) => {
                let set = |node: &Frozen<S>| node.ledger.timers().iter().any(|(set, _)| set == *timer);
                check_possible(next.node(*id).is_some_and(set))?;
                (*id, Cause::Timer(*timer), script)
            }
            Action::Request(id, request, script) => {
                next.spend(|spent| &mut spent.requests, self.limits.requests, "requests")?;
                (*id, Cause::Request(request), script)
            }
            Action::Inbox(id, pick, script) => (*id, Cause::Inbox(*pick), script),
            Action::Crash(id, point, script) => {
                next.spend(|spent| &mut spent.crashes, self.limits.crashes, "crashes")?;
                match point {
                    CrashPoint::Pending(cut) => (*id, Cause::Crash(*cut), script),
                    CrashPoint::InStep { step, outputs } => {
                        check_possible(step.node() == Some(*id))?;
                        return self.apply_step(
                            next,
                            step,
                            &[&[(*outputs, script)][..], interruptions].concat(),
                        );
                    }
                }
            }
            Action::WrongStart(id, mistake, script) => {
                check_possible(self.allows_wrong_start(next, *id, *mistake))?;
                // The budget for wrong starts does not apply to a simulation. There, only the spec's
                // `survives_wrong_start`, checked above, restricts them.
                let most = (!self.is_simulation).then(|| self.limits.wrong_starts_max());
                next.spend(|spent| &mut spent.wrong_starts, most, "wrong_starts")?;
                (*id, Cause::WrongStart(*mistake), script)
            }
            Action::Flush(_) | Action::Drop(_) | Action::Tick(..) => return Err(Refused::Impossible),
        };
        Ok((id, self.apply_interrupted(next, id, &cause, script, interruptions)?))
    }

    /// Applies `cause` together with its `interruptions` (see `apply_step`), as one event.
    fn apply_interrupted(
        &self,
        next: &mut World<S>,
        id: NodeId,
        cause: &Cause<'_, S>,
        script: &Script,
        interruptions: &[(usize, &Script)],
    ) -> Result<Arc<Transition<S>>, Refused> {
        let Some((&(outputs, restart), later)) = interruptions.split_first() else {
            return self.apply_event(next, id, cause, script);
        };
        self.apply_interrupted(next, id, &Cause::Interrupted { step: cause, script, outputs }, restart, later)
    }

    /// Applies one event to one node, and updates the network and the history.
    pub(super) fn apply_event(
        &self,
        world: &mut World<S>,
        id: NodeId,
        cause: &Cause<'_, S>,
        script: &Script,
    ) -> Result<Arc<Transition<S>>, Refused> {
        let place = world.nodes.get_mut(node_index(id)).ok_or(Refused::Impossible)?;
        let passage = self.transition(id, place, &world.ghost_state, cause, script)?;
        if let Some(after) = passage.after() {
            *place = Arc::clone(after);
        }
        if !Arc::ptr_eq(&world.ghost_state, &passage.ghost_state) {
            world.ghost_state = Arc::clone(&passage.ghost_state);
        }
        if self.send_all(&mut world.network, &passage) {
            self.notes.note_merge();
        }
        if let Some(breach) = &passage.breach {
            world.note_breach(breach);
        }
        if self.has_endless_copies(world, &passage) {
            world.note_breach(&Breach::of(NETWORK_IS_BOUNDED));
        }
        Ok(passage)
    }

    /// Whether `transition` has added so many equal messages to `world` that its search would never end. That is the
    /// case if a timer retransmits, and nothing limits the messages in flight. A walk ends by itself.
    fn has_endless_copies(&self, world: &World<S>, transition: &Transition<S>) -> bool {
        let is_search = world.counted.is_none() && !self.is_simulation;
        let is_exposed = is_search && self.keeps_equal_messages && self.limits.in_flight.is_none();
        let has_copies =
            |sent: &Sent<S>| world.network.len() > COPIES_MAX && world.network.copies(sent) > COPIES_MAX;
        is_exposed
            && (transition.sends().iter().any(has_copies)
                || transition.after().is_some_and(|node| node.held_sends() > HELD_SENDS_MAX))
    }

    /// Puts the messages of `transition` in flight. Returns whether any has merged with an equal message.
    pub(crate) fn send_all(&self, network: &mut Network<MessageOf<S>>, transition: &Transition<S>) -> bool {
        let mut has_merged = transition.has_merged();
        for flying in transition.sends() {
            // A simulation counts the copies of each message itself, and delivers all but the last as duplicates.
            if self.keeps_equal_messages && !self.is_simulation {
                network.insert_copy(Arc::clone(flying));
            } else {
                has_merged |= network.insert(Arc::clone(flying));
            }
        }
        has_merged
    }

    /// Applies the spec's `canonicalize` to node `id` and the history. It rewrites ever-growing values, such
    /// as generation numbers, relative to their current value, which keeps the state space finite.
    ///
    /// If the node and the history are the result of `transition`, we cache their canonical form there. Other
    /// worlds that take the same transition then reuse it.
    pub(super) fn canonicalize_node(
        &self,
        world: &mut World<S>,
        id: NodeId,
        transition: Option<&Transition<S>>,
    ) {
        if self.is_simulation {
            return;
        }
        let World { nodes, ghost_state, .. } = world;
        let Some(place) = nodes.get_mut(node_index(id)) else { return };
        let rewrite = || -> Option<Canonical<S>> {
            let (mut node, history) = self.spec.canonicalize(id, place, ghost_state)?;
            node.is_lossless = place.is_lossless;
            node.keeps_send_order = place.keeps_send_order;
            Some((Arc::new(Frozen::new(node)), Arc::new(GhostState::new(history))))
        };
        let canonical = match transition {
            Some(transition) => transition.canonical.get_or_init(rewrite).clone(),
            None => rewrite(),
        };
        if let Some(canonical) = canonical {
            (*place, *ghost_state) = canonical;
        }
    }

    /// Removes the messages that the spec says can no longer have any effect (`is_without_effect`). Only the
    /// node `touched` has changed, so we only check messages to or from it.
    fn remove_without_effect(&self, world: &mut World<S>, touched: NodeId) {
        if !self.removes_without_effect {
            return;
        }
        let World { nodes, network, .. } = world;
        network.retain(|envelope| {
            let receiver = nodes
                .get(node_index(envelope.to))
                .filter(|_| [envelope.to, envelope.from].contains(&touched));
            !receiver.is_some_and(|receiver| {
                self.spec.is_without_effect(receiver, envelope.from, &envelope.message)
            })
        });
    }

    fn tick(&self, world: &mut World<S>, id: NodeId, by: i64) -> Result<(), Refused> {
        let ticks = self.spec.ticks();
        check_possible(ticks.contains(&by) || (self.is_simulation && !ticks.is_empty()))?;
        let mut node = world.node(id).map(|node| (**node).clone()).ok_or(Refused::Impossible)?;
        node.now = Time(node.now.0.checked_add_signed(by).ok_or(Refused::Impossible)?);
        if let Some(place) = world.nodes.get_mut(node_index(id)) {
            *place = Arc::new(Frozen::new(node));
        }
        let clocks = || world.nodes.iter().map(|node| node.true_time().0);
        let apart = clocks().max().unwrap_or(0) - clocks().min().unwrap_or(0);
        match self.limits.drift {
            Some(most) if apart > most => Err(Refused::Bound("drift")),
            _ => Ok(()),
        }
    }
}

/// Returns [`Refused::Impossible`] unless `holds`.
fn check_possible(holds: bool) -> Result<(), Refused> {
    if holds { Ok(()) } else { Err(Refused::Impossible) }
}

impl<S: Spec> World<S> {
    /// Spends one unit of a budget, or fails if `limit` is reached. If there is no limit, `spent` stays
    /// unchanged, because a search would otherwise treat equivalent worlds as different. `counted`, if the
    /// world has it, is incremented with or without a limit.
    fn spend(
        &mut self,
        budget: fn(&mut Spent) -> &mut u64,
        limit: Option<u64>,
        bound: &'static str,
    ) -> Result<(), Refused> {
        let spent = budget(&mut self.spent);
        match limit {
            None => {}
            Some(most) if *spent < most => *spent += 1,
            Some(_) => return Err(Refused::Bound(bound)),
        }
        if let Some(counted) = &mut self.counted {
            *budget(counted) += 1;
        }
        Ok(())
    }
}
