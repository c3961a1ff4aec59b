//! The types of quorate as subjects of the comparison.

use quorate::clock::Epoch;
use quorate::crdt::{
    AddWinsSet, Crdt, DotStore, GCounter, List, ListOp, LwwMap, LwwRegister, MapOp, MaxRegister, MvRegister,
    OrMap, PnCounter, RemoveWinsSet, Replica, SetOp,
};
use quorate::id::NodeId;

use crate::{Contents, Edit, ListEdit, Subject};

pub(crate) struct Quorate<S> {
    state: Crdt<S>,
    author: Replica,
}

/// How a type reads an edit, and what it shows.
pub(crate) trait Compared: DotStore {
    fn op(&self, edit: Edit) -> Self::Op;
    fn contents(&self) -> Contents;
}

impl<S: Compared> Subject for Quorate<S> {
    fn new(id: u64) -> Self {
        Self { state: Crdt::default(), author: Replica::new(NodeId(id), Epoch(1)) }
    }

    fn edit(&mut self, edit: Edit) {
        let op = self.state.op(edit);
        self.author.set_wall_time(edit.time);
        let _delta = self.state.apply(&mut self.author, op).unwrap();
    }

    fn merge(&mut self, other: &mut Self) {
        self.state.merge(&other.state).unwrap();
    }

    fn contents(&self) -> Contents {
        self.state.contents()
    }
}

impl Compared for GCounter {
    fn op(&self, edit: Edit) -> u64 {
        edit.value.unsigned_abs()
    }

    fn contents(&self) -> Contents {
        vec![(0, self.value().try_into().unwrap())]
    }
}

impl Compared for PnCounter {
    fn op(&self, edit: Edit) -> i64 {
        if edit.is_removal { -edit.value } else { edit.value }
    }

    fn contents(&self) -> Contents {
        vec![(0, self.value().try_into().unwrap())]
    }
}

macro_rules! sets {
    ($($set:ident),*) => {$(
        impl Compared for $set<u64> {
            fn op(&self, edit: Edit) -> SetOp<u64> {
                if edit.is_removal { SetOp::Remove(edit.key()) } else { SetOp::Add(edit.key()) }
            }

            fn contents(&self) -> Contents {
                self.iter().map(|key| (*key, 0)).collect()
            }
        }
    )*};
}
sets!(AddWinsSet, RemoveWinsSet);

macro_rules! registers {
    ($($register:ident . $values:ident),*) => {$(
        impl Compared for $register<i64> {
            fn op(&self, edit: Edit) -> i64 {
                edit.value
            }

            fn contents(&self) -> Contents {
                self.$values().into_iter().map(|value| (0, *value)).collect()
            }
        }
    )*};
}
registers!(MvRegister.values, LwwRegister.value, MaxRegister.value);

macro_rules! maps {
    ($($map:ident),*) => {$(
        impl Compared for $map<u64, MvRegister<i64>> {
            fn op(&self, edit: Edit) -> MapOp<u64, i64> {
                if edit.is_removal { MapOp::Remove(edit.key()) } else { MapOp::Update(edit.key(), edit.value) }
            }

            fn contents(&self) -> Contents {
                self.iter().flat_map(|(key, register)| register.values().map(|value| (*key, *value))).collect()
            }
        }
    )*};
}
maps!(OrMap, LwwMap);

impl Compared for List<i64> {
    fn op(&self, edit: Edit) -> ListOp<i64> {
        match edit.of_list(self.len()) {
            ListEdit::Insert(index) => self.insert_op(index, edit.value).unwrap(),
            ListEdit::Remove(index) => self.remove_op(index).unwrap(),
        }
    }

    fn contents(&self) -> Contents {
        (0..).zip(self.iter().copied()).collect()
    }
}
