//! The documented rules of each type, in terms of the writes that remain.

use std::fmt::Debug;

use quorate::crdt::{
    AddWinsSet, BoundedCounter, BoundedOp, DisableWinsFlag, DotStore, EnableWinsFlag, GSet, LwwMap,
    LwwRegister, LwwSet, MapOp, MaxRegister, MinRegister, MvRegister, OrMap, PnCounter, RecordMap,
    RecordMapOp, Refusal, RemoveWinsSet, SetOp, TwoPhaseSet,
};
use quorate::id::NodeId;

use super::record;
use super::reference::{Editor, Part, sorted};
use crate::crdt::indexed::{IndexOp, IndexedList};
use crate::crdt::removable::Removable;

const KEYS: u8 = 2;
const ELEMENTS: u8 = 3;
const NODES: usize = 5;
/// Below the key of a map: the writes that decide whether it exists, and those of its value.
const EXISTS: usize = 0;
const VALUE: usize = 1;
/// Below a node in a bounded counter: the amounts that it has added, as opposed to received.
const ADDED: usize = 0;

pub(super) trait Rules: DotStore<Op: Debug> {
    /// Draws an operation, and applies it to the reference.
    fn edit(editor: &mut Editor<'_>) -> Self::Op;

    /// Compares what readers see with the reference.
    fn check(&self, part: &Part);
}

fn recorded<Op: Debug>(op: Op) -> Op {
    record(&op);
    op
}

fn number(value: &u8) -> i64 {
    (*value).into()
}

impl Rules for PnCounter {
    fn edit(editor: &mut Editor<'_>) -> i64 {
        let is_extreme = editor.draw(5) == 0;
        let by =
            if is_extreme { [i64::MIN, i64::MAX][editor.draw(2)] } else { i64::from(editor.byte(5)) - 2 };
        if by != 0 {
            // The range limits the total of each run. The sum of all runs may exceed it, even if pruned.
            let total = editor.take_own().checked_add(by);
            editor.refuse_if(total.is_none(), Refusal::Overflow);
            editor.add(total.unwrap_or(0));
        }
        by
    }

    fn check(&self, part: &Part) {
        assert_eq!(self.value(), part.sum(), "{part:?}");
    }
}

/// The writes below each node are the changes of its rights.
impl Rules for Removable<PnCounter> {
    fn edit(editor: &mut Editor<'_>) -> i64 {
        PnCounter::edit(editor)
    }

    fn check(&self, part: &Part) {
        PnCounter::check(self, part);
    }
}

impl Rules for BoundedCounter {
    fn edit(editor: &mut Editor<'_>) -> BoundedOp {
        let me = editor.actor().node.0.try_into().unwrap();
        let own = editor.part().child(me);
        if own.child(ADDED).has_write_of(editor.actor()) && editor.draw(8) == 0 {
            editor.refuse_if(true, Refusal::Overflow);
            return recorded(BoundedOp::Add(u64::MAX));
        }
        let rights = i64::try_from(own.sum().max(0)).unwrap();
        if rights == 0 && editor.draw(8) > 0 || editor.draw(4) == 0 {
            let amount = editor.byte(9);
            if amount > 0 {
                editor.within(me, |editor| editor.within(ADDED, |editor| editor.add(amount.into())));
            }
            return recorded(BoundedOp::Add(amount.into()));
        }
        let amount = [1, 1, rights / 2, rights / 2, rights, rights + 1][editor.draw(6)];
        editor.refuse_if(amount > rights, Refusal::InsufficientRights);
        editor.within(me, |editor| editor.add(-amount));
        if editor.draw(3) == 0 {
            return recorded(BoundedOp::Subtract(amount.unsigned_abs()));
        }
        let to = editor.draw(NODES);
        editor.within(to, |editor| editor.add(amount));
        recorded(BoundedOp::Transfer { to: NodeId(to as u64), amount: amount.unsigned_abs() })
    }

    fn check(&self, part: &Part) {
        let balance = |part: &Part| u128::try_from(part.sum()).unwrap_or(0);
        assert_eq!(self.value(), balance(part), "{part:?}");
        for node in 0..NODES {
            assert_eq!(self.rights(NodeId(node as u64)), balance(&part.child(node)), "{node}: {part:?}");
        }
    }
}

impl Rules for LwwRegister<u8> {
    fn edit(editor: &mut Editor<'_>) -> u8 {
        let value = editor.byte(4);
        editor.replace_stamped(value.into());
        value
    }

