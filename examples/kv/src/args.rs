//! The command line.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::num::ParseIntError;
use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{Args, CommandFactory, Error, Parser, ValueEnum, value_parser};
use quorate::driver::Endpoint;
use quorate::id::{ClusterId, NodeId};
use quorate_operator::{
    Backup, Certificates, ElectionTimeout, Members, Monitoring, NetworkArgs, Recover, RequestTimeout,
    Restore, Salvage, Secret, ShardAdmin, Status, Verify, parse_size,
};

/// The default of `--compact-after`.
const COMPACT_AFTER: u64 = 64 << 20;
/// The default of `--max-backlog`.
const MAX_BACKLOG: usize = 1 << 30;

/// A replicated key-value store. The nodes replicate with Raft; clients use the Redis protocol.
#[derive(Debug, PartialEq, Eq, Parser)]
#[command(name = "kv")]
#[allow(clippy::large_enum_variant, reason = "there is one value")]
pub(crate) enum Invocation {
    /// Starts a cluster on this machine, with a process for each node. They stop when this command stops.
    ///
    /// The first run creates the cluster. The same command starts it again, with its data.
    Cluster(ClusterArgs),
    /// Creates the store of one node of a new cluster. Takes the same options as `kv node`.
    ///
    /// Run it once for each node of a new cluster. For a node that joins a running cluster, add --join, start it with
    /// `kv node`, and then run `kv replace` or `kv add`. A node that lost its directory is replaced by one with a new number.
    Init(InitArgs),
    /// Runs one node, whose store `kv init` created. SIGTERM stops it; a leader first hands over.
    Node(RunArgs),
    /// Adds a node to a cluster with shards: creates it, runs it, and prints how it receives its share.
    ///
    /// The same command starts it again. So does `kv node`, without --at.
    Join(JoinArgs),
    /// Adds a new node to a running cluster. It votes once it has all data. With shards, waits until it has its share.
    Add(AddArgs),
    /// Replaces a node of a running cluster by a new one, for example because its disk is lost.
    Replace(ReplaceArgs),
    /// Removes a node from a running cluster. Stop it afterwards.
    ///
    /// With shards, its replicas first move to other nodes, and it then stops by itself. It may be dead.
    #[command(visible_alias = "drain")]
    Remove(RemoveArgs),
    // The commands of every service, with their own help.
    Status(Status),
    Members(Members),
    Backup(Backup),
    Verify(Verify),
    Restore(Restore<NodeArgs>),
    Recover(Recover<NodeArgs>),
    Secret(Secret),
    Certificates(Certificates),
    Shards(ShardAdmin),
    Salvage(Salvage<NodeArgs>),
}

/// `kv node`.
#[derive(Debug, PartialEq, Eq, Args)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    #[command(flatten)]
    pub(crate) monitoring: Monitoring,
    /// The node is part of a cluster with shards. Only `kv init` needs this.
    #[arg(long)]
    pub(crate) sharded: bool,
    /// With shards: the failure domain of the node, such as its rack. Replicas avoid sharing one.
    #[arg(long, value_name = "NAME")]
    pub(crate) domain: Option<String>,
    /// With shards, at the first start of each founder: the new cluster waits for `kv shards restore`, instead of beginning empty.
    #[arg(long)]
    pub(crate) restoring: bool,
    /// Breaks linearizability on purpose, for the negative control of `cargo chaos`.
    #[arg(long, hide = true, requires = "until_stdin_closes")]
    pub(crate) planted_bug_stale_reads: bool,
    /// Also serves quorate's own client, for `cargo chaos --clients`. That port ignores the password.
    #[arg(long, hide = true, requires = "until_stdin_closes", conflicts_with = "sharded")]
    pub(crate) serve_clients: Option<Endpoint>,
}

/// `kv init`.
#[derive(Debug, PartialEq, Eq, Args)]
pub(crate) struct InitArgs {
    #[command(flatten)]
    pub(crate) run: RunArgs,
    /// The node joins a running cluster, whose nodes are named by --peer.
    #[arg(long)]
    pub(crate) join: bool,
}

/// `kv join`.
#[derive(Debug, PartialEq, Eq, Args)]
pub(crate) struct JoinArgs {
    /// The address for clients of any node of the cluster.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub(crate) at: Endpoint,
    /// Connects to --at with TLS, and trusts the authorities in this PEM file.
    #[arg(long, value_name = "FILE")]
    pub(crate) client_ca: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) run: RunArgs,
}

