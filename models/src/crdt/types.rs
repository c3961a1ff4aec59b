//! History checks for the data types themselves, without anti-entropy.
//!
//! For each type, the checker tries every *history*: every way in which three replicas can make a few
//! changes, each having seen some of the earlier ones. The replicas must converge, and readers must see what
//! an oracle computes from the operations alone. Each `Subject` supplies that oracle as `expected`, and as
//! `early` a weaker condition for a replica that still lacks some deltas.

use std::collections::BTreeSet;
use std::fmt::Debug;

use quorate::clock::{Actor, Epoch};
use quorate::crdt::{
    AddWinsSet, BoundedCounter, BoundedOp, Crdt, Delta, DotStore, GSet, LwwMap, LwwRegister, MapOp,
    MvRegister, OrMap, PnCounter, RemoveWinsSet, Replica, SetOp, TwoPhaseSet,
};
use quorate::id::NodeId;

use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::crdt::{
    Bounds, Change, Explored, HistoryCheck, Origin, Replicated, Violation, Visible, from_bytes, random,
};

use super::compactions::list_compactions;
use super::lists::{list, list_collections, list_map, list_runs};
use super::record_map::record_map;
use super::records::records;
use super::removable::Removable;
use super::variants::variants;

/// A type of ours, with the operations to try. `V` is what readers see.
pub struct Subject<S: DotStore, V> {
    ops: Vec<S::Op>,
    view: fn(&S) -> V,
    expected: fn(&Visible<'_, S::Op>) -> V,
    early: AllowsEarly<S::Op, V>,
    wall_ms: fn(Origin) -> u64,
}

type AllowsEarly<O, V> = fn(&V, &Visible<'_, O>, &Visible<'_, O>) -> bool;

impl<S, V> Replicated for Subject<S, V>
where
    S: DotStore<Op: Clone + Debug + Send + Sync> + Debug + Send + 'static,
    V: PartialEq + Debug + 'static,
{
    type State = Crdt<S>;
    type Op = S::Op;
    type Delta = Delta<S>;
    type View = V;

    fn ops(&self) -> Vec<S::Op> {
        self.ops.clone()
    }

    fn apply(&self, state: &mut Crdt<S>, origin: Origin, op: &S::Op) -> Option<Delta<S>> {
        let mut replica = replica_of(state, origin);
        replica.set_wall_time((self.wall_ms)(origin));
        // Keep an operation whose delta is empty, so that the oracle notices if it should have had an effect.
        // Do so only for the first two changes, because more would make the search too large.
        state.apply(&mut replica, op.clone()).ok().filter(|delta| !delta.is_empty() || origin.time < 2)
    }

    fn join(&self, state: &mut Crdt<S>, delta: &Delta<S>) {
        state.join(delta);
    }

    fn merge(&self, state: &mut Crdt<S>, other: &Crdt<S>) -> bool {
        state.merge(other).expect("no state is pruned");
        true
    }

    fn view(&self, state: &Crdt<S>) -> V {
        (self.view)(state)
    }

    fn expected(&self, seen: &Visible<'_, S::Op>) -> Option<V> {
        Some((self.expected)(seen))
    }

    fn allows_early(&self, view: &V, arrived: &Visible<'_, S::Op>, known: &Visible<'_, S::Op>) -> bool {
        (self.early)(view, arrived, known)
    }
}

/// The handle with which the replica `origin` makes its next change to `state`.
pub(super) fn replica_of<S: DotStore>(state: &Crdt<S>, origin: Origin) -> Replica {
    let actor = Actor { node: NodeId(origin.replica), epoch: Epoch(0) };
    Replica::resumed(actor, state.seen().last(actor))
}

fn has<O: PartialEq>(seen: &Visible<'_, O>, op: &O) -> bool {
    seen.all().any(|change| change.op == op)
}

/// The number of replicas that made one of the selected changes.
fn writers<O>(seen: &Visible<'_, O>, select: impl Fn(&O) -> bool) -> usize {
    seen.all().filter(|change| select(change.op)).map(|change| change.replica).collect::<BTreeSet<_>>().len()
}

/// For each replica, all its changes up to the newest one that has arrived, including those still missing. A
/// counter entry is a running total, so it includes them all.
fn prefixes<'a, O>(
    arrived: &'a Visible<'a, O>,
    known: &'a Visible<'a, O>,
) -> impl Iterator<Item = &'a Change<'a, O>> {
    known.all().filter(|change| {
        arrived.all().any(|new| new.replica == change.replica && new.number >= change.number)
    })
}

