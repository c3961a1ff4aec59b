//! The worlds of choreographed sagas. Each is a small configuration that is explored exhaustively, and allows
//! only the faults and requests that it needs to exercise one part of the protocol. `by_level` gives a bound
//! for the quick, standard and deep levels of checking.

use quorate::saga::Kind::{Compensatable, Pivot, Retriable};

use super::Expect::{CancelledInTime, CancelledTooLate, Compensated, Completed, Forgotten, Stuck};
use super::{AllowedRequests, ChoreographySpec, Expect, Plan};
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::world::Limits;

/// The choreography protocol with all of its worlds.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn protocol() -> Protocol {
    let source =
        "Garcia-Molina and Salem, Sagas, SIGMOD 1987; Richardson, Microservices Patterns, 2018, 4.2.1";
    Protocol::new("choreography", source)
        .world("diamond", "branches at two participants before a pivot: done, refused, and crashes", diamond)
        .world("order", "a chain over three participants: the order of compensation", order)
        .world("after-the-pivot", "a pivot at another participant, and a step after it", after_the_pivot)
        .world("cancels", "an initiator without steps that cancels at any time", cancels)
        .world("deadline", "an initiator that cancels, a deadline, and crashes", deadline)
        .world("unknown", "attempts that time out, before the pivot and at it", unknown)
        .world("retries", "the same, with probes, two attempts each, and temporary failures", retries)
        .world("operator", "steps before, at and after the pivot, stuck until an operator acts", operator)
        .world("late", "applications that survive their participant's crash and repeat their answers", late)
        .world("forgotten", "forgotten sagas, and late events about them", forgotten)
        .standard(
            "low-watermarks",
            "a second saga, whose events report that the first is forgotten",
            low_watermarks,
        )
        .standard("concurrent", "one saga of each participant, at the same time", concurrent)
        .standard("long-log", "a log that is compacted while a saga runs", long_log)
        .liveness("settles", "a saga that ends, or is reported as stuck without any answers", settles)
}

/// The baseline that most worlds modify: one saga, in which steps up to the pivot may be refused and no
/// attempt times out.
const WITH_REFUSALS: AllowedRequests = AllowedRequests {
    sagas: 1,
    initiators: 1,
    refusals: true,
    failures: false,
    applications_survive_crashes: false,
    timeouts: false,
    cancels: false,
    resolutions: 0,
    forgets: false,
};

/// A model in which `nodes` participants run one saga of `plan`, with `WITH_REFUSALS`. The check must reach
/// each outcome in `expect`.
fn saga(nodes: u64, plan: Plan, expect: &[Expect]) -> ChoreographySpec {
    let spec = ChoreographySpec::new(nodes, vec![plan]);
    ChoreographySpec { allowed_requests: WITH_REFUSALS, expect: expect.to_vec(), ..spec }
}

/// Two parallel branches on different participants join before a pivot, so one branch can be refused while
/// the other is running. At the standard level, a third participant is the initiator and runs the pivot. At
/// the deep level, it also runs a step before both branches.
fn diamond(level: Level) -> (ChoreographySpec, Limits) {
    let (nodes, plan) = match level {
        Level::Quick => {
            (2, Plan::on_nodes(&[(0, Compensatable, &[]), (1, Compensatable, &[]), (0, Pivot, &[0, 1])]))
        }
        Level::Standard => {
            (3, Plan::on_nodes(&[(1, Compensatable, &[]), (2, Compensatable, &[]), (0, Pivot, &[0, 1])]))
        }
        Level::Deep => {
            let (first, branches): (&[u8], &[u8]) = (&[0], &[1, 2]);
            let (one, other) = ((1, Compensatable, first), (2, Compensatable, first));
            (3, Plan::on_nodes(&[(0, Compensatable, &[]), one, other, (0, Pivot, branches)]))
        }
    };
    let spec = saga(nodes, plan, &[Completed, Compensated]);
    (ChoreographySpec { canonical_logs: true, ..spec }, Limits::faults(2, 1, by_level(level, 1, 0, 1)))
}

