#![doc = include_str!("../README.md")]

mod abandon;
mod connection_string;
mod durability;
mod ending;
mod error;
mod hosts;
#[cfg(feature = "events")]
pub mod outbox;
mod pool;
mod receipt;
mod server;
mod session;
#[cfg(all(unix, feature = "testing"))]
pub mod testing;

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate::driver::transactions::{BranchId, Outcome, Resource, ResourceError, Vote, Work};
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{Client, Config, NoTls, Socket};

use connection_string::forbid_plain_text;
pub use connection_string::parse_without_tls;
use durability::barrier;
use ending::{Branches, Evidence};
pub use error::{Error, VoteNo};
pub use pool::Call;
use pool::{Lane, Pool};
use receipt::Receipt;
use server::Profile;
use session::literal;
pub use tokio_postgres;

/// The limit on prepared branches that we report until we have been able to read the server's
/// `max_prepared_transactions`.
const FIRST_MAX_PREPARED: usize = 2;

/// The address of a database, and the limits of its connections.
#[derive(Clone)]
#[non_exhaustive]
pub struct Options {
    /// The server, the database and the user. Without an `application_name`, that is `quorate`. If it names
    /// [another host](crate#connect-to-another-host), the default `sslmode=prefer` counts as `require`.
    pub config: Config,
    /// The most connections for work. As many are for commits and aborts. 8 by default.
    ///
    /// Transactions over one set of resources get [three quarters](Resource::max_concurrent_prepares) of those for work.
    ///
    /// One open session is reserved for commits and aborts. If the server admits no other, work uses that
    /// session too, but only while no branch that this value has prepared or tried to commit is unfinished.
    /// So transactions then run one at a time, and those that arrive meanwhile fail.
    pub connections: usize,
    /// The limit for one call, including the wait for a connection. It is also the `statement_timeout` of sessions that
    /// have none, and the time after which an idle connection or transaction ends. 10 s by default.
    ///
    /// A call that times out is cancelled at the server. Its connection is never reused, and counts until its session has ended.
    pub timeout: Duration,
    /// The most branches that are [prepared at a time](Resource::max_prepared). By default, half of the server's
    /// `max_prepared_transactions`, which all its databases share. Lower it if more than two resources or coordinators use one server.
    pub max_prepared: Option<usize>,
    /// The identity of a server that replaces a lost one, as [`Error::OtherServer`] names it. It then gets new work, and each commit that
    /// was due at another server is reported as [`Error::Vanished`]. None by default.
    pub accepted_server: Option<String>,
}

/// Omits `config`: if a URL has an unescaped `@` in its password, the rest of the password is parsed as the host.
impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("connections", &self.connections)
            .field("timeout", &self.timeout)
            .field("max_prepared", &self.max_prepared)
            .field("accepted_server", &self.accepted_server)
            .finish_non_exhaustive()
    }
}

impl Options {
    /// The defaults for the database of `config`.
    #[must_use]
    pub const fn new(config: Config) -> Self {
        Self {
            config,
            connections: 8,
            timeout: Duration::from_secs(10),
            max_prepared: None,
            accepted_server: None,
        }
    }
}

/// A PostgreSQL database that takes part in transactions with work of type `W`, through `PREPARE TRANSACTION`.
///
/// The connections and your statements run on one thread of this value, with its own tokio runtime. So your functions
/// must not block. Lost connections are replaced. A session with `synchronous_commit = off` is switched to `on`.
///
/// Your statements may change their role. The role, the session's user and a lowered `synchronous_commit` are restored
/// before the transaction ends. A deferred trigger runs after that restoration: if it changes such a setting, end with
/// `SET CONSTRAINTS ALL IMMEDIATE`. Settings, temporary tables, cursors and session locks end with their call.
pub struct Postgres<W> {
    pool: Pool,
    apply: Arc<dyn Apply<W>>,
    profile: Arc<Profile>,
    max_prepared: Option<usize>,
    connections: usize,
    branches: Arc<Branches>,
}

impl<W> fmt::Debug for Postgres<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Postgres").finish_non_exhaustive()
    }
}

