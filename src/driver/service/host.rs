//! `Host` runs many Raft groups in one process (multi-Raft). This file starts and stops the host, and
//! creates, starts and removes its groups.

// | file | job |
// |---|---|
// | `send_queue.rs` | what groups send: to peers in parcels, and to the disk thread |
// | `groups.rs` | the running groups, and the delivery of parcels to them |
// | `disk_thread.rs` | the disk thread: one frame for the batches of all groups |
// | `budget.rs` | the space of the disk, for all groups together |
// | `sharded.rs` | what only a sharded node needs |
// | `error.rs` | `GroupError` |

mod budget;
mod disk_thread;
mod error;
mod groups;
mod send_queue;
#[cfg(feature = "sharding")]
mod sharded;

use core::any::Any;
use core::fmt;
use core::time::Duration;
use std::io;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use super::driven_replica::{DrivenReplica, Share};
use super::erased::AnyState;
use super::launch::Site;
use super::node::SharedNode;
use super::router::State;
use super::tenancy::{Tenancy, group_label};
use super::transport::check_limits;
use super::{Node, Served, Service, Setup};
use crate::config::ConfigError;
use crate::driver::adapter::reply::ReplyFuture;
use crate::driver::adapter::running::{RunningNode, forward_lifecycle, forward_probes};
use crate::driver::event_loop::disk::DiskState;
use crate::driver::event_loop::error::{NodeError, StartError};
use crate::driver::event_loop::health::NodeHealth;
use crate::driver::event_loop::inbox::Stop;
use crate::driver::event_loop::node::{Handle, Shared};
use crate::driver::event_loop::stepper::Stepper;
use crate::driver::event_loop::{EventLoop, LoopHandle};
use crate::driver::network::Network;
use crate::driver::network::endpoint::Endpoint;
use crate::driver::network::peers::Directory;
use crate::driver::runtime::limits::Limits;
use crate::driver::runtime::metrics::Metrics;
use crate::driver::runtime::monitor::{Monitor, block_on};
use crate::driver::runtime::{catch_unwind, lock, spawn_thread};
use crate::driver::store::wal_store::{GroupBatch, GroupStore};
use crate::durable::{DurableState, IDENTITY, RecoverError};
use crate::id::{GroupId, NodeId};
use crate::internal::replicated::{Parcel, SnapshotTurns};
use crate::internal::require;
use crate::raft::{self, Cell, Entry};
use crate::replicated::{Config, Operation};
use budget::Budget;
use disk_thread::{Caller, DiskThread, Order};
use groups::{Groups, Running};
use send_queue::{GroupOutlet, Guarded, SendQueue, Yard};

pub(in crate::driver) use budget::BudgetRules;
pub use error::GroupError;
pub(in crate::driver) use groups::Notes;
pub(in crate::driver) use send_queue::{Admitted, Guard};
#[cfg(feature = "sharding")]
pub(in crate::driver) use sharded::BackupBytes;

/// Timers are rounded up to a grid, so that the heartbeats of many groups go out together. The grid's spacing
/// is the heartbeat interval divided by `GRID_STEPS`, but at most `MAX_GRID`.
const GRID_STEPS: u32 = 5;
const MAX_GRID: Duration = Duration::from_millis(10);

