//! The configuration of a store of sagas. Opens the store, and starts the node.

use std::path::Path;
use std::sync::{Arc, Mutex};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::definition::{Catalog, Defined, Format};
use super::router::{Requests, Router};
use super::workers::Workers;
use super::{Error, Node, Saga, Sagas};
use crate::config::{ConfigError, Member};
use crate::driver::drain::Drain;
use crate::driver::node::launch;
use crate::driver::own_address::{OwnAddress, network_methods};
use crate::driver::runtime::random;
#[cfg(feature = "raft")]
use crate::driver::service::{Location, transport};
use crate::driver::stepper::Application;
use crate::driver::{
    Driven, Handle, NodeError, NodeHealth, Options, RequestError, StartError, StoreError, WalStore,
};
use crate::durable::{Identity, Recover};
use crate::id::{ClusterId, NodeId};
use crate::saga::workflow::{Config, Engine, Request};
use crate::wire::Encoding;
#[cfg(feature = "raft")]
use crate::{on_raft, raft, saga_on_raft::EngineOnRaft};

type Disk<V, E> = WalStore<V, E>;

/// The owner of a store that is not replicated. No other kind of store has it, so a wrong directory is refused.
const LOCAL: Identity = Identity { cluster: ClusterId(u64::from_be_bytes(*b"\0\0\0sagas")), node: NodeId(0) };

/// The most bytes that the names of fields and variants may add to a value.
const NAME_BYTES: usize = 16 << 10;

/// Everything that [`Sagas`] needs to start.
#[derive(Debug)]
pub struct Setup {
    /// The retention and the limits. Its plans and its cluster are set for you. Use the same limits on all replicas.
    pub config: Config,
    /// The runtime and the limits of the driver. Asynchronous steps run on this runtime if it is tokio, and otherwise on the one
    /// that calls [`open`](Self::open).
    pub options: Options,
    /// The format of new inputs, results and signals. Stored values are read in the format that they have.
    ///
    /// The default is [`Encoding::Adaptive`]. A replicated store writes postcard in its place until all nodes support it.
    pub encoding: Encoding,
    /// As [`on_raft::Member::max_level`]. At 0, a replicated store remains readable for releases without levels.
    #[cfg(feature = "raft")]
    pub max_level: u8,
    /// The timeouts and limits of Raft, once the setup is [replicated](Self::replicated).
    #[cfg(feature = "raft")]
    pub raft: Option<raft::Config>,
    own: OwnAddress,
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
            #[cfg(feature = "raft")]
            max_level: u8::MAX,
            #[cfg(feature = "raft")]
            raft: None,
            own: OwnAddress::new(None),
            definitions: Vec::new(),
        }
    }

    network_methods!();

    /// Registers a definition. Register each version that has sagas in progress.
    #[must_use]
    pub fn with<I>(mut self, saga: &Saga<I>) -> Self {
        self.definitions.push(saga.defined.clone());
        self
    }

    /// Opens the store in `directory`, and resumes its sagas. Blocks while it reads the store. Unless the setup is replicated, it
    /// creates the store if there is none.
    ///
    /// # Errors
    /// A definition or a limit is invalid, another process has the store open, or the disk failed.
    pub fn open(self, directory: impl AsRef<Path>) -> Result<Sagas, StartError> {
        self.launch(directory.as_ref())
    }

    /// Has no type parameter, so the engine and its driver are compiled here and not in each program.
    fn launch(mut self, directory: &Path) -> Result<Sagas, StartError> {
        let identity = self.options.identity;
        let catalog = Arc::new(self.catalog().map_err(StartError::Options)?);
        let workers = Workers::start(Arc::clone(&catalog), &self.options.runtime)?;
        // The table of requests and `max_calls` bound the inbox, which must never refuse the answer to a call.
        let max_requests = core::mem::replace(&mut self.options.limits.requests, usize::MAX).max(1);
        let config = Arc::clone(&catalog.config);
        let requests = Arc::new(Requests::new(catalog, max_requests));
        let router = Router::new(Arc::clone(&requests), Arc::clone(&workers));
        #[cfg(feature = "raft")]
        if let Some(member) = self.replica(&config, max_requests).map_err(StartError::Options)? {
            self.own.listen(&mut self.options)?;
            let running = Running::Replicated(run(self.options, member, open(directory, identity)?, router)?);
            return Ok(Sagas(Arc::new(Node { running, requests, workers })));
        }
        if let Some(socket) = self.own.listen_on {
            let problem =
                format!("is {socket}, but the store has no other nodes: remove it, or call `replicated`");
            return Err(StartError::Options(ConfigError { field: "listen_on", problem }));
        }
        let store = match open(directory, identity) {
            Err(StartError::Store(StoreError::Missing { .. })) => {
                Disk::<(), ()>::create(directory, identity, &[]).map_err(StartError::Store)?;
                open(directory, identity)
            }
            opened => opened,
        };
        let running =
            Running::Local(run(self.options, Member { me: identity.node, config }, store?, router)?);
        Ok(Sagas(Arc::new(Node { running, requests, workers })))
    }

    fn catalog(&self) -> Result<Catalog, ConfigError> {
        let mut config = self.config.clone();
        config.cluster = self.options.identity.cluster;
        config.plans = self.definitions.iter().map(Defined::plan).collect::<Result<_, _>>()?;
        crate::internal::saga::set_adaptive_values(&mut config);
        config.validate()?;
        #[cfg(feature = "raft")]
        let awaits_level = self.raft.is_some() && self.encoding == Encoding::Adaptive;
        #[cfg(not(feature = "raft"))]
        let awaits_level = false;
        Ok(Catalog {
            format: Mutex::new(if awaits_level { Format::Unknown } else { Format::Configured }),
            config: Arc::new(config),
            definitions: self.definitions.clone(),
            encoding: self.encoding,
            name_bytes: self.name_bytes(),
        })
    }

    /// The most bytes for the names in one value. They do not count against `max_saga_bytes`, but a saga must fit into one command
    /// of Raft with the names in its input and in all results.
    fn name_bytes(&self) -> usize {
        let wanted = self.config.max_saga_bytes.min(NAME_BYTES);
        #[cfg(feature = "raft")]
        if let Some(raft) = &self.raft {
            let spare = raft.max_command_bytes.saturating_sub(self.needed_command_bytes());
            return wanted.min(spare.saturating_add(NAME_BYTES) / (crate::saga::MAX_STEPS + 1));
        }
        wanted
    }
}

