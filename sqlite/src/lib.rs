//! SQLite, replicated with Raft. You write your commands, and one function that executes them at every node.
//!
//! This package owns the transactions, migrations, the write-ahead log (WAL), copies, a digest, and a pool of read-only
//! connections. It is experimental.
//!
//! ```
//! use quorate_sqlite::{Refusal, Sql, SqlStateMachine, Sqlite, migrate};
//!
//! const MIGRATIONS: &[&str] = &["CREATE TABLE stock (item TEXT PRIMARY KEY, count INTEGER CHECK (count >= 0))"];
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! enum Command {
//!     Migrate(u32, String),
//!     Add(String, i32),
//! }
//!
//! struct Shop;
//!
//! impl SqlStateMachine for Shop {
//!     type Command = Command;
//!     type Response = i64;
//!
//!     fn execute(sql: &mut Sql, command: Command) -> Result<i64, Refusal> {
//!         match command {
//!             Command::Migrate(number, text) => sql.migrate(number, &text).map(|()| 0),
//!             Command::Add(item, count) => {
//!                 sql.execute("INSERT OR IGNORE INTO stock (item, count) VALUES (?, 0)", [&item])?;
//!                 let add = "UPDATE stock SET count = count + ? WHERE item = ? RETURNING count";
//!                 sql.row(add, (count, item), |row| row.get(0))
//!             }
//!         }
//!     }
//! }
//!
//! use quorate::driver::service::Setup;
//! use quorate::id::{ClusterId, NodeId};
//!
//! # let root = tempfile::tempdir()?;
//! # let directory = root.path().join("data");
//! # let nodes = [(NodeId(1), format!("127.0.0.1:{}", example_support::free_ports(1)))];
//! # let (me, is_first_start) = (1, true);
//! let setup = Setup::new(ClusterId(1), NodeId(me), nodes);
//! if is_first_start {
//!     setup.create(&directory)?;
//! }
//! let shop = setup.start_on_disk::<Sqlite<Shop>>(&directory, ())?;
//! migrate(&shop, MIGRATIONS, Command::Migrate)?; // at each start
//!
//! assert_eq!(shop.write(Command::Add("tea".into(), 5)).wait()?, Ok(5));
//! assert!(shop.write(Command::Add("tea".into(), -6)).wait()?.is_err());
//!
//! let pool = shop.reader().wait()?; // a new guard for each read
//! let total: i64 = pool.connection()?.query_row("SELECT sum(count) FROM stock", [], |row| row.get(0))?;
//! # assert_eq!(total, 5);
//! # Ok::<(), Box<dyn std::error::Error + Send + Sync>>(())
//! ```
//!
//! # What is refused
//!
//! This SQL could give the nodes different data, or stop all of them. So its command gets a [`Refusal`], and changes nothing.
//! Queries through the [`Pool`] may use every function. In a view for them, write `datetime('now')` for `CURRENT_TIMESTAMP`.
//! Quote a column that has a name such as `current_time`.
//!
//! | refused | instead |
//! |---|---|
//! | `CURRENT_TIMESTAMP`, `random()`; dates with `'now'`, `'localtime'` or `'utc'` | put the value into the command |
//! | `last_insert_rowid()`, `changes()`, `total_changes()` | `RETURNING`, or the result of [`Sql::execute`]. For a virtual table, choose the rowid yourself: `RETURNING` does not report it |
//! | `BEGIN`, `COMMIT`, `ROLLBACK`, savepoints | each command is a transaction; return `Err` to undo it |
//! | `OR ROLLBACK`, `ON CONFLICT ROLLBACK`, `RAISE(ROLLBACK)` | `ABORT` |
//! | `INITIALLY DEFERRED` | write the parent row first |
//! | `CREATE`, `ALTER`, `DROP` and `REINDEX` outside of a migration | [`Sql::migrate`] |
//! | temporary objects, `ATTACH`, virtual tables other than FTS5 and R-tree | ordinary tables |
//! | `PRAGMA`, `EXPLAIN`, `dbstat`, SQLite's version | a query through the pool |
//! | `ANALYZE`, `VACUUM` | `INDEXED BY`; the file shrinks by itself |
//! | the text `quorate_` in a statement; tables named `pragma_…` | another name, or a parameter |
//! | the highest 2³² rowids | a lower id |
//!
//! # Limits
//!
//! - The SQL must be your own. These rules prevent mistakes, and no attacks.
//! - The SQL of a command is in your program, and not in the log. To change its effect, add a variant with a new
//!   [version](SqlStateMachine::version_of).
//! - Rust's clocks, random numbers and hash orders cannot be refused. Versions of SQLite may differ too, for example in the digits of a
//!   float. The [digest](#the-digest) reports such a divergence.
//! - Beside an FTS5 table `page`, a table with a name such as `page_content` counts as a part of it, and is read-only.
//! - A damaged FTS5 index can cause a refusal at one node. SQLite gives it the same error as an index that lacks a deleted row.
//! - The column that has the name of its FTS5 table is only for `MATCH` and FTS5's functions. Its own value differs between nodes.
//! - A panic or an endless statement stops every node.
//! - A node stops when SQLite reports a full disk, because it cannot tell whether the other nodes get the
//!   same error. SQLite also reports that in two other cases, which therefore stop every node:
//!   - An FTS5 index reaches 2,000 segments. That takes turning off its merges, so keep `automerge` on.
//!   - One statement or migration raises an `AUTOINCREMENT` counter to `i64::MAX` without inserting that id,
//!     and then needs a higher id. A row that `OR IGNORE` skips can do that, and so can an update of
//!     `sqlite_sequence`.
//! - Only the SQLite that `rusqlite` bundles is supported. Do not link the system's library instead: with a
//!   version before 3.55, a migration may accept rows that violate a foreign key.
//! - The [`Pool`] runs up to 32 queries concurrently. Further ones wait for up to 30 s, and then fail.
//! - Writes pause during each checkpoint of the WAL, which copies about 8 MiB and fsyncs the database.
//! - The WAL has up to 80 MiB. Writes then wait up to 3 s for older queries. A longer query, or a copy, lets the WAL grow further.
//!
//! # The digest
//!
//! The nodes compare a running hash over the outcome of each command, and over every row that it has inserted,
//! updated or deleted. A node whose hash differs from that of a majority stops answering. The hash begins with
//! the first migration.
//!
//! - It omits virtual tables, and does not search the files for corruption. So a corrupt value shows only once a
//!   command changes its row, or copies it into another.
//! - It uses temporary triggers, with the side effects that any trigger has. SQLite may change the rows of a statement
//!   in another order, and may compute a virtual column that the statement does not need.
//! - A schema with triggers of its own, or with a cycle of foreign keys that have actions, also gets `BEFORE` triggers.
//!   SQLite then checks strict types before `NOT NULL`, so `OR IGNORE` fails for a row that violates both,
//!   instead of skipping it. `INSERT .. SELECT *` never copies implicit rowids.
//! - In such a schema, an insert that may `REPLACE` reads its whole table if a generated column, or an expression in a
//!   unique index, uses the `INTEGER PRIMARY KEY`. So may an insert or an update if the table builds JSON in a generated
//!   column, and a unique index uses a generated column. For a large table, write `ON CONFLICT DO UPDATE` instead.
//! - SQLite leaves an update undefined if a `BEFORE UPDATE` trigger changes the same row. If such an update also
//!   replaces another row, the digest may miss that one. Use `AFTER UPDATE`.
//! - Below level 3 of the cluster, it covers only 64 rows of each command, and neither `WITHOUT ROWID` tables
//!   nor migrations.
//!
//! # Temporary files
//!
//! A command saves the pages that it overwrites in a temporary file, and large sorts use such files too. So
//! updating a whole table takes little memory, but free disk space of twice the table's size: once for that
//! file, and once for the WAL. The digest needs up to three times the size of the changed rows' keys, and at
//! least 50 bytes for each row. A node that runs out of space or file descriptors during a command stops.
//!
//! Each query through the [`Pool`] may need twice the size of the rows that it sorts. Allow that much space
//! for each concurrent query, or the queries can fill the volume, and writes then get `DiskFull`.
//!
//! On Unix the files are in the node's `quorate.state`, so the root file system may be read-only. **SQLite
//! has only one such directory per process.** The first node sets it, with the deprecated `PRAGMA
//! temp_store_directory`. Your other SQLite connections and other nodes in the process then put their
//! temporary files on that node's volume too. To choose the directory yourself, set the environment variable
//! `SQLITE_TMPDIR`, or run that pragma before you start a node. On Windows the files are in the user's
//! temporary directory.
//!
//! Set `SQLITE_TMPDIR` if a process runs several nodes and cannot write to `/tmp`. Otherwise, deleting the
//! first node's directory leaves the other nodes without a directory for temporary files.
//!
//! If a node cannot create a temporary file when it opens its database, it does not start. The directory's path
//! must be UTF-8, and at most 400 bytes long.

// | file | concern |
// |---|---|
// | `state_machine.rs` | the trait that an application implements |
// | `database.rs` | opens the file; runs each batch as a transaction, and each command as a savepoint |
// | `sql.rs` | runs the statements of one command, and classifies their errors |
// | `migration.rs` | changes of the schema |
// | `foreign_keys.rs` | which tables to check after a migration |
// | `startup.rs` | a node submits its migrations |
// | `refusal.rs` | the response to a command that is undone |
// | `guards.rs` | the rules against divergence: of the text, of actions, and of functions |
// | `digest.rs` | the running hash, and which rows it covers |
// | `wal.rs` | when the WAL moves into the database |
// | `pool.rs` | queries and copies |
// | `temporary.rs` | where temporary data goes |

mod database;
mod digest;
mod foreign_keys;
mod guards;
mod migration;
mod pool;
mod refusal;
mod sql;
mod startup;
mod state_machine;
mod temporary;
mod wal;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use rusqlite;

pub use self::pool::{Pool, PooledConnection};
pub use self::refusal::{Refusal, RefusalKind};
pub use self::sql::Sql;
pub use self::startup::{MigrationError, migrate};
pub use self::state_machine::{Predecessor, SqlStateMachine, Sqlite};

/// Locks `mutex`, ignoring poisoning. No application code runs under these locks, so a panic in the
/// application cannot leave their contents half updated.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
