//! What a start takes from the seed and from the owner of the disk, and the cluster of `testing`.

use std::time::Duration;

use quorate::durable::{Image, OwnedState, Record, RecoverError};
use quorate::id::{CellId, ClusterId, RequestId};
use quorate::machine::{Effect, Release};
use quorate::node::{WireAction, WireNode, WireStartError};
use quorate::replicated::{Notice, Replica, Request};
use quorate::testing::WireCluster;
use quorate::testing::conformance::{Observation, Probe};
use quorate::time::Time;
use quorate::wire;

use crate::fixture::{Hosted, ONE, TWO, options, seeded_options};
use crate::lines::{Lines, NODES, compact_early, member};

/// Polls `node` on `disk` until it has nothing to do. Returns its notices.
fn drain<M: Hosted>(node: &mut WireNode<M>, disk: &mut Image<M::Cell, M::Entry>) -> Vec<M::Notice> {
    let mut notices = Vec::new();
    while node.deadline() == Some(Time::ZERO) {
        match node.poll(Time::ZERO) {
            Some(WireAction::Store(job)) => node.done(job.run(disk).unwrap(), Time::ZERO),
            Some(WireAction::Notify(notice)) => notices.push(notice),
            _ => {}
        }
    }
    notices
}

/// The disk after node 1 has written a cell to it. A probe stores no identity of its own.
fn written_by_one(mut disk: Image<u64, u64>) -> Image<u64, u64> {
    let mut node = WireNode::<Probe>::recover(options(ONE), (), &disk, 0).unwrap();
    node.request(vec![Effect::Persist(Record::Put { cell: CellId(0), value: 1 })], Time::ZERO);
    drain(&mut node, &mut disk);
    disk
}

#[test]
fn the_disk_of_another_node_or_cluster_is_refused() {
    let mut bytes = Vec::new();
    wire::encode_for_storage(&written_by_one(Image::default()), b"image", usize::MAX, &mut bytes).unwrap();
    let disk: Image<u64, u64> = wire::decode_from_storage(&bytes, b"image").unwrap();
    let mut other_cluster = options(ONE);
    other_cluster.identity.cluster = ClusterId(2);
    for options in [options(TWO), other_cluster] {
        let refusal = WireNode::<Probe>::recover(options, (), &disk, 0).unwrap_err();
        let found = crate::fixture::options(ONE).identity;
        assert_eq!(refusal, WireStartError::Recover(RecoverError::Foreign { found }));
    }
    assert!(WireNode::<Probe>::recover(options(ONE), (), &disk, 0).is_ok());
}

#[test]
fn a_disk_without_an_owner_is_adopted() {
    let mut disk = Image::default();
    disk.apply(Record::Put { cell: CellId(1), value: 5 }).unwrap();
    let disk = written_by_one(disk);
    assert_eq!(disk.owner(), Ok(Some(options(ONE).identity)));
    assert_eq!(disk.get(CellId(1)), Some(&5));
}

/// Asserts that the seed alone gives each start on an empty disk another state, although `config` is constant.
fn assert_seeded<M: Hosted, T: PartialEq>(config: impl Fn() -> M::Config, number: impl Fn(M::Config) -> T) {
    let seeded = |seed| {
        let mut seen = None;
        let refusal =
            WireNode::<M>::recover_with(seeded_options(ONE, seed), config(), &Image::default(), |config| {
                seen = Some(number(config));
                Err(RecoverError::Unreadable)
            });
        assert!(matches!(refusal, Err(WireStartError::Recover(_))));
        seen
    };
    assert!(seeded(1) == seeded(1));
    assert!(seeded(1) != seeded(2));
}

#[test]
#[cfg(feature = "crdt")]
fn the_seed_gives_a_crdt_its_epoch() {
    use quorate::crdt::GCounter;
    use quorate::crdt::sync::{AntiEntropy, Config, Incarnation};

    let member = || quorate::config::Member { me: ONE, config: Config::new(ClusterId(1), NODES).into() };
    let config = || Incarnation { member: member(), epoch: quorate::clock::Epoch(0) };
    assert_seeded::<AntiEntropy<GCounter>, _>(config, |run| run.epoch);
}

#[test]
#[cfg(feature = "leaderless")]
fn the_seed_gives_registers_their_entropy() {
    use quorate::leaderless::{Config, Launch, Registers};

    let config = || Launch::new(ONE, Config::new(ClusterId(1), NODES), 0);
    assert_seeded::<Registers<u64, u64>, _>(config, |launch| format!("{launch:?}"));
}

