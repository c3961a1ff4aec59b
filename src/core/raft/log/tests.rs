use alloc::vec;

use proptest::prelude::*;

use super::*;
use crate::id::{ClusterId, NodeId};

impl<C: Payload> Log<C> {
    /// Divides the cached entries into different runs: a run ends after each entry whose bit in `cuts` is
    /// set.
    fn recut(&mut self, cuts: u64) {
        let cached: Vec<_> = self.cached().map(|(index, entry)| (index, entry.clone())).collect();
        let is_cut = |index: &Index| cuts.rotate_right(u32::try_from(index.0 % 64).unwrap()) & 1 == 1;
        self.runs.clear();
        (self.cached, self.cached_bytes) = (0, 0);
        for run in cached.chunk_by(|(index, _), _| !is_cut(index)) {
            let before = Index(run[0].0.0 - 1);
            self.push_run(CachedRun::new(before, run.iter().map(|(_, entry)| entry.clone()).collect()));
        }
    }
}

fn config(cached: usize) -> Config {
    let mut config = Config::new(ClusterId(1), [NodeId(0)]);
    config.max_cached_entries = cached;
    config
}

fn entry(term: u64, bytes: usize) -> Entry<Vec<u8>> {
    Entry { term: Term(term), payload: EntryPayload::Command(vec![0; bytes]) }
}

fn log(terms: &[u64], cached: usize) -> Log<Vec<u8>> {
    let mut log = Log::new();
    for term in terms {
        log.push(Run::one(entry(*term, 1)));
        log.evict(&config(cached));
    }
    log
}

#[test]
fn terms_are_the_same_whatever_was_evicted() {
    let terms = [1, 1, 2, 2, 2, 5, 5, 7];
    for (cached, cuts) in (1..=8).flat_map(|cached| [0, 0b1010_0100, u64::MAX].map(|cuts| (cached, cuts))) {
        let mut log = log(&terms, cached);
        log.recut(cuts);
        log.check().unwrap();
        for (at, term) in terms.iter().enumerate() {
            assert_eq!(log.term_at(Index(at as u64 + 1)), Some(Term(*term)), "cached {cached}");
        }
        assert_eq!(log.term_at(Index(9)), None);
        assert_eq!(log.last(), Position { term: Term(7), index: Index(8) });
        for index in 0..=9_usize {
            for term in 0..=8 {
                let expected = (1..=index.min(8)).rev().find(|i| terms[*i - 1] <= term).unwrap_or(0);
                let found = log.find_conflict_by_term(Index(index as u64), Term(term));
                assert_eq!(found.index, Index(expected as u64), "cached {cached}, at {index}, term {term}");
                assert_eq!(Some(found.term), log.term_at(found.index));
            }
        }
    }
}

#[test]
fn truncating_evicted_entries_removes_their_terms() {
    let mut log = log(&[1, 1, 2, 2, 3], 1);
    log.truncate(Index(3));
    assert_eq!(log.last(), Position { term: Term(1), index: Index(2) });
    log.push(Run::one(entry(9, 0)));
    assert_eq!(log.term_at(Index(3)), Some(Term(9)));
    log.check().unwrap();
}

#[test]
fn a_full_cache_is_evicted_down_to_three_quarters() {
    let mut log = Log::new();
    let lengths = (1..=20).map(|length| {
        log.push(Run::one(entry(1, 1)));
        log.evict(&config(8));
        (length, log.cached().count())
    });
    let lengths: Vec<_> = lengths.filter(|(length, _)| *length >= 7).map(|(_, cached)| cached).collect();
    assert_eq!(lengths, [7, 8, 6, 7, 8, 6, 7, 8, 6, 7, 8, 6, 7, 8]);
}

#[test]
fn a_batch_shares_a_run_that_fits_and_copies_a_part() {
    let mut log = Log::new();
    let run: Entries<Vec<u8>> = [entry(1, 1), entry(1, 1)].into_iter().collect();
    log.push(Run::one(entry(1, 1)));
    log.push(run.clone());
    let batch = |from, upto| log.batch(Index(from), Index(upto), &config(9)).entries;
    assert_eq!(batch(2, 3).as_ptr(), run.as_ptr());
    assert_eq!((batch(1, 3).len(), batch(2, 2).len(), batch(4, 9).len()), (3, 1, 0));
}

