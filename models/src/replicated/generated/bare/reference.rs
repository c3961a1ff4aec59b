//! Checks what bare Raft tells its applications, by the rustdoc of each request and notice.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate::id::{NodeId, RequestId};
use quorate::raft::{
    Cell, Entry, EntryPayload, Fate, Index, MemberChange, Membership, Position, Refusal, Rejection, SNAPSHOT,
    SnapshotInfo, Status, Term,
};
use quorate::{Run, wire};
use quorate_check::simulate::to_usize;

use super::process::Process;
use super::{Blob, CHUNK_BYTES, LOST, MESSAGE_BYTES, Message, Notice, RESTORED, Raft, Request, SPLIT};
use crate::generated::inputs::record;

/// A command may be refused as too large if it leaves less than this in a message for the headers.
const HEADER_BYTES: usize = 200;

#[derive(Default)]
pub(super) struct Reference {
    pub(super) applications: BTreeMap<NodeId, Application>,
    /// The highest commit index of any node.
    pub(super) commit: Index,
    pub(super) reached: BTreeSet<&'static str>,
    /// The entries that any application has received.
    log: Vec<Entry<Blob>>,
    leaders: BTreeMap<Term, NodeId>,
    /// The complete snapshots, by the request with their last chunk.
    snapshots: BTreeMap<RequestId, Snapshot>,
    /// The accepted proposals and changes of the members, each with the position of its first entry.
    accepted: Vec<(Request, Position)>,
    refused: BTreeSet<RequestId>,
}

/// What the application of one node knows since its last start.
#[derive(Debug, Default)]
pub(super) struct Application {
    pub(super) applied: Index,
    /// The chunks that Raft has accepted of an incomplete snapshot.
    pub(super) save: Option<Snapshot>,
    pub(super) restore: Option<Restore>,
    open: BTreeMap<RequestId, Call>,
    /// The accepted requests that are not settled, oldest first. Each has its first entry and its number of entries.
    unsettled: VecDeque<(RequestId, Position, u64)>,
}

#[derive(Clone, Debug)]
pub(super) struct Snapshot {
    pub(super) index: Index,
    pub(super) chunks: Vec<Run<u8>>,
}

#[derive(Debug)]
pub(super) struct Restore {
    pub(super) snapshot: SnapshotInfo,
    pub(super) chunks: Vec<Run<u8>>,
    /// The unanswered request for the next chunk.
    pub(super) request: Option<RequestId>,
}

#[derive(Debug)]
struct Call {
    request: Request,
    /// The highest commit index of any node when the request arrived.
    commit: Index,
    is_valid: bool,
}

impl Application {
    pub(super) fn awaits_saved_chunk(&self) -> bool {
        self.open.values().any(|call| matches!(call.request, Request::SaveSnapshot { .. }))
    }

    pub(super) fn is_idle_at(&self, index: Index) -> bool {
        self.applied == index && self.open.is_empty() && self.unsettled.is_empty()
    }

    /// The snapshot that `request` would result in. `None` unless it has the first or the next chunk.
    fn extended_save(&self, request: &Request) -> Option<Snapshot> {
        let Request::SaveSnapshot { index, chunk, data, .. } = request else { return None };
        let mut save =
            if *chunk == 0 { Snapshot { index: *index, chunks: Vec::new() } } else { self.save.clone()? };
        let follows = save.index == *index && save.chunks.len() as u64 == *chunk;
        save.chunks.push(data.clone());
        follows.then_some(save)
    }

    /// False if Raft must refuse `request` for its arguments.
    fn is_valid(&self, raft: &Raft, request: &Request) -> bool {
        let config = raft.config();
        match request {
            Request::Propose { commands, .. } => {
                let is_valid = |it: &Blob| !it.is_unreadable && it.declared_bytes <= config.max_command_bytes;
                (1..=config.max_uncommitted_entries).contains(&commands.len())
                    && commands.iter().all(is_valid)
            }
            Request::SaveSnapshot { index, data, .. } => {
                let current = raft.snapshot().map_or(Index(0), |snapshot| snapshot.last.index);
                let is_new = current < *index && *index <= raft.applying();
                is_new && data.len() <= CHUNK_BYTES && self.extended_save(request).is_some()
            }
            Request::ReadSnapshot { index, chunk, .. } => raft
                .snapshot()
                .is_some_and(|snapshot| snapshot.last.index == *index && *chunk < snapshot.chunks),
            Request::TransferLeadership { to, .. } => {
                raft.membership().get(*to).is_some_and(|member| member.status == Status::Voter)
            }
            _ => true,
        }
    }
}

/// Inputs and messages.
impl Reference {
    pub(super) fn on_start(&mut self, node: NodeId, applied: Index) {
        self.applications.insert(node, Application { applied, ..Application::default() });
    }

