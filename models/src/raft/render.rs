//! Short text forms of Raft's messages, records and notices, for traces.

use quorate::Payload;
use quorate::durable::Record;
use quorate::quorum::{SlotSet, majority};
use quorate::raft::{
    Cell, Entry, EntryPayload, Fate, LOG, MemberChange, MemberInfo, Membership, Message, Notice, Outcome,
    Position, Raft, Request, Role, Status, Timer,
};

use super::{Application, RaftOf, RaftSpec};
use quorate_check::spec::{PhaseLabel, Shown};

pub(super) fn show<A: Application>(spec: &RaftSpec<A>, shown: &Shown<'_, RaftSpec<A>>) -> String {
    match shown {
        Shown::Message(said) => message(&spec.application, said),
        Shown::Timer(Timer::Election) => "election".to_owned(),
        Shown::Timer(Timer::Heartbeat) => "heartbeat".to_owned(),
        Shown::Timer(Timer::Probe) => "probe".to_owned(),
        Shown::Timer(Timer::Read) | Shown::Request(Request::Read { .. }) => "read".to_owned(),
        Shown::Timer(Timer::Delivery) => "delivery".to_owned(),
        Shown::Timer(Timer::Transfer) => "transfer".to_owned(),
        Shown::Request(Request::TransferLeadership { to, .. }) => {
            format!("transfer the leadership to {to}")
        }
        Shown::Request(Request::Propose { commands, .. }) => {
            format!("propose {}", list(commands.iter().map(|command| spec.application.show(command))))
        }
        Shown::Request(Request::SaveSnapshot { index, chunk, .. }) => {
            format!("save chunk {chunk} of a snapshot up to {index}")
        }
        Shown::Request(Request::ReadSnapshot { chunk, .. }) => format!("read chunk {chunk}"),
        Shown::Request(Request::ChangeMembers { changes, .. }) => {
            format!("change members: {}", list(changes.iter().map(change)))
        }
        Shown::Request(Request::Restored { index }) => format!("restored up to {index}"),
        Shown::Record(written) => record(&spec.application, written),
        Shown::Entry(held) => entry(&spec.application, held),
        Shown::Notice(told) => notice(&spec.application, told),
        other => other.debug(),
    }
}

pub(super) fn phase_label<A: Application>(machine: &RaftOf<A>) -> Option<PhaseLabel> {
    let (role, hue) = match machine.role() {
        Role::Registering { .. } => ("new", 280),
        Role::Follower { .. } => ("follower", 215),
        Role::PreCandidate { .. } => ("pre-candidate", 55),
        Role::Candidate { .. } => ("candidate", 30),
        Role::Leader(_) => ("leader", 145),
        _ => return None,
    };
    Some(PhaseLabel { label: format!("{role} {}", machine.term()), hue })
}

pub(super) fn summary<A: Application>(spec: &RaftSpec<A>, machine: &RaftOf<A>) -> String {
    let role = match machine.role() {
        Role::Registering { recorded_by, .. } => {
            format!("new, recorded by {} of {}", recorded_by.len(), spec.config.voters.len())
        }
        Role::Follower { leader: Some(leader) } => format!("follower of {leader}"),
        Role::Follower { leader: None } => "follower".to_string(),
        Role::PreCandidate { votes } => {
            format!("pre-candidate with {}", of_voters(*votes, machine))
        }
        Role::Candidate { votes } => {
            format!("candidate with {}", of_voters(*votes, machine))
        }
        Role::Leader(_) => "leader".to_string(),
        other => format!("{other:?}"),
    };
    let terms: Vec<String> = machine.cached().map(|(_, entry)| entry.term.0.to_string()).collect();
    format!("{role}, {}, log [{}], commit {}", machine.term(), terms.join(" "), machine.commit().0)
}

