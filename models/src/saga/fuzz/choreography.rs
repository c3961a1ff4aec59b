//! Fuzz targets for one participant of choreographed sagas, among others that may send anything, and decoders of its
//! messages, records and traces.

use std::sync::Arc;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::id::{ClusterId, NodeId};
use quorate::internal::hidden::choreography::{Message, Publication, Timer};
use quorate::machine::{Input, InputOf};
use quorate::saga::choreography::{Answer, Config, Facts, GlobalSagaId, Member, Notice, Request};
use quorate::saga::{Attempt, Cause, Definition, DefinitionId, SagaId, StepId, StepSet, Version};

use super::{Bytes, any_outcome, arbitrary_plan};
use quorate_check::fuzz::{Subject, pick};
use quorate_check::{answers_by_id, fuzz_targets};

type Participant = quorate::saga::choreography::Participant<Bytes>;

/// The number of participants. Only the first three carry out steps.
const NODES: u64 = 4;
/// One more than the highest step id.
const STEPS: u8 = 4;
/// The most new facts in one message.
const NEW_FACTS_MAX: u8 = 3;

fuzz_targets!("choreography": OneParticipant; step, recovery, state, data);

/// A participant with a few definitions and low limits.
#[derive(Clone, Debug)]
pub struct OneParticipant {
    member: Member,
}

impl OneParticipant {
    /// The id of a saga, mostly of a retained one.
    fn any_name(machine: &Participant, u: &mut Unstructured<'_>) -> Drawn<GlobalSagaId> {
        let known: Vec<GlobalSagaId> = machine.sagas().map(|(name, _)| name).collect();
        match u.int_in_range(0..=7)? {
            0 => u.arbitrary(),
            1..=5 if !known.is_empty() => u.choose(&known).copied(),
            _ => Ok(GlobalSagaId {
                initiator: NodeId(u.int_in_range(0..=NODES - 1)?),
                saga: SagaId(u.int_in_range(0..=7)?),
            }),
        }
    }

    fn definition(&self, machine: &Participant, name: GlobalSagaId) -> Option<&Definition> {
        let (_, standing) = machine.sagas().find(|(known, _)| *known == name)?;
        let of = (standing.definition, standing.version);
        self.member.config.definitions.iter().find(|plan| (plan.id(), plan.version()) == of)
    }

    /// The facts in a message: mostly those known here, plus a few new ones.
    fn any_facts(known: Facts, plan: Option<&Definition>, u: &mut Unstructured<'_>) -> Drawn<Facts> {
        let mut facts = match u.int_in_range(0..=15)? {
            0 => u.arbitrary()?,
            1 => Facts::default(),
            _ => known,
        };
        for _ in 0..u.int_in_range(0..=NEW_FACTS_MAX)? {
            let id = StepId(u.int_in_range(0..=STEPS)?);
            let step = StepSet::of(id);
            match u.int_in_range(0..=7)? {
                0..=2 => {
                    let before = plan.map(|plan| plan.dependencies(id)).unwrap_or_default();
                    facts.done = facts.done.union(before).union(step);
                }
                3 => (facts.failed, facts.cause) = (facts.failed.union(step), Some(Cause::Exhausted(id))),
                4 => {
                    (facts.failed, facts.without_effect) =
                        (facts.failed.union(step), facts.without_effect.union(step));
                    facts.cause = Some(Cause::Refused(id));
                }
                5 => facts.without_effect = facts.without_effect.union(step),
                6 => {
                    facts.cancel_requested =
                        Some(if u.arbitrary()? { Cause::Cancelled } else { Cause::DeadlineExceeded });
                }
                _ if facts.cause.is_some() => {
                    facts.without_effect = plan.map(Definition::all_steps).unwrap_or_default();
                }
                _ => facts.done = plan.map(Definition::all_steps).unwrap_or_default(),
            }
        }
        Ok(facts)
    }

    fn any_message(&self, machine: &Participant, u: &mut Unstructured<'_>) -> Drawn<Message<Bytes>> {
        let saga = Self::any_name(machine, u)?;
        let standing = machine.sagas().find(|(name, _)| *name == saga).map(|(_, standing)| standing);
        let known = standing.map(|standing| standing.facts).unwrap_or_default();
        let forgotten_below = machine.forgotten_below(saga.initiator);
        let low_watermark =
            if u.ratio(1, 8)? { SagaId(pick::near(u, saga.saga.0)?) } else { forgotten_below };
        Ok(match u.int_in_range(0..=7)? {
            0 => Message::Forgotten {
                initiator: saga.initiator,
                low_watermark: SagaId(pick::near(u, saga.saga.0)?),
            },
            1..=3 => {
                let plan = self.definition(machine, saga);
                Message::Ack { saga, facts: Self::any_facts(known, plan, u)? }
            }
            _ => {
                let plan = match self.definition(machine, saga) {
                    Some(plan) if !u.ratio(1, 16)? => plan,
                    _ => u.choose(&self.member.config.definitions)?,
                };
                let facts = Self::any_facts(known, Some(plan), u)?;
                let input = match standing {
                    Some(standing) if !u.ratio(1, 16)? => standing.input.clone(),
                    _ => pick::payload(u)?,
                };
                let (definition, version) = (plan.id(), plan.version());
                let fingerprint = if u.ratio(1, 32)? { u.arbitrary()? } else { plan.fingerprint() };
                Message::Event(Publication {
                    saga,
                    low_watermark,
                    definition,
                    version,
                    fingerprint,
                    input,
                    facts,
                })
            }
        })
    }

