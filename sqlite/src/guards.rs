//! The guards: rules that refuse SQL that could make the nodes' databases diverge, or that could stop every
//! node.
//!
//! These rules decide whether a command in the log succeeds, so all nodes must apply the same ones. Nodes are
//! upgraded one by one, and the rules have no version. So a release must keep the outcome of every command,
//! with two exceptions. It may decide a command that stops the nodes of the earlier release. And if those
//! nodes disagree among themselves, it may pick one outcome, but must tell users how to upgrade safely.

mod functions;
mod text;

use std::sync::{Arc, Mutex};

use rusqlite::Connection;
use rusqlite::config::DbConfig::SQLITE_DBCONFIG_DEFENSIVE;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};

pub(crate) use self::text::{check_text, check_trigger, tokens};
use crate::foreign_keys::Effects;
use crate::{Refusal, lock};

/// The highest rowid that a command may use. Once a table contains `i64::MAX`, SQLite picks new rowids at
/// random, which would differ between nodes. The margin is too large for one statement to cross.
const MAX_ROWID: i64 = i64::MAX - (1 << 32);
const MODULES: [&str; 4] = ["fts5", "fts5vocab", "rtree", "rtree_i32"];

const NO_TRANSACTION: &str = "remove it. Each command is one transaction, which an `Err` undoes";
const USE_THE_POOL: &str = "its result may differ between nodes, so ask a connection of `reader()`";

/// Whether the application's SQL comes from an ordinary command or from a migration. Only a migration may
/// change the schema.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Command,
    Migration,
}

/// The state shared by the writer's SQLite callbacks (the authorizer, the update hook and the replaced
/// functions), in which they record any rule that was violated.
#[derive(Clone, Default)]
pub(crate) struct Guards(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The kind of application SQL that is running. `None` while we run our own statements, which the
    /// authorizer lets through.
    scope: Option<Scope>,
    violation: Option<Refusal>,
    /// The effects of the migration that is running.
    effects: Effects,
    deletes_row_by_row: bool,
}

impl Guards {
    pub(crate) fn install(connection: &mut Connection) -> rusqlite::Result<Self> {
        let guards = Self::default();
        // Defensive mode keeps SQL from writing directly to the schema table or to the internal tables of
        // FTS5.
        connection.set_db_config(SQLITE_DBCONFIG_DEFENSIVE, true)?;
        functions::replace(connection, &guards)?;
        let authorizer = guards.clone();
        connection.authorizer(Some(move |context: AuthContext<'_>| authorizer.authorize(context)))?;
        Ok(guards)
    }

    pub(crate) fn set_scope(&self, scope: Option<Scope>) {
        lock(&self.0).scope = scope;
    }

    /// SQLite runs a `DELETE` without `WHERE` by freeing the table's pages, and then does not call the update
    /// hook. This turns that shortcut off in commands, so that the digest learns of each deleted row.
    pub(crate) fn set_deletes_row_by_row(&self, value: bool) {
        lock(&self.0).deletes_row_by_row = value;
    }

    /// Runs `work`, and returns its result along with the first rule that it violated, if any.
    pub(crate) fn observe<T>(&self, work: impl FnOnce() -> T) -> (T, Option<Refusal>) {
        lock(&self.0).violation = None;
        let result = work();
        (result, lock(&self.0).violation.take())
    }

    /// Whether the work that [`observe`](Self::observe) is running has violated a rule so far.
    pub(crate) fn has_violation(&self) -> bool {
        lock(&self.0).violation.is_some()
    }

    /// Calls `access` with the effects that the authorizer has recorded. It must not run any SQL, because the
    /// authorizer takes the same lock.
    pub(crate) fn with_effects<T>(&self, access: impl FnOnce(&mut Effects) -> T) -> T {
        access(&mut lock(&self.0).effects)
    }

    pub(crate) fn check_rowid(&self, rowid: i64) {
        if rowid > MAX_ROWID {
            self.report(Refusal::forbidden(
                format_args!("the rowid {rowid}"),
                &format!("use at most {MAX_ROWID}"),
            ));
        }
    }

    /// Checks that no `AUTOINCREMENT` counter exceeds `MAX_ROWID`. An ignored insert can raise a counter
    /// without changing a row, so the update hook would miss it. At the maximum, SQLite reports a full disk,
    /// which would stop every node.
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
        let State { scope, deletes_row_by_row, .. } = *lock(&self.0);
        // For a `DELETE`, `Ignore` only turns the shortcut off. It would make SQLite skip a `DROP TABLE`, which
        // is reported as the same action, but only a migration may contain that.
        let is_deletion = matches!(context.action, AuthAction::Delete { .. });
        if is_deletion && deletes_row_by_row && scope == Some(Scope::Command) {
            return Authorization::Ignore;
        }
        if scope == Some(Scope::Migration) {
            self.with_effects(|effects| effects.note(context.action));
        }
        let Some(violation) = scope.and_then(|scope| violation_of(context, scope)) else {
            return Authorization::Allow;
        };
        self.report(violation);
        Authorization::Deny
    }
}

/// The rule that the action in `context` violates, if any. SQLite also calls the authorizer for statements
/// that it runs internally, so we must allow actions such as pragmas here. [`check_text`] refuses those in
/// the application's own SQL.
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
        // `ALTER TABLE ADD COLUMN` internally reads `pragma_quick_check` to validate the existing rows, so a
        // migration must be allowed to do that.
        AuthAction::Read { table_name: "pragma_quick_check", .. } if scope == Scope::Migration => None,
        AuthAction::Read { table_name, .. } => {
            let name = table_name.to_ascii_lowercase();
            (name == "dbstat" || name.starts_with("pragma_")).then(|| Refusal::forbidden(name, USE_THE_POOL))
        }
        _ => None,
    }
}

/// Whether the action creates a temporary table, index, view or trigger. Creating one inserts a row into the
/// schema table of the `temp` database. Reads and updates of that table are allowed, because any `RENAME`
/// performs them.
pub(crate) fn creates_temporary_object(context: AuthContext<'_>) -> bool {
    match context.action {
        AuthAction::Insert { .. } | AuthAction::CreateTrigger { .. } => context.database_name == Some("temp"),
        AuthAction::CreateTempTrigger { .. } => true,
        _ => false,
    }
}
