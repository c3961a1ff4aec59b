//! One connection, and the transactions that the application's statements run in.
//!
//! **The statements may change settings that the end of a transaction depends on.** A plain `SET` even outlasts
//! `PREPARE TRANSACTION`, and would reach the next call on the connection. So these settings are restored before the end:
//!
//! | setting | reason |
//! |---|---|
//! | `role`, `session_authorization` | the current user owns a prepared transaction, and only its owner may end it |
//! | `synchronous_commit` | a lower level skips the wait for the standby; a higher one is retained for this transaction |
//! | `client_min_messages` | `error` hides the warning of a cancelled wait |
//!
//! They are restored even if they look unchanged, because a `SET LOCAL` can hide a plain `SET` until the end.
//!
//! A deferred trigger runs later, and can change them again. Only `SET CONSTRAINTS ALL IMMEDIATE` runs it earlier, and that
//! breaks a trigger whose own statements need a deferred constraint. So it is used only where the role requires it.
//!
//! The end takes two round trips, while the transaction holds its locks: one for a check, and one for all the rest (pipelining).

use std::cell::{Cell, OnceCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::try_join;
use quorate::driver::transactions::ResourceError;
use tokio::task::{JoinHandle, spawn_local};
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{AsyncMessage, CancelToken, Client, Config, SimpleQueryMessage, Socket};

use crate::Error;
use crate::durability::is_cancelled_wait;
use crate::server::identity;

/// Changes only the settings that would lose an acknowledged commit.
const DURABLE: &str = "SELECT set_config(name, value, false)
    FROM (VALUES ('synchronous_commit', 'off', 'on'), ('client_min_messages', 'error', 'warning')) AS change (name, old, value)
    WHERE current_setting(name) = old";
/// Returns to the user and the role of the connection's start.
const RESET_USER: &str = "RESET SESSION AUTHORIZATION; RESET ROLE";
/// A plain `SET` outlasts a commit, but no rollback. It is reset before the regular end, so it remains only if the statements commit.
const MARK_COMMIT: &str = "SET quorate.has_committed = yes";
/// Reads that mark, and removes it.
const TAKE_MARK: &str = "SELECT current_setting('quorate.has_committed', true); RESET quorate.has_committed";
/// A condition that finds this session in `pg_stat_activity`. Another server or a later session may have the same process id.
const PROCESS: &str =
    "format('pid = %s AND pg_postmaster_start_time() = %L AND backend_start <= %L AND application_name = %L',
    pg_backend_pid(), pg_postmaster_start_time(), now(), current_setting('application_name'))";
/// The values of `synchronous_commit`, weakest first.
const LEVELS: [&str; 5] = ["off", "local", "remote_write", "on", "remote_apply"];

/// A connection, and the task that drives its socket.
pub(crate) struct Session {
    pub(crate) client: Client,
    task: SocketTask,
    /// The result of [`PROCESS`].
    process: String,
    /// The [`identity`] of the database.
    pub(crate) server: String,
    /// The server's last recovery and its timeline, once a [receipt](crate::receipt) has read them.
    pub(crate) history: OnceCell<[String; 2]>,
    /// The current user at the start of the connection.
    user: String,
    /// The timeout of a call, as a value of `statement_timeout`.
    pub(crate) timeout_millis: i32,
    /// The shorter of that timeout and the session's own `idle_in_transaction_session_timeout`.
    max_silence_millis: i32,
    has_cancelled_wait: Rc<Cell<bool>>,
    is_reusable: Cell<bool>,
    /// Such a session serves one call. The next connection may reach the primary again.
    is_on_standby: bool,
}

