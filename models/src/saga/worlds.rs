//! The portfolio of orchestrated sagas: several small worlds, each explored exhaustively.

use quorate::saga::Kind::{Compensatable, Pivot, Retriable};

use super::Expect::{
    Compensated, Completed, DefinitionRestored, Forgotten, LaterEpoch, PivotRefused, Stuck, Tombstone,
};
use super::{AllowedRequests, Expect, Plan, SagaSpec, deadlines};
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::world::Limits;

/// The saga protocol with all of its worlds.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn protocol() -> Protocol {
    let source =
        "Garcia-Molina and Salem, Sagas, SIGMOD 1987; Richardson, Microservices Patterns, 2018, chapter 4";
    let protocol = Protocol::new("saga", source)
        .world("diamond", "two parallel steps before a pivot: done, refused, unknown, and crashes", diamond)
        .standard("retries", "the same, with two attempts to do and to undo each step", retries)
        .world("probes", "the same, with unknown outcomes probed", probes)
        .world("cancels", "a cancellation and a deadline at any time", cancels)
        .world("operator", "steps before, at and after the pivot, stuck until an operator acts", operator)
        .standard("stale", "answers that are late, repeated and out of order", stale)
        .world("versions", "a definition that a restart removes or changes, and another restores", versions)
        .standard("subsaga", "a subsaga of two parallel steps before the rest", subsaga)
        .world("long-log", "a log that is compacted while a saga runs", long_log)
        .world("services", "services that crash, and calls that are lost and repeated", services)
        .world("executors", "late calls and answers of earlier epochs", executors)
        .world("forgotten", "forgotten sagas, and late calls for them", forgotten)
        .liveness("settles", "a saga that ends, or is reported as stuck without any answers", settles)
        .liveness("settles-services", "the same, with a service on a node of its own", settles_services)
        .world("deadline", "a deadline that starts again after a crash", deadline)
        .world("workflow-deadline", "a workflow whose deadline passes at any moment", deadlines::world)
        .world("last-step-deadline", "the same, without a pivot", deadlines::without_pivot)
        .cross_checked("executors")
        .simulated(SagaSpec::sampled);
    super::workflow::add_worlds(protocol)
}

/// Limits for a world of one node, whose application carries out all steps.
fn single_node_limits(crashes: u64) -> Limits {
    Limits { in_flight: Some(0), crashes: Some(crashes), duplicates: Some(0), ..Limits::default() }
}

const WITH_REFUSALS: AllowedRequests = AllowedRequests {
    sagas: 1,
    refusals: true,
    refusals_after_pivot: false,
    failures: false,
    stale_answers: false,
    cancels: false,
    resolutions: 0,
    forgets: false,
};

/// One saga of this plan, with refusals.
fn saga(plan: Plan, expect: &[Expect]) -> SagaSpec {
    SagaSpec { allowed_requests: WITH_REFUSALS, expect: expect.to_vec(), ..SagaSpec::new(vec![plan]) }
}

/// At quick bounds, one branch may be tried and undone twice, all other steps once. `retries` allows two attempts for
/// all steps, but no crash.
fn diamond(level: Level) -> (SagaSpec, Limits) {
    let attempts = match level {
        Level::Quick => [(1, 1), (2, 2), (1, 1), (1, 1)],
        Level::Standard => [(1, 2), (2, 2), (2, 2), (2, 1)],
        Level::Deep => [(2, 2); 4],
    };
    let plan = Plan::diamond().map_steps(|(at, step)| {
        step.attempts = attempts.get(at).copied().unwrap_or((1, 1));
    });
    (saga(plan, &[Completed, Compensated, PivotRefused, Stuck]), single_node_limits(2))
}

fn retries(level: Level) -> (SagaSpec, Limits) {
    let spec = saga(Plan::diamond(), &[Completed, Compensated, PivotRefused, Stuck]);
    (spec, single_node_limits(by_level(level, 0, 0, 2)))
}

fn probes(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::diamond().with_probes().with_attempts(1, 1).map_steps(|(at, step)| {
        if at == 1 {
            step.attempts = (2, 1);
        }
    });
    (saga(plan, &[Completed, Compensated]), single_node_limits(by_level(level, 0, 1, 2)))
}

fn cancels(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::diamond().with_deadline().with_attempts(1, by_level(level, 1, 2, 2));
    let mut spec = saga(plan, &[Completed, Compensated]);
    spec.allowed_requests.cancels = true;
    (spec, single_node_limits(by_level(level, 0, 0, 2)))
}

fn deadline(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::chain(&[Compensatable, Pivot]).with_deadline().with_attempts(1, 1);
    (saga(plan, &[Completed]), single_node_limits(by_level(level, 1, 2, 3)))
}

