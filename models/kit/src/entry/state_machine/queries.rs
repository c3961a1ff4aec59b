//! Compares the answers of a state with those of replicas that have restored its snapshots.
//!
//! The search treats states with equal hashes as the same state. By itself it would therefore never query a
//! restored copy that differs only in a cache that `Hash` ignores.

use std::sync::Arc;

use quorate::raft::Index;
use quorate::replicated::StateMachine;

use super::commands::{applied, rebuilt};
use super::determinism::FOLLOWED_DEADLINES;
use super::erased::Ignored;
use super::{Entry, Value};
use crate::hash::fingerprint;

/// A `sometimes` property. If the answers never change, comparing them proves nothing.
pub(super) const ANSWER_CHANGES: &str = "a command changes the answer to a query";

/// Whether the answers of `S` can differ at all. A state machine without queries has an `Answer` such as
/// `()`, and so cannot be asked to reach [`ANSWER_CHANGES`].
pub(super) const fn has_answers<S: StateMachine>() -> bool {
    size_of::<S::Answer>() > 0
}

/// The user's queries, and what we have found by comparing their answers.
#[derive(Clone, Debug, Hash)]
pub(super) struct Queries<Q> {
    list: Ignored<Vec<Q>>,
    has_changed: bool,
    /// A description of the first query that two replicas answered differently.
    difference: Option<String>,
}

impl<Q: Value> Queries<Q> {
    pub(super) fn new(list: Vec<Q>) -> Self {
        Self { list: Ignored(Arc::new(list)), has_changed: false, difference: None }
    }

    pub(super) const fn agree(&self) -> bool {
        self.difference.is_none()
    }

    /// Whether an entry, or a deadline after it, has changed an answer.
    pub(super) const fn has_changed(&self) -> bool {
        self.has_changed
    }

    /// Applies `entry` to a copy of `before`, and then advances it through its next deadlines. Before the
    /// entry and after each of these steps, we restore one more replica from a snapshot. All replicas so far
    /// must answer every query like the original.
    pub(super) fn observe<S>(&mut self, before: &S, entry: &Entry<'_, S>, index: Index)
    where
        S: StateMachine<Command: Value, Response: Value, Query = Q, Answer: Value> + Value,
    {
        let mut original = before.clone();
        // If the state cannot be rebuilt, go on without that replica. The search reports the broken snapshot
        // separately.
        let mut restored = Vec::from_iter(rebuilt(before));
        let first_answers = self.compare(&original, &restored, "before the last entry");
        let mut follow = |original: &mut S, entry: &Entry<'_, S>, moment: &str| {
            applied(original, entry);
            for replica in &mut restored {
                applied(replica, entry);
            }
            restored.extend(rebuilt(original));
            self.has_changed |= self.compare(original, &restored, moment) != first_answers;
        };
        follow(&mut original, entry, "after the last entry");
        for number in 1..=FOLLOWED_DEADLINES {
            let Some(elapsed) = original.next_deadline() else { break };
            let advance = Entry::Advance { index: Index(index.0 + number), elapsed };
            follow(&mut original, &advance, "after a later deadline");
        }
    }

    /// Runs every query on `original` and on the `restored` replicas, and records the first difference.
    /// Returns the hashes of the answers of `original`.
    fn compare<S>(&mut self, original: &S, restored: &[S], moment: &str) -> Vec<u64>
    where
        S: StateMachine<Query = Q, Answer: Value>,
    {
        let mut hashes = Vec::new();
        for query in self.list.iter() {
            let answer = original.query(query.clone());
            let hash = fingerprint(&answer);
            let mut others = restored.iter().map(|replica| replica.query(query.clone()));
            if let Some(other) = others.find(|other| fingerprint(other) != hash) {
                self.difference.get_or_insert_with(|| {
                    format!(
                        "{moment}, the answer to {query:?} is {answer:?}, but {other:?} at a restored replica"
                    )
                });
            }
            hashes.push(hash);
        }
        hashes
    }
}
