//! The Raft consensus algorithm: leader election and log replication. One elected leader appends commands to a log,
//! replicates them, and commits what a majority has on disk.
//!
//! # Start here
//! To replicate the state of an application, use `driver::service`, or the module `replicated` in an event loop of your own. Use this
//! module if you need only the log. [`docs/learn/raft.md`] explains the algorithm, and [`docs/embed/event-loop.md`] runs it.
//!
//! 1. List the voters in a [`Config`], and recover one [`Raft`] for each [`Member`]. A [node](crate::node) runs it.
//! 2. Send [`Request::Propose`] to the leader.
//! 3. At every node, apply the entries of each [`Notice::Committed`], in order.
//! 4. Reply to a write on [`Notice::Settled`], and to a read on [`Notice::ReadReady`]. A [`Notice::Refused`] ends
//!    either.
//!
//! [`docs/embed/event-loop.md`] lists all duties of the application. If your store persists
//! each record without an fsync, you can also step the machine [without a node](crate::ledger#a-store-that-persists-within-the-step).
//!
//! | further types | purpose |
//! |---|---|
//! | [`MemberChange`], [`Membership`] | add, replace and remove nodes |
//! | [`Chunk`], [`SnapshotInfo`] | replace the start of the log by a snapshot |
//! | [`Role`], [`Leader`], [`Progress`] | inspect a node and its followers |
//! | [`Message`], [`Timer`], [`Cell`], the constants | internal: an event loop passes and stores them unread |
//!
//! # Sources
//! After *In Search of an Understandable Consensus Algorithm (Extended Version)* (Ongaro and Ousterhout,
//! 2014; "the paper") and Ongaro's dissertation *Consensus: Bridging Theory and Practice* (2014; "the
//! thesis").
//!
//! # Which effects wait for the disk
//! An effect leaves immediately, or only after the records before it are durable, which means fsynced
//! ([`Release`](crate::machine::Release)).
//! - **Immediate**: a leader's appends, commits, heartbeats and snapshots, so that its disk and its followers
//!   work in parallel (thesis, 10.2.1); also replies to heartbeats, messages about reads, transfers and refusals.
//! - **After persist**: votes, acknowledgements, and the notices `Accepted`, `Committed` and `Settled`. `ReadReady` waits too,
//!   unless the node already knows that the application has the entries.
//!
//! A leader thus sends entries that its own disk may not have yet, and must not count itself towards their
//! quorum until it does. So it sends an acknowledgement *to itself*, which arrives once the entries are
//! durable.
//!
//! # Example
//! A step is a pure function. The only voter of a cluster times out, and asks its driver to persist its vote:
//!
//! ```
//! use quorate::id::{ClusterId, NodeId};
//! use quorate::machine::{Effect, Input, Machine};
//! use quorate::raft::{Config, Member, Raft, Term, Timer};
//! use quorate::time::Time;
//!
//! let me = NodeId(1);
//! let node = Raft::<u64>::create(Member { me, config: Config::new(ClusterId(1), [me]).into() })?;
//! // The first step draws the id of the node's store from two random numbers.
//! let (node, _) = node.stepped(Input::Start, Time::ZERO, &[17, 4]);
//! let (next, effects) = node.stepped(Input::Timer(Timer::Election), Time::ZERO, &[]);
//!
//! assert_eq!((node.term(), next.term()), (Term(0), Term(1)));
//! assert!(effects.iter().any(|effect| matches!(effect, Effect::Persist(_))));
//! # Ok::<(), quorate::raft::ConfigError>(())
//! ```
//!
//! [`docs/learn/raft.md`]: ../../quorate/manual/raft/index.html
//! [`docs/embed/event-loop.md`]: ../../quorate/manual/event_loop/index.html