fn message<A: Application>(application: &A, message: &Message<A::Command>) -> String {
    let answer = |granted: bool| if granted { "granted" } else { "refused" };
    match message {
        Message::PreVote { term, last } => format!("PreVote {term} last {}", position(*last)),
        Message::PreVoteReply { term, granted } => format!("PreVoteReply {term} {}", answer(*granted)),
        Message::RequestVote { term, last, transfer: true } => {
            format!("RequestVote {term} last {} by transfer", position(*last))
        }
        Message::RequestVote { term, last, .. } => format!("RequestVote {term} last {}", position(*last)),
        Message::RequestVoteReply { term, granted, .. } => {
            format!("RequestVoteReply {term} {}", answer(*granted))
        }
        Message::AppendEntries { term, session, prev, entries, commit } => {
            let entries = list(entries.iter().map(|held| entry(application, held)));
            let (prev, commit, session) = (position(*prev), commit.0, self::session(*session));
            format!("AppendEntries {term} prev {prev} {entries} commit {commit}{session}")
        }
        Message::AppendEntriesReply { term, session, outcome, .. } => {
            format!("AppendEntriesReply {term} {}{}", self::outcome(*outcome), self::session(*session))
        }
        Message::Commit { term, committed } => format!("Commit {term} up to {}", position(*committed)),
        Message::Heartbeat { term, session, round, acknowledged, commit } => {
            let (acknowledged, session) = (position(*acknowledged), self::session(*session));
            format!(
                "Heartbeat {term} acknowledged {acknowledged} commit {}{session}{}",
                commit.0,
                self::round(*round)
            )
        }
        Message::HeartbeatReply { term, round, promise, .. } => {
            let promise = if promise.is_zero() { String::new() } else { format!(" promises {promise:?}") };
            format!("HeartbeatReply {term}{}{promise}", self::round(*round))
        }
        Message::ReadIndex { term, batch } => {
            format!("ReadIndex {term} batch {}.{}", batch.incarnation, batch.number)
        }
        Message::ReadIndexReply { term, batch, index } => {
            format!("ReadIndexReply {term} batch {}.{} at {index}", batch.incarnation, batch.number)
        }
        Message::TimeoutNow { term } => format!("TimeoutNow {term}"),
        Message::InstallSnapshot { term, chunk, .. } => {
            let what = if chunk.data.is_some() { "chunk" } else { "asks for chunk" };
            format!("InstallSnapshot {term} up to {} {what} {}", position(chunk.snapshot.last), chunk.number)
        }
        Message::Register { store, .. } => format!("Register {store}"),
        Message::RegisterReply { store, rejected: None, .. } => format!("RegisterReply {store} recorded"),
        Message::RegisterReply { store, rejected: Some(reason), .. } => {
            format!("RegisterReply {store}: {reason}")
        }
        other => format!("{other:?}"),
    }
}

/// Renders a replication session. Session 0 is the usual case, and is left out.
fn session(session: u64) -> String {
    if session == 0 { String::new() } else { format!(" session {session}") }
}

/// Renders a heartbeat round. Round 0 means that none has begun in this term, and is left out.
fn round(round: u64) -> String {
    if round == 0 { String::new() } else { format!(" round {round}") }
}

fn outcome(outcome: Outcome) -> String {
    match outcome {
        Outcome::Matched(index) => format!("matched {index}"),
        Outcome::Conflict { at, hint } => format!("conflict at {at}, try after {}", position(hint)),
        Outcome::Lost { hint } => format!("lost, try after {}", position(hint)),
        Outcome::Stale => "stale".to_owned(),
        Outcome::Chunk { next, missing: false, .. } => format!("next chunk {next}"),
        Outcome::Chunk { next, .. } => format!("lacks chunk {next}"),
        other => format!("{other:?}"),
    }
}

fn record<A: Application>(application: &A, record: &Record<Cell, Entry<A::Command>>) -> String {
    match record {
        Record::Put { value: Cell::Identity { owner, .. }, .. } => format!("identity {}", owner.node),
        Record::Put { value: Cell::HardState { term, vote: Some(vote) }, .. } => {
            format!("{term} with a vote for {vote}")
        }
        Record::Put { value: Cell::HardState { term, vote: None }, .. } => format!("{term} without a vote"),
        Record::Put { value: Cell::Stores(stores), .. } => {
            let registered = if stores.registered { ", registered" } else { "" };
            format!("the stores of {}{registered}", list(stores.ids.keys()))
        }
        Record::Put { value: Cell::Snapshot { snapshot, log_start, .. }, .. } => {
            format!("the snapshot up to {}, and the log after {}", position(snapshot.last), log_start.index)
        }
        Record::Put { value: Cell::Receiving(snapshot), .. } => {
            format!("the beginning of a snapshot up to {}", position(snapshot.last))
        }
        Record::Put { value: Cell::Incarnation(number), .. } => format!("incarnation {number}"),
        Record::Put { value: Cell::Promise(duration), .. } => format!("promises of {duration:?}"),
        Record::Discard { upto, .. } => format!("the removal of entries up to i{upto}"),
        Record::Truncate { log, .. } if *log != LOG => "the removal of chunks".to_owned(),
        Record::Append { log, index, .. } if *log != LOG => format!("chunk {}", index - 1),
        Record::Append { .. } => {
            let entries = record.appended();
            let entries = entries.map(|(index, held)| format!("i{index} = {}", entry(application, held)));
            entries.collect::<Vec<_>>().join("; ")
        }
        Record::Truncate { from, .. } => format!("the truncation from i{from} on"),
        other => format!("{other:?}"),
    }
}

