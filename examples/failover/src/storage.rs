//! A server that stores one number. It knows no keyspace and no clock, only the highest token.
//!
//! A request is the line `TOKEN` to read, or `TOKEN VALUE` to write. The reply is the value, or an error.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;

use quorate::coordination::{Fence, FencingToken};

use crate::Result;

pub(crate) fn request(port: u16, token: FencingToken, value: Option<u64>) -> Result<u64> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    writeln!(stream, "{token} {}", value.map(|value| value.to_string()).unwrap_or_default())?;
    let reply = std::io::read_to_string(stream)?;
    Ok(reply.parse().map_err(|_| reply.as_str())?)
}

/// Serves one request at a time, so each check is atomic with its write.
pub(crate) fn serve(directory: &Path, port: u16) -> Result {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    println!("listens");
    for stream in listener.incoming() {
        let (mut stream, mut line) = (stream?, String::new());
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        if BufReader::new((&stream).take(64)).read_line(&mut line).is_ok() && line.ends_with('\n') {
            let result = answer(directory, &line).inspect_err(|error| println!("refuses a request: {error}"));
            _ = stream
                .write_all(result.map_or_else(|error| error.to_string(), |it| it.to_string()).as_bytes());
        }
    }
    Ok(())
}

fn answer(directory: &Path, request: &str) -> Result<u64> {
    let (token, new) = parse(request)?;
    let (highest, old) = match fs::read_to_string(directory.join("value")) {
        Err(error) if error.kind() == ErrorKind::NotFound => Default::default(),
        text => parse(&text?)?,
    };
    let mut fence = Fence::new(highest);
    fence.admit(token)?;
    // The fence and the value become durable together, before the reply.
    let (value, mut file) = (new.or(old).unwrap_or(0), File::create(directory.join("next"))?);
    writeln!(file, "{} {value}", fence.highest())?;
    file.sync_all()?;
    fs::rename(directory.join("next"), directory.join("value"))?;
    // On Windows, `File::open` refuses a directory.
    if cfg!(unix) {
        File::open(directory)?.sync_all()?;
    }
    new.inspect(|value| println!("stores {value} for token {token}"));
    Ok(value)
}

fn parse(line: &str) -> Result<(FencingToken, Option<u64>)> {
    let mut numbers = line.split_whitespace().map(str::parse);
    Ok((FencingToken(numbers.next().ok_or("the token is missing")??), numbers.next().transpose()?))
}