// | file | concern | source |
// |---|---|---|
// | `config.rs` | configuration of a node, and every limit | |
// | `message.rs` | messages between nodes | paper, figure 2 |
// | `api.rs` | requests of the application, notices to it | |
// | `log.rs` | the log: a suffix cached in memory, all of it on disk | paper, 5.3 |
// | `stores.rs` | registration: a node with an emptied disk is kept out | |
// | `identity.rs` | nodes of other clusters are kept out | |
// | `election.rs` | timeouts, pre-vote, votes | paper, 5.2 and 5.4.1; thesis, 4.2.3 and 9.6 |
// | `append.rs` | appends, commits and heartbeats at a follower | paper, 5.3 |
// | `lead.rs` | log replication at the leader | paper, 5.3 |
// | `disk.rs` | a leader steps down when its own disk hangs | |
// | `progress.rs` | the leader's view of one follower; flow control | thesis, 10.2 |
// | `lagging.rs` | followers that lag, and whether a snapshot waits for them | |
// | `membership.rs` | members, and changes of them | paper, 6; thesis, 4 |
// | `commit.rs` | the commit rule; committed entries are delivered in order | paper, 5.4.2 |
// | `propose.rs` | proposals are refused, or gather and are appended | thesis, 10.2.2 |
// | `settle.rs` | the fate of each accepted proposal | |
// | `oversize.rs` | commands that are longer than they declare | |
// | `read.rs` | linearizable reads (ReadIndex), also through followers | thesis, 6.4 |
// | `release.rs` | a confirmed read waits for the entries that it needs | thesis, 6.4 |
// | `lease.rs` | lease reads | thesis, 6.4.1 |
// | `transfer.rs` | leadership transfer, priorities | thesis, 3.10 |
// | `snapshot.rs` | snapshots and log compaction | paper, 7 |
// | `recovery.rs` | durable state, and recovery from it | |
// | `invariants.rs` | invariants of a single node | |
// | `permute.rs`, `arbitrary_impls.rs` | for checks: renamed and arbitrary nodes | |

mod api;
mod append;
#[cfg(feature = "arbitrary")]
mod arbitrary_impls;
mod commit;
mod config;
mod disk;
mod election;
mod identity;
mod invariants;
pub(crate) mod lagging;
mod layer;
mod lead;
mod lease;
pub(crate) mod log;
mod membership;
mod message;
mod oversize;
#[cfg(feature = "check")]
mod permute;
mod progress;
mod propose;
mod read;
mod recovery;
mod release;
mod settle;
#[cfg(feature = "std")]
mod sharing;
pub(crate) mod snapshot;
mod stores;
mod transfer;

use alloc::collections::VecDeque;
use alloc::sync::Arc;

use crate::Payload;
use crate::id::{LogId, NodeId, id};
use crate::machine::{Context, Input, InputOf, Machine, Origin};
use crate::shared::Shared;

pub use api::{Commands, Fate, Notice, Refusal, Rejection, Request, Timer};
pub use config::{Config, ConfigError, Member};
pub use election::Role;
pub use lead::Leader;
pub use log::{Entries, Entry, EntryPayload, Position};
pub use membership::{
    ChangeError, MAX_ADDRESS_BYTES, MemberChange, MemberInfo, Membership, MembershipError, Status,
};
pub use message::{Message, Outcome};
pub use progress::{Inflight, Mode, Progress, Transfer};
pub use read::BatchId;
pub use recovery::{Cell, HARD_STATE, INCARNATION, LINEAGE, OVERRULED, PROMISE, STORES};
pub use snapshot::{CHUNKS, Chunk, RECEIVING, SNAPSHOT, SentChunk, SnapshotInfo};
pub use stores::{StoreId, Stores};

use election::FailedCampaigns;
use identity::{Lineage, STORE_BITS};
use lease::Promise;
use log::Log;
use membership::Barrier;
use propose::Gathered;
use read::Reads;
use release::HeldReads;
use settle::OpenProposal;
use snapshot::{LogRepair, SavedChunk, Snapshots};
use stores::KnownStores;
use transfer::Handover;

id!(
    /// A term, Raft's logical clock. Each term has at most one leader. 0 is before the first election.
    Term(u64),
    "t"
);
id!(
    /// An index in the log. The first entry is at 1; 0 is before it.
    Index(u64),
    "i"
);

/// The durable log of entries. Two other logs contain the chunks of snapshots: [`CHUNKS`].
pub const LOG: LogId = LogId(0);

