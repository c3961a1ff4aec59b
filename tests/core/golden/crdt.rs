//! The messages and records of CRDTs.

use quorate::durable::Identity;
use quorate::id::{ClusterId, NodeId};

use crate::{same_bytes, same_values};

/// A file that an earlier release has written.
fn read(name: &str) -> Vec<u8> {
    std::fs::read(crate::path(name)).unwrap()
}

#[test]
fn crdt_messages_and_records() {
    use quorate::clock::Epoch;
    use quorate::crdt::sync::{Cell, Changes, Digest, Snapshot};
    use quorate::crdt::{Crdt, LwwMap, LwwRegister, MapOp, Replica};
    use quorate_core::internal::hidden::sync::{Message, Purpose};
    use serde_json::{from_value, json};

    type Store = LwwMap<u8, LwwRegister<u64>>;
    let mut state = Crdt::<Store>::default();
    let mut replica = Replica::new(NodeId(300), Epoch(70_000));
    replica.set_wall_time(1_000_000);
    let first = state.apply(&mut replica, MapOp::Update(7, 70_001)).unwrap();
    let base = state.seen().clone();
    let second = state.apply(&mut replica, MapOp::Remove(7)).unwrap();
    let generation = json!({ "number": 2, "stable_events": 300, "author": 70_000 });
    let prunings = json!({ "300": { "generation": generation, "closed": [5, 70_002] } });
    let decisions = json!({ "301": { "version": 3, "is_member": false } });
    let digest =
        json!({ "seen": state.seen(), "generations": { "300": generation }, "decisions": decisions });
    let digest: Digest = from_value(digest).unwrap();
    let snapshot: Snapshot<Store> = from_value(json!({ "state": state, "prunings": prunings })).unwrap();
    let exchange = |purpose, changes| Message::Exchange { digest: digest.clone(), purpose, changes };
    let ends = json!({ "nodes": { "300": { "generation": generation, "ends": [[70_002, 300], [5, 1]] } } });
    let whole =
        json!({ "State": { "digest": digest, "purpose": "Ask", "snapshot": snapshot, "ends": ends } });
    let patch = Changes::Patch(state.patch(&base));
    same_values(
        "crdt-message",
        &[
            ("push", exchange(Purpose::Push, Changes::Delta(first))),
            ("answer", exchange(Purpose::Answer, patch.clone())),
            ("ask", exchange(Purpose::Ask, Changes::None)),
            ("holders", Message::Holders { digest: digest.clone(), holders: [2, 302].map(NodeId).into() }),
            ("ask-collector", Message::AskCollector),
            ("ask-bridges", Message::AskBridges),
            ("bridges", Message::Bridges),
            ("state", from_value(whole).unwrap()),
            ("collector", Message::Collector { digest: digest.clone() }),
        ],
    );
    same_values(
        "crdt-entry",
        &[("delta", Changes::Delta(second)), ("patch", patch), ("state", Changes::State(snapshot.clone()))],
    );
    let owner = Identity { cluster: ClusterId(1), node: NodeId(300) };
    same_values(
        "crdt-cell",
        &[
            ("identity", Cell::Identity { owner, epoch: Epoch(70_000) }),
            ("state", Cell::State(snapshot)),
            ("members", Cell::Members(digest.decisions)),
            ("collector", Cell::Collector(NodeId(300))),
            ("ends", Cell::Ends(from_value(ends).unwrap())),
        ],
    );
}