/// Perfectly synchronised wall clocks: each change has a later time than the one before.
const EXACT: fn(Origin) -> u64 = |origin| origin.time * 1000;

/// Two keys, or two elements.
const KEYS: [u8; 2] = [0, 1];

fn elements(contains: impl Fn(u8) -> bool) -> Vec<u8> {
    KEYS.into_iter().filter(|element| contains(*element)).collect()
}

fn set_ops() -> Vec<SetOp<u8>> {
    KEYS.into_iter().flat_map(|element| [SetOp::Add(element), SetOp::Remove(element)]).collect()
}

const fn element(op: &SetOp<u8>) -> u8 {
    match op {
        SetOp::Add(element) | SetOp::Remove(element) => *element,
    }
}

fn map_ops<O: Clone>(ops: &[O]) -> Vec<MapOp<u8, O>> {
    let of_key = |key| ops.iter().cloned().map(move |op| MapOp::Update(key, op)).chain([MapOp::Remove(key)]);
    KEYS.into_iter().flat_map(of_key).collect()
}

const fn key<O>(op: &MapOp<u8, O>) -> u8 {
    match op {
        MapOp::Update(key, _) | MapOp::Remove(key) => *key,
    }
}

/// The values of the key `of` that no later write or removal has replaced, sorted.
fn written(seen: &Visible<'_, MapOp<u8, u8>>, of: u8) -> Vec<u8> {
    let latest = seen.latest(|op| key(op) == of).filter_map(|change| match change.op {
        MapOp::Update(_, value) => Some(*value),
        MapOp::Remove(_) => None,
    });
    let mut values: Vec<u8> = latest.collect();
    values.sort_unstable();
    values
}

fn add_wins() -> Subject<AddWinsSet<u8>, Vec<u8>> {
    Subject {
        wall_ms: EXACT,
        ops: set_ops(),
        view: |set| set.iter().copied().collect(),
        early: |view, arrived, _| view.iter().all(|x| has(arrived, &SetOp::Add(*x))),
        expected: |seen| elements(|x| seen.survives(|op| *op == SetOp::Add(x), |op| *op == SetOp::Remove(x))),
    }
}

fn remove_wins() -> Subject<RemoveWinsSet<u8>, Vec<u8>> {
    Subject {
        wall_ms: EXACT,
        ops: set_ops(),
        view: |set| set.iter().copied().collect(),
        early: |view, arrived, _| view.iter().all(|x| has(arrived, &SetOp::Add(*x))),
        expected: |seen| {
            elements(|x| {
                let mut latest = seen.latest(|op| element(op) == x).peekable();
                latest.peek().is_some() && latest.all(|change| *change.op == SetOp::Add(x))
            })
        },
    }
}

fn counter() -> Subject<PnCounter, i128> {
    Subject {
        wall_ms: EXACT,
        ops: vec![1, -2],
        view: PnCounter::value,
        early: |view, arrived, known| {
            *view == prefixes(arrived, known).map(|change| i128::from(*change.op)).sum::<i128>()
        },
        expected: |seen| seen.all().map(|change| i128::from(*change.op)).sum(),
    }
}

