//! A trip books a room through a child saga, and then charges. The child has a deadline, a caller may cancel
//! either saga, and a restart deploys a new version of the child. Ended sagas move to the archive immediately.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate::durable::{Recover, RecoverError};
use quorate::id::{NodeId, RequestId};
use quorate::ledger::Output;
use quorate::saga::Kind::Compensatable;
use quorate::saga::workflow::{
    Call, Command, Engine, Notice, Plan, Request, Returned, Status, WallTime, Work, Workflow,
};
use quorate::saga::{Action, SagaId, StepId, Version};
use quorate_check::check::{Level, by_level};
use quorate_check::node::ImageOf;
use quorate_check::spec::{Event, Observation, Property, Spec, Waiver, ensure};
use quorate_check::world::{Limits, World};

use super::worlds::{Line, PIVOT, UNDOABLE, chain, crashes};
use super::{TICK, WorkflowSpec, retained};
use crate::support::waivers;

const ONE_CHILD: &str = "a step starts one child";
const KEEPS_RESULT: &str = "a parent never goes on with the result of a child that is undone";
const UNDOES_CHILD: &str = "a compensated parent leaves no effect of its child";
const FAMILY_ENDS: &str = "a family ends once its calls are answered";

const CHILD_PLAN: &str = "stay";
const STAY: StepId = StepId(0);
const CANCEL_CHILD: RequestId = RequestId(2);

#[derive(Clone, Debug)]
pub(super) struct ChildrenSpec(WorkflowSpec);

/// What the application, the hotel and the bank have done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Travel {
    clock: u64,
    needs_tick: bool,
    has_crashed: bool,
    sent: BTreeSet<RequestId>,
    /// The possible answers to the running calls.
    answers: Vec<Command>,
    /// The child that has called the hotel.
    child: Option<SagaId>,
    room: HotelRoom,
    may_be_charged: bool,
}

waivers::without_symmetry!(Travel);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum HotelRoom {
    #[default]
    Free,
    Requested,
    Booked,
    Releasing,
    Released,
}

pub(super) fn world(level: Level) -> (ChildrenSpec, Limits) {
    let spec = chain(&[(Compensatable, Work::Child), PIVOT], &[Line::Start("a", 0), Line::Cancel]);
    (ChildrenSpec(spec), crashes(by_level(level, 1, 2, 3)))
}

impl Travel {
    fn on_request(&mut self, Request { now, command }: &Request) {
        self.clock = now.0;
        self.needs_tick = false;
        self.sent.extend(command.id());
        let Command::Answer { saga, returned, .. } = command else { return };
        self.answers.retain(|other| !matches!(other, Command::Answer { saga: its, .. } if its == saga));
        match (self.child == Some(*saga), returned, self.room) {
            (true, Returned::Done(_), HotelRoom::Releasing) => self.room = HotelRoom::Released,
            (true, Returned::Done(_), _) => self.room = HotelRoom::Booked,
            (true, _, _) => self.room = HotelRoom::Free,
            (false, Returned::Refused(_), _) => self.may_be_charged = false,
            (false, _, _) => {}
        }
    }

    fn on_call(&mut self, call: &Call) -> Result<(), &'static str> {
        let is_child = call.saga.parent_key().is_some();
        if !is_child && call.step == STAY {
            let version = Version(1 + u32::from(self.has_crashed));
            let child =
                Returned::Child { name: CHILD_PLAN.into(), version, input: [].into(), items: Vec::new() };
            self.answers.push(call.answer(child));
            return Ok(());
        }
        self.answers.push(call.answer(Returned::Done([].into())));
        // A repeated booking cannot be refused, because its first call may have had the effect.
        if !is_child || call.number == 1 {
            self.answers.push(call.answer(Returned::Refused("".into())));
        }
        if !is_child {
            self.may_be_charged = true;
            return ensure(self.room == HotelRoom::Booked, KEEPS_RESULT);
        }
        self.room = if call.action == Action::Undo { HotelRoom::Releasing } else { HotelRoom::Requested };
        ensure(*self.child.get_or_insert(call.saga.id) == call.saga.id, ONE_CHILD)?;
        ensure(!self.may_be_charged, KEEPS_RESULT)
    }

    fn on_end(&self, parent: &Workflow) -> Result<(), &'static str> {
        match parent.status(true) {
            Status::Completed => ensure(self.room == HotelRoom::Booked, KEEPS_RESULT),
            Status::Compensated => {
                ensure(matches!(self.room, HotelRoom::Free | HotelRoom::Released), UNDOES_CHILD)
            }
            _ => Ok(()),
        }
    }
}

