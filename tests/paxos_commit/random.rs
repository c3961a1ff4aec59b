//! Random events and faults: each transaction has one outcome, and all of them end.

use std::time::Duration;

use quorate::commit::{Outcome, Vote, paxos::leader::Request};
use quorate::either::Either;
use quorate::id::RequestId;

use crate::bench::{Bench, L1, L2, R};

#[test]
fn each_transaction_has_one_outcome_and_leaves_nothing_behind() {
    let mut commits = 0;
    for seed in 0..crate::tier::cases(300) {
        println!("seed {seed}");
        let mut bench = Bench::with(3, 3, |config| config.initial_acceptors = 2);
        bench.reseed(seed);
        for _ in 0..12 {
            let leader = [L1, L2][bench.choose(2)];
            let branches = R[bench.choose(3)..].iter().map(|id| (*id, 1)).collect();
            bench.request(leader, Either::Right(Request::Begin { id: RequestId(0), branches }));
            let vote = [Some(Vote::Yes), Some(Vote::No), Some(Vote::ReadOnly), None][bench.choose(4)];
            let id = R[bench.choose(3)];
            bench.votes(id, vote);
            bench.random_events(15);
        }
        bench.heal();
        for id in R {
            bench.votes(id, Vote::Yes);
            bench.restart(id);
        }
        bench.advance(Duration::from_secs(600));
        for (tx, outcomes) in bench.all_outcomes() {
            assert_eq!(outcomes.len(), 1, "{tx} has two outcomes");
            commits += usize::from(outcomes.contains(&Outcome::Commit));
        }
        assert!(bench.is_idle());
    }
    assert!(commits > crate::tier::cases(300) as usize, "{commits} transactions are committed");
}
