//! Coverage of Raft: labels for the roles, inputs and outcomes of a node that the checks should reach. The
//! predicates at the end are the premises of the safety properties: the situations in which each property is
//! really put to the test.

use quorate::ledger::Output;
use quorate::raft::{Fate, Message, Notice, Outcome, Refusal, Rejection, Request, Role, Term, Timer};

use super::{Application, HistoryOf, RaftOf, RaftSpec};
use quorate_check::coverage::{CRASHED, FLUSHED, LOADED, Labels, START, START_REFUSED, UNLISTED, Vocabulary};
use quorate_check::labels;
use quorate_check::spec::{Event, Observation};

const NEW: &str = "new";
const FOLLOWER: &str = "follower";
const PRE_CANDIDATE: &str = "pre-candidate";
const CANDIDATE: &str = "candidate";
const LEADER: &str = "leader";

const PHASES: Labels = &[NEW, FOLLOWER, PRE_CANDIDATE, CANDIDATE, LEADER];

const ELECTION: &str = "election timeout";
const HEARTBEAT: &str = "heartbeat timeout";
const PROBE: &str = "probe timeout";
const READ: &str = "read";
const READ_TIMEOUT: &str = "read timeout";
const TRANSFER: &str = "transfer leadership";
const TRANSFER_TIMEOUT: &str = "transfer timeout";
const PROPOSE: &str = "propose";
const SAVE: &str = "save a snapshot";
const CHANGE: &str = "change members";
const RESTORE: &str = "restore a snapshot";

/// Defines the labels of a kind of message whose term is lower than the receiver's, the same, or higher.
macro_rules! by_term {
    ($($name:ident = $text:literal,)+) => {
        $(const $name: Labels = &[
            concat!($text, ", old term"),
            concat!($text, ", same term"),
            concat!($text, ", new term"),
        ];)+
    };
}

by_term! {
    PRE_VOTE = "PreVote",
    PRE_VOTE_GRANTED = "PreVoteReply granted",
    PRE_VOTE_DENIED = "PreVoteReply denied",
    VOTE = "RequestVote",
    VOTE_GRANTED = "RequestVoteReply granted",
    VOTE_DENIED = "RequestVoteReply denied",
    TAIL_PROBE = "AppendEntries, empty",
    APPEND = "AppendEntries, entries",
    MATCHED = "AppendEntriesReply matched",
    CONFLICT = "AppendEntriesReply conflict",
    STALE = "AppendEntriesReply stale",
    LOST = "AppendEntriesReply lost",
    CHUNK_REPLY = "AppendEntriesReply chunk",
    CHUNK = "InstallSnapshot",
    COMMIT = "Commit",
    LEADER_ALIVE = "Heartbeat",
    FOLLOWER_ALIVE = "HeartbeatReply",
    READ_INDEX = "ReadIndex",
    READ_INDEX_REPLY = "ReadIndexReply",
    TIMEOUT_NOW = "TimeoutNow",
}

const SAME_TERM: usize = 1;
const NEW_TERM: usize = 2;

/// Why some combinations never occur: the worlds propose only to leaders, and only one small command at a
/// time. Ordinary tests cover the other cases.
const NEVER_REQUESTED: &str = "the worlds ask for one small command, and leaders only";