/// The view is the counter's value and the rights of two nodes. A replica that has all causes of its changes
/// must never see a negative number for any of them.
fn bounded_counter() -> Subject<BoundedCounter, [i128; 3]> {
    fn balance<'a>(changes: impl Iterator<Item = &'a Change<'a, BoundedOp>>) -> [i128; 3] {
        changes.fold([0; 3], |[value, first, second], change| {
            let own = Some(change.replica);
            let (from, to, amount) = match *change.op {
                BoundedOp::Add(amount) => (None, own, amount),
                BoundedOp::Subtract(amount) => (own, None, amount),
                BoundedOp::Transfer { to, amount } => (own, Some(to.0), amount),
            };
            let gain = |node| i128::from(amount) * (i128::from(to == node) - i128::from(from == node));
            [value - gain(None), first + gain(Some(0)), second + gain(Some(1))]
        })
    }
    let give = |to| BoundedOp::Transfer { to: NodeId(to), amount: 1 };
    Subject {
        wall_ms: EXACT,
        ops: vec![BoundedOp::Add(2), BoundedOp::Subtract(1), give(0), give(1)],
        view: |stock| {
            [stock.value(), stock.rights(NodeId(0)), stock.rights(NodeId(1))].map(u128::cast_signed)
        },
        early: |view, arrived, known| *view == balance(prefixes(arrived, known)).map(|sum| sum.max(0)),
        expected: |seen| balance(seen.all()),
    }
}

/// The view is whether the key exists. Adding an element that the set already has counts as an update too, so
/// it must survive a concurrent removal of the key.
fn grow_set_map() -> Subject<OrMap<u8, GSet<u8>>, bool> {
    const ADD: MapOp<u8, SetOp<u8>> = MapOp::Update(0, SetOp::Add(0));
    Subject {
        wall_ms: EXACT,
        ops: vec![ADD, MapOp::Remove(0)],
        view: |map| map.get(&0).is_some(),
        early: |exists, arrived, _| !exists || has(arrived, &ADD),
        expected: |seen| seen.survives(|op| *op == ADD, |op| *op != ADD),
    }
}

fn register_map() -> Subject<OrMap<u8, MvRegister<u8>>, Vec<Vec<u8>>> {
    Subject {
        wall_ms: EXACT,
        ops: map_ops(&[1, 2]),
        view: |map| {
            let values = |key| {
                let mut values: Vec<u8> =
                    map.get(&key).into_iter().flat_map(MvRegister::values).copied().collect();
                values.sort_unstable();
                values
            };
            KEYS.map(values).into()
        },
        early: |view, arrived, _| {
            KEYS.iter().zip(view).all(|(of, values)| {
                values.len() <= writers(arrived, |op| matches!(op, MapOp::Update(key, _) if key == of))
            })
        },
        expected: |seen| KEYS.map(|key| written(seen, key)).into(),
    }
}

type SetMap = OrMap<u8, AddWinsSet<u8>>;

fn set_map() -> Subject<SetMap, Vec<(u8, u8)>> {
    fn paths(contains: impl Fn(u8, u8) -> bool) -> Vec<(u8, u8)> {
        KEYS.into_iter()
            .flat_map(|key| KEYS.map(|x| (key, x)))
            .filter(|(key, x)| contains(*key, *x))
            .collect()
    }
    Subject {
        wall_ms: EXACT,
        ops: map_ops(&[SetOp::Add(0), SetOp::Remove(0)]),
        view: |map| paths(|key, x| map.get(&key).is_some_and(|set| set.contains(&x))),
        early: |view, arrived, _| {
            view.iter().all(|(key, x)| has(arrived, &MapOp::Update(*key, SetOp::Add(*x))))
        },
        expected: |seen| {
            paths(|key, x| {
                let removes = [MapOp::Update(key, SetOp::Remove(x)), MapOp::Remove(key)];
                seen.survives(|op| *op == MapOp::Update(key, SetOp::Add(x)), |op| removes.contains(op))
            })
        },
    }
}

/// Checks that the later of an update and a removal wins, and so does the later of two writes.
fn lww_map() -> Subject<LwwMap<u8, LwwRegister<u8>>, Vec<Option<u8>>> {
    Subject {
        wall_ms: EXACT,
        ops: map_ops(&[1, 2]),
        view: |map| KEYS.map(|key| map.get(&key).and_then(LwwRegister::value).copied()).into(),
        early: |view, arrived, _| {
            KEYS.iter()
                .zip(view)
                .all(|(key, value)| value.is_none_or(|value| has(arrived, &MapOp::Update(*key, value))))
        },
        expected: |seen| {
            let value = |of| match seen.latest(|op| key(op) == of).next_back()?.op {
                MapOp::Update(_, value) => Some(*value),
                MapOp::Remove(_) => None,
            };
            KEYS.map(value).into()
        },
    }
}

