//! What replicas show follows from which operations saw which others. The expected values are computed from that relation alone.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use quorate::crdt::{
    AddWinsSet, BoundedCounter, BoundedOp, DisableWinsFlag, DotStore, EnableWinsFlag, GCounter, GSet, LwwMap,
    LwwRegister, LwwSet, MapOp, MaxRegister, MinRegister, MvRegister, OrMap, PnCounter, RemoveWinsSet, SetOp,
    TwoPhaseSet,
};

use crate::convergence::{histories, map_ops, set_ops};
use crate::history::{Event, Events, History};

type Steps<O> = Vec<(usize, Events, O)>;

/// The operations of a set of events.
fn ops<S: DotStore<Op: Clone> + std::fmt::Debug>(history: &History<S>, events: Events) -> Vec<S::Op> {
    history.within(events).map(|(_, event)| event.op.clone()).collect()
}

/// The operations that `select` selects and that no other one of these had seen.
fn latest<S: DotStore<Op: Clone> + std::fmt::Debug>(
    history: &History<S>,
    events: Events,
    select: impl Fn(&S::Op) -> bool,
) -> Vec<S::Op> {
    history.latest(events, select).into_iter().map(|event| event.op.clone()).collect()
}

/// Whether there is an `add` that no `remove` has seen.
fn is_added<S: DotStore<Op: Clone> + std::fmt::Debug>(
    history: &History<S>,
    events: Events,
    add: impl Fn(&S::Op) -> bool,
    remove: impl Fn(&S::Op) -> bool,
) -> bool {
    let removers = || history.within(events).filter(|(_, event)| remove(&event.op));
    let seen = removers().fold(0, |seen, (_, event)| seen | event.past);
    history.within(events & !seen).any(|(_, event)| add(&event.op))
}

fn key<O>(op: &MapOp<u8, O>) -> u8 {
    match op {
        MapOp::Update(key, _) | MapOp::Remove(key) => *key,
    }
}

fn element(op: &SetOp<u8>) -> u8 {
    match op {
        SetOp::Add(element) | SetOp::Remove(element) => *element,
    }
}

fn sorted<T: Ord>(mut values: Vec<T>) -> Vec<T> {
    values.sort();
    values
}

/// The elements for which `contained` holds.
fn elements(contained: impl Fn(u8) -> bool) -> BTreeSet<u8> {
    (0..2).filter(|element| contained(*element)).collect()
}

#[test]
fn registers_show_the_last_writes() {
    proptest!(|(steps in histories(0..4u8))| {
        let history = History::<MvRegister<u8>>::new(steps.clone());
        history.assert_views(|s| sorted(s.values().copied().collect()), |h, e| sorted(latest(h, e, |_| true)));
        // Each write has a later timestamp than those before it.
        let history = History::<LwwRegister<u8>>::new(steps.clone());
        history.assert_views(|s| s.value().copied(), |h, e| latest(h, e, |_| true).pop());
        let history = History::<MinRegister<u8>>::new(steps.clone());
        history.assert_views(|s| s.value().copied(), |h, e| ops(h, e).into_iter().min());
        let history = History::<MaxRegister<u8>>::new(steps);
        history.assert_views(|s| s.value().copied(), |h, e| ops(h, e).into_iter().max());
    });
}

#[test]
fn flags_resolve_conflicts_by_their_names() {
    proptest!(|(steps in histories(any::<bool>()))| {
        let history = History::<EnableWinsFlag>::new(steps.clone());
        history.assert_views(|s| s.is_enabled(), |h, e| is_added(h, e, |op| *op, |op| !op));
        let history = History::<DisableWinsFlag>::new(steps);
        history.assert_views(|s| s.is_enabled(), |h, e| {
            let latest = latest(h, e, |_| true);
            !latest.is_empty() && latest.into_iter().all(|enabled| enabled)
        });
    });
}

#[test]
fn counters_show_the_sum_of_all_operations() {
    proptest!(|(steps in histories(1..5u64))| {
        let history = History::<GCounter>::new(steps.clone());
        history.assert_views(|s| s.value(), |h, e| ops(h, e).into_iter().map(u128::from).sum());

        let signed: Steps<i64> = steps.iter().map(|(node, seen, by)| (*node, *seen, *by as i64 - 3)).collect();
        let history = History::<PnCounter>::new(signed);
        history.assert_views(|s| s.value(), |h, e| ops(h, e).into_iter().map(i128::from).sum());

        let bounded = |by| if by < 3 { BoundedOp::Add(by) } else { BoundedOp::Subtract(by - 2) };
        let history = History::<BoundedCounter>::new(steps.into_iter().map(|(node, seen, by)| (node, seen, bounded(by))));
        history.assert_views(|s| s.value(), |h, e| {
            let sum: i128 = ops(h, e).into_iter().map(|op| match op {
                BoundedOp::Add(by) => i128::from(by),
                BoundedOp::Subtract(by) => -i128::from(by),
                BoundedOp::Transfer { .. } => 0,
            }).sum();
            // Only nodes that were restored from a backup use rights twice.
            let restored = h.events.iter().any(|event| event.actor.epoch.0 > 0);
            assert!(sum >= 0 || restored);
            sum.max(0) as u128
        });
    });
}

