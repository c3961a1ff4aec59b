//! The configuration of a node, and its start: opens the store, recovers the machines, and attaches the resources.

use core::fmt;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};

use super::calls::{Calls, Router};
use super::finished::discard_in_slots;
use super::resource::DynResource;
use super::waiters::Waiters;
use super::{Coordinating, Event, Node, OnEvent, Resource, ResourceServer, Role, Transactions, Work};
use crate::commit::{Config, Mode};
use crate::config::ConfigError;
use crate::driver::adapter::fingerprint::Fingerprint;
use crate::driver::adapter::opening::IfMissing;
use crate::driver::adapter::own_address::{OwnAddress, as_text, network_methods};
use crate::driver::event_loop::error::StartError;
use crate::driver::event_loop::node::launch;
use crate::driver::network::endpoint::Endpoint;
use crate::driver::network::options::Options;
use crate::driver::runtime::{Throttle, lock, print_problem, random};
use crate::driver::store::StoreError;
use crate::driver::store::wal_store::WalStore;
use crate::durable::{Identity, RecoverError};
use crate::id::{ClusterId, NodeId};
use crate::internal::commit::{
    CallLimits, Catalog, Cell, Dispatcher, Entry, Host, Owner, Roster, ShapeError, Slot,
};
use crate::internal::require;

/// Upper bounds on the encoded size of a prepare: the fixed overhead without work and participants, and
/// (`NODE_BYTES`) each listed participant.
pub(super) const MESSAGE_OVERHEAD_BYTES: usize = 1024;
const NODE_BYTES: usize = 10;
/// The default event handler prints at most one ordinary event in this interval.
const PRINT_INTERVAL: Duration = Duration::from_secs(1);

/// Everything that a coordinator or a served resource needs to start. See the [module](super).
///
/// # Limits and defaults
/// The fields below and [`Config::new`] have the others.
///
/// | field of `Setup` | default | meaning |
/// |---|---|---|
/// | `config.vote_timeout`, `config.prepare_timeout` | 5 s | a prepare may take one to two of these; a transaction waits up to two vote timeouts to be admitted under a resource's `max_prepared` |
/// | `config.resend_interval` | 1 to 1.5 s | the pause before a failed call or an unanswered prepare is repeated |
/// | `config.max_transactions` | 4,096 | open transactions; then `Busy` |
/// | `config.max_participants` | 64 | resources in one transaction; a store has 60 names for those that are not remote |
/// | `options.limits.stop_timeout` | 5 s | the longest clean stop |
/// | `options.limits.message_bytes` | 8 MiB | on three nodes, all work of one transaction |
/// | `raft.election_timeout` | 0.5 to 1 s | the silence after which a leader is replaced; a request waits for ten of the longest |
///
/// On three nodes, a prepare and its vote wait for the log, and `vote_timeout` and `prepare_timeout` include that time. Allow twelve round
/// trips between the replicas for each, or a transaction may abort although all of its resources have voted yes at once.
///
/// The answer to an inquiry waits for the log too. A prepared resource that has none after `resend_interval` asks the other resources, and one
/// that has not voted yet aborts. So allow four round trips for that interval, also at served resources: 640 ms if a round trip takes 160 ms.
///
/// # Overload
/// If even the fastest votes of a resource have become later by two thirds of `vote_timeout`, the coordinator
/// limits the prepares in flight to that resource, to about as many as it has answered in the last four fifths of
/// `vote_timeout`. Further transactions with that resource wait for about one `vote_timeout`, and then fail with
/// `Busy`. At most a quarter of `max_transactions` wait for one set of resources.
///
/// Until then all transactions begin immediately, so only `config.max_transactions`, `config.max_bytes` and
/// [`Resource::max_prepared`] bound a sudden batch. The limit can also apply without an overload, if all prepares
/// of a busy resource become slower than four fifths of `vote_timeout`. Raise that timeout if that is normal.
pub struct Setup<W> {
    /// The timeouts and limits. The start adds the members. Failed calls are repeated
    /// after `resend_interval`.
    pub config: Config,
    /// The runtime and the network. `limits.requests` does not apply: `config.max_transactions` limits the requests.
    pub options: Options,
    /// The presumption for remote resources; presumed abort by default.
    pub mode: Mode,
    /// The most prepares that run at one resource at the same time, and the most commits and aborts; 32 by default.
    /// Transactions over one set of resources get [three quarters](Resource::max_concurrent_prepares) of the prepares.
    pub max_calls: usize,
    /// The pause between two calls of [`Resource::prepared`]; 5 s by default.
    ///
    /// After a scan has aborted a branch, another late prepare may get the same lock. So one more scan follows after
    /// `config.resend_interval`.
    ///
    /// All replicas use one prefix, so a deposed leader also lists the branches of its successor, and must not abort them.
    /// Therefore a leader aborts a branch only after it has committed an entry that bars the transaction. A deposed leader cannot
    /// commit one.
    pub scan_interval: Duration,
    /// Whether all resources of a transaction prepare at the same time; off by default, so they prepare in the order of
    /// their names.
    ///
    /// A transaction then takes as long as its slowest prepare, not as long as all together. But two transactions that
    /// lock the same rows can deadlock until a timeout aborts them.
    ///
    /// In an event loop of your own, `coordinator::Request::BeginInOrder` prepares in order, also on `commit_on_raft`. TCC and
    /// Paxos Commit always prepare in parallel.
    pub parallel_prepares: bool,
    /// The timeouts and limits of Raft, if the setup is [replicated](Self::replicated).
    pub raft: Option<crate::raft::Config>,
    /// As [`Member::max_level`](crate::on_raft::Member::max_level), if the setup is replicated. At 0 the replicas store no
    /// [receipts](super::BranchId::add_receipt), and so can return to a release without them.
    pub max_level: u8,
    pub(super) replication: Option<super::replicated::Replication>,
    pub(super) own: OwnAddress,
    pub(super) locals: Vec<(String, Box<dyn DynResource<W>>)>,
    /// The name of the first resource that was added with `resource` instead of `shared`. A replicated
    /// coordinator rejects it, because other replicas may not reach the same data.
    pub(super) unshared: Option<String>,
    pub(super) remotes: Vec<(String, NodeId)>,
    /// Maps each replica of a replicated coordinator to the id that the replicas share.
    replicas: BTreeMap<NodeId, NodeId>,
    pub(super) on_event: OnEvent,
}

