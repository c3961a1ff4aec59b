//! Scripts for two-phase commit: n1 is the coordinator, n2 and n3 are participants.

use std::sync::Arc;

use datadriven::TestCase;
use quorate::commit::{
    Config, Coordinator, Member, Message, Mode, Outcome, Participant, TxId, Vote, coordinator, participant,
};
use quorate::either::{Either, Notice};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::{Machine, RecordOf};
use quorate_core::internal::hidden;

use crate::runner::{ScriptedProtocol, parse_node};

const COORDINATOR: NodeId = NodeId(1);

type Node = Either<Coordinator<()>, Participant<()>>;

pub struct Commit(Arc<Config>);

pub fn protocol(_: &TestCase) -> Commit {
    let mut config = Config::new(ClusterId(1), (1..=3).map(NodeId));
    config.set_numbers_reserved(8);
    Commit(Arc::new(config))
}

fn tx(word: &str) -> TxId {
    let number = word.strip_prefix('t').and_then(|number| number.parse().ok());
    let number = number.unwrap_or_else(|| panic!("{word} is not a transaction: use t1, t2 and so on"));
    TxId { coordinator: COORDINATOR, number }
}

fn name(tx: TxId) -> String {
    format!("t{}", tx.number)
}

fn mode(mode: Mode) -> &'static str {
    match mode {
        Mode::PresumedAbort => "presumed abort",
        Mode::PresumedCommit => "presumed commit",
        Mode::PresumedNothing => "presumed nothing",
    }
}

fn vote(vote: Vote) -> &'static str {
    match vote {
        Vote::Yes => "yes",
        Vote::No => "no",
        Vote::ReadOnly => "read-only",
    }
}

fn outcome(word: &str) -> Outcome {
    match word {
        "commit" => Outcome::Commit,
        "abort" => Outcome::Abort,
        _ => panic!("{word} is not an outcome: use commit or abort"),
    }
}

fn known(outcome: Option<Outcome>) -> String {
    outcome.map_or_else(|| "not known here".to_owned(), |outcome| outcome.to_string())
}

impl ScriptedProtocol for Commit {
    type Machine = Node;

    fn nodes(&self) -> Vec<(NodeId, <Node as Machine>::Config)> {
        let member = |me| Member { me, config: self.0.clone() };
        let side = |me| if me == COORDINATOR { Either::Left(member(me)) } else { Either::Right(member(me)) };
        self.0.members.iter().map(|me| (*me, side(*me))).collect()
    }

    /// Coordinator: `begin MODE n2 n3`, `cancel t1`. Participants: `votes WORD on t1`, `has done t1`, `resolves t1 as
    /// OUTCOME`, `finds t1`.
    fn request(&self, _: NodeId, words: &[&str]) -> <Node as Machine>::Request {
        let id = RequestId(1);
        match *words {
            ["begins", mode, ref nodes @ ..] => {
                let mode = match mode {
                    "presumed-abort" => Mode::PresumedAbort,
                    "presumed-commit" => Mode::PresumedCommit,
                    _ => panic!("{mode} is not a mode: use presumed-abort or presumed-commit"),
                };
                let branches = nodes.iter().map(|word| (parse_node(word), ())).collect();
                Either::Left(coordinator::Request::Begin { id, mode, branches })
            }
            ["cancels", of] => Either::Left(coordinator::Request::Cancel { id, tx: tx(of) }),
            ["votes", word, "on", of] => {
                let vote = match word {
                    "yes" => Vote::Yes,
                    "no" => Vote::No,
                    "read-only" => Vote::ReadOnly,
                    _ => panic!("{word} is not a vote: use yes, no or read-only"),
                };
                Either::Right(participant::Request::Vote { tx: tx(of), vote })
            }
            ["has", "done", of] => Either::Right(participant::Request::Done { tx: tx(of) }),
            ["forgets", of] => Either::Right(participant::Request::Forget { tx: tx(of) }),
            ["finds", of] => Either::Right(participant::Request::QueryOutcome { tx: tx(of) }),
            ["resolves", of, "as", word] => {
                Either::Right(participant::Request::Resolve { tx: tx(of), outcome: outcome(word) })
            }
            _ => panic!("unknown request `{}`", words.join(" ")),
        }
    }

    fn timer(&self, _: NodeId, words: &[&str]) -> <Node as Machine>::Timer {
        match *words {
            ["votes"] => Either::Left(hidden::coordinator::Timer::Votes),
            ["resend"] => Either::Left(hidden::coordinator::Timer::Resend),
            ["prepare"] => Either::Right(hidden::participant::Timer::Prepare),
            ["inquiry"] => Either::Right(hidden::participant::Timer::Inquiry),
            _ => panic!("`{}` is not a timer: use votes, resend, prepare or inquiry", words.join(" ")),
        }
    }

