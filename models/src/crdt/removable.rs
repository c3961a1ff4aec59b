//! A counter that an `OrMap` or an `LwwMap` removes, as they do in 0.1.4. This release refuses such a removal, but
//! must still join one. The tests in `tests/core` and `tests/driver` include this file too.
#![allow(dead_code, unreachable_pub, reason = "each includer uses a part")]

use std::ops::Deref;

use quorate::clock::{CausalContext, Dot};
use quorate::crdt::derived::{Coded, Reader, Writer};
use quorate::crdt::{Change, DotStore, Join, Plain, Refusal};
use serde::{Deserialize, Serialize};

/// Has the same bytes as the counter inside.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Removable<C>(C);

impl<C> Deref for Removable<C> {
    type Target = C;

    fn deref(&self) -> &C {
        &self.0
    }
}

impl<C: DotStore> DotStore for Removable<C> {
    type Op = C::Op;

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn apply(&mut self, op: C::Op, change: &mut Change<'_>) -> Result<Self, Refusal> {
        self.0.apply(op, change).map(Self)
    }

    fn clear(&mut self, change: &mut Change<'_>) -> Self {
        Self(self.0.clear(change))
    }

    fn join(&mut self, other: &Self, join: &Join<'_>) {
        if !join.checks_removal() {
            self.0.join(&other.0, join);
        }
    }

    fn is_changed_by(&self, other: &Self, join: &Join<'_>) -> bool {
        self.0.is_changed_by(&other.0, join)
    }

    fn dots(&self, dots: &mut Vec<Dot>) {
        self.0.dots(dots);
    }

    fn sum_entries(&mut self, ended: &CausalContext) {
        self.0.sum_entries(ended);
    }
}

impl<C: Plain> Plain for Removable<C> {
    fn plain(&self) -> impl Serialize {
        self.0.plain()
    }
}

impl<C: Coded> Coded for Removable<C> {
    fn write(&self, writer: &mut Writer) -> Result<(), &'static str> {
        self.0.write(writer)
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, &'static str> {
        C::read(reader).map(Self)
    }
}
