//! The messages, with every request field of version 3.5. A `oneof` is a set of optional fields.

use crate::schema::{Field, Kind, Schema, enums, messages};

enums! {
    SortOrder { None "NONE", Ascend "ASCEND", Descend "DESCEND" }
    SortTarget { Key "KEY", Version "VERSION", Create "CREATE", Mod "MOD", Value "VALUE" }
    CompareResult { Equal "EQUAL", Greater "GREATER", Less "LESS", NotEqual "NOT_EQUAL" }
    CompareTarget { Version "VERSION", Create "CREATE", Mod "MOD", Value "VALUE", Lease "LEASE" }
    EventType { Put "PUT", Delete "DELETE" }
    Filter { NoPut "NOPUT", NoDelete "NODELETE" }
    AlarmAction { Get "GET", Activate "ACTIVATE", Deactivate "DEACTIVATE" }
    AlarmType { None "NONE", NoSpace "NOSPACE", Corrupt "CORRUPT" }
    ServingStatus { Unknown "UNKNOWN", Serving "SERVING", NotServing "NOT_SERVING", ServiceUnknown "SERVICE_UNKNOWN" }
}

// Keys and values.
messages! {
    Header { 1 cluster_id: uint64, 2 member_id: uint64, 3 revision: int64, 4 raft_term: uint64 }
    // The response of every method that returns only a header.
    Done { 1 header: optional message(Header) }
    KeyValue {
        1 key: bytes, 2 create_revision: int64, 3 mod_revision: int64, 4 version: int64, 5 value: bytes, 6 lease: int64,
    }
    RangeRequest {
        1 key: bytes, 2 range_end: bytes, 3 limit: int64, 4 revision: int64,
        5 sort_order: int32(SortOrder), 6 sort_target: int32(SortTarget),
        7 serializable: bool, 8 keys_only: bool, 9 count_only: bool,
        10 min_mod_revision: int64, 11 max_mod_revision: int64, 12 min_create_revision: int64, 13 max_create_revision: int64,
    }
    RangeResponse { 1 header: optional message(Header), 2 kvs: repeated message(KeyValue), 3 more: bool, 4 count: int64 }
    PutRequest { 1 key: bytes, 2 value: bytes, 3 lease: int64, 4 prev_kv: bool, 5 ignore_value: bool, 6 ignore_lease: bool }
    PutResponse { 1 header: optional message(Header), 2 prev_kv: optional message(KeyValue) }
    DeleteRequest { 1 key: bytes, 2 range_end: bytes, 3 prev_kv: bool }
    DeleteResponse { 1 header: optional message(Header), 2 deleted: int64, 3 prev_kvs: repeated message(KeyValue) }
    Compare {
        1 result: int32(CompareResult), 2 target: int32(CompareTarget), 3 key: bytes, 64 range_end: bytes,
        4 version: int64, 5 create_revision: int64, 6 mod_revision: int64, 7 value: bytes, 8 lease: int64,
    }
    RequestOp {
        1 request_range: optional message(RangeRequest),
        2 request_put: optional message(PutRequest),
        3 request_delete_range: optional message(DeleteRequest),
        4 request_txn: optional message(TxnRequest),
    }
    ResponseOp {
        1 response_range: optional message(RangeResponse),
        2 response_put: optional message(PutResponse),
        3 response_delete_range: optional message(DeleteResponse),
        4 response_txn: optional message(TxnResponse),
    }
    TxnRequest {
        1 compare: repeated message(Compare), 2 success: repeated message(RequestOp), 3 failure: repeated message(RequestOp),
    }
    TxnResponse { 1 header: optional message(Header), 2 succeeded: bool, 3 responses: repeated message(ResponseOp) }
    CompactRequest { 1 revision: int64, 2 physical: bool }
}

