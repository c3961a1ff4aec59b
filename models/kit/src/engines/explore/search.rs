//! The exhaustive state-space search: depth first, in layers of spent fault budgets, on several threads.
//!
//! If two worlds differ only in how many faults they have spent, everything that can happen in the one with
//! more faults can also happen in the other, which *covers* it (see `world/successors.rs`). So the search
//! proceeds in *layers* by the total number of faults spent: first all worlds without faults, then those with
//! one, and so on. A world is skipped if it was visited before with no more spent of any budget. A layer
//! begins only when all earlier layers are done, so the number of visited worlds depends neither on the order
//! within a layer nor on the number of threads. The cost is memory: a world that waits for a later layer is
//! stored whole, a visited one only as a fingerprint.
//!
//! Each pending world stores the path that led to it, as the index of each successor taken. Paths share their
//! common prefixes.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use super::counts::Counts;
use super::guard::SymmetryGuard;
use super::reached::ReachedProperties;
use super::visited::{BudgetCombinations, RecentWorlds, Visit, Visited};
use crate::engine::Progress;
use crate::erased::{AnyRules, AnyWorld, Move};
use crate::world::{Outline, Spent, Withheld};

/// The largest number of worlds that a worker takes from the shared queue at once.
const BATCH: usize = 64;
/// A worker shares its worlds with idle workers only if it has at least this many.
const SHARE_MIN: usize = 256;
/// A worker checks for idle workers each time it has expanded this many worlds.
const SHARE_INTERVAL: u32 = 64;

/// A path as a linked list of successor indices, the last one first.
struct PathLink {
    previous: Option<Arc<PathLink>>,
    /// The index of the successor; in the first link, the index of the initial world.
    index: u32,
}

/// Drops the list in a loop: a recursive drop of a long path could overflow the stack.
impl Drop for PathLink {
    fn drop(&mut self) {
        let mut next = self.previous.take();
        while let Some(mut link) = next.and_then(Arc::into_inner) {
            next = link.previous.take();
        }
    }
}

/// A world that is still to be expanded.
struct PendingWorld {
    world: AnyWorld,
    fingerprint: u64,
    path: Arc<PathLink>,
    depth: u32,
}

/// What a worker keeps from one expansion to the next.
struct Scratch {
    /// The successors of the current world. `None` stands for a known one.
    moves: Vec<Option<AnyWorld>>,
    recent: RecentWorlds,
}

/// Stops the search if a worker panics. Otherwise the other workers would wait forever for it to finish its
/// batch.
struct StopOnPanic<'a>(&'a Search<'a>);

impl Drop for StopOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.stop();
        }
    }
}

/// The pending worlds by layer, and the number of busy workers.
struct Layers {
    pending: Vec<Vec<PendingWorld>>,
    /// The layer that is being explored.
    current: usize,
    busy_workers: usize,
}

pub(super) struct Search<'a> {
    rules: &'a dyn AnyRules,
    guard: Option<&'a SymmetryGuard>,
    visited: Visited,
    /// Whether the fingerprints in `visited` include the fault counters. That is the case if layers are
    /// turned off or there are too many combinations of counters. All worlds are then in layer 0.
    fingerprints_budgets: bool,
    layers: Mutex<Layers>,
    changed: Condvar,
    idle: AtomicUsize,
    pub(super) counts: Counts,
    reached: ReachedProperties,
    stop: AtomicBool,
    violating_path: Mutex<Option<Vec<u32>>>,
}

impl<'a> Search<'a> {
    /// Prepares a search of everything within `rules`.
    pub(super) fn new(rules: &'a dyn AnyRules, guard: Option<&'a SymmetryGuard>) -> Self {
        let ways = if rules.uses_layers() { BudgetCombinations::within_limits(rules.limits()) } else { None };
        let search = Self {
            rules,
            guard,
            fingerprints_budgets: ways.is_none(),
            visited: Visited::new(ways),
            layers: Mutex::new(Layers { pending: Vec::new(), current: 0, busy_workers: 0 }),
            changed: Condvar::new(),
            idle: AtomicUsize::new(0),
            counts: Counts::default(),
            reached: ReachedProperties::of(rules),
            stop: AtomicBool::new(false),
            violating_path: Mutex::new(None),
        };
        let mut layers = search.layers();
        for (number, world) in (0..).zip(rules.initial_worlds()) {
            if let Some(waiting) = search.visit(world, None, number, 0) {
                layers.push(search.layer(&waiting.world), waiting);
            }
        }
        search.counts.local().states = layers.pending.iter().map(Vec::len).sum::<usize>() as u64;
        drop(layers);
        search
    }

