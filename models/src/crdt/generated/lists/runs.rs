//! Lists as runs: their packed form, short patches, and reports with indices.

use quorate::crdt::{Crdt, Delta, ListFollower, MapOp, OrMap, Replica};

use super::super::{encoded, received};
use super::{Dice, Run, replicas};
use crate::crdt::indexed::{IndexOp, IndexedList};

type Numbers = Crdt<IndexedList<usize>>;
type Lists = Crdt<OrMap<usize, IndexedList<usize>>>;

pub(super) fn split_runs(dice: &mut Dice, _: &mut Run) {
    let mut draw = |below| dice.index(below);
    let mut authors = replicas::<3>();
    let mut states = <[Numbers; 3]>::default();
    let mut deltas = Vec::new();
    for _ in 0..10 {
        let at = draw(3);
        states[at].merge(&states[draw(3)].clone()).unwrap();
        let mut model: Vec<usize> = states[at].iter().copied().collect();
        let start = draw(model.len() + 1);
        let removed = draw(40).min(model.len() - start);
        let typed = draw(100);
        model.splice(start..start + removed, start..start + typed);
        let values = start..start + typed;
        let list = &mut states[at];
        if draw(3) == 0 {
            let ops = list.splice_ops(start..start + removed, values).unwrap();
            deltas.push(list.apply_all(&mut authors[at], ops).unwrap());
        } else {
            // Earlier releases can join a splice only because it has the delta of the single operations.
            let actor = authors[at].actor();
            let mut twin_author = Replica::resumed(actor, list.seen().last(actor));
            let mut twin = list.clone();
            let insertions = values.clone().map(|index| IndexOp::Insert(index, index));
            let singles = vec![IndexOp::Remove(start); removed].into_iter().chain(insertions);
            let expected = twin.apply_all(&mut twin_author, singles).unwrap();

            let splice = IndexOp::Splice { index: start, remove: removed, values: values.collect() };
            let delta = list.apply(&mut authors[at], splice).unwrap();
            assert!(
                *list == twin && encoded(&delta) == encoded(&expected),
                "a splice equals its single edits"
            );
            deltas.push(delta);
        }
        assert!(states[at].iter().rev().eq(model.iter().rev()), "the list shows the edits");
    }
    let mut shuffled = Numbers::default();
    let mut follower = ListFollower::default();
    let mut view = Vec::new();
    while !deltas.is_empty() {
        let delta = deltas.swap_remove(draw(deltas.len()));
        let received: Delta<_> = received(&delta.packed());
        assert_eq!(encoded(&received.unpacked()), encoded(&delta));
        shuffled.join(&received);
        for splice in follower.follow(&shuffled) {
            view.splice(splice.range, splice.values);
        }
        assert!(
            Numbers::from_saved(&shuffled.save().unwrap()).unwrap().iter().eq(&view),
            "a view follows the list"
        );
    }
    states[0].merge(&shuffled).unwrap();
    assert!(states[0].iter().eq(&view), "a view follows the list");
}

/// A twin of each replica merges whole states where the replica joins patches.
pub(super) fn join_patches(dice: &mut Dice, _: &mut Run) {
    let mut draw = |below| dice.index(below);
    let mut authors = replicas::<4>();
    let mut states = <[Lists; 4]>::default();
    let mut deltas = vec![Delta::default()];
    for _ in 0..60 {
        let [at, from, third] = [(); 3].map(|()| draw(4));
        let mut twin = states[at].clone();
        match draw(9) {
            0 => {
                let mut saved = twin.save().unwrap();
                states[at] = Crdt::from_saved(&saved).unwrap();
                assert!(states[at] == twin, "a save lacks nothing");
                let corrupt = draw(saved.len());
                saved[corrupt] ^= 1 << draw(8);
                assert!(Lists::from_saved(&saved).is_err(), "the corruption of byte {corrupt} is detected");
            }
            1 => {
                let mut group = deltas[draw(deltas.len())].clone();
                group.join(&deltas[draw(deltas.len())]);
                states[at].join(&group);
            }
            2..=4 => {
                // The patch may be meant for a replica that has less.
                let base = twin.seen().intersection(states[third].seen());
                states[at].join_patch(&states[from].patch(&base)).unwrap();
                twin.merge(&states[from]).unwrap();
                assert!(states[at] == twin, "a patch has the effect of a merge");
            }
            5 => {
                // The patch is meant for a third replica, which may have more.
                let base = states[third].seen().clone();
                let patch = states[from].patch(&base);
                let has_base = base.difference(twin.seen()).is_empty();
                assert_eq!(patch.follows(&twin), has_base, "a patch follows the states that have its base");
                if has_base {
                    twin.merge(&states[from]).unwrap();
                }
                assert_eq!(states[at].join_patch(&patch).is_ok(), has_base);
                assert!(states[at] == twin, "a patch is joined exactly if it follows");
            }
            _ => {
                // Only a long state is saved with its latest changes, so splices insert the longest numbers.
                let ops = [(); 2].map(|()| match draw(4) {
                    0 => IndexOp::Push(0),
                    1 => IndexOp::Remove(0),
                    _ => IndexOp::Splice {
                        index: draw(2),
                        remove: draw(3),
                        values: vec![usize::MAX; draw(20)],
                    },
                });
                let ops = ops.map(|op| MapOp::Update(draw(2), op));
                deltas.extend(states[at].apply_all(&mut authors[at], ops));
            }
        }
    }
}
