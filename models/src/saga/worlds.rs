//! The worlds of orchestrated sagas. Each is a small configuration that is explored exhaustively, and allows
//! only the faults and requests that it needs to exercise one part of the protocol. `by_level` gives a bound
//! for the quick, standard and deep levels of checking.

use quorate::saga::Kind::{Compensatable, Pivot, Retriable};

use super::Expect::{
    Compensated, Completed, DefinitionRestored, Forgotten, LaterEpoch, PivotRefused, Stuck, Tombstone,
};
use super::{AllowedRequests, Expect, Plan, SagaSpec, deadlines};
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::world::Limits;

/// The saga protocol with all of its worlds.
#[cfg(feature = "saga")]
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
        .cross_checked("executors");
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

/// A model that runs one saga of `plan`, in which steps up to the pivot may be refused. The check must reach
/// each outcome in `expect`.
fn saga(plan: Plan, expect: &[Expect]) -> SagaSpec {
    SagaSpec { allowed_requests: WITH_REFUSALS, expect: expect.to_vec(), ..SagaSpec::new(vec![plan]) }
}

/// The basic world: parallel branches that join before a pivot, with crashes. It checks the order of calls
/// and of compensation, and recovery.
///
/// To stay small at the quick level, only one branch gets two attempts, and all other steps one. The world
/// `retries` gives every step two attempts, but has no crashes below the deep level.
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

/// The diamond with two attempts to do and to undo every step, to check backoff and the limit on attempts.
fn retries(level: Level) -> (SagaSpec, Limits) {
    let spec = saga(Plan::diamond(), &[Completed, Compensated, PivotRefused, Stuck]);
    (spec, single_node_limits(by_level(level, 0, 0, 2)))
}

/// The diamond with `OnUnknownOutcome::Probe`, so that a retry first asks the service what became of the
/// step.
fn probes(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::diamond().with_probes().with_attempts(1, 1).map_steps(|(at, step)| {
        if at == 1 {
            step.attempts = (2, 1);
        }
    });
    (saga(plan, &[Completed, Compensated]), single_node_limits(by_level(level, 0, 1, 2)))
}

/// A cancellation or the deadline may come at any moment, and so races with the start of the pivot.
fn cancels(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::diamond().with_deadline().with_attempts(1, by_level(level, 1, 2, 2));
    let mut spec = saga(plan, &[Completed, Compensated]);
    spec.allowed_requests.cancels = true;
    (spec, single_node_limits(by_level(level, 0, 0, 2)))
}

/// Checks that the deadline's timer is set again after a crash, for as long as the saga can be compensated.
fn deadline(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::chain(&[Compensatable, Pivot]).with_deadline().with_attempts(1, 1);
    (saga(plan, &[Completed]), single_node_limits(by_level(level, 1, 2, 3)))
}

/// One step of each kind, with a single attempt, so that each can get stuck and be resolved by an operator.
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

/// The application may also answer calls that are no longer current. Such answers must not disturb later
/// attempts.
fn stale(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::diamond().with_probes().with_attempts(1, by_level(level, 1, 2, 2));
    let allowed_requests = AllowedRequests { failures: true, stale_answers: true, ..WITH_REFUSALS };
    let spec = SagaSpec { allowed_requests, ..saga(plan, &[Compensated]) };
    (spec, single_node_limits(by_level(level, 0, 0, 2)))
}

/// Successive restarts deploy a changed definition under the same version, the original again, and then only
/// a later version. The saga must pause whenever its definition is missing, and resume when it returns.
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

/// Checks that the steps of a subsaga, once expanded, obey the same properties as any others.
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

/// Limits the log to two entries, the minimum for one saga, so that compaction runs during the saga and races
/// with crashes.
fn long_log(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::chain(&[Compensatable, Pivot]).with_attempts(1, by_level(level, 1, 2, 2));
    let spec = saga(plan, &[Completed]).configured(|config| {
        config.max_sagas = 1;
        config.set_max_log_entries(2);
    });
    (spec, single_node_limits(by_level(level, 2, 2, 3)))
}

/// Runs the steps on separate `Service` nodes, over a lossy network. An undo can then overtake the call that
/// it undoes.
fn services(level: Level) -> (SagaSpec, Limits) {
    let steps: &[(_, &[u8])] = match level {
        Level::Quick => &[(Compensatable, &[]), (Compensatable, &[])],
        _ => &[(Compensatable, &[]), (Compensatable, &[]), (Pivot, &[0, 1])],
    };
    let plan = Plan::of(steps).at_services(by_level(level, 1, 2, 3)).with_attempts(1, 1);
    (saga(plan, &[Completed, Compensated, Tombstone]), Limits::faults(2, 1, by_level(level, 0, 1, 1)))
}

/// Calls and answers from before an orchestrator's restart stay in the network, to check fencing by epochs.
pub(crate) fn executors(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::chain(&[Compensatable, Pivot])
        .at_services(1)
        .with_probes()
        .with_attempts(by_level(level, 1, 2, 2), 1);
    let mut spec = SagaSpec { keeps_late_answers: true, ..saga(plan, &[LaterEpoch, Completed]) };
    spec.allowed_requests.failures = true;
    (spec, Limits::faults(2, by_level(level, 1, 2, 2), by_level(level, 1, 1, 1)))
}

/// Two sagas, so that the calls of the second raise the service's low watermark while late calls of the first
/// are still in flight.
fn forgotten(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::chain(&[Compensatable]).at_services(1).with_attempts(by_level(level, 1, 1, 2), 1);
    let allowed_requests = AllowedRequests { sagas: 2, forgets: true, cancels: true, ..WITH_REFUSALS };
    let spec = SagaSpec { allowed_requests, ..saga(plan, &[Forgotten]) };
    (spec, Limits::faults(by_level(level, 2, 3, 3), by_level(level, 0, 0, 1), by_level(level, 0, 0, 1)))
}

/// Liveness on a single node: a saga with one step of each kind ends or is reported as stuck.
fn settles(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::chain(&[Compensatable, Pivot, Retriable]).with_attempts(1, 1);
    let mut spec = saga(plan, &[]);
    // The operator may resolve steps without limit. A crash can lose a resolution, so with a limit the saga
    // could stay stuck merely because the operator has run out of requests.
    (spec.allowed_requests.cancels, spec.allowed_requests.resolutions) = (true, u64::MAX);
    (spec, single_node_limits(by_level(level, 0, 1, 1)))
}

/// Like `settles`, but the steps run on a separate `Service` node.
fn settles_services(level: Level) -> (SagaSpec, Limits) {
    let plan = Plan::chain(&[Compensatable, Pivot]).at_services(1).with_attempts(1, 1);
    let mut spec = saga(plan, &[]);
    spec.allowed_requests.resolutions = u64::MAX;
    (spec, Limits::faults(1, by_level(level, 0, 1, 1), 0))
}