/// A process that runs many Raft groups (multi-Raft) with one directory, one port and one event loop. Clones refer to the same host.
///
/// Each group has its own log, leader, members and state machine, and is used through an ordinary [`Service`]. A replica has
/// the id of its host in every group. The host stops [cleanly](Self::shutdown) when its last handle and the last `Service` of its
/// groups are dropped.
///
/// Hosts and plain nodes refuse each other's directories and connections.
///
/// ```no_run
/// # use quorate::driver::service::{Served, Setup};
/// # use quorate::id::{ClusterId, GroupId, NodeId};
/// # fn run<Counter: Served<Command = u64>>(is_first_start: bool) -> Result<(), Box<dyn std::error::Error>> {
/// let nodes = [(NodeId(1), "db1:7100"), (NodeId(2), "db2:7100"), (NodeId(3), "db3:7100")];
/// let setup = Setup::new(ClusterId(1), NodeId(2), nodes);
/// # #[cfg(feature = "tls")]
/// let setup = setup.with_secret_file("secret")?; // needed beyond loopback
/// if is_first_start {
///     setup.create_host("data")?;
/// }
/// let host = setup.start_host("data")?;
/// let mut counters = Vec::new();
/// for group in (0..100).map(GroupId) {
///     if !host.groups().contains(&group) {
///         host.create_group(group, [NodeId(1), NodeId(2), NodeId(3)])?;
///     }
///     counters.push(host.start::<Counter>(group)?);
/// }
/// counters[7].write(5).wait()?;
/// # Ok(()) }
/// ```
///
/// # What groups share
/// - **The disk.** One write and one sync make the batches of all groups durable. A failure of the disk stops all groups. Each
///   group compacts its own log, so lower [`compact_after_bytes`](Config::compact_after_bytes) if there are many. The
///   [quota](crate::replicated#the-quota) refuses growth in all groups once the free space could not hold a snapshot of each.
///   [`max_disk_bytes`](Config::max_disk_bytes) limits each group by itself.
/// - **The event loop.** Busy groups take turns of a millisecond, and heartbeats go in between. One call of a state machine is
///   never interrupted, so it must take much less than an election timeout. A group that halts or panics stops alone.
///   All groups together save snapshots in about a quarter of the loop's time at most, apart from the first chunk of each.
///   A log grows until its snapshot is saved. Restoring a snapshot is not paced.
/// - **Timers.** They are rounded up to a fifth of the heartbeat interval, at most 10 ms. The heartbeats of one step of that grid
///   reach a peer in one write. Idle groups still cost time for each heartbeat, so with hundreds of groups, raise the
///   [interval](raft::Config::heartbeat_interval) and the election timeout, and keep the
///   [disk timeout](raft::Config::disk_timeout) at least as long.
/// - **Connections.** A message for a group that does not run here, or whose queue is full, is dropped. It never delays others.
/// - **Memory.** The limits of the log's cache, [`max_cached_bytes`](raft::Config::max_cached_bytes) and
///   [`max_cached_entries`](raft::Config::max_cached_entries), are divided among the groups, and again among those that are being
///   written. All other limits apply to each group. A host that returns catches up in all groups at once, and can then need
///   several times the memory of its states.
/// - **Batches.** While several groups are written at a high rate, each commits one batch before it appends the next. Batches are
///   then larger, and the other groups keep the disk and the network busy.
/// - **Addresses and [metrics](Service::metrics)** belong to the host.
///
/// # Blocking
/// The methods that create, start or remove a group wait for the disk. On tokio, call them in `spawn_blocking`. While a start
/// reads the log of its group, the writes of other groups wait.
#[derive(Clone)]
pub struct Host(Arc<Owner>);

/// Stops the host when it is dropped.
struct Owner {
    core: Arc<Core>,
    config: Config,
    prototype: Option<Mutex<Box<dyn Any + Send>>>,
}

/// Who checks that the groups in the store belong to this program (see `tenancy.rs`).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::driver) enum Tenants {
    /// The host does, whenever it starts a group.
    PerGroup,
    /// A node of shards does, once for the whole directory.
    #[cfg_attr(not(feature = "sharding"), allow(dead_code, reason = "for nodes of shards"))]
    WholeDirectory,
}

/// The state that the handles and the disk thread share.
struct Core {
    tenants: Tenants,
    site: Site,
    limits: Limits,
    budget: Budget,
    network: Arc<Network<Parcel>>,
    loop_handle: Arc<LoopHandle>,
    disk: Arc<DiskState>,
    groups: Arc<Groups>,
    send_queue: Arc<SendQueue>,
    turns: Arc<Mutex<SnapshotTurns>>,
    is_store_closed: Monitor<bool>,
    /// Whether a clean stop has begun.
    is_stopping: AtomicBool,
    outcome: Monitor<Option<Result<(), NodeError>>>,
}

