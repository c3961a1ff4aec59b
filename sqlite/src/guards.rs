//! The rules against SQL that could split or stop the nodes.
//!
//! They decide the outcomes of logged commands. So a release that changes one must retain the old rule until all members have the new.

mod functions;
mod text;

use std::sync::{Arc, Mutex};

use rusqlite::Connection;
use rusqlite::config::DbConfig::SQLITE_DBCONFIG_DEFENSIVE;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};

pub(crate) use self::text::{check_text, check_trigger};
use crate::{Refusal, lock};

/// After the highest possible rowid, SQLite picks random ones. No statement inserts enough rows to cross this margin.
const MAX_ROWID: i64 = i64::MAX - (1 << 32);
const MODULES: [&str; 4] = ["fts5", "fts5vocab", "rtree", "rtree_i32"];

const NO_TRANSACTION: &str = "remove it. Each command is one transaction, which an `Err` undoes";
const USE_THE_POOL: &str = "its result may differ between nodes, so ask a connection of `reader()`";

/// The kind of the application's SQL.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Command,
    Migration,
}

/// What the callbacks of one connection share.
#[derive(Clone, Default)]
pub(crate) struct Guards(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// `None` during the statements of this package.
    scope: Option<Scope>,
    violation: Option<Refusal>,
}

impl Guards {
    pub(crate) fn install(connection: &mut Connection) -> rusqlite::Result<Self> {
        let guards = Self::default();
        // It prevents writes to the schema table, and to the internal tables of FTS5.
        connection.set_db_config(SQLITE_DBCONFIG_DEFENSIVE, true)?;
        functions::replace(connection, &guards)?;
        let authorizer = guards.clone();
        connection.authorizer(Some(move |context: AuthContext<'_>| authorizer.authorize(context)))?;
        Ok(guards)
    }

    pub(crate) fn set_scope(&self, scope: Option<Scope>) {
        lock(&self.0).scope = scope;
    }

    /// Also returns the first rule that `work` has violated.
    pub(crate) fn observe<T>(&self, work: impl FnOnce() -> T) -> (T, Option<Refusal>) {
        lock(&self.0).violation = None;
        let result = work();
        (result, lock(&self.0).violation.take())
    }

    pub(crate) fn check_rowid(&self, rowid: i64) {
        if rowid > MAX_ROWID {
            self.report(Refusal::forbidden(
                format_args!("the rowid {rowid}"),
                &format!("use at most {MAX_ROWID}"),
            ));
        }
    }

    /// An ignored insertion changes no row, but raises the counter of `AUTOINCREMENT`. At its maximum, SQLite reports a full disk.
    pub(crate) fn check_sequences(&self, connection: &Connection) -> rusqlite::Result<()> {
        if connection.table_exists(Some(c"main"), c"sqlite_sequence")? {
            let query = "SELECT coalesce(max(CAST(seq AS INTEGER)), 0) AS quorate_id FROM sqlite_sequence";
            self.check_rowid(connection.prepare_cached(query)?.query_row([], |row| row.get(0))?);
        }
        Ok(())
    }

    fn report(&self, violation: Refusal) {
        lock(&self.0).violation.get_or_insert(violation);
    }

    fn authorize(&self, context: AuthContext<'_>) -> Authorization {
        let scope = lock(&self.0).scope;
        let Some(violation) = scope.and_then(|scope| violation_of(context, scope)) else {
            return Authorization::Allow;
        };
        self.report(violation);
        Authorization::Deny
    }
}

/// SQLite also asks about its internal statements. [`check_text`] refuses what only those may do, such as pragmas.
fn violation_of(context: AuthContext<'_>, scope: Scope) -> Option<Refusal> {
    match context.action {
        _ if creates_temporary_object(context) => Some(Refusal::forbidden(
            "a temporary object",
            "a restart would lose it, so create an ordinary one",
        )),
        AuthAction::Transaction { .. } => {
            Some(Refusal::forbidden("the end of a transaction", NO_TRANSACTION))
        }
        AuthAction::Function { function_name } => functions::violation_of(function_name),
        AuthAction::CreateVtable { module_name, .. } => {
            let is_known = MODULES.iter().any(|module| module.eq_ignore_ascii_case(module_name));
            (!is_known)
                .then(|| Refusal::forbidden(format_args!("the module {module_name}"), "use fts5 or rtree"))
        }
        // `ADD COLUMN` checks the existing rows in this way.
        AuthAction::Read { table_name: "pragma_quick_check", .. } if scope == Scope::Migration => None,
        AuthAction::Read { table_name, .. } => {
            let name = table_name.to_ascii_lowercase();
            (name == "dbstat" || name.starts_with("pragma_")).then(|| Refusal::forbidden(name, USE_THE_POOL))
        }
        _ => None,
    }
}

/// Each such object is a row in the schema table of `temp`. A `RENAME` only reads and updates that table.
pub(crate) fn creates_temporary_object(context: AuthContext<'_>) -> bool {
    match context.action {
        AuthAction::Insert { .. } | AuthAction::CreateTrigger { .. } => context.database_name == Some("temp"),
        AuthAction::CreateTempTrigger { .. } => true,
        _ => false,
    }
}
