//! Graphs, plans and limits with and without mistakes. Exactly the valid ones are accepted.

use quorate::id::ClusterId;
use quorate::saga::workflow::{
    self, CallRate, ItemOrder, MAX_NAME_BYTES, Plan, PlanStep, Refusal, StepCondition, Work,
};
use quorate::saga::{
    self, Definition, DefinitionError, DefinitionId, Kind, MAX_STEPS, Step, Version, choreography, service,
};

use super::fixture::SECOND;
use super::graphs::{Graph, NODES, graph_of, step_id};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

pub(super) const GENERATOR: Generator =
    Generator { claim: "exactly the valid definitions, plans and limits are accepted", must_reach: &[], run };

const ID: DefinitionId = DefinitionId(1);
const VERSION: Version = Version(1);

fn run(run: &mut Run) {
    let random = &mut run.dice();
    for _ in 0..40 {
        run.count_events(1);
        judge_graph(random);
        judge_plan(random);
    }
    judge_subsaga(random);
    judge_size(random);
    judge_limits(random);
}

/// Whether `at` waits for `earlier`, over at most `depth` edges.
fn waits_for(steps: &[Step], at: usize, earlier: usize, depth: usize) -> bool {
    let mut direct = steps[at].after.iter().map(|on| usize::from(on.0));
    depth > 0 && direct.any(|on| on == earlier || waits_for(steps, on, earlier, depth - 1))
}

fn is_valid(steps: &[Step]) -> bool {
    let count = steps.len();
    let is_sound = |step: &Step| {
        step.policy.max_attempts > 0
            && step.policy.max_undo_attempts > 0
            && step.after.iter().all(|on| usize::from(on.0) < count)
    };
    let pivots: Vec<_> = (0..count).filter(|at| steps[*at].kind == Kind::Pivot).collect();
    let is_in_place = |at: usize| match (steps[at].kind, pivots.first()) {
        (Kind::Compensatable, Some(pivot)) => waits_for(steps, *pivot, at, count),
        (Kind::Retriable, pivot) => pivot.is_some_and(|pivot| waits_for(steps, at, *pivot, count)),
        _ => true,
    };
    count > 0
        && steps.iter().all(is_sound)
        && pivots.len() <= 1
        && (0..count).all(|at| !waits_for(steps, at, at, count) && is_in_place(at))
}

fn judge_graph(random: &mut Dice) {
    let graph = Graph::random(ID, VERSION, random);
    let mut steps = graph.steps.clone();
    let count = steps.len();
    let step = &mut steps[random.index(count)];
    match random.index(12) {
        0 => step.policy.max_attempts = 0,
        1 => step.policy.max_undo_attempts = 0,
        2..5 => step.after.push(step_id(random.index(count + 1))),
        5..8 => _ = random.take(&mut step.after),
        8..10 => step.kind = random.pick(&[Kind::Compensatable, Kind::Pivot, Kind::Retriable]),
        10 => step.task.0 += 1,
        _ => step.service = random.pick(&NODES),
    }
    let changed = Definition::new(ID, VERSION, graph_of(&steps));
    assert_eq!(changed.is_ok(), is_valid(&steps), "the validity of {steps:?}");
    let Ok(changed) = changed else { return };
    let is_alike = |(one, other): (&Step, &Step)| {
        let includes = |one: &Step, other: &Step| other.after.iter().all(|on| one.after.contains(on));
        (one.task, one.kind) == (other.task, other.kind) && includes(one, other) && includes(other, one)
    };
    assert_eq!(
        changed.fingerprint() == graph.definition().fingerprint(),
        steps.iter().zip(&graph.steps).all(is_alike),
        "exactly tasks, kinds and dependencies change a fingerprint"
    );
}

fn judge_subsaga(random: &mut Dice) {
    let [mut outer, mut inner, _] = Graph::three(random);
    inner.steps.truncate(random.pick(&[0, 2, 5, 5]));
    outer.steps.iter_mut().chain(&mut inner.steps).for_each(|step| step.kind = Kind::Compensatable);
    let offset = outer.steps.len();
    let after = vec![step_id(random.index(offset))];
    let mut graph = graph_of(&outer.steps);
    let last = graph.add_subsaga(&graph_of(&inner.steps), &after);

    let ends = (0..inner.steps.len()).filter(|at| inner.dependents(*at).count() == 0);
    let ends: Vec<_> = ends.map(|at| step_id(offset + at)).collect();
    assert_eq!(&last, if ends.is_empty() { &after } else { &ends }, "the last steps of a subsaga");
    for (at, step) in inner.steps.iter().enumerate() {
        let moved: Vec<_> = inner.dependencies(at).map(|on| step_id(offset + on)).collect();
        outer
            .steps
            .push(Step { after: if moved.is_empty() { after.clone() } else { moved }, ..step.clone() });
    }
    assert_eq!(Definition::new(ID, VERSION, graph).unwrap().steps(), outer.steps, "the expanded steps");
}

