//! `Replica` and its `step` function, which routes each input to the other files of this module.

use super::application::{Application, Constants};
use super::applier::{AppliedState, Applier, Encoder, Event, Owner};
use super::archive::{ARCHIVE, Archive};
use super::budget::Budget;
use super::clock::Clock;
use super::digest::Digests;
use super::fetch::Transfers;
use super::founding::Founding;
use super::level;
use super::parts::Parts;
use super::quota::Quota;
use super::readiness::Unhashed;
use super::repair::Repair;
use super::request::dispatch::{Fence, OwnSession};
use super::request::pending::{FENCE, Table, Wait};
use super::request::probe::ProbeNumber;
use super::request::window::Window;
use super::retirement::Retirement;
use super::sessions::Sessions;
use super::{Cause, Config, Halt, Member, Message, Notice, Operation, Request, SessionId, Status, Timer};
use crate::durable::{DurableState, Image, Recover, RecoverError};
use crate::id::{LogId, NodeId};
use crate::machine::{Capabilities, Context, Effect, Input, InputOf, Machine, Origin, Release};
use crate::raft::{self, Index, Raft, Term};
use crate::shared::Shared;

pub(crate) type EncoderOf<S> = Encoder<Parts<<S as Application>::Response, <S as Application>::Parts>>;

/// One node of a replicated service: a Raft node, and a copy of the state `S`. See the [module](super).
///
/// `S` is any [`StateMachine`](super::StateMachine): each one implements the private trait `Application`.
///
/// Create it with [`Recover::recover`], the first time as well. Leave out the second type parameter: it lets a replica be
/// `Clone` exactly if the iterator over its snapshot is.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Replica<S: Application, E = EncoderOf<S>> {
    pub(crate) applier: Applier<Sessions<S, S::Response>, Operation, E>,
    pub(super) config: Shared<Config>,
    pub(super) pending: Table<S::Query>,
    pub(super) window: Window,
    pub(super) last_probe: ProbeNumber,
    pub(super) fence: Fence,
    /// Whether we retry the read that determines the `fence` until it succeeds (see `request/catch_up.rs`).
    /// Only a model check begins with false.
    pub(super) is_catching_up: bool,
    pub(super) founding: Founding,
    pub(super) own_session: OwnSession,
    pub(super) clock: Clock,
    pub(super) budget: Budget,
    pub(super) digests: Digests,
    pub(super) quota: Quota,
    pub(super) repair: Repair,
    pub(super) retirement: Retirement,
    pub(super) transfers: Transfers,
    /// Set when something has changed that may let waiting requests proceed, so that `attempt_blocked` runs.
    /// False between steps.
    pub(super) is_unblocked: bool,
    pub(super) halt: Option<Halt>,
    pub(super) observer: Unhashed,
}

impl<S: Application> Machine for Replica<S> {
    type Config = Member;
    type Message = Message;
    type Timer = Timer;
    type Request = Request<S::Command, S::Query>;
    type Cell = raft::Cell;
    type Entry = raft::Entry<Operation>;
    type Notice = Notice<S::Response, S::Answer>;

    const CAPABILITIES: Capabilities = level::CAPABILITIES;

    fn configured_node(member: &Self::Config) -> Option<NodeId> {
        Some(member.me)
    }

    fn fit_to_messages(
        member: &mut Self::Config,
        max_bytes: usize,
    ) -> Result<(), crate::config::ConfigError> {
        alloc::sync::Arc::make_mut(&mut member.config).raft.fit_to_messages(max_bytes)
    }

    fn space_request(used_bytes: u64, free_bytes: u64) -> Option<Self::Request> {
        Some(Request::DiskSpace { used_bytes, free_bytes })
    }

    fn damage_request(log: LogId, index: u64) -> Option<Self::Request> {
        Some(Request::Damaged { log, index })
    }

    fn member_address(&self, node: NodeId) -> Option<&[u8]> {
        self.raft().member_address(node)
    }

    fn origin(&self) -> Option<Origin> {
        self.raft().origin()
    }

    fn admit_message(&mut self, from: NodeId, origin: Option<Origin>, message: &Self::Message) -> bool {
        let is_admitted = self.applier.raft.admit_sender(from, origin, message.of_raft());
        if let Message::Raft(message) = message {
            self.observer.0.on_raft_admission(from, message, is_admitted, &self.applier.raft);
        }
        is_admitted
    }

