//! Requests are admitted, proposed or forwarded to the leader, and repeated until they are answered or time out.

use super::pending::{FENCE, Key, Pending, Task, Wait};
use crate::id::RequestId;
use crate::machine::{Context, Input};
use crate::raft::{self, Commands, Index, Refusal, Term};
use crate::replicated::application::{Application, PreparedCommand};
use crate::replicated::{
    Cause, CommandNumber, Encoded, Error, Message, Notice, Operation, Replica, Request, SessionId,
    SessionLimits, Timer,
};
use crate::time::Delay;

/// The sessions beyond `max_sessions` that nodes may open, so that clients cannot block forwarding.
const SPARE_SESSIONS: u32 = 1024;

/// Separates new sessions from those of this node's earlier runs.
///
/// After a restart, a node applies its old `Open` entries again. If it took such a session, a new command would receive the
/// response to an old one. So the node first makes a linearizable read. An entry after the read index was not committed
/// before this run began, so no earlier run has used its session. The same index shows when the node has
/// [caught up](Request::ReadCaughtUp).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::replicated) enum Fence {
    Unknown,
    Reading,
    At(Index),
}

/// The session in which this node forwards writes that have no number.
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
        let (id, task) = match request {
            Request::Write { id, command, number } => {
                return self.write(id, S::prepare(command), number, None, cx);
            }
            Request::WriteInTerm { id, command, term } => {
                return self.write(id, S::prepare(command), None, Some(term), cx);
            }
            Request::DiskSpace { used_bytes, free_bytes } => {
                return self.on_disk_space(used_bytes, free_bytes);
            }
            Request::Damaged { log, index } => return self.on_damaged(log, index, cx),
            Request::Read { id, query } => (id, Task::Read(query)),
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
            Request::ReadCaughtUp { id, query } if self.is_past_fence() => {
                return self.read_local(id, query, cx);
            }
            Request::ReadCaughtUp { id, query } => (id, Task::ReadCaughtUp(query)),
            Request::CatchUp => return self.catch_up(cx),
            Request::Status { id } => {
                return cx.notify_immediate(Notice::Status { id, status: self.status() });
            }
        };
        if let Some(key) = self.admit(Pending::new(id, task), cx) {
            self.attempt(key, cx);
        }
    }

    fn write(
        &mut self,
        id: RequestId,
        command: PreparedCommand,
        number: Option<CommandNumber>,
        term: Option<Term>,
        cx: &mut impl Context<Self>,
    ) {
        let PreparedCommand { encoded, version, may_grow, is_keep_alive } = command;
        let encoded = encoded.ok_or(Cause::NotEncodable);
        match encoded.and_then(|it| self.check_quota(&it, may_grow, number).map(|()| it)) {
            Ok(command) => {
                let task = Task::Write { command, number, version, term, is_keep_alive };
                if let Some(key) = self.admit(Pending::new(id, task), cx) {
                    self.attempt(key, cx);
                }
            }
            Err(cause) => {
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
        cx.notify_immediate(Notice::Failed { id: request.id, error: request.error(cause) });
        None
    }

    /// Makes the next attempt of a request, if one is possible and safe. Under overload, a write first waits for the window.
    pub(super) fn attempt(&mut self, key: Key, cx: &mut impl Context<Self>) {
        self.attempt_or_queue(key, self.window.is_limiting(), cx);
    }

    /// The window has room for this write.
    pub(in crate::replicated) fn attempt_queued(&mut self, key: Key, cx: &mut impl Context<Self>) {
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
        if self.window.is_limiting() {
            match self.result_in_session(key) {
                Some(Ok(response)) => return self.answer(key, |id| Notice::Applied { id, response }, cx),
                Some(Err(cause)) => return self.fail(key, cause, cx),
                None => {}
            }
        }
        let Some(request) = self.pending.get(key) else { return };
        match (&request.task, request.wait()) {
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
                let operation = Operation::Write { command: command.clone(), number: None };
                self.pending.set_sent(key, Wait::Raft, self.departure());
                self.propose(key, operation, cx);
            }
            (Task::Write { command, number, .. }, wait @ (Wait::Attempt | Wait::Number(..))) => {
                let (command, number) = (command.clone(), *number);
                let Some(number) = number.or_else(|| self.own_number(wait, cx)) else { return };
                self.pending.set_sent(key, Wait::Number(number.session, number.number), self.departure());
                self.send_to_leader(Operation::Write { command, number: Some(number) }, cx);
            }
            (Task::Read(_), Wait::Attempt) => {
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

    /// The number of a write in this node's own session: that of its last attempt, or a new one. `None` while the session
    /// is being opened, or full.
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

    /// A session that may soon expire gets no new writes, since their outcomes would be unknown.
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

    /// Writes are late, and a state with a deadline may need a renewal. A follower that opened its session only then would wait
    /// for the backlog of the log twice.
    pub(super) fn prepare_for_keep_alive(&mut self, cx: &mut impl Context<Self>) {
        let has_deadline = !self.state().is_copying_snapshot() && self.state().next_deadline().is_some();
        if has_deadline && !self.raft().is_leader() {
            self.open_own_session(cx);
        }
    }

    /// Acknowledges all numbers below the oldest pending one.
    fn with_acknowledgement(&self, session: SessionId, number: u64) -> CommandNumber {
        let acknowledged = match self.pending.first(Wait::Number(session, 0), Wait::Number(session, number)) {
            Some((Wait::Number(_, oldest), _)) => oldest,
            _ => number,
        };
        CommandNumber { session, number, acknowledged }
    }

    /// Lets the replicas forget the responses that this node has delivered, if no later write has done so.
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
            // A write that acknowledges its own number is never decoded or run, at any level.
            let number = Some(CommandNumber { session, number: 0, acknowledged });
            self.send_to_leader(Operation::Write { command, number }, cx);
        }
    }

    /// Whether `session` is this node's own, and has no room for a further write while `number` is pending.
    pub(in crate::replicated) fn blocks_own_session(&self, session: SessionId, number: u64) -> bool {
        let OwnSession::Open { session: own, next } = self.own_session else { return false };
        let open = self.applier.state.open.get(&own).filter(|_| own == session);
        open.is_some_and(|open| next.saturating_sub(number) >= u64::from(open.limits.max_responses))
    }

    /// Asks the leader for a session. Returns false until the fence is applied: a node that is far behind would repeat
    /// the request many times before it sees the first session.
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
            cx.send_immediate(leader, Message::Forward(operation));
        }
    }

    pub(in crate::replicated) fn propose(
        &mut self,
        id: Key,
        operation: Operation,
        cx: &mut impl Context<Self>,
    ) {
        self.applier.request(raft::Request::Propose { id, commands: Commands::from_buf([operation]) }, cx);
    }

    /// Raft has refused a request, so it is in no log.
    pub(in crate::replicated) fn on_refused(
        &mut self,
        key: Key,
        reason: Refusal,
        cx: &mut impl Context<Self>,
    ) {
        let is_admin = self.pending.get(key).is_some_and(|request| matches!(request.task, Task::Admin));
        // The target of a transfer that timed out may still be elected.
        if !is_admin || reason != Refusal::TimedOut {
            self.pending.set_wait(key, Wait::Attempt);
        }
        if is_admin {
            self.fail(key, Cause::Refused(reason), cx);
        }
    }

    /// A batch of reads has no answer yet. A follower repeats it: over a long link, the answer to a new batch would be late as well.
    pub(in crate::replicated) fn on_read_timeout(&mut self, cx: &mut impl Context<Self>) {
        let is_awaited = |key| key == FENCE || self.pending.get(key).is_some();
        let Some((leader, copy, timeout)) = self.applier.raft.repeat_reads(is_awaited) else {
            return self.applier.step(Input::Timer(raft::Timer::Read), cx);
        };
        // Immediate, like the first copy: the id of the batch is durable.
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

    /// Repeats what the last leader may have lost.
    pub(in crate::replicated) fn on_leader_changed(&mut self, cx: &mut impl Context<Self>) {
        self.give_up_opening();
        // Refusals of Raft may follow in this step.
        self.is_unblocked = true;
        if self.window.has_abandoned() {
            self.send_probe(cx);
        }
        for key in self.pending.keys() {
            // A follower that finds its leader again has no sign that a write was lost.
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
        let (active, is_current) = (self.version(), self.is_caught_up());
        let needs_level = self.lacks_encoding();
        self.advance_window();
        let had_requests = self.pending.len() > 0;
        let mut needs_probe = false;
        for key in self.pending.keys() {
            let Some(request) = self.pending.get_mut(key) else { continue };
            // The first expiry may come right after the request.
            let waited = self.config.retry_interval.saturating_mul(request.age);
            request.age = request.age.saturating_add(1);
            if waited >= self.config.request_timeout {
                let cause = match request.task {
                    // The version and the level of an old state say nothing about the cluster.
                    _ if !is_current => Cause::TimedOut,
                    Task::Write { version, .. } if version > active => Cause::NeedsVersion(version),
                    Task::Write { .. } if needs_level => Cause::NeedsLevel(1),
                    _ => Cause::TimedOut,
                };
                self.window.on_timeout(request, &self.config);
                self.fail(key, cause, cx);
                continue;
            }
            match request.wait() {
                // The place of a write in the queue depends on its age.
                Wait::Attempt | Wait::Window(_) => {
                    self.pending.set_wait(key, Wait::Attempt);
                    self.attempt(key, cx);
                }
                Wait::Number(..) => needs_probe |= request.age > 1,
                // Exponential backoff: each repetition may open a further session.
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

    /// Requests and the window measure their time by this timer.
    pub(super) fn needs_retry_timer(&self) -> bool {
        self.pending.len() > 0 || self.window.is_limiting()
    }

    /// Whether the state has all that this node knows to be committed, including an entry of its leader.
    fn is_caught_up(&self) -> bool {
        let (raft, applied) = (self.raft(), self.applier.applied);
        raft.leader().is_some()
            && applied.term == raft.term()
            && applied.index >= raft.commit()
            && raft.received_chunks().is_none()
    }

    /// Lets the next write ask for a session again.
    fn give_up_opening(&mut self) {
        if self.own_session == OwnSession::Opening {
            self.own_session = OwnSession::None;
        }
    }

    fn set_retry_timer(&self, cx: &mut impl Context<Self>) {
        cx.set_timer(Timer::Retry, Delay::exactly(self.config.retry_interval));
    }
}