    pub(super) fn on_request(&mut self, raft: &Raft, id: RequestId, request: &Request) {
        record(request);
        let application = &self.applications[&raft.id()];
        let call = Call {
            request: request.clone(),
            commit: self.commit,
            is_valid: application.is_valid(raft, request),
        };
        match request {
            Request::Restored { .. } => return,
            Request::ChangeMembers { changes, .. } => changes.iter().for_each(record),
            // The snapshot may survive a crash that loses the answer.
            Request::SaveSnapshot { is_last: true, .. } => {
                self.snapshots.extend(application.extended_save(request).map(|snapshot| (id, snapshot)));
            }
            _ => {}
        }
        self.application(raft.id()).open.insert(id, call);
    }

    /// The request `id` asks for the next chunk that `node` restores.
    pub(super) fn on_restore_request(&mut self, node: NodeId, id: RequestId) {
        self.application(node).restore.as_mut().expect("a restore is in progress").request = Some(id);
    }

    /// The application of `node` has read all chunks, and replaces its state.
    pub(super) fn on_restored(&mut self, node: NodeId) {
        let restore = self.application(node).restore.take().expect("a restore is in progress");
        let index = restore.snapshot.last.index;
        let is_saved = self.snapshots.values().any(|it| it.index == index && it.chunks == restore.chunks);
        assert!(is_saved, "no application has saved {restore:?}");
        self.application(node).applied = index;
        self.reached.insert(RESTORED);
    }

    /// Each message must fit into the transport, and each append must be a part of the log of its sender.
    pub(super) fn on_step(&mut self, raft: &Raft, sent: &[(NodeId, Message)]) {
        self.commit = self.commit.max(raft.commit());
        let mut previous = None;
        for (to, message) in sent {
            if !matches!(message, Message::AppendEntries { .. } | Message::InstallSnapshot { .. }) {
                continue;
            }
            let mut bytes = Vec::new();
            assert_eq!(wire::encode(message, MESSAGE_BYTES, &mut bytes), Ok(()), "{message:?}");
            let Message::AppendEntries { prev, entries, .. } = message else { continue };
            assert!(
                raft.term_at(prev.index).is_none_or(|term| term == prev.term),
                "an append follows {prev:?}"
            );
            for (entry, index) in entries.iter().zip((prev.index.0 + 1..).map(Index)) {
                assert!(raft.entry(index).is_none_or(|own| own == entry), "another entry is sent as {index}");
            }
            // Two appends in a row are halves if the declared limits would have let them share a message.
            if let Some((peer, first)) = previous.replace((to, entries)) {
                let both = || first.iter().chain(entries.iter());
                let declared: usize = both().filter_map(Entry::command).map(|it| it.declared_bytes).sum();
                let padding: usize = both().filter_map(Entry::command).map(|it| it.padding.len()).sum();
                let config = raft.config();
                let could_share =
                    both().count() <= config.max_append_entries && declared <= config.max_append_bytes;
                self.reached.extend((peer == to && could_share && padding > MESSAGE_BYTES).then_some(SPLIT));
            }
        }
    }

    fn application(&mut self, node: NodeId) -> &mut Application {
        self.applications.get_mut(&node).expect("each node has started")
    }
}

/// Notices.
impl Reference {
    pub(super) fn on_notice(&mut self, process: &Process, notice: Notice) {
        let node = process.raft.id();
        self.commit = self.commit.max(process.raft.commit());
        match notice {
            Notice::Committed { first, entries } => self.on_committed(node, first, &entries),
            Notice::Restore { snapshot } => {
                assert_eq!(self.entry(snapshot.last.index).map(|it| it.term), Some(snapshot.last.term));
                let application = self.application(node);
                assert!(snapshot.last.index > application.applied, "{snapshot:?} would undo applied entries");
                application.restore = Some(Restore { snapshot, chunks: Vec::new(), request: None });
            }
            Notice::LeaderChanged { term, leader: Some(leader) } => {
                assert_eq!(*self.leaders.entry(term).or_insert(leader), leader, "two leaders in {term}");
            }
            Notice::Settled { id, outcome } => self.on_settled(node, id, outcome),
            Notice::Refused { id, reason } => self.on_refused(node, id, reason),
            Notice::Accepted { id, .. }
            | Notice::SnapshotSaved { id }
            | Notice::SnapshotChunk { id, .. }
            | Notice::ReadReady { id, .. }
            | Notice::Transferred { id } => {
                let call = self.application(node).open.remove(&id).expect("a request is answered once");
                assert!(call.is_valid, "{call:?} must be refused");
                self.on_success(process, call, notice);
            }
            // A node that joins may not know its cluster yet, and a load may return replaced entries.
            Notice::Rejected { reason: Rejection::OtherCluster | Rejection::UnexpectedLoad, .. }
            | Notice::LeaderChanged { .. }
            | Notice::MembersChanged { .. }
            | Notice::Joining { .. }
            | Notice::LongMessagesLost { .. } => {}
            _ => panic!("correct nodes cause {notice:?}"),
        }
    }

