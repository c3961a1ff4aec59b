#![doc = include_str!("../README.md")]

mod error;
#[cfg(feature = "events")]
pub mod outbox;
mod pool;
#[cfg(all(unix, feature = "testing"))]
pub mod testing;

use std::collections::BTreeSet;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate::driver::transactions::{BranchId, Outcome, Resource, ResourceError, Vote, Work};
use tokio_postgres::error::SqlState;
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{Client, Config, NoTls, Socket};

pub use error::Error;
pub use pool::Call;
use pool::{Lane, Pool};
pub use tokio_postgres;

/// The address of a database, and the limits of its connections.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The server, the database and the user. All of it is used as it is.
    pub config: Config,
    /// The most connections for work, which may wait for locks. As many are for commits and aborts. 8 by default.
    pub connections: usize,
    /// The limit for one call, including the wait for a connection. It is also the `statement_timeout` of sessions that
    /// have none. 10 s by default.
    pub timeout: Duration,
}

impl Options {
    /// The defaults for the database of `config`.
    #[must_use]
    pub const fn new(config: Config) -> Self {
        Self { config, connections: 8, timeout: Duration::from_secs(10) }
    }
}

/// A PostgreSQL database that takes part in transactions with work of type `W`, through `PREPARE TRANSACTION`.
///
/// The connections and your statements run on one thread of this value, with its own tokio runtime. So your functions
/// must not block. Lost connections are replaced. A session with `synchronous_commit = off` is switched to `on`.
pub struct Postgres<W> {
    pool: Pool,
    apply: Arc<dyn Apply<W>>,
    /// The branches that this value has prepared, and never tried to finish. The server must still have them.
    untouched: Mutex<BTreeSet<String>>,
}

impl<W> fmt::Debug for Postgres<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Postgres").finish_non_exhaustive()
    }
}

impl<W: Work> Postgres<W> {
    /// Connects without TLS. `config` is a connection string or URL, as for psql. Blocks until the server has answered.
    ///
    /// `apply` runs the statements of one branch in an open transaction, which it must not end. An error aborts the
    /// distributed transaction.
    ///
    /// # Errors
    /// The text is invalid, the server is down or refuses, or it cannot prepare transactions.
    pub fn connect(
        config: &str,
        apply: impl AsyncFn(&Client, &BranchId, &W) -> Result<(), ResourceError> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        Self::connect_with(Options::new(config.parse()?), NoTls, apply)
    }

    /// As [`connect`](Self::connect), with limits and TLS.
    ///
    /// # Errors
    /// As `connect`; or a limit is 0.
    pub fn connect_with(
        options: Options,
        tls: impl MakeTlsConnect<Socket, Stream: 'static> + Clone + Send + 'static,
        apply: impl AsyncFn(&Client, &BranchId, &W) -> Result<(), ResourceError> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let pool = Pool::start(options, tls)?;
        let check = pool.call(Lane::Work, async |client| {
            let limit = client.query_one("SELECT current_setting('max_prepared_transactions')", &[]).await?;
            if limit.try_get::<_, &str>(0)? == "0" { Err(Error::PreparingDisabled) } else { Ok(()) }
        });
        check.wait()?;
        Ok(Self { pool, apply: Arc::new(apply), untouched: Mutex::default() })
    }

