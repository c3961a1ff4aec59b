//! Typed, read-only access to the cells and logs of one group.

use core::marker::PhantomData;
use core::ops::RangeInclusive;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Wal;
use crate::driver::store::StoreError;
use crate::durable::{DurableState, RecoverError};
use crate::id::{CellId, GroupId, LogId};
use crate::internal::wire::decode_in_any_order;

/// Reads and decodes the values of one group, for its recovery and for loading entries. Unlike a failed
/// write, a failed read leaves the store usable.
pub(in crate::driver) struct GroupView<'a, V, E> {
    wal: &'a Wal,
    group: GroupId,
    values: PhantomData<fn() -> (V, E)>,
}

impl<'a, V, E> GroupView<'a, V, E> {
    pub(super) const fn new(wal: &'a Wal, group: GroupId) -> Self {
        Self { wal, group, values: PhantomData }
    }
}

impl<V, E: Serialize + DeserializeOwned> GroupView<'_, V, E> {
    /// As [`Store::load`](crate::driver::Store::load).
    pub(in crate::driver) fn load(
        &self,
        log: LogId,
        range: RangeInclusive<u64>,
        max_bytes: usize,
        entries: &mut Vec<E>,
    ) -> Result<(), StoreError> {
        let (mut left, from) = (max_bytes, *range.start());
        let mut next = from;
        self.wal.visit(self.group, log, from, |entry| {
            let fits = entry.index == from || entry.bytes.len() <= left;
            if entry.index != next || !range.contains(&next) || !fits {
                return Ok(false);
            }
            entries.push(entry.decode()?);
            (left, next) = (left.saturating_sub(entry.bytes.len()), next.saturating_add(1));
            Ok(entry.index < *range.end())
        })
    }
}

impl<V: Serialize + DeserializeOwned, E: Serialize + DeserializeOwned> DurableState<V, E>
    for GroupView<'_, V, E>
{
    fn cell(&self, cell: CellId) -> Result<Option<V>, RecoverError> {
        let Some(bytes) = self.wal.cell(self.group, cell)? else { return Ok(None) };
        Ok(Some(decode_in_any_order(&bytes).map_err(StoreError::Decode)?))
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, E) -> bool,
    ) -> Result<(), RecoverError> {
        Ok(self.wal.visit(self.group, log, from, |entry| Ok(visit(entry.index, entry.decode()?)))?)
    }

    fn last_entry(&self, log: LogId) -> Result<Option<(u64, E)>, RecoverError> {
        let last = self.wal.log(self.group, log).and_then(|log| log.extents.back());
        let mut found = None;
        self.entries(log, last.map_or(0, |extent| extent.last), &mut |index, entry| {
            found = Some((index, entry));
            false
        })?;
        Ok(found)
    }
}
