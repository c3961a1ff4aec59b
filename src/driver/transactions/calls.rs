//! Carries out the actions of the [`Dispatcher`]: calls the resources, and completes the replies.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, OnceLock};

use super::resource::DynResource;
use super::waiters::Waiters;
use super::{Event, OnEvent, ResourceError, Role, TxId, Vote, Work};
use crate::driver::event_loop::error::NodeError;
use crate::driver::event_loop::inbox::Stop;
use crate::driver::event_loop::node::Shared;
use crate::driver::event_loop::stepper::NoticeHandler;
use crate::driver::runtime::{Pool, Runtime, Tasks, catching, lock};
use crate::id::NodeId;
use crate::internal::commit::{
    Action, Call, CallFailure, CallSuccess, Dispatcher, Host, Notice, Owner, ReceiptCarrier, Request, Slot,
};

/// The most bytes of the receipts of one branch.
const RECEIPT_BYTES_MAX: usize = 4 << 10;

/// A node's resources, and what is needed to call them. Shared by the event loop and the calls in flight.
pub(super) struct Calls<W> {
    pub(super) resources: BTreeMap<Slot, Box<dyn DynResource<W>>>,
    pub(super) on_event: OnEvent,
    pub(super) runtime: Runtime,
    pub(super) waiters: Arc<Waiters<Dispatcher<W>>>,
    /// Access to the running node. It is set when the first notice arrives, which is before any resource is
    /// called.
    pub(super) node: OnceLock<Running<W>>,
}

pub(super) struct Running<W> {
    tasks: CallTasks,
    /// Passes a request to the host. It is lost only if the node stops.
    submit: Box<dyn Fn(Request<W>) + Send + Sync>,
    /// Briefly delays a shutdown, so that our last messages can still be sent.
    linger: Box<dyn Fn() + Send + Sync>,
    stop: Box<dyn Fn(Stop) + Send + Sync>,
}

/// Spawns the tasks that call resources. On the thread-based runtime they share a thread pool, because
/// starting a thread can cost more than a short call.
pub(super) struct CallTasks {
    tasks: Arc<Tasks>,
    name: String,
    pool: Arc<Pool>,
}

impl CallTasks {
    pub(super) fn new(tasks: &Arc<Tasks>, me: NodeId) -> Self {
        let name = format!("{me}-call");
        // The pool needs no size limit, because the dispatcher already limits the concurrent calls.
        let pool = Pool::new(&tasks.runtime, &name, usize::MAX);
        Self { tasks: Arc::clone(tasks), name, pool }
    }

    pub(super) fn spawn(&self, call: impl Future<Output = ()> + Send + 'static) -> io::Result<()> {
        self.tasks.spawn_in(Some(&self.pool), self.name.clone(), Some("call"), call)
    }
}

impl Drop for CallTasks {
    fn drop(&mut self) {
        self.pool.stop();
    }
}

impl<W: Work> Calls<W> {
    /// Steps the dispatcher, and carries out its actions.
    fn step(self: &Arc<Self>, step: impl FnOnce(&mut Dispatcher<W>, &mut Vec<Action<W>>)) {
        let mut actions = self.decide(step).into_iter();
        // An action can produce further actions, for example if a task cannot be spawned and the next queued
        // call is tried. Handle them in a loop, because recursion could get as deep as the queue is long.
        let mut further = Vec::new();
        while let Some(action) = actions.next() {
            further.extend(self.carry_out(action));
            if actions.len() == 0 {
                actions = core::mem::take(&mut further).into_iter();
            }
        }
    }

