//! Connects to the primary among several configured hosts, even if one of them does not respond at all
//! (hedged connection attempts).
//!
//! `tokio_postgres` tries the next host only after an error. A host that has lost power causes no error for
//! minutes. A frozen server never causes one, because `connect_timeout` covers only the TCP handshake. So
//! after a failover, every call would time out before it reached the promoted standby.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use tokio_postgres::config::{LoadBalanceHosts, TargetSessionAttrs};
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{Config, Socket};

use crate::Error;
use crate::session::Session;

/// Each hedged connection attempt gets the call's timeout divided by this.
const ATTEMPTS: u32 = 8;

/// Opens a connection, with hedged attempts if there are several hosts. This may keep trying indefinitely, so
/// the caller must enforce `timeout`.
pub(crate) async fn connect(
    config: &Config,
    tls: impl MakeTlsConnect<Socket, Stream: 'static> + Clone,
    timeout: Duration,
) -> Result<Session, Error> {
    let mut in_order = pin!(Session::connect(config, tls.clone(), timeout));
    let hosts = config.get_hosts().len().max(config.get_hostaddrs().len());
    // Hedge only with `target_session_attrs=read-write`, which rejects standbys. Without it any host would
    // accept us, and only their order says which one the user wants.
    if hosts < 2 || config.get_target_session_attrs() != TargetSessionAttrs::ReadWrite {
        return in_order.await;
    }

    // If the attempt in the configured order takes long, start further ones in random order. Keep the first
    // one running, because its server may only be slow.
    let mut in_any_order = pin!(async {
        // A host cannot be removed from a `Config`, so we cannot skip the unresponsive one. Shuffling the
        // hosts for each attempt gets past it sooner or later.
        let mut shuffled = config.clone();
        shuffled.load_balance_hosts(LoadBalanceHosts::Random);
        let patience = timeout / ATTEMPTS;
        tokio::time::sleep(patience).await;
        loop {
            let attempt = Session::connect(&shuffled, tls.clone(), timeout);
            match tokio::time::timeout(patience, attempt).await {
                Ok(Ok(session)) => return session,
                Ok(Err(_)) => tokio::time::sleep(patience).await,
                Err(_) => {}
            }
        }
    });
    poll_fn(|cx| match in_order.as_mut().poll(cx) {
        Poll::Pending => in_any_order.as_mut().poll(cx).map(Ok),
        ready => ready,
    })
    .await
}
