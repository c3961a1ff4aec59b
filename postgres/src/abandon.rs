//! Gets rid of the server session of a call that has timed out or panicked.
//!
//! Closing our socket is not enough, because a backend process that is waiting for a lock or a standby does
//! not notice it. So we terminate the process from another connection, and keep its slot in the pool occupied
//! until it has exited. The caller has already received an error, so we ignore whatever the session does
//! meanwhile.
//!
//! PostgreSQL's cancel request is only a fallback, because a statement can ignore it, and it can crash
//! pgbouncer 1.18.

use std::time::Duration;

use tokio::time::timeout;
use tokio_postgres::CancelToken;
use tokio_postgres::error::SqlState;

use crate::Error;
use crate::pool::Connections;
use crate::session::{Session, first_row};

/// How long we wait for a session to exit by itself before each attempt to terminate it.
const PAUSE: Duration = Duration::from_millis(100);
/// How long we expect a healthy server to take to react to a termination or a cancel request.
const GRACE: Duration = Duration::from_secs(1);

/// Closes `session` and terminates its backend process. Returns once the session is gone, or when there is
/// nothing more that we can do, for example because the server is unreachable.
pub(crate) async fn abandon(connections: &Connections, session: Session) {
    let mut closing = session.close();
    while timeout(PAUSE, closing.ended()).await.is_err() {
        let mut answer = timeout(GRACE, terminate(connections, &closing.process)).await;
        if answer.is_err() {
            // `terminate` needs a new connection, which a pooler at its limit makes wait until another one
            // closes. So close the abandoned session's socket, and try again.
            closing.disconnect();
            answer = timeout(connections.timeout, terminate(connections, &closing.process)).await;
        }
        let Ok(answer) = answer else { return };
        match answer.as_ref().map_err(Error::code) {
            Ok(true) => {}
            Err(Some(&SqlState::TOO_MANY_CONNECTIONS)) => cancel(connections, closing.token.clone()).await,
            // Either the process has already exited, or our user is not allowed to see or terminate it. If
            // the session does not close soon, fall back to a cancel request.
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
    // The server never replies to a cancel request, so there is no result to check.
    let _ = timeout(GRACE, (connections.cancel)(token)).await;
}

/// Terminates the backend whose row in `pg_stat_activity` matches the SQL condition `process`. Returns false
/// if there is no such row.
async fn terminate(connections: &Connections, process: &str) -> Result<bool, Error> {
    let _turn = connections.terminating.lock().await;
    let session = (connections.connect)().await?;
    // A backend belongs to the login user, whatever role it has set. Drop our own default role, so that we
    // act as that user and may terminate it.
    let query =
        format!("SET ROLE NONE; SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {process}");
    Ok(first_row(&session.client, &query).await? == ["t"])
}