impl Setup {
    /// Creates the store of a [`Host`] in `directory`, once in the life of a node. As with [`create`](Self::create), a host that
    /// has lost its store must return under a new id: the other members of its groups refuse it. A group with one
    /// voter has nobody to notice the loss, and would begin again with an empty state.
    ///
    /// # Errors
    /// The setup is invalid, the directory is not empty, or the disk failed.
    pub fn create_host(&self, directory: impl AsRef<Path>) -> Result<(), StartError> {
        self.create_host_store(directory.as_ref())
    }

    fn create_host_store(&self, directory: &Path) -> Result<(), StartError> {
        self.validate_host().map_err(StartError::Options)?;
        GroupStore::create(directory, self.options.identity, &[]).map_err(StartError::Store)
    }

    /// Opens the store in `directory`, and starts a [`Host`] on which no group runs yet. Blocks while it reads the store.
    ///
    /// The nodes of this setup are the addresses of other hosts, and its `config` is that of each group, except for the voters.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start_host(self, directory: impl AsRef<Path>) -> Result<Host, StartError> {
        self.launch_host(directory.as_ref())
    }

    fn launch_host(self, directory: &Path) -> Result<Host, StartError> {
        self.start_host_after(directory, BudgetRules::default(), Tenants::PerGroup, || Ok(()))
            .map(|(host, ())| host)
    }

    /// Starts a host, and calls `prepare` once the store is locked but before any task runs.
    pub(in crate::driver) fn start_host_after<T>(
        self,
        directory: &Path,
        rules: BudgetRules,
        tenants: Tenants,
        prepare: impl FnOnce() -> Result<T, StartError>,
    ) -> Result<(Host, T), StartError> {
        self.validate_host().map_err(StartError::Options)?;
        let store = GroupStore::open(directory, self.options.identity).map_err(StartError::Store)?;
        let prepared = prepare()?;
        Ok((Host::launch(self, store, rules, tenants)?, prepared))
    }

    /// Validates the setup without its list of voters. For a host, that list names all hosts of the cluster,
    /// which may be more than one group may have voters.
    fn validate_host(&self) -> Result<(), ConfigError> {
        let mut config = self.config.clone();
        config.raft.voters.clear();
        self.validate_with(&config)?;
        let (limit, needed) = (self.options.limits.message_bytes as usize, send_queue::MIN_MESSAGE_BYTES);
        require!(limit >= needed, "limits.message_bytes", "is {limit}, but a host needs at least {needed}");
        Ok(())
    }
}

impl Host {
    fn launch(
        mut setup: Setup,
        store: GroupStore,
        rules: BudgetRules,
        tenants: Tenants,
    ) -> Result<Self, StartError> {
        let prototype = setup.prototype.take();
        let (config, mut options, nodes) = setup.listen()?;
        let me = options.identity.node;
        let loop_handle = LoopHandle::new(&options.runtime);
        let network = Network::new(&mut options, send_queue::DIALECT, loop_handle.on_panic())
            .map_err(StartError::Options)?;
        let guarded = Guarded::default();
        let core = Arc::new(Core {
            tenants,
            site: Site::new(&options, nodes, true),
            limits: options.limits.clone(),
            budget: Budget::new(rules, config.raft.max_command_bytes),
            groups: Arc::new(Groups::new(&network, &loop_handle, store.groups(), guarded.clone())),
            send_queue: Arc::new(SendQueue::new(
                Arc::clone(&network.peers),
                options.runtime.clone(),
                guarded,
            )),
            network: Arc::clone(&network),
            loop_handle: Arc::clone(&loop_handle),
            disk: Arc::default(),
            turns: Arc::default(),
            is_store_closed: Monitor::default(),
            is_stopping: AtomicBool::new(false),
            outcome: Monitor::default(),
        });
        let yard = Yard::start(Arc::clone(&core.send_queue), me)?;
        let disk_thread = DiskThread::new(store, Arc::clone(&core));
        spawn_thread(format!("{me}-disk"), move || disk_thread.run())?;
        let grid = (config.raft.heartbeat_interval / GRID_STEPS).min(MAX_GRID);
        let event_loop = EventLoop::new(loop_handle, options.runtime.clone(), grid, Box::new(yard));
        let connected = network.connect(options, Arc::clone(&core.groups) as _);
        if let Err(error) =
            connected.and_then(|()| network.tasks.spawn(me.to_string(), None, event_loop.run()))
        {
            // Wait until the store is closed, so that the caller can open it again. Don't wait for the other
            // tasks, because on tokio they may need this very thread to finish.
            block_on(core.is_store_closed.until(|is_closed| is_closed.then_some(())));
            return Err(error.into());
        }
        Ok(Self(Arc::new(Owner { core, config, prototype })))
    }

