//! The balances of the same bank, in redb. Its reader is the database itself.

use std::path::Path;
use std::sync::Arc;

use quorate::driver::service::{Batch, DiskStateMachine, Fallible};
use redb::{Database, Durability, ReadableDatabase, ReadableTable, Table, TableDefinition};

use crate::bank::{Command, Response};

pub const ACCOUNTS: TableDefinition<&str, i64> = TableDefinition::new("accounts");
const STAMP: TableDefinition<(), &[u8]> = TableDefinition::new("stamp");
const FILE: &str = "bank.redb";

pub struct RedbBank(Arc<Database>);

impl DiskStateMachine for RedbBank {
    type Command = Command;
    type Response = Response;
    type Reader = Arc<Database>;
    type Options = ();

    fn open(directory: &Path, (): &()) -> Fallible<(Self, Arc<Database>, Option<Vec<u8>>)> {
        let database = Arc::new(Database::create(directory.join(FILE))?);
        let mut transaction = database.begin_write()?;
        transaction.set_durability(Durability::None)?;
        transaction.open_table(ACCOUNTS)?;
        let stamp = transaction.open_table(STAMP)?.get(())?.map(|stamp| stamp.value().to_vec());
        transaction.commit()?;
        Ok((Self(Arc::clone(&database)), database, stamp))
    }

    fn apply(&mut self, batch: Batch<Command>) -> Fallible<Vec<Response>> {
        let mut transaction = self.0.begin_write()?;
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
        let mut transaction = self.0.begin_write()?;
        // Otherwise a start after a crash reads the whole file.
        transaction.set_quick_repair(true);
        Ok(transaction.commit()?)
    }

    fn checkpoint(database: &Arc<Database>, directory: &Path) -> Fallible {
        let source = database.begin_read()?;
        let copy = Database::create(directory.join(FILE))?;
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
        Ok(transaction.commit()?)
    }
}

/// Decides before it writes, so a refusal has nothing to undo.
fn execute(accounts: &mut Table<&str, i64>, command: Command) -> Fallible<Response> {
    let Command::Transfer { from, to, amount, .. } = command;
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
