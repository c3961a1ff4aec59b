//! Admits requests, proposes them or forwards them to the leader, and retries them until they are answered or
//! time out.

use super::pending::{FENCE, Key, Pending, Task, Wait};
use crate::id::RequestId;
use crate::machine::{Context, Input};
use crate::raft::{self, Commands, Index, Refusal, Term};
use crate::replicated::application::{Application, PreparedCommand};
use crate::replicated::{
    Cause, CommandNumber, Encoded, Error, Message, Notice, Operation, Replica, Request, SessionId,
    SessionLimits, Timer,
};
use crate::time::{Delay, Time};

/// How many sessions beyond `max_sessions` nodes may open for forwarding, so that clients cannot block it by
/// using up all sessions.
const SPARE_SESSIONS: u32 = 1024;

/// A log index that separates the sessions opened since this node started from those of its earlier
/// incarnations.
///
/// After a restart, a node applies its old `Open` entries again. If it took such a session for a new one, it
/// would reuse command numbers, and a new command would receive the response to an old one. So the node first
/// makes a linearizable read, whose index is the fence. An entry after the fence was not committed before the
/// restart, so no earlier incarnation has used its session. The same index shows when the node has [caught
/// up](Request::ReadCaughtUp).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::replicated) enum Fence {
    Unknown,
    Reading,
    At(Index),
}

/// The session in which this node forwards writes that their client has not numbered. Forwarded messages may
/// be duplicated or retried, so they need a number in order to run only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::replicated) enum OwnSession {
    None,
    Opening,
    Open { session: SessionId, next: u64 },
}

impl<S: Application> Replica<S> {
    pub(in crate::replicated) fn on_request(
        &mut self,
        request: Request<S::Command, S::Query>,
        cx: &mut impl Context<Self>,
    ) {
        let deadline = request.deadline();
        let (id, task) = match request {
            Request::Write { id, command, number } | Request::WriteBefore { id, command, number, .. } => {
                return self.write(id, S::prepare(command), number, None, deadline, cx);
            }
            Request::WriteInTerm { id, command, term } => {
                return self.write(id, S::prepare(command), None, Some(term), deadline, cx);
            }
            Request::DiskSpace { used_bytes, free_bytes } => {
                return self.on_disk_space(used_bytes, free_bytes);
            }
            Request::Damaged { log, index } => return self.on_damaged(log, index, cx),
            Request::Read { id, query } | Request::ReadBefore { id, query, .. } => (id, Task::Read(query)),
            Request::ReadPage { id, page } => return self.read_page(id, page, cx),
            Request::OpenSession { id } => (id, Task::Open),
            Request::CloseSession(_) if self.halt.is_some() => return,
            Request::CloseSession(session) => return self.send_to_leader(Operation::Close(session), cx),
            Request::ReleaseSession(_) if self.halt.is_some() || self.level() == 0 => return,
            Request::ReleaseSession(session) => return self.send_to_leader(Operation::Release(session), cx),
            Request::ChangeMembers { id, changes } => {
                self.mark_full_members();
                return self.administer(id, |id| raft::Request::ChangeMembers { id, changes }, cx);
            }
            Request::TransferLeadership { id, to } => {
                return self.administer(id, |id| raft::Request::TransferLeadership { id, to }, cx);
            }
            Request::ReadLocal { id, query } => return self.read_local(id, query, cx),
            Request::ReadCaughtUp { id, query } if self.is_past_fence() && !self.is_overruled() => {
                return self.read_local(id, query, cx);
            }
            Request::ReadCaughtUp { id, query } => (id, Task::ReadCaughtUp(query)),
            Request::Backup { id, unix_time } => (id, Task::Backup(unix_time)),
            Request::Status { id } => {
                // The status is only a diagnostic, so it need not wait for an fsync.
                return cx.notify_immediate(Notice::Status { id, status: self.status() });
            }
        };
        if let Some(key) = self.admit(Pending::new(id, task).with_deadline(deadline), cx) {
            self.attempt(key, cx);
        }
    }

