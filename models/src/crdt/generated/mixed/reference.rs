//! The reference: a change makes some writes, and removes some that its author had. It never collects, and never reads a state.

use std::collections::BTreeSet;
use std::rc::Rc;

use quorate::clock::Actor;
use quorate::crdt::{Document, Refusal};

use super::rules::Rules;
use super::{Focus, Shop, ShopOp, State, changes_of};

/// Bit `i` is change `i`.
pub(super) type ChangeSet = u64;
pub(super) type Draw<'a> = &'a mut dyn FnMut(usize) -> usize;
/// Milliseconds, and a counter within one.
type Stamp = (u64, u64);

/// How far a timestamp may be ahead of its author's wall clock.
pub(super) const MAX_AHEAD_MS: u64 = 60_000;
const MAX_CHANGES: usize = 60;
/// Exceeds each key too, so that no key in a path equals an id.
const IDS_PER_CHANGE: usize = 1000;

#[derive(Debug)]
pub(super) struct Write {
    pub(super) id: usize,
    /// Fields and keys. In a record map, the id of the insertion follows the key.
    path: Vec<usize>,
    actor: Actor,
    pub(super) stamp: Stamp,
    pub(super) value: i64,
}

/// The writes at and below a path.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) writes: Vec<Rc<Write>>,
    path: Vec<usize>,
}

impl Part {
    fn at(path: Vec<usize>, all: &[Rc<Write>]) -> Self {
        Self { writes: all.iter().filter(|write| write.path.starts_with(&path)).cloned().collect(), path }
    }

    pub(super) fn child(&self, key: usize) -> Self {
        Self::at([&self.path[..], &[key]].concat(), &self.writes)
    }

    /// In ascending order.
    pub(super) fn values(&self) -> Vec<i64> {
        sorted(self.writes.iter().map(|write| write.value))
    }

    pub(super) fn sum(&self) -> i128 {
        self.writes.iter().map(|write| i128::from(write.value)).sum()
    }

    pub(super) fn has_write_of(&self, actor: Actor) -> bool {
        self.writes.iter().any(|write| write.actor == actor)
    }

    /// The last writer: by timestamp, then by dot.
    pub(super) fn winner(&self) -> Option<&Rc<Write>> {
        self.writes.iter().max_by_key(|write| (write.stamp, write.actor.node.0, write.actor.epoch.0))
    }
}

pub(super) fn sorted(values: impl Iterator<Item = i64>) -> Vec<i64> {
    let mut values: Vec<i64> = values.collect();
    values.sort_unstable();
    values
}

/// One run of a node.
#[derive(Clone, Copy)]
pub(super) struct Author {
    actor: Actor,
    pub(super) wall_ms: u64,
    clock: Stamp,
}

impl Author {
    pub(super) const fn new(actor: Actor) -> Self {
        Self { actor, wall_ms: 0, clock: (0, 0) }
    }

    fn stamp(&mut self, replaced: Stamp) -> Stamp {
        let limit_ms = self.wall_ms + MAX_AHEAD_MS;
        if replaced.0 <= limit_ms {
            self.clock = self.clock.max(replaced);
        }
        if self.clock.0 > limit_ms {
            return (self.wall_ms, 0);
        }
        self.clock = (self.wall_ms, 0).max((self.clock.0, self.clock.1 + 1));
        self.clock
    }
}

/// One change while it is drawn. Each method acts on the present path.
pub(super) struct Editor<'a> {
    pub(super) focus: &'a Focus,
    draw: Draw<'a>,
    author: &'a mut Author,
    writes: Vec<Rc<Write>>,
    path: Vec<usize>,
    last_id: usize,
    refusal: Option<Refusal>,
}

