//! Sends the attempts of a client's request and waits between them. [`RouteAttempts`] makes the decisions.

use core::future::pending;
use core::time::Duration;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::replica::{Replica, typed};
use super::shared::{STOPPED, Shared};
use super::windows::WindowSlot;
use super::{Error, Sharded};
use crate::driver::adapter::reply::{Promise, ReplyFuture};
use crate::driver::runtime::{Boxed, either, lock, reached};
use crate::driver::service::{self, Condition};
use crate::id::{GroupId, NodeId};
use crate::internal::sharding::{
    Answer, Call, Failure, MapCall, Operation, Outcome, PAUSE_MAX, Reach, Read, RouteAttempts, RouteStep,
    RouteWindows, Setback, Write,
};
use crate::replicated::{Cause, CommandNumber};
use crate::sharding::{Key, MapCommand, MapResponse, Refusal};

/// An operation that a replica can run.
pub(super) trait Submit:
    Operation<Request: Send, Response: Send + 'static, Output: Send + 'static> + Send + 'static
{
    /// Submits `request` to a local replica. Returns `None` if that replica runs a different type of state
    /// machine.
    fn submit(replica: &dyn Replica, request: Self::Request) -> Option<service::Reply<Self::Response>>;
}

impl<S: Sharded> Submit for Write<S> {
    fn submit(replica: &dyn Replica, request: Self::Request) -> Option<service::Reply<Self::Response>> {
        Some(typed::<S>(replica)?.write(request))
    }
}

impl<S: Sharded, const IS_LOCAL: bool> Submit for Read<S, IS_LOCAL> {
    fn submit(replica: &dyn Replica, request: Self::Request) -> Option<service::Reply<Self::Response>> {
        let service = typed::<S>(replica)?;
        Some(if IS_LOCAL { service.read_caught_up(request) } else { service.read(request) })
    }
}

/// Spawns a task that routes the request to the group which owns its keys, and retries until it has a final
/// result.
pub(super) fn anywhere<O: Submit>(shared: &Arc<Shared>, operation: O) -> ReplyFuture<O::Output, Error> {
    let keys = operation.keys();
    let group = lock(&shared.router).route(&keys).ok().map(|route| route.group);
    if !lock(&shared.windows).core.open_request(group) {
        return ReplyFuture::failed(Error::NotApplied(Cause::Full));
    }
    let (promise, reply) = ReplyFuture::new();
    let mut answer = Answerer {
        promise: Some(promise),
        shared: Arc::clone(shared),
        group,
        is_write: O::IS_WRITE,
        on_stop: STOPPED,
    };
    let routed = Routed::new(shared, &keys, O::IS_WRITE, Reach::Anywhere);
    if !shared.view.read(|view| view.is_stopping) {
        shared.executor.spawn(async move {
            if O::IS_WRITE {
                answer.on_stop = Error::Unknown(Cause::Stopped);
            }
            answer.complete(routed.run_anywhere(operation).await);
        });
    }
    reply
}

/// Submits the request to this node's replica immediately. As a fast path, we set up the retry state only if
/// that first attempt fails or cannot be made.
pub(super) fn here<O: Submit>(
    shared: &Arc<Shared>,
    operation: O,
) -> impl Future<Output = Result<O::Output, Error>> + Send + use<O> {
    let keys = operation.keys();
    let route = lock(&shared.router).route(&keys);
    let is_accepted = !shared.view.read(|view| view.is_stopping);
    let replica = route.ok().filter(|_| is_accepted).and_then(|route| shared.replica(route.group));
    let first = Submitted::new(shared, replica, &operation);
    let shared = Arc::clone(shared);
    async move {
        let setback = match first {
            Some(first) => match first.outcome().await {
                Ok(output) => return Ok(output),
                Err(setback) => Some(setback),
            },
            None if is_accepted => None,
            None => return Err(STOPPED),
        };
        Box::pin(Routed::new(&shared, &keys, O::IS_WRITE, Reach::Here).run_here(operation, setback)).await
    }
}

