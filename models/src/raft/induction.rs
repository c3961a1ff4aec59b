//! A bounded step of induction: one term of Raft, from every small set of three disks.
//!
//! A search from empty disks ends before the logs have diverged much. So this world assumes the safety properties for three terms,
//! and checks that a fourth preserves them. [`LATER_TERMS_HAVE_COMMITTED`](super::properties::LATER_TERMS_HAVE_COMMITTED) makes
//! one term enough: a wrong commit violates it at once, before another leader overwrites the entry.

use super::worlds::limits;
use super::{Expect, RaftSpec};
use quorate_check::check::Level;
use quorate_check::world::Limits;

const MAX_ENTRIES: usize = 3;
/// The term of each initial disk, and the latest term of an entry.
const TERM: u64 = 3;

/// The term of each entry.
type Log = Vec<u64>;

/// An append has one entry, so that an entry of an old term is acknowledged without one of the new term.
pub(super) fn world(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec {
        initial_disks: triples().into_iter().flatten().map(|log| (TERM, log)).collect(),
        has_probes: level == Level::Deep,
        expect: Expect { overwrites: true, ..Expect::default() },
        ..RaftSpec::new(3, TERM + 1).without_heartbeats()
    };
    (spec.configured(|config| config.max_append_entries = 1), limits(2, 1, 0, 0))
}

/// The longest prefix that may be committed: its last entry is on a majority of `disks`, and on each one with a later entry.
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

/// Every three matching logs, up to the renaming of nodes and terms.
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
    // Only the order of terms matters, so a triple that skips a term repeats another one.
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

/// A term has one leader, so its entries follow the same prefix in each log. That implies log matching.
fn logs_match(a: &[u64], b: &[u64]) -> bool {
    a.iter().filter(|term| b.contains(term)).all(|term| {
        let is_earlier = |other: &&u64| *other < term;
        a.iter().take_while(is_earlier).eq(b.iter().take_while(is_earlier))
    })
}
