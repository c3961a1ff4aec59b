//! The sagas that the tests operate. A client sends a key to run an order. Its payment fails while the bank's file is missing.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::thread;

use quorate::driver::sagas::{Failure, Saga, Sagas, Setup, Status, Step};
use quorate_operator::{Error, NodeOptions, Run, SagaCommand};

use super::Options;

#[derive(clap::Subcommand)]
pub(super) enum Shop {
    Run(Run<Options>),
    #[command(flatten)]
    Operate(SagaCommand<Options>),
}

fn order(directory: &Path) -> Saga<()> {
    let bank = directory.with_file_name("bank");
    let charge = move |_: Step<()>| -> Result<u32, Failure> {
        if bank.exists() { Ok(1) } else { Err(io::Error::other("the bank is closed").into()) }
    };
    Saga::new("order")
        .blocking_step("reserve", |_| Ok(()), |_, _| Ok(()))
        .blocking_pivot("charge", charge)
        .policy(|policy| (policy.max_attempts, policy.max_undo_attempts) = (1, 1))
}

pub(super) fn main(shop: Shop) -> Result<(), Error> {
    let run = match shop {
        Shop::Run(run) => run,
        Shop::Operate(command) => return command.run(Setup::new()),
    };
    let order = order(run.node.directory());
    let clients = TcpListener::bind(run.node.client).map_err(|error| error.to_string())?;
    let mounted = run.start_sagas(Setup::new().with(&order))?;
    let served = mounted.node().clone();
    thread::spawn(move || {
        clients.incoming().flatten().for_each(|client| drop(serve(&served, &order, &client)));
    });
    let orphaned = mounted.node().clone();
    // The pipe closes however the test ends.
    thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        orphaned.shutdown();
    });
    mounted.join()
}

fn serve(sagas: &Sagas, order: &Saga<()>, mut client: &TcpStream) -> io::Result<()> {
    let mut key = String::new();
    BufReader::new(client).read_line(&mut key)?;
    // `wait` would not reply until a held order is released.
    match sagas.start(order, key.trim(), &()).wait() {
        Ok(report) if report.status() != Status::Held => {
            write!(client, "{:?}", sagas.wait(key.trim()).wait())
        }
        other => write!(client, "{other:?}"),
    }
}
