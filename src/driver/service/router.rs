//! Routes the notices of a replica to the callers that wait for them. This runs inside the event loop, so an
//! answer reaches its caller without passing through another task.

use core::task::Waker;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock, Weak};

use super::Session;
use super::disk::workers::Workers;
use super::driven_replica::{DrivenReplica, DrivenTimer, Report};
use super::erased::{Answer, ChangedType, Response};
use super::feed::Feed;
use super::launch::Site;
use super::members::View;
use super::port::PortSettings;
use super::reply::{Promise, Value};
use super::session::Closer;
use crate::driver::event_loop::error::NodeError;
use crate::driver::event_loop::inbox::{Patience, Stop};
use crate::driver::event_loop::node::Shared;
use crate::driver::event_loop::stepper::NoticeHandler;
use crate::driver::runtime::monitor::Channel;
use crate::driver::runtime::{Callers, Runtime, lock, report_defect};
use crate::id::{GroupId, NodeId, RequestId};
use crate::internal::replicated::{Asked, Constants, StopReport, Vitals};
use crate::raft::{self, Index, Membership};
use crate::replicated::{Cause, Config, Error, Halt, Message, Notice, Operation, Timer};
use crate::time::Time;

/// The most events that wait for the application.
const EVENTS_MAX: usize = 1024;
/// The id of requests whose answers nobody waits for.
pub(super) const UNANSWERED: RequestId = RequestId(0);

/// An event for operators. With the feature `tracing`, each is logged as well.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// This node's store is new. The node takes part once every other voter has recorded it, so the first start of a cluster
    /// needs all nodes.
    Registering,
    /// Another leader, other members, or a rejected peer.
    Raft(raft::Notice<Operation>),
    /// See [`Notice::SnapshotFailed`].
    SnapshotFailed,
    /// See [`Notice::Diverged`].
    Diverged {
        /// A member whose state differs from that of this replica, usually the leader.
        peer: NodeId,
        /// The entry at which they were compared.
        index: Index,
    },
    /// See [`Notice::Outdated`].
    Outdated {
        /// The member.
        peer: NodeId,
        /// The level that it needs.
        level: u32,
    },
    /// Work cannot continue without an operator: for example, a state on disk cannot be copied for a
    /// follower.
    NeedsOperator {
        /// The key of the work.
        key: String,
        /// A line for people, with the error.
        description: String,
    },
}

impl Event {
    pub(in crate::driver) fn log(&self) {
        use raft::Notice::{LongMessagesLost, LostEntries, NotRegistered, Rejected};
        match self {
            Self::SnapshotFailed
            | Self::Diverged { .. }
            | Self::Outdated { .. }
            | Self::NeedsOperator { .. }
            | Self::Raft(
                LongMessagesLost { .. } | LostEntries { .. } | NotRegistered { .. } | Rejected { .. },
            ) => {
                event!(warn, "{self:?}");
            }
            _ => event!(info, "{self:?}"),
        }
        match self {
            Self::SnapshotFailed => {
                report_defect("cannot save a snapshot: make its parts read back as written");
            }
            Self::Diverged { .. } => {
                report_defect(
                    "reports replicas that have diverged: make `apply` deterministic, and snapshots complete",
                );
            }
            _ => {}
        }
    }
}

/// The state that the router shares with the handles.
pub(super) struct State {
    /// The callers of unanswered requests. The table has no limit of its own, because the inbox and the
    /// replica limit the number of requests.
    pub(super) waiters: Mutex<Callers<Waiter>>,
    pub(super) view: Mutex<View>,
    pub(super) events: Channel<Event>,
    pub(super) health: Mutex<Vitals>,
    /// See [`Health::failed_requests`](super::Health::failed_requests).
    pub(super) failures: Mutex<BTreeMap<&'static str, u64>>,
    #[cfg(feature = "tls")]
    pub(super) tls: Option<crate::driver::network::tls::Tls>,
    pub(super) runtime: Runtime,
    pub(super) feed: Arc<Feed>,
    /// Whether a graceful stop has begun.
    pub(super) is_stopping: AtomicBool,
    /// Locked during a backup, so that only one runs at a time. Each one may hold a copy of the whole state
    /// in memory.
    pub(super) backup: Mutex<()>,
    /// Set on a host.
    pub(super) group: OnceLock<GroupId>,
    /// Set if the state is on disk.
    pub(super) workers: OnceLock<Arc<Workers>>,
    pub(super) port_settings: Arc<PortSettings>,
    /// Closes each port for clients. `None` once the node has stopped.
    pub(super) ports: Mutex<Option<Vec<ClosePort>>>,
}