    fn on_committed(&mut self, node: NodeId, first: Index, entries: &[Entry<Blob>]) {
        let application = self.application(node);
        assert!(application.restore.is_none(), "{node} receives entries during a restore");
        assert_eq!(first.0, application.applied.0 + 1, "{node} receives each entry once, and in order");
        application.applied.0 += entries.len() as u64;
        for (entry, index) in entries.iter().zip(first.0..) {
            match self.entry(Index(index)) {
                Some(known) => assert_eq!(entry, known, "{node} applies another entry at {index}"),
                None => self.log.push(entry.clone()),
            }
        }
    }

    fn on_success(&mut self, process: &Process, call: Call, notice: Notice) {
        let node = process.raft.id();
        match (&call.request, notice) {
            (
                Request::Propose { .. } | Request::ChangeMembers { .. },
                Notice::Accepted { id, index, term },
            ) => {
                let entries = match &call.request {
                    Request::Propose { commands, .. } => commands.len() as u64,
                    _ => 1,
                };
                self.application(node).unsettled.push_back((id, Position { term, index }, entries));
                self.accepted.push((call.request, Position { term, index }));
            }
            (Request::Read { .. }, Notice::ReadReady { index, .. }) => {
                assert!((call.commit..=self.commit).contains(&index), "{index} answers {call:?}");
                assert!(index <= self.application(node).applied, "{node} may read before it has {index}");
            }
            (Request::TransferLeadership { to, .. }, Notice::Transferred { .. }) => {
                assert_eq!(process.raft.leader(), Some(*to));
            }
            (Request::SaveSnapshot { index, is_last, .. }, Notice::SnapshotSaved { .. }) => {
                let stored = process.store.get(SNAPSHOT);
                let is_durable =
                    matches!(stored, Some(Cell::Snapshot { snapshot, .. }) if snapshot.last.index >= *index);
                assert!(is_durable || !is_last, "the snapshot at {index} is not durable");
                let application = self.application(node);
                application.save = application.extended_save(&call.request).filter(|_| !is_last);
            }
            (Request::ReadSnapshot { index, chunk, .. }, Notice::SnapshotChunk { id, data }) => {
                let has_chunk =
                    |it: &Snapshot| it.index == *index && it.chunks.get(to_usize(*chunk)) == Some(&data);
                assert!(self.snapshots.values().any(has_chunk), "{data:?} answers {call:?}");
                if let Some(restore) = self.restore_awaiting(node, id) {
                    restore.request = None;
                    restore.chunks.push(data);
                }
            }
            (_, notice) => panic!("{notice:?} answers {call:?}"),
        }
    }

    fn on_settled(&mut self, node: NodeId, id: RequestId, fate: Fate) {
        let oldest = self.application(node).unsettled.pop_front().filter(|(of, ..)| *of == id);
        let (_, Position { term, index }, entries) = oldest.expect("requests are settled once, and in order");
        let commands = match fate {
            Fate::Committed { index: first } => (first == index).then_some(entries),
            Fate::Partial { index: first, commands } => {
                (first == index && (1..entries).contains(&commands)).then_some(commands)
            }
            Fate::Lost => Some(0),
            Fate::Unknown => return,
        };
        let applied = to_usize(self.application(node).applied.0);
        let received = &self.log[..applied];
        let proposed = received.iter().skip(to_usize(index.0 - 1)).take(to_usize(entries));
        let found = proposed.filter(|entry| entry.term == term).count() as u64;
        assert_eq!(commands, Some(found), "{id} at {index} in {term} is settled as {fate:?}");
        let is_final = found == entries || received.last().is_some_and(|entry| entry.term > term);
        assert!(is_final, "the rest of {id} may still commit");
        self.reached.extend((fate == Fate::Lost).then_some(LOST));
    }

