//! The replicated type that the worlds use. It has one part for each kind of garbage: old epochs (registers),
//! tombstones (a set), and entries to sum (a counter).

use arbitrary::Arbitrary;
use quorate::clock::{CausalContext, Dot};
use quorate::crdt::{
    Change, Collector, DotStore, Join, MapOp, MvRegister, OrMap, PnCounter, Refusal, RemoveWinsSet, SetOp,
};
use quorate::id::Permute;
use serde::{Deserialize, Serialize};

/// The replicated type.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Permute)]
pub struct Store {
    /// Multi-value registers show all concurrent writes, so readers notice if an overwritten entry wrongly
    /// reappears.
    registers: OrMap<u8, MvRegister<u8>>,
    set: RemoveWinsSet<u8>,
    counter: PnCounter,
}

/// An operation on a [`Store`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Arbitrary, Permute)]
pub enum Op {
    /// Writes a value to the register of a key.
    Write(u8, u8),
    /// Removes the register of a key.
    Delete(u8),
    /// Adds an element to the set.
    Add(u8),
    /// Removes an element from the set.
    Remove(u8),
    /// Adds 1 to the counter.
    Increment,
    /// Clears the counter, as its removal from a map does.
    Reset,
}

/// What readers see.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct View {
    pub(super) registers: Vec<(u8, u8)>,
    pub(super) set: Vec<u8>,
    pub(super) counter: i128,
}

impl Store {
    pub(super) fn view(&self) -> View {
        let registers =
            self.registers.iter().flat_map(|(key, register)| register.values().map(|value| (*key, *value)));
        View {
            registers: registers.collect(),
            set: self.set.iter().copied().collect(),
            counter: self.counter.value(),
        }
    }
}

impl DotStore for Store {
    type Op = Op;

    fn is_empty(&self) -> bool {
        self.registers.is_empty() && self.set.is_empty() && self.counter.is_empty()
    }

    fn apply(&mut self, op: Op, change: &mut Change<'_>) -> Result<Self, Refusal> {
        let mut delta = Self::default();
        match op {
            Op::Write(key, value) => {
                delta.registers = self.registers.apply(MapOp::Update(key, value), change)?;
            }
            Op::Delete(key) => delta.registers = self.registers.apply(MapOp::Remove(key), change)?,
            Op::Add(element) => delta.set = self.set.apply(SetOp::Add(element), change)?,
            Op::Remove(element) => delta.set = self.set.apply(SetOp::Remove(element), change)?,
            Op::Increment => delta.counter = self.counter.apply(1, change)?,
            Op::Reset => delta.counter = self.counter.clear(change),
        }
        Ok(delta)
    }

    fn clear(&mut self, change: &mut Change<'_>) -> Self {
        Self {
            registers: self.registers.clear(change),
            set: self.set.clear(change),
            counter: self.counter.clear(change),
        }
    }

    fn join(&mut self, other: &Self, join: &Join<'_>) {
        self.registers.join(&other.registers, join);
        self.set.join(&other.set, join);
        self.counter.join(&other.counter, join);
    }

    fn dots(&self, dots: &mut Vec<Dot>) {
        self.registers.dots(dots);
        self.set.dots(dots);
        self.counter.dots(dots);
    }

    fn collect(&mut self, collector: Collector<'_>, change: &mut Change<'_>) -> Option<Self> {
        Some(Self { set: self.set.collect(collector, change)?, ..Self::default() })
    }

    fn sum_entries(&mut self, ended: &CausalContext) {
        self.counter.sum_entries(ended);
    }
}