    fn is_urgent(message: &Message) -> bool {
        matches!(message, Message::Raft(message) if Raft::is_urgent(message))
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let is_request = matches!(input, Input::Request(_));
        self.open_budget();
        if matches!(input, Input::Timer(_)) && self.halt.is_none() {
            self.continue_founding(cx);
        }
        match input {
            Input::Request(request) => self.on_request(request, cx),
            _ if self.halt.is_some() => {}
            Input::Start => {
                self.set_clock_timer(cx);
                self.applier.step(Input::Start, cx);
            }
            Input::Message { from, message } => self.on_message(from, message, cx),
            Input::Timer(Timer::Raft(raft::Timer::Read)) => self.on_read_timeout(cx),
            Input::Timer(Timer::Raft(timer)) => self.applier.step(Input::Timer(timer), cx),
            Input::Timer(Timer::Retry) => self.on_retry_timeout(cx),
            Input::Timer(Timer::Clock) => self.on_clock_timeout(cx),
            Input::Timer(Timer::Work) => self.on_work_timeout(),
            Input::Timer(Timer::Deadline) => self.clock.on_deadline_timeout(),
            Input::Timer(Timer::Fetch) => self.on_fetch_timeout(cx),
            Input::Loaded { log: ARCHIVE, from, entries } => self.on_pages_loaded(from, &entries, cx),
            Input::Loaded { log, from, entries } => {
                self.applier.step(Input::Loaded { log, from, entries }, cx);
            }
        }
        // Answer ready reads before applying more entries. Otherwise a steady flow of entries would use up
        // the budget of every step (see `budget.rs`), and starve the reads.
        if self.applier.has_work() {
            self.answer_reads(cx);
            // The disk may have filled since the snapshot began.
            if self.applier.awaits_first_chunk() {
                self.abandon_oversized_snapshot(cx);
            }
        }
        self.process_events(cx);
        self.continue_repair(cx.now());
        self.watch_quota(cx);
        self.close_budget(cx);
        // Requests are the most frequent input, and a message or a timer follows soon.
        if !is_request {
            self.observe_step(cx.now());
        }
    }
}

impl<S: Application> Replica<S> {
    fn on_message(&mut self, from: NodeId, message: Message, cx: &mut impl Context<Self>) {
        self.observer.0.on_raft_message(from, message.of_raft(), &self.applier.raft, cx.now());
        if message.of_raft().is_some_and(|message| self.declines(message)) {
            return;
        }
        // The immediate replies below report only what this release supports, and `Rejected` is a diagnostic.
        // None of them depends on our durable state, so they need not wait for an fsync.
        match message {
            Message::Raft(message)
            | Message::Snapshot(message)
            | Message::LeveledSnapshot { pages: 0, message, .. } => {
                self.applier.step(Input::Message { from, message }, cx);
            }
            level::ASK_LEVEL => cx.send_immediate(from, Message::SupportsLevel(self.supported_level())),
            Message::Forward(operation) if operation.level() > self.level() => {}
            Message::Forward(operation) if operation.is_repeatable() => {
                self.propose_repeatable(operation, cx);
            }
            Message::AskVersion => {
                cx.send_immediate(from, Message::SupportsVersion(self.supported_version()));
            }
            Message::SupportsVersion(version) | Message::Supports(version) => {
                self.on_supports(from, version, cx);
            }
            Message::SupportsLevel(level) => self.on_level_reported(from, level, cx),
            Message::Continue if from == self.raft().id() => self.on_continue(cx.now()),
            Message::ChunkSaved if from == self.raft().id() => {
                self.abandon_oversized_snapshot(cx);
                self.applier.save_chunk(cx);
            }
            Message::CoveringSnapshot { pages, message }
            | Message::LeveledSnapshot { pages, message, .. } => {
                self.on_covering_snapshot(from, pages, message, cx);
            }
            Message::FetchPages(start) => self.on_fetch_pages(from, start, cx),
            Message::Pages { start, pages, is_cut } => self.on_pages(from, start, pages, is_cut, cx),
            Message::Room(bytes) => self.on_room(from, bytes),
            Message::DisputeDigest { index, digest } => self.on_digest_disputed(from, index, digest, cx),
            Message::ReportDigest { index, digest } => self.on_digest_reported(from, index, digest, cx),
            Message::AskComparison => self.on_comparison_asked(from),
            Message::Forward(_) | Message::ChunkSaved | Message::Continue => {
                let reason = raft::Rejection::MalformedEntries;
                cx.notify_immediate(Notice::Raft(raft::Notice::Rejected { from, reason }));
            }
        }
    }

