//! Splits heavy shards, and merges light neighbours of one group.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::{Scale, Weight};
use crate::sharding::{Change, Key, Layout, Shard, ShardMove};

/// The most splits and merges of one plan.
const CHANGES_MAX: usize = 1024;

/// Returns the splits and merges, and the shards that are free to move: those that neither move nor change their shape.
pub(super) fn reshape(layout: &Layout, scale: Scale, limit: Weight) -> (Vec<Change>, Vec<&Shard>) {
    let is_held = |it: &&ShardMove| {
        layout.shard(&it.range.start).is_some_and(|shard| layout.takes_part(shard.group, it.id))
    };
    let moving: BTreeSet<&Key> = layout.moves().filter(is_held).map(|it| &it.range.start).collect();
    let (mut changes, mut settled) = (Vec::new(), Vec::with_capacity(layout.shard_count()));
    let mut shards = layout.shards().map(|shard| (shard, scale.weigh(shard))).peekable();
    let mut moving = moving.into_iter().peekable();
    while let Some((shard, weight)) = shards.next() {
        if moving.next_if(|start| **start <= shard.range.start).is_some() {
            continue;
        }
        // Until the next report, the weights of the parts of a split are estimates. Each exceeds a quarter of the limit.
        let fits = |(next, more): &(&Shard, Weight)| {
            4 * (weight + more) <= limit
                && next.group == shard.group
                && moving.peek() != Some(&&next.range.start)
        };
        if changes.len() >= CHANGES_MAX {
            settled.push(shard);
        } else if let Some(at) = (weight > limit).then(|| middle(shard, scale)).flatten() {
            changes.push(Change::Split { at });
        } else if let Some((next, _)) = shards.next_if(fits) {
            changes.push(Change::Merge { at: next.range.start.clone() });
        } else {
            settled.push(shard);
        }
    }
    (changes, settled)
}

/// The key that halves the data, or else the slots. A single key or slot has none.
pub(super) fn middle(shard: &Shard, scale: Scale) -> Option<Key> {
    let has_much_data = Weight::from(shard.weight) >= scale.weigh_empty(shard);
    shard.middle.clone().filter(|_| has_much_data).or_else(|| {
        let (first, last) = scale.slot_weight.map(|_| shard.range.slots().into_inner())?;
        (first < last).then(|| Key::slot_start(first.midpoint(last) + 1))
    })
}
