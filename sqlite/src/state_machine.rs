//! `SqlStateMachine`, the trait that an application implements, and `Sqlite`, which adapts it to quorate's
//! `DiskStateMachine`.

use std::fmt;
use std::marker::PhantomData;
use std::path::Path;

use quorate::driver::service::{Batch, DiskStateMachine, Fallible};
use quorate::replicated::Data;
use quorate::wire::Encoding;

use crate::database::Database;
use crate::{Pool, Refusal, Sql};

/// The commands of an application, and their SQL. [`Sqlite`] replicates it.
pub trait SqlStateMachine: 'static {
    /// A change of the data. Give it one variant that calls [`Sql::migrate`]. New variants go last.
    type Command: Data;
    /// The result of a command that is not refused.
    type Response: Data + 'static;

    /// As [`DiskStateMachine::VERSION`]. The active one is [`Sql::version`].
    const VERSION: u32 = 0;
    /// As [`DiskStateMachine::MIN_VERSION`].
    const MIN_VERSION: u32 = 0;
    /// As [`DiskStateMachine::ENCODING`].
    const ENCODING: Encoding = Encoding::Checked;
    /// As [`DiskStateMachine::APPLICATION`].
    const APPLICATION: &'static str = "";
    /// Only for a cluster that began without this package.
    const PREDECESSOR: Option<Predecessor> = None;

    /// Executes one command, as a transaction. Every node calls it, so it must depend only on the command and on the data.
    ///
    /// # Errors
    /// The command is undone, and its caller receives the refusal.
    fn execute(sql: &mut Sql<'_>, command: Self::Command) -> Result<Self::Response, Refusal>;

    /// As [`DiskStateMachine::version_of`].
    fn version_of(command: &Self::Command) -> u32 {
        let _ = command;
        0
    }

    /// As [`DiskStateMachine::may_grow`]. Return `false` for deletions, so that a full cluster accepts them.
    fn may_grow(command: &Self::Command) -> bool {
        let _ = command;
        true
    }
}

/// An earlier [`DiskStateMachine`] of your own, whose stamp is in the one row of a table `stamp`, in the column `bytes`.
///
/// Its directories and backups then open, and its nodes can be upgraded one by one:
///
/// 1. With the earlier program, remove all [SQL that is refused](crate#what-is-refused) from the commands and the schema. Old and new
///    nodes would treat it differently. Also remove a `digest` of your own.
/// 2. Retain the variants of the command. Add the one for migrations last, with a new [version](SqlStateMachine::version_of).
/// 3. Submit a first migration, which may be empty. The digest begins there.
///
/// The value must stay for the life of the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Predecessor {
    pub(crate) file: &'static str,
    pub(crate) first_schema: &'static str,
}

impl Predecessor {
    /// `file` is the name of the database in its directory. `first_schema` is what `open` executed while there was no stamp.
    #[must_use]
    pub const fn new(file: &'static str, first_schema: &'static str) -> Self {
        Self { file, first_schema }
    }
}

/// The state on disk for the application `S`. Start it with `setup.start_on_disk::<Sqlite<S>>(directory, ())`.
pub struct Sqlite<S> {
    database: Database,
    state_machine: PhantomData<fn() -> S>,
}

impl<S: SqlStateMachine> DiskStateMachine for Sqlite<S> {
    type Command = S::Command;
    type Response = Result<S::Response, Refusal>;
    type Reader = Pool;
    type Options = ();

    const VERSION: u32 = S::VERSION;
    const MIN_VERSION: u32 = S::MIN_VERSION;
    const ENCODING: Encoding = S::ENCODING;
    const APPLICATION: &'static str = S::APPLICATION;

    fn open(directory: &Path, (): &()) -> Fallible<(Self, Pool, Option<Vec<u8>>)> {
        let (database, pool, stamp) = Database::open(directory, S::PREDECESSOR)?;
        Ok((Self { database, state_machine: PhantomData }, pool, stamp))
    }

    fn apply(&mut self, batch: Batch<S::Command>) -> Fallible<Vec<Self::Response>> {
        self.database.begin(batch.level)?;
        let mut responses = Vec::with_capacity(batch.commands.len());
        for (index, command) in batch.commands {
            responses.push(self.database.execute(index, batch.version, |sql| S::execute(sql, command))?);
        }
        self.database.commit(&batch.stamp)?;
        Ok(responses)
    }

    fn sync(&mut self) -> Fallible {
        self.database.sync()
    }

    fn checkpoint(pool: &Pool, directory: &Path) -> Fallible {
        pool.copy_into(directory)
    }

    fn version_of(command: &S::Command) -> u32 {
        S::version_of(command)
    }

    fn may_grow(command: &S::Command) -> bool {
        S::may_grow(command)
    }

    fn digest(&mut self) -> Fallible<Option<u64>> {
        Ok(Some(self.database.digest()))
    }

    fn reusable_bytes(&self) -> Fallible<u64> {
        self.database.reusable_bytes()
    }
}

impl<S> fmt::Debug for Sqlite<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sqlite").finish_non_exhaustive()
    }
}
