//! The messages and records of leaderless replication.

use quorate::durable::Identity;
use quorate::id::{ClusterId, NodeId};
use quorate::leaderless::{Config, Consistency, Version};
use quorate_core::internal::hidden::leaderless::{
    Body, Cell, Entry, Membership, Message, OperationId, Standing, StoreId, Tag,
};

use crate::same_values;

#[test]
fn leaderless_messages_and_records() {
    let id = OperationId { run: u64::MAX, sequence: 300 };
    let tag = Tag { counter: 4, node: NodeId(5), write: id };
    let (key, version) = (|| vec![6_u8], || Version { tag, value: Some(vec![7_u8, 8]) });
    let entries = vec![
        Entry { key: key(), version: version() },
        Entry { key: vec![9], version: Version { tag, value: None } },
    ];
    let mut quorums = Config::new(ClusterId(1), [1, 2, 300].map(NodeId)).quorums;
    quorums.write = 3;
    let (store, other) = (StoreId(10), StoreId(11));
    let bodies = [
        ("read-tag", Body::ReadTag { id, key: key() }),
        ("tag", Body::Tag { id, tag }),
        ("read", Body::Read { id, key: key() }),
        ("value", Body::Value { id, key: key(), version: version() }),
        ("write", Body::Write { id: Some(id), key: key(), version: version() }),
        ("written", Body::Written { id }),
        ("join", Body::Join { quorums: quorums.clone(), receiver: Some(other), replaces: None }),
        ("known", Body::Known { quorums: quorums.clone(), asker: other, registered: Some(StoreId(12)) }),
        ("synced", Body::Synced),
        ("copy", Body::Copy { after: Some(key()) }),
        ("chunk", Body::Chunk { asker: other, after: None, entries: entries.clone(), is_last: true }),
    ];
    same_values("leaderless-message", &bodies.map(|(name, body)| (name, Message { store, body })));
    same_values("leaderless-record", &[("entries", entries)]);
    let cells = [
        (Standing::New, Consistency::Linearizable),
        (Standing::Rebuilding, Consistency::Regular),
        (Standing::Counting, Consistency::Eventual),
    ]
    .map(|(standing, consistency)| {
        quorums.consistency = consistency;
        let stores = vec![None, Some(other), None];
        Cell::Membership(Membership { quorums: quorums.clone(), store, run: 13, standing, stores })
    });
    same_values("leaderless-record", &[("memberships", cells)]);
    let stores = vec![None, Some(other), None];
    let excluded = Membership { quorums, store, run: 13, standing: Standing::Excluded, stores };
    same_values("leaderless-record", &[("excluded", Cell::Membership(excluded))]);
    same_values(
        "leaderless-record",
        &[("identity", Cell::Identity(Identity { cluster: ClusterId(1), node: NodeId(2) }))],
    );
}
