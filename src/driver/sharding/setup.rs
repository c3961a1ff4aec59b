//! The configuration of a node, and its start.

use core::any::Any;
use core::fmt;
use core::marker::PhantomData;
use core::time::Duration;
use std::path::Path;
use std::sync::{Arc, Mutex};

use super::gate::SharedGate;
use super::keeper::{Chores, Starter};
use super::link::Link;
use super::replica::Typed;
use super::saved::LayoutFile;
use super::shared::{Shared, View};
use super::windows::WatchedWindows;
use super::{Node, Running, Sharded, Timing, follow};
use crate::config::ConfigError;
use crate::driver::adapter::own_address::network_methods;
use crate::driver::event_loop::error::{NodeError, StartError};
use crate::driver::runtime::monitor::{Monitor, block_for};
use crate::driver::runtime::{Executor, OnDrop, Runtime, Tasks, catching, random};
use crate::driver::service::tenancy::Tenancy;
use crate::driver::service::{self, BudgetRules, Location, Tenants};
use crate::driver::store::StoreError;
use crate::driver::store::wal_store::GroupStore;
use crate::id::{ClusterId, NodeId};
use crate::internal::require;
use crate::internal::sharding::{
    BriefingCopy, Checkup, Contacts, Keeper, Profile, RouteWindows, Saved, validate_timing,
};
use crate::sharding::{Goals, Group, Layout, MAP, NodeInfo, Partitioning};

/// On tokio, how long a failed start waits for the host's tasks to exit.
const ABANDON_TIMEOUT: Duration = Duration::from_secs(1);

/// The minimum for `max_node_bytes`. A store frees space only in whole files of a few mebibytes, so a smaller
/// budget would not work.
const NODE_BYTES_MIN: u64 = 16 << 20;

/// Everything that a node of a sharded service needs to start. See the [module](super).
///
/// # Limits and defaults
///
/// | setting | default | change it with |
/// |---|---|---|
/// | delay before a repair | 5 minutes | `kv shards repair-delay`, `Timing::down_after` |
/// | time until a node is silent | 6 heartbeats of 250 ms | `Timing::heartbeat_interval` |
/// | time until a disk counts as hung | 14 s | `Timing::stuck_after`, plus 4 s |
/// | probation, in which a node that has failed gets no shards | at most 30 s | three times `Timing::stuck_after` |
/// | pace of one move, and of a restore | 64 MiB a second | `Timing::copy_bytes_per_second` |
/// | budget of a node | its volume | `Setup::max_node_bytes`, at least 16 MiB |
/// | reserve | a quarter of the budget, at most 1 GiB | |
/// | backups at the same time | 4; a further one may fail | |
#[derive(Debug)]
pub struct Setup {
    /// The configuration of each group, and the options of the driver, such as TLS.
    pub service: service::Setup,
    /// What the planner aims for. Those of the map's current leader count, so use the same on all nodes.
    pub goals: Goals,
    /// The intervals and timeouts. Use the same on all nodes.
    pub timing: Timing,
    /// The disk budget of this node, for all of its groups together. By default it is the size of the volume, less what other
    /// programs use. Data may take somewhat less than half of it.
    ///
    /// Disks may differ in size. Balancing fills no node beyond three quarters of its budget; a repair may fill it.
    ///
    /// After deletions, a full node saves a snapshot early. It saves one more half a minute later. After that, space returns only as
    /// writes cause snapshots.
    pub max_node_bytes: Option<u64>,
    domain: String,
    is_restoring: bool,
}

impl From<service::Setup> for Setup {
    fn from(service: service::Setup) -> Self {
        Self {
            service,
            goals: Goals::default(),
            timing: Timing::default(),
            max_node_bytes: None,
            domain: String::new(),
            is_restoring: false,
        }
    }
}

impl Setup {
    /// The defaults for node `me`. `nodes` are the founders of the cluster, including `me`, as for [`service::Setup::new`]. The
    /// [`metadata`](Location::metadata) of `me` becomes its [label](super::Moved::label).
    ///
    /// A node remembers the addresses of all others, so later starts need only its own.
    #[must_use]
    pub fn new(
        cluster: ClusterId,
        me: NodeId,
        nodes: impl IntoIterator<Item = (NodeId, impl TryInto<Location, Error: fmt::Display>)>,
    ) -> Self {
        service::Setup::new(cluster, me, nodes).into()
    }

    /// For a node that joins a running cluster under a new id. Its `nodes` are itself and any running node. It adds itself, and
    /// then receives its share of the shards. Only [`create`](Self::create) needs this.
    #[must_use]
    pub fn joining(self) -> Self {
        Self { service: self.service.joining(), ..self }
    }

