//! The worlds of the workflow engine. Each is a small plan with a script of commands, and exercises one
//! feature. Where a world allows crashes, they may happen between any two records.

use std::time::Duration;

use quorate::id::RequestId;
use quorate::saga::Kind::{self, Compensatable, Pivot, Retriable};
use quorate::saga::workflow::{Command, PlanStep, Remedy, StepCondition, Work};
use quorate::saga::{StepId, Version};
use quorate::time::Delay;

use super::{BAD_VALUES, NAME, TICK, WorkflowSpec};
#[cfg(feature = "saga")]
use super::{children, functions::FunctionsSpec, scheduling, wrong_clock};
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::world::Limits;

/// Adds the workflow worlds to `protocol`, which already has the worlds of orchestrators.
#[cfg(feature = "saga")]
#[cfg_attr(fuzzing, inline)]
pub(in crate::saga) fn add_worlds(protocol: Protocol) -> Protocol {
    let protocol = protocol.world(
        "gateway",
        "a caller at either of two nodes, and a change of the leader",
        super::gateway::world,
    );
    protocol
        .world("results", "a workflow's results, with failures, a cancellation and late answers", results)
        .world("keys", "a key that is started again, before and after its retention", keys)
        .world("waits", "a request that waits until its saga has ended or is stuck", waits)
        .world("restarts", "parallel steps and compensations that crash their process", restarts)
        .world("signals", "a sleep, then two signals that race with their deadline", signals)
        .world("skipped-signal", "a signal that arrives before a condition skips its step", skipped_signal)
        .world("giving-up", "an operator who gives up a compensation, a pivot or a later step", giving_up)
        .world("changed-plan", "a workflow whose steps are renamed at a restart", changed_plan)
        .world("bad-values", "values that cannot be read, and results that cannot be stored", bad_values)
        .world("drain", "a graceful stop while steps run", drain)
        .world(
            "functions",
            "functions that wait for a thread, and outlive a timeout or a leadership",
            functions,
        )
        .world("at-most-once", "a step that is never repeated, and a stop that it outlasts", at_most_once)
        .world("lanes", "a pivot with a concurrency and a rate, cancelled while it waits", scheduling::lanes)
        .world(
            "polling",
            "a step and a compensation that answer \"not yet\", and a wake",
            scheduling::polling,
        )
        .world("torn-pause", "a pivot that polls, and a crash between its events", scheduling::torn_pause)
        .world("imported", "a waiting pivot that another system may have called", scheduling::imported)
        .world("items", "a step for each item, which an earlier result may skip", scheduling::items)
        .world(
            "archive",
            "a saga that moves to the archive, and whose key is used again",
            scheduling::archive,
        )
        .world("children", "a parent, and a child with a deadline; either is cancelled", children::world)
        .world("wrong-clock", "a clock that is set back during a sleep and a backoff", wrong_clock::world)
        .world(
            "workflow-on-raft",
            "a workflow on two replicas, either of which may lead",
            super::on_raft::world,
        )
        .liveness("workflow-settles", "a workflow that only its own alarms wake", scheduling::settles)
        .liveness("hung-service", "a step that is never answered, beside another", scheduling::hung_service)
        .standard("workflow", "a workflow with all faults and a log that retains its events", general)
}