    fn check(&self, part: &Part) {
        assert_eq!(self.value().map(number), part.winner().map(|write| write.value), "{part:?}");
        let written_ms = self.written_at().map(|at| at.wall_ms());
        assert_eq!(written_ms, part.winner().map(|write| write.stamp.0), "{part:?}");
    }
}

impl Rules for MvRegister<u8> {
    fn edit(editor: &mut Editor<'_>) -> u8 {
        write_unless(editor, |_, _| false)
    }

    fn check(&self, part: &Part) {
        assert_eq!(sorted(self.values().map(number)), part.values(), "{part:?}");
    }
}

impl Rules for MinRegister<u8> {
    fn edit(editor: &mut Editor<'_>) -> u8 {
        write_unless(editor, |new, old| new > old)
    }

    fn check(&self, part: &Part) {
        assert_eq!(self.value().map(number), part.values().first().copied(), "{part:?}");
    }
}

impl Rules for MaxRegister<u8> {
    fn edit(editor: &mut Editor<'_>) -> u8 {
        write_unless(editor, |new, old| new < old)
    }

    fn check(&self, part: &Part) {
        assert_eq!(self.value().map(number), part.values().pop(), "{part:?}");
    }
}

fn write_unless(editor: &mut Editor<'_>, loses: fn(i64, i64) -> bool) -> u8 {
    let value = editor.byte(4);
    if !editor.part().values().into_iter().any(|old| loses(value.into(), old)) {
        editor.replace(value.into());
    }
    value
}

fn all_enable(part: &Part) -> bool {
    part.values().first() == Some(&1)
}

fn last_enables(part: &Part) -> bool {
    part.winner().is_some_and(|write| write.value == 1)
}

impl Rules for EnableWinsFlag {
    fn edit(editor: &mut Editor<'_>) -> bool {
        let enables = editor.draw(2) == 0;
        editor.clear();
        if enables {
            editor.add(1);
        }
        enables
    }

    fn check(&self, part: &Part) {
        assert_eq!(self.is_enabled(), !part.writes.is_empty(), "{part:?}");
    }
}

impl Rules for DisableWinsFlag {
    fn edit(editor: &mut Editor<'_>) -> bool {
        let enables = editor.draw(2) == 0;
        editor.replace(enables.into());
        enables
    }

    fn check(&self, part: &Part) {
        assert_eq!(self.is_enabled(), all_enable(part), "{part:?}");
    }
}

/// `$edit` changes one element, and returns whether it adds it.
macro_rules! set {
    ($set:ident, $contains:ident, $edit:expr) => {
        impl Rules for $set<u8> {
            fn edit(editor: &mut Editor<'_>) -> SetOp<u8> {
                let element = editor.byte(ELEMENTS);
                let adds = editor.within(element.into(), $edit);
                recorded(if adds { SetOp::Add(element) } else { SetOp::Remove(element) })
            }

            fn check(&self, part: &Part) {
                let contains =
                    |element: &u8| !part.writes.is_empty() && $contains(&part.child((*element).into()));
                let expected: Vec<u8> = (0..ELEMENTS).filter(contains).collect();
                assert!(self.iter().eq(&expected), "{self:?}, but {part:?}");
                assert!((0..ELEMENTS).all(|element| self.contains(&element) == expected.contains(&element)));
            }
        }
    };
}

set!(AddWinsSet, all_enable, EnableWinsFlag::edit);
set!(RemoveWinsSet, all_enable, DisableWinsFlag::edit);
set!(LwwSet, last_enables, |editor| {
    let adds = editor.draw(2) == 0;
    editor.replace_stamped(adds.into());
    adds
});
set!(GSet, all_enable, |editor| {
    let adds = editor.draw(6) > 0;
    editor.refuse_if(!adds, Refusal::Final);
    editor.replace(1);
    adds
});
set!(TwoPhaseSet, all_enable, |editor| {
    let was_removed = editor.part().values().contains(&0);
    let adds = (editor.draw(4) == 0) == was_removed;
    editor.refuse_if(adds && was_removed, Refusal::Final);
    editor.replace(adds.into());
    adds
});

/// Judges which items exist. `lists/order.rs` has the reference for their order.
impl Rules for IndexedList<u8> {
    fn edit(editor: &mut Editor<'_>) -> IndexOp<u8> {
        let len = editor.part().writes.len();
        if len > 1 && editor.draw(2) == 0 {
            let to = editor.draw(len + 1);
            editor.refuse_if(to == len, Refusal::OutOfRange);
            return IndexOp::Move { from: editor.draw(len), to };
        }
        if editor.draw(3) == 0 {
            // We don't know the order, so a splice that is in range removes either all items or none.
            let gap = editor.draw(len + 1);
            let (index, remove) = [(gap, 0), (gap, 0), (0, len), (gap, len - gap + 1)][editor.draw(4)];
            editor.refuse_if(index + remove > len, Refusal::OutOfRange);
            if remove > 0 {
                editor.clear();
            }
            let values: Vec<u8> = (0..editor.draw(4)).map(|_| editor.byte(u8::MAX)).collect();
            values.iter().for_each(|value| editor.add(number(value)));
            return IndexOp::Splice { index, remove, values };
        }
        let value = editor.byte(u8::MAX);
        editor.add(value.into());
        IndexOp::Insert(editor.draw(len + 1), value)
    }

