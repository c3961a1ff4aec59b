//! The configuration of a node, and its start.

use core::fmt;
use core::marker::PhantomData;
use core::time::Duration;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};

use super::border::Border;
use super::keeper::{Keeper, Starter};
use super::link::Link;
use super::replica::Typed;
use super::saved::{LayoutFile, Saved};
use super::shared::{Shared, View};
use super::{Node, Running, Sharded, follow};
use crate::config::ConfigError;
use crate::driver::monitor::{Monitor, block_for};
use crate::driver::own_address::network_methods;
use crate::driver::runtime::{Tasks, random};
use crate::driver::service::{self, GroupError, Location};
use crate::driver::{NodeError, Runtime, StartError};
use crate::id::{ClusterId, NodeId};
use crate::internal::require;
use crate::internal::sharding::{Affiliation, Gate};
use crate::sharding::{Goals, Group, Layout, NodeInfo, Partitioning};

/// How long a failed start waits for its tasks on tokio.
const ABANDON_TIMEOUT: Duration = Duration::from_secs(1);

/// Everything that a node of a sharded service needs to start. See the [module](super).
#[derive(Debug)]
pub struct Setup {
    /// The configuration of each group, and the options of the driver, such as TLS.
    pub service: service::Setup,
    /// What the planner aims for. Those of the map's current leader count, so use the same on all nodes.
    pub goals: Goals,
    /// The intervals and timeouts. Use the same on all nodes.
    pub timing: Timing,
    domain: String,
}

/// The intervals and timeouts of a node, and the pace of its moves. Safety depends on none of them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Timing {
    /// How long a request is repeated; 10 s by default.
    pub request_timeout: Duration,
    /// The longest time between two heartbeats to the map; 250 ms by default. A call to a node is repeated after four intervals.
    pub heartbeat_interval: Duration,
    /// The silence after which a node is down, and its replicas are replaced; 30 s by default. A restart should take less.
    pub down_after: Duration,
    /// The time without progress after which a move is undone; 10 s by default. If its destination dies at the very
    /// end, the keys pause for about this long.
    pub stuck_after: Duration,
    /// How often a leader measures its shards, and checks whether the preferred leader can take over; 1 s by default.
    pub report_interval: Duration,
    /// How much a move copies in one step; 256 KiB by default. Keys pause while about two chunks are copied, at the next field's pace.
    pub chunk_bytes: u32,
    /// The most that one move copies in a second; 64 MiB by default.
    pub copy_bytes_per_second: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            request_timeout: Duration::from_secs(10),
            heartbeat_interval: Duration::from_millis(250),
            down_after: Duration::from_secs(30),
            stuck_after: Duration::from_secs(10),
            report_interval: Duration::from_secs(1),
            chunk_bytes: 256 << 10,
            copy_bytes_per_second: 64 << 20,
        }
    }
}

impl Timing {
    /// It doubles with each failure, so that retries do not add much to an overload.
    pub(super) fn attempt_timeout(&self, failures: u32) -> Duration {
        self.heartbeat_interval.saturating_mul(4 << failures.min(3))
    }

    fn validate(&self) -> Result<(), ConfigError> {
        let positive = [
            (!self.request_timeout.is_zero(), "timing.request_timeout"),
            (!self.heartbeat_interval.is_zero(), "timing.heartbeat_interval"),
            (!self.stuck_after.is_zero(), "timing.stuck_after"),
            (!self.report_interval.is_zero(), "timing.report_interval"),
            (self.chunk_bytes > 0, "timing.chunk_bytes"),
            (self.copy_bytes_per_second > 0, "timing.copy_bytes_per_second"),
        ];
        for (is_positive, field) in positive {
            require!(is_positive, field, "is 0, but must be greater");
        }
        let (down_after, least) = (self.down_after, self.heartbeat_interval.saturating_mul(8));
        require!(
            down_after >= least,
            "timing.down_after",
            "is {down_after:?}, but must be at least 8 heartbeat intervals, {least:?}"
        );
        Ok(())
    }
}

impl From<service::Setup> for Setup {
    fn from(service: service::Setup) -> Self {
        Self { service, goals: Goals::default(), timing: Timing::default(), domain: String::new() }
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
        Saved::path(directory.as_ref()).exists()
    }

    /// Creates the store in `directory`, once in the life of a node. A node that has lost its store must join under a new id.
    ///
    /// # Errors
    /// The setup is invalid, the directory is not empty, or the disk failed.
    pub fn create(&self, directory: impl AsRef<Path>) -> Result<(), StartError> {
        self.create_store(directory.as_ref())
    }

    fn create_store(&self, directory: &Path) -> Result<(), StartError> {
        let founders = self.service.config.raft.voters.to_vec();
        self.validate().map_err(StartError::Options)?;
        check_contact(&founders, &Layout::default(), self.service.nodes().len() == 1)
            .map_err(StartError::Options)?;
        self.service.create_host(directory)?;
        let saved = Saved {
            disk: random().max(1),
            founders,
            outdated: BTreeMap::new(),
            layout: Layout::default(),
            affiliation: Some(Affiliation::default()),
        };
        LayoutFile::open(directory).and_then(|file| file.write(&saved)).map_err(StartError::Store)
    }

