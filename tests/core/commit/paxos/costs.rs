//! The messages and records of a transaction without faults, compared with the paper (Gray and Lamport 2006, section
//! 4.3).
//!
//! In the paper, a resource manager begins a transaction. Its request to the leader (BeginCommit) also serves as its
//! vote where leader and acceptor are one process. Here, an application of the leader begins it. So the paper has
//! BeginCommit and N-1 prepares where this crate has N prepares. Neither the paper's count nor that of two-phase commit
//! includes acknowledgements and forgetting.

use std::collections::BTreeMap;

use quorate::id::NodeId;
use quorate_core::internal::hidden::paxos::Message;

use crate::bench::{Bench, L1, Said};

/// The messages of one commit between processes, without those for forgetting, and the records of acceptors and
/// resource managers until the decision.
fn cost(managers: u64, f: u64, process: impl Fn(NodeId) -> u64, asked_first: u64) -> (u64, u64) {
    let asked_first = usize::try_from(asked_first).expect("few");
    let mut bench = Bench::with(managers, 2 * f + 1, |config| config.initial_acceptors = asked_first);
    let writes = |bench: &Bench| -> usize {
        let who = bench.acceptors().into_iter().chain(bench.managers());
        who.map(|id| bench.node(id).records_written).sum()
    };
    // Runs a first transaction, so that identities and reserved numbers are already written.
    bench.begin(L1);
    bench.deliver_all();
    let (before, written) = (bench.delivered.len(), writes(&bench));
    bench.begin(L1);
    while bench.outcomes(L1).len() < 2 {
        assert!(bench.deliver_one());
    }
    let written = writes(&bench) - written;
    bench.deliver_all();
    let forgets = |message: &Said| matches!(message, Message::Acknowledge { .. } | Message::Forget { .. });
    let counted = bench.delivered[before..]
        .iter()
        .filter(|(from, to, message)| !forgets(message) && process(*from) != process(*to));
    (counted.count() as u64, written as u64)
}

/// Every node is its own process.
fn separate_nodes(id: NodeId) -> u64 {
    id.0
}

/// The first acceptor is in the leader's process.
fn acceptor_at_the_leader(id: NodeId) -> u64 {
    if id.0 == 11 { L1.0 } else { id.0 }
}

/// Acceptor i and resource manager i share a process. The leader shares that of the first ones.
fn colocated(id: NodeId) -> u64 {
    if id == L1 {
        21
    } else if (11..20).contains(&id.0) {
        id.0 + 10
    } else {
        id.0
    }
}

#[test]
fn a_commit_takes_the_messages_that_the_paper_counts() {
    println!("  N  F   apart paper+2   one acceptor at the leader, paper+1   together paper");
    for f in 0..3 {
        for n in f + 1..6 {
            let paper = (n + 1) * (f + 3) - 4; // one acceptor in the leader's process, and BeginCommit counts as a vote
            let paper_together = n * f + 3 * n - 3; // each acceptor in the process of a resource manager
            let (apart, _) = cost(n, f, separate_nodes, f + 1);
            let (at_leader, _) = cost(n, f, acceptor_at_the_leader, f + 1);
            let (together, _) = cost(n, f, colocated, f + 1);
            println!(
                "{n:>3}{f:>3}{apart:>8}{paper:>6}+2{at_leader:>29}{paper:>6}+1{together:>11}{paper_together:>6}"
            );
            assert_eq!(apart, n + n * (f + 1) + (f + 1) + n);
            assert_eq!(apart, paper + 2);
            assert_eq!(at_leader, paper + 1);
            assert_eq!(together, paper_together);
        }
    }
}

#[test]
fn asking_all_acceptors_at_once_costs_more_messages() {
    for f in 0..3 {
        for n in 1..5 {
            let (lean, _) = cost(n, f, separate_nodes, f + 1);
            let (all, _) = cost(n, f, separate_nodes, 2 * f + 1);
            assert_eq!(all - lean, f * (n + 1));
        }
    }
}

#[test]
fn one_acceptor_at_the_leader_costs_as_two_phase_commit() {
    for n in 1..6 {
        // Prepare, vote and decision, as in two-phase commit.
        assert_eq!(cost(n, 0, acceptor_at_the_leader, 1).0, two_phase_commit(n));
        // 3N-1 in the paper, where the first resource manager begins. 3N-3 if the leader is in the same process as
        // well.
        assert_eq!(cost(n, 0, colocated, 1).0, 3 * n - 3);
    }
}

/// The messages of a two-phase commit, without acknowledgements.
fn two_phase_commit(participants: u64) -> u64 {
    use std::sync::Arc;

    use quorate::commit::{Config, Coordinator, Member, Mode, Participant, Vote, coordinator, participant};
    use quorate::id::{ClusterId, RequestId};
    use quorate::machine::{Effect, Input, Machine};
    use quorate::time::Time;

    let config = Arc::new(Config::new(ClusterId(7), (0..=participants).map(NodeId)));
    let member = |me| Member { me: NodeId(me), config: config.clone() };
    let mut coordinator = Coordinator::<u32>::new(member(0)).expect("valid");
    let mut sites: BTreeMap<NodeId, Participant<u32>> = BTreeMap::new();
    for id in 1..=participants {
        sites.insert(NodeId(id), Participant::new(member(id)).expect("valid"));
    }
    let branches = sites.keys().map(|id| (*id, 9)).collect();
    // A single participant would use one-phase commit.
    if participants == 1 {
        return 3;
    }
    let begin = coordinator::Request::Begin { id: RequestId(1), mode: Mode::PresumedAbort, branches };
    let mut at_coordinator = vec![Input::Request(begin)];
    let mut messages = 0;
    while let Some(input) = at_coordinator.pop() {
        let (next, effects) = coordinator.stepped(input, Time::ZERO, &[]);
        coordinator = next;
        for effect in effects {
            let Effect::Send { to, message, .. } = effect else { continue };
            messages += 1;
            let mut inputs = vec![Input::Message { from: NodeId(0), message }];
            while let Some(input) = inputs.pop() {
                let (next, effects) = sites[&to].stepped(input, Time::ZERO, &[]);
                sites.insert(to, next);
                for effect in effects {
                    match effect {
                        Effect::Send { message, .. } => {
                            messages +=
                                u64::from(!matches!(message, quorate::commit::Message::Acknowledge { .. }));
                            at_coordinator.push(Input::Message { from: to, message });
                        }
                        Effect::Notify { notice: participant::Notice::Prepare { tx, .. }, .. } => {
                            let vote = Vote::Yes;
                            inputs.push(Input::Request(participant::Request::Vote { tx, vote }));
                        }
                        _ => {}
                    }
                }
            }
        }
    }
    messages
}

#[test]
fn a_commit_takes_the_records_that_the_paper_counts() {
    for f in 0..3 {
        for n in 1..5 {
            // One record for each vote, and one for all instances at each acceptor that is asked. Each resource
            // manager also records its prepare, which the paper leaves to the database.
            assert_eq!(cost(n, f, separate_nodes, f + 1).1, (n + f + 1) + n);
        }
    }
}
