//! Short texts of messages, records and states, for traces.

use quorate::commit::{Mode, Nodes, Outcome, TxId, Vote, coordinator, participant};
use quorate::durable::Record;
use quorate::either::{Either, Notice};
use quorate::machine::RecordOf;

use super::{CommitSpec, Coordinator, Message, Node, Participant, Work};
use quorate_check::spec::{NoticeOf, PhaseLabel, Shown};

pub(super) fn show(shown: &Shown<'_, CommitSpec>) -> String {
    match shown {
        Shown::Message(said) => message(said),
        Shown::Timer(Either::Left(timer)) => format!("{timer:?}").to_lowercase(),
        Shown::Timer(Either::Right(timer)) => format!("{timer:?}").to_lowercase(),
        Shown::Request(Either::Left(asked)) => coordinator_request(asked),
        Shown::Request(Either::Right(asked)) => participant_request(asked),
        Shown::Record(written) => record(written),
        Shown::Notice(told) => notice(told),
        other @ Shown::Entry(_) => other.debug(),
    }
}

pub(super) fn summary(machine: &Node) -> String {
    let told = match machine {
        Either::Left(coordinator) => coordinator_phases(coordinator),
        Either::Right(participant) => participant_phases(participant),
    };
    if told.is_empty() { "nothing".to_owned() } else { told.join(", ") }
}

/// The phase of the earliest transaction that has not finished.
pub(super) fn phase_label(machine: &Node) -> Option<PhaseLabel> {
    let (label, hue) = match machine {
        Either::Left(coordinator) => {
            let (tx, phase) = coordinator.transactions().next()?;
            let (said, hue) = match phase {
                coordinator::Phase::OnePhase => ("left to one", 55),
                coordinator::Phase::Collecting => ("collecting", 215),
                coordinator::Phase::Decided(Outcome::Commit) => ("commit", 145),
                coordinator::Phase::Decided(Outcome::Abort) => ("abort", 0),
            };
            (format!("{} {said}", name(tx)), hue)
        }
        Either::Right(participant) => {
            let open = |phase: &participant::Phase| !matches!(phase, participant::Phase::Finished(_));
            let (tx, phase) = participant.transactions().find(|(_, phase)| open(phase))?;
            let (said, hue) = match phase {
                participant::Phase::Preparing => ("asked", 215),
                participant::Phase::InDoubt { .. } => ("in doubt", 30),
                participant::Phase::Decided(Outcome::Commit) => ("commit", 145),
                participant::Phase::Decided(Outcome::Abort) => ("abort", 0),
                participant::Phase::Finished(_) | participant::Phase::Forgotten => return None,
            };
            (format!("{} {said}", name(tx)), hue)
        }
    };
    Some(PhaseLabel { label, hue })
}

fn message(message: &Message) -> String {
    match message {
        Message::Prepare { tx, mode, .. } => format!("Prepare {} {}", name(*tx), self::mode(*mode)),
        Message::OnePhase { tx, .. } => format!("OnePhase {}", name(*tx)),
        Message::Vote { tx, vote } => format!("Vote {} {}", name(*tx), self::vote(*vote)),
        Message::Decision { tx, outcome, .. } => format!("Decision {} {outcome}", name(*tx)),
        Message::Acknowledge { tx, heuristic_outcome: None } => format!("Acknowledge {}", name(*tx)),
        Message::Acknowledge { tx, heuristic_outcome: Some(took) } => {
            format!("Acknowledge {}, but an operator chose {took}", name(*tx))
        }
        Message::Inquire { tx, .. } => format!("Inquire {}", name(*tx)),
        Message::InquirePeer { tx } => format!("InquirePeer {}", name(*tx)),
        Message::Answer { tx, outcome } => format!("Answer {} {}", name(*tx), outcome_or_unknown(*outcome)),
        other => format!("{other:?}"),
    }
}

fn coordinator_request(request: &coordinator::Request<Work>) -> String {
    match request {
        coordinator::Request::Begin { mode, branches, .. } => {
            let nodes: Nodes = branches.iter().map(|(node, ())| *node).collect();
            format!("begin at {}, {}", list(&nodes), self::mode(*mode))
        }
        coordinator::Request::Cancel { tx, .. } => format!("cancel {}", name(*tx)),
        other => format!("{other:?}"),
    }
}

fn participant_request(request: &participant::Request) -> String {
    match request {
        participant::Request::Vote { tx, vote } => format!("vote {} on {}", self::vote(*vote), name(*tx)),
        participant::Request::Done { tx } => format!("confirm {}", name(*tx)),
        participant::Request::Resolve { tx, outcome } => {
            format!("resolve {} by an operator: {outcome}", name(*tx))
        }
        participant::Request::Forget { tx } => format!("forget the damage of {}", name(*tx)),
        participant::Request::QueryOutcome { tx } => {
            format!("query the outcome of {}, found prepared", name(*tx))
        }
        other => format!("{other:?}"),
    }
}

fn record(record: &RecordOf<Node>) -> String {
    match record {
        Record::Put { value: Either::Left(coordinator::Cell::Identity(identity)), .. }
        | Record::Put { value: Either::Right(participant::Cell::Identity(identity)), .. } => {
            format!("identity {}", identity.node)
        }
        Record::Put { value: Either::Left(coordinator::Cell::Reserved { upto }), .. } => {
            format!("numbers up to {upto}")
        }
        Record::Append { .. } => {
            let entries = record.appended().map(|(index, entry)| match entry {
                Either::Left(entry) => format!("i{index} = {}", coordinators_entry(entry)),
                Either::Right(entry) => format!("i{index} = {}", participants_entry(entry)),
            });
            entries.collect::<Vec<_>>().join("; ")
        }
        Record::Discard { upto, .. } => format!("the loss of i{upto} and before"),
        other => format!("{other:?}"),
    }
}

