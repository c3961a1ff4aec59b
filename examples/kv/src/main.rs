//! A replicated key-value store on Raft: a state machine on [`quorate::driver::service`]. Clients speak the Redis protocol.
//!
//! ```sh
//! cargo run -p kv -- cluster --nodes 3 --dir /tmp/kv
//! redis-cli -p 6301 set greeting hello
//! ```
//!
//! `README.md` shows how to secure and operate it. The commands `status`, `members`, `backup`, `verify`, `restore`, `recover`,
//! `secret` and `certificates` are those of [`quorate_operator`].
//!
//! | file | concern |
//! |---|---|
//! | `args.rs` | the command line |
//! | `cluster.rs` | a cluster on one machine: one process for each node, and a file with their addresses |
//! | `node.rs`, `setup.rs` | create, configure and run one node |
//! | `members.rs` | the nodes of the cluster, their addresses, and changes of them |
//! | `admin.rs` | the commands that add, replace and remove nodes |
//! | `remote.rs` | their connections to the nodes |
//! | `reports.rs` | warnings for the operator |
//! | `client.rs` | one client connection: passes its requests to the service |
//! | `backend.rs`, `shards.rs` | the service: one Raft group, or a node with shards |
//! | `socket.rs` | its bytes, and pipelines that are written before any reply is read |
//! | `password.rs` | the password. TLS for clients is in `examples/common` |
//! | `pipeline.rs` | pipelines and transactions become batches |
//! | `requests.rs` | the table of Redis commands |
//! | `describe.rs`, `topology.rs` | `HELLO`, `INFO` and `CLUSTER` |
//! | `resp.rs`, `reply.rs` | decode requests, and encode replies (RESP2 and RESP3) |
//! | `command.rs`, `state.rs` | the replicated operations, and the state machine |
//! | `migration.rs` | the commands in stores of format 1 |
//!
//! # Commands
//! Every node serves `GET`, `SET` (with `NX` or `XX`), `MGET`, `MSET`, `DEL`, `UNLINK`, `EXISTS`, `INCR`, `INCRBY`, `DECR`,
//! `DECRBY`, `DBSIZE`, `MULTI`, `EXEC`, `DISCARD`, `AUTH`, and the handshakes of plain and of cluster clients.
//! `examples/kv/clients/run` tries unmodified clients.
//!
//! # Guarantees
//! - An acknowledged write is on the disks of a majority. It survives any number of killed processes and power cuts,
//!   and the loss of any minority of the disks.
//! - A node whose disk was lost, emptied or damaged, or that is started with other peers, refuses to start, or the
//!   other nodes reject it. They continue without it, until `kv replace` puts a new node in its place.
//! - Not covered: a directory that is replaced by an older copy of itself, and damage right after a power cut
//!   (`docs/operate/operating.md`).
//! - All requests are linearizable, and those of one connection take effect in order. Reads use ReadIndex, and write nothing
//!   to the log, unless they are pipelined with a write: then they share its entry.
//! - Errors are unambiguous. After `TRYAGAIN` and `CLUSTERDOWN` the request was not applied and never will be.
//!   After `outcome unknown` or a broken connection it may have been applied, or may be later. A client that repeats
//!   an `INCR` then may add twice.
//!
//! # Shards
//! With `--sharded`, the 16,384 hash slots of Redis Cluster are spread over many groups of three replicas. The guarantees hold for
//! each group, also while slots move.
//! - A node serves the slots of which it has a replica, and answers `MOVED` for the others. A request waits while its slot is
//!   handed over, so there is no `ASK`. After `MOVED` it was not applied.
//! - All keys of a request or a transaction must share a slot, or the reply is `CROSSSLOT`. Use hash tags: `{ann}.cart`.
//! - The requests of a connection take effect in order for each slot. `DBSIZE` counts the slots that the node leads.
//! - A node that is silent for 5 minutes is replaced on the other nodes. `kv shards` and `INFO shards rebalancing` show the state.
//! - A cluster has shards from its creation or never. `kv shards` and `kv salvage` replace `members`, `restore` and `recover`.
//!
//! # Limitations
//! The data of a node must fit into its memory. Values are strings, keys do not expire, and there is no `WATCH`. One password gives all
//! rights, and wrong guesses are not slowed down, so choose a long random one. A client that reads no reply until it has written
//! its pipeline needs that much room in `--max-backlog`.

