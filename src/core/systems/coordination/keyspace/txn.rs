//! Puts, deletions and transactions. We first evaluate and check a whole write against the unchanged state,
//! and only then apply it, so it cannot fail halfway.

use alloc::vec::Vec;
use core::slice;

use super::store::size_of;
use super::{
    Compare, Delete, Deleted, KeyValue, Keyspace, KeyspaceError, LeaseId, Operand, Outcome, Put, Relation,
    Revision, Stored, Txn, TxnOp, TxnOutcome, validate,
};

/// The result of evaluating a transaction's conditions: which branches it takes, and which operations it will
/// run.
struct Plan<'a> {
    /// Whether the conditions hold, for the transaction and for each nested one that runs, in execution
    /// order.
    path: Vec<bool>,
    /// The gets, puts and deletions that will run.
    ops: Vec<&'a TxnOp>,
    /// How many keys the transaction compares, reads or deletes so far.
    keys: u64,
    max_keys: u64,
}

impl Plan<'_> {
    const fn touch(&mut self, keys: usize) -> Result<(), KeyspaceError> {
        self.keys = self.keys.saturating_add(keys as u64);
        check_keys(self.keys, self.max_keys)
    }
}

const fn check_keys(keys: u64, max: u64) -> Result<(), KeyspaceError> {
    if keys > max { Err(KeyspaceError::TooManyKeys { keys, max }) } else { Ok(()) }
}

impl Keyspace {
    pub(super) fn apply_put(&mut self, put: &Put) -> Result<Stored, KeyspaceError> {
        validate::put(put)?;
        self.check_lease(put)?;
        self.check_key(put)?;
        self.check_room(core::iter::once(put))?;
        Ok(self.put(put, self.revision().next()))
    }

    pub(super) fn apply_delete(&mut self, delete: &Delete) -> Result<Deleted, KeyspaceError> {
        validate::keys(&delete.keys)?;
        check_keys(self.store.ranks(&delete.keys).len() as u64, self.limits.max_keys_per_write)?;
        Ok(self.delete(delete, self.revision().next()))
    }

    pub(super) fn apply_txn(&mut self, txn: &Txn) -> Result<TxnOutcome, KeyspaceError> {
        let path = self.plan(txn, self.limits.max_keys_per_write)?;
        let revision = self.revision().next();
        Ok(run(txn, &mut path.iter(), self.revision(), &mut |op| match op {
            TxnOp::Get(get) => Some(Outcome::Found(self.store.range(get))),
            TxnOp::Put(put) => Some(Outcome::Stored(self.put(put, revision))),
            TxnOp::Delete(delete) => Some(Outcome::Deleted(self.delete(delete, revision))),
            TxnOp::Txn(_) => None,
        }))
    }

    /// Runs a transaction that only reads.
    ///
    /// # Errors
    /// The transaction is invalid, has a write in any branch, or reads at a revision that is not retained.
    pub fn read_txn(&self, txn: &Txn) -> Result<TxnOutcome, KeyspaceError> {
        if !txn.is_read_only() {
            return Err(KeyspaceError::NotReadOnly);
        }
        Ok(run(txn, &mut self.plan(txn, u64::MAX)?.iter(), self.revision(), &mut |op| match op {
            TxnOp::Get(get) => Some(Outcome::Found(self.store.range(get))),
            _ => None,
        }))
    }

    /// Evaluates the conditions, and checks the operations that will run.
    fn plan(&self, txn: &Txn, max_keys: u64) -> Result<Vec<bool>, KeyspaceError> {
        validate::txn(txn, self.limits.max_txn_ops)?;
        let mut plan = Plan { path: Vec::new(), ops: Vec::new(), keys: 0, max_keys };
        self.choose_branches(txn, &mut plan)?;
        let ops = core::mem::take(&mut plan.ops);
        let puts = ops.iter().filter_map(|op| if let TxnOp::Put(put) = op { Some(put) } else { None });
        puts.clone().try_for_each(|put| self.check_key(put).and_then(|()| self.check_lease(put)))?;
        for op in &ops {
            match op {
                TxnOp::Get(get) => {
                    get.revision.map_or(Ok(()), |at| self.store.history.check_readable(at))?;
                    plan.touch(self.store.cost(get))?;
                }
                TxnOp::Delete(delete) => plan.touch(self.store.ranks(&delete.keys).len())?,
                TxnOp::Put(_) | TxnOp::Txn(_) => {}
            }
        }
        self.check_room(puts)?;
        Ok(plan.path)
    }

