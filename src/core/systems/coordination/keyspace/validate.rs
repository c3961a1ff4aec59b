//! The checks of a request that do not depend on the state. They run first, and in the same order as in etcd,
//! so that an invalid request gets the same error.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Bound::{Excluded, Unbounded};

use super::{KeyRange, KeyspaceError, Put, Txn, TxnOp};

/// The highest allowed value of `max_txn_ops`. That limit also bounds the nesting of transactions, and so our
/// recursion depth.
pub(super) const MAX_TXN_OPS: u32 = 1024;

pub(super) const fn keys(keys: &KeyRange) -> Result<(), KeyspaceError> {
    if keys.start.is_empty() { Err(KeyspaceError::EmptyKey) } else { Ok(()) }
}

pub(super) const fn put(put: &Put) -> Result<(), KeyspaceError> {
    if put.key.is_empty() {
        Err(KeyspaceError::EmptyKey)
    } else if put.ignore_value && !put.value.is_empty() {
        Err(KeyspaceError::ValueProvided)
    } else if put.ignore_lease && put.lease.is_some() {
        Err(KeyspaceError::LeaseProvided)
    } else {
        Ok(())
    }
}

pub(super) fn txn(txn: &Txn, max_ops: u32) -> Result<(), KeyspaceError> {
    operations(txn, max_ops as usize, max_ops)?;
    writes(&txn.success)?;
    writes(&txn.failure).map(drop)
}

fn operations(txn: &Txn, left: usize, max: u32) -> Result<(), KeyspaceError> {
    let count = txn.compares.len().max(txn.success.len()).max(txn.failure.len());
    let left = left.checked_sub(count).ok_or(KeyspaceError::TooManyOps { max })?;
    txn.compares.iter().try_for_each(|compare| keys(&compare.keys))?;
    txn.success.iter().chain(&txn.failure).try_for_each(|op| match op {
        TxnOp::Get(get) => keys(&get.keys),
        TxnOp::Put(request) => put(request),
        TxnOp::Delete(delete) => keys(&delete.keys),
        TxnOp::Txn(nested) => operations(nested, left, max),
    })
}

/// The keys that a branch may put or delete, whichever branches its nested transactions take.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a [u8]>,
    /// The deleted ranges, merged so that they are disjoint, as a map from start to end.
    deletes: BTreeMap<&'a [u8], Vec<u8>>,
}

/// Collects the writes of a branch, and rejects it if it puts a key twice, or both puts and deletes it.
///
/// For compatibility we allow the same two exceptions as etcd: a put may overlap a deletion that has no upper
/// bound, or a deletion in a nested transaction that comes after the one with the put.
fn writes(ops: &[TxnOp]) -> Result<Writes<'_>, KeyspaceError> {
    let mut all = Writes::default();
    for op in ops {
        if let TxnOp::Delete(delete) = op {
            let KeyRange { start, end } = &delete.keys;
            all.delete(start, if end.is_empty() { [start, &[0][..]].concat() } else { end.clone() });
        }
    }
    for op in ops {
        if let TxnOp::Txn(nested) = op {
            let (success, failure) = (writes(&nested.success)?, writes(&nested.failure)?);
            success.puts.union(&failure.puts).try_for_each(|key| all.put(key))?;
            success
                .deletes
                .into_iter()
                .chain(failure.deletes)
                .for_each(|(start, end)| all.delete(start, end));
        }
    }
    for op in ops {
        if let TxnOp::Put(put) = op {
            all.put(&put.key)?;
        }
    }
    Ok(all)
}

impl<'a> Writes<'a> {
    fn put(&mut self, key: &'a [u8]) -> Result<(), KeyspaceError> {
        let is_deleted =
            self.deletes.range::<&[u8], _>(..=key).next_back().is_some_and(|(_, end)| *key < **end);
        if is_deleted || !self.puts.insert(key) {
            return Err(KeyspaceError::DuplicateKey { key: key.to_vec() });
        }
        Ok(())
    }

    fn delete(&mut self, mut start: &'a [u8], mut end: Vec<u8>) {
        if *start >= *end {
            return;
        }
        while let Some((&other, other_end)) = self.last_before(&end)
            && **other_end > *start
        {
            (start, end) = (start.min(other), end.max(other_end.clone()));
            self.deletes.remove(other);
        }
        self.deletes.insert(start, end);
    }

    fn last_before(&self, end: &[u8]) -> Option<(&&'a [u8], &Vec<u8>)> {
        self.deletes.range::<[u8], _>((Unbounded, Excluded(end))).next_back()
    }
}
