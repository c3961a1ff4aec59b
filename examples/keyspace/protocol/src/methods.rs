//! The methods, with their paths in gRPC and in the JSON gateway.

use prost::Message;

use crate::messages::*;
use crate::schema::{Malformed, Schema};

/// A method of the API.
pub struct Method {
    /// The path in gRPC.
    pub path: &'static str,
    /// The paths in the JSON gateway, after `/v3/`.
    pub routes: &'static [&'static str],
    pub request: fn() -> &'static Schema,
    pub response: fn() -> &'static Schema,
    decode: fn(&[u8]) -> Result<Request, prost::DecodeError>,
}

impl Method {
    /// Decodes a request, and refuses it if any part is unknown.
    pub fn decode(&self, bytes: &[u8]) -> Result<Request, Malformed> {
        (self.request)().check(bytes, 0)?;
        Ok((self.decode)(bytes)?)
    }

    /// Whether a call has any number of responses.
    pub fn is_streaming(&self) -> bool {
        [WatchRequest::PATH, KeepAliveRequest::PATH, ObserveRequest::PATH, HealthWatchRequest::PATH]
            .contains(&self.path)
    }
}

/// The request of a method.
pub trait Call: Message {
    const PATH: &str;
    type Response: Message + Default;
}

macro_rules! methods {
    ($($variant:ident($request:ident) -> $response:ident, $path:literal, $routes:expr;)*) => {
        /// The request of any method.
        #[derive(Clone, Debug)]
        pub enum Request { $($variant($request)),* }

        /// All methods that the server implements.
        pub static METHODS: &[Method] = &[$(Method {
            path: $path,
            routes: &$routes,
            request: $request::schema,
            response: $response::schema,
            decode: |bytes| $request::decode(bytes).map(Request::$variant),
        }),*];

        $(impl Call for $request {
            const PATH: &str = $path;
            type Response = $response;
        })*
    };
}

methods! {
    Range(RangeRequest) -> RangeResponse, "/etcdserverpb.KV/Range", ["kv/range"];
    Put(PutRequest) -> PutResponse, "/etcdserverpb.KV/Put", ["kv/put"];
    Delete(DeleteRequest) -> DeleteResponse, "/etcdserverpb.KV/DeleteRange", ["kv/deleterange"];
    Txn(TxnRequest) -> TxnResponse, "/etcdserverpb.KV/Txn", ["kv/txn"];
    Compact(CompactRequest) -> Done, "/etcdserverpb.KV/Compact", ["kv/compaction"];
    Watch(WatchRequest) -> WatchResponse, "/etcdserverpb.Watch/Watch", ["watch"];
    Grant(GrantRequest) -> LeaseResponse, "/etcdserverpb.Lease/LeaseGrant", ["lease/grant"];
    Revoke(RevokeRequest) -> Done, "/etcdserverpb.Lease/LeaseRevoke", ["lease/revoke", "kv/lease/revoke"];
    KeepAlive(KeepAliveRequest) -> LeaseResponse, "/etcdserverpb.Lease/LeaseKeepAlive", ["lease/keepalive"];
    TimeToLive(TimeToLiveRequest) -> TimeToLiveResponse, "/etcdserverpb.Lease/LeaseTimeToLive",
        ["lease/timetolive", "kv/lease/timetolive"];
    Leases(LeasesRequest) -> LeasesResponse, "/etcdserverpb.Lease/LeaseLeases", ["lease/leases", "kv/lease/leases"];
    Lock(LockRequest) -> LockResponse, "/v3lockpb.Lock/Lock", ["lock/lock"];
    Unlock(UnlockRequest) -> Done, "/v3lockpb.Lock/Unlock", ["lock/unlock"];
    Campaign(CampaignRequest) -> CampaignResponse, "/v3electionpb.Election/Campaign", ["election/campaign"];
    Proclaim(ProclaimRequest) -> Done, "/v3electionpb.Election/Proclaim", ["election/proclaim"];
    Leader(LeaderRequest) -> LeaderResponse, "/v3electionpb.Election/Leader", ["election/leader"];
    Observe(ObserveRequest) -> LeaderResponse, "/v3electionpb.Election/Observe", ["election/observe"];
    Resign(ResignRequest) -> Done, "/v3electionpb.Election/Resign", ["election/resign"];
    MemberList(MemberListRequest) -> MemberListResponse, "/etcdserverpb.Cluster/MemberList", ["cluster/member/list"];
    Status(StatusRequest) -> StatusResponse, "/etcdserverpb.Maintenance/Status", ["maintenance/status"];
    Alarm(AlarmRequest) -> AlarmResponse, "/etcdserverpb.Maintenance/Alarm", ["maintenance/alarm"];
    Authenticate(AuthenticateRequest) -> Done, "/etcdserverpb.Auth/Authenticate", ["auth/authenticate"];
    HealthCheck(HealthCheckRequest) -> HealthResponse, "/grpc.health.v1.Health/Check", [];
    HealthWatch(HealthWatchRequest) -> HealthResponse, "/grpc.health.v1.Health/Watch", [];
}
