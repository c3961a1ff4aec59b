//! The service Lease.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use etcd_protocol as etcd;
use etcd_protocol::Request;
use quorate::coordination::keyspace::{Command, KeyspaceError, LeaseId, Outcome};
use tokio_stream::StreamExt;
use tonic::Status;

use crate::api::{Api, Outbox, Requests};
use crate::errors::{mismatch, refused};

/// etcd raises a shorter TTL to this one.
const MIN_TTL_SECONDS: i64 = 2;
const MAX_RENEWALS_AT_ONCE: usize = 1024;

/// In etcd's messages, 0 means no lease.
pub(crate) fn lease_id(id: i64) -> Option<LeaseId> {
    (id != 0).then_some(LeaseId(id.cast_unsigned()))
}

fn seconds(duration: Duration) -> i64 {
    duration.as_secs().cast_signed()
}

impl Api {
    pub(crate) async fn grant(&self, request: etcd::GrantRequest) -> Result<etcd::LeaseResponse, Status> {
        let ttl = Duration::from_secs(request.ttl.max(MIN_TTL_SECONDS).cast_unsigned());
        let Outcome::Granted(granted) =
            self.execute(Command::Grant { id: lease_id(request.id), ttl }).await?
        else {
            return Err(mismatch());
        };
        let header = self.header(granted.revision);
        Ok(etcd::LeaseResponse { header, id: granted.id.0.cast_signed(), ttl: seconds(granted.ttl) })
    }

    pub(crate) async fn revoke(&self, request: etcd::RevokeRequest) -> Result<etcd::Done, Status> {
        let Outcome::Done(revision) =
            self.execute(Command::Revoke(LeaseId(request.id.cast_unsigned()))).await?
        else {
            return Err(mismatch());
        };
        Ok(self.done(revision))
    }

    /// A client renews all its leases on one stream. The requests that have arrived share one entry of the log.
    pub(crate) async fn keep_alive(
        &self,
        first: etcd::KeepAliveRequest,
        mut requests: Requests,
        outbox: &Outbox,
    ) -> Result<(), Status> {
        let mut next = Some(Request::KeepAlive(first));
        while let Some(Request::KeepAlive(first)) = next {
            let mut ids = vec![first.id];
            while ids.len() < MAX_RENEWALS_AT_ONCE
                && let Poll::Ready(Some(request)) =
                    poll_fn(|context| Poll::Ready(requests.as_mut().poll_next(context))).await
                && let Request::KeepAlive(request) = request?
            {
                ids.push(request.id);
            }
            let renew = Command::Renew(ids.iter().map(|id| LeaseId(id.cast_unsigned())).collect());
            let Outcome::Renewed(renewed) = self.execute(renew).await? else { return Err(mismatch()) };
            for (id, ttl) in ids.into_iter().zip(renewed.ttls) {
                let header = self.header(renewed.revision);
                outbox.send(etcd::LeaseResponse { header, id, ttl: ttl.map_or(0, seconds) }).await?;
            }
            next = requests.try_next().await?;
        }
        Ok(())
    }

    pub(crate) async fn time_to_live(
        &self,
        request: etcd::TimeToLiveRequest,
    ) -> Result<etcd::TimeToLiveResponse, Status> {
        let view = self.view(false).await?;
        let (ttl, granted_ttl, keys) = match view.lease(LeaseId(request.id.cast_unsigned()), request.keys) {
            Ok(lease) => (
                seconds(lease.remaining),
                seconds(lease.ttl),
                lease.keys.iter().map(|entry| entry.key().to_vec()).collect(),
            ),
            Err(KeyspaceError::LeaseNotFound(_)) => (-1, 0, Vec::new()),
            Err(refusal) => return Err(refused(refusal)),
        };
        Ok(etcd::TimeToLiveResponse {
            header: self.header(view.revision()),
            id: request.id,
            ttl,
            granted_ttl,
            keys,
        })
    }

    pub(crate) async fn leases(&self) -> Result<etcd::LeasesResponse, Status> {
        let view = self.view(false).await?;
        let leases = view.leases().map(|id| etcd::LeaseStatus { id: id.0.cast_signed() }).collect();
        Ok(etcd::LeasesResponse { header: self.header(view.revision()), leases })
    }
}
