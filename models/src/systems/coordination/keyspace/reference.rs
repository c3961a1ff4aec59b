//! What each command does to the keys, written from the documentation of the commands. It calls no logic of the keyspace.

use std::collections::BTreeMap;

use quorate::coordination::keyspace::{
    Compare, KeyRange, KeyValue, LeaseId, Operand, Put, Relation, Revision, Txn, TxnOp,
};
use quorate::replicated::Encoded;

/// The expected keys at one revision.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Keys(BTreeMap<Vec<u8>, Row>);

#[derive(Clone, Debug, Default, PartialEq, Hash)]
struct Row {
    value: Vec<u8>,
    lease: Option<LeaseId>,
    created: Revision,
    modified: Revision,
    version: u64,
}

/// The writes of one command, which share one revision.
pub(super) struct Change<'a> {
    old: &'a Keys,
    revision: Revision,
    pub(super) new: Keys,
    pub(super) has_written: bool,
}

impl Keys {
    /// Whether `entries` are exactly these keys, in their order.
    pub(super) fn are(&self, entries: &[KeyValue]) -> bool {
        let is_same = |((key, row), entry): ((&Vec<u8>, &Row), &KeyValue)| {
            (&key[..], &row.value[..], row.lease) == (entry.key(), entry.value(), entry.lease())
                && (row.created, row.modified) == (entry.create_revision(), entry.mod_revision())
                && row.version == entry.version()
        };
        self.0.len() == entries.len() && self.0.iter().zip(entries).all(is_same)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn lease_of(&self, key: &[u8]) -> Option<LeaseId> {
        self.0.get(key)?.lease
    }

    /// The lease of each key that has one.
    pub(super) fn leases(&self) -> impl Iterator<Item = LeaseId> {
        self.0.values().filter_map(|row| row.lease)
    }

    /// The keys that remain after these leases have ended.
    pub(super) fn without(&self, ended: &[LeaseId]) -> Self {
        let mut keys = self.clone();
        keys.0.retain(|_, row| row.lease.is_none_or(|lease| !ended.contains(&lease)));
        keys
    }

    /// Whether all conditions of `txn` hold.
    pub(super) fn satisfy(&self, txn: &Txn) -> bool {
        txn.compares.iter().all(|compare| {
            let is_named = in_range(&compare.keys);
            let mut rows = self.0.iter().filter(|(key, _)| is_named(key)).map(|(_, row)| row).peekable();
            if rows.peek().is_some() {
                return rows.all(|row| row.satisfies(compare));
            }
            !matches!(compare.operand, Operand::Value(_)) && Row::default().satisfies(compare)
        })
    }
}

impl Row {
    fn satisfies(&self, compare: &Compare) -> bool {
        let signed = |lease: Option<LeaseId>| lease.map_or(0, |id| id.0.cast_signed());
        let order = match &compare.operand {
            Operand::Version(version) => self.version.cmp(version),
            Operand::Create(revision) => self.created.cmp(revision),
            Operand::Mod(revision) => self.modified.cmp(revision),
            Operand::Value(value) => self.value.cmp(value),
            Operand::Lease(lease) => signed(self.lease).cmp(&signed(*lease)),
            other => unreachable!("the reference lacks {other:?}"),
        };
        match compare.relation {
            Relation::Equal => order.is_eq(),
            Relation::NotEqual => order.is_ne(),
            Relation::Less => order.is_lt(),
            Relation::Greater => order.is_gt(),
            other => unreachable!("the reference lacks {other:?}"),
        }
    }
}

impl<'a> Change<'a> {
    pub(super) fn new(old: &'a Keys, revision: Revision) -> Self {
        Self { old, revision, new: old.clone(), has_written: false }
    }

    pub(super) fn put(&mut self, put: &Put) {
        let retained = self.old.0.get(&put.key).cloned().unwrap_or_default();
        let first = Row { created: self.revision, ..Row::default() };
        let row = self.new.0.entry(put.key.clone()).or_insert(first);
        row.value = if put.ignore_value { retained.value } else { put.value.clone() };
        row.lease = if put.ignore_lease { retained.lease } else { put.lease };
        row.modified = self.revision;
        row.version += 1;
        self.has_written = true;
    }

    pub(super) fn delete(&mut self, keys: &KeyRange) {
        let is_named = in_range(keys);
        let count = self.new.len();
        self.new.0.retain(|key, _| !is_named(key));
        self.has_written |= self.new.len() < count;
    }

    pub(super) fn revoke(&mut self, lease: LeaseId) {
        self.new = self.old.without(&[lease]);
        self.has_written = self.new.len() < self.old.len();
    }

    /// All conditions see the old keys, also those of nested transactions.
    pub(super) fn transact(&mut self, txn: &Txn) {
        for op in if self.old.satisfy(txn) { &txn.success } else { &txn.failure } {
            match op {
                TxnOp::Put(put) => self.put(put),
                TxnOp::Delete(delete) => self.delete(&delete.keys),
                TxnOp::Txn(nested) => self.transact(nested),
                _ => {}
            }
        }
    }
}

/// The test for the keys of `range`. It reads the two ends from their encoding, because [`KeyRange::contains`] is under check.
fn in_range(range: &KeyRange) -> impl Fn(&[u8]) -> bool {
    let ends = Encoded::new(range).and_then(|encoded| encoded.decode());
    let (start, end): (Vec<u8>, Vec<u8>) = ends.expect("a range is encoded as its two ends");
    move |key| match end[..] {
        [] => *key == *start,
        [0] => *key >= *start,
        _ => (&start[..]..&end[..]).contains(&key),
    }
}
