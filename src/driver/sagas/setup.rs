//! The configuration of a store of sagas. Opens the store, and starts the node.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};

use super::definition::{Catalog, Defined, Format};
use super::router::{Requests, Router};
use super::workers::Workers;
use super::{Error, Fallback, Node, Saga, Sagas};
use crate::config::{ConfigError, Member};
use crate::driver::adapter::opening::IfMissing;
use crate::driver::adapter::own_address::{OwnAddress, network_methods};
use crate::driver::event_loop::Driven;
use crate::driver::event_loop::drain::Drain;
use crate::driver::event_loop::error::{NodeError, RequestError, StartError};
use crate::driver::event_loop::health::NodeHealth;
use crate::driver::event_loop::node::{Handle, launch};
use crate::driver::network::options::Options;
use crate::driver::runtime::random;
use crate::driver::service::{Location, cluster::Watched};
use crate::driver::store::wal_store::WalStore;
use crate::driver::store::{Store, StoreError};
use crate::durable::{Identity, Recover};
use crate::id::{ClusterId, NodeId};
use crate::internal::gateway::{self, Gateway, Submission};
use crate::internal::saga::sagas_per_block;
use crate::internal::versions::{ARCHIVE_LEVEL, CHILDREN_LEVEL};
use crate::saga::workflow::{Config, Engine, Request};
use crate::wire::Encoding;

pub(super) type Disk<V, E> = WalStore<V, E>;

/// The identity that is written into a store that is not replicated. No other kind of store uses it, so
/// opening a directory that holds something else fails.
pub(super) const LOCAL: Identity =
    Identity { cluster: ClusterId(u64::from_be_bytes(*b"\0\0\0sagas")), node: NodeId(0) };

/// The most bytes that the names of fields and variants may add to a value.
const NAME_BYTES: usize = 16 << 10;

/// The free disk space that a store without replicas needs before it retries calls that a crash interrupted
/// (see `require_room`). It is enough for several blocks of the archive.
const MIN_FREE_BYTES: u64 = 1 << 20;

/// Everything that [`Sagas`] needs to start.
///
/// # Limits and defaults
/// [`Config::new`] has the others.
///
/// | setting | default | meaning |
/// |---|---|---|
/// | `policy.timeout` | 60 s | the time for one call |
/// | `policy.backoff`, `max_backoff` | 100 ms, 30 s | the pause doubles between these, less a jitter of up to half |
/// | `policy.max_attempts`, `max_undo_attempts` | 300 each | attempts of a step, and of its compensation |
/// | `config.max_sagas` | 1,000,000; replicated 100,000 | sagas outside the archive |
/// | `options.limits.stop_timeout` | 5 s | a graceful stop |
/// | fixed | 64 steps; 1,024 bytes of a key; 256 bytes of a name or an error | |
///
/// # Limits on three nodes
///
/// | setting of `Setup` | default | note |
/// |---|---|---|
/// | `options.limits.requests` | 4,096 | at each node; 256 of them, or 4 MiB, travel to the leader at a time |
/// | `config.max_sagas` | 100,000 | outside the archive; one directory allows a million |
/// | `raft.election_timeout` | 1 to 2 s | a new leader reads those sagas in one step, so raise it with `max_sagas`, and for sagas with many items |
/// | `raft.max_uncommitted_bytes` | 64 MiB | the bytes that wait for replication; then `Busy` |
///
/// The sagas that wait for a failed service count against `max_sagas`, which all definitions share. At 100 starts a second they reach the default
/// in 17 minutes, and every further start then fails with `Full`. So raise the limit to your rate times the longest outage.
#[derive(Debug)]
pub struct Setup {
    /// The retention and the limits. Its plans and its cluster are set for you. Use the same limits on all replicas.
    pub config: Config,
    /// The runtime and the limits of the driver. Asynchronous steps run on this runtime if it is tokio, and otherwise on the one
    /// that starts the node.
    pub options: Options,
    /// The format of new inputs, results and signals. Stored values are read in the format that they have.
    ///
    /// The default is [`Encoding::Adaptive`]. A replicated store writes postcard in its place until all nodes support it.
    ///
    /// By default a value is stored as CBOR, with the names of its fields. So fields may be reordered, or added with a default.
    /// There are three exceptions:
    /// - A value that CBOR cannot hold, or would enlarge by over 16 KiB (11 KiB on replicas), is stored as postcard with a
    ///   checksum. After a change of its fields or variants it is unreadable, and pauses its saga.
    /// - Inside a type with serde's `tag`, `untagged` or `flatten`, store an `IpAddr` or a `Uuid` as a `String`. serde writes
    ///   their binary form there but reads their text form, so such a value is refused.
    /// - `Encoding::Checked` equals `Adaptive`, which falls back to it.
    /// - `Encoding::Postcard` stores neither names nor a checksum, so a changed type may be read as other values.
    ///
    /// Names and checksums do not count against `config.max_saga_bytes`.
    pub encoding: Encoding,
    /// As [`Member::max_level`](crate::on_raft::Member::max_level). At 0, a replicated store remains readable for releases without
    /// levels. Below 2, only its leader accepts requests, and no store, replicated or not, moves ended sagas to its archive.
    /// Below 3, no saga starts a [child](Saga::child).
    pub max_level: u8,
    /// The timeouts and limits of Raft, once the setup is [replicated](Self::replicated).
    pub raft: Option<crate::raft::Config>,
    /// How long a request to a replicated store waits for a leader, and then again for the reply of another node. The default is 5 s. It does not
    /// limit the wait for the end of a saga.
    pub request_timeout: core::time::Duration,
    /// Whether a node that does not lead forwards its requests, which is the default. Otherwise they fail at once with
    /// [`Error::NotLeader`].
    pub(super) forwards_requests: bool,
    /// Whether the leader [hands over](Self::replicated) when a step fails in several sagas, which is the default. Turn it off if all
    /// nodes share one route to your services, or if a long step must not be repeated. An operator can still move the leadership.
    pub yields_leadership: bool,
    pub(super) nodes: std::collections::BTreeMap<NodeId, Location>,
    pub(super) is_joining: bool,
    pub(super) own: OwnAddress,
    definitions: Vec<Defined>,
}

