//! Receipts. When `COMMIT PREPARED` does not find a branch (a prepared transaction), we must know whether an
//! earlier attempt committed it or whether it was lost, for example in a failover. A *receipt* records the
//! transaction id and the position in the write-ahead log (WAL) just before the prepare, so that we can tell.
//!
//! If the server has the identity in the receipt but lacks the branch, the branch is lost if any of these
//! rules applies:
//!
//! 1. **The server's WAL ends before the prepare.**
//! 2. **The server has gone through a recovery since the prepare, and that recovery stopped before the
//!    prepare.** This happens to a standby that is promoted too early. `pg_last_wal_replay_lsn()` keeps
//!    returning the position at which the last recovery stopped.
//! 3. **The branch's transaction id has not committed.**
//!
//! A committed transaction id alone proves nothing, because a server that never saw our transaction assigns
//! the same id to another one. So if the server is on a new timeline, we accept the commit only if rule 2
//! could check the promotion that began that timeline. A restart or a second promotion overwrites the
//! position that rule 2 needs, and the commit is then *unproven*.
//!
//! One kind of loss goes undetected. A copy of the server is on the same timeline as the original if it was
//! started without a promotion, or if both were promoted from one primary. Once its WAL has passed our
//! position and it has committed another transaction with our id, only rule 2 can tell it from the original,
//! and only until it restarts.

use std::fmt;

use quorate::driver::transactions::ResourceError;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::Error;
use crate::session::{Session, first_row, literal};

/// The first word of a receipt, which identifies its format. Coordinators store receipts durably, so a new
/// format needs a different word.
const FORMAT: &str = "postgres";
/// An SQL expression for the server's current timeline, taken from the name of the current WAL file. We don't
/// use the control file, because it shows a promotion only after the next checkpoint.
const TIMELINE: &str = "('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int8";

/// An SQL expression that identifies the server's last recovery: where WAL replay stopped, and when the
/// server started. The position alone is not enough, because two standbys of one primary can be promoted at
/// the same position and get the same timeline.
const RECOVERY: &str = "pg_last_wal_replay_lsn() || '@' || extract(epoch FROM pg_postmaster_start_time())";

/// The query for the parts of a receipt that change with each branch. The other parts stay the same for a
/// whole session.
const OF_BRANCH: &str = "SELECT txid_current(), pg_current_wal_insert_lsn()";

/// The state of a server just before it prepared a branch. `examine` compares it with the server's later
/// state if the branch is missing.
#[derive(Debug, PartialEq)]
pub(crate) struct Receipt {
    /// The [identity](crate::server::identity) of the database.
    pub(crate) server: String,
    /// The branch's transaction id, in the 64-bit form that does not wrap around.
    xid: String,
    /// A WAL position after the branch's writes and before its prepare record. Empty if the server does not
    /// let us read WAL positions.
    position: String,
    /// The value of [`RECOVERY`] at the prepare. Empty if the server had not gone through a recovery.
    recovered: String,
    timeline: String,
}

/// What happened to a branch that the server no longer lists as prepared.
pub(crate) enum Finding {
    Committed,
    Lost,
    Unproven,
}

impl Receipt {
    /// Builds the query to run just before each prepare, whose row has the values for [`new`](Self::new). It
    /// first tests whether this server lets us read WAL positions.
    pub(crate) async fn query(client: &Client) -> Result<String, Error> {
        let positions = format!("pg_current_wal_insert_lsn(), {RECOVERY}, {TIMELINE}");
        let trial = format!("SELECT {positions}, pg_last_wal_receive_lsn()");
        let has_positions = match client.batch_execute(&trial).await.map_err(Error::from) {
            Ok(()) => true,
            Err(error) if error.is_unavailable() => return Err(error),
            // This error means that the server is a standby, where the functions will work once it is
            // promoted. After any other error we do without positions, and can check only the transaction id
            // (rule 3).
            Err(error) => error.code() == Some(&SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE),
        };
        Ok(format!("SELECT txid_current(), {}", if has_positions { &positions } else { "NULL, NULL, NULL" }))
    }

