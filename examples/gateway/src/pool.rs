//! The connections to one server. Only this file connects, and only to an address from the configuration or the registry.
//!
//! A server closes idle connections. A request that crosses the close is lost, and a POST cannot be repeated. So the pool stops
//! using a connection well before the server's idle time ends.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hyper::HeaderMap;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper::header::HeaderName;
use hyper::http::uri::Authority;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::limits::lock;
use crate::message::Payload;
use crate::normal;

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_IDLE: usize = 256;
/// For how long a connection is reused if its server announces no idle time.
const REUSE_FOR: Duration = Duration::from_secs(1);
const MAX_REUSE_FOR: Duration = Duration::from_secs(60);

/// Each connection, with the time from which it is not reused.
type Idle = Arc<Mutex<Vec<(SendRequest<Payload>, Instant)>>>;

/// Clones share the connections.
#[derive(Clone)]
pub(crate) struct Pool {
    pub address: Authority,
    /// Held while the server is probed for a hang, so that many leaving clients cause one probe at a time.
    pub suspicion: Arc<tokio::sync::Mutex<()>>,
    idle: Idle,
}

impl Pool {
    /// `None` unless `address` is `HOST:PORT`.
    pub(crate) fn parse(address: &str) -> Option<Self> {
        let address = normal::host(address).filter(|it| it.port_u16().is_some_and(|port| port > 0))?;
        Some(Self { address, suspicion: Arc::default(), idle: Idle::default() })
    }

    /// An idle connection, or a new one.
    pub(crate) async fn lease(&self) -> io::Result<Lease> {
        let now = Instant::now();
        let sender = match self.reuse(now) {
            Some(sender) => sender,
            // The box keeps the rare case out of the future of every request.
            None => Box::pin(self.connect()).await?,
        };
        Ok(Lease { sender: Some(sender), expires: now, idle: Arc::clone(&self.idle) })
    }

    fn reuse(&self, now: Instant) -> Option<SendRequest<Payload>> {
        let mut idle = lock(&self.idle);
        let ready = idle.iter().rposition(|(sender, expires)| now < *expires && sender.is_ready());
        let ready = ready.map(|at| idle.swap_remove(at).0);
        // Steady traffic reuses only the last connections, so the first one shows when the rest has expired.
        if ready.is_none() || idle.first().is_some_and(|(_, expires)| *expires <= now) {
            idle.retain(|(sender, expires)| now < *expires && !sender.is_closed());
        }
        ready
    }

    async fn connect(&self) -> io::Result<SendRequest<Payload>> {
        let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(self.address.as_str())).await??;
        stream.set_nodelay(true)?;
        let handshake = Builder::new().writev(false).handshake(TokioIo::new(stream)).await;
        let (sender, connection) = handshake.map_err(io::Error::other)?;
        tokio::spawn(connection);
        Ok(sender)
    }
}

/// A connection in use. After an unfinished exchange it never becomes ready, so it is not used again.
pub(crate) struct Lease {
    sender: Option<SendRequest<Payload>>,
    expires: Instant,
    idle: Idle,
}

impl Lease {
    /// Permits reuse after a response with these headers, for half of the idle time that they announce. That time counts from
    /// now, because the server may have written the whole body long before the client has read it.
    pub(crate) fn keep_alive(&mut self, response: &HeaderMap) {
        let mut parameters = normal::items(response, const { HeaderName::from_static("keep-alive") });
        let reuse_for = parameters.find_map(idle_time).map_or(REUSE_FOR, |announced| announced / 2);
        self.expires = Instant::now() + reuse_for.min(MAX_REUSE_FOR);
    }

    pub(crate) fn sender(&mut self) -> &mut SendRequest<Payload> {
        self.sender.as_mut().expect("only drop takes the sender")
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut idle = lock(&self.idle);
        if idle.len() < MAX_IDLE {
            idle.extend(self.sender.take().map(|sender| (sender, self.expires)));
        }
    }
}

/// The value of the parameter `timeout=SECONDS`.
fn idle_time(parameter: &[u8]) -> Option<Duration> {
    let (name, value) = str::from_utf8(parameter).ok()?.split_once('=')?;
    let seconds = value.trim().parse().ok()?;
    name.trim().eq_ignore_ascii_case("timeout").then(|| Duration::from_secs(seconds))
}
