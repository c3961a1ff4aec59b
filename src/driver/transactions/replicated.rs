//! Runs one replica of a replicated coordinator: passes requests to the `Replica` machine, and makes the
//! resource calls that its notices ask for.

mod setup;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use super::calls::{CallTasks, call_resource, failure, list_branches, stop_after};
use super::resource::DynResource;
use super::waiters::{Waiter, Waiters};
use super::{Error, OnEvent, Reply, TxId, Work};
use crate::commit::coordinator::Refusal;
use crate::driver::adapter::reply::Promise;
use crate::driver::event_loop::node::{Handle, Shared};
use crate::driver::event_loop::stepper::NoticeHandler;
use crate::driver::service::ClusterHandle;
use crate::driver::service::cluster::{ClusterMonitor, Clustered, Watched};
use crate::id::{NodeId, RequestId};
use crate::internal::commit::{Call, CallFailure, CallSuccess, Owner, Stored};
use crate::internal::commit_on_raft::{
    LeaderEpoch, Notice, Packed, PeerMessage, Progress, Question, Replica, Request, SharedHost,
};
use crate::internal::wire::encode_adaptive;
use crate::on_raft::{self, ChangeOf, OnRaft};
use crate::raft::{self, MemberChange};
use crate::wire::Encoding;

pub(super) use setup::Replication;

/// The most bytes that the names of fields and variants may add to one resource's work.
const NAME_BYTES: usize = 16 << 10;

type Driver<W> = Shared<Watched<Replica<W>>>;

/// What the handles of a replica share.
pub(super) struct ReplicaNode<W: Work> {
    pub(super) handle: Handle<Watched<Replica<W>>>,
    /// `ClusterHandle` contains `dyn Fn`s, so the compiler does not consider it unwind safe. We assert that
    /// it is: it changes only under its own locks, so a panic in the caller leaves it intact.
    pub(super) cluster: core::panic::AssertUnwindSafe<ClusterHandle>,
    waiters: Arc<Waiters<()>>,
}

impl<W: Work> ReplicaNode<W> {
    pub(super) fn run(&self, branches: Vec<(impl AsRef<str>, W)>, waiter: Waiter) {
        let packed = branches
            .iter()
            .map(|(name, work)| Some((name.as_ref().to_owned(), encode_adaptive(work, NAME_BYTES).ok()?)));
        match packed.collect() {
            Some(branches) => self.ask(Question::Run(branches), waiter),
            None => waiter.complete(Err(Error::Refused(Refusal::Unreadable))),
        }
    }

    pub(super) fn submit<T>(&self, waiter: fn(Promise<T, Error>) -> Waiter, question: Question) -> Reply<T> {
        let (promise, reply) = Reply::new();
        self.ask(question, waiter(promise));
        reply
    }

    fn ask(&self, question: Question, waiter: Waiter) {
        self.waiters.submit(waiter, |(), id| self.handle.request(Request::Ask(id, question)).is_ok());
    }

    pub(super) fn shutdown(&self) {
        self.waiters.shutdown(&self.handle, Request::Drain);
    }
}

impl<W: Work> core::fmt::Debug for ReplicaNode<W> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        self.handle.fmt(f)
    }
}

impl<W: Work> Drop for ReplicaNode<W> {
    fn drop(&mut self) {
        self.shutdown();
    }
}

/// Carries out the replica's notices. It runs inside the event loop, and is dropped when the node stops.
struct Router<W> {
    resources: BTreeMap<String, Arc<dyn DynResource<W>>>,
    on_event: OnEvent,
    waiters: Arc<Waiters<()>>,
    monitor: ClusterMonitor,
    /// Created when the first resource call is spawned.
    tasks: OnceLock<CallTasks>,
}

