//! A map whose records are whole or gone.

use quorate::crdt::RecordMapOp::{Insert, Remove, Update};
use quorate::crdt::{
    Crdt, Document, Fields, GCounter, LwwRegister, MapOp, OrMap, Plain, RecordMap, RecordMapOp, Refusal,
    RemoveWinsSet, SetOp,
};
use serde_json::json;

use crate::indexed::{IndexOp, IndexedList};
use crate::lists::{entries, replicas};
use crate::network::{Network, encoded};

#[derive(Clone, Debug, Default, PartialEq, Fields)]
struct Card {
    title: LwwRegister<String>,
    body: IndexedList<char>,
    votes: GCounter,
}

type Cards = RecordMap<u8, Document<Card>>;

fn insert(key: u8, title: &str) -> RecordMapOp<u8, CardOp> {
    Insert(key, vec![CardOp::Title(title.into()), CardOp::Body(IndexOp::Push('x'))])
}

fn title(cards: &Cards) -> Option<&str> {
    Some(cards.get(&7)?.title.value().expect("a card has a title"))
}

#[test]
fn a_late_update_reaches_no_removed_or_later_record() {
    let [mut ann, mut bob] = replicas();
    let mut here = Crdt::<Cards>::default();
    let _ = here.apply(&mut ann, insert(7, "Call")).unwrap();
    let mut there = here.clone();
    let vote = there.apply(&mut bob, Update(7, CardOp::Votes(1))).unwrap();
    let typed = there.apply(&mut bob, Update(7, CardOp::Body(IndexOp::Push('y')))).unwrap();

    let removal = here.apply(&mut ann, Remove(7)).unwrap();
    assert_eq!(entries(&*here), 0, "a removal leaves no tombstone");
    here.join(&vote);
    assert_eq!(json!(here.plain()), json!({}));
    assert_eq!(there.join_reporting(&removal), [7]);
    assert_eq!(there.apply(&mut bob, Update(7, CardOp::Votes(1))), Err(Refusal::UnknownKey));

    there.join(&here.apply(&mut ann, insert(7, "Write")).unwrap());
    here.join(&typed);
    assert_eq!(json!(here.plain()), json!({ "7": { "title": "Write", "body": ["x"], "votes": 0 } }));
    assert_eq!(Crdt::from_saved(&here.save().unwrap()), Ok(there));
}

#[test]
fn a_removal_spares_an_update_whose_record_is_missing() {
    let [mut ann, mut bob] = replicas();
    let mut here = Crdt::<Cards>::default();
    let mut there = here.clone();
    let insertion = here.apply(&mut ann, insert(7, "Call")).unwrap();
    there.join(&here.apply(&mut ann, Update(7, CardOp::Title("Write".into()))).unwrap());
    assert_eq!(title(&there), None);
    let _ = there.apply(&mut bob, Remove(7)).unwrap();
    there.join(&insertion);
    assert_eq!(title(&there), Some("Write"));
}

#[test]
fn a_losing_insertion_remains_until_the_winner_is_stable() {
    let [mut ann, mut bob] = replicas();
    let mut here = Crdt::<Cards>::default();
    let mut there = here.clone();
    let earlier = here.apply(&mut ann, insert(7, "earlier")).unwrap();
    bob.set_wall_time(1000);
    here.join(&there.apply(&mut bob, insert(7, "later")).unwrap());
    assert_eq!(title(&here), Some("later"));
    let _ = here.collect(&mut ann, earlier.events()).unwrap();
    here.join(&there.apply(&mut bob, Remove(7)).unwrap());
    assert_eq!(title(&here), Some("earlier"));
}

#[test]
fn a_refused_insertion_changes_nothing() {
    let [mut ann] = replicas();
    let mut cards = Crdt::<Cards>::default();
    let _ = cards.apply(&mut ann, insert(7, "Call")).unwrap();
    let before = cards.clone();
    let refused = Insert(7, vec![CardOp::Votes(1), CardOp::Body(IndexOp::Remove(0))]);
    assert_eq!(cards.apply(&mut ann, refused.clone()), Err(Refusal::OutOfRange));
    let ops = [insert(7, "Write"), Update(7, CardOp::Votes(1)), Remove(7), insert(8, "Read"), refused];
    assert_eq!(cards.apply_all(&mut ann, ops), Err(Refusal::OutOfRange));
    assert_eq!(cards, before);
    assert_eq!(json!(cards.plain()), json!(before.plain()));
    let _ = cards.apply(&mut ann, Remove(7)).unwrap();
    assert_eq!(cards.seen().runs().len(), 1, "the events have a gap");
}

#[test]
fn a_hidden_update_retains_no_outer_key() {
    let [mut ann, mut bob] = replicas();
    let mut here = Crdt::<OrMap<u8, Cards>>::default();
    let _ = here.apply(&mut ann, MapOp::Update(0, insert(7, "Call"))).unwrap();
    let vote = here.clone().apply(&mut bob, MapOp::Update(0, Update(7, CardOp::Votes(1)))).unwrap();
    let _ = here.apply(&mut ann, MapOp::Remove(0)).unwrap();
    here.join(&vote);
    assert_eq!(here.len(), 0);
    let _ = here.collect(&mut ann, &here.seen().clone()).unwrap();
    assert_eq!(entries(&*here), 0);
}

#[test]
fn a_record_outlives_the_collection_of_its_last_entry() {
    let [mut ann] = replicas();
    let mut sets = Crdt::<RecordMap<u8, RemoveWinsSet<u8>>>::default();
    let _ = sets.apply(&mut ann, Insert(7, vec![SetOp::Add(1), SetOp::Remove(1)])).unwrap();
    let _ = sets.collect(&mut ann, &sets.seen().clone()).unwrap();
    assert_eq!(sets.get(&7).map(entries), Some(0));
}

#[test]
fn lost_updates_are_collected_under_load() {
    let mut network =
        Network::<Cards>::configured(2, usize::MAX, |config| config.set_collect_after_events(32));
    for key in 0..200 {
        network.change(0, insert(key, "Call"));
        network.deliver(100);
        network.change(1, Update(key, CardOp::Body(IndexOp::Push('y'))));
        network.change(0, Remove(key));
        network.tick();
        let bytes = encoded(network.peers[0].machine.state()).len();
        assert!(bytes < 500, "{bytes} bytes after {key} records");
    }
    network.settle();
    assert_eq!(network.peers[1].machine.state().len(), 0);
}