    fn process_events(&mut self, cx: &mut impl Context<Self>) {
        while self.halt.is_none() {
            let term_before = self.applier.applied.term;
            match self.applier.next_event(self.may_call(), cx) {
                // The entry or snapshot may have raised the version or level beyond what we support. Halt
                // before we apply another entry or answer from this state, because we might behave
                // differently from the other replicas.
                Some(_) if self.version() > self.supported_version() => {
                    self.stop(Halt::UnsupportedVersion(self.version()), cx);
                }
                Some(_) if self.level() > self.supported_level() => {
                    self.stop(Halt::UnsupportedLevel(self.level()), cx);
                }
                Some(Event::Applied(outcome)) => {
                    self.budget.spend();
                    self.on_applied(outcome, term_before, cx);
                }
                Some(Event::Restored) if self.applier.state.is_retired() => {
                    self.stop(Halt::RetiredVersion(self.version()), cx);
                }
                Some(Event::Restored) => self.on_restored(cx),
                Some(Event::RestoreFailed(index)) => self.stop(Halt::UnreadableSnapshot(index), cx),
                // The notice is only a diagnostic, so it need not wait for an fsync.
                Some(Event::SaveFailed) => cx.notify_immediate(Notice::SnapshotFailed),
                Some(Event::Notice(notice, release)) => self.on_raft_notice(notice, release, cx),
                None if self.is_unblocked => self.attempt_blocked(cx),
                None if self.has_fetched() => self.end_fetch(cx),
                None if self.clock.is_stale => self.serve_deadline(cx),
                None => match self.next_in_window() {
                    Some(key) => self.attempt_queued(key, cx),
                    None => return self.answer_reads(cx),
                },
            }
        }
    }

    fn on_raft_notice(
        &mut self,
        notice: raft::Notice<Operation>,
        release: Release,
        cx: &mut impl Context<Self>,
    ) {
        match notice {
            raft::Notice::ReadReady { id: FENCE, index } => {
                (self.fence, self.is_unblocked) = (Fence::At(index), true);
            }
            raft::Notice::Refused { id: FENCE, .. } => self.fence = Fence::Unknown,
            raft::Notice::ReadReady { id, index } => self.pending.set_wait(id, Wait::Applied(index)),
            raft::Notice::Accepted { id, index, term } => self.pending.set_wait(id, Wait::Entry(index, term)),
            raft::Notice::Refused { id, reason } => self.on_refused(id, reason, cx),
            raft::Notice::Transferred { id } => self.answer(id, |id| Notice::Done { id }, cx),
            notice => {
                self.observer.0.on_notice(&notice);
                if matches!(notice, raft::Notice::LeaderChanged { .. }) {
                    self.restart_clock(cx.now());
                    self.restart_founding(cx.now());
                    self.on_leader_changed(cx);
                    self.continue_catching_up(cx);
                }
                if matches!(notice, raft::Notice::LeaderChanged { .. } | raft::Notice::MembersChanged { .. })
                {
                    self.check_learners(cx);
                }
                cx.emit(Effect::Notify { notice: Notice::Raft(notice), release });
            }
        }
    }

    /// Halts this replica for good, and fails all pending requests. We stop stepping Raft as well, because a
    /// leader that applies nothing would keep its clients waiting.
    pub(crate) fn stop(&mut self, halt: Halt, cx: &mut impl Context<Self>) {
        self.halt = Some(halt);
        self.window = Window::default();
        for key in self.pending.keys() {
            self.fail(key, Cause::Stopped, cx);
        }
        // The notice says nothing about our durable state, so it need not wait for an fsync.
        cx.notify_immediate(Notice::Halted(halt));
    }
}

/// Read-only views of a replica, for checks, metrics and tests. They may be stale: answer clients from notices.
impl<S: Application> Replica<S> {
    /// The Raft node of this replica.
    pub const fn raft(&self) -> &Raft<Operation> {
        &self.applier.raft
    }

    /// The configuration.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// The state after the last applied entry.
    pub const fn state(&self) -> &S {
        &self.applier.state.application
    }

    /// The index of the last applied entry. It never decreases while the replica runs.
    pub const fn applied(&self) -> Index {
        self.applier.applied.index
    }

    /// The term in which this node leads, once it has applied an entry of that term. Its state then has all writes of earlier
    /// leaders. A successor may already be elected: only a [`Request::WriteInTerm`] is safe against that.
    pub fn leadership(&self) -> Option<Term> {
        let term = self.raft().term();
        (self.raft().is_leader() && self.applier.applied.term == term && self.halt.is_none()).then_some(term)
    }

    /// The open sessions, ascending.
    pub fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.applier.state.open.keys().copied()
    }

    /// Why this replica has stopped, if it has.
    pub const fn halt(&self) -> Option<Halt> {
        self.halt
    }

    /// This replica's view of the cluster.
    pub fn status(&self) -> Status {
        Status {
            term: self.raft().term(),
            leader: self.raft().leader(),
            applied: self.applier.applied,
            snapshot: self.raft().snapshot().map_or(Index(0), |snapshot| snapshot.last.index),
            snapshots_saved: self.applier.saved,
            snapshots_restored: self.applier.restored,
            version: self.version(),
            sessions: self.applier.state.open.len(),
            pending: self.pending.len(),
            level: self.level(),
            response_bytes: self.applier.state.bytes,
            diverged: self.digests.diverged(),
        }
    }

    /// Checks the replica's own invariants.
    ///
    /// # Errors
    /// The violated invariant. It indicates a bug in this crate.
    pub fn check(&self) -> Result<(), &'static str> {
        self.raft().check()?;
        let delivered = self.applier.applied.index.0.saturating_add(self.applier.backlog.len as u64);
        if self.halt.is_none() && self.applier.external.is_none() && delivered != self.raft().applying().0 {
            return Err("the state lacks entries that Raft has delivered");
        }
        if self.pending.len() > self.config.max_pending_requests {
            return Err("more than max_pending_requests are pending");
        }
        if !self.applier.state.open.values().all(|session| session.is_within_limits()) {
            return Err("a session retains more than max_responses");
        }
        let state = &self.applier.state;
        if state.bytes != state.count_bytes()
            || (self.level() > 0 && state.bytes > state.rules.max_response_bytes)
        {
            return Err("the bytes of responses are miscounted, or exceed max_response_bytes");
        }
        Ok(())
    }
}

