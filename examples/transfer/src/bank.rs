//! A bank: a participant of two-phase commit, with its accounts in a PostgreSQL database.
//!
//! | file | concern |
//! |---|---|
//! | `bank/accounts.rs` | prepares, commits, rolls back and settles transfers, in SQL |
//! | `bank/database.rs` | database connections that reconnect |
//!
//! # Separate connections
//! Preparing waits for locks, which transactions hold until their outcome is known. So preparing has its own threads
//! and connections, and another thread, which never waits for a lock, carries outcomes out. Otherwise the two could
//! wait for each other. A vote that comes too late is refused, and its transaction is rolled back.
//!
//! # Notices
//! | notice | action |
//! |---|---|
//! | `Prepare` | change the balances, `PREPARE TRANSACTION`, then vote |
//! | `Commit`, `Abort` | `COMMIT PREPARED` or `ROLLBACK PREPARED`, then `Done` |
//! | `Refused`: no vote is wanted, or the transaction has finished | `ROLLBACK PREPARED` |
//!
//! A transfer within one bank is prepared too, because the coordinator may still abort it.
//!
//! # Recovery
//! The bank first ends the sessions of its previous process, because the server continues the last statement of a dead
//! client. Then it sends `QueryOutcome` for each prepared transaction. It recognises repetitions by transaction names,
//! since `COMMIT PREPARED` cannot store a log position atomically.

mod accounts;
mod database;

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use quorate::commit::participant::{Cell, Entry, Notice, Refusal, Request};
use quorate::commit::{Participant, TxId};
use quorate::driver::{self, Handle, Notices, RequestError};

use crate::args::BankArgs;
use crate::branch::Branch;
use crate::lines;
use crate::node::{self, spawn};
use crate::print_line;
use crate::protocol::{self, Answer};
use accounts::InconsistentDatabase;
use database::Database;

/// The number of threads that prepare transactions.
const PREPARERS: usize = 4;
/// How long preparing waits for a lock.
const PREPARE_TIMEOUT: Duration = Duration::from_millis(400);
/// How long `settle` waits for a transfer in progress.
const SETTLE_TIMEOUT: Duration = Duration::from_millis(50);
/// The pause before a request that the node was too busy for is repeated.
const BUSY_PAUSE: Duration = Duration::from_millis(2);

type Node = Participant<Branch>;

/// Runs a bank until it is killed or fails.
///
/// # Errors
/// What is wrong, and how to correct it.
pub fn run(args: &BankArgs) -> Result<(), String> {
    let config: postgres::Config = args
        .database
        .parse()
        .map_err(|error| format!("--database: {error}; write it as host=DIR user=NAME dbname=NAME"))?;
    let (options, member) = node::configure(&args.node, args.peers.iter().copied())?;
    // Open the store first: only one process can hold it. So the database sessions that are ended next belong to a dead
    // process.
    let store = node::open::<Cell, Entry<Branch>>(&args.node)?;
    let connection = |purpose: &str, timeout| Database::new(&config, args.name.as_str(), purpose, timeout);
    let found =
        connection("open", PREPARE_TIMEOUT).open(args.name.as_str()).and_then(accounts::open).map_err(
            |error| format!("--database: {error}: check that it exists, and that its user may create tables"),
        )?;
    let clients = node::listen(args.node.client, "clients")?;
    // Recover from position 0: repeated instructions are recognised by the names of their transactions.
    let (handle, notices) = driver::start(options, member, 0, store)
        .map_err(|error| node::explain_start(&error, &args.node.dir))?;
    print_line(&format!("bank {}: {} prepared transactions found", args.name, found.len()));
    let settling = Mutex::new(connection("settle", SETTLE_TIMEOUT));
    spawn("clients", move || {
        lines::serve(&clients, move |request| match request {
            protocol::Request::Settle(id) => {
                accounts::settle(&mut settling.lock().unwrap_or_else(PoisonError::into_inner), &id)
            }
            protocol::Request::Transfer(_) => {
                Answer::Error("a bank takes only `settle`: send transfers to the coordinator".to_owned())
            }
        });
    })?;
    let (preparing, to_prepare) = channel();
    let to_prepare = Arc::new(Mutex::new(to_prepare));
    for number in 0..PREPARERS {
        let (handle, to_prepare) = (handle.clone(), Arc::clone(&to_prepare));
        let mut database = connection(&format!("prepare {number}"), PREPARE_TIMEOUT);
        spawn("prepare", move || prepare_all(&handle, &to_prepare, &mut database))?;
    }
    let (finishing, to_finish) = channel();
    let mut database = connection("finish", PREPARE_TIMEOUT);
    spawn("finish", {
        let handle = handle.clone();
        move || exit_if_inconsistent(finish_all(&handle, &to_finish, &mut database))
    })?;
    // A transaction may have been prepared without a vote. No other node knows of it, so ask for its outcome.
    for tx in found {
        send_request(&handle, Request::QueryOutcome { tx });
    }
    dispatch_notices(&notices, &preparing, &finishing);
    handle.join().map_err(|error| format!("bank {} stopped: {error}", args.name))
}

