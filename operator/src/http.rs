//! The read-only HTTP endpoint: Prometheus metrics and the probes of readiness and liveness. It answers one request on each connection.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use crate::Operated;
use crate::acceptor::Acceptor;

/// The time limit for reading a whole request, so that a slow client cannot occupy one of our few
/// connections.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_BYTES_MAX: usize = 8192;
const HEADERS_MAX: usize = 64;

/// The option `--metrics`, for `#[command(flatten)]`. By default there is no HTTP endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
#[non_exhaustive]
pub struct Monitoring {
    /// Serves Prometheus metrics at /metrics, readiness at /ready and liveness at /live, over HTTP without authentication. A
    /// port alone listens on 127.0.0.1.
    #[arg(long, value_name = "[IP:]PORT", value_parser = address)]
    pub metrics: Option<SocketAddr>,
}

fn address(text: &str) -> Result<SocketAddr, &'static str> {
    let on_loopback = text.parse::<u16>().map(|port| (Ipv4Addr::LOCALHOST, port).into());
    on_loopback
        .or_else(|_| text.parse())
        .map_err(|_| "it is neither a port nor IP:PORT, such as 0.0.0.0:9100")
}

pub(crate) fn listen(address: SocketAddr, node: impl Operated) -> io::Result<Acceptor> {
    let listener = TcpListener::bind(address)?;
    let mut own = listener.local_addr()?;
    if own.ip().is_unspecified() {
        own.set_ip(if own.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
    }
    Acceptor::spawn(
        "metrics",
        move || listener.accept(),
        move || TcpStream::connect_timeout(&own, REQUEST_TIMEOUT).is_ok(),
        move |(stream, _)| serve(stream, &node),
    )
}

fn serve(mut stream: TcpStream, node: &impl Operated) -> io::Result<()> {
    let request = read_request(&mut stream)?;
    let request = request.as_ref().map(|(method, path)| (method.as_str(), path.as_str()));
    let (status, body) = match request {
        Some(("GET" | "HEAD", "/metrics")) => ("200 OK", node.prometheus()),
        Some(("GET" | "HEAD", path @ ("/ready" | "/live"))) => {
            let health = node.health();
            let passes = if path == "/ready" { health.is_ready() } else { health.is_live() };
            let status = if passes { "200 OK" } else { "503 Service Unavailable" };
            (status, format!("{}\n", health.condition))
        }
        Some(("GET" | "HEAD", _)) => {
            ("404 Not Found", "the paths are /metrics, /ready and /live\n".to_owned())
        }
        Some(_) => ("405 Method Not Allowed", "this endpoint is read-only\n".to_owned()),
        None => ("400 Bad Request", "the request is malformed or too long\n".to_owned()),
    };
    let length = body.len();
    let body = if matches!(request, Some(("HEAD", _))) { "" } else { &body };
    let response = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\nContent-Length: {length}\r\n\
         Allow: GET, HEAD\r\nConnection: close\r\n\r\n{body}"
    );
    stream.set_write_timeout(Some(REQUEST_TIMEOUT))?;
    stream.write_all(response.as_bytes())
}

/// Reads one HTTP request, and returns its method and its path without the query string. `None` if the
/// request is malformed or too long.
fn read_request(stream: &mut TcpStream) -> io::Result<Option<(String, String)>> {
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let (mut bytes, mut length) = ([0; REQUEST_BYTES_MAX], 0);
    loop {
        // Once the deadline has passed, the remaining time is zero. `set_read_timeout` rejects that with an
        // error, which closes the connection.
        stream.set_read_timeout(Some(deadline.saturating_duration_since(Instant::now())))?;
        let read = stream.read(&mut bytes[length..])?;
        length += read;
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut request = httparse::Request::new(&mut headers);
        match request.parse(&bytes[..length]) {
            Ok(httparse::Status::Complete(_)) => {
                let path = request.path.and_then(|path| path.split('?').next());
                return Ok(request.method.map(str::to_owned).zip(path.map(str::to_owned)));
            }
            Ok(httparse::Status::Partial) if read > 0 && length < bytes.len() => {}
            _ => return Ok(None),
        }
    }
}
