//! Safety properties of choreographed sagas. `observe.rs` checks them.
//!
//! Each constant is the name of a property and states its claim. The *premise* that `all` attaches to it
//! describes the situation in which the claim says something, and the checks must reach that situation.

use quorate::internal::hidden::choreography::{Event as Fact, Message, Publication, Timer};
use quorate::ledger::Output;
use quorate::saga::choreography::{Notice, Request};
use quorate::saga::{Action, End, Kind};

use super::application::is_compensating;
use super::history::SagaHistory;
use super::{ChoreographySpec, Expect, History};
use crate::saga::request_id::{RequestKind, parse_request_id};
use quorate_check::spec::{Event, Observation, Property};
use quorate_check::world::World;

/// `Participant::check` succeeds in every state.
pub const INVARIANTS: &str = "a node's own invariants";
/// Only records on disk count: each dependency must be recorded as done both by the participant that ran it
/// and by the participant that makes the call.
pub const DUE: &str = "a step is called only after all its dependencies are durably done";
/// A step is not called again once it is durably recorded as done, nor undone again once it is recorded as
/// without effect.
pub const NOT_RETRIED: &str = "a step with a durable outcome is not retried";
/// Failed attempts are durable, so a restart does not reset the count.
pub const ATTEMPT_LIMIT: &str = "the attempt limit of a step holds across restarts";
/// Once a participant has recorded that the saga is being compensated, it only undoes steps.
pub const NO_STEP_WHILE_COMPENSATING: &str =
    "a participant that durably knows of a compensation starts no step";
/// A participant never guesses an unknown outcome.
pub const REPORTED_OUTCOMES: &str = "a participant persists only step outcomes that its application reported";
/// No undo is requested for a step whose dependencies were never done, and which therefore cannot have begun.
pub const EXPOSED: &str = "only steps that may have an effect are undone";
/// Compensation runs in the reverse order of the dependencies.
pub const REVERSE_ORDER: &str = "a step is undone only after its dependents have no effect";
/// Only compensatable steps are undone, and only while the pivot has no effect.
pub const PIVOT: &str = "nothing is undone past the pivot";
/// When a saga is reported as completed, every step has been carried out by its participant's application.
pub const ALL_EFFECTS: &str = "a completed saga has all of its effects";
/// When a saga is reported as compensated, no step has an effect, and no call in flight can still cause one.
pub const NO_EFFECTS: &str = "a compensated saga has none of its effects";
/// No two notices disagree on how a saga ended, including those that are repeated after a restart.
pub const ONE_OUTCOME: &str = "all participants are notified of the same outcome";
/// When `Notice::Accepted` is released, the record of the request is on disk.
pub const ACCEPTED: &str = "an accepted request is durable";
/// The facts in a message, a reported end and a reported low watermark are all on the sender's disk, so a
/// crash cannot retract them.
pub const DURABLE_FACTS: &str = "a participant reports only durable facts";
/// If the initiator forgot a saga earlier, nobody would be left to tell a lagging participant how it ended.
pub const FORGOTTEN_LAST: &str = "a saga is forgotten only after all its participants know its end";
/// Once a participant has forgotten a saga, a late event must not make it join the saga again or call its
/// steps.
pub const FORGOTTEN: &str = "a forgotten saga calls no step and never begins again";
/// The initiator sets the deadline's timer when the saga begins or the node restarts, for the full deadline,
/// and keeps it running for as long as a cancellation could still take effect.
pub(super) const DEADLINE: &str = "an initiator requests a cancellation when the deadline passes";
/// After a crash, a participant still has the outcomes of its own steps, and every end that it has reported.
pub(super) const PROMISES_SURVIVE: &str = "a recovered node has what it promised";
/// All nodes in the model are correct, so however late, duplicated or reordered their messages are, none may
/// cause `Notice::Rejected`.
pub const NEVER_REJECTED: &str = "valid messages are never rejected";