    fn choose_branches<'a>(&self, txn: &'a Txn, plan: &mut Plan<'a>) -> Result<(), KeyspaceError> {
        let mut succeeded = true;
        for compare in &txn.compares {
            let ranks = self.store.ranks(&compare.keys);
            plan.touch(ranks.len())?;
            succeeded &= if ranks.is_empty() {
                holds(compare, None)
            } else {
                self.store.live.iter(ranks).all(|entry| holds(compare, Some(entry)))
            };
        }
        plan.path.push(succeeded);
        for op in if succeeded { &txn.success } else { &txn.failure } {
            match op {
                TxnOp::Txn(nested) => self.choose_branches(nested, plan)?,
                op => plan.ops.push(op),
            }
        }
        Ok(())
    }

    fn check_key(&self, put: &Put) -> Result<(), KeyspaceError> {
        if (put.ignore_value || put.ignore_lease) && self.get(&put.key).is_none() {
            return Err(KeyspaceError::KeyNotFound);
        }
        Ok(())
    }

    fn check_lease(&self, put: &Put) -> Result<(), KeyspaceError> {
        let Some(lease) = put.lease else { return Ok(()) };
        self.leases.get_usable(lease)?;
        if self.get(&put.key).is_some_and(|entry| entry.lease() == put.lease) {
            return Ok(());
        }
        check_keys(self.store.attached_ranks(lease).len() as u64 + 1, self.limits.max_keys_per_write)
    }

    fn check_room<'a>(&self, puts: impl Iterator<Item = &'a Put> + Clone) -> Result<(), KeyspaceError> {
        let growing = puts.filter(|put| !put.ignore_value);
        let added = growing.clone().map(|put| size_of(&put.key, &put.value)).sum();
        // First check the quota as if no put replaced anything. Only if that fails do we pay for looking up
        // the replaced entries, to subtract their size.
        self.check_quota(added).or_else(|_| {
            let replaced =
                growing.filter_map(|put| self.get(&put.key)).map(|it| size_of(it.key(), it.value()));
            self.check_quota(added.saturating_sub(replaced.sum()))
        })
    }

    fn put(&mut self, put: &Put, revision: Revision) -> Stored {
        let rank = self.store.find(&put.key);
        let current = rank.ok().and_then(|rank| self.store.live.get(rank));
        let (mut value, mut lease) = (&put.value[..], put.lease);
        // Take the old value or lease from before this transaction. An earlier operation in it may have
        // deleted the key since `check_key` found it.
        if (put.ignore_value || put.ignore_lease)
            && let Some(old) = self.store.get_at(&put.key, revision.previous())
        {
            value = if put.ignore_value { old.value() } else { value };
            lease = if put.ignore_lease { old.lease() } else { lease };
        }
        let replaced = self.store.write(rank, KeyValue::after(current, revision, &put.key, value, lease));
        Stored { revision, previous: replaced.filter(|_| put.previous) }
    }

    fn delete(&mut self, delete: &Delete, revision: Revision) -> Deleted {
        let (ranks, mut previous) = (self.store.ranks(&delete.keys), Vec::new());
        for _ in ranks.clone() {
            let Some(entry) = self.store.live.get(ranks.start) else { break };
            let replaced = self.store.write(Ok(ranks.start), KeyValue::tombstone(revision, entry.key()));
            previous.extend(replaced.filter(|_| delete.previous));
        }
        Deleted { revision: self.revision(), count: ranks.len() as u64, previous }
    }
}

/// Runs `txn`, taking the branches that `path` has recorded. `revision` is the current revision. `execute`
/// runs each operation that is not a nested transaction.
fn run(
    txn: &Txn,
    path: &mut slice::Iter<'_, bool>,
    mut revision: Revision,
    execute: &mut dyn FnMut(&TxnOp) -> Option<Outcome>,
) -> TxnOutcome {
    let succeeded = path.next() == Some(&true);
    let ops = if succeeded { &txn.success } else { &txn.failure };
    let mut outcomes = Vec::with_capacity(ops.len());
    for op in ops {
        outcomes.extend(match op {
            TxnOp::Txn(nested) => Some(Outcome::Txn(run(nested, path, revision, execute))),
            op => execute(op),
        });
        revision = outcomes.last().map_or(revision, Outcome::revision);
    }
    TxnOutcome { revision, succeeded, outcomes }
}

fn holds(compare: &Compare, entry: Option<&KeyValue>) -> bool {
    let signed = |lease: Option<LeaseId>| lease.map_or(0, |id| id.0.cast_signed());
    let order = match &compare.operand {
        Operand::Version(version) => entry.map_or(0, KeyValue::version).cmp(version),
        Operand::Create(revision) => entry.map_or(Revision(0), KeyValue::create_revision).cmp(revision),
        Operand::Mod(revision) => entry.map_or(Revision(0), KeyValue::mod_revision).cmp(revision),
        Operand::Lease(lease) => signed(entry.and_then(KeyValue::lease)).cmp(&signed(*lease)),
        Operand::Value(value) => {
            let Some(entry) = entry else { return false };
            entry.value().cmp(value)
        }
    };
    match compare.relation {
        Relation::Equal => order.is_eq(),
        Relation::NotEqual => order.is_ne(),
        Relation::Less => order.is_lt(),
        Relation::Greater => order.is_gt(),
    }
}
