//! The relay: each row of an outbox in PostgreSQL is a command. Its key is the account, and its data the command as JSON.

use std::time::Duration;

use quorate::driver::events::{Repository, relay};
use quorate::events::EventError;
use quorate::events::aggregate::AggregateError;
use quorate::events::outbox::OutboxRow;
use quorate_postgres::outbox::{PostgresOutbox, SCHEMA};
use quorate_postgres::tokio_postgres::{Config, NoTls};
use quorate_postgres::Error;

use crate::account::{Account, Command};

/// Every node relays, so no election is needed. The id of a row is its idempotency key.
pub(crate) async fn run(config: Config, accounts: Repository<Account>) {
    loop {
        if let Err(error) = session(&config, &accounts).await {
            eprintln!("relay: {error}");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn session(config: &Config, accounts: &Repository<Account>) -> anyhow::Result<()> {
    let (client, connection) = config.connect(NoTls).await.map_err(Error::from)?;
    tokio::spawn(connection);
    client.batch_execute(SCHEMA).await.map_err(Error::from)?;
    let mut outbox = PostgresOutbox::new(&client);
    loop {
        // A round is smaller than the keys that an account remembers, so a repeated round finds them.
        if relay(&mut outbox, 100, |row| book(accounts, row)).await? == 0 {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}

/// A row that can never be booked is reported, and counts as sent. It stays in the table.
async fn book(accounts: &Repository<Account>, row: OutboxRow) -> Result<(), AggregateError<String>> {
    let reason = match serde_json::from_slice::<Command>(&row.data) {
        Err(error) => error.to_string(),
        // Two relays could disagree about a withdrawal, because a rejection is not recorded.
        Ok(Command::Withdraw { .. }) => "the outbox accepts only deposits".to_owned(),
        Ok(deposit) => match accounts.execute_once(&row.key, row.id.to_string(), deposit).await {
            Err(AggregateError::Rejected(reason)) => reason,
            Err(AggregateError::Store(error @ (EventError::TooLarge { .. } | EventError::StreamName { .. }))) => {
                error.to_string()
            }
            result => return result.map(drop),
        },
    };
    eprintln!("relay: row {} is not booked: {reason:?}", row.id);
    Ok(())
}
