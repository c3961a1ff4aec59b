//! The state that the tasks of a node share, and its calls to groups and to the map.

use core::any::Any;
use core::future::ready;
use core::time::Duration;
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};

use super::link::Link;
use super::replica::Replica;
use super::windows::WatchedWindows;
use super::{Error, Objection, Timing, backup, supervisor, survivors};
use crate::driver::event_loop::error::NodeError;
use crate::driver::runtime::monitor::Monitor;
use crate::driver::runtime::{Boxed, Executor, lock, reached};
use crate::driver::service::{BackupBytes, Condition, Health, Host, Leadership, Service};
use crate::id::{GroupId, NodeId};
use crate::internal::sharding::{
    Answer, Briefing, BriefingCopy, Call, Captures, Checkup, Contacts, Failure, MapAttempts, MapCall,
    MapStep, Outcome, Profile, Spool, Steward,
};
use crate::replicated::Cause;
use crate::sharding::{
    Change, Epoch, Goals, Layout, LayoutUpdate, MAP, MapCommand, MapError, MapResponse, Router, ShardMap,
};

pub(super) const STOPPED: Error = Error::NotApplied(Cause::Stopped);

pub(super) struct Shared {
    pub(super) profile: Profile,
    pub(super) goals: Goals,
    pub(super) timing: Timing,
    pub(super) host: Host,
    pub(super) executor: Arc<Executor>,
    pub(super) link: Link,
    pub(super) router: Mutex<Router>,
    pub(super) view: Monitor<View>,
    pub(super) contacts: Mutex<Contacts>,
    pub(super) replicas: Mutex<BTreeMap<GroupId, Arc<dyn Replica>>>,
    pub(super) map: Mutex<Option<Service<ShardMap>>>,
    /// The current leadership and its steward. `Some` only while this node leads the map.
    pub(super) office: Mutex<Option<(Leadership, Steward)>>,
    /// The `write` and `read` requests in progress.
    pub(super) windows: Mutex<WatchedWindows>,
    /// The number of writes that have failed during a clean or graceful stop after their caller dropped the
    /// reply. `join` reports them, because nobody else would notice.
    pub(super) unfinished: AtomicUsize,
    pub(super) stop_timeout: Duration,
    pub(super) copied_bytes: AtomicU64,
    pub(super) checkup: Mutex<Checkup>,
    pub(super) briefing: Mutex<BriefingCopy>,
    pub(super) captures: Mutex<Captures<(Spool, BackupBytes)>>,
    pub(super) is_restoring: bool,
    /// The empty state of the application.
    pub(super) prototype: Mutex<Box<dyn Any + Send>>,
}

/// The part of the node's state that tasks can wait on. Its `Monitor` wakes them after a change.
#[derive(Default)]
pub(super) struct View {
    pub(super) layout: Arc<Layout>,
    pub(super) is_invited: bool,
    pub(super) is_opening_session: bool,
    /// Whether a backup or a recovery on this node holds a pause of the planner.
    pub(super) is_pausing: bool,
    /// Whether this node, as the leader of the map, is handling a drain or a removal. They run one at a time.
    pub(super) is_operating: bool,
    /// Why the last heartbeat has fetched no layout.
    pub(super) map_error: Option<Error>,
    /// The node takes no new requests.
    pub(super) is_stopping: bool,
    /// Whether a clean or graceful stop has begun, so that failed writes count as `unfinished`. This is
    /// unrelated to draining a node's replicas.
    pub(super) is_draining: bool,
    pub(super) is_stopped: bool,
    /// Why the node has stopped itself.
    pub(super) failure: Option<NodeError>,
    /// How many of the two essential tasks, the executor and the keeper, are still running.
    pub(super) tasks: usize,
}

impl Shared {
    pub(super) fn layout(&self) -> Arc<Layout> {
        self.view.read(|view| Arc::clone(&view.layout))
    }

    pub(super) fn replica(&self, group: GroupId) -> Option<Arc<dyn Replica>> {
        lock(&self.replicas).get(&group).cloned()
    }

    pub(super) fn health(&self) -> Vec<(GroupId, Health)> {
        let map = lock(&self.map).as_ref().map(Service::health).map(|health| (MAP, health));
        let replicas = lock(&self.replicas).clone();
        map.into_iter().chain(replicas.iter().map(|(group, replica)| (*group, replica.health()))).collect()
    }

    /// The leader that this node's replica of the map follows, or else the last one that this node has heard of.
    pub(super) fn map_leader(&self) -> Option<NodeId> {
        let followed = lock(&self.map).as_ref().and_then(|map| map.health().status.leader);
        followed.or_else(|| lock(&self.contacts).leader())
    }

    pub(super) fn last_briefing(&self) -> Briefing {
        let layout = self.layout();
        lock(&self.briefing).current(&layout, &self.timing, self.executor.now())
    }

