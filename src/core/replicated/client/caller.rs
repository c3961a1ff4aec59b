//! The calls of one client. A *call* is a write or a read of the application. An *attempt* is one request that we
//! send for it.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use core::mem::take;
use core::time::Duration;

use super::attempts::Attempts;
use super::rotation::Rotation;
use super::schedule::{RetrySchedule, RetryTiming};
use super::session::{SessionClient, SessionWrite, WriteStep};
use crate::config::{ConfigError, require};
use crate::id::RequestId;
use crate::raft::Refusal;
use crate::replicated::{Cause, Error, Notice, Request, SessionId, SessionLimits};
use crate::time::Time;

/// The limits of a [`Caller`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct CallerConfig {
    /// The length of your list of addresses.
    pub nodes: usize,
    /// The caller leaves a node from which nothing has arrived for this long. Default: 1.5 s.
    pub silence_timeout: Duration,
    /// The most unfinished calls. Further ones fail with [`Cause::Full`]. Default: 4,096.
    pub max_calls: usize,
    /// The most requests that a node has not answered. Further calls wait. Default: 1,024.
    pub max_in_flight: usize,
}

impl CallerConfig {
    /// The defaults, for a list of this many addresses.
    #[must_use]
    pub const fn new(nodes: usize) -> Self {
        Self { nodes, silence_timeout: Duration::from_millis(1500), max_calls: 4096, max_in_flight: 1024 }
    }
}

/// What a [`Caller`] asks of its transport, or tells its application.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "a transport must handle each")]
pub enum Action<C, Q, R, A> {
    /// Connect to a node. Then call [`Caller::on_connected`] or [`Caller::on_closed`].
    Connect {
        /// The position of the node in your list of addresses.
        position: usize,
    },
    /// Close the connection, or stop dialling, and report nothing more about that connection.
    Disconnect,
    /// Send a request on the connection.
    Send {
        /// The request.
        request: Request<C, Q>,
        /// The time for which its caller still waits. The node should pass it on with [`Request::with_deadline`].
        timeout: Duration,
    },
    /// A call has ended, with [`Notice::Applied`], [`Notice::Answered`] or [`Notice::Failed`]. The notice has the
    /// id that [`Caller::write`] or [`Caller::read`] has returned.
    Done(Notice<R, A>),
}

