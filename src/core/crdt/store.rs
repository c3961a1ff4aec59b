//! The two stores that most types consist of: a list of entries, and a map of stores.

use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::mem::{replace, take};

use smallvec::SmallVec;

use super::kernel::Part;
use super::sorted::SortedMap;
use super::{Change, Collector, DotStore, Join, Refusal, Scope, Unread};
use crate::clock::{CausalContext, Dot};

/// Defines a type that consists of one store.
macro_rules! dot_store {
    ($(#[$meta:meta])* $vis:vis $name:ident<$($param:ident $(: $bound:ident $(+ $more:ident)*)?),*>($store:ty)) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
        #[cfg_attr(feature = "check", derive(crate::id::Permute))]
        $vis struct $name<$($param $(: $bound $(+ $more)*)?),*>(pub(super) $store);

        impl<$($param $(: $bound $(+ $more)*)?),*> Default for $name<$($param),*> {
            #[inline]
            fn default() -> Self {
                Self(Default::default())
            }
        }
    };
}
pub(super) use dot_store;

/// Implements the methods of [`DotStore`] that a wrapper around a single store simply forwards. If a `Part`
/// is given, a join that searches for that part (see `Join::search`) finds this wrapper.
macro_rules! forward_to_store {
    ($($part:pat)?) => {
        #[inline]
        fn is_empty(&self) -> bool {
            self.0.is_empty()
        }

        #[inline]
        fn is_vacant(&self) -> bool {
            self.0.is_vacant()
        }

        fn is_changed_by(&self, other: &Self, join: &$crate::crdt::Join<'_>) -> bool {
            self.0.is_changed_by(&other.0, join)
        }

        fn clear(&mut self, change: &mut Change<'_>) -> Self {
            Self(self.0.clear(change))
        }

        #[inline]
        fn join(&mut self, other: &Self, join: &$crate::crdt::Join<'_>) {
            $(if matches!(join.search, Some($part)) {
                return self.clone_from(other);
            })?
            self.0.join(&other.0, join);
        }

        fn dots(&self, dots: &mut alloc::vec::Vec<$crate::clock::Dot>) {
            self.0.dots(dots);
        }
    };
}
pub(super) use forward_to_store;

/// Wraps a cache or an option that is not part of a store's value. Equality, ordering and hashing ignore it.
#[derive(Clone, Default)]
pub(super) struct Derived<T>(pub(super) T);

impl<T> fmt::Debug for Derived<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

impl<T> PartialEq for Derived<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Derived<T> {}

impl<T> PartialOrd for Derived<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> Ord for Derived<T> {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}

impl<T> Hash for Derived<T> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// Entries, each with the dot of its event: a *dot function*. Concurrent changes leave several entries; usually there is one,
/// and it is stored without allocation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Entries<V> {
    /// Sorted by dot.
    pub(super) entries: SmallVec<(Dot, V), 1>,
}

impl<V> Default for Entries<V> {
    fn default() -> Self {
        Self { entries: SmallVec::new() }
    }
}

impl<V> Entries<V> {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn is_vacant(&self) -> bool {
        self.is_empty()
    }

    pub(super) fn is_changed_by(&self, other: &Self, join: &Join<'_>) -> bool {
        self.entries.iter().any(|(dot, _)| join.is_known_there(*dot) && other.position(*dot).is_err())
            || other.entries.iter().any(|(dot, _)| !join.is_known_here(*dot) && self.position(*dot).is_err())
    }