impl<S: Application> Owner<Operation> for Replica<S> {
    const CHUNK_SAVED: Message = Message::ChunkSaved;

    fn message(message: raft::Message<Operation>) -> Message {
        Message::Raft(message)
    }

    fn snapshot_message(message: raft::Message<Operation>, level: u32, pages: u64) -> Message {
        match (level, pages) {
            (2.., _) => Message::LeveledSnapshot { level, pages, message },
            (_, 1..) => Message::CoveringSnapshot { pages, message },
            _ => Message::Snapshot(message),
        }
    }

    fn timer(timer: raft::Timer) -> Timer {
        Timer::Raft(timer)
    }
}

impl<S: Application> Replica<S> {
    /// As [`Recover::recover`], for a state with arguments. The replica begins with the [empty](super::StateMachine::empty) state of
    /// `prototype`.
    ///
    /// # Errors
    /// The configuration is invalid, or does not fit the store.
    pub fn recover_with(
        Member { me, config }: Member,
        stored: &(impl DurableState<raft::Cell, raft::Entry<Operation>> + ?Sized),
        prototype: &S,
    ) -> Result<Self, RecoverError> {
        config.validate(me).map_err(RecoverError::config)?;
        let Constants { version, min_version, .. } = prototype.constants();
        let version = config.supported_version(min_version, version).map_err(RecoverError::config)?;
        let raft = Raft::recover(config.raft_member(me), stored, 0)?;
        let founding = Founding::new(&config, version, &raft);
        let mut applier = Applier::new(raft, Sessions::new(prototype.empty()), config.compact_after_bytes);
        applier.archive = Archive::recover(stored)?;
        let digests = Digests::recover(stored)?;
        applier.is_overruled = digests.is_overruled();
        Ok(Self {
            applier,
            transfers: Transfers::default(),
            quota: Quota::new(config.max_disk_bytes),
            repair: Repair::default(),
            retirement: Retirement::default(),
            config: Shared(config),
            pending: Table::EMPTY,
            window: Window::default(),
            last_probe: ProbeNumber::default(),
            fence: Fence::Unknown,
            is_catching_up: true,
            founding,
            own_session: OwnSession::None,
            clock: Clock::default(),
            budget: Budget::default(),
            digests,
            is_unblocked: false,
            halt: None,
            observer: Unhashed::default(),
        })
    }
}

/// `applied` must be 0, because the state is rebuilt from the latest snapshot and the log.
impl<S: Application + Default> Recover for Replica<S> {
    fn recover(
        member: Member,
        stored: &(impl DurableState<Self::Cell, Self::Entry> + ?Sized),
        applied: u64,
    ) -> Result<Self, RecoverError> {
        if applied != 0 {
            return Err(RecoverError::config(format_args!(
                "applied is {applied}, but a `Replica` rebuilds its state, and would apply those entries again: pass \
                 0. For a state in a database, run a `DiskReplica`, or bare `Raft`"
            )));
        }
        Self::recover_with(member, stored, &S::default())
    }

    fn check_durable_state(&self, image: &Image<Self::Cell, Self::Entry>) -> Result<(), &'static str> {
        if image.last_index(ARCHIVE).unwrap_or(0) != self.applier.archive.written {
            return Err("the durable archive ends elsewhere");
        }
        self.raft().check_durable_state(image)
    }
}

/// Renames node ids for the checker's symmetry reduction. Ids inside commands, queries and snapshots are not
/// renamed, so a world that has any must not be declared symmetric.
#[cfg(feature = "check")]
impl<S: Application<Response: crate::id::Permute> + crate::id::Permute + Clone> crate::id::Permute
    for Replica<S>
{
    fn permute(&mut self, by: &crate::id::Permutation<'_>) {
        self.applier.permute(by);
        self.clock.permute(by);
        self.digests.permute(by);
        self.founding.permute(by);
        self.quota.permute(by);
        self.transfers.permute(by);
    }
}
