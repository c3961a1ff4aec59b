//! The durable state of a saga at one participant, and which of the participant's steps to call next.
//!
//! We write no record for a call. A step is called as soon as we know that all of its dependencies are done,
//! so the recorded facts already show that it may have an effect.

use alloc::vec::Vec;

use super::{Facts, GlobalSagaId};
use crate::id::NodeId;
use crate::saga::attempts::{Attempts, PerStep};
use crate::saga::{Action, Cause, Definition, DefinitionId, Kind, StepId, StepSet, Version};

/// A durable event: new knowledge of a participant about a saga.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Event {
    /// Facts from another participant.
    Learned(Facts),
    /// The step has its effect.
    Done(StepId),
    /// The step has no effect and never will have one. This starts the compensation.
    Refused(StepId, Cause),
    /// The step may have an effect, but is given up. This starts the compensation.
    GivenUp(StepId, Cause),
    /// The step was undone or never began: it has no effect and never will have one.
    WithoutEffect(StepId),
    /// The initiator requested a cancellation.
    CancelRequested(Cause),
    /// This many attempts have failed, in the current direction.
    AttemptFailed(StepId, u16),
    /// The step is stuck and needs an operator.
    Stuck(StepId),
    /// An operator requested new attempts.
    Unstuck(StepId),
    /// The initiator's application has processed the end.
    EndAcknowledged,
}

/// The durable state of a saga.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct SagaState<D> {
    /// The definition that it runs.
    pub definition: DefinitionId,
    /// The version of the definition.
    pub version: Version,
    /// The [`Definition::fingerprint`] with which the saga began.
    pub fingerprint: u64,
    /// The input of the saga.
    pub input: D,
    /// The facts known here.
    pub facts: Facts,
    /// The steps of this participant that are stuck and need an operator.
    pub stuck: StepSet,
    /// The number of failed attempts of each step of this participant, in the current direction.
    pub failed_attempts: PerStep<u16>,
    /// Whether the application has processed the end. Set only at the initiator.
    pub end_acknowledged: bool,
}

impl<D> SagaState<D> {
    pub(super) fn new(plan: &Definition, input: D, facts: Facts) -> Self {
        Self {
            definition: plan.id(),
            version: plan.version(),
            fingerprint: plan.fingerprint(),
            input,
            facts,
            stuck: StepSet::EMPTY,
            failed_attempts: PerStep::new(plan.steps().len()),
            end_acknowledged: false,
        }
    }

    /// Applies an event, both when it happens and when recovery replays the log. This does not use the
    /// definition, so a saga can be recovered even if its definition is missing.
    pub(super) fn apply(&mut self, event: Event) {
        let forward = !self.facts.is_compensating();
        match event {
            Event::Learned(facts) => self.facts.join(&facts),
            Event::Done(step) => {
                self.facts.done.insert(step);
                self.stuck.remove(step);
            }
            Event::Refused(step, cause) => {
                self.give_up(step, cause);
                self.facts.without_effect.insert(step);
            }
            Event::GivenUp(step, cause) => self.give_up(step, cause),
            Event::WithoutEffect(step) => {
                self.facts.without_effect.insert(step);
                self.stuck.remove(step);
            }
            Event::CancelRequested(cause) => {
                self.facts.cancel_requested = self.facts.cancel_requested.or(Some(cause));
            }
            Event::AttemptFailed(step, failed_attempts) => {
                self.failed_attempts.set(step, failed_attempts);
            }
            Event::Stuck(step) => self.stuck.insert(step),
            Event::Unstuck(step) => {
                self.stuck.remove(step);
                self.failed_attempts.set(step, 0);
            }
            Event::EndAcknowledged => self.end_acknowledged = true,
        }
        if forward && self.facts.is_compensating() {
            self.stuck = StepSet::EMPTY;
            self.failed_attempts = PerStep::new(self.failed_attempts.len());
        }
    }

    fn give_up(&mut self, step: StepId, cause: Cause) {
        let failed = StepSet::of(step);
        self.facts.join(&Facts { cause: Some(cause), failed, ..Facts::default() });
    }

    /// Whether `step`, one of this participant's own, may have an effect: its dependencies are done, and it
    /// has been neither undone nor refused.
    ///
    /// We may have learned of the dependencies only during compensation, and so never have called the step.
    /// The facts do not show that order, so we count the step anyway. Undoing a step that never began does no
    /// harm.
    pub(super) fn has_possible_effect(&self, plan: &Definition, step: StepId) -> bool {
        plan.all_steps().contains(step)
            && !self.facts.without_effect.contains(step)
            && self.facts.done.is_superset(plan.dependencies(step))
    }

    /// Whether `step`, one of this participant's own, was called and its outcome is unknown.
    pub(super) fn is_pending(&self, plan: &Definition, step: StepId) -> bool {
        self.has_possible_effect(plan, step) && !self.facts.done.union(self.facts.failed).contains(step)
    }

    /// The steps among `mine` to work on now, including stuck ones. While the saga runs forward, these are
    /// all pending steps. Compensation goes in reverse order: a step that is done is undone only once all
    /// steps that depend on it are known to be without effect. A step that is not done can be undone
    /// immediately, because no dependent step has begun.
    fn steps_in_turn(&self, plan: &Definition, mine: StepSet) -> StepSet {
        let is_last = |step| {
            !self.facts.done.contains(step) || self.facts.without_effect.is_superset(plan.dependents(step))
        };
        let wanted = mine.iter().filter(|step| {
            if self.facts.is_compensating() {
                self.has_possible_effect(plan, *step) && is_last(*step)
            } else {
                self.is_pending(plan, *step)
            }
        });
        wanted.collect()
    }