#[cfg(feature = "raft")]
impl Setup {
    /// The id of the engine on the group.
    const ENGINE: NodeId = NodeId(u64::MAX);
    /// An upper bound for the record of a saga without its input and results: 64 steps with their names and errors, and
    /// [`NAME_BYTES`] for the names in its values.
    const OVERHEAD_BYTES: usize = 64 << 10;

    /// Replicates the store on `nodes`, which include `me` and are fixed. The leader runs the steps. On other nodes, requests
    /// fail with [`Error::NotLeader`]. An address is a socket address, or a text such as `"db1:7100"`. The node listens on its own,
    /// unless [`listen_on`](Self::listen_on) names another socket.
    ///
    /// A new leader reads all retained sagas in one step, which must take less than an election timeout. So the defaults become
    /// 100,000 sagas, 4 log entries for each, and an election timeout of 1 to 2 s. Raise that timeout with the number of sagas.
    #[must_use]
    pub fn replicated(
        mut self,
        cluster: ClusterId,
        me: NodeId,
        nodes: impl IntoIterator<Item = (NodeId, impl TryInto<Location, Error: core::fmt::Display>)>,
    ) -> Self {
        use core::time::Duration;

        self.options.identity = Identity { cluster, node: me };
        let (mut nodes, invalid) = transport::parse_nodes(nodes);
        let mut raft = raft::Config::new(cluster, nodes.keys().copied());
        raft.election_timeout = crate::time::Delay::between(Duration::from_secs(1), Duration::from_secs(2));
        self.raft = Some(raft);
        let (config, local) = (&mut self.config, Self::new().config);
        if (config.max_sagas, config.log_entries_per_saga) == (local.max_sagas, local.log_entries_per_saga) {
            (config.max_sagas, config.log_entries_per_saga) = (100_000, 4);
        }
        self.own.listed = invalid.map_or(Ok(nodes.remove(&me).map(|own| own.endpoint)), Err);
        nodes.into_iter().for_each(|(node, location)| self.options.add_peer(node, location.endpoint));
        self
    }

