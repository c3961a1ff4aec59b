//! The state machine: accounts and their transfers, in SQLite.

use quorate_sqlite::{Predecessor, Refusal, Sql, SqlStateMachine, Sqlite};

/// A change of the schema is a further text at the end.
pub const MIGRATIONS: &[&str] = &["
    CREATE TABLE IF NOT EXISTS account (name TEXT PRIMARY KEY, balance INTEGER,
        CONSTRAINT covered CHECK (balance >= 0 OR name = 'bank')) STRICT;
    CREATE TABLE IF NOT EXISTS transfer (id INTEGER PRIMARY KEY, sender, receiver, amount, memo)"];

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub enum Command {
    Transfer { from: String, to: String, amount: u32, memo: String },
    Migrate(u32, String),
}

pub type Bank = Sqlite<Accounts>;

pub struct Accounts;

impl SqlStateMachine for Accounts {
    type Command = Command;
    /// The sender's new balance.
    type Response = i64;

    fn execute(sql: &mut Sql, command: Command) -> Result<i64, Refusal> {
        match command {
            Command::Transfer { from, to, amount, memo } => {
                let record = "INSERT INTO transfer (sender, receiver, amount, memo) VALUES (?, ?, ?, ?)";
                sql.execute(record, (&from, &to, amount, memo))?;
                sql.execute(
                    "INSERT OR IGNORE INTO account (name, balance) VALUES (?, 0), (?, 0)",
                    (&from, &to),
                )?;
                sql.execute("UPDATE account SET balance = balance + ? WHERE name = ?", (amount, &to))?;
                let debit = "UPDATE account SET balance = balance - ? WHERE name = ? RETURNING balance";
                sql.row(debit, (amount, &from), |row| row.get(0))
            }
            Command::Migrate(number, text) => sql.migrate(number, &text).map(|()| 0),
        }
    }

    // A new program omits the rest. It upgrades clusters of release 0.1.2, whose bank has no `Migrate` and opens SQLite itself.
    const PREDECESSOR: Option<Predecessor> = Some(Predecessor::new("bank.db", MIGRATIONS[0]));
    const VERSION: u32 = 1;

    fn version_of(command: &Command) -> u32 {
        matches!(command, Command::Migrate(..)).into()
    }
}