    /// Opens the store in `directory`, and starts the node. Blocks while it reads the store. It needs no other node.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start<S: Sharded>(self, directory: impl AsRef<Path>) -> Result<Node<S>, StartError> {
        let prototype: S = self.service.empty_state().map_err(StartError::Options)?;
        let starter: Starter = Box::new(move |host, group| {
            let service = host.start_with(group, host.config().clone(), Group::new(prototype.empty()))?;
            Ok(Arc::new(Typed { service, prototype: Mutex::new(prototype.empty()) }))
        });
        Ok(Node(Arc::new(self.launch(directory.as_ref(), S::PARTITIONING, starter)?), PhantomData))
    }

    fn launch(
        self,
        directory: &Path,
        partitioning: Partitioning,
        starter: Starter,
    ) -> Result<Running, StartError> {
        self.validate().map_err(StartError::Options)?;
        let (options, nodes) = (&self.service.options, self.service.nodes().clone());
        let (me, runtime, message_bytes) =
            (options.identity.node, options.runtime.clone(), options.limits.message_bytes);
        let stop_timeout = options.limits.stop_timeout;
        let on_link_error = options.on_link_error.clone();
        let (is_lonely, Self { service, goals, timing, domain }) = (nodes.len() == 1, self);
        // A refusal comes before the host runs, so that no task has to end.
        let (host, (file, saved)) = service.start_host_after(directory, || {
            let file = LayoutFile::open(directory).map_err(StartError::Store)?;
            let saved = file.read().map_err(StartError::Store)?;
            check_saved(&saved, me, partitioning, is_lonely).map_err(StartError::Options)?;
            Ok((file, saved))
        })?;
        let fail = |error| {
            abandon(&host, &runtime);
            error
        };
        let (address, label) =
            nodes.get(&me).map(|it| (it.endpoint.to_string(), &*it.metadata)).unwrap_or_default();
        let is_founder = !saved.founders.is_empty();
        let gate = Gate::new(me, saved.disk, is_founder, saved.affiliation.unwrap_or_default());
        let border = Arc::new(Border::new(gate, on_link_error));
        let shared = Arc::new(Shared {
            me,
            info: NodeInfo::new(address).domain(domain).label(label).disk(saved.disk),
            was_member: saved.layout.node(me).is_some(),
            partitioning,
            goals,
            timing,
            link: Link::new(host.notes(Arc::clone(&border) as _), border, message_bytes, random()),
            host: host.clone(),
            executor: Arc::default(),
            router: Mutex::default(),
            view: Monitor::new(View::default()),
            seeds: nodes.iter().map(|(id, it)| (*id, it.endpoint.to_string().into())).collect(),
            contacts: Mutex::default(),
            replicas: Mutex::default(),
            map: Mutex::default(),
            office: Mutex::default(),
            routed: 0.into(),
            unfinished: 0.into(),
            stop_timeout,
            copied_bytes: 0.into(),
        });
        shared.adopt(saved.layout.clone().into());
        let mut running = Running { shared: Arc::clone(&shared), has_started: false };
        let keeper =
            Keeper::start(Arc::clone(&shared), starter, file, saved).map_err(|error| match error {
                GroupError::Start(error) => fail(error),
                error => fail(std::io::Error::other(error).into()),
            })?;
        spawn(&shared, &Runtime::Threads, "keeper", async move { keeper.run() }).map_err(fail)?;
        shared.executor.spawn(follow::serve_calls(Arc::clone(&shared)));
        shared.executor.spawn(follow::register(Arc::clone(&shared), is_founder));
        shared.executor.spawn(follow::follow(Arc::clone(&shared)));
        let (executor, own) = (Arc::clone(&shared.executor), runtime.clone());
        spawn(&shared, &runtime, "sharding", async move { executor.run(&own).await }).map_err(fail)?;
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
        self.timing.validate()
    }
}

/// Stops the host of a start that has failed, and waits until its directory is free.
fn abandon(host: &service::Host, runtime: &Runtime) {
    host.shutdown_now();
    // On tokio, the tasks of the host may need this very thread. They then end as soon as the caller yields.
    let patience = if matches!(runtime, Runtime::Threads) { Duration::MAX } else { ABANDON_TIMEOUT };
    block_for(patience, host.join_async());
}

fn check_contact(founders: &[NodeId], layout: &Layout, is_lonely: bool) -> Result<(), ConfigError> {
    let has_contact = !is_lonely || !founders.is_empty() || layout.nodes().next().is_some();
    require!(
        has_contact,
        "nodes",
        "names only this node: add the id and the address of a running node to join it"
    );
    Ok(())
}

fn check_saved(
    saved: &Saved,
    me: NodeId,
    partitioning: Partitioning,
    is_lonely: bool,
) -> Result<(), ConfigError> {
    let (layout, found) = (&saved.layout, saved.layout.partitioning());
    require!(!layout.is_removed(me), "me", "is {me}, which has left the cluster: join under a new id");
    require!(
        layout.shard_count() == 0 || found == partitioning,
        "PARTITIONING",
        "is {partitioning:?}, but the cluster has {found:?}: start the state machine that founded it"
    );
    check_contact(&saved.founders, layout, is_lonely)
}

/// Starts a task that the node cannot do without.
fn spawn(
    shared: &Arc<Shared>,
    runtime: &Runtime,
    role: &'static str,
    work: impl Future<Output = ()> + Send + 'static,
) -> Result<(), StartError> {
    shared.view.change(|view| view.tasks += 1);
    let vital = Vital(Arc::clone(shared), role);
    let work = async move {
        let _vital = vital;
        work.await;
    };
    Ok(Tasks::new(runtime.clone(), |_| {}).spawn(format!("{}-{role}", shared.me), None, work)?)
}

/// Stops the node when its task returns, panics or is cancelled.
struct Vital(Arc<Shared>, &'static str);

impl Drop for Vital {
    fn drop(&mut self) {
        self.0.stop(std::thread::panicking().then_some(NodeError::Panicked(self.1)));
        self.0.view.change(|view| view.tasks -= 1);
    }
}