    /// The entries that readers see, sorted by dot: only the newest of each actor. If an actor has an older
    /// entry too, that entry was superseded by an event that has not reached us yet.
    pub(super) fn iter(&self) -> impl Iterator<Item = &(Dot, V)> {
        self.entries.chunk_by(|(a, _), (b, _)| a.actor == b.actor).filter_map(<[_]>::last)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// Replaces all entries by a new one.
    #[inline]
    pub(super) fn replace(&mut self, value: V, change: &mut Change<'_>) -> Self
    where
        V: Clone,
    {
        let mut delta = self.clear(change);
        let dot = change.event();
        delta.insert((dot, value.clone()));
        self.entries.push((dot, value));
        delta
    }

    /// Replaces the changing actor's entry by the result of `update`. The entries of other actors stay as
    /// they are.
    #[inline]
    pub(super) fn update_own(
        &mut self,
        change: &mut Change<'_>,
        update: impl FnOnce(Option<&V>) -> Result<V, Refusal>,
    ) -> Result<Self, Refusal>
    where
        V: Clone,
    {
        let actor = change.actor();
        let own = self.entries.iter_mut().rfind(|(dot, _)| dot.actor == actor);
        let value = update(own.as_ref().map(|(_, value)| value))?;
        let entry = (change.event(), value);
        if let Some(own) = own {
            change.supersede(own.0);
            let old = replace(own, entry.clone());
            if change.returns_superseded {
                return Ok(Self { entries: [old, entry].into_iter().collect() });
            }
        } else {
            self.insert(entry.clone());
        }
        Ok(Self { entries: SmallVec::from([entry]) })
    }

    /// Supersedes all entries.
    #[inline]
    pub(super) fn clear(&mut self, change: &mut Change<'_>) -> Self {
        let old = take(self);
        old.entries.iter().for_each(|(dot, _)| change.supersede(*dot));
        if change.returns_superseded { old } else { Self::default() }
    }

    #[inline]
    fn insert(&mut self, entry: (Dot, V)) {
        let at = self.position(entry.0).unwrap_or_else(|at| at);
        self.entries.insert(at, entry);
    }

    pub(super) fn dots(&self, dots: &mut Vec<Dot>) {
        dots.extend(self.entries.iter().map(|(dot, _)| *dot));
    }

    /// Sums the counter entries whose dots are in `ended` into the first such entry, and drops the rest. An
    /// entry stays separate if adding it would overflow.
    pub(super) fn sum(&mut self, ended: &CausalContext, add: impl Fn(&V, &V) -> Option<V>) {
        let mut first = None;
        let mut entries = take(&mut self.entries).into_iter().peekable();
        while let Some((dot, value)) = entries.next() {
            if ended.contains(dot) {
                // An actor's entry is a running total, so its next entry already includes this one. Adding
                // both would count it twice.
                if entries.peek().is_some_and(|(next, _)| next.actor == dot.actor) {
                    continue;
                }
                let at = *first.get_or_insert(self.entries.len());
                if let Some((_, total)) = self.entries.get_mut(at)
                    && let Some(sum) = add(total, &value)
                {
                    *total = sum;
                    continue;
                }
            }
            self.entries.push((dot, value));
        }
    }

    fn position(&self, dot: Dot) -> Result<usize, usize> {
        self.entries.binary_search_by_key(&dot, |(dot, _)| *dot)
    }

    /// Joins the usual delta of a counter, in which an actor replaces its only entry, without visiting the
    /// entries of the other actors. Returns false, and changes nothing, for any other delta.
    fn join_successor(&mut self, other: &Self, join: &Join<'_>) -> bool
    where
        V: Clone,
    {
        let [new] = &*other.entries else { return false };
        let actor = new.0.actor;
        let is_own = |events: &CausalContext| events.runs().iter().all(|run| run.actor == actor);
        if !is_own(&join.theirs.seen)
            || !is_own(&join.theirs.overtaken.as_context())
            || join.is_known_here(new.0)
        {
            return false;
        }
        let start = self.entries.partition_point(|(dot, _)| dot.actor < actor);
        let Some([old, rest @ ..]) = self.entries.get_mut(start..) else { return false };
        let is_only = old.0.actor == actor && rest.first().is_none_or(|(next, _)| next.actor != actor);
        let is_replaced = is_only && old.0 != new.0 && join.is_known_there(old.0);
        if is_replaced {
            old.clone_from(new);
        }
        is_replaced
    }

    /// An entry remains if both sides have it, or one side has it and the other has not seen its event.
    #[inline]
    pub(super) fn join(&mut self, other: &Self, join: &Join<'_>)
    where
        V: Clone,
    {
        if let ([(mine, _)], [(theirs, _)]) = (&*self.entries, &*other.entries)
            && mine == theirs
        {
            return;
        }
        if self.entries.len() > 1 && self.join_successor(other, join) {
            return;
        }
        if !self.entries.is_empty() {
            self.entries.retain(|(dot, _)| !join.is_known_there(*dot) || other.position(*dot).is_ok());
        }
        for (dot, value) in &other.entries {
            if !join.is_known_here(*dot)
                && let Err(at) = self.position(*dot)
            {
                self.entries.insert(at, (*dot, value.clone()));
            }
        }
    }
}

/// A map from keys to stores. In a state, no value is empty.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct DotMap<K, S> {
    pub(super) values: SortedMap<K, S>,
    /// The keys that this release cannot decode, with their stores (see `document/unread.rs`).
    pub(super) unread: Unread,
}

impl<K, S> DotMap<K, S> {
    #[inline]
    pub(super) const fn of(values: SortedMap<K, S>) -> Self {
        Self { values, unread: Unread::NONE }
    }
}

impl<K, S> Default for DotMap<K, S> {
    fn default() -> Self {
        Self::of(SortedMap::default())
    }
}

impl<K: Ord + Clone, S: DotStore> DotMap<K, S> {
    pub(super) fn is_empty(&self) -> bool {
        self.values.is_empty() && self.unread.is_empty()
    }

    pub(super) fn is_vacant(&self) -> bool {
        self.values.iter().all(|(_, value)| value.is_vacant()) && self.unread.is_vacant()
    }

    pub(super) fn is_changed_by(&self, other: &Self, join: &Join<'_>) -> bool {
        self.changed(other, join).next().is_some() || self.unread.is_changed_by(&other.unread, join)
    }

    pub(super) fn changed_keys(&self, other: &Self, join: &Join<'_>) -> Vec<K> {
        let mut keys: Vec<K> = self.changed(other, join).cloned().collect();
        keys.sort_unstable();
        keys
    }

    /// The keys that a join with `other` would change. They are not sorted: the keys that `other` has come
    /// first.
    fn changed<'a>(&'a self, other: &'a Self, join: &'a Join<'a>) -> impl Iterator<Item = &'a K> {
        let there = other.values.iter().filter(|(key, theirs)| match self.values.get(*key) {
            Some(mine) => mine.is_changed_by(theirs, join),
            None => S::default().is_changed_by(theirs, join),
        });
        let here = self.values.iter().take_while(|_| join.scope == Scope::States).filter(|(key, mine)| {
            other.values.get(*key).is_none() && mine.is_changed_by(&S::default(), join)
        });
        there.chain(here).map(|(key, _)| key)
    }

    /// Applies `op` to the value of `key`.
    pub(super) fn update(&mut self, key: K, op: S::Op, change: &mut Change<'_>) -> Result<Self, Refusal> {
        let delta = match self.values.find(&key) {
            Ok(found) => {
                let Some(value) = self.values.at_mut(found) else { return Ok(Self::default()) };
                let delta = value.apply(op, change)?;
                if value.is_empty() {
                    self.values.remove(found);
                }
                delta
            }
            Err(missing) => {
                let mut value = S::default();
                let delta = value.apply(op, change)?;
                if !value.is_empty() {
                    self.values.insert(missing, key.clone(), value);
                }
                delta
            }
        };
        Ok(Self::of(SortedMap::one(key, delta)))
    }

    /// Removes `key`, superseding all entries of its value, and returns the delta. The tombstones of lists
    /// stay.
    pub(super) fn remove(&mut self, key: &K, change: &mut Change<'_>) -> Self {
        let removed = self.values.find(key).ok().and_then(|found| self.values.remove(found));
        let Some((key, mut value)) = removed else { return Self::default() };
        let (key, delta) = self.clear_value(key, &mut value, change);
        Self::of(SortedMap::one(key, delta))
    }

    /// Clears a `value` that the caller has taken out of the map, and returns its delta. Lists keep their
    /// positions as tombstones, so if the value is not empty afterwards, it goes back into the map.
    fn clear_value(&mut self, key: K, value: &mut S, change: &mut Change<'_>) -> (K, S) {
        let delta = value.clear(change);
        if !value.is_empty() {
            self.values.add(key.clone(), take(value));
        }
        (key, delta)
    }

    pub(super) fn clear(&mut self, change: &mut Change<'_>) -> Self {
        let values = take(&mut self.values).into_entries();
        let values = values.map(|(key, mut value)| self.clear_value(key, &mut value, change)).collect();
        Self { values, unread: self.unread.clear(change) }
    }

    pub(super) fn dots(&self, dots: &mut Vec<Dot>) {
        self.values.iter().for_each(|(_, value)| value.dots(dots));
        self.unread.dots(dots);
    }

    /// Collects garbage: removes each value that readers cannot see and whose entries are all stable, and
    /// collects inside the other values.
    pub(super) fn collect(
        &mut self,
        collector: Collector<'_>,
        change: &mut Change<'_>,
        is_visible: impl Fn(&S) -> bool,
    ) -> Option<Self> {
        let mut deltas = Vec::new();
        // If this map is the value of a key in an outer map, emptying it would make that key disappear, which
        // readers would notice. So keep our first key that is not vacant. Concurrent collections all pick the
        // same one.
        let mut must_remain = collector.is_nested;
        self.values.for_each_mut(|key, value| {
            let may_go = !value.is_vacant() && !take(&mut must_remain);
            let delta = if may_go && !is_visible(value) && collector.is_stable(value) {
                Some(value.clear(change))
            } else {
                value.collect(collector.nested(), change)
            };
            deltas.extend(delta.map(|delta| (key.clone(), delta)));
        });
        // Remove in descending order, so that `SortedMap` has to shift fewer leaves.
        deltas.iter().rev().for_each(|(key, _)| self.remove_if_empty(key));
        (!deltas.is_empty()).then(|| Self::of(deltas.into_iter().collect()))
    }

    fn remove_if_empty(&mut self, key: &K) {
        if let Ok(found) = self.values.find(key)
            && self.values.at_mut(found).is_some_and(|value| value.is_empty())
        {
            self.values.remove(found);
        }
    }

    pub(super) fn sum_entries(&mut self, ended: &CausalContext) {
        self.values.for_each_mut(|_, value| value.sum_entries(ended));
    }

    pub(super) fn join(&mut self, other: &Self, join: &Join<'_>) {
        self.unread.join(&other.unread, join);
        if join.scope == Scope::States {
            return self.merge(other, join);
        }
        other.values.for_each(|key, theirs| self.join_value(key, theirs, join));
    }

    fn join_value(&mut self, key: &K, theirs: &S, join: &Join<'_>) {
        let retains_empty =
            join.scope == Scope::Deltas || (join.search == Some(Part::EmptyValue) && theirs.is_empty());
        match self.values.find(key) {
            Ok(found) => {
                let Some(mine) = self.values.at_mut(found) else { return };
                mine.join(theirs, join);
                if mine.is_empty() && !retains_empty {
                    self.values.remove(found);
                }
            }
            Err(missing) => {
                let mut joined = S::default();
                joined.join(theirs, join);
                if !joined.is_empty() || retains_empty {
                    self.values.insert(missing, key.clone(), joined);
                }
            }
        }
    }

    /// Merges two complete states. Unlike the join of a delta, this also visits the keys that only we have,
    /// because the other side may have removed them.
    fn merge(&mut self, other: &Self, join: &Join<'_>) {
        let nothing = S::default();
        let mut emptied = Vec::new();
        let missing_here = self.values.zip_differences(&other.values, |key, mine, theirs| {
            mine.join(theirs.unwrap_or(&nothing), join);
            if mine.is_empty() {
                emptied.push(key.clone());
            }
        });
        emptied.iter().rev().for_each(|key| self.remove_if_empty(key));
        missing_here.into_iter().for_each(|(key, value)| self.join_value(key, value, join));
    }
}

#[cfg(feature = "check")]
impl<K: crate::id::Permute + Ord + Clone, S: crate::id::Permute> crate::id::Permute for DotMap<K, S> {
    fn permute(&mut self, by: &crate::id::Permutation<'_>) {
        let values = take(&mut self.values).into_entries().map(|mut entry| {
            entry.permute(by);
            entry
        });
        self.values = values.collect();
    }
}

#[cfg(feature = "check")]
impl<V: crate::id::Permute> crate::id::Permute for Entries<V> {
    fn permute(&mut self, by: &crate::id::Permutation<'_>) {
        self.entries.permute(by);
        self.entries.sort_unstable_by_key(|(dot, _)| *dot);
    }
}
