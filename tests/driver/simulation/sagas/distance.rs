//! Replicas at distant sites, and the connections between replicas.

use std::io;
use std::time::Duration;

use quorate::driver::Resolver;
use quorate::driver::sagas::{Saga, Setup, Status};
use quorate::driver::service::Condition;
use quorate::id::NodeId;
use quorate::raft::MemberChange;
use quorate::testing::simulation::Fault;

use super::fixture::done;
use crate::scenario;
use crate::sites::{FAR, SLOWEST, set_election_timeout};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn each_replica_runs_a_saga_at_a_round_trip_of_160_ms() {
    scenario(0..2).run(async |sim| {
        sim.set_links(FAR, Some(SLOWEST));
        let saga = Saga::<u32>::new("s").blocking_pivot("a", done);
        let nodes = sim.sagas(3, &saga);
        sim.sleep(10 * SECOND).await;
        for node in nodes.all() {
            let key = node.id().to_string();
            let report = node.call(async |sagas| sagas.run(&saga, &key, &1).await).await.unwrap();
            assert_eq!(report.unwrap().status(), Status::Completed);
        }
    });
}

#[test]
fn a_mute_replica_is_not_ready_nor_dialled_once_it_is_gone() {
    const LEADER: NodeId = NodeId(1);
    const MUTE: NodeId = NodeId(3);
    scenario(0..2).run(async |sim| {
        let saga = Saga::<u32>::new("s").blocking_pivot("a", done);
        let nodes = sim.nodes(3, move |boot| {
            let setup = Setup::new().with(&saga).replicated(boot.cluster(), boot.me(), boot.members());
            let mut setup = setup.listen_on("0.0.0.0:7100".parse()?);
            let raft = setup.raft.as_mut().unwrap();
            set_election_timeout(raft, SECOND);
            raft.priority = (boot.me() == LEADER).into();
            if boot.is_first() {
                setup.create(boot.directory())?;
            } else {
                setup.options.resolver = Resolver::new(|_, _| Err(io::Error::other("no answer")));
            }
            Ok(setup.open(boot.directory())?)
        });
        let mute = nodes.get(MUTE);
        sim.sleep(10 * SECOND).await;
        sim.inject(Fault::Kill(mute.host()));
        sim.heal_all();
        sim.sleep(5 * SECOND).await;
        let report = mute.call(async |sagas| sagas.cluster().health()).await.unwrap();
        assert_eq!(report.condition, Condition::LeaderUnreachable(LEADER));

        mute.destroy();
        let leader = nodes.get(LEADER);
        let remove = MemberChange::Remove { node: MUTE };
        assert_eq!(
            leader.call(async |sagas| sagas.cluster().change_members([remove]).await).await,
            Ok(Ok(()))
        );
        let peers = async || leader.call(async |sagas| sagas.health().peers.len()).await.unwrap();
        assert_eq!(peers().await, 2);
        sim.sleep(65 * SECOND).await;
        assert_eq!(peers().await, 1);
    });
}
