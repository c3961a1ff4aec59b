//! Plans splits of heavy shards, and merges of light adjacent shards that are in the same group.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::{Scale, Weight};
use crate::sharding::{Change, Key, Layout, Shard, ShardMove};

/// The maximum number of splits and merges in one plan.
const CHANGES_MAX: usize = 1024;

/// Splits the shards that are heavier than `limit`, and merges light ones. Returns those changes, and the
/// shards that this plan may move: those that are not already moving, and are neither split nor merged.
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
        // Merge only if the result weighs at most a quarter of the limit. Each half of a split is estimated
        // at half the old weight until the next report, which is above that threshold, so we do not
        // immediately undo a split.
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

/// The key at which to split `shard`. We use the reported middle of its data, unless there is none or the
/// weight of its hash slots dominates, in which case we halve the slots. `None` if the shard is a single key
/// or slot.
pub(super) fn middle(shard: &Shard, scale: Scale) -> Option<Key> {
    let has_much_data = Weight::from(shard.weight) >= scale.weigh_empty(shard);
    shard.middle.clone().filter(|_| has_much_data).or_else(|| {
        let (first, last) = scale.slot_weight.map(|_| shard.range.slots().into_inner())?;
        (first < last).then(|| Key::slot_start(first.midpoint(last) + 1))
    })
}
