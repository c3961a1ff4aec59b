//! Creates and runs one node of the cluster.

use std::io;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::thread;
use std::time::Duration;

use quorate::driver::service::{Service, Setup};
use quorate::driver::{Endpoint, StartError, StoreError, WalStore, sharding};
use quorate::durable::{Identity, RecoverError};
use quorate::id::NodeId;
use quorate::raft::{Cell, Entry, Member};
use quorate::replicated::Operation;
use quorate_operator::{Server, on_stop_signal};

use crate::args::{Driver, NodeArgs, RunArgs};
use crate::backend::Node;
use crate::client::Admission;
use crate::setup::setup;
use crate::state::State;
use crate::{admin, client, members, migration, print_error, print_line, reports, shards};

/// The time in which clients get their last replies, after the service has stopped.
const FAREWELL: Duration = Duration::from_millis(50);

/// Creates the store of a node. Fails if there is one: a store is created once, when the cluster is new.
pub(crate) fn init(run: &RunArgs, joins: bool) -> Result<(), String> {
    let args = &run.node;
    let cluster = if joins && args.cluster.is_none() { admin::cluster_of_peers(args)? } else { args.cluster };
    let (dir, setup) = (args.dir.display(), setup(args, cluster)?);
    let setup = if joins { setup.joining() } else { setup };
    let created =
        if run.sharded { sharding::Setup::from(setup).create(&args.dir) } else { setup.create(&args.dir) };
    created.map_err(|error| match error {
        StartError::Store(StoreError::Exists { path }) => format!(
            "{} exists: a store is created once, and in an empty directory. If it belongs to this node, start the node \
             with `kv node`",
            path.display()
        ),
        error => format!("cannot create a store in {dir}: {error}"),
    })?;
    print_line(&format!("node {}: created in {dir}", args.id.0));
    Ok(())
}

/// Runs a node until it is shut down or fails. Client connections are tasks on this thread, with either driver.
pub(crate) fn run(args: &RunArgs) -> Result<(), String> {
    let (dir, has_shards) = (&args.node.dir, shards::node::exists(&args.node.dir));
    if !has_shards && (args.sharded || args.domain.is_some()) && dir.join("quorate.wal").exists() {
        return Err(format!(
            "{} holds a node without shards, and cannot get any: omit --sharded and --domain",
            dir.display()
        ));
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| format!("cannot start tokio: {error}"))?.block_on(async {
        let ended =
            if has_shards || args.sharded { shards::node::run(args).await } else { run_single(args).await };
        tokio::time::sleep(FAREWELL).await;
        ended
    })
}

async fn run_single(run: &RunArgs) -> Result<(), String> {
    let (args, NodeId(id)) = (&run.node, run.node.id);
    let setup = setup(args, args.cluster)?;
    let (front, named) = (Front::new(args, &setup)?, setup.config.raft.voters.iter().copied().collect());
    let service = match launch(setup, args) {
        // Without --cluster, the store names the cluster.
        Err(StartError::Store(StoreError::Foreign { found })) if args.cluster.is_none() => {
            launch(self::setup(args, Some(found.cluster))?, args)
        }
        launched => launched,
    };
    let service = service.map_err(|error| explain_start(error, args))?;
    let _server = Server::mount(&service, &args.dir, &run.monitoring).map_err(|error| error.to_string())?;
    let port = run.serve_clients.as_ref().map(|address| service.serve_clients(address));
    let _port = port.transpose().map_err(|error| error.to_string())?;
    let node = Node::Single { service: service.clone(), has_planted_bug: run.planted_bug_stale_reads };
    let (signalled, orphaned) = (service.clone(), service.clone());
    front.open(node, move || signalled.shutdown_gracefully(), move || orphaned.shutdown())?;
    if run.planted_bug_stale_reads {
        warn(args, "a bug is planted: reads are stale");
    }
    let members = service.members().iter().map(|member| member.node).collect();
    members::difference(&members, &named).inspect(|difference| warn(args, difference));
    tokio::spawn(reports::watch_health(service.clone()));
    reports::print_events(args.id, &service).await;
    service.join_async().await.map_err(|error| format!("node {id} stopped: {error}"))
}

/// What every node has in front of its data: the port for clients, and the ways to stop it.
pub(crate) struct Front<'a> {
    args: &'a NodeArgs,
    admission: Admission,
    /// What `--client` resolves to. We bind the addresses that we have checked, and do not resolve it again.
    sockets: Vec<SocketAddr>,
}