    /// Steps the dispatcher, and submits the resulting requests while still holding the lock, so that they
    /// reach the host in the order of the steps. Returns the remaining actions.
    fn decide(&self, step: impl FnOnce(&mut Dispatcher<W>, &mut Vec<Action<W>>)) -> Vec<Action<W>> {
        let mut actions = Vec::new();
        let mut state = lock(&self.waiters.state);
        step(&mut state.dispatcher, &mut actions);
        for action in
            actions.extract_if(.., |action| matches!(action, Action::Submit(..) | Action::Request(_)))
        {
            match (action, self.node.get()) {
                (Action::Submit(slot, request), Some(node)) => {
                    (node.submit)(Request::Participant(slot, request));
                }
                (Action::Request(request), Some(node)) => (node.submit)(request),
                _ => {}
            }
        }
        actions
    }

    /// Performs one action, and returns any that follow from it. The lock must not be held, because event
    /// handlers and wakers run user code.
    fn carry_out(self: &Arc<Self>, action: Action<W>) -> Vec<Action<W>> {
        match action {
            Action::Submit(..) | Action::Request(_) => unreachable!("`decide` has taken it"),
            Action::Call { owner, tx, call, receipt } => {
                if let Err(cause) = self.spawn(Arc::clone(self).call(owner, tx, call.clone(), receipt)) {
                    return self.decide(|it, out| it.returned(owner.slot, tx, call, Err(cause), out));
                }
            }
            Action::List(owner) => {
                if let Err(cause) = self.spawn(Arc::clone(self).list(owner)) {
                    return self.decide(|it, out| it.listed(owner.slot, Err(cause), self.runtime.now(), out));
                }
            }
            Action::Report(event) => {
                if let Some((node, stop)) = self.node.get().zip(stop_after(&event)) {
                    (node.stop)(stop);
                }
                (self.on_event)(event);
            }
            Action::Reported(report) => return self.decide(|it, out| it.reported(report, out)),
            Action::Answer(id, result) => self.waiters.answer(id, result),
            Action::Drained => {
                self.node.get().inspect(|node| (node.linger)());
                self.waiters.delay_stop(None);
            }
        }
        Vec::new()
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> Result<(), CallFailure> {
        let node = self.node.get().ok_or_else(|| failure("the node has not started".into()))?;
        node.tasks.spawn(task).map_err(|error| failure(error.into()))
    }

    async fn call(self: Arc<Self>, owner: Owner, tx: TxId, call: Call<W>, receipt: Option<String>) {
        let result = call_resource(&*self.resources[&owner.slot], owner, tx, &call, receipt).await;
        self.step(|it, out| it.returned(owner.slot, tx, call, result, out));
    }

    async fn list(self: Arc<Self>, owner: Owner) {
        let is_survey = lock(&self.waiters.state).dispatcher.is_surveying(owner.slot);
        let listed = list_branches(&*self.resources[&owner.slot], owner, is_survey).await;
        self.step(|dispatcher, out| {
            if let Ok((_, Some(limit))) = listed {
                dispatcher.limit_prepared(owner.slot, limit);
            }
            dispatcher.listed(owner.slot, listed.map(|(ids, _)| ids), self.runtime.now(), out);
        });
    }
}

pub(super) async fn call_resource<W: Work>(
    resource: &dyn DynResource<W>,
    owner: Owner,
    tx: TxId,
    call: &Call<W>,
    receipt: Option<String>,
) -> Result<CallSuccess, CallFailure> {
    let carrier = Arc::new(Carrier { stored: receipt.unwrap_or_default(), added: Mutex::default() });
    let id = &owner.branch_with(tx, Arc::<Carrier>::clone(&carrier));
    let result = guarded(async {
        match call {
            Call::Prepare(work) => resource.call_prepare(id, work).await,
            Call::Commit(work) => resource.call_commit(id, work).await.map(|()| Vote::Yes),
            Call::Abort => resource.call_abort(id).await.map(|()| Vote::No),
        }
    });
    let vote = result.await?;
    let added = core::mem::take(&mut *lock(&carrier.added));
    let bytes = added.len();
    if bytes > RECEIPT_BYTES_MAX {
        return Err(failure(
            format!("the receipts have {bytes} bytes: shorten them to {RECEIPT_BYTES_MAX}").into(),
        ));
    }
    Ok(CallSuccess { vote, receipt: (bytes > 0).then_some(added) })
}

/// The receipts that one call can read (`stored`) and add (`added`). This travels inside the `BranchId`, so
/// it also reaches a resource that is wrapped by another one.
struct Carrier {
    stored: String,
    added: Mutex<String>,
}

impl ReceiptCarrier for Carrier {
    fn add(&self, line: &str) {
        lock(&self.added).extend([line, "\n"]);
    }