    fn any_answer(machine: &Participant, u: &mut Unstructured<'_>) -> Drawn<Answer> {
        let name = Self::any_name(machine, u)?;
        let step = StepId(u.int_in_range(0..=STEPS)?);
        let tries = machine.sagas().find(|(known, _)| *known == name);
        let tries = tries.map(|(_, standing)| standing.failed_attempts.get(step));
        let action = match machine.attempt(name, step) {
            Attempt::InFlight(action) if !u.ratio(1, 8)? => action,
            _ => u.arbitrary()?,
        };
        let attempt = tries.unwrap_or(u.int_in_range(0..=2)?);
        Ok(Answer { key: name.key(step), attempt, action, outcome: any_outcome(u, 1)? })
    }

    fn any_request(&self, machine: &Participant, u: &mut Unstructured<'_>) -> Drawn<Request<Bytes>> {
        let (id, name) = (pick::request(u)?, Self::any_name(machine, u)?);
        let saga = name.saga;
        Ok(match u.int_in_range(0..=7)? {
            0..=2 => {
                let names: Vec<(DefinitionId, Version)> =
                    self.member.config.definitions.iter().map(|plan| (plan.id(), plan.version())).collect();
                let (definition, version) = pick::known(u, &names)?;
                Request::Begin { id, saga, definition, version, input: pick::payload(u)? }
            }
            3 => Request::Cancel { id, saga },
            4 | 5 => {
                let step = StepId(u.int_in_range(0..=STEPS)?);
                Request::Resolve { id, saga: name, step, resolution: u.arbitrary()? }
            }
            _ => Request::Forget { id, saga },
        })
    }
}

impl Subject for OneParticipant {
    type Machine = Participant;
    answers_by_id!(Request::{Begin, Cancel, Resolve, Forget} => Notice::{Accepted, Refused});

    fn arbitrary(u: &mut Unstructured<'_>) -> Drawn<Self> {
        let plans: Vec<_> = (1..=u.int_in_range(1..=2)?).map(|_| arbitrary_plan(u)).collect::<Drawn<_>>()?;
        let shift = u.int_in_range(0..=2)?;
        let plans = plans.into_iter().map(|plan| {
            plan.map_steps(|(at, step)| step.service = (step.service + at as u64 * shift) % (NODES - 1))
        });
        let definitions: Vec<_> =
            plans.enumerate().filter_map(|(place, plan)| plan.define(place, 1).ok()).collect();
        let me = NodeId(u.int_in_range(0..=NODES - 1)?);
        let mut config = Config::new(ClusterId(1), (0..NODES).map(NodeId), definitions);
        pick::limits(u, [&mut config.max_sagas, &mut config.max_input_bytes])?;
        if config.max_sagas < 16 {
            config.set_max_log_entries(config.max_sagas as u64 * 2 * NODES + u.int_in_range(0..=4)?);
        }
        Ok(Self { member: Member { me, config: Arc::new(config) } })
    }

    fn node(&self) -> (NodeId, Member) {
        (self.member.me, self.member.clone())
    }

    fn arbitrary_input(
        &self,
        machine: &Participant,
        u: &mut Unstructured<'_>,
    ) -> Drawn<InputOf<Participant>> {
        Ok(match u.int_in_range(0..=15)? {
            0 => u.arbitrary()?,
            1 => Input::Start,
            2 => {
                let (saga, step) = (Self::any_name(machine, u)?, StepId(u.int_in_range(0..=STEPS)?));
                Input::Timer(Timer::Step { saga, step })
            }
            3 => Input::Timer(Timer::Resend { saga: Self::any_name(machine, u)? }),
            4 => Input::Timer(Timer::Deadline { saga: Self::any_name(machine, u)? }),
            5..=7 => Input::Request(self.any_request(machine, u)?),
            8..=10 => Input::Request(Request::Answer(Self::any_answer(machine, u)?)),
            _ => {
                let from = pick::known(u, &self.member.config.nodes)?;
                Input::Message { from, message: self.any_message(machine, u)? }
            }
        })
    }

    fn check_invariants(&self, machine: &Participant) -> Result<(), String> {
        Ok(machine.check()?)
    }

    fn role(&self, machine: &Participant) -> String {
        let back = machine.sagas().any(|(_, standing)| standing.facts.is_compensating());
        let ended = machine.sagas().any(|(name, _)| machine.end(name).is_some());
        let role = match (machine.sagas().len(), back, ended) {
            (0, ..) => "idle",
            (_, _, true) => "ended",
            (_, true, _) => "going back",
            _ => "going forward",
        };
        role.to_owned()
    }
}
