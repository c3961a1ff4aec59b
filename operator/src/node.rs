//! The options of a node, and the commands `init` and `run`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::ParseIntError;
use std::path::{Path, PathBuf};

use quorate::driver::service::{Served, Setup};
use quorate::driver::{Endpoint, LogQueue, StartError, StoreError};
use quorate::durable::RecoverError;
use quorate::id::{ClusterId, NodeId};

use crate::output::{log_node, print};
use crate::{
    ElectionTimeout, Error, Monitoring, NetworkArgs, Operated, RequestTimeout, Server, exit_on_early_signals,
    parse_size, stop_on_signals,
};

/// The command-line options that describe a node. To add options or change limits, flatten [`NodeArgs`] into a type of your own.
pub trait NodeOptions: clap::Args {
    /// The directory of the node's store.
    fn directory(&self) -> &Path;

    /// The node's configuration. Commands that start no node call this too, so it must not bind a port.
    ///
    /// # Errors
    /// The options are invalid. A `String` converts into the error.
    fn setup(&self) -> Result<Setup, Error>;
}

/// The usual options of a node: its directory, ids, addresses, timeouts and credentials.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
#[group(skip)]
pub struct NodeArgs {
    /// The directory with the data of this node.
    #[arg(long)]
    dir: PathBuf,
    /// The number of this node. A node with a new disk needs a new number.
    #[arg(long, value_parser = node_id)]
    id: NodeId,
    /// The number of the cluster. A restored or recovered cluster needs a new one.
    #[arg(long, default_value_t = 1)]
    cluster: u64,
    /// Where the other nodes reach this node.
    #[arg(long, value_name = "HOST:PORT", value_parser = endpoint)]
    address: Endpoint,
    /// Where this node listens for them, if not at --address.
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// Another node that the cluster is created with. Repeat it for each of them, or separate them by commas.
    #[arg(long = "peer", value_name = "ID=HOST:PORT", value_delimiter = ',', value_parser = peer)]
    peers: Vec<(NodeId, Endpoint)>,
    /// Refuses growth before the store exceeds this size, such as 10G. By default the limit is the free space of
    /// the volume.
    #[arg(long, value_name = "SIZE", value_parser = parse_size::<u64>)]
    max_disk_bytes: Option<u64>,
    /// Accepts writes although a disk is nearly full. A node whose disk is full stops.
    #[arg(long, conflicts_with = "max_disk_bytes")]
    no_quota: bool,
    /// Activates no higher level of quorate's own entries, so that you can still return to the previous release.
    #[arg(long, value_name = "LEVEL")]
    stay_at_level: Option<u32>,
    /// The same for the version of the state machine. `status --json` shows the active level and version.
    #[arg(long, value_name = "VERSION")]
    stay_at_version: Option<u32>,
    #[command(flatten)]
    election_timeout: ElectionTimeout,
    #[command(flatten)]
    request_timeout: RequestTimeout,
    #[command(flatten)]
    network: NetworkArgs,
}

impl NodeArgs {
    /// The options that protect the ports. [`setup`](NodeOptions::setup) applies them, so a program needs this
    /// only to [check](NetworkArgs::check_client_port) its port for clients.
    #[must_use]
    pub const fn network(&self) -> &NetworkArgs {
        &self.network
    }

    /// The option `--request-timeout`. [`setup`](NodeOptions::setup) applies it, so only a node with shards needs this, for
    /// `RequestTimeout::apply_to_shards`.
    #[must_use]
    pub const fn request_timeout(&self) -> RequestTimeout {
        self.request_timeout
    }
}

impl NodeOptions for NodeArgs {
    fn directory(&self) -> &Path {
        &self.dir
    }

    fn setup(&self) -> Result<Setup, Error> {
        let mut nodes = BTreeMap::from([(self.id, self.address.clone())]);
        for (node, address) in &self.peers {
            if nodes.insert(*node, address.clone()).is_some() {
                return Err(format!("--peer names node {} again: name each other node once", node.0).into());
            }
        }
        let mut setup = Setup::new(ClusterId(self.cluster), self.id, nodes);
        setup.config.max_disk_bytes = self.max_disk_bytes.unwrap_or(setup.config.max_disk_bytes);
        setup.config.enforce_quota = !self.no_quota;
        setup.config.max_level = self.stay_at_level.unwrap_or(setup.config.max_level);
        setup.config.max_version = self.stay_at_version.unwrap_or(setup.config.max_version);
        self.election_timeout.apply(&mut setup);
        self.request_timeout.apply(&mut setup);
        if let Some(listen) = self.listen {
            setup = setup.listen_on(listen);
        }
        self.network.apply(&mut setup.options)?;
        Ok(setup)
    }
}

/// Creates the store of a node, once in its life.
///
/// Run it for each node of a new cluster, with all the others as peers. A node that has lost its directory returns under a new
/// number, with --join.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
#[group(skip)]
pub struct Init<N: NodeOptions = NodeArgs> {
    /// The options of the node.
    #[command(flatten)]
    pub node: N,
    /// The node will join a running cluster.
    #[arg(long)]
    join: bool,
}

impl<N: NodeOptions> Init<N> {
    /// Runs the command.
    ///
    /// # Errors
    /// The options are invalid, the directory is not empty, or the disk failed.
    pub fn run(&self) -> Result<(), Error> {
        self.create(|setup, directory| setup.create(directory))
    }

