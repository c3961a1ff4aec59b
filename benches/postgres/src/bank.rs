//! The two servers, and the statements that all sides run there.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use quorate_postgres::testing::{Installation, Server};
use quorate_postgres::tokio_postgres::Client;
use tempfile::TempDir;

use crate::Result;

pub(crate) const ACCOUNTS: u64 = 100;

/// A unique key. Its remainder by [`ACCOUNTS`] is the account that the transfer changes at each server.
pub(crate) type Transfer = u64;

pub(crate) struct Bank {
    servers: [Server; 2],
    transfers: AtomicU64,
    /// The last field, so it is removed after the servers have stopped.
    dir: TempDir,
}

impl Bank {
    pub(crate) fn create() -> Result<Self> {
        let installation = Installation::find()?;
        let dir = tempfile::tempdir()?;
        // The servers may run as another user.
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o711))?;
        let schema = format!(
            "CREATE TABLE account (id int8 PRIMARY KEY, balance int8 DEFAULT 0);
            INSERT INTO account SELECT generate_series(0, {ACCOUNTS} - 1);
            CREATE TABLE booking (key int8 PRIMARY KEY, branch text)"
        );
        let create = |name| -> Result<Server> {
            let server = Server::create(&installation, &dir.path().join(name))?;
            server.connect()?.batch_execute(&schema)?;
            Ok(server)
        };
        Ok(Self { servers: [create("alice")?, create("bob")?], transfers: AtomicU64::new(0), dir })
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The connection strings of alice and bob.
    pub(crate) fn databases(&self) -> [String; 2] {
        self.servers.each_ref().map(Server::database)
    }

    /// A transfer on a pseudorandom one of the first `accounts`.
    pub(crate) fn next_transfer(&self, accounts: u64) -> Transfer {
        let number = self.transfers.fetch_add(1, Relaxed);
        let account = (number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) % accounts;
        number * ACCOUNTS + account
    }

    /// Checks that both servers have committed each transfer once.
    pub(crate) fn audit(&self) -> Result<()> {
        let transfers = self.transfers.load(Relaxed).cast_signed();
        for server in &self.servers {
            let total: i64 =
                server.connect()?.query_one("SELECT sum(balance)::int8 FROM account", &[])?.get(0);
            if total != transfers {
                return Err(format!("a server has committed {total} of {transfers} transfers").into());
            }
        }
        println!("both servers have committed all {transfers} transfers");
        Ok(())
    }
}

/// The work of one branch. Each statement takes two round trips, because the client prepares it first.
pub(crate) async fn book(database: &Client, branch: &str, transfer: Transfer) -> Result<()> {
    let key = transfer.cast_signed();
    let account = (transfer % ACCOUNTS).cast_signed();
    database.execute("INSERT INTO booking VALUES ($1, $2)", &[&key, &branch]).await?;
    database.execute("UPDATE account SET balance = balance + 1 WHERE id = $1", &[&account]).await?;
    Ok(())
}