/// `kv add`.
#[derive(Debug, PartialEq, Eq, Args)]
pub(crate) struct AddArgs {
    /// The new node: its number, its address for nodes, and its address for clients. It must be running.
    #[arg(value_name = "ID=LISTEN=CLIENT", value_parser = peer)]
    pub(crate) node: (NodeId, Addresses),
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

/// `kv replace`.
#[derive(Debug, PartialEq, Eq, Args)]
pub(crate) struct ReplaceArgs {
    /// The number of the node to replace. It may be down.
    #[arg(value_parser = node_id)]
    pub(crate) old: NodeId,
    /// The new node, as for `kv add`.
    #[arg(long, value_name = "ID=LISTEN=CLIENT", value_parser = peer)]
    pub(crate) with: (NodeId, Addresses),
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

/// `kv remove`.
#[derive(Debug, PartialEq, Eq, Args)]
pub(crate) struct RemoveArgs {
    /// The number of the node.
    #[arg(value_parser = node_id)]
    pub(crate) node: NodeId,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

/// The options of every change of the nodes.
#[derive(Debug, PartialEq, Eq, Args)]
pub(crate) struct ChangeArgs {
    /// The address for clients of any node of the cluster.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub(crate) at: Endpoint,
    /// Makes the change even if no majority of the resulting nodes replies. The cluster is then down until one does.
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) access: AccessArgs,
}

/// How an operator's command reaches the nodes.
#[derive(Debug, PartialEq, Eq, Args)]
pub(crate) struct AccessArgs {
    /// A file with the password of the nodes. The default is the environment variable KV_PASSWORD.
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// Connects with TLS, and trusts the authorities in this PEM file.
    #[arg(long, value_name = "FILE")]
    pub(crate) client_ca: Option<PathBuf>,
}

/// How a node serves clients.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub(crate) struct ClientArgs {
    /// A file with the password that clients and operators must send. The default is the environment variable KV_PASSWORD.
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// Requires TLS of clients, and shows them the certificate chain in this PEM file. It is read again every second.
    #[arg(long, value_name = "FILE", requires = "client_key")]
    pub(crate) client_cert: Option<PathBuf>,
    /// A PEM file with the key of --client-cert.
    // A script may pass the key itself, which begins with dashes. As an unknown option, clap would print it.
    #[arg(long, allow_hyphen_values = true, value_name = "FILE", requires = "client_cert")]
    pub(crate) client_key: Option<PathBuf>,
    /// The memory for the requests of all clients that write a pipeline before they read its replies.
    #[arg(long, value_name = "SIZE", default_value_t = MAX_BACKLOG, value_parser = parse_size::<usize>)]
    pub(crate) max_backlog: usize,
}

/// `kv cluster`.
#[derive(Debug, PartialEq, Eq, Args)]
pub(crate) struct ClusterArgs {
    /// The directory for the data of all nodes.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// The number of nodes of a new cluster, by default 3.
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=9))]
    pub(crate) nodes: Option<u16>,
    /// Spreads the keys of a new cluster over shards, with three replicas each. Clients must then speak Redis Cluster.
    #[arg(long)]
    pub(crate) sharded: bool,
    /// Clients connect to the ports after BASE, by default 6300. Nodes connect to each other on ports 700 higher.
    #[arg(long, value_name = "BASE", value_parser = value_parser!(u16).range(1..=64_000))]
    pub(crate) port: Option<u16>,
    /// Where Raft and the connections between nodes run.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) driver: Driver,
    #[command(flatten)]
    pub(crate) clients: ClientArgs,
}

/// The options that describe a node.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub(crate) struct NodeArgs {
    /// The number of this node.
    #[arg(long, value_parser = node_id)]
    pub(crate) id: NodeId,
    /// The number of the cluster. By default it is 1 for `init`, a new one for `restore` and `recover`, and that in the store for
    /// `node`. `init --join` first asks its peers, unless clients need TLS.
    #[arg(long, value_parser = |text: &str| text.parse().map(ClusterId))]
    pub(crate) cluster: Option<ClusterId>,
    /// The directory with the data of this node.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) addresses: Addresses,
    /// The address at which other nodes reach this one, if it differs from --listen.
    #[arg(long, value_name = "HOST:PORT", value_parser = reachable)]
    advertise: Option<Endpoint>,
    /// The address at which clients reach this node, if it differs from --client.
    #[arg(long, value_name = "HOST:PORT", value_parser = reachable)]
    advertise_client: Option<Endpoint>,
    /// Another node: its number, its address for nodes, and its address for clients. Repeat it for each of them, or
    /// separate them by commas.
    #[arg(long = "peer", value_name = "ID=LISTEN=CLIENT", value_delimiter = ',', value_parser = peer)]
    pub(crate) peers: Vec<(NodeId, Addresses)>,
    /// Saves a snapshot and compacts the log each time that the log has grown by this many bytes, or by the size of the last
    /// snapshot if that is more.
    #[arg(long, value_name = "SIZE", default_value_t = COMPACT_AFTER, value_parser = parse_size::<u64>)]
    pub(crate) compact_after: u64,
    /// Where Raft and the connections between nodes run.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) driver: Driver,
    /// Stops the node when its standard input closes.
    #[arg(long)]
    pub(crate) until_stdin_closes: bool,
    /// Refuses growth before the store exceeds this size, such as 10G. By default the limit is the free space of
    /// the volume.
    #[arg(long, value_name = "SIZE", value_parser = parse_size::<u64>)]
    pub(crate) max_disk_bytes: Option<u64>,
    /// Accepts writes although a disk is nearly full. A node whose disk is full stops.
    #[arg(long, conflicts_with = "max_disk_bytes")]
    pub(crate) no_quota: bool,
    /// Activates no higher level of quorate's own entries, so that you can still return to the previous release.
    #[arg(long, value_name = "LEVEL")]
    pub(crate) stay_at_level: Option<u32>,
    /// The same for the version of the state machine. `status --json` shows the active level and version.
    #[arg(long, value_name = "VERSION")]
    pub(crate) stay_at_version: Option<u32>,
    #[command(flatten)]
    pub(crate) election_timeout: ElectionTimeout,
    #[command(flatten)]
    pub(crate) request_timeout: RequestTimeout,
    #[command(flatten)]
    pub(crate) network: NetworkArgs,
    #[command(flatten)]
    pub(crate) clients: ClientArgs,
}