    /// Runs one worker until no world is pending, or until the search is stopped.
    pub(super) fn work(&self) {
        let _others = StopOnPanic(self);
        let mut here = Vec::new();
        let mut elsewhere: Vec<(usize, PendingWorld)> = Vec::new();
        let mut scratch = Scratch { moves: Vec::new(), recent: RecentWorlds::new() };
        while let Some(layer) = self.take_batch(&mut here) {
            let mut since = 0;
            while let Some(waiting) = here.pop() {
                if self.is_stopped() {
                    break;
                }
                self.expand(&waiting, layer, &mut scratch, &mut here, &mut elsewhere);
                since += 1;
                if since >= SHARE_INTERVAL {
                    since = 0;
                    self.share(layer, &mut here);
                }
            }
            self.finish_batch(&mut elsewhere);
        }
    }

    /// The `sometimes` properties that were reached, after the search.
    pub(super) fn into_reached(self) -> ReachedProperties {
        self.reached
    }

    /// Asks all workers to stop.
    pub(super) fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
        let _held = self.layers();
        self.changed.notify_all();
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    pub(super) fn report_progress(&self, progress: &Progress) {
        let count = self.counts.total();
        let waiting: usize = self.layers().pending.iter().map(Vec::len).sum();
        progress.states.store(count.states, Ordering::Relaxed);
        progress.unique.store(count.expanded + waiting as u64, Ordering::Relaxed);
        progress.depth.store(count.depth(), Ordering::Relaxed);
        progress.expanded.store(count.expanded, Ordering::Relaxed);
    }

