//! The reference for an orchestrator: the documented rules, without records.

use std::collections::BTreeMap;

use quorate::id::NodeId;
use quorate::internal::hidden::saga::Timer;
use quorate::machine::{Input, InputOf};
use quorate::saga::{
    Action, Answer, Attempt, Call, Cause, Config, DefinitionId, End, Epoch, IdempotencyKey, Kind, Message,
    Notice, OnUnknownOutcome, Orchestrator, Outcome, Rejection, Request, RequestRefusal, Resolution, SagaId,
    StepId, Version,
};
use quorate::time::Delay;

use super::graphs::{Graph, NODES, backoff, step_id};
use super::host::UNREADABLE;

pub(super) const ME: NodeId = NODES[0];

#[derive(Default)]
pub(super) struct Reference {
    pub(super) sagas: BTreeMap<SagaId, Saga>,
    pub(super) epoch: Epoch,
    pub(super) superseded: Option<Epoch>,
    /// The highest saga that has begun.
    pub(super) highest: SagaId,
    /// The expected outputs.
    pub(super) notices: Vec<Notice<Vec<u8>>>,
    pub(super) sent: Vec<(NodeId, Message<Vec<u8>>)>,
    deployed: Vec<Graph>,
    forgotten: Option<SagaId>,
    max_sagas: usize,
    max_input_bytes: usize,
}

pub(super) struct Saga {
    pub(super) graph: Graph,
    input: Vec<u8>,
    is_deployed: bool,
    awaits_deadline: bool,
    cause: Option<Cause>,
    steps: Vec<Step>,
}

#[derive(Clone, Default)]
struct Step {
    /// Done, refused or undone.
    outcome: Option<Outcome>,
    is_stuck: bool,
    failures: u16,
    attempt: Attempt,
}

impl Saga {
    fn is_done(&self, at: usize) -> bool {
        self.steps[at].outcome == Some(Outcome::Done)
    }

    fn is_pending(&self, at: usize) -> bool {
        self.steps[at].outcome.is_none() && self.graph.dependencies(at).all(|on| self.is_done(on))
    }

    fn may_have_effect(&self, at: usize) -> bool {
        self.is_done(at) || self.is_pending(at)
    }

    fn has_turn(&self, at: usize) -> bool {
        match self.cause {
            None => self.is_pending(at),
            Some(_) => {
                self.may_have_effect(at)
                    && !self.graph.dependents(at).any(|later| self.may_have_effect(later))
            }
        }
    }

    fn end(&self) -> Option<End> {
        let is_over = !(0..self.steps.len()).any(|at| self.has_turn(at));
        is_over.then(|| self.cause.map_or(End::Completed, |cause| End::Compensated { cause }))
    }

    fn can_compensate(&self) -> bool {
        let is_past_pivot = self.graph.pivot().is_some_and(|pivot| self.may_have_effect(pivot));
        self.cause.is_none() && !is_past_pivot && self.end().is_none()
    }

    const fn direction(&self) -> Action {
        if self.cause.is_some() { Action::Undo } else { Action::Do }
    }
}

/// Inputs.
impl Reference {
    pub(super) fn new(config: &Config) -> Self {
        Self { max_sagas: config.max_sagas, max_input_bytes: config.max_input_bytes, ..Self::default() }
    }

    pub(super) fn timers(&self) -> BTreeMap<Timer, Delay> {
        let mut timers = BTreeMap::new();
        for (&saga, state) in &self.sagas {
            if let Some(deadline) = state.graph.deadline.filter(|_| state.awaits_deadline) {
                timers.insert(Timer::Deadline { saga }, Delay::exactly(deadline));
            }
            for (at, step) in state.steps.iter().enumerate() {
                let policy = &state.graph.steps[at].policy;
                let delay = match step.attempt {
                    Attempt::Idle => None,
                    Attempt::InFlight(_) => Some(policy.timeout),
                    Attempt::Backoff => backoff(policy, state.direction(), step.failures),
                };
                timers.extend(delay.map(|delay| (Timer::Step { saga, step: step_id(at) }, delay)));
            }
        }
        timers
    }

    pub(super) fn stuck_steps(&self, saga: SagaId) -> Vec<StepId> {
        let steps = self.sagas.get(&saga).into_iter().flat_map(|saga| saga.steps.iter().enumerate());
        steps.filter(|(_, step)| step.is_stuck).map(|(at, _)| step_id(at)).collect()
    }

