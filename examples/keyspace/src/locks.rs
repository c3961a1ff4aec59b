//! The services Lock and Election. Their keys are `NAME/LEASE`, so clients that run etcd's recipe themselves share the queue.

use std::time::Duration;

use etcd_protocol as etcd;
use quorate::coordination::RecipeError;
use quorate::coordination::keyspace::{
    Compare, Delete, KeyValue, KeyspaceError, Operand, Put, Relation, Revision, Txn, TxnOp, TxnOutcome,
};
use quorate::coordination::registry::Mirror;
use quorate::driver::coordination::CoordinationError;
use tonic::Status;

use crate::api::{Api, Outbox};
use crate::errors::{failed, refused, unavailable};
use crate::kv::key_value;
use crate::lease::lease_id;

/// A request without a lease receives one with this TTL, which nothing renews.
const DEFAULT_TTL: Duration = Duration::from_secs(60);
const SESSION_EXPIRED: &str = "mutex: session is expired";

impl Api {
    pub(crate) async fn lock(&self, request: etcd::LockRequest) -> Result<etcd::LockResponse, Status> {
        let (revision, entry) = self.acquire(request.name, request.lease, Vec::new()).await?;
        Ok(etcd::LockResponse { header: self.header(revision), key: entry.key().to_vec() })
    }

    pub(crate) async fn unlock(&self, request: etcd::UnlockRequest) -> Result<etcd::Done, Status> {
        let request = etcd::DeleteRequest { key: request.key, ..Default::default() };
        Ok(etcd::Done { header: self.delete(request).await.map_err(plain)?.header })
    }

    pub(crate) async fn campaign(
        &self,
        request: etcd::CampaignRequest,
    ) -> Result<etcd::CampaignResponse, Status> {
        let (revision, entry) = self.acquire(request.name.clone(), request.lease, request.value).await?;
        let etcd::KeyValue { key, create_revision: rev, lease, .. } = key_value(&entry);
        let leader = Some(etcd::LeaderKey { name: request.name, key, rev, lease });
        Ok(etcd::CampaignResponse { header: self.header(revision), leader })
    }

    pub(crate) async fn proclaim(&self, request: etcd::ProclaimRequest) -> Result<etcd::Done, Status> {
        let leader = leader_key(request.leader)?;
        let mut put = Put::new(leader.key.clone(), request.value);
        (put.lease, put.ignore_lease) = (lease_id(leader.lease), leader.lease == 0);
        let outcome = self.as_leader(leader, put.into()).await?;
        if outcome.succeeded {
            Ok(self.done(outcome.revision))
        } else {
            Err(Status::unknown("election: not leader"))
        }
    }

    pub(crate) async fn resign(&self, request: etcd::ResignRequest) -> Result<etcd::Done, Status> {
        let leader = leader_key(request.leader)?;
        let delete = Delete::new(leader.key.clone());
        Ok(self.done(self.as_leader(leader, delete.into()).await?.revision))
    }

    pub(crate) async fn leader(&self, request: etcd::LeaderRequest) -> Result<etcd::LeaderResponse, Status> {
        let (revision, holder) = self.holder(&request.name).await?;
        let entry = holder.ok_or_else(|| Status::unknown("election: no leader"))?;
        Ok(etcd::LeaderResponse { header: self.header(revision), kv: Some(key_value(&entry)) })
    }

    /// The first leader is linearizable. Later ones follow this node's replica, as a watch does, so they may arrive late.
    ///
    /// Clients expect each proclamation, whereas the library's observer skips to the latest. So the queue advances by single revisions.
    pub(crate) async fn observe(&self, request: etcd::ObserveRequest, outbox: &Outbox) -> Result<(), Status> {
        let mut queue = Mirror::of_election(request.name);
        let mut reported = None;
        loop {
            queue.listed(&self.node.range(queue.list()).await.map_err(failed)?);
            self.report_leader(&queue, &mut reported, outbox).await?;
            let Some((keys, from)) = queue.cursor() else { continue };
            let mut watch = self.node.watch_from(keys.clone(), from);
            loop {
                let mut page = match watch.next().await {
                    Err(CoordinationError::Refused(KeyspaceError::Compacted { .. })) => break,
                    result => result.map_err(failed)?,
                };
                let events = std::mem::take(&mut page.events);
                for of_revision in events.chunk_by(|one, next| one.revision() == next.revision()) {
                    page.events = of_revision.to_vec();
                    page.next = of_revision[0].revision().next();
                    queue.apply(&page);
                    self.report_leader(&queue, &mut reported, outbox).await?;
                }
            }
        }
    }