    /// The path to the first violation, if there was one: the index of the initial world, and of each successor.
    pub(super) fn path_to_violation(&self) -> Option<Vec<u32>> {
        self.violating_path.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Marks a world as visited and returns it for expansion. Returns `None` if the same world was already
    /// reached with no more faults spent.
    fn visit(
        &self,
        world: AnyWorld,
        before: Option<&Arc<PathLink>>,
        index: u32,
        depth: u32,
    ) -> Option<PendingWorld> {
        let fingerprint =
            if self.fingerprints_budgets { world.fingerprint() } else { world.fingerprint_without_faults() };
        let known = self.visited.insert(fingerprint, world.spent()) == Visit::Known;
        let way = || Arc::new(PathLink { previous: before.cloned(), index });
        (!known).then(|| PendingWorld { path: way(), world, fingerprint, depth })
    }

    /// Whether `visit` would return `None` for the world with this outline.
    fn is_known(&self, outline: &Outline<'_>, recent: &RecentWorlds) -> bool {
        let whole = outline.fingerprint();
        if recent.contains(whole) {
            return true;
        }
        let fingerprint =
            if self.fingerprints_budgets { whole } else { outline.fingerprint_without_faults() };
        let is_known = self.visited.contains(fingerprint, &outline.spent);
        if is_known {
            recent.insert(whole);
        }
        is_known
    }

    /// The layer in which a world is expanded: the total number of faults spent, or 0 if layers are not in
    /// use.
    fn layer(&self, world: &AnyWorld) -> usize {
        let Spent { duplicates, crashes, ticks, wrong_starts, requests: _ } = world.spent();
        let spent = duplicates + crashes + ticks + wrong_starts;
        if self.fingerprints_budgets { 0 } else { usize::try_from(spent).unwrap_or(usize::MAX) }
    }

    /// Checks one world and generates its successors.
    fn expand(
        &self,
        waiting: &PendingWorld,
        layer: usize,
        Scratch { moves, recent }: &mut Scratch,
        here: &mut Vec<PendingWorld>,
        elsewhere: &mut Vec<(usize, PendingWorld)>,
    ) {
        let PendingWorld { world, fingerprint, path, depth } = waiting;
        // While this world was queued, the search may have reached the same state with fewer faults spent.
        // That visit covers everything that we could find from here.
        if self.visited.is_covered(*fingerprint, world.spent()) {
            return;
        }
        if self.rules.violated(world).is_some() {
            return self.record_violation(path);
        }
        if self.guard.is_some_and(|guard| !guard.admits(world)) {
            return self.stop();
        }
        self.reached.note(self.rules, world);
        let mut count = self.counts.local();
        count.count_expanded(*depth);
        self.rules.new_successors(
            world,
            &|outline| self.is_known(outline, recent),
            moves,
            &mut count.withheld,
        );
        count.states += moves.len() as u64;
        drop(count);
        for (number, next) in (0..).zip(moves.drain(..)) {
            let Some(next) =
                next.and_then(|next| self.visit(next, Some(path), number, depth.saturating_add(1)))
            else {
                continue;
            };
            if self.fingerprints_budgets {
                recent.insert(next.fingerprint);
            }
            match self.layer(&next.world) {
                same if same == layer => here.push(next),
                other => elsewhere.push((other, next)),
            }
        }
    }

    /// Stores the path to the first violation, and stops the search.
    fn record_violation(&self, way: &Arc<PathLink>) {
        let mut numbers = vec![way.index];
        let mut at = &way.previous;
        while let Some(link) = at {
            numbers.push(link.index);
            at = &link.previous;
        }
        numbers.reverse();
        self.violating_path.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(numbers);
        self.stop();
    }

    /// Takes a batch of pending worlds from the lowest layer. `None` if nothing is pending or the search is
    /// stopped.
    fn take_batch(&self, here: &mut Vec<PendingWorld>) -> Option<usize> {
        let mut layers = self.layers();
        loop {
            if self.is_stopped() {
                self.changed.notify_all();
                return None;
            }
            let Layers { pending, current, busy_workers } = &mut *layers;
            match pending.get_mut(*current) {
                Some(waiting) if !waiting.is_empty() => {
                    let from = waiting.len().saturating_sub(BATCH);
                    here.extend(waiting.drain(from..));
                    *busy_workers += 1;
                    return Some(*current);
                }
                Some(_) if *busy_workers == 0 => *current += 1,
                None if *busy_workers == 0 => {
                    self.changed.notify_all();
                    return None;
                }
                Some(_) | None => {
                    self.idle.fetch_add(1, Ordering::Relaxed);
                    layers = self.changed.wait(layers).unwrap_or_else(PoisonError::into_inner);
                    self.idle.fetch_sub(1, Ordering::Relaxed);
                }
            }
        }
    }

    /// Moves half of this worker's worlds to the shared queue, if other workers are idle.
    fn share(&self, layer: usize, here: &mut Vec<PendingWorld>) {
        if here.len() >= SHARE_MIN && self.idle.load(Ordering::Relaxed) > 0 {
            let half = here.len() / 2;
            let mut layers = self.layers();
            here.drain(..half).for_each(|waiting| layers.push(layer, waiting));
            self.changed.notify_all();
        }
    }

    /// Finishes a batch: moves the successors that belong to later layers to the shared queue, and marks this
    /// worker as no longer busy.
    fn finish_batch(&self, elsewhere: &mut Vec<(usize, PendingWorld)>) {
        let mut layers = self.layers();
        elsewhere.drain(..).for_each(|(layer, waiting)| layers.push(layer, waiting));
        layers.busy_workers -= 1;
        self.changed.notify_all();
    }

    fn layers(&self) -> MutexGuard<'_, Layers> {
        self.layers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The result of replaying a path of successor indices.
pub(super) struct FollowedPath {
    /// The index of the initial world.
    pub(super) origin: usize,
    pub(super) moves: Vec<Move>,
    /// The world at its end.
    pub(super) last: AnyWorld,
}

/// Replays `path`, which is the index of an initial world followed by the index of the successor taken at
/// each step. Returns `None` if an index is out of range.
pub(super) fn follow(rules: &dyn AnyRules, path: &[u32]) -> Option<FollowedPath> {
    let (origin, numbers) = path.split_first()?;
    let origin = usize::try_from(*origin).ok()?;
    let mut last = rules.initial_world(origin)?;
    let mut moves = Vec::with_capacity(numbers.len());
    for number in numbers {
        let number = usize::try_from(*number).ok()?;
        moves.push(rules.moves(&last).into_iter().nth(number)?);
        let mut successors = Vec::new();
        rules.successors(&last, &mut successors, &mut Withheld::new());
        last = successors.into_iter().nth(number)?;
    }
    Some(FollowedPath { origin, moves, last })
}

impl Layers {
    fn push(&mut self, layer: usize, waiting: PendingWorld) {
        if self.pending.len() <= layer {
            self.pending.resize_with(layer + 1, Vec::new);
        }
        self.pending[layer].push(waiting);
    }
}
