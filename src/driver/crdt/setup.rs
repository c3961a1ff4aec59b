//! The configuration of a replica. Opens the store, and starts the node.

use core::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use super::router::{Hub, Router};
use super::{Node, Syncable, SyncedCrdt};
use crate::clock::Epoch;
use crate::config::{ConfigError, Member};
use crate::crdt::Crdt;
use crate::crdt::sync::{AntiEntropy, Cell, Changes, Config, Incarnation};
use crate::driver::adapter::fingerprint::Fingerprint;
use crate::driver::adapter::opening::IfMissing;
use crate::driver::adapter::own_address::{OwnAddress, as_text, network_methods};
use crate::driver::event_loop::error::StartError;
use crate::driver::event_loop::node::launch;
use crate::driver::network::options::Options;
use crate::driver::store::wal_store::WalStore;
use crate::driver::store::{Store, StoreError};
use crate::durable::{Identity, Recover};
use crate::id::{ClusterId, NodeId};
use crate::internal::crdt::first_records;
use crate::internal::require;

/// Everything that a [`SyncedCrdt`] needs to start.
///
/// # Limits and defaults
/// The settings are fields of [`config`](Self::config). [`Config::new`] has the others.
///
/// | limit | default | effect |
/// |---|---|---|
/// | size of the state | at most 3 GiB | The state is one record on disk. A transfer or a compaction holds several copies in memory. |
/// | rate of a transfer | 32 KiB in a round trip over datagrams, and much less with losses; 1 MiB over TCP | A replica that has missed changes catches up only if the writes are slower. |
/// | `prune_after_epochs` | `ADAPTIVE_PRUNING` (1,021) | A node prunes after so many runs with changes. The default prunes earlier with many counters or above 8 members, but never before 32 runs. |
/// | `fan_out` | 8 | With more other members, changes travel along a tree. A dead member then delays them. |
/// | nesting in a `Document` | at most 32 levels | A record, a set or an `OrMap` adds one level, an `LwwMap` two, and a `RecordMap` three. |
#[derive(Debug)]
#[non_exhaustive]
pub struct Setup {
    /// The intervals and limits of the exchange.
    pub config: Config,
    /// The runtime, TLS, and the limits of the driver.
    pub options: Options,
    /// The most keys that wait for one subscriber: 4,096 by default. Beyond that, it receives [`Update::Missed`](super::Update::Missed).
    max_pending_keys: usize,
    own: OwnAddress,
}

impl Setup {
    /// The defaults for node `me`. `nodes` are the first members with their addresses, `me` included. An address is a socket address, or
    /// a text such as `"db1:7100"`. The node listens on its own, unless [`listen_on`](Self::listen_on) names another socket.
    #[must_use]
    pub fn new(
        cluster: ClusterId,
        me: NodeId,
        nodes: impl IntoIterator<Item = (NodeId, impl Display)>,
    ) -> Self {
        let nodes = as_text(nodes);
        let mut options = Options::new(Identity { cluster, node: me });
        let own = OwnAddress::among(&mut options, "nodes", &nodes);
        let config = Config::new(cluster, nodes.iter().map(|(node, _)| *node));
        Self { config, options, max_pending_keys: 4096, own }
    }

    network_methods!();

    /// The most keys that wait for one subscriber. This is internal tuning, for tests.
    #[cfg(feature = "check")]
    #[must_use]
    pub const fn max_pending_keys(&self) -> usize {
        self.max_pending_keys
    }

    /// Sets [`max_pending_keys`](Self::max_pending_keys).
    #[cfg(feature = "check")]
    pub const fn set_max_pending_keys(&mut self, value: usize) {
        self.max_pending_keys = value;
    }

