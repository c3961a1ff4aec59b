//! Garbage collection in a list: finds the places (positions in the tree, see `list.rs`) that no replica
//! needs any more.
//!
//! A tombstone can be removed only if no insertion that is still in flight uses it as a parent. A new place
//! goes directly after a visible item, or at the start of the list. Its parent is either that item's place or
//! the item's *successor*: the next place, which may be a tombstone. Every change that can still arrive was
//! made by a replica that had the stable state. So its parent was a visible item or a successor in the stable
//! state, or is newer than that state. We call these places *pinned*. A collection keeps them and their
//! ancestors.
//!
//! # Seals
//! By that rule alone, a tombstone that is a successor would stay for ever. So a collection adds a *seal*: a
//! marker place behind the successor and behind the ancestors that only the successor needs. A replica that
//! has the seal skips these places when it picks a parent. A later collection finds that the seal is stable,
//! and removes them.
//!
//! A new seal changes which parent replicas pick, and a concurrent collector may not have pinned that parent.
//! So seals are added only while all events are stable. While a list has unstable places, replicas may differ
//! in which places they skip, so no seal is removed.
//!
//! # Bridges
//! In a queue, each place is the parent of the next, so every tombstone is an ancestor of a live item. A
//! place is *passive* if it is not pinned and only one of its children is kept. No replica will give it
//! another child. In a long path of passive places, only the top one matters, because its dot orders the path
//! among its siblings. A *bridge* is a marker place that replaces the rest of the path: it is a child of the
//! top, and becomes the parent of the place below the path.
//!
//! An older release does not understand bridges. While one may be running, we remove only the path that lies
//! above all pinned places. That leaves a single place without a parent, whose subtree has the same order in
//! every release.

use alloc::vec::Vec;
use core::iter::{once, successors};

use super::order::Spot;
use super::place::{FIRST_BRIDGE, Place, Places, Side};
use super::tree::{Tree, run_number};
use crate::clock::{CausalContext, Dot};
use crate::crdt::Collector;
use crate::crdt::bits::Bits;

/// A path of up to this many passive places (see the module header) is kept. Such places mostly belong to one
/// run, which takes less space than a bridge.
const MAX_PASSIVE: usize = 16;

/// The result of a collection in one list: the places to remove, and the seals and bridges to add.
#[derive(Default)]
pub(super) struct Garbage {
    pub(super) unused: Vec<Dot>,
    pub(super) markers: Vec<Marker>,
}

/// A seal or a bridge (see the module header) that is to be added, and has not been given a dot yet.
pub(super) struct Marker {
    parent: (Dot, Side),
    /// For a seal, the tombstone that it seals. For a bridge, the place that becomes its child.
    target: Dot,
    number: u64,
}

impl Marker {
    pub(super) fn place(&self, dot: Dot) -> Place {
        Place::new(dot, Some(self.parent), Some((self.target, self.number)))
    }
}

impl Garbage {
    /// Selects the places for a collection. `None` if nothing can be collected.
    pub(super) fn of(tree: &Tree, places: &Places, collector: Collector<'_>) -> Option<Self> {
        let mut needs = Needs::new(tree, places);
        let mut garbage = if collector.is_all_stable {
            needs.at_rest(tree)
        } else {
            // Some events are unstable, and they may include removals. Until a removal is stable, another
            // replica may still insert beside the removed item, but the item has left no entry that would
            // tell us so. So we need the entries of the stable state, and cannot collect without them.
            needs.since(collector.stable_entries?)?
        };
        needs.shorten_paths(collector, &mut garbage);
        garbage.unused.sort_unstable();
        (!garbage.unused.is_empty() || !garbage.markers.is_empty()).then_some(garbage)
    }
}

/// Yields every point at which an item can be inserted: the index, and the place of the visible item before
/// it (`None` at the start).
fn gaps(tree: &Tree) -> impl Iterator<Item = (usize, Option<Spot>)> {
    once(None).chain(tree.shown(0..tree.len()).map(Some)).enumerate()
}

/// Works out which places a collection must keep.
struct Needs<'a> {
    tree: &'a Tree,
    places: &'a Places,
    /// The places to keep: those that an insertion in flight may use as its parent, and their ancestors.
    retained: SpotSet,
    /// The kept places that are pinned or have several kept children. A bridge may replace only the paths
    /// between them.
    junctions: SpotSet,
    /// The number of retained places without a parent.
    tops: usize,
}

impl<'a> Needs<'a> {
    fn new(tree: &'a Tree, places: &'a Places) -> Self {
        Self { tree, places, retained: SpotSet::new(tree), junctions: SpotSet::new(tree), tops: 0 }
    }

    /// Finds the garbage of a list that may have changed since the stable state. `stable` has the dots of
    /// that state's entries.
    fn since(&mut self, stable: &CausalContext) -> Option<Garbage> {
        let places = self.places;
        let is_marker = |dot, place: &Place| place.is_bridge() || places.get(place.item(dot)).is_some();
        // An unstable seal or bridge means that a collection has run since the stable state. It may have
        // removed places, so we cannot rebuild the stable tree. Skip this list.
        if places.heads.iter().any(|(dot, place)| !stable.contains(dot) && is_marker(dot, place)) {
            return None;
        }
        let (older, newer): (Vec<_>, Vec<_>) = places.iter().partition(|(dot, _)| stable.contains(*dot));
        let older = older.into_iter().map(|(dot, place)| (dot, place.clone())).collect();
        // A seal is encoded as a move whose "item" is the sealed place, and that dot is in `stable` too.
        // Exclude the dots of places, or the seal would count as a visible item.
        let mut existed = |item| stable.contains(item) && places.get(item).is_none();
        let then = Tree::of(&older, &mut existed);
        if newer.is_empty() {
            return Some(Garbage { markers: Vec::new(), ..self.at_rest(&then) });
        }
        for (dot, _) in newer {
            self.pin(dot);
        }
        for (_, previous) in gaps(&then) {
            let next = then.first_descendant(previous);
            let seal = next.and_then(|next| then.seal_of(next));
            let unsealed = seal.and_then(|seal| then.after(Some(seal)));
            for spot in [previous, next, seal, unsealed].into_iter().flatten() {
                self.pin(then.dot(spot));
            }
        }
        Some(Garbage { unused: self.unused(), markers: Vec::new() })
    }

