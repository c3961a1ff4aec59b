//! The coordinator: runs a two-phase commit among the banks for each transfer, and answers clients.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use quorate::driver::transactions::Transactions;

use crate::args::{BankAddress, CoordinatorArgs};
use crate::branch::{Branch, Change};
use crate::protocol::{Answer, GIVEN_UP, Request, Transfer};
use crate::{lines, print_line};

/// How long a client waits for the outcome of the commit.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a client waits after that for a bank that knows the outcome.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long one answer of a bank may take.
const BANK_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs the coordinator until it is killed or fails.
pub fn run(CoordinatorArgs { node, banks, mode }: CoordinatorArgs) -> Result<(), String> {
    let mut setup = node.setup(banks.iter().map(|bank| (bank.id, bank.listen)))?;
    setup.mode = mode;
    let setup =
        banks.iter().fold(setup, |setup, bank| setup.remote(bank.name.as_str(), bank.id, bank.listen));
    let transactions = setup.start(&node.dir).map_err(|error| node.explain(&error))?;
    let running = transactions.clone();
    node.serve_clients(move |request| match request {
        Request::Transfer(request) => transfer(&transactions, &banks, &request),
        Request::Settle(_) => {
            Answer::Error("the coordinator takes only `transfer`: send `settle` to a bank".to_owned())
        }
    })?;
    print_line(&format!("coordinator: clients at {}", node.client));
    running.join().map_err(|error| format!("the coordinator stopped: {error}"))
}

/// Carries a transfer out. The answer holds for the *id* of the transfer, which may have been sent before.
fn transfer(transactions: &Transactions<Branch>, banks: &[BankAddress], transfer: &Transfer) -> Answer {
    let (mut branches, mut involved) = (BTreeMap::new(), Vec::new());
    // The amount is positive, so its negation does not overflow.
    for (place, amount) in [(&transfer.from, -transfer.amount), (&transfer.to, transfer.amount)] {
        let Some(bank) = banks.iter().find(|bank| bank.name == place.bank) else {
            return Answer::Error(format!("there is no bank {}", place.bank));
        };
        involved.push(bank);
        let branch = branches.entry(bank.name.as_str());
        let branch =
            branch.or_insert_with(|| Branch { transfer: transfer.id.to_string(), changes: Vec::new() });
        branch.changes.push(Change { account: place.account.to_string(), amount });
    }
    match transactions.run(branches).wait_timeout(OUTCOME_TIMEOUT) {
        Ok(Ok(_)) => Answer::Committed,
        // This attempt has failed, or its outcome is unknown. An earlier attempt with the same id may have committed.
        _ => settle(&involved, &Request::Settle(transfer.id.clone())),
    }
}

/// Asks the banks for the outcome of a transfer. If it has not happened, they refuse it for ever; one refusal is
/// enough. Both are asked, because the second may give a more specific reason.
fn settle(banks: &[&BankAddress], request: &Request) -> Answer {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    while Instant::now() < deadline {
        let mut reasons = Vec::new();
        for bank in banks {
            match lines::ask(bank.client, request, BANK_TIMEOUT) {
                Ok(Answer::Committed) => return Answer::Committed,
                Ok(Answer::Aborted(reason)) => reasons.push(reason),
                _ => {}
            }
        }
        if let Some(reason) = reasons.into_iter().min_by_key(|reason| reason == GIVEN_UP) {
            return Answer::Aborted(reason);
        }
        thread::sleep(Duration::from_millis(20));
    }
    Answer::Unknown("no bank knows the outcome yet: send it again with the same id".to_owned())
}
