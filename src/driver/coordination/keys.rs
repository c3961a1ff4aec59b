//! Reads and writes of keys.

use super::{KeyspaceCall, KeyspaceNode};
use crate::coordination::keyspace::{
    Answer, Command, Delete, Found, Get, KeyRange, KeyValue, Keyspace, KeyspaceLimits, KeyspaceStatus,
    Outcome, Put, Query, Revision, Txn, TxnOutcome,
};

/// Unwraps the expected variant of an `Answer` or an `Outcome`. The keyspace always responds with the variant
/// that matches the request, so any other one is a bug.
macro_rules! variant {
    ($variant:path, $result:expr) => {
        match $result {
            $variant(content) => content,
            other => unreachable!("the keyspace has answered with {other:?}"),
        }
    };
}
pub(super) use variant;

/// Keys.
impl KeyspaceNode {
    /// Reads one key.
    pub fn get(&self, key: impl Into<Vec<u8>>) -> KeyspaceCall<Option<KeyValue>> {
        let found = self.range(Get::new(KeyRange::key(key)));
        KeyspaceCall::lazy(async move { Ok(found.await?.entries.pop()) })
    }

    /// Reads a range of keys. The caller collects and sorts them from a [`view`](Self::view).
    pub fn range(&self, get: Get) -> KeyspaceCall<Found> {
        let node = self.clone();
        KeyspaceCall::lazy(async move {
            if crate::internal::coordination::is_one_key(&get.keys) {
                return Ok(variant!(Answer::Found, node.read(Query::Get(get)).await?));
            }
            Ok(node.view().await?.range(&get)?)
        })
    }

    /// Writes a key without a lease, and returns its revision. [`execute`](Self::execute) takes a [`Put`] with options.
    pub fn put(&self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> KeyspaceCall<Revision> {
        self.execute_for_revision(Put::new(key, value).into())
    }

    /// Deletes a key or a range, and returns the number of deleted keys.
    pub fn delete(&self, keys: impl Into<KeyRange>) -> KeyspaceCall<u64> {
        let outcome = self.execute(Delete::new(keys));
        KeyspaceCall::lazy(async move { Ok(variant!(Outcome::Deleted, outcome.await?).count) })
    }

    /// Runs a transaction. One that only reads does not go through the log.
    pub fn txn(&self, txn: Txn) -> KeyspaceCall<TxnOutcome> {
        let node = self.clone();
        KeyspaceCall::lazy(async move {
            if txn.is_read_only() {
                return Ok(node.view().await?.read_txn(&txn)?);
            }
            Ok(variant!(Outcome::Txn, node.write(txn.into()).await?))
        })
    }

    /// A linearizable copy of the whole keyspace, in constant time. It retains all versions in it, so drop it soon.
    pub fn view(&self) -> KeyspaceCall<Keyspace> {
        let answer = self.query(Query::View);
        KeyspaceCall::lazy(async move { Ok(*variant!(Answer::View, answer.await?)) })
    }

    /// As [`view`](Self::view), of this node's replica, which may be of any age. After a start it waits as
    /// [`query_local`](Self::query_local) does.
    pub fn view_local(&self) -> KeyspaceCall<Keyspace> {
        let answer = self.query_local(Query::View);
        KeyspaceCall::lazy(async move { Ok(*variant!(Answer::View, answer.await?)) })
    }

    /// The revision, the sizes and the limits.
    pub fn status(&self) -> KeyspaceCall<KeyspaceStatus> {
        let answer = self.query(Query::Status);
        KeyspaceCall::lazy(async move { Ok(variant!(Answer::Status, answer.await?)) })
    }

    /// Discards the history before `revision`, and returns the current revision.
    pub fn compact(&self, revision: Revision) -> KeyspaceCall<Revision> {
        self.execute_for_revision(Command::Compact(revision))
    }

    /// Replaces the limits of the whole cluster, and returns the current revision.
    pub fn set_limits(&self, limits: KeyspaceLimits) -> KeyspaceCall<Revision> {
        self.execute_for_revision(Command::SetLimits(limits))
    }

    pub(super) fn execute_for_revision(&self, command: Command) -> KeyspaceCall<Revision> {
        let outcome = self.execute(command);
        KeyspaceCall::lazy(async move { Ok(outcome.await?.revision()) })
    }
}
