//! Two-phase commit by hand: prepares at alice and then at bob, syncs the decision, and commits at both at once.
//!
//! It is as fast as we can make it. A caller drives its own sockets and syncs on its own thread, so nothing passes between threads.
//! It checks nothing, has no timeouts, and cannot recover.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;

use quorate_postgres::tokio_postgres::{self, Client, NoTls};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;

use crate::bank::{ACCOUNTS, Bank, Transfer, book};
use crate::{CONNECTIONS, Result, Side};

/// The log is a ring of this size. It is written once at the start, so that a sync changes no metadata.
const LOG_BYTES: usize = 1 << 20;

pub(crate) struct Plain {
    callers: Vec<Caller>,
    /// Limits the connections that do work at each server, as a pool does.
    work: [Semaphore; 2],
    log: File,
}

struct Caller {
    databases: [Client; 2],
    runtime: Runtime,
}

impl Plain {
    pub(crate) fn connect(bank: &Bank) -> Result<Self> {
        let [alice, bob] = bank.databases();
        let mut callers = Vec::new();
        for _ in 0..2 * CONNECTIONS {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let databases = [runtime.block_on(connect(&alice))?, runtime.block_on(connect(&bob))?];
            callers.push(Caller { databases, runtime });
        }
        let mut log = File::create_new(bank.dir().join("decisions"))?;
        log.write_all(&vec![0; LOG_BYTES])?;
        log.sync_all()?;
        Ok(Self { callers, work: [(); 2].map(|()| Semaphore::new(CONNECTIONS)), log })
    }

    async fn commit(&self, databases: &[Client; 2], transfer: Transfer) -> Result<()> {
        let name = format!("plain-{transfer}");
        for (database, work) in databases.iter().zip(&self.work) {
            let _place = work.acquire().await?;
            database.batch_execute("BEGIN").await?;
            book(database, &name, transfer).await?;
            database.batch_execute(&format!("PREPARE TRANSACTION '{name}'")).await?;
        }

        let decision = transfer.to_le_bytes();
        let offset = usize::try_from(transfer / ACCOUNTS)? * decision.len() % LOG_BYTES;
        self.log.write_all_at(&decision, offset as u64)?;
        self.log.sync_data()?;

        let commit = format!("COMMIT PREPARED '{name}'");
        let [alice, bob] = databases;
        tokio::try_join!(alice.batch_execute(&commit), bob.batch_execute(&commit))?;
        Ok(())
    }
}

async fn connect(database: &str) -> Result<Client> {
    let (client, socket) = tokio_postgres::connect(database, NoTls).await?;
    tokio::spawn(socket);
    Ok(client)
}

impl Side for Plain {
    fn name(&self) -> String {
        "plain statements".to_owned()
    }

    fn transfer(&self, caller: usize, transfer: Transfer) -> Result<()> {
        let Caller { databases, runtime } = &self.callers[caller];
        runtime.block_on(self.commit(databases, transfer))
    }
}