#[test]
#[cfg(feature = "rpc")]
fn the_seed_gives_calls_their_entropy() {
    use quorate::rpc::{Config, Incarnation, RpcNode};

    assert_seeded::<RpcNode<u64>, _>(|| Incarnation::new(Config::default(), 0), |run| run);
}

#[cfg(feature = "saga")]
mod sagas {
    use quorate::id::NodeId;
    use quorate::on_raft::{self, Managed};
    use quorate::raft;
    use quorate::saga::workflow::{
        Command, Config, Engine, Member, Notice, Plan, PlanStep, Request, WallTime, Work,
    };
    use quorate::saga::{Kind, Version};
    use quorate::saga_on_raft::EngineOnRaft;

    use super::*;

    fn shop(me: NodeId) -> Member {
        let charge = PlanStep::new("charge", Kind::Pivot, Work::Call, vec![]);
        let plan = Plan::new("order", Version(1), None, vec![charge]).unwrap();
        Member { me, config: Config::new(ClusterId(1), vec![plan], 7).into() }
    }

    #[test]
    fn the_seed_alone_keeps_call_keys_apart() {
        let [one, two] = [1, 2].map(|seed| {
            let mut disk = Image::default();
            let mut node =
                WireNode::<Engine>::recover(seeded_options(ONE, seed), shop(ONE), &disk, 0).unwrap();
            let command = Command::Start {
                id: RequestId(1),
                key: "order-17".into(),
                name: "order".into(),
                version: Version(1),
                input: [].into(),
            };
            node.request(Request { now: WallTime(0), command }, Time::ZERO);
            let call = drain(&mut node, &mut disk).into_iter().find_map(|notice| match notice {
                Notice::Call(call) => Some(call),
                _ => None,
            });
            call.unwrap().call_key()
        });
        assert_ne!(one, two);
    }

    #[test]
    fn the_seed_reaches_an_engine_on_raft() {
        let group = NodeId(100);
        let raft = || raft::Member { me: ONE, config: raft::Config::new(ClusterId(1), NODES).into() };
        let config = || on_raft::Member::new(raft(), group, shop(group));
        assert_seeded::<Managed<EngineOnRaft>, _>(config, |member| member.machine.config.nonce);
    }
}

#[test]
fn a_restart_in_the_test_cluster_keeps_a_prefix_of_a_batch() {
    let kept_entries = |seed| {
        let mut cluster = WireCluster::new(ClusterId(1), seed);
        let mut node = cluster.start::<Probe>(ONE, ()).unwrap();
        let append =
            Record::Append { log: quorate::id::LogId(0), index: 1, entries: [1, 2].into_iter().collect() };
        let mark = Effect::Notify { notice: Observation::Mark(1), release: Release::AfterPersist };
        node.request(vec![Effect::Persist(append), mark], cluster.now());
        cluster.serve(&mut node, |_, notice, _| assert_ne!(notice, Observation::Mark(1)));
        let mut kept = 0;
        let restarted = cluster.start_with::<Probe>(ONE, (), |(), disk| {
            kept = disk.log(quorate::id::LogId(0)).count();
            quorate::durable::Recover::recover((), disk, 0)
        });
        restarted.unwrap();
        kept
    };
    assert_eq!((0..30).map(kept_entries).collect::<std::collections::BTreeSet<_>>(), [0, 1, 2].into());
}

#[test]
fn a_service_in_the_test_cluster_survives_losses_and_crashes() {
    let mut cluster = WireCluster::new(ClusterId(1), 7);
    cluster.loss_percent = 5;
    let mut nodes = NODES.map(|id| cluster.start::<Replica<Lines>>(id, member(id, compact_early)).unwrap());
    let mut acknowledged = Vec::new();
    for round in 0..9_u8 {
        let at = usize::from(round % 3);
        nodes[at] = cluster.start(NODES[at], member(NODES[at], compact_early)).unwrap();
        let line = round.to_string().repeat(5000);
        nodes[at]
            .request(Request::Write { id: RequestId(1), command: line.clone(), number: None }, cluster.now());
        cluster.run(Duration::from_secs(4), &mut nodes, |_, notice, _| {
            acknowledged.extend(matches!(notice, Notice::Applied { .. }).then(|| line.clone()));
        });
    }
    cluster.loss_percent = 0;
    cluster.run(Duration::from_secs(2), &mut nodes, |_, _, _| {});
    assert!(acknowledged.len() >= 5, "{}", acknowledged.len());
    assert!(nodes.iter().all(|node| acknowledged.iter().all(|line| node.machine().state().0.contains(line))));
    assert_eq!(cluster.warnings, []);
}
