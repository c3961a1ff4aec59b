//! Replicas whose digests differ: a majority of the voters decides which of them give a backup.

use std::cell::Cell;
use std::time::Duration;

use quorate::id::{ClusterId, NodeId};
use quorate::raft::{self, Index};
use quorate::replicated::{Config, Member, Message, Notice, Replica, Request, StateMachine};
use quorate::testing::Cluster;
use quorate_core::internal::replicated::back_up_unread;

use crate::bench::ID;

const WHILE: Duration = Duration::from_secs(5);

/// A number that the test changes behind the log.
#[derive(Clone, Debug, Default)]
struct Fragile(Cell<u64>);

impl StateMachine for Fragile {
    type Command = ();
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = [u64; 1];

    fn apply(&mut self, _: Index, (): ()) {}
    fn query(&self, (): ()) {}
    fn snapshot(&self) -> [u64; 1] {
        [self.0.get()]
    }
    fn restore(&mut self, number: u64) {
        self.0.set(number);
    }
    fn digest(&self) -> Option<u64> {
        Some(self.0.get())
    }
}

struct Fixture<const N: usize> {
    cluster: Cluster<Replica<Fragile>>,
    /// The first leader comes first.
    nodes: [NodeId; N],
}

impl<const N: usize> Fixture<N> {
    fn new(states: [u64; N]) -> Self {
        Self::at_level(u32::MAX, states)
    }

    fn at_level(level: u32, states: [u64; N]) -> Self {
        let mut nodes: [_; N] = std::array::from_fn(|at| NodeId(at as u64 + 1));
        let mut config = Config::new(raft::Config::new(ClusterId(1), nodes));
        config.max_level = level;
        let mut cluster = Cluster::<Replica<Fragile>>::new(1);
        for me in nodes {
            cluster.add(me, Member { me, config: config.clone().into() });
        }
        cluster.advance(WHILE);
        nodes.sort_by_key(|node| !cluster.machine(*node).raft().is_leader());
        let mut fixture = Self { cluster, nodes };
        fixture.write(states);
        fixture
    }

    fn write(&mut self, states: [u64; N]) {
        for (node, state) in self.nodes.into_iter().zip(states) {
            self.cluster.machine(node).state().0.set(state);
        }
        self.cluster.request(self.nodes[0], Request::Write { id: ID, command: (), number: None });
    }

    /// Lets time pass, and returns which nodes then give a backup. The `older` ones neither send nor receive a dispute.
    fn backups(&mut self, older: &[NodeId]) -> [bool; N] {
        let end = self.cluster.now.after(WHILE);
        while self.cluster.now < end {
            self.cluster.expire_next();
            self.cluster.deliver_except(|from, to, message| {
                is_dispute(message) && (older.contains(&from) || older.contains(&to))
            });
        }
        self.nodes.map(|node| back_up_unread(self.cluster.machine(node), Duration::ZERO).is_ok())
    }

    fn first_leader(&self) -> &Replica<Fragile> {
        self.cluster.machine(self.nodes[0])
    }
}

fn is_dispute(message: &Message) -> bool {
    matches!(message, Message::DisputeDigest { .. } | Message::ReportDigest { .. } | Message::AskComparison)
}

#[test]
fn the_majority_gives_backups_and_no_other_replica() {
    assert_eq!(Fixture::new([1, 0, 0]).backups(&[]), [false, true, true]);
    assert_eq!(Fixture::new([0, 1, 0]).backups(&[]), [true, false, true]);
    assert_eq!(Fixture::new([1, 1, 0, 0, 0]).backups(&[]), [false, false, true, true, true]);
    assert_eq!(Fixture::new([0, 1, 1, 0, 0]).backups(&[]), [true, false, false, true, true]);
    assert_eq!(Fixture::new([0, 1, 2]).backups(&[]), [false; 3]);
}

#[test]
fn a_tie_favours_the_leader_and_comes_to_rest() {
    let mut fixture = Fixture::new([0, 0, 1, 1]);
    assert_eq!(fixture.backups(&[]), [true, true, false, false]);
    let applied = fixture.first_leader().applied();
    fixture.backups(&[]);
    assert_eq!(fixture.first_leader().applied(), applied);
}

#[test]
fn an_outvoted_leader_hands_over_only_to_a_majority() {
    for (states, stays) in [([1, 0, 0], false), ([0, 1, 2], true)] {
        let mut fixture = Fixture::new(states);
        fixture.backups(&[]);
        assert_eq!(fixture.first_leader().raft().is_leader(), stays);
        fixture.cluster.expect_notice(fixture.nodes[0], |notice| matches!(notice, Notice::Diverged { .. }));
    }
}