/// A request that was submitted to a local replica. If the caller drops a write, we keep waiting for it in
/// the background, so that a clean stop can report it as unfinished if it fails.
struct Submitted<O: Submit> {
    shared: Arc<Shared>,
    /// `None` once the outcome is known.
    reply: Option<service::Reply<O::Response>>,
    is_abandoned: bool,
}

impl<O: Submit> Submitted<O> {
    fn new(shared: &Arc<Shared>, replica: Option<Arc<dyn Replica>>, operation: &O) -> Option<Self> {
        let reply = O::submit(replica.as_deref()?, operation.request(None))?;
        Some(Self { shared: Arc::clone(shared), reply: Some(reply), is_abandoned: false })
    }

    async fn outcome(mut self) -> Result<O::Output, Setback> {
        let response = self.reply.as_mut().ok_or(Failure::ABSENT)?.await;
        self.reply = None;
        self.conclude(response.map_err(Setback::from))
    }

    fn conclude(&self, response: Result<O::Response, Setback>) -> Result<O::Output, Setback> {
        let outcome = response.and_then(O::output);
        if self.is_abandoned && outcome.is_err() && self.shared.view.read(|view| view.is_draining) {
            self.shared.unfinished.fetch_add(1, Relaxed);
        }
        outcome
    }
}

impl<O: Submit> Drop for Submitted<O> {
    fn drop(&mut self) {
        let Some(reply) = self.reply.take().filter(|_| O::IS_WRITE) else { return };
        if self.is_abandoned {
            // The background task itself is being dropped, so the node is stopping. The response may have
            // arrived since the task was last polled, so check once more before we count the write as failed.
            let response = reply.wait_timeout(Duration::ZERO).map_err(|_| Failure::SILENCE.into());
            drop(self.conclude(response.and_then(|response| response.map_err(Setback::from))));
            return;
        }
        let abandoned = Self { shared: Arc::clone(&self.shared), reply: Some(reply), is_abandoned: true };
        self.shared.executor.spawn(async move { drop(abandoned.outcome().await) });
    }
}

/// Completes the reply of a routed request. If the node stops and drops the request's task, this guard
/// completes it with `on_stop`.
struct Answerer<T> {
    promise: Option<Promise<T, Error>>,
    shared: Arc<Shared>,
    /// The group against which the request's slot counts.
    group: Option<GroupId>,
    is_write: bool,
    /// The error to return if the task is dropped. For a write whose task has started, it is `Unknown`,
    /// because an attempt may be in flight.
    on_stop: Error,
}

impl<T> Answerer<T> {
    fn complete(&mut self, result: Result<T, Error>) {
        if let Some(promise) = self.promise.take() {
            let has_failed = self.is_write && matches!(result, Err(Error::NotApplied(_) | Error::Unknown(_)));
            if has_failed && promise.is_abandoned() && self.shared.view.read(|view| view.is_draining) {
                self.shared.unfinished.fetch_add(1, Relaxed);
            }
            lock(&self.shared.windows).core.close_request(self.group);
            promise.complete(result);
        }
    }
}

impl<T> Drop for Answerer<T> {
    fn drop(&mut self) {
        self.complete(Err(self.on_stop.clone()));
    }
}

/// A request in progress. Dropping it releases the request's command number in the router.
struct Routed {
    shared: Arc<Shared>,
    attempts: RouteAttempts,
}

impl Routed {
    fn new(shared: &Arc<Shared>, keys: &[Key], is_write: bool, reach: Reach) -> Self {
        let now = shared.executor.now();
        let attempts = RouteAttempts::new(&lock(&shared.router), keys, is_write, reach, &shared.timing, now);
        Self { shared: Arc::clone(shared), attempts }
    }