impl Default for Setup {
    fn default() -> Self {
        Self::new()
    }
}

impl Setup {
    /// The defaults: one directory, no socket, and no definition yet.
    #[must_use]
    pub fn new() -> Self {
        Self {
            config: Config::new(LOCAL.cluster, Vec::new(), random()),
            options: Options::new(LOCAL),
            encoding: Encoding::Adaptive,
            max_level: u8::MAX,
            raft: None,
            request_timeout: core::time::Duration::from_secs(5),
            forwards_requests: true,
            yields_leadership: true,
            nodes: std::collections::BTreeMap::new(),
            is_joining: false,
            own: OwnAddress::new(None),
            definitions: Vec::new(),
        }
    }

    network_methods!();

    /// With `false`, a node that does not lead fails each request with [`Error::NotLeader`], as it does below
    /// level 2. This is for tests.
    #[cfg(feature = "check")]
    pub const fn set_forwards_requests(&mut self, value: bool) {
        self.forwards_requests = value;
    }

    /// Registers a definition, and its [children](Saga::child). Register each version that has sagas in progress.
    #[must_use]
    pub fn with<I>(mut self, saga: &Saga<I>) -> Self {
        self.definitions.push(saga.defined.clone());
        self
    }

    /// Creates the store in `directory`, once in the life of a node. A replica that has lost its store cannot rejoin with a new one:
    /// its requests fail with `Error::NotRegistered`. Replace it by a joining node with a new id.
    ///
    /// # Errors
    /// The setup is invalid, the directory is not empty, or the disk failed.
    pub fn create(&self, directory: impl AsRef<Path>) -> Result<(), StartError> {
        self.create_store(directory.as_ref())
    }

    fn create_store(&self, directory: &Path) -> Result<(), StartError> {
        let identity = self.options.identity;
        let config = self.catalog().map_err(StartError::Options)?.config;
        if let Some(member) =
            self.replica(&config, self.options.limits.requests).map_err(StartError::Options)?
        {
            let first = member.raft.identity_record::<()>();
            return Disk::create(directory, identity, &[first]).map_err(StartError::Store);
        }
        Disk::<(), ()>::create(directory, identity, &[]).map_err(StartError::Store)
    }

