//! Queues the calls to one resource. At most one call runs per branch, the number of concurrent calls is
//! limited, and failed commits and aborts are retried.
//!
//! Prepares are limited separately from commits and aborts. A prepare may wait for locks that only a commit
//! or an abort releases, so with a shared limit, blocked prepares could cause a deadlock.

use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;

use super::prepares::Prepares;
use crate::commit::{Nodes, TxId, Vote};

/// A call of a resource for one branch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Call<W> {
    Prepare(Arc<W>),
    Commit(Arc<W>),
    Abort,
}

/// The result of a successful call. The fields are only meaningful for a prepare.
#[derive(Clone, Debug)]
pub struct CallSuccess {
    pub vote: Vote,
    pub receipt: Option<String>,
}

/// A branch that is not finished.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Branch<W> {
    next: Option<Call<W>>,
    is_running: bool,
    /// Whether the participant has told us to commit or abort this branch.
    is_ending: bool,
    has_failed: bool,
}

impl<W> Branch<W> {
    const IDLE: Self = Self { next: None, is_running: false, is_ending: false, has_failed: false };
}

/// A queue of calls that share one concurrency limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Lane {
    waiting: BTreeSet<TxId>,
    running: usize,
}

impl Lane {
    /// Takes the next call and counts it as running, unless `limit` calls are running already.
    fn pop(&mut self, limit: usize) -> Option<TxId> {
        if self.running >= limit {
            return None;
        }
        let tx = self.waiting.pop_first()?;
        self.running += 1;
        Some(tx)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Worker<W> {
    /// The unfinished branches. Their number is bounded by the participant's `max_transactions`, plus the
    /// orphans that a scan finds.
    branches: BTreeMap<TxId, Branch<W>>,
    /// The receipts of the branches that have not ended.
    pub(super) receipts: BTreeMap<TxId, String>,
    prepares: Prepares,
    endings: Lane,
    /// The branches whose commit or abort has failed, the longest waiting first.
    failed: VecDeque<TxId>,
    max_calls: usize,
}

impl<W> Worker<W> {
    pub(super) fn new(max_calls: usize, in_doubt: impl Iterator<Item = TxId>) -> Self {
        let branches = in_doubt.map(|tx| (tx, Branch::IDLE)).collect();
        Self {
            branches,
            receipts: BTreeMap::new(),
            prepares: Prepares::new(max_calls),
            endings: Lane::default(),
            failed: VecDeque::new(),
            max_calls,
        }
    }

    pub(super) fn knows(&self, tx: TxId) -> bool {
        self.branches.contains_key(&tx)
    }

    pub(super) fn limit_prepares(&mut self, limit: usize) {
        self.prepares.limit(limit);
    }

    /// Queues a prepare, unless we already track the branch. `class` lists the transaction's participants.
    pub(super) fn push_prepare(&mut self, tx: TxId, work: Arc<W>, class: Nodes) {
        if let Entry::Vacant(entry) = self.branches.entry(tx) {
            entry.insert(Branch { next: Some(Call::Prepare(work)), ..Branch::IDLE });
            self.prepares.push(tx, class);
        }
    }

    /// Queues a commit or an abort. An abort replaces a prepare that has not begun. A repeated instruction is ignored.
    pub(super) fn push(&mut self, tx: TxId, call: Call<W>) {
        let branch = self.branches.entry(tx).or_insert(Branch::IDLE);
        if branch.is_ending {
            return;
        }
        branch.is_ending = true;
        if matches!(branch.next.replace(call), Some(Call::Prepare(_))) {
            self.prepares.cancel(tx);
        }
        if !branch.is_running {
            self.endings.waiting.insert(tx);
        }
    }

    /// The next call that may begin.
    pub(super) fn pop(&mut self) -> Option<(TxId, Call<W>)> {
        let tx = self.endings.pop(self.max_calls).or_else(|| self.prepares.pop())?;
        let branch = self.branches.get_mut(&tx)?;
        let call = branch.next.take()?;
        branch.is_running = true;
        Some((tx, call))
    }

    /// Handles the return of a prepare. `is_finished` means that it left nothing behind (a no or read-only
    /// vote). Returns whether the vote is still wanted, which it is not if an abort was ordered in the
    /// meantime.
    pub(super) fn prepare_returned(&mut self, tx: TxId, is_finished: bool) -> bool {
        self.prepares.returned(tx);
        let Some(branch) = self.branches.get_mut(&tx) else { return false };
        branch.is_running = false;
        if branch.is_ending {
            self.endings.waiting.insert(tx);
            return false;
        }
        if is_finished {
            self.branches.remove(&tx);
        }
        true
    }

    /// A commit or an abort has succeeded.
    pub(super) fn ended(&mut self, tx: TxId) {
        self.endings.running = self.endings.running.saturating_sub(1);
        self.receipts.remove(&tx);
        // A retry has succeeded, so the resource seems to work again. Retry the next failed call now, instead
        // of on the next tick.
        if self.branches.remove(&tx).is_some_and(|branch| branch.has_failed) {
            self.retry(1);
        }
    }

    /// Handles a failed commit or abort. The call is kept until [`retry`](Self::retry) queues it again.
    pub(super) fn failed(&mut self, tx: TxId, call: Call<W>) {
        self.endings.running = self.endings.running.saturating_sub(1);
        self.branches
            .insert(tx, Branch { next: Some(call), is_running: false, is_ending: true, has_failed: true });
        self.failed.push_back(tx);
    }

    /// Queues up to `most` failed calls again.
    pub(super) fn retry(&mut self, most: usize) {
        self.endings.waiting.extend(self.failed.drain(..most.min(self.failed.len())));
    }
}
