//! Dispatches the engine's notices: replies go to the callers that are waiting for them, and calls of steps
//! go to the workers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::Event;
use super::definition::Catalog;
use super::workers::Workers;
use super::{Error, Refusal, Report, SagaStatistics, Status, stamped};
use crate::driver::adapter::reply::Promise;
use crate::driver::event_loop::Driven;
use crate::driver::event_loop::drain::Ticket;
use crate::driver::event_loop::node::Shared;
use crate::driver::event_loop::stepper::NoticeHandler;
use crate::driver::network::options::Options;
use crate::driver::runtime::{Callers, catch_unwind, lock};
use crate::driver::service::cluster::ClusterMonitor;
use crate::id::RequestId;
use crate::internal::saga::{ArchivePressure, archive_pressure};
use crate::saga::SagaId;
use crate::saga::workflow::{Command, Engine, Notice, Request, Workflow};

/// The kind of reply that a caller is waiting for, with the promise to complete.
pub(super) enum Expect {
    /// A report about one saga. If `awaits` is set, we complete the promise only when the saga has ended or
    /// needs an operator.
    Saga {
        promise: Promise<Report, Error>,
        awaits: bool,
        sent: Option<Sent>,
    },
    List(Promise<Vec<Report>, Error>),
    /// Only a confirmation, which the engine gives as an empty list.
    Nothing(Promise<(), Error>),
}

/// The value that a request carried. We keep it to build error messages, and to compare it with the stored
/// value if the engine reports a conflict.
pub(super) struct Sent {
    /// The name of the saga if the value is an input, and otherwise the name of the step.
    pub(super) name: Arc<str>,
    /// The name of its type.
    pub(super) found: &'static str,
    pub(super) bytes: Arc<[u8]>,
    pub(super) role: Role,
}

/// Whether a value is an input, a signal or an operator's result. The first two carry a function that decodes
/// two values of the type and compares them.
pub(super) enum Role {
    Input(fn(&[u8], &[u8]) -> bool),
    Signal(fn(&[u8], &[u8]) -> bool),
    Result,
}

impl Sent {
    /// The engine has reported a conflict, because our bytes differ from the stored ones. Returns the error
    /// for the caller, or `None` if the decoded values are equal after all, so that the request is just a
    /// duplicate.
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
            Self::Saga { promise, .. } => promise.complete(Err(error)),
            Self::List(promise) => promise.complete(Err(error)),
            Self::Nothing(promise) => promise.complete(Err(error)),
        }
    }
}

/// The callers' requests that are waiting for a reply. Shared between the handles and the event loop.
pub(super) struct Requests {
    pub(super) catalog: Arc<Catalog>,
    /// Held during a graceful stop, to keep the event loop running until the engine's running calls have
    /// finished.
    draining: Mutex<Option<Ticket>>,
    callers: Mutex<Callers<Expect>>,
    pub(super) statistics: Mutex<SagaStatistics>,
}

impl Requests {
    pub(super) fn new(catalog: Arc<Catalog>, limit: usize) -> Self {
        Self {
            catalog,
            draining: Mutex::default(),
            callers: Mutex::new(Callers::new(limit)),
            statistics: Mutex::default(),
        }
    }

    /// Begins a graceful stop: rejects all further requests, and keeps `ticket`, which delays the stop, until
    /// `end_drain`.
    pub(super) fn close(&self, ticket: Ticket) {
        lock(&self.callers).refuse();
        let earlier = lock(&self.draining).replace(ticket);
        drop(earlier);
    }

    /// Drops the ticket that `close` took, so that the graceful stop can finish.
    pub(super) fn end_drain(&self) {
        let ticket = lock(&self.draining).take();
        drop(ticket);
    }

    /// Registers a caller and returns the id for its request. If too many requests are outstanding or the
    /// node is stopping, fails the caller with `Busy` or `Stopped` and returns `None`.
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

/// Receives the engine's notices inside the event loop. It is dropped when the node stops, which fails all
/// waiting callers.
pub(super) struct Router {
    pub(super) requests: Arc<Requests>,
    pub(super) workers: Arc<Workers>,
    /// The callers that wait for the end of a saga.
    waiters: BTreeMap<SagaId, Vec<Promise<Report, Error>>>,
    /// The pressure at the last call of `measure`. We warn when it has risen since.
    archive_pressure: ArchivePressure,
    /// Whether the log of this replica says that new sagas are held. Followers know that too.
    holds_starts: bool,
    pub(super) monitor: ClusterMonitor<Event>,
}

impl Router {
    pub(super) fn new(requests: Arc<Requests>, workers: Arc<Workers>, options: &Options) -> Self {
        Self {
            requests,
            workers,
            waiters: BTreeMap::new(),
            archive_pressure: ArchivePressure::Normal,
            holds_starts: false,
            monitor: ClusterMonitor::alone(options),
        }
    }