    /// Creates a group durably. Call it with the same `founders`, the first voters, on each of them. The group elects a leader once
    /// all founders have [started](Self::start) it.
    ///
    /// # Errors
    /// [`GroupError`]: the id is or was in use on this host, or `founders` lacks this host.
    pub fn create_group(
        &self,
        group: GroupId,
        founders: impl IntoIterator<Item = NodeId>,
    ) -> Result<(), GroupError> {
        let raft = raft::Config::new(self.config().raft.cluster, founders);
        if raft.slot_of(self.id()).is_none() {
            let problem = format!("lacks {}, this host itself: add it, or call join_group", self.id());
            return Err(ConfigError { field: "founders", problem }.into());
        }
        self.create(group, raft)
    }

    /// Creates an empty replica of a group that runs elsewhere. [Start](Self::start) it, and [add](Service::change_members) its
    /// [store](Service::joining_store) at the leader.
    ///
    /// # Errors
    /// [`GroupError`]: the id is or was in use on this host.
    pub fn join_group(&self, group: GroupId) -> Result<(), GroupError> {
        self.create(group, raft::Config::new(self.config().raft.cluster, []))
    }

    fn create(&self, group: GroupId, raft: raft::Config) -> Result<(), GroupError> {
        raft.validate(self.id())?;
        let first =
            raft::Member { me: self.id(), config: Arc::new(raft) }.identity_record::<Entry<Operation>>();
        let batch = GroupBatch::create(group, [&first]).map_err(|error| StartError::Store(error.into()))?;
        self.ask(|caller| Order::Change(batch, caller))
    }

    /// Stops a group and deletes its data on this host, for ever: the id can never be created here again, even if it was unknown.
    /// For the other members this is a crash, so first remove the host from a group that goes on.
    ///
    /// # Errors
    /// [`GroupError::Stopped`].
    pub fn remove_group(&self, group: GroupId) -> Result<(), GroupError> {
        self.ask(|caller| Order::Change(GroupBatch::remove(group), caller))?;
        if self.0.core.tenants == Tenants::WholeDirectory {
            return Ok(());
        }
        self.ask(|mut caller| {
            Order::Start(Box::new(move |store| {
                if let Ok(label) = store.directory().and_then(|directory| group_label(directory, group)) {
                    label.remove();
                }
                caller.answer(Ok(()));
            }))
        })
    }

    /// Recovers a group and runs it, until its last `Service` is dropped or shut down. It may then be started again.
    ///
    /// The state begins as that of [`Setup::with_state`] if that is an `S`, and otherwise as the default.
    ///
    /// Each group records the [name](crate::replicated::StateMachine::APPLICATION) of its `S`, and refuses another one. So give each
    /// state machine of a host its own name.
    ///
    /// # Errors
    /// [`GroupError`]: the group does not exist here, runs already, has another name, or cannot be recovered.
    pub fn start<S: Served>(&self, group: GroupId) -> Result<Service<S>, GroupError> {
        let prototype = self.0.prototype.as_ref().and_then(|any| lock(any).downcast_ref().map(S::empty));
        self.start_with(group, self.config().clone(), prototype.unwrap_or_default())
    }

