//! Health probes over HTTP and gRPC, the alarm `NOSPACE`, and Prometheus metrics.

use std::sync::Arc;
use std::time::Duration;

use etcd_protocol::{HealthResponse, ServingStatus};
use quorate::coordination::keyspace::KeyspaceStatus;
use quorate::id::NodeId;
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::api::{Api, Outbox};

/// A node that has not caught up since its start answers no read. A monitor waits this long, and then omits the keyspace.
const READ_TIMEOUT: Duration = Duration::from_millis(500);
/// How often a stream of health checks looks for a change.
const HEALTH_INTERVAL: Duration = Duration::from_millis(250);

/// What an HTTP probe demands of a running node.
#[derive(Clone, Copy)]
pub(crate) struct Probe {
    needs_quorum: bool,
    needs_space: bool,
}

impl Probe {
    /// `None` if `path` is no probe. As in etcd, unknown parameters have no effect.
    pub(crate) fn parse(path: &str, query: form_urlencoded::Parse<'_>) -> Option<Self> {
        let has = |name: &str, value: &str| query.into_iter().any(|pair| pair.0 == name && pair.1 == value);
        Some(match path {
            "/livez" | "/livez/serializable_read" | "/readyz/serializable_read" => {
                Self { needs_quorum: false, needs_space: false }
            }
            "/readyz/linearizable_read" => Self { needs_quorum: true, needs_space: false },
            // A full keyspace remains ready, so that clients can reach it to delete keys.
            "/readyz" => Self { needs_quorum: !has("exclude", "linearizable_read"), needs_space: false },
            "/health" => {
                Self { needs_quorum: !has("serializable", "true"), needs_space: !has("exclude", "NOSPACE") }
            }
            _ => return None,
        })
    }
}

impl Api {
    /// The error is the reason for an operator.
    pub(crate) async fn probe(&self, probe: Probe) -> Result<(), String> {
        let health = self.node.health();
        let is_healthy = if probe.needs_quorum { health.is_ready() } else { health.is_live() };
        if !is_healthy {
            return Err(health.condition.to_string());
        }
        if probe.needs_space && self.local_status().await.is_some_and(|it| self.lacks_space(&it).is_some()) {
            return Err("ALARM NOSPACE".to_owned());
        }
        Ok(())
    }

    /// The member for which the alarm `NOSPACE` is raised.
    ///
    /// The alarm follows from the sizes, and not from a refused write. So each node reports a full keyspace, one oversized write
    /// raises no alarm, and the alarm ends when there is room again.
    pub(crate) fn lacks_space(&self, keyspace: &KeyspaceStatus) -> Option<NodeId> {
        let health = self.node.health();
        let quota = keyspace.limits.max_bytes;
        let reserve = (self.request_limit.message_bytes() as u64).min(quota / 10);
        if quota.saturating_sub(keyspace.bytes) <= reserve {
            return Some(health.node);
        }
        let refuses_writes =
            health.room_bytes.is_some_and(|room| room < self.request_limit.message_bytes() as u64);
        health.full_disk.filter(|_| refuses_writes)
    }

    pub(crate) fn check_health(&self, service: &str) -> Result<HealthResponse, Status> {
        match self.serving_status(service) {
            ServingStatus::ServiceUnknown => Err(Status::not_found("unknown service")),
            status => Ok(HealthResponse { status: status as i32 }),
        }
    }

    pub(crate) async fn watch_health(&self, service: &str, outbox: &Outbox) -> Result<(), Status> {
        let mut reported = None;
        loop {
            let status = self.serving_status(service) as i32;
            if reported.replace(status) != Some(status) {
                outbox.send(HealthResponse { status }).await?;
            }
            sleep(HEALTH_INTERVAL).await;
        }
    }

    /// The empty name stands for the whole server.
    fn serving_status(&self, service: &str) -> ServingStatus {
        match service {
            "" if self.node.health().is_ready() => ServingStatus::Serving,
            "" => ServingStatus::NotServing,
            _ => ServingStatus::ServiceUnknown,
        }
    }

    /// The metrics of the service, and those of the keyspace.
    pub(crate) async fn metrics(&self) -> String {
        let watchers = Arc::strong_count(&self.watchers) as u64 - 1;
        let mut gauges = vec![("watchers", "The watches of this node's clients.", watchers)];
        if let Some(keyspace) = self.local_status().await {
            gauges.extend([
                ("revision", "The current revision.", keyspace.revision.0),
                ("keys", "The current keys.", keyspace.keys),
                ("leases", "The current leases.", keyspace.leases),
                ("bytes", "The size that counts against the quota.", keyspace.bytes),
                ("max_bytes", "The quota.", keyspace.limits.max_bytes),
                ("history_bytes", "The size of the retained revisions.", keyspace.history_bytes),
                (
                    "no_space",
                    "Whether the alarm NOSPACE is raised.",
                    self.lacks_space(&keyspace).is_some().into(),
                ),
            ]);
        }
        let mut text = self.node.health().to_prometheus();
        for (name, help, value) in gauges {
            let name = format!("quorate_keyspace_{name}");
            text += &format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}\n");
        }
        text
    }

    async fn local_status(&self) -> Option<KeyspaceStatus> {
        let view = timeout(READ_TIMEOUT, self.node.view_local()).await.ok()?;
        Some(view.ok()?.status())
    }
}
