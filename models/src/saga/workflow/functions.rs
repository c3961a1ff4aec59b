//! Checks the engine together with the real `CallTable`, as `driver::sagas` combines them. The user's
//! function for a call may have to wait for a thread, and may keep running after the call has timed out.
//!
//! The step's timeout is zero, so the engine's timer may fail a call at any moment although the clock stands still.
//!
//! In this world, a crash of the engine models a loss of leadership: the process survives, and its functions
//! keep running.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use quorate::durable::RecoverError;
use quorate::id::NodeId;
use quorate::internal::saga::{AfterCall, Beginning, CallTable};
use quorate::ledger::Output;
use quorate::saga::workflow::{Call, Command, Engine, Notice, Request, Returned, Status, WallTime};
use quorate::time::Time;
use serde::{Deserialize, Serialize};

use super::WorkflowSpec;
use crate::support::staged::{Act, Staged};
use crate::support::waivers;
use quorate_check::node::ImageOf;
use quorate_check::spec::{Event, Observation, Property, Spec, Waiver, ensure};
use quorate_check::world::World;

const EXCLUSIVE: &str = "the functions of a step never overlap";
const ONE_ANSWER: &str = "a call is answered at most once";
const NO_LATE_BEGIN: &str = "a function never begins after its call was answered or cancelled";
/// While a call is unanswered, some function is queued or running. So no call waits for a lock that nobody
/// will release.
const NO_IDLE_WAIT: &str = "a call waits only for a function that has not ended";
/// A call that waits in vain for a running function of its step counts as failed. One that merely got no
/// thread is returned as `NotBegun`, which costs no attempt.
const FREE_WAIT: &str = "a timeout costs an attempt exactly if a function of the step runs";
/// Otherwise a slow disk could use up the attempts of a step whose function has never run.
const TIMED_FROM_DELIVERY: &str = "a call times out only after the application has received it";
const ABANDONED: &str = "a call is answered or abandoned before the next call of its step";

/// How often a call may expire without having got a thread. That costs no attempt, so without a bound it
/// could repeat for ever.
const MAX_WITHDRAWN: u8 = 1;

/// A workflow of one step.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct FunctionsSpec(pub(super) WorkflowSpec);

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Step {
    /// The oldest command reaches the engine.
    Send(Command),
    /// A thread takes the function of the call with this number.
    Begin(u32),
    End {
        number: u32,
        has_failed: bool,
    },
    /// A call has waited too long for its function to begin.
    TimeOut,
}

impl Act<Engine> for Step {
    fn into_request(self) -> Option<Request> {
        if let Self::Send(command) = self { Some(Request { now: WallTime(0), command }) } else { None }
    }
}

waivers::without_symmetry!(Step);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    table: CallTable,
    has_started: bool,
    commands: VecDeque<Command>,
    /// The functions that wait for a thread, and those that run.
    queued: Vec<Call>,
    running: Vec<Call>,
    /// The numbers of the calls that the engine waits for.
    unanswered: BTreeSet<u32>,
    /// The number of the latest call that the application has received.
    latest: u32,
    /// The number of calls that have expired without a thread.
    withdrawn: u8,
}

waivers::without_symmetry!(History);

fn remove(calls: &mut Vec<Call>, number: u32) -> Option<Call> {
    calls.iter().position(|call| call.number == number).map(|at| calls.remove(at))
}

impl History {
    fn take(&mut self, step: &Step) -> Result<(), &'static str> {
        match *step {
            Step::Send(_) => drop(self.commands.pop_front()),
            Step::Begin(number) => {
                let Some(call) = remove(&mut self.queued, number) else { return Ok(()) };
                if self.table.begin(&call, Time::ZERO) == Beginning::Closed {
                    return self.end(&call, None);
                }
                ensure(self.unanswered.contains(&number), NO_LATE_BEGIN)?;
                ensure(self.running.is_empty(), EXCLUSIVE)?;
                self.running.push(call);
            }
            Step::End { number, has_failed } => {
                let Some(call) = remove(&mut self.running, number) else { return Ok(()) };
                let result = if has_failed { Returned::Failed("".into()) } else { Returned::Done([].into()) };
                self.end(&call, Some(result))?;
            }
            Step::TimeOut => {
                for (call, returned) in self.table.expire(Time::ZERO) {
                    let is_withdrawn = matches!(returned, Returned::NotBegun(_));
                    ensure(is_withdrawn == self.running.is_empty(), FREE_WAIT)?;
                    self.withdrawn += u8::from(is_withdrawn);
                    self.answer(&call, returned)?;
                }
            }
        }
        Ok(())
    }

    fn end(&mut self, call: &Call, result: Option<Returned>) -> Result<(), &'static str> {
        match self.table.end(call, result) {
            AfterCall::Answer(returned) => self.answer(call, returned)?,
            AfterCall::Start(next) => self.queued.push(next),
            AfterCall::Nothing => {}
        }
        Ok(())
    }

    fn answer(&mut self, call: &Call, returned: Returned) -> Result<(), &'static str> {
        self.commands.push_back(call.answer(returned));
        ensure(self.unanswered.remove(&call.number), ONE_ANSWER)
    }
}