    /// Runs `init`, with `create` as the function that creates the store. That differs between a service and
    /// sagas.
    pub(crate) fn create(
        &self,
        create: impl FnOnce(Setup, &Path) -> Result<(), StartError>,
    ) -> Result<(), Error> {
        let (directory, setup) = (self.node.directory(), self.node.setup()?);
        let setup = if self.join { setup.joining() } else { setup };
        let me = setup.options.identity.node;
        let voters = setup.config.raft.voters.len();
        create(setup, directory).map_err(|error| match error {
            StartError::Store(StoreError::Exists { .. }) => Error::Exists(directory.to_owned()),
            error => error.into(),
        })?;
        let next = match voters {
            0 => "Start it: it prints the store to name in `members add` or `members replace`".to_owned(),
            1 => "It is a new cluster of one node. To join a running cluster instead, create it with --join"
                .to_owned(),
            voters => format!("The new cluster serves once all {voters} nodes have started"),
        };
        print(format_args!("created node {} in {}. {next}", me.0, directory.display()));
        Ok(())
    }
}

/// Runs a node, whose store `init`, `restore` or `recover` has created.
///
/// SIGTERM or SIGINT stops it. A leader first transfers its leadership.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
#[group(skip)]
pub struct Run<N: NodeOptions = NodeArgs> {
    /// The options of the node.
    #[command(flatten)]
    pub node: N,
    #[command(flatten)]
    pub(crate) monitoring: Monitoring,
}

impl<N: NodeOptions> Run<N> {
    /// Starts the service, [mounts](Server::mount) the server, and [handles signals](stop_on_signals).
    /// Then serve your clients on other threads, and call [`Server::join`].
    ///
    /// # Errors
    /// The options are invalid, the store cannot be opened, or a port is in use.
    pub fn start<S: Served>(&self) -> Result<Server<S>, Error> {
        exit_on_early_signals()?;
        let server = self.start_without_signals()?;
        stop_on_signals(server.service())?;
        Ok(server)
    }

    /// As [`start`](Self::start), for a program with work of its own before a stop. Pass that to [`on_stop_signal`](crate::on_stop_signal),
    /// and call [`exit_on_early_signals`] first.
    ///
    /// # Errors
    /// As `start`.
    pub fn start_without_signals<S: Served>(&self) -> Result<Server<S>, Error> {
        let service = self.open(|setup, directory| setup.start::<S>(directory))?;
        Server::mount(&service, self.node.directory(), &self.monitoring)
    }

    /// Starts the node by calling `start`, which differs between states in memory and on disk. Adds advice
    /// for the operator to common errors.
    pub(crate) fn open<T: Operated>(
        &self,
        start: impl FnOnce(Setup, &Path) -> Result<T, StartError>,
    ) -> Result<T, Error> {
        let (directory, setup) = (self.node.directory(), self.node.setup()?);
        let me = setup.options.identity.node;
        log_opening::<T>(me, directory);
        start(setup, directory).map_err(|error| explain_start(error, me, directory))
    }
}

pub(crate) fn log_opening<N: Operated>(me: NodeId, directory: &Path) {
    log_node::<N>(me, format_args!("opens its store in {}", directory.display()));
    // Flush the log queue now. If the start fails, the process exits, and the line would be lost.
    LogQueue::flush_all();
}

/// Rewrites the common errors of a failed start so that they tell the operator which commands or options fix
/// them.
pub(crate) fn explain_start(error: StartError, NodeId(me): NodeId, directory: &Path) -> Error {
    match error {
        StartError::Store(StoreError::Missing { .. }) => Error::Invalid(format!(
            "{} holds no store. If node {me} had one, mount its volume, and check --dir. If that store is lost, replace the \
             node by one with a new number: `init --join`, then `members replace`. For a new node, run `init` first",
            directory.display()
        )),
        StartError::Store(StoreError::Foreign { found }) => Error::Invalid(format!(
            "{} belongs to node {} of cluster {}: correct the node's number, its cluster, or its directory",
            directory.display(),
            found.node.0,
            found.cluster.0
        )),
        StartError::Recover(RecoverError::OtherVoters { stored, .. }) if stored.len() == 1 => {
            Error::Invalid(format!(
                "{} was set up with node {me} as the only voter: start it without peers. A cluster is restored or recovered at \
             one node only; create the others with `init --join`, and run `members add`",
                directory.display()
            ))
        }
        error => error.into(),
    }
}

pub(crate) fn node_id(text: &str) -> Result<NodeId, ParseIntError> {
    text.parse().map(NodeId)
}

fn endpoint(text: &str) -> Result<Endpoint, String> {
    match text.parse::<Endpoint>() {
        Ok(endpoint) if endpoint.is_wildcard() || endpoint.port() == 0 => {
            Err("other nodes cannot connect to it: name a host and a fixed port".to_owned())
        }
        parsed => parsed.map_err(|error| error.to_string()),
    }
}

pub(crate) fn peer(text: &str) -> Result<(NodeId, Endpoint), String> {
    let parts = text.trim().split_once('=').and_then(|(id, address)| Some((node_id(id).ok()?, address)));
    let (id, address) = parts.ok_or("it is not ID=HOST:PORT, such as 2=db2:7100")?;
    Ok((id, endpoint(address)?))
}