/// A replica computes the hash, so these files also pin that function.
#[test]
fn crdt_short_digests() {
    use quorate::clock::Epoch;
    use quorate::config::Member;
    use quorate::crdt::sync::{AntiEntropy, Changes, Config, Digest, Incarnation};
    use quorate::crdt::{Crdt, GCounter, Replica};
    use quorate::machine::{Effect, Input, Machine};
    use quorate::time::Time;
    use quorate_core::internal::hidden::sync::{Message, Purpose};
    use serde_json::{from_value, json};

    let mut state = Crdt::<GCounter>::default();
    for epoch in (70_000..70_006).map(Epoch) {
        let _ = state.apply(&mut Replica::new(NodeId(300), epoch), 1).unwrap();
    }
    let generation = json!({ "number": 2, "stable_events": 300, "author": 70_000 });
    let snapshot =
        json!({ "state": state, "prunings": { "300": { "generation": generation, "closed": [] } } });
    let decisions = from_value(json!({ "302": { "version": 3, "is_member": true } })).unwrap();
    let exchange = Message::Exchange {
        digest: Digest { decisions, ..Digest::default() },
        purpose: Purpose::Push,
        changes: Changes::State(from_value(snapshot).unwrap()),
    };
    let member = Member { me: NodeId(301), config: Config::new(ClusterId(1), [300, 301].map(NodeId)).into() };
    let replica = AntiEntropy::<GCounter>::new(Incarnation { member, epoch: Epoch(80_000) }).unwrap();
    let received = |message| Input::Message { from: NodeId(300), message };
    let (replica, _) = replica.stepped(received(exchange), Time::ZERO, &[]);
    let (_, effects) = replica.stepped(received(Message::AskCollector), Time::ZERO, &[]);
    let Effect::Send { message: collector, .. } = &effects[0] else { panic!("{effects:?}") };

    let with_body = |body| {
        let mut message = json!(collector);
        message["Short"]["body"] = body;
        from_value(message).unwrap()
    };
    let offer = json!({ "Offer": { "length": 300, "digest": Digest::default() } });
    let offer = json!({ "header": { "id": [70_000, 2], "bit": true }, "body": offer });
    same_values(
        "crdt-message",
        &[
            ("short-collector", collector.clone()),
            ("short-ask", with_body(json!({ "Exchange": ["Ask", "None"] }))),
            ("short-holders", with_body(json!({ "Holders": [2, 302] }))),
            ("short-offer", with_body(json!({ "Offer": offer }))),
            ("ask-digest", Message::AskDigest),
        ],
    );
}

#[test]
fn crdt_lists() {
    use crate::indexed::{IndexOp, IndexedList};
    use quorate::clock::Epoch;
    use quorate::crdt::{Crdt, Replica};

    let [mut first, mut second] = [300, 301].map(|node| Replica::new(NodeId(node), Epoch(70_000)));
    let mut state = Crdt::<IndexedList<char>>::default();
    let _ = state
        .apply_all(&mut first, [IndexOp::Push('a'), IndexOp::Push('b'), IndexOp::Insert(0, 'c')])
        .unwrap();
    let edits = [IndexOp::Move { from: 0, to: 2 }, IndexOp::Remove(0), IndexOp::Insert(1, 'd')];
    same_values("crdt-list", &[("delta", state.apply_all(&mut second, edits).unwrap())]);
    let saved = state.save().unwrap();
    same_bytes("crdt-list/saved", &state.save_unpacked().unwrap());
    same_bytes("crdt-list/shaped-saved", &saved);
    assert_eq!(Crdt::from_saved(&read("crdt-list/saved")), Ok(state));
    assert_eq!(Crdt::<IndexedList<char>>::from_saved(&saved).unwrap().iter().collect::<String>(), "bdc");
}

#[test]
fn crdt_packed_lists() {
    use crate::indexed::{IndexOp, IndexedList};
    use quorate::clock::Epoch;
    use quorate::crdt::{Crdt, Replica};

    let mut replica = Replica::new(NodeId(300), Epoch(70_000));
    let mut state = Crdt::<IndexedList<u8>>::default();
    let insertion = state.apply_all(&mut replica, (0..100).map(IndexOp::Push)).unwrap();
    let removal = state.apply_all(&mut replica, vec![IndexOp::Remove(1); 70]).unwrap();
    let bridge = state.compact(&mut replica, &state.clone()).unwrap();
    let deltas = [("packed-insertion", insertion), ("packed-removal", removal), ("packed-bridge", bridge)];
    same_values("crdt-list", &deltas.map(|(name, delta)| (name, delta.packed())));
    let saved = state.save().unwrap();
    same_bytes("crdt-list/shaped-packed-saved", &saved);
    assert_eq!(Crdt::from_saved(&read("crdt-list/packed-saved")).as_ref(), Ok(&state));
    assert!(Crdt::<IndexedList<u8>>::from_saved(&saved).unwrap().iter().eq(state.iter()));
}

#[test]
fn crdt_saved_changes() {
    use crate::indexed::{IndexOp, IndexedList};
    use quorate::clock::Epoch;
    use quorate::crdt::{Crdt, Replica};

    let mut replica = Replica::new(NodeId(300), Epoch(70_000));
    let mut state = Crdt::<IndexedList<u8>>::default();
    let _ = state.apply_all(&mut replica, (0..=255).cycle().take(3000).map(IndexOp::Push)).unwrap();
    let _ = state.apply_all(&mut replica, vec![IndexOp::Remove(1); 70]).unwrap();
    let base = state.seen().clone();
    let _ = state.apply(&mut replica, IndexOp::Remove(7)).unwrap();
    let saved = state.save().unwrap();
    same_bytes("crdt-list/shaped-saved-with-changes", &saved);
    for saved in [saved, read("crdt-list/saved-with-changes")] {
        let loaded = Crdt::<IndexedList<u8>>::from_saved(&saved).unwrap();
        assert_eq!(loaded.patch(&base), state.patch(&base));
    }
}