/// A client with commands `C`, queries `Q`, responses `R` and answers `A`. See the [module](super).
///
/// After each call of a method, and at its [`deadline`](Self::deadline), call [`poll`](Self::poll) until that returns
/// `None`. Calls that are open at the same time may take effect in any order.
///
/// A caller must not outlive its process, and a clone must not send requests: both would reuse command numbers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Caller<C, Q, R, A> {
    config: CallerConfig,
    rotation: Rotation,
    sessions: SessionClient,
    calls: BTreeMap<RequestId, Call<C, Q>>,
    deadlines: BTreeSet<(Time, RequestId)>,
    /// The calls that wait for their next attempt, by the time at which it is due.
    due: BTreeSet<(Time, RequestId)>,
    awaiting_session: BTreeSet<RequestId>,
    /// The unanswered attempts on the connection. One stays here after its call has ended, because it still
    /// occupies the transport and the node. So impatient callers cannot fill either.
    in_flight: BTreeMap<RequestId, Attempt>,
    last_call: RequestId,
    last_attempt: RequestId,
    actions: VecDeque<Action<C, Q, R, A>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Call<C, Q> {
    work: Work<C, Q>,
    stage: Stage,
    deadline: Time,
    attempts: Attempts,
    schedule: RetrySchedule,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Work<C, Q> {
    /// The `SessionWrite` is created for the first attempt. If it dated from the call, a write that has waited long
    /// for a connection would take a session that has expired meanwhile.
    Write(C, Option<SessionWrite>),
    Read(Q),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    /// The next attempt is due at this time. The cause is the one to report if the deadline comes first.
    Due(Time, Cause),
    AwaitingSession,
    Sent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Attempt {
    /// `None` if the attempt opens a session.
    call: Option<RequestId>,
    sent_at: Time,
}

/// The application's side.
impl<C: Clone, Q: Clone, R, A> Caller<C, Q, R, A> {
    /// A caller without a connection. It dials at its first call.
    ///
    /// Pass a new random `seed` at each start. It spreads clients over the nodes, and keeps a late reply to an
    /// earlier process from matching a request of this one.
    ///
    /// # Errors
    /// A value of `config` is 0.
    pub fn new(config: CallerConfig, seed: u64) -> Result<Self, ConfigError> {
        require!(config.nodes > 0, "nodes", "is empty: list the address of at least one node");
        require!(!config.silence_timeout.is_zero(), "silence_timeout", "is 0, but must be greater");
        require!(config.max_calls > 0, "max_calls", "is 0, but must be greater");
        require!(config.max_in_flight > 0, "max_in_flight", "is 0, but must be greater");
        Ok(Self {
            config,
            rotation: Rotation::new(config.nodes, config.silence_timeout, seed),
            sessions: SessionClient::new(Duration::ZERO),
            calls: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            due: BTreeSet::new(),
            awaiting_session: BTreeSet::new(),
            in_flight: BTreeMap::new(),
            last_call: RequestId(0),
            last_attempt: RequestId(seed),
            actions: VecDeque::new(),
        })
    }

    /// Begins a write, which runs at most once. It ends within `timeout`, with an [`Action::Done`] under the
    /// returned id.
    pub fn write(&mut self, command: C, timeout: Duration, now: Time) -> RequestId {
        self.begin(Work::Write(command, None), Attempts::numbered(), timeout, now)
    }

    /// As [`write`](Self::write), for a linearizable read. Each of its errors is [`Error::NotApplied`].
    pub fn read(&mut self, query: Q, timeout: Duration, now: Time) -> RequestId {
        self.begin(Work::Read(query), Attempts::idempotent(), timeout, now)
    }

    /// Whether every call has ended.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.calls.is_empty()
    }

    /// Ends the session once its writes have ended. Call this before the process exits, or else the session stays
    /// until it expires. A later write opens a new one.
    pub const fn end_session(&mut self) {
        self.sessions.retire_session();
    }

    /// Ends every call with [`Cause::Stopped`], because the transport is gone.
    pub fn abort(&mut self) {
        self.fail_all(Cause::Stopped);
    }

    /// The next thing to do.
    pub fn poll(&mut self, now: Time) -> Option<Action<C, Q, R, A>> {
        while self.actions.is_empty() && self.advance(now) {}
        self.actions.pop_front()
    }

    /// When to [`poll`](Self::poll) again, unless something happens earlier.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        let expiry = self.deadlines.first().map(|(at, _)| *at);
        let attempt = self.next_attempt().map(|(at, _)| at);
        [expiry, self.rotation.silent_at(), self.dial_at(), attempt].into_iter().flatten().min()
    }
}

/// The transport's side.
impl<C: Clone, Q: Clone, R, A> Caller<C, Q, R, A> {
    /// The node has accepted the connection. `limits` are its [`Config::sessions`](crate::replicated::Config::sessions).
    pub fn on_connected(&mut self, limits: SessionLimits, now: Time) {
        self.rotation.on_connected(now);
        self.sessions.set_limits(limits);
    }

    /// The node has shown that it works: with a keep-alive, a step of a handshake, or a part of a long reply.
    pub const fn on_keep_alive(&mut self, now: Time) {
        self.rotation.on_heard(now);
    }

    /// The connection has ended, or could not be opened. `cause` is usually [`Cause::Unreachable`].
    ///
    /// Pass [`Cause::Rejected`] if the node will never accept this client. Once all nodes have rejected it, its calls
    /// end without waiting for their deadlines.
    pub fn on_closed(&mut self, cause: Cause, now: Time) {
        if self.rotation.silent_at().is_some() {
            self.leave(cause, now);
        }
    }

    /// A notice has arrived from the node. One that answers no request in flight is ignored.
    ///
    /// If your transport refuses a request without passing it to the replica, fail it as [`Error::NotApplied`].
    pub fn on_notice(&mut self, notice: Notice<R, A>, now: Time) {
        let Some(Attempt { call, sent_at }) = notice.request().and_then(|id| self.in_flight.remove(&id))
        else {
            return;
        };
        self.rotation.on_heard(now);
        let error = match (call, notice) {
            (_, Notice::Failed { error, .. }) => error,
            (None, Notice::SessionOpened { session, .. }) => return self.on_opened(Ok(session), now),
            (Some(id), Notice::Applied { response, .. }) => {
                return self.succeed(id, Notice::Applied { id, response }, now);
            }
            (Some(id), Notice::Answered { answer, .. }) => {
                return self.succeed(id, Notice::Answered { id, answer }, now);
            }
            _ => Error::Unknown(Cause::Stopped),
        };
        self.on_failed(call, error, sent_at, now);
    }
}

