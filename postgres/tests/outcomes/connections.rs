//! Which server a connection reaches: none at first, a standby, or one behind a pooler.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use postgres::{Client, NoTls};
use quorate::driver::transactions::{BranchId, Resource, Setup};
use quorate::events::outbox::Outbox;
use quorate::time::Delay;
use quorate_postgres::outbox::{PostgresOutbox, SCHEMA, enqueue};
use quorate_postgres::{Error, Postgres, tokio_postgres};

use crate::fixture::{
    Fixture, TIMEOUT, assert_fails, block_on, commit, entries, execute, prepare, text, wait,
};
use crate::silence::impatient;

pub(crate) fn the_primary_is_used_once_it_is_back(fixture: &mut Fixture) {
    let address = fixture.primary.database();
    assert!(Postgres::open(&format!("{address} dbname=misspelt"), execute).is_err());
    fixture.primary.kill();

    // One resource reaches the standby, and the other one nothing.
    let with_standby = fixture.connect("");
    let refused = prepare(&with_standby, 1, "");
    let mut setup = Setup::new().resource("late", Postgres::open(&address, execute).unwrap()).on_event(drop);
    setup.config.resend_interval = Delay::exactly(Duration::from_millis(50));
    setup.config.vote_timeout = Delay::exactly(TIMEOUT);
    setup.config.prepare_timeout = setup.config.vote_timeout;
    let transactions = setup.open(fixture.dir.path().join("late")).unwrap();
    let insert = || transactions.run([("late", "INSERT INTO entry VALUES (3)".to_owned())]).wait();
    let aborted = insert();
    fixture.primary.start().unwrap();
    assert_fails(refused, "read-only");
    assert!(aborted.unwrap_err().to_string().contains("\"late\" did not prepare"));

    prepare(&with_standby, 2, "").unwrap();
    commit(&with_standby, 2).unwrap();
    insert().unwrap();
    assert_eq!(entries(&mut fixture.admin()), [2, 3]);
}

pub(crate) fn the_limit_of_branches_follows_the_server(fixture: &mut Fixture) {
    assert_eq!(text(&mut fixture.admin(), "SHOW max_prepared_transactions"), "80");
    assert_eq!(fixture.connect("").max_prepared(), Some(40));
    let mut options = fixture.options("");
    options.max_prepared = Some(7);
    assert_eq!(Postgres::connect_with(options, NoTls, execute).unwrap().max_prepared(), Some(7));
}

/// The leadership passes to a second replica and back, between the prepare and the last commit.
pub(crate) fn another_replica_may_commit_a_shared_branch(fixture: &mut Fixture) {
    let [first, second] = [(); 2].map(|()| fixture.connect(""));
    let [committed, lost]: [BranchId; 2] =
        [1, 2].map(|number| format!("quorate-00000000000000a7-s1-100-{number}").parse().unwrap());
    let work = "INSERT INTO entry VALUES (1)".to_owned();
    block_on(first.prepare(&committed, &work)).unwrap();
    block_on(second.commit(&committed, &work)).unwrap();
    block_on(first.commit(&committed, &work)).unwrap();

    block_on(first.prepare(&lost, &work)).unwrap();
    block_on(second.abort(&lost)).unwrap();
    assert_fails(block_on(first.commit(&lost, &work)), "is gone");
    assert_eq!(entries(&mut fixture.admin()), [1]);
}

pub(crate) fn pgbouncer_works_only_in_session_mode(fixture: &mut Fixture) {
    for round_robin in [0, 1] {
        let Some(bouncer) = Bouncer::start(fixture, round_robin) else { return };
        let mut others = bouncer.open_two_sessions();
        for mode in ["transaction", "statement"] {
            let opened = Postgres::open(&bouncer.address(mode), execute);
            assert!(matches!(opened, Err(Error::SharedSessions)), "{mode}: {opened:?}");
        }
        for other in &mut others {
            assert_eq!(text(other, "SHOW statement_timeout"), "0", "a setting has leaked");
        }

        let database = Postgres::open(&bouncer.address("session"), execute).unwrap();
        prepare(&database, round_robin, "").unwrap();
        commit(&database, round_robin).unwrap();
    }
    assert_eq!(entries(&mut fixture.admin()), [0, 1]);
}

pub(crate) fn a_refusal_of_pgbouncer_is_no_outage(fixture: &mut Fixture) {
    let round_robin = 0;
    let Some(bouncer) = Bouncer::start(fixture, round_robin) else { return };
    for refused in ["misspelt", "session password=wrong", "session user=nobody"] {
        assert!(Postgres::open(&bouncer.address(refused), execute).is_err(), "{refused}");
    }
    let outage = Postgres::connect(&bouncer.address("down"), execute).unwrap_err();
    assert!(outage.is_unavailable(), "{outage}");
}

