//! The coverage classes of a coordinator and a participant: phases, inputs, transitions and outcomes.

use quorate::commit::coordinator::{self, Notice as FromCoordinator};
use quorate::commit::participant::{self, Notice as FromParticipant, Refusal};
use quorate::commit::{Mode, Outcome, Rejection, Vote};
use quorate::either::{Either, Notice, Notice::Left, Notice::Right};
use quorate::internal::hidden;

use super::{CommitSpec, Message, Node};
use quorate_check::coverage::{CRASHED, FLUSHED, Labels, START, UNLISTED, Vocabulary};
use quorate_check::labels;
use quorate_check::spec::{Event, NoticeOf};

const C_EMPTY: &str = "coordinator: nothing open";
const C_ONE_PHASE: &str = "coordinator: one phase";
const C_COLLECTING: &str = "coordinator: collecting";
const C_COMMIT: &str = "coordinator: commit";
const C_ABORT: &str = "coordinator: abort";
const P_NEW: &str = "participant: knows nothing";
const P_ASKED: &str = "participant: asked";
const P_DOUBT: &str = "participant: in doubt";
const P_RESOLVED: &str = "participant: resolved by an operator";
const P_COMMIT: &str = "participant: to commit";
const P_ABORT: &str = "participant: to abort";
const P_ENDED: &str = "participant: ended";

const COORDINATORS: Labels = &[C_EMPTY, C_ONE_PHASE, C_COLLECTING, C_COMMIT, C_ABORT];
const PARTICIPANTS: Labels = &[P_NEW, P_ASKED, P_DOUBT, P_RESOLVED, P_COMMIT, P_ABORT, P_ENDED];

const VOCABULARY: Vocabulary = Vocabulary {
    phases: &[COORDINATORS, PARTICIPANTS],
    inputs: &[&[START, FLUSHED, CRASHED], TO_COORDINATORS, TO_PARTICIPANTS, ANSWERS],
    transitions: &[
        (C_EMPTY, C_ONE_PHASE),
        (C_EMPTY, C_COLLECTING),
        (C_ONE_PHASE, C_EMPTY),
        (C_COLLECTING, C_COMMIT),
        (C_COLLECTING, C_ABORT),
        // An outcome that the presumption implies is forgotten at once.
        (C_COLLECTING, C_EMPTY),
        (C_COMMIT, C_EMPTY),
        (C_ABORT, C_EMPTY),
        (P_NEW, P_ASKED),
        (P_NEW, P_ENDED),
        // A crash loses what is not durable.
        (P_ASKED, P_NEW),
        (P_ASKED, P_DOUBT),
        (P_ASKED, P_COMMIT),
        (P_ASKED, P_ABORT),
        (P_ASKED, P_ENDED),
        (P_DOUBT, P_RESOLVED),
        (P_DOUBT, P_COMMIT),
        (P_DOUBT, P_ABORT),
        (P_RESOLVED, P_COMMIT),
        (P_RESOLVED, P_ABORT),
        (P_RESOLVED, P_ENDED),
        (P_COMMIT, P_ENDED),
        (P_ABORT, P_ENDED),
        // The application reports work for which no vote is awaited.
        (P_NEW, P_ABORT),
        (P_ENDED, P_ABORT),
        // With several transactions, the phase is that of the earliest one.
        (P_ENDED, P_ASKED),
        (P_COMMIT, P_ASKED),
        (P_COMMIT, P_ABORT),
        (P_ABORT, P_ASKED),
        (P_ABORT, P_COMMIT),
    ],
    outcomes: &[OUTCOMES],
    impossible: &[
        (PARTICIPANTS, TO_COORDINATORS, "only coordinators receive it"),
        (COORDINATORS, TO_PARTICIPANTS, "only participants receive it"),
    ],
    impossible_outcomes: &[
        (&["rejected"], "no correct node or driver sends it"),
        // Tests make such requests.
        (&["refused: already voted"], "no application of the worlds asks for it"),
    ],
};

pub(super) fn vocabulary() -> Vocabulary {
    VOCABULARY
}