    /// Handles one notice of the engine. `for_engine` wraps a request for the engine in the request type of
    /// the node's machine, which is either the engine itself or a replica's gateway.
    #[warn(clippy::wildcard_enum_match_arm)]
    pub(super) fn route<M: Driven>(
        &mut self,
        notice: Notice,
        node: &Shared<M>,
        for_engine: fn(Request) -> M::Request,
    ) {
        match notice {
            Notice::Accepted { id, saga } => self.reply(id, saga, false),
            Notice::Conflict { id, saga } => self.reply(id, saga, true),
            Notice::Refused { id, reason } => self.requests.fail(id, Error::Refused(reason)),
            Notice::Listed { id, sagas } => match self.requests.take(id) {
                Some(Expect::List(promise)) => {
                    promise.complete(Ok(sagas.into_iter().map(|saga| self.report(saga)).collect()));
                }
                Some(Expect::Nothing(promise)) => promise.complete(Ok(())),
                Some(Expect::Saga { .. }) | None => {}
            },
            Notice::Drained => self.requests.end_drain(),
            Notice::Settled(saga) => {
                self.announce(Arc::clone(&saga));
                self.wake(saga.id, Some(saga));
            }
            Notice::Call(call) => {
                lock(&self.requests.statistics).calls += 1;
                self.workers.answer_to(|| {
                    let inbox = Arc::clone(&node.inbox);
                    let runtime = self.workers.runtime.clone();
                    // Ignore the error: the inbox is unbounded, so this fails only if the node has stopped.
                    Box::new(move |answer| drop(inbox.request(for_engine(stamped(&runtime, answer)))))
                });
                self.workers.submit(call);
            }
            Notice::Abandon { call, has_timed_out } => self.workers.abandon(&call, has_timed_out),
            Notice::TimeWanted => {
                drop(node.inbox.request(for_engine(stamped(&self.workers.runtime, Command::Tick))));
            }
            _ => crate::driver::adapter::unknown_variant(),
        }
    }

    /// Handles `Notice::Settled` for monitoring: counts a saga that has ended, or warns that it is stuck or
    /// paused.
    pub(super) fn announce(&self, saga: Arc<Workflow>) {
        let report = self.report(saga);
        let status = report.status();
        lock(&self.requests.statistics).count(status);
        if matches!(status, Status::Stuck | Status::Paused) {
            self.monitor.report(Event::NeedsOperator {
                key: report.key().to_owned(),
                description: report.to_string(),
            });
        }
    }

    /// Answers the callers that are waiting for saga `id` to end. If `saga` is `None`, we could not learn its
    /// state, and they get `Error::Unknown`.
    pub(super) fn wake(&mut self, id: SagaId, saga: Option<Arc<Workflow>>) {
        let report = saga.map(|saga| self.report(saga));
        for promise in self.waiters.remove(&id).unwrap_or_default() {
            match &report {
                Some(report) => self.await_end(promise, report.clone()),
                None => promise.complete(Err(Error::Unknown)),
            }
        }
    }

    pub(super) fn measure(&mut self, engine: Option<&Engine>) {
        self.watch_archive(engine);
        lock(&self.requests.statistics).measure(engine, self.holds_starts);
        let errors = lock(&self.workers.failures).measure(engine);
        for error in errors {
            self.monitor.report(Event::StepFailed { key: error.key, description: error.description });
        }
    }

    /// Warns when this replica first learns that new sagas are held.
    pub(super) fn watch_hold(&mut self, holds_starts: bool) {
        let was_held = core::mem::replace(&mut self.holds_starts, holds_starts);
        if holds_starts && !was_held {
            self.monitor.report(Event::SagasHeld);
        }
    }

    /// Warns when the archive has become nearly full, and when it has rejected its first start. We ask the
    /// engine instead of watching replies, because the reply to a forwarded start does not pass through here.
    fn watch_archive(&mut self, engine: Option<&Engine>) {
        let pressure = engine.map_or(ArchivePressure::Normal, archive_pressure);
        let before = core::mem::replace(&mut self.archive_pressure, pressure);
        let Some(engine) = engine.filter(|_| pressure > before) else { return };
        let bytes = engine.archive_bytes() as u64;
        let max_bytes = self.requests.catalog.config.max_archive_bytes as u64;
        self.monitor.report(if pressure == ArchivePressure::Rejecting {
            Event::ArchiveFull { bytes, max_bytes }
        } else {
            Event::ArchiveNearlyFull { bytes, max_bytes }
        });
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
            Status::Stuck | Status::Paused => {
                promise.complete(Err(Error::NeedsOperator(report)));
            }
            Status::Running | Status::Compensating | Status::Held => {
                let waiters = self.waiters.entry(report.id()).or_default();
                waiters.retain(|waiter| !waiter.is_abandoned());
                waiters.push(promise);
            }
            _ => crate::driver::adapter::unknown_variant(),
        }
    }

    /// Called when the node stops. Cancels all calls of steps, and fails all waiting callers with
    /// `Error::Unknown`, because no reply will arrive any more.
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
        self.measure(None);
    }
}

impl NoticeHandler<Engine> for Router {
    fn on_notice(&mut self, notice: Notice, node: &Shared<Engine>) {
        self.route(notice, node, core::convert::identity);
    }

    fn observe(&mut self, engine: &Engine) {
        self.measure(Some(engine));
    }
}
