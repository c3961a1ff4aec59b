//! Makes the calls of the shipped client in a world, as `driver::coordination` does on a node.
//!
//! The [`SessionClient`] opens sessions and numbers writes, and [`Attempts`] decides on retries and on the error. A pause may
//! last for any time, and the deadline may pass in any pause.

use std::time::Duration;

use quorate::coordination::keyspace::{Answer, Command, KeyspaceError, Query};
use quorate::internal::replicated::TableReply;
use quorate::internal::replicated::client::{Attempts, SessionClient, SessionWrite, WriteStep};
use quorate::replicated::{Cause, Error, SessionId};
use quorate::time::Time;
use quorate_check::state_machine::{Client, Reply};

use super::KeyspaceClients;
use super::service::{Request, Response, Service, WriteId};

type Context<'a> = Client<'a, KeyspaceClients>;

/// One process, with one call at a time.
#[derive(Clone, Debug, Hash)]
pub(super) struct Caller {
    sessions: SessionClient,
    pending: Option<Pending>,
    is_in_flight: bool,
}

#[derive(Clone, Debug, Hash)]
struct Pending {
    call: Call,
    attempts: Attempts,
    began: Time,
}

#[derive(Clone, Debug, Hash)]
pub(super) enum Call {
    Write(WriteId, Command, SessionWrite),
    /// A batch of renewals, which needs no session.
    Renew(Command),
    Read(Query),
    ReadLocal(Query),
}

/// What a reply belongs to.
#[derive(Clone, Copy, Debug, Hash)]
pub enum Purpose {
    /// The opening of a session.
    Session,
    /// An attempt of the call.
    Attempt,
}

/// A call that has ended.
pub(super) struct Ended {
    pub(super) call: Call,
    pub(super) began: Time,
    pub(super) result: Result<Returned, Error>,
}

pub(super) enum Returned {
    Written(Response),
    Read(Result<Answer, KeyspaceError>),
}

impl Call {
    /// No session is replaced for its age, so the time of a write has no meaning.
    pub(super) const fn write(id: WriteId, command: Command) -> Self {
        Self::Write(id, command, SessionWrite::new(Time::ZERO))
    }
}

impl Caller {
    /// A process that has opened `session`, or none yet.
    pub(super) fn new(session: Option<SessionId>) -> Self {
        let mut sessions = SessionClient::new(Duration::MAX);
        if let Some(session) = session {
            sessions.on_opened(Ok(session), Time::ZERO);
        }
        Self { sessions, pending: None, is_in_flight: false }
    }

    pub(super) const fn is_idle(&self) -> bool {
        self.pending.is_none()
    }

    /// Whether it pauses after a failed attempt.
    pub(super) const fn is_paused(&self) -> bool {
        !self.is_idle() && !self.is_in_flight
    }

    pub(super) fn start(&mut self, call: Call, began: Time, cx: &mut Context<'_>) -> Option<Ended> {
        let is_numbered = matches!(call, Call::Write(..));
        let attempts = if is_numbered { Attempts::numbered() } else { Attempts::idempotent() };
        self.pending = Some(Pending { call, attempts, began });
        self.send(cx)
    }

    /// Sends the next attempt, or first opens its session.
    pub(super) fn send(&mut self, cx: &mut Context<'_>) -> Option<Ended> {
        match &mut self.pending.as_mut()?.call {
            Call::Write(id, command, write) => match self.sessions.next(write) {
                Ok(WriteStep::Send(number)) => {
                    cx.write(Purpose::Attempt, Request::Numbered(*id, command.clone(), number));
                }
                Ok(WriteStep::OpenSession) => cx.write(Purpose::Session, Request::Open),
                Ok(WriteStep::AwaitSession) => unreachable!("no other write opens a session"),
                Err(error) => return self.on_failure(error),
            },
            Call::Renew(command) => cx.write(Purpose::Attempt, Request::Plain(command.clone())),
            Call::Read(query) => cx.read(Purpose::Attempt, query.clone()),
            Call::ReadLocal(query) => cx.read_local(Purpose::Attempt, query.clone()),
        }
        self.is_in_flight = true;
        None
    }

    pub(super) fn receive(
        &mut self,
        purpose: Purpose,
        reply: Reply<Service>,
        cx: &mut Context<'_>,
    ) -> Option<Ended> {
        self.is_in_flight = false;
        let cause = match reply {
            Reply::Read(answer) => return self.finish(Ok(Returned::Read(answer))),
            Reply::Written(TableReply::Written(response)) => {
                return self.finish(Ok(Returned::Written(response)));
            }
            Reply::Written(TableReply::Opened(session)) => {
                self.sessions.on_opened(Ok(session), Time::ZERO);
                return self.send(cx);
            }
            Reply::Written(TableReply::Failed(cause)) => cause,
            Reply::Written(TableReply::Done) => unreachable!("each request has a result"),
            Reply::Failed => Cause::TimedOut,
        };
        match purpose {
            Purpose::Session => {
                self.sessions.on_opened(Err(Error::Unknown(cause)), Time::ZERO);
                self.send(cx)
            }
            Purpose::Attempt => self.on_failure(Error::Unknown(cause)),
        }
    }

    /// The deadline passes during a pause.
    pub(super) fn give_up(&mut self) -> Option<Ended> {
        let error = self.pending.as_ref()?.attempts.give_up(Cause::TimedOut);
        self.finish(Err(error))
    }

    fn on_failure(&mut self, error: Error) -> Option<Ended> {
        let end = self.pending.as_mut()?.attempts.on_failure(error).err()?;
        self.finish(Err(end))
    }

    fn finish(&mut self, result: Result<Returned, Error>) -> Option<Ended> {
        let Pending { call, began, .. } = self.pending.take()?;
        if let Call::Write(_, _, write) = &call {
            self.sessions.finish(write.clone(), result.as_ref().map(drop).map_err(|error| *error));
            // A session that has ended was lost in a restore, so there is nothing to close.
            self.sessions.take_ended();
        }
        Some(Ended { call, began, result })
    }
}
