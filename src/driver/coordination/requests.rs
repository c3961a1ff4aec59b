//! Requests of any kind, with retries.

use std::sync::Mutex;

use super::backlog::Unsent;
use super::session::Write;
use super::{CoordinationError, KeyspaceCall, KeyspaceNode};
use crate::coordination::keyspace::{Answer, Command, Outcome, Query};
use crate::driver::adapter::retry::retry;
use crate::driver::runtime::{lock, random};
use crate::internal::coordination::{PutWindow, STOPPED, check_depth, needs_lease_id, with_lease_id};
use crate::internal::replicated::client::{Attempts, RetryTiming};
use crate::replicated::Error;

/// Requests of any kind. The other methods are shorthands for these.
impl KeyspaceNode {
    /// Runs a command at most once, however often it is retried.
    pub fn execute(&self, command: impl Into<Command>) -> KeyspaceCall<Outcome> {
        let (node, command) = (self.clone(), command.into());
        KeyspaceCall::lazy(async move {
            let unsent = node.accept_write();
            node.write_accepted(node.prepare(command).await?, unsent).await
        })
    }

    async fn prepare(&self, command: Command) -> Result<Command, Error> {
        if !needs_lease_id(&command, || self.service().health().status.level) {
            return Ok(command);
        }
        // A node that has just started may report a stale level. Wait until we have a session: opening one
        // goes through the log, so our replica has then caught up far enough to know the level.
        let write = Write::begin(self);
        self.retry(|| write.number()).await?;
        drop(write);
        let level = self.retry(|| self.service().status()).await?.level;
        Ok(with_lease_id(command, level, random()))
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
            check_depth(txn)?;
        }
        let _permit = self.admit(&self.shared.reads).await;
        Ok(self.retry(|| self.service().read(query.clone())).await??)
    }

    pub(super) async fn read_local(&self, query: Query) -> Result<Answer, CoordinationError> {
        let _permit = self.admit(&self.shared.local_reads).await;
        Ok(self.retry(|| self.service().read_caught_up(query.clone())).await??)
    }

    pub(super) async fn write(&self, command: Command) -> Result<Outcome, CoordinationError> {
        self.write_accepted(command, self.accept_write()).await
    }

    async fn write_accepted(
        &self,
        command: Command,
        unsent: Option<Unsent<'_>>,
    ) -> Result<Outcome, CoordinationError> {
        if let Command::Txn(txn) = &command {
            check_depth(txn)?;
        }
        let mut large = match PutWindow::large_bytes(&command) {
            Some(bytes) => Some(self.admit_large(bytes).await),
            None => None,
        };
        let _permit = self.admit(&self.shared.writes).await;
        if self.is_stopped() {
            return Err(STOPPED.into());
        }
        let mut write = Write::begin(self);
        let unsent = Mutex::new(unsent);
        let attempt = || async {
            let reply = self.service().write_once(write.number().await?, command.clone());
            // The service has this attempt now, and its own clean stop waits for it. So we stop counting the
            // write as unsent.
            lock(&unsent).take();
            reply.await
        };
        let result = self.repeat(Attempts::numbered(), attempt).await;
        write.result = result.as_ref().map(drop).map_err(|error| *error);
        if let Some(large) = &mut large {
            large.has_succeeded = result.is_ok();
        }
        Ok(result??)
    }

    /// Retries an idempotent request until it succeeds, fails for good, or the retry timeout passes.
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
