//! Publishes facts to the participants that need them, repeatedly until they are acknowledged (at-least-once delivery).
//!
//! A participant is responsible for publishing the facts about its own steps:
//!
//! - That a step is done goes to the participants whose steps depend on it, so that they can begin.
//! - That a step is without effect goes to the participants whose steps it depends on, so that they can undo
//!   those.
//! - That a step was given up goes to all, because it starts the compensation.
//!
//! The initiator, which began the saga, also receives all facts that can end the saga, and publishes the end
//! to all. Each event carries all facts that its sender knows, so a receiver that learns of a step also
//! learns of everything that led to it.

use smallvec::SmallVec;

use super::progress::{Peer, Saga, steps_of};
use super::{Facts, GlobalSagaId, Message, Participant, Publication, Timer};
use crate::Payload;
use crate::id::NodeId;
use crate::machine::Context;
use crate::saga::{Definition, StepSet};

/// The unacknowledged facts for each peer of a saga, in the order of the peers.
pub(super) type UnacknowledgedByPeer = SmallVec<UnacknowledgedFacts, 8>;

/// The facts that one peer needs and has not acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct UnacknowledgedFacts {
    /// Whether the peer still has to learn that the saga exists, because it runs a step without dependencies.
    begun: bool,
    cancel_requested: bool,
    done: StepSet,
    failed: StepSet,
    without_effect: StepSet,
}

impl UnacknowledgedFacts {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether all facts in `self` are also in `before`.
    fn is_subset(&self, before: &Self) -> bool {
        (before.begun || !self.begun)
            && (before.cancel_requested || !self.cancel_requested)
            && before.done.is_superset(self.done)
            && before.failed.is_superset(self.failed)
            && before.without_effect.is_superset(self.without_effect)
    }
}

/// The facts about saga `name` that we (`me`) must still publish to `peer`: those that it needs, by the rules
/// in the module header, and has not acknowledged.
pub(super) fn unacknowledged_by<D>(
    saga: &Saga<D>,
    me: NodeId,
    name: GlobalSagaId,
    plan: &Definition,
    peer: &Peer,
) -> UnacknowledgedFacts {
    let facts = &saga.state.facts;
    let theirs = steps_of(plan, peer.node);
    let (initiates, begins) = (me == name.initiator, peer.node == name.initiator);
    let undecided = theirs.difference(facts.done).difference(facts.failed).difference(facts.without_effect);
    let after = undecided.iter().fold(StepSet::EMPTY, |set, step| set.union(plan.dependencies(step)));
    let unclean = theirs.difference(facts.without_effect);
    let before = unclean.iter().fold(StepSet::EMPTY, |set, step| set.union(plan.dependents(step)));
    let mut unacknowledged = UnacknowledgedFacts {
        begun: initiates && undecided.iter().any(|step| plan.dependencies(step).is_empty()),
        cancel_requested: initiates
            && facts.cancel_requested.is_some()
            && !facts.is_compensating()
            && !undecided.is_empty(),
        done: if facts.is_compensating() { StepSet::EMPTY } else { saga.own_steps.intersection(after) },
        failed: if unclean.is_empty() { StepSet::EMPTY } else { saga.own_steps },
        without_effect: saga.own_steps.intersection(before),
    };
    if begins {
        (unacknowledged.failed, unacknowledged.without_effect) = (saga.own_steps, saga.own_steps);
        // The peer is the initiator. It must learn when a step without dependents is done, to detect that the
        // saga is completed, and when the pivot is done, because it is then too late to cancel.
        let is_last = |step: &_| plan.dependents(*step).is_empty() || plan.pivot() == Some(*step);
        unacknowledged.done = unacknowledged.done.union(saga.own_steps.iter().filter(is_last).collect());
    }
    if initiates && facts.end(plan).is_some() {
        (unacknowledged.done, unacknowledged.failed, unacknowledged.without_effect) =
            (plan.all_steps(), plan.all_steps(), plan.all_steps());
    }
    without_known(unacknowledged, facts, peer.known.as_ref())
}

