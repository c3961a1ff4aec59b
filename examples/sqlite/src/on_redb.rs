//! The balances of the same bank, in redb. Its reader is the database itself.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate::driver::service::{Batch, DiskStateMachine, Fallible};
use redb::{Database, Durability, ReadableDatabase, ReadableTable, Table, TableDefinition};

pub const ACCOUNTS: TableDefinition<&str, i64> = TableDefinition::new("accounts");
const STAMP: TableDefinition<(), &[u8]> = TableDefinition::new("stamp");
const FILE: &str = "bank.redb";

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub enum Command {
    Transfer {
        from: String,
        to: String,
        amount: u32,
        memo: String,
    },
    /// Deletes the accounts whose balance is 0.
    CloseEmpty,
}

/// The sender's new balance, or the reason for a refusal.
pub type Response = Result<i64, String>;

pub struct RedbBank {
    database: Arc<Database>,
    file: PathBuf,
    /// The pages in use, as of the last sync. The quota counts the log since then.
    used_bytes: u64,
}

impl DiskStateMachine for RedbBank {
    type Command = Command;
    type Response = Response;
    type Reader = Arc<Database>;
    type Options = ();

    const VERSION: u32 = 1;

    fn open(directory: &Path, (): &()) -> Fallible<(Self, Arc<Database>, Option<Vec<u8>>)> {
        let file = directory.join(FILE);
        let database = Arc::new(Database::create(&file)?);
        let mut transaction = database.begin_write()?;
        transaction.set_durability(Durability::None)?;
        transaction.open_table(ACCOUNTS)?;
        let stamp = transaction.open_table(STAMP)?.get(())?.map(|stamp| stamp.value().to_vec());
        transaction.commit()?;
        let used_bytes = used_bytes(&database)?;
        Ok((Self { database: Arc::clone(&database), file, used_bytes }, database, stamp))
    }

    fn apply(&mut self, batch: Batch<Command>) -> Fallible<Vec<Response>> {
        let mut transaction = self.database.begin_write()?;
        transaction.set_durability(Durability::None)?;
        let mut accounts = transaction.open_table(ACCOUNTS)?;
        let commands = batch.commands.into_iter();
        let responses =
            commands.map(|(_, command)| execute(&mut accounts, command)).collect::<Fallible<_>>()?;
        drop(accounts);
        transaction.open_table(STAMP)?.insert((), batch.stamp.as_slice())?;
        transaction.commit()?;
        Ok(responses)
    }

    fn sync(&mut self) -> Fallible {
        let mut transaction = self.database.begin_write()?;
        // Otherwise a start after a crash reads the whole file.
        transaction.set_quick_repair(true);
        transaction.commit()?;
        self.used_bytes = used_bytes(&self.database)?;
        Ok(())
    }

    /// The file seldom shrinks, but redb reuses its free pages.
    fn reusable_bytes(&self) -> Fallible<u64> {
        Ok(self.file.metadata()?.len().saturating_sub(self.used_bytes))
    }

    fn may_grow(command: &Command) -> bool {
        !matches!(command, Command::CloseEmpty)
    }

    fn version_of(command: &Command) -> u32 {
        matches!(command, Command::CloseEmpty).into()
    }

    fn checkpoint(database: &Arc<Database>, directory: &Path) -> Fallible {
        let source = database.begin_read()?;
        let mut copy = Database::create(directory.join(FILE))?;
        let transaction = copy.begin_write()?;
        let mut accounts = transaction.open_table(ACCOUNTS)?;
        for account in source.open_table(ACCOUNTS)?.iter()? {
            let (name, balance) = account?;
            accounts.insert(name.value(), balance.value())?;
        }
        drop(accounts);
        if let Some(stamp) = source.open_table(STAMP)?.get(())? {
            transaction.open_table(STAMP)?.insert((), stamp.value())?;
        }
        transaction.commit()?;
        // The quota reserves no room for free pages in a copy.
        copy.compact(redb::CompactionMode::Balanced)?;
        Ok(())
    }
}

/// It reads all tables.
fn used_bytes(database: &Database) -> Fallible<u64> {
    let statistics = database.begin_write()?.stats()?;
    Ok(statistics.allocated_pages() * statistics.page_size() as u64)
}

/// Decides before it writes, so a refusal has nothing to undo.
fn execute(accounts: &mut Table<&str, i64>, command: Command) -> Fallible<Response> {
    let Command::Transfer { from, to, amount, .. } = command else {
        accounts.retain(|_, balance| balance != 0)?;
        return Ok(Ok(0));
    };
    let balance = |name: &str| accounts.get(name).map(|found| found.map_or(0, |balance| balance.value()));
    let amount = if from == to { 0 } else { i64::from(amount) };
    let debited = balance(&from)?.checked_sub(amount).filter(|rest| *rest >= 0 || from == "bank");
    let Some((debited, credited)) = debited.zip(balance(&to)?.checked_add(amount)) else {
        return Ok(Err("not covered, or too large".to_owned()));
    };
    accounts.insert(from.as_str(), debited)?;
    accounts.insert(to.as_str(), credited)?;
    Ok(Ok(debited))
}
