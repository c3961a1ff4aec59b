//! The receipt of a branch: the evidence that tells a repeated commit from a lost branch.
//!
//! A branch that is missing at the server of its receipt is lost if one of these holds:
//!
//! 1. **The server's write-ahead log ends before the prepare.**
//! 2. **The server has recovered since the prepare, and its recovery ended before the prepare.** A standby that was
//!    promoted too early is such a server. `pg_last_wal_replay_lsn()` retains the end of the last recovery.
//! 3. **The transaction id of the branch has not committed.**
//!
//! A committed id alone proves nothing: a server that never saw the id gives it to another transaction. So on a new timeline, rule 2
//! must have seen the promotion itself. A restart or a second promotion replaces that position, and the commit is then *unproven*.
//!
//! One loss remains undetected. A copy of the server has the same timeline if it is started without a promotion, or if both were promoted from
//! one primary. Once it has passed the position and committed the id, only rule 2 tells it from the original, and only until it restarts.

use std::fmt;

use quorate::driver::transactions::ResourceError;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::Error;
use crate::session::{Session, first_row, literal};

/// The first word of a receipt. Coordinators store receipts, so another format needs another word.
const FORMAT: &str = "postgres";
/// The current timeline. The control file would show a promotion only after the next checkpoint.
const TIMELINE: &str = "('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int8";

/// Names the server's last recovery. Two standbys of one primary can end theirs at the same position, and get the same timeline.
const RECOVERY: &str = "pg_last_wal_replay_lsn() || '@' || extract(epoch FROM pg_postmaster_start_time())";

/// The values of a receipt that differ between the branches of one session.
const OF_BRANCH: &str = "SELECT txid_current(), pg_current_wal_insert_lsn()";

/// What a server has shown just before it prepared a branch.
#[derive(Debug, PartialEq)]
pub(crate) struct Receipt {
    /// The [identity](crate::server::identity) of the database.
    pub(crate) server: String,
    /// The transaction id, with its epoch.
    xid: String,
    /// A position in the write-ahead log between the branch's writes and its prepare. Empty if the server shows none.
    position: String,
    /// The server's last [recovery](RECOVERY) before the prepare. Empty if there was none.
    recovered: String,
    timeline: String,
}

/// What has become of a branch that is not prepared any more.
pub(crate) enum Finding {
    Committed,
    Lost,
    Unproven,
}

impl Receipt {
    /// The query that precedes a prepare at this server, and returns the values for [`new`](Self::new).
    pub(crate) async fn query(client: &Client) -> Result<String, Error> {
        let positions = format!("pg_current_wal_insert_lsn(), {RECOVERY}, {TIMELINE}");
        let trial = format!("SELECT {positions}, pg_last_wal_receive_lsn()");
        let has_positions = match client.batch_execute(&trial).await.map_err(Error::from) {
            Ok(()) => true,
            Err(error) if error.is_unavailable() => return Err(error),
            // A standby has them after its promotion. At a server that denies them, only rule 3 applies.
            Err(error) => error.code() == Some(&SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE),
        };
        Ok(format!("SELECT txid_current(), {}", if has_positions { &positions } else { "NULL, NULL, NULL" }))
    }

    /// Runs `statements` in a transaction, and ends it with the statement `prepare`. `query` is the server's [query](Self::query).
    ///
    /// Only the first branch of a session reads the recovery and the timeline. A primary changes them only by a restart, which ends
    /// the session. They are not read when the session begins, because its server may then still be a standby.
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
        // A server that shows no position would refuse the shorter query.
        if !receipt.position.is_empty() {
            session.history.get_or_init(|| [receipt.recovered.clone(), receipt.timeline.clone()]);
        }
        Ok(receipt)
    }

    fn new(server: &str, [xid, position, recovered, timeline]: [String; 4]) -> Self {
        Self { server: server.to_owned(), xid, position, recovered, timeline }
    }

    /// `None` for the receipt of another kind of resource.
    pub(crate) fn parse(line: &str) -> Option<Self> {
        let words: Vec<&str> = line.split(' ').collect();
        let [FORMAT, server, xid, position, recovered, timeline] = words[..] else { return None };
        Some(Self::new(server, [xid, position, recovered, timeline].map(str::to_owned)))
    }

    /// Applies the rules at a primary that has the identity of this receipt, and lacks its branch.
    pub(crate) async fn examine(&self, client: &Client) -> Result<Finding, Error> {
        let mut is_same_history = true;
        if !self.position.is_empty() {
            let [position, recovered, timeline] =
                [&self.position, &self.recovered, &self.timeline].map(|it| literal(it));
            // Only a server that has been a standby since its last start shows a received position.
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
                // The server discards the status of a very old id.
                "committed" | "" => Finding::Unproven,
                _ => Finding::Lost,
            }),
            // The id is in the server's future.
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