    fn message(&self, message: &Message<()>) -> String {
        let of = name(message.tx());
        match message {
            Message::Prepare { mode: of_mode, .. } => format!("prepare {of}, {}", mode(*of_mode)),
            Message::OnePhase { .. } => format!("one-phase commit {of}"),
            Message::Vote { vote: said, .. } => format!("vote {} on {of}", vote(*said)),
            Message::Decision { outcome, .. } => format!("{outcome} {of}"),
            Message::Acknowledge { heuristic_outcome: None, .. } => format!("acknowledge {of}"),
            Message::Acknowledge { heuristic_outcome: Some(took), .. } => {
                format!("acknowledge {of}, heuristic outcome {took}")
            }
            Message::Inquire { .. } => format!("inquire {of}"),
            Message::InquirePeer { .. } => format!("inquire peer {of}"),
            Message::Answer { outcome, .. } => format!("answer {of}: {}", known(*outcome)),
            other => format!("{other:?}"),
        }
    }

    fn notice(&self, notice: &<Node as Machine>::Notice) -> String {
        match notice {
            Notice::Left(notice) => to_coordinator(notice),
            Notice::Right(notice) => to_participant(notice),
            Notice::Misdirected => "misdirected".to_owned(),
        }
    }

    fn record(&self, record: &RecordOf<Node>) -> Option<String> {
        // Each record has one entry. Identities and reserved numbers are not shown.
        record.appended().next().map(|(_, entry)| match entry {
            Either::Left(entry) => written_by_coordinator(entry),
            Either::Right(entry) => written_by_participant(entry),
        })
    }
}

fn written_by_coordinator(entry: &coordinator::Entry) -> String {
    match entry {
        coordinator::Entry::Collecting { tx, .. } => format!("{} is collecting votes", name(*tx)),
        coordinator::Entry::Decided { tx, outcome, awaited, .. } => {
            let awaited: Vec<String> = awaited.iter().map(ToString::to_string).collect();
            format!("{} is decided: {outcome}; {} may ask", name(*tx), awaited.join(", "))
        }
        coordinator::Entry::Finished { tx, .. } => format!("{} is finished", name(*tx)),
        other => format!("{other:?}"),
    }
}

fn written_by_participant(entry: &participant::Entry<()>) -> String {
    match entry {
        participant::Entry::Preparing { tx, .. } => format!("{} is preparing", name(*tx)),
        participant::Entry::Prepared { tx, .. } => format!("{} is prepared", name(*tx)),
        participant::Entry::Decided { tx, outcome, .. } => format!("{} is decided: {outcome}", name(*tx)),
        participant::Entry::Finished { tx, outcome, .. } => {
            format!("{} is finished: {}", name(*tx), known(*outcome))
        }
        other => format!("{other:?}"),
    }
}

fn to_coordinator(notice: &coordinator::Notice) -> String {
    match notice {
        coordinator::Notice::Begun { tx, .. } => format!("{} has begun", name(*tx)),
        coordinator::Notice::Refused { reason, .. } => format!("refused: {reason}"),
        coordinator::Notice::Accepted { .. } => "accepted".to_owned(),
        coordinator::Notice::Decided { tx, outcome } => format!("{} is decided: {outcome}", name(*tx)),
        coordinator::Notice::OutcomeUnknown { tx } => format!("the outcome of {} is unknown", name(*tx)),
        coordinator::Notice::Forgotten { tx } => format!("{} is forgotten", name(*tx)),
        coordinator::Notice::Overdue { tx, awaited } => format!("{} still awaits {awaited}", name(*tx)),
        coordinator::Notice::HeuristicDamage { tx, participant, heuristic_outcome } => {
            format!("heuristic damage: {participant} did {heuristic_outcome} {}", name(*tx))
        }
        other => format!("{other:?}"),
    }
}

fn to_participant(notice: &participant::Notice<()>) -> String {
    let by_operator = |heuristic: bool| if heuristic { ", heuristic" } else { "" };
    match notice {
        participant::Notice::Prepare { tx, .. } => format!("prepare {}", name(*tx)),
        participant::Notice::Commit { tx, heuristic, .. } => {
            format!("commit {}{}", name(*tx), by_operator(*heuristic))
        }
        participant::Notice::Abort { tx, heuristic, .. } => {
            format!("abort {}{}", name(*tx), by_operator(*heuristic))
        }
        participant::Notice::Undecided { tx } => format!("{} is undecided", name(*tx)),
        participant::Notice::InDoubt { tx } => format!("{} is in doubt", name(*tx)),
        participant::Notice::HeuristicDamage { tx, heuristic_outcome, outcome } => {
            format!("heuristic damage: {heuristic_outcome} {} here, {outcome} elsewhere", name(*tx))
        }
        participant::Notice::Refused { tx, reason } => format!("refused, {}: {reason}", name(*tx)),
        other => format!("{other:?}"),
    }
}
