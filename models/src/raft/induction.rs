//! A bounded induction step: runs one more term of Raft, starting from every combination of three small logs.
//!
//! A search from empty disks reaches its bounds before the logs have diverged much. So this world assumes
//! that the safety properties have held for three terms, and checks that a fourth term preserves them. One
//! term is enough because of [`LATER_TERMS_HAVE_COMMITTED`](super::properties::LATER_TERMS_HAVE_COMMITTED): a
//! wrong commit violates it immediately, without waiting for another leader to overwrite the entry.
//!
//! The initial states are all triples of matching logs with at most three entries and three terms, up to
//! renaming of nodes. The invariant is that the last committed entry is on a quorum of disks, and on each disk
//! with an entry of a later term. In each initial state, the longest log prefix that satisfies this invariant
//! is treated as committed. The search then allows one crash, two messages in flight and one entry in each
//! append.
//!
//! This is not a proof. It omits longer logs, more nodes, messages and leaders of earlier terms, duplicates,
//! commands, heartbeats, pre-vote, snapshots and membership changes.

use super::worlds::limits;
use super::{Expect, RaftSpec};
use quorate_check::check::Level;
use quorate_check::world::Limits;

const MAX_ENTRIES: usize = 3;
/// The term of each initial disk, and the latest term of an entry.
const TERM: u64 = 3;

/// A log, represented by the term of each entry.
type Log = Vec<u64>;

/// Each append holds one entry, so that an entry of an old term can be acknowledged without one of the new
/// term, as in figure 8 of the Raft paper.
pub(super) fn world(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec {
        initial_disks: triples().into_iter().flatten().map(|log| (TERM, log)).collect(),
        has_probes: level == Level::Deep,
        expect: Expect { overwrites: true, ..Expect::default() },
        ..RaftSpec::new(3, TERM + 1).without_heartbeats()
    };
    (spec.configured(|config| config.max_append_entries = 1), limits(2, 1, 0, 0))
}

/// The longest log prefix that could have been committed in the past. Its last entry must be on a majority of
/// `disks`, and on every disk that has an entry of a later term.
pub(super) fn longest_committed(disks: &[(u64, Log)]) -> &[u64] {
    let logs = || disks.iter().map(|(_, log)| log);
    let may_be_committed = |prefix: &&[u64]| {
        let holders = logs().filter(|log| log.starts_with(prefix)).count();
        let mut later = logs().filter(|log| log.last() > prefix.last());
        holders > disks.len() / 2 && later.all(|log| log.starts_with(prefix))
    };
    let prefixes = logs().flat_map(|log| (1..=log.len()).map(|length| &log[..length]));
    prefixes.filter(may_be_committed).max_by_key(|prefix| prefix.len()).unwrap_or_default()
}

/// Every combination of three logs that satisfies log matching, up to the renaming of nodes and terms.
fn triples() -> Vec<[Log; 3]> {
    let logs = extensions(&[]);
    let mut triples = Vec::new();
    for a in &logs {
        for b in logs.iter().filter(|b| a <= *b && logs_match(a, b)) {
            for c in logs.iter().filter(|c| b <= *c && logs_match(a, c) && logs_match(b, c)) {
                triples.push([a, b, c].map(Log::clone));
            }
        }
    }
    // Only the order of terms matters, so a triple that skips a term number is equivalent to one that does
    // not. Drop it.
    triples.retain(|triple| {
        let terms = triple.concat();
        terms.iter().all(|term| *term == 1 || terms.contains(&(term - 1)))
    });
    triples
}

/// Every log that begins with `prefix`.
fn extensions(prefix: &[u64]) -> Vec<Log> {
    let mut logs = vec![prefix.to_vec()];
    if prefix.len() < MAX_ENTRIES {
        for term in prefix.last().copied().unwrap_or(1)..=TERM {
            logs.extend(extensions(&[prefix, &[term]].concat()));
        }
    }
    logs
}

/// Whether two logs can coexist. A term has only one leader, so if both logs have entries of a term,
/// everything before those entries must be equal. That implies log matching.
fn logs_match(a: &[u64], b: &[u64]) -> bool {
    a.iter().filter(|term| b.contains(term)).all(|term| {
        let is_earlier = |other: &&u64| *other < term;
        a.iter().take_while(is_earlier).eq(b.iter().take_while(is_earlier))
    })
}