fn two_phase() -> Subject<TwoPhaseSet<u8>, Vec<u8>> {
    Subject {
        wall_ms: EXACT,
        ops: set_ops(),
        view: |set| set.iter().copied().collect(),
        early: |view, arrived, _| view.iter().all(|x| has(arrived, &SetOp::Add(*x))),
        expected: |seen| {
            let has = |op| seen.all().any(|change| *change.op == op);
            elements(|x| has(SetOp::Add(x)) && !has(SetOp::Remove(x)))
        },
    }
}

/// All wall clocks stand still, so only the logical part of the timestamps counts. The write with the longest
/// chain of writes before it must win, and ties go to the higher replica id.
fn lww_register() -> Subject<LwwRegister<u8>, Option<u8>> {
    fn depth(seen: &Visible<'_, u8>, write: &Change<'_, u8>) -> usize {
        seen.all()
            .filter(|earlier| write.saw(earlier))
            .map(|earlier| depth(seen, earlier) + 1)
            .max()
            .unwrap_or(0)
    }
    Subject {
        wall_ms: |_| 0,
        ops: vec![1, 2],
        view: |register| register.value().copied(),
        early: |view, arrived, _| view.is_some_and(|value| has(arrived, &value)),
        expected: |seen| {
            seen.all().max_by_key(|write| (depth(seen, write), write.replica)).map(|write| *write.op)
        },
    }
}

/// The removals are those of 0.1.4. An increment counts unless a removal of the key has seen it. However, a replica's entry is a running
/// total. So its next increment carries the earlier ones along, even past a concurrent removal, unless that
/// replica had already seen them removed.
fn counter_map() -> Subject<OrMap<u8, Removable<PnCounter>>, [i128; 2]> {
    type Op = MapOp<u8, i64>;
    fn counts(seen: &Visible<'_, Op>, add: &Change<'_, Op>) -> bool {
        let mut removals =
            seen.all().filter(|other| *other.op == MapOp::Remove(key(add.op)) && other.saw(add));
        match seen.all().find(|next| next.replica == add.replica && next.op == add.op && next.saw(add)) {
            Some(next) => !removals.any(|removal| next.saw(removal)) && counts(seen, next),
            None => removals.next().is_none(),
        }
    }
    Subject {
        wall_ms: EXACT,
        ops: map_ops(&[1]),
        view: |map| KEYS.map(|key| map.get(&key).map_or(0, |count| count.value())),
        early: |view, arrived, known| {
            let added = |key| prefixes(arrived, known).filter(|add| *add.op == MapOp::Update(key, 1)).count();
            KEYS.iter().zip(view).all(|(key, count)| *count <= added(*key) as i128)
        },
        expected: |seen| {
            KEYS.map(|key| {
                seen.all()
                    .filter(|add| *add.op == MapOp::Update(key, 1) && counts(seen, add))
                    .map(|_| 1)
                    .sum()
            })
        },
    }
}

type MapMap = OrMap<u8, OrMap<u8, MvRegister<u8>>>;

/// The view is the number of concurrent writes under each pair of an outer and an inner key.
fn map_map() -> Subject<MapMap, [[usize; 2]; 2]> {
    Subject {
        wall_ms: EXACT,
        ops: map_ops(&map_ops(&[1])),
        view: |map| {
            let writes = |outer, inner| Some(map.get(&outer)?.get(&inner)?.values().len());
            KEYS.map(|outer| KEYS.map(|inner| writes(outer, inner).unwrap_or(0)))
        },
        early: |view, arrived, _| {
            let most =
                |outer, inner| writers(arrived, |op| *op == MapOp::Update(outer, MapOp::Update(inner, 1)));
            KEYS.iter().zip(view).all(|(outer, row)| {
                KEYS.iter().zip(row).all(|(inner, writes)| *writes <= most(*outer, *inner))
            })
        },
        expected: |seen| {
            let writes = |outer, inner| {
                let write = MapOp::Update(outer, MapOp::Update(inner, 1));
                let removals = [MapOp::Update(outer, MapOp::Remove(inner)), MapOp::Remove(outer)];
                seen.latest(|op| *op == write || removals.contains(op))
                    .filter(|change| *change.op == write)
                    .count()
            };
            KEYS.map(|outer| KEYS.map(|inner| writes(outer, inner)))
        },
    }
}

