//! The program: a node with its operator commands, a client, and a cluster for a trial.

mod clients;
mod cluster;

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::{io, thread};

use clap::Parser;
use quorate::driver::service::Setup;
use quorate_operator::{Command, Error, NodeArgs, NodeOptions, Run};
use sqlite_bank::bank::{self, Bank, MIGRATIONS};

/// A bank in SQLite, replicated on three nodes.
#[derive(Parser)]
enum Cli {
    /// Runs three nodes on this machine, until Ctrl-C.
    Cluster(cluster::Cluster),
    /// Sends `transfer FROM TO AMOUNT MEMO` or `balance NAME` to a node. Only the account `bank` may be overdrawn.
    Send {
        /// The address that the node has for its clients.
        address: SocketAddr,
        #[arg(required = true)]
        request: Vec<String>,
    },
    /// Runs a node, whose store `init`, `restore` or `recover` has created.
    Run(Node),
    #[command(flatten)]
    Operate(Command<Options>),
}

#[derive(clap::Args)]
struct Node {
    #[command(flatten)]
    run: Run<Options>,
    /// Where this node listens for clients. They are not authenticated.
    #[arg(long, value_name = "IP:PORT")]
    client: SocketAddr,
    /// Stops once the standard input closes, so that the node never outlives its parent.
    #[arg(long)]
    stop_with_stdin: bool,
}

#[derive(clap::Args)]
struct Options {
    #[command(flatten)]
    node: NodeArgs,
    /// Compacts the log early, so that a node needs a copy after a short outage. For trials.
    #[arg(long)]
    short_log: bool,
}

impl NodeOptions for Options {
    fn directory(&self) -> &Path {
        self.node.directory()
    }

    fn setup(&self) -> Result<Setup, Error> {
        let mut setup = self.node.setup()?;
        if self.short_log {
            setup.config.compact_after_bytes = 64 << 10;
            setup.config.raft.trailing_entries = 0;
            setup.config.raft.max_chunk_bytes = 16 << 10;
        }
        Ok(setup)
    }
}

fn main() -> Result<(), Error> {
    match Cli::parse() {
        Cli::Cluster(cluster) => Ok(cluster.run()?),
        Cli::Send { address, request } => {
            let answer = clients::send(address, &request.join(" "));
            print!("{}", answer.map_err(|error| Error::Io(format!("ask {address}"), error))?);
            Ok(())
        }
        Cli::Run(node) => run(&node),
        Cli::Operate(command) => command.run_on_disk::<Bank>(()),
    }
}

fn run(node: &Node) -> Result<(), Error> {
    let listener = TcpListener::bind(node.client)
        .map_err(|error| Error::Io(format!("listen on --client {}", node.client), error))?;
    let mounted = node.run.start_on_disk::<Bank>(())?;
    let bank = mounted.node().clone();
    thread::spawn(move || clients::serve(&listener, &bank));
    // During a rolling upgrade, a migration may wait for the last node. The clients are served meanwhile.
    let bank = mounted.node().clone();
    thread::spawn(move || {
        if let Err(error) = quorate_sqlite::migrate(&bank, MIGRATIONS, bank::Command::Migrate) {
            eprintln!("{error}");
        }
    });
    if node.stop_with_stdin {
        let bank = mounted.node().clone();
        thread::spawn(move || {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            bank.shutdown();
        });
    }
    mounted.join()
}
