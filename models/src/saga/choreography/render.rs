//! Short text for participants and messages, for traces.

use quorate::durable::Record;
use quorate::internal::hidden::choreography::{Entry, Message, Publication};
use quorate::saga::StepSet;
use quorate::saga::choreography::{Facts, Participant};

use super::ChoreographySpec;
use quorate_check::spec::Shown;

pub(super) fn show(shown: &Shown<'_, ChoreographySpec>) -> String {
    match shown {
        Shown::Message(Message::Event(Publication { saga, facts, .. })) => {
            format!("event, {saga}: {}", show_facts(facts))
        }
        Shown::Message(Message::Ack { saga, facts }) => format!("ack, {saga}: {}", show_facts(facts)),
        Shown::Message(Message::Forgotten { initiator, low_watermark }) => {
            format!("forgotten, below {low_watermark} of {initiator}")
        }
        Shown::Record(record @ Record::Append { .. }) => {
            let entries = record.appended();
            let entries = entries.map(|(index, entry)| format!("{index}: {}", show_entry(entry)));
            entries.collect::<Vec<_>>().join("; ")
        }
        other => other.debug(),
    }
}

pub(super) fn summary(machine: &Participant<()>) -> String {
    let of = machine.sagas().map(|(saga, standing)| format!("{saga}: {}", show_facts(&standing.facts)));
    of.collect::<Vec<_>>().join("; ")
}

fn show_entry(entry: &Entry<()>) -> String {
    match entry {
        Entry::Saga { saga, state } => format!("state of {saga}: {}", show_facts(&state.facts)),
        Entry::Event { saga, event } => format!("{saga}, {event:?}"),
        other => format!("{other:?}"),
    }
}

fn show_facts(facts: &Facts) -> String {
    let named = [("done", facts.done), ("failed", facts.failed), ("without effect", facts.without_effect)];
    let wish = facts.cancel_requested.map(|cause| format!("cancel requested ({cause:?})"));
    let back = facts.cause.map(|cause| format!("compensating ({cause:?})"));
    let sets = named.iter().filter(|(_, set)| !set.is_empty());
    let sets = sets.map(|(name, set)| format!("{name} [{}]", show_steps(*set)));
    let words: Vec<String> = wish.into_iter().chain(back).chain(sets).collect();
    if words.is_empty() { "no facts".to_owned() } else { words.join(", ") }
}

fn show_steps(set: StepSet) -> String {
    set.iter().map(|step| step.0.to_string()).collect::<Vec<_>>().join(" ")
}