const VOCABULARY: Vocabulary = Vocabulary {
    phases: &[PHASES],
    #[rustfmt::skip]
    inputs: &[
        &[START, ELECTION, HEARTBEAT, PROBE, PROPOSE, SAVE, CHANGE, RESTORE, LOADED, FLUSHED, CRASHED],
        PRE_VOTE, PRE_VOTE_GRANTED, PRE_VOTE_DENIED, VOTE, VOTE_GRANTED, VOTE_DENIED,
        TAIL_PROBE, APPEND, CHUNK, MATCHED, CONFLICT, STALE, LOST, CHUNK_REPLY, COMMIT, LEADER_ALIVE, FOLLOWER_ALIVE, WITHOUT_TERM,
        &[READ, READ_TIMEOUT, TRANSFER, TRANSFER_TIMEOUT], READ_INDEX, READ_INDEX_REPLY, TIMEOUT_NOW,
    ],
    transitions: &[
        (NEW, FOLLOWER),
        (FOLLOWER, PRE_CANDIDATE),
        (FOLLOWER, CANDIDATE),
        (PRE_CANDIDATE, FOLLOWER),
        (PRE_CANDIDATE, CANDIDATE),
        (CANDIDATE, FOLLOWER),
        (CANDIDATE, PRE_CANDIDATE),
        (CANDIDATE, LEADER),
        (LEADER, FOLLOWER),
    ],
    outcomes: &[&[START_REFUSED], OUTCOMES],
    impossible: &[
        (&[PRE_CANDIDATE, CANDIDATE, LEADER], &[START], "a node starts as a follower"),
        (&[FOLLOWER, PRE_CANDIDATE, CANDIDATE], &[HEARTBEAT, PROBE], "only a leader sets these timers"),
        (&[FOLLOWER, PRE_CANDIDATE, CANDIDATE], &[PROPOSE, CHANGE, TRANSFER], NEVER_REQUESTED),
        (
            PHASES,
            &[VOTE_GRANTED[NEW_TERM], MATCHED[NEW_TERM], CONFLICT[NEW_TERM]],
            "nobody asks for votes or appends before its term is on its disk",
        ),
        (
            &[CANDIDATE],
            &[MATCHED[SAME_TERM], CONFLICT[SAME_TERM]],
            "a node that led a term is never a candidate in it again",
        ),
        (
            &[FOLLOWER, PRE_CANDIDATE, CANDIDATE, LEADER],
            &[COMMIT[NEW_TERM]],
            "the receiver has acknowledged the entry in the term of the message",
        ),
        (
            &[CANDIDATE],
            &[COMMIT[SAME_TERM]],
            "a node that acknowledged entries of a leader is no candidate in its term",
        ),
        (
            &[LEADER],
            &[TAIL_PROBE[SAME_TERM], APPEND[SAME_TERM], COMMIT[SAME_TERM], LEADER_ALIVE[SAME_TERM]],
            "election safety",
        ),
    ],
    impossible_outcomes: &[
        (&["refused: too large", "refused: empty", "refused: unreadable"], NEVER_REQUESTED),
        // Only a faulty peer or driver causes these, so they are covered by the fuzz targets and not by the
        // worlds.
        (
            &[
                "rejected: not a member",
                "rejected: two leaders",
                "rejected: malformed entries",
                "rejected: contradicts committed",
                "rejected: acknowledges too much",
                "rejected: from myself",
                "rejected: unknown log",
                "rejected: damaged snapshot",
                "rejected: other cluster",
            ],
            "no correct node or driver sends it",
        ),
    ],
};

pub(super) fn vocabulary() -> Vocabulary {
    VOCABULARY
}

pub(super) fn phase<A: Application>(raft: &RaftOf<A>) -> &'static str {
    match raft.role() {
        Role::Registering { .. } => NEW,
        Role::Follower { .. } => FOLLOWER,
        Role::PreCandidate { .. } => PRE_CANDIDATE,
        Role::Candidate { .. } => CANDIDATE,
        Role::Leader(_) => LEADER,
        _ => UNLISTED,
    }
}

pub(super) fn input<A: Application>(before: &RaftOf<A>, event: &Event<'_, RaftSpec<A>>) -> &'static str {
    match event {
        Event::Expired(Timer::Election) => ELECTION,
        Event::Expired(Timer::Heartbeat) => HEARTBEAT,
        Event::Expired(Timer::Probe) => PROBE,
        Event::Expired(Timer::Read | Timer::Delivery) => READ_TIMEOUT,
        Event::Expired(Timer::Transfer) => TRANSFER_TIMEOUT,
        Event::Requested(Request::Read { .. }) => READ,
        Event::Requested(Request::TransferLeadership { .. }) => TRANSFER,
        Event::Requested(Request::Propose { .. }) => PROPOSE,
        Event::Requested(Request::SaveSnapshot { .. }) => SAVE,
        Event::Requested(Request::ChangeMembers { .. }) => CHANGE,
        Event::Requested(_) => RESTORE,
        Event::Received { message, .. } => received(before.term(), message).unwrap_or_else(|| event.name()),
        other => other.name(),
    }
}

pub(super) fn outcome<A: Application>(notice: &Notice<A::Command>) -> Option<&'static str> {
    listed_outcome(notice).or(Some(UNLISTED))
}