#[test]
fn beside_an_older_member_the_leader_is_trusted() {
    for older in 0..2 {
        let mut fixture = Fixture::new([1, 0, 0]);
        assert_eq!(fixture.backups(&[fixture.nodes[older]]), [true, false, false]);
        // The dispute is repeated, so it also survives lost messages.
        assert_eq!(fixture.backups(&[]), [false, true, true]);
    }
}

#[test]
fn a_returning_voter_decides_without_another_write() {
    let mut fixture = Fixture::new([0, 0, 0]);
    fixture.cluster.network.partition([fixture.nodes[2]]);
    fixture.backups(&[]);
    fixture.write([1, 0, 0]);
    assert_eq!(fixture.backups(&[])[..2], [true, false]);
    fixture.cluster.network.heal();
    assert_eq!(fixture.backups(&[]), [false, true, true]);
}

#[test]
fn a_majority_needs_no_reply_from_a_former_leader() {
    let mut fixture = Fixture::new([1, 0, 0]);
    let wrong = fixture.nodes[0];
    assert_eq!(fixture.backups(&[wrong]), [true, false, false]);
    fixture.cluster.network.partition([wrong]);
    assert_eq!(fixture.backups(&[wrong])[1..], [true, true]);
}

#[test]
fn a_follower_that_returns_after_the_wrong_leader_has_gone_is_cleared() {
    let mut fixture = Fixture::new([0; 3]);
    fixture.backups(&[]);
    fixture.cluster.network.partition([fixture.nodes[2]]);
    fixture.write([1, 0, 0]);
    fixture.backups(&[]);
    fixture.cluster.network.heal();
    fixture.cluster.network.partition([fixture.nodes[0]]);
    assert_eq!(fixture.backups(&[])[1..], [true, true]);
}

#[test]
fn a_restarted_replica_is_judged_again_without_a_write() {
    for (missed_writes, state) in [(0, 1), (2, 1), (0, 0)] {
        let mut fixture = Fixture::new([0; 3]);
        let [wrong, right, _] = fixture.nodes;
        fixture.backups(&[]);
        fixture.write([1, 0, 0]);
        assert_eq!(fixture.backups(&[]), [false, true, true]);
        fixture.cluster.network.partition([wrong]);
        for _ in 0..missed_writes {
            fixture.cluster.request(right, Request::Write { id: ID, command: (), number: None });
            fixture.backups(&[]);
        }
        fixture.cluster.network.heal();
        fixture.cluster.restart(wrong);
        // The replay hashes only at the first comparison, where the state was still right.
        fixture.backups(&[wrong]);
        fixture.first_leader().state().0.set(state);
        assert_eq!(fixture.backups(&[]), [state == 0, true, true]);

        let before = fixture.cluster.delivered.len();
        fixture.backups(&[]);
        let mut later = fixture.cluster.delivered.iter().skip(before);
        assert!(!later.any(|(.., it)| *it == Message::AskComparison || (state == 0 && is_dispute(it))));
    }
}

/// The leader retains the digest that the replay computes, so a dispute of that digest causes no new comparison.
#[test]
fn a_restarted_follower_asks_for_a_comparison() {
    // Below level 3, a restart forgets the verdict.
    let mut fixture = Fixture::at_level(2, [0, 1, 0]);
    let wrong = fixture.nodes[1];
    fixture.backups(&[]);
    fixture.write([0, 1, 0]);
    fixture.backups(&[]);
    fixture.cluster.restart(wrong);
    assert_eq!(fixture.backups(&[wrong]), [true; 3]);
    fixture.cluster.machine(wrong).state().0.set(1);
    assert_eq!(fixture.backups(&[]), [true, false, true]);
}

#[test]
fn an_earlier_agreement_excuses_no_later_difference() {
    let mut fixture = Fixture::new([0, 0, 1]);
    fixture.backups(&[]);
    let late: Vec<_> = fixture.cluster.delivered.iter().filter(|(.., it)| is_dispute(it)).cloned().collect();
    fixture.write([0, 2, 1]);
    let all = fixture.nodes;
    fixture.backups(&all);
    for (from, to, message) in late {
        fixture.cluster.deliver_to(to, from, message);
    }
    assert!(fixture.cluster.machine(all[1]).status().diverged.is_some());
}

#[test]
fn equal_replicas_dispute_nothing() {
    let mut fixture = Fixture::new([0; 3]);
    assert_eq!(fixture.backups(&[]), [true; 3]);
    assert!(!fixture.cluster.delivered.iter().any(|(.., message)| is_dispute(message)));
}
