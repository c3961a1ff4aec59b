//! Compares each answer and each state with the committed log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::raft::{self, EntryPayload, Index, Refusal, SnapshotInfo, Term};
use quorate::replicated::{Cause, CommandNumber, Encoded, Error, Operation, SessionId};
use quorate::time::Time;

use super::consensus::{Consensus, Moment};
use super::reference::{Outcome, Reference};
use super::requests::NEVER_OPENED;
use super::tally::{Command, Summary};
use super::{Entry, NODES, Notice, Replica, Request, ms, to_usize};
use crate::generated::inputs::record;

#[derive(Default)]
pub(super) struct Verdicts {
    pub(super) reference: Reference,
    /// The state after each committed entry.
    states: Vec<State>,
    /// The unanswered requests of each node.
    open: BTreeMap<NodeId, BTreeMap<RequestId, Call>>,
    /// The commit index when each node last started.
    starts: BTreeMap<NodeId, Index>,
    /// The commands and the changes of members, by the id of their first request.
    changes: BTreeMap<u64, Change>,
    /// The sessions that no client has received, with their nodes and entries.
    unclaimed: BTreeMap<SessionId, (NodeId, Index)>,
    /// The most responses of each session.
    session_limits: BTreeMap<SessionId, u64>,
    /// The sessions of clients.
    pub(super) sessions: Vec<SessionId>,
    log_time: BTreeMap<Term, Duration>,
    /// The snapshot of each node after its previous step.
    snapshots: BTreeMap<NodeId, SnapshotInfo>,
    /// Each node and term for which `has_shortened_snapshot` is true.
    shortened: BTreeSet<(NodeId, Term)>,
    pub(super) succeeded: BTreeSet<RequestId>,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct State {
    summary: Summary,
    version: u32,
    level: u32,
    id_offset: u64,
    sessions: Vec<SessionId>,
    response_bytes: u64,
}

#[derive(Debug)]
struct Call {
    request: Request,
    began: Moment,
    is_confirmed: bool,
}

#[derive(Default)]
struct Change {
    number: Option<CommandNumber>,
    term: Option<Term>,
    is_committed: bool,
    /// Whether its caller has received `NotApplied`.
    is_denied: bool,
    /// Why its entries have had no response.
    failures: Vec<Cause>,
}

impl Verdicts {
    pub(super) fn on_start(&mut self, node: NodeId, now: Moment) {
        self.open.insert(node, BTreeMap::new());
        self.starts.insert(node, now.commit);
    }

    pub(super) fn on_request(&mut self, node: NodeId, id: RequestId, request: Request, began: Moment) {
        match &request {
            Request::Write { command, number, .. } => self.change(command.id).number = *number,
            Request::WriteInTerm { command, term, .. } => self.change(command.id).term = Some(*term),
            _ => {}
        }
        self.open.entry(node).or_default().insert(id, Call { request, began, is_confirmed: false });
    }

    pub(super) fn is_idle(&self) -> bool {
        self.open.values().all(BTreeMap::is_empty)
    }

    pub(super) fn on_step(
        &mut self,
        replica: &Replica,
        notices: Vec<Notice>,
        consensus: &Consensus,
        now: Time,
    ) {
        while let Some(entry) = consensus.committed.get(self.states.len()) {
            self.on_committed(entry, now.since(consensus.leaderships[&entry.term].began));
        }
        self.check_state(replica);

        let node = replica.raft().id();
        let is_shortened = self.has_shortened_snapshot(replica);
        let mut open = self.open.remove(&node).unwrap_or_default();
        for call in open.values_mut().filter(|it| {
            matches!(it.request, Request::Read { .. } | Request::Backup { .. }) && !it.is_confirmed
        }) {
            call.is_confirmed = consensus.is_confirmed(replica.raft(), call.began, now);
        }
        for notice in notices {
            let call = notice.request().map(|id| open.remove(&id).expect("a request is answered once"));
            if let (Some(call), Notice::Failed { error, .. }) = (&call, &notice) {
                check_backpressure(replica, call, *error, &open);
            }
            match (call, notice) {
                (Some(call), Notice::Failed { error, .. }) => self.check_failure(replica, &call, error, now),
                (Some(call), notice) => self.check_success(replica, &call, notice),
                (None, notice) if is_shortened && is_excess_acknowledgement(&notice) => {}
                (None, notice) => assert!(is_harmless(&notice), "{notice:?}"),
            }
        }
        assert_eq!(replica.status().pending, open.len(), "{open:?}");
        let longest = replica.config().request_timeout + replica.config().retry_interval * 2;
        let oldest = open.values().next();
        assert!(oldest.is_none_or(|call| now.since(call.began.time) <= longest), "{oldest:?} must time out");
        self.open.insert(node, open);
    }

