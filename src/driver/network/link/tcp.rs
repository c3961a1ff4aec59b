//! The default link: TCP. It authenticates nobody; TLS does that above it.

use core::time::Duration;
use std::io;

use super::{Destination, Link, PeerIdentity};
use crate::driver::network::options::Options;
use crate::driver::runtime::Runtime;
use crate::driver::runtime::duplex::Duplex;
use crate::driver::runtime::socket::{Acceptor, Socket};

pub(in crate::driver) struct Tcp {
    runtime: Runtime,
    connect_timeout: Duration,
    /// `None` in a link that only connects.
    acceptor: Option<Acceptor>,
}

impl Tcp {
    pub(in crate::driver) fn new(options: &Options, acceptor: Option<Acceptor>) -> Self {
        Self { runtime: options.runtime.clone(), connect_timeout: options.limits.connect_timeout, acceptor }
    }
}

impl Link for Tcp {
    /// Tries each of the destination's addresses once, in order, within one shared `connect_timeout`.
    async fn connect(&self, to: &Destination) -> io::Result<Duplex> {
        let addresses = to.resolve().await?;
        let begun = self.runtime.now();
        let mut failure = io::ErrorKind::TimedOut.into();
        for address in addresses {
            let left = self.connect_timeout.saturating_sub(self.runtime.since(begun));
            if left.is_zero() {
                break;
            }
            match Socket::connect(&self.runtime, address, left).await {
                Ok(duplex) => return Ok(duplex),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    async fn accept(&self) -> io::Result<(PeerIdentity, Duplex)> {
        let Some(acceptor) = &self.acceptor else { return core::future::pending().await };
        Ok((PeerIdentity::Unverified, acceptor.accept().await?))
    }
}
