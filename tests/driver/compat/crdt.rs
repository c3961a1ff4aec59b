//! Two replicas of a CRDT document continue from the stores of `8ab20df7` and `02338dec`.
//!
//! Both had the stops Bern, Thun, Chur and Zug. Then each replica changed the document offline:
//!
//! - Replica 1 removed Thun, added Sion at the end, and added 30 to the cost.
//! - Replica 2 moved Chur to the front, renamed the trip, and subtracted 5 from the cost.
//!
//! Each store has a compacted state, and the offline changes in the log after it.

mod ends;
mod packed;

use quorate::crdt::{Document, Fields, LwwRegister, Plain, PnCounter};
use quorate::driver::crdt::{Setup, SyncedCrdt};
use quorate::id::NodeId;

use crate::fixture::{CLUSTER, Fixture, Network, ok, wait_until};
use crate::indexed::{IndexOp, IndexedList};

const REPLICAS: [NodeId; 2] = [NodeId(1), NodeId(2)];

#[derive(Clone, Default, PartialEq, Fields)]
struct Trip {
    name: LwwRegister<String>,
    stops: IndexedList<String>,
    cost: PnCounter,
}

type Replica = SyncedCrdt<Document<Trip>>;

fn setup(network: &Network, me: NodeId) -> Setup {
    let mut setup = Setup::new(CLUSTER, me, Network::addresses(&REPLICAS));
    network.attach(&mut setup.options);
    setup
}

fn open(fixture: &Fixture, network: &Network, me: NodeId) -> Replica {
    setup(network, me).open(fixture.store(me)).unwrap()
}

fn stop(replica: &Replica) {
    replica.shutdown();
    ok(replica.join_async());
}

fn json(replica: &Replica) -> String {
    replica.read(|trip| serde_json::to_string(&trip.plain()).unwrap())
}

fn push(stop: &str) -> TripOp {
    TripOp::Stops(IndexOp::Push(stop.to_owned()))
}

fn write(fixture: &Fixture) {
    let network = Network::new();
    let replicas: [Replica; 2] = REPLICAS.map(|me| {
        let mut setup = setup(&network, me);
        setup.config.set_max_log_entries(2);
        setup.open(fixture.store(me)).unwrap()
    });
    let stops = ["Bern", "Thun", "Chur", "Zug"].map(push);
    for (op, replica) in
        [TripOp::Name("Alps".into()), TripOp::Cost(100)].into_iter().chain(stops).zip(replicas.iter().cycle())
    {
        ok(replica.change(op));
        wait_until("equal replicas", || json(&replicas[0]) == json(&replicas[1]));
    }
    replicas.iter().for_each(stop);

    let offline = [
        [TripOp::Stops(IndexOp::Remove(1)), push("Sion"), TripOp::Cost(30)],
        [TripOp::Stops(IndexOp::Move { from: 2, to: 0 }), TripOp::Name("Jura".into()), TripOp::Cost(-5)],
    ];
    for (me, ops) in REPLICAS.into_iter().zip(offline) {
        let replica = open(fixture, &Network::new(), me);
        ops.into_iter().for_each(|op| ok(replica.change(op)));
        stop(&replica);
    }
}

/// Waits until the replicas are equal, and then compares them with `expected`.
#[track_caller]
fn assert_converge(replicas: &[Replica; 2], expected: &str) {
    wait_until("equal replicas", || json(&replicas[0]) == json(&replicas[1]));
    assert_eq!(json(&replicas[0]), expected);
}

#[test]
fn the_offline_changes_of_a_document_merge() {
    assert_offline_changes_merge("8ab20df7/crdt");
}

#[test]
fn a_document_of_0_1_4_merges() {
    assert_offline_changes_merge("02338dec/crdt");
}

fn assert_offline_changes_merge(archive: &str) {
    let (_exclusive, fixture) = Fixture::unpack(archive, write);
    let stored = [
        r#"{"name":"Alps","stops":["Bern","Chur","Zug","Sion"],"cost":130}"#,
        r#"{"name":"Jura","stops":["Chur","Bern","Thun","Zug"],"cost":95}"#,
    ];
    for (me, expected) in REPLICAS.into_iter().zip(stored) {
        let replica = open(&fixture, &Network::new(), me);
        assert_eq!(json(&replica), expected);
        stop(&replica);
    }

    let network = Network::new();
    let replicas = REPLICAS.map(|me| open(&fixture, &network, me));
    assert_converge(&replicas, r#"{"name":"Jura","stops":["Chur","Bern","Zug","Sion"],"cost":125}"#);

    // New positions fit between old ones. The name is not changed: that result could depend on the date.
    let changes = [IndexOp::Insert(2, "Biel".into()), IndexOp::Move { from: 4, to: 1 }, IndexOp::Remove(0)];
    ok(replicas[1].change_all(changes.map(TripOp::Stops)));
    assert_converge(&replicas, r#"{"name":"Jura","stops":["Sion","Bern","Biel","Zug"],"cost":125}"#);
    assert!(replicas.iter().all(|replica| replica.take_lost().is_none()));
    replicas.iter().for_each(stop);
}