impl<W: Work> Postgres<W> {
    /// Connects without TLS. `config` is a [connection string or URL](parse_without_tls). Blocks until the server has answered.
    ///
    /// `apply` runs the statements of one branch in an open transaction, which it must not end. It runs at most once for a branch.
    /// An error aborts the distributed transaction, and counts as transient. For a refusal that no retry can change, return [`VoteNo`].
    ///
    /// # Errors
    /// The text is invalid, or names [another host](crate#connect-to-another-host) without `sslmode=disable`.
    /// The server is down or refuses, it cannot prepare transactions, or a pooler shares its sessions.
    /// To start while the server is down, use [`open`](Self::open).
    pub fn connect(
        config: &str,
        apply: impl AsyncFn(&Client, &BranchId, &W) -> Result<(), ResourceError> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        Self::connect_with(Options::new(parse_without_tls(config)?), NoTls, apply)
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
        let database = Self::start(options, tls, Arc::new(apply))?;
        database.check()?;
        Ok(database)
    }

    /// As [`connect`](Self::connect), but a server that is [unavailable](Error::is_unavailable) is no error: it joins once it
    /// answers. Until then its transactions abort, and the coordinator serves its other resources.
    ///
    /// # Errors
    /// `connect` rejects the text. Or the server has answered, and `connect` would fail.
    pub fn open(
        config: &str,
        apply: impl AsyncFn(&Client, &BranchId, &W) -> Result<(), ResourceError> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        Self::open_with(Options::new(parse_without_tls(config)?), NoTls, apply)
    }

    /// As [`open`](Self::open), with limits and TLS.
    ///
    /// # Errors
    /// As `open`; or a limit is 0.
    pub fn open_with(
        options: Options,
        tls: impl MakeTlsConnect<Socket, Stream: 'static> + Clone + Send + 'static,
        apply: impl AsyncFn(&Client, &BranchId, &W) -> Result<(), ResourceError> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let database = Self::start(options, tls, Arc::new(apply))?;
        match database.check() {
            Err(error) if !error.is_unavailable() => Err(error),
            _ => Ok(database),
        }
    }

    fn start<Tls: MakeTlsConnect<Socket, Stream: 'static> + Clone + Send + 'static>(
        mut options: Options,
        tls: Tls,
        apply: Arc<dyn Apply<W>>,
    ) -> Result<Self, Error> {
        forbid_plain_text::<Tls>(&mut options.config)?;
        let max_prepared = options.max_prepared;
        if max_prepared == Some(0) {
            return Err(Error::ZeroLimit("max_prepared"));
        }
        let branches = Arc::new(Branches::new(options.accepted_server.clone()));
        let connections = options.connections;
        let pool = Pool::start(options, tls, Arc::clone(&branches))?;
        Ok(Self { pool, apply, profile: Arc::default(), max_prepared, connections, branches })
    }

    /// Connects, and checks that the server is suitable for prepared transactions. If this fails, the first
    /// prepare runs the check again.
    fn check(&self) -> Result<(), Error> {
        let profile = Arc::clone(&self.profile);
        self.pool
            .call(Lane::Work, async move |session| profile.receipt_query(&session.client).await.map(drop))
            .wait()
    }

    /// Runs `statements` in an ordinary transaction of this database alone, and commits it durably unless they fail.
    ///
    /// A transaction that writes nothing does not wait for a synchronous standby. Suppose that a retry finds the row of
    /// an earlier attempt, whose wait was interrupted. To wait for that row, lock it with `FOR KEY SHARE`.
    pub fn transaction<T: Send + 'static>(
        &self,
        statements: impl AsyncFnOnce(&Client) -> Result<T, ResourceError> + Send + 'static,
    ) -> Call<T> {
        self.pool.call_ordinary(async move |session| {
            let (value, []) = session.in_transaction(statements(&session.client), "", "COMMIT").await?;
            Ok(value)
        })
    }

    /// Commits or rolls back the prepared transaction `name` by hand, for example by the report of a
    /// write-off. The result is false if there is no such transaction. Both results wait for a synchronous standby.
    ///
    /// If this value keeps failing to commit that branch, its next attempt succeeds. On three nodes, that is the value of the leader.
    pub fn resolve(&self, name: &str, outcome: Outcome) -> Call<bool> {
        self.branches.resolve(name);
        self.end(name.to_owned(), outcome, None)
    }

    /// Commits or rolls back the prepared transaction `name`, and waits until that is durable. Returns false
    /// if it was already gone. If `evidence` is given, which is only for commits, a lost transaction is an
    /// error instead.
    fn end(&self, name: String, outcome: Outcome, evidence: Option<Arc<Evidence>>) -> Call<bool> {
        let branches = Arc::clone(&self.branches);
        self.pool.call(Lane::Ending, async move |session| {
            let was_prepared = match evidence {
                Some(evidence) => branches.commit(session, &name, &evidence).await?,
                None => ending::end(session, &name, outcome).await?,
            };
            if !was_prepared {
                barrier(session).await?;
            }
            Ok(was_prepared)
        })
    }
}