impl<C: Clone, Q: Clone, R, A> Caller<C, Q, R, A> {
    fn begin(&mut self, work: Work<C, Q>, attempts: Attempts, timeout: Duration, now: Time) -> RequestId {
        self.last_call.0 = self.last_call.0.wrapping_add(1);
        let id = self.last_call;
        if self.calls.len() >= self.config.max_calls {
            self.actions
                .push_back(Action::Done(Notice::Failed { id, error: Error::NotApplied(Cause::Full) }));
            return id;
        }
        let deadline = now.after(timeout);
        let schedule = RetrySchedule::new(RetryTiming::new(timeout), now);
        let stage = Stage::Due(now, Cause::TimedOut);
        self.calls.insert(id, Call { work, stage, deadline, attempts: attempts.at_any_node(), schedule });
        self.deadlines.insert((deadline, id));
        self.due.insert((now, id));
        id
    }

    /// Does one thing that is due. Returns false if nothing is.
    fn advance(&mut self, now: Time) -> bool {
        if let Some((_, id)) = self.deadlines.first().copied().filter(|(at, _)| *at <= now) {
            self.expire(id);
        } else if self.rotation.silent_at().is_some_and(|at| at <= now) {
            self.leave(Cause::Unreachable, now);
        } else if self.dial_at().is_some_and(|at| at <= now) {
            self.actions.push_back(Action::Connect { position: self.rotation.dial(now) });
        } else if let Some(end) = self.rotation.is_open().then(|| self.sessions.take_ended()).flatten() {
            self.actions.push_back(Action::Send { request: end.into(), timeout: Duration::MAX });
        } else if let Some((at, id)) = self.next_attempt().filter(|(at, _)| *at <= now) {
            self.due.remove(&(at, id));
            self.attempt(id, now);
        } else {
            return false;
        }
        true
    }

    fn dial_at(&self) -> Option<Time> {
        self.rotation.dial_at().filter(|_| !self.is_idle())
    }

    fn next_attempt(&self) -> Option<(Time, RequestId)> {
        let may_send = self.rotation.is_open() && self.in_flight.len() < self.config.max_in_flight;
        self.due.first().copied().filter(|_| may_send)
    }

    fn attempt(&mut self, call_id: RequestId, now: Time) {
        let Some(call) = self.calls.get_mut(&call_id) else { return };
        let id = RequestId(self.last_attempt.0.wrapping_add(1));
        let timeout = call.deadline.since(now);
        let request = match &mut call.work {
            Work::Read(query) => Request::Read { id, query: query.clone() },
            Work::Write(command, write) => {
                match self.sessions.next(write.get_or_insert(SessionWrite::new(now))) {
                    Ok(WriteStep::Send(number)) => {
                        Request::Write { id, command: command.clone(), number: Some(number) }
                    }
                    Ok(step) => {
                        call.stage = Stage::AwaitingSession;
                        self.awaiting_session.insert(call_id);
                        if step == WriteStep::OpenSession {
                            self.send(None, Request::OpenSession { id }, Duration::MAX, now);
                        }
                        return;
                    }
                    Err(error) => return self.retry_or_fail(call_id, error, now),
                }
            }
        };
        call.stage = Stage::Sent;
        self.send(Some(call_id), request, timeout, now);
    }

    /// `request` has the id after `last_attempt`.
    fn send(&mut self, call: Option<RequestId>, request: Request<C, Q>, timeout: Duration, now: Time) {
        self.last_attempt.0 = self.last_attempt.0.wrapping_add(1);
        self.in_flight.insert(self.last_attempt, Attempt { call, sent_at: now });
        self.actions.push_back(Action::Send { request, timeout });
    }

    /// Passes the result of an opening to the writes that wait for it, at their next attempt.
    fn on_opened(&mut self, result: Result<SessionId, Error>, now: Time) {
        self.sessions.on_opened(result, now);
        let cause = result.err().map_or(Cause::TimedOut, cause_of);
        for id in take(&mut self.awaiting_session) {
            self.schedule(id, now, cause);
        }
    }

