//! The program as processes: three nodes under random kills with an audit, and one node with wrong requests.
#![cfg(unix)]

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use example_support::{Processes, Random, free_ports, run, wait};
use quorate_postgres::outbox::SCHEMA;
use quorate_postgres::testing::{Installation, Server};
use serde_json::{Value, json};

const PROGRAM: &str = env!("CARGO_BIN_EXE_bank_events");
/// Each account, and its form in a path.
const ACCOUNTS: [(&str, &str); 3] = [("ada", "ada"), ("o'b;--", "o'b;--"), ("a/\nid: 9", "a%2F%0Aid:%209")];
/// It would end a string in SQL, and an event in the feed.
const TEXT: &str = "'); DROP TABLE balances; --\r\n\nid: 999999\ndata: {}\n\n";
const KILLS: u32 = 6;

/// The status, and the connection before the body. `None` if the node is down.
fn send(port: u16, request: &str, header: &str, body: &str) -> Option<(u16, BufReader<TcpStream>)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(30))).ok()?;
    let headers = format!("{header}\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{request} HTTP/1.0\r\n{headers}\r\n\r\n{body}").as_bytes()).ok()?;
    let mut response = BufReader::new(stream);
    let head: Vec<_> =
        (&mut response).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    Some((head.first()?.split(' ').nth(1)?.parse().ok()?, response))
}

/// Repeats a request at any of the ports until it has an outcome.
fn ask(ports: &[u16], request: &str, header: &str, body: &str) -> (u16, Value) {
    let mut random = Random::unseeded();
    wait(request, || {
        let ((status, mut response), mut text) =
            (send(random.pick(ports), request, header, body)?, String::new());
        response.read_to_string(&mut text).ok()?;
        let value = if status == 200 { serde_json::from_str(&text).ok()? } else { text.into() };
        (status != 503).then_some((status, value))
    })
}

/// What the clients know, and what a consumer of the feed has received.
#[derive(Default)]
struct Books {
    /// For each note, the account and the change of a booking that must exist.
    expected: Mutex<BTreeMap<String, (&'static str, i64)>>,
    feed: Mutex<Vec<(u64, Value)>>,
    commands: AtomicU64,
    is_closing: AtomicBool,
}

impl Books {
    fn customer(&self, ports: &[u16], mut random: Random) {
        while !self.is_closing.load(Relaxed) {
            let (key, (account, path)) = (random.number(), random.pick(&ACCOUNTS));
            let (note, change) = (format!("{key}{TEXT}"), random.pick(&[7_i64, 3, -5, -9]));
            let verb = if change > 0 { "deposit" } else { "withdraw" };
            let body = json!({ verb: { "amount": change.abs(), "note": note } }).to_string();
            let post =
                || ask(ports, &format!("POST /accounts/{path}"), &format!("Idempotency-Key: {key}"), &body);
            let (status, done) = post();
            if status == 200 {
                assert_eq!(post(), (200, done.clone()), "a repeat has the first result");
                let own = format!("GET /accounts/{path}?after={}", done["position"].as_str().unwrap());
                let (_, view) = ask(ports, &own, "Accept: */*", "");
                assert!(view["bookings"].as_u64() >= done["version"].as_u64(), "{view} lacks {done}");
                self.expected.lock().unwrap().insert(note, (account, change));
            }
            assert!(status == 200 || (status == 409 && change < 0), "{status}: {done}");
            self.commands.fetch_add(1, Relaxed);
            thread::sleep(Duration::from_millis(100));
        }
    }

    /// A consumer that resumes after the last event, and dies after at most `events`.
    fn follow(&self, port: u16, events: u64) -> Option<()> {
        let last = self.feed.lock().unwrap().last().map_or(0, |(id, _)| *id);
        let (_, response) =
            send(port, "GET /feed", &format!("Last-Event-ID: {last}"), "").filter(|it| it.0 == 200)?;
        response.get_ref().set_read_timeout(Some(Duration::from_secs(1))).ok()?;
        let mut lines = response.lines().map_while(Result::ok);
        for _ in 0..events {
            let id = lines.find_map(|line| line.strip_prefix("id: ")?.parse().ok())?;
            let data = serde_json::from_str(lines.next()?.strip_prefix("data: ")?).ok()?;
            self.feed.lock().unwrap().push((id, data));
        }
        Some(())
    }

