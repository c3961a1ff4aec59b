//! The connections to one server. Only this file connects, and only to an address from the configuration or the registry.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper::client::conn::http1::{Builder, SendRequest};
use hyper::http::uri::Authority;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::limits::lock;
use crate::message::Payload;
use crate::normal;

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_IDLE: usize = 256;

type Idle = Arc<Mutex<Vec<SendRequest<Payload>>>>;

/// Clones share the connections.
#[derive(Clone)]
pub(crate) struct Pool {
    pub address: Authority,
    idle: Idle,
}

impl Pool {
    /// `None` unless `address` is `HOST:PORT`.
    pub(crate) fn parse(address: &str) -> Option<Self> {
        let address = normal::host(address).filter(|it| it.port_u16().is_some_and(|port| port > 0))?;
        Some(Self { address, idle: Idle::default() })
    }

    /// An idle connection, or a new one.
    pub(crate) async fn lease(&self) -> Option<Lease> {
        let sender = match self.reuse() {
            Some(sender) => sender,
            // The box keeps the rare case out of the future of every request.
            None => Box::pin(self.connect()).await?,
        };
        Some(Lease { sender: Some(sender), idle: Arc::clone(&self.idle) })
    }

    fn reuse(&self) -> Option<SendRequest<Payload>> {
        let mut idle = lock(&self.idle);
        let ready = idle.iter().rposition(SendRequest::is_ready).map(|at| idle.swap_remove(at));
        if ready.is_none() {
            idle.retain(|sender| !sender.is_closed());
        }
        ready
    }

    async fn connect(&self) -> Option<SendRequest<Payload>> {
        let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(self.address.as_str())).await.ok()?.ok()?;
        stream.set_nodelay(true).ok()?;
        let (sender, connection) = Builder::new().writev(false).handshake(TokioIo::new(stream)).await.ok()?;
        tokio::spawn(connection);
        Some(sender)
    }
}

/// A connection in use. After an unfinished exchange it never becomes ready, so it is not used again.
pub(crate) struct Lease {
    sender: Option<SendRequest<Payload>>,
    idle: Idle,
}

impl Lease {
    pub(crate) fn sender(&mut self) -> &mut SendRequest<Payload> {
        self.sender.as_mut().expect("only drop takes the sender")
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut idle = lock(&self.idle);
        if idle.len() < MAX_IDLE {
            idle.extend(self.sender.take());
        }
    }
}