impl Spec for FunctionsSpec {
    type Machine = Staged<Engine, Step>;
    type History = History;

    fn nodes(&self) -> usize {
        1
    }

    fn recover(
        &self,
        node: NodeId,
        disk: &ImageOf<Self>,
        applied: u64,
    ) -> Result<Self::Machine, RecoverError> {
        self.0.recover(node, disk, applied).map(Staged::new)
    }

    fn check_durable_state(&self, engine: &Self::Machine, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        self.0.check_durable_state(&engine.0, disk)
    }

    fn requests(&self, world: &World<Self>, _: NodeId, steps: &mut Vec<Step>) {
        let history = world.history();
        steps.extend(history.commands.front().cloned().map(Step::Send));
        steps.extend(history.queued.iter().map(|call| Step::Begin(call.number)));
        for call in &history.running {
            steps.extend([false, true].map(|has_failed| Step::End { number: call.number, has_failed }));
        }
        if !history.running.is_empty() || history.withdrawn < MAX_WITHDRAWN {
            steps.extend(history.table.next_deadline().map(|_| Step::TimeOut));
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Result<(), &'static str> {
        if let Event::Requested(step) = seen.event {
            history.take(step)?;
            if *step == Step::Send(Command::Tick) && seen.before.0.running_calls() > 0 {
                let calls = seen.before.0.sagas().map(|saga| saga.steps[0].calls).next();
                let has_failed = !seen.before.0.sagas().eq(seen.after.0.sagas());
                ensure(!has_failed || calls == Some(history.latest), TIMED_FROM_DELIVERY)?;
            }
        }
        if !core::mem::replace(&mut history.has_started, true) {
            history.commands.extend(self.0.script.iter().cloned());
        }
        for output in seen.outputs {
            match output {
                Output::Notify(Notice::Call(call)) => {
                    ensure(history.unanswered.is_empty(), ABANDONED)?;
                    history.unanswered.insert(call.number);
                    history.latest = call.number;
                    if history.table.submit(call, Time::ZERO, Duration::ZERO) {
                        history.queued.push(call.clone());
                    }
                }
                Output::Notify(Notice::Abandon { call, .. }) => {
                    history.unanswered.remove(&call.number);
                    history.table.abandon(call);
                }
                Output::Notify(Notice::TimeWanted) if !history.commands.contains(&Command::Tick) => {
                    history.commands.push_back(Command::Tick);
                }
                _ => {}
            }
        }
        if matches!(seen.event, Event::Crashed) {
            history.table.cancel_all();
            history.unanswered.clear();
        }
        let has_function = !history.queued.is_empty() || !history.running.is_empty();
        ensure(history.unanswered.is_empty() || has_function, NO_IDLE_WAIT)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let overtaken = Property::sometimes("a function outlives its call", |world: &World<Self>| {
            let History { running, unanswered, .. } = world.history();
            running.iter().any(|call| unanswered.iter().any(|later| *later > call.number))
        });
        let compensated = Property::sometimes("a workflow is compensated", |world: &World<Self>| {
            world
                .machines()
                .flat_map(|engine| engine.0.sagas())
                .any(|saga| saga.status(true) == Status::Compensated)
        });
        let observed =
            [EXCLUSIVE, ONE_ANSWER, NO_LATE_BEGIN, NO_IDLE_WAIT, FREE_WAIT, TIMED_FROM_DELIVERY, ABANDONED]
                .map(Property::observed);
        observed.into_iter().chain([overtaken, compensated]).collect()
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::TIMED
    }
}