    fn write(
        &mut self,
        id: RequestId,
        command: PreparedCommand,
        number: Option<CommandNumber>,
        term: Option<Term>,
        deadline: Option<Time>,
        cx: &mut impl Context<Self>,
    ) {
        let PreparedCommand { encoded, version, may_grow, is_keep_alive } = command;
        let encoded = encoded.ok_or(Cause::NotEncodable);
        match encoded.and_then(|it| self.check_quota(&it, may_grow, number).map(|()| it)) {
            Ok(command) => {
                let task = Task::Write { command, number, version, term, is_keep_alive };
                if let Some(key) = self.admit(Pending::new(id, task).with_deadline(deadline), cx) {
                    self.attempt(key, cx);
                }
            }
            Err(cause) => {
                // Nothing was sent, so the failure need not wait for an fsync. But a numbered write may have
                // run through another attempt, so its outcome is unknown.
                let error = if number.is_some() { Error::Unknown } else { Error::NotApplied };
                cx.notify_immediate(Notice::Failed { id, error: error(cause) });
            }
        }
    }

    fn administer(
        &mut self,
        id: RequestId,
        request: impl FnOnce(Key) -> raft::Request<Operation>,
        cx: &mut impl Context<Self>,
    ) {
        if let Some(key) = self.admit(Pending::new(id, Task::Admin), cx) {
            self.pending.set_wait(key, Wait::Raft);
            self.applier.request(request(key), cx);
        }
    }

    /// Adds a request to the table, or fails it.
    pub(in crate::replicated) fn admit(
        &mut self,
        request: Pending<S::Query>,
        cx: &mut impl Context<Self>,
    ) -> Option<Key> {
        let (limit, held) = (self.config.raft.max_command_bytes, self.pending.bytes());
        let cause = if self.halt.is_some() {
            Cause::Stopped
        } else if self.is_overruled() && request.needs_right_state() {
            Cause::Diverged
        } else if request.bytes() > limit {
            Cause::Refused(Refusal::TooLarge { limit })
        } else if self.pending.len() >= self.config.max_pending_requests
            || (held > 0 && held.saturating_add(request.bytes()) > self.config.max_pending_bytes)
        {
            Cause::Full
        } else {
            if !self.needs_retry_timer() {
                self.window.resume();
                self.set_retry_timer(cx);
            }
            return Some(self.pending.insert(request));
        };
        // A rejection promises nothing about our disk, so it need not wait for an fsync.
        cx.notify_immediate(Notice::Failed { id: request.id, error: request.error(cause) });
        None
    }

    /// Makes the next attempt of a request, if one is possible and safe. Under overload, a write is queued
    /// until the congestion window has capacity (see `window.rs`).
    pub(super) fn attempt(&mut self, key: Key, cx: &mut impl Context<Self>) {
        self.attempt_or_queue(key, self.window.limit.is_limiting(), cx);
    }

    /// Sends a queued write, now that the congestion window has capacity for it.
    pub(in crate::replicated) fn attempt_queued(&mut self, key: Key, cx: &mut impl Context<Self>) {
        // Check this while the write is still marked as queued, so that the window learns of its timeout.
        if self.pending.get(key).is_some_and(|write| Self::is_expired(write, cx)) {
            return self.time_out(key, cx);
        }
        self.pending.set_wait(key, Wait::Attempt);
        let must_queue = false;
        self.attempt_or_queue(key, must_queue, cx);
    }

    /// Whether `request` is a write that waits neither for an upgrade nor for the founding of the cluster.
    pub(super) fn is_sendable(&self, request: &Pending<S::Query>) -> bool {
        matches!(request.task, Task::Write { version, .. } if version <= self.version())
            && !self.lacks_encoding()
            && !self.founding.is_waiting()
    }