    /// Whether the node has replaced its snapshot in this term by one with the same index and fewer chunks.
    /// A leader does that to repair a damaged snapshot. A follower may then still acknowledge a chunk that
    /// the new snapshot does not have, so we expect the leader to reject that reply.
    fn has_shortened_snapshot(&mut self, replica: &Replica) -> bool {
        let raft = replica.raft();
        if let Some(new) = raft.snapshot()
            && let Some(old) = self.snapshots.insert(raft.id(), *new)
            && old.last == new.last
            && old.chunks > new.chunks
        {
            self.shortened.insert((raft.id(), raft.term()));
        }
        self.shortened.contains(&(raft.id(), raft.term()))
    }

    fn change(&mut self, id: u64) -> &mut Change {
        self.changes.entry(id).or_default()
    }

    fn state_at(&self, index: Index) -> State {
        self.states[..to_usize(index.0)].last().cloned().unwrap_or_default()
    }

    fn check_state(&self, replica: &Replica) {
        let status = replica.status();
        let state = State {
            summary: replica.state().summary,
            version: replica.state().version,
            level: status.level,
            id_offset: replica.state().id_offset,
            sessions: replica.sessions().collect(),
            response_bytes: status.response_bytes,
        };
        assert_eq!(state, self.state_at(replica.applied()));
    }
}

/// Entries.
impl Verdicts {
    /// The leader of `entry` was elected `tenure` ago.
    fn on_committed(&mut self, entry: &Entry, tenure: Duration) {
        let index = Index(self.states.len() as u64 + 1);
        match entry.command().map(|operation| (operation, self.reference.apply(index, operation))) {
            Some((Operation::Write { command, number }, outcome)) => {
                self.on_write(command, *number, entry.term, &outcome);
            }
            Some((Operation::Open { node, limits }, Outcome::Opened(id))) => {
                self.session_limits.insert(id, limits.max_responses.into());
                self.unclaimed.insert(id, (*node, index));
            }
            Some((Operation::Advance { elapsed_ms }, _)) => {
                let counted = self.log_time.entry(entry.term).or_default();
                *counted += ms((*elapsed_ms).into());
                assert!(*counted <= tenure, "log time runs ahead");
            }
            _ => {}
        }
        // Each change of members writes the id of its request into an address.
        if let EntryPayload::Members(members) = &entry.payload {
            for id in members.members().iter().filter_map(|member| member.address.first_chunk()) {
                self.change(u64::from_le_bytes(*id)).commit();
            }
        }
        let reference = &self.reference;
        self.states.push(State {
            summary: reference.summary,
            version: reference.version,
            level: reference.rules.level,
            id_offset: reference.id_offset,
            sessions: reference.sessions.keys().copied().collect(),
            response_bytes: reference.response_bytes(),
        });
    }