    fn on_refused(&mut self, node: NodeId, id: RequestId, reason: Refusal) {
        use Refusal::{Empty, Full, NotAVoter, NotLeader, SnapshotInUse, SnapshotIndex, TimedOut, TooLarge};
        use Refusal::{Transferring, UnexpectedChunk, Unreadable};

        record(&reason);
        let call = self.application(node).open.remove(&id).expect("a request is answered once");
        let is_true = match (&call.request, reason) {
            (Request::Propose { commands, .. }, Empty) => commands.is_empty(),
            (Request::Propose { commands, .. }, Unreadable) => commands.iter().any(|it| it.is_unreadable),
            (Request::Propose { commands, .. }, TooLarge { .. }) => {
                !call.is_valid || commands.iter().any(|it| it.padding.len() + HEADER_BYTES > MESSAGE_BYTES)
            }
            (Request::SaveSnapshot { .. }, TooLarge { .. } | SnapshotIndex)
            | (Request::TransferLeadership { .. }, NotAVoter) => !call.is_valid,
            // A snapshot of the leader may have replaced the one that the application saves or reads.
            (
                Request::SaveSnapshot { .. } | Request::ReadSnapshot { .. },
                SnapshotInUse | UnexpectedChunk,
            )
            | (Request::Propose { .. }, NotLeader { .. } | Transferring | Full)
            | (Request::Read { .. }, NotLeader { .. } | Full | TimedOut)
            | (Request::TransferLeadership { .. }, TimedOut)
            | (
                Request::ChangeMembers { .. } | Request::TransferLeadership { .. },
                NotLeader { .. } | Transferring | Refusal::MemberChange(_),
            ) => true,
            _ => false,
        };
        assert!(is_true, "{reason:?} answers {call:?}");
        self.refused.insert(id);
        self.snapshots.remove(&id);
        if let Some(restore) = self.restore_awaiting(node, id) {
            restore.request = None;
        }
    }

    fn restore_awaiting(&mut self, node: NodeId, id: RequestId) -> Option<&mut Restore> {
        self.application(node).restore.as_mut().filter(|restore| restore.request == Some(id))
    }

    fn entry(&self, index: Index) -> Option<&Entry<Blob>> {
        self.log.get(to_usize(index.0 - 1))
    }
}

/// The log at the end of a run. An entry may commit before its leader reports it as accepted.
impl Reference {
    pub(super) fn check_log(&self) {
        let mut commands = BTreeSet::new();
        for command in self.log.iter().filter_map(Entry::command) {
            assert!(!self.refused.contains(&command.proposal), "{command:?} was refused");
            assert!(commands.insert((command.proposal, command.position)), "{command:?} is committed twice");
        }
        let memberships: Vec<_> = self.log.iter().filter_map(members_in).collect();
        for id in memberships.iter().flat_map(|members| requests_in(members)) {
            assert!(!self.refused.contains(&id), "the change {id} was refused");
        }
        for (before, after) in memberships.iter().zip(memberships.iter().skip(1)) {
            let continues =
                voters(before, &[Status::Joining]) == voters(after, &[Status::Demoting, Status::Leaving]);
            assert!(continues, "the voters change without joint consensus: {before:?}, {after:?}");
        }

        for (request, Position { term, index }) in &self.accepted {
            let committed = |offset| self.entry(Index(index.0 + offset)).filter(|entry| entry.term == *term);
            match request {
                Request::Propose { commands: proposed, .. } => {
                    for command in proposed {
                        let is_in_log = commands.contains(&(command.proposal, command.position));
                        let found = committed(command.position).map(Entry::command);
                        assert_eq!(
                            found,
                            is_in_log.then_some(Some(command)),
                            "accepted at {index} in {term}"
                        );
                    }
                }
                Request::ChangeMembers { id, changes } => {
                    let Some(entry) = committed(0) else { continue };
                    let members = members_in(entry).expect("a change is accepted at the index of its entry");
                    assert!(requests_in(members).any(|found| found == *id), "{members:?} lack {request:?}");
                    let before = self.log[..to_usize(index.0 - 1)].iter().rev().find_map(members_in);
                    before.into_iter().for_each(|before| check_bystanders(before, changes, members));
                }
                _ => {}
            }
        }
    }
}

/// A voter keeps its vote, unless the request removes, demotes or replaces it.
fn check_bystanders(before: &Membership, changes: &[MemberChange], after: &Membership) {
    for voter in voters(before, &[]) {
        let may_leave = changes.iter().any(|change| match *change {
            MemberChange::Remove { node } | MemberChange::Demote { node } => node == voter,
            MemberChange::Promote { replaces, .. } => replaces == Some(voter),
            _ => false,
        });
        assert!(may_leave || voters(after, &[]).contains(&voter), "{changes:?} take the vote of {voter}");
    }
}

fn members_in(entry: &Entry<Blob>) -> Option<&Membership> {
    if let EntryPayload::Members(members) = &entry.payload { Some(members) } else { None }
}

/// The requests that have written their ids into the addresses of `members`.
fn requests_in(members: &Membership) -> impl Iterator<Item = RequestId> {
    let ids = members.members().iter().filter_map(|member| member.address.first_chunk());
    ids.map(|id| RequestId(u64::from_le_bytes(*id)))
}

/// The members that are plain voters, or have one of the `further` statuses.
fn voters(members: &Membership, further: &[Status]) -> Vec<NodeId> {
    let all = members.members().iter();
    all.filter(|it| it.status == Status::Voter || further.contains(&it.status)).map(|it| it.node).collect()
}