    pub(super) fn restart(&mut self, deployed: Vec<Graph>, min_epoch: Epoch) {
        self.epoch = Epoch(self.epoch.0 + 1).max(min_epoch);
        self.superseded = None;
        for id in self.sagas.keys().copied().collect::<Vec<_>>() {
            let saga = self.saga(id);
            saga.is_deployed = deployed.contains(&saga.graph);
            saga.awaits_deadline = saga.is_deployed && saga.can_compensate();
            saga.steps.iter_mut().for_each(|step| step.attempt = Attempt::Idle);
            if !saga.is_deployed {
                let Graph { id: definition, version, .. } = saga.graph;
                self.notices.push(Notice::DefinitionMissing { saga: id, definition, version });
                continue;
            }
            let action = saga.direction();
            for step in self.stuck_steps(id) {
                self.notices.push(Notice::Stuck { saga: id, step, action });
            }
            self.advance(id, true);
        }
        self.deployed = deployed;
    }

    pub(super) fn step(&mut self, input: InputOf<Orchestrator<Vec<u8>>>) {
        match input {
            Input::Request(request) => self.on_request(request),
            Input::Timer(timer) => self.on_timer(timer),
            _ if self.superseded.is_some() => {}
            Input::Message { from, message: Message::Answer(answer) } if from != ME => {
                self.on_answer(from, answer);
            }
            Input::Message { from, .. } => {
                self.notices.push(Notice::Rejected { from, reason: Rejection::Misdirected });
            }
            _ => {}
        }
    }

    fn on_timer(&mut self, timer: Timer) {
        let is_active = self.superseded.is_none();
        let (Timer::Step { saga: id, .. } | Timer::Deadline { saga: id }) = timer else { return };
        let Some(saga) = self.sagas.get_mut(&id).filter(|saga| saga.is_deployed) else { return };
        let Timer::Step { step, .. } = timer else {
            saga.awaits_deadline = false;
            if is_active && saga.graph.deadline.is_some() && saga.can_compensate() {
                self.compensate(id, Cause::DeadlineExceeded);
            }
            return;
        };
        let at = usize::from(step.0);
        match saga.steps.get(at).map(|step| step.attempt) {
            None | Some(Attempt::Idle) => {}
            Some(_) if !is_active => saga.steps[at].attempt = Attempt::Idle,
            Some(Attempt::Backoff) => self.begin_attempt(id, at, true),
            Some(Attempt::InFlight(_)) => self.fail(id, at),
        }
    }

    fn on_request(&mut self, request: Request<Vec<u8>>) {
        if let Some(epoch) = self.superseded {
            let reason = RequestRefusal::Superseded { epoch };
            return self.notices.extend(request.id().map(|id| Notice::Refused { id, reason }));
        }
        let (id, outcome) = match request {
            Request::Begin { id, saga, definition, version, input } => {
                (id, self.begin(saga, (definition, version), input))
            }
            Request::Cancel { id, saga } => (id, self.cancel(saga)),
            Request::Resolve { id, saga, step, resolution } => (id, self.resolve(saga, step, resolution)),
            Request::Forget { id, saga } => (id, self.forget(saga)),
            Request::Answer(answer) => return self.on_answer(ME, answer),
            other => panic!("the reference lacks {other:?}"),
        };
        self.notices
            .push(outcome.map_or_else(|reason| Notice::Refused { id, reason }, |()| Notice::Accepted { id }));
    }

    fn begin(
        &mut self,
        id: SagaId,
        name: (DefinitionId, Version),
        input: Vec<u8>,
    ) -> Result<(), RequestRefusal> {
        if let Some(saga) = self.sagas.get(&id) {
            let is_repeated = (saga.graph.id, saga.graph.version) == name && saga.input == input;
            return if is_repeated { Ok(()) } else { Err(RequestRefusal::Exists) };
        } else if Some(id) <= self.forgotten {
            return Err(RequestRefusal::IdTooLow);
        } else if input.len() > self.max_input_bytes {
            return Err(RequestRefusal::TooLarge { limit: self.max_input_bytes });
        } else if input == UNREADABLE {
            return Err(RequestRefusal::Unreadable);
        } else if self.sagas.len() == self.max_sagas {
            return Err(RequestRefusal::Full);
        }
        let graph = self.deployed.iter().find(|graph| (graph.id, graph.version) == name);
        let graph = graph.ok_or(RequestRefusal::UnknownDefinition)?.clone();
        let steps = vec![Step::default(); graph.steps.len()];
        self.sagas
            .insert(id, Saga { graph, input, is_deployed: true, awaits_deadline: true, cause: None, steps });
        self.highest = self.highest.max(id);
        self.advance(id, false);
        Ok(())
    }

