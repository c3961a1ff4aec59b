//! Records: changes of several fields, and releases that know different fields.

use quorate::crdt::sync::Notice;
use quorate::crdt::{
    AddWinsSet, Crdt, Delta, Document, EnableWinsFlag, Fields, GCounter, LwwMap, LwwRegister, MapOp, OrMap,
    Plain, Refusal, SetOp,
};
use quorate::wire;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::backups::diverged;
use crate::indexed::{IndexOp, IndexedList};
use crate::lists::{dice, replicas};
use crate::network::{Network, encoded};
use crate::removable::Removable;

#[derive(Clone, Debug, Default, PartialEq, Fields)]
struct Board {
    name: LwwRegister<String>,
    order: IndexedList<usize>,
    cards: OrMap<usize, Document<Card>>,
    archive: LwwMap<usize, Document<Card>>,
}

#[derive(Clone, Debug, Default, PartialEq, Fields)]
struct Card {
    is_done: EnableWinsFlag,
    r#type: AddWinsSet<usize>,
    steps: IndexedList<usize>,
    votes: Removable<GCounter>,
}

#[derive(Clone, Debug, Default, PartialEq, Fields)]
struct OlderBoard {
    cards: OrMap<usize, Document<OlderCard>>,
}

#[derive(Clone, Debug, Default, PartialEq, Fields)]
struct OlderCard {
    is_done: EnableWinsFlag,
}

type Newer = Crdt<Document<Board>>;
type Older = Crdt<Document<OlderBoard>>;

pub fn received<T: Serialize + DeserializeOwned>(value: &impl Serialize) -> T {
    wire::decode(&encoded(value)).unwrap()
}

/// The bytes of these keys are not in the order of the numbers.
fn key(draw: &mut impl FnMut(usize) -> usize) -> usize {
    [1, 129, 256][draw(3)]
}

fn edit(draw: &mut impl FnMut(usize) -> usize) -> BoardOp {
    let list = [
        IndexOp::Push(draw(99)),
        IndexOp::Insert(0, 1),
        IndexOp::Remove(1),
        IndexOp::Move { from: 0, to: 1 },
    ];
    let list = list[draw(4)].clone();
    let card = match draw(7) {
        0 => MapOp::Remove(key(draw)),
        1 => MapOp::Update(key(draw), CardOp::IsDone(draw(2) == 0)),
        2 => MapOp::Update(key(draw), CardOp::Type(SetOp::Add(key(draw)))),
        3 => MapOp::Update(key(draw), CardOp::Type(SetOp::Remove(key(draw)))),
        4 => MapOp::Update(key(draw), CardOp::Votes(1)),
        _ => MapOp::Update(key(draw), CardOp::Steps(list.clone())),
    };
    match draw(8) {
        0 => BoardOp::Name(draw(99).to_string()),
        1 => BoardOp::Order(list),
        2..=4 => BoardOp::Archive(card),
        _ => BoardOp::Cards(card),
    }
}

#[test]
fn one_change_spans_fields_and_reports_them() {
    let ([mut replica], mut board, mut other) = (replicas(), Newer::default(), Newer::default());
    let ops = [BoardOp::Order(IndexOp::Push(7)), BoardOp::Cards(MapOp::Update(7, CardOp::Votes(2)))];
    let delta = board.apply_all(&mut replica, ops).unwrap();
    assert_eq!(other.keys_changed_by(&delta, |board| &board.cards), [7]);
    assert_eq!(other.join_reporting(&delta), ["cards", "order"]);
    let card = json!({ "is_done": false, "type": [], "steps": [], "votes": 2 });
    assert_eq!(
        json!(other.plain()),
        json!({ "name": null, "order": [7], "cards": { "7": card }, "archive": {} })
    );
    assert_eq!(serde_json::from_value::<Newer>(json!(board)).unwrap(), other);
}

#[test]
fn a_refused_operation_undoes_those_before_it() {
    let (mut draw, [mut replica]) = (dice(1), replicas());
    let (mut board, mut other, mut refused) = (Newer::default(), Newer::default(), 0);
    for _ in 0..300 {
        let before = board.clone();
        let mut ops: Vec<_> = (0..draw(6)).map(|_| edit(&mut draw)).collect();
        ops.extend((draw(3) == 0).then_some(BoardOp::Order(IndexOp::Remove(usize::MAX))));
        match board.apply_all(&mut replica, ops) {
            Ok(delta) => _ = other.join(&received(&delta)),
            Err(refusal) => {
                assert_eq!((refusal, &board), (Refusal::OutOfRange, &before));
                refused += 1;
            }
        }
        assert_eq!((&board, json!(board.plain())), (&other, json!(other.plain())));
    }
    assert!((100..250).contains(&refused) && board.seen().runs().len() == 1);
}

