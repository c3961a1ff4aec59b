//! Replicas of sagas and of transactions refuse a list of members that fits no message. No snapshot could carry it.

use std::time::Duration;

use quorate::driver::service::{ClusterHandle, Location};
use quorate::driver::{Endpoint, Limits, sagas, transactions};
use quorate::id::{ClusterId, NodeId};
use quorate::raft::{self, MemberChange, StoreId};
use quorate::testing::simulation::Sim;

const ME: NodeId = NodeId(1);
const NODES: [(NodeId, &str); 1] = [(ME, "127.0.0.1:7100")];
const DIRECTORY: &str = "/data";
const CHUNK_BYTES: u32 = 16 << 20;

#[test]
fn sagas_refuse_members_that_fit_no_message() {
    crate::scenario(0..1).run(async |sim| {
        let mut setup = sagas::Setup::new().replicated(ClusterId(1), ME, NODES);
        tighten(setup.raft.as_mut().unwrap(), &mut setup.options.limits);
        setup.create(DIRECTORY).unwrap();
        let node = setup.open(DIRECTORY).unwrap();
        assert_limits_members(sim, node.cluster()).await;
    });
}

#[test]
fn transactions_refuse_members_that_fit_no_message() {
    crate::scenario(0..1).run(async |sim| {
        let mut setup = transactions::Setup::<i64>::replicated(ClusterId(1), NodeId(100), ME, NODES);
        tighten(setup.raft.as_mut().unwrap(), &mut setup.options.limits);
        setup.create(DIRECTORY).unwrap();
        let node = setup.open(DIRECTORY).unwrap();
        assert_limits_members(sim, node.cluster().unwrap()).await;
    });
}

/// Leaves room for nine members of `assert_limits_members` beside a chunk.
fn tighten(raft: &mut raft::Config, limits: &mut Limits) {
    raft.max_append_entries = 8;
    raft.max_chunk_bytes = CHUNK_BYTES as usize;
    limits.message_bytes = CHUNK_BYTES + 2192;
}

async fn assert_limits_members<E>(sim: Sim, cluster: &ClusterHandle<E>) {
    sim.sleep(Duration::from_secs(10)).await;
    let address = Location::new("n:1".parse::<Endpoint>().unwrap(), "c".repeat(200)).to_bytes();
    let learner = |id| MemberChange::Add { node: NodeId(id), store: StoreId(id), address: address.clone() };
    cluster.change_members((2..10).map(learner)).await.unwrap();
    let refusal = cluster.change_members((10..13).map(learner)).await.unwrap_err().to_string();
    assert!(refusal.contains("lower max_chunk_bytes"), "{refusal}");
}