/// The default bounds: at least four changes on three replicas. With fewer, a known bug in nested maps goes
/// unnoticed.
fn bounds(level: Level) -> Bounds {
    Bounds { replicas: 3, changes: by_level(level, 4, 4, 5) }
}

/// Smaller bounds at the quick level, for types that have very many histories, and whose code is mostly
/// covered by other types.
fn fewer(level: Level) -> Bounds {
    Bounds { replicas: 3, changes: by_level(level, 3, 4, 5) }
}

/// Larger bounds for the interleaving check, from the standard level on: it takes five changes to insert one
/// common item and two concurrent runs of two items.
fn longer(level: Level) -> Bounds {
    Bounds { replicas: 3, changes: by_level(level, 4, 5, 5) }
}

/// Generates everything that iterates over the list of types: the exhaustive checks, the fuzzer's table, and
/// the random histories.
macro_rules! types {
    ($($name:literal, $what:literal, $subject:ident, $bounds:ident;)*) => {
        pub(super) fn add_to(protocol: Protocol) -> Protocol {
            let name = protocol.name;
            protocol$(.check(HistoryCheck::new(name, $name, concat!("all histories of ", $what), $subject(), $bounds)))*
        }

        const FROM_BYTES: &[fn(&[u8]) -> Found] = &[$(|bytes| from_bytes(&$subject(), bytes)),*];

        /// Explores `histories` random histories of each type, and reports each result with the name of the
        /// type.
        pub fn random_histories(bounds: Bounds, seed: u64, histories: u64, mut report: impl FnMut(&str, Found)) {
            $(report($name, random(&$subject(), bounds, seed, histories));)*
        }
    };
}

type Found = Result<Explored, Violation>;

types! {
    "add-wins-set", "an add-wins set", add_wins, bounds;
    "remove-wins-set", "a remove-wins set", remove_wins, fewer;
    "counter", "a counter", counter, bounds;
    "map-of-registers", "a map of registers", register_map, bounds;
    "map-of-sets", "a map of sets", set_map, bounds;
    "lww-map", "a last-writer-wins map", lww_map, fewer;
    "map-of-counters", "a map of counters", counter_map, bounds;
    "map-of-maps", "a map of maps", map_map, fewer;
    "two-phase-set", "a two-phase set", two_phase, fewer;
    "lww-register", "a register with equal wall times", lww_register, bounds;
    "bounded-counter", "a bounded counter", bounded_counter, bounds;
    "map-of-grow-sets", "a map of grow-only sets", grow_set_map, bounds;
    "list", "a list", list, bounds;
    "list-runs", "runs of insertions into a list, which must not interleave", list_runs, longer;
    "map-of-lists", "a list that is removed from a map", list_map, bounds;
    "records", "a record, also at a release that lacks most of its fields", records, fewer;
    "list-collections", "a list that is collected during an insertion", list_collections, fewer;
    "list-compactions", "a list that is compacted while it changes", list_compactions, fewer;
    "record-map", "a record that is inserted, updated and removed", record_map, bounds;
    "variants", "a record, also at a release that lacks an enum variant", variants, fewer;
}

/// Explores the history that these bytes describe, of the type that the first one selects.
pub(super) fn history_from_bytes(bytes: &[u8]) -> Result<u64, String> {
    let Some((which, rest)) = bytes.split_first() else { return Ok(0) };
    let Some(explore) = FROM_BYTES.get(usize::from(*which) % FROM_BYTES.len()) else { return Ok(0) };
    explore(rest).map(|explored| explored.states).map_err(|violation| violation.to_string())
}