    /// As [`start`](Self::start), with a configuration and a [prototype](Setup::with_state) for this group alone. Its cluster
    /// and its voters are those of its creation, whatever `config` names.
    ///
    /// # Errors
    /// [`GroupError`].
    pub fn start_with<S: Served>(
        &self,
        group: GroupId,
        config: Config,
        prototype: S,
    ) -> Result<Service<S>, GroupError> {
        self.start_erased(group, config, Box::new(prototype)).map(Service::new)
    }

    fn start_erased(
        &self,
        group: GroupId,
        config: Config,
        prototype: Box<dyn AnyState>,
    ) -> Result<SharedNode, GroupError> {
        let core = Arc::clone(&self.0.core);
        check_limits(&config.raft, &core.limits)?;
        core.groups.wait_if_stopping(group);
        let started = self.ask(|mut caller| {
            // Recover on the disk thread, behind all queued writes. If the group has run before, the store
            // then has all of its records.
            Order::Start(Box::new(move |store| {
                let started = catch_unwind(AssertUnwindSafe(|| core.run(store, group, config, prototype)));
                caller.answer(Ok(started));
            }))
        });
        let (handle, state) = started?.unwrap_or_else(|panic| resume_unwind(panic))?;
        Ok(Node::shared(handle, state, Some(self.clone())))
    }

    /// Sends an order to the disk thread, and waits for its reply.
    fn ask<T>(&self, order: impl FnOnce(Caller<T>) -> Order) -> Result<T, GroupError> {
        let (promise, reply) = ReplyFuture::new();
        self.0.core.send_queue.order(order(Caller(Some(promise))));
        reply.wait()
    }

    /// The groups in the store, whether they run or not, in ascending order.
    #[must_use]
    pub fn groups(&self) -> Vec<GroupId> {
        lock(&self.0.core.groups.stored).iter().copied().collect()
    }

    /// The id of this host, and of its replica in each group.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.0.core.site.me
    }

    /// The configuration with which [`start`](Self::start) runs a group.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.0.config
    }

    /// Whether the host runs, and which other hosts it reaches. Each group has its own [health](Service::health).
    #[must_use]
    pub fn health(&self) -> NodeHealth {
        let Core { network, loop_handle, disk, outcome, is_stopping, .. } = &*self.0.core;
        let is_stopping = is_stopping.load(Ordering::Relaxed) || loop_handle.stopped().is_some();
        NodeHealth::new(&*network.peers, is_stopping, outcome.read(Clone::clone), &network.counters, disk)
    }

    /// The counters of all groups together.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        self.0.core.network.counters.snapshot()
    }

    /// Adds another host, or changes its address, until this host stops. A host also learns the address of each host that connects
    /// to it, and those in the [changes](Service::change_members) of its groups.
    ///
    /// # Errors
    /// The operating system could not create a thread.
    pub fn set_peer(&self, peer: NodeId, endpoint: Endpoint) -> Result<(), io::Error> {
        self.0.core.network.peers.set(peer, &endpoint)
    }

    /// Closes the connections to a host that has left all groups of this one.
    pub fn remove_peer(&self, peer: NodeId) {
        self.0.core.network.peers.remove(peer);
    }

    /// Stops each group [cleanly](Service::shutdown), and then the host; returns at once. To avoid election timeouts, first stop the
    /// groups [gracefully](Service::shutdown_gracefully) and wait for them.
    pub fn shutdown(&self) {
        self.0.core.stop_cleanly();
    }

    /// Stops the host and all its groups as a crash would; returns at once.
    pub fn shutdown_now(&self) {
        self.0.core.stop_now();
    }

    /// Blocks until the host has stopped, and has closed its sockets and its store.
    ///
    /// # Errors
    /// [`NodeError`], if the host stopped because of a failure. The failure of one group, and its unfinished writes,
    /// are reported by its [`Service::join`].
    pub fn join(&self) -> Result<(), NodeError> {
        block_on(self.join_async())
    }

    /// As [`join`](Self::join), for asynchronous code.
    ///
    /// # Errors
    /// [`NodeError`], if the host stopped because of a failure.
    pub async fn join_async(&self) -> Result<(), NodeError> {
        self.0.core.outcome.until(|outcome| outcome.clone()).await
    }

    /// Makes `guard` check all incoming messages, and returns the handle for notes, which are messages
    /// between hosts outside of any group. Call this once, before any group starts.
    #[cfg_attr(not(feature = "sharding"), allow(dead_code, reason = "only sharding sends notes"))]
    pub(in crate::driver) fn notes(&self, guard: Arc<dyn Guard>) -> Notes {
        self.0.core.groups.guarded.0.get_or_init(|| guard);
        Notes(Arc::clone(&self.0.core.groups))
    }
}