type ClosePort = Weak<dyn Fn() + Send + Sync>;

impl State {
    /// Counts a failed request, and returns its error.
    pub(super) fn count_failure(&self, error: Error) -> Error {
        let (Error::NotApplied(cause) | Error::Unknown(cause)) = error;
        *lock(&self.failures).entry(cause.name()).or_default() += 1;
        error
    }

    pub(super) fn report(&self, event: Event) {
        event.log();
        self.events.push(event, EVENTS_MAX);
    }
}

pub(super) struct Router {
    pub(super) state: Arc<State>,
    /// The callers with new results. We wake them only after a burst of inputs, so that each is woken once
    /// and finds all of its results.
    wakers: Vec<Waker>,
    /// Whether a graceful stop no longer needs this node as the leader, so that it can stop once all requests
    /// are answered.
    is_handed_over: bool,
}

impl Router {
    pub(super) fn new(site: &Site, config: &Config, view: View, health: Vitals) -> Self {
        let waiters = Mutex::new(Callers::new(usize::MAX));
        Self {
            state: Arc::new(State {
                waiters,
                view: Mutex::new(view),
                events: Channel::new(),
                health: Mutex::new(health),
                // Start the common counters at zero. A monitor misses the first increase of a counter that it
                // has never seen at zero.
                failures: Mutex::new([Cause::TimedOut, Cause::Full].map(|cause| (cause.name(), 0)).into()),
                #[cfg(feature = "tls")]
                tls: site.tls.clone(),
                runtime: site.runtime.clone(),
                feed: Arc::default(),
                is_stopping: AtomicBool::new(false),
                backup: Mutex::new(()),
                group: OnceLock::new(),
                workers: OnceLock::new(),
                port_settings: Arc::new(PortSettings::new(&site.port_options, config)),
                ports: Mutex::new(Some(Vec::new())),
            }),
            wakers: Vec::new(),
            is_handed_over: false,
        }
    }

    pub(super) fn report(&self, event: Event) {
        self.state.report(event);
    }

    fn on_members_changed(&self, members: &Arc<Membership>, node: &Shared<DrivenReplica>) {
        if let Err(error) = lock(&self.state.view).follow(Arc::clone(members), &node.peers) {
            node.inbox.stop(Stop::Failed(NodeError::Halted(Arc::new(error))));
        }
    }

    /// Converts `halt` into the error for `join`. If a failed database or a corrupt store has caused it, we
    /// return their error instead, because it has the details, such as the file name.
    fn explain(&self, halt: Halt, constants: Constants, node: &Shared<DrivenReplica>) -> NodeError {
        if let Some(failure) = self.state.workers.get().and_then(|workers| workers.failure()) {
            return NodeError::Halted(Arc::new(failure));
        }
        let error_in = |logs| node.disk.error_in(self.state.group.get().copied(), logs);
        let damage = match halt {
            Halt::Damaged(_) => error_in(&raft::CHUNKS).or_else(|| error_in(&[raft::LOG])),
            Halt::UnreadableSnapshot(_) => error_in(&raft::CHUNKS),
            _ => None,
        };
        let changed = |name| NodeError::Halted(Arc::new(ChangedType { name, halt }));
        match (damage, halt) {
            (Some(damage), _) => NodeError::Store(damage),
            (None, Halt::UnreadableCommand(_)) => changed(constants.command_type),
            (None, Halt::UnreadableSnapshot(_)) if self.state.workers.get().is_none() => {
                changed(constants.part_type)
            }
            (None, _) => NodeError::Halted(Arc::new(halt)),
        }
    }

    /// Fails the callers whose own deadline has passed. The replica has answered those whose writes it has not sent.
    fn end_overdue_waits(&mut self, now: Time) {
        let overdue = lock(&self.state.waiters).take_if(|waiter| waiter.deadline.is_some_and(|at| at <= now));
        for Waiter { asked, promise, .. } in overdue {
            let error = self.state.count_failure(asked.unanswered(Cause::TimedOut));
            self.wakers.extend(promise.set(Err(error)));
        }
    }

