//! The records of the workflow engine.

use quorate::durable::{IDENTITY, Identity, Image, Record, Recover};
use quorate::id::{CellId, ClusterId, LogId, NodeId};
use quorate::saga::workflow::{
    Cell, Config, Engine, Entry, ItemOrder, Member, Plan, PlanStep, StepCondition, WallTime, Work, Workflow,
};
use quorate::saga::{self, Kind, SagaId, StepId, StepSet, Version};
use quorate_core::internal::hidden;
use quorate_core::internal::hidden::workflow::Event;
use serde_json::{from_value, json};

use crate::same_values;

pub(crate) fn workflow() -> Workflow {
    let step = json!({ "result": [1, 255], "error": "é", "wakes_at": 300, "running": "Undo", "calls": 70_000,
        "restarts": 2, "is_refused": false, "may_have_effect": true });
    let progress = json!({ "definition": 0, "version": 3, "fingerprint": 0_u64, "input": [4, 7], "cause": "Cancelled",
        "done": 1, "refused": 2, "undone": 4, "stuck": 8, "failed_attempts": [5] });
    let saga = json!({ "id": 300, "nonce": u64::MAX, "key": "order-17", "outline": { "name": "order", "steps": ["wait"] },
        "progress": progress, "steps": [step], "given_up": 16, "started_at": 70_000, "ended_at": 80_000 });
    from_value(saga).unwrap()
}

#[test]
fn workflow_records() {
    let identity = Cell::Identity(Identity { cluster: ClusterId(70_000), node: NodeId(3) });
    same_values(
        "workflow-cell",
        &[("identity", identity), ("id-floor", Cell::IdFloor(SagaId(300))), ("level", Cell::Level(1))],
    );
    let (step, at, event) = (StepId(2), WallTime(70_000), |event| Entry::Event(SagaId(300), event));
    let entries = [
        ("saga", Entry::Saga(workflow().into())),
        ("progress", event(Event::Progress(hidden::saga::Event::Undone(step)))),
        ("called", event(Event::Called(step))),
        ("done", event(Event::Done(step, [1, 255].into()))),
        ("refused", event(Event::Refused(step, "no".into()))),
        ("failed", event(Event::Failed(step, "é".into(), at))),
        ("interrupted", event(Event::Interrupted(step))),
        ("waits-until", event(Event::WaitsUntil(step, at))),
        ("signalled", event(Event::Signalled(step, [1, 255].into()))),
        ("given-up", event(Event::GivenUp(step))),
        ("ended", event(Event::Ended(at))),
        ("forgotten", Entry::Forgotten(SagaId(300))),
    ];
    same_values("workflow-entry", &entries);
}

#[test]
fn workflow_holds() {
    let recovered = Cell::Recovered { id: SagaId(301), next_block: 70_000, holds_starts: true };
    same_values("workflow-hold-cell", &[("recovered", recovered)]);
    same_values("workflow-lift-cell", &[("lifted", Cell::Lifted(WallTime(70_000)))]);
    let released = Event::Released { at: WallTime(70_000), renewed: StepSet::of(StepId(2)) };
    let entries =
        [("held", Entry::Held(workflow().into())), ("released", Entry::Event(SagaId(300), released))];
    same_values("workflow-hold", &entries);
}

/// The form of a child's key and its definition are its link to the parent, and decide its call keys.
#[test]
fn workflow_children() {
    let parent = workflow();
    let mut child = workflow();
    child.key = parent.child_key(StepId(0)).into();
    child.progress.definition = saga::DefinitionId(1);
    assert_eq!(&*child.key, "order-17/wait/ffffffffffffffff-300-0");
    assert_eq!(child.parent_key(), Some("order-17"));
    assert_eq!(child.call_key(StepId(2), saga::Action::Undo), "ffffffffffffffff-300-0-2-c");
    let started = Entry::Event(SagaId(300), Event::ChildStarted(StepId(2)));
    same_values("workflow-child", &[("child", Entry::Child(child.into())), ("started", started)]);
    let step = PlanStep::new("stay", Kind::Compensatable, Work::Child, vec![]);
    let plan = Plan::new("trip", Version(3), None, vec![step]).unwrap();
    same_values("workflow-child-plan", &[("fingerprint", plan.definition().fingerprint())]);
}

