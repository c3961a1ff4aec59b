//! History checks for a record in a map, across releases. Each replica is a pair of *twins* that receive the
//! same bytes: one knows all fields of the record, and the other, like an older release, knows only one. Both
//! must always encode to the same bytes.

use quorate::crdt::{
    AddWinsSet, Crdt, Delta, Document, DotStore, EnableWinsFlag, Fields, GCounter, LwwMap, MapOp, OrMap,
    SetOp,
};
use quorate_check::crdt::{Origin, Replicated, Visible};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::releases::{encoded, transcode};
use super::types::replica_of;
use crate::crdt::indexed::{IndexOp, IndexedList};

#[derive(Clone, Debug, Default, PartialEq, Fields)]
#[fields(op_derive(arbitrary::Arbitrary))]
pub(super) struct Card {
    open: EnableWinsFlag,
    done: EnableWinsFlag,
    tags: AddWinsSet<u8>,
    steps: IndexedList<u8>,
    votes: LwwMap<u8, GCounter>,
}

#[derive(Clone, Debug, Default, PartialEq, Fields)]
pub(super) struct OlderCard {
    open: EnableWinsFlag,
}

pub(super) type Newer = OrMap<u8, Document<Card>>;
pub(super) type Older = OrMap<u8, Document<OlderCard>>;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Edit {
    /// One change of three fields.
    Fill,
    Undone,
    Untag,
    OpenByOlder,
    RemoveByOlder,
}

pub(super) struct Records;

pub(super) const fn records() -> Records {
    Records
}

/// Applies `ops` to `here`, and sends the encoded delta to `twin`, the same replica in the other release.
/// Returns the delta in both types.
pub(super) fn change<A, B>(
    here: &mut Crdt<A>,
    twin: &mut Crdt<B>,
    origin: Origin,
    ops: Vec<A::Op>,
) -> Option<(Delta<A>, Delta<B>)>
where
    A: DotStore + Serialize,
    B: DotStore + Serialize + DeserializeOwned,
{
    let delta = here.apply_all(&mut replica_of(here, origin), ops).ok().filter(|delta| !delta.is_empty())?;
    // If the delta does not decode, join an empty one. The check then fails because the twins differ.
    let received = transcode(&delta).unwrap_or_default();
    twin.join(&received);
    Some((delta, received))
}

#[derive(Debug, PartialEq)]
pub(super) struct View {
    twins_have_equal_bytes: bool,
    /// Whether the key exists, at each twin.
    exists: [bool; 2],
    open: bool,
    done: bool,
    is_tagged: bool,
    steps: usize,
}

impl Replicated for Records {
    type State = (Crdt<Newer>, Crdt<Older>);
    type Op = Edit;
    type Delta = (Delta<Newer>, Delta<Older>);
    type View = View;

    fn ops(&self) -> Vec<Edit> {
        vec![Edit::Fill, Edit::Undone, Edit::Untag, Edit::OpenByOlder, Edit::RemoveByOlder]
    }

    fn apply(&self, (newer, older): &mut Self::State, origin: Origin, edit: &Edit) -> Option<Self::Delta> {
        let mut by_older = |op| change(older, newer, origin, vec![op]).map(|(older, newer)| (newer, older));
        let ops = match edit {
            Edit::OpenByOlder => return by_older(MapOp::Update(0, OlderCardOp::Open(true))),
            Edit::RemoveByOlder => return by_older(MapOp::Remove(0)),
            Edit::Fill => {
                vec![CardOp::Done(true), CardOp::Tags(SetOp::Add(0)), CardOp::Steps(IndexOp::Push(0))]
            }
            Edit::Undone => vec![CardOp::Done(false)],
            Edit::Untag => vec![CardOp::Tags(SetOp::Remove(0))],
        };
        change(newer, older, origin, ops.into_iter().map(|op| MapOp::Update(0, op)).collect())
    }

    fn join(&self, state: &mut Self::State, delta: &Self::Delta) {
        state.0.join(&delta.0);
        state.1.join(&delta.1);
    }

    fn merge(&self, state: &mut Self::State, other: &Self::State) -> bool {
        state.0.merge(&other.0).expect("no state is pruned");
        state.1.merge(&other.1).expect("no state is pruned");
        true
    }

    fn view(&self, (newer, older): &Self::State) -> View {
        let card = newer.get(&0);
        View {
            twins_have_equal_bytes: encoded(newer).is_some_and(|bytes| Some(bytes) == encoded(older)),
            exists: [card.is_some(), older.get(&0).is_some()],
            open: card.is_some_and(|card| card.open.is_enabled()),
            done: card.is_some_and(|card| card.done.is_enabled()),
            is_tagged: card.is_some_and(|card| card.tags.contains(&0)),
            steps: card.map_or(0, |card| card.steps.len()),
        }
    }

    fn expected(&self, seen: &Visible<'_, Edit>) -> Option<View> {
        let survives =
            |add, remove| seen.survives(|op| *op == add, |op| [remove, Edit::RemoveByOlder].contains(op));
        let removals = || seen.all().filter(|change| *change.op == Edit::RemoveByOlder);
        let fills = seen.all().filter(|fill| *fill.op == Edit::Fill);
        let steps = fills.filter(|fill| !removals().any(|removal| removal.saw(fill))).count();
        let open = survives(Edit::OpenByOlder, Edit::RemoveByOlder);
        Some(View {
            twins_have_equal_bytes: true,
            exists: [open || steps > 0; 2],
            open,
            done: survives(Edit::Fill, Edit::Undone),
            is_tagged: survives(Edit::Fill, Edit::Untag),
            steps,
        })
    }

    fn allows_early(&self, view: &View, _: &Visible<'_, Edit>, _: &Visible<'_, Edit>) -> bool {
        view.twins_have_equal_bytes && view.exists[0] == view.exists[1]
    }
}
