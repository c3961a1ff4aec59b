//! History checks for lists. They check the order against an oracle that sorts items by their paths in the
//! Fugue tree, that concurrent runs of insertions do not interleave, and that garbage collection never
//! misplaces an item.

use std::collections::BTreeMap;

use quorate::crdt::{Crdt, Delta, MapOp, OrMap};
use quorate_check::crdt::{Change, Origin, Replicated, Visible};

use super::types::replica_of;
use crate::crdt::indexed::{IndexOp, IndexedList};

/// The list under check has the key 0. An item is the number of the change that inserted it.
pub(super) type Lists = OrMap<u8, IndexedList<u8>>;

/// The length and the items, if the key exists.
fn shown(state: &Crdt<Lists>) -> Option<(usize, Vec<u8>)> {
    state.get(&0).map(|list| (list.len(), list.iter().copied().collect()))
}

fn number(time: impl TryInto<u8>) -> u8 {
    time.try_into().unwrap_or(u8::MAX)
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Edit {
    Insert(usize),
    Remove(usize),
    Move(usize, usize),
    RemoveList,
}

pub(super) struct Edits(&'static [Edit]);

pub(super) const fn list() -> Edits {
    use Edit::{Insert, Move, Remove};
    Edits(&[Insert(0), Insert(1), Remove(0), Move(0, 1), Move(1, 0), Move(0, 2)])
}

pub(super) const fn list_map() -> Edits {
    Edits(&[Edit::Insert(0), Edit::Insert(1), Edit::RemoveList])
}

/// A state whose equality includes the visible order. `List` compares only its entries, not the index that
/// orders them, and that index must not depend on the order of arrival either.
#[derive(Clone, Debug, Default)]
pub(super) struct Shown(Crdt<Lists>);

impl PartialEq for Shown {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0 && shown(&self.0) == shown(&other.0)
    }
}

impl Replicated for Edits {
    type State = Shown;
    type Op = Edit;
    type Delta = Delta<Lists>;
    type View = Option<(usize, Vec<u8>)>;

    fn ops(&self) -> Vec<Edit> {
        self.0.into()
    }

    fn apply(&self, Shown(state): &mut Shown, origin: Origin, edit: &Edit) -> Option<Self::Delta> {
        let op = match *edit {
            Edit::Insert(index) => MapOp::Update(0, IndexOp::Insert(index, number(origin.time))),
            Edit::Remove(index) => MapOp::Update(0, IndexOp::Remove(index)),
            Edit::Move(from, to) => MapOp::Update(0, IndexOp::Move { from, to }),
            Edit::RemoveList => MapOp::Remove(0),
        };
        state.apply(&mut replica_of(state, origin), op).ok().filter(|delta| !delta.is_empty())
    }

    fn join(&self, Shown(state): &mut Shown, delta: &Self::Delta) {
        state.join(delta);
    }

    fn merge(&self, Shown(state): &mut Shown, Shown(other): &Shown) -> bool {
        state.merge(other).expect("no state is pruned");
        true
    }

    fn view(&self, Shown(state): &Shown) -> Self::View {
        shown(state)
    }

    fn expected(&self, seen: &Visible<'_, Edit>) -> Option<Self::View> {
        let mut effects: Vec<(Change<'_, Edit>, Effect)> = Vec::new();
        for change in seen.all() {
            let before = sorted(effects.iter().filter(|(earlier, _)| change.saw(earlier)));
            let places = effects.iter().filter_map(|(earlier, effect)| match effect {
                Effect::Place(spot) if change.saw(earlier) => Some(spot),
                _ => None,
            });
            let effect = effect(change, &before, &places.collect::<Vec<_>>())?;
            effects.push((*change, effect));
        }
        let items: Vec<u8> = sorted(effects.iter()).iter().map(|spot| spot.item).collect();
        Some((!items.is_empty()).then_some((items.len(), items)))
    }

    fn allows_early(&self, view: &Self::View, arrived: &Visible<'_, Edit>, _: &Visible<'_, Edit>) -> bool {
        view.as_ref().is_none_or(|(len, items)| {
            let shown = arrived.all().filter(|change| items.contains(&number(change.number)));
            *len == items.len() && shown.count() == *len
        })
    }
}

/// One edge of a path in the Fugue tree: the side of the child, then the replica and the number of the change
/// that created it.
type Step = (Side, u64, usize);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    Left,
    Here,
    Right,
}

/// An item at one position, which is identified by its whole path from the root of the tree.
struct Spot {
    item: u8,
    moves: usize,
    path: Vec<Step>,
}

impl Spot {
    /// A key that sorts positions in list order. The final `Here` puts a node after its left children and
    /// before its right ones.
    fn key(&self) -> Vec<Step> {
        [&self.path[..], &[(Side::Here, 0, 0)]].concat()
    }
}

enum Effect {
    Place(Spot),
    Remove(Vec<u8>),
}

/// The oracle's effect of `change`. `list` is the list that the change's replica saw, and `places` are all
/// the positions that it knew, including tombstones.
fn effect(change: &Change<'_, Edit>, list: &[&Spot], places: &[&Spot]) -> Option<Effect> {
    let place = |index: usize, item, moves| {
        let previous = index.checked_sub(1).and_then(|at| list.get(at));
        let is_right_descendant = |spot: &&&Spot| {
            previous
                .is_none_or(|previous| spot.path.starts_with(&previous.path) && spot.key() > previous.key())
        };
        let (parent, side) = match places.iter().filter(is_right_descendant).min_by_key(|spot| spot.key()) {
            Some(next) => (Some(next), Side::Left),
            None => (previous, Side::Right),
        };
        let mut path = parent.map(|parent| parent.path.clone()).unwrap_or_default();
        path.push((side, change.replica, change.number));
        Effect::Place(Spot { item, moves, path })
    };
    Some(match *change.op {
        Edit::Insert(index) => place(index, number(change.number), 0),
        Edit::Move(from, to) => {
            place(to + usize::from(from < to), list.get(from)?.item, list.get(from)?.moves + 1)
        }
        Edit::Remove(index) => Effect::Remove(vec![list.get(index)?.item]),
        Edit::RemoveList => Effect::Remove(list.iter().map(|spot| spot.item).collect()),
    })
}

/// The list that results from `effects`: the items that were not removed, sorted by path. A moved item is at
/// the position from its longest chain of moves.
fn sorted<'a>(effects: impl Iterator<Item = &'a (Change<'a, Edit>, Effect)>) -> Vec<&'a Spot> {
    let (mut spots, mut removed) = (Vec::new(), Vec::<u8>::new());
    for (change, effect) in effects {
        match effect {
            Effect::Place(spot) => spots.push((spot, change.replica)),
            Effect::Remove(items) => removed.extend(items),
        }
    }
    spots.sort_by_key(|(spot, replica)| (spot.moves, *replica));
    let last: BTreeMap<u8, &Spot> = spots.into_iter().map(|(spot, _)| (spot.item, spot)).collect();
    let mut list: Vec<&Spot> = last.into_values().filter(|spot| !removed.contains(&spot.item)).collect();
    list.sort_by_cached_key(|spot| spot.key());
    list
}

/// Edits that build *runs*: sequences of adjacent items that one replica inserts without receiving anything
/// in between, as when typing.
#[derive(Clone, Copy, Debug)]
pub(super) enum Typing {
    Begin(usize),
    Append,
    Prepend,
}

/// The value of each item, which records the run that the item belongs to.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Run {
    id: u64,
    replica: u64,
    /// A bit set of the runs that the replica had seen any item of when it began this run.
    saw: u64,
    /// The length of the list after this insertion.
    len: usize,
}

/// Checks that concurrent runs of insertions never interleave. Any order that keeps them apart passes, so
/// this check does not depend on the oracle above.
pub(super) struct Runs;

pub(super) const fn list_runs() -> Runs {
    Runs
}

impl Replicated for Runs {
    type State = Crdt<IndexedList<Run>>;
    type Op = Typing;
    type Delta = Delta<IndexedList<Run>>;
    /// `Some((outer, inner))` if an item of the run `inner` lies inside the concurrent run `outer`, which is
    /// a violation.
    type View = Option<(u64, u64)>;

    fn ops(&self) -> Vec<Typing> {
        vec![Typing::Begin(0), Typing::Begin(1), Typing::Append, Typing::Prepend]
    }

    fn apply(&self, state: &mut Self::State, origin: Origin, op: &Typing) -> Option<Self::Delta> {
        let runs: Vec<Run> = state.iter().copied().collect();
        let open = runs.iter().find(|run| run.replica == origin.replica && run.len == runs.len()).copied();
        let is_open = |run: &Run| open.is_some_and(|open| open.id == run.id);
        let (index, run) = match *op {
            Typing::Begin(index) => {
                let saw = runs.iter().fold(0, |saw, run| saw | 1 << run.id);
                (index, Run { id: origin.time, replica: origin.replica, saw, len: 0 })
            }
            Typing::Append => (runs.iter().rposition(is_open)? + 1, open?),
            Typing::Prepend => (runs.iter().position(is_open)?, open?),
        };
        let insertion = IndexOp::Insert(index, Run { len: runs.len() + 1, ..run });
        state.apply(&mut replica_of(state, origin), insertion).ok()
    }

    fn join(&self, state: &mut Self::State, delta: &Self::Delta) {
        state.join(delta);
    }

    fn view(&self, state: &Self::State) -> Self::View {
        let runs: Vec<&Run> = state.iter().collect();
        runs.iter().enumerate().find_map(|(at, inner)| {
            let (before, after) = runs.split_at(at);
            let is_concurrent =
                |run: &Run| run.id != inner.id && (run.saw >> inner.id | inner.saw >> run.id) & 1 == 0;
            let outer =
                before.iter().find(|run| is_concurrent(run) && after.iter().any(|late| late.id == run.id));
            outer.map(|outer| (outer.id, inner.id))
        })
    }

    fn expected(&self, _: &Visible<'_, Typing>) -> Option<Self::View> {
        Some(None)
    }
}

/// Checks garbage collection: treats the state after each history as stable, and collects it while another
/// replica concurrently inserts at any index.
pub(super) struct Collections(Edits);

pub(super) const fn list_collections() -> Collections {
    Collections(list())
}

/// Collects `stable` in place, and returns whether that would misplace an item that is inserted concurrently.
fn misplaces(stable: &mut Crdt<Lists>) -> bool {
    let before = stable.clone();
    let Ok(collection) = stable.collect(&mut replica_of(&before, COLLECTOR), before.seen()) else {
        return true;
    };
    moves_an_insertion(&before, |author| _ = author.join(&collection))
}

/// Inserts an item into a copy of `stable` at each index in turn, and then calls `collect` on the copy.
/// Returns whether that ever changes the visible order.
fn moves_an_insertion(stable: &Crdt<Lists>, collect: impl Fn(&mut Crdt<Lists>)) -> bool {
    let len = shown(stable).map_or(0, |(len, _)| len);
    (0..=len).any(|index| {
        let mut author = stable.clone();
        let mut replica = replica_of(stable, AUTHOR);
        let insertion = author.apply(&mut replica, MapOp::Update(0, IndexOp::Insert(index, u8::MAX)));
        let expected = shown(&author);
        collect(&mut author);
        insertion.is_err() || shown(&author) != expected
    })
}

const AUTHOR: Origin = Origin { replica: 0, own: 0, time: 0 };
const COLLECTOR: Origin = Origin { replica: 9, own: 0, time: 0 };

impl Replicated for Collections {
    type State = Shown;
    type Op = Edit;
    type Delta = Delta<Lists>;
    /// Whether each of three successive collections misplaces an item.
    type View = [bool; 3];

    fn ops(&self) -> Vec<Edit> {
        self.0.ops()
    }

    fn apply(&self, state: &mut Shown, origin: Origin, edit: &Edit) -> Option<Self::Delta> {
        self.0.apply(state, origin, edit)
    }

    fn join(&self, state: &mut Shown, delta: &Self::Delta) {
        self.0.join(state, delta);
    }

    fn view(&self, Shown(state): &Shown) -> Self::View {
        let mut stable = state.clone();
        [(); 3].map(|()| misplaces(&mut stable))
    }

    fn expected(&self, _: &Visible<'_, Edit>) -> Option<Self::View> {
        Some([false; 3])
    }
}
