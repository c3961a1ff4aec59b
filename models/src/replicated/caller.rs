//! The shipped client, with commands that are in progress at the same time.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::internal::replicated::client::{Attempts, SessionClient, SessionWrite, WriteStep};
use quorate::replicated::{Cause, Error};
use quorate::time::Time;
use quorate_check::simulate::to_usize;
use quorate_check::spec::ensure;
use serde::{Deserialize, Serialize};

use super::counter::{id_of, write};
use super::{Increment, Notice, Request};

pub(super) const CLIENT_ONCE: &str = "a client runs a command twice only if it is idempotent";
pub(super) const CLIENT_VERDICT: &str = "a client reports not applied only if no attempt runs";
pub(super) const CLIENT_NUMBERS: &str = "a client acknowledges no command that it still repeats";

/// The attempts of one command.
const MAX_ATTEMPTS: u8 = 2;
/// The requests of one command have consecutive ids. A script has the ids below this one.
const IDS_PER_COMMAND: u64 = 10;

/// How a command may be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Kind {
    Idempotent,
    AtMostOnce,
    Numbered,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Caller {
    sessions: SessionClient,
    commands: Vec<Command>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Command {
    kind: Kind,
    write: SessionWrite,
    attempts: Attempts,
    requests: u64,
    failures: u8,
    /// The node of the unanswered request, and whether that opens a session.
    in_flight: Option<(NodeId, bool)>,
    sent: BTreeSet<Increment>,
    verdict: Option<Result<(), Error>>,
}

impl Caller {
    pub(super) fn new(kinds: &[Kind]) -> Self {
        let command = |&kind| Command {
            kind,
            write: SessionWrite::new(Time::ZERO),
            attempts: match kind {
                Kind::Idempotent => Attempts::idempotent().at_any_node(),
                Kind::AtMostOnce => Attempts::at_most_once().at_any_node(),
                Kind::Numbered => Attempts::numbered().at_any_node(),
            },
            requests: 0,
            failures: 0,
            in_flight: None,
            sent: BTreeSet::new(),
            verdict: None,
        };
        Self { sessions: SessionClient::new(Duration::MAX), commands: kinds.iter().map(command).collect() }
    }

    /// The requests that the client could send now.
    pub(super) fn offers(&self, node: NodeId) -> impl Iterator<Item = Request> {
        (0..self.commands.len()).filter_map(move |at| self.clone().send(at, node))
    }

    pub(super) fn on_request(&mut self, node: NodeId, request: &Request) {
        if let Some(at) = id_of(request).and_then(command_of) {
            self.send(at, node);
        }
    }

    fn send(&mut self, at: usize, node: NodeId) -> Option<Request> {
        let command =
            self.commands.get_mut(at).filter(|it| it.verdict.is_none() && it.in_flight.is_none())?;
        let id = RequestId((at as u64 + 1) * IDS_PER_COMMAND + command.requests);
        let request = match command.kind {
            Kind::Numbered => match self.sessions.next(&mut command.write).ok()? {
                WriteStep::Send(number) => write(id, Some(number)),
                WriteStep::OpenSession => Request::OpenSession { id },
                WriteStep::AwaitSession => return None,
            },
            Kind::Idempotent | Kind::AtMostOnce => write(id, None),
        };
        if let Request::Write { command: increment, .. } = request {
            command.sent.insert(increment);
        }
        command.requests += 1;
        command.in_flight = Some((node, matches!(request, Request::OpenSession { .. })));
        Some(request)
    }

    pub(super) fn on_notice(&mut self, notice: &Notice) -> Result<(), &'static str> {
        let Some(at) = notice.request().and_then(command_of) else { return Ok(()) };
        match *notice {
            Notice::SessionOpened { session, .. } => {
                self.commands[at].in_flight = None;
                self.sessions.on_opened(Ok(session), Time::ZERO);
            }
            Notice::Failed { error, .. } => {
                ensure(error != Error::Unknown(Cause::Acknowledged), CLIENT_NUMBERS)?;
                self.on_failure(at, error);
            }
            _ => self.finish(at, Ok(())),
        }
        Ok(())
    }

    /// The requests at a node that has crashed get no answer.
    pub(super) fn on_recovered(&mut self, node: NodeId) {
        for at in 0..self.commands.len() {
            if self.commands[at].in_flight.is_some_and(|(target, _)| target == node) {
                self.on_failure(at, Error::Unknown(Cause::Stopped));
            }
        }
    }

    fn on_failure(&mut self, at: usize, mut error: Error) {
        let command = &mut self.commands[at];
        if let Some((_, true)) = command.in_flight.take() {
            self.sessions.on_opened(Err(error), Time::ZERO);
            error = self.sessions.next(&mut command.write).err().unwrap_or(error);
        }
        command.failures += 1;
        let (Error::NotApplied(cause) | Error::Unknown(cause)) = error;
        let verdict = match command.attempts.on_failure(error) {
            Ok(()) if command.failures < MAX_ATTEMPTS => return,
            Ok(()) => command.attempts.give_up(cause),
            Err(verdict) => verdict,
        };
        self.finish(at, Err(verdict));
    }

    fn finish(&mut self, at: usize, verdict: Result<(), Error>) {
        let command = &mut self.commands[at];
        command.in_flight = None;
        command.verdict = Some(verdict);
        self.sessions.finish(command.write.clone(), verdict);
    }

    /// Compares the verdicts with the increments that have run.
    pub(super) fn check(&self, order: &[Increment]) -> Result<(), &'static str> {
        self.commands.iter().try_for_each(|command| {
            let runs = order.iter().filter(|increment| command.sent.contains(increment)).count();
            ensure(runs <= 1 || command.kind == Kind::Idempotent, CLIENT_ONCE)?;
            ensure(runs == 0 || !matches!(command.verdict, Some(Err(Error::NotApplied(_)))), CLIENT_VERDICT)
        })
    }

    /// Whether a command has ended with `verdict` after an attempt that may have run.
    pub(super) fn has_retried_to(&self, verdict: Result<(), Error>) -> bool {
        self.commands.iter().any(|command| command.attempts.is_in_doubt() && command.verdict == Some(verdict))
    }
}

fn command_of(id: RequestId) -> Option<usize> {
    to_usize(id.0 / IDS_PER_COMMAND).checked_sub(1)
}
