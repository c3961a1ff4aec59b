//! Election timeouts: when a node asks for votes.

use std::time::Duration;

use quorate::testing::Random;
use quorate::time::Time;

use crate::messages::{append, pre_vote, pre_vote_reply, vote};
use crate::node::{Node, Queries, RoleKind, member, registered_disk};
use crate::virtual_time::ms;

use super::{defaults, plain};

/// How long the node waits until it begins a new term.
fn time_to_campaign(node: &mut Node) -> Duration {
    let (start, term) = (node.now, node.term());
    while node.term() == term {
        node.wait();
    }
    node.now.since(start)
}

/// etcd: `TestFollowerStartElection`. A node that receives nothing from a leader in time begins a term, votes
/// for itself and asks all others for their votes.
#[test]
fn a_node_without_a_leader_begins_a_term() {
    let mut node = Node::new(member(1, 3, plain));
    node.receive(2, append(1, (0, 0), &[], 0));
    node.sent.clear();
    for term in [2, 3] {
        time_to_campaign(&mut node);
        assert_eq!((node.role(), node.term()), (RoleKind::Candidate, term));
        assert_eq!(node.machine.vote(), Some(node.machine.id()));
        assert_eq!(node.take_sent(), [(2, vote(term, (0, 0))), (3, vote(term, (0, 0)))]);
    }
}

/// etcd: `TestFollowerElectionTimeoutRandomized`. Election timeouts are spread evenly over their range, for
/// followers and for candidates.
#[test]
fn election_timeouts_cover_their_range_evenly() {
    for follows in [true, false] {
        let mut tenths = [0_u32; 10];
        for seed in 0..1000 {
            let mut node = Node::new(member(1, 3, plain));
            node.random = Random::Seeded(seed);
            if follows {
                node.receive(2, append(1, (0, 0), &[], 0));
            } else {
                node.election_timeout();
            }
            let time = time_to_campaign(&mut node);
            assert!((ms(150)..=ms(300)).contains(&time), "{time:?}");
            tenths[usize::try_from((time - ms(150)).as_millis() / 15).unwrap().min(9)] += 1;
        }
        // 100 each on average.
        assert!(tenths.iter().all(|count| (60..=140).contains(count)), "{tenths:?}");
    }
}

/// etcd: `TestFollowersElectionTimeoutNonconflict`. Of five nodes, the first two rarely time out together.
#[test]
fn two_nodes_rarely_time_out_together() {
    let mut conflicts = 0;
    for round in 0..1000_u32 {
        let mut timeouts: Vec<Time> = (1..=5_u32)
            .map(|id| {
                let member = member(id.into(), 5, plain);
                let disk = registered_disk(&member);
                let node = Node::start(member, disk, 0, Time::ZERO, 5 * round + id);
                node.ledger.next_due().expect("a node starts with a timer")
            })
            .collect();
        timeouts.sort_unstable();
        conflicts += u32::from(timeouts[1].since(timeouts[0]) < ms(10));
    }
    assert!(conflicts <= 350, "{conflicts} of 1,000 elections begin with two nodes within 10 ms");
}

/// raft-rs: `test_prevote_with_check_quorum`. A follower that has received nothing from its leader for the
/// shortest election timeout grants pre-votes.
#[test]
fn a_follower_forgets_its_leader_after_the_minimum() {
    for seed in 0..20 {
        let mut node = Node::new(member(1, 3, defaults));
        node.random = Random::Seeded(seed);
        node.receive(2, append(1, (0, 0), &[], 0));
        node.sent.clear();
        node.receive(3, pre_vote(2, (0, 0)));
        node.wait();
        assert_eq!(node.now, Time::ZERO.after(ms(150)));
        node.receive(3, pre_vote(2, (0, 0)));
        assert_eq!(node.take_sent(), [(3, pre_vote_reply(1, false)), (3, pre_vote_reply(2, true))]);
    }
}
