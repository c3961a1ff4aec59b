//! The statements of this package fail, before or after those of the application.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::thread;

use postgres::NoTls;
use quorate_postgres::Postgres;

use crate::fixture::{Fixture, abort, assert_fails, commit, entries, execute, prepare};

const SOCKET: &str = ".s.PGSQL.5432";

/// Forwards the messages of a client, and misspells a setting that follows `BEGIN`. The server is then in the same state as
/// after a cancel at that moment, which a test cannot time.
fn misspell(mut client: &UnixStream, mut server: &UnixStream) -> io::Result<()> {
    let setting = b"SET LOCAL idle_in";
    let mut buffer = [0; 8192];
    while let length @ 1.. = client.read(&mut buffer)? {
        let bytes = &mut buffer[..length];
        if let Some(start) = bytes.windows(setting.len()).position(|window| window == setting) {
            bytes[start + setting.len() - 1] = b'x';
        }
        server.write_all(bytes)?;
    }
    server.shutdown(Shutdown::Both)
}

pub(crate) fn a_failed_begin_leaves_no_open_transaction(fixture: &mut Fixture) {
    let proxy = tempfile::tempdir().unwrap();
    let listener = UnixListener::bind(proxy.path().join(SOCKET)).unwrap();
    let primary = fixture.dir.path().join("primary").join(SOCKET);
    thread::spawn(move || {
        for client in listener.incoming().map(Result::unwrap) {
            let server = UnixStream::connect(&primary).unwrap();
            let mut from_server = server.try_clone().unwrap();
            let mut to_client = client.try_clone().unwrap();
            thread::spawn(move || io::copy(&mut from_server, &mut to_client));
            thread::spawn(move || misspell(&client, &server));
        }
    });
    let mut options = fixture.options("");
    options.config = format!("host={} user=bank dbname=postgres", proxy.path().display()).parse().unwrap();
    let database = Postgres::connect_with(options, NoTls, execute).unwrap();

    prepare(&fixture.connect(""), 1, "").unwrap();
    assert_fails(prepare(&database, 2, ""), "unrecognized configuration parameter");
    commit(&database, 1).unwrap();
    assert_eq!(entries(&mut fixture.admin()), [1]);
}

pub(crate) fn a_refused_end_is_an_error(fixture: &mut Fixture) {
    let schema = "CREATE TABLE single (number int UNIQUE INITIALLY DEFERRED); GRANT ALL ON single TO bank";
    fixture.admin().batch_execute(schema).unwrap();
    let database = fixture.connect("");
    let twice = "INSERT INTO single VALUES (1), (1)";
    assert_fails(prepare(&database, 1, "NOTIFY listeners"), "cannot PREPARE");
    assert_fails(prepare(&database, 2, twice), "duplicate key");
    abort(&database, 2).unwrap();
    let call = database.transaction(async move |client| Ok(client.batch_execute(twice).await?));
    assert_fails(call.wait().map_err(Into::into), "duplicate key");
}