    /// For each founder of a cluster that will be [restored](Node::restore) from a backup. Its keys are then unavailable until they
    /// are restored, instead of empty. [`start`](Self::start) needs this until the cluster is founded, and ignores it afterwards.
    #[must_use]
    pub fn restoring(self) -> Self {
        Self { is_restoring: true, ..self }
    }

    /// Sets the failure domain of this node, such as its rack. By default each node is a domain of its own.
    #[must_use]
    pub fn in_domain(self, domain: impl Into<String>) -> Self {
        Self { domain: domain.into(), ..self }
    }

    network_methods!(service);

    /// As [`service::Setup::with_state`], for every group.
    #[must_use]
    pub fn with_state<S: Sharded>(self, prototype: S) -> Self {
        Self { service: self.service.with_state(prototype), ..self }
    }

    /// Whether `directory` belongs to a node of a sharded service.
    #[must_use]
    pub fn exists(directory: impl AsRef<Path>) -> bool {
        crate::driver::runtime::files::exists(&LayoutFile::path(directory.as_ref()))
    }

    /// The layout that the node in `directory` has saved last. It may be of any age.
    ///
    /// # Errors
    /// The file is missing or damaged, so the node cannot start.
    pub fn saved_layout(directory: impl AsRef<Path>) -> Result<Layout, StoreError> {
        Ok(LayoutFile::open(directory.as_ref())?.read()?.layout)
    }

    /// Creates the store in `directory`, once in the life of a node. A node that has lost its store must join under a new id.
    ///
    /// # Errors
    /// The setup is invalid, the directory is not empty, or the disk failed.
    pub fn create(&self, directory: impl AsRef<Path>) -> Result<(), StartError> {
        self.create_store(directory.as_ref())
    }

    fn create_store(&self, directory: &Path) -> Result<(), StartError> {
        let saved = Saved::new(random(), self.service.config.raft.voters.to_vec());
        self.validate().map_err(StartError::Options)?;
        saved.check_contact(self.service.nodes().len() == 1).map_err(StartError::Options)?;
        match self.service.create_host(directory) {
            Err(StartError::Store(StoreError::Exists { .. })) if self.is_half_created(directory) => {}
            created => created?,
        }
        LayoutFile::open(directory).and_then(|file| file.write(&saved)).map_err(StartError::Store)
    }

    /// Whether an earlier `create` was interrupted after it had created the store, but before it wrote the
    /// file `layout`. A node cannot start without that file, so such a store has never held a group. If it
    /// has, the file was lost instead, and we must not replace it.
    fn is_half_created(&self, directory: &Path) -> bool {
        matches!(Self::saved_layout(directory), Err(StoreError::Missing { .. }))
            && GroupStore::open(directory, self.service.options.identity).is_ok_and(|store| store.is_unused())
    }