/// All safety properties that apply to this world.
pub(super) fn all(spec: &ChoreographySpec) -> Vec<Property<ChoreographySpec>> {
    let mut all = vec![
        Property::always(INVARIANTS, invariants_hold).with_premise(|_, _| true),
        Property::observed(DUE).with_premise(|seen, history| {
            sends_call(seen, Action::Do) && any_saga(history, |past| !past.done.is_empty())
        }),
        Property::observed(NOT_RETRIED).with_premise(|seen, history| {
            sends_any_call(seen)
                && any_saga(history, |past| !past.durably_done.union(past.durably_without_effect).is_empty())
        }),
        Property::observed(ATTEMPT_LIMIT).with_premise(sends_retry),
        Property::observed(NO_STEP_WHILE_COMPENSATING).with_premise(is_late_answer),
        Property::observed(REPORTED_OUTCOMES).with_premise(|seen, _| persists_outcome(seen)),
        Property::observed(EXPOSED).with_premise(|seen, _| sends_call(seen, Action::Undo)),
        Property::observed(REVERSE_ORDER).with_premise(|seen, history| {
            sends_call(seen, Action::Undo)
                && any_saga(history, |past| {
                    !past.durably_without_effect.intersection(past.called_to_do).is_empty()
                })
        }),
        Property::observed(PIVOT).with_premise(turns_back_after_pivot),
        Property::observed(ALL_EFFECTS)
            .with_premise(|seen, _| reports_end(seen, |end| end == End::Completed)),
        Property::observed(NO_EFFECTS).with_premise(|seen, _| reports_end(seen, |end| end != End::Completed)),
        Property::observed(ONE_OUTCOME).with_premise(|seen, history| {
            reports_end(seen, |_| true) && any_saga(history, |past| past.notified_of_end != 0)
        }),
        Property::observed(ACCEPTED).with_premise(|seen, _| accepts_request(seen)),
        Property::observed(DURABLE_FACTS)
            .with_premise(|seen, _| sends_message(seen) || reports_end(seen, |_| true)),
        Property::observed(FORGOTTEN_LAST).with_premise(|seen, _| reports_forgotten(seen)),
        Property::observed(FORGOTTEN).with_premise(is_late_event),
        Property::<ChoreographySpec>::observed(PROMISES_SURVIVE).with_premise(|seen, history| {
            matches!(seen.event, Event::Recovered) && !history.sagas.is_empty()
        }),
        Property::observed(NEVER_REJECTED)
            .with_premise(|seen, _| matches!(seen.event, Event::Received { .. })),
    ];
    if spec.definitions.iter().any(|plan| plan.deadline().is_some()) {
        let deadline = Property::<ChoreographySpec>::observed(DEADLINE);
        all.push(
            deadline.with_premise(|seen, _| matches!(seen.event, Event::Expired(Timer::Deadline { .. }))),
        );
    }
    all.extend(spec.expect.iter().map(expected));
    all
}

/// An outcome that this world must reach; otherwise its check would be vacuous.
const fn expected(expect: &Expect) -> Property<ChoreographySpec> {
    match expect {
        Expect::Completed => {
            Property::sometimes("all participants learn that a saga is completed", |world| {
                all_notified(world, |past| past.end == Some(End::Completed))
            })
        }
        Expect::Compensated => Property::sometimes(
            "all participants learn that a saga with an undone step is compensated",
            |world| all_notified(world, |past| !past.undone.is_empty()),
        ),
        Expect::CancelledTooLate => Property::sometimes(
            "a saga is completed although its initiator requested cancellation",
            |world| {
                all_notified(world, |past| past.end == Some(End::Completed))
                    && world.machines().any(|machine| {
                        machine.sagas().any(|(_, saga)| {
                            saga.facts.cancel_requested.is_some() && !saga.facts.is_compensating()
                        })
                    })
            },
        ),
        Expect::CancelledInTime => {
            Property::sometimes("a cancellation or a deadline causes compensation", |world| {
                all_notified(world, |past| {
                    use quorate::saga::Cause::{Cancelled, DeadlineExceeded};
                    matches!(past.end, Some(End::Compensated { cause: Cancelled | DeadlineExceeded }))
                })
            })
        }
        Expect::Stuck => Property::sometimes("an operator is notified of a stuck step", |world| {
            any_saga(world.history(), |past| !past.stuck(false).union(past.stuck(true)).is_empty())
        }),
        Expect::Forgotten => Property::sometimes("all participants forget a saga", |world| {
            any_saga(world.history(), |past| past.forgotten_by.count_ones() as usize == world.nodes().len())
        }),
    }
}

fn all_notified(world: &World<ChoreographySpec>, holds: impl Fn(&SagaHistory) -> bool) -> bool {
    let all = world.nodes().len();
    any_saga(world.history(), |past| past.notified_of_end.count_ones() as usize == all && holds(past))
}