impl<W: Work> Resource<W> for Postgres<W> {
    async fn prepare(&self, id: &BranchId, work: &W) -> Result<Vote, ResourceError> {
        let (apply, branch, work) = (Arc::clone(&self.apply), id.clone(), work.clone());
        let profile = Arc::clone(&self.profile);
        let branches = Arc::clone(&self.branches);
        let end = format!("PREPARE TRANSACTION {}", literal(&id.to_string()));
        let prepare = self.pool.call(Lane::Work, async move |session| {
            branches.check_server(session)?;
            let query = profile.receipt_query(&session.client).await?;
            let statements = apply.apply(&session.client, &branch, &work);
            let receipt = Receipt::of_branch(session, statements, query, &end).await?;
            // Record the branch while we still hold the session. Otherwise the pool would briefly see neither
            // work nor a branch, and could give the reserved session to work that waits for our locks.
            branches.prepared(&branch, receipt);
            Ok(Vote::Yes)
        });
        match prepare.await {
            // The application has voted no. Its statements have already been rolled back and nothing is
            // prepared, so there is nothing to abort later.
            Err(Error::Application(error)) if error.is::<VoteNo>() => Ok(Vote::No),
            result => result.map_err(Error::into_resource_error),
        }
    }

    /// If the prepared transaction is missing, this succeeds only if its receipt shows that an earlier
    /// attempt committed it, or if there is no receipt to check.
    async fn commit(&self, id: &BranchId, _: &W) -> Result<(), ResourceError> {
        let name = id.to_string();
        let evidence = self.branches.begin_commit(id);
        self.end(name.clone(), Outcome::Commit, evidence).await?;
        self.branches.committed(&name);
        Ok(())
    }

    async fn abort(&self, id: &BranchId) -> Result<(), ResourceError> {
        self.resolve(&id.to_string(), Outcome::Abort).await?;
        Ok(())
    }

    async fn prepared(&self, prefix: &str) -> Result<Vec<String>, ResourceError> {
        // `pg_prepared_xacts` lists the transactions of all databases on the server, but we can finish only
        // those of the database that we are connected to.
        let query =
            "SELECT gid FROM pg_prepared_xacts WHERE database = current_database() AND starts_with(gid, $1)";
        let prefix = prefix.to_owned();
        let profile = Arc::clone(&self.profile);
        let branches = Arc::clone(&self.branches);
        let list = self.pool.call(Lane::Ending, async move |session| {
            // Fail the scan if our address leads to the wrong server. A coordinator's leader whose scans keep
            // failing hands over to another replica, which may have the right address.
            branches.check_server(session)?;
            profile.read_slots(&session.client).await?;
            let rows = session.client.query(query, &[&prefix]).await?;
            rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
        });
        let ids = list.await?;
        self.branches.expire();
        Ok(ids)
    }

    fn max_prepared(&self) -> Option<usize> {
        let share = self.profile.slots().map_or(FIRST_MAX_PREPARED, |slots| slots.div_ceil(2));
        Some(self.max_prepared.unwrap_or(share))
    }

    fn max_concurrent_prepares(&self) -> Option<usize> {
        Some(self.connections)
    }
}

type Applying<'a> = Pin<Box<dyn Future<Output = Result<(), ResourceError>> + 'a>>;

/// An object-safe form of the user's `apply` function, because an `AsyncFn` cannot be used as a trait object.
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