/// One node of a Raft cluster.
///
/// With the `serde` feature the whole state can be serialised, for traces and inspection. Deserialising checks all
/// invariants and fails if one is violated. This is not how a node survives a crash: for durable state see
/// [`crate::durable`].
#[doc(alias = "leader election")]
#[doc(alias = "log replication")]
#[doc(alias = "consensus")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Raft<C> {
    me: NodeId,
    config: Shared<Config>,
    /// The voters that the cluster was created with. They are the membership as long as neither the log nor
    /// the snapshot contains one.
    first_members: Shared<Membership>,
    /// Whether we have emitted the record that names this node and its cluster as the owner of the disk.
    identity_persisted: bool,
    /// The ids of our own store (disk) and of the other founding voters' stores (see `stores.rs`), as in the
    /// last record that we emitted, which may not be durable yet. `None` before the first step.
    stores: Option<Arc<KnownStores>>,
    term: Term,
    vote: Option<NodeId>,
    role: Role,
    #[cfg_attr(feature = "serde", serde(skip))]
    failed_campaigns: FailedCampaigns,
    /// Set when we step down as leader because our disk hangs, and cleared when the disk next completes a
    /// write or a read. While it is set, we do not campaign.
    disk_hangs: bool,
    log: Log<C>,
    commit: Index,
    /// The highest index handed to the application to apply. Invariant: `applying <= commit`.
    applying: Index,
    /// If we are reading committed entries from disk in order to deliver them to the application, the first
    /// index of that read.
    pending_apply_read: Option<Index>,
    gathered: Gathered<C>,
    #[cfg_attr(feature = "serde", serde(skip))]
    barrier: Barrier,
    reads: Reads,
    promise: Promise,
    handover: Handover,
    /// Counts consecutive failed attempts to transfer the leadership to a voter with a higher priority, for
    /// backoff.
    #[cfg_attr(feature = "serde", serde(skip))]
    failed_transfers: FailedCampaigns,
    snapshots: Snapshots,
    /// Cleanup that a crash may have interrupted. Recovery sets this if there is a snapshot, and the next
    /// step carries it out (see `snapshot/recovery.rs`).
    log_repair: Option<LogRepair>,
    /// Set if we are not eligible to campaign, know no leader, and were asked for a vote by a candidate with
    /// an older log. The election may be stuck without us, so we campaign anyway (see `observe_candidate`).
    /// Cleared when a leader is known.
    blocks_election: bool,
    lineage: Lineage,
    /// Whether we have already abandoned a pre-vote in this term in favour of a node with a lower id (see
    /// `yield_round`). Not persisted.
    has_yielded: bool,
    /// The accepted proposals whose fate we have not reported yet, oldest first (see `settle.rs`).
    open_proposals: VecDeque<OpenProposal>,
    held: HeldReads,
    #[cfg_attr(feature = "serde", serde(skip))]
    layer: layer::Layer,
}

impl<C: Payload> Raft<C> {
    /// A node with an empty disk. It takes part once every other voter has recorded its store, so a node whose disk was
    /// emptied stays out. For a disk with records, use [`Recover::recover`](crate::durable::Recover::recover).
    ///
    /// # Errors
    /// [`ConfigError`], if the configuration is invalid.
    pub fn create(member: Member) -> Result<Self, ConfigError> {
        let mut raft = Self::blank(member)?;
        raft.role = raft.first_role();
        Ok(raft)
    }

    /// A voter with an empty log, in a cluster whose voters have already registered: for tests, simulations and
    /// benchmarks.
    ///
    /// Such a cluster can lose committed entries when a disk is emptied. Use [`Self::create`] for a real node.
    ///
    /// # Errors
    /// [`ConfigError`], if the configuration is invalid.
    pub fn preregistered_for_tests(member: Member) -> Result<Self, ConfigError> {
        let mut raft = Self::blank(member)?;
        raft.stores = Some(Arc::new(Stores::of_formed_cluster(&raft.config, raft.me).into()));
        raft.role = raft.first_role();
        Ok(raft)
    }

