//! Random events and faults: each transaction has one outcome, and all of them end.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::commit::{Mode, Outcome, Vote, coordinator::Request};
use quorate::either::Either;
use quorate::id::{NodeId, RequestId};

use crate::bench::{Bench, C};

const PARTICIPANTS: [NodeId; 3] = [NodeId(2), NodeId(3), NodeId(4)];

#[test]
fn each_transaction_has_one_outcome_and_leaves_nothing_behind() {
    let mut commits = 0;
    for seed in 0..crate::tier::cases(500) {
        println!("seed {seed}");
        let mut bench = Bench::with(3, |config| (config.max_tombstones, config.journal_slack) = (3, 2));
        bench.reseed(seed);
        for _ in 0..15 {
            let mode = [Mode::PresumedAbort, Mode::PresumedCommit, Mode::PresumedNothing][bench.choose(3)];
            let branches = PARTICIPANTS[bench.choose(3)..].iter().map(|id| (*id, 1)).collect();
            bench.request(C, Either::Left(Request::Begin { id: RequestId(0), mode, branches }));
            let vote = [Some(Vote::Yes), Some(Vote::No), Some(Vote::ReadOnly), None][bench.choose(4)];
            let id = PARTICIPANTS[bench.choose(3)];
            bench.votes(id, vote);
            bench.random_events(10);
        }
        bench.heal();
        for id in PARTICIPANTS {
            bench.votes(id, Vote::Yes);
            bench.restart(id);
        }
        bench.advance(Duration::from_secs(600));
        let mut outcomes = BTreeMap::new();
        let told = PARTICIPANTS.iter().flat_map(|id| bench.outcomes_at(*id)).copied();
        for (tx, outcome) in told.chain(bench.outcomes()) {
            assert_eq!(*outcomes.entry(tx).or_insert(outcome), outcome, "{tx} has two outcomes");
        }
        commits += outcomes.values().filter(|outcome| **outcome == Outcome::Commit).count();
        assert!(PARTICIPANTS.iter().all(|id| bench.participant(*id).in_flight() == 0));
        assert_eq!(bench.coordinator().in_flight(), 0);
    }
    assert!(commits > crate::tier::cases(500) as usize, "{commits} transactions are committed");
}
