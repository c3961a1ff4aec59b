//! Fuzz subject: one orchestrator among services that may answer anything.

use std::sync::Arc;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::id::{ClusterId, NodeId};
use quorate::internal::hidden::saga::Timer;
use quorate::machine::{Input, InputOf};
use quorate::saga::{
    Answer, Attempt, Config, DefinitionId, Epoch, IdempotencyKey, Member, Message, Notice, Request, SagaId,
    StepId, Version,
};

use super::{Bytes, Orchestrator, any_outcome, arbitrary_plan};
use crate::saga::ORCHESTRATOR;
use quorate_check::answers_by_id;
use quorate_check::fuzz::subject::{DiskOf, at_most, disk_of_earlier_run};
use quorate_check::fuzz::{Subject, pick};

/// One more than the highest step id.
const STEPS: u8 = 4;

/// An orchestrator with a few definitions and low limits.
#[derive(Clone, Debug)]
pub struct OneOrchestrator {
    config: Arc<Config>,
    /// The configuration of an earlier run, perhaps with other definitions.
    former_config: Arc<Config>,
}

impl OneOrchestrator {
    fn arbitrary_config(u: &mut Unstructured<'_>) -> Drawn<Config> {
        let plans: Vec<_> = (1..=u.int_in_range(1..=3)?).map(|_| arbitrary_plan(u)).collect::<Drawn<_>>()?;
        let definitions = plans.iter().enumerate().filter_map(|(place, plan)| plan.define(place, 1).ok());
        let mut config = Config::new(ClusterId(1), definitions);
        config.min_epoch = Epoch(u.int_in_range(1..=2)?);
        pick::limits(u, [&mut config.max_sagas, &mut config.max_input_bytes])?;
        if config.max_sagas < 16 {
            config.set_max_log_entries(config.max_sagas as u64 * 2 + u.int_in_range(0..=4)?);
        }
        Ok(config)
    }

    /// The id of a saga, mostly of a retained one.
    fn any_saga(machine: &Orchestrator, u: &mut Unstructured<'_>) -> Drawn<SagaId> {
        let known: Vec<SagaId> = machine.sagas().map(|(saga, _)| saga).collect();
        match u.int_in_range(0..=7)? {
            0 => Ok(SagaId(pick::near(u, known.last().map_or(1, |saga| saga.0))?)),
            1 | 2 => Ok(SagaId(u.int_in_range(1..=9)?)),
            _ => pick::known(u, &known),
        }
    }

    /// An answer, mostly to a call in flight, and its sender.
    fn any_answer(&self, machine: &Orchestrator, u: &mut Unstructured<'_>) -> Drawn<(NodeId, Answer)> {
        let saga = Self::any_saga(machine, u)?;
        let step = StepId(u.int_in_range(0..=STEPS)?);
        let standing = machine.sagas().find(|(id, _)| *id == saga).map(|(_, standing)| standing);
        let plan = standing.and_then(|standing| {
            let name = (standing.definition, standing.version);
            self.config.definitions.iter().find(|plan| (plan.id(), plan.version()) == name)
        });
        let (blind, epoch) = (u.ratio(1, 8)?, machine.epoch().0);
        let action = match machine.attempt(saga, step) {
            Attempt::InFlight(action) if !blind => action,
            _ => u.arbitrary()?,
        };
        let attempt = standing.map(|standing| standing.failed_attempts.get(step));
        let answer = Answer {
            key: IdempotencyKey { owner: if blind { u.arbitrary()? } else { ORCHESTRATOR }, saga, step },
            epoch: Epoch(if blind { pick::near(u, epoch)? } else { epoch }),
            attempt: attempt.filter(|_| !blind).unwrap_or(u.int_in_range(0..=2)?),
            action,
            outcome: any_outcome(u, epoch)?,
        };
        let service = plan.and_then(|plan| plan.step(step)).map(|step| step.service);
        let from = service.filter(|_| !blind).map_or_else(|| Ok(NodeId(u.int_in_range(0..=3)?)), Ok)?;
        Ok((from, answer))
    }

    fn any_request(&self, machine: &Orchestrator, u: &mut Unstructured<'_>) -> Drawn<Request<Bytes>> {
        let (id, saga) = (pick::request(u)?, Self::any_saga(machine, u)?);
        Ok(match u.int_in_range(0..=7)? {
            0..=3 => {
                let names: Vec<(DefinitionId, Version)> =
                    self.config.definitions.iter().map(|plan| (plan.id(), plan.version())).collect();
                let (definition, version) = pick::known(u, &names)?;
                Request::Begin { id, saga, definition, version, input: pick::payload(u)? }
            }
            4 => Request::Cancel { id, saga },
            5 | 6 => {
                let step = StepId(u.int_in_range(0..=STEPS)?);
                Request::Resolve { id, saga, step, resolution: u.arbitrary()? }
            }
            _ => Request::Forget { id, saga },
        })
    }
}

impl Subject for OneOrchestrator {
    type Machine = Orchestrator;
    answers_by_id!(Request::{Begin, Cancel, Resolve, Forget} => Notice::{Accepted, Refused});

    fn arbitrary(u: &mut Unstructured<'_>) -> Drawn<Self> {
        let config = Self::arbitrary_config(u)?;
        let mut before = config.clone();
        if u.ratio(1, 4)? {
            before.definitions = Self::arbitrary_config(u)?.definitions;
        }
        Ok(Self { config: Arc::new(config), former_config: Arc::new(before) })
    }

    fn node(&self) -> (NodeId, Member) {
        (ORCHESTRATOR, Member { me: ORCHESTRATOR, config: Arc::clone(&self.config) })
    }

    fn arbitrary_disk(&self, u: &mut Unstructured<'_>) -> Drawn<(DiskOf<Self>, u64)> {
        disk_of_earlier_run(
            &Self { config: Arc::clone(&self.former_config), former_config: Arc::clone(&self.former_config) },
            u,
        )
    }

    fn arbitrary_input(
        &self,
        machine: &Orchestrator,
        u: &mut Unstructured<'_>,
    ) -> Drawn<InputOf<Orchestrator>> {
        Ok(match u.int_in_range(0..=15)? {
            0 => u.arbitrary()?,
            1 => Input::Start,
            2 | 3 => {
                let (saga, step) = (Self::any_saga(machine, u)?, StepId(u.int_in_range(0..=STEPS)?));
                Input::Timer(Timer::Step { saga, step })
            }
            4 => Input::Timer(Timer::Deadline { saga: Self::any_saga(machine, u)? }),
            5..=8 => Input::Request(self.any_request(machine, u)?),
            _ => match self.any_answer(machine, u)? {
                (ORCHESTRATOR, answer) => Input::Request(Request::Answer(answer)),
                (from, answer) => Input::Message { from, message: Message::Answer(answer) },
            },
        })
    }

    fn check_invariants(&self, machine: &Orchestrator) -> Result<(), String> {
        Ok(machine.check()?)
    }

    fn check_limits(&self, machine: &Orchestrator) -> Result<(), String> {
        at_most("sagas", machine.sagas().len(), self.config.max_sagas)
    }

    fn role(&self, machine: &Orchestrator) -> String {
        let back = machine.sagas().any(|(_, standing)| standing.cause.is_some());
        let role = match machine.superseded() {
            Some(_) => "superseded",
            None if back => "going back",
            None if machine.sagas().len() > 0 => "going forward",
            None => "idle",
        };
        role.to_owned()
    }
}