/// An instruction to end a prepared transaction.
enum Outcome {
    Commit(TxId),
    Abort(TxId),
    /// The transaction has finished without this bank's vote. Roll back what may still be prepared.
    Discard(TxId),
}

/// Passes notices to the worker threads. It never waits for the database, which would block the state machine.
fn dispatch_notices(
    notices: &Notices<Node>,
    preparing: &Sender<(TxId, Branch)>,
    finishing: &Sender<Outcome>,
) {
    // The worker threads live as long as the process, so sending succeeds.
    while let Some(notice) = notices.recv() {
        match notice {
            Notice::Prepare { tx, work } => drop(preparing.send((tx, work))),
            Notice::Commit { tx, .. } => drop(finishing.send(Outcome::Commit(tx))),
            Notice::Abort { tx, .. } => drop(finishing.send(Outcome::Abort(tx))),
            Notice::Refused { tx, reason: Refusal::NoVoteWanted | Refusal::AlreadyFinished } => {
                drop(finishing.send(Outcome::Discard(tx)));
            }
            Notice::InDoubt { tx } => {
                print_line(&format!("{tx}: in doubt, and no reachable node knows the outcome"));
            }
            Notice::HeuristicDamage { tx, heuristic_outcome, outcome } => {
                print_line(&format!(
                    "{tx}: an operator decided {heuristic_outcome}, but the outcome is {outcome}: correct the \
                     accounts by hand"
                ));
            }
            Notice::Rejected { from, reason } => {
                print_line(&format!("rejected a message from {from}: {reason}"));
            }
            // Nothing to do: a transaction that is still in doubt stays prepared, and other refusals are repetitions.
            _ => {}
        }
    }
}

fn prepare_all(handle: &Handle<Node>, to_prepare: &Mutex<Receiver<(TxId, Branch)>>, database: &mut Database) {
    loop {
        let next = to_prepare.lock().unwrap_or_else(PoisonError::into_inner).recv();
        let Ok((tx, branch)) = next else { return };
        let vote = accounts::prepare(database, tx, &branch);
        send_request(handle, Request::Vote { tx, vote });
    }
}

fn finish_all(
    handle: &Handle<Node>,
    to_finish: &Receiver<Outcome>,
    database: &mut Database,
) -> Result<(), InconsistentDatabase> {
    for outcome in to_finish {
        let tx = match outcome {
            Outcome::Commit(tx) => accounts::commit(database, tx).map(|()| tx)?,
            Outcome::Abort(tx) => accounts::roll_back(database, tx).map(|()| tx)?,
            Outcome::Discard(tx) => {
                accounts::discard(database, tx);
                continue;
            }
        };
        send_request(handle, Request::Done { tx });
    }
    Ok(())
}

/// Sends a request to the node, and repeats it while the node is busy. If the node has stopped, the process is about to
/// end.
fn send_request(handle: &Handle<Node>, mut request: Request) {
    while let Err(RequestError::Full(returned)) = handle.request(request) {
        request = returned;
        thread::sleep(BUSY_PAUSE);
    }
}

/// Stops the process if the database contradicts the node: its further votes would be worthless.
fn exit_if_inconsistent(outcome: Result<(), InconsistentDatabase>) {
    if let Err(error) = outcome {
        eprintln!(
            "error: {error}. Check that --database and --dir belong to the same bank; otherwise this is a bug"
        );
        std::process::exit(1);
    }
}