    /// Creates the store of a replica, once in its life. A replica that has lost its store cannot rejoin with a new one:
    /// its requests fail with [`Error::NotRegistered`].
    ///
    /// # Errors
    /// The setup is invalid, the directory is not empty, or the disk failed.
    pub fn create(&self, directory: impl AsRef<Path>) -> Result<(), StartError> {
        self.create_store(directory.as_ref())
    }

    fn create_store(&self, directory: &Path) -> Result<(), StartError> {
        let config = self.catalog().map_err(StartError::Options)?.config;
        let member = self.replica(&config, self.options.limits.requests).map_err(StartError::Options)?;
        let first = member.map(|member| member.raft.identity_record::<()>());
        Disk::create(directory, self.options.identity, first.as_slice()).map_err(StartError::Store)
    }

    const fn needed_command_bytes(&self) -> usize {
        self.config.max_saga_bytes.saturating_add(Self::OVERHEAD_BYTES)
    }

    fn replica(
        &self,
        config: &Arc<Config>,
        max_requests: usize,
    ) -> Result<Option<on_raft::Member<Member<Config>>>, ConfigError> {
        use crate::internal::require;

        let (Some(raft), me) = (&self.raft, self.options.identity.node) else { return Ok(None) };
        require!(
            self.own.listed.clone()?.is_some(),
            "nodes",
            "lacks {me}, this node itself: add its address"
        );
        let limit = raft.max_command_bytes;
        let needed = self.needed_command_bytes();
        require!(limit >= needed, "raft.max_command_bytes", "is {limit}, but max_saga_bytes needs {needed}");
        transport::check_message_limit(raft, &self.options)?;
        let engine = Member { me: Self::ENGINE, config: Arc::clone(config) };
        let mut member =
            on_raft::Member::new(Member { me, config: Arc::new(raft.clone()) }, Self::ENGINE, engine);
        member.max_pending_steps =
            member.max_pending_steps.saturating_add(max_requests).saturating_add(config.max_calls);
        member.max_level = self.max_level;
        member.compact_after_bytes = crate::driver::runtime::size(
            "sagas.compact_after_bytes",
            member.compact_after_bytes,
            &[512, 4096],
        );
        member.validate()?;
        Ok(Some(member))
    }
}

fn open<V, E>(directory: &Path, identity: Identity) -> Result<Disk<V, E>, StartError>
where
    V: Serialize + DeserializeOwned,
    E: Serialize + DeserializeOwned,
{
    Disk::open(directory, identity).map_err(StartError::Store)
}

fn run<M>(
    options: Options,
    config: M::Config,
    store: Disk<M::Cell, M::Entry>,
    router: Router,
) -> Result<Handle<M>, StartError>
where
    M: Driven + Recover<Cell: Serialize + DeserializeOwned, Entry: Serialize + DeserializeOwned>,
    Router: Application<M>,
{
    launch(options, M::recover(config, &store, 0)?, store, router)
}

/// The driver of an engine, or of a replica of one.
pub(super) enum Running {
    Local(Handle<Engine>),
    #[cfg(feature = "raft")]
    Replicated(Handle<EngineOnRaft>),
}

impl Running {
    pub(super) fn request(&self, request: Request) -> Result<(), Error> {
        let submitted = match self {
            Self::Local(handle) => handle.request(request),
            #[cfg(feature = "raft")]
            Self::Replicated(handle) => handle.request(request),
        };
        submitted.map_err(
            |error| if matches!(error, RequestError::Full(_)) { Error::Busy } else { Error::Stopped },
        )
    }

    pub(super) fn drain(&self) -> &Arc<Drain> {
        match self {
            Self::Local(handle) => handle.drain(),
            #[cfg(feature = "raft")]
            Self::Replicated(handle) => handle.drain(),
        }
    }

    pub(super) fn health(&self) -> NodeHealth {
        match self {
            Self::Local(handle) => handle.health(),
            #[cfg(feature = "raft")]
            Self::Replicated(handle) => handle.health(),
        }
    }

    pub(super) async fn join(&self) -> Result<(), NodeError> {
        match self {
            Self::Local(handle) => handle.join_async().await,
            #[cfg(feature = "raft")]
            Self::Replicated(handle) => handle.join_async().await,
        }
    }
}
