//! The services that carry out steps, and the guarantees that their effects must show.

use std::collections::{BTreeMap, VecDeque};

use quorate::id::NodeId;
use quorate::saga::choreography::GlobalSagaId;
use quorate::saga::{Action, Definition, End, IdempotencyKey, Kind, Outcome, StepId, TaskId};

use super::fixture::FIRST;
use crate::protocol::Call;

/// What happens to a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The call never arrives.
    Lost,
    /// The call is carried out, but the answer is lost.
    Unanswered,
    Refused,
    Later,
}

/// The state of a key at a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Known {
    Done,
    Refused,
    Undone,
}

/// All services. They give the guarantees that [`Call`] requires.
#[derive(Clone, Debug, Default)]
pub struct Services {
    pub outcomes: BTreeMap<IdempotencyKey, Known>,
    /// What happens to the next calls of each step of [`FIRST`], by action. Later calls succeed.
    pub fates: BTreeMap<(StepId, Action), VecDeque<Fate>>,
    /// All calls that arrived, whether carried out or not.
    pub received: Vec<(StepId, Action)>,
    /// The key, the service, the task and the input of each of them.
    pub arguments: Vec<(IdempotencyKey, (NodeId, TaskId, u32))>,
    effects: Vec<(IdempotencyKey, Action)>,
}

impl Services {
    /// Returns the answer, unless it or the call is lost. `fence` may answer a call that has arrived, which then has no effect.
    pub fn receive(
        &mut self,
        at: NodeId,
        call: &Call<u32>,
        fence: impl FnOnce() -> Option<Outcome>,
    ) -> Option<Outcome> {
        let Call { key, action, .. } = *call;
        let fates = self.fates.get_mut(&(key.step, action)).filter(|_| key == FIRST.key(key.step));
        let fate = fates.and_then(VecDeque::pop_front);
        if fate == Some(Fate::Lost) {
            return None;
        }
        self.received.push((key.step, action));
        self.arguments.push((key, (at, call.task, call.input)));
        if let Some(outcome) = fence() {
            return Some(outcome);
        }
        if fate == Some(Fate::Later) {
            return Some(Outcome::RetryLater);
        }
        let outcome = self.carry_out(key, action, fate == Some(Fate::Refused));
        (fate != Some(Fate::Unanswered)).then_some(outcome)
    }

    fn carry_out(&mut self, key: IdempotencyKey, action: Action, refuse: bool) -> Outcome {
        let known = self.outcomes.get(&key).copied();
        match (action, known) {
            (Action::Do | Action::Probe, Some(Known::Done)) => Outcome::Done,
            (Action::Do | Action::Probe, Some(Known::Refused | Known::Undone)) => Outcome::Refused,
            (Action::Probe, None) => Outcome::Unseen,
            (Action::Do, None) if refuse => {
                self.outcomes.insert(key, Known::Refused);
                Outcome::Refused
            }
            (Action::Do, None) => {
                self.outcomes.insert(key, Known::Done);
                self.effects.push((key, action));
                Outcome::Done
            }
            (Action::Undo, _) if refuse => Outcome::Refused,
            (Action::Undo, known) => {
                if known == Some(Known::Done) {
                    self.effects.push((key, action));
                }
                self.outcomes.insert(key, Known::Undone);
                Outcome::Undone
            }
        }
    }

    /// The effects of [`FIRST`] and their compensations, in order.
    pub fn effect_log(&self) -> Vec<(StepId, Action)> {
        self.effects_of(FIRST)
    }

    fn effects_of(&self, saga: GlobalSagaId) -> Vec<(StepId, Action)> {
        let own = self.effects.iter().filter(|(key, _)| *key == saga.key(key.step));
        own.map(|(key, action)| (key.step, *action)).collect()
    }

    /// Asserts that each effect of a finished saga was valid at its time, and that those that remain match the end.
    pub fn assert_guarantees(&self, saga: GlobalSagaId, plan: &Definition, end: End) {
        let log = self.effects_of(saga);
        let defined = |step: &StepId| &plan.steps()[usize::from(step.0)];
        let mut done = Vec::new();
        for (at, (step, action)) in log.iter().enumerate() {
            assert!(!log[..at].contains(&log[at]), "{step} {action:?} happened twice: {log:?}");
            if *action == Action::Do {
                assert!(
                    defined(step).after.iter().all(|earlier| done.contains(earlier)),
                    "{step} is done out of turn: {log:?}"
                );
                done.push(*step);
            } else {
                assert!(done.contains(step), "{step} is undone before it is done: {log:?}");
                for other in done.iter().map(defined) {
                    assert!(!other.after.contains(step), "{step} is undone out of turn: {log:?}");
                    assert_eq!(other.kind, Kind::Compensatable, "{step} is undone past the pivot: {log:?}");
                }
                done.retain(|other| other != step);
            }
        }
        assert_eq!(
            done.len(),
            if end == End::Completed { plan.steps().len() } else { 0 },
            "{end:?}: {log:?}"
        );
    }
}