    fn deployed_saga(&mut self, id: SagaId) -> Result<&mut Saga, RequestRefusal> {
        let saga = self.sagas.get_mut(&id).ok_or(RequestRefusal::UnknownSaga)?;
        if saga.is_deployed { Ok(saga) } else { Err(RequestRefusal::UnknownDefinition) }
    }

    fn cancel(&mut self, id: SagaId) -> Result<(), RequestRefusal> {
        if self.deployed_saga(id)?.can_compensate() {
            self.compensate(id, Cause::Cancelled);
        }
        self.saga(id).cause.map(drop).ok_or(RequestRefusal::TooLate)
    }

    fn resolve(&mut self, id: SagaId, step: StepId, resolution: Resolution) -> Result<(), RequestRefusal> {
        let saga = self.deployed_saga(id)?;
        let at = usize::from(step.0);
        if !saga.steps.get(at).is_some_and(|step| step.is_stuck) {
            return Err(RequestRefusal::NotStuck);
        }
        match (resolution, saga.cause) {
            (Resolution::Retry, _) => {
                saga.steps[at].is_stuck = false;
                saga.steps[at].failures = 0;
                self.advance(id, true);
            }
            (Resolution::Succeeded, None) => self.finish(id, at, Outcome::Done),
            (Resolution::Succeeded, Some(_)) => self.finish(id, at, Outcome::Undone),
            (_, None) if saga.graph.pivot() == Some(at) => self.finish(id, at, Outcome::Refused),
            _ => return Err(RequestRefusal::InvalidResolution),
        }
        Ok(())
    }

    fn forget(&mut self, id: SagaId) -> Result<(), RequestRefusal> {
        if !self.sagas.contains_key(&id) && Some(id) <= self.forgotten {
            return Ok(());
        }
        self.deployed_saga(id)?.end().ok_or(RequestRefusal::Running)?;
        self.sagas.remove(&id);
        self.forgotten = self.forgotten.max(Some(id));
        Ok(())
    }

    fn on_answer(&mut self, from: NodeId, answer: Answer) {
        if let Err(reason) = self.accept_answer(from, answer) {
            self.notices.push(Notice::Rejected { from, reason });
        }
    }

    fn accept_answer(&mut self, from: NodeId, answer: Answer) -> Result<(), Rejection> {
        let id = answer.key.saga;
        let at = usize::from(answer.key.step.0);
        let saga = match self.sagas.get(&id) {
            _ if answer.key.owner != ME => return Err(Rejection::Misdirected),
            _ if answer.epoch < self.epoch => return Err(Rejection::OldEpoch),
            _ if answer.epoch > self.epoch => return Err(Rejection::FutureEpoch),
            None if Some(id) <= self.forgotten => return Ok(()),
            Some(saga) if !saga.is_deployed => return Err(Rejection::UnexpectedAnswer),
            saga => saga.filter(|saga| at < saga.steps.len()).ok_or(Rejection::UnknownStep)?,
        };
        if saga.graph.steps[at].service != from {
            return Err(Rejection::NotTheService);
        }
        let step = &saga.steps[at];
        let is_current = step.attempt == Attempt::InFlight(answer.action) && step.failures == answer.attempt;
        let is_undoing = saga.cause.is_some() && saga.has_turn(at);
        match (answer.action, answer.outcome) {
            (_, Outcome::Superseded { epoch }) if epoch > self.epoch => {
                self.superseded = Some(epoch);
                self.notices.push(Notice::Superseded { epoch });
            }
            (Action::Probe, Outcome::Unseen) if is_current => self.call(id, at, Action::Do),
            (_, Outcome::RetryLater) | (Action::Undo, Outcome::Refused) if is_current => self.fail(id, at),
            (Action::Probe, Outcome::Unseen)
            | (_, Outcome::RetryLater)
            | (Action::Undo, Outcome::Refused) => {}
            (Action::Undo, Outcome::Undone) if step.outcome == Some(Outcome::Undone) => {}
            (Action::Undo, Outcome::Undone) if is_undoing => self.finish(id, at, Outcome::Undone),
            (Action::Do | Action::Probe, Outcome::Done | Outcome::Refused) => {
                return self.accept_result(id, at, answer.outcome);
            }
            _ => return Err(Rejection::UnexpectedAnswer),
        }
        Ok(())
    }