    fn on_write(&mut self, command: &Encoded, number: Option<CommandNumber>, term: Term, outcome: &Outcome) {
        // A node acknowledges its own session by a write without a command.
        let Some(command) = command.decode::<Command>() else { return };
        assert!(command.version <= self.reference.version, "{command:?} precedes its version");
        let of_client =
            number.filter(|it| self.sessions.contains(&it.session) || NEVER_OPENED.contains(&it.session));
        let change = self.change(command.id);
        let name = |number: CommandNumber| (number.session, number.number);
        assert_eq!(of_client.map(name), change.number.map(name), "{command:?}");
        assert!(change.term.is_none_or(|own| own == term), "{command:?} runs in another leadership");
        match outcome {
            Outcome::Failed(cause) => change.failures.push(*cause),
            _ => change.commit(),
        }
    }
}

/// Answers.
impl Verdicts {
    fn check_success(&mut self, replica: &Replica, call: &Call, notice: Notice) {
        let node = replica.raft().id();
        let start = self.starts[&node];
        self.succeeded.extend(notice.request());
        match (&call.request, notice) {
            (
                Request::Write { command, .. } | Request::WriteInTerm { command, .. },
                Notice::Applied { response, .. },
            ) => {
                assert!(!command.is_unreadable, "{call:?} runs as another command");
                assert_eq!(Some(&response), self.reference.responses.get(&command.id), "{call:?}");
            }
            (Request::Read { .. }, Notice::Answered { answer, .. }) => {
                assert!(call.is_confirmed, "no quorum has confirmed {call:?}");
                self.check_answer(replica, answer, call.began.commit);
            }
            (Request::Backup { .. }, Notice::BackupReady { .. }) => {
                assert!(call.is_confirmed, "no quorum has confirmed {call:?}");
                assert!(replica.applied() >= call.began.commit, "a backup would miss a write: {call:?}");
            }
            (Request::ReadCaughtUp { .. }, Notice::Answered { answer, .. }) => {
                self.check_answer(replica, answer, start);
            }
            (Request::ReadLocal { .. }, Notice::Answered { answer, .. }) => {
                self.check_answer(replica, answer, Index(0));
            }
            (Request::ReadPage { page, .. }, Notice::Page { data, .. }) => {
                assert_eq!(*data, *self.reference.pages[to_usize(*page)].as_bytes());
            }
            (Request::OpenSession { .. }, Notice::SessionOpened { session, .. }) => {
                let (owner, index) = self.unclaimed.remove(&session).expect("a session has one client");
                assert!(owner == node && index > start, "{session} belongs to another process");
                self.sessions.push(session);
            }
            (Request::Status { .. }, Notice::Status { status, .. }) => {
                let state = self.state_at(status.applied.index);
                assert_eq!(
                    (status.version, status.level, status.sessions, status.response_bytes),
                    (state.version, state.level, state.sessions.len(), state.response_bytes)
                );
            }
            (Request::ChangeMembers { .. }, Notice::Done { id }) => {
                assert!(self.change(id.0).is_committed, "{call:?}");
            }
            (Request::TransferLeadership { to, .. }, Notice::Done { .. }) => {
                assert_eq!(replica.raft().leader(), Some(*to));
            }
            (_, notice) => panic!("{notice:?} answers {call:?}"),
        }
    }

    fn check_answer(&self, replica: &Replica, answer: Summary, oldest: Index) {
        let mut allowed = (oldest.0..=replica.applied().0).rev();
        assert!(allowed.any(|index| self.state_at(Index(index)).summary == answer), "a read misses {oldest}");
    }

