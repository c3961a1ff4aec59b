//! Every request of a replica, under every option, while faults outlast its leases, sessions and timeouts.
//!
//! Each node draws its own options at each start. Nodes join between the founders, so that slots change.

// | file | concern |
// |---|---|
// | `options.rs` | the configuration of a node |
// | `requests.rs` | the requests of clients and operators |
// | `faults.rs` | the network, the disks and time |
// | `step.rs` | one step of a node, as the judges see it |
// | `consensus.rs` | judges Raft by its records and messages |
// | `elections.rs` | judges votes, campaigns, timers, and the end of a leadership |
// | `replication.rs` | judges what a leader sends, and when |
// | `reference.rs` | the state and the sessions that follow from a log |
// | `verdicts.rs` | judges each answer and each state by the committed log |
// | `health.rs` | judges the health of each node |
// | `backups.rs` | backups, restores and recoveries from any state |
// | `rest.rs` | the idle state after the last request |
// | `table.rs` | the sessions alone, for many more operations |

mod backups;
mod consensus;
mod elections;
mod faults;
mod health;
pub(super) mod options;
mod reference;
mod replication;
mod requests;
mod rest;
mod step;
mod table;
mod verdicts;

use quorate::id::NodeId;
use quorate_check::simulate::to_usize;

use super::{Entry, Notice, Raft, RaftMessage, Replica, Request, Store, ms, tally};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};
use faults::Fixture;
use requests::Clients;

const NODES: [NodeId; 5] = [NodeId(1), NodeId(2), NodeId(3), NodeId(4), NodeId(5)];
const ROUNDS: u32 = 300;
/// For how many rounds of 100 ms a cluster may heal.
const HEALING_ROUNDS: u32 = 300;
const ROUNDS_PER_BACKUP: u32 = 100;

pub(super) const ANSWERS: Generator = Generator {
    claim: "every answer follows from the committed log, and the cluster comes to rest",
    must_reach: &[backups::RESTORED, backups::RECOVERED],
    run,
};

pub(super) const SESSIONS: Generator =
    Generator { claim: "sessions equal the reference across snapshots", must_reach: &[], run: table::run };

fn run(run: &mut Run) {
    let mut fixture = Fixture::new(run.dice());
    let mut clients = Clients::new(run.dice());
    for round in 1..=ROUNDS {
        run.count_events(1);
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
        if round.is_multiple_of(ROUNDS_PER_BACKUP) {
            backups::check(&fixture, run);
        }
    }

    // Each member serves its clients again, and no request stays unanswered.
    fixture.heal();
    let has_recovered = (0..HEALING_ROUNDS).any(|_| {
        fixture.run_for(ms(100));
        clients.are_served(&mut fixture)
    });
    assert!(has_recovered, "the cluster must recover");
    rest::await_rest(&mut fixture);
}
