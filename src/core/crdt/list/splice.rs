//! `ListOp::Splice`: removes and inserts adjacent items a whole run at a time. It creates exactly the dots
//! and places that the equivalent single operations would, so any release can join the delta.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::List;
use super::place::STRIDE;
use super::tree::Tree;
use crate::crdt::{Change, Refusal};

impl<T: Clone> List<T> {
    pub(super) fn splice(
        &mut self,
        index: usize,
        remove: usize,
        values: Vec<T>,
        change: &mut Change<'_>,
    ) -> Result<Self, Refusal> {
        let end = index.checked_add(remove).filter(|end| *end <= self.len()).ok_or(Refusal::OutOfRange)?;
        let mut delta = Self::default();
        if remove > 0
            && let Some(tree) = &mut self.tree.0
        {
            let mut items = tree.hide(index..end);
            items.sort();
            delta.items = self.items.remove(&items, change);
        }
        self.insert_all(index, values, &mut delta, change);
        Ok(delta)
    }

    fn insert_all(&mut self, mut index: usize, values: Vec<T>, delta: &mut Self, change: &mut Change<'_>) {
        let mut values = values.into_iter();
        while let Some(further) = values.len().checked_sub(1) {
            let tree = self.tree.0.get_or_insert_with(|| Box::new(Tree::new()));
            let dot = change.next_event();
            let place = tree.place_at(index, dot, None, change.has_older_collectors());

            // The new place has no children yet, so each further value simply becomes the right child of the
            // previous one. Add as many as fit into the run.
            let continuations = tree.add_continued(dot, &place, further);
            let count = 1 + continuations;
            change.advance(STRIDE * u64::from(count));
            index += count as usize;

            self.items.append(place.item(dot), count, values.as_slice().iter().cloned());
            delta.items.append(place.item(dot), count, &mut values);
            self.places.append(dot, place.clone(), continuations);
            delta.places.append(dot, place, continuations);
        }
    }
}
