//! One connection to the server, and how we run the application's statements in a transaction on it.
//!
//! **Nothing that the application's statements do to the session may reach the next call.** A plain `SET`, a
//! session lock or a temporary table outlasts its transaction, and could send a later branch to the tables of
//! another tenant. So we reset the session after each transaction: see [`RESET`].
//!
//! **Those statements may also change settings that our commit or prepare depends on.** We restore these
//! before we finish the transaction:
//!
//! | setting | reason |
//! |---|---|
//! | `role`, `session_authorization` | the current user owns a prepared transaction, and only its owner may end it |
//! | `synchronous_commit` | a lower level skips the wait for the standby; a higher one is retained for this transaction |
//! | `client_min_messages` | `error` hides the warning of a cancelled wait |
//!
//! A deferred trigger runs after that, and can change them again. `SET CONSTRAINTS ALL IMMEDIATE` would run
//! it earlier, but breaks triggers whose own statements rely on a deferred constraint. So we use it only if
//! the statements have changed the role.
//!
//! Finishing a transaction takes two round trips, during which it holds its locks: one for a check, and one
//! for everything else, which is pipelined.

use std::cell::{Cell, OnceCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{join, try_join};
use quorate::driver::transactions::ResourceError;
use tokio::task::{JoinHandle, spawn_local};
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{AsyncMessage, CancelToken, Client, Config, SimpleQueryMessage, Socket};

use crate::Error;
use crate::durability::is_cancelled_wait;
use crate::server::identity;

/// What `DISCARD ALL` does apart from [`RESET_USER`], but it keeps prepared statements and sequences.
/// `tokio_postgres` caches statements, and would fail if they were gone. A sequence with `CACHE 1000` would
/// skip 999 values after each call.
const RESET: &str = "RESET ALL; CLOSE ALL; UNLISTEN *; SELECT pg_advisory_unlock_all(); DISCARD TEMP";
/// Yields a statement that sets again what `SET` has changed in this session so far, because `RESET ALL` undoes
/// it. Those are our own settings, and those of a pooler: pgbouncer passes on the client's encoding and
/// `application_name` in this way.
const OWN_SETTINGS: &str =
    "SELECT 'SELECT ' || string_agg(format('set_config(%L, %L, false)', name, setting), ', ') FROM pg_settings
    WHERE source = 'session'
        AND name NOT IN ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable')";
/// Switches back to the user and the role that the connection started with.
const RESET_USER: &str = "RESET SESSION AUTHORIZATION; RESET ROLE";
/// Sets a marker with which we detect that the application's statements ran `COMMIT` themselves. A plain
/// `SET` survives a commit but not a rollback, and we reset it before our own commit or prepare. So if it is
/// still set after our `ROLLBACK`, the statements have committed.
const MARK_COMMIT: &str = "SET quorate.has_committed = yes";
/// Reads the marker that `MARK_COMMIT` sets.
const READ_MARK: &str = "SELECT current_setting('quorate.has_committed', true)";
/// An SQL expression that yields a `WHERE` condition for finding this session in `pg_stat_activity`, so that
/// another connection can terminate it. It checks more than the process id, which another server or a later
/// session may reuse.
const PROCESS: &str =
    "format('pid = %s AND pg_postmaster_start_time() = %L AND backend_start <= %L AND application_name = %L',
    pg_backend_pid(), pg_postmaster_start_time(), now(), current_setting('application_name'))";
/// The values of `synchronous_commit`, weakest first.
const LEVELS: [&str; 5] = ["off", "local", "remote_write", "on", "remote_apply"];

/// A connection, and the task that drives its socket.
pub(crate) struct Session {
    pub(crate) client: Client,
    task: SocketTask,
    /// The condition that finds this session in `pg_stat_activity`, as computed by [`PROCESS`].
    process: String,
    /// The [`identity`] of the database.
    pub(crate) server: String,
    /// The server's last recovery and its timeline. The first [receipt](crate::receipt) made on this session
    /// caches them here for the later ones.
    pub(crate) history: OnceCell<[String; 2]>,
    /// The value of `current_user` when we connected, to detect that the application's statements have
    /// changed the role.
    user: String,
    /// The timeout of a call, as a value of `statement_timeout`.
    pub(crate) timeout_millis: i32,
    /// How long the server may let our transaction sit idle before aborting it: the shorter of the call
    /// timeout and the session's own `idle_in_transaction_session_timeout`.
    max_silence_millis: i32,
    /// The value of `synchronous_commit` when we or an earlier session connected, with `off` raised to `on`, as an index into
    /// [`LEVELS`]. We never go below it.
    min_level: usize,
    /// The statements that return this session to the state that `configure` left it in.
    reset: String,
    has_cancelled_wait: Rc<Cell<bool>>,
    is_reusable: Cell<bool>,
    /// Whether we are connected to a standby. Such a session is closed after one call, because a new
    /// connection may reach the primary.
    is_on_standby: bool,
}