/// An operation that the tests apply to a log.
#[derive(Clone, Debug)]
enum Change {
    /// Appends entries with these sizes in bytes, each in the same term as the one before it or in the next
    /// term.
    Push(Vec<(bool, usize)>),
    Truncate(u64),
    Evict,
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        4 => prop::collection::vec((prop::bool::weighted(0.2), 0..4_usize), 0..6).prop_map(Change::Push),
        1 => (1..9_u64).prop_map(Change::Truncate),
        2 => Just(Change::Evict),
    ]
}

proptest! {
    /// How the entries are divided into runs must not affect the result of any operation.
    #[test]
    fn a_log_behaves_alike_however_it_is_cut(
        changes in prop::collection::vec((change(), any::<u64>()), 0..20),
        limits in (1..9_usize, 1..9_usize, 1..5_usize, 1..5_usize),
    ) {
        let mut config = config(limits.0);
        (config.max_cached_bytes, config.max_append_entries, config.max_append_bytes) =
            (limits.1, limits.2, limits.3);
        let (mut one, mut other) = (Log::new(), Log::new());
        for (change, cuts) in changes {
            other.recut(cuts);
            for log in [&mut one, &mut other] {
                match &change {
                    Change::Push(entries) => {
                        let mut term = log.last().term.0.max(1);
                        let entries = entries.iter().map(|(is_new, bytes)| {
                            term += u64::from(*is_new);
                            entry(term, *bytes)
                        });
                        log.push(entries.collect());
                    }
                    Change::Truncate(back) => log.truncate(Index((log.last().index.0 + 1).saturating_sub(*back).max(1))),
                    Change::Evict => log.evict(&config),
                }
                prop_assert_eq!(log.check(), Ok(()));
            }
            prop_assert_eq!(&one, &other);
            let last = one.last().index.0;
            for (from, upto) in (0..=last + 1).flat_map(|from| (from..=last + 1).map(move |upto| (from, upto))) {
                let (from, upto) = (Index(from), Index(upto));
                prop_assert_eq!(one.cached_bytes(from, upto), other.cached_bytes(from, upto));
                let (a, b) = (one.batch(from, upto, &config), other.batch(from, upto, &config));
                prop_assert_eq!((a.entries, a.bytes), (b.entries, b.bytes));
            }
        }
    }
}

#[cfg(feature = "arbitrary")]
proptest! {
    /// `Log`'s equality ignores the division into runs, which is only sound if a node's behaviour does too.
    #[test]
    fn a_node_behaves_alike_however_its_log_is_cut(
        bytes in prop::collection::vec(any::<u8>(), 0..2_000),
        cuts in any::<u64>(),
    ) {
        use crate::machine::Machine as _;
        use crate::raft::Raft;
        use crate::time::Time;
        use arbitrary::{Arbitrary as _, Unstructured};

        let mut u = Unstructured::new(&bytes);
        let Ok(mut one) = Raft::<Vec<u8>>::arbitrary(&mut u) else { return Ok(()) };
        let mut other = one.clone();
        while !u.is_empty() && let Ok(input) = one.arbitrary_input(&mut u) {
            other.log.recut(cuts);
            let (next, effects) = one.stepped(input.clone(), Time::ZERO, &[]);
            let (same, expected) = other.stepped(input, Time::ZERO, &[]);
            prop_assert_eq!(effects, expected);
            prop_assert_eq!(&next, &same);
            (one, other) = (next, same);
        }
    }
}

#[cfg(feature = "serde")]
#[test]
fn the_addresses_of_members_count_against_an_append() {
    let mut members = serde_json::to_value(Membership::of_voters(&[NodeId(0)])).unwrap();
    members[0]["address"] = serde_json::json!(vec![b'a'; 250]);
    let members = EntryPayload::Members(serde_json::from_value(members).unwrap());
    let entries = vec![Entry::<Vec<u8>> { term: Term(1), payload: members }; 5];
    let mut config = config(10);
    config.max_append_bytes = 500;
    assert_eq!(fitting(&entries, &config), (2, 0));
}
