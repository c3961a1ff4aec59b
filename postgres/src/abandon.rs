//! Ends the session of a call that has timed out (query cancellation).
//!
//! A server process that waits for a lock or a standby does not notice a closed socket. So it is terminated, and its
//! place in the pool remains taken until it has ended. The caller already has its error, so no later result counts.
//!
//! The protocol's cancel request is only a fallback: a statement can ignore it, and it can crash pgbouncer 1.18.

use std::time::Duration;

use tokio::time::timeout;
use tokio_postgres::CancelToken;
use tokio_postgres::error::SqlState;

use crate::Error;
use crate::pool::Connections;
use crate::session::{Session, first_row};

/// How long a session may take to end by itself, before each attempt to terminate it.
const PAUSE: Duration = Duration::from_millis(100);
/// How long a server that works takes to react.
const GRACE: Duration = Duration::from_secs(1);

/// Returns once the session has ended, or its server is unreachable.
pub(crate) async fn abandon(connections: &Connections, session: Session) {
    let mut closing = session.close();
    while timeout(PAUSE, closing.ended()).await.is_err() {
        let mut answer = timeout(GRACE, terminate(connections, &closing.process)).await;
        if answer.is_err() {
            // A full pooler admits the new connection only in place of this one.
            closing.disconnect();
            answer = timeout(connections.timeout, terminate(connections, &closing.process)).await;
        }
        let Ok(answer) = answer else { return };
        match answer.as_ref().map_err(Error::code) {
            Ok(true) => {}
            Err(Some(&SqlState::TOO_MANY_CONNECTIONS)) => cancel(connections, closing.token.clone()).await,
            // The process has ended, or this user can neither find nor terminate it.
            Ok(false) | Err(Some(&SqlState::INSUFFICIENT_PRIVILEGE)) => {
                if timeout(GRACE, closing.ended()).await.is_err() {
                    cancel(connections, closing.token.clone()).await;
                }
                return;
            }
            Err(_) => return,
        }
    }
}

async fn cancel(connections: &Connections, token: CancelToken) {
    // The server never replies to this request.
    let _ = timeout(GRACE, (connections.cancel)(token)).await;
}

/// Terminates the server process that meets the condition `process`. The result is false if there is none.
async fn terminate(connections: &Connections, process: &str) -> Result<bool, Error> {
    let _turn = connections.terminating.lock().await;
    let session = (connections.connect)().await?;
    // A process belongs to the user that has logged in, whatever its role is.
    let query =
        format!("SET ROLE NONE; SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {process}");
    Ok(first_row(&session.client, &query).await? == ["t"])
}
