//! The cost of a change of a CRDT, with anti-entropy among three replicas.

#[path = "../../models/src/crdt/indexed.rs"]
mod indexed;

use std::sync::Arc;

use criterion::Criterion;
use quorate::clock::Epoch;
use quorate::crdt::sync::{AntiEntropy, Config, Incarnation, Notice, Request};
use quorate::crdt::{AddWinsSet, GCounter, SetOp};
use quorate::id::{ClusterId, NodeId};

use crate::bench;
use crate::nodes::{BATCH, ID, IDS, Nodes};
use indexed::{IndexOp, IndexedList};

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
    let (mut lists, mut edits) = (Nodes::<AntiEntropy<IndexedList<u64>>>::new(member), 0usize);
    let mut edit = || {
        edits += 1;
        let op = if edits > 1000 && edits % 2 == 0 { IndexOp::Remove(500) } else { IndexOp::Insert(0, 7) };
        Request::Change { id: ID, wall_ms: 0, op }
    };
    bench(criterion, "crdt", "edit a list of 1000", BATCH, |bencher| {
        lists.measure(bencher, 0, &mut edit, is_answer);
    });
}

fn is_answer<S>(notice: &Notice<S>) -> bool {
    matches!(notice, Notice::Changed { .. })
}