/// Narrows `unacknowledged`, the facts that a peer would need, to those that are true according to our
/// `facts` and that are not among the peer's `known` facts.
fn without_known(
    unacknowledged: UnacknowledgedFacts,
    facts: &Facts,
    known: Option<&Facts>,
) -> UnacknowledgedFacts {
    let heard = known.copied().unwrap_or_default();
    UnacknowledgedFacts {
        begun: unacknowledged.begun && known.is_none(),
        cancel_requested: unacknowledged.cancel_requested
            && heard.cancel_requested.is_none()
            && !heard.is_compensating(),
        done: unacknowledged.done.intersection(facts.done).difference(heard.done),
        // A failed step only tells the peer to start compensating. If it is compensating already, it need not
        // hear about further failed steps now. It learns of them from later events, which carry all facts.
        failed: if heard.is_compensating() {
            StepSet::EMPTY
        } else {
            unacknowledged.failed.intersection(facts.failed)
        },
        without_effect: unacknowledged
            .without_effect
            .intersection(facts.without_effect)
            .difference(heard.without_effect),
    }
}

impl<D: Payload> Participant<D> {
    /// The unacknowledged facts for each peer of a saga, in the order of the peers.
    pub(super) fn unacknowledged(&self, name: GlobalSagaId) -> UnacknowledgedByPeer {
        let Some(saga) = self.sagas.get(&name) else { return UnacknowledgedByPeer::new() };
        let Some(plan) = self.definition(name) else { return UnacknowledgedByPeer::new() };
        saga.peers.iter().map(|peer| unacknowledged_by(saga, self.me, name, plan, peer)).collect()
    }

    /// Tells the peers about a change to a saga. `before` is the result of `unacknowledged` from before the
    /// change. Each peer that now has an unacknowledged fact that is not in `before` gets an event.
    ///
    /// `asked` is a peer that waits for a reply; if it gets no event, it gets an `Ack`. Also keeps the resend
    /// timer running for as long as any facts are unacknowledged.
    pub(super) fn publish(
        &mut self,
        name: GlobalSagaId,
        before: &[UnacknowledgedFacts],
        mut asked: Option<NodeId>,
        cx: &mut impl Context<Self>,
    ) {
        let after = self.unacknowledged(name);
        let Some(saga) = self.sagas.get(&name) else { return };
        for (at, (peer, unacknowledged)) in saga.peers.iter().zip(&after).enumerate() {
            if !unacknowledged.is_subset(&before.get(at).copied().unwrap_or_default()) {
                cx.send(peer.node, self.event(name, saga));
                asked = asked.filter(|node| *node != peer.node);
            }
        }
        if let Some(to) = asked {
            cx.send(to, Message::Ack { saga: name, facts: saga.state.facts });
        }
        let has_unacknowledged =
            |unacknowledged: &[UnacknowledgedFacts]| unacknowledged.iter().any(|facts| !facts.is_empty());
        match (has_unacknowledged(before), has_unacknowledged(&after)) {
            (false, true) => cx.set_timer(Timer::Resend { saga: name }, self.config.resend_interval),
            (true, false) => cx.cancel_timer(Timer::Resend { saga: name }),
            _ => {}
        }
    }

    /// Publishes all unacknowledged facts again.
    pub(super) fn on_publish(&mut self, name: GlobalSagaId, cx: &mut impl Context<Self>) {
        if self.unacknowledged(name).iter().any(|facts| !facts.is_empty()) {
            // With an empty `before`, `publish` treats all unacknowledged facts as new and sends them.
            self.publish(name, &[], None, cx);
        }
    }

    fn event(&self, name: GlobalSagaId, saga: &Saga<D>) -> Message<D> {
        let state = &saga.state;
        Message::Event(Publication {
            saga: name,
            low_watermark: self.low_watermark(name.initiator),
            definition: state.definition,
            version: state.version,
            fingerprint: state.fingerprint,
            input: state.input.clone(),
            facts: state.facts,
        })
    }

    /// Whether the saga has ended, and every other participant has sent us facts which show that it knows the
    /// end.
    pub(super) fn is_end_known_by_all(&self, name: GlobalSagaId) -> bool {
        let (Some(saga), Some(plan)) = (self.sagas.get(&name), self.definition(name)) else { return false };
        let known = |peer: &Peer| peer.known.is_some_and(|facts| facts.end(plan).is_some());
        saga.state.facts.end(plan).is_some() && saga.peers.iter().all(known)
    }
}