    fn check(&self, part: &Part) {
        assert_eq!(sorted(self.iter().map(number)), part.values(), "{part:?}");
    }
}

/// `$value` returns the writes of the value from those of a key, if the key exists.
macro_rules! check_map {
    ($value:expr) => {
        fn check(&self, part: &Part) {
            let mut keys = Vec::new();
            for key in 0..KEYS {
                let expected = Some(part.child(key.into())).and_then($value);
                assert_eq!(self.get(&key).is_some(), expected.is_some(), "key {key}: {part:?}");
                if let Some((value, expected)) = self.get(&key).zip(expected) {
                    value.check(&expected);
                    keys.push(key);
                }
            }
            assert_eq!(self.len(), keys.len());
            assert!(self.range(0..KEYS).map(|(key, _)| key).eq(&keys));
        }
    };
}

impl<S: Rules> Rules for OrMap<u8, S> {
    fn edit(editor: &mut Editor<'_>) -> Self::Op {
        let key = editor.byte(KEYS);
        if editor.draw(4) == 0 {
            editor.within(key.into(), Editor::clear);
            return recorded(MapOp::Remove(key));
        }
        recorded(MapOp::Update(key, editor.within(key.into(), S::edit)))
    }

    check_map!(|part| (!part.writes.is_empty()).then_some(part));
}

impl<S: Rules> Rules for LwwMap<u8, S> {
    fn edit(editor: &mut Editor<'_>) -> Self::Op {
        let key = editor.byte(KEYS);
        let updates = editor.draw(3) > 0;
        editor.within(key.into(), |editor| {
            // An update that has lost against a removal never returns.
            if !updates || !last_enables(&editor.part().child(EXISTS)) {
                editor.within(VALUE, Editor::clear);
            }
            let op =
                if updates { MapOp::Update(key, editor.within(VALUE, S::edit)) } else { MapOp::Remove(key) };
            editor.within(EXISTS, |editor| editor.replace_stamped(updates.into()));
            op
        })
    }

    check_map!(|part| last_enables(&part.child(EXISTS)).then(|| part.child(VALUE)));
}

impl<S: Rules> Rules for RecordMap<u8, S> {
    fn edit(editor: &mut Editor<'_>) -> Self::Op {
        let key = editor.byte(KEYS);
        editor.within(key.into(), |editor| {
            let insertion = editor.part().child(EXISTS).winner().map(|write| write.id);
            match (editor.draw(10), insertion) {
                (0 | 1, _) | (2..=5, Some(_)) => {
                    editor.refuse_if(insertion.is_none(), Refusal::UnknownKey);
                    recorded(RecordMapOp::Update(key, editor.within(insertion.unwrap_or(VALUE), S::edit)))
                }
                (6 | 7, _) => {
                    editor.clear();
                    recorded(RecordMapOp::Remove(key))
                }
                _ => {
                    editor.clear();
                    let insertion = editor.within(EXISTS, |editor| editor.replace_stamped(1));
                    let ops = (0..editor.draw(4)).map(|_| editor.within(insertion, S::edit));
                    recorded(RecordMapOp::Insert(key, ops.collect()))
                }
            }
        })
    }

    check_map!(|part| part.child(EXISTS).winner().map(|insertion| part.child(insertion.id)));
}