#[test]
fn an_older_release_joins_groups_and_patches_the_same_bytes() {
    for seed in 0..8 {
        let (mut draw, [mut ann, mut bob, mut old]) = (dice(seed), replicas());
        let (mut here, mut there, mut deltas) = (Newer::default(), Newer::default(), Vec::new());
        let (mut older, mut twin) = (Older::default(), Newer::default());
        let (mut older_group, mut group) = (Delta::<Document<OlderBoard>>::default(), Delta::default());
        for _ in 0..60 {
            deltas.extend(here.apply(&mut ann, edit(&mut draw)));
            deltas.extend(there.apply(&mut bob, edit(&mut draw)));
            match draw(8) {
                0 => {
                    let removal = older.apply(&mut old, OlderBoardOp::Cards(MapOp::Remove(key(&mut draw))));
                    twin.join(&received(&removal.unwrap()));
                }
                1 => _ = here.join_patch(&received(&older.patch(here.seen()))).unwrap(),
                2 => _ = (older.merge(&received(&there)).unwrap(), twin.merge(&there).unwrap()),
                _ => {}
            }
            while deltas.len() > 4 {
                let delta = deltas.swap_remove(draw(deltas.len()));
                let _ = (older.join(&received(&delta)), twin.join(&delta));
                older_group.join(&received(&delta));
                group.join(&delta);
            }
            assert_eq!(encoded(&older), encoded(&twin), "seed {seed}");
            assert!(older.cards.iter().map(|(key, _)| key).eq(twin.cards.iter().map(|(key, _)| key)));
        }
        assert_eq!(encoded(&older_group), encoded(&group), "seed {seed}");
        assert_eq!(Newer::from_saved(&older.save().unwrap()), Ok(twin));
        assert!(older.unknown_fields().any(|name| name == "archive"));
    }
}

/// Both nodes start the older release on their disks.
fn downgraded(newer: &Network<Document<Board>>) -> Network<Document<OlderBoard>> {
    let mut older = Network::new(2, usize::MAX);
    older.queue.clear();
    for (node, peer) in newer.peers.iter().enumerate() {
        older.peers[node].disk = received(&peer.disk);
        older.peers[node].run = peer.run.clone();
        older.restart(node);
    }
    older.settle();
    older
}

#[test]
fn unknown_lists_and_counters_outlive_prunings() {
    let mut newer =
        Network::<Document<Board>>::configured(2, usize::MAX, |config| config.prune_after_epochs = 32);
    let mut model = Vec::new();
    for run in 0..36 {
        newer.restart(0);
        model.insert(run / 2, run);
        newer.change(0, BoardOp::Order(IndexOp::Insert(run / 2, run)));
        newer.change(0, BoardOp::Cards(MapOp::Update(0, CardOp::Votes(1))));
        newer.settle();
    }
    let mut older = downgraded(&newer);
    for _ in 0..36 {
        older.restart(0);
        older.change(0, OlderBoardOp::Cards(MapOp::Update(0, OlderCardOp::IsDone(true))));
        older.settle();
    }
    for peer in &older.peers {
        assert_eq!(peer.machine.digest().generations.values().map(|last| last.number()).max(), Some(2));
        let board: Newer = received(peer.machine.state());
        assert!(board.order.iter().eq(&model));
        assert_eq!(board.cards.get(&0).unwrap().votes.value(), 36);
    }
}

#[test]
fn a_pruning_treats_unknown_counters_as_counters() {
    let vote = |key| BoardOp::Cards(MapOp::Update(key as usize, CardOp::Votes(1)));
    let mut newer = diverged::<Document<Board>>([32, 0, 40], vote);
    let older = downgraded(&newer);
    newer.restart(0);
    newer.settle();
    assert!(older.peers[1].notices.iter().any(|notice| matches!(notice, Notice::Outdated { .. })));
    assert_eq!(encoded(&**older.peers[1].machine.state()), encoded(&**newer.peers[1].machine.state()));
}

#[test]
fn a_field_of_another_type_is_an_error() {
    #[derive(Clone, Debug, Default, PartialEq, Fields)]
    struct Retyped {
        name: GCounter,
    }
    let ([mut replica], mut board) = (replicas(), Newer::default());
    let _ = board.apply(&mut replica, BoardOp::Name(String::new())).unwrap();
    let error = serde_json::from_value::<Crdt<Document<Retyped>>>(json!(board)).unwrap_err();
    assert!(error.to_string().contains("the field `name` was stored with another type"), "{error}");
}

#[test]
fn endless_nesting_is_rejected() {
    let keys = [4, 0].repeat(100_000);
    let error = serde_json::from_value::<Document<OlderCard>>(json!([&[5, 1, b'x'], &keys[..]].concat()));
    assert!(error.unwrap_err().to_string().contains("levels"));
}

#[test]
fn a_value_that_reads_back_as_another_is_not_saved() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Shifted {
        #[serde(skip_serializing_if = "Option::is_none")]
        first: Option<u8>,
        #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
        second: Option<u8>,
    }
    #[derive(Clone, Debug, Default, PartialEq, Fields)]
    struct Holder {
        value: LwwRegister<Shifted>,
    }
    let ([mut replica], mut state) = (replicas(), Crdt::<Document<Holder>>::default());
    let _ = state.apply(&mut replica, HolderOp::Value(Shifted { first: None, second: Some(1) })).unwrap();
    assert_eq!(state.save(), Err(wire::EncodeError::Unreadable));
}