    fn stored(&self) -> &str {
        &self.stored
    }
}

/// Lists the ids of the resource's prepared branches, and reads its current `max_prepared`. With `is_survey`,
/// the branches of other stores are included.
pub(super) async fn list_branches<W>(
    resource: &dyn DynResource<W>,
    owner: Owner,
    is_survey: bool,
) -> Result<(Vec<String>, Option<usize>), CallFailure> {
    let prefix = owner.to_string();
    let (mut ids, limit) =
        guarded(async { Ok((resource.call_prepared(&prefix).await?, resource.limit())) }).await?;
    // A resource may support only a single store's prefix. So a failure of this wider listing must not fail
    // the scan, and we take only other stores' branches from it.
    if is_survey && let Ok(all) = guarded(async { resource.call_prepared("quorate-").await }).await {
        ids.extend(all.into_iter().filter(|id| !id.starts_with(&prefix)));
        ids.sort_unstable();
        ids.dedup();
    }
    Ok((ids, limit))
}

/// Turns a panic into an error.
async fn guarded<T>(call: impl Future<Output = Result<T, ResourceError>>) -> Result<T, CallFailure> {
    catching(call).await.unwrap_or_else(|_| Err("the resource panicked".into())).map_err(failure)
}

/// How the node must stop, if `event` says that it cannot continue.
pub(super) fn stop_after(event: &Event) -> Option<Stop> {
    let Event::OutdatedStore(cause) = event else { return None };
    Some(Stop::Failed(NodeError::Halted(Arc::new(cause.clone()))))
}

pub(super) fn failure(error: ResourceError) -> CallFailure {
    CallFailure(error.into())
}

/// Passes the host's notices to the dispatcher. It runs inside the event loop, and is dropped when the node
/// stops.
pub(super) struct Router<W: Work> {
    pub(super) calls: Arc<Calls<W>>,
    pub(super) has_peers: bool,
}

impl<W: Work, M: Role<W>> NoticeHandler<Host<W, M>> for Router<W> {
    fn on_notice(&mut self, notice: Notice<W>, node: &Shared<Host<W, M>>) {
        self.calls.node.get_or_init(|| {
            let inbox = Arc::clone(&node.inbox);
            let stopped = Arc::clone(&node.inbox);
            // Acknowledgements and presumed outcomes get no reply, so a shutdown cannot tell whether they
            // have arrived. If we have peers, keep running briefly so that they can be sent. Otherwise a peer
            // could be left waiting until we restart.
            let drain = self.has_peers.then(|| Arc::clone(&node.drain));
            Running {
                tasks: CallTasks::new(&node.tasks, node.peers.me()),
                submit: Box::new(move |request| drop(inbox.request(request))),
                linger: Box::new(move || drain.iter().for_each(|drain| drain.linger(0))),
                stop: Box::new(move |stop| stopped.stop(stop)),
            }
        });
        let now = self.calls.runtime.now();
        self.calls.step(|dispatcher, out| dispatcher.on_notice(notice, now, out));
    }
}

impl<W: Work> Drop for Router<W> {
    fn drop(&mut self) {
        self.calls.waiters.delay_stop(None);
        lock(&self.calls.waiters.state).callers.refuse();
        self.calls.step(Dispatcher::stop);
        self.calls.waiters.close();
    }
}