#[test]
fn workflow_archive() {
    let mut shape = workflow();
    shape.given_up = shape.progress.stuck;
    let step = json!({ "name": "wait", "state": shape.steps.pop(), "failed_attempts": 5 });
    let row = json!({ "id": 300, "shape": 0, "first_value": 0, "started_at": 70_000, "ended_at": 80_000 });
    let block = json!({ "shapes": [shape], "step_shapes": [step], "rows": [row], "ends": [1, 3, 5, 6, 7, 15],
        "bytes": b"kii\0\0re\x09\0\0\0\0\0\0\0", "ended_at": 80_000 });
    let block = Entry::Block(from_value(block).unwrap());
    let floors = Cell::Floors { id: SagaId(301), next_block: 70_000 };
    same_values("workflow-archive", &[("ended-sagas", block.clone())]);
    same_values("workflow-archive-cell", &[("floors", floors), ("time", Cell::Time(WallTime(70_000)))]);

    // The order of the values in a block is part of the format too.
    let identity = Identity { cluster: ClusterId(1), node: NodeId(1) };
    let mut disk = Image::default();
    disk.apply(Record::Put { cell: IDENTITY, value: Cell::Identity(identity) }).unwrap();
    disk.apply(Record::Put { cell: CellId(3), value: floors }).unwrap();
    disk.apply(Record::append(LogId(1), 70_000, block)).unwrap();
    let member = Member { me: identity.node, config: Config::new(identity.cluster, vec![], 0).into() };
    let saga = Engine::recover(member, &disk, 0).unwrap().archived_sagas().next().unwrap();
    assert_eq!(saga.steps[0].wakes_at, Some(WallTime(9)));
    assert_eq!((&*saga.key, &*saga.progress.input), ("k", &b"ii"[..]));
    assert_eq!(
        (saga.steps[0].result.as_deref(), saga.steps[0].error.as_deref()),
        (Some(&b"r"[..]), Some("e"))
    );
}

/// Other names or another fingerprint would pause every saga with items or conditions.
#[test]
fn workflow_plans_of_runs() {
    let plans =
        [(ItemOrder::Parallel, 2, true), (ItemOrder::Sequential, 2, false), (ItemOrder::Parallel, 0, true)];
    let plans = plans.map(|(order, count, runs_if)| {
        let first = PlanStep::new("check", Kind::Compensatable, Work::Call, vec![]);
        let mut second = PlanStep::new("reserve", Kind::Compensatable, Work::Call, vec![StepId(0)]);
        second.items = Some(order);
        second.condition.insert(StepCondition::new(StepId(0), vec![])).runs_if = runs_if;
        let run =
            Plan::new("order", Version(3), None, vec![first, second]).unwrap().with_items(&[count]).unwrap();
        let names: Vec<_> = run.steps().iter().map(|step| step.name.to_string()).collect();
        (names, run.definition().fingerprint())
    });
    same_values("workflow-run", &[("plans", plans)]);
}

/// Another fingerprint would pause every stored saga.
#[test]
fn workflow_fingerprints() {
    let second = std::time::Duration::from_secs(1);
    let works = [Work::Call, Work::Sleep(second), Work::Signal(second), Work::OptionalSignal(second)];
    let plans = works.map(|work| {
        Plan::new("order", Version(3), None, vec![PlanStep::new("wait", Kind::Compensatable, work, vec![])])
            .unwrap()
    });
    let fingerprints = plans.each_ref().map(|plan| plan.definition().fingerprint());
    same_values("workflow-plan", &[("fingerprints", fingerprints)]);
    let (config, mut saga) = (Config::new(ClusterId(1), plans[1..2].to_vec(), 0), workflow());
    let found = fingerprints.map(|fingerprint| {
        saga.progress.fingerprint = fingerprint;
        config.plan_of(&saga)
    });
    assert_eq!(found, [None, Some(0), None, None]);
}
