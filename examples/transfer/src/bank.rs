//! A bank: a resource of two-phase commit, with its accounts in a PostgreSQL database.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, process, thread};

use quorate::driver::transactions::{BranchId, Outcome, Resource, ResourceError, TxId, Vote};
use quorate::id::NodeId;
use quorate_postgres::tokio_postgres::{Client, error::SqlState};
use quorate_postgres::{Error, Postgres};

use crate::args::BankArgs;
use crate::branch::{Branch, CHANGES_MAX};
use crate::print_line;
use crate::protocol::{Answer, GIVEN_UP, Request};

/// A row of `transfer` has the outcome of a transfer: `tx` carried it out, or it was `refused` for ever. Its unique id
/// ensures that a transfer happens at most once. `entry` is the ledger.
const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS account (name text PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0));
    CREATE TABLE IF NOT EXISTS transfer (
        id text PRIMARY KEY, tx text UNIQUE, refused text, CHECK ((tx IS NULL) <> (refused IS NULL)));
    CREATE TABLE IF NOT EXISTS entry (
        transfer text NOT NULL REFERENCES transfer, account text NOT NULL REFERENCES account,
        amount bigint NOT NULL, PRIMARY KEY (transfer, account))";
const PREPARED: &str =
    "SELECT gid FROM pg_prepared_xacts WHERE database = current_database() AND gid ^@ 'quorate-'";

/// Runs a bank until it is killed or fails.
pub fn run(args: &BankArgs) -> Result<(), String> {
    let setup = args.node.setup(args.peers.iter().copied())?;
    let (bank, found) = loop {
        match Bank::open(&args.database.connection_string()) {
            Err(error) if error.is_unavailable() => print_line(&format!("waiting for the database: {error}")),
            opened => break opened.map_err(|error| format!("--database: {error}"))?,
        }
        thread::sleep(Duration::from_millis(200));
    };
    let server = setup.serve(args.name.as_str(), Arc::clone(&bank), &args.node.dir);
    let server = server.map_err(|error| args.node.explain(&error))?;
    print_line(&format!("bank {}: {found} prepared transactions found", args.name));
    args.node.serve_clients(move |request| match request {
        Request::Settle(id) => bank.settle(id.to_string(), GIVEN_UP).wait().unwrap_or_else(|error| {
            let is_locked = error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE);
            Answer::Unknown(if is_locked { "it is in progress".to_owned() } else { error.to_string() })
        }),
        Request::Transfer(_) => {
            Answer::Error("a bank takes only `settle`: send transfers to the coordinator".to_owned())
        }
    })?;
    server.join().map_err(|error| format!("bank {} stopped: {error}", args.name))
}

/// Makes the changes of `branch` in the open transaction.
async fn apply(database: &Client, id: &BranchId, branch: &Branch) -> Result<(), ResourceError> {
    if branch.changes.is_empty() || branch.changes.len() > CHANGES_MAX {
        return Err(Refusal("it changes no account, or too many").into());
    }
    database.batch_execute("SET LOCAL lock_timeout = 400").await?;
    let claim = "INSERT INTO transfer (id, tx) VALUES ($1, $2) ON CONFLICT (id) DO NOTHING";
    if database.execute(claim, &[&branch.transfer, &id.to_string()]).await? == 0 {
        return Err(Refusal("it has an outcome already").into());
    }
    // Lock accounts in a fixed order, so that two transfers do not deadlock here.
    let mut changes: Vec<_> = branch.changes.iter().collect();
    changes.sort();
    for change in changes {
        let (account, amount) = (&change.account, change.amount);
        let row =
            database.query_opt("SELECT balance FROM account WHERE name = $1 FOR UPDATE", &[account]).await?;
        let balance: i64 = row.ok_or(Refusal("there is no such account"))?.get(0);
        let balance = balance.checked_add(amount).ok_or(Refusal("the account cannot hold that much"))?;
        if balance < 0 {
            return Err(Refusal("insufficient funds").into());
        }
        database.execute("UPDATE account SET balance = $2 WHERE name = $1", &[account, &balance]).await?;
        database
            .execute("INSERT INTO entry VALUES ($1, $2, $3)", &[&branch.transfer, account, &amount])
            .await?;
    }
    Ok(())
}