    /// Opens the [`WalStore`] in `directory`, and starts the node. Blocks while it reads the store. Creates an empty one if there
    /// is none: the other replicas then send what they have. Migrates an old store as [`WalStore::open`] does.
    ///
    /// # Errors
    /// The setup is invalid, the port or the store is in use, the store is of another node, type or secret, or the disk failed.
    /// Unlike a member of Raft, a replica with a damaged store retains its id: move the directory aside, and open an empty one.
    pub fn open<S: Syncable>(self, directory: impl AsRef<Path>) -> Result<SyncedCrdt<S>, StartError> {
        self.launch(directory.as_ref(), IfMissing::Create)
    }

    /// As [`open`](Self::open), but never [creates](Self::create) a store. Other families call this `start`.
    ///
    /// # Errors
    /// As `open`, and [`StoreError::Missing`].
    pub fn start_in<S: Syncable>(self, directory: impl AsRef<Path>) -> Result<SyncedCrdt<S>, StartError> {
        self.launch(directory.as_ref(), IfMissing::Refuse)
    }

    /// Creates a store that begins with `state`: `Crdt::default()`, or data to import.
    ///
    /// Never pass a state that was read from a [`SyncedCrdt`] of this cluster:
    /// after a [pruning](crate::crdt::sync#garbage-collection), its removed entries would return.
    ///
    /// # Errors
    /// The setup is invalid, the directory is not empty, or the disk failed.
    pub fn create<S: Syncable>(
        &self,
        directory: impl AsRef<Path>,
        state: &Crdt<S>,
    ) -> Result<(), StartError> {
        self.validate().map_err(StartError::Options)?;
        self.create_store(directory.as_ref(), state).map_err(StartError::Store)
    }

    /// Starts the node on an open store of any kind. For a directory, use [`start_in`](Self::start_in).
    ///
    /// # Errors
    /// The setup is invalid, the port is in use, or the store is of another node or type.
    pub fn start<S: Syncable>(
        mut self,
        store: impl Store<Cell<S>, Changes<S>> + 'static,
    ) -> Result<SyncedCrdt<S>, StartError> {
        self.listen()?;
        let fingerprint = store.directory().map(|directory| Fingerprint::check(directory, &self.options));
        let fingerprint = fingerprint.transpose().map_err(StartError::Store)?;
        let max_callers =
            self.options.limits.requests.saturating_add(crate::internal::crdt::max_unwritten(&self.config));
        let member = Member { me: self.options.identity.node, config: Arc::new(self.config) };
        let machine = AntiEntropy::<S>::recover(Incarnation { member, epoch: Epoch::random() }, &store, 0)?;
        let hub = Arc::new(Hub::new(&machine, max_callers));
        fingerprint.map_or(Ok(()), Fingerprint::record).map_err(StartError::Store)?;
        let handle = launch(self.options, machine, store, Router::new(Arc::clone(&hub)))?;
        Ok(SyncedCrdt(Arc::new(Node { handle, hub, max_pending_keys: self.max_pending_keys })))
    }

    fn launch<S: Syncable>(
        mut self,
        directory: &Path,
        if_missing: IfMissing,
    ) -> Result<SyncedCrdt<S>, StartError> {
        self.listen()?;
        let open = || WalStore::open(directory, self.options.identity);
        let create = || self.create_store(directory, &Crdt::<S>::default());
        let store = if_missing.open(open, create).map_err(StartError::Store)?;
        self.start(store)
    }

    fn create_store<S: Syncable>(&self, directory: &Path, state: &Crdt<S>) -> Result<(), StoreError> {
        let owner = self.options.identity;
        WalStore::create(directory, owner, &first_records(owner, state))
    }

    fn validate(&self) -> Result<(), ConfigError> {
        self.own.validate()?;
        let Identity { cluster, node } = self.options.identity;
        let configured = self.config.cluster;
        require!(
            configured == cluster,
            "config.cluster",
            "is {configured}, but must be {cluster}, as in the options"
        );
        self.config.validate(node)
    }

    fn listen(&mut self) -> Result<(), StartError> {
        self.validate().map_err(StartError::Options)?;
        self.own.listen(&mut self.options)
    }
}