fn judge_size(random: &mut Dice) {
    let step = Step { kind: Kind::Compensatable, ..Graph::random(ID, VERSION, random).steps.remove(0) };
    let count = random.pick(&[0, MAX_STEPS, MAX_STEPS + 1]);
    let found = Definition::new(ID, VERSION, graph_of(&vec![step; count])).map(|it| it.all_steps().len());
    let expected = match count {
        0 => Err(DefinitionError::Empty),
        MAX_STEPS => Ok(count),
        _ => Err(DefinitionError::TooManySteps),
    };
    assert_eq!(found, expected, "a definition of {count} steps");

    let mut steps = chain();
    steps[0].items = Some(random.pick(&[ItemOrder::Parallel, ItemOrder::Sequential]));
    let plan = Plan::new("order", VERSION, None, steps).unwrap();
    let items = random.roll(61..=62);
    let total = items as usize + 3;
    let expected = if total > MAX_STEPS { Err(Refusal::TooManySteps { steps: total }) } else { Ok(total) };
    assert_eq!(plan.with_items(&[items]).map(|run| run.steps().len()), expected, "a run of {items} items");
    assert_eq!(plan.with_items(&[1, 1]).err(), Some(Refusal::UnknownPlan), "one number for each step");
}

/// Three steps in a row, of which the second only waits, and a fourth beside the second.
fn chain() -> Vec<PlanStep> {
    vec![
        PlanStep::new("pack", Kind::Compensatable, Work::Call, vec![]),
        PlanStep::new("wait", Kind::Compensatable, Work::Sleep(SECOND), vec![step_id(0)]),
        PlanStep::new("pay", Kind::Pivot, Work::Call, vec![step_id(1), step_id(3)]),
        PlanStep::new("check", Kind::Compensatable, Work::Call, vec![step_id(0)]),
    ]
}

fn judge_plan(random: &mut Dice) {
    let mut steps = chain();
    let at = random.index(steps.len());
    let other = random.index(steps.len());
    let calls = at != 1;
    let may_have_items = calls && at != 2;
    let limit = random.index(2);
    let is_valid = match random.index(9) {
        0 => {
            steps[at].concurrency = Some(limit);
            calls && limit > 0
        }
        1 => {
            steps[at].rate = Some(CallRate::new(limit, SECOND));
            calls && limit > 0
        }
        2 => {
            steps[at].is_at_most_once = true;
            calls
        }
        3 => {
            steps[at].is_imported = true;
            at == 2
        }
        4 => {
            steps[at].name = "n".repeat(MAX_NAME_BYTES + limit).into();
            limit == 0
        }
        5 => {
            steps[at].items = Some(ItemOrder::Parallel);
            steps[at].name = "n".repeat(MAX_NAME_BYTES - "[63]".len() + limit).into();
            may_have_items && limit == 0
        }
        6 => {
            steps[at].name = steps[other].name.clone();
            at == other
        }
        7 => {
            steps[at].items = Some(ItemOrder::Parallel);
            steps[other].name = format!("{}[0]", steps[at].name).into();
            may_have_items && at == other
        }
        _ => {
            steps[at].condition = Some(StepCondition::new(step_id(other), Vec::new()));
            steps[0].items = (limit == 1).then_some(ItemOrder::Parallel);
            let is_earlier = at != other && (other == 0 || at == 2);
            is_earlier && steps[other].items.is_none()
        }
    };
    assert_eq!(
        Plan::new("order", VERSION, None, steps.clone()).is_ok(),
        is_valid,
        "the validity of {steps:?}"
    );
}

fn judge_limits(random: &mut Dice) {
    let cluster = ClusterId(1);
    let copies = random.pick(&[1, 1, 1, 2]);
    let definitions = vec![Graph::random(ID, VERSION, random).definition(); copies];
    let mut limit = || random.pick(&[0, 1, 1, 1, 2, 2]);
    let limits = [limit(), limit(), limit(), limit()];
    let lacking = random.below(2);
    let log_entries = |owners: usize| (2 * owners as u64).saturating_sub(lacking);

    let mut config = saga::Config::new(cluster, definitions.clone());
    config.max_sagas = limits[0];
    config.set_max_log_entries(log_entries(limits[0]));
    let is_valid = limits[0] > 0 && lacking == 0;
    assert_eq!(config.validate().is_ok(), is_valid && copies == 1, "the validity of {config:?}");

    let mut config = choreography::Config::new(cluster, NODES, definitions);
    config.max_sagas = limits[0];
    config.set_max_log_entries(log_entries(limits[0] * NODES.len()));
    assert_eq!(config.validate(NODES[0]).is_ok(), is_valid && copies == 1, "the validity of {config:?}");

    let mut config = service::Config::new(cluster);
    config.max_keys = limits[0];
    config.max_owners = limits[1];
    config.set_max_log_entries(log_entries(limits[0]));
    assert_eq!(config.validate().is_ok(), is_valid && limits[1] > 0, "the validity of {config:?}");

    let plans = vec![Plan::new("order", VERSION, None, chain()).unwrap(); copies];
    let mut config = workflow::Config::new(cluster, plans, 0);
    config.max_sagas = limits[0];
    config.max_archive_bytes = limits[1];
    config.max_calls = limits[2];
    config.max_restarts = limits[3].try_into().unwrap();
    assert_eq!(config.validate().is_ok(), copies == 1 && !limits.contains(&0), "the validity of {config:?}");
}
