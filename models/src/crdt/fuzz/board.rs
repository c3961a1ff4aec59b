//! A record to fuzz with, whose fields produce each kind of garbage. Edits to it are compared with a plain
//! `Vec` and `BTreeMap`.

use std::collections::BTreeMap;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::clock::Epoch;
use quorate::crdt::{
    Crdt, Delta, Document, Fields, GCounter, LwwMap, LwwRegister, MapOp, OrMap, Plain, PnCounter,
    RemoveWinsSet, Replica, SetOp,
};
use quorate::id::NodeId;
use quorate_check::fuzz::Outcome;
use quorate_check::spec::ensure;

use crate::crdt::indexed::{IndexOp, IndexedList};
use crate::crdt::removable::Removable;

const SEQUENTIAL: &str = "a local change acts as on a plain list or map";
const REPORTED: &str = "a join reports every key whose value it changes";
const CONVERGES: &str = "replicas with the same changes have the same value";
const SAVED: &str = "a saved state loads as it was";

/// How many keys or items a bulk edit touches. Two such edits exceed 64 entries, which splits a leaf or a
/// block in the sorted tables.
const RUN: u8 = 40;
const EDITS_MAX: u64 = 48;

#[derive(Clone, Debug, Default, PartialEq, Fields)]
pub(super) struct Board {
    pub(super) changes: GCounter,
    steps: IndexedList<u8>,
    names: OrMap<u8, LwwRegister<u8>>,
    tags: OrMap<u8, RemoveWinsSet<u8>>,
    votes: LwwMap<u8, Removable<PnCounter>>,
}

pub(super) type State = Crdt<Document<Board>>;

/// What readers see.
pub(super) fn value(state: &State) -> String {
    serde_json::to_string(&state.plain()).unwrap_or_else(|error| error.to_string())
}

/// Generates the operations of one change, all of which are valid for `board`.
pub(super) fn arbitrary_change(board: &Board, u: &mut Unstructured<'_>) -> Drawn<Vec<BoardOp>> {
    let key: u8 = u.arbitrary()?;
    let run = key..key.saturating_add(RUN);
    let op = match u.int_in_range(0..=15)? {
        0 => return Ok(run.map(|key| BoardOp::Names(MapOp::Update(key, key))).collect()),
        1 => return Ok(run.map(|key| BoardOp::Names(MapOp::Remove(key))).collect()),
        2 => return Ok(run.map(|value| BoardOp::Steps(IndexOp::Push(value))).collect()),
        3 => BoardOp::Names(MapOp::Update(key, u.arbitrary()?)),
        4 => BoardOp::Tags(MapOp::Update(key % 2, SetOp::Add(key / 128))),
        5 => BoardOp::Tags(MapOp::Update(key % 2, SetOp::Remove(key / 128))),
        6 => BoardOp::Tags(MapOp::Remove(key % 2)),
        7 => BoardOp::Votes(MapOp::Update(key % 2, 1)),
        8 => BoardOp::Votes(MapOp::Remove(key % 2)),
        _ => BoardOp::Steps(arbitrary_edit(&board.steps, key, u)?),
    };
    Ok(vec![op])
}

/// A packed delta with a run of items, and another change.
pub(super) fn packed(u: &mut Unstructured<'_>) -> Drawn<Delta<Document<Board>>> {
    let mut state = State::default();
    let ops = (0..RUN).map(IndexOp::Push).map(BoardOp::Steps).chain(arbitrary_change(&state, u)?);
    Ok(state.apply_all(&mut Replica::new(NodeId(1), Epoch(1)), ops).unwrap_or_default().packed())
}

fn arbitrary_edit(list: &IndexedList<u8>, value: u8, u: &mut Unstructured<'_>) -> Drawn<IndexOp<u8>> {
    let from = u.int_in_range(0..=list.len().saturating_sub(1))?;
    let to = u.int_in_range(0..=list.len().saturating_sub(1))?;
    let (Some(item), Some(neighbour)) = (list.id(from), list.id(to)) else { return Ok(IndexOp::Push(value)) };
    Ok(match u.int_in_range(0..=8)? {
        0 => IndexOp::Insert(from, value),
        1 => IndexOp::InsertBefore(item, value),
        2 => IndexOp::InsertAfter(item, value),
        3 => IndexOp::Remove(from),
        4 => IndexOp::Move { from, to },
        5 => IndexOp::MoveItem { item, to },
        6 if from != to => IndexOp::MoveBefore { item, neighbour },
        7 if from != to => IndexOp::MoveAfter { item, neighbour },
        8 if from < to => IndexOp::Splice {
            index: from,
            remove: to - from - 1,
            values: vec![value; usize::from(value % 4)],
        },
        _ => IndexOp::RemoveItem(item),
    })
}

/// The list and the names as plain collections.
#[derive(PartialEq)]
struct Reference {
    steps: Vec<u8>,
    names: BTreeMap<u8, u8>,
}