    /// Sends the leader, unless it is the `reported` one.
    async fn report_leader(
        &self,
        queue: &Mirror,
        reported: &mut Option<KeyValue>,
        outbox: &Outbox,
    ) -> Result<(), Status> {
        let Some(leader) = queue.leader().filter(|leader| Some(*leader) != reported.as_ref()) else {
            return Ok(());
        };
        *reported = Some(leader.clone());
        let header = self.header(leader.mod_revision());
        outbox.send(etcd::LeaderResponse { header, kv: Some(key_value(leader)) }).await
    }

    /// Returns the caller's key, and a revision at which it was the oldest. The fencing token is the revision that created the key.
    async fn acquire(
        &self,
        name: Vec<u8>,
        lease: i64,
        value: Vec<u8>,
    ) -> Result<(Revision, KeyValue), Status> {
        let lease = match lease_id(lease) {
            Some(lease) => lease,
            None => self.node.grant(DEFAULT_TTL).await.map_err(failed)?,
        };
        // Nothing may be awaited after this call: a client that left meanwhile would leave its key behind.
        let (entry, revision) =
            self.node.enqueue_with_revision(name, lease, value).await.map_err(recipe_failed)?;
        Ok((revision, entry))
    }

    /// Reads the oldest contender linearizably, and returns the revision of the read.
    ///
    /// [`Mirror`] selects the key, as it does for `Observe`. Keys of nested names and keys without a lease are no contenders.
    async fn holder(&self, name: &[u8]) -> Result<(Revision, Option<KeyValue>), Status> {
        let mut queue = Mirror::of_election(name);
        let found = self.view(false).await?.range(&queue.list()).map_err(refused)?;
        queue.listed(&found);
        Ok((found.revision, queue.leader().cloned()))
    }

    async fn as_leader(&self, leader: etcd::LeaderKey, operation: TxnOp) -> Result<TxnOutcome, Status> {
        let is_leader = Compare::created_at(&leader.key, Revision(leader.rev.cast_unsigned()));
        // A key that has lost its lease has left the queue. With a lease again, it would overtake its successor.
        let is_queued = Compare::new(leader.key, Relation::NotEqual, Operand::Lease(None));
        self.node
            .txn(Txn::new().when(is_leader).when(is_queued).then(operation))
            .await
            .map_err(|error| plain(failed(error)))
    }
}

fn leader_key(leader: Option<etcd::LeaderKey>) -> Result<etcd::LeaderKey, Status> {
    let leader = leader.ok_or_else(|| Status::unknown(r#""leader" field must be provided"#))?;
    // A key of `shop/eu` also begins with `shop`. etcd ignores the name, so a client may omit it.
    let last = leader.key.strip_prefix(&[&leader.name[..], b"/"].concat()[..]);
    let is_of_election = leader.name.is_empty() || last.is_some_and(|last| !last.contains(&b'/'));
    if leader.rev <= 0 || !is_of_election {
        return Err(Status::invalid_argument(
            "the leader's name, key or rev is wrong: pass what Campaign has returned",
        ));
    }
    Ok(leader)
}

fn recipe_failed(error: RecipeError) -> Status {
    match error {
        RecipeError::Refused(refusal) => plain(refused(refusal)),
        RecipeError::Unavailable(error) => unavailable(error),
        RecipeError::KeyLost | RecipeError::LeaseLost => Status::unknown(SESSION_EXPIRED),
        other => Status::unknown(other.to_string()),
    }
}

/// In these two services, etcd reports a refusal with the code `Unknown`.
fn plain(status: Status) -> Status {
    if status.code() == tonic::Code::Unavailable { status } else { Status::unknown(status.message()) }
}