    fn attempt_or_queue(&mut self, key: Key, must_queue: bool, cx: &mut impl Context<Self>) {
        if self.window.limit.is_limiting() {
            match self.result_in_session(key) {
                Some(Ok(response)) => return self.answer(key, |id| Notice::Applied { id, response }, cx),
                Some(Err(cause)) => return self.fail(key, cause, cx),
                None => {}
            }
        }
        let Some(request) = self.pending.get(key) else { return };
        match (&request.task, request.wait()) {
            _ if Self::is_expired(request, cx) => self.time_out(key, cx),
            (Task::Write { term: Some(term), .. }, Wait::Attempt) if self.leadership() != Some(*term) => {
                self.fail(key, Cause::LeadershipEnded, cx);
            }
            (Task::ReadCaughtUp(_), Wait::Attempt) => self.wait_for_fence(key, cx),
            _ if self.raft().leader().is_none() => {}
            (Task::Write { .. }, _) if !self.is_sendable(request) || self.is_overloaded() => {}
            (Task::Write { is_keep_alive: false, .. }, Wait::Attempt) if must_queue => {
                self.pending.set_wait(key, self.place_in_queue(request.age));
            }
            (Task::Write { command, number: None, .. }, Wait::Attempt) if self.raft().is_leader() => {
                let operation = Operation::Write { command: command.at_level(self.level()), number: None };
                self.pending.set_sent(key, Wait::Raft, self.departure());
                self.propose(key, operation, cx);
            }
            (Task::Write { command, number, .. }, wait @ (Wait::Attempt | Wait::Number(..))) => {
                let (command, number) = (command.at_level(self.level()), *number);
                let Some(number) = number.or_else(|| self.own_number(wait, cx)) else { return };
                self.pending.set_sent(key, Wait::Number(number.session, number.number), self.departure());
                self.send_to_leader(Operation::Write { command, number: Some(number) }, cx);
            }
            (Task::Read(_) | Task::Backup(_), Wait::Attempt) => {
                self.pending.set_wait(key, Wait::Raft);
                self.applier.request(raft::Request::Read { id: key }, cx);
            }
            (Task::Open, _) => {
                let is_sent = self.request_session(0, cx);
                self.pending.set_wait(key, if is_sent { Wait::Session } else { Wait::Attempt });
            }
            _ => {}
        }
    }

    /// The number for forwarding a write in our own session: that of its previous attempt, or else a new one.
    /// Returns `None` while the session is being opened or is full.
    fn own_number(&mut self, wait: Wait, cx: &mut impl Context<Self>) -> Option<CommandNumber> {
        match (wait, self.own_session) {
            (Wait::Number(session, number), _) => Some(self.with_acknowledgement(session, number)),
            (_, OwnSession::Open { session, next }) if self.is_fresh(session) => {
                let number = self.with_acknowledgement(session, next);
                if self.blocks_own_session(session, number.acknowledged) {
                    return None;
                }
                self.own_session = OwnSession::Open { session, next: next.saturating_add(1) };
                Some(number)
            }
            _ => {
                self.open_own_session(cx);
                None
            }
        }
    }

    /// Whether `session` has at least half of its timeout left. We send no new writes in a session that may
    /// expire soon, because their outcomes would then be unknown.
    fn is_fresh(&self, session: SessionId) -> bool {
        self.applier.state.open.get(&session).is_some_and(|open| open.is_fresh())
    }

    /// Asks for a session, unless this node has a fresh one, or has just asked.
    fn open_own_session(&mut self, cx: &mut impl Context<Self>) {
        match self.own_session {
            OwnSession::Opening => {}
            OwnSession::Open { session, .. } if self.is_fresh(session) => {}
            _ => {
                let is_sent = self.request_session(SPARE_SESSIONS, cx);
                self.own_session = if is_sent { OwnSession::Opening } else { OwnSession::None };
            }
        }
    }

    /// Opens a follower's own session in advance, if the state has a deadline such as a lease. A renewal that
    /// had to open the session first would wait for the log's backlog twice, and might come too late. The
    /// backlog may come from other nodes, so we call this in each clock interval, and not only when our own
    /// writes are slow.
    pub(in crate::replicated) fn prepare_for_keep_alive(&mut self, cx: &mut impl Context<Self>) {
        let has_deadline = !self.state().is_copying_snapshot() && self.state().next_deadline().is_some();
        if has_deadline && !self.raft().is_leader() {
            self.open_own_session(cx);
        }
    }