#[test]
fn sets_resolve_conflicts_by_their_names() {
    proptest!(|(steps in histories(set_ops()))| {
        let added = |h: &[SetOp<u8>], x| h.contains(&SetOp::Add(x));
        let history = History::<GSet<u8>>::new(steps.clone());
        history.assert_views(|s| s.iter().copied().collect(), |h, e| elements(|x| added(&ops(h, e), x)));

        let history = History::<TwoPhaseSet<u8>>::new(steps.clone());
        history.assert_views(|s| s.iter().copied().collect(), |h, e| {
            elements(|x| added(&ops(h, e), x) && !ops(h, e).contains(&SetOp::Remove(x)))
        });

        let history = History::<AddWinsSet<u8>>::new(steps.clone());
        history.assert_views(|s| s.iter().copied().collect(), |h, e| {
            elements(|x| is_added(h, e, |op| *op == SetOp::Add(x), |op| *op == SetOp::Remove(x)))
        });

        let history = History::<RemoveWinsSet<u8>>::new(steps.clone());
        history.assert_views(|s| s.iter().copied().collect(), |h, e| {
            elements(|x| {
                let latest = latest(h, e, |op| element(op) == x);
                !latest.is_empty() && !latest.contains(&SetOp::Remove(x))
            })
        });

        let history = History::<LwwSet<u8>>::new(steps);
        history.assert_views(|s| s.iter().copied().collect(), |h, e| {
            elements(|x| latest(h, e, |op| element(op) == x).pop() == Some(SetOp::Add(x)))
        });
    });
}

/// The values of the last writes for each key. A removal removes those that it saw.
fn written<S: DotStore<Op = MapOp<u8, u64>> + std::fmt::Debug>(
    history: &History<S>,
    events: Events,
) -> BTreeMap<u8, Vec<u64>> {
    let values = |x| {
        latest(history, events, |op| key(op) == x).into_iter().filter_map(|op| match op {
            MapOp::Update(_, value) => Some(value),
            MapOp::Remove(_) => None,
        })
    };
    (0..2).map(|key| (key, sorted(values(key).collect()))).filter(|(_, values)| !values.is_empty()).collect()
}

#[test]
fn maps_of_registers_show_the_last_writes_of_each_key() {
    proptest!(|(steps in histories(map_ops(0..4u64)))| {
        let values = |s: &MvRegister<u64>| sorted(s.values().copied().collect());
        let history = History::<OrMap<u8, MvRegister<u64>>>::new(steps.clone());
        history.assert_views(|s| s.iter().map(|(key, value)| (*key, values(value))).collect(), written);

        let history = History::<LwwMap<u8, MvRegister<u64>>>::new(steps);
        history.assert_views(|s| s.iter().map(|(key, value)| (*key, values(value))).collect::<BTreeMap<_, _>>(), |h, e| {
            let exists = |x: u8| matches!(latest(h, e, |op| key(op) == x).pop(), Some(MapOp::Update(..)));
            written(h, e).into_iter().filter(|(key, _)| exists(*key)).collect()
        });
    });
}

#[test]
fn a_removal_of_a_counter_leaves_concurrent_actors() {
    /// What `actor` contributes: all that it had added when it last added, unless a removal has seen that.
    fn contribution(
        h: &History<OrMap<u8, GCounter>>,
        e: Events,
        x: u8,
        own: &[(usize, &Event<OrMap<u8, GCounter>>)],
    ) -> u128 {
        let removed = |within| {
            let removals = h.within(within).filter(|(_, event)| event.op == MapOp::Remove(x));
            removals.fold(0, |seen, (_, event)| seen | event.past)
        };
        let Some(((at, last), earlier)) = own.split_last() else { return 0 };
        if removed(e) & (1 << at) != 0 {
            return 0;
        }
        // A removal that saw only an earlier total leaves the later one whole.
        let MapOp::Update(_, by) = last.op else { return 0 };
        contribution(h, last.past, x, earlier) + u128::from(by)
    }

    proptest!(|(steps in histories(map_ops(1..4u64)))| {
        let history = History::<OrMap<u8, GCounter>>::new(steps);
        history.assert_views(|s| [0, 1].map(|key| s.get(&key).map_or(0, GCounter::value)), |h, e| [0, 1].map(|x| {
            let updates = || h.within(e).filter(|(_, event)| matches!(event.op, MapOp::Update(key, _) if key == x));
            let actors: BTreeSet<_> = updates().map(|(_, event)| event.actor).collect();
            let own = |actor| updates().filter(|(_, event)| event.actor == actor).collect::<Vec<_>>();
            actors.into_iter().map(|actor| contribution(h, e, x, &own(actor))).sum()
        }));
    });
}

#[test]
fn a_nested_set_shows_what_no_removal_has_seen() {
    proptest!(|(steps in histories(map_ops(map_ops(set_ops()))))| {
        let history = History::<OrMap<u8, OrMap<u8, AddWinsSet<u8>>>>::new(steps);
        let paths = || (0..8u8).map(|path| (path / 4, path / 2 % 2, path % 2));
        history.assert_views(
            |s| {
                let contained = |(a, b, x)| Some(s.get(&a)?.get(&b)?.contains(&x));
                paths().filter(|path| contained(*path) == Some(true)).collect::<Vec<_>>()
            },
            |h, e| {
                let added = |(a, b, x)| {
                    let add = MapOp::Update(a, MapOp::Update(b, SetOp::Add(x)));
                    let removals = [
                        MapOp::Update(a, MapOp::Update(b, SetOp::Remove(x))),
                        MapOp::Update(a, MapOp::Remove(b)),
                        MapOp::Remove(a),
                    ];
                    is_added(h, e, |op| *op == add, |op| removals.contains(op))
                };
                paths().filter(|path| added(*path)).collect()
            },
        );
    });
}
