//! Dispatches the calls of both protocols.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use etcd_protocol::{Done, Header, Method, Request};
use prost::Message;
use quorate::coordination::keyspace::Revision;
use quorate::driver::coordination::KeyspaceNode;
use quorate::id::NodeId;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::Status;

use crate::errors::{malformed, no_authentication, no_leader, too_large};
use crate::limits::{ClientLimits, RequestLimit};

/// The responses that wait for a slow client. A watch reads no further events meanwhile.
const QUEUED_RESPONSES: usize = 16;
/// A stream that needs a leader ends after this many seconds without one.
const LEADERLESS_SECONDS: u32 = 3;

pub(crate) type Requests = Pin<Box<dyn Stream<Item = Result<Request, Status>> + Send>>;
pub(crate) type Responses = Pin<Box<dyn Stream<Item = Result<Vec<u8>, Status>> + Send>>;

/// The sending end of a streaming call.
pub(crate) struct Outbox(mpsc::Sender<Result<Vec<u8>, Status>>);

impl Outbox {
    pub(crate) async fn send(&self, response: impl Message) -> Result<(), Status> {
        self.0.send(Ok(response.encode_to_vec())).await.map_err(|_| Status::cancelled("the client has left"))
    }
}

/// etcd's API at one node. Each service adds its methods in its own file.
pub(crate) struct Api {
    pub(crate) node: KeyspaceNode,
    /// The URLs from the command line.
    pub(crate) client_urls: BTreeMap<NodeId, String>,
    pub(crate) request_limit: RequestLimit,
    pub(crate) limits: ClientLimits,
    /// Each watch holds a clone, so the references count the watches.
    pub(crate) watchers: Arc<()>,
}

impl Api {
    pub(crate) fn decode(&self, method: &Method, bytes: &[u8]) -> Result<Request, Status> {
        if bytes.len() > self.request_limit.bytes() {
            return Err(too_large());
        }
        method.decode(bytes).map_err(malformed)
    }

    /// Runs a call. Dropping the future or the responses cancels it.
    pub(crate) async fn call(
        self: Arc<Self>,
        method: &Method,
        needs_leader: bool,
        mut requests: Requests,
    ) -> Result<Responses, Status> {
        if needs_leader && !self.has_leader() {
            return Err(no_leader());
        }
        if method.is_streaming() {
            let (sender, receiver) = mpsc::channel(QUEUED_RESPONSES);
            tokio::spawn(async move {
                let outbox = Outbox(sender);
                let status = tokio::select! {
                    biased;
                    result = self.stream(requests, &outbox) => result.err(),
                    () = self.leader_lost(), if needs_leader => Some(no_leader()),
                    () = outbox.0.closed() => None,
                };
                if let Some(status) = status {
                    let _ = outbox.0.send(Err(status)).await;
                }
            });
            return Ok(Box::pin(ReceiverStream::new(receiver)));
        }
        let (Some(request), None) = (requests.try_next().await?, requests.try_next().await?) else {
            return Err(Status::invalid_argument(format!("{} takes exactly one request", method.path)));
        };
        Ok(Box::pin(tokio_stream::once(Ok(self.unary(request).await?))))
    }

    async fn unary(&self, request: Request) -> Result<Vec<u8>, Status> {
        Ok(match request {
            Request::Range(request) => self.range(request).await?.encode_to_vec(),
            Request::Put(request) => self.put(request).await?.encode_to_vec(),
            Request::Delete(request) => self.delete(request).await?.encode_to_vec(),
            Request::Txn(request) => self.txn(request).await?.encode_to_vec(),
            Request::Compact(request) => self.compact(request).await?.encode_to_vec(),
            Request::Grant(request) => self.grant(request).await?.encode_to_vec(),
            Request::Revoke(request) => self.revoke(request).await?.encode_to_vec(),
            Request::TimeToLive(request) => self.time_to_live(request).await?.encode_to_vec(),
            Request::Leases(_) => self.leases().await?.encode_to_vec(),
            Request::Lock(request) => self.lock(request).await?.encode_to_vec(),
            Request::Unlock(request) => self.unlock(request).await?.encode_to_vec(),
            Request::Campaign(request) => self.campaign(request).await?.encode_to_vec(),
            Request::Proclaim(request) => self.proclaim(request).await?.encode_to_vec(),
            Request::Leader(request) => self.leader(request).await?.encode_to_vec(),
            Request::Resign(request) => self.resign(request).await?.encode_to_vec(),
            Request::MemberList(request) => self.member_list(request).await?.encode_to_vec(),
            Request::Status(_) => self.status().await?.encode_to_vec(),
            Request::Alarm(request) => self.alarm(request).await?.encode_to_vec(),
            Request::Authenticate(_) => return Err(no_authentication()),
            Request::HealthCheck(request) => self.check_health(&request.service)?.encode_to_vec(),
            Request::Watch(_) | Request::KeepAlive(_) | Request::Observe(_) | Request::HealthWatch(_) => {
                unreachable!("a streaming method")
            }
        })
    }

    async fn stream(&self, mut requests: Requests, outbox: &Outbox) -> Result<(), Status> {
        let Some(first) = requests.try_next().await? else { return Ok(()) };
        match first {
            Request::Watch(first) => self.watch(first, requests, outbox).await,
            Request::KeepAlive(first) => self.keep_alive(first, requests, outbox).await,
            Request::Observe(request) => self.observe(request, outbox).await,
            Request::HealthWatch(request) => self.watch_health(&request.service, outbox).await,
            _ => unreachable!("a unary method"),
        }
    }

    pub(crate) fn header(&self, revision: Revision) -> Option<Header> {
        let health = self.node.service().health();
        let (cluster_id, member_id, raft_term) = (health.cluster.0, health.node.0, health.status.term.0);
        Some(Header { cluster_id, member_id, raft_term, revision: revision.0.cast_signed() })
    }

    pub(crate) fn done(&self, revision: Revision) -> Done {
        Done { header: self.header(revision) }
    }

    fn has_leader(&self) -> bool {
        self.node.service().health().status.leader.is_some()
    }

    async fn leader_lost(&self) {
        let mut seconds = 0;
        while seconds < LEADERLESS_SECONDS {
            tokio::time::sleep(Duration::from_secs(1)).await;
            seconds = if self.has_leader() { 0 } else { seconds + 1 };
        }
    }
}