    /// Adds two deposits to the outbox. The first commits after the second.
    fn pay(&self, database: &Server, number: u32) {
        let mut clients = [(); 2].map(|()| database.connect().unwrap());
        let mut open = Vec::new();
        for (client, (account, _)) in clients.iter_mut().zip(ACCOUNTS) {
            let note = format!("payment {number} {account}{TEXT}");
            let data = json!({ "deposit": { "amount": 11, "note": note } }).to_string();
            let mut transaction = client.transaction().unwrap();
            transaction.execute("SELECT quorate_enqueue($1, '', $2)", &[&account, &data.as_bytes()]).unwrap();
            self.expected.lock().unwrap().insert(note, (account, 11));
            open.push(transaction);
        }
        while let Some(transaction) = open.pop() {
            transaction.commit().unwrap();
            self.await_commands(2);
        }
    }

    fn await_commands(&self, more: u64) {
        let goal = self.commands.load(Relaxed) + more;
        wait("further commands", || (self.commands.load(Relaxed) >= goal).then_some(()));
    }

    /// The feed has exactly the expected bookings, no account was overdrawn, and each view has their sums.
    fn audit(&self, ports: &[u16]) {
        let mut expected = self.expected.lock().unwrap().clone();
        wait("the whole feed", || {
            self.follow(ports[0], u64::MAX);
            (self.feed.lock().unwrap().len() >= expected.len()).then_some(())
        });
        let (feed, mut sums) = (self.feed.lock().unwrap(), BTreeMap::<_, (i64, u64, Value)>::new());
        assert!(feed.is_sorted_by(|one, next| one.0 < next.0));
        for (_, event) in feed.iter() {
            let (account, change) =
                expected.remove(event["note"].as_str().unwrap()).expect("one booking for a command");
            let sum = sums.entry(account).or_default();
            *sum = (sum.0 + change, sum.1 + 1, event["note"].clone());
            assert_eq!(
                *event,
                json!({ "account": account, "change": change, "version": sum.1, "note": sum.2 })
            );
            assert!(sum.0 >= 0, "overdrawn by {event}");
        }
        for (port, (account, path)) in ports.iter().flat_map(|port| ACCOUNTS.map(|account| (*port, account)))
        {
            let request = format!("GET /accounts/{path}?after={}", feed.last().unwrap().0);
            let (status, view) = ask(&[port], &request, "Accept: */*", "");
            let sum =
                sums.get(account).map(|sum| json!({ "balance": sum.0, "bookings": sum.1, "note": sum.2 }));
            assert_eq!((status == 200).then_some(view), sum);
        }
        println!("audited {} bookings", feed.len());
    }
}

/// Ends the clients also if the test fails.
struct Closing<'a>(&'a Books);

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        self.0.is_closing.store(true, Relaxed);
    }
}