    fn check_failure(&mut self, replica: &Replica, call: &Call, error: Error, now: Time) {
        record(&error);
        let (Error::NotApplied(cause) | Error::Unknown(cause)) = error;
        let is_denied = matches!(error, Error::NotApplied(_));
        let config = replica.config();
        let is_true = match (&call.request, cause) {
            (_, Cause::TimedOut | Cause::NeedsVersion(_)) => {
                now.since(call.began.time) >= config.request_timeout
            }
            (Request::Write { command, .. } | Request::WriteInTerm { command, .. }, Cause::NotEncodable) => {
                command.is_unreadable
            }
            (_, Cause::Full) => now == call.began.time,
            (_, Cause::DiskFull(_)) => config.enforce_quota,
            (Request::WriteInTerm { term, .. }, Cause::LeadershipEnded) => {
                replica.leadership() != Some(*term)
            }
            (
                Request::Write { command, .. } | Request::WriteInTerm { command, .. },
                Cause::Refused(Refusal::TooLarge { .. }),
            ) => command.size() > config.raft.max_command_bytes,
            // An overloaded node refuses such an attempt without an entry. A client that stays within the limit is never refused.
            (Request::Write { number: Some(sent), .. }, Cause::SessionFull) => self
                .session_limits
                .get(&sent.session)
                .is_some_and(|limit| sent.number >= sent.acknowledged + limit),
            (Request::Write { command, .. }, Cause::SessionExpired | Cause::ResponseNotRetained)
            | (Request::Write { command, number: Some(_), .. }, Cause::Acknowledged) => {
                self.change(command.id).failures.contains(&cause)
            }
            (Request::ReadPage { page, .. }, Cause::NoSuchPage(_)) => *page >= replica.state().summary.pages,
            (Request::TransferLeadership { .. }, Cause::Refused(Refusal::TimedOut)) => !is_denied,
            (Request::TransferLeadership { .. } | Request::ChangeMembers { .. }, Cause::Refused(_))
            | (Request::OpenSession { .. }, Cause::TooManySessions)
            | (_, Cause::Replaced) => is_denied,
            _ => false,
        };
        assert!(is_true, "{error:?} answers {call:?}");

        match call.request {
            Request::Write { number: Some(_), .. } => {
                assert!(!is_denied, "another attempt may run: {call:?}");
            }
            Request::Write { id, .. }
            | Request::WriteInTerm { id, .. }
            | Request::ChangeMembers { id, .. } => {
                let change = self.change(id.0);
                assert!(!is_denied || !change.is_committed, "{error:?} denies {call:?}");
                change.is_denied = is_denied;
            }
            Request::TransferLeadership { .. } => {}
            _ => assert!(is_denied, "{call:?} changes nothing"),
        }
    }
}

impl Change {
    fn commit(&mut self) {
        assert!(!self.is_denied, "a request runs after NotApplied");
        self.is_committed = true;
    }
}

/// A request is refused as `Full` only if the `others` use up a limit.
fn check_backpressure(replica: &Replica, call: &Call, error: Error, others: &BTreeMap<RequestId, Call>) {
    if !matches!(error, Error::NotApplied(Cause::Full) | Error::Unknown(Cause::Full)) {
        return;
    }
    let bytes_of = |call: &Call| match &call.request {
        Request::Write { command, .. } | Request::WriteInTerm { command, .. } => command.size(),
        _ => 0,
    };
    let held: usize = others.values().map(bytes_of).sum();
    let bytes = held + bytes_of(call);
    let exceeds_share = replica.room().is_some_and(|(_, room)| (bytes * NODES.len()) as u64 > room);
    let is_full = others.len() >= replica.config().max_pending_requests
        || (held > 0 && (bytes > replica.config().max_pending_bytes || exceeds_share))
        // The load of a page outlasts its reader.
        || matches!(call.request, Request::ReadPage { .. });
    assert!(is_full, "{call:?} fits beside {others:?}");
}

const fn is_excess_acknowledgement(notice: &Notice) -> bool {
    matches!(
        notice,
        Notice::Raft(raft::Notice::Rejected { reason: raft::Rejection::AcknowledgesTooMuch, .. })
    )
}

/// Whether correct nodes with intact disks can cause `notice`.
const fn is_harmless(notice: &Notice) -> bool {
    match notice {
        // A node that joins may not know its cluster yet.
        Notice::Raft(raft::Notice::Rejected { reason, .. }) => {
            matches!(reason, raft::Rejection::OtherCluster)
        }
        Notice::Raft(raft::Notice::LostEntries { .. } | raft::Notice::NotRegistered { .. }) => false,
        Notice::Raft(_) | Notice::Outdated { .. } => true,
        _ => false,
    }
}