/// Why a transfer can never happen.
#[derive(Debug)]
struct Refusal(&'static str);

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl std::error::Error for Refusal {}

/// Adds to [`Postgres`] that refusals are stored, and that the short names of earlier releases are found.
struct Bank {
    database: Postgres<Branch>,
    /// The transactions that were found under a short name: `quorate-COORDINATOR-NUMBER`.
    short: Mutex<BTreeSet<TxId>>,
}

impl Bank {
    /// Connects, and creates the tables if needed. Also returns the number of prepared transactions.
    fn open(address: &str) -> Result<(Arc<Self>, usize), Error> {
        let database = Postgres::connect(address, apply)?;
        let found = database.transaction(async |database| {
            database.batch_execute(SCHEMA).await?;
            Ok(database.query(PREPARED, &[]).await?)
        });
        let found = found.wait()?;
        let short = Mutex::new(found.iter().filter_map(|row| parse_short(row.get(0))).collect());
        Ok((Arc::new(Self { database, short }), found.len()))
    }

    /// The outcome of a transfer. If it has not happened and is not in progress, it is refused for ever.
    fn settle(&self, transfer: String, reason: &'static str) -> quorate_postgres::Call<Answer> {
        self.database.transaction(async move |database| {
            database.batch_execute("SET LOCAL lock_timeout = 50").await?;
            let refuse = "INSERT INTO transfer (id, refused) VALUES ($1, $2) ON CONFLICT (id) DO NOTHING";
            database.execute(refuse, &[&transfer, &reason]).await?;
            // The lock is a write. So the commit waits for a synchronous standby, also if the row is not new.
            let read = "SELECT refused FROM transfer WHERE id = $1 FOR KEY SHARE";
            let row = database.query_one(read, &[&transfer]).await?;
            Ok(row.get::<_, Option<String>>(0).map_or(Answer::Committed, Answer::Aborted))
        })
    }

    fn short(&self) -> MutexGuard<'_, BTreeSet<TxId>> {
        self.short.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends a branch under each name that it may have. Returns false if it was not prepared.
    async fn resolve(&self, id: &BranchId, outcome: Outcome) -> Result<bool, Error> {
        let tx = id.tx();
        let short = self.short().contains(&tx).then(|| format!("quorate-{}-{}", tx.coordinator.0, tx.number));
        let mut found = false;
        for name in short.into_iter().chain([id.to_string()]) {
            found |= self.database.resolve(&name, outcome).await?;
        }
        Ok(found)
    }
}

impl Resource<Branch> for Bank {
    async fn prepare(&self, id: &BranchId, branch: &Branch) -> Result<Vote, ResourceError> {
        let error = match self.database.prepare(id, branch).await {
            Ok(vote) => return Ok(vote),
            Err(error) => error,
        };
        self.settle(branch.transfer.clone(), error.downcast::<Refusal>()?.0).await?;
        Ok(Vote::No)
    }

    async fn commit(&self, id: &BranchId, branch: &Branch) -> Result<(), ResourceError> {
        if !self.resolve(id, Outcome::Commit).await?
            && self.settle(branch.transfer.clone(), GIVEN_UP).await? != Answer::Committed
        {
            // Further votes of this bank would mean nothing.
            eprintln!(
                "error: {id} is neither prepared nor committed: check that --database and --dir belong together"
            );
            process::exit(1);
        }
        Ok(())
    }

    async fn abort(&self, id: &BranchId) -> Result<(), ResourceError> {
        Ok(self.resolve(id, Outcome::Abort).await.map(drop)?)
    }

    async fn prepared(&self, prefix: &str) -> Result<Vec<String>, ResourceError> {
        let rename = |name: String| {
            let Some(tx) = parse_short(&name) else { return name };
            self.short().insert(tx);
            format!("{prefix}{}-{}", tx.coordinator.0, tx.number)
        };
        Ok(self.database.prepared("quorate-").await?.into_iter().map(rename).collect())
    }

    fn max_concurrent_prepares(&self) -> Option<usize> {
        self.database.max_concurrent_prepares()
    }
}

fn parse_short(name: &str) -> Option<TxId> {
    let (coordinator, number) = name.strip_prefix("quorate-")?.split_once('-')?;
    Some(TxId { coordinator: NodeId(coordinator.parse().ok()?), number: number.parse().ok()? })
}
