//! Recognises a visited successor without building it.
//!
//! Most successors of a state have been visited already, and building one only to drop it takes most of a search's
//! time. The fingerprint of a world depends only on the fingerprints of its parts, and the cached transition of an
//! action has the parts that change. So we compute the successor's fingerprint from those. In any doubt, the action
//! is applied as usual.
//!
//! A preview ignores `Spec::canonicalize` and the removal of messages without effect. That is sound: if the world
//! before those reductions was visited, then so was everything that can follow it. Stateright's engine takes no
//! previews, so comparing the two engines tests them.

use std::any::TypeId;

use smallvec::SmallVec;

use super::transition::{Cause, StepCache, Transition};
use super::{Action, ActionOf, Outline, Rules, Script, World, node_index};
use crate::network::InFlight;
use crate::spec::{LAST_WITHOUT_TRANSITION_CHECK, MessageOf, Spec};

/// Says whether the search has visited the world with this outline.
pub(crate) type IsKnown<'a> = &'a dyn Fn(&Outline<'_>) -> bool;

/// The messages of a successor, in the order of an unordered `Network`.
type Messages<'w, S> = SmallVec<&'w InFlight<MessageOf<S>>, 16>;

impl<S: Spec> Rules<S> {
    /// For each of `actions`, whether it leads to a world that `is_known`. Empty if these rules allow no previews.
    pub(super) fn known_successors(
        &self,
        world: &World<S>,
        actions: &[ActionOf<S>],
        is_known: IsKnown<'_>,
    ) -> SmallVec<bool, 32> {
        // Symmetry renames most successors, late losses leave some out, and `check_transition` must see every one.
        if self.symmetric
            || self.late_losses
            || self.spec.has_ordered_channels()
            || self.checks_transitions(world)
        {
            return SmallVec::new();
        }
        let cache = &mut *self.step_cache.local();
        actions.iter().map(|action| self.preview(world, action, cache, is_known).is_some()).collect()
    }

    /// Whether the spec has its own `check_transition`. Only the default of that method leaves a mark.
    fn checks_transitions(&self, world: &World<S>) -> bool {
        *self.notes.checks_transitions.get_or_init(|| {
            let _ = crate::panics::catch_panic(|| self.spec.check_transition(world, world));
            LAST_WITHOUT_TRANSITION_CHECK.get() != Some(TypeId::of::<S>())
        })
    }

    /// `Some` if `action` leads to a known world. The step then counts as taken, as if we had applied the action.
    fn preview(
        &self,
        world: &World<S>,
        action: &ActionOf<S>,
        cache: &mut StepCache,
        is_known: IsKnown<'_>,
    ) -> Option<()> {
        let mut spent = world.spent;
        let mut messages: Messages<'_, S> = world.network.messages().iter().map(|flying| &**flying).collect();
        let mut take =
            |envelope| Some(messages.remove(messages.iter().position(|it| it.envelope() == envelope)?));
        let no_script = Script::new();
        // `add_actions` has offered the action, so its budget is not spent yet.
        let (cause, script) = match action {
            Action::Drop(envelope) => {
                take(envelope)?;
                let nodes = world.node_fingerprints();
                let messages = fingerprints::<S>(&messages);
                return is_known(&Outline {
                    nodes: &nodes,
                    messages: &messages,
                    ..world.outline_without_parts()
                })
                .then_some(());
            }
            Action::Deliver(envelope, script) => (Cause::Message(take(envelope)?), script),
            Action::Duplicate(envelope, script) => {
                spent.duplicates += u64::from(self.limits.duplicates.is_some());
                (Cause::Message(world.network.get(envelope)?), script)
            }
            Action::Request(_, request, script) => {
                spent.requests += u64::from(self.limits.requests.is_some());
                (Cause::Request(request), script)
            }
            Action::Fire(_, timer, script) => (Cause::Timer(*timer), script),
            Action::Inbox(_, pick, script) => (Cause::Inbox(*pick), script),
            Action::Flush(_) => (Cause::Flush, &no_script),
            Action::Crash(..) | Action::WrongStart(..) | Action::Tick(..) => return None,
        };
        let at = node_index(action.node()?);
        let before = world.nodes.get(at)?;
        let StepCache { transitions, tally, .. } = cache;
        let transition: &Transition<S> =
            Transition::cached(transitions, before, &world.ghost_state, &cause, script)?;
        let after = transition.after().filter(|_| transition.breach.is_none() && !transition.has_merged())?;
        for sent in transition.sends() {
            let end = messages.partition_point(|other| other.fingerprint() <= sent.fingerprint());
            let twin = messages[..end].last().filter(|other| other.fingerprint() == sent.fingerprint());
            // A merge needs a note, and a copy with another origin changes its twins.
            if twin.is_some_and(|twin| !self.keeps_equal_messages || **twin != **sent) {
                return None;
            }
            messages.insert(end, sent);
        }
        if let Some(most) = self.limits.in_flight {
            let held = world.in_flight() - world.network.len() - before.held_sends() + after.held_sends();
            (((messages.len() + held) as u64) <= most).then_some(())?;
        }
        let mut nodes = world.node_fingerprints();
        nodes[at] = after.fingerprint();
        let messages = fingerprints::<S>(&messages);
        let history = transition.ghost_state.fingerprint();
        let outline =
            Outline { nodes: &nodes, messages: &messages, spent, history, ..world.outline_without_parts() };
        is_known(&outline).then(|| tally.count(transition.counter_ids()))
    }
}

fn fingerprints<S: Spec>(messages: &Messages<'_, S>) -> SmallVec<u64, 16> {
    messages.iter().map(|flying| flying.fingerprint_with_origin()).collect()
}