fn received<C>(mine: Term, message: &Message<C>) -> Option<&'static str> {
    let by_term = match message {
        Message::PreVote { .. } => PRE_VOTE,
        Message::PreVoteReply { granted: true, .. } => PRE_VOTE_GRANTED,
        Message::PreVoteReply { .. } => PRE_VOTE_DENIED,
        Message::RequestVote { .. } => VOTE,
        Message::RequestVoteReply { granted: true, .. } => VOTE_GRANTED,
        Message::RequestVoteReply { .. } => VOTE_DENIED,
        Message::AppendEntries { entries, .. } if entries.is_empty() => TAIL_PROBE,
        Message::AppendEntries { .. } => APPEND,
        Message::AppendEntriesReply { outcome: Outcome::Matched(_), .. } => MATCHED,
        Message::AppendEntriesReply { outcome: Outcome::Conflict { .. }, .. } => CONFLICT,
        Message::AppendEntriesReply { outcome: Outcome::Stale, .. } => STALE,
        Message::AppendEntriesReply { outcome: Outcome::Lost { .. }, .. } => LOST,
        Message::AppendEntriesReply { outcome: Outcome::Chunk { .. }, .. } => CHUNK_REPLY,
        Message::InstallSnapshot { .. } => CHUNK,
        Message::Commit { .. } => COMMIT,
        Message::Heartbeat { .. } => LEADER_ALIVE,
        Message::HeartbeatReply { .. } => FOLLOWER_ALIVE,
        Message::ReadIndex { .. } => READ_INDEX,
        Message::ReadIndexReply { .. } => READ_INDEX_REPLY,
        Message::TimeoutNow { .. } => TIMEOUT_NOW,
        _ => return without_term(message),
    };
    Some(match message.term().cmp(&mine) {
        std::cmp::Ordering::Less => by_term[0],
        std::cmp::Ordering::Equal => by_term[SAME_TERM],
        std::cmp::Ordering::Greater => by_term[NEW_TERM],
    })
}

labels! {
    WITHOUT_TERM = fn without_term<C>(message: &Message<C>) {
        Message::Register { .. } => "Register",
        Message::RegisterReply { rejected: None, .. } => "RegisterReply recorded",
        Message::RegisterReply { .. } => "RegisterReply refused",
        Message::Persisted { .. } => "Persisted",
    }
}

labels! {
    OUTCOMES = fn listed_outcome<C>(notice: &Notice<C>) {
        Notice::Accepted { .. } => "accepted",
        Notice::Committed { .. } => "committed",
        Notice::Settled { outcome: Fate::Committed { .. }, .. } => "settled: committed",
        Notice::Settled { outcome: Fate::Partial { .. }, .. } => "settled: partial",
        Notice::Settled { outcome: Fate::Lost | Fate::Unknown, .. } => "settled: lost or unknown",
        Notice::LeaderChanged { leader: Some(_), .. } => "leader: known",
        Notice::LeaderChanged { leader: None, .. } => "leader: unknown",
        Notice::Refused { reason: Refusal::NotLeader { .. }, .. } => "refused: not leader",
        Notice::Refused { reason: Refusal::TooLarge { .. }, .. } => "refused: too large",
        Notice::Refused { reason: Refusal::Full, .. } => "refused: full",
        Notice::Refused { reason: Refusal::Empty, .. } => "refused: empty",
        Notice::Refused { reason: Refusal::SnapshotIndex, .. } => "refused: snapshot index",
        Notice::Refused { reason: Refusal::SnapshotInUse, .. } => "refused: snapshot in use",
        Notice::Refused { reason: Refusal::UnexpectedChunk, .. } => "refused: unexpected chunk",
        Notice::Refused { reason: Refusal::MemberChange(_), .. } => "refused: change of members",
        Notice::Refused { reason: Refusal::Transferring, .. } => "refused: transferring",
        Notice::Refused { reason: Refusal::NotAVoter, .. } => "refused: not a voter",
        Notice::Refused { reason: Refusal::TimedOut, .. } => "refused: timed out",
        Notice::ReadReady { .. } => "read ready",
        Notice::Transferred { .. } => "transferred",
        Notice::MembersChanged { .. } => "members changed",
        Notice::Joining { .. } => "joining",
        Notice::SnapshotSaved { .. } => "snapshot saved",
        Notice::Restore { .. } => "restore",
        Notice::SnapshotChunk { .. } => "snapshot chunk",
        Notice::Rejected { reason: Rejection::NotAMember, .. } => "rejected: not a member",
        Notice::Rejected { reason: Rejection::TwoLeaders, .. } => "rejected: two leaders",
        Notice::Rejected { reason: Rejection::MalformedEntries, .. } => "rejected: malformed entries",
        Notice::Rejected { reason: Rejection::ContradictsCommitted, .. } => "rejected: contradicts committed",
        Notice::Rejected { reason: Rejection::AcknowledgesTooMuch, .. } => "rejected: acknowledges too much",
        Notice::Rejected { reason: Rejection::FromMyself, .. } => "rejected: from myself",
        Notice::Rejected { reason: Rejection::UnexpectedLoad, .. } => "rejected: unexpected load",
        Notice::Rejected { reason: Rejection::OtherStore, .. } => "rejected: other store",
        Notice::Rejected { reason: Rejection::OtherVoters, .. } => "rejected: other voters",
        Notice::Rejected { reason: Rejection::DamagedSnapshot, .. } => "rejected: damaged snapshot",
        Notice::Rejected { reason: Rejection::OtherCluster, .. } => "rejected: other cluster",
        Notice::Refused { reason: Refusal::Unreadable, .. } => "refused: unreadable",
        Notice::NotRegistered { .. } => "not registered",
        Notice::LostEntries { .. } => "lost entries",
    }
}