/// A shorthand for one command of a script. It refers to steps by their position in the plan.
#[derive(Clone, Debug)]
pub(super) enum Line {
    Start(&'static str, u8),
    Cancel,
    Signal(u8, u8),
    Wake(u8),
    Resolve(u8, Remedy),
}

use Line::{Cancel, Resolve, Signal, Start, Wake};

/// A model whose steps run one after another, with no backoff, and with more attempts than crashes can use up.
/// All commands of `script` except `Start` address the saga with the key `a`.
pub(super) fn chain(steps: &[(Kind, Work)], script: &[Line]) -> WorkflowSpec {
    let steps = (0_u8..).zip(steps).map(|(at, (kind, work))| {
        let after = at.checked_sub(1).map(StepId).into_iter().collect();
        let mut step = PlanStep::new(&at.to_string(), *kind, *work, after);
        (step.policy.max_attempts, step.policy.max_undo_attempts, step.policy.backoff) =
            (5, 5, Duration::ZERO);
        step
    });
    let script = (0..).map(RequestId).zip(script).map(|(id, line)| command(id, line.clone()));
    let (steps, script) = (steps.collect(), script.collect());
    WorkflowSpec { steps, script, max_restarts: 4, max_calls: 2, ..WorkflowSpec::default() }
}

/// Lets calls fail. To keep the world small, each step and each compensation then has one attempt.
pub(super) fn with_failures(mut spec: WorkflowSpec) -> WorkflowSpec {
    for step in &mut spec.steps {
        step.policy.max_attempts = 1;
        step.policy.max_undo_attempts = 1;
    }
    WorkflowSpec { failures: true, ..spec }
}

pub(super) fn command(id: RequestId, line: Line) -> Command {
    let key = "a".into();
    match line {
        Start(key, input) => Command::Start {
            id,
            key: key.into(),
            name: NAME.into(),
            version: Version(1),
            input: [input].into(),
        },
        Cancel => Command::Cancel { id, key },
        Signal(step, value) => Command::Signal {
            id,
            key,
            step: step.to_string().into(),
            value: [value].into(),
            unfit: Vec::new(),
        },
        Wake(step) => Command::wake(id, key, &step.to_string()),
        Resolve(step, remedy) => {
            Command::Resolve { id, key, step: step.to_string().into(), remedy, unfit: Vec::new() }
        }
    }
}

pub(super) fn crashes(crashes: u64) -> Limits {
    Limits::faults(0, crashes, 0)
}

pub(super) const UNDOABLE: (Kind, Work) = (Compensatable, Work::Call);
pub(super) const PIVOT: (Kind, Work) = (Pivot, Work::Call);

/// Checks that a result, once reported, survives crashes and reaches later steps and the compensation, and
/// that an answer from before a restart is ignored. A crash repeats the first step, which has two attempts,
/// but not the pivot.
pub(crate) fn results(level: Level) -> (WorkflowSpec, Limits) {
    let mut spec = with_failures(chain(&[UNDOABLE, PIVOT], &[Start("a", 0), Cancel]));
    spec.steps.iter_mut().take(1).for_each(|step| step.policy.max_attempts = 2);
    let expect = [true, true, false];
    (WorkflowSpec { refusals: true, stale_answers: true, expect, ..spec }, crashes(by_level(level, 1, 2, 3)))
}

/// Runs the engine with the real `CallTable`. The step has two attempts, so a retry can meet a function that
/// has timed out but is still running.
#[cfg(feature = "saga")]
fn functions(level: Level) -> (FunctionsSpec, Limits) {
    let mut spec = with_failures(chain(&[UNDOABLE], &[Start("a", 0)]));
    spec.steps[0].policy.max_attempts = 2;
    spec.steps[0].policy.timeout = Delay::exactly(Duration::ZERO);
    (FunctionsSpec(spec), crashes(by_level(level, 1, 2, 3)))
}

/// Starts the same key with two different inputs. The second must conflict during the retention period, and
/// get a fresh id after it.
fn keys(level: Level) -> (WorkflowSpec, Limits) {
    let spec = chain(&[PIVOT], &[Start("a", 0), Start("a", 1)]);
    let (retention, max_time) = (Some(TICK), by_level(level, 1, 2, 3));
    let spec = WorkflowSpec { retention, max_time, long_log: true, expect: [true, false, false], ..spec };
    (spec, crashes(by_level(level, 1, 2, 2)))
}

/// A request waits for a saga that completes, is cancelled, or gets stuck and is given up.
fn waits(level: Level) -> (WorkflowSpec, Limits) {
    let mut spec = with_failures(chain(&[UNDOABLE], &[Start("a", 0), Cancel, Resolve(0, Remedy::GiveUp)]));
    spec.script.push(Command::Wait { id: RequestId(3), key: "a".into() });
    (WorkflowSpec { expect: [true; 3], ..spec }, crashes(by_level(level, 0, 1, 2)))
}

/// Two parallel steps and enough crashes to reach `max_restarts`, to check that limit and that steps
/// suspected of crashing run one at a time.
fn restarts(level: Level) -> (WorkflowSpec, Limits) {
    let mut spec = chain(&[UNDOABLE, UNDOABLE], &[Start("a", 0)]);
    spec.steps.iter_mut().for_each(|step| step.after.clear());
    (
        WorkflowSpec { max_restarts: 2, refusals: true, expect: [true, true, false], ..spec },
        crashes(by_level(level, 2, 4, 5)),
    )
}

/// Two different signals race with each other and with their deadline. Exactly one of the three may win, and
/// crashes must not move the end of a wait.
fn signals(level: Level) -> (WorkflowSpec, Limits) {
    let steps = [(Compensatable, Work::Sleep(TICK)), (Compensatable, Work::Signal(TICK))];
    let spec = chain(&steps, &[Start("a", 0), Signal(1, 1), Signal(1, 2)]);
    let spec = WorkflowSpec { max_time: by_level(level, 2, 3, 3), expect: [true, true, false], ..spec };
    (spec, crashes(by_level(level, 1, 2, 3)))
}

/// The first step's result decides whether the saga waits for a signal, and the signal decides whether the
/// pivot runs. If the wait is skipped, a signal that arrived early must be discarded, and must not make the
/// pivot run.
fn skipped_signal(level: Level) -> (WorkflowSpec, Limits) {
    const TRUE: u8 = u8::MAX;
    let only_if = |step| Some(StepCondition::new(StepId(step), vec![[TRUE].into()]));
    let steps = [UNDOABLE, (Compensatable, Work::Signal(TICK)), PIVOT];
    let mut spec = chain(&steps, &[Start("a", 0), Signal(1, TRUE)]);
    spec.steps[0].lacks_undo = true;
    spec.steps[1].condition = only_if(0);
    spec.steps[2].condition = only_if(1);
    let spec = WorkflowSpec { deadline: Some(TICK), max_time: 1, expect: [true, true, false], ..spec };
    (spec, crashes(by_level(level, 1, 2, 3)))
}

/// Any step may get stuck and be given up. The end of the saga must still name every effect that may remain.
fn giving_up(level: Level) -> (WorkflowSpec, Limits) {
    let script =
        [Start("a", 0), Resolve(0, Remedy::GiveUp), Resolve(1, Remedy::GiveUp), Resolve(2, Remedy::GiveUp)];
    let spec = chain(&[UNDOABLE, PIVOT, (Retriable, Work::Call)], &script);
    (WorkflowSpec { expect: [true; 3], ..with_failures(spec) }, crashes(by_level(level, 0, 1, 2)))
}

/// A restart deploys a plan with the same name, version and shape, but a renamed step. The saga must pause
/// and not run under it.
fn changed_plan(level: Level) -> (WorkflowSpec, Limits) {
    let spec = chain(&[UNDOABLE, PIVOT], &[Start("a", 0), Cancel, Resolve(1, Remedy::GiveUp)]);
    let mut changed = spec.steps.clone();
    changed.iter_mut().take(1).for_each(|step| step.name = "renamed".into());
    let spec = WorkflowSpec { changed_steps: Some(changed), expect: [true; 3], ..spec };
    (spec, crashes(by_level(level, 1, 2, 2)))
}

/// Calls may answer `Unreadable` or `Unstorable`. Neither may cost an attempt, and the operator may retry or
/// give up.
fn bad_values(level: Level) -> (WorkflowSpec, Limits) {
    let script = [Start("a", 0), Cancel, Resolve(0, Remedy::GiveUp), Resolve(0, Remedy::Retry)];
    let mut spec = WorkflowSpec { expect: [true; 3], ..chain(&[UNDOABLE], &script) };
    if let Some(Command::Start { name, .. }) = spec.script.first_mut() {
        *name = BAD_VALUES.into();
    }
    (spec, crashes(by_level(level, 1, 2, 3)))
}

/// A drain may begin at any time. The engine must not report `Drained` while a call is running, nor make a
/// call afterwards.
fn drain(level: Level) -> (WorkflowSpec, Limits) {
    let mut spec = chain(&[UNDOABLE, PIVOT], &[Start("a", 0)]);
    spec.script.push(Command::Drain);
    (WorkflowSpec { expect: [true, false, false], ..spec }, crashes(by_level(level, 0, 1, 2)))
}

/// The policy allows a second attempt, but the step is marked at-most-once. Neither a failure, a crash nor a
/// drain that times out may lead to a second call.
fn at_most_once(level: Level) -> (WorkflowSpec, Limits) {
    let mut spec = with_failures(chain(&[UNDOABLE], &[Start("a", 0)]));
    spec.steps[0].is_at_most_once = true;
    spec.steps[0].policy.max_attempts = 2;
    spec.script.push(Command::DrainWithin(Duration::ZERO));
    (WorkflowSpec { expect: [true, true, false], ..spec }, crashes(by_level(level, 1, 2, 3)))
}

/// Combines failures, refusals, a deadline, a signal and an operator. The log keeps its events, so recovery
/// has to replay them.
fn general(level: Level) -> (WorkflowSpec, Limits) {
    let steps = [UNDOABLE, PIVOT, (Retriable, Work::Signal(TICK))];
    let script = [Start("a", 0), Signal(2, 1), Resolve(1, Remedy::Retry), Resolve(2, Remedy::GiveUp)];
    let spec = WorkflowSpec {
        deadline: Some(TICK),
        max_time: 1,
        max_restarts: 1,
        refusals: true,
        long_log: true,
        expect: [true; 3],
        ..with_failures(chain(&steps, &script))
    };
    (spec, crashes(by_level(level, 1, 1, 2)))
}