impl<W> fmt::Debug for Setup<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Setup")
            .field("config", &self.config)
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

impl<W: Work> Default for Setup<W> {
    fn default() -> Self {
        Self::new()
    }
}

impl<W: Work> Setup<W> {
    /// A coordinator without a socket. It is node 1 of cluster 1. Each resource has 5 to 10 s to prepare.
    #[must_use]
    pub fn new() -> Self {
        let identity = Identity { cluster: ClusterId(1), node: NodeId(1) };
        let mut config = Config::new(identity.cluster, []);
        config.prepare_timeout = config.vote_timeout;
        Self {
            config,
            options: Options::new(identity),
            mode: Mode::PresumedAbort,
            max_calls: 32,
            scan_interval: Duration::from_secs(5),
            parallel_prepares: false,
            raft: None,
            max_level: u8::MAX,
            replication: None,
            own: OwnAddress::new(None),
            unshared: None,
            replicas: BTreeMap::new(),
            locals: Vec::new(),
            remotes: Vec::new(),
            on_event: print_events(),
        }
    }

    /// Node `me`, which listens for other nodes at `address`, unless [`Options::listener`] is set.
    #[must_use]
    pub fn node(cluster: ClusterId, me: NodeId, address: SocketAddr) -> Self {
        let own = OwnAddress::new(Some(address.into()));
        Self { options: Options::new(Identity { cluster, node: me }), own, ..Self::new() }
    }

    /// Node `me` among `nodes`, which include it. The others become its [peers](Self::peer). An address is a socket address, or a
    /// text such as `"db1:7100"`. The node listens on its own, unless [`listen_on`](Self::listen_on) names another socket.
    #[must_use]
    pub fn among(
        cluster: ClusterId,
        me: NodeId,
        nodes: impl IntoIterator<Item = (NodeId, impl fmt::Display)>,
    ) -> Self {
        let mut options = Options::new(Identity { cluster, node: me });
        let own = OwnAddress::among(&mut options, "nodes", &as_text(nodes));
        Self { options, own, ..Self::new() }
    }

    network_methods!();

    /// Adds a resource of this process to a coordinator. The store knows it by its name, so never give the name to
    /// another resource. A store has room for 60 names.
    ///
    /// If a later start lacks the resource, its unfinished transactions wait until it is added again or written off.
    ///
    /// A replicated coordinator refuses it, because its other nodes may not reach the same data: choose `shared` or `remote` there.
    #[must_use]
    pub fn resource(mut self, name: impl Into<String>, resource: impl Resource<W>) -> Self {
        let name = name.into();
        self.unshared.get_or_insert_with(|| name.clone());
        self.locals.push((name, Box::new(resource)));
        self
    }