impl Editor<'_> {
    pub(super) fn draw(&mut self, below: usize) -> usize {
        (self.draw)(below)
    }

    pub(super) fn byte(&mut self, below: u8) -> u8 {
        self.draw(below.into()).try_into().unwrap()
    }

    pub(super) const fn actor(&self) -> Actor {
        self.author.actor
    }

    pub(super) fn part(&self) -> Part {
        Part::at(self.path.clone(), &self.writes)
    }

    pub(super) fn within<R>(&mut self, key: usize, edit: impl FnOnce(&mut Self) -> R) -> R {
        self.path.push(key);
        let result = edit(self);
        self.path.pop();
        result
    }

    pub(super) fn refuse_if(&mut self, is_refused: bool, refusal: Refusal) {
        self.refusal = self.refusal.or(is_refused.then_some(refusal));
    }

    pub(super) fn clear(&mut self) {
        self.writes.retain(|write| !write.path.starts_with(&self.path));
    }

    /// Removes the author's own write, and returns its value, or else 0.
    pub(super) fn take_own(&mut self) -> i64 {
        let at = self.writes.iter().position(|write| write.path == self.path && write.actor == self.actor());
        at.map_or(0, |at| self.writes.remove(at).value)
    }

    pub(super) fn add(&mut self, value: i64) {
        self.add_stamped(value, (0, 0));
    }

    pub(super) fn replace(&mut self, value: i64) {
        self.clear();
        self.add(value);
    }

    /// Returns the id of the write.
    pub(super) fn replace_stamped(&mut self, value: i64) -> usize {
        let replaced = self.part().winner().map_or((0, 0), |write| write.stamp);
        // A change ends at its first refusal, so its later parts do not advance the clock.
        let stamp = if self.refusal.is_none() { self.author.stamp(replaced) } else { replaced };
        self.clear();
        self.add_stamped(value, stamp);
        self.last_id
    }

    fn add_stamped(&mut self, value: i64, stamp: Stamp) {
        self.last_id += 1;
        let write = Write { id: self.last_id, path: self.path.clone(), actor: self.actor(), stamp, value };
        self.writes.push(Rc::new(write));
    }
}

pub(super) struct Change {
    /// What its author had.
    past: ChangeSet,
    wall_ms: u64,
    written: Vec<Rc<Write>>,
    removed: Vec<usize>,
}

pub(super) struct Reference {
    focus: Focus,
    pub(super) changes: Vec<Change>,
}

impl Reference {
    pub(super) const fn new(focus: Focus) -> Self {
        Self { focus, changes: Vec::new() }
    }

    pub(super) const fn is_full(&self) -> bool {
        self.changes.len() == MAX_CHANGES
    }

    /// The bit of the next change.
    pub(super) const fn next_bit(&self) -> ChangeSet {
        1 << self.changes.len()
    }

    fn within(&self, set: ChangeSet) -> impl Iterator<Item = &Change> {
        self.changes.iter().enumerate().filter(move |(at, _)| (set >> at) & 1 == 1).map(|(_, change)| change)
    }

    /// A wall time after all of `past`, so that it does not matter whether a tombstone with a timestamp is collected.
    pub(super) fn wall_ms_after(&self, past: ChangeSet, draw: Draw<'_>) -> u64 {
        self.within(past).map(|change| change.wall_ms).max().unwrap_or(0) + 1 + draw(4) as u64
    }

    fn writes(&self, set: ChangeSet) -> Vec<Rc<Write>> {
        let removed: BTreeSet<&usize> = self.within(set).flat_map(|change| &change.removed).collect();
        // The updates of a record end with its insertion.
        let remains =
            |write: &&Rc<Write>| !write.path.iter().chain([&write.id]).any(|id| removed.contains(id));
        self.within(set).flat_map(|change| &change.written).filter(remains).cloned().collect()
    }

    /// Draws the operations of the next change, and predicts their result.
    pub(super) fn draft(
        &self,
        past: ChangeSet,
        author: &mut Author,
        draw: Draw<'_>,
    ) -> (Vec<ShopOp>, Result<Change, Refusal>) {
        let before = self.writes(past);
        let last_id = (self.changes.len() + 1) * IDS_PER_CHANGE;
        let wall_ms = author.wall_ms;
        let count = if self.focus.shop.is_empty() { 0 } else { 1 + draw(8) };
        let writes = before.clone();
        let mut editor =
            Editor { focus: &self.focus, draw, author, writes, path: Vec::new(), last_id, refusal: None };
        let mut ops = vec![ShopOp::Changes(self.next_bit())];
        ops.extend((0..count).map(|_| Document::<Shop>::edit(&mut editor)));

        let Editor { writes: mut written, refusal, .. } = editor;
        let remaining: BTreeSet<usize> = written.iter().map(|write| write.id).collect();
        let removed = before.iter().map(|write| write.id).filter(|id| !remaining.contains(id)).collect();
        written.retain(|write| write.id > last_id);
        (ops, refusal.map_or(Ok(Change { past, wall_ms, written, removed }), Err))
    }

    pub(super) fn check_causes(&self, set: ChangeSet) {
        assert!(set < self.next_bit(), "{set:b} has a change that nobody made");
        assert!(self.within(set).all(|change| change.past & !set == 0), "{set:b} lacks a cause");
    }

    /// `state` must show exactly these changes.
    pub(super) fn check(&self, state: &State, set: ChangeSet) {
        assert_eq!(changes_of(state), set);
        Rules::check(&**state, &Part { writes: self.writes(set), path: Vec::new() });
    }
}
