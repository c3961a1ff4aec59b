//! Passes the notices of an engine on: replies to the callers that wait for them, and calls to the workers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::definition::Catalog;
use super::workers::Workers;
use super::{Error, Refusal, Report, SagaStatistics, Status, stamped};
use crate::driver::adapter::reply::Promise;
use crate::driver::event_loop::Driven;
use crate::driver::event_loop::drain::Ticket;
use crate::driver::event_loop::node::Shared;
use crate::driver::event_loop::stepper::Application;
use crate::driver::network::options::Options;
use crate::driver::runtime::{Callers, catch_unwind, lock};
#[cfg(feature = "raft")]
use crate::driver::service::{Event, cluster::ClusterMonitor};
use crate::id::RequestId;
use crate::saga::SagaId;
use crate::saga::workflow::{Command, Engine, Notice, Request, Workflow};

/// What a caller waits for.
pub(super) enum Expect {
    /// A saga; if it `awaits`, one that has ended.
    Saga {
        promise: Promise<Report, Error>,
        awaits: bool,
        sent: Option<Sent>,
    },
    List(Promise<Vec<Report>, Error>),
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
            Self::Saga { promise, .. } => promise.complete(Err(error)),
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
    pub(super) requests: Arc<Requests>,
    pub(super) workers: Arc<Workers>,
    /// The callers that wait for the end of a saga.
    waiters: BTreeMap<SagaId, Vec<Promise<Report, Error>>>,
    #[cfg(feature = "raft")]
    pub(super) monitor: ClusterMonitor,
}

impl Router {
    #[cfg_attr(
        not(feature = "raft"),
        allow(unused_variables, clippy::missing_const_for_fn, reason = "only the monitor needs options")
    )]
    pub(super) fn new(requests: Arc<Requests>, workers: Arc<Workers>, options: &Options) -> Self {
        Self {
            requests,
            workers,
            waiters: BTreeMap::new(),
            #[cfg(feature = "raft")]
            monitor: ClusterMonitor::alone(options),
        }
    }

    /// `for_engine` makes a request to the engine into one to the node's machine.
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
            Notice::Listed { id, sagas } => {
                if let Some(Expect::List(promise)) = self.requests.take(id) {
                    promise.complete(Ok(sagas.into_iter().map(|saga| self.report(saga)).collect()));
                }
            }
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
                    // Fails only if the node has stopped.
                    Box::new(move |answer| drop(inbox.request(for_engine(stamped(&runtime, answer)))))
                });
                self.workers.submit(call);
            }
            Notice::TimeWanted => {
                drop(node.inbox.request(for_engine(stamped(&self.workers.runtime, Command::Tick))));
            }
            _ => crate::driver::adapter::unknown_variant(),
        }
    }

    /// Counts a saga that the engine of this node has ended, or reports that it needs an operator.
    pub(super) fn announce(&self, saga: Arc<Workflow>) {
        let report = self.report(saga);
        let status = report.status();
        lock(&self.requests.statistics).count(status);
        if matches!(status, Status::Stuck | Status::Paused) {
            #[cfg(feature = "raft")]
            self.monitor.report(Event::NeedsOperator {
                key: report.key().to_owned(),
                description: report.to_string(),
            });
            #[cfg(not(feature = "raft"))]
            event!(warn, "{report}");
        }
    }

    /// Answers the callers that wait for a saga. `None` if its state is unknown.
    pub(super) fn wake(&mut self, id: SagaId, saga: Option<Arc<Workflow>>) {
        let report = saga.map(|saga| self.report(saga));
        for promise in self.waiters.remove(&id).unwrap_or_default() {
            match &report {
                Some(report) => self.await_end(promise, report.clone()),
                None => promise.complete(Err(Error::Unknown)),
            }
        }
    }

    pub(super) fn measure(&self, engine: Option<&Engine>) {
        lock(&self.requests.statistics).measure(engine);
        let errors = lock(&self.workers.failures).measure(engine);
        for error in errors {
            #[cfg(feature = "raft")]
            self.monitor.report(Event::StepFailed { key: error.key, description: error.description });
            #[cfg(not(feature = "raft"))]
            event!(warn, "a step has failed: {}", error.description);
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
            _ => crate::driver::adapter::unknown_variant(),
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
        self.measure(None);
    }
}

impl Application<Engine> for Router {
    fn on_notice(&mut self, notice: Notice, node: &Shared<Engine>) {
        self.route(notice, node, core::convert::identity);
    }

    fn observe(&mut self, engine: &Engine) {
        self.measure(Some(engine));
    }
}