    /// A service reports the step as done or as refused.
    fn accept_result(&mut self, id: SagaId, at: usize, outcome: Outcome) -> Result<(), Rejection> {
        let saga = &self.sagas[&id];
        match (saga.steps[at].outcome, outcome) {
            (Some(Outcome::Refused), Outcome::Done) => return Err(Rejection::Contradiction),
            (Some(Outcome::Done), Outcome::Refused) if saga.cause.is_none() => {
                return Err(Rejection::Contradiction);
            }
            (Some(_), _) => {}
            _ if !saga.is_pending(at) => return Err(Rejection::UnexpectedAnswer),
            _ if saga.cause.is_some() => {}
            (_, Outcome::Refused) if saga.graph.steps[at].kind == Kind::Retriable => self.get_stuck(id, at),
            _ => self.finish(id, at, outcome),
        }
        Ok(())
    }
}

/// What follows from an input.
impl Reference {
    fn saga(&mut self, id: SagaId) -> &mut Saga {
        self.sagas.get_mut(&id).unwrap()
    }

    fn finish(&mut self, id: SagaId, at: usize, outcome: Outcome) {
        let step = &mut self.saga(id).steps[at];
        *step = Step { outcome: Some(outcome), failures: step.failures, ..Step::default() };
        if outcome == Outcome::Refused {
            self.compensate(id, Cause::Refused(step_id(at)));
        } else {
            self.advance(id, false);
        }
    }

    fn fail(&mut self, id: SagaId, at: usize) {
        let saga = self.saga(id);
        let defined = &saga.graph.steps[at];
        if backoff(&defined.policy, saga.direction(), saga.steps[at].failures + 1).is_some() {
            saga.steps[at].failures += 1;
            saga.steps[at].attempt = Attempt::Backoff;
        } else if saga.cause.is_none() && defined.kind == Kind::Compensatable {
            self.compensate(id, Cause::Exhausted(step_id(at)));
        } else {
            self.get_stuck(id, at);
        }
    }

    fn get_stuck(&mut self, id: SagaId, at: usize) {
        let saga = self.saga(id);
        let action = saga.direction();
        saga.steps[at].attempt = Attempt::Idle;
        if !std::mem::replace(&mut saga.steps[at].is_stuck, true) {
            self.notices.push(Notice::Stuck { saga: id, step: step_id(at), action });
        }
    }

    fn compensate(&mut self, id: SagaId, cause: Cause) {
        let saga = self.saga(id);
        saga.cause = Some(cause);
        saga.awaits_deadline = false;
        for step in &mut saga.steps {
            *step = Step { outcome: step.outcome, ..Step::default() };
        }
        self.notices.push(Notice::CompensationStarted { saga: id, cause });
        self.advance(id, true);
    }

    fn advance(&mut self, id: SagaId, is_in_doubt: bool) {
        let saga = self.saga(id);
        if let Some(end) = saga.end() {
            saga.awaits_deadline = false;
            return self.notices.push(Notice::Ended { saga: id, end });
        }
        let is_idle = |at: &usize| saga.steps[*at].attempt == Attempt::Idle && !saga.steps[*at].is_stuck;
        let due: Vec<_> = (0..saga.steps.len()).filter(is_idle).filter(|at| saga.has_turn(*at)).collect();
        due.into_iter().for_each(|at| self.begin_attempt(id, at, is_in_doubt));
    }

    fn begin_attempt(&mut self, id: SagaId, at: usize, is_in_doubt: bool) {
        let saga = &self.sagas[&id];
        let probes = is_in_doubt && saga.graph.steps[at].policy.on_unknown_outcome == OnUnknownOutcome::Probe;
        let action = if probes && saga.cause.is_none() { Action::Probe } else { saga.direction() };
        self.call(id, at, action);
    }

    fn call(&mut self, id: SagaId, at: usize, action: Action) {
        self.saga(id).steps[at].attempt = Attempt::InFlight(action);
        let saga = &self.sagas[&id];
        let first_free = SagaId(self.forgotten.map_or(0, |upto| upto.0 + 1));
        let call = Call {
            key: IdempotencyKey { owner: ME, saga: id, step: step_id(at) },
            epoch: self.epoch,
            attempt: saga.steps[at].failures,
            action,
            low_watermark: self.sagas.keys().copied().fold(first_free, SagaId::min),
            task: saga.graph.steps[at].task,
            input: saga.input.clone(),
        };
        match saga.graph.steps[at].service {
            ME => self.notices.push(Notice::Call(call)),
            service => self.sent.push((service, Message::Call(call))),
        }
    }
}
