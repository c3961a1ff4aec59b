//! Orders of a shop as sagas: [`quorate::driver::sagas`]. Each of the three services is a process.
//!
//! ```sh
//! cargo run --release -p order-saga -- demo
//! ```
//!
//! | file | concern |
//! |---|---|
//! | `args.rs` | the command line |
//! | `shop.rs` | items, customers, zones and steps |
//! | `orders.rs` | the orders process: the saga, and requests of clients and operators |
//! | `import.rs` | imports the orders of a directory with an orchestrator's store |
//! | `node.rs` | what all processes share: directories, ports, shutdown |
//! | `services.rs` | the process of a service |
//! | `books.rs` | the accounts of a service: an effect and its idempotency key in one transaction |
//! | `lines.rs` | the protocol of clients: one line a request, one or more lines a reply |
//! | `demo.rs` | runs a shop, kills its processes, resolves stuck steps, checks the accounts |
//! | `processes.rs`, `kill.rs`, `customers.rs`, `operator.rs`, `audit.rs` | parts of the demo, which the test uses too
//!
//! The README in this directory links to the saga, and defines `shop`. To operate it yourself:
//!
//! ```sh
//! for role in orders stock payment shipping; do
//!     shop init $role --dir /tmp/shop/$role
//!     shop node $role --dir /tmp/shop/$role &
//! done
//! shop place mine-1 alice lamp 2 town      # the token mine-1 makes a repetition safe
//! shop place mine-2 alice lamp 1 island    # no carrier goes there
//! shop stuck                               # after the retries: stuck 2 ship do
//! shop mend shipping island
//! shop resolve 2 ship retry                # or give-up
//! shop orders
//! ```
//!
//! # Planted faults
//! | order | fault | end |
//! |---|---|---|
//! | of a desk when none is left, or of a unicorn | `stock` refuses | compensated |
//! | by bob, when his money is spent | `payment` refuses | compensated |
//! | by carol | her bank exceeds the timeout | compensated |
//! | by dave, if it must be undone | his bank cannot void the authorisation | stuck: `void`, then `resolve` |
//! | to the island | no carrier, after the pivot | stuck: `mend`, then `resolve` |
//!
//! Each service also exceeds the timeout in one call of 16, and reports a failure for a finished task in another.
//!
//! # Guarantees
//! An order that was answered with `ok` is durable. Each effect of a completed order happened once, and a compensated
//! order leaves none. After the error `busy`, nothing was done. After `unknown` or a broken connection, repeat the
//! request with the same token. Never create a process again after its directory was lost.

mod args;
mod audit;
mod books;
mod customers;
mod demo;
mod import;
mod kill;
mod lines;
mod node;
mod operator;
mod orders;
mod processes;
mod services;
mod shop;

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use args::{Command, CommandLine};
use clap::Parser;
use lines::Reply;
use shop::Role;

fn main() -> ExitCode {
    let CommandLine { command, port } = CommandLine::parse();
    let outcome = match command {
        Command::Demo(args) => demo::run(&args, port),
        Command::Init(args) => node::create(&args.dir, |dir| create(dir, args.role))
            .map(|()| print_line(&format!("{}: created in {}", args.role.name(), args.dir.display()))),
        Command::Node(args) => node::check_directory(&args).and_then(|()| match args.role {
            Role::Orders => orders::run(&args, port),
            _ => services::run(&args, port),
        }),
        Command::Ask(request) => {
            let (role, line) = request.line();
            ask(port, role, &line)
        }
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Creates the data of a process.
fn create(dir: &Path, role: Role) -> Result<(), String> {
    if role != Role::Orders {
        return books::Books::create(dir, role)
            .map_err(|error| format!("cannot create the accounts: {error}"));
    }
    let sagas = orders::open(dir, quorate::driver::sagas::Setup::new())?;
    sagas.shutdown();
    sagas.join().map_err(|error| error.to_string())
}

fn ask(port: u16, role: Role, line: &str) -> Result<(), String> {
    let port = node::client_port(port, role);
    let reply = lines::ask(port, line).map_err(|error| {
        format!("no reply from {} at port {port}: {error}; check that it runs, and --port", role.name())
    })?;
    match reply {
        Reply::Ok(lines, last) => {
            lines.iter().for_each(|line| print_line(line));
            print_line(format!("ok {last}").trim_end());
            Ok(())
        }
        Reply::Error(error) => Err(error),
    }
}

/// Prints a line. Ignores errors: stdout may be closed.
fn print_line(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}
