//! Which call of one resource begins next.

use quorate::commit::{Nodes, TxId};
use quorate::id::NodeId;
use quorate::internal::commit::Call;

use crate::generated::commit::hosted::resources::Work;

/// The coordinator and the participants of a transaction.
type Class = (NodeId, Nodes);

#[derive(Debug, Default)]
struct Branch {
    class: Option<Class>,
    /// The prepare, until it begins.
    prepare: Option<Call<Work>>,
    is_preparing: bool,
    /// The commit or the abort, until it has succeeded.
    ending: Option<Call<Work>>,
    is_ending: bool,
    has_failed: bool,
    /// Whether the failed ending waits for its retry.
    is_paused: bool,
    receipt: Option<String>,
}

#[derive(Debug)]
pub(super) struct Calls {
    /// In the order of their arrival, or of their last failure.
    branches: Vec<(TxId, Branch)>,
    /// The classes whose prepares wait, in the order of their turns.
    turns: Vec<Class>,
    max_calls: usize,
    max_prepares: usize,
    share: usize,
}

impl Calls {
    pub(super) fn new(max_calls: usize, concurrency: Option<usize>, in_doubt: Vec<TxId>) -> Self {
        let max_prepares = concurrency.map_or(max_calls, |limit| limit.clamp(1, max_calls));
        let share = match concurrency {
            None => (3 * max_prepares).div_ceil(4),
            Some(_) => (3 * max_prepares / 4).max(1),
        };
        let branches = in_doubt.into_iter().map(|tx| (tx, Branch::default())).collect();
        Self { branches, turns: Vec::new(), max_calls, max_prepares, share }
    }

    pub(super) fn knows(&self, tx: TxId) -> bool {
        self.branches.iter().any(|(known, _)| *known == tx)
    }

    pub(super) const fn is_idle(&self) -> bool {
        self.branches.is_empty()
    }

    pub(super) fn has_waiting_classes(&self) -> bool {
        self.turns.len() > 1
    }

    pub(super) fn prepare(&mut self, tx: TxId, work: Work, participants: Nodes) {
        if self.knows(tx) {
            return;
        }
        let class = (tx.coordinator, participants);
        if !self.turns.contains(&class) {
            self.turns.push(class.clone());
        }
        let branch = self.branch(tx);
        branch.class = Some(class);
        branch.prepare = Some(Call::Prepare(work.into()));
    }

    pub(super) fn end(&mut self, tx: TxId, call: Call<Work>) {
        let branch = self.branch(tx);
        branch.prepare = None;
        branch.ending.get_or_insert(call);
    }

    /// Returns whether the vote is wanted.
    pub(super) fn prepare_returned(
        &mut self,
        tx: TxId,
        has_left_nothing: bool,
        receipt: Option<String>,
    ) -> bool {
        let branch = self.branch(tx);
        branch.is_preparing = false;
        if branch.ending.is_some() {
            return false;
        }
        branch.receipt = receipt;
        if has_left_nothing {
            self.remove(tx);
        }
        true
    }

    pub(super) fn ending_returned(&mut self, tx: TxId, has_succeeded: bool) {
        let branch = self.remove(tx);
        if !has_succeeded {
            self.branches
                .push((tx, Branch { is_ending: false, has_failed: true, is_paused: true, ..branch }));
        } else if branch.has_failed {
            self.retry(1);
        }
    }

    pub(super) fn retry(&mut self, most: usize) {
        let paused = self.branches.iter_mut().filter(|(_, it)| it.is_paused);
        paused.take(most).for_each(|(_, it)| it.is_paused = false);
    }

    /// Begins the next call. Returns it with its receipt, if the prepare was of this start.
    pub(super) fn next(&mut self) -> Option<(TxId, Call<Work>, Option<String>)> {
        let is_due = |it: &Branch| it.ending.is_some() && !it.is_ending && !it.is_paused && !it.is_preparing;
        let oldest = self.branches.iter().filter(|(_, it)| is_due(it)).map(|(tx, _)| *tx).min();
        if let Some(tx) = oldest.filter(|_| self.count(|it| it.is_ending) < self.max_calls) {
            let branch = self.branch(tx);
            branch.is_ending = true;
            return Some((tx, branch.ending.clone()?, branch.receipt.clone()));
        }
        let mut turns = self.turns.clone();
        turns.retain(|class| self.first_waiting(class).is_some());
        self.turns = turns;
        let running = |class: &Class| self.count(|it| it.is_preparing && it.class.as_ref() == Some(class));
        let turn = self.turns.iter().position(|class| running(class) < self.share)?;
        if self.count(|it| it.is_preparing) >= self.max_prepares {
            return None;
        }
        let class = self.turns.remove(turn);
        let tx = self.first_waiting(&class)?;
        self.turns.push(class);
        let branch = self.branch(tx);
        branch.is_preparing = true;
        Some((tx, branch.prepare.take()?, None))
    }

    fn first_waiting(&self, class: &Class) -> Option<TxId> {
        let waits = |it: &Branch| it.prepare.is_some() && it.class.as_ref() == Some(class);
        self.branches.iter().find(|(_, it)| waits(it)).map(|(tx, _)| *tx)
    }

    fn count(&self, wanted: impl Fn(&Branch) -> bool) -> usize {
        self.branches.iter().filter(|(_, it)| wanted(it)).count()
    }

    fn branch(&mut self, tx: TxId) -> &mut Branch {
        if !self.knows(tx) {
            self.branches.push((tx, Branch::default()));
        }
        &mut self.branches.iter_mut().find(|(known, _)| *known == tx).unwrap().1
    }

    fn remove(&mut self, tx: TxId) -> Branch {
        let at = self.branches.iter().position(|(known, _)| *known == tx).expect("a running call");
        self.branches.remove(at).1
    }
}