    /// Opens the store in `directory`, and resumes its sagas. Blocks while it reads the store. It never [creates](Self::create) one.
    ///
    /// A full disk would cause a crash loop, which uses up `config.max_restarts`. So a store in one directory refuses to open
    /// with interrupted steps while less than 1 MiB is free. A replica does start on a full disk. If all nodes then crash again
    /// and again, each new leader counts a restart for the running steps.
    ///
    /// # Errors
    /// A definition or a limit is invalid, the store is missing or open in another process, or the disk failed.
    pub fn start(self, directory: impl AsRef<Path>) -> Result<Sagas, StartError> {
        self.launch(directory.as_ref(), IfMissing::Refuse)
    }

    /// As [`start`](Self::start), but creates a missing store, unless the setup is replicated. So on a volume that is not mounted, it
    /// resumes no saga, and runs a repeated key again.
    ///
    /// # Errors
    /// As `start`.
    pub fn open(self, directory: impl AsRef<Path>) -> Result<Sagas, StartError> {
        self.launch(directory.as_ref(), IfMissing::Create)
    }

    /// Opens the store and starts the node. It is deliberately not generic, so that the engine and the driver
    /// are compiled once in this crate and not again in each user's crate.
    fn launch(mut self, directory: &Path, if_missing: IfMissing) -> Result<Sagas, StartError> {
        let identity = self.options.identity;
        let catalog = Arc::new(self.catalog().map_err(StartError::Options)?);
        let workers = Workers::start(Arc::clone(&catalog), &self.options.runtime)?;
        // Make the event loop's inbox unbounded, because it must never reject the answer to a call. It cannot
        // grow without limit: `Requests` enforces the configured limit on callers, and `max_calls` bounds the
        // answers.
        let max_requests = core::mem::replace(&mut self.options.limits.requests, usize::MAX).max(1);
        let config = Arc::clone(&catalog.config);
        let requests = Arc::new(Requests::new(catalog, max_requests));
        let router = Router::new(Arc::clone(&requests), Arc::clone(&workers), &self.options);
        // Running steps get four fifths of the stop timeout. The rest is for committing their results and
        // transferring the leadership.
        let drain_time = self.options.limits.stop_timeout / 5 * 4;
        if let Some(member) = self.replica(&config, max_requests).map_err(StartError::Options)? {
            let (running, cluster) = self.launch_replica(directory, member, router, drain_time)?;
            return Ok(Node { cluster, running, requests, workers, drain_time }.into_handle());
        }
        if let Some(socket) = self.own.listen_on {
            let problem =
                format!("is {socket}, but the store has no other nodes: remove it, or call `replicated`");
            return Err(StartError::Options(ConfigError { field: "listen_on", problem }));
        }
        let create = || Disk::<(), ()>::create(directory, identity, &[]);
        let store = if_missing.open(|| Disk::open(directory, identity), create).map_err(StartError::Store)?;
        let engine = Engine::recover(Member { me: identity.node, config }, &store, 0)?;
        require_room(&engine, store.free_bytes()).map_err(StartError::Store)?;
        let cluster = router.monitor.handle();
        let handle = launch(self.options, engine, store, router)?;
        let node = Node {
            cluster: cluster.attach_alone(&handle),
            running: Running::Local(handle),
            requests,
            workers,
            drain_time,
        };
        Ok(node.into_handle())
    }

    pub(super) fn catalog(&self) -> Result<Catalog, ConfigError> {
        let mut config = self.config.clone();
        config.cluster = self.options.identity.cluster;
        let definitions = Defined::with_children(&self.definitions)?;
        config.plans = definitions.iter().map(Defined::plan).collect::<Result<_, _>>()?;
        crate::internal::saga::set_adaptive_values(&mut config);
        // A store without replicas has no feature level to negotiate. So apply `max_level` by turning the
        // archive off, which keeps the store readable for older releases.
        if self.raft.is_none() && self.max_level < ARCHIVE_LEVEL {
            *sagas_per_block(&mut config) = 0;
        }
        if let Some(parent) = definitions.iter().find(|defined| defined.children().next().is_some()) {
            crate::internal::require!(
                self.raft.is_some() || self.max_level >= CHILDREN_LEVEL,
                "max_level",
                "is {}, but the children of {:?} need {CHILDREN_LEVEL}: raise it",
                self.max_level,
                parent.name
            );
        }
        let per_block = sagas_per_block(&mut config);
        if *per_block > 0 {
            *per_block = crate::driver::runtime::size("sagas.sagas_per_block", *per_block, &[1, 2]);
        }
        config.validate()?;
        let awaits_level =
            self.raft.is_some() && matches!(self.encoding, Encoding::Adaptive | Encoding::Checked);
        Ok(Catalog {
            format: Mutex::new(if awaits_level { Format::Unknown } else { Format::Configured }),
            config: Arc::new(config),
            definitions,
            encoding: self.encoding,
            name_bytes: self.name_bytes(),
            runs_sagas: true,
        })
    }

