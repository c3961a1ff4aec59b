//! Short text for nodes, messages and requests, for traces and diagrams.

use quorate::durable::Record;
use quorate::either::{Either, Notice};
use quorate::machine::RecordOf;
use quorate::saga::{Entry, Message, Orchestrator, SagaState, Service, StepSet};

use super::{Input, Nodes, SagaSpec, coverage};
use quorate_check::spec::{EntryOf, PhaseLabel, Shown};

pub(super) fn show(shown: &Shown<'_, SagaSpec>) -> String {
    match shown {
        Shown::Message(Message::Call(call)) => {
            let (key, tries) = (call.key, call.attempt);
            format!("{:?} {}/{} in {}, attempt {tries}", call.action, key.saga, key.step, call.epoch)
        }
        Shown::Message(Message::Answer(answer)) => {
            let key = answer.key;
            let asked = format!("{:?} {}/{} in {}", answer.action, key.saga, key.step, answer.epoch);
            format!("{:?}, to {asked}", answer.outcome)
        }
        Shown::Timer(Either::Left(timer)) => format!("{timer:?}"),
        Shown::Request(Either::Left(request)) => format!("{request:?}"),
        Shown::Request(Either::Right(request)) => format!("{request:?}"),
        Shown::Notice(Notice::Left(notice)) => format!("{notice:?}"),
        Shown::Notice(Notice::Right(notice)) => format!("{notice:?}"),
        Shown::Record(record) => show_record(record),
        other => other.debug(),
    }
}

pub(super) fn summary(machine: &Nodes) -> String {
    match machine {
        Either::Left(machine) => orchestrator_summary(machine),
        Either::Right(machine) => service_summary(machine),
    }
}

pub(super) fn phase_label(machine: &Nodes) -> Option<PhaseLabel> {
    let label = coverage::phase(machine);
    let hue = match label {
        coverage::FORWARD => 215,
        coverage::BACK => 45,
        coverage::STUCK => 5,
        coverage::AT_WORK => 280,
        _ => 145,
    };
    Some(PhaseLabel { label: label.to_owned(), hue })
}

fn show_record(record: &RecordOf<Nodes>) -> String {
    match record {
        Record::Put { value: Either::Left(value), .. } => format!("{value:?}"),
        Record::Put { value: Either::Right(value), .. } => format!("{value:?}"),
        Record::Append { .. } => {
            let entries = record.appended().map(|(index, entry)| format!("{index}: {}", show_entry(entry)));
            entries.collect::<Vec<_>>().join("; ")
        }
        other => format!("{other:?}"),
    }
}

fn show_entry(entry: &EntryOf<SagaSpec>) -> String {
    match entry {
        Either::Left(Entry::Saga { saga, state }) => format!("state of {saga}: {}", show_state(state)),
        Either::Left(Entry::Event { saga, event }) => format!("{saga}, {event:?}"),
        Either::Left(other) => format!("{other:?}"),
        Either::Right(entry) => format!("{}/{} {:?}", entry.key.saga, entry.key.step, entry.stage),
    }
}

fn show_steps(set: StepSet) -> String {
    set.iter().map(|step| step.0.to_string()).collect::<Vec<_>>().join(" ")
}

fn show_state(standing: &SagaState<Input>) -> String {
    let named = [
        ("done", standing.done),
        ("refused", standing.refused),
        ("undone", standing.undone),
        ("stuck", standing.stuck),
    ];
    let way = standing.cause.map(|cause| format!("compensating ({cause:?})")).into_iter();
    let sets = named.iter().filter(|(_, set)| !set.is_empty());
    let sets = sets.map(|(name, set)| format!("{name} {}", show_steps(*set)));
    let words: Vec<String> = way.chain(sets).collect();
    if words.is_empty() { "no results".to_owned() } else { words.join(", ") }
}

fn orchestrator_summary(machine: &Orchestrator<Input>) -> String {
    let sagas = machine.sagas().map(|(id, standing)| format!("{id}: {}", show_state(standing)));
    format!("{}; {}", machine.epoch(), sagas.collect::<Vec<_>>().join("; "))
}

fn service_summary(machine: &Service<Input>) -> String {
    let keys = machine.keys().map(|(key, stage)| {
        let work = if machine.is_in_progress(key) { " (in progress)" } else { "" };
        format!("{}/{} {stage:?}{work}", key.saga, key.step)
    });
    let keys = keys.collect::<Vec<_>>().join(", ");
    if keys.is_empty() { "no keys".to_owned() } else { keys }
}