    /// Adds a resource that `node` [serves](Self::serve) to a coordinator.
    #[must_use]
    pub fn remote(mut self, name: impl Into<String>, node: NodeId, address: impl Into<Endpoint>) -> Self {
        self.remotes.push((name.into(), node));
        self.peer(node, address)
    }

    /// Adds another node to a served resource: each coordinator, and the other served resources. These may know an
    /// outcome while the coordinator is down.
    #[must_use]
    pub fn peer(mut self, node: NodeId, address: impl Into<Endpoint>) -> Self {
        self.options.add_peer(node, address.into());
        self
    }

    /// Adds a replicated coordinator to a served resource: its id, and all its replicas. List a new replica before it gets a vote,
    /// because transactions with this resource abort or wait while an unlisted one leads. A removed replica may remain listed.
    #[must_use]
    pub fn replicated_peer(
        mut self,
        coordinator: NodeId,
        replicas: impl IntoIterator<Item = (NodeId, impl fmt::Display)>,
    ) -> Self {
        for (node, address) in as_text(replicas) {
            self.replicas.insert(node, coordinator);
            match address.parse() {
                Ok(address) => self.options.add_peer(node, address),
                Err(error) => {
                    let problem = format!("has an invalid address for {node}: {error}");
                    self.own.listed = Err(ConfigError { field: "replicas", problem });
                }
            }
        }
        self
    }

    /// Passes all events to `report`, which must not block. By default, at most one in a second is printed to standard
    /// error, and all that may mean damage.
    #[must_use]
    pub fn on_event(mut self, report: impl Fn(Event) + Send + Sync + 'static) -> Self {
        self.on_event = Box::new(report);
        self
    }

    /// Creates the store in `directory`, once in the life of a node. Other nodes rely on what it has
    /// stored, so a node that has lost its store needs a new id. Served resources [refuse](Event::StoreReplaced) a
    /// coordinator with a new store under its old id.
    ///
    /// # Errors
    /// The list of nodes is invalid, the directory is not empty, or the disk failed.
    pub fn create(&self, directory: impl AsRef<Path>) -> Result<(), StartError> {
        if self.replication.is_some() {
            return self.create_replica(directory.as_ref());
        }
        self.own.validate().map_err(StartError::Options)?;
        create_store(directory.as_ref(), self.options.identity).map_err(StartError::Store)
    }

