//! The protocol of clients: a connection carries one request and its answer, each as a line.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use quorate::driver::service::{DiskService, Fallible};
use quorate::replicated::Error;
use sqlite_bank::bank::{Bank, Command};

const MAX_REQUEST_BYTES: u64 = 512 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const USAGE: &str = "invalid: send `transfer FROM TO AMOUNT MEMO` or `balance NAME`";

pub fn send(address: SocketAddr, request: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    writeln!(stream, "{request}")?;
    io::read_to_string(stream)
}

pub fn serve(listener: &TcpListener, bank: &DiskService<Bank>) {
    for client in listener.incoming().flatten() {
        let bank = bank.clone();
        thread::spawn(move || serve_one(&client, &bank));
    }
}

fn serve_one(mut client: &TcpStream, bank: &DiskService<Bank>) -> io::Result<()> {
    client.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    let mut line = String::new();
    BufReader::new(client.take(MAX_REQUEST_BYTES)).read_line(&mut line)?;
    // A request without its end may lack digits of its amount.
    let words: Vec<_> = line.strip_suffix('\n').unwrap_or_default().trim_end().splitn(5, ' ').collect();
    let answer = match words[..] {
        ["transfer", from, to, amount, memo] => amount.parse().map_or(USAGE.to_owned(), |amount| {
            transfer(bank, Command::Transfer { from: from.into(), to: to.into(), amount, memo: memo.into() })
        }),
        ["balance", name] => match balance(bank, name) {
            Ok(balance) => format!("ok {balance}"),
            Err(error) => format!("failed: {error}"),
        },
        _ => USAGE.to_owned(),
    };
    client.write_all(format!("{answer}\n").as_bytes())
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