pub(crate) fn timeouts_leave_no_session_behind_pgbouncer(fixture: &mut Fixture) {
    let round_robin = 0;
    let Some(mut bouncer) = Bouncer::start(fixture, round_robin) else { return };
    let mut options = fixture.options("");
    options.config = bouncer.address("session").parse().unwrap();
    let database = impatient(options);
    let mut admin = fixture.admin();
    let sleep = "SET LOCAL statement_timeout = '1h'; SELECT pg_sleep(600)";
    let sleeping = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    for _ in 0..3 {
        let call = |()| database.transaction(async move |client| Ok(client.batch_execute(sleep).await?));
        for call in [(); 8].map(call) {
            assert!(matches!(call.wait(), Err(Error::Timeout(_))));
        }
        wait("the end of the sessions", || {
            assert_eq!(bouncer.process.try_wait().unwrap(), None, "pgbouncer has crashed");
            text(&mut admin, sleeping) == "0"
        });
    }
}

pub(crate) fn the_relay_works_in_transaction_mode(fixture: &mut Fixture) {
    let round_robin = 1;
    let Some(bouncer) = Bouncer::start(fixture, round_robin) else { return };
    let _others = bouncer.open_two_sessions();
    fixture.admin().batch_execute(&format!("{SCHEMA}; GRANT ALL ON quorate_outbox TO bank")).unwrap();
    block_on(async {
        let (mut client, connection) =
            tokio_postgres::connect(&bouncer.address("transaction"), NoTls).await.unwrap();
        tokio::spawn(connection);
        let transaction = client.transaction().await.unwrap();
        let id = enqueue(&transaction, "order-7", "Paid", b"").await.unwrap();
        transaction.commit().await.unwrap();

        let mut outbox = PostgresOutbox::new(&client);
        assert_eq!(outbox.unsent(10).await.unwrap()[0].id, id);
        outbox.mark_sent(&[id]).await.unwrap();
        assert!(outbox.unsent(10).await.unwrap().is_empty());
    });
}

/// pgbouncer on a socket in the directory of the primary. It has one database for each mode.
struct Bouncer {
    process: Child,
    dir: PathBuf,
    port: u32,
}

impl Bouncer {
    /// `None` if pgbouncer is not installed.
    fn start(fixture: &Fixture, round_robin: u32) -> Option<Self> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let places = std::env::split_paths(&path).chain(["/usr/sbin".into()]);
        let Some(program) = places.map(|place| place.join("pgbouncer")).find(|file| file.is_file()) else {
            let reason = "pgbouncer was not found; to install it on Debian: `apt-get install pgbouncer`";
            assert!(std::env::var("CI").as_deref() != Ok("true"), "CI=true, so no test is skipped: {reason}");
            println!("skipped: {reason}");
            return None;
        };
        let dir = fixture.dir.path().join("primary");
        let place = dir.display();
        let port = 6432 + round_robin;
        let databases = ["session", "transaction", "statement"]
            .map(|mode| format!("{mode} = host={place} dbname=postgres user=bank pool_mode={mode}\n"));
        let settings = format!(
            "[databases]\n{}down = host={place} port=1\n[pgbouncer]\nlisten_port = {port}\nunix_socket_dir = {place}\n\
             auth_type = md5\nauth_file = users\nserver_round_robin = {round_robin}\n",
            databases.concat()
        );
        fs::write(dir.join("pgbouncer.ini"), settings).unwrap();
        fs::write(dir.join("users"), "\"bank\" \"right\"\n").unwrap();
        let owner = fs::metadata(&dir).unwrap();
        let mut command = Command::new(program);
        command.uid(owner.uid()).gid(owner.gid()).current_dir(&dir).args(["--quiet", "pgbouncer.ini"]);
        let bouncer = Self { process: command.spawn().unwrap(), dir, port };
        wait("pgbouncer", || Client::connect(&bouncer.address("session"), NoTls).is_ok());
        Some(bouncer)
    }

    /// Two open transactions give the pool two sessions.
    fn open_two_sessions(&self) -> [Client; 2] {
        let mut clients = [(); 2].map(|()| Client::connect(&self.address("transaction"), NoTls).unwrap());
        for statement in ["BEGIN", "COMMIT"] {
            clients.iter_mut().for_each(|client| client.batch_execute(statement).unwrap());
        }
        clients
    }

    fn address(&self, mode: &str) -> String {
        format!("host={} port={} user=bank password=right dbname={mode}", self.dir.display(), self.port)
    }
}

impl Drop for Bouncer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
