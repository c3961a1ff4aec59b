//! Every request of a replica, under every option, while faults outlast its leases, sessions and timeouts.
//!
//! Each node draws its own options at each start. Nodes join between the founders, so that slots change.

// | file | concern |
// |---|---|
// | `options.rs` | the configuration of a node |
// | `requests.rs` | the requests of clients and operators |
// | `faults.rs` | the network, the disks and time |
// | `consensus.rs` | judges Raft by its records and messages |
// | `reference.rs` | the state and the sessions that follow from a log |
// | `verdicts.rs` | judges each answer and each state by the committed log |
// | `tally.rs` | the state machine |
// | `table.rs` | the sessions alone, for many more operations |

mod consensus;
mod faults;
mod options;
mod reference;
mod requests;
#[cfg(feature = "check")]
mod table;
mod tally;
mod verdicts;

use std::time::Duration;

use oorandom::Rand64;
use quorate::id::NodeId;
use quorate::replicated;

use crate::tier;
use faults::Fixture;
use requests::Clients;
use tally::{Command, Summary, Tally};

type Replica = replicated::Replica<Tally>;
type Request = replicated::Request<Command, ()>;
type Notice = replicated::Notice<String, Summary>;
type Raft = quorate::raft::Raft<replicated::Operation>;
type Entry = quorate::raft::Entry<replicated::Operation>;

const NODES: [NodeId; 5] = [NodeId(1), NodeId(2), NodeId(3), NodeId(4), NodeId(5)];
/// A twentieth of the seeds would miss most pairs of options.
const SEEDS: u32 = if tier::IS_DEEP { 100 } else { 12 };
const ROUNDS: u32 = 300;
const HEALING_ROUNDS: u32 = 300;

#[test]
fn every_answer_follows_from_the_committed_log() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        run(seed);
    }
}

fn run(seed: u32) {
    let mut fixture = Fixture::new(seed);
    let mut clients = Clients::new(seed);
    for _ in 0..ROUNDS {
        if let Some(victim) = fixture.next_victim() {
            // The first write opens the node's session. The fault then strikes the second one in flight.
            clients.write(&mut fixture, victim);
            fixture.run_for(ms(30));
            fixture.disturb(victim);
            clients.write(&mut fixture, victim);
        }
        clients.act(&mut fixture);
        let pause = fixture.dice.pick(&[0, 1, 3, 10, 30, 80]);
        fixture.run_for(ms(pause));
    }

    // Each member serves its clients again, and no request stays unanswered.
    fixture.heal();
    for _ in 0..HEALING_ROUNDS {
        fixture.run_for(ms(100));
        if clients.are_served(&mut fixture) {
            return;
        }
    }
    panic!("the cluster does not recover");
}

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn to_usize(number: u64) -> usize {
    number.try_into().unwrap()
}

pub struct Dice(Rand64);

impl Dice {
    fn new(seed: u32) -> Self {
        Self(Rand64::new(seed.into()))
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.0.rand_range(0..limit)
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[to_usize(self.below(choices.len() as u64))].clone()
    }

    /// One of the last `count` choices.
    fn recent<T: Clone>(&mut self, choices: &[T], count: usize) -> Option<T> {
        choices.rchunks(count).next().map(|last| self.pick(last))
    }
}