    /// A node in its initial state, which `create` and `recover` then complete.
    fn blank(member: Member) -> Result<Self, ConfigError> {
        member.config.validate(member.me)?;
        let first_members = Membership::of_voters(&member.config.voters);
        Ok(Self {
            me: member.me,
            first_members: Shared(Arc::new(first_members)),
            config: Shared(member.config),
            identity_persisted: false,
            stores: None,
            term: Term(0),
            vote: None,
            role: Role::Follower { leader: None },
            failed_campaigns: FailedCampaigns::default(),
            disk_hangs: false,
            log: Log::new(),
            commit: Index(0),
            applying: Index(0),
            pending_apply_read: None,
            gathered: Gathered::NONE,
            barrier: Barrier::default(),
            reads: Reads::default(),
            promise: Promise::default(),
            handover: Handover::Idle,
            failed_transfers: FailedCampaigns::default(),
            snapshots: Snapshots::default(),
            log_repair: None,
            blocks_election: false,
            has_yielded: false,
            open_proposals: VecDeque::new(),
            held: HeldReads::default(),
            lineage: Lineage::default(),
            layer: layer::Layer::default(),
        })
    }

    /// Emits the effects that are owed from outside a step: from our creation or recovery, or from
    /// `admit_message`.
    #[cold]
    fn emit_owed_effects(&mut self, cx: &mut impl Context<Self>) {
        // The identity must be the first record on the disk, because recovery rejects a disk that has other
        // records but no identity.
        self.persist_identity(cx);
        self.repair_log(cx);
        if self.lineage.has_effects() {
            self.emit_lineage(cx);
        }
    }

    #[inline(never)]
    fn on_message(&mut self, from: NodeId, message: Message<C>, cx: &mut impl Context<Self>) {
        // A message from ourselves is only delivered once our earlier writes are durable, so it shows that
        // the disk no longer hangs.
        self.disk_hangs &= from != self.me;
        if !self.is_leader() && !self.open_proposals.is_empty() {
            self.expire_proposals(cx);
        }
        // Until registration is complete, we might be a voter whose disk was wiped and that has forgotten its
        // votes and entries. So we take no part in Raft (see `stores.rs`).
        if !self.is_registered()
            && !matches!(message, Message::Register { .. } | Message::RegisterReply { .. })
        {
            return;
        }
        match message {
            Message::Register { store, receiver, voters } => {
                self.on_register(from, store, receiver, &voters, cx);
            }
            Message::RegisterReply { store, by, rejected: refused } => {
                if self.registered_store(self.me) == Some(store) {
                    self.on_register_reply(from, by, refused, cx);
                }
            }
            Message::PreVote { term, last } => self.on_pre_vote(from, term, last, cx),
            Message::PreVoteReply { term, granted } => {
                let Some(slot) = self.admit_reply(from, term, None, cx) else { return };
                self.on_pre_vote_reply(slot, term, granted, cx);
            }
            Message::RequestVote { term, last, transfer } => {
                self.on_request_vote(from, term, last, transfer, cx);
            }
            Message::RequestVoteReply { term, granted, store } => {
                let Some(slot) = self.admit_reply(from, term, Some(store), cx) else { return };
                self.on_request_vote_reply(slot, term, granted, cx);
            }
            Message::AppendEntries { term, session, prev, entries, commit } => {
                let Some(leader) = self.admit_leader(from, term, session, cx) else { return };
                self.on_append_entries(leader, prev, entries, commit, cx);
            }
            Message::AppendEntriesReply { term, session, store, outcome } => {
                let Some(slot) = self.admit_reply(from, term, Some(store), cx) else { return };
                self.on_append_entries_reply(slot, from, term, session & !STORE_BITS, outcome, cx);
            }
            Message::Commit { term, committed } => self.on_commit(from, term, committed, cx),
            Message::Heartbeat { term, session, round, acknowledged, commit } => {
                let Some(leader) = self.admit_leader(from, term, session, cx) else { return };
                self.on_heartbeat(leader, round, acknowledged, commit, cx);
            }
            Message::HeartbeatReply { term, store, round, promise, priority } => {
                let Some(slot) = self.admit_reply(from, term, Some(store), cx) else { return };
                self.on_heartbeat_reply(slot, term, round, promise, priority, cx);
            }
            Message::InstallSnapshot { term, session, chunk } => {
                let Some(leader) = self.admit_leader(from, term, session, cx) else { return };
                self.on_install_snapshot(leader, *chunk, cx);
            }
            Message::ReadIndex { term, batch } => self.on_read_index(from, term, batch, cx),
            Message::ReadIndexReply { term, batch, index } => {
                self.on_read_index_reply(from, batch, Position { term, index }, cx);
            }
            Message::TimeoutNow { term } => self.on_timeout_now(term, cx),
            Message::Persisted { cell: INCARNATION } if from == self.me => self.on_incarnation_persisted(cx),
            Message::Persisted { cell: PROMISE } if from == self.me => self.promise.on_persisted(),
            Message::Persisted { cell: HARD_STATE } if from == self.me => self.on_marker(cx),
            Message::Persisted { .. } => {}
        }
    }