/// The driver of a node. The nodes of a cluster may use different ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Driver {
    /// On threads of their own.
    Threads,
    /// As tasks, on the thread that serves the clients.
    #[default]
    Tokio,
}

/// The addresses of a node.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub(crate) struct Addresses {
    /// The address for other nodes, for example 127.0.0.1:7001.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub(crate) listen: Endpoint,
    /// The address for clients.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub(crate) client: Endpoint,
}

/// Parses the arguments; the first one is the name of the program.
pub(crate) fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Invocation, Error> {
    let invocation = Invocation::try_parse_from(args)?;
    if let Invocation::Init(InitArgs { run: RunArgs { node, .. }, .. })
    | Invocation::Join(JoinArgs { run: RunArgs { node, .. }, .. })
    | Invocation::Node(RunArgs { node, .. }) = &invocation
    {
        let mut nodes = BTreeSet::from([node.id]);
        if let Some((NodeId(id), _)) = node.peers.iter().find(|(id, _)| !nodes.insert(*id)) {
            let error = format!("--peer: node {id} is given twice; name each other node once, and not --id");
            return Err(Invocation::command().error(ErrorKind::ValueValidation, error));
        }
    }
    Ok(invocation)
}

/// The name of the command, and the directories that it names. The commands of [`quorate_operator`] do not show theirs.
pub(crate) fn directories(args: impl IntoIterator<Item = OsString>) -> Option<(String, Vec<PathBuf>)> {
    let (name, options) = Invocation::command().try_get_matches_from(args).ok()?.remove_subcommand()?;
    let directory = |option| options.try_get_one::<PathBuf>(option).ok()?.cloned();
    Some((name, ["dir", "from"].into_iter().filter_map(directory).collect()))
}

fn node_id(text: &str) -> Result<NodeId, ParseIntError> {
    text.parse().map(NodeId)
}

fn address(text: &str) -> Result<Endpoint, String> {
    match text.parse::<Endpoint>() {
        Ok(address) if address.port() == 0 => Err("others must know the port; choose a fixed one".to_owned()),
        parsed => parsed.map_err(|error| error.to_string()),
    }
}

fn reachable(text: &str) -> Result<Endpoint, String> {
    let address = address(text)?;
    if address.is_wildcard() {
        Err("nobody can connect to a wildcard; name a host".to_owned())
    } else {
        Ok(address)
    }
}

fn peer(text: &str) -> Result<(NodeId, Addresses), String> {
    let parts: Vec<&str> = text.trim().split('=').collect();
    let &[id, listen, client] = parts.as_slice() else {
        return Err("it is not ID=LISTEN=CLIENT, such as 2=127.0.0.1:7002=127.0.0.1:6302".to_owned());
    };
    let id = node_id(id).map_err(|error| format!("`{id}`: {error}"))?;
    let address = |text| address(text).map_err(|error| format!("`{text}`: {error}"));
    Ok((id, Addresses { listen: address(listen)?, client: address(client)? }))
}

impl NodeArgs {
    /// The addresses at which others reach this node.
    pub(crate) fn advertised(&self) -> Addresses {
        Addresses {
            listen: self.advertise.as_ref().unwrap_or(&self.addresses.listen).clone(),
            client: self.advertise_client.as_ref().unwrap_or(&self.addresses.client).clone(),
        }
    }
}

impl ClusterArgs {
    /// The options that all nodes take over, with their values. Defaults are omitted.
    pub(crate) fn node_options(&self) -> impl Iterator<Item = (&str, OsString)> {
        let ClientArgs { password_file, client_cert, client_key, max_backlog } = self.clients.clone();
        let options = [
            ("--driver", (self.driver == Driver::Threads).then(|| "threads".into())),
            ("--password-file", password_file.map(Into::into)),
            ("--client-cert", client_cert.map(Into::into)),
            ("--client-key", client_key.map(Into::into)),
            ("--max-backlog", (max_backlog != MAX_BACKLOG).then(|| max_backlog.to_string().into())),
        ];
        options.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }
}
