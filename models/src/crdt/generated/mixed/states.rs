//! Three states exchange changes in every form. They have either wrong clocks and backups, or collections.

use std::mem::replace;

use quorate::clock::{Actor, Epoch};
use quorate::crdt::{Crdt, Delta, Document, Fields, GCounter, Refusal, Replica};
use quorate::id::NodeId;
use serde_json::Value;

use super::super::received;
use super::reference::{Author, ChangeSet, Draw, MAX_AHEAD_MS, Reference};
use super::{Dice, Focus, Run, Shop, ShopOp, State, plain_text, record};

const NODES: usize = 3;

#[derive(Clone, Copy, PartialEq)]
enum Hazard {
    ClocksAndBackups,
    Collections,
}

pub(super) fn run(dice: &mut Dice, _: &mut Run) {
    let hazard = dice.pick(&[Hazard::ClocksAndBackups, Hazard::Collections]);
    let focus = if hazard == Hazard::Collections { Focus::of_garbage(dice) } else { Focus::any(dice) };
    let draw: Draw<'_> = &mut |below| dice.index(below);
    let mut group = Group {
        reference: Reference::new(focus),
        copies: Default::default(),
        runs: std::array::from_fn(|node| start(node, draw)),
        deltas: Vec::new(),
        backups: Vec::new(),
    };
    while !group.reference.is_full() {
        let at = draw(NODES);
        match (draw(12), hazard) {
            (0..=5, _) => group.change(at, hazard, draw),
            (6, _) => group.restart(at, draw),
            (7, Hazard::Collections) => {
                group.collect(draw);
                continue;
            }
            (7, _) if draw(3) == 0 && !group.backups.is_empty() => {
                group.copies[at] = group.backups[draw(group.backups.len())].clone();
                group.restart(at, draw);
            }
            _ => group.receive(at, (at + 1 + draw(NODES - 1)) % NODES, draw),
        }
        group.check(at);
    }
}

/// The order of epochs is not that of the starts.
fn start(node: usize, draw: Draw<'_>) -> (Replica, Author) {
    let replica = Replica::new(NodeId(node as u64), Epoch(draw(1 << 30) as u64));
    let author = Author::new(replica.actor());
    (replica, author)
}

/// A second process with the epoch of `actor` would reuse a dot of `state`, so it must not change anything.
fn reuse_epoch(state: &mut State, actor: Actor, draw: Draw<'_>) {
    let Some(all_but_one) = state.seen().last(actor).checked_sub(1) else { return };
    let mut replica = Replica::resumed(actor, [0, all_but_one][draw(2)]);
    let before = state.clone();
    let result = match draw(4) {
        0 => state.apply(&mut replica, ShopOp::Changes(1)),
        1 => state.apply_all(&mut replica, [ShopOp::Changes(1)]),
        2 => state.collect(&mut replica, before.seen()),
        _ => state.compact(&mut replica, &before),
    };
    assert_eq!(result.err().inspect(record), Some(Refusal::EpochInUse));
    assert_eq!(*state, before);
}

/// A release that joins almost all fields without their types.
#[derive(Clone, Default, PartialEq, Fields)]
struct OlderShop {
    changes: GCounter,
}

#[derive(Clone, Default)]
struct Tracked {
    state: State,
    changes: ChangeSet,
}

struct Group {
    reference: Reference,
    copies: [Tracked; NODES],
    runs: [(Replica, Author); NODES],
    deltas: Vec<Delta<Document<Shop>>>,
    backups: Vec<Tracked>,
}

impl Group {
    fn check(&self, at: usize) {
        self.reference.check(&self.copies[at].state, self.copies[at].changes);
    }