fn notice<A: Application>(application: &A, notice: &Notice<A::Command>) -> String {
    match notice {
        Notice::Accepted { index, term, .. } => format!("accepted at ({term},{index})"),
        Notice::Refused { reason, .. } => format!("refused: {reason}"),
        Notice::Committed { first, entries } => {
            let entries = entries.iter().zip(first.0..);
            let entries = entries.map(|(held, index)| format!("i{index} = {}", entry(application, held)));
            format!("committed {}", entries.collect::<Vec<_>>().join("; "))
        }
        Notice::LeaderChanged { term, leader: Some(leader) } => format!("{leader} leads {term}"),
        Notice::LeaderChanged { term, leader: None } => format!("no known leader in {term}"),
        Notice::NotRegistered { peer: by, reason } => format!("not registered by {by}: {reason}"),
        Notice::LostEntries { peer, acknowledged, intact: left } => {
            format!("{peer} acknowledged up to {acknowledged} and has {left} left")
        }
        Notice::ReadReady { index, .. } => format!("read at {index}"),
        Notice::Settled { outcome: Fate::Committed { index }, .. } => {
            format!("settled: committed at {index}")
        }
        Notice::Settled { outcome: Fate::Partial { index, commands }, .. } => {
            format!("settled: only {commands} committed at {index}")
        }
        Notice::Settled { outcome: Fate::Lost, .. } => "settled: lost".to_owned(),
        Notice::Settled { outcome: Fate::Unknown, .. } => "settled: unknown".to_owned(),
        Notice::Transferred { .. } => "transferred".to_owned(),
        Notice::SnapshotSaved { .. } => "saved a chunk of the snapshot".to_owned(),
        Notice::Restore { snapshot } => format!("restore the snapshot up to {}", position(snapshot.last)),
        Notice::SnapshotChunk { .. } => "read a chunk of the snapshot".to_owned(),
        Notice::MembersChanged { members } => format!("{} count", self::members(members)),
        Notice::Rejected { from, reason } => format!("rejected {from}: {reason}"),
        other => format!("{other:?}"),
    }
}

fn entry<A: Application>(application: &A, entry: &Entry<A::Command>) -> String {
    format!("{} {}", entry.term, payload(application, &entry.payload))
}

fn payload<A: Application>(application: &A, payload: &EntryPayload<A::Command>) -> String {
    match payload {
        EntryPayload::Noop => "noop".to_owned(),
        EntryPayload::Command(command) => application.show(command),
        EntryPayload::Members(members) => self::members(members),
        other => format!("{other:?}"),
    }
}

fn members(members: &Membership) -> String {
    let member = |member: &MemberInfo| match member.status {
        Status::Voter => member.node.to_string(),
        Status::Promoting { replaces: Some(other) } => format!("{} promoting for {other}", member.node),
        Status::Promoting { replaces: None } => format!("{} promoting", member.node),
        status => format!("{} {}", member.node, format!("{status:?}").to_lowercase()),
    };
    format!("members {}", list(members.members().iter().map(member)))
}

fn change(change: &MemberChange) -> String {
    match change {
        MemberChange::Add { node, .. } => format!("add {node}"),
        MemberChange::Promote { node, replaces: Some(other) } => format!("promote {node} for {other}"),
        MemberChange::Promote { node, replaces: None } => format!("promote {node}"),
        MemberChange::Demote { node } => format!("demote {node}"),
        MemberChange::Remove { node } => format!("remove {node}"),
        MemberChange::Move { node, .. } => format!("move {node}"),
        MemberChange::Force => "forced".to_owned(),
        other => format!("{other:?}"),
    }
}

/// The votes of a candidate, and how many a majority of the voters needs.
fn of_voters<C: Payload>(votes: SlotSet, machine: &Raft<C>) -> String {
    format!("{} of {}", votes.len(), majority(machine.membership().voters().len()))
}

fn position(position: Position) -> String {
    format!("({},{})", position.term, position.index)
}

fn list(items: impl Iterator<Item = impl std::fmt::Display>) -> String {
    let items: Vec<String> = items.map(|item| item.to_string()).collect();
    format!("[{}]", items.join(", "))
}
