//! The protocol of clients: a connection carries one request and its answer, each as a line. If the node has a
//! password, the line `password TEXT` comes before the request.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use quorate::driver::service::{DiskService, Fallible};
use quorate::replicated::Error;
use sqlite_bank::bank::{Bank, Command};

use crate::password::Password;

/// Each client has a thread.
const MAX_CLIENTS: usize = 128;
/// The pool has up to 32 connections, each with two open files.
const POOL_DESCRIPTORS: usize = 64;
const MAX_REQUEST_BYTES: usize = 512 << 10;
/// The time for the whole request, so that a client cannot keep its thread by sending single bytes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(100);
const USAGE: &str = "invalid: send `transfer FROM TO AMOUNT MEMO` or `balance NAME`";

pub fn send(address: SocketAddr, password: Option<&Password>, request: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    let password = password.map(|password| format!("password {}\n", password.reveal())).unwrap_or_default();
    // A node that rejects the client may close the connection early. Its answer says more than our error.
    let sent = stream.write_all(format!("{password}{request}\n").as_bytes());
    let mut answer = String::new();
    if BufReader::new(stream).read_line(&mut answer)? == 0 {
        sent?;
        return Err(ErrorKind::UnexpectedEof.into());
    }
    Ok(answer)
}

/// Which clients a node serves, and how many of them at a time.
pub struct Admission {
    password: Option<Password>,
    max_clients: usize,
}

impl Admission {
    /// `descriptors` is the number of files that the process may open beside those of the node itself.
    pub fn new(password: Option<Password>, descriptors: usize) -> Self {
        Self { password, max_clients: descriptors.saturating_sub(POOL_DESCRIPTORS).clamp(1, MAX_CLIENTS) }
    }
}

pub fn serve(listener: &TcpListener, admission: Admission, bank: &DiskService<Bank>) {
    // The thread of each client holds a clone, so the reference count is one more than the number of clients.
    let admission = Arc::new(admission);
    for client in listener.incoming() {
        let started = client.and_then(|mut client| {
            let limit = admission.max_clients;
            if Arc::strong_count(&admission) > limit {
                let answer =
                    format!("failed: this node serves at most {limit} clients at a time: try again\n");
                let _ = client.write_all(answer.as_bytes());
                return Ok(());
            }
            let admission = Arc::clone(&admission);
            let bank = bank.clone();
            thread::Builder::new().spawn(move || serve_one(&client, &admission, &bank)).map(drop)
        });
        // The process lacks descriptors or memory. An immediate retry would fail again, and only use the CPU.
        if started.is_err() {
            thread::sleep(PAUSE_AFTER_ERROR);
        }
    }
}

fn serve_one(mut client: &TcpStream, admission: &Admission, bank: &DiskService<Bank>) -> io::Result<()> {
    let mut input = BufReader::new(UntilDeadline { client, deadline: Instant::now() + REQUEST_TIMEOUT });
    match read_request(&mut input, admission.password.as_ref()) {
        Ok(request) => client.write_all(format!("{}\n", execute(&request, bank)).as_bytes()),
        Err(rejection) => {
            client.write_all(format!("{rejection}\n").as_bytes())?;
            // Closing a connection with unread input resets it, and the client could then lose the answer.
            client.shutdown(Shutdown::Write)?;
            io::copy(&mut input, &mut io::sink()).map(drop)
        }
    }
}

/// Returns the request, or else the answer that rejects it. A node without a password ignores the client's, so
/// that the clients can get the password before the nodes do.
fn read_request(input: &mut impl BufRead, password: Option<&Password>) -> Result<String, String> {
    let first = read_line(input)?;
    let attempt = first.strip_prefix("password ");
    if password.is_some_and(|password| !attempt.is_some_and(|attempt| password.matches(attempt))) {
        return Err("denied: the password is missing or wrong: pass --password-file".to_owned());
    }
    if attempt.is_some() { read_line(input) } else { Ok(first) }
}

fn read_line(input: &mut impl BufRead) -> Result<String, String> {
    let mut line = Vec::new();
    let result = input.take(MAX_REQUEST_BYTES as u64).read_until(b'\n', &mut line);
    // A request without its end may lack digits of its amount.
    if line.ends_with(b"\n") {
        return str::from_utf8(&line).map(|line| line.trim_end().to_owned()).map_err(|_| USAGE.to_owned());
    }
    Err(match result {
        Ok(MAX_REQUEST_BYTES) => format!("invalid: a request has at most {} KiB", MAX_REQUEST_BYTES >> 10),
        Ok(_) => USAGE.to_owned(),
        Err(_) => format!("invalid: send the whole request within {} s", REQUEST_TIMEOUT.as_secs()),
    })
}

struct UntilDeadline<'a> {
    client: &'a TcpStream,
    deadline: Instant,
}

impl Read for UntilDeadline<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // This fails once the deadline has passed, because a timeout of zero is invalid.
        self.client.set_read_timeout(Some(self.deadline.saturating_duration_since(Instant::now())))?;
        self.client.read(buffer)
    }
}

fn execute(request: &str, bank: &DiskService<Bank>) -> String {
    let words: Vec<_> = request.splitn(5, ' ').collect();
    match words[..] {
        ["transfer", from, to, amount, memo] => amount.parse().map_or(USAGE.to_owned(), |amount| {
            transfer(bank, Command::Transfer { from: from.into(), to: to.into(), amount, memo: memo.into() })
        }),
        ["balance", name] => match balance(bank, name) {
            Ok(balance) => format!("ok {balance}"),
            Err(error) => format!("failed: {error}"),
        },
        _ => USAGE.to_owned(),
    }
}

fn transfer(bank: &DiskService<Bank>, command: Command) -> String {
    match bank.write(command).wait() {
        Ok(Ok(balance)) => format!("ok {balance}"),
        Ok(Err(refusal)) => format!("refused: {refusal}"),
        Err(error @ Error::NotApplied(_)) => format!("failed: {error}"),
        Err(error @ Error::Unknown(_)) => format!("unknown: {error}"),
    }
}

fn balance(bank: &DiskService<Bank>, name: &str) -> Fallible<i64> {
    let pool = bank.reader().wait()?; // a new guard for each read
    let database = pool.connection()?;
    let query = "SELECT coalesce(sum(balance), 0) FROM account WHERE name = ?1";
    Ok(database.query_row(query, [name], |row| row.get(0))?)
}
