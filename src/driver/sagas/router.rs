//! Passes the notices of an engine on: replies to the callers that wait for them, and calls to the workers.

use std::collections::BTreeMap;
use std::panic::catch_unwind;
use std::sync::{Arc, Mutex};

use super::definition::Catalog;
#[cfg(feature = "raft")]
use super::definition::Format;
use super::workers::Workers;
use super::{Error, Refusal, Report, Status, stamped};
use crate::driver::drain::Ticket;
use crate::driver::node::Shared;
use crate::driver::reply::Promise;
use crate::driver::runtime::Callers;
use crate::driver::stepper::Application;
use crate::driver::{Driven, lock};
use crate::id::RequestId;
use crate::saga::SagaId;
use crate::saga::workflow::{Command, Engine, Notice, Request, Workflow};
#[cfg(feature = "raft")]
use crate::{driver::NodeError, driver::inbox::Stop, on_raft, saga_on_raft::EngineOnRaft};

/// What a caller waits for.
pub(super) enum Expect {
    /// A saga; if it `awaits`, one that has ended.
    Saga {
        promise: Promise<Report, Error>,
        awaits: bool,
        sent: Option<Sent>,
    },
    List(Promise<Vec<Report>, Error>),
    /// The reason why this node does not lead.
    Leader(Promise<Report, Error>),
}

/// The value in a request: for errors, and for the comparison with one that is stored.
pub(super) struct Sent {
    /// The saga for an input, otherwise the step.
    pub(super) name: Arc<str>,
    /// The name of its type.
    pub(super) found: &'static str,
    pub(super) bytes: Arc<[u8]>,
    pub(super) role: Role,
}

/// What a value is for, and how two of its type are compared.
pub(super) enum Role {
    Input(fn(&[u8], &[u8]) -> bool),
    Signal(fn(&[u8], &[u8]) -> bool),
    Result,
}

impl Sent {
    /// The error for a value whose bytes differ from the stored ones. `None` if the values are equal.
    fn conflict(&self, report: &Report) -> Option<Error> {
        let saga = report.state();
        let (stored, are_equal, error) = match self.role {
            Role::Input(are_equal) => {
                let input = (self.name == saga.outline.name).then_some(&saga.progress.input);
                (input, are_equal, Error::KeyInUse(report.clone()))
            }
            Role::Signal(are_equal) => {
                let first = saga.step_named(&self.name).and_then(|step| saga.step(step)?.result.as_ref());
                (first, are_equal, Error::Refused(Refusal::AlreadySignalled))
            }
            Role::Result => return Some(Error::Refused(Refusal::NotStuck)),
        };
        let bytes = &self.bytes;
        let is_equal =
            stored.is_some_and(|stored| catch_unwind(|| are_equal(bytes, stored)).unwrap_or(false));
        (!is_equal).then_some(error)
    }
}

impl Expect {
    fn fail(self, error: Error) {
        match self {
            Self::Saga { promise, sent: Some(Sent { name, found, .. }), .. }
                if matches!(error, Error::Refused(Refusal::WrongType)) =>
            {
                promise.complete(Err(Error::WrongType { name: name.to_string(), found }));
            }
            Self::Saga { promise, .. } | Self::Leader(promise) => promise.complete(Err(error)),
            Self::List(promise) => promise.complete(Err(error)),
        }
    }
}

/// The requests without a reply.
pub(super) struct Requests {
    pub(super) catalog: Arc<Catalog>,
    /// Delays a clean stop until the engine has drained.
    draining: Mutex<Option<Ticket>>,
    callers: Mutex<Callers<Expect>>,
}

impl Requests {
    pub(super) fn new(catalog: Arc<Catalog>, limit: usize) -> Self {
        Self { catalog, draining: Mutex::default(), callers: Mutex::new(Callers::new(limit)) }
    }

