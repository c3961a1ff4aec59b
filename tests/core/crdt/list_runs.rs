//! Lists as runs: their packed form, short patches, and reports with indices.

use quorate::crdt::sync::Request;
use quorate::crdt::{Crdt, Delta, ListFollower, Replica};
use quorate::machine::Input;
use quorate::wire;

use crate::indexed::{IndexOp, IndexedList};
use crate::lists::{dice, replicas};
use crate::network::{ID, Network, encoded};

type Text = Crdt<IndexedList<char>>;

fn typing(at: usize, count: usize) -> impl Iterator<Item = IndexOp<char>> {
    (at..at + count).zip(('a'..='z').cycle()).map(|(index, letter)| IndexOp::Insert(index, letter))
}

#[test]
fn a_removed_range_and_later_patches_are_short() {
    let [mut ann] = replicas();
    let mut text = Text::default();
    let _ = text.apply_all(&mut ann, typing(0, 12_000)).unwrap();
    let removal = text.apply_all(&mut ann, vec![IndexOp::Remove(0); 10_000]).unwrap();
    assert!(encoded(&removal.packed()).len() < 400);

    let behind = text.clone();
    let _ = text.apply_all(&mut ann, [IndexOp::Remove(7), IndexOp::Push('!')]).unwrap();
    let saved = text.save().unwrap();
    assert!(saved.len() < 5000);
    let after_load = Text::from_saved(&saved).unwrap().patch(behind.seen()).packed();
    for (patch, limit) in [(text.patch(behind.seen()), 60), (after_load, 400)] {
        let bytes = encoded(&patch);
        let mut other = behind.clone();
        assert!(other.join_patch(&wire::decode(&bytes).unwrap()).unwrap() && other == text);
        assert!(bytes.len() < limit, "{} bytes", bytes.len());
    }
}