    /// Opens the store in `directory`, and starts the node. Blocks while it reads the store. It needs no other node.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start<S: Sharded>(self, directory: impl AsRef<Path>) -> Result<Node<S>, StartError> {
        let prototype: S = self.service.empty_state().map_err(StartError::Options)?;
        let empty = Box::new(prototype.empty());
        let starter: Starter = Box::new(move |host, group| {
            let service = host.start_with(group, host.config().clone(), Group::new(prototype.empty()))?;
            Ok(Arc::new(Typed { service, host: host.clone(), prototype: Mutex::new(prototype.empty()) }))
        });
        Ok(Node(
            Arc::new(self.launch(directory.as_ref(), S::PARTITIONING, S::APPLICATION, starter, empty)?),
            PhantomData,
        ))
    }

    fn launch(
        self,
        directory: &Path,
        partitioning: Partitioning,
        application: &'static str,
        starter: Starter,
        prototype: Box<dyn Any + Send>,
    ) -> Result<Running, StartError> {
        self.validate().map_err(StartError::Options)?;
        let (options, nodes) = (&self.service.options, self.service.nodes().clone());
        let (me, runtime, message_bytes) =
            (options.identity.node, options.runtime.clone(), options.limits.message_bytes);
        let stop_timeout = options.limits.stop_timeout;
        let on_link_error = options.on_link_error.clone();
        let is_lonely = nodes.len() == 1;
        let Self { service, goals, timing, max_node_bytes, domain, is_restoring } = self;
        let rules = BudgetRules { max_bytes: max_node_bytes, exempt: Some(MAP) };
        // Check the saved layout before the host starts its tasks, so that there is nothing to shut down if
        // the check fails.
        let (host, (file, saved)) =
            service.start_host_after(directory, rules, Tenants::WholeDirectory, || {
                let tenancy = Tenancy::check(directory, application).map_err(StartError::Store)?;
                let file = LayoutFile::open(directory).map_err(StartError::Store)?;
                let saved = file.read().map_err(StartError::Store)?;
                saved.check(me, partitioning, is_lonely).map_err(StartError::Options)?;
                tenancy.record().map_err(StartError::Store)?;
                Ok((file, saved))
            })?;
        let fail = |error| {
            abandon(&host, &runtime);
            error
        };
        let (address, label) =
            nodes.get(&me).map(|it| (it.endpoint.to_string(), &*it.metadata)).unwrap_or_default();
        let seeds = nodes.iter().map(|(id, it)| (*id, it.endpoint.to_string().into())).collect();
        let info = NodeInfo::new(address).domain(domain).label(label);
        let gate = Arc::new(SharedGate::new(saved.gate(me), on_link_error));
        let executor = Executor::new(&runtime);
        let contacts = Contacts::new(me, nodes.keys().copied());
        let core = RouteWindows::new(&timing, host.config());
        let shared = Arc::new(Shared {
            profile: Profile::new(me, info, partitioning, seeds, &saved),
            goals,
            timing,
            link: Link::new(host.notes(Arc::clone(&gate) as _), gate, message_bytes),
            host: host.clone(),
            checkup: Mutex::new(Checkup::new(executor.now())),
            briefing: Mutex::new(BriefingCopy::new(saved.founders.len())),
            executor,
            is_restoring,
            prototype: Mutex::new(prototype),
            captures: Mutex::default(),
            router: Mutex::default(),
            view: Monitor::new(View::default()),
            contacts: Mutex::new(contacts),
            replicas: Mutex::default(),
            map: Mutex::default(),
            office: Mutex::default(),
            windows: Mutex::new(WatchedWindows { core, wakers: [].into() }),
            unfinished: 0.into(),
            stop_timeout,
            copied_bytes: 0.into(),
        });
        shared.adopt(saved.layout.clone().into());
        let mut running = Running { shared: Arc::clone(&shared), has_started: false };
        let keeper = Keeper::new(&shared.profile, saved);
        let chores = Chores { shared: Arc::clone(&shared), starter, file, keeper };
        chores.start().map_err(fail)?;
        spawn_tasks(&shared, &runtime, chores).map_err(fail)?;
        running.has_started = true;
        Ok(running)
    }

    fn validate(&self) -> Result<(), ConfigError> {
        self.service.validate()?;
        require!(self.goals.replicas > 0, "goals.replicas", "is 0, but must be greater");
        let own = self.service.nodes().get(&self.service.options.identity.node).map(|it| &it.endpoint);
        if let Some(own) = own {
            require!(
                !own.is_wildcard() && own.port() > 0,
                "nodes",
                "has {own} for this node: name an address that the others can reach, and use listen_on"
            );
        }
        let commands = (self.service.config.raft.max_command_bytes as u64).saturating_mul(8);
        let least = commands.max(NODE_BYTES_MIN);
        let budget = self.max_node_bytes.unwrap_or(least);
        require!(budget >= least, "max_node_bytes", "is {budget}, but must be at least {least}");
        validate_timing(&self.timing)
    }
}

/// Stops the host after a failed start, and waits until it has released its directory.
fn abandon(host: &service::Host, runtime: &Runtime) {
    host.shutdown_now();
    // On tokio, the host's tasks may need the thread that we are blocking, so wait only briefly. In that case
    // they exit as soon as the caller yields.
    let patience = if matches!(runtime, Runtime::Threads) { Duration::MAX } else { ABANDON_TIMEOUT };
    block_for(patience, host.join_async());
}

fn spawn_tasks(shared: &Arc<Shared>, runtime: &Runtime, chores: Chores) -> Result<(), StartError> {
    spawn(shared, &Runtime::Threads, "keeper", async move { chores.run() })?;
    shared.executor.spawn(follow::serve_calls(Arc::clone(shared)));
    shared.executor.spawn(follow::register(Arc::clone(shared)));
    shared.executor.spawn(follow::follow(Arc::clone(shared)));
    shared.executor.spawn(follow::report(Arc::clone(shared)));
    spawn(shared, runtime, "sharding", shared.executor.run())
}

/// Spawns an essential task. The whole node stops when that task ends.
fn spawn(
    shared: &Arc<Shared>,
    runtime: &Runtime,
    role: &'static str,
    work: impl Future<Output = ()> + Send + 'static,
) -> Result<(), StartError> {
    shared.view.change(|view| view.tasks += 1);
    let name = format!("{}-{role}", shared.profile.id);
    let node = Arc::clone(shared);
    // Use a drop guard, so that the node also stops if the task panics or is cancelled.
    let vital = OnDrop(move || {
        node.stop(None);
        node.view.change(|view| view.tasks -= 1);
    });
    let node = Arc::clone(shared);
    let work = async move {
        let _vital = vital;
        node.stop(catching(work).await.err().map(|_| NodeError::Panicked(role)));
    };
    Ok(Tasks::new(runtime.clone(), |_| {}).spawn(name, None, work)?)
}
