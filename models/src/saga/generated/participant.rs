//! The rules for one step of a participant: what must follow from an input, given the state before it.

use std::collections::BTreeSet;

use quorate::id::NodeId;
use quorate::internal::hidden::choreography::Timer;
use quorate::machine::{Input, InputOf};
use quorate::saga::choreography::{
    Answer, Config, Facts, GlobalSagaId, Notice, Participant, Refusal, Request, SagaState,
};
use quorate::saga::{
    Action, Attempt, Cause, DefinitionId, Kind, Outcome, Resolution, SagaId, StepId, Version,
};
use quorate::time::Delay;

use super::graphs::{Graph, NODES, backoff, step_id};
use super::host::{Host, Outputs, UNREADABLE};

pub(super) type Machine = Participant<Vec<u8>>;
type State = SagaState<Vec<u8>>;

pub(super) struct View<'a> {
    pub(super) me: NodeId,
    pub(super) host: &'a Host<Machine>,
    pub(super) config: &'a Config,
    pub(super) deployed: Vec<&'a Graph>,
}

#[derive(Debug)]
pub(super) enum Expectation {
    Anything,
    NoEffect,
    Refusal(Refusal),
    Acceptance,
    /// The initiator has recorded its request, or needs none.
    Cancellation(GlobalSagaId),
    Notice(Notice<Vec<u8>>),
    Backoff(Timer, Delay),
    /// A call with this number.
    Call(StepId, u16),
}

impl Expectation {
    pub(super) const fn is_accepted(&self) -> bool {
        !matches!(self, Self::Refusal(_))
    }
}

