//! Applies a [`Replacement`], which removes and inserts adjacent items a whole run at a time. It creates
//! exactly the dots and places that the equivalent single operations would.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::place::STRIDE;
use super::tree::Tree;
use super::{List, Places, Replacement};
use crate::crdt::{Change, Refusal};

impl<T: Clone + PartialEq> List<T> {
    pub(super) fn replace(
        &mut self,
        Replacement { next, mut removed, values }: Replacement<T>,
        change: &mut Change<'_>,
    ) -> Result<Self, Refusal> {
        let mut delta = Self::default();
        match next {
            // A mere removal needs no neighbour, so it also works if the neighbour has been collected.
            _ if values.is_empty() => {}
            Some(next) => {
                let index = self.before(next)?;
                let end = index + values.len();
                self.insert_all(index, values, &mut delta, change);
                delta = self.keep_at(next, end, delta, change);
            }
            None => self.at_end(|list, end| list.insert_all(end, values, &mut delta, change)),
        }
        if !removed.is_empty() {
            self.tree.0.iter_mut().for_each(|tree| tree.hide(&removed));
            removed.sort();
            let items = self.items.remove(&removed, change);
            if !items.is_empty() {
                change.combine(&mut delta, &Self::unindexed(items, Places::default()));
            }
        }
        Ok(delta)
    }

    fn insert_all(&mut self, mut index: usize, values: Vec<T>, delta: &mut Self, change: &mut Change<'_>) {
        let mut values = values.into_iter();
        while let Some(further) = values.len().checked_sub(1) {
            let tree = self.tree.0.get_or_insert_with(|| Box::new(Tree::new()));
            let dot = change.next_event();
            let place = tree.place_at(index, dot, None);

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