impl RunningNode for Host {
    forward_lifecycle!();
    forward_probes!();
}

type Started = (Handle<DrivenReplica>, Arc<State>);

impl Core {
    /// Stops each group cleanly, and then the host.
    fn stop_cleanly(self: &Arc<Self>) {
        self.is_stopping.store(true, Ordering::Relaxed);
        let groups: Vec<_> = self.groups.running().values().cloned().collect();
        if groups.is_empty() {
            return self.stop_now();
        }
        for group in &groups {
            group.port.drain.begin();
        }
        let core = Arc::clone(self);
        let waiter = spawn_thread(format!("{}-stop", self.site.me), move || {
            groups.iter().for_each(Running::wait_if_stopping);
            core.stop_now();
        });
        if waiter.is_err() {
            self.stop_now();
        }
    }

    fn stop_now(&self) {
        self.loop_handle.stop(Stop::Requested);
    }

    /// Recovers a group, and hands it to the event loop.
    fn run(
        &self,
        store: &GroupStore,
        group: GroupId,
        mut config: Config,
        prototype: Box<dyn AnyState>,
    ) -> Result<Started, GroupError> {
        let stored = self.stored(store, group, &mut config.raft)?;
        let application = prototype.constants().name;
        let check = || Tenancy::check_group(store.directory()?, group, application);
        let tenancy =
            (self.tenants == Tenants::PerGroup).then(check).transpose().map_err(StartError::Store)?;
        let shared = Shared::new(&self.network, &self.loop_handle, Arc::clone(&self.disk), &self.limits);
        let running =
            Running::new(Arc::clone(&shared), Share { turns: Arc::clone(&self.turns), ..Share::default() });
        let (driven, router) = self.site.recover(config, prototype, &stored, Arc::clone(&running.space))?;
        tenancy.as_ref().map_or(Ok(()), Tenancy::record).map_err(StartError::Store)?;
        router.state.group.get_or_init(|| group);
        let driven = driven.sharing(Arc::clone(&running.share));
        let state = Arc::clone(&router.state);
        running.measure(store, group, store.free_bytes());
        self.budget.grant(group, &running, 1);
        self.groups.insert(group, running);
        let outlet = Box::new(GroupOutlet::new(group, Arc::clone(&self.send_queue)));
        Stepper::start(driven, Arc::clone(&shared), Box::new(router), outlet, &self.limits);
        Ok((Handle { shared }, state))
    }

    /// Returns the stored state of `group`, which must not be running. Also sets `config.cluster` and
    /// `config.voters` to the values with which the group was created.
    fn stored<'a>(
        &self,
        store: &'a GroupStore,
        group: GroupId,
        config: &mut raft::Config,
    ) -> Result<impl DurableState<Cell, Entry<Operation>> + use<'a>, GroupError> {
        let stored = store.view(group).ok_or_else(|| GroupError::absent(store, group))?;
        if self.groups.get(group).is_some() {
            return Err(GroupError::Running(group));
        }
        let Some(Cell::Identity { owner, voters }) =
            DurableState::<Cell, Entry<Operation>>::cell(&stored, IDENTITY)?
        else {
            return Err(RecoverError::Inconsistent("a group has no identity").into());
        };
        config.cluster = owner.cluster;
        config.voters = voters;
        Ok(stored)
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.core.stop_cleanly();
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host")
            .field("id", &self.id())
            .field("groups", &self.groups().len())
            .finish_non_exhaustive()
    }
}