#[test]
fn every_balance_is_right_after_random_kills() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::set_permissions(&directory, std::fs::Permissions::from_mode(0o755)).unwrap();
    let database =
        Installation::for_test().map(|it| Server::create(&it, &directory.path().join("db")).unwrap());
    database.iter().for_each(|database| database.connect().unwrap().batch_execute(SCHEMA).unwrap());
    let first = free_ports(6);
    let ports = [first + 3, first + 4, first + 5];
    let args = |command: &str, node: u16| {
        let mut args = vec![command.to_owned(), format!("--dir={}/{node}", directory.path().display())];
        args.extend([format!("--id={}", node + 1), format!("--address=127.0.0.1:{}", first + node)]);
        let peers = (0..3).filter(|peer| *peer != node);
        args.extend(peers.map(|peer| format!("--peer={}=127.0.0.1:{}", peer + 1, first + peer)));
        args
    };
    let processes = Processes::new(PROGRAM, directory.path());
    let start = |node: u16, version: u32| {
        let mut args = args("run", node);
        args.extend([format!("--http=127.0.0.1:{}", first + 3 + node), format!("--view-version={version}")]);
        args.extend(database.iter().map(|database| format!("--outbox={}", database.database())));
        processes.start(node, args).unwrap();
    };
    (0..3).for_each(|node| run(PROGRAM, args("init", node)).unwrap());
    (0..3).for_each(|node| start(node, 1));

    let (books, mut random) = (&Books::default(), Random::unseeded());
    thread::scope(|scope| {
        let _closing = Closing(books);
        for _ in 0..3 {
            scope.spawn(|| books.customer(&ports, Random::unseeded()));
        }
        scope.spawn(|| {
            let mut random = Random::unseeded();
            while !books.is_closing.load(Relaxed) {
                books.follow(random.pick(&ports), random.below(8));
                thread::sleep(Duration::from_millis(20));
            }
        });
        for kill in 0..KILLS {
            database.iter().for_each(|database| books.pay(database, kill));
            let victims = if kill == KILLS / 2 { vec![0, 1, 2] } else { vec![random.pick(&[0, 1, 2])] };
            processes.kill(&victims);
            books.await_commands(if victims.len() == 1 { 4 } else { 0 });
            // Some restarts rebuild the view.
            victims.iter().for_each(|node| start(*node, 1 + kill / 2));
            books.await_commands(4);
            processes.check().unwrap();
        }
    });
    books.audit(&ports);
    processes.stop(0).unwrap();
}

#[test]
fn one_node_refuses_wrong_requests_and_survives_a_restart() {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(1));
    let (processes, dir) =
        (Processes::new(PROGRAM, directory.path()), format!("--dir={}/data", directory.path().display()));
    let start = || processes.start("bank", ["serve", &dir, &format!("--http=127.0.0.1:{port}")]).unwrap();
    let deposit = r#"{"deposit":{"amount":50}}"#;
    let large = json!({ "deposit": { "amount": 1, "note": "x".repeat(1_500_000) } }).to_string();
    start();
    for (status, request, header, body) in [
        (404, "GET /accounts/ada", "Accept: */*", ""),
        (200, "POST /accounts/ada", "Accept: */*", deposit),
        (409, "POST /accounts/ada", "Accept: */*", r#"{"withdraw":{"amount":51}}"#),
        (422, "POST /accounts/ada", "Accept: */*", r#"{"withdraw":{"amount":-1}}"#),
        (413, "POST /accounts/ada", "Accept: */*", &large),
        (400, "POST /accounts/ada", "Idempotency-Key:", deposit),
        (400, &format!("POST /accounts/{}", "x".repeat(2000)), "Accept: */*", deposit),
        (400, "GET /accounts/ada?after=2", "Accept: */*", ""),
        (400, "GET /feed", "Last-Event-ID: 2", ""),
        (400, "GET /feed", "Last-Event-ID: one", ""),
    ] {
        assert_eq!(ask(&[port], request, header, body).0, status, "{request} with {header}");
    }
    run(PROGRAM, ["backup", &format!("{}/backup", directory.path().display()), &dir]).unwrap();
    processes.stop("bank").unwrap();
    start();
    assert_eq!(ask(&[port], "GET /accounts/ada?after=1", "Accept: */*", "").1["balance"], 50);
}

/// No interface has the address of `--http`, so every start fails, at the latest when it binds, and before the relay connects.
#[test]
fn other_hosts_are_reached_or_admitted_only_on_request() {
    let directory = tempfile::tempdir().unwrap();
    let dir = format!("--dir={}/data", directory.path().display());
    for (words, expected) in [
        ("serve", "add --insecure"),
        ("run --id=1 --address=127.0.0.1:1", "add --insecure"),
        ("serve --insecure", "cannot listen on --http"),
        ("serve --insecure --outbox host=db.invalid password=hunter", "sslmode=disable"),
        ("serve --insecure --outbox=host=db.invalid", "sslmode=disable"),
        ("serve --insecure --outbox=postgresql://ada:hunter@localhost:port", "option `port`"),
        ("serve --insecure --outbox host=db.invalid sslmode=disable", "cannot listen on --http"),
    ] {
        let error = run(PROGRAM, words.split(' ').chain([&dir, "--http=192.0.2.1:8080"])).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter"), "{words}: {error}");
    }
}