impl View<'_> {
    fn state(&self, name: GlobalSagaId) -> Option<&State> {
        self.host.machine.sagas().find(|(other, _)| *other == name).map(|(_, state)| state)
    }

    fn graph(&self, definition: DefinitionId, version: Version) -> Option<&Graph> {
        self.deployed.iter().copied().find(|graph| (graph.id, graph.version) == (definition, version))
    }

    fn saga(&self, name: GlobalSagaId) -> Result<(&State, &Graph), Refusal> {
        let state = self.state(name).ok_or(Refusal::UnknownSaga)?;
        Ok((state, self.graph(state.definition, state.version).ok_or(Refusal::UnknownDefinition)?))
    }

    pub(super) fn expect(&self, input: &InputOf<Machine>) -> Expectation {
        match *input {
            Input::Request(Request::Answer(answer)) => self.expect_after_answer(answer),
            Input::Request(ref request) => self.expect_reply(request).unwrap_or_else(Expectation::Refusal),
            Input::Timer(Timer::Deadline { saga }) => {
                let (state, graph) = self.saga(saga).expect("a timer has a saga");
                if is_decided(&state.facts, graph) {
                    Expectation::NoEffect
                } else {
                    Expectation::Cancellation(saga)
                }
            }
            Input::Timer(Timer::Step { saga, step }) => match self.host.machine.attempt(saga, step) {
                Attempt::Backoff => {
                    Expectation::Call(step, self.state(saga).unwrap().failed_attempts.get(step))
                }
                _ => self.expect_after_failure(saga, step),
            },
            _ => Expectation::Anything,
        }
    }

    fn expect_after_answer(&self, Answer { key, attempt, action, outcome }: Answer) -> Expectation {
        let name = GlobalSagaId { initiator: key.owner, saga: key.saga };
        let (state, graph) = match self.saga(name) {
            Ok(found) => found,
            Err(Refusal::UnknownSaga) => return Expectation::NoEffect,
            Err(_) => return Expectation::Anything,
        };
        let is_current = self.host.machine.attempt(name, key.step) == Attempt::InFlight(action)
            && state.failed_attempts.get(key.step) == attempt;
        match (action, outcome) {
            (_, Outcome::RetryLater) | (Action::Undo, Outcome::Refused) if is_current => {
                self.expect_after_failure(name, key.step)
            }
            (_, Outcome::Unseen) if is_current => Expectation::Call(key.step, attempt),
            (_, Outcome::Refused) if graph.steps[usize::from(key.step.0)].kind == Kind::Retriable => {
                if state.stuck.contains(key.step) {
                    return Expectation::NoEffect;
                }
                Expectation::Notice(Notice::Stuck { saga: name, step: key.step, action: Action::Do })
            }
            (_, Outcome::Refused) if !state.facts.is_compensating() => {
                Expectation::Notice(Notice::CompensationStarted {
                    saga: name,
                    cause: Cause::Refused(key.step),
                })
            }
            (_, Outcome::Done | Outcome::Undone) => Expectation::Anything,
            _ => Expectation::NoEffect,
        }
    }

    fn expect_after_failure(&self, saga: GlobalSagaId, step: StepId) -> Expectation {
        let (state, graph) = self.saga(saga).expect("an attempt has a saga");
        let defined = &graph.steps[usize::from(step.0)];
        let action = direction(state);
        match backoff(&defined.policy, action, state.failed_attempts.get(step) + 1) {
            Some(delay) => Expectation::Backoff(Timer::Step { saga, step }, delay),
            None if action == Action::Do && defined.kind == Kind::Compensatable => {
                Expectation::Notice(Notice::CompensationStarted { saga, cause: Cause::Exhausted(step) })
            }
            None => Expectation::Notice(Notice::Stuck { saga, step, action }),
        }
    }

    fn expect_reply(&self, request: &Request<Vec<u8>>) -> Result<Expectation, Refusal> {
        let own = |saga| GlobalSagaId { initiator: self.me, saga };
        let begun =
            || self.host.machine.sagas().map(|(name, _)| name).filter(|name| name.initiator == self.me);
        let first_free =
            begun().last().map_or(self.host.machine.forgotten_below(self.me), |last| SagaId(last.saga.0 + 1));
        match *request {
            Request::Begin { saga, definition, version, ref input, .. } => match self.state(own(saga)) {
                Some(state)
                    if (state.definition, state.version, &state.input) == (definition, version, input) => {}
                Some(_) => return Err(Refusal::Exists),
                None if saga < first_free => return Err(Refusal::IdTooLow),
                None if input.len() > self.config.max_input_bytes => {
                    return Err(Refusal::TooLarge { limit: self.config.max_input_bytes });
                }
                None if *input == UNREADABLE => return Err(Refusal::Unreadable),
                None if begun().count() == self.config.max_sagas => return Err(Refusal::Full),
                None => _ = self.graph(definition, version).ok_or(Refusal::UnknownDefinition)?,
            },
            Request::Cancel { saga, .. } => {
                let (state, graph) = self.saga(own(saga))?;
                if !state.facts.is_compensating() && is_decided(&state.facts, graph) {
                    return Err(Refusal::TooLate);
                }
                return Ok(Expectation::Cancellation(own(saga)));
            }
            Request::Resolve { saga, step, resolution, .. } => {
                let (state, graph) = self.saga(saga)?;
                let is_pivot = graph.pivot().map(step_id) == Some(step);
                match resolution {
                    _ if !state.stuck.contains(step) => return Err(Refusal::NotStuck),
                    Resolution::WithoutEffect if !is_pivot => return Err(Refusal::InvalidResolution),
                    Resolution::Retry => return Ok(Expectation::Call(step, 0)),
                    _ => {}
                }
            }
            Request::Forget { saga, .. } if saga >= first_free || self.state(own(saga)).is_some() => {
                let (state, graph) = self.saga(own(saga))?;
                if !has_ended(&state.facts, graph) {
                    return Err(Refusal::Running);
                }
            }
            _ => {}
        }
        Ok(Expectation::Acceptance)
    }

    /// Judges the state after a step, and its outputs.
    pub(super) fn judge_step(
        &self,
        expected: &Expectation,
        outputs: &Outputs<Machine>,
        input: &InputOf<Machine>,
    ) {
        let notices = &outputs.notices;
        let is_met = match expected {
            Expectation::Anything | Expectation::Acceptance | Expectation::Refusal(_) => true,
            Expectation::NoEffect => notices.is_empty() && outputs.sent.is_empty() && outputs.records.is_empty(),
            Expectation::Cancellation(name) => {
                let facts = self.state(*name).unwrap().facts;
                facts.cancel_requested.is_some() || facts.is_compensating()
            }
            Expectation::Notice(notice) => notices.contains(notice),
            Expectation::Backoff(timer, delay) => notices.is_empty() && self.host.timers.get(timer) == Some(delay),
            Expectation::Call(step, attempt) => notices.iter().any(
                |notice| matches!(notice, Notice::Call(call) if (call.key.step, call.attempt) == (*step, *attempt)),
            ),
        };
        assert!(is_met, "expected {expected:?} after {input:?}, but found {notices:?}");

        let id = if let Input::Request(request) = input { request.id() } else { None };
        let reply = id.map(|id| match *expected {
            Expectation::Refusal(reason) => Notice::Refused { id, reason },
            _ => Notice::Accepted { id },
        });
        let replies = notices
            .iter()
            .filter(|notice| matches!(notice, Notice::Accepted { .. } | Notice::Refused { .. }));
        assert!(replies.eq(&reply), "expected {reply:?} after {input:?}, but found {notices:?}");
        assert!(
            self.host.machine.log_entries() <= self.config.max_log_entries(),
            "the log must stay bounded"
        );
    }

    /// A restart repeats each notice that the application may have missed.
    pub(super) fn judge_restart(&self, notices: &[Notice<Vec<u8>>]) {
        let mut expected = Vec::new();
        for initiator in NODES {
            let low_watermark = self.host.machine.forgotten_below(initiator);
            expected.extend((low_watermark.0 > 0).then_some(Notice::Forgotten { initiator, low_watermark }));
        }
        for (saga, state) in self.host.machine.sagas() {
            let State { definition, version, .. } = *state;
            if self.graph(definition, version).is_none() {
                expected.push(Notice::DefinitionMissing { saga, definition, version });
            } else {
                expected.extend(state.stuck.iter().map(|step| Notice::Stuck {
                    saga,
                    step,
                    action: direction(state),
                }));
            }
        }
        assert_eq!(
            expected.iter().find(|notice| !notices.contains(notice)),
            None,
            "a restart must repeat it"
        );
    }

    /// Each attempt, each unacknowledged event and each open deadline has its timer. No other timer is set.
    pub(super) fn judge_timers(&self) {
        let machine = &self.host.machine;
        let mut allowed = BTreeSet::new();
        let mut require = |timer, delay: Option<Delay>| {
            let found = self.host.timers.get(&timer);
            assert!(
                found.is_some_and(|found| delay.is_none_or(|delay| delay == *found)),
                "{timer:?} must be set"
            );
            allowed.insert(timer);
        };
        let mut deadlines = Vec::new();
        for (saga, state) in machine.sagas() {
            let Some(graph) = self.graph(state.definition, state.version) else { continue };
            for (at, defined) in graph.steps.iter().enumerate() {
                let step = step_id(at);
                match machine.attempt(saga, step) {
                    Attempt::InFlight(_) => require(Timer::Step { saga, step }, Some(defined.policy.timeout)),
                    Attempt::Backoff => require(Timer::Step { saga, step }, None),
                    Attempt::Idle => {}
                }
            }
            if machine.is_publishing(saga) {
                require(Timer::Resend { saga }, Some(self.config.resend_interval));
            }
            let facts = &state.facts;
            let is_timed = saga.initiator == self.me && !facts.is_compensating() && !has_ended(facts, graph);
            match graph.deadline.filter(|_| is_timed) {
                Some(deadline) if facts.cancel_requested.is_none() && !is_decided(facts, graph) => {
                    require(Timer::Deadline { saga }, Some(Delay::exactly(deadline)));
                }
                Some(_) => deadlines.push(Timer::Deadline { saga }),
                None => {}
            }
        }
        allowed.extend(deadlines);
        assert_eq!(self.host.timers.keys().find(|timer| !allowed.contains(timer)), None, "a needless timer");
    }
}

const fn direction(state: &State) -> Action {
    if state.facts.is_compensating() { Action::Undo } else { Action::Do }
}

fn has_ended(facts: &Facts, graph: &Graph) -> bool {
    let finished = if facts.cause.is_some() { facts.without_effect } else { facts.done };
    finished.len() == graph.steps.len()
}

/// Whether the pivot, or every step, is known to be done.
fn is_decided(facts: &Facts, graph: &Graph) -> bool {
    facts.done.len() == graph.steps.len() || graph.pivot().is_some_and(|at| facts.done.contains(step_id(at)))
}