    /// Checks the sender of a reply to one of our requests, and records that we have heard from it. Returns its
    /// slot, or `None` if the reply must be ignored, for example because the sender is not a member. Requests
    /// get no such check, because they may come from a new member that we don't know about yet (paper, section 6).
    #[inline(always)]
    fn admit_reply(
        &mut self,
        from: NodeId,
        term: Term,
        store: Option<StoreId>,
        cx: &mut impl Context<Self>,
    ) -> Option<usize> {
        let slot = self.membership().slot_of(from)?;
        // A reply from a store other than the recorded one must not count towards a quorum. The member's disk
        // was replaced, so it may have forgotten its votes and entries.
        if store.is_some_and(|store| self.recorded_store(slot, from) != Some(store)) {
            if let Role::Leader(leader) = &mut self.role
                && leader.record_other_store(slot)
            {
                reject(from, Rejection::OtherStore, cx);
            }
            return None;
        }
        // A removed member that missed its removal may have raised its term by campaigning. Ignore its reply,
        // because adopting that term would depose us for no reason.
        if term > self.term && self.is_leader() && self.config.check_quorum && self.is_removed(slot) {
            return None;
        }
        if term == self.term
            && let Some(peer) = self.progress_mut(slot)
        {
            peer.contact.at = cx.now();
            peer.contact.has_replied = true;
        }
        Some(slot)
    }

    #[inline(never)]
    fn on_timer(&mut self, timer: Timer, cx: &mut impl Context<Self>) {
        self.expire_proposals(cx);
        match timer {
            Timer::Election => self.on_election_timeout(cx),
            Timer::Heartbeat => self.on_heartbeat_timeout(cx),
            Timer::Probe => self.on_probe_timeout(cx),
            Timer::Disk => self.on_disk_timeout(cx),
            Timer::Read => self.on_read_timeout(cx),
            Timer::Transfer => self.on_transfer_timeout(cx),
            Timer::Delivery => self.on_delivery_timeout(cx),
        }
    }

    #[inline(never)]
    fn on_disk_read(&mut self, log: LogId, from: u64, entries: &[Entry<C>], cx: &mut impl Context<Self>) {
        self.disk_hangs = false;
        if log == LOG {
            self.on_loaded(Index(from), entries, cx);
        } else if CHUNKS.contains(&log) {
            self.on_chunk_loaded(log, from, entries, cx);
        } else {
            reject(self.me, Rejection::UnexpectedLoad, cx);
        }
    }

    #[inline(always)]
    fn on_request(&mut self, request: Request<C>, cx: &mut impl Context<Self>) {
        match request {
            Request::Propose { id, commands } => self.propose(id, commands, cx),
            Request::SaveSnapshot { id, index, chunk, data, is_last } => {
                self.save_snapshot(id, SavedChunk { index, chunk, data, is_last }, cx);
            }
            Request::ReadSnapshot { id, index, chunk } => self.read_snapshot(id, index, chunk, cx),
            Request::ChangeMembers { id, changes } => self.change_members(id, changes, cx),
            Request::Restored { index } => self.on_restored(index, cx),
            Request::Read { id } => self.read(id, cx),
            Request::TransferLeadership { id, to } => self.transfer_leadership(id, to, cx),
        }
    }
}

impl<C: Payload> Machine for Raft<C> {
    type Config = Member;
    type Message = Message<C>;
    type Timer = Timer;
    type Request = Request<C>;
    type Cell = Cell;
    type Entry = Entry<C>;
    type Notice = Notice<C>;

    /// Votes, heartbeats and their replies are urgent. If they queued behind entries on a slow link,
    /// followers would time out and depose a working leader. The messages for reads and leadership transfers
    /// are urgent because those would time out too.
    fn is_urgent(message: &Message<C>) -> bool {
        matches!(
            message,
            Message::PreVote { .. }
                | Message::PreVoteReply { .. }
                | Message::RequestVote { .. }
                | Message::RequestVoteReply { .. }
                | Message::Heartbeat { .. }
                | Message::HeartbeatReply { .. }
                | Message::ReadIndex { .. }
                | Message::ReadIndexReply { .. }
                | Message::TimeoutNow { .. }
        )
    }