fn operator(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::chain(&[Compensatable, Pivot, Retriable]).with_attempts(1, 1);
    let allowed_requests = AllowedRequests {
        refusals_after_pivot: true,
        failures: true,
        resolutions: by_level(level, 2, 2, 3),
        ..WITH_REFUSALS
    };
    let spec = SagaSpec { allowed_requests, ..saga(plan, &[Completed, Stuck]) };
    (spec, single_node_limits(by_level(level, 1, 2, 2)))
}

fn stale(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::diamond().with_probes().with_attempts(1, by_level(level, 1, 2, 2));
    let allowed_requests = AllowedRequests { failures: true, stale_answers: true, ..WITH_REFUSALS };
    let spec = SagaSpec { allowed_requests, ..saga(plan, &[Compensated]) };
    (spec, single_node_limits(by_level(level, 0, 0, 2)))
}

fn versions(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::chain(&[Compensatable, Compensatable, Pivot]).with_attempts(1, 1);
    let other = Plan::chain(&[Compensatable, Pivot, Retriable]);
    let lives = [(&plan, 1), (&other, 1), (&plan, 1), (&other, 2)];
    let defined = lives.iter().filter_map(|(plan, version)| plan.define(0, *version).ok());
    let lives: Vec<_> = defined.map(|definition| vec![definition]).collect();
    let mut spec = saga(plan, &[DefinitionRestored]).with_deployments(&lives);
    spec.allowed_requests.cancels = true;
    (spec, single_node_limits(by_level(level, 2, 3, 3)))
}

fn subsaga(level: Level) -> (SagaSpec, Limits) {
    let pair = Plan::of(&[(Compensatable, &[]), (Compensatable, &[])]);
    let spec = SagaSpec::of_subsagas(
        &pair.with_attempts(1, by_level(level, 1, 2, 2)),
        &Plan::chain(&[Pivot, Retriable]).with_attempts(1, 1),
    );
    let expect = vec![Completed, Compensated];
    let spec = SagaSpec { allowed_requests: WITH_REFUSALS, expect, ..spec };
    (spec, single_node_limits(by_level(level, 1, 1, 2)))
}

/// A log of two entries: the minimum for one saga at a time.
fn long_log(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::chain(&[Compensatable, Pivot]).with_attempts(1, by_level(level, 1, 2, 2));
    let spec =
        saga(plan, &[Completed]).configured(|config| (config.max_sagas, config.max_log_entries) = (1, 2));
    (spec, single_node_limits(by_level(level, 2, 2, 3)))
}

fn services(level: Level) -> (SagaSpec, Limits) {
    let steps: &[(_, &[u8])] = match level {
        Level::Quick => &[(Compensatable, &[]), (Compensatable, &[])],
        _ => &[(Compensatable, &[]), (Compensatable, &[]), (Pivot, &[0, 1])],
    };
    let plan = Plan::of(steps).at_services(by_level(level, 1, 2, 3)).with_attempts(1, 1);
    (saga(plan, &[Completed, Compensated, Tombstone]), Limits::faults(2, 1, by_level(level, 0, 1, 1)))
}

pub(crate) fn executors(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::chain(&[Compensatable, Pivot])
        .at_services(1)
        .with_probes()
        .with_attempts(by_level(level, 1, 2, 2), 1);
    let mut spec = SagaSpec { keeps_late_answers: true, ..saga(plan, &[LaterEpoch, Completed]) };
    spec.allowed_requests.failures = true;
    (spec, Limits::faults(2, by_level(level, 1, 2, 2), by_level(level, 1, 1, 1)))
}

fn forgotten(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::chain(&[Compensatable]).at_services(1).with_attempts(by_level(level, 1, 1, 2), 1);
    let allowed_requests = AllowedRequests { sagas: 2, forgets: true, cancels: true, ..WITH_REFUSALS };
    let spec = SagaSpec { allowed_requests, ..saga(plan, &[Forgotten]) };
    (spec, Limits::faults(by_level(level, 2, 3, 3), by_level(level, 0, 0, 1), by_level(level, 0, 0, 1)))
}

fn settles(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::chain(&[Compensatable, Pivot, Retriable]).with_attempts(1, 1);
    let mut spec = saga(plan, &[]);
    // Unlimited, as a crash can lose the operator's requests.
    (spec.allowed_requests.cancels, spec.allowed_requests.resolutions) = (true, u64::MAX);
    (spec, single_node_limits(by_level(level, 0, 1, 1)))
}

fn settles_services(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::chain(&[Compensatable, Pivot]).at_services(1).with_attempts(1, 1);
    let mut spec = saga(plan, &[]);
    spec.allowed_requests.resolutions = u64::MAX;
    (spec, Limits::faults(1, by_level(level, 0, 1, 1), 0))
}
