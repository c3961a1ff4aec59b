//! Creates and runs one node of the cluster.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::thread;
use std::time::Duration;

use quorate::driver::service::{Event, Service, Setup};
use quorate::driver::{RedbStore, StartError, StoreError};
use quorate::durable::{Identity, RecoverError};
use quorate::id::{ClusterId, NodeId};
use quorate::raft::{Cell, Entry, Member};
use quorate::replicated::Operation;
use quorate::time::Delay;

use crate::args::{Addresses, Driver, NodeArgs};
use crate::client::Admission;
use crate::command::COMMAND_BYTES_MAX;
use crate::reports::Reports;
use crate::state::State;
use crate::{client, members, migration, print_error, print_line};

/// A running node.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) cluster: ClusterId,
    pub(crate) me: NodeId,
    pub(crate) service: Service<State>,
    /// For the negative control of `cargo chaos`.
    pub(crate) has_planted_bug: bool,
}

/// Creates the store of a node. Fails if there is one: a store is created once, when the cluster is new.
pub(crate) fn init(args: &NodeArgs, joins: bool) -> Result<(), String> {
    let dir = args.dir.display();
    let setup = if joins { setup(args).joining() } else { setup(args) };
    setup.create(&args.dir).map_err(|error| match error {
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
pub(crate) fn run(args: &NodeArgs) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| format!("cannot start tokio: {error}"))?.block_on(async {
        let (id, service) = (args.id.0, start(args)?);
        let mut reports = Reports::default();
        while let Some(event) = service.next_event_async().await {
            match event {
                Event::Registering => {
                    print_line(&format!(
                        "node {id}: new; the first start of a cluster needs every node once"
                    ));
                }
                Event::Raft(notice) => {
                    if let Some(report) = reports.report(&notice) {
                        print_error(&format!("node {id}: {report}"));
                    }
                }
                Event::Outdated { peer: NodeId(peer), .. } => {
                    print_error(&format!(
                        "node {id}: node {peer} runs an older release, and gets no data: upgrade it"
                    ));
                }
                other => print_error(&format!("node {id}: {other:?}")),
            }
        }
        service.join_async().await.map_err(|error| format!("node {id} stopped: {error}"))
    })
}

fn start(args: &NodeArgs) -> Result<Service<State>, String> {
    let NodeArgs { id: me @ NodeId(id), addresses, .. } = *args;
    let admission = Admission::load(&args.clients)?;
    let is_exposed = admission.password.is_none() && !addresses.client.ip().is_loopback();
    let mut store = open(args)?;
    let mut setup = match args.driver {
        Driver::Threads => setup(args),
        Driver::Tokio => setup(args).on_tokio(),
    };
    setup.options.listener = Some(listen(addresses.listen, "other nodes")?);
    let clients = listen(addresses.client, "clients")?;
    let clients = clients.set_nonblocking(true).and_then(|()| clients.try_into());
    let clients = clients.map_err(|error| format!("cannot listen for clients: {error}"))?;
    let member = Member { me, config: setup.config.raft.clone().into() };
    let migrated = store.migrate_raft_with(&member, migration::convert);
    migrated.map_err(|error| explain_start(&StartError::Store(error), &args.dir))?;
    let cluster = setup.options.identity.cluster;
    let named = setup.config.raft.voters.iter().copied().collect();
    let service = setup.start_with(store).map_err(|error| explain_start(&error, &args.dir))?;
    if args.until_stdin_closes {
        shut_down_with_stdin(service.clone())?;
    }
    tokio::spawn(client::accept(
        Node { cluster, me, service: service.clone(), has_planted_bug: args.planted_bug_stale_reads },
        clients,
        admission,
    ));
    print_line(&format!("node {id}: clients at {}, nodes at {}", addresses.client, addresses.listen));
    if args.planted_bug_stale_reads {
        print_error(&format!("node {id}: a bug is planted: reads are stale"));
    }
    if is_exposed {
        print_error(&format!(
            "node {id}: anyone who reaches this address has all rights: set --password-file"
        ));
    }
    let members = service.members().iter().map(|member| member.node).collect();
    if let Some(difference) = members::difference(&members, &named) {
        print_error(&format!("node {id}: {difference}"));
    }
    Ok(service)
}

fn setup(args: &NodeArgs) -> Setup {
    let own = Addresses { listen: args.advertise.unwrap_or(args.addresses.listen), ..args.addresses };
    let nodes = args.peers.iter().copied().chain([(args.id, own)]);
    let mut setup = Setup::new(args.cluster, args.id, nodes);
    setup.config.compact_after_bytes = args.compact_after;
    let raft = &mut setup.config.raft;
    // Long timeouts: several nodes may share a busy machine, and a slow leader must not cause elections.
    raft.election_timeout = Delay::between(Duration::from_millis(300), Duration::from_millis(600));
    raft.disk_timeout = Duration::from_secs(6);
    raft.heartbeat_interval = Duration::from_millis(60);
    raft.max_command_bytes = COMMAND_BYTES_MAX;
    // Each client has at most one entry in progress. A follower that lags further behind is served from the disk.
    raft.max_cached_entries = 4096;
    // What stays in the log behind a snapshot is less than what a snapshot replaces, for commands of 100 bytes and more.
    raft.trailing_entries = raft.trailing_entries.min(args.compact_after / 100);
    setup
}

type Stored = RedbStore<Cell, Entry<Operation>>;

fn open(args: &NodeArgs) -> Result<Stored, String> {
    let dir = args.dir.display();
    Stored::open(&args.dir, args.identity()).map_err(|error| match error {
        StoreError::Missing { .. } => {
            let program = std::env::args().next().unwrap_or_else(|| "kv".to_owned());
            let init = args.command_line("init");
            let init: Vec<_> = init.iter().map(|word| word.to_string_lossy()).collect();
            format!(
                "{dir} holds no store of node {}.\n\
                 - In a new cluster, create it first:\n    {program} {}\n\
                 - If there was one, its disk is lost. Do not create a new store: the others go on without this node.",
                args.id.0,
                init.join(" ")
            )
        }
        StoreError::Locked { .. } => {
            format!("another process uses {dir}: stop it first, or choose another --dir")
        }
        StoreError::Foreign { found: Identity { cluster, node } } => format!(
            "{dir} belongs to node {} of cluster {}, not to node {} of cluster {}: check --dir, --id and --cluster",
            node.0, cluster.0, args.id.0, args.cluster.0
        ),
        StoreError::NotAStore { path } => {
            format!("{} is damaged, or not a store: name another --dir", path.display())
        }
        error => format!("cannot open the store in {dir}: {error}"),
    })
}

fn listen(address: SocketAddr, callers: &str) -> Result<TcpListener, String> {
    TcpListener::bind(address).map_err(|error| {
        format!(
            "cannot listen for {callers} on {address}: {error}; stop the process that uses the port, or choose \
             another one"
        )
    })
}

fn explain_start(error: &StartError, dir: &Path) -> String {
    match error {
        StartError::Options(what) => {
            format!("invalid configuration: {what}; check --id and --peer")
        }
        StartError::Recover(other @ RecoverError::OtherVoters { .. }) => format!("--peer: {other}"),
        error => format!("cannot start the node from {}: {error}", dir.display()),
    }
}

/// Shuts the node down when stdin closes. The parent process holds the other end of this pipe, and the pipe closes
/// however the parent ends.
fn shut_down_with_stdin(service: Service<State>) -> Result<(), String> {
    let spawned = thread::Builder::new().name("stdin".to_owned()).spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        service.shutdown();
    });
    spawned.map(drop).map_err(|error| format!("cannot start a thread: {error}"))
}