    /// Refuses all further requests, and holds `ticket` until the engine has drained.
    pub(super) fn close(&self, ticket: Ticket) {
        lock(&self.callers).refuse();
        let earlier = lock(&self.draining).replace(ticket);
        drop(earlier);
    }

    /// Lets a clean stop proceed.
    pub(super) fn end_drain(&self) {
        let ticket = lock(&self.draining).take();
        drop(ticket);
    }

    /// Returns the id for a request, or fails it if the table is full.
    pub(super) fn register(&self, expect: Expect) -> Option<RequestId> {
        let inserted = lock(&self.callers).insert(expect);
        inserted.map_err(|(expect, reason)| expect.fail(reason.pick(Error::Busy, Error::Stopped))).ok()
    }

    pub(super) fn fail(&self, id: RequestId, error: Error) {
        if let Some(expect) = self.take(id) {
            expect.fail(error);
        }
    }

    fn take(&self, id: RequestId) -> Option<Expect> {
        lock(&self.callers).remove(id)
    }
}

/// Runs inside the event loop, and is dropped when the node stops.
pub(super) struct Router {
    requests: Arc<Requests>,
    workers: Arc<Workers>,
    /// The callers that wait for the end of a saga.
    waiters: BTreeMap<SagaId, Vec<Promise<Report, Error>>>,
    /// The leaderships gained, less those lost. A loss can overtake the notices of its leadership, even the first.
    #[cfg(feature = "raft")]
    leaderships: i64,
    /// Why this replica takes no part in its group.
    #[cfg(feature = "raft")]
    excluded: Option<Error>,
}

impl Router {
    pub(super) const fn new(requests: Arc<Requests>, workers: Arc<Workers>) -> Self {
        Self {
            requests,
            workers,
            waiters: BTreeMap::new(),
            #[cfg(feature = "raft")]
            leaderships: 0,
            #[cfg(feature = "raft")]
            excluded: None,
        }
    }

    #[warn(clippy::wildcard_enum_match_arm)]
    fn route<M: Driven<Request = Request>>(&mut self, notice: Notice, node: &Shared<M>) {
        match notice {
            Notice::Accepted { id, saga } => self.reply(id, saga, false),
            Notice::Conflict { id, saga } => self.reply(id, saga, true),
            Notice::Refused { id, reason } => self.requests.fail(id, Error::Refused(reason)),
            Notice::Listed { id, sagas } => match self.requests.take(id) {
                Some(Expect::List(promise)) => {
                    promise.complete(Ok(sagas.into_iter().map(|saga| self.report(saga)).collect()));
                }
                // The leadership began after the request.
                Some(expect) => expect.fail(Error::NotLeader { leader: None }),
                None => {}
            },
            Notice::Drained => self.requests.end_drain(),
            Notice::Settled(saga) => {
                let report = self.report(saga);
                if report.status() == Status::Stuck {
                    event!(warn, "{} is stuck at {:?}", report.id(), report.stuck());
                } else if report.status() == Status::Paused {
                    event!(warn, "{report}");
                }
                for promise in self.waiters.remove(&report.id()).unwrap_or_default() {
                    self.await_end(promise, report.clone());
                }
            }
            Notice::Call(call) => {
                self.workers.answer_to(|| {
                    let inbox = Arc::clone(&node.inbox);
                    let runtime = self.workers.runtime.clone();
                    // Fails only if the node has stopped.
                    Box::new(move |answer| drop(inbox.request(stamped(&runtime, answer))))
                });
                self.workers.submit(call);
            }
            Notice::TimeWanted => drop(node.inbox.request(stamped(&self.workers.runtime, Command::Tick))),
            _ => crate::driver::unknown_variant(),
        }
    }

    fn report(&self, saga: Arc<Workflow>) -> Report {
        Report { saga, catalog: Arc::clone(&self.requests.catalog) }
    }