    /// The steps among `mine` to call now, to do or to undo them: `steps_in_turn`, without the stuck steps
    /// that wait for an operator.
    pub(super) fn steps_to_call(&self, plan: &Definition, mine: StepSet) -> StepSet {
        self.steps_in_turn(plan, mine).difference(self.stuck)
    }

    /// The next decision that this participant can take alone: to give up a step because the initiator requested a
    /// cancellation, or to mark a step as without effect because it never began and never will.
    pub(super) fn decision(&self, plan: &Definition, mine: StepSet) -> Option<Event> {
        if self.facts.is_compensating() {
            let open = mine
                .difference(self.facts.without_effect)
                .iter()
                .find(|step| !self.has_possible_effect(plan, *step));
            return open.map(Event::WithoutEffect);
        }
        let cancel_requested = self.facts.cancel_requested?;
        let undecided = mine.difference(self.facts.done).iter();
        undecided.filter_map(|step| Some((step, plan.step(step)?.kind))).find_map(|(step, kind)| {
            match (kind, self.has_possible_effect(plan, step)) {
                (Kind::Compensatable, true) => Some(Event::GivenUp(step, cancel_requested)),
                (Kind::Compensatable | Kind::Pivot, false) => Some(Event::Refused(step, cancel_requested)),
                // The pivot has begun, so it is too late to cancel.
                (Kind::Pivot, true) | (Kind::Retriable, _) => None,
            }
        })
    }

    /// `Action::Do` while the saga runs forward, and `Action::Undo` during compensation.
    pub(super) const fn direction(&self) -> Action {
        if self.facts.is_compensating() { Action::Undo } else { Action::Do }
    }

    /// Checks that this state is possible under `plan`, at a participant that carries out the steps `mine`.
    pub(super) fn check(&self, plan: &Definition, mine: StepSet) -> Result<(), &'static str> {
        if self.fingerprint != plan.fingerprint() || self.failed_attempts.len() != plan.steps().len() {
            return Err("a saga does not match the fingerprint or the number of steps of its definition");
        }
        self.facts.check(plan)?;
        if !self.steps_in_turn(plan, mine).is_superset(self.stuck) {
            return Err("a step is stuck, but it is not its turn here");
        }
        if self.end_acknowledged && self.facts.end(plan).is_none() {
            return Err("the end of an unfinished saga is acknowledged");
        }
        Ok(())
    }
}

/// Another participant of a saga, and the facts that it has sent us and therefore knows. This is not
/// persisted: after a crash we publish our facts again, and the replies fill it in.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Peer {
    pub(super) node: NodeId,
    pub(super) known: Option<Facts>,
}

/// A saga in memory, from the moment we join it until it is forgotten: the durable state, and the volatile
/// data that goes with it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Saga<D> {
    pub(super) state: SagaState<D>,
    /// The index of its definition in the configuration. `None` if the definition is missing or has another
    /// fingerprint.
    pub(super) definition_index: Option<usize>,
    /// The steps of this participant.
    pub(super) own_steps: StepSet,
    pub(super) attempts: Attempts,
    /// All other participants, ascending.
    pub(super) peers: Vec<Peer>,
    /// The index of the latest `Entry::Saga` for this saga in the log. Recovery needs that entry and the
    /// events after it, so compaction must copy the saga before it discards the entry.
    pub(super) log_index: u64,
}

impl<D> Saga<D> {
    pub(super) fn new(
        (me, name): (NodeId, GlobalSagaId),
        state: SagaState<D>,
        plan: Option<(usize, &Definition)>,
        log_index: u64,
    ) -> Self {
        let attempts = Attempts::new(state.failed_attempts.len());
        let (definition_index, definition) =
            (plan.map(|(place, _)| place), plan.map(|(_, definition)| definition));
        let own_steps = definition.map(|plan| steps_of(plan, me)).unwrap_or_default();
        let peers = definition.map(|plan| peers(plan, me, name.initiator)).unwrap_or_default();
        Self { state, definition_index, own_steps, attempts, peers, log_index }
    }

    /// Notes that the peer `node` knows `facts`, so that we need not publish them to it.
    pub(super) fn update_peer(&mut self, node: NodeId, facts: &Facts) {
        if let Some(peer) = self.peers.iter_mut().find(|peer| peer.node == node) {
            peer.known.get_or_insert_default().join(facts);
        }
    }
}

/// The steps that `node` carries out.
pub(super) fn steps_of(plan: &Definition, node: NodeId) -> StepSet {
    let named = (0u8..).zip(plan.steps()).filter(|(_, step)| step.service == node);
    named.map(|(step, _)| StepId(step)).collect()
}

fn peers(plan: &Definition, me: NodeId, initiator: NodeId) -> Vec<Peer> {
    let mut nodes: Vec<NodeId> = plan.steps().iter().map(|step| step.service).collect();
    nodes.push(initiator);
    nodes.sort_unstable();
    nodes.dedup();
    nodes.into_iter().filter(|node| *node != me).map(|node| Peer { node, known: None }).collect()
}