    /// Builds the `CommandNumber` for `number`, acknowledging everything below our oldest pending write in
    /// `session`.
    fn with_acknowledgement(&self, session: SessionId, number: u64) -> CommandNumber {
        let acknowledged = match self.pending.first(Wait::Number(session, 0), Wait::Number(session, number)) {
            Some((Wait::Number(_, oldest), _)) => oldest,
            _ => number,
        };
        CommandNumber { session, number, acknowledged }
    }

    /// Lets the replicas forget the responses that we have already passed to our callers. Usually the next
    /// write acknowledges them, so this matters once we go idle.
    pub(in crate::replicated) fn acknowledge_own_session(&mut self, cx: &mut impl Context<Self>) {
        let OwnSession::Open { session, next } = self.own_session else { return };
        let CommandNumber { acknowledged, .. } = self.with_acknowledgement(session, next);
        if self
            .applier
            .state
            .open
            .get(&session)
            .is_some_and(|open| open.bytes > 0 && open.acknowledged < acknowledged)
            && let Some(command) = Encoded::new(&())
        {
            // This write carries only the acknowledgement. Its number, 0, is itself acknowledged, so no
            // release will decode or run its command.
            let number = Some(CommandNumber { session, number: 0, acknowledged });
            self.send_to_leader(Operation::Write { command, number }, cx);
        }
    }

    /// Whether `session` is our own, and the pending write `number` is so old that the next number would be
    /// `max_responses` or more ahead of it.
    pub(in crate::replicated) fn blocks_own_session(&self, session: SessionId, number: u64) -> bool {
        let OwnSession::Open { session: own, next } = self.own_session else { return false };
        let open = self.applier.state.open.get(&own).filter(|_| own == session);
        open.is_some_and(|open| next.saturating_sub(number) >= u64::from(open.limits.max_responses))
    }

    /// Asks the leader for a session. Until we have applied the fence, it sends nothing and returns false. A
    /// node that is far behind would otherwise retry many times, opening a session each time, before it sees
    /// the first one in its log.
    fn request_session(&mut self, spare: u32, cx: &mut impl Context<Self>) -> bool {
        self.read_fence(cx);
        if !self.is_past_fence() {
            return false;
        }
        let max_sessions = self.config.sessions.max_sessions.saturating_add(spare);
        let limits = SessionLimits { max_sessions, ..self.config.sessions };
        self.send_to_leader(Operation::Open { node: self.raft().id(), limits }, cx);
        true
    }

    /// Proposes or forwards an operation. It may be lost, refused or duplicated without a notice.
    pub(in crate::replicated) fn send_to_leader(
        &mut self,
        operation: Operation,
        cx: &mut impl Context<Self>,
    ) {
        if self.raft().is_leader() {
            self.propose_repeatable(operation, cx);
        } else if let Some(leader) = self.raft().leader() {
            // Forwarding promises nothing about our disk, so it need not wait for an fsync.
            cx.send_immediate(leader, Message::Forward(operation));
        }
    }

    pub(in crate::replicated) fn propose(
        &mut self,
        id: Key,
        operation: Operation,
        cx: &mut impl Context<Self>,
    ) {
        self.applier.request(raft::Request::Propose { id, commands: Commands::from([operation]) }, cx);
    }

    /// Handles a request that Raft has refused. Membership changes and transfers fail, and other requests
    /// wait for their next attempt.
    pub(in crate::replicated) fn on_refused(
        &mut self,
        key: Key,
        reason: Refusal,
        cx: &mut impl Context<Self>,
    ) {
        let is_admin = self.pending.get(key).is_some_and(|request| matches!(request.task, Task::Admin));
        // A refused request has had no effect, which `Wait::Attempt` records. The exception is a transfer
        // that timed out: its target may still be elected, so it must fail as `Unknown`.
        if !is_admin || reason != Refusal::TimedOut {
            self.pending.set_wait(key, Wait::Attempt);
        }
        if is_admin {
            self.fail(key, Cause::Refused(reason), cx);
        }
    }