    /// Starts a coordinator on the store in `directory`, and resumes its unfinished transactions. Blocks while it reads
    /// the store. It never [creates](Self::create) one.
    ///
    /// The store is the only record of the outcomes. Never run a copy of it, and never restore an older one: it could
    /// abort branches of transactions that have committed. The node [stops](super::OutdatedStore) if it notices that.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start(self, directory: impl AsRef<Path>) -> Result<Transactions<W>, StartError> {
        self.coordinate(directory.as_ref(), IfMissing::Refuse)
    }

    /// As [`start`](Self::start), but a coordinator without other nodes creates a missing store. So on a volume that is not mounted,
    /// it resumes no transaction, and the prepared branches retain their locks.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn open(self, directory: impl AsRef<Path>) -> Result<Transactions<W>, StartError> {
        // Creating a store is safe without peers, even if an old one was lost. The new store has a different
        // branch id prefix, so it never aborts the old store's branches, and the scan only reports them.
        let if_missing = if self.has_network() { IfMissing::Refuse } else { IfMissing::Create };
        self.coordinate(directory.as_ref(), if_missing)
    }

    fn coordinate(self, directory: &Path, if_missing: IfMissing) -> Result<Transactions<W>, StartError> {
        if let Some(replication) = &self.replication {
            return replication.opener()(self, directory);
        }
        Ok(Transactions { node: Coordinating::Alone(self.launch(directory, if_missing, false)?) })
    }

    /// Serves `resource` to the coordinators among the [peers](Self::peer), with the store that was
    /// [created](Self::create) in `directory`. `name` appears in events.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn serve(
        self,
        name: impl Into<String>,
        resource: impl Resource<W>,
        directory: impl AsRef<Path>,
    ) -> Result<ResourceServer<W>, StartError> {
        let node = self.resource(name, resource).launch(directory.as_ref(), IfMissing::Refuse, true)?;
        Ok(ResourceServer { node })
    }

    fn launch<M: Role<W>>(
        mut self,
        directory: &Path,
        if_missing: IfMissing,
        is_served: bool,
    ) -> Result<Arc<Node<W, M>>, StartError> {
        self.validate(is_served).map_err(StartError::Options)?;
        let is_standalone = !self.has_network();
        let mut store = self.open_store::<M>(directory, if_missing)?;
        let fingerprint = Fingerprint::check(directory, &self.options).map_err(StartError::Store)?;
        let mut catalog = Catalog::load(&store, random())?;
        let slots = if is_served {
            vec![Slot::MAIN]
        } else {
            self.assign_slots(&mut catalog).map_err(StartError::Options)?
        };
        let me = self.options.identity.node;
        let config = Arc::new(self.complete_config(&slots));
        let recover = |store: &WalStore<_, _>| {
            Host::<W, M>::recover(me, &config, catalog.clone(), slots.iter().copied(), store)
        };
        let mut host = match recover(&store) {
            // The work's type may have changed in an upgrade. If only finished transactions still hold work
            // of the old type, discard that work and try again.
            Err(RecoverError::Unreadable) => {
                let needed = Host::<W, M>::running_slots(me, &config, &slots, &store)?;
                drop(store);
                if !discard_in_slots(directory, self.options.identity, &needed)? {
                    return Err(RecoverError::Unreadable.into());
                }
                store = self.open_store::<M>(directory, IfMissing::Refuse)?;
                recover(&store)?
            }
            recovered => recovered?,
        };
        host.track_shapes(&store).map_err(|error| match error {
            ShapeError::Store(error) => error.into(),
            ShapeError::Changed(error) => StartError::Options(error),
        })?;
        self.own.listen(&mut self.options)?;
        fingerprint.record().map_err(StartError::Store)?;

        if is_standalone {
            host.set_standalone();
        }
        host.set_replicas(core::mem::take(&mut self.replicas));
        let limits = self.call_limits();
        let Self { mut options, mode, locals, remotes, on_event, .. } = self;
        let nodes =
            catalog.slots().map(|(name, slot)| (name.to_owned(), slot.node())).chain(remotes).collect();
        let roster = Arc::new(Roster { nodes, mode, has_parallel_prepares: self.parallel_prepares });
        let (names, resources): (Vec<_>, Vec<_>) = locals.into_iter().unzip();
        let owners = slots.iter().map(|slot| Owner { store: catalog.store, slot: *slot, is_shared: false });
        let mut dispatcher =
            Dispatcher::new(&host, names.into_iter().zip(owners), Arc::clone(&roster), limits);
        for (slot, resource) in slots.iter().zip(&resources) {
            if let Some(limit) = resource.limit() {
                dispatcher.limit_prepared(*slot, limit);
            }
            if let Some(limit) = resource.concurrency() {
                dispatcher.limit_concurrent_prepares(*slot, limit);
            }
        }
        let waiters = Arc::new(Waiters::new(dispatcher, config.max_transactions));
        let calls = Arc::new(Calls {
            resources: slots.into_iter().zip(resources).collect(),
            on_event,
            runtime: options.runtime.clone(),
            waiters: Arc::clone(&waiters),
            node: OnceLock::new(),
        });
        // Don't limit the event loop's request queue, because it also carries the results of resource calls,
        // which must never be dropped. The limits on waiting callers and concurrent calls keep it bounded.
        options.limits.requests = usize::MAX;
        let has_peers = !options.peer_endpoints().is_empty();
        let handle = launch(options, host, store, Router { calls, has_peers })?;
        Ok(Arc::new(Node { handle, roster, waiters }))
    }

    fn open_store<M: Role<W>>(
        &self,
        directory: &Path,
        if_missing: IfMissing,
    ) -> Result<WalStore<Cell<M>, Entry<W, M>>, StartError> {
        let open = || WalStore::open(directory, self.options.identity);
        if_missing.open(open, || create_store(directory, self.options.identity)).map_err(StartError::Store)
    }

    pub(super) const fn call_limits(&self) -> CallLimits {
        CallLimits {
            max_calls: self.max_calls,
            scan_interval: self.scan_interval,
            vote_timeout: self.config.vote_timeout.max,
        }
    }

    /// An upper bound on the encoded size of a prepare, as a message or as a record.
    pub(super) const fn prepare_bytes(&self) -> usize {
        let participants = self.config.max_participants.saturating_mul(NODE_BYTES);
        self.config.max_work_bytes.saturating_add(participants).saturating_add(MESSAGE_OVERHEAD_BYTES)
    }

    fn has_network(&self) -> bool {
        self.own.is_reachable(&self.options)
    }

    /// The slots of the local resources, in their order. Adds new names to the catalog.
    pub(super) fn assign_slots(&self, catalog: &mut Catalog) -> Result<Vec<Slot>, ConfigError> {
        for (name, _) in &self.remotes {
            require!(
                !catalog.names.contains(name),
                "remote",
                "{name:?} is a local resource in this store: rename it"
            );
        }
        self.locals.iter().map(|(name, _)| catalog.assign(name)).collect()
    }

    pub(super) fn complete_config(&self, slots: &[Slot]) -> Config {
        let Identity { cluster, node: me } = self.options.identity;
        let locals = slots.iter().filter(|slot| **slot != Slot::MAIN).map(|slot| slot.node());
        let others = self.config.members.iter().copied().chain(self.options.peer_endpoints().into_keys());
        let members: BTreeSet<NodeId> =
            others.chain(self.replicas.values().copied()).chain(locals).chain([me]).collect();
        let mut config = self.config.clone();
        config.cluster = cluster;
        config.members = members.into_iter().collect();
        config
    }

    pub(super) fn validate(&self, is_served: bool) -> Result<(), ConfigError> {
        self.own.validate()?;
        let (me, config) = (self.options.identity.node, self.complete_config(&[]));
        config.validate(me)?;
        require!(
            !is_served || self.replication.is_none(),
            "nodes",
            "are replicas, but a served resource has one node: begin with Setup::node"
        );
        for coordinator in self.replicas.values() {
            let is_node = *coordinator == me || self.options.peer_endpoints().contains_key(coordinator);
            require!(
                !is_node,
                "coordinator",
                "is {coordinator}, the id of a node: name the id that its replicas share"
            );
        }
        require!(self.max_calls > 0, "max_calls", "is 0, but must be at least 1");
        require!(!config.resend_interval.min.is_zero(), "resend_interval", "is 0: the node would never rest");
        for node in &config.members {
            require!(
                Slot::of(*node).is_none(),
                "peers",
                "has {node}, an id for local resources: use a lower one"
            );
        }
        let (mut names, mut nodes) = (BTreeSet::new(), BTreeSet::new());
        for name in self.locals.iter().map(|(name, _)| name).chain(self.remotes.iter().map(|(name, _)| name))
        {
            require!(names.insert(name), "resource", "{name:?} is added twice: give each one its own name");
        }
        for (name, node) in &self.remotes {
            require!(
                nodes.insert(node),
                "remote",
                "{name:?} is the second at {node}: give each one its own node"
            );
        }
        require!(!is_served || names.len() == 1, "resource", "is for coordinators: a node serves only one");
        let is_alone = config.members.len() == 1;
        require!(!(is_served && is_alone), "peers", "is empty: add the coordinator");
        require!(is_alone || self.has_network(), "peers", "cannot reach this node: begin with Setup::node");
        let limit = self.options.limits.message_bytes as usize;
        let needed = self.prepare_bytes();
        require!(
            is_alone || limit >= needed,
            "limits.message_bytes",
            "is {limit}, but max_work_bytes needs {needed}"
        );
        Ok(())
    }
}

fn create_store(directory: &Path, identity: Identity) -> Result<(), StoreError> {
    WalStore::<(), ()>::create(directory, identity, &[])
}

/// The default event handler, which prints to standard error. It always prints events that may mean damaged
/// data, foreign branches, and the transactions that a stop leaves unfinished. It prints at most one other
/// event per [`PRINT_INTERVAL`].
fn print_events() -> OnEvent {
    let throttle = Mutex::new(Throttle::new(PRINT_INTERVAL));
    Box::new(move |event| {
        let is_grave = matches!(
            event,
            Event::HeuristicDamage { .. }
                | Event::OrphanAborted { .. }
                | Event::ForeignBranch { .. }
                | Event::Unfinished { .. }
                | Event::StoreReplaced { .. }
                | Event::OutdatedStore(_)
        );
        if lock(&throttle).admits(()) || is_grave {
            print_problem(&event);
        }
    })
}