fn coordinators_entry(entry: &coordinator::Entry) -> String {
    match entry {
        coordinator::Entry::Collecting { tx, .. } => format!("collecting {}", name(*tx)),
        coordinator::Entry::Decided { tx, outcome, awaited, .. } => {
            format!("{} decided: {outcome}, awaits {}", name(*tx), list(awaited))
        }
        coordinator::Entry::Finished { tx, outcome } => format!("{} ended: {outcome}", name(*tx)),
        other => format!("{other:?}"),
    }
}

fn participants_entry(entry: &participant::Entry<Work>) -> String {
    match entry {
        participant::Entry::Prepared { tx, heuristic: None, .. } => format!("{} prepared", name(*tx)),
        participant::Entry::Prepared { tx, heuristic: Some(heuristic), .. } => {
            let done = if heuristic.done { ", done" } else { "" };
            format!("{} prepared, by an operator {}{done}", name(*tx), heuristic.outcome)
        }
        participant::Entry::Decided { tx, outcome, heuristic_outcome, .. } => {
            format!("{} decided: {outcome}{}", name(*tx), but_took(*heuristic_outcome))
        }
        participant::Entry::Finished { tx, outcome, heuristic_outcome } => {
            format!("{} ended: {}{}", name(*tx), outcome_or_unknown(*outcome), but_took(*heuristic_outcome))
        }
        other => format!("{other:?}"),
    }
}

fn notice(notice: &NoticeOf<CommitSpec>) -> String {
    match notice {
        Notice::Left(told) => match told {
            coordinator::Notice::Begun { tx, .. } => format!("begun {}", name(*tx)),
            coordinator::Notice::Refused { reason, .. } => format!("refused: {reason}"),
            coordinator::Notice::Decided { tx, outcome } => format!("{} outcome: {outcome}", name(*tx)),
            coordinator::Notice::Forgotten { tx } => format!("{} forgotten", name(*tx)),
            coordinator::Notice::HeuristicDamage { tx, participant, heuristic_outcome } => {
                format!("damage by {} at {participant}: {heuristic_outcome}", name(*tx))
            }
            coordinator::Notice::Rejected { from, reason } => format!("rejected {from}: {reason}"),
            other => format!("{other:?}"),
        },
        Notice::Right(told) => match told {
            participant::Notice::Prepare { tx, .. } => format!("prepare {}", name(*tx)),
            participant::Notice::Commit { tx, position, .. } => format!("apply {} as {position}", name(*tx)),
            participant::Notice::Abort { tx, position, .. } => format!("undo {} as {position}", name(*tx)),
            participant::Notice::HeuristicDamage { tx, heuristic_outcome, outcome } => {
                format!("damage by {}: {heuristic_outcome}, but {outcome}", name(*tx))
            }
            participant::Notice::Refused { tx, reason } => format!("refused {}: {reason}", name(*tx)),
            participant::Notice::Rejected { from, reason } => format!("rejected {from}: {reason}"),
            other => format!("{other:?}"),
        },
        Notice::Misdirected => "misdirected".to_owned(),
    }
}

fn coordinator_phases(coordinator: &Coordinator) -> Vec<String> {
    let phases = coordinator.transactions().map(|(tx, phase)| {
        let said = match phase {
            coordinator::Phase::OnePhase => "left to one".to_owned(),
            coordinator::Phase::Collecting => "collecting".to_owned(),
            coordinator::Phase::Decided(outcome) => format!("decided {outcome}"),
        };
        let open = coordinator.participants(tx).filter(|(_, vote)| vote.is_none()).count();
        format!("{} {said} ({open} open)", name(tx))
    });
    phases.collect()
}

fn participant_phases(participant: &Participant) -> Vec<String> {
    let phases = participant.transactions().map(|(tx, phase)| {
        let said = match phase {
            participant::Phase::Preparing => "asked".to_owned(),
            participant::Phase::InDoubt { heuristic: None } => "in doubt".to_owned(),
            participant::Phase::InDoubt { heuristic: Some(taken) } => {
                format!("in doubt, {taken} by an operator")
            }
            participant::Phase::Decided(outcome) => format!("to {outcome}"),
            participant::Phase::Finished(outcome) => format!("ended ({})", outcome_or_unknown(outcome)),
            participant::Phase::Forgotten => "forgotten".to_owned(),
        };
        format!("{} {said}", name(tx))
    });
    phases.collect()
}

fn name(tx: TxId) -> String {
    format!("x{}", tx.number)
}

const fn mode(mode: Mode) -> &'static str {
    match mode {
        Mode::PresumedAbort => "presumed abort",
        Mode::PresumedCommit => "presumed commit",
        Mode::PresumedNothing => "presumed nothing",
    }
}

const fn vote(vote: Vote) -> &'static str {
    match vote {
        Vote::Yes => "yes",
        Vote::No => "no",
        Vote::ReadOnly => "read-only",
    }
}

fn outcome_or_unknown(outcome: Option<Outcome>) -> String {
    outcome.map_or_else(|| "unknown".to_owned(), |outcome| outcome.to_string())
}

fn but_took(took: Option<Outcome>) -> String {
    took.map(|took| format!(", but an operator chose {took}")).unwrap_or_default()
}

fn list(nodes: &Nodes) -> String {
    let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    format!("[{}]", names.join(", "))
}
