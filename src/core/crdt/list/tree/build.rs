//! Builds the index of a list from all its places in one pass, for example after loading or after a
//! collection.

use alloc::vec::Vec;
use core::mem::replace;

use super::{Bridge, FIRST, ORPHANS_END, ROOTS_END, Run, RunKey, Tree, children_end, ending_at};
use crate::clock::Dot;
use crate::crdt::bits::Bits;
use crate::crdt::list::order::{NONE, Order};
use crate::crdt::list::place::{Place, Places, Side, later};

/// Given the first item of a run and the run's length, returns the offsets of the items that have not been
/// removed.
type Existing<'a> = &'a mut dyn FnMut(Dot, u32) -> Bits;

impl Tree {
    /// Builds the index of `places`. `exists` says whether the list has a given item.
    pub(in crate::crdt::list) fn of(places: &Places, exists: &mut dyn FnMut(Dot) -> bool) -> Self {
        Self::by_runs(places, &mut |first, len| {
            (0..len).fold(Bits::NONE, |found, offset| found.with(offset, exists(later(first, offset))))
        })
    }

    /// Like [`of`](Self::of), but faster, because it calls `existing` once per run instead of once per item.
    pub(in crate::crdt::list) fn by_runs(places: &Places, existing: Existing<'_>) -> Self {
        Self::with_bridges(places).without_cycles(places, existing).unwrap_or_else(|| {
            let mut tree = Self::with_bridges(places);
            places
                .iter()
                .for_each(|(dot, place)| tree.add(dot, place, existing(place.item(dot), 1).contains(0)));
            tree
        })
    }

    /// Creates an index that contains only the winning bridge for each adopted place: the one with the
    /// highest number, with ties broken by dot.
    fn with_bridges(places: &Places) -> Self {
        let mut tree = Self::new();
        for (dot, place) in places.heads.iter().filter(|(_, place)| place.is_bridge()) {
            if let (Some(number), Some((_, side))) = (place.number(), place.parent(dot))
                && tree.bridge_number(place.item(dot)) <= Some(number)
            {
                tree.bridges.insert(place.item(dot), Bridge { number, dot, side });
            }
        }
        tree
    }

    /// The fast way to build the index: chains all marks into a linked list in their final order, and builds
    /// the `Order` from that in one pass. Returns `None` if corrupt data makes a place its own ancestor.
    fn without_cycles(mut self, places: &Places, existing: Existing<'_>) -> Option<Self> {
        let heads = self.form_runs(places);
        let marked = || self.runs.iter().zip((FIRST..).step_by(3));
        self.marks = marked().map(|(run, mark)| (RunKey::of(run.place), mark)).collect();

        let inside_runs = marked().flat_map(|(_, mark)| [NONE, mark - 1, mark]);
        let links = [NONE, ROOTS_END, NONE].into_iter().chain(inside_runs);
        let mut links: Vec<_> = links.map(|previous| (previous, Bits::NONE)).collect();
        let mut siblings = Vec::new();
        for ((run, mark), head) in marked().zip(heads) {
            let parent = self.parent(run.place, head);
            let end = parent.map_or(ROOTS_END, |(parent, side)| {
                self.find(parent).map_or(ORPHANS_END, |parent| children_end(parent.mark, side))
            });
            if let (Some((parent, side)), ORPHANS_END) = (parent, end) {
                self.orphans.insert((parent, run.place), (mark, side));
            }
            let previous = replace(&mut links[end as usize].0, mark + 1);
            links[mark as usize - 1].0 = previous;
            siblings.extend(ending_at(previous).map(|sibling| ((end, self.run(sibling).place), sibling)));
            if !head.is_bridge() {
                links[mark as usize].1 = self.shown_offsets(run, existing);
            }
        }
        Some(Self { order: Order::linked(&links)?, siblings: siblings.into_iter().collect(), ..self })
    }

    /// Divides the places into runs, and records the winning move of each moved item in `self.moves`. Returns
    /// the first place of each run.
    fn form_runs<'a>(&mut self, places: &'a Places) -> Vec<&'a Place> {
        let all_cuts = self.cuts(places);
        let mut cuts = all_cuts.iter().copied().peekable();
        let mut heads = Vec::new();
        for (dot, place, len) in places.groups(&all_cuts) {
            while cuts.next_if(|cut| *cut < dot).is_some() {}
            if let Some(run) = self.runs.last_mut()
                && place.is_continuation()
                && run.has_room_for(dot, len)
                && cuts.peek() != Some(&dot)
            {
                run.len += len;
                continue;
            }
            self.runs.push(Run { len, ..Run::new(dot, place) });
            heads.push(place);
            if let Some(this) = place.as_move(dot) {
                let winner = self.moves.entry(place.item(dot)).or_insert(this);
                *winner = this.max(*winner);
            }
        }
        self.runs.shrink_to_fit();
        heads
    }

    /// The dots at which a new run must start, sorted: places that have a left child or a bridge, and places
    /// whose parent has another right child.
    fn cuts(&self, places: &Places) -> Vec<Dot> {
        let parents = places.heads.iter().filter_map(|(dot, place)| place.parent(dot));
        let beside_children = parents.map(|(parent, side)| later(parent, u32::from(side == Side::Right)));
        let mut cuts: Vec<Dot> = beside_children.chain(self.bridges.keys().copied()).collect();
        cuts.sort_unstable();
        cuts
    }

    /// The offsets of the visible items in `run`: those that still exist and have not been moved elsewhere.
    fn shown_offsets(&self, run: &Run, existing: Existing<'_>) -> Bits {
        let moves = self.moves.range(run.item..=later(run.item, run.len - 1));
        let moved_away = moves.filter(|(_, (_, winner))| *winner != run.place);
        let offsets = moved_away.filter_map(|(item, _)| RunKey::of(run.item).distance_to(RunKey::of(*item)));
        offsets.fold(existing(run.item, run.len), |shown, offset| shown.with(offset, false))
    }
}