    pub(super) fn adopt(&self, update: LayoutUpdate) {
        let layout = {
            let mut router = lock(&self.router);
            router.update(update);
            router.layout().clone()
        };
        if layout.epoch() > self.layout().epoch() {
            self.view.change(|view| {
                if layout.epoch() > view.layout.epoch() {
                    self.link.gate.lock().on_layout(&layout);
                    view.layout = Arc::new(layout);
                }
            });
        }
    }

    /// Waits until the layout satisfies `condition`.
    pub(super) async fn layout_with(
        &self,
        condition: impl Fn(&Layout) -> bool + Sync,
    ) -> Result<Arc<Layout>, Error> {
        let check = |view: &mut View| match &view.failure {
            Some(NodeError::Halted(cause)) => Some(Err(cause.downcast_ref().cloned().unwrap_or(STOPPED))),
            _ if view.is_stopped => Some(Err(STOPPED)),
            _ => condition(&view.layout).then(|| Ok(Arc::clone(&view.layout))),
        };
        self.view.until(check).await
    }

    /// Waits for a layout after `epoch`, at most for `timeout`.
    pub(super) async fn await_news(&self, epoch: Epoch, timeout: Duration) {
        self.executor.timeout(timeout, self.layout_with(|layout| layout.epoch() > epoch)).await;
    }

    pub(super) fn stop(&self, failure: Option<NodeError>) {
        self.view.change(|view| {
            if !view.is_stopped {
                view.is_stopping = true;
                view.is_stopped = true;
                view.failure = failure;
            }
        });
        self.host.shutdown_now();
        self.executor.close();
    }

    pub(super) fn reject(&self, objection: Objection) {
        self.stop(Some(NodeError::Halted(Arc::new(Error::Refused(objection)))));
    }

    pub(super) fn stop_gracefully(self: &Arc<Self>) {
        if self.refuse_requests() {
            self.executor.spawn(Arc::clone(self).wind_down());
        }
    }

    /// Stops the node once its accepted requests have ended, or else after `stop_timeout`.
    pub(super) fn stop_cleanly(self: &Arc<Self>) {
        self.refuse_requests();
        let shared = Arc::clone(self);
        self.executor.spawn(async move {
            let finished = async {
                shared.await_routed().await;
                let replicas = lock(&shared.replicas).clone();
                let map = lock(&shared.map).clone();
                map.iter().for_each(Service::shutdown);
                for stopped in replicas.values().map(|replica| replica.stop_cleanly()).collect::<Vec<_>>() {
                    stopped.await;
                }
                if let Some(map) = map {
                    drop(map.join_async().await);
                }
            };
            shared.executor.timeout(shared.stop_timeout, finished).await;
            shared.stop(None);
        });
    }

    /// Makes the node reject new requests. Returns false if it was already doing so.
    fn refuse_requests(&self) -> bool {
        self.view.change(|view| {
            view.is_draining |= !view.is_stopped;
            !core::mem::replace(&mut view.is_stopping, true)
        })
    }

    async fn await_routed(&self) {
        while lock(&self.windows).core.has_requests() && !self.executor.is_closed() {
            self.executor.sleep(self.timing.heartbeat_interval / 25).await;
        }
    }

    /// The graceful stop: waits for the routed requests to finish, stops each replica gracefully, and then
    /// stops the node.
    async fn wind_down(self: Arc<Self>) {
        self.await_routed().await;
        let map = lock(&self.map).clone();
        let replicas = lock(&self.replicas).clone();
        map.iter().for_each(Service::shutdown_gracefully);
        for stopped in replicas.values().map(|replica| replica.stop()).collect::<Vec<_>>() {
            stopped.await;
        }
        if let Some(map) = map {
            drop(map.join_async().await);
        }
        self.stop(None);
    }

    /// Waits until the tasks of the adapter have ended.
    pub(super) async fn ended(&self) -> Result<(), NodeError> {
        self.view.until(|view| (view.tasks == 0).then(|| view.failure.clone().map_or(Ok(()), Err))).await?;
        match self.unfinished.load(Relaxed) {
            0 => Ok(()),
            count => Err(NodeError::Unfinished { count }),
        }
    }

    /// Whether this node has a replica of `group` that cannot answer promptly, for example because it is
    /// still applying its log after a restart. Requests then prefer another member.
    pub(super) fn lags(&self, group: GroupId) -> bool {
        let condition = self.replica(group).map(|replica| replica.health().condition);
        !matches!(
            condition,
            None | Some(Condition::Ready | Condition::NoLeader | Condition::LeaderUnreachable(_))
        )
    }

    /// Dispatches a call, which may come from another node or from this one.
    pub(super) fn serve(self: &Arc<Self>, from: NodeId, call: Call) -> Boxed<Outcome> {
        match call {
            Call::Group(group, call) => match self.replica(group) {
                Some(replica) => replica.serve(call),
                None => Box::pin(ready(Err(Failure::ABSENT))),
            },
            Call::Map(call) => Box::pin(supervisor::serve(Arc::clone(self), from, call)),
            Call::Relayed(caller, call) => Box::pin(supervisor::serve(Arc::clone(self), caller, call)),
            Call::Relay(leader, call) => Box::pin(Arc::clone(self).relay(from, leader, call)),
            Call::Backup(id, call) => Box::pin(backup::serve(Arc::clone(self), id, call)),
            Call::Survivor(id, group) => Box::pin(survivors::serve(Arc::clone(self), id, group)),
        }
    }