// Watches.
messages! {
    WatchRequest {
        1 create_request: optional message(WatchCreate),
        2 cancel_request: optional message(WatchCancel),
        3 progress_request: optional message(WatchProgress),
    }
    WatchCreate {
        1 key: bytes, 2 range_end: bytes, 3 start_revision: int64, 4 progress_notify: bool,
        5 filters: repeated int32(Filter), 6 prev_kv: bool, 7 watch_id: int64, 8 fragment: bool,
    }
    WatchCancel { 1 watch_id: int64 }
    WatchProgress {}
    WatchResponse {
        1 header: optional message(Header), 2 watch_id: int64, 3 created: bool, 4 canceled: bool,
        5 compact_revision: int64, 6 cancel_reason: string, 7 fragment: bool, 11 events: repeated message(Event),
    }
    Event { 1 kind "type": int32(EventType), 2 kv: optional message(KeyValue), 3 prev_kv: optional message(KeyValue) }
}

// Leases.
messages! {
    GrantRequest { 1 ttl "TTL": int64, 2 id "ID": int64 }
    // The response to a grant, and to a renewal.
    LeaseResponse { 1 header: optional message(Header), 2 id "ID": int64, 3 ttl "TTL": int64 }
    RevokeRequest { 1 id "ID": int64 }
    KeepAliveRequest { 1 id "ID": int64 }
    TimeToLiveRequest { 1 id "ID": int64, 2 keys: bool }
    TimeToLiveResponse {
        1 header: optional message(Header), 2 id "ID": int64, 3 ttl "TTL": int64, 4 granted_ttl "grantedTTL": int64,
        5 keys: repeated bytes,
    }
    LeasesRequest {}
    LeasesResponse { 1 header: optional message(Header), 2 leases: repeated message(LeaseStatus) }
    LeaseStatus { 1 id "ID": int64 }
}

// Locks and elections.
messages! {
    LockRequest { 1 name: bytes, 2 lease: int64 }
    LockResponse { 1 header: optional message(Header), 2 key: bytes }
    UnlockRequest { 1 key: bytes }
    LeaderKey { 1 name: bytes, 2 key: bytes, 3 rev: int64, 4 lease: int64 }
    CampaignRequest { 1 name: bytes, 2 lease: int64, 3 value: bytes }
    CampaignResponse { 1 header: optional message(Header), 2 leader: optional message(LeaderKey) }
    ProclaimRequest { 1 leader: optional message(LeaderKey), 2 value: bytes }
    LeaderRequest { 1 name: bytes }
    ObserveRequest { 1 name: bytes }
    LeaderResponse { 1 header: optional message(Header), 2 kv: optional message(KeyValue) }
    ResignRequest { 1 leader: optional message(LeaderKey) }
}

// The cluster.
messages! {
    MemberListRequest { 1 linearizable: bool }
    MemberListResponse { 1 header: optional message(Header), 2 members: repeated message(Member) }
    Member {
        1 id "ID": uint64, 2 name: string, 3 peer_urls "peerURLs": repeated string,
        4 client_urls "clientURLs": repeated string, 5 is_learner "isLearner": bool,
    }
    StatusRequest {}
    StatusResponse {
        1 header: optional message(Header), 2 version: string, 3 db_size "dbSize": int64, 4 leader: uint64,
        5 raft_index "raftIndex": uint64, 6 raft_term "raftTerm": uint64, 7 raft_applied_index "raftAppliedIndex": uint64,
        8 errors: repeated string, 9 db_size_in_use "dbSizeInUse": int64, 10 is_learner "isLearner": bool,
    }
    AlarmRequest { 1 action: int32(AlarmAction), 2 member_id "memberID": uint64, 3 alarm: int32(AlarmType) }
    AlarmResponse { 1 header: optional message(Header), 2 alarms: repeated message(AlarmMember) }
    AlarmMember { 1 member_id "memberID": uint64, 2 alarm: int32(AlarmType) }
    #[prost(skip_debug)]
    AuthenticateRequest { 1 name: string, 2 password: string }
}

impl std::fmt::Debug for AuthenticateRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AuthenticateRequest").field("name", &self.name).finish_non_exhaustive()
    }
}

// The health checks of gRPC.
messages! {
    HealthCheckRequest { 1 service: string }
    HealthWatchRequest { 1 service: string }
    HealthResponse { 1 status: int32(ServingStatus) }
}
