//! Scripts for orchestrated sagas: n1 is the orchestrator, n2 to n5 are services. The first word of a script's first
//! block names its definition.

use std::sync::Arc;

use datadriven::TestCase;
use quorate::durable::Record;
use quorate::either::{Either, Notice};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::{Machine, RecordOf};
use quorate::saga;
use quorate::saga::{
    Action, Cause, Config, Definition, DefinitionId, End, Entry, IdempotencyKey, Kind, Member, Message,
    OnUnknownOutcome, Orchestrator, Outcome, Policy, Request, Resolution, SagaId, Service, Step, StepGraph,
    StepId, TaskId, Version, service,
};
use quorate_core::internal::hidden::saga::{Event, Timer};

use crate::runner::ScriptedProtocol;

const ORCHESTRATOR: NodeId = NodeId(1);
const DEFINITION: DefinitionId = DefinitionId(1);

type Node = Either<Orchestrator<()>, Service<()>>;

pub struct Saga(Definition);

/// `order` reserves stock and holds money in parallel. Then it takes the money (the pivot), then it sends the parcel.
/// `probing` is the same, but probes before it repeats a call.
pub fn protocol(case: &TestCase) -> Saga {
    let on_unknown_outcome =
        if case.directive == "probing" { OnUnknownOutcome::Probe } else { OnUnknownOutcome::Retry };
    let policy = Policy { max_attempts: 2, max_undo_attempts: 2, on_unknown_outcome, ..Policy::default() };
    let step = |number: u64, kind, after| Step {
        task: TaskId(number),
        service: NodeId(number + 1),
        kind,
        after,
        policy,
    };
    let mut outline = StepGraph::new();
    let reserve = outline.add_step(step(1, Kind::Compensatable, vec![]));
    let hold = outline.add_step(step(2, Kind::Compensatable, vec![]));
    let take = outline.add_step(step(3, Kind::Pivot, vec![reserve, hold]));
    outline.add_step(step(4, Kind::Retriable, vec![take]));
    Saga(Definition::new(DEFINITION, Version(1), outline).expect("a valid definition"))
}

const STEPS: [&str; 4] = ["reserve", "hold", "take", "send"];

fn name(step: StepId) -> &'static str {
    STEPS.get(usize::from(step.0)).copied().unwrap_or("a step that is none")
}

fn step(word: &str) -> StepId {
    let at = STEPS.iter().position(|step| *step == word);
    let at = at.unwrap_or_else(|| panic!("{word} is not a step: use one of {}", STEPS.join(", ")));
    StepId(u8::try_from(at).expect("there are four"))
}

fn saga(word: &str) -> SagaId {
    let number = word.strip_prefix('s').and_then(|number| number.parse().ok());
    SagaId(number.unwrap_or_else(|| panic!("{word} is not a saga: use s1, s2 and so on")))
}

fn key(of: &str, word: &str) -> IdempotencyKey {
    IdempotencyKey { owner: ORCHESTRATOR, saga: saga(of), step: step(word) }
}

fn verb(action: Action) -> &'static str {
    match action {
        Action::Do => "do",
        Action::Probe => "probe",
        Action::Undo => "undo",
    }
}

impl ScriptedProtocol for Saga {
    type Machine = Node;

    fn nodes(&self) -> Vec<(NodeId, <Node as Machine>::Config)> {
        let config = Arc::new(Config::new(ClusterId(1), [self.0.clone()]));
        let orchestrator = (ORCHESTRATOR, Either::Left(Member { me: ORCHESTRATOR, config }));
        let config = Arc::new(service::Config::new(ClusterId(1)));
        let services = (2..=5).map(NodeId);
        let service = |me| (me, Either::Right(service::Member { me, config: config.clone() }));
        [orchestrator].into_iter().chain(services.map(service)).collect()
    }

    /// Orchestrator: `begins s1`, `cancels s1`, `forgets s1`, `resolves s1 STEP WORD`. Services: `has done s1 STEP`,
    /// `refuses s1 STEP`, `has undone s1 STEP`, `fails s1 STEP`.
    fn request(&self, _: NodeId, words: &[&str]) -> <Node as Machine>::Request {
        let id = RequestId(1);
        match *words {
            ["begins", of] => Either::Left(Request::Begin {
                id,
                saga: saga(of),
                definition: DEFINITION,
                version: Version(1),
                input: (),
            }),
            ["cancels", of] => Either::Left(Request::Cancel { id, saga: saga(of) }),
            ["forgets", of] => Either::Left(Request::Forget { id, saga: saga(of) }),
            ["resolves", of, at, word] => {
                let resolution = match word {
                    "retry" => Resolution::Retry,
                    "succeeded" => Resolution::Succeeded,
                    "without-effect" => Resolution::WithoutEffect,
                    _ => panic!("{word} is not a resolution: use retry, succeeded or without-effect"),
                };
                Either::Left(Request::Resolve { id, saga: saga(of), step: step(at), resolution })
            }
            ["has", "done", of, at] => Either::Right(service::Request::Done { key: key(of, at) }),
            ["has", "undone", of, at] => Either::Right(service::Request::Undone { key: key(of, at) }),
            ["refuses", of, at] => Either::Right(service::Request::Refused { key: key(of, at) }),
            ["fails", of, at] => Either::Right(service::Request::Failed { key: key(of, at) }),
            _ => panic!("unknown request `{}`", words.join(" ")),
        }
    }