    /// Whether `node` is this one, or has an open link.
    pub(super) fn reaches(&self, node: NodeId) -> bool {
        node == self.profile.id || self.host.reaches(node)
    }

    /// Locks the contacts, after updating them with the current state of our links to the members of `group`.
    pub(super) fn contacts_of(&self, layout: &Layout, group: GroupId) -> MutexGuard<'_, Contacts> {
        let mut contacts = lock(&self.contacts);
        contacts.on_links(layout, group, |node| !self.host.has_closed(node));
        contacts
    }

    async fn relay(self: Arc<Self>, caller: NodeId, leader: NodeId, call: MapCall) -> Outcome {
        if !self.host.reaches(leader) {
            return Err(Failure::ABSENT);
        }
        reached("sharding: a call is relayed");
        let call = Call::Relayed(caller, call);
        self.link
            .call(&self.executor, leader, call, self.timing.request_timeout)
            .await
            .ok_or(Failure::SILENCE)?
    }

    /// Makes one attempt at a call to the map. If our link to `to` is broken, we send it through a relay.
    pub(super) async fn ask_for_map(
        self: &Arc<Self>,
        to: NodeId,
        call: MapCall,
        timeout: Duration,
    ) -> Outcome {
        let relay = lock(&self.checkup).relay(to, |node| self.host.has_answered(node));
        let Some(relay) = relay.filter(|_| !self.host.reaches(to)) else {
            return self.call(to, Call::Map(call), timeout).await;
        };
        let outcome = self.link.call(&self.executor, relay, Call::Relay(to, call), timeout).await;
        if matches!(outcome, None | Some(Err(Failure::Replica(_)))) {
            lock(&self.checkup).on_relay_failed();
        }
        outcome.ok_or(Failure::SILENCE)?
    }

    /// Makes one attempt at a call to `to`, which may be this node.
    pub(super) async fn call(self: &Arc<Self>, to: NodeId, call: Call, timeout: Duration) -> Outcome {
        let outcome = if to == self.profile.id {
            self.executor.timeout(timeout, self.serve(to, call)).await
        } else {
            let outcome = self.link.call(&self.executor, to, call, timeout).await;
            lock(&self.contacts).on_call(to, outcome.is_some());
            outcome
        };
        outcome.unwrap_or(Err(Failure::SILENCE))
    }

    /// Repeats a call until the leader of the map answers, or the request times out. Also returns whether an earlier attempt
    /// may have run.
    pub(super) async fn call_map(self: &Arc<Self>, call: MapCall) -> Result<(Answer, bool), Error> {
        let mut attempts = MapAttempts::new(&call, &self.timing, self.executor.now());
        while !self.executor.is_closed() {
            let layout = self.layout();
            let step =
                attempts.next(&mut lock(&self.contacts), &layout, &self.timing, self.executor.now())?;
            match step {
                MapStep::Pause(pause) => self.executor.sleep(pause).await,
                MapStep::Ask { node, timeout } => match self.ask_for_map(node, call.clone(), timeout).await {
                    Ok(answer) => {
                        lock(&self.contacts).on_leader(node);
                        return Ok((answer, attempts.is_in_doubt()));
                    }
                    Err(Failure::NotLeader(Some((leader, address)))) => self.meet_leader(leader, &address),
                    Err(failure) => attempts.on_failure(&failure)?,
                },
            }
        }
        Err(attempts.give_up(Cause::Stopped))
    }

    pub(super) async fn change(self: &Arc<Self>, change: Change) -> Result<Result<Epoch, MapError>, Error> {
        match self.call_map(MapCall::Command(MapCommand::Change(change))).await? {
            (Answer::Map(MapResponse::Changed(result)), _) => Ok(result),
            _ => Err(Error::AnswerNotSent),
        }
    }

    /// Tells the host to connect to `node` at `address`. We ignore an address that does not parse, because
    /// every node validates its own address before it registers it.
    pub(super) fn set_peer(&self, node: NodeId, address: &str) -> io::Result<()> {
        address.parse().map_or(Ok(()), |address| self.host.set_peer(node, address))
    }

    /// Follows a redirect to the leader of the map. If we are new or were down for long, we may not know that
    /// node, so we first add it as a peer.
    fn meet_leader(&self, leader: NodeId, address: &str) {
        let is_known = self.profile.seeds.contains_key(&leader) || self.layout().node(leader).is_some();
        if is_known || self.set_peer(leader, address).is_ok() {
            lock(&self.contacts).on_leader(leader);
        }
    }
}
