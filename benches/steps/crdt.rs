//! The cost of a change of a CRDT, with anti-entropy among three replicas.

use std::sync::Arc;

use criterion::Criterion;
use quorate::clock::{Dot, Epoch};
use quorate::crdt::sync::{AntiEntropy, Config, Incarnation, Notice, Request};
use quorate::crdt::{AddWinsSet, Change, Collector, DotStore, GCounter, Join, List, ListOp, Refusal, SetOp};
use quorate::id::{ClusterId, NodeId};

use crate::bench;
use crate::nodes::{BATCH, ID, IDS, Nodes};

pub(crate) fn all(criterion: &mut Criterion) {
    let config = Arc::new(Config::new(ClusterId(1), IDS));
    let member = |me: NodeId| Incarnation {
        member: quorate::config::Member { me, config: Arc::clone(&config) },
        epoch: Epoch(me.0 + 1),
    };
    let mut counters = Nodes::<AntiEntropy<GCounter>>::new(member);
    bench(criterion, "crdt", "increment a counter", BATCH, |bencher| {
        counters.measure(bencher, 0, || Request::Change { id: ID, wall_ms: 0, op: 1 }, is_answer);
    });
    let (mut sets, mut element) = (Nodes::<AntiEntropy<AddWinsSet<u64>>>::new(member), 0);
    let mut add = || {
        element = (element + 1) % 1000;
        Request::Change { id: ID, wall_ms: 0, op: SetOp::Add(element) }
    };
    bench(criterion, "crdt", "add to a set of 1000", BATCH, |bencher| {
        sets.measure(bencher, 0, &mut add, is_answer);
    });
    let (mut lists, mut edits) = (Nodes::<AntiEntropy<Rows>>::new(member), 0usize);
    let mut edit = || {
        edits += 1;
        Request::Change { id: ID, wall_ms: 0, op: (edits > 1000 && edits % 2 == 0).then_some(500) }
    };
    bench(criterion, "crdt", "edit a list of 1000", BATCH, |bencher| {
        lists.measure(bencher, 0, &mut edit, is_answer);
    });
}

fn is_answer<S>(notice: &Notice<S>) -> bool {
    matches!(notice, Notice::Changed { .. })
}

/// A list that makes its own operations, because the benchmark makes its requests without reading the state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Rows(List<u64>);

impl DotStore for Rows {
    /// The index to remove, or `None` to insert at the start.
    type Op = Option<usize>;

    const HAS_LISTS: bool = true;

    fn is_empty(&self) -> bool {
        DotStore::is_empty(&self.0)
    }

    fn apply(&mut self, index: Option<usize>, change: &mut Change<'_>) -> Result<Self, Refusal> {
        let op = index.map_or(Ok(ListOp::PushFront(7)), |index| self.0.remove_op(index))?;
        self.0.apply(op, change).map(Self)
    }

    fn clear(&mut self, change: &mut Change<'_>) -> Self {
        Self(self.0.clear(change))
    }

    fn join(&mut self, other: &Self, join: &Join<'_>) {
        self.0.join(&other.0, join);
    }

    fn is_changed_by(&self, other: &Self, join: &Join<'_>) -> bool {
        self.0.is_changed_by(&other.0, join)
    }

    fn dots(&self, dots: &mut Vec<Dot>) {
        self.0.dots(dots);
    }

    fn collect(&mut self, collector: Collector<'_>, change: &mut Change<'_>) -> Option<Self> {
        self.0.collect(collector, change).map(Self)
    }
}