/// A chain across three participants, to check that they undo their steps in reverse order without a
/// coordinator.
fn order(level: Level) -> (ChoreographySpec, Limits) {
    let plan = Plan::on_nodes(&[(1, Compensatable, &[]), (2, Compensatable, &[0]), (0, Pivot, &[1])]);
    let spec = saga(3, plan, &[Completed, Compensated]);
    (spec, Limits::faults(2, by_level(level, 1, 2, 2), by_level(level, 0, 1, 1)))
}

/// A participant has steps both before and after another participant's pivot, to check that nothing is undone
/// once the pivot is done.
fn after_the_pivot(level: Level) -> (ChoreographySpec, Limits) {
    let plan = Plan::on_nodes(&[(1, Compensatable, &[]), (2, Pivot, &[0]), (1, Retriable, &[1])]);
    let spec = saga(3, plan, &[Completed, Compensated]);
    (spec, Limits::faults(2, by_level(level, 1, 2, 2), 1))
}

/// The initiator runs no step, so it cannot know how far the saga is when it cancels. The request races with
/// the pivot, and both outcomes must be reachable.
fn cancels(level: Level) -> (ChoreographySpec, Limits) {
    let plan = Plan::on_nodes(&[(1, Compensatable, &[]), (2, Pivot, &[0])]);
    let spec = saga(3, plan, &[Completed, CancelledInTime, CancelledTooLate]);
    let allowed_requests = AllowedRequests { refusals: false, cancels: true, ..WITH_REFUSALS };
    let spec = ChoreographySpec { allowed_requests, canonical_logs: true, ..spec };
    (spec, Limits::faults(2, by_level(level, 0, 1, 2), by_level(level, 0, 1, 1)))
}

/// The initiator's deadline and a cancellation race with a pivot on another participant, and the deadline
/// must survive crashes.
fn deadline(level: Level) -> (ChoreographySpec, Limits) {
    let plan = Plan::on_nodes(&[(0, Compensatable, &[]), (1, Pivot, &[0])]).with_deadline();
    let mut spec = saga(2, plan, &[Completed, CancelledInTime, CancelledTooLate]);
    (spec.allowed_requests.refusals, spec.allowed_requests.cancels) = (level != Level::Quick, true);
    (spec, Limits::faults(2, by_level(level, 1, 2, 2), 1))
}

/// Calls may time out with an unknown outcome. A compensatable step must then be undone, and the pivot must
/// get stuck.
fn unknown(level: Level) -> (ChoreographySpec, Limits) {
    let plan = Plan::on_nodes(&[(0, Compensatable, &[]), (1, Compensatable, &[0]), (0, Pivot, &[1])]);
    let mut spec = saga(2, plan, &[Completed, Compensated, Stuck]);
    spec.allowed_requests.timeouts = true;
    (spec, Limits::faults(2, by_level(level, 1, 2, 2), by_level(level, 0, 1, 1)))
}

/// Two attempts for each step, with probes, to check retries and the limit on attempts.
fn retries(level: Level) -> (ChoreographySpec, Limits) {
    let plan = Plan::on_nodes(&[(1, Compensatable, &[]), (0, Compensatable, &[0])])
        .with_probes()
        .with_attempts(2, 2);
    let mut spec = saga(2, plan, &[Completed, Compensated]);
    (spec.allowed_requests.timeouts, spec.allowed_requests.failures) = (true, true);
    (spec, Limits::faults(2, by_level(level, 0, 1, 2), by_level(level, 0, 1, 1)))
}

/// One step of each kind may time out, so that each can get stuck and be resolved by an operator.
fn operator(level: Level) -> (ChoreographySpec, Limits) {
    let plan = Plan::on_nodes(&[(1, Compensatable, &[]), (0, Pivot, &[0]), (1, Retriable, &[1])]);
    let mut spec = saga(2, plan, &[Completed, Stuck]);
    spec.allowed_requests.timeouts = true;
    spec.allowed_requests.resolutions = by_level(level, 1, 2, 2);
    (spec, Limits::faults(2, by_level(level, 1, 1, 2), by_level(level, 0, 0, 1)))
}