type RaftObservation<'a, A> = Observation<'a, RaftSpec<A>>;

/// A leader is elected in a term in which some node voted for another candidate.
pub(super) fn is_contested_election<A: Application>(
    seen: &RaftObservation<'_, A>,
    history: &HistoryOf<A>,
) -> bool {
    let term = seen.after.term();
    let other = |vote: &Option<(Term, _)>| vote.is_some_and(|(said, whom)| said == term && whom != seen.node);
    seen.after.is_leader() && !seen.before.is_leader() && history.votes.iter().any(other)
}

pub(super) fn is_elected<A: Application>(seen: &RaftObservation<'_, A>, _: &HistoryOf<A>) -> bool {
    seen.after.is_leader() && !seen.before.is_leader()
}

/// A leader with entries receives a message, and remains leader.
pub(super) fn leads_with_entries<A: Application>(seen: &RaftObservation<'_, A>, _: &HistoryOf<A>) -> bool {
    let led = seen.before.is_leader() && seen.after.is_leader() && seen.before.term() == seen.after.term();
    led && seen.before.last().index.0 > 0 && matches!(seen.event, Event::Received { .. })
}

pub(super) fn replaces_snapshot<A: Application>(seen: &RaftObservation<'_, A>, _: &HistoryOf<A>) -> bool {
    seen.after.snapshot().is_some() && seen.after.snapshot() != seen.before.snapshot()
}

pub(super) fn is_sent_by_a_peer<A: Application>(seen: &RaftObservation<'_, A>, _: &HistoryOf<A>) -> bool {
    matches!(seen.event, Event::Received { from, .. } if from != seen.node)
}

pub(super) fn follower_appends<A: Application>(seen: &RaftObservation<'_, A>, _: &HistoryOf<A>) -> bool {
    matches!(seen.event, Event::Received { message: Message::AppendEntries { .. }, .. })
        && seen.after.last() != seen.before.last()
}

/// A leader is elected after an entry was committed in an earlier term.
pub(super) fn elected_after_a_commit<A: Application>(
    seen: &RaftObservation<'_, A>,
    history: &HistoryOf<A>,
) -> bool {
    let elected = seen.after.is_leader() && !seen.before.is_leader();
    elected && history.committed.iter().any(|chosen| chosen.committed_in_term < seen.after.term())
}

pub(super) fn follower_commits<A: Application>(seen: &RaftObservation<'_, A>, _: &HistoryOf<A>) -> bool {
    !seen.after.is_leader() && seen.after.commit() > seen.before.commit()
}

/// A node is asked for its vote in a term in which it has voted for another.
pub(super) fn is_second_vote_request<A: Application>(
    seen: &RaftObservation<'_, A>,
    _: &HistoryOf<A>,
) -> bool {
    let Event::Received { from, message: Message::RequestVote { term, .. } } = seen.event else {
        return false;
    };
    *term == seen.before.term() && seen.before.vote().is_some_and(|vote| vote != from)
}

pub(super) fn crashes_after_a_commit<A: Application>(
    seen: &RaftObservation<'_, A>,
    history: &HistoryOf<A>,
) -> bool {
    matches!(seen.event, Event::Crashed) && !history.committed.is_empty()
}

pub(super) fn acknowledges<A: Application>(seen: &RaftObservation<'_, A>, _: &HistoryOf<A>) -> bool {
    seen.outputs.iter().any(|output| {
        let message = match output {
            Output::Send { message, .. } | Output::Loopback(message) => message,
            _ => return false,
        };
        matches!(message, Message::AppendEntriesReply { outcome: Outcome::Matched(index), .. } if index.0 > 0)
    })
}

pub(super) fn receives_lower_commit_index<A: Application>(
    seen: &RaftObservation<'_, A>,
    _: &HistoryOf<A>,
) -> bool {
    matches!(seen.event, Event::Received {
        message: Message::AppendEntries { commit, .. } | Message::Heartbeat { commit, .. }, ..
    } if *commit < seen.before.commit())
}

pub(super) fn crashes_after_applying<A: Application>(
    seen: &RaftObservation<'_, A>,
    _: &HistoryOf<A>,
) -> bool {
    seen.applied_before > 0 && matches!(seen.event, Event::Crashed)
}

/// A further committed entry is delivered to an application that has applied some.
pub(super) fn applies_more<A: Application>(seen: &RaftObservation<'_, A>, _: &HistoryOf<A>) -> bool {
    let told = |output: &_| matches!(output, Output::Notify(Notice::Committed { .. }));
    seen.applied_before > 0 && seen.outputs.iter().any(told)
}
