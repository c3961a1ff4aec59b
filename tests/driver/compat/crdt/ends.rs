//! A retired replica returns to the stores of `80fbfbd4` and `02338dec`, which have the ends of pruned epochs.
//!
//! Replica 1 added 1 to the cost in each of its runs. Replica 3 received the first two additions, added 1,000 offline, and was
//! retired. Then replica 1 pruned three times.
//!
//! Replica 3 still has an entry of an epoch that the others have forgotten. Only the stored ends show that they have summed it.

use std::time::Duration;

use quorate::crdt::Document;
use quorate::crdt::sync::{Cell, Changes};
use quorate::driver::StoreReader;
use quorate::driver::crdt::Setup;
use quorate::durable::DurableState;
use quorate::id::{CellId, NodeId};
use quorate::time::Delay;

use super::{Replica, Trip, TripOp, stop};
use crate::fixture::{CLUSTER, Fixture, NODES, Network, ok, wait_until};

const ENDS: CellId = CellId(5);
const AUTHOR: NodeId = NodeId(1);
const WITNESS: NodeId = NodeId(2);
const RETIRED: NodeId = NodeId(3);
const PRUNINGS: u64 = 3;
const SYNC_INTERVAL: Duration = Duration::from_millis(20);

type Reader = StoreReader<Cell<Document<Trip>>, Changes<Document<Trip>>>;

fn open(fixture: &Fixture, network: &Network, me: NodeId) -> Replica {
    let mut setup = Setup::new(CLUSTER, me, Network::addresses(&NODES));
    network.attach(&mut setup.options);
    setup.config.prune_after_epochs = 2;
    setup.config.sync_interval = Delay::exactly(SYNC_INTERVAL);
    setup.open(fixture.store(me)).unwrap()
}

fn cost(replica: &Replica) -> i128 {
    replica.read(|trip| trip.cost.value())
}

/// The number of the author's last pruning whose ends are in the store of a stopped node.
fn stored_prunings(fixture: &Fixture, node: NodeId) -> u64 {
    let store = Reader::open(&fixture.store(node)).unwrap();
    let Some(Cell::Ends(ends)) = store.cell(ENDS).unwrap() else { return 0 };
    let ends = serde_json::to_value(ends).unwrap();
    ends["nodes"][AUTHOR.0.to_string()]["generation"]["number"].as_u64().unwrap_or(0)
}

/// One run of these nodes, in which the first adds 1. Returns the cost.
fn run(fixture: &Fixture, nodes: &[NodeId]) -> i128 {
    let network = Network::new();
    let replicas = Vec::from_iter(nodes.iter().map(|me| open(fixture, &network, *me)));
    ok(replicas[0].change(TripOp::Cost(1)));
    let total = cost(&replicas[0]);
    wait_until("equal replicas", || replicas.iter().all(|replica| cost(replica) == total));
    // The driver reports no pruning. If this pause is too short for one, the caller adds a run.
    std::thread::sleep(20 * SYNC_INTERVAL);
    replicas.iter().for_each(stop);
    total
}

fn write(fixture: &Fixture) {
    run(fixture, &NODES);
    let mut total = run(fixture, &NODES);

    let offline = open(fixture, &Network::new(), RETIRED);
    ok(offline.change(TripOp::Cost(1000)));
    stop(&offline);
    let witness = open(fixture, &Network::new(), WITNESS);
    ok(witness.retire(RETIRED));
    stop(&witness);

    while stored_prunings(fixture, WITNESS) < PRUNINGS {
        total = run(fixture, &[AUTHOR, WITNESS]);
    }
    fixture.save_client_state(&total);
}

#[test]
fn stored_ends_show_a_returning_replica_that_nothing_is_lost() {
    assert_retired_replica_returns("80fbfbd4/crdt");
}

#[test]
fn a_retired_replica_of_0_1_4_returns() {
    assert_retired_replica_returns("02338dec/crdt-ends");
}

fn assert_retired_replica_returns(archive: &str) {
    let (_exclusive, fixture) = Fixture::unpack(archive, write);
    assert_eq!(NODES.map(|node| stored_prunings(&fixture, node)), [PRUNINGS, PRUNINGS, 0]);
    let total: i128 = fixture.client_state();

    // The author is down, so the ends come from the store of the witness.
    let network = Network::new();
    let witness = open(&fixture, &network, WITNESS);
    let returned = open(&fixture, &network, RETIRED);
    ok(witness.admit(RETIRED));
    wait_until("both changes", || cost(&witness) == total + 1000 && cost(&returned) == total + 1000);

    let author = open(&fixture, &network, AUTHOR);
    ok(author.change(TripOp::Cost(1)));
    let replicas = [author, witness, returned];
    wait_until("the new change", || replicas.iter().all(|replica| cost(replica) == total + 1001));
    assert!(replicas.iter().all(|replica| replica.take_lost().is_none()));
    replicas.iter().for_each(stop);
}