pub(super) fn any_saga(history: &History, holds: impl FnMut(&SagaHistory) -> bool) -> bool {
    history.sagas.iter().any(holds)
}

fn invariants_hold(world: &World<ChoreographySpec>) -> bool {
    world.machines().all(|machine| machine.check().is_ok())
}

pub(super) type Observed<'a> = Observation<'a, ChoreographySpec>;

fn notices<'a>(seen: &Observed<'a>) -> impl Iterator<Item = &'a Notice<()>> + use<'a> {
    seen.outputs.iter().filter_map(|output| match output {
        Output::Notify(notice) => Some(notice),
        _ => None,
    })
}

fn sends_call(seen: &Observed<'_>, action: Action) -> bool {
    notices(seen).any(|notice| matches!(notice, Notice::Call(call) if call.action == action))
}

fn sends_any_call(seen: &Observed<'_>) -> bool {
    notices(seen).any(|notice| matches!(notice, Notice::Call(_)))
}

/// Whether a call follows a failed attempt.
fn sends_retry(seen: &Observed<'_>, _: &History) -> bool {
    notices(seen).any(|notice| matches!(notice, Notice::Call(call) if call.attempt > 0))
}

/// Whether an application reports a forward result while the participant already compensates the saga.
fn is_late_answer(seen: &Observed<'_>, _: &History) -> bool {
    match seen.event {
        Event::Requested(Request::Answer(answer)) => {
            let saga = quorate::saga::choreography::GlobalSagaId {
                initiator: answer.key.owner,
                saga: answer.key.saga,
            };
            answer.action != Action::Undo && is_compensating(seen.before, saga)
        }
        _ => false,
    }
}

fn persists_outcome(seen: &Observed<'_>) -> bool {
    use quorate::internal::hidden::choreography::Entry;
    seen.durable.iter().flat_map(|record| record.appended()).any(|(_, entry)| {
        matches!(
            entry,
            Entry::Event { event: Fact::Done(_) | Fact::WithoutEffect(_) | Fact::Refused(..), .. }
        )
    })
}

/// Whether a participant that has called its pivot learns of a cancellation or a compensation.
fn turns_back_after_pivot(seen: &Observed<'_>, history: &History) -> bool {
    let is_pivot = |past: &SagaHistory| {
        let plan = seen.before.config().definitions.iter().find(|plan| {
            let of = |standing: &quorate::saga::choreography::SagaState<()>| {
                (standing.definition, standing.version) == (plan.id(), plan.version())
            };
            seen.before.sagas().any(|(saga, standing)| saga == past.saga && of(standing))
        });
        plan.is_some_and(|plan| {
            let begun = |step| plan.step(step).is_some_and(|step| step.kind == Kind::Pivot);
            past.called_to_do.iter().any(begun)
        })
    };
    let about_back = match seen.event {
        Event::Requested(Request::Cancel { .. }) => true,
        Event::Received { message: Message::Event(Publication { facts, .. }), .. } => {
            facts.cancel_requested.is_some() || facts.cause.is_some()
        }
        _ => sends_call(seen, Action::Undo),
    };
    about_back && any_saga(history, is_pivot)
}

fn reports_end(seen: &Observed<'_>, how: fn(End) -> bool) -> bool {
    notices(seen).any(|notice| matches!(notice, Notice::Ended { end, .. } if how(*end)))
}

fn accepts_request(seen: &Observed<'_>) -> bool {
    notices(seen).any(|notice| match notice {
        Notice::Accepted { id } => !matches!(parse_request_id(*id).1, Some(RequestKind::Resolve) | None),
        _ => false,
    })
}

fn sends_message(seen: &Observed<'_>) -> bool {
    seen.outputs.iter().any(|output| matches!(output, Output::Send { .. }))
}

fn reports_forgotten(seen: &Observed<'_>) -> bool {
    notices(seen).any(|notice| matches!(notice, Notice::Forgotten { .. }))
}

/// Whether the event is about a saga that its receiver has forgotten.
fn is_late_event(seen: &Observed<'_>, history: &History) -> bool {
    match seen.event {
        Event::Received { message: Message::Event(Publication { saga, .. }), .. } => history
            .saga(*saga)
            .is_some_and(|past| past.forgotten_by & super::history::node_bit(seen.node) != 0),
        _ => false,
    }
}