    fn timer(&self, _: NodeId, words: &[&str]) -> <Node as Machine>::Timer {
        match *words {
            [of, "deadline"] => Either::Left(Timer::Deadline { saga: saga(of) }),
            [of, at] => Either::Left(Timer::Step { saga: saga(of), step: step(at) }),
            _ => panic!("`{}` is not a timer: use `s1 STEP` or `s1 deadline`", words.join(" ")),
        }
    }

    fn message(&self, message: &Message<()>) -> String {
        match message {
            Message::Call(call) => {
                format!(
                    "{} {} of s{} ({})",
                    verb(call.action),
                    name(call.key.step),
                    call.key.saga.0,
                    call.epoch
                )
            }
            Message::Answer(answer) => {
                let outcome = match answer.outcome {
                    Outcome::Done => "done".to_owned(),
                    Outcome::Refused => "refused".to_owned(),
                    Outcome::Undone => "undone".to_owned(),
                    Outcome::Unseen => "unseen".to_owned(),
                    Outcome::RetryLater => "retry later".to_owned(),
                    Outcome::Superseded { epoch } => format!("superseded by {epoch}"),
                };
                format!("{} of s{}: {outcome}", name(answer.key.step), answer.key.saga.0)
            }
        }
    }

    fn notice(&self, notice: &<Node as Machine>::Notice) -> String {
        match notice {
            Notice::Left(notice) => to_orchestrator(notice),
            Notice::Right(notice) => to_service(notice),
            Notice::Misdirected => "misdirected".to_owned(),
        }
    }

    fn record(&self, record: &RecordOf<Node>) -> Option<String> {
        match record {
            Record::Put { value: Either::Left(saga::Cell::Epoch(epoch)), .. } => Some(epoch.to_string()),
            // Each record has one entry.
            _ => record.appended().next().map(|(_, entry)| written(entry)),
        }
    }
}

fn written(entry: &<Node as Machine>::Entry) -> String {
    match entry {
        Either::Left(Entry::Saga { saga, .. }) => format!("s{} begins", saga.0),
        Either::Left(Entry::Event { saga, event }) => format!("s{}: {}", saga.0, event_of(event)),
        Either::Left(Entry::Forgotten { saga }) => format!("s{} is forgotten", saga.0),
        Either::Left(other) => format!("{other:?}"),
        Either::Right(entry) => {
            let stage = match entry.stage {
                service::Stage::Doing => "is being done",
                service::Stage::Done => "is done",
                service::Stage::Refused => "is refused",
                service::Stage::Undoing => "is being undone",
                service::Stage::Undone => "is undone",
            };
            format!("{} of s{} {stage}", name(entry.key.step), entry.key.saga.0)
        }
    }
}

fn event_of(event: &Event) -> String {
    match event {
        Event::Done(step) => format!("{} is done", name(*step)),
        Event::Refused(step) => format!("{} is refused", name(*step)),
        Event::CompensationStarted(cause) => format!("compensation started: {}", why(*cause)),
        Event::Undone(step) => format!("{} is undone", name(*step)),
        Event::AttemptFailed(step, times) => format!("{} failed, attempt {times}", name(*step)),
        Event::Stuck(step) => format!("{} is stuck", name(*step)),
        Event::Unstuck(step) => format!("{} is retried", name(*step)),
        other => format!("{other:?}"),
    }
}

fn why(cause: Cause) -> String {
    match cause {
        Cause::Refused(step) => format!("{} was refused", name(step)),
        Cause::Exhausted(step) => format!("the outcome of {} is unknown", name(step)),
        Cause::Cancelled => "it was cancelled".to_owned(),
        other => format!("{other:?}"),
    }
}

fn to_orchestrator(notice: &saga::Notice<()>) -> String {
    match notice {
        saga::Notice::Accepted { .. } => "accepted".to_owned(),
        saga::Notice::Refused { reason, .. } => format!("refused: {reason}"),
        saga::Notice::CompensationStarted { saga, cause } => {
            format!("s{}: compensation started: {}", saga.0, why(*cause))
        }
        saga::Notice::Stuck { saga, step, action } => {
            format!("s{} is stuck: cannot {} {}", saga.0, verb(*action), name(*step))
        }
        saga::Notice::Ended { saga, end: End::Completed } => format!("s{} is completed", saga.0),
        saga::Notice::Ended { saga, end: End::Compensated { cause } } => {
            format!("s{} is compensated: {}", saga.0, why(*cause))
        }
        saga::Notice::Superseded { epoch } => format!("superseded by {epoch}"),
        saga::Notice::Rejected { from, reason } => format!("rejected a message of {from}: {reason}"),
        other => format!("{other:?}"),
    }
}

fn to_service(notice: &service::Notice<()>) -> String {
    match notice {
        service::Notice::Do { key, .. } => format!("do {} of s{}", name(key.step), key.saga.0),
        service::Notice::Undo { key, .. } => format!("undo {} of s{}", name(key.step), key.saga.0),
        service::Notice::Accepted { .. } => "accepted".to_owned(),
        service::Notice::Refused { reason, .. } => format!("refused: {reason}"),
        service::Notice::Rejected { from, reason } => format!("rejected a message of {from}: {reason}"),
        other => format!("{other:?}"),
    }
}
