//! An older release retains and forwards the enum variants that it does not know.

use quorate::crdt::{Crdt, Document, MapOp, Plain, Refusal};
use serde_json::json;

use crate::indexed::IndexOp;
use crate::lists::{entries, replicas};
use crate::network::encoded;
use crate::records::received;

macro_rules! release {
    ($name:ident: $($variants:tt)*) => {
        mod $name {
            use quorate::crdt::{Fields, GCounter, LwwRegister, MaxRegister, OrMap};
            use crate::indexed::{IndexedList};

            #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
            pub enum State {
                $($variants)*
            }

            #[derive(Clone, Debug, Default, PartialEq, Fields)]
            pub struct Task {
                pub state: LwwRegister<State>,
                pub furthest: MaxRegister<State>,
                pub log: IndexedList<State>,
                pub visits: OrMap<State, GCounter>,
            }
        }
    };
}

release!(old: Open);
release!(new: Open, Archived(u16));

type Newer = Crdt<Document<new::Task>>;
type Older = Crdt<Document<old::Task>>;

const ARCHIVED: new::State = new::State::Archived(2026);

/// Writes `state` to each field.
fn enter(state: &new::State) -> [new::TaskOp; 4] {
    [
        new::TaskOp::State(state.clone()),
        new::TaskOp::Furthest(state.clone()),
        new::TaskOp::Log(IndexOp::Push(state.clone())),
        new::TaskOp::Visits(MapOp::Update(state.clone(), 1)),
    ]
}

#[test]
fn an_unknown_variant_reads_as_absent_and_is_forwarded() {
    let [mut ann] = replicas();
    let mut newer = Newer::default();
    let mut older = Older::default();
    for state in [new::State::Open, ARCHIVED, new::State::Archived(2027)] {
        let delta = newer.apply_all(&mut ann, enter(&state)).unwrap();
        assert_eq!(older.join_reporting(&received(&delta)), ["furthest", "log", "state", "visits"]);
    }
    let known = json!({ "state": null, "furthest": null, "log": ["Open"], "visits": { "Open": 1 } });
    assert_eq!(json!(older.plain()), known);
    assert!(older.state.has_unknown_value() && !newer.state.has_unknown_value());
    assert_eq!(entries(&*older), entries(&*newer));

    let mut third = Newer::default();
    third.join_patch(&received(&older.patch(third.seen()))).unwrap();
    assert_eq!(third, newer);
    assert_eq!(Newer::from_saved(&older.save().unwrap()), Ok(newer));
}

#[test]
fn a_write_replaces_an_unknown_value_but_no_maximum() {
    let [mut ann, mut bob] = replicas();
    let mut newer = Newer::default();
    let _ = newer.apply_all(&mut ann, enter(&ARCHIVED)).unwrap();
    let mut older: Older = received(&newer);
    let reopen = old::TaskOp::State(old::State::Open);

    let refused = older.apply_all(&mut bob, [reopen.clone(), old::TaskOp::Log(IndexOp::Remove(0))]);
    assert_eq!(refused, Err(Refusal::OutOfRange));
    assert_eq!(encoded(&older), encoded(&newer));

    let delta = older.apply_all(&mut bob, [reopen, old::TaskOp::Furthest(old::State::Open)]).unwrap();
    newer.join(&received(&delta));
    assert!(!older.state.has_unknown_value());
    assert_eq!(newer.state.value(), Some(&new::State::Open));
    assert_eq!(newer.furthest.value(), Some(&ARCHIVED));
}

#[test]
fn a_push_does_not_overtake_an_unknown_item() {
    let [mut ann, mut bob] = replicas();
    let mut newer = Newer::default();
    let _ = newer.apply_all(&mut ann, enter(&ARCHIVED)).unwrap();
    let mut older: Older = received(&newer);

    let delta = older.apply(&mut bob, old::TaskOp::Log(IndexOp::Push(old::State::Open))).unwrap();
    newer.join(&received(&delta));
    assert_eq!(Vec::from_iter(newer.log.iter()), [&ARCHIVED, &new::State::Open]);
    assert_eq!(older.log.len(), 1);
}

#[test]
fn a_collection_retains_the_places_of_unknown_items() {
    let [mut ann, mut bob] = replicas();
    let mut newer = Newer::default();
    let _ = newer.apply_all(&mut ann, enter(&ARCHIVED)).unwrap();
    let mut older: Older = received(&newer);
    for _ in 0..3 {
        let stable = older.seen().clone();
        newer.join(&received(&older.collect(&mut bob, &stable).unwrap()));
    }
    assert!(newer.log.iter().eq([&ARCHIVED]));
}

#[test]
fn each_kind_of_field_reports_an_unknown_variant() {
    for op in enter(&ARCHIVED) {
        let [mut ann] = replicas();
        let mut newer = Newer::default();
        let _ = newer.apply_all(&mut ann, enter(&new::State::Open)).unwrap();
        assert!(!received::<Older>(&newer).has_unknown_values());
        let _ = newer.apply(&mut ann, op.clone()).unwrap();
        assert!(received::<Older>(&newer).has_unknown_values(), "{op:?}");
    }
}

#[test]
fn an_unknown_write_competes_by_its_timestamp() {
    for (opened_ms, expected) in [(1000, None), (3000, Some(&old::State::Open))] {
        let [mut ann, mut bob] = replicas();
        ann.set_wall_time(2000);
        bob.set_wall_time(opened_ms);
        let mut newer = Newer::default();
        let mut older = Older::default();
        let _ = older.apply(&mut bob, old::TaskOp::State(old::State::Open)).unwrap();
        older.join(&received(&newer.apply(&mut ann, new::TaskOp::State(ARCHIVED)).unwrap()));
        assert_eq!(older.state.value(), expected);
        let _ = older.apply(&mut bob, old::TaskOp::State(old::State::Open)).unwrap();
        assert!(older.state.written_at() > newer.state.written_at());
    }
}