    /// Handles the timeout of a batch of linearizable reads. A follower retransmits the same batch instead of
    /// letting Raft refuse it. On a high-latency link a new batch would time out as well, whereas this way a
    /// late answer still counts.
    pub(in crate::replicated) fn on_read_timeout(&mut self, cx: &mut impl Context<Self>) {
        let is_awaited = |key| key == FENCE || self.pending.get(key).is_some();
        let Some((leader, copy, timeout)) = self.applier.raft.repeat_reads(is_awaited) else {
            return self.applier.step(Input::Timer(raft::Timer::Read), cx);
        };
        // Like the original message, the copy need not wait for an fsync, because the incarnation in its
        // batch id is already durable.
        cx.send_immediate(leader, Message::Raft(copy));
        cx.set_timer(Timer::Raft(raft::Timer::Read), timeout);
    }

    /// Attempts the requests that had waited for a leader, a session or a version.
    pub(in crate::replicated) fn attempt_blocked(&mut self, cx: &mut impl Context<Self>) {
        self.is_unblocked = false;
        for key in self.pending.keys() {
            if self.pending.get(key).is_some_and(|request| request.wait() == Wait::Attempt) {
                self.attempt(key, cx);
            }
        }
    }

    /// Retries the requests that the previous leader may have lost.
    pub(in crate::replicated) fn on_leader_changed(&mut self, cx: &mut impl Context<Self>) {
        self.give_up_opening();
        // Raft may refuse the reads and proposals of the old term later in this step. Setting this flag
        // retries those too, once the refusals are processed.
        self.is_unblocked = true;
        if self.window.has_abandoned() {
            self.send_probe(cx);
        }
        for key in self.pending.keys() {
            // Don't resend a write from the current term. We have merely found the same leader again, so
            // nothing suggests that the write was lost.
            let is_with_leader = self.pending.get(key).is_some_and(|request| {
                request.is_under_way() && request.departure.term == self.raft().term()
            });
            if !is_with_leader {
                self.attempt(key, cx);
            }
        }
    }

    pub(in crate::replicated) fn on_retry_timeout(&mut self, cx: &mut impl Context<Self>) {
        self.give_up_opening();
        self.advance_window();
        let had_requests = self.pending.len() > 0;
        let mut needs_probe = false;
        for key in self.pending.keys() {
            let has_timed_out = self.pending.get(key).is_some_and(|request| self.has_timed_out(request, cx));
            let Some(request) = self.pending.get_mut(key) else { continue };
            request.age = request.age.saturating_add(1);
            if has_timed_out {
                self.time_out(key, cx);
                continue;
            }
            match request.wait() {
                // Requeue a waiting write as well, because its rank in the window's queue depends on its age.
                Wait::Attempt | Wait::Window(_) => {
                    self.pending.set_wait(key, Wait::Attempt);
                    self.attempt(key, cx);
                }
                Wait::Number(..) => needs_probe |= request.age > 1,
                // Back off exponentially, because each retry may open another session.
                Wait::Session if request.age > 1 && request.age.is_power_of_two() => self.attempt(key, cx),
                _ => {}
            }
        }
        if needs_probe || (had_requests && self.window.has_abandoned()) {
            self.send_probe(cx);
        }
        if self.needs_retry_timer() {
            self.set_retry_timer(cx);
        } else {
            self.window.suspend();
        }
    }

    /// Whether `Timer::Retry` must run. Pending requests and the congestion window both measure time by its
    /// expiries.
    pub(super) fn needs_retry_timer(&self) -> bool {
        self.pending.len() > 0 || self.window.limit.is_limiting()
    }

    /// Whether we have a leader, and have applied all entries that we know to be committed, including one of
    /// the current term.
    pub(super) fn is_caught_up(&self) -> bool {
        let (raft, applied) = (self.raft(), self.applier.applied);
        raft.leader().is_some()
            && applied.term == raft.term()
            && applied.index >= raft.commit()
            && raft.received_chunks().is_none()
    }

    /// Stops waiting for our own session to open, since the request may have been lost. The next write asks
    /// again.
    fn give_up_opening(&mut self) {
        if self.own_session == OwnSession::Opening {
            self.own_session = OwnSession::None;
        }
    }

    fn set_retry_timer(&self, cx: &mut impl Context<Self>) {
        cx.set_timer(Timer::Retry, Delay::exactly(self.config.retry_interval));
    }
}