    async fn run_anywhere<O: Submit>(mut self, operation: O) -> Result<O::Output, Error> {
        let write_bytes = operation.write_bytes();
        let mut overdue = None;
        loop {
            let (group, number) = self.next().await?;
            match self.send::<O>(group, operation.request(number), write_bytes, &mut overdue).await {
                Ok(output) => return Ok(output),
                Err(setback) => self.on_setback(setback)?,
            }
        }
    }

    /// Retries the request on local replicas. `first` is the failure of the attempt that `here` has made, if
    /// it made one.
    async fn run_here<O: Submit>(mut self, operation: O, first: Option<Setback>) -> Result<O::Output, Error> {
        first.map_or(Ok(()), |setback| self.on_setback(setback))?;
        loop {
            let (group, _) = self.next().await?;
            // The layout may assign us a replica that has not been started yet. If so, wait and try again.
            let Some(submitted) = Submitted::new(&self.shared, self.replica(group)?, &operation) else {
                continue;
            };
            match submitted.outcome().await {
                Ok(output) => return Ok(output),
                Err(setback) => self.on_setback(setback)?,
            }
        }
    }

    /// Waits until the next attempt is due.
    async fn next(&mut self) -> Result<(GroupId, Option<CommandNumber>), Error> {
        let shared = &self.shared;
        while !shared.view.read(|view| view.is_stopped) {
            let step = self.attempts.next(&mut lock(&shared.router), shared.executor.now())?;
            match step {
                RouteStep::Send { group, number } => return Ok((group, number)),
                RouteStep::OpenSession { timeout } => {
                    _ = shared.executor.timeout(timeout, open_session(shared)).await;
                }
                RouteStep::AwaitLayout { epoch, timeout } => shared.await_news(epoch, timeout).await,
            }
        }
        Err(self.attempts.give_up(Cause::Stopped))
    }

    /// This node's replica of `group`, or `None` if it has not started yet. Fails with a redirect if another
    /// node should serve the request.
    fn replica(&self, group: GroupId) -> Result<Option<Arc<dyn Replica>>, Error> {
        let shared = &self.shared;
        if shared.view.read(|view| view.is_stopping) {
            return Err(self.attempts.give_up(Cause::Stopped));
        }
        let layout = shared.layout();
        let replica = shared.replica(group);
        let has_halted = replica
            .as_ref()
            .is_some_and(|it| matches!(it.health().condition, Condition::Stopped | Condition::Diverged));
        self.attempts.check_here(&shared.contacts_of(&layout, group), &layout, group, has_halted)?;
        Ok(replica)
    }

    /// Makes one attempt, once the window of `group` admits it. `overdue` keeps the first attempt that has
    /// counted as lost. It may only have been slow, and then its result arrives before that of a later one.
    async fn send<O: Submit>(
        &mut self,
        group: GroupId,
        request: O::Request,
        write_bytes: Option<usize>,
        overdue: &mut Option<Attempt<O::Output>>,
    ) -> Result<O::Output, Setback> {
        let shared = &self.shared;
        let deadline = self.attempts.deadline(shared.executor.now());
        let time_left = || deadline.since(shared.executor.now());
        let mut slot = WindowSlot::new(shared, group, write_bytes, overdue.is_some(), deadline);
        let admitted = async {
            slot.until(|windows, key| !windows.is_queued(key)).await;
            None
        };
        let waited = either(admitted, async { Some(late_output(overdue).await) });
        match shared.executor.timeout(time_left(), waited).await {
            Some(Some(output)) => return Ok(output),
            Some(None) if !time_left().is_zero() => {}
            _ => return Err(Failure::not_applied(Cause::TimedOut).into()),
        }

        let layout = shared.layout();
        let lags = shared.lags(group);
        let node = self.attempts.member(
            &shared.contacts_of(&layout, group),
            &layout,
            group,
            lags,
            &shared.timing,
            shared.executor.now(),
        )?;
        let mut attempt: Attempt<O::Output> = Box::pin(ask::<O>(Arc::clone(shared), node, group, request));
        let mut has_succeeded = false;
        let own_result = async { (&mut attempt).await.inspect(|_| has_succeeded = true) };
        let answered = async { Some(either(own_result, async { Ok(late_output(overdue).await) }).await) };
        let lost = async {
            slot.until(RouteWindows::is_lost).await;
            None
        };
        if let Some(result) = shared.executor.timeout(time_left(), either(answered, lost)).await.flatten() {
            slot.has_succeeded = has_succeeded;
            return result;
        }
        if node != shared.profile.id {
            let has_answered = false;
            lock(&shared.contacts).on_call(node, has_answered);
        }
        overdue.get_or_insert(attempt);
        Err(Failure::SILENCE.into())
    }

