//! The process of a service: it carries tasks out on its accounts, with planted faults.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use example_support::Random;
use quorate::saga::SagaId;

use crate::args::NodeArgs;
use crate::books::{Books, TaskOutcome};
use crate::lines::{self, Answer, Service};
use crate::node;
use crate::shop::{NO_CARRIER_ZONE, NO_VOIDS_CUSTOMER, Role, SLOW_BANK_CUSTOMER, STEP_TIMEOUT, Task};

/// One reply in this many is late, and another one reports a failure although the task was done.
const FAULT_ONE_IN: u64 = 16;
/// How long the slow bank takes.
const HANG_TIME: Duration = Duration::from_secs(3);

/// Runs a service until it is killed.
pub(crate) fn run(args: &NodeArgs, port: u16) -> Result<(), String> {
    let (role, delay) = (args.role, Duration::from_millis(args.disk_ms));
    let books = Arc::new(Books::open(&args.dir, role)?);
    let (calls, shared) =
        (node::listen(node::peer_port(port, role), "the other processes")?, Arc::clone(&books));
    node::serve_clients(args, port, Arc::new(move |words| operate(&shared, role, words)))?;
    let is_reliable = args.reliable;
    let service: Service = Arc::new(move |words| carry_out(&books, delay, is_reliable, words));
    lines::serve(&calls, &service)
}

/// Answers `do|undo ORDER STEP ACCOUNT AMOUNT` from the orders process.
fn carry_out(books: &Books, delay: Duration, is_reliable: bool, words: &[&str]) -> Answer {
    let [action @ ("do" | "undo"), order, task, account, amount] = *words else {
        return Err("invalid call; this port is for the orders process".to_owned());
    };
    let (order, task) = (number(order)?, Task::parse(task)?);
    let posting = (account, amount.parse().map_err(|_| format!("`{amount}` is not an amount"))?);
    let is_slow = action == "do" && task == Task::Authorise && account == SLOW_BANK_CUSTOMER;
    thread::sleep(if is_slow { HANG_TIME } else { delay });
    let is_obstructed = |faulty| account == faulty && !usable(books.is_mended(account));
    let outcome = match action {
        "undo" => usable(books.undo((order, task), posting, is_obstructed(NO_VOIDS_CUSTOMER))),
        _ if is_obstructed(NO_CARRIER_ZONE) => TaskOutcome::Failed,
        _ => usable(books.carry_out((order, task), posting)),
    };
    let mut random = Random::unseeded();
    let mut draws_fault = || !is_reliable && random.one_in(FAULT_ONE_IN);
    if draws_fault() {
        thread::sleep(STEP_TIMEOUT.mul_f32(1.5));
    }
    match outcome {
        TaskOutcome::Refused => Ok((Vec::new(), "refused".to_owned())),
        TaskOutcome::Done | TaskOutcome::Undone if !draws_fault() => Ok(Default::default()),
        _ => Err(format!("{} failed for {account}", task.name())),
    }
}

/// Answers an operator.
fn operate(books: &Books, role: Role, words: &[&str]) -> Answer {
    let accounts: Vec<_> = role.opening_balances().iter().map(|(name, _)| *name).collect();
    match *words {
        ["books"] => return Ok((usable(books.lines()), String::new())),
        ["mend", name] if accounts.contains(&name) => usable(books.mend(name)),
        ["mend", name] => {
            return Err(format!(
                "`{name}` has no account at {}; the accounts are {}",
                role.name(),
                accounts.join(", ")
            ));
        }
        ["void", order] if role == Role::Payment => {
            if usable(books.void((number(order)?, Task::Authorise))) != TaskOutcome::Undone {
                return Err(format!(
                    "nothing of order {order} waits to be voided: `books` lists all effects"
                ));
            }
        }
        _ => {
            return Err(
                "invalid request; the requests are: books, mend NAME; for payment also void N".to_owned()
            );
        }
    }
    Ok(Default::default())
}

fn number(order: &str) -> Result<SagaId, String> {
    order.parse().map(SagaId).map_err(|_| format!("`{order}` is not the number of an order"))
}

/// Crash-only: after a failed write the content of the disk is unknown. Recovery reads it again.
fn usable<T>(result: Result<T, redb::Error>) -> T {
    result.unwrap_or_else(|error| {
        eprintln!("error: cannot use the accounts: {error}");
        std::process::abort()
    })
}
