//! The model of a workflow engine on one node. Its application may answer each call in any way that the world
//! allows, and sends the commands of a *script*, each at most once and in any order.

// | file | concern |
// |---|---|
// | `properties.rs` | the ghost state and the safety properties |
// | `functions.rs` | the application's side: functions that outlive their timeouts |
// | `scheduling.rs` | lanes, items and the archive; liveness |
// | `children.rs` | a parent and its child |
// | `polling.rs` | steps that answer "not yet", and their wakes |
// | `wrong_clock.rs` | a wall clock that is set back |
// | `on_raft.rs` | the engine on two replicas |
// | `gateway.rs` | requests at either replica, and a change of the leader |
// | `worlds.rs` | the worlds and their scripts |
// | `check.rs`, `plan_spec.rs`, `plan_history.rs` | a user's plan: the call in a test, its world, and its ghost state |
// | `fuzz.rs` | fuzz targets: one engine with arbitrary inputs or disks, and a whole world |

#[cfg(feature = "saga")]
pub(super) mod check;
#[cfg(feature = "saga")]
mod children;
#[cfg(feature = "saga")]
mod functions;
#[cfg(feature = "saga")]
pub mod fuzz;
#[cfg(feature = "saga")]
mod gateway;
#[cfg(feature = "saga")]
mod on_raft;
#[cfg(feature = "saga")]
mod plan_history;
#[cfg(feature = "saga")]
mod plan_spec;
mod polling;
mod properties;
#[cfg(feature = "saga")]
mod scheduling;
pub(crate) mod worlds;
#[cfg(feature = "saga")]
mod wrong_clock;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use quorate::durable::{IDENTITY, Recover, RecoverError};
use quorate::id::{ClusterId, NodeId};
use quorate::saga::workflow::{
    Command, Config, Engine, Member, Plan, PlanStep, Request, Returned, Status, WallTime, Workflow,
};
use quorate::saga::{Action, StepId, Version};
use serde::{Deserialize, Serialize};

use quorate_check::node::ImageOf;
use quorate_check::spec::{Observation, Property, Spec, Waiver};
use quorate_check::world::World;

use crate::support::waivers;

pub use properties::History;
#[cfg(feature = "saga")]
pub(super) use worlds::add_worlds;

/// The name of the only plan, unless the script names another.
const NAME: &str = "plan";
/// A world whose plan has this name also lets calls answer `Unreadable` or `Unstorable`. We use the name as a
/// switch because [`WorkflowSpec`] has only public fields, so adding one would break the struct literals of
/// users.
const BAD_VALUES: &str = "plan with bad values";
/// The unit of time. Durations are small multiples of it.
const TICK: Duration = Duration::from_nanos(1);
/// The result that the application returns when it answers a call from before a restart. Other results are
/// normally the numbers of their calls, so a saga that stores this one has accepted a stale answer.
const STALE: u8 = 99;

/// An engine with one plan, and what its application may do.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct WorkflowSpec {
    /// The steps of the plan.
    pub steps: Vec<PlanStep>,
    /// The deadline of a saga.
    pub deadline: Option<Duration>,
    /// The steps that are deployed at a restart, under the same name and version.
    pub changed_steps: Option<Vec<PlanStep>>,
    /// Commands that are sent at most once each, at any time. The id of each is its position.
    /// A step with a [wake](Command::wake) here may answer "not yet" once, and so may its compensation.
    pub script: Vec<Command>,
    /// The latest time.
    pub max_time: u64,
    /// The retention, if it can pass.
    pub retention: Option<Duration>,
    /// As [`Config::max_restarts`].
    pub max_restarts: u16,
    /// As [`Config::max_calls`].
    pub max_calls: usize,
    /// Whether calls may fail with an unknown outcome.
    pub failures: bool,
    /// Whether calls may be refused.
    pub refusals: bool,
    /// Whether a call of an earlier run may still be answered.
    pub stale_answers: bool,
    /// Whether the log retains events. Otherwise it is compacted in each step, which merges many states.
    pub long_log: bool,
    /// Whether a saga must be completed, compensated and given up in some run.
    pub expect: [bool; 3],
}

impl WorkflowSpec {
    /// The name and the version in the script's first `Command::Start`. The model deploys `steps` as the plan
    /// with that name and version.
    fn started_plan(&self) -> Option<(&str, Version)> {
        self.script.iter().find_map(|command| match command {
            Command::Start { name, version, .. } => Some((&**name, *version)),
            _ => None,
        })
    }

    fn has_bad_values(&self) -> bool {
        self.started_plan().is_some_and(|(name, _)| name == BAD_VALUES)
    }