    fn reply(&mut self, id: RequestId, saga: Arc<Workflow>, bytes_differ: bool) {
        let Some(Expect::Saga { promise, awaits, sent }) = self.requests.take(id) else { return };
        let report = self.report(saga);
        match sent.filter(|_| bytes_differ).and_then(|sent| sent.conflict(&report)) {
            Some(error) => promise.complete(Err(error)),
            None if awaits => self.await_end(promise, report),
            None => promise.complete(Ok(report)),
        }
    }

    #[warn(clippy::wildcard_enum_match_arm)]
    fn await_end(&mut self, promise: Promise<Report, Error>, report: Report) {
        match report.status() {
            Status::Completed | Status::Compensated | Status::GivenUp => promise.complete(Ok(report)),
            Status::Stuck | Status::Paused => promise.complete(Err(Error::NeedsOperator(report))),
            Status::Running | Status::Compensating => {
                let waiters = self.waiters.entry(report.id()).or_default();
                waiters.retain(|waiter| !waiter.is_abandoned());
                waiters.push(promise);
            }
            _ => crate::driver::unknown_variant(),
        }
    }

    /// The engine is gone: no reply will arrive, and no call counts.
    fn abandon_all(&mut self) {
        self.workers.cancel_all();
        let pending = lock(&self.requests.callers).take_all();
        pending.for_each(|expect| expect.fail(Error::Unknown));
        let waiters = core::mem::take(&mut self.waiters);
        waiters.into_values().flatten().for_each(|promise| promise.complete(Err(Error::Unknown)));
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        self.abandon_all();
        self.workers.stop();
    }
}

impl Application<Engine> for Router {
    fn on_notice(&mut self, notice: Notice, node: &Shared<Engine>) {
        self.route(notice, node);
    }
}

#[cfg(feature = "raft")]
impl Application<EngineOnRaft> for Router {
    fn on_notice(&mut self, notice: on_raft::Notice<Request, Notice>, node: &Shared<EngineOnRaft>) {
        match notice {
            on_raft::Notice::Inner(notice) if self.leaderships > 0 => {
                self.requests.catalog.raise_format(Format::Postcard);
                self.route(notice, node);
            }
            on_raft::Notice::LevelActivated { .. } => {
                self.requests.catalog.raise_format(Format::Configured);
                // The sagas that have waited for the level continue with the next request.
                drop(node.inbox.request(stamped(&self.workers.runtime, Command::Tick)));
            }
            on_raft::Notice::LeadershipGained { .. } => self.leaderships += 1,
            on_raft::Notice::LeadershipLost { .. } => {
                crate::driver::runtime::reached("sagas: a leadership ends");
                self.leaderships -= 1;
                self.abandon_all();
                self.requests.end_drain();
            }
            on_raft::Notice::NotLeader { request, .. } if request.command == Command::Drain => {
                self.requests.end_drain();
            }
            on_raft::Notice::NotLeader { request, leader } => {
                if let Some(id) = request.command.id() {
                    self.requests.fail(id, self.excluded.clone().unwrap_or(Error::NotLeader { leader }));
                }
            }
            on_raft::Notice::Full { request } => match request.command.id() {
                Some(id) => self.requests.fail(id, Error::Busy),
                None if request.command == Command::Tick => {}
                None => drop(node.inbox.request(request)),
            },
            on_raft::Notice::RecoveryFailed(cause) => {
                node.inbox.stop(Stop::Failed(NodeError::Halted(Arc::new(cause))));
            }
            on_raft::Notice::NotRegistered { peer, reason } => {
                let error = Error::NotRegistered { peer, reason };
                event!(warn, "{error}");
                self.excluded = Some(error);
            }
            // The other replica was at fault, and has been corrected.
            on_raft::Notice::LeaderChanged { leader: Some(_), .. } => self.excluded = None,
            on_raft::Notice::Inner(_) | on_raft::Notice::LeaderChanged { .. } => {}
            problem => event!(warn, "{problem:?}"),
        }
    }
}