    /// Runs `statements` in an ordinary transaction of this database alone, and commits it durably unless they fail.
    pub fn transaction<T: Send + 'static>(
        &self,
        statements: impl AsyncFnOnce(&Client) -> Result<T, ResourceError> + Send + 'static,
    ) -> Call<T> {
        self.pool.call(Lane::Work, async |client| in_transaction(client, statements(client), "COMMIT").await)
    }

    /// Commits or rolls back the prepared transaction `name` by hand, for example by the report of a
    /// write-off. The result is false if there is no such transaction.
    pub fn resolve(&self, name: &str, outcome: Outcome) -> Call<bool> {
        self.untouched().remove(name);
        let verb = if outcome == Outcome::Commit { "COMMIT" } else { "ROLLBACK" };
        let statement = format!("{verb} PREPARED {}", literal(name));
        self.pool.call(Lane::Ending, async move |client| match client.batch_execute(&statement).await {
            Err(error) if error.code() == Some(&SqlState::UNDEFINED_OBJECT) => Ok(false),
            result => Ok(result.map(|()| true)?),
        })
    }

    fn untouched(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.untouched.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<W: Work> Resource<W> for Postgres<W> {
    async fn prepare(&self, id: &BranchId, work: &W) -> Result<Vote, ResourceError> {
        let (apply, branch, work) = (Arc::clone(&self.apply), id.clone(), work.clone());
        let prepare = self.pool.call(Lane::Work, async move |client| {
            let end = format!("PREPARE TRANSACTION {}", literal(&branch.to_string()));
            in_transaction(client, apply.apply(client, &branch, &work), &end).await
        });
        prepare.await.map_err(Error::into_resource_error)?;
        self.untouched().insert(id.to_string());
        Ok(Vote::Yes)
    }

    /// A missing transaction counts as committed before, unless this is certainly the first attempt.
    async fn commit(&self, id: &BranchId, _: &W) -> Result<(), ResourceError> {
        let name = id.to_string();
        let is_first = self.untouched().contains(&name);
        if !self.resolve(&name, Outcome::Commit).await? && is_first {
            self.untouched().insert(name.clone());
            return Err(Error::Vanished(name).into());
        }
        Ok(())
    }

    async fn abort(&self, id: &BranchId) -> Result<(), ResourceError> {
        self.resolve(&id.to_string(), Outcome::Abort).await?;
        Ok(())
    }

    async fn prepared(&self, prefix: &str) -> Result<Vec<String>, ResourceError> {
        // The view shows all databases of the server, but a session can finish only the transactions of its own.
        let query =
            "SELECT gid FROM pg_prepared_xacts WHERE database = current_database() AND starts_with(gid, $1)";
        let prefix = prefix.to_owned();
        let list = self.pool.call(Lane::Ending, async move |client| {
            client.query(query, &[&prefix]).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
        });
        Ok(list.await?)
    }
}

/// Runs `body` in a transaction, and then the statement `end`.
async fn in_transaction<T>(
    client: &Client,
    body: impl Future<Output = Result<T, ResourceError>>,
    end: &str,
) -> Result<T, Error> {
    client.batch_execute("BEGIN; SET LOCAL quorate.is_open = yes").await?;
    let attempt = async {
        let value = body.await.map_err(Error::from_statements)?;
        // If `body` has ignored an error, `end` would roll back and report success. This query fails instead.
        let is_open = client.query_typed("SELECT current_setting('quorate.is_open') = 'yes'", &[]).await?;
        if !is_open.first().is_some_and(|row| row.get(0)) {
            return Err(Error::TransactionEnded);
        }
        client.batch_execute(end).await?;
        Ok(value)
    };
    let result = attempt.await;
    if result.is_err() {
        // This fails only with the connection, whose end rolls back too.
        let _ = client.batch_execute("ROLLBACK").await;
    }
    result
}

/// `text` as a string constant. The statements for prepared transactions take no parameters.
fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}

type Applying<'a> = Pin<Box<dyn Future<Output = Result<(), ResourceError>> + 'a>>;

/// The user's function as a trait object.
trait Apply<W>: Send + Sync {
    fn apply<'a>(&'a self, client: &'a Client, id: &'a BranchId, work: &'a W) -> Applying<'a>;
}

impl<W: 'static, F> Apply<W> for F
where
    F: AsyncFn(&Client, &BranchId, &W) -> Result<(), ResourceError> + Send + Sync,
{
    fn apply<'a>(&'a self, client: &'a Client, id: &'a BranchId, work: &'a W) -> Applying<'a> {
        Box::pin(self(client, id, work))
    }
}