/// The phase of the earliest transaction that has not finished.
pub(super) fn phase(machine: &Node) -> &'static str {
    match machine {
        Either::Left(coordinator) => match coordinator.transactions().next() {
            None => C_EMPTY,
            Some((_, coordinator::Phase::OnePhase)) => C_ONE_PHASE,
            Some((_, coordinator::Phase::Collecting)) => C_COLLECTING,
            Some((_, coordinator::Phase::Decided(Outcome::Commit))) => C_COMMIT,
            Some((_, coordinator::Phase::Decided(Outcome::Abort))) => C_ABORT,
        },
        Either::Right(participant) => {
            let open = participant.transactions().find(|(_, phase)| {
                !matches!(phase, participant::Phase::Finished(_) | participant::Phase::Forgotten)
            });
            match open {
                Some((_, participant::Phase::Preparing)) => P_ASKED,
                Some((_, participant::Phase::InDoubt { heuristic: None })) => P_DOUBT,
                Some((_, participant::Phase::InDoubt { .. })) => P_RESOLVED,
                Some((_, participant::Phase::Decided(Outcome::Commit))) => P_COMMIT,
                Some((_, participant::Phase::Decided(Outcome::Abort))) => P_ABORT,
                _ if participant.transactions().next().is_none() => P_NEW,
                _ => P_ENDED,
            }
        }
    }
}

pub(super) fn input(_before: &Node, event: &Event<'_, CommitSpec>) -> &'static str {
    let label = coordinator_input(event).or_else(|| participant_input(event)).or_else(|| answer(event));
    label.unwrap_or_else(|| event.name())
}

pub(super) fn outcome(notice: &NoticeOf<CommitSpec>) -> Option<&'static str> {
    listed_outcome(notice).or(Some(UNLISTED))
}

labels! {
    TO_COORDINATORS = fn coordinator_input(event: &Event<'_, CommitSpec>) {
        Event::Requested(Either::Left(coordinator::Request::Begin { .. } | coordinator::Request::BeginInOrder { .. })) => "begin",
        Event::Requested(Either::Left(coordinator::Request::WriteOff { .. })) => "write off",
        Event::Requested(Either::Left(coordinator::Request::Query { .. })) => "query",
        Event::Requested(Either::Left(_)) => "cancel",
        Event::Expired(Either::Left(hidden::coordinator::Timer::Votes)) => "votes timeout",
        Event::Expired(Either::Left(_)) => "resend timeout",
        Event::Received { message: Message::Vote { vote: Vote::Yes, .. }, .. } => "Vote yes",
        Event::Received { message: Message::Vote { vote: Vote::No, .. }, .. } => "Vote no",
        Event::Received { message: Message::Vote { .. }, .. } => "Vote read-only",
        Event::Received { message: Message::Acknowledge { heuristic_outcome: None, .. }, .. } => "Acknowledge",
        Event::Received { message: Message::Acknowledge { .. }, .. } => "Acknowledge, heuristic outcome",
        Event::Received { message: Message::Inquire { .. }, .. } => "Inquire",
    }
}

labels! {
    TO_PARTICIPANTS = fn participant_input(event: &Event<'_, CommitSpec>) {
        Event::Expired(Either::Right(hidden::participant::Timer::Prepare)) => "prepare timeout",
        Event::Expired(Either::Right(_)) => "inquiry timeout",
        Event::Requested(Either::Right(participant::Request::Vote { vote: Vote::Yes, .. })) => "vote: yes",
        Event::Requested(Either::Right(participant::Request::Vote { vote: Vote::No, .. })) => "vote: no",
        Event::Requested(Either::Right(participant::Request::Vote { .. })) => "vote: read-only",
        Event::Requested(Either::Right(participant::Request::Fail { .. })) => "fail",
        Event::Requested(Either::Right(participant::Request::Done { .. })) => "done",
        Event::Requested(Either::Right(participant::Request::Resolve { .. })) => "resolve",
        Event::Requested(Either::Right(participant::Request::QueryOutcome { .. })) => "query outcome",
        Event::Requested(Either::Right(participant::Request::Forget { .. })) => "forget",
        Event::Received { message: Message::Prepare { mode: Mode::PresumedAbort, .. }, .. } => "Prepare, presumed abort",
        Event::Received { message: Message::Prepare { .. }, .. } => "Prepare, presumed commit",
        Event::Received { message: Message::OnePhase { .. }, .. } => "OnePhase",
        Event::Received { message: Message::Decision { outcome: Outcome::Commit, .. }, .. } => "Decision commit",
        Event::Received { message: Message::Decision { .. }, .. } => "Decision abort",
        Event::Received { message: Message::InquirePeer { .. }, .. } => "InquirePeer",
        Event::Received { message: Message::WrittenOff { .. }, .. } => "WrittenOff",
        Event::Received { message: Message::Announce { .. }, .. } => "Announce",
    }
}

