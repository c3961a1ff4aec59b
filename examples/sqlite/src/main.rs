//! The program: a node with its operator commands, a client, and a cluster for a trial.

mod clients;
mod cluster;
mod password;

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::{io, thread};

use clap::Parser;
use quorate::driver::service::Setup;
use quorate_operator::{Command, Error, NodeArgs, NodeOptions, Run};
use sqlite_bank::bank::{self, Bank, MIGRATIONS};

use crate::clients::Admission;
use crate::password::Password;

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
        /// A file with the password of the node.
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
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
    /// Where this node listens for clients. Beyond loopback, it needs --password-file or --insecure.
    #[arg(long, value_name = "IP:PORT")]
    client: SocketAddr,
    /// A file with the password that clients must send. The nodes then need --secret-file too.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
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
        Cli::Send { address, request, password_file } => {
            let password = password_file.as_deref().map(Password::read).transpose()?;
            let answer = clients::send(address, password.as_ref(), &request.join(" "));
            print!("{}", answer.map_err(|error| Error::Io(format!("ask {address}"), error))?);
            Ok(())
        }
        Cli::Run(node) => run(&node),
        Cli::Operate(command) => command.run_on_disk::<Bank>(()),
    }
}

fn run(node: &Node) -> Result<(), Error> {
    let admission = admission(node)?;
    let listener = TcpListener::bind(node.client)
        .map_err(|error| Error::Io(format!("listen on --client {}", node.client), error))?;
    let mounted = node.run.start_on_disk::<Bank>(())?;
    let bank = mounted.node().clone();
    thread::spawn(move || clients::serve(&listener, admission, &bank));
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

/// Decides which clients the node serves. It fails if strangers could reach the accounts through either port.
fn admission(node: &Node) -> Result<Admission, Error> {
    let password = node.password_file.as_deref().map(Password::read).transpose()?;
    let options = &node.run.node;
    if password.is_none() {
        options.node.network().check_client_port(node.client, "--password-file")?;
    }
    let network = options.setup()?.options;
    // Loopback is no exception here, because a password says that not all local users are trusted.
    if password.is_some() && network.tls.is_none() && !network.insecure {
        return Err(Error::Invalid(
            "clients need a password, but anyone who reaches --address could act as a node without it: write a \
             secret with `sqlite-bank secret FILE`, and give it to all nodes as --secret-file, or pass --insecure"
                .to_owned(),
        ));
    }
    let descriptors = network.max_clients().map_err(|error| error.to_string())?;
    Ok(Admission::new(password, descriptors))
}