#[cfg(feature = "derive")]
#[test]
fn crdt_documents() {
    use crate::indexed::{IndexOp, IndexedList};
    use quorate::clock::Epoch;
    use quorate::crdt::{Crdt, Document, Fields, LwwMap, MapOp, MvRegister, PnCounter, Replica};

    #[derive(Clone, Debug, Default, PartialEq, Fields)]
    struct Card {
        title: MvRegister<String>,
        steps: IndexedList<char>,
        votes: LwwMap<u16, crate::removable::Removable<PnCounter>>,
    }

    let mut replica = Replica::new(NodeId(300), Epoch(70_000));
    let mut state = Crdt::<Document<Card>>::default();
    // The bytes of the key 256 are less than those of 129.
    let votes = [129, 256].map(|key| CardOp::Votes(MapOp::Update(key, -2)));
    let ops = [CardOp::Title("é".into()), CardOp::Steps(IndexOp::Push('a'))].into_iter().chain(votes);
    let insertion = state.apply_all(&mut replica, ops).unwrap();
    let removal = state.apply(&mut replica, CardOp::Votes(MapOp::Remove(129))).unwrap();
    same_values("crdt-document", &[("insertion", insertion), ("removal", removal)]);
    same_values("crdt-document", &[("state", state.clone())]);
    let run = state.apply_all(&mut replica, ('a'..='z').map(IndexOp::Push).map(CardOp::Steps)).unwrap();
    same_values("crdt-document", &[("packed", run.packed())]);
}

/// Pins the hashes and labels of a shape, the hash of a lineage, and the records that carry them.
#[test]
fn crdt_shapes_and_lineages() {
    use std::collections::BTreeMap;

    use quorate::clock::Epoch;
    use quorate::config::Member;
    use quorate::crdt::sync::{AntiEntropy, Cell, Changes, Config, Incarnation, Request};
    use quorate::crdt::{Crdt, Document, Fields, GCounter, LwwRegister, RecordMap, RecordMapOp};
    use quorate::durable::Record;
    use quorate::id::RequestId;
    use quorate::machine::{Effect, Input, Machine};
    use quorate::time::Time;
    use serde_json::{from_value, json};

    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    enum Note {
        Empty,
        Due { at: Option<i64>, tags: BTreeMap<String, (bool, u8, char)> },
    }

    #[derive(Clone, Debug, Default, PartialEq, Fields)]
    struct Card {
        note: LwwRegister<Note>,
        votes: GCounter,
    }

    type Store = RecordMap<u32, Document<Card>>;
    let member = Member { me: NodeId(300), config: Config::new(ClusterId(1), [NodeId(300)]).into() };
    let replica = AntiEntropy::<Store>::new(Incarnation { member, epoch: Epoch(70_000) }).unwrap();
    let due = Note::Due { at: Some(-1), tags: [("é".into(), (true, 200, 'x'))].into() };
    let ops = (0..)
        .zip([Note::Empty, due])
        .map(|(key, note)| RecordMapOp::Insert(key, vec![CardOp::Note(note), CardOp::Votes(2)]));
    let change = Request::ChangeAll { id: RequestId(1), wall_ms: 1_000_000, ops: ops.collect() };
    let (replica, effects) = replica.stepped(Input::Request(change), Time::ZERO, &[]);
    let entry = effects.into_iter().find_map(|effect| match effect {
        Effect::Persist(Record::Append { entries, .. }) => entries.iter().next().cloned(),
        _ => None,
    });
    same_values("crdt-entry", &[("shaped-delta", entry.unwrap())]);
    same_values("crdt-cell", &[("lost", Cell::Lost { number: 300, state: replica.state().clone() })]);

    let generation = json!({ "number": 2, "stable_events": 300, "author": 70_000 });
    let snapshot = json!({ "state": replica.state(), "prunings": { "300": { "generation": generation, "closed": [] } } });
    let mut copy = Crdt::<Store>::default();
    Changes::State(from_value(snapshot).unwrap()).join_into(&mut copy);
    same_bytes("crdt-document/pruned-saved", &copy.save().unwrap());
}
