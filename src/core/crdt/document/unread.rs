//! Values and keys that their type rejects, such as an enum variant of a later release (forward compatibility).
//!
//! A store keeps such values as bytes, next to the entries that it can decode. Joins and removals need only
//! their dots, so they work as usual. When the store is encoded, the bytes go back to their original
//! positions. So all releases produce the same encoding, while readers on the older release see these entries
//! as absent.

use alloc::vec::Vec;

use serde::de::DeserializeOwned;
use smallvec::SmallVec;

use super::coding::{self, Coded, Coding, Reader, Tag, Writer};
use super::opaque::Opaque;
use crate::clock::{Dot, Timestamp};
use crate::crdt::kernel::{History, Part};
use crate::crdt::{Change, Crdt, DotStore, Join, Scope};

impl<S: DotStore> Crdt<S> {
    /// Whether a [record](super::Document#changing-the-struct) retains a value, a list item, a set element or a key that its type
    /// rejects, such as an enum variant of a later release. Takes time in proportion to the state.
    #[must_use]
    pub fn has_unknown_values(&self) -> bool {
        self.has(Part::Unread)
    }
}

/// The entries and keys of one store that this release cannot read. Invariant: the store inside is not empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::crdt) struct Unread(Option<Opaque>);

impl Unread {
    pub(in crate::crdt) const NONE: Self = Self(None);

    fn of(store: Opaque) -> Self {
        Self((!store.is_empty()).then_some(store))
    }

    #[inline]
    pub(in crate::crdt) const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    #[inline]
    pub(in crate::crdt) fn is_vacant(&self) -> bool {
        self.0.as_ref().is_none_or(Opaque::is_vacant)
    }

    #[inline]
    pub(in crate::crdt) fn clear(&mut self, change: &mut Change<'_>) -> Self {
        let Some(mut store) = self.0.take() else { return Self::NONE };
        let delta = store.clear(change);
        *self = Self::of(store);
        Self::of(delta)
    }

    #[inline]
    pub(in crate::crdt) fn join(&mut self, other: &Self, join: &Join<'_>) {
        if self.is_empty() && other.is_empty() {
            return;
        }
        if matches!(join.search, Some(Part::Unread | Part::Foreign)) {
            return self.clone_from(other);
        }
        let mut store = self.0.take().unwrap_or_default();
        store.join(other.0.as_ref().unwrap_or(&Opaque::default()), join);
        *self = Self::of(store);
    }

    pub(in crate::crdt) fn is_changed_by(&self, other: &Self, join: &Join<'_>) -> bool {
        if self.is_empty() && other.is_empty() {
            return false;
        }
        let nothing = Opaque::default();
        self.0.as_ref().unwrap_or(&nothing).is_changed_by(other.0.as_ref().unwrap_or(&nothing), join)
    }

    #[inline]
    pub(in crate::crdt) fn dots(&self, dots: &mut Vec<Dot>) {
        if let Some(store) = &self.0 {
            store.dots(dots);
        }
    }

    /// The timestamp and dot of the latest undecodable write to a last-writer-wins register. Each write is
    /// encoded with its timestamp first, so we can read that part even if we cannot read the value.
    #[inline]
    pub(in crate::crdt) fn latest_write(&self) -> Option<(Timestamp, Dot)> {
        let writes = self.0.as_ref()?.values();
        writes.filter_map(|(dot, bytes)| Some((postcard::from_bytes(bytes).ok()?, dot))).max()
    }

    /// Reads the values of a store. Returns the ones that decode as `V`, and keeps the others in `self` as
    /// bytes.
    pub(super) fn read_values<V: DeserializeOwned, C: FromIterator<(Dot, V)>>(
        &mut self,
        reader: &mut Reader<'_>,
    ) -> Coding<C> {
        let parse = |bytes: &[u8]| Ok(coding::parse_if_known::<V>(bytes)?.ok_or_else(|| bytes.to_vec()));
        let entries: SmallVec<_, 1> = reader.entries(Tag::Value, parse)?;
        let known = entries.into_iter().filter_map(|(dot, parsed)| match parsed {
            Ok(value) => Some((dot, value)),
            Err(bytes) => {
                self.0.get_or_insert_default().add_value(dot, bytes);
                None
            }
        });
        Ok(known.collect())
    }

    /// Reads the store under a key that we cannot decode, and keeps both in `self`.
    pub(super) fn read_key(&mut self, key: &[u8], reader: &mut Reader<'_>) -> Coding {
        let store = reader.store()?;
        self.0.get_or_insert_default().add_key(key, store);
        Ok(())
    }

    /// Writes our undecodable elements together with the ones that `write_known` produces, merged into one
    /// sorted store.
    pub(super) fn write_with(
        &self,
        writer: &mut Writer,
        write_known: impl FnOnce(&mut Writer) -> Coding,
    ) -> Coding {
        let Some(unread) = &self.0 else { return write_known(writer) };
        let mut all: Opaque = coding::decode(&coding::encode_with(write_known)?)?;
        all.join(unread, &Join::new(None, &History::default(), Scope::Deltas));
        all.write(writer)
    }
}
