//! The service that the tests operate: a set of numbers. A client sends a number to insert it, or an empty line to list the set.

#[cfg(feature = "saga")]
#[path = "operated/colocated.rs"]
mod colocated;
#[cfg(feature = "saga")]
#[path = "operated/shop.rs"]
mod shop;

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::thread;
use std::time::Duration;

use clap::Parser;
use quorate::driver::service::{Service, Setup};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::time::Delay;
use quorate_operator::{Command, Error, NodeArgs, NodeOptions, Run};

#[derive(Parser)]
enum Cli {
    Run(Run<Options>),
    #[command(flatten)]
    Operate(Command<Options>),
    #[cfg(feature = "saga")]
    #[command(subcommand)]
    Shop(shop::Shop),
    #[cfg(feature = "saga")]
    #[command(subcommand)]
    Both(colocated::Both),
}

#[derive(clap::Args)]
struct Options {
    #[command(flatten)]
    node: NodeArgs,
    #[arg(long)]
    client: SocketAddr,
    /// This node never starts an election within a test, so it leads only after a transfer.
    #[arg(long)]
    patient: bool,
}

impl NodeOptions for Options {
    fn directory(&self) -> &Path {
        self.node.directory()
    }

    fn setup(&self) -> Result<Setup, Error> {
        let mut setup = self.node.setup()?;
        let longest = Duration::from_secs(if self.patient { 1_000_000 } else { 2 });
        setup.config.raft.election_timeout = Delay::between(Duration::from_secs(1), longest);
        setup.config.raft.disk_timeout = longest * 10;
        Ok(setup)
    }
}

#[derive(Default)]
struct Numbers(BTreeSet<u64>);

impl StateMachine for Numbers {
    type Command = u64;
    type Response = ();
    type Query = ();
    type Answer = BTreeSet<u64>;
    type Snapshot = Vec<(u64, String)>;

    fn apply(&mut self, _: Index, number: u64) {
        self.0.insert(number);
    }

    fn query(&self, (): ()) -> BTreeSet<u64> {
        self.0.clone()
    }

    /// The padding makes a backup of a hundred numbers larger than a socket's buffer.
    fn snapshot(&self) -> Self::Snapshot {
        self.0.iter().map(|number| (*number, "\n".repeat(8192))).collect()
    }

    fn restore(&mut self, (number, _): (u64, String)) {
        self.0.insert(number);
    }
}

fn main() -> Result<(), Error> {
    let run = match Cli::parse() {
        Cli::Run(run) => run,
        Cli::Operate(command) => return command.run::<Numbers>(),
        #[cfg(feature = "saga")]
        Cli::Shop(shop) => return shop::main(shop),
        #[cfg(feature = "saga")]
        Cli::Both(both) => return colocated::main(both),
    };
    let clients = TcpListener::bind(run.node.client).map_err(|error| error.to_string())?;
    let server = run.start::<Numbers>()?;
    let (served, orphaned) = (server.service().clone(), server.service().clone());
    thread::spawn(move || {
        for client in clients.incoming().flatten() {
            let service = served.clone();
            thread::spawn(move || serve(&service, &client));
        }
    });
    // The pipe closes however the test ends.
    thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        orphaned.shutdown();
    });
    server.join()
}

fn serve(service: &Service<Numbers>, mut client: &TcpStream) -> io::Result<()> {
    let mut line = String::new();
    BufReader::new(client).read_line(&mut line)?;
    let answer = match line.trim().parse() {
        Ok(number) => service.write(number).wait().map(|()| BTreeSet::new()),
        Err(_) => service.read(()).wait(),
    };
    client.write_all(&serde_json::to_vec(&answer.ok())?)
}
