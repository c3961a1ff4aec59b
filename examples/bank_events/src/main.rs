//! An event-sourced bank. `README.md` shows its use.
//!
//! | file | concern |
//! |---|---|
//! | `account.rs` | the aggregate |
//! | `view.rs` | its projection in SQLite |
//! | `http.rs` | commands, balances and the feed |
//! | `payments.rs` | the relay from an outbox in PostgreSQL |

mod account;
mod http;
mod payments;
mod view;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread;

use anyhow::Context;
use clap::{Args, Parser};
use quorate::driver::events::{EventNode, ProjectionError, Projector, Repository};
use quorate::driver::running::RunningNode;
use quorate::events::{EventError, EventLog};
use quorate::replicated::{Cause, Error};
use quorate_operator::{Monitoring, NodeOptions, Run, Server, stop_on_signals};
use quorate_postgres::parse_without_tls;
use quorate_postgres::tokio_postgres::Config;

use view::Balances;

/// An event-sourced bank, with commands over HTTP and a live feed.
#[derive(Parser)]
#[allow(clippy::large_enum_variant, reason = "there is one value in a process")]
enum Cli {
    /// Runs the bank on one node, and creates its directory if there is none.
    Serve {
        /// The directory with the data.
        #[arg(long, default_value = "bank-data")]
        dir: PathBuf,
        /// Lets --http be beyond loopback. Use it only if a service mesh or a VPN protects the port.
        #[arg(long)]
        insecure: bool,
        #[command(flatten)]
        monitoring: Monitoring,
        #[command(flatten)]
        options: Options,
    },
    /// Runs one node of a cluster, whose store `init`, `restore` or `recover` has created.
    Run {
        #[command(flatten)]
        run: Box<Run>,
        #[command(flatten)]
        options: Options,
    },
    #[command(flatten)]
    Operate(quorate_operator::Command),
}

#[derive(Args)]
struct Options {
    /// Where clients connect. They are not authenticated, so beyond loopback it needs --insecure.
    #[arg(long, default_value = "127.0.0.1:8080", value_name = "IP:PORT")]
    http: SocketAddr,
    /// The version of the view. A higher one than before rebuilds it.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    view_version: u32,
    /// Books the deposits in the outbox of this PostgreSQL database: a connection string. There is no TLS, so another
    /// host needs `sslmode=disable`.
    // clap prints a value that it cannot parse, or a further word, and either may be a password.
    #[arg(long, value_name = "DATABASE", num_args = 1..)]
    outbox: Option<Vec<String>>,
}

impl Options {
    /// Checks the port for clients, and returns the database of the outbox.
    fn check(&self, insecure: bool) -> anyhow::Result<Option<Config>> {
        anyhow::ensure!(
            insecure || self.http.ip().to_canonical().is_loopback(),
            "any host that reaches --http {} could move money: keep it on loopback, behind a proxy that authenticates \
             clients. If a service mesh or a VPN protects the port, add --insecure",
            self.http
        );
        self.outbox.as_ref().map(|words| parse_without_tls(&words.join(" ")).context("--outbox")).transpose()
    }
}

fn main() -> anyhow::Result<()> {
    match Cli::parse() {
        Cli::Serve { dir, insecure, monitoring, options } => {
            let outbox = options.check(insecure)?;
            let node = EventNode::open(&dir)?;
            stop_on_signals(node.service())?;
            serve(Server::mount(node.service(), &dir, &monitoring)?, &dir, &options, outbox)
        }
        Cli::Run { run, options } => {
            let outbox = options.check(run.node.setup()?.options.insecure)?;
            serve(run.start()?, run.node.directory(), &options, outbox)
        }
        Cli::Operate(command) => Ok(command.run::<EventLog>()?),
    }
}

fn serve(
    server: Server<EventLog>,
    directory: &Path,
    options: &Options,
    outbox: Option<Config>,
) -> anyhow::Result<()> {
    let node = EventNode::from(server.service().clone());
    let (accounts, projector) = (Repository::new(&node), Projector::new(&node, options.view_version));
    let path = directory.join("balances.sqlite");
    let open = || Balances::open(&path).with_context(|| format!("cannot open {}", path.display()));
    let (mut view, balances) = (open()?, Arc::new(Mutex::new(open()?)));

    let runtime = tokio::runtime::Runtime::new()?;
    let listener = runtime.block_on(tokio::net::TcpListener::bind(options.http));
    let listener = listener.with_context(|| format!("cannot listen on --http {}", options.http))?;
    eprintln!("the bank is at http://{}", listener.local_addr()?);
    if let Some(database) = outbox {
        runtime.spawn(payments::run(database, accounts.clone()));
    }
    let bank = http::Bank { node: node.clone(), accounts, projector: projector.clone(), balances };
    runtime.spawn(axum::serve(listener, http::routes(bank)).into_future());

    // SQLite blocks, so the view has a thread. The node stops with it.
    let runner = thread::spawn(move || {
        let Err(error) = projector.run(&mut view).wait();
        node.shutdown_gracefully();
        error
    });
    server.join()?;
    match runner.join() {
        Ok(ProjectionError::Log(EventError::Request(Error::NotApplied(Cause::Stopped)))) => Ok(()),
        Ok(error) => anyhow::bail!("the view in {} has failed: {error}", path.display()),
        Err(_) => anyhow::bail!("the view has panicked"),
    }
}