    fn route(&mut self, notice: Notice<Response, Answer>, node: &Shared<DrivenReplica>) {
        match notice {
            Notice::Raft(notice) => {
                match &notice {
                    raft::Notice::MembersChanged { members } => self.on_members_changed(members, node),
                    raft::Notice::Joining { store } => lock(&self.state.view).book.joining = Some(*store),
                    _ => {}
                }
                self.report(Event::Raft(notice));
            }
            Notice::SnapshotFailed => self.report(Event::SnapshotFailed),
            Notice::Diverged { peer, index } => self.report(Event::Diverged { peer, index }),
            Notice::Outdated { peer, level } => self.report(Event::Outdated { peer, level }),
            answer => {
                let waiter = answer.request().and_then(|id| lock(&self.state.waiters).remove(id));
                self.wakers.extend(waiter.and_then(|waiter| waiter.answer(answer, &self.state)));
            }
        }
    }
}

impl NoticeHandler<DrivenReplica> for Router {
    fn on_notice(&mut self, report: Report, node: &Shared<DrivenReplica>) {
        match report {
            Report::Replica(notice) => self.route(notice, node),
            Report::Halted(halt, constants) => {
                node.inbox.stop(Stop::Failed(self.explain(halt, constants, node)));
            }
            Report::Captured(id, capture) => {
                let waiter = lock(&self.state.waiters).remove(id);
                self.wakers.extend(waiter.and_then(|waiter| waiter.promise.set(Ok(Value::Boxed(capture)))));
            }
            Report::Job(job) => {
                if let Some(workers) = self.state.workers.get() {
                    workers.submit(job, &node.inbox, &self.state);
                }
            }
            Report::RetryInterval(now) => self.end_overdue_waits(now),
            Report::Stop(StopReport::HandedOver(is_handed_over)) => self.is_handed_over = is_handed_over,
            Report::Stop(StopReport::Overdue) => node.drain.stop_now(),
        }
        if self.is_handed_over && lock(&self.state.waiters).is_empty() {
            node.drain.begin();
        }
    }

    fn after_burst(&mut self) {
        self.state.feed.collect(&mut self.wakers);
        self.wakers.drain(..).for_each(Waker::wake);
    }

    fn patience(&self, machine: &DrivenReplica) -> Patience<Message> {
        machine
            .is_dozing()
            .then_some(|message| matches!(message, Message::Raft(raft::Message::HeartbeatReply { .. })))
    }

    fn is_work(&self, timer: DrivenTimer) -> bool {
        matches!(timer, DrivenTimer::Replica(Timer::Work) | DrivenTimer::Chunk)
    }
}

/// Fails all pending requests. The inbox already rejects new ones when the router is dropped, so none is left
/// without an answer.
impl Drop for Router {
    fn drop(&mut self) {
        lock(&self.state.health).is_stopped = true;
        let waiters = lock(&self.state.waiters).take_all();
        for Waiter { asked, promise, .. } in waiters {
            self.wakers.extend(promise.set(Err(asked.abandoned())));
        }
        if let Some(workers) = self.state.workers.get() {
            workers.close();
        }
        self.state.feed.close();
        self.after_burst();
        self.state.events.close();
        let ports = lock(&self.state.ports).take();
        ports.iter().flatten().filter_map(Weak::upgrade).for_each(|close| close());
    }
}

/// The caller of an unanswered request.
pub(super) struct Waiter {
    pub(super) asked: Asked,
    pub(super) promise: Promise,
    /// For a request that opens a session: the function that closes the session when it is dropped.
    pub(super) closer: Option<Closer>,
    /// See [`Service::with_timeout`](super::Service::with_timeout).
    pub(super) deadline: Option<Time>,
}

impl Waiter {
    fn answer(self, notice: Notice<Response, Answer>, state: &State) -> Option<Waker> {
        let value = self.asked.check(&notice).and_then(|()| match (notice, self.closer) {
            (Notice::Applied { response, .. }, _) => Ok(Value::Boxed(response.into_any())),
            (Notice::Answered { answer: Answer::Given(exchange), .. }, _) => Ok(Value::Boxed(exchange)),
            (Notice::Answered { .. }, _) => Err(Error::NotApplied(Cause::QueryPanicked)),
            (Notice::SessionOpened { session, .. }, Some(closer)) => {
                Ok(Value::new(Session::new(session, closer)))
            }
            (Notice::BackupReady { permit, .. }, _) => Ok(Value::new(permit)),
            (Notice::Page { data, .. }, _) => Ok(Value::new(data)),
            (Notice::Status { status, .. }, _) => Ok(Value::new(status)),
            _ => Ok(Value::new(())),
        });
        self.promise.set(value.map_err(|error| state.count_failure(error)))
    }
}
