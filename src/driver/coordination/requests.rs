//! Requests of any kind, with retries.

use super::error::STOPPED;
use super::session::Write;
use super::{CoordinationError, KeyspaceCall, KeyspaceNode};
use crate::coordination::keyspace::{Answer, Command, KeyspaceError, LeaseId, Outcome, Query, Txn, TxnOp};
use crate::driver::retry::retry;
use crate::driver::runtime::random;
use crate::replicated::Error;
use crate::replicated::client::{Attempts, RetryTiming};

/// Encoding recurses into nested transactions, so their depth is limited before it.
const MAX_DEPTH: u32 = 128;
/// Random lease ids are between this one and its double, where those of the keyspace begin.
const FIRST_RANDOM_LEASE: u64 = 1 << 55;

/// Requests of any kind. The other methods are shorthands for these.
impl KeyspaceNode {
    /// Runs a command at most once, however often it is retried.
    pub fn execute(&self, command: impl Into<Command>) -> KeyspaceCall<Outcome> {
        let (node, command) = (self.clone(), command.into());
        KeyspaceCall::lazy(async move { node.write(node.with_lease_id(command).await?).await })
    }

    /// Below level 2 the keyspace chooses the same lease ids in every cluster. So this node chooses a random one.
    async fn with_lease_id(&self, command: Command) -> Result<Command, CoordinationError> {
        let Command::Grant { id: None | Some(LeaseId(0)), ttl } = command else { return Ok(command) };
        if self.service().health().status.level >= 2 {
            return Ok(command);
        }
        // A node that has just started knows the level once it has a session.
        let write = Write::begin(self);
        self.retry(|| write.number()).await?;
        drop(write);
        if self.retry(|| self.service().status()).await?.level >= 2 {
            return Ok(command);
        }
        let id = FIRST_RANDOM_LEASE + random() % FIRST_RANDOM_LEASE;
        Ok(Command::Grant { id: Some(LeaseId(id)), ttl })
    }

    /// A linearizable read: it sees every write that has finished at any node. It runs inside the replica, so use
    /// [`range`](Self::range) or [`view`](Self::view) to read many keys.
    pub fn query(&self, query: Query) -> KeyspaceCall<Answer> {
        let node = self.clone();
        KeyspaceCall::lazy(async move { node.read(query).await })
    }

    /// A stale read of this node's replica, which may be of any age. After a start it waits until the node has
    /// [caught up](crate::driver::service::Service::read_caught_up) once. Afterwards it needs no other node.
    pub fn query_local(&self, query: Query) -> KeyspaceCall<Answer> {
        let node = self.clone();
        KeyspaceCall::lazy(async move { node.read_local(query).await })
    }

    pub(super) async fn read(&self, query: Query) -> Result<Answer, CoordinationError> {
        if let Query::Txn(txn) = &query {
            check_depth(txn, MAX_DEPTH)?;
        }
        let _ticket = self.admit(&self.shared.reads).await;
        Ok(self.retry(|| self.service().read(query.clone())).await??)
    }

    pub(super) async fn read_local(&self, query: Query) -> Result<Answer, CoordinationError> {
        let _ticket = self.admit(&self.shared.local_reads).await;
        Ok(self.retry(|| self.service().read_caught_up(query.clone())).await??)
    }

    pub(super) async fn write(&self, command: Command) -> Result<Outcome, CoordinationError> {
        if let Command::Txn(txn) = &command {
            check_depth(txn, MAX_DEPTH)?;
        }
        let _ticket = self.admit(&self.shared.writes).await;
        if self.is_stopped() {
            return Err(STOPPED.into());
        }
        let mut write = Write::begin(self);
        let attempt = || async { self.service().write_once(write.number().await?, command.clone()).await };
        let result = self.repeat(Attempts::numbered(), attempt).await;
        write.result = result.as_ref().map(drop).map_err(|error| *error);
        Ok(result??)
    }

    /// Repeats a request that may run twice.
    pub(super) async fn retry<T, F>(&self, attempt: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        self.repeat(Attempts::idempotent(), attempt).await
    }

    async fn repeat<T, F>(&self, mut attempts: Attempts, attempt: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        retry(&self.shared.executor, RetryTiming::new(self.retry_timeout), &mut attempts, attempt).await
    }
}

fn check_depth(txn: &Txn, left: u32) -> Result<(), KeyspaceError> {
    let left = left.checked_sub(1).ok_or(KeyspaceError::TooManyOps { max: MAX_DEPTH })?;
    txn.success.iter().chain(&txn.failure).try_for_each(|op| match op {
        TxnOp::Txn(nested) => check_depth(nested, left),
        _ => Ok(()),
    })
}
