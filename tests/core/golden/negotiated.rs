//! Announcements between nodes, and the formats that not every node or build reads.

use quorate::crdt::LwwRegister;
use quorate::id::{ClusterId, NodeId};
use quorate::machine::{Capabilities, Origin};
use quorate::raft::{Cell, EntryPayload};
use quorate::wire::frame;
use quorate_core::internal::hidden;
use serde_json::{from_value, json};

use crate::{entry, same_bytes, same_values};

#[test]
fn announcements() {
    let address = frame::Address { cluster: ClusterId(1), sender: NodeId(2), receiver: NodeId(3) };
    same_bytes(
        "capabilities",
        &frame::announcement(address, Capabilities::bit(0).union(Capabilities::bit(16))),
    );
    for (name, cluster) in [("origin-with-cluster", Some(70_000)), ("origin-without-cluster", None)] {
        same_bytes(name, &frame::origin_announcement(address, Origin::new(300, cluster)));
    }
}

#[test]
fn the_identity_of_a_cluster() {
    same_values("raft-entry", &[("identity", entry(2, EntryPayload::Identity(70_000)))]);
    same_values("raft-cell", &[("lineage", Cell::Lineage(70_000))]);
}

#[test]
fn crdt_transfers() {
    type Store = LwwRegister<u64>;
    let state = quorate::crdt::Crdt::<Store>::default();
    let digest = json!({ "seen": state.seen(), "generations": {}, "decisions": {} });
    let messages = [
        ("transfer-offer", json!({ "Offer": { "length": 300, "digest": digest } })),
        ("transfer-chunk", json!({ "Chunk": { "offset": 300, "bytes": [0, 255] } })),
        ("transfer-fetch", json!({ "Reply": { "Fetch": { "offset": 300 } } })),
        ("transfer-digest-offer", json!({ "DigestOffer": { "length": 300 } })),
        ("transfer-wait", json!({ "Reply": "Wait" })),
        ("transfer-done", json!({ "Reply": "Done" })),
    ];
    let message = |body| json!({ "header": { "id": [70_000, 2], "bit": true }, "body": body });
    let messages = messages.map(|(name, body)| {
        (name, hidden::sync::Message::<Store>::Transfer(from_value(message(body)).unwrap()))
    });
    same_values("crdt-message", &messages);
}

#[cfg(feature = "cbor")]
#[test]
fn self_describing_values() {
    use quorate::wire::{Encoding, SelfDescribing};

    let value = crate::Cell::Identity { cluster: ClusterId(70_000), node: NodeId(3) };
    same_values("self-describing", &[("wrapped", SelfDescribing::new(value.clone()).unwrap())]);
    let bytes = Encoding::SelfDescribing.encode(&value).unwrap();
    same_bytes("self-describing/encoded", &bytes);
    assert_eq!(Encoding::decode(&bytes), Ok(value));
}