    /// The commands that the application may send next: those of the script that it has not sent yet, and
    /// every allowed answer to every running call.
    fn commands(&self, history: &History) -> Vec<Command> {
        let unsent = self.script.iter().filter(|command| !history.has_sent(command));
        let mut commands: Vec<Command> = unsent.cloned().collect();
        for call in &history.open {
            commands.push(call.answer(Returned::Done([call.number.to_le_bytes()[0]].into())));
            let true_result = true_result(&self.steps, call.step).filter(|_| call.action == Action::Do);
            commands.extend(true_result.map(|result| call.answer(Returned::Done(result))));
            commands.extend(self.failures.then(|| call.answer(Returned::Failed("".into()))));
            commands.extend(self.refusals.then(|| call.answer(Returned::Refused("".into()))));
            if history.polls.allows(self, call.step, call.action) {
                commands.push(call.answer(Returned::NotYet(polling::PAUSE)));
            }
            if self.has_bad_values() {
                let unreadable = |has_begun| Returned::Unreadable { reason: "".into(), has_begun };
                let answers = [unreadable(false), unreadable(true), Returned::Unstorable("".into())];
                commands.extend(answers.map(|returned| call.answer(returned)));
            }
        }
        let stale = history.stale.iter().filter(|call| call.action == Action::Do);
        commands.extend(stale.map(|call| call.answer(Returned::Done([STALE].into()))));
        commands
    }

    fn member(&self, steps: &[PlanStep]) -> Result<Member, RecoverError> {
        let (name, version) = self.started_plan().unwrap_or((NAME, Version(1)));
        let plan = Plan::new(name, version, self.deadline, steps.to_vec()).map_err(RecoverError::config)?;
        let mut config = Config::new(ClusterId(1), vec![plan], 7);
        config.retention = self.retention.unwrap_or(config.retention);
        (config.max_restarts, config.max_calls) = (self.max_restarts, self.max_calls);
        config.set_log_entries_per_saga(u64::from(self.long_log));
        Ok(Member { me: NodeId(0), config: Arc::new(config) })
    }
}

impl Spec for WorkflowSpec {
    type Machine = Engine;
    type History = History;

    fn nodes(&self) -> usize {
        1
    }

    fn recover(&self, _: NodeId, disk: &ImageOf<Self>, applied: u64) -> Result<Engine, RecoverError> {
        let changed = self.changed_steps.as_ref().filter(|_| disk.get(IDENTITY).is_some());
        Engine::recover(self.member(changed.unwrap_or(&self.steps))?, disk, applied)
    }

    fn check_durable_state(&self, engine: &Engine, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        engine.check_durable_state(disk)
    }

    fn requests(&self, world: &World<Self>, _: NodeId, requests: &mut Vec<Request>) {
        let history = world.history();
        let mut commands = self.commands(history);
        // Let time advance with any command, not only with a tick, so that a command can arrive after a
        // deadline that the engine has not noticed yet.
        if history.clock < self.max_time {
            let later = commands.iter().cloned().chain([Command::Tick]);
            requests.extend(later.map(|command| Request { now: WallTime(history.clock + 1), command }));
        }
        commands.extend(history.needs_tick.then_some(Command::Tick));
        requests
            .extend(commands.into_iter().map(|command| Request { now: WallTime(history.clock), command }));
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Result<(), &'static str> {
        history.observe(self, seen)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        self.engine_properties()
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::TIMED
    }
}

impl WorkflowSpec {
    /// The safety properties of the engine, and the outcomes that the world must reach. Another spec can use
    /// them too, as long as its `observe` calls the one of [`History`].
    fn engine_properties<S: Spec<Machine = Engine>>(&self) -> Vec<Property<S>> {
        let ends = [
            Property::sometimes("a workflow is completed", |world| has_end(world, Status::Completed)),
            Property::sometimes("a workflow is compensated", |world| has_end(world, Status::Compensated)),
            Property::sometimes("a workflow is given up", |world| has_end(world, Status::GivenUp)),
        ];
        let ends =
            ends.into_iter().zip(self.expect).filter_map(|(end, is_expected)| is_expected.then_some(end));
        let valid = Property::always("an engine is consistent", |world: &World<S>| {
            world.machines().all(|engine| engine.check().is_ok())
        });
        let starts = Property::sometimes("a workflow starts", |world: &World<S>| {
            world.machines().any(|engine| engine.sagas().next().is_some())
        });
        properties::ALL.into_iter().map(Property::observed).chain([valid, starts]).chain(ends).collect()
    }
}

/// A result for `step` that a later step's condition treats as true. `None` if no condition tests `step`.
fn true_result(steps: &[PlanStep], step: StepId) -> Option<Arc<[u8]>> {
    let mut conditions = steps.iter().filter_map(|later| later.condition.as_ref());
    conditions.find(|condition| condition.step == step)?.true_results.first().cloned()
}

/// All sagas that the engine keeps, including the archived ones.
fn retained(engine: &Engine) -> impl Iterator<Item = Cow<'_, Workflow>> {
    engine.sagas().map(Cow::Borrowed).chain(engine.archived_sagas().map(Cow::Owned))
}

fn has_end<S: Spec<Machine = Engine>>(world: &World<S>, status: Status) -> bool {
    world.machines().flat_map(retained).any(|saga| saga.status(true) == status)
}
