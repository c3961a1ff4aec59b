//! A new cluster is founded from the disk of one replica, and the other nodes join it.

use std::sync::Arc;
use std::time::Duration;

use quorate::durable::Image;
use quorate::id::{ClusterId, NodeId};
use quorate::internal::gateway::{Config, Gateway, Request, recover_sagas};
use quorate::machine::Machine;
use quorate::on_raft;
use quorate::raft::{self, MemberChange, StoreId};
use quorate::saga::SagaId;
use quorate::saga::workflow::{Command, HoldAction, Notice, Refusal, Returned, Status};
use quorate::testing::{DiskOf, Node};

use super::fixture::SECOND;
use super::graphs::NODES;
use super::group::{Group, MOMENT, done, engine_config, key_of};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

pub(super) const GENERATOR: Generator = Generator {
    claim: "a recovered cluster has the sagas of its disk, and holds the open ones at every node",
    must_reach: &[],
    run,
};

const OLD: ClusterId = ClusterId(1);
const NEW: ClusterId = ClusterId(2);
const FOUNDER: NodeId = NODES[0];

fn run(run: &mut Run) {
    run.count_events(1);
    let random = &mut run.dice();
    let compact_after_bytes = random.pick(&[300, 4000]);
    let sagas_per_block = random.pick(&[0, 1]);
    let mut old = Group::new(&|_, config| {
        config.member.compact_after_bytes = compact_after_bytes;
        engine_config(config).set_sagas_per_block(sagas_per_block);
    });
    let mut sagas = Vec::new();
    for (returned, status) in [(done(), Status::Completed), (Returned::NotYet(9 * SECOND), Status::Held)] {
        sagas.push((old.start(0), status));
        old.deliver();
        old.answer_all(&returned);
    }
    old.deliver();

    let mut group = found(&old, random);
    let origin = random.pick(&NODES);
    sagas.push((group.start(0), Status::Held));
    for (start, status) in &sagas {
        let get = group.get_command(*start);
        let Notice::Accepted { saga, .. } = group.ask(origin, get) else { panic!("{start} is lost") };
        assert_eq!(saga.status(true), *status, "the status of {start} at {origin}");
    }
    let id = group.next_id();
    let reply = group.ask(origin, Command::Cancel { id, key: key_of(sagas[1].0) });
    assert_eq!(reply, Notice::Refused { id, reason: Refusal::Held });
    assert_eq!(group.take_calls(), [], "a held saga must make no call");

    let id = group.next_id();
    group.ask(origin, Command::Reconcile { id, action: HoldAction::Release(key_of(sagas[1].0)) });
    let called: Vec<_> = group.take_calls().iter().map(|call| call.saga.id).collect();
    assert_eq!(called, [SagaId(2)], "exactly the released saga must continue");
}

fn found(old: &Group, random: &mut Dice) -> Group {
    let survivor = old.cluster.disk(random.pick(&NODES));
    let config = |me, cluster, voters: &[NodeId]| -> Config {
        let mut config = old.cluster.node(me).config.clone();
        engine_config(&mut config).cluster = cluster;
        let raft = Arc::make_mut(&mut config.member.raft.config);
        raft.cluster = cluster;
        raft.voters = voters.into();
        raft.max_chunk_bytes = 512;
        config
    };
    let recover = |disk: &DiskOf<Gateway>, config: &Config| {
        recover_sagas(disk, &config.member, StoreId(7), Duration::ZERO)
    };
    let founder = config(FOUNDER, NEW, &[FOUNDER]);
    assert!(recover(&Image::default(), &founder).is_err(), "an empty disk must found nothing");
    for unfit in [config(FOUNDER, OLD, &[FOUNDER]), config(FOUNDER, NEW, &NODES)] {
        assert!(recover(survivor, &unfit).is_err(), "only the single voter of a new cluster may found it");
    }
    let (report, batches) = recover(survivor, &founder).unwrap();
    assert_eq!(report.held, 1, "the open sagas");
    let mut disk = Image::default();
    batches.into_iter().flatten().for_each(|record| disk.apply(record).unwrap());

    let joiners = NODES[1..].iter().map(|me| Node::new(*me, config(*me, NEW, &[])));
    let mut group = old.successor(joiners.chain([Node::with_disk(FOUNDER, founder, disk, 0)]));
    group.expire(FOUNDER, raft::Timer::Election);
    for node in NODES[1..].iter().copied() {
        let store = StoreId(group.cluster.machine(node).origin().expect("a joiner has a store").store);
        let changes = vec![MemberChange::Add { node, store, address: Vec::new().into() }];
        let id = group.next_id();
        group.request(FOUNDER, Request::Replica(on_raft::Request::ChangeMembers { id, changes }));
        group.heartbeat();
        group.heartbeat();
    }
    group.tick(MOMENT);
    group
}