    fn on_setback(&mut self, setback: Setback) -> Result<(), Error> {
        if matches!(setback, Setback::Refused(Refusal::Paused | Refusal::Moved(_))) {
            reached("sharding: an attempt meets a move");
        }
        self.attempts.on_setback(&mut lock(&self.shared.router), setback)
    }
}

impl Drop for Routed {
    fn drop(&mut self) {
        self.attempts.finish(&mut lock(&self.shared.router));
    }
}

/// An attempt in flight.
type Attempt<T> = Boxed<Result<T, Setback>>;

/// Sends `request` to the replica of `group` at `node`.
async fn ask<O: Submit>(
    shared: Arc<Shared>,
    node: NodeId,
    group: GroupId,
    request: O::Request,
) -> Result<O::Output, Setback> {
    if node == shared.profile.id {
        let reply = shared.replica(group).and_then(|replica| O::submit(&*replica, request));
        O::output(reply.ok_or(Failure::ABSENT)?.await?)
    } else {
        let call = Call::Group(group, O::call(request)?);
        let outcome = shared.call(node, call, shared.timing.request_timeout);
        O::output_of_call(either(outcome, link_closed(&shared, node)).await)
    }
}

/// Returns the result of the `overdue` attempt, if it ever succeeds. We ignore its failure, because
/// `RouteAttempts` has already counted it as timed out.
async fn late_output<T>(overdue: &mut Option<Attempt<T>>) -> T {
    let Some(attempt) = overdue.as_mut() else { return pending().await };
    let output = attempt.await.ok();
    *overdue = None;
    match output {
        Some(output) => output,
        None => pending().await,
    }
}

/// Returns the same failure as a timeout as soon as our link to `node` closes. A node that stops drops the
/// calls in flight, so there is no point in waiting for the full timeout. If the link is already closed at
/// the start, this never returns.
async fn link_closed(shared: &Shared, node: NodeId) -> Outcome {
    if shared.host.has_closed(node) {
        return pending().await;
    }
    while !shared.host.has_closed(node) && !shared.executor.is_closed() {
        shared.executor.sleep(shared.timing.heartbeat_interval / 2).await;
    }
    Err(Failure::SILENCE)
}

/// Starts an attempt to open a session, unless one is already in progress, and waits until it has succeeded
/// or failed. Concurrent requests share that one attempt.
pub(super) async fn open_session(shared: &Arc<Shared>) {
    if !shared.view.change(|view| core::mem::replace(&mut view.is_opening_session, true)) {
        let opener = Arc::clone(shared);
        shared.executor.spawn(async move {
            match opener.call_map(MapCall::Command(MapCommand::OpenSession)).await {
                Ok((Answer::Map(MapResponse::Opened(session)), _)) => lock(&opener.router).opened(session),
                _ => opener.executor.sleep(PAUSE_MAX).await,
            }
            opener.view.change(|view| view.is_opening_session = false);
        });
    }
    shared.view.until(|view| (!view.is_opening_session || view.is_stopped).then_some(())).await;
}
