//! The changes of a CRDT history, and which earlier changes each one had seen.

/// A set of changes of a history: bit `i` is change `i`.
pub(super) type Set = u32;

/// One change.
#[derive(Clone, Copy, Debug)]
pub struct Change<'a, O> {
    /// Its number in the history: a change never sees a later one.
    pub number: usize,
    /// The replica that made it.
    pub replica: u64,
    /// The operation.
    pub op: &'a O,
    past: Set,
}

impl<O> Change<'_, O> {
    /// Whether the replica had `earlier` when it made this change.
    #[must_use]
    pub const fn saw(&self, earlier: &Self) -> bool {
        self.past & (1 << earlier.number) != 0
    }
}

/// Some changes of a history, such as those that a replica has.
#[derive(Debug)]
pub struct Visible<'a, O> {
    pub(super) changes: Vec<Change<'a, O>>,
}

impl<'a, O> Visible<'a, O> {
    pub(super) fn new(changes: impl Iterator<Item = (usize, u64, &'a O, Set)>) -> Self {
        let changes = changes.map(|(number, replica, op, past)| Change { number, replica, op, past });
        Self { changes: changes.collect() }
    }

    /// All changes, in the order of the history.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = &Change<'a, O>> {
        self.changes.iter()
    }

    /// The selected changes that no other selected one had seen: the latest writes, for example.
    pub fn latest(&self, select: impl Fn(&O) -> bool) -> impl DoubleEndedIterator<Item = &Change<'a, O>> {
        let selected: Vec<_> = self.changes.iter().filter(|change| select(change.op)).collect();
        let seen = selected.iter().fold(0, |seen, change| seen | change.past);
        selected.into_iter().filter(move |change| seen & (1 << change.number) == 0)
    }

    /// Whether one of the changes that `adds` selects was seen by none that `removes` selects.
    pub fn survives(&self, adds: impl Fn(&O) -> bool, removes: impl Fn(&O) -> bool) -> bool {
        let removals = self.changes.iter().filter(|change| removes(change.op));
        let removed = removals.fold(0, |seen, change| seen | change.past);
        self.changes.iter().any(|change| adds(change.op) && removed & (1 << change.number) == 0)
    }
}
