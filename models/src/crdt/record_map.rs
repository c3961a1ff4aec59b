//! History checks for one key of a [`RecordMap`]: a record must be either whole or gone. Each change writes
//! its own number, so the view shows which changes took effect.

use std::collections::BTreeSet;

use quorate::clock::{CausalContext, Epoch};
use quorate::crdt::{
    Crdt, Delta, Document, DotStore, Fields, MapOp, MvRegister, OrMap, RecordMap, RecordMapOp, Replica,
};
use quorate::id::NodeId;
use quorate_check::crdt::{Change, Origin, Replicated, Visible};

use super::types::replica_of;
use crate::crdt::indexed::{IndexOp, IndexedList};

#[derive(Clone, Debug, Default, PartialEq, Fields)]
pub(super) struct Card {
    /// Only the insertion writes this field.
    inserted_by: MvRegister<usize>,
    titles: OrMap<u8, MvRegister<usize>>,
    steps: IndexedList<usize>,
}

type Cards = RecordMap<u8, Document<Card>>;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Edit {
    Insert,
    /// Overwrites the title, and appends a step.
    Update,
    Remove,
    /// A collection while no event is stable, which must remove nothing that matters.
    CollectEarly,
}

#[derive(Debug, PartialEq)]
struct Content {
    inserted_by: BTreeSet<usize>,
    titles: BTreeSet<usize>,
    steps: BTreeSet<usize>,
}

#[derive(Debug, PartialEq)]
pub(super) struct View {
    card: Option<Content>,
    /// Whether a collection with all events stable keeps the visible card unchanged, and removes every other
    /// entry.
    collects_exactly: bool,
}

pub(super) struct WholeRecords;

pub(super) const fn record_map() -> WholeRecords {
    WholeRecords
}

impl Replicated for WholeRecords {
    type State = Crdt<Cards>;
    type Op = Edit;
    type Delta = Delta<Cards>;
    type View = View;

    fn ops(&self) -> Vec<Edit> {
        vec![Edit::Insert, Edit::Update, Edit::Remove, Edit::CollectEarly]
    }

    fn apply(&self, state: &mut Self::State, origin: Origin, edit: &Edit) -> Option<Self::Delta> {
        let mut replica = replica_of(state, origin);
        replica.set_wall_time((origin.time + 1) * 1000);
        let number = usize::try_from(origin.time).ok()?;
        let title = CardOp::Titles(MapOp::Update(0, number));
        let step = CardOp::Steps(IndexOp::Push(number));
        let delta = match edit {
            Edit::Insert => state
                .apply(&mut replica, RecordMapOp::Insert(0, vec![CardOp::InsertedBy(number), title, step])),
            Edit::Update => state.apply_all(&mut replica, [title, step].map(|op| RecordMapOp::Update(0, op))),
            Edit::Remove => state.apply(&mut replica, RecordMapOp::Remove(0)),
            Edit::CollectEarly => state.collect(&mut replica, &CausalContext::default()),
        };
        delta.ok().filter(|delta| !delta.is_empty())
    }

    fn join(&self, state: &mut Self::State, delta: &Self::Delta) {
        state.join(delta);
    }

    fn merge(&self, state: &mut Self::State, other: &Self::State) -> bool {
        state.merge(other).expect("no state is pruned");
        true
    }

    fn view(&self, state: &Self::State) -> View {
        let mut collected = state.clone();
        let _ = collected.collect(&mut Replica::new(NodeId(9), Epoch(9)), state.seen());
        // Besides the card's own entries, the map needs one entry that records the insertion.
        let needed = collected.get(&0).map_or(0, |card| entries(card) + 1);
        let card = content(state);
        View { collects_exactly: content(&collected) == card && entries(&*collected) == needed, card }
    }

    fn expected(&self, seen: &Visible<'_, Edit>) -> Option<View> {
        let card = shown(seen, |_| true).map(|insertion| {
            let writes: Vec<_> =
                seen.all().filter(|change| target(seen, change) == Some(insertion)).collect();
            let latest = writes.iter().filter(|write| !writes.iter().any(|later| later.saw(write)));
            Content {
                inserted_by: [insertion].into(),
                titles: latest.map(|write| write.number).collect(),
                steps: writes.iter().map(|write| write.number).collect(),
            }
        });
        Some(View { card, collects_exactly: true })
    }

    /// Even while deltas are missing, a visible card must have all its fields, and must not mix in steps from
    /// another insertion.
    fn allows_early(&self, view: &View, _: &Visible<'_, Edit>, known: &Visible<'_, Edit>) -> bool {
        view.card.as_ref().is_none_or(|card| {
            let steps = known.all().filter(|change| card.steps.contains(&change.number));
            let targets: BTreeSet<usize> = steps.filter_map(|step| target(known, step)).collect();
            targets.len() == 1 && targets == card.inserted_by && !card.titles.is_empty()
        })
    }
}

/// The number of the insertion that is visible to a replica with the changes selected by `has`: the latest
/// one that was neither removed nor replaced.
fn shown<'a>(seen: &Visible<'a, Edit>, has: impl Fn(&Change<'a, Edit>) -> bool) -> Option<usize> {
    let changes =
        || seen.all().filter(|change| has(change) && matches!(change.op, Edit::Insert | Edit::Remove));
    let live =
        changes().filter(|change| *change.op == Edit::Insert && !changes().any(|later| later.saw(change)));
    live.map(|insertion| insertion.number).max()
}

/// The number of the insertion that created the card which `change` wrote to.
fn target<'a>(seen: &Visible<'a, Edit>, change: &Change<'a, Edit>) -> Option<usize> {
    match change.op {
        Edit::Insert => Some(change.number),
        Edit::Update => shown(seen, |earlier| change.saw(earlier)),
        Edit::Remove | Edit::CollectEarly => None,
    }
}

fn content(cards: &Cards) -> Option<Content> {
    cards.get(&0).map(|card| Content {
        inserted_by: card.inserted_by.values().copied().collect(),
        titles: card.titles.iter().flat_map(|(_, title)| title.values()).copied().collect(),
        steps: card.steps.iter().copied().collect(),
    })
}

fn entries(store: &impl DotStore) -> usize {
    let mut dots = Vec::new();
    store.dots(&mut dots);
    dots.len()
}
