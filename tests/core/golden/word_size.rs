//! Limits that must be equal on 32 and 64 bits, because the replicas of one cluster decide by them.

use std::time::Duration;

use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::saga::workflow::{
    Command, Config, Member, Notice, Plan, PlanStep, Refusal, Request, WallTime, Work,
};
use quorate::saga::{Kind, Version};
use quorate::saga_on_raft::EngineOnRaft;
use quorate::testing::Cluster;
use quorate::{on_raft, raft};

#[test]
fn the_room_for_the_values_of_a_saga() {
    let (me, group, seed) = (NodeId(1), NodeId(100), 7_u32);
    let step = PlanStep::new("charge", Kind::Pivot, Work::Call, Vec::new());
    let plan = Plan::new("order", Version(1), None, vec![step]).unwrap();
    let engine = Member { me: group, config: Config::new(ClusterId(1), vec![plan], seed.into()).into() };
    let mut config = raft::Config::new(ClusterId(1), [me]);
    config.max_command_bytes = 4096;
    let mut cluster = Cluster::<EngineOnRaft>::new(seed);
    cluster.add(me, on_raft::Member::new(raft::Member { me, config: config.into() }, group, engine));
    cluster.advance(Duration::from_secs(2));

    let input = vec![0; 4000].into();
    let command = Command::Start {
        id: RequestId(1),
        key: "a".into(),
        name: "order".into(),
        version: Version(1),
        input,
    };
    cluster.request(me, Request { now: WallTime(0), command });
    cluster.advance(Duration::from_secs(1));
    let refusal = cluster.take_notices(me).into_iter().find_map(|notice| match notice {
        on_raft::Notice::Inner(Notice::Refused { reason, .. }) => Some(reason),
        _ => None,
    });
    assert!(matches!(refusal, Some(Refusal::TooLarge { limit: 3516, .. })), "{refusal:?}");
}