    /// The most bytes that field and variant names may add to one value. Names do not count against
    /// `max_saga_bytes`, but a whole saga must still fit into one Raft command. So on a replica we divide the
    /// spare space among the input and up to `MAX_STEPS` results.
    fn name_bytes(&self) -> usize {
        let wanted = self.config.max_saga_bytes.min(NAME_BYTES);
        if let Some(raft) = &self.raft {
            let spare = raft.max_command_bytes.saturating_sub(self.needed_command_bytes());
            return wanted.min(spare.saturating_add(NAME_BYTES) / (crate::saga::MAX_STEPS + 1));
        }
        wanted
    }
}

/// Refuses to start if calls were interrupted and the disk is almost full. Small records may still fit into
/// the store's existing files, so each start would record a restart for those calls and then fail on a larger
/// write. A supervisor that restarts the process would use up `max_restarts` within seconds.
fn require_room(engine: &Engine, free_bytes: Option<u64>) -> Result<(), StoreError> {
    let Some(free_bytes) = free_bytes.filter(|bytes| *bytes < MIN_FREE_BYTES) else { return Ok(()) };
    if engine.sagas().flat_map(|saga| &saga.steps).all(|step| step.running.is_none()) {
        return Ok(());
    }
    let kind = io::ErrorKind::StorageFull;
    let problem = format!("{kind}: {free_bytes} bytes are free, but {MIN_FREE_BYTES} are needed");
    let cause = Arc::new(io::Error::new(kind, problem));
    Err(StoreError::Io { doing: "resuming interrupted steps", cause })
}

/// The handle of the running event loop, whose machine is either a plain engine or a replica's gateway.
pub(super) enum Running {
    Local(Handle<Engine>),
    Replicated(Handle<Watched<Gateway>>),
}

impl Running {
    /// Sends a caller's request to the event loop. Only a replica uses `awaits`, which says that the caller
    /// also waits for the saga to end, and `fallback`.
    pub(super) fn submit(&self, request: Request, awaits: bool, fallback: Fallback) -> Result<(), Error> {
        match self {
            Self::Local(handle) => send(handle, request),
            Self::Replicated(handle) => {
                send(handle, gateway::Request::Submit(Submission { request, awaits, fallback }))
            }
        }
    }

    /// Begins a graceful stop. `drain` is the command that tells the engine to make no new calls and to
    /// finish the running ones.
    pub(super) fn stop(&self, drain: Request) -> Result<(), Error> {
        match self {
            Self::Local(handle) => send(handle, drain),
            Self::Replicated(handle) => send(handle, gateway::Request::Stop(drain)),
        }
    }

    pub(super) fn drain(&self) -> &Arc<Drain> {
        match self {
            Self::Local(handle) => handle.drain(),
            Self::Replicated(handle) => handle.drain(),
        }
    }

    pub(super) fn health(&self) -> NodeHealth {
        match self {
            Self::Local(handle) => handle.health(),
            Self::Replicated(handle) => handle.health(),
        }
    }

    pub(super) async fn join(&self) -> Result<(), NodeError> {
        match self {
            Self::Local(handle) => handle.join_async().await,
            Self::Replicated(handle) => handle.join_async().await,
        }
    }
}

fn send<M: Driven>(handle: &Handle<M>, request: M::Request) -> Result<(), Error> {
    handle
        .request(request)
        .map_err(|error| if matches!(error, RequestError::Full(_)) { Error::Busy } else { Error::Stopped })
}