impl<'a> Front<'a> {
    /// Loads the password and the certificate, and checks that no port is open to strangers. A mistake then shows
    /// before the store is read.
    pub(crate) fn new(args: &'a NodeArgs, setup: &Setup) -> Result<Self, String> {
        let mut admission = Admission::load(&args.clients)?;
        let client = &args.addresses.client;
        let sockets: Vec<_> =
            client.to_socket_addrs().map_err(|error| cannot_listen(client, &error))?.collect();
        if admission.password.is_none() {
            let check = |socket: &SocketAddr| args.network.check_client_port(*socket, "--password-file");
            sockets.iter().try_for_each(check).map_err(|error| error.to_string())?;
        } else if setup.options.tls.is_none() && !setup.options.insecure {
            // Loopback is no exception here, because a password says that not all local users are trusted.
            return Err(format!(
                "clients need a password, but any program that reaches {} could act as a node, and read and change all data \
                 without it: write a secret with `kv secret FILE`, and give it to all nodes as --secret-file. If a \
                 service mesh or a VPN protects the port, add --insecure",
                args.addresses.listen
            ));
        }
        let descriptors = setup.options.max_clients().inspect_err(|error| warn(args, &error.to_string()));
        admission.limit_clients(descriptors.unwrap_or(0));
        Ok(Self { args, admission, sockets })
    }

    pub(crate) fn open(
        self,
        node: Node,
        on_signal: impl Fn() + Send + 'static,
        on_closed_stdin: impl FnOnce() + Send + 'static,
    ) -> Result<(), String> {
        let Self { args, admission, sockets } = self;
        let addresses = &args.addresses;
        let clients = listen(&sockets).map_err(|error| cannot_listen(&addresses.client, &error))?;
        on_stop_signal(on_signal).map_err(|error| error.to_string())?;
        if args.until_stdin_closes {
            watch_stdin(on_closed_stdin)?;
        }
        tokio::spawn(client::accept(node, clients, admission));
        print_line(&format!(
            "node {}: clients at {}, nodes at {}",
            args.id.0, addresses.client, addresses.listen
        ));
        Ok(())
    }
}

fn warn(args: &NodeArgs, text: &str) {
    print_error(&format!("node {}: {text}", args.id.0));
}

fn launch(mut setup: Setup, args: &NodeArgs) -> Result<Service<State>, StartError> {
    // `start` migrates old stores, but only this program can convert its commands of format 1.
    if !args.dir.join("quorate.wal").exists() {
        let member = Member { me: args.id, config: setup.config.raft.clone().into() };
        WalStore::<Cell, Entry<Operation>>::migrate(&args.dir, setup.options.identity, |old| {
            old.migrate_raft_with(&member, migration::convert)
        })
        .map_err(StartError::Store)?;
    }
    if args.advertised().listen != args.addresses.listen
        && let Some(socket) = args.addresses.listen.to_socket_addrs()?.next()
    {
        setup = setup.listen_on(socket);
    }
    if args.driver == Driver::Tokio { setup.on_tokio() } else { setup }.start(&args.dir)
}

fn listen(sockets: &[SocketAddr]) -> io::Result<tokio::net::TcpListener> {
    let listener = TcpListener::bind(sockets)?;
    listener.set_nonblocking(true)?;
    listener.try_into()
}

fn cannot_listen(address: &Endpoint, error: &io::Error) -> String {
    let remedy = match error.kind() {
        io::ErrorKind::AddrInUse => "stop the process that uses the port, or choose another one",
        _ => "name an address of this machine, and any other one with --advertise-client",
    };
    format!("cannot listen for clients on {address}: {error}; {remedy}")
}

pub(crate) fn explain_start(error: StartError, args: &NodeArgs) -> String {
    let (NodeId(id), dir) = (args.id, args.dir.display());
    match error {
        StartError::Store(StoreError::Missing { .. }) => {
            let mut init: Vec<_> =
                std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
            "init".clone_into(&mut init[1]);
            format!(
                "{dir} holds no store of node {id}.\n\
                 - If there was one, mount its volume, and check --dir.\n\
                 - If its disk is lost, do not create a new store: the others go on without this node.\n\
                 - In a new cluster, create it first:\n    {}",
                init.join(" ")
            )
        }
        StartError::Store(StoreError::Locked { .. }) => {
            format!("another process uses {dir}: stop it first, or choose another --dir")
        }
        StartError::Store(StoreError::Foreign { found: Identity { cluster, node } }) => format!(
            "{dir} belongs to node {} of cluster {}, not to node {id} of cluster {}: check --dir, --id and --cluster",
            node.0,
            cluster.0,
            args.cluster.unwrap_or(cluster).0
        ),
        StartError::Store(StoreError::NotAStore { path }) => {
            format!("{} is damaged, or not a store: name another --dir", path.display())
        }
        StartError::Options(what) => format!("invalid configuration: {what}"),
        StartError::Recover(other @ RecoverError::OtherVoters { .. }) => format!("--peer: {other}"),
        error => format!("cannot start the node from {dir}: {error}"),
    }
}

/// Shuts the node down when stdin closes. The parent process holds the other end of this pipe, and the pipe closes
/// however the parent ends.
fn watch_stdin(shut_down: impl FnOnce() + Send + 'static) -> Result<(), String> {
    let spawned = thread::Builder::new().name("stdin".to_owned()).spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        shut_down();
    });
    spawned.map(drop).map_err(|error| format!("cannot start a thread: {error}"))
}
