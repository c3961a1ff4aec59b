//! The accounts of a service: balances, and the state of each idempotency key.
//!
//! An effect and its key are written in one transaction of an embedded database, so a repeated call has no second effect. A
//! refusal or an undo bars its key, so a late call has none either.

use std::path::Path;

use quorate::saga::SagaId;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};

use crate::node::{self, BOOKS};
use crate::shop::{Role, Task};

/// An idempotency key: an order, and one of its steps.
type Key = (SagaId, Task);

/// From the name of an account to its free, held and taken amounts.
const ACCOUNTS: TableDefinition<'_, &str, (u64, u64, u64)> = TableDefinition::new("accounts");
/// The state of each idempotency key: one of the constants below.
const KEYS: TableDefinition<'_, (u64, u64, u8), u8> = TableDefinition::new("keys");
/// All effects, in order: saga, step, whether it was an undo, amount and account.
const JOURNAL: TableDefinition<'_, u64, (u64, u8, bool, u64, &str)> = TableDefinition::new("journal");
/// The accounts whose planted fault an operator has removed.
const MENDED: TableDefinition<'_, &str, ()> = TableDefinition::new("mended");

const DONE: u8 = 1;
/// Done. An undo was requested, and has failed so far.
const UNDO_FAILED: u8 = 2;
/// Undone, or never to be done.
const UNDONE: u8 = 3;

/// The result of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TaskOutcome {
    Done,
    Undone,
    /// It cannot be done, now or later.
    Refused,
    /// It failed this time, and may be retried.
    Failed,
}

/// The accounts of a service.
#[derive(Debug)]
pub(crate) struct Books {
    database: Database,
}

impl Books {
    /// Creates the accounts in `dir`, with the initial balances.
    pub(crate) fn create(dir: &Path, role: Role) -> Result<(), redb::Error> {
        let write = Database::create(dir.join(BOOKS))?.begin_write()?;
        {
            let (mut accounts, _) = (write.open_table(ACCOUNTS)?, write.open_table(KEYS)?);
            let _ = (write.open_table(JOURNAL)?, write.open_table(MENDED)?);
            for (name, amount) in role.opening_balances() {
                accounts.insert(name, (*amount, 0, 0))?;
            }
        }
        Ok(write.commit()?)
    }

    pub(crate) fn open(dir: &Path, role: Role) -> Result<Self, String> {
        let open = || {
            let database = Database::open(dir.join(BOOKS))?;
            let accounts = database.begin_read()?.open_table(ACCOUNTS)?;
            let is_owner = |role: &Role| {
                role.opening_balances().iter().all(|(name, _)| matches!(accounts.get(name), Ok(Some(_))))
            };
            Ok((Role::SERVICES.into_iter().find(is_owner), database))
        };
        let (name, role_name) = (dir.display(), role.name());
        match open() {
            Ok((Some(owner), database)) if owner == role => Ok(Self { database }),
            Ok((owner, _)) => {
                let process = owner.map_or(0, |owner| owner as u8 + 1);
                Err(format!(
                    "{name} belongs to process {process} of the shop, not to {role_name}: check --dir"
                ))
            }
            Err(redb::Error::DatabaseAlreadyOpen) => Err(node::in_use(dir)),
            Err(error) => Err(format!("cannot open the database in {name}: {error}; name another --dir")),
        }
    }

    /// Carries a task out, at most once for each key.
    pub(crate) fn carry_out(
        &self,
        key: Key,
        (account, amount): (&str, u64),
    ) -> Result<TaskOutcome, redb::Error> {
        let write = self.database.begin_write()?;
        let outcome = {
            let mut keys = write.open_table(KEYS)?;
            let known = keys.get(key_columns(key))?.map(|known| known.value());
            match known {
                Some(DONE | UNDO_FAILED) => TaskOutcome::Done,
                Some(_) => TaskOutcome::Refused,
                None if update_account(&write, account, |columns| {
                    columns_after_do(key.1, columns, amount)
                })? =>
                {
                    keys.insert(key_columns(key), DONE)?;
                    append_to_journal(&write, key, false, (account, amount))?;
                    TaskOutcome::Done
                }
                None => keys.insert(key_columns(key), UNDONE).map(|_| TaskOutcome::Refused)?,
            }
        };
        write.commit()?;
        Ok(outcome)
    }

