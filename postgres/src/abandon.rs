//! Ends the session of a call that has timed out (query cancellation).
//!
//! A server process that waits for a lock or a standby does not notice a closed socket. So its statement is cancelled, and its
//! place in the pool remains taken until it has ended. The caller already has its error, so no result after a cancel counts.

use std::time::Duration;

use tokio::time::timeout;
use tokio_postgres::error::SqlState;

use crate::Error;
use crate::pool::Connections;
use crate::session::{Session, first_row};

/// How long a session may take to end, before the server is asked about it.
const GRACE: Duration = Duration::from_secs(1);

/// Returns once the session has ended, or its server is unreachable.
pub(crate) async fn abandon(connections: &Connections, session: Session) {
    let mut closing = session.close();
    loop {
        // A request that arrives between two statements has no effect, so each round repeats it.
        let cancel = async {
            (connections.cancel)(closing.token.clone()).await;
            closing.ended().await;
        };
        if timeout(GRACE, cancel).await.is_ok() {
            return;
        }
        // The statement ignores the request, or the connection is dead. The server never replies to a cancel, so only a query can tell.
        match timeout(connections.timeout, terminate(connections, &closing.process)).await {
            Ok(Ok(true)) => {}
            Ok(Err(error)) if error.code() == Some(&SqlState::TOO_MANY_CONNECTIONS) => {}
            _ => return,
        }
    }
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