    /// Finds the garbage of a list whose places are all stable. `then` is the index with the items that were
    /// visible in the stable state.
    fn at_rest(&mut self, then: &Tree) -> Garbage {
        for spot in then.shown(0..then.len()) {
            self.pin(then.dot(spot));
        }
        let used = self.retained.len();
        // A list without visible items need not keep any tombstone. All concurrent insertions use the same
        // one as their parent. Once it is gone, they are orphans sorted by dot, which is the order that they
        // had as siblings.
        let gap_count = if then.len() == 0 { 0 } else { then.len() + 1 };
        let mut seals = Vec::new();
        for (index, previous) in gaps(then).take(gap_count) {
            let Some(target) = then.successor(previous, index).map(|spot| then.dot(spot)) else { continue };
            if let Some(top) = self.pin(target) {
                // Attach the seal to `top`, the highest place that we keep only because of the tombstone
                // `target`. When `shorten_paths` replaces a chain of tombstones by a bridge, it keeps the top
                // one, so the seal cannot lose its parent.
                seals.push(Marker { parent: (self.tree.dot(top), Side::Right), target, number: 0 });
            }
        }
        let unused = self.unused();
        // If we remove some places but would add at least as many seals (see the module header), the list
        // would not shrink. Then leave the seals to a later collection, unless the tombstones that wait for
        // them average more than two per gap. If there is nothing to remove, always add the seals, or we
        // would never make progress.
        if (1..=seals.len()).contains(&unused.len()) && self.retained.len() - used <= 2 * gap_count {
            seals.clear();
        }
        Garbage { unused, markers: seals }
    }

    /// Marks `place` and all its ancestors as kept. Returns the highest place that was not kept before this
    /// call, if any.
    fn pin(&mut self, place: Dot) -> Option<Spot> {
        let mut spot = self.tree.find(place)?;
        self.junctions.insert(spot);
        let mut top = None;
        while !self.retained.contains(spot) {
            self.retained.insert(spot);
            top = Some(spot);
            let Some((parent, _)) = self.parent(spot) else {
                self.tops += 1;
                return top;
            };
            spot = parent;
        }
        // We have reached a place that was already kept. So it is pinned or has another kept child, and a
        // bridge must not replace it.
        self.junctions.insert(spot);
        top
    }

    fn parent(&self, spot: Spot) -> Option<(Spot, Side)> {
        if let Some(offset) = spot.offset.checked_sub(1) {
            return Some((Spot { offset, ..spot }, Side::Right));
        }
        let dot = self.tree.dot(spot);
        let (parent, side) = self.tree.parent(dot, self.places.get(dot)?)?;
        Some((self.tree.find(parent)?, side))
    }

    fn unused(&self) -> Vec<Dot> {
        self.tree
            .spots()
            .filter(|spot| !self.retained.contains(*spot))
            .map(|spot| self.tree.dot(spot))
            .collect()
    }

    /// Adds each long chain of passive tombstones to `garbage`, together with the [bridge](self#bridges) that
    /// replaces it.
    fn shorten_paths(&self, collector: Collector<'_>, garbage: &mut Garbage) {
        for junction in self.tree.spots().filter(|spot| self.junctions.contains(*spot)) {
            let ancestors = successors(self.parent(junction), |(spot, _)| self.parent(*spot));
            let mut path: Vec<_> =
                ancestors.take_while(|(spot, _)| !self.junctions.contains(*spot)).collect();
            let Some(&(top, side)) = path.last().filter(|_| path.len() > MAX_PASSIVE) else { continue };
            if collector.builds_bridges {
                path.pop();
                let target = self.tree.dot(junction);
                let number = self.bridge_number(target, collector);
                garbage.markers.push(Marker { parent: (self.tree.dot(top), side), target, number });
            } else if self.tops > 1 || self.parent(top).is_some() {
                continue;
            }
            garbage.unused.extend(path.iter().map(|(spot, _)| self.tree.dot(*spot)));
        }
    }

    /// The number for a new bridge to `target`. If a place has several bridges, the highest number wins.
    ///
    /// The new bridge must beat the existing one. Between two concurrent collections, the one with more
    /// stable events must win, because it may have removed the parent of the other's bridge.
    fn bridge_number(&self, target: Dot, collector: Collector<'_>) -> u64 {
        let above_present = self.tree.bridge_number(target).map_or(0, |number| number.saturating_add(1));
        FIRST_BRIDGE.saturating_add(collector.stable.len()).max(above_present)
    }
}

/// A set of places in one `Tree`, as a bit set for each run.
struct SpotSet(Vec<Bits>);

impl SpotSet {
    fn new(tree: &Tree) -> Self {
        Self(alloc::vec![Bits::NONE; tree.count_runs()])
    }

    fn len(&self) -> usize {
        self.0.iter().map(|offsets| offsets.len() as usize).sum()
    }

    fn contains(&self, spot: Spot) -> bool {
        self.0[run_number(spot.mark)].contains(spot.offset)
    }

    fn insert(&mut self, spot: Spot) {
        let offsets = &mut self.0[run_number(spot.mark)];
        *offsets = offsets.with(spot.offset, true);
    }
}