impl Reference {
    fn of(board: &Board) -> Self {
        let names = board.names.range(0..=u8::MAX).filter_map(|(key, name)| Some((*key, *name.value()?)));
        Self { steps: board.steps.range(..).copied().collect(), names: names.collect() }
    }

    /// Applies `op` to the plain collections. `list` is the real list before the change, in which we look up
    /// the index of each item id.
    fn apply(&mut self, op: &BoardOp, list: &IndexedList<u8>) -> Option<()> {
        let mut shift = |from: usize, to: usize| {
            let value = self.steps.remove(from);
            self.steps.insert(to, value);
        };
        match *op {
            BoardOp::Steps(IndexOp::Move { from, to }) => shift(from, to),
            BoardOp::Steps(IndexOp::MoveItem { item, to }) => shift(list.index_of(item)?, to),
            BoardOp::Steps(
                IndexOp::MoveBefore { item, neighbour } | IndexOp::MoveAfter { item, neighbour },
            ) => {
                let from = list.index_of(item)?;
                let neighbour = list.index_of(neighbour)?;
                let is_after = matches!(op, BoardOp::Steps(IndexOp::MoveAfter { .. }));
                shift(from, neighbour + usize::from(is_after) - usize::from(from < neighbour));
            }
            BoardOp::Steps(IndexOp::Push(value)) => self.steps.push(value),
            BoardOp::Steps(IndexOp::Insert(at, value)) => self.steps.insert(at, value),
            BoardOp::Steps(IndexOp::InsertBefore(item, value)) => {
                self.steps.insert(list.index_of(item)?, value);
            }
            BoardOp::Steps(IndexOp::InsertAfter(item, value)) => {
                self.steps.insert(list.index_of(item)? + 1, value);
            }
            BoardOp::Steps(IndexOp::Splice { index, remove, ref values }) => {
                self.steps.splice(index..index + remove, values.iter().copied());
            }
            BoardOp::Steps(IndexOp::Remove(at)) => _ = self.steps.remove(at),
            BoardOp::Steps(IndexOp::RemoveItem(item)) => _ = self.steps.remove(list.index_of(item)?),
            BoardOp::Names(MapOp::Update(key, value)) => _ = self.names.insert(key, value),
            BoardOp::Names(MapOp::Remove(key)) => _ = self.names.remove(&key),
            _ => {}
        }
        Some(())
    }
}

/// Two replicas edit a board, and receive each other's changes late, as deltas or as whole states.
///
/// # Errors
/// The violated property.
#[inline]
pub fn edits(bytes: &[u8]) -> Outcome {
    let mut u = Unstructured::new(bytes);
    let mut states = [State::default(), State::default()];
    let mut authors = [0, 1].map(|node| Replica::new(NodeId(node), Epoch(node + 1)));
    let mut inboxes = [Vec::new(), Vec::new()];
    let mut edits = 0;
    while edits < EDITS_MAX
        && let Ok(&[kind]) = u.bytes(1)
    {
        let me = usize::from(kind % 2);
        match kind / 2 % 8 {
            0 => inboxes[me].drain(..).try_for_each(|delta| join(&mut states[me], &delta))?,
            1 => {
                let other = states[1 - me].clone();
                let before = value(&states[me]);
                let fields = states[me].merge_reporting(&other).map_err(|error| error.to_string())?;
                ensure(!fields.is_empty() || value(&states[me]) == before, REPORTED)?;
            }
            _ => {
                let Ok(ops) = arbitrary_change(&states[me], &mut u) else { break };
                let mut expected = Reference::of(&states[me]);
                ops.iter().try_for_each(|op| expected.apply(op, &states[me].steps)).ok_or(SEQUENTIAL)?;
                let delta = states[me].apply_all(&mut authors[me], ops);
                inboxes[1 - me]
                    .push(delta.map_err(|refusal| format!("a valid change is refused: {refusal}"))?);
                ensure(Reference::of(&states[me]) == expected, SEQUENTIAL)?;
            }
        }
        edits += 1;
    }
    for (state, inbox) in states.iter_mut().zip(inboxes) {
        inbox.iter().try_for_each(|delta| join(state, delta))?;
    }
    ensure(value(&states[0]) == value(&states[1]), CONVERGES)?;
    let loaded = states[0].save().ok().and_then(|bytes| State::from_saved(&bytes).ok());
    ensure(loaded.as_ref() == Some(&states[0]), SAVED)?;
    Ok(edits)
}

#[inline]
fn join(state: &mut State, delta: &Delta<Document<Board>>) -> Result<(), &'static str> {
    let before = Reference::of(state);
    let names = state.keys_changed_by(delta, |board| &board.names);
    let items = state.keys_changed_by(delta, |board| &board.steps);
    state.join_reporting(delta);
    let after = Reference::of(state);
    let is_reported = |key: u8| before.names.get(&key) == after.names.get(&key) || names.contains(&key);
    ensure((0..=u8::MAX).all(is_reported) && (before.steps == after.steps || !items.is_empty()), REPORTED)
}