/// A text with 1,000 scattered corrections. A patch that names them all takes more than 1 kB.
fn corrected(author: &mut Replica) -> Text {
    let mut draw = dice(1);
    let mut text = Text::default();
    let _ = text.apply_all(author, typing(0, 8000)).unwrap();
    for _ in 0..1000 {
        let _ = text.apply(author, IndexOp::Remove(draw(text.len()))).unwrap();
    }
    text
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_patch_for_one_edit_is_short_after_a_load() {
    let [mut ann] = replicas();
    let mut text = corrected(&mut ann);
    let mut history = Vec::new();
    for index in 0..100 {
        history.push(text.clone());
        let _ = text.apply_all(&mut ann, [IndexOp::Remove(index), IndexOp::Insert(index, '!')]).unwrap();
    }
    for _ in 0..2 {
        text = Text::from_saved(&text.save().unwrap()).unwrap();
        let mut sizes = Vec::new();
        for mut behind in history.iter().rev().step_by(3).cloned() {
            let bytes = encoded(&text.patch(behind.seen()).packed());
            assert!(behind.join_patch(&wire::decode(&bytes).unwrap()).unwrap() && behind == text);
            sizes.push(bytes.len());
        }
        assert!(sizes[0] < 100 && sizes[1] < 150, "{sizes:?}");
    }
}

#[test]
fn a_save_omits_the_oldest_changes() {
    let [mut ann] = replicas();
    let mut text = corrected(&mut ann);
    let behind = text.clone();
    // Each round saves one more change, so an old one must make room.
    for _ in 0..4 {
        let _ = text.apply(&mut ann, IndexOp::Remove(0)).unwrap();
        text = Text::from_saved(&text.save().unwrap()).unwrap();
    }
    let bytes = encoded(&text.patch(behind.seen()).packed()).len();
    assert!(bytes < 200, "{bytes} bytes");
}

#[test]
fn saved_changes_take_little_room_and_have_a_checksum() {
    let [mut ann] = replicas();
    let text = corrected(&mut ann);
    let saved = text.save().unwrap();
    let without_changes = wire::decode::<Text>(&encoded(&text)).unwrap().save().unwrap();
    assert!(saved.len() > without_changes.len());
    assert!(saved.len() < without_changes.len() * 104 / 100, "{} bytes", saved.len());

    for at in 0..20 {
        let mut damaged = saved.clone();
        damaged[at] ^= 1;
        assert!(Text::from_saved(&damaged).is_err(), "byte {at}");
    }
}

#[test]
fn a_report_names_only_what_has_changed() {
    let [mut ann] = replicas();
    let mut text = Text::default();
    let mut follower = ListFollower::default();
    let _ = text.apply_all(&mut ann, typing(0, 500)).unwrap();
    assert_eq!(follower.follow(&text).len(), 1);

    let ops = [IndexOp::Remove(400), IndexOp::Insert(400, '!'), IndexOp::Move { from: 104, to: 300 }];
    let _ = text.apply_all(&mut ann, ops).unwrap();
    let splices: Vec<_> =
        follower.follow(&text).into_iter().map(|splice| (splice.range, splice.values)).collect();
    assert_eq!(splices, [(104..105, vec![]), (300..300, vec!['a']), (400..401, vec!['!'])]);
    assert_eq!(follower.follow(&Text::from_saved(&text.save().unwrap()).unwrap()), []);
}

#[test]
fn follows_notices_a_missing_neighbour_or_item() {
    for op in [IndexOp::Insert(2, 'b'), IndexOp::Move { from: 1, to: 0 }] {
        let [mut ann, mut bob] = replicas();
        let mut text = Text::default();
        let _ = text.apply_all(&mut ann, typing(0, 2)).unwrap();
        let mut reader = text.clone();
        let late = text.apply(&mut ann, IndexOp::Insert(1, 'a')).unwrap();
        let early = text.apply(&mut bob, op).unwrap();
        assert!(late.follows(&reader) && !early.follows(&reader));
        reader.join(&late);
        assert!(early.follows(&reader));
    }
}

#[test]
fn damaged_runs_are_rejected_or_read_canonically() {
    let [mut ann] = replicas();
    let ops = typing(0, 70).chain([IndexOp::Remove(3), IndexOp::Move { from: 9, to: 1 }]);
    let bytes = encoded(&Text::default().apply_all(&mut ann, ops).unwrap().packed());
    let huge = &encoded(&(1u64 << 60))[1..];
    for at in 1..bytes.len() {
        for damage in [&[0], &[1], &[63], &[64], huge] {
            let damaged = [&bytes[..at], damage, &bytes[at + 1..]].concat();
            let Ok(delta) = wire::decode::<Delta<IndexedList<char>>>(&damaged) else { continue };
            let mut text = Text::default();
            text.join(&delta);
            assert!(text.len() <= 70 && text.iter().count() == text.len());
        }
    }
}

#[cfg(feature = "cbor")]
#[test]
fn other_formats_read_a_packed_delta() {
    let [mut ann] = replicas();
    let delta = Text::default().apply_all(&mut ann, typing(0, 70)).unwrap();
    let cbor = wire::Encoding::SelfDescribing.encode(&delta.packed()).unwrap();
    assert_eq!(wire::Encoding::decode(&cbor).as_ref(), Ok(&delta));
    assert_eq!(serde_json::to_value(delta.packed()).unwrap(), serde_json::to_value(&delta).unwrap());
}

#[cfg(feature = "derive")]
#[test]
fn an_unknown_field_is_packed_too() {
    use quorate::crdt::{Document, Fields, GCounter};

    #[derive(Clone, Debug, Default, PartialEq, Fields)]
    struct Note {
        text: IndexedList<char>,
    }
    #[derive(Clone, Debug, Default, PartialEq, Fields)]
    struct Other {
        votes: GCounter,
    }

    let [mut ann] = replicas();
    let mut note = Crdt::<Document<Note>>::default();
    let ops = typing(0, 500).chain([IndexOp::Push('é')]).chain(typing(7, 500));
    let bytes = encoded(&note.apply_all(&mut ann, ops.map(NoteOp::Text)).unwrap().packed());
    let forwarded: Delta<Document<Other>> = wire::decode(&bytes).unwrap();
    assert_eq!(encoded(&forwarded.unpacked().packed()), bytes);

    let saved = note.save().unwrap();
    assert!(bytes.len() < 2300 && saved.len() < 2300);
    assert_eq!(encoded(&Crdt::<Document<Note>>::from_saved(&saved).unwrap()), encoded(&note));
}

#[test]
fn anti_entropy_packs_for_disks_and_peers() {
    for (max_bytes, is_old) in [(usize::MAX, false), (2000, false), (usize::MAX, true)] {
        let mut network =
            Network::<IndexedList<char>>::configured(2, max_bytes, |config| config.set_max_log_entries(1));
        network.peers[1].is_old = is_old;
        network.change(0, IndexOp::Push('a'));
        network.step(
            0,
            Input::Request(Request::ChangeAll { id: ID, wall_ms: 0, ops: typing(0, 2000).collect() }),
        );
        network.settle();
        assert!(network.delivered_bytes < 6000, "{} bytes", network.delivered_bytes);
        assert!(encoded(&network.peers[0].disk).len() < 9000);

        network.restart(0);
        network.settle();
        assert_eq!(network.peers[0].machine.state().len(), 2001);
    }
}