    fn on_failed(&mut self, call: Option<RequestId>, mut error: Error, sent_at: Time, now: Time) {
        let deadline = call.map_or(Some(Time(u64::MAX)), |id| self.calls.get(&id).map(|call| call.deadline));
        // If the call has ended, or is about to, the node has probably failed it because of its own short
        // deadline. That says nothing about the node.
        let cause = cause_of(error);
        let must_leave = deadline.is_some_and(|at| now < at) && self.rotation.must_leave(cause, sent_at, now);
        if is_never_sent(cause) {
            error = Error::NotApplied(if must_leave { Cause::Unreachable } else { cause });
        }
        // A node reports a missing version only after a whole `request_timeout`. If our deadline cut the next
        // attempt short, the user would get an unknown outcome instead of that cause.
        let is_last = matches!(cause, Cause::NeedsVersion(_) | Cause::NeedsLevel(_))
            && deadline.is_some_and(|at| at.since(now) / 2 < now.since(sent_at));
        match call {
            None => self.on_opened(Err(error), now),
            Some(id) if is_last => self.give_up(id, false, cause),
            Some(id) => self.retry_or_fail(id, error, now),
        }
        if must_leave {
            self.leave(Cause::Unreachable, now);
        }
    }

    fn retry_or_fail(&mut self, id: RequestId, error: Error, now: Time) {
        let Some(call) = self.calls.get_mut(&id) else { return };
        let error =
            if matches!(call.work, Work::Read(_)) { Error::NotApplied(cause_of(error)) } else { error };
        match call.schedule.on_failure(&mut call.attempts, error, now) {
            Ok(pause) => self.schedule(id, now.after(pause), cause_of(error)),
            Err(error) => self.finish(id, Notice::Failed { id, error }),
        }
    }

    fn schedule(&mut self, id: RequestId, at: Time, cause: Cause) {
        if let Some(call) = self.calls.get_mut(&id) {
            call.stage = Stage::Due(at, cause);
            self.due.insert((at, id));
        }
    }

    /// Gives up the connection. The node may have received each request in flight, and may still run it.
    fn leave(&mut self, cause: Cause, now: Time) {
        let is_rejected = self.rotation.leave(cause, now);
        self.actions.push_back(Action::Disconnect);
        let lost = Error::Unknown(Cause::Unreachable);
        for Attempt { call, .. } in take(&mut self.in_flight).into_values() {
            match call {
                Some(id) => self.retry_or_fail(id, lost, now),
                None => self.on_opened(Err(lost), now),
            }
        }
        if is_rejected {
            self.fail_all(Cause::Rejected);
        }
    }

    fn expire(&mut self, id: RequestId) {
        let stage = self.calls.get(&id).map(|call| call.stage);
        let last_cause = if let Some(Stage::Due(_, cause)) = stage { cause } else { Cause::TimedOut };
        self.give_up(id, stage == Some(Stage::Sent), self.rotation.trouble().unwrap_or(last_cause));
    }

    fn fail_all(&mut self, cause: Cause) {
        while let Some((&id, call)) = self.calls.first_key_value() {
            self.give_up(id, call.stage == Stage::Sent, cause);
        }
    }

    fn give_up(&mut self, id: RequestId, is_in_flight: bool, cause: Cause) {
        let Some(call) = self.calls.get(&id) else { return };
        let may_still_run = is_in_flight && matches!(call.work, Work::Write(..));
        let error = if may_still_run { Error::Unknown(cause) } else { call.attempts.give_up(cause) };
        self.finish(id, Notice::Failed { id, error });
    }

    fn succeed(&mut self, id: RequestId, result: Notice<R, A>, now: Time) {
        self.rotation.on_success(now);
        self.finish(id, result);
    }

    fn finish(&mut self, id: RequestId, result: Notice<R, A>) {
        let Some(call) = self.calls.remove(&id) else { return };
        self.deadlines.remove(&(call.deadline, id));
        match call.stage {
            Stage::Due(at, _) => _ = self.due.remove(&(at, id)),
            Stage::AwaitingSession => _ = self.awaiting_session.remove(&id),
            Stage::Sent => {}
        }
        if let Work::Write(_, Some(write)) = call.work {
            self.sessions
                .finish(write, if let Notice::Failed { error, .. } = result { Err(error) } else { Ok(()) });
        }
        self.actions.push_back(Action::Done(result));
    }
}

const fn cause_of(error: Error) -> Cause {
    let (Error::NotApplied(cause) | Error::Unknown(cause)) = error;
    cause
}

/// Whether a node gives this cause only for a request that it has neither proposed nor forwarded. The node calls
/// each failure of a numbered write `Unknown`, because it cannot know about other attempts. We have seen them all.
const fn is_never_sent(cause: Cause) -> bool {
    matches!(
        cause,
        Cause::Full
            | Cause::NotEncodable
            | Cause::DiskFull(_)
            | Cause::Refused(Refusal::TooLarge { .. })
            | Cause::NeedsVersion(_)
            | Cause::NeedsLevel(_)
    )
}
