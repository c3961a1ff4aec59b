//! What clients need of the services Cluster and Maintenance. The operator commands make all changes.

use etcd_protocol as etcd;
use etcd_protocol::{AlarmAction, AlarmType};
use quorate::driver::service::Member;
use quorate::raft;
use tonic::Status;

use crate::api::Api;
use crate::errors::unimplemented;
use crate::node::url;

/// Clients choose features by these versions. Kubernetes requests progress only from 3.5.13 on.
pub(crate) const SERVER_VERSION: &str = "3.5.16";
pub(crate) const CLUSTER_VERSION: &str = "3.5.0";

impl Api {
    pub(crate) async fn member_list(
        &self,
        request: etcd::MemberListRequest,
    ) -> Result<etcd::MemberListResponse, Status> {
        let revision = self.view(!request.linearizable).await?.revision();
        let describe = |member: Member| {
            let recorded = member.location.as_ref().and_then(|location| url(&location.metadata).ok());
            let advertised = self.node.service().announcement(member.node).and_then(|text| url(&text).ok());
            let client_url = self.client_urls.get(&member.node).cloned().or(recorded).or(advertised);
            etcd::Member {
                id: member.node.0,
                name: format!("node-{}", member.node.0),
                peer_urls: member
                    .location
                    .iter()
                    .map(|location| format!("tcp://{}", location.endpoint))
                    .collect(),
                client_urls: client_url.into_iter().collect(),
                is_learner: is_learner(member.status),
            }
        };
        let members = self.node.service().members().into_iter().map(describe).collect();
        Ok(etcd::MemberListResponse { header: self.header(revision), members })
    }

    pub(crate) async fn status(&self) -> Result<etcd::StatusResponse, Status> {
        let (keyspace, health) = (self.view(true).await?.status(), self.node.service().health());
        let bytes = (keyspace.bytes + keyspace.history_bytes).cast_signed();
        let no_leader =
            health.status.leader.is_none().then(|| crate::errors::no_leader().message().to_owned());
        let no_space = self.lacks_space(&keyspace).map(|node| format!("memberID:{} alarm:NOSPACE", node.0));
        Ok(etcd::StatusResponse {
            header: self.header(keyspace.revision),
            version: SERVER_VERSION.to_owned(),
            db_size: bytes,
            db_size_in_use: bytes,
            leader: health.status.leader.map_or(0, |leader| leader.0),
            raft_index: health.commit.0,
            raft_term: health.status.term.0,
            raft_applied_index: health.status.applied.index.0,
            errors: no_leader.into_iter().chain(no_space).collect(),
            is_learner: health
                .members
                .iter()
                .any(|member| member.node == health.node && is_learner(member.status)),
        })
    }

    /// The only alarm is a full keyspace or disk. It ends by itself when there is room.
    pub(crate) async fn alarm(&self, request: etcd::AlarmRequest) -> Result<etcd::AlarmResponse, Status> {
        if AlarmAction::of(request.action) != AlarmAction::Get {
            return Err(unimplemented("changes of alarms"));
        }
        let keyspace = self.view(false).await?.status();
        let is_asked = AlarmType::of(request.alarm) != AlarmType::Corrupt;
        let full =
            self.lacks_space(&keyspace).filter(|node| is_asked && [0, node.0].contains(&request.member_id));
        let alarms =
            full.map(|node| etcd::AlarmMember { member_id: node.0, alarm: AlarmType::NoSpace as i32 });
        Ok(etcd::AlarmResponse {
            header: self.header(keyspace.revision),
            alarms: alarms.into_iter().collect(),
        })
    }
}

fn is_learner(status: raft::Status) -> bool {
    matches!(status, raft::Status::Learner | raft::Status::Promoting { .. })
}
