//! Stores that earlier releases wrote, and the bytes that later releases must read.

use quorate::commit::{self, JOURNAL, Mode, Outcome, TxId, coordinator, participant};
use quorate::driver::transactions::{BranchId, Setup, Status};
use quorate::durable::{IDENTITY, Identity, Record};
use quorate::id::{CellId, ClusterId, LogId, NodeId};
use serde::de::{SeqAccess, Visitor};
use serde::ser::SerializeTuple;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::fixture::{Account, answer, patient, wait};
use crate::old_store::OldStore;

const TX: TxId = TxId { coordinator: NodeId(1), number: 3 };

const fn identity(node: u64) -> Identity {
    Identity { cluster: ClusterId(1), node: NodeId(node) }
}

#[test]
fn the_stores_of_plain_machines_are_resumed() {
    let dir = tempfile::tempdir().unwrap();
    let (mode, outcome, nodes) = (Mode::PresumedAbort, Outcome::Commit, commit::Nodes::from([NodeId(2)]));
    let records = [
        Record::Put { cell: IDENTITY, value: coordinator::Cell::Identity(identity(1)) },
        Record::Put { cell: coordinator::RESERVED, value: coordinator::Cell::Reserved { upto: 1_024 } },
        Record::append(
            JOURNAL,
            1,
            coordinator::Entry::Decided { tx: TX, mode, outcome, awaited: nodes.clone() },
        ),
    ];
    OldStore::create(&dir.path().join("1"), identity(1), &records);
    let prepared = participant::Entry::Prepared { tx: TX, mode, peers: nodes, work: 5_i64, heuristic: None };
    let records = [
        Record::Put { cell: IDENTITY, value: participant::Cell::Identity(identity(2)) },
        Record::append(JOURNAL, 1, prepared),
    ];
    OldStore::create(&dir.path().join("2"), identity(2), &records);

    let [(first, at_first), (second, at_second)] = [1, 2].map(|node| {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut setup = patient(Setup::node(ClusterId(1), NodeId(node), address));
        setup.options.listener = Some(listener);
        (setup, address)
    });
    let transactions = first.remote("far", NodeId(2), at_second).open(dir.path().join("1")).unwrap();
    assert!(matches!(answer(transactions.status(TX)), Ok(Status::Decided { outcome: Outcome::Commit, .. })));
    let far = Account::default();
    let _server = second.peer(NodeId(1), at_first).serve("far", far.clone(), dir.path().join("2")).unwrap();
    assert_eq!(far.await_call("commit").tx(), TX);
    assert_eq!(answer(transactions.run([("far", 1)])).unwrap().number, 1_025);
}

/// A value whose encoding is exactly these bytes.
#[derive(Clone, Debug, PartialEq)]
struct Bytes(Vec<u8>);

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let mut tuple = out.serialize_tuple(self.0.len())?;
        self.0.iter().try_for_each(|byte| tuple.serialize_element(byte))?;
        tuple.end()
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        source.deserialize_tuple(usize::MAX, Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Bytes {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("bytes")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut bytes: A) -> Result<Self, A::Error> {
        Ok(Self(std::iter::from_fn(|| bytes.next_element().ok()?).collect()))
    }
}

/// Never change these bytes or this id: stores and prepared branches have them.
#[test]
fn the_layout_of_local_resources_is_stable() {
    let put = |cell, bytes: &[u8]| Record::Put { cell: CellId(cell), value: Bytes(bytes.to_vec()) };
    let records = [
        // The catalog: store 0xa7, with the resources `a` and `b`.
        put(15, &[127, 0, 0xa7, 1, 2, 1, b'a', 1, b'b']),
        // The identity of `b`, and its commit of 5 in transaction 1/3.
        put(20, &[127, 1, 0, 1, 0xfd, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1]),
        Record::append(LogId(17), 1, Bytes(vec![127, 1, 1, 3, 0, 0, 0, 1, 1, 10])),
    ];
    let (dir, b, id) = (tempfile::tempdir().unwrap(), Account::default(), "quorate-00000000000000a7-2-1-3");
    OldStore::create(dir.path(), identity(1), &records);
    b.state().prepared.insert(id.to_owned(), 5);
    let _running = patient(Setup::new()).resource("b", b.clone()).open(dir.path()).unwrap();
    wait("the commit", || b.state().balance == 5);
    assert_eq!(id.parse::<BranchId>().map(|id| id.tx()), Ok(TX));
}
