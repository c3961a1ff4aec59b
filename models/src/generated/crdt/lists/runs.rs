//! Lists as runs: their packed form, short patches, and reports with indices.

use quorate::crdt::{Crdt, Delta, List, ListFollower, ListOp, MapOp, OrMap};

use super::super::{encoded, received};
use super::{Dice, Run, replicas};

type Numbers = Crdt<List<usize>>;

pub(super) fn split_runs(dice: &mut Dice, _: &mut Run) {
    let mut draw = |below| dice.index(below);
    let mut authors = replicas::<3>();
    let mut states = <[Numbers; 3]>::default();
    let mut deltas = Vec::new();
    for _ in 0..10 {
        let at = draw(3);
        states[at].merge(&states[draw(3)].clone());
        let mut model: Vec<usize> = states[at].iter().copied().collect();
        let start = draw(model.len() + 1);
        let removed = draw(40).min(model.len() - start);
        let typed = draw(100);
        model.splice(start..start + removed, start..start + typed);
        let values = start..start + typed;
        let ops = match draw(3) {
            0 => vec![ListOp::Splice { index: start, remove: removed, values: values.collect() }],
            1 => states[at].splice_ops(start..start + removed, values).unwrap(),
            _ => {
                let insertions = values.map(|index| ListOp::Insert(index, index));
                vec![ListOp::Remove(start); removed].into_iter().chain(insertions).collect()
            }
        };
        deltas.push(states[at].apply_all(&mut authors[at], ops).unwrap());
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
    states[0].merge(&shuffled);
    assert!(states[0].iter().eq(&view), "a view follows the list");
}

/// A twin of each replica merges whole states where the replica joins patches.
pub(super) fn join_patches(dice: &mut Dice, _: &mut Run) {
    let mut draw = |below| dice.index(below);
    let mut authors = replicas::<4>();
    let mut states = <[Crdt<OrMap<usize, List<usize>>>; 4]>::default();
    let mut deltas = vec![Delta::default()];
    for _ in 0..60 {
        let [at, from, third] = [(); 3].map(|()| draw(4));
        let mut twin = states[at].clone();
        match draw(9) {
            0 => states[at] = Crdt::from_saved(&twin.save().unwrap()).unwrap(),
            1 => {
                let mut group = deltas[draw(deltas.len())].clone();
                group.join(&deltas[draw(deltas.len())]);
                states[at].join(&group);
            }
            2..=4 => {
                // The patch may be meant for a replica that has less.
                let base = twin.seen().intersection(states[third].seen());
                states[at].join_patch(&states[from].patch(&base));
                twin.merge(&states[from]);
                assert!(states[at] == twin, "a patch has the effect of a merge");
            }
            5 => {
                // The patch is meant for a third replica, which may have more.
                let base = states[third].seen().clone();
                let patch = states[from].patch(&base);
                let has_base = base.difference(twin.seen()).is_empty();
                assert_eq!(patch.follows(&twin), has_base, "a patch follows the states that have its base");
                if has_base {
                    twin.merge(&states[from]);
                }
                states[at].join_patch(&patch);
                assert!(states[at] == twin, "a patch is joined exactly if it follows");
            }
            _ => {
                let ops = [(); 2].map(|()| if draw(2) == 0 { ListOp::Push(0) } else { ListOp::Remove(0) });
                let ops = ops.map(|op| MapOp::Update(draw(2), op));
                deltas.extend(states[at].apply_all(&mut authors[at], ops));
            }
        }
    }
}
