//! A primary with a synchronous standby, and a resource whose work is a statement.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::thread;
use std::time::{Duration, Instant};

use postgres::{Client, NoTls};
use quorate::driver::transactions::{BranchId, Resource, ResourceError};
use quorate_postgres::testing::{Installation, Server};
use quorate_postgres::{Options, Postgres, tokio_postgres};
use tempfile::TempDir;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

const SCHEMA: &str = "CREATE TABLE entry (number int);
    CREATE USER bank NOINHERIT; CREATE ROLE tenant; GRANT tenant TO bank; GRANT ALL ON entry TO bank, tenant";
const WAITING: &str = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

pub(crate) type Database = Postgres<String>;

pub(crate) struct Fixture {
    pub(crate) primary: Server,
    pub(crate) standby: Standby,
    pub(crate) dir: TempDir,
}

impl Fixture {
    pub(crate) fn new(installation: &Installation) -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o711)).unwrap();
        let primary = Server::create(installation, &dir.path().join("primary")).unwrap();
        let mut admin = primary.connect().unwrap();
        admin.batch_execute(SCHEMA).unwrap();
        let binaries = text(&mut admin, "SELECT setting FROM pg_config WHERE name = 'BINDIR'");
        let standby =
            Standby::create(binaries.into(), dir.path().join("primary"), dir.path().join("standby"));
        standby.start();

        // The standby has its copy of the settings already, so it waits for nobody after its promotion.
        admin.batch_execute("ALTER SYSTEM SET synchronous_standby_names = '*'").unwrap();
        admin.batch_execute("SELECT pg_reload_conf()").unwrap();
        let is_synchronous = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'sync'";
        wait("a synchronous standby", || text(&mut admin, is_synchronous) == "1");
        // Commits wait only once the checkpointer has read the setting.
        admin.batch_execute("CHECKPOINT").unwrap();
        Self { primary, standby, dir }
    }

    /// A server that is no copy of the primary.
    pub(crate) fn other_server(&self) -> Server {
        Server::create(&Installation::find().unwrap(), &self.dir.path().join("other")).unwrap()
    }

    /// Two promoted copies of the standby, with the same timeline and position, and a resource for the first one that runs.
    pub(crate) fn siblings(&self) -> ([Standby; 2], Database) {
        self.standby.stop();
        let siblings = ["first", "second"].map(|name| {
            let dir = self.dir.path().join(name);
            assert!(Command::new("cp").arg("-a").args([&self.standby.dir, &dir]).status().unwrap().success());
            // Without the address of the primary, the copy receives nothing more.
            fs::write(dir.join("data/postgresql.auto.conf"), "").unwrap();
            let copy = Standby { binaries: self.standby.binaries.clone(), dir };
            copy.start();
            copy.promote();
            copy
        });
        let [first, second] = siblings.each_ref().map(|it| it.dir.display());
        let mut options = self.options("");
        options.config = format!("host={first},{second} user=bank dbname=postgres").parse().unwrap();
        (siblings, Postgres::connect_with(options, NoTls, execute).unwrap())
    }

    /// Removes what the previous case has left behind.
    pub(crate) fn reset(&self) {
        self.standby.start();
        let mut admin = self.admin();
        wait("all waits to end", || self.waiting() == 0);
        for row in admin.query("SELECT gid FROM pg_prepared_xacts", &[]).unwrap() {
            admin.batch_execute(&format!("ROLLBACK PREPARED '{}'", row.get::<_, &str>(0))).unwrap();
        }
        admin.batch_execute("DELETE FROM entry").unwrap();
    }

    /// A session of the superuser at the primary, whose commits do not wait for the standby.
    pub(crate) fn admin(&self) -> Client {
        let mut admin = self.primary.connect().unwrap();
        admin.batch_execute("SET synchronous_commit = local").unwrap();
        admin
    }

    /// The options of an ordinary user, for the primary and then the standby. `more` extends the connection string.
    pub(crate) fn options(&self, more: &str) -> Options {
        let config =
            format!("{} host={} user=bank {more}", self.primary.database(), self.standby.dir.display());
        let mut options = Options::new(config.parse().unwrap());
        options.timeout = TIMEOUT;
        options
    }

    pub(crate) fn connect(&self, more: &str) -> Database {
        Postgres::connect_with(self.options(more), NoTls, execute).unwrap()
    }

    /// The number of sessions that wait for the standby.
    pub(crate) fn waiting(&self) -> usize {
        text(&mut self.admin(), &format!("SELECT count(*) {WAITING}")).parse().unwrap()
    }

    /// Runs `call`, and cancels each wait for the standby meanwhile.
    pub(crate) fn cancelling<T: Send>(&self, call: impl FnOnce() -> T + Send) -> T {
        let mut admin = self.admin();
        thread::scope(|scope| {
            let running = scope.spawn(call);
            wait("the call to return", || {
                admin.batch_execute(&format!("SELECT pg_cancel_backend(pid) {WAITING}")).unwrap();
                running.is_finished()
            });
            running.join().unwrap()
        })
    }
}

