//! History checks for a record that contains an enum, across releases. Each replica is a pair of *twins* that
//! receive the same bytes, one of which lacks a variant, like an older release. That twin must keep and
//! forward the values that it cannot decode.

use arbitrary::Arbitrary;
use quorate::crdt::{AddWinsSet, Crdt, Delta, Document, Fields, MapOp, MvRegister, OrMap, RecordMap, SetOp};
use quorate_check::crdt::{Origin, Replicated, Visible};
use serde::{Deserialize, Serialize};

use super::records::change;
use super::releases::encoded;
use crate::crdt::indexed::{IndexOp, IndexedList};

macro_rules! release {
    ($record:ident, $state:ident: $($variant:ident),*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Arbitrary)]
        pub(super) enum $state {
            $($variant),*
        }

        #[derive(Clone, Debug, Default, PartialEq, Fields)]
        #[fields(op_derive(Arbitrary))]
        pub(super) struct $record {
            state: MvRegister<$state>,
            visited: AddWinsSet<$state>,
            log: IndexedList<$state>,
            /// Only the fuzzer writes this field.
            notes: RecordMap<$state, IndexedList<$state>>,
        }
    };
}

release!(Task, State: Open, Archived);
release!(OlderTask, OlderState: Open);

pub(super) type Newer = OrMap<u8, Document<Task>>;
pub(super) type Older = OrMap<u8, Document<OlderTask>>;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Edit {
    /// Writes the new variant to the register, the set and the list.
    Archive,
    Remove,
    /// Writes the old variant to the same fields.
    OpenByOlder,
    RemoveByOlder,
}

#[derive(Debug, PartialEq)]
pub(super) struct View {
    twins_have_equal_bytes: bool,
    /// Whether the register has the new variant, at each twin.
    is_archived: [bool; 2],
    /// The length of the list, at each twin.
    logged: [Option<usize>; 2],
    was_archived: bool,
}

pub(super) struct Variants;

pub(super) const fn variants() -> Variants {
    Variants
}

impl Replicated for Variants {
    type State = (Crdt<Newer>, Crdt<Older>);
    type Op = Edit;
    type Delta = (Delta<Newer>, Delta<Older>);
    type View = View;

    fn ops(&self) -> Vec<Edit> {
        vec![Edit::Archive, Edit::Remove, Edit::OpenByOlder, Edit::RemoveByOlder]
    }

    fn apply(&self, (newer, older): &mut Self::State, origin: Origin, edit: &Edit) -> Option<Self::Delta> {
        let mut by_older = |ops| change(older, newer, origin, ops).map(|(older, newer)| (newer, older));
        match edit {
            Edit::OpenByOlder => {
                let open = OlderState::Open;
                let ops = [
                    OlderTaskOp::State(open),
                    OlderTaskOp::Visited(SetOp::Add(open)),
                    OlderTaskOp::Log(IndexOp::Push(open)),
                ];
                by_older(ops.map(|op| MapOp::Update(0, op)).into())
            }
            Edit::RemoveByOlder => by_older(vec![MapOp::Remove(0)]),
            Edit::Archive => {
                let archived = State::Archived;
                let ops = [
                    TaskOp::State(archived),
                    TaskOp::Visited(SetOp::Add(archived)),
                    TaskOp::Log(IndexOp::Push(archived)),
                ];
                change(newer, older, origin, ops.map(|op| MapOp::Update(0, op)).into())
            }
            Edit::Remove => change(newer, older, origin, vec![MapOp::Remove(0)]),
        }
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
        let task = newer.get(&0);
        let older_task = older.get(&0);
        View {
            twins_have_equal_bytes: encoded(newer).is_some_and(|bytes| Some(bytes) == encoded(older)),
            is_archived: [
                task.is_some_and(|task| task.state.values().any(|state| *state == State::Archived)),
                older_task.is_some_and(|task| task.state.has_unknown_value()),
            ],
            logged: [task.map(|task| task.log.len()), older_task.map(|task| task.log.len())],
            was_archived: task.is_some_and(|task| task.visited.contains(&State::Archived)),
        }
    }

    fn expected(&self, seen: &Visible<'_, Edit>) -> Option<View> {
        let removals = || seen.all().filter(|change| matches!(change.op, Edit::Remove | Edit::RemoveByOlder));
        let remaining = |edit| {
            seen.all()
                .filter(|write| *write.op == edit && !removals().any(|removal| removal.saw(write)))
                .count()
        };
        let archived = remaining(Edit::Archive);
        let opened = remaining(Edit::OpenByOlder);
        let exists = archived + opened > 0;
        Some(View {
            twins_have_equal_bytes: true,
            is_archived: [seen.latest(|_| true).any(|change| *change.op == Edit::Archive); 2],
            logged: [exists.then_some(archived + opened), exists.then_some(opened)],
            was_archived: archived > 0,
        })
    }

    fn allows_early(&self, view: &View, _: &Visible<'_, Edit>, _: &Visible<'_, Edit>) -> bool {
        view.twins_have_equal_bytes
    }
}