impl Session {
    /// Opens a connection, and sends no statement.
    pub(crate) async fn connect(
        config: &Config,
        tls: impl MakeTlsConnect<Socket, Stream: 'static>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let (client, mut socket) = config.connect(tls).await?;
        let has_cancelled_wait = Rc::new(Cell::new(false));
        let warned = Rc::clone(&has_cancelled_wait);
        let task = spawn_local(async move {
            // A warning precedes the end of its statement, so the flag is set before the statement returns.
            // The client reports a failed socket at its next statement.
            while let Some(Ok(message)) = poll_fn(|cx| socket.poll_message(cx)).await {
                if matches!(message, AsyncMessage::Notice(notice) if is_cancelled_wait(&notice)) {
                    warned.set(true);
                }
            }
        });
        // The value 0 would mean no limit.
        let timeout_millis = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX).max(1);
        Ok(Self {
            client,
            task: SocketTask(task),
            process: String::new(),
            server: String::new(),
            history: OnceCell::new(),
            user: String::new(),
            timeout_millis,
            max_silence_millis: timeout_millis,
            has_cancelled_wait,
            is_reusable: Cell::new(true),
            is_on_standby: false,
        })
    }

    /// Applies the settings that calls depend on.
    pub(crate) async fn configure(mut self) -> Result<Self, Error> {
        let timeout_millis = self.timeout_millis;
        // Without a limit, the statement of a caller that gave up could wait for ever.
        let settings = format!(
            "SELECT current_user, pg_is_in_recovery(), least(nullif(setting::int, 0), {timeout_millis}), {PROCESS}
            FROM pg_settings WHERE name = 'idle_in_transaction_session_timeout'; {DURABLE};
            SELECT set_config('statement_timeout', '{timeout_millis}', false) WHERE current_setting('statement_timeout') = '0'"
        );
        let [user, is_in_recovery, max_silence, process] = first_row(&self.client, &settings).await?;
        self.server = identity(&self.client).await?;
        self.user = user;
        self.process = process;
        self.max_silence_millis = max_silence.parse().unwrap_or(timeout_millis);
        self.is_on_standby = is_in_recovery == "t";
        Ok(self)
    }

    /// Drops the client. The connection then ends as soon as the server has answered the running statements.
    pub(crate) fn close(self) -> Closing {
        Closing { token: self.client.cancel_token(), process: self.process, task: self.task }
    }

    /// Whether the server has ever cancelled a wait of this session for the standby.
    pub(crate) fn has_cancelled_wait(&self) -> bool {
        self.has_cancelled_wait.get()
    }

    pub(crate) fn is_reusable(&self) -> bool {
        self.is_reusable.get() && !self.is_on_standby
    }

    /// A call passes false before it changes a setting, and true once it has restored that setting.
    pub(crate) fn set_reusable(&self, is_reusable: bool) {
        self.is_reusable.set(is_reusable);
    }

    /// Runs `body` in a transaction, then `query`, and then the statement `end`. Also returns the row of `query`, which
    /// may be empty.
    pub(crate) async fn in_transaction<T, const N: usize>(
        &self,
        body: impl Future<Output = Result<T, ResourceError>>,
        query: &str,
        end: &str,
    ) -> Result<(T, [String; N]), Error> {
        // A host that freezes or loses its power closes no connection, and no scan finds a branch before its prepare. So the
        // server must release the locks by itself.
        let limit = format!("SET LOCAL idle_in_transaction_session_timeout = {}", self.max_silence_millis);
        // No query may precede `body`, or it could not set the isolation level.
        let begin = format!("BEGIN; {MARK_COMMIT}; SET LOCAL quorate.is_open = yes; {limit}");
        let attempt = async {
            // A cancel can arrive after `BEGIN`, so this error needs the rollback too.
            self.client.batch_execute(&begin).await?;
            let value = body.await.map_err(Error::from_statements)?;
            let restore = self.before_end().await?;
            let statements = format!("{restore}; {query}");
            // Both are sent at once, in this order. An error of the first aborts the transaction, and `end` then only rolls back.
            // `end` is a message of its own, so that `pg_stat_activity` shows what a session waits in.
            let (row, ()) =
                try_join(first_row(&self.client, &statements), self.client.batch_execute(end)).await?;
            Ok((value, row))
        };
        let result = attempt.await;
        if result.is_err() {
            // A `body` that has committed may have changed the settings for good.
            let undo = format!("ROLLBACK; {TAKE_MARK}; {RESET_USER}; RESET synchronous_commit; {DURABLE}");
            let undone = first_row(&self.client, &undo).await;
            // The end of the connection rolls back too.
            self.set_reusable(undone.is_ok());
            if undone.is_ok_and(|[has_committed]| has_committed == "yes") {
                return Err(Error::TransactionEnded);
            }
        }
        result
    }

    /// Checks that the transaction is still open, and resets `synchronous_commit`. Returns the statements that restore the rest.
    async fn before_end(&self) -> Result<String, Error> {
        // If the statements have ignored an error, the end would roll back and report success. This query fails instead.
        let check =
            "SELECT current_setting('quorate.is_open'), current_user, current_setting('synchronous_commit');
            RESET quorate.has_committed; RESET synchronous_commit; SHOW synchronous_commit";
        let messages = self.client.simple_query(check).await?;
        let [is_open, user, wanted] = values(messages.iter());
        let [mut configured] = values(messages.iter().rev());
        if is_open != "yes" {
            return Err(Error::TransactionEnded);
        }

        // The changes of `DURABLE`, without the cost of planning that query for each transaction.
        let mut restore = "SET client_min_messages = warning; ".to_owned();
        if configured == "off" {
            configured = "on".to_owned();
            restore.push_str("SET synchronous_commit = on; ");
        }
        if user != self.user {
            // Deferred triggers would otherwise run at the end, with the privileges of the restored user.
            restore.push_str("SET CONSTRAINTS ALL IMMEDIATE; ");
        }
        let rank = |level: &str| LEVELS.iter().position(|known| *known == level);
        if rank(&wanted) > rank(&configured) {
            restore.push_str(&format!("SET LOCAL synchronous_commit = '{wanted}'; "));
        }
        Ok(restore + RESET_USER)
    }
}

/// A session without a client.
pub(crate) struct Closing {
    pub(crate) token: CancelToken,
    pub(crate) process: String,
    task: SocketTask,
}

impl Closing {
    /// Closes the socket. The session then counts as ended, although its process may still run.
    pub(crate) fn disconnect(&self) {
        self.task.0.abort();
    }

    pub(crate) async fn ended(&mut self) {
        let _ = (&mut self.task.0).await;
    }
}

/// Dropping it closes the socket.
struct SocketTask(JoinHandle<()>);

impl Drop for SocketTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Runs `statements` in one round trip, and returns their first row as text. A missing value or `NULL` is empty.
pub(crate) async fn first_row<const N: usize>(
    client: &Client,
    statements: &str,
) -> Result<[String; N], tokio_postgres::Error> {
    Ok(values(client.simple_query(statements).await?.iter()))
}

fn values<'a, const N: usize>(mut messages: impl Iterator<Item = &'a SimpleQueryMessage>) -> [String; N] {
    let row = messages
        .find_map(|message| if let SimpleQueryMessage::Row(row) = message { Some(row) } else { None });
    std::array::from_fn(|column| row.and_then(|row| row.try_get(column).ok()?).unwrap_or_default().to_owned())
}

/// `text` as a string constant. The statements for prepared transactions take no parameters.
pub(crate) fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}