/// A streaming replica. Dropping it stops it.
pub(crate) struct Standby {
    binaries: PathBuf,
    dir: PathBuf,
}

impl Standby {
    fn create(binaries: PathBuf, primary: PathBuf, dir: PathBuf) -> Self {
        let owner = fs::metadata(&primary).unwrap();
        fs::create_dir(&dir).unwrap();
        chown(&dir, Some(owner.uid()), Some(owner.gid())).unwrap();
        let standby = Self { binaries, dir };
        let mut backup = standby.command("pg_basebackup");
        backup.args(["--username=postgres", "--write-recovery-conf", "--no-sync", "--checkpoint=fast"]);
        let done = backup.arg("--host").arg(primary).output().unwrap();
        assert!(done.status.success(), "{done:?}");
        standby
    }

    fn command(&self, program: &str) -> Command {
        let owner = fs::metadata(&self.dir).unwrap();
        let mut command = Command::new(self.binaries.join(program));
        command.uid(owner.uid()).gid(owner.gid()).current_dir(&self.dir).args(["-D", "data"]);
        command
    }

    fn control(&self, arguments: &[&str]) -> Output {
        self.command("pg_ctl").args(["--wait", "--timeout=120"]).args(arguments).output().unwrap()
    }

    /// Starts the server, unless it runs.
    pub(crate) fn start(&self) {
        if self.connect().is_err() {
            // A sync of the whole directory at each start would only cost time.
            let options = format!("-k {} -c fsync=off -c wal_retrieve_retry_interval=50", self.dir.display());
            let done = self.control(&["start", "--log=log", "-o", &options]);
            assert!(done.status.success(), "{done:?}");
        }
    }

    pub(crate) fn stop(&self) {
        self.control(&["stop", "--mode=immediate"]);
    }

    /// A clean stop and a start, after which the server shows no recovery.
    pub(crate) fn restart(&self) {
        self.control(&["stop", "--mode=fast"]);
        self.start();
    }

    pub(crate) fn promote(&self) {
        let done = self.control(&["promote"]);
        assert!(done.status.success(), "{done:?}");
        let mut admin = self.connect().unwrap();
        wait("the promotion", || text(&mut admin, "SELECT pg_is_in_recovery()") == "f");
    }

    pub(crate) fn connect(&self) -> Result<Client, postgres::Error> {
        postgres::Config::new().host_path(&self.dir).user("postgres").connect(NoTls)
    }
}

impl Drop for Standby {
    fn drop(&mut self) {
        self.stop();
    }
}

#[allow(clippy::ptr_arg, reason = "the type of the work")]
pub(crate) async fn execute(
    client: &tokio_postgres::Client,
    _: &BranchId,
    statements: &String,
) -> Result<(), ResourceError> {
    Ok(client.batch_execute(statements).await?)
}

pub(crate) fn branch(number: u32) -> BranchId {
    format!("quorate-00000000000000a7-1-1-{number}").parse().unwrap()
}

/// Prepares a branch that runs `first`, and then inserts its number.
pub(crate) fn prepare(database: &Database, number: u32, first: &str) -> Result<(), ResourceError> {
    let work = format!("{first}; INSERT INTO entry VALUES ({number})");
    block_on(database.prepare(&branch(number), &work)).map(drop)
}

pub(crate) fn commit(database: &Database, number: u32) -> Result<(), ResourceError> {
    block_on(database.commit(&branch(number), &String::new()))
}

pub(crate) fn abort(database: &Database, number: u32) -> Result<(), ResourceError> {
    block_on(database.abort(&branch(number)))
}

/// The numbers of the committed branches.
pub(crate) fn entries(client: &mut Client) -> Vec<i32> {
    client.query("SELECT number FROM entry ORDER BY 1", &[]).unwrap().iter().map(|row| row.get(0)).collect()
}

/// The first value of a query's result.
pub(crate) fn text(client: &mut Client, query: &str) -> String {
    let value = client.simple_query(query).unwrap().into_iter().find_map(|message| match message {
        postgres::SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    });
    value.unwrap()
}

#[track_caller]
pub(crate) fn assert_fails(result: Result<(), ResourceError>, expected: &str) {
    let error = result.expect_err(expected).to_string();
    assert!(error.contains(expected), "{error}");
}

#[track_caller]
pub(crate) fn wait(what: &str, mut happens: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !happens() {
        assert!(begun.elapsed() < TIMEOUT, "timeout while waiting for {what}");
        thread::sleep(Duration::from_millis(30));
    }
}

pub(crate) fn block_on<T>(call: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(call)
}