    fn change(&mut self, at: usize, hazard: Hazard, draw: Draw<'_>) {
        let Tracked { state, changes } = &mut self.copies[at];
        let (replica, author) = &mut self.runs[at];
        author.wall_ms = match hazard {
            Hazard::Collections => self.reference.wall_ms_after(*changes, draw),
            Hazard::ClocksAndBackups => {
                let true_ms = (self.reference.changes.len() / 8) as u64 * MAX_AHEAD_MS;
                true_ms + [0, 0, 1, 2, MAX_AHEAD_MS, MAX_AHEAD_MS + 1][draw(6)]
            }
        };
        replica.set_wall_time(author.wall_ms);
        let (ops, expected) = self.reference.draft(*changes, author, draw);
        let mut twin = state.clone();
        let deltas = if expected.is_ok() && draw(3) == 0 {
            ops.into_iter().map(|op| state.apply(replica, op)).collect()
        } else {
            state.apply_all(replica, ops).map(|delta| vec![delta])
        };
        assert_eq!(deltas.as_ref().err(), expected.as_ref().err().inspect(record));
        for delta in deltas.into_iter().flatten() {
            assert!(delta.follows(&twin));
            assert_eq!(twin.join(&delta), !delta.is_empty());
            self.deltas.push(delta);
        }
        assert_eq!(*state, twin, "the deltas differ from the local change");
        if let Ok(change) = expected {
            *changes |= self.reference.next_bit();
            self.reference.changes.push(change);
        }
    }

    fn restart(&mut self, at: usize, draw: Draw<'_>) {
        self.backups.push(self.copies[at].clone());
        let state = &mut self.copies[at].state;
        let saved = if draw(3) == 0 { state.save_unpacked() } else { state.save() };
        let loaded = State::from_saved(&saved.unwrap()).unwrap();
        assert_eq!(loaded, *state);
        *state = loaded;
        let (ended, _) = replace(&mut self.runs[at], start(at, draw));
        reuse_epoch(state, ended.actor(), draw);
    }

    /// Some deltas arrive in any order, and then the rest in one piece.
    fn receive(&mut self, at: usize, from: usize, draw: Draw<'_>) {
        let [Tracked { state, changes }, sender] = self.copies.get_disjoint_mut([at, from]).unwrap();
        let mut twin = state.clone();
        let has = |state: &State, delta: &Delta<_>| state.seen().is_superset(delta.events());
        let mut missing: Vec<_> =
            self.deltas.iter().filter(|delta| has(&sender.state, delta) && !has(state, delta)).collect();
        let mut reported = Vec::new();
        for _ in 0..draw(missing.len() + 1) {
            reported.extend(state.join_reporting(missing[draw(missing.len())]));
        }
        reported.extend(match draw(4) {
            0 => state.merge_reporting(&sender.state).unwrap(),
            1 => state.join_patch_reporting(&sender.state.patch(state.seen())).unwrap(),
            2 => state.join_patch_reporting(&received(&sender.state.patch(twin.seen()).packed())).unwrap(),
            _ => {
                let mut group = Delta::default();
                while !missing.is_empty() {
                    group.join(missing.swap_remove(draw(missing.len())));
                }
                state.join_reporting(&received(&group.packed()))
            }
        });
        *changes |= sender.changes;

        let [before, after] =
            [&twin, state].map(|it| serde_json::from_str::<Value>(&plain_text(it)).unwrap());
        for (field, before) in before.as_object().unwrap() {
            assert!(after[field] == *before || reported.contains(&field.as_str()), "{field} is not reported");
        }
        if draw(8) == 0 {
            let mut older: Crdt<Document<OlderShop>> = received(&twin);
            older.merge(&received(&sender.state)).unwrap();
            twin = received(&older);
        } else {
            twin.merge(&sender.state).unwrap();
        }
        assert_eq!(*state, twin);
    }

    /// Node 0 makes its present state stable, and collects while the others go on.
    fn collect(&mut self, draw: Draw<'_>) {
        let stable = self.copies[0].state.clone();
        for other in 1..NODES {
            self.merge(other, 0);
            self.merge(0, other);
            if !self.reference.is_full() {
                self.change(other, Hazard::Collections, draw);
            }
        }
        let state = &mut self.copies[0].state;
        let (replica, _) = &mut self.runs[0];
        let delta = if draw(2) == 0 {
            state.compact(replica, &stable)
        } else {
            state.collect(replica, stable.seen())
        };
        self.deltas.push(delta.unwrap());
        self.check(0);
    }

    fn merge(&mut self, at: usize, from: usize) {
        let [receiver, sender] = self.copies.get_disjoint_mut([at, from]).unwrap();
        receiver.state.merge(&sender.state).unwrap();
        receiver.changes |= sender.changes;
    }
}
