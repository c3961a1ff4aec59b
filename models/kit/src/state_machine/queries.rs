//! Compares the answers of a state with those of replicas that have restored its snapshots.
//!
//! A world takes states with equal hashes for one state. So it never queries a restored copy that differs only in a cache.

use std::sync::Arc;

use quorate::raft::Index;
use quorate::replicated::StateMachine;

use super::commands::{applied, rebuilt};
use super::determinism::FOLLOWED_DEADLINES;
use super::erased::Ignored;
use super::{Entry, Value};
use crate::hash::fingerprint;

/// A property. Queries whose answers are constant check nothing.
pub(super) const ANSWER_CHANGES: &str = "a command changes the answer to a query";

/// The queries of the user, and what their answers have shown.
#[derive(Clone, Debug, Hash)]
pub(super) struct Queries<Q> {
    list: Ignored<Vec<Q>>,
    has_changed: bool,
    /// The first query with two answers, in words.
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

    /// Follows `entry` and the next deadlines. Before and after each, a further replica restores a snapshot, and all must answer alike.
    pub(super) fn observe<S>(&mut self, before: &S, entry: &Entry<'_, S>, index: Index)
    where
        S: StateMachine<Command: Value, Response: Value, Query = Q, Answer: Value> + Value,
    {
        let mut original = before.clone();
        // The world reports a state that cannot be rebuilt.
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

    /// Notes the first difference. Returns the hashes of the answers of `original`.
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
