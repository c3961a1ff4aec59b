//! The line protocol of clients and operators over TCP. A request is one line. A reply is one or more lines; only the
//! last one begins with `ok` or `error`.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

/// The longest request, in bytes.
const LINE_BYTES_MAX: u64 = 512;
/// The longest reply that a client reads, in bytes.
const ANSWER_BYTES_MAX: u64 = 64 << 20;
/// The most clients at a time. Each has a thread.
const CLIENTS_MAX: usize = 256;
/// How long a connection may be idle, or take to accept a reply.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The lines of a reply and the text of its last line; or what is wrong with the request, and how to correct it.
pub(crate) type Answer = Result<(Vec<String>, String), String>;
/// Answers a request, given as words.
pub(crate) type Service = Arc<dyn Fn(&[&str]) -> Answer + Send + Sync>;

/// Serves clients until the process ends.
pub(crate) fn serve(listener: &TcpListener, service: &Service) -> ! {
    let clients = Arc::new(AtomicUsize::new(0));
    loop {
        let Ok((stream, _)) = listener.accept() else {
            // Most likely there are no file descriptors left: wait until clients disconnect.
            thread::sleep(Duration::from_millis(50));
            continue;
        };
        if clients.fetch_add(1, Ordering::Relaxed) >= CLIENTS_MAX {
            clients.fetch_sub(1, Ordering::Relaxed);
            let _ = (&stream).write_all(b"error too many clients: try again later\n");
            continue;
        }
        let (service, active_clients) = (Arc::clone(service), Arc::clone(&clients));
        let spawned = thread::Builder::new().name("client".to_owned()).spawn(move || {
            // Nothing to report: the client notices itself when its connection breaks.
            let _ = serve_connection(stream, &service);
            active_clients.fetch_sub(1, Ordering::Relaxed);
        });
        if spawned.is_err() {
            clients.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

fn serve_connection(stream: TcpStream, service: &Service) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(IDLE_TIMEOUT))?;
    stream.set_write_timeout(Some(IDLE_TIMEOUT))?;
    let mut reader = BufReader::new(&stream);
    loop {
        let mut line = Vec::new();
        reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
        if line.last() != Some(&b'\n') {
            if !line.is_empty() {
                (&stream).write_all(
                    b"error a line is at most 511 bytes with a line end: closing the connection\n",
                )?;
            }
            return Ok(());
        }
        let line = String::from_utf8_lossy(&line);
        let words: Vec<&str> = line.split_whitespace().collect();
        let mut out = String::new();
        match service(&words) {
            Ok((lines, last)) => {
                lines.iter().for_each(|line| out.extend([line, "\n"]));
                out.extend([if last.is_empty() { "ok" } else { "ok " }, &last, "\n"]);
            }
            Err(error) => out.extend(["error ", &error.replace(char::is_control, " "), "\n"]),
        }
        (&stream).write_all(out.as_bytes())?;
    }
}

/// A reply: the lines before the last one, and the last one without its first word.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Ok(Vec<String>, String),
    Error(String),
}

/// Sends one request.
///
/// # Errors
/// The connection failed. The request may have arrived, unless the connection was refused
/// ([`io::ErrorKind::ConnectionRefused`]).
pub(crate) fn ask(port: u16, line: &str) -> io::Result<Reply> {
    ask_within(port, line, IDLE_TIMEOUT)
}

/// As [`ask`], with a timeout for the reply.
pub(crate) fn ask_within(port: u16, line: &str, timeout: Duration) -> io::Result<Reply> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let stream = TcpStream::connect_timeout(&address, Duration::from_secs(2))?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(timeout))?;
    (&stream).write_all(format!("{line}\n").as_bytes())?;
    let mut lines = Vec::new();
    for line in BufReader::new(stream.take(ANSWER_BYTES_MAX)).lines() {
        let line = line?;
        match line.split_once(' ').unwrap_or((&line, "")) {
            ("ok", last) => return Ok(Reply::Ok(lines, last.to_owned())),
            ("error", error) => return Ok(Reply::Error(error.to_owned())),
            _ => lines.push(line),
        }
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}