impl Session {
    /// Opens a connection without sending any statement. Call `configure` before using it for a transaction.
    pub(crate) async fn connect(
        config: &Config,
        tls: impl MakeTlsConnect<Socket, Stream: 'static>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let (client, mut socket) = config.connect(tls).await?;
        let has_cancelled_wait = Rc::new(Cell::new(false));
        let warned = Rc::clone(&has_cancelled_wait);
        let task = spawn_local(async move {
            // Watch for the warning about a cancelled wait for the standby. The server sends it before the
            // statement completes, so the flag is set by the time the statement returns. We can ignore a
            // socket error here, because the client reports it on its next statement.
            while let Some(Ok(message)) = poll_fn(|cx| socket.poll_message(cx)).await {
                if matches!(message, AsyncMessage::Notice(notice) if is_cancelled_wait(&notice)) {
                    warned.set(true);
                }
            }
        });
        // Use at least 1 ms, because PostgreSQL takes a timeout of 0 to mean no limit.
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
            min_level: 0,
            reset: String::new(),
            has_cancelled_wait,
            is_reusable: Cell::new(true),
            is_on_standby: false,
        })
    }

    /// Reads what we need to know about this session, and applies the settings that durability and timeouts
    /// depend on. `pool_level` is the highest `min_level` of the pool's sessions so far. We start there, or a
    /// reload could lower the level as soon as the pool replaces its connections.
    pub(crate) async fn configure(mut self, pool_level: &Cell<usize>) -> Result<Self, Error> {
        let timeout_millis = self.timeout_millis;
        // Set `statement_timeout` unless the session already has one. Otherwise a statement could keep
        // waiting on the server long after its caller has given up. Set `client_min_messages` in any case,
        // because `error` hides the warning about a cancelled wait for the standby.
        let settings = format!(
            "SELECT current_user, pg_is_in_recovery(), least(nullif(setting::int, 0), {timeout_millis}), {PROCESS},
                set_config('synchronous_commit', replace(current_setting('synchronous_commit'), 'off', 'on'), false)
            FROM pg_settings WHERE name = 'idle_in_transaction_session_timeout';
            SET client_min_messages = warning;
            SELECT set_config('statement_timeout', '{timeout_millis}', false) WHERE current_setting('statement_timeout') = '0'"
        );
        let (row, [own_settings]) =
            try_join(first_row(&self.client, &settings), first_row(&self.client, OWN_SETTINGS)).await?;
        let [user, is_in_recovery, max_silence, process, level] = row;
        self.min_level = rank(&level).max(pool_level.get());
        pool_level.set(self.min_level);
        self.reset = format!("{RESET_USER}; {RESET}; {own_settings}");
        self.server = identity(&self.client).await?;
        self.user = user;
        self.process = process;
        self.max_silence_millis = max_silence.parse().unwrap_or(timeout_millis);
        self.is_on_standby = is_in_recovery == "t";
        Ok(self)
    }

    /// Drops the client, so that the connection closes once the server has answered the statements in
    /// progress. The result lets us wait for that, or force it.
    pub(crate) fn close(self) -> Closing {
        Closing { token: self.client.cancel_token(), process: self.process, task: self.task }
    }

    /// Whether the server has ever reported that it cancelled this session's wait for the synchronous
    /// standby.
    pub(crate) fn has_cancelled_wait(&self) -> bool {
        self.has_cancelled_wait.get()
    }

    pub(crate) fn is_reusable(&self) -> bool {
        self.is_reusable.get() && !self.is_on_standby
    }

    /// Sets whether the session may return to the pool. A call passes false before it changes a session
    /// setting and true after restoring it, so that a failure in between discards the session.
    pub(crate) fn set_reusable(&self, is_reusable: bool) {
        self.is_reusable.set(is_reusable);
    }

    /// Runs `statement`, which commits or rolls back something outside `in_transaction`, at a durable level.
    ///
    /// A reload of the server's configuration can change `synchronous_commit` between any two requests, unless
    /// the session has set it. So we set it first, to the configured level if that is higher than ours.
    pub(crate) async fn execute_durably(&self, statement: &str) -> Result<(), tokio_postgres::Error> {
        let level = LEVELS[self.min_level];
        let higher = LEVELS[self.min_level..].join(",");
        let raise = format!(
            "RESET synchronous_commit;
            SELECT set_config('synchronous_commit', CASE WHEN it = ANY ('{{{higher}}}') THEN it ELSE '{level}' END, false)
            FROM current_setting('synchronous_commit') AS it"
        );
        let (raised, result) =
            join(self.client.batch_execute(&raise), self.client.batch_execute(statement)).await;
        // If the first request has failed, the result may not be durable. The caller's retry then finds its
        // work done, and waits for a barrier.
        raised.and(result)
    }

    /// Runs `body` in a transaction, then `query`, and then `end`, which is `COMMIT` or
    /// `PREPARE TRANSACTION`. Returns the value of `body` and the first row of `query`. Pass `""` if there is
    /// nothing to query. On any error the transaction is rolled back.
    pub(crate) async fn in_transaction<T, const N: usize>(
        &self,
        body: impl Future<Output = Result<T, ResourceError>>,
        query: &str,
        end: &str,
    ) -> Result<(T, [String; N]), Error> {
        // If our host freezes or loses power, the connection stays open and the transaction keeps its locks.
        // The coordinator's scan for orphans cannot help, because it sees only prepared transactions. So have
        // the server abort the transaction if we go silent.
        let limit = format!("SET LOCAL idle_in_transaction_session_timeout = {}", self.max_silence_millis);
        // Use only `SET` here, not `SELECT set_config`. After any query, `body` could no longer set the
        // isolation level.
        let begin = format!("BEGIN; {MARK_COMMIT}; SET LOCAL quorate.is_open = yes; {limit}");
        let attempt = async {
            // Send `BEGIN` inside `attempt`. A cancel request may fail the rest of this batch after the
            // transaction has opened, and then we have to roll back too.
            self.client.batch_execute(&begin).await?;
            let value = body.await.map_err(Error::from_statements)?;
            let restore = self.before_end().await?;
            let statements = format!("{restore}; {query}");
            // Pipeline the two requests, in this order. If the first fails, the transaction is aborted, and
            // `end` only rolls it back. `end` is sent separately so that `pg_stat_activity` shows it if the
            // session has to wait there.
            let finish = try_join(first_row(&self.client, &statements), self.client.batch_execute(end));
            // The reset follows in the same round trip. If it fails, the result of `end` still stands, so we
            // only discard the session.
            let (finished, reset) = join(finish, self.client.batch_execute(&self.reset)).await;
            self.set_reusable(reset.is_ok());
            Ok((value, finished?.0))
        };
        let result = attempt.await;
        if result.is_err() {
            // A rollback releases no session lock. And if `body` ran its own `COMMIT`, it does not undo the
            // rest either.
            let undo = format!("ROLLBACK; {READ_MARK}; {}", self.reset);
            let undone = first_row(&self.client, &undo).await;
            // If the rollback failed, discard the session. Closing the connection rolls the transaction back
            // as well.
            self.set_reusable(undone.is_ok());
            if undone.is_ok_and(|[has_committed]| has_committed == "yes") {
                return Err(Error::TransactionEnded);
            }
        }
        result
    }

    /// Checks that the application's statements have left our transaction open, and resets
    /// `synchronous_commit`. Returns the statements that restore the other settings listed in the module
    /// header.
    async fn before_end(&self) -> Result<String, Error> {
        // If the application has ignored an SQL error, the transaction is aborted, and `COMMIT` or `PREPARE`
        // would roll it back but report success. This query fails in that state, so we notice.
        let check =
            "SELECT current_setting('quorate.is_open'), current_user, current_setting('synchronous_commit');
            RESET quorate.has_committed; RESET synchronous_commit; SHOW synchronous_commit";
        let messages = self.client.simple_query(check).await?;
        let [is_open, user, wanted] = values(messages.iter());
        let [configured] = values(messages.iter().rev());
        if is_open != "yes" {
            return Err(Error::TransactionEnded);
        }

        // Set the level even if it is right already, because a reload could lower it before our next request.
        let level = LEVELS[rank(&wanted).max(rank(&configured)).max(self.min_level)];
        let mut restore =
            format!("SET LOCAL client_min_messages = warning; SET LOCAL synchronous_commit = '{level}'; ");
        if user != self.user {
            // The statements have changed the role. Run deferred triggers now, under that role. Otherwise
            // they would run at the commit or prepare, with the privileges of the user that we are about to
            // restore.
            restore.push_str("SET CONSTRAINTS ALL IMMEDIATE; ");
        }
        Ok(restore + RESET_USER)
    }
}

/// The index of `level` in [`LEVELS`].
fn rank(level: &str) -> usize {
    LEVELS.iter().position(|known| *known == level).unwrap_or_default()
}

/// A session whose client has been dropped, but whose connection may still be open. It has what we need to
/// terminate or cancel the backend.
pub(crate) struct Closing {
    pub(crate) token: CancelToken,
    pub(crate) process: String,
    task: SocketTask,
}

impl Closing {
    /// Closes the socket. `ended` then returns, although the backend process may still be running.
    pub(crate) fn disconnect(&self) {
        self.task.0.abort();
    }

    pub(crate) async fn ended(&mut self) {
        let _ = (&mut self.task.0).await;
    }
}

/// The task that drives a connection's socket. Dropping this aborts the task, which closes the socket.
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

/// Quotes `text` as an SQL string literal. We need this because `PREPARE TRANSACTION` and `COMMIT PREPARED`
/// don't accept parameters.
pub(crate) fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}