    /// Runs `statements` in a transaction, prepares it with the statement `prepare`, and returns its receipt.
    /// `query` is the result of [`query`](Self::query) for this server.
    ///
    /// Only the first branch of a session reads the recovery and the timeline, and later ones reuse them. On
    /// a primary they change only with a restart, which closes the session. We don't read them when
    /// connecting, because the server may still be a standby then.
    pub(crate) async fn of_branch(
        session: &Session,
        statements: impl Future<Output = Result<(), ResourceError>>,
        query: &str,
        prepare: &str,
    ) -> Result<Self, Error> {
        if let Some([recovered, timeline]) = session.history.get().cloned() {
            let ((), [xid, position]) = session.in_transaction(statements, OF_BRANCH, prepare).await?;
            return Ok(Self::new(&session.server, [xid, position, recovered, timeline]));
        }
        let ((), row) = session.in_transaction(statements, query, prepare).await?;
        let receipt = Self::new(&session.server, row);
        // Later branches use `OF_BRANCH` once `history` is set. That query reads the WAL position, so don't
        // set it if the server does not allow that.
        if !receipt.position.is_empty() {
            session.history.get_or_init(|| [receipt.recovered.clone(), receipt.timeline.clone()]);
        }
        Ok(receipt)
    }

    fn new(server: &str, [xid, position, recovered, timeline]: [String; 4]) -> Self {
        Self { server: server.to_owned(), xid, position, recovered, timeline }
    }

    /// Parses the text form of a receipt. Returns `None` if `line` is in another format, such as the receipt
    /// of a different kind of resource.
    pub(crate) fn parse(line: &str) -> Option<Self> {
        let words: Vec<&str> = line.split(' ').collect();
        let [FORMAT, server, xid, position, recovered, timeline] = words[..] else { return None };
        Some(Self::new(server, [xid, position, recovered, timeline].map(str::to_owned)))
    }

    /// Finds out what happened to this receipt's branch, by the rules in the module header. `client` must be
    /// connected to a primary that has the receipt's identity and no longer has the branch prepared.
    pub(crate) async fn examine(&self, client: &Client) -> Result<Finding, Error> {
        let mut is_same_history = true;
        if !self.position.is_empty() {
            let [position, recovered, timeline] =
                [&self.position, &self.recovered, &self.timeline].map(|it| literal(it));
            // The first column checks rules 1 and 2. The second checks that the server is on our timeline, or
            // on the next one without a restart since its promotion. `pg_last_wal_receive_lsn()` shows the
            // latter, because it is set only if the server has been a standby since it started.
            let query = format!(
                "SELECT pg_current_wal_insert_lsn() < {position} OR (replayed <= {position} AND {RECOVERY} <> {recovered}),
                    {TIMELINE} = {timeline} OR ({TIMELINE} - 1 = {timeline} AND pg_last_wal_receive_lsn() IS NOT NULL)
                FROM pg_last_wal_replay_lsn() AS replayed"
            );
            let [lacks_prepare, continues_timeline] = first_row(client, &query).await?;
            if lacks_prepare == "t" {
                return Ok(Finding::Lost);
            }
            is_same_history = continues_timeline == "t";
        }
        match first_row(client, &format!("SELECT txid_status({})", literal(&self.xid))).await {
            Ok([status]) => Ok(match status.as_str() {
                "committed" if is_same_history => Finding::Committed,
                // A commit in a different history may belong to another transaction with our id. An empty
                // status means that the id is so old that the server has discarded its status.
                "committed" | "" => Finding::Unproven,
                _ => Finding::Lost,
            }),
            // `txid_status` rejects an id that the server has not assigned yet. So this server has never seen
            // our transaction.
            Err(error) if error.code() == Some(&SqlState::INVALID_PARAMETER_VALUE) => Ok(Finding::Lost),
            Err(error) => Err(error.into()),
        }
    }
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { server, xid, position, recovered, timeline } = self;
        write!(f, "{FORMAT} {server} {xid} {position} {recovered} {timeline}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Never change this text: coordinators store it.
    #[test]
    fn the_text_of_a_receipt_is_pinned() {
        let text = "postgres 7001/5 740 0/3000148  1";
        let receipt = Receipt::new("7001/5", ["740", "0/3000148", "", "1"].map(str::to_owned));
        assert_eq!(receipt.to_string(), text);
        assert_eq!(Receipt::parse(text), Some(receipt));
        assert_eq!(Receipt::parse("other 7001/5 740 0/3000148  1"), None);
    }
}