mod admin;
mod args;
mod backend;
mod client;
mod cluster;
mod command;
mod describe;
mod members;
mod migration;
mod node;
mod password;
mod pipeline;
mod remote;
mod reply;
mod reports;
mod requests;
mod resp;
mod setup;
mod shards;
mod socket;
mod state;
mod topology;

use std::io::Write;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

use args::{InitArgs, Invocation};
use quorate::driver::LogQueue;
use state::State;

/// Whether this process runs a node. A node must not wait for the reader of its output, while a command must not drop any.
static IS_NODE: AtomicBool = AtomicBool::new(false);

fn main() -> ExitCode {
    let invocation = args::parse(std::env::args_os()).unwrap_or_else(|error| error.exit());
    IS_NODE.store(matches!(invocation, Invocation::Node(_) | Invocation::Join(_)), Ordering::Relaxed);
    let code = match refuse_for_shards().and_then(|()| run(invocation)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_error(&format!("error: {error}"));
            ExitCode::FAILURE
        }
    };
    LogQueue::flush_all();
    code
}

/// These commands work on one Raft group.
fn refuse_for_shards() -> Result<(), String> {
    let (name, directories) = args::directories(std::env::args_os()).unwrap_or_default();
    let needs_one_group = ["members", "restore", "recover"].contains(&&*name);
    if needs_one_group && directories.iter().any(|directory| shards::node::exists(directory)) {
        return Err(shards::admin::lacks(&format!("`kv {name}`")));
    }
    Ok(())
}

fn run(invocation: Invocation) -> Result<(), String> {
    quorate_operator::exit_on_early_signals().map_err(|error| error.to_string())?;
    let outcome = match invocation {
        Invocation::Cluster(args) => return cluster::run(&args),
        Invocation::Init(InitArgs { run, join }) => return node::init(&run, join),
        Invocation::Join(args) => return shards::node::join(args),
        Invocation::Node(args) => return node::run(&args),
        Invocation::Add(args) => return admin::change(args.change, None, Some(args.node)),
        Invocation::Replace(args) => return admin::change(args.change, Some(args.old), Some(args.with)),
        Invocation::Remove(args) => return admin::change(args.change, Some(args.node), None),
        Invocation::Status(command) => command.run(),
        Invocation::Members(command) => command.run(),
        Invocation::Backup(command) => command.run(),
        Invocation::Verify(command) => command.run(),
        Invocation::Secret(command) => command.run(),
        Invocation::Certificates(command) => command.run(),
        Invocation::Shards(command) => command.run(),
        Invocation::Salvage(command) => command.run::<shards::Shards>(),
        Invocation::Restore(mut command) => {
            command.node.cluster.get_or_insert_with(cluster::new_cluster_id);
            command.run::<State>()
        }
        Invocation::Recover(mut command) => {
            command.node.cluster.get_or_insert_with(cluster::new_cluster_id);
            command.run::<State>()
        }
    };
    outcome.map_err(|error| error.to_string())
}

/// Prints a line to stderr, for the operator.
fn print_error(line: &str) {
    if IS_NODE.load(Ordering::Relaxed) {
        LogQueue::stderr().print(line);
    } else {
        let _ = writeln!(std::io::stderr(), "{line}");
    }
}

/// Prints a line. Ignores errors: stdout may be closed.
fn print_line(line: &str) {
    if IS_NODE.load(Ordering::Relaxed) {
        LogQueue::stdout().print(line);
    } else {
        let _ = writeln!(std::io::stdout(), "{line}");
    }
}