/// The application outlives a crash of its participant, so answers to calls from before the crash arrive
/// afterwards.
fn late(level: Level) -> (ChoreographySpec, Limits) {
    let plan =
        Plan::on_nodes(&[(1, Compensatable, &[]), (0, Compensatable, &[0]), (1, Pivot, &[1])]).with_probes();
    let mut spec = saga(2, plan, &[Completed, Compensated]);
    spec.allowed_requests.timeouts = true;
    spec.allowed_requests.applications_survive_crashes = true;
    (spec, Limits::faults(2, by_level(level, 1, 2, 2), by_level(level, 1, 1, 1)))
}

/// The saga is forgotten while events about it are still in flight. They must not make a participant run it
/// again.
fn forgotten(level: Level) -> (ChoreographySpec, Limits) {
    let plan = Plan::on_nodes(&[(1, Compensatable, &[]), (0, Pivot, &[0])]);
    let mut spec = saga(2, plan, &[Completed, Compensated, Forgotten]);
    spec.allowed_requests.forgets = true;
    (spec, Limits::faults(by_level(level, 2, 3, 3), 2, by_level(level, 1, 1, 2)))
}

/// Two sagas, one after the other or concurrently. A participant that missed the `Forgotten` message for the
/// first must learn the low watermark from the events of the second.
fn low_watermarks(level: Level) -> (ChoreographySpec, Limits) {
    let plan = Plan::on_nodes(&[(1, Compensatable, &[])]);
    let refusals = level != Level::Quick;
    let allowed_requests = AllowedRequests { sagas: 2, forgets: true, refusals, ..WITH_REFUSALS };
    let spec = saga(2, plan, &[Completed, Forgotten]);
    let spec = ChoreographySpec { allowed_requests, canonical_logs: true, ..spec };
    (spec, Limits::faults(2, by_level(level, 1, 1, 2), 1))
}

/// Each of two participants begins one saga, to check that sagas and low watermarks of different initiators
/// do not interfere.
fn concurrent(level: Level) -> (ChoreographySpec, Limits) {
    let plan = Plan::on_nodes(&[(0, Compensatable, &[]), (1, Pivot, &[0])]);
    let refusals = level == Level::Deep;
    let allowed_requests = AllowedRequests { initiators: 2, forgets: true, refusals, ..WITH_REFUSALS };
    let spec = saga(2, plan, &[Completed, Forgotten]);
    let spec = ChoreographySpec { allowed_requests, canonical_logs: true, ..spec };
    (spec, Limits::faults(2, by_level(level, 0, 1, 1), by_level(level, 0, 0, 1)))
}

/// Limits the log to four entries, the minimum for one saga of each of two participants, so that compaction
/// runs during the saga and races with crashes.
fn long_log(level: Level) -> (ChoreographySpec, Limits) {
    let plan = Plan::on_nodes(&[(1, Compensatable, &[]), (0, Compensatable, &[0]), (1, Pivot, &[1])]);
    let spec = saga(2, plan, &[Completed, Compensated]).configured(|config| {
        config.max_sagas = 1;
        config.set_max_log_entries(4);
    });
    (spec, Limits::faults(2, by_level(level, 1, 2, 2), by_level(level, 0, 1, 1)))
}

/// Liveness: despite timeouts and a cancellation, the saga ends or is reported as stuck, and can be
/// forgotten. The operator may resolve steps without limit, because a crash can lose a resolution.
fn settles(level: Level) -> (ChoreographySpec, Limits) {
    let plan = Plan::on_nodes(&[(1, Compensatable, &[]), (0, Pivot, &[0])]);
    let allowed_requests = AllowedRequests {
        timeouts: true,
        cancels: true,
        forgets: true,
        resolutions: u64::MAX,
        ..WITH_REFUSALS
    };
    let spec = ChoreographySpec { allowed_requests, canonical_logs: true, ..saga(2, plan, &[]) };
    (spec, Limits::faults(by_level(level, 1, 2, 2), by_level(level, 0, 1, 1), 0))
}
