//! Splits heavy shards, and merges light neighbours of one group.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::{Scale, Weight};
use crate::sharding::{Change, Key, Layout, Shard};

/// The most splits and merges of one plan.
const CHANGES_MAX: usize = 1024;

/// Returns the splits and merges, and the shards that are free to move: those that neither move nor change their shape.
pub(super) fn reshape(layout: &Layout, scale: Scale, limit: Weight) -> (Vec<Change>, Vec<&Shard>) {
    let moving: BTreeSet<&Key> = layout.moves().map(|shard_move| &shard_move.range.start).collect();
    let is_free = |shard: &Shard| {
        layout.group(shard.group).is_some_and(|group| group.moving.is_none())
            || !moving.contains(&shard.range.start)
    };
    let (mut changes, mut settled) = (Vec::new(), Vec::with_capacity(layout.shard_count()));
    let mut shards = layout.shards().peekable();
    while let Some(shard) = shards.next() {
        let weight = scale.weigh(shard);
        // Until the next report, the weights of the parts of a split are estimates. Each exceeds a quarter of the limit.
        let fits = |next: &&Shard| next.group == shard.group && weight + scale.weigh(next) <= limit / 4;
        if !is_free(shard) {
            continue;
        } else if changes.len() >= CHANGES_MAX {
            settled.push(shard);
        } else if let Some(at) = (weight > limit).then(|| middle(shard, scale)).flatten() {
            changes.push(Change::Split { at });
        } else if let Some(next) = shards.next_if(|next| fits(next) && is_free(next)) {
            changes.push(Change::Merge { at: next.range.start.clone() });
        } else {
            settled.push(shard);
        }
    }
    (changes, settled)
}

/// The key that halves the data, or else the slots. A single key or slot has none.
fn middle(shard: &Shard, scale: Scale) -> Option<Key> {
    let has_much_data = Weight::from(shard.weight) >= scale.weigh_empty(shard);
    shard.middle.clone().filter(|_| has_much_data).or_else(|| {
        let (first, last) = scale.slot_weight.map(|_| shard.range.slots().into_inner())?;
        (first < last).then(|| Key::slot_start(first.midpoint(last) + 1))
    })
}