impl Spec for ChildrenSpec {
    type Machine = Engine;
    type History = Travel;

    fn nodes(&self) -> usize {
        1
    }

    fn recover(&self, _: NodeId, disk: &ImageOf<Self>, applied: u64) -> Result<Engine, RecoverError> {
        let mut member = self.0.member(&self.0.steps)?;
        let config = Arc::make_mut(&mut member.config);
        for version in [1, 2].map(Version) {
            let plan = Plan::new(CHILD_PLAN, version, Some(TICK), chain(&[UNDOABLE], &[]).steps);
            config.plans.push(plan.map_err(RecoverError::config)?);
        }
        config.set_sagas_per_block(1);
        // The parent takes the only slot, and its child must start all the same.
        config.max_sagas = 1;
        Engine::recover(member, disk, applied)
    }

    fn check_durable_state(&self, engine: &Engine, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        engine.check_durable_state(disk)
    }

    fn requests(&self, world: &World<Self>, _: NodeId, requests: &mut Vec<Request>) {
        // The other worlds cover requests that arrive before an fsync.
        if world.nodes().iter().any(|node| node.ledger.has_pending()) {
            return;
        }
        let travel = world.history();
        let child = world.machines().flat_map(Engine::sagas).find(|saga| saga.parent_key().is_some());
        let cancel = child.map(|child| Command::Cancel { id: CANCEL_CHILD, key: Arc::clone(&child.key) });
        let script = self.0.script.iter().cloned().chain(cancel);
        let unsent = script.filter(|command| command.id().is_some_and(|id| !travel.sent.contains(&id)));
        let commands: Vec<_> = unsent.chain(travel.answers.iter().cloned()).collect();
        // The child's deadline passes, either with a tick or unnoticed before another command.
        if child.is_some() && travel.clock == 0 {
            let later = commands.iter().cloned().chain([Command::Tick]);
            requests.extend(later.map(|command| Request { now: WallTime(1), command }));
        }
        let commands = commands.into_iter().chain(travel.needs_tick.then_some(Command::Tick));
        requests.extend(commands.map(|command| Request { now: WallTime(travel.clock), command }));
    }

    fn observe(&self, seen: &Observation<'_, Self>, travel: &mut Travel) -> Result<(), &'static str> {
        if let Event::Requested(request) = seen.event {
            travel.on_request(request);
            ensure(retained(seen.after).filter(|saga| saga.parent_key().is_some()).count() <= 1, ONE_CHILD)?;
            ensure(seen.after.running_calls() > 0 || seen.after.open_sagas() == 0, FAMILY_ENDS)?;
        }
        for output in seen.outputs {
            match output {
                Output::Notify(Notice::Call(call)) => travel.on_call(call)?,
                Output::Notify(Notice::Settled(saga)) if saga.parent_key().is_none() => {
                    travel.on_end(saga)?;
                }
                _ => {}
            }
        }
        if matches!(seen.event, Event::Crashed) {
            travel.answers.clear();
            travel.needs_tick = true;
            travel.has_crashed = true;
        }
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = Vec::from([ONE_CHILD, KEEPS_RESULT, UNDOES_CHILD, FAMILY_ENDS].map(Property::observed));
        all.extend([
            Property::always("an engine is consistent", |world: &World<Self>| {
                world.machines().all(|engine| engine.check().is_ok())
            }),
            Property::sometimes(
                "a parent completes after the deadline of its child",
                |world: &World<Self>| {
                    has_parent(world, |saga| {
                        saga.status(true) == Status::Completed && saga.ended_at > Some(WallTime(0))
                    })
                },
            ),
            Property::sometimes(
                "a parent undoes a child that had done all its steps",
                |world: &World<Self>| {
                    has_parent(world, |saga| {
                        saga.status(true) == Status::Compensated && saga.steps[0].result.is_some()
                    })
                },
            ),
        ]);
        all
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::TIMED
    }
}

fn has_parent(world: &World<ChildrenSpec>, holds: fn(&Workflow) -> bool) -> bool {
    world.machines().flat_map(retained).any(|saga| saga.parent_key().is_none() && holds(&saga))
}