    fn configured_node(member: &Self::Config) -> Option<NodeId> {
        Some(member.me)
    }

    fn fit_to_messages(member: &mut Self::Config, max_bytes: usize) -> Result<(), ConfigError> {
        Arc::make_mut(&mut member.config).fit_to_messages(max_bytes)
    }

    fn member_address(&self, node: NodeId) -> Option<&[u8]> {
        self.membership().get(node).map(|member| &*member.address)
    }

    fn origin(&self) -> Option<Origin> {
        self.registered_store(self.me).map(|store| Origin::new(store.0, self.cluster_identity()))
    }

    /// Refuses the nodes of other clusters. The next step reports them: see [`Rejection::OtherCluster`].
    fn admit_message(&mut self, from: NodeId, origin: Option<Origin>, message: &Message<C>) -> bool {
        self.admit_sender(from, origin, Some(message))
    }

    // Inlined, because the caller usually knows the kind of its input, and then need not build and copy an
    // `Input`. The handlers are not inlined, which keeps this small.
    #[inline(always)]
    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let owes_identity = !self.identity_persisted || self.stores.is_none();
        if owes_identity || self.log_repair.is_some() || self.lineage.has_effects() {
            self.emit_owed_effects(cx);
        }
        match input {
            Input::Start => self.start(cx),
            Input::Message { from, message } => self.on_message(from, message, cx),
            Input::Timer(timer) => self.on_timer(timer, cx),
            Input::Request(request) => self.on_request(request, cx),
            Input::Loaded { log, from, entries } => self.on_disk_read(log, from, &entries, cx),
        }
    }
}

/// Read-only views of a node, for checks, metrics and tests.
///
/// The state runs ahead of the disk. Never answer a client from these methods, only from effects.
impl<C: Payload> Raft<C> {
    /// This node.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.me
    }

    /// The configuration.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// The current term.
    #[must_use]
    pub const fn term(&self) -> Term {
        self.term
    }

    /// The node that this node voted for in the current term.
    #[must_use]
    pub const fn vote(&self) -> Option<NodeId> {
        self.vote
    }

    /// The role.
    #[must_use]
    pub const fn role(&self) -> &Role {
        &self.role
    }

    /// Whether this node leads its term.
    #[must_use]
    pub const fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// The number of rounds of heartbeats that this leader has begun, for reads or leases; 0 if the node does not lead.
    #[must_use]
    pub const fn rounds(&self) -> u64 {
        if let Role::Leader(leader) = &self.role { leader.round } else { 0 }
    }

    /// The last index known to be committed.
    #[must_use]
    pub const fn commit(&self) -> Index {
        self.commit
    }

    /// The highest index handed to the application to apply; never above the commit index.
    #[must_use]
    pub const fn applying(&self) -> Index {
        self.applying
    }

    /// The index and term of the last entry; both 0 before the first one.
    #[must_use]
    pub fn last(&self) -> Position {
        self.log.last()
    }

    /// The term of the entry at `index`: 0 at index 0, `None` past the end and before the start of the log.
    #[must_use]
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term_at(index)
    }

    /// The entry at `index`, if it is in memory.
    #[must_use]
    pub fn entry(&self, index: Index) -> Option<&Entry<C>> {
        self.log.get(index)
    }

    /// The first index of each term among the entries that are no longer in memory, ascending.
    #[must_use]
    pub fn term_starts(&self) -> &[Position] {
        self.log.term_starts()
    }

    /// The entries that are cached in memory, with their indices.
    pub fn cached(&self) -> impl DoubleEndedIterator<Item = (Index, &Entry<C>)> {
        self.log.cached()
    }
}

/// Notifies the application that an invalid message, or invalid input from the driver, was dropped.
fn reject<C: Payload>(from: NodeId, reason: Rejection, cx: &mut impl Context<Raft<C>>) {
    // The notice is only a diagnostic and promises nothing, so it need not wait for an fsync.
    cx.notify_immediate(Notice::Rejected { from, reason });
}