    /// Undoes a task if it was done, at most once for each key. `blocked`: the undo must fail now.
    pub(crate) fn undo(
        &self,
        key: Key,
        (account, amount): (&str, u64),
        blocked: bool,
    ) -> Result<TaskOutcome, redb::Error> {
        let write = self.database.begin_write()?;
        let outcome = {
            let mut keys = write.open_table(KEYS)?;
            let known = keys.get(key_columns(key))?.map(|known| known.value());
            match known {
                Some(DONE | UNDO_FAILED) if blocked => {
                    keys.insert(key_columns(key), UNDO_FAILED)?;
                    TaskOutcome::Failed
                }
                Some(DONE | UNDO_FAILED)
                    if update_account(&write, account, |columns| columns_after_undo(columns, amount))? =>
                {
                    keys.insert(key_columns(key), UNDONE)?;
                    append_to_journal(&write, key, true, (account, amount))?;
                    TaskOutcome::Undone
                }
                Some(DONE | UNDO_FAILED) => TaskOutcome::Failed,
                _ => keys.insert(key_columns(key), UNDONE).map(|_| TaskOutcome::Undone)?,
            }
        };
        write.commit()?;
        Ok(outcome)
    }

    /// Undoes a task by hand. Only a task whose undo has failed may be undone this way, since any other may still be in
    /// progress. If it was undone before, the result is the same: the operator may not have received the reply.
    pub(crate) fn void(&self, key: Key) -> Result<TaskOutcome, redb::Error> {
        let read = self.database.begin_read()?;
        match read.open_table(KEYS)?.get(key_columns(key))?.map(|known| known.value()) {
            Some(UNDO_FAILED) => {}
            Some(UNDONE) => return Ok(TaskOutcome::Undone),
            _ => return Ok(TaskOutcome::Refused),
        }
        let mut done = None;
        for item in read.open_table(JOURNAL)?.iter()? {
            let (_, effect) = item?;
            let (saga, step, _, amount, account) = effect.value();
            if (saga, step) == (key.0.0, key.1.step().0) {
                done = Some((account.to_owned(), amount));
            }
        }
        let Some((account, amount)) = done else { return Ok(TaskOutcome::Refused) };
        self.undo(key, (&account, amount), false)
    }

    pub(crate) fn mend(&self, name: &str) -> Result<(), redb::Error> {
        let write = self.database.begin_write()?;
        write.open_table(MENDED)?.insert(name, ())?;
        Ok(write.commit()?)
    }

    pub(crate) fn is_mended(&self, name: &str) -> Result<bool, redb::Error> {
        Ok(self.database.begin_read()?.open_table(MENDED)?.get(name)?.is_some())
    }

    /// All accounts and effects, one in a line, from one snapshot.
    pub(crate) fn lines(&self) -> Result<Vec<String>, redb::Error> {
        let read = self.database.begin_read()?;
        let mut lines = Vec::new();
        for item in read.open_table(ACCOUNTS)?.iter()? {
            let (name, columns) = item?;
            let (free, held, taken) = columns.value();
            lines.push(format!("account {} {free} {held} {taken}", name.value()));
        }
        for item in read.open_table(JOURNAL)?.iter()? {
            let (_, effect) = item?;
            let (saga, step, is_undo, amount, account) = effect.value();
            let direction = if is_undo { "undo" } else { "do" };
            lines.push(format!("effect {saga} {step} {direction} {amount} {account}"));
        }
        Ok(lines)
    }
}

/// The first column is the id of the orders process.
const fn key_columns(key: Key) -> (u64, u64, u8) {
    (1, key.0.0, key.1.step().0)
}

type Columns = (u64, u64, u64);

/// Changes an account, unless `change` returns `None`.
fn update_account(
    write: &WriteTransaction,
    account: &str,
    change: impl FnOnce(Columns) -> Option<Columns>,
) -> Result<bool, redb::Error> {
    let mut accounts = write.open_table(ACCOUNTS)?;
    let columns = accounts.get(account)?.map(|columns| columns.value());
    let changed = columns.and_then(change);
    if let Some(changed) = changed {
        accounts.insert(account, changed)?;
    }
    Ok(changed.is_some())
}

/// The columns after a task. Their sum does not change; `None` if one would become negative.
fn columns_after_do(task: Task, (free, held, taken): Columns, amount: u64) -> Option<Columns> {
    Some(match task {
        Task::Reserve | Task::Authorise => (free.checked_sub(amount)?, held.checked_add(amount)?, taken),
        Task::Capture | Task::HandOver => (free, held.checked_sub(amount)?, taken.checked_add(amount)?),
        Task::Ship => (free.checked_sub(amount)?, held, taken.checked_add(amount)?),
    })
}

/// The columns after an undo: the held amount becomes free again.
fn columns_after_undo((free, held, taken): Columns, amount: u64) -> Option<Columns> {
    Some((free.checked_add(amount)?, held.checked_sub(amount)?, taken))
}

fn append_to_journal(
    write: &WriteTransaction,
    key: Key,
    is_undo: bool,
    (account, amount): (&str, u64),
) -> Result<(), redb::Error> {
    let mut journal = write.open_table(JOURNAL)?;
    let next = journal.last()?.map_or(0, |(last, _)| last.value().saturating_add(1));
    journal.insert(next, (key.0.0, key.1.step().0, is_undo, amount, account))?;
    Ok(())
}