impl<W: Work> NoticeHandler<Watched<Replica<W>>> for Router<W> {
    fn on_notice(&mut self, notice: Notice, node: &Driver<W>) {
        match notice {
            Notice::Call { leader_epoch, resource, owner, tx, call, receipt } => {
                let result =
                    unpack_and_call(Arc::clone(&self.resources[&resource]), owner, tx, call.clone(), receipt);
                self.spawn(node, leader_epoch, result, move |result| Progress::Returned {
                    slot: owner.slot,
                    tx,
                    call,
                    result,
                });
            }
            Notice::List { leader_epoch, resource, owner, is_survey } => {
                self.list(node, leader_epoch, resource, owner, is_survey);
            }
            Notice::Report(event) => {
                if let Some(stop) = stop_after(&event) {
                    node.inbox.stop(stop);
                }
                (self.on_event)(event);
            }
            Notice::Reported(leader_epoch, step) => {
                drop(node.inbox.request(Request::Progress(leader_epoch, Progress::Reported(step))));
            }
            Notice::Answer(id, result) => self.waiters.answer(id, result),
            Notice::Group(on_raft::Notice::Retired) => {
                // Delay the stop briefly, so that our last answers to other replicas can still be sent.
                node.drain.linger(0);
                self.waiters.delay_stop(None);
            }
            Notice::Group(notice) => self.monitor.on_notice(&notice, node),
        }
    }
}

impl<W: Work> Router<W> {
    fn list(&self, node: &Driver<W>, leader_epoch: LeaderEpoch, name: String, owner: Owner, is_survey: bool) {
        let resource = Arc::clone(&self.resources[&name]);
        let inbox = Arc::clone(&node.inbox);
        let ids = async move {
            let (ids, limit) = list_branches(&*resource, owner, is_survey).await?;
            if let Some(limit) = limit {
                drop(inbox.request(Request::LimitPrepared { resource: name, limit }));
            }
            Ok(ids)
        };
        self.spawn(node, leader_epoch, ids, move |ids| Progress::Listed(owner.slot, ids));
    }

    /// Runs `call` as a task, and passes its result to the machine. If the node has stopped by then, the
    /// result is dropped.
    fn spawn<T>(
        &self,
        node: &Driver<W>,
        leader_epoch: LeaderEpoch,
        call: impl Future<Output = Result<T, CallFailure>> + Send + 'static,
        progress: impl FnOnce(Result<T, CallFailure>) -> Progress + Clone + Send + 'static,
    ) {
        let inbox = Arc::clone(&node.inbox);
        let finish = move |result| drop(inbox.request(Request::Progress(leader_epoch, progress(result))));
        let finish_task = finish.clone();
        let task = async move { finish_task(call.await) };
        let tasks = self.tasks.get_or_init(|| CallTasks::new(&node.tasks, node.peers.me()));
        if let Err(error) = tasks.spawn(task) {
            finish(Err(failure(error.into())));
        }
    }
}

impl<W> Drop for Router<W> {
    fn drop(&mut self) {
        self.waiters.delay_stop(None);
        self.waiters.close();
    }
}

async fn unpack_and_call<W: Work>(
    resource: Arc<dyn DynResource<W>>,
    owner: Owner,
    tx: TxId,
    call: Call<Packed>,
    receipt: Option<String>,
) -> Result<CallSuccess, CallFailure> {
    let unpack = |work: &[u8]| {
        let explain = |error| {
            format!("this release cannot read the work ({error}): let the release that wrote it lead")
        };
        Encoding::decode(work).map(Arc::new).map_err(|error| failure(explain(error).into()))
    };
    let call = match call {
        Call::Prepare(work) => Call::Prepare(unpack(&work)?),
        Call::Commit(work) => Call::Commit(unpack(&work)?),
        Call::Abort => Call::Abort,
    };
    call_resource(&*resource, owner, tx, &call, receipt).await
}

impl<W: Work> Clustered for Replica<W> {
    type Inner = SharedHost;

    fn replica(&self) -> &OnRaft<SharedHost> {
        self.on_raft()
    }

    fn raft_message(message: &Self::Message) -> Option<&raft::Message<ChangeOf<SharedHost>>> {
        match message {
            Stored::Adapter(PeerMessage::Group(on_raft::Message::Raft(message))) => Some(message),
            _ => None,
        }
    }

    fn change_members(id: RequestId, changes: Vec<MemberChange>) -> Request {
        Request::ChangeMembers { id, changes }
    }

    fn transfer_leadership(id: RequestId, to: NodeId) -> Request {
        Request::TransferLeadership { id, to }
    }
}