labels! {
    ANSWERS = fn answer(event: &Event<'_, CommitSpec>) {
        Event::Received { message: Message::Answer { outcome: Some(Outcome::Commit), .. }, .. } => "Answer commit",
        Event::Received { message: Message::Answer { outcome: Some(Outcome::Abort), .. }, .. } => "Answer abort",
        Event::Received { message: Message::Answer { outcome: None, .. }, .. } => "Answer unknown",
    }
}

labels! {
    OUTCOMES = fn listed_outcome(notice: &NoticeOf<CommitSpec>) {
        Left(FromCoordinator::Begun { .. }) => "begun",
        Left(FromCoordinator::Accepted { .. }) => "accepted",
        Left(FromCoordinator::Decided { outcome: Outcome::Commit, .. }) => "decided: commit",
        Left(FromCoordinator::Decided { .. }) => "decided: abort",
        Left(FromCoordinator::OutcomeUnknown { .. }) => "outcome unknown",
        Left(FromCoordinator::Forgotten { .. }) => "forgotten",
        Left(FromCoordinator::Overdue { .. }) => "overdue",
        Left(FromCoordinator::WrittenOff { .. }) => "coordinator: written off",
        Left(FromCoordinator::Status { .. }) => "status",
        Right(FromParticipant::WrittenOff { .. }) => "participant: written off",
        Left(FromCoordinator::HeuristicDamage { .. }) => "coordinator: heuristic damage",
        Left(FromCoordinator::Refused { reason: coordinator::Refusal::NotPending, .. }) => "refused: cancel",
        Left(FromCoordinator::Refused { .. }) => "refused: begin",
        Right(FromParticipant::Prepare { .. }) => "prepare",
        Right(FromParticipant::Commit { heuristic: true, .. }) => "commit, heuristic",
        Right(FromParticipant::Commit { .. }) => "commit",
        Right(FromParticipant::Abort { heuristic: true, .. }) => "abort, heuristic",
        Right(FromParticipant::Abort { .. }) => "abort",
        Right(FromParticipant::Undecided { .. }) => "undecided",
        Right(FromParticipant::InDoubt { .. }) => "in doubt",
        Right(FromParticipant::HeuristicDamage { .. }) => "participant: heuristic damage",
        Right(FromParticipant::Refused { reason: Refusal::NoVoteWanted, .. }) => "refused: no vote wanted",
        Right(FromParticipant::Refused { reason: Refusal::AlreadyVoted, .. }) => "refused: already voted",
        Right(FromParticipant::Refused { reason: Refusal::NotDecided, .. }) => "refused: not decided",
        Right(FromParticipant::Refused { reason: Refusal::NotInDoubt, .. }) => "refused: not in doubt",
        Right(FromParticipant::Refused { reason: Refusal::AlreadyFinished, .. }) => "refused: already finished",
        Left(FromCoordinator::Rejected { reason: Rejection::TooLate, .. })
        | Right(FromParticipant::Rejected { reason: Rejection::TooLate, .. }) => "rejected: too late",
        Left(FromCoordinator::Rejected { .. }) | Right(FromParticipant::Rejected { .. }) | Notice::Misdirected => "rejected",
    }
}
