//! Elections in a cluster: which node becomes leader, and which terms and logs the others have.

use std::time::Duration;

use crate::cluster::{Cluster, n};
use crate::messages::is_append;
use crate::node::Queries;
use crate::node::RoleKind::{Candidate, Follower, Leader, PreCandidate};
use crate::virtual_time::Simulation;

use super::{Configure, defaults, only_check_quorum, only_pre_vote, plain};

/// etcd: `TestLeaderElection`. A candidate wins if it reaches a majority, and not otherwise.
#[test]
fn a_candidate_wins_if_it_reaches_a_majority() {
    let cases: [(u64, &[u64], bool); 5] =
        [(3, &[], true), (3, &[3], true), (3, &[2, 3], false), (4, &[2, 3], false), (5, &[2, 3], true)];
    // A candidate that cannot win begins a term only without pre-vote.
    for (configure, lost) in [(plain as Configure, (Candidate, 1)), (only_pre_vote, (PreCandidate, 0))] {
        for (size, unreachable, wins) in cases {
            let mut cluster = Cluster::with(size, configure);
            cluster.network.cut_off = unreachable.iter().copied().map(n).collect();
            cluster.campaign(1);
            let expected = if wins { (Leader, 1) } else { lost };
            let node = cluster.node(1);
            assert_eq!((node.role(), node.term()), expected, "{size} nodes without {unreachable:?}");
        }
    }
}

/// etcd: `testdata/campaign.txt`. The first election commits the leader's first entry at every node.
#[test]
fn an_election_commits_the_leaders_first_entry() {
    for configure in [plain as Configure, defaults] {
        let mut cluster = Cluster::with(3, configure);
        cluster.campaign(1);
        assert_eq!(cluster.roles(), [Leader, Follower, Follower]);
        for node in cluster.nodes.values() {
            assert_eq!(node.committed(), [(1, 1)]);
        }
    }
}

/// etcd: `TestLeaderCycle`. Without pre-vote and quorum check, any node can replace the leader in a new term.
#[test]
fn each_node_can_lead_in_turn() {
    let mut cluster = Cluster::with(3, plain);
    for id in 1..=3 {
        cluster.campaign(id);
        assert_eq!((cluster.leaders(), cluster.current_terms()), (vec![id], vec![id; 3]));
    }
}

/// etcd: `TestLeaderElectionOverwriteNewerLogs`. An entry that no majority holds can be replaced, even by a
/// leader whose own last entry is older.
#[test]
fn an_uncommitted_entry_can_lose_to_an_older_log() {
    for configure in [plain as Configure, only_pre_vote, defaults] {
        // Node 3 led term 2, but only its own log has an entry of that term.
        let (older, voter) = ((1, Some(1), &[1][..]), (2, Some(3), &[][..]));
        let pasts = [older, older, (2, Some(3), &[2]), voter, voter];
        let mut cluster = Cluster::restarted(0, &pasts, configure);
        cluster.campaign(1);
        assert_eq!((cluster.leaders(), cluster.node(1).term()), (vec![], 2), "it learns of the term");
        cluster.campaign(1);
        assert_eq!((cluster.leaders(), cluster.logs()), (vec![1], vec![vec![1, 3]; 5]));
    }
}

/// etcd: `TestDuelingCandidates`. Without pre-vote, a candidate with a shorter log deposes the leader but does not win.
#[test]
fn a_candidate_that_is_behind_only_deposes_the_leader() {
    let mut cluster = Cluster::with(3, plain);
    cluster.network.cut_off = vec![n(3)];
    cluster.campaign(1);
    cluster.campaign(3);
    assert_eq!(cluster.roles(), [Leader, Follower, Candidate]);
    cluster.network.cut_off.clear();
    cluster.campaign(3);
    assert_eq!((cluster.leaders(), cluster.current_terms()), (vec![], vec![2; 3]));
    assert_eq!(cluster.logs(), [vec![1], vec![1], vec![]]);
}

/// etcd: `TestCandidateConcede`. A candidate that was cut off follows the leader of its term once it receives
/// a heartbeat.
#[test]
fn a_candidate_concedes_to_the_leader_of_its_term() {
    let mut cluster = Cluster::with(3, plain);
    cluster.network.cut_off = vec![n(1)];
    cluster.campaign(1);
    cluster.campaign(3);
    assert_eq!(cluster.roles(), [Candidate, Follower, Leader]);
    cluster.network.cut_off.clear();
    cluster.heartbeat_round(3);
    cluster.replicate(3, &[7]);
    assert_eq!((cluster.leaders(), cluster.current_terms()), (vec![3], vec![1; 3]));
    assert_eq!(cluster.applied(1), [7]);
}

/// etcd: `TestCandidateResetTermMsgHeartbeat`. A candidate whose term is behind adopts the term of the leader
/// from a heartbeat.
#[test]
fn a_candidate_that_was_cut_off_adopts_a_later_term() {
    let mut cluster = Cluster::with(3, plain);
    cluster.campaign(1);
    cluster.network.cut_off = vec![n(3)];
    cluster.campaign(2);
    cluster.campaign(1);
    cluster.campaign(3);
    assert_eq!((cluster.node(3).role(), cluster.current_terms()), (Candidate, vec![3, 3, 2]));
    cluster.network.cut_off.clear();
    cluster.heartbeat_round(1);
    assert_eq!((cluster.roles(), cluster.current_terms()), (vec![Leader, Follower, Follower], vec![3; 3]));
}

/// etcd: `TestLeaderElectionWithCheckQuorum`. Followers that lost their leader elect another, which the old
/// leader then follows.
#[test]
fn followers_that_lost_their_leader_replace_it() {
    // Without pre-vote, node 2 has voted for itself in the term of the first campaign.
    for (configure, campaigns) in [(defaults as Configure, 1), (only_check_quorum, 2)] {
        let mut cluster = Cluster::with(3, configure);
        cluster.campaign(1);
        cluster.election_timeout(2);
        cluster.network.clear();
        for _ in 0..campaigns {
            cluster.campaign(3);
        }
        assert_eq!(cluster.roles(), [Follower, Follower, Leader]);
    }
}

/// etcd: `TestFreeStuckCandidateWithCheckQuorum`. A leader steps down when a candidate that is ahead in terms
/// replies to it, so that the next election includes that candidate.
#[test]
fn a_candidate_that_is_ahead_in_terms_rejoins() {
    let mut cluster = Cluster::with(3, only_check_quorum);
    cluster.campaign(1);
    cluster.network.cut_off = vec![n(3)];
    cluster.campaign(3);
    cluster.campaign(3);
    assert_eq!((cluster.node(3).role(), cluster.current_terms()), (Candidate, vec![1, 1, 3]));
    cluster.network.cut_off.clear();
    cluster.heartbeat_round(1);
    assert_eq!((cluster.node(1).role(), cluster.node(1).term()), (Follower, 3));
    cluster.campaign(3);
    assert_eq!((cluster.leaders(), cluster.current_terms()), (vec![3], vec![4; 3]));
}

/// etcd: `TestNodeWithSmallerTermCanCompleteElection`. Two nodes with different terms and pre-vote elect the
/// one with the longer log, whichever of them asks first.
#[test]
fn nodes_with_different_terms_elect_a_leader() {
    for configure in [only_pre_vote as Configure, defaults] {
        for first in [1, 3] {
            let pasts: [(u64, Option<u64>, &[u64]); 3] =
                [(3, Some(2), &[1, 3]), (3, Some(2), &[1, 3]), (1, None, &[])];
            let mut cluster = Cluster::restarted(0, &pasts, configure);
            cluster.network.cut_off = vec![n(2)];
            for id in [first, 4 - first, first, 4 - first] {
                if cluster.leaders().is_empty() {
                    cluster.campaign(id);
                }
            }
            assert_eq!(cluster.leaders(), [1], "node {first} asks first");
        }
    }
}

/// etcd: `TestPreVoteWithSplitVote`. After two candidates each got one vote, the next campaign elects a
/// leader.
#[test]
fn the_campaign_after_a_split_vote_elects_a_leader() {
    for configure in [only_pre_vote as Configure, defaults] {
        let mut cluster = Cluster::with(3, configure);
        cluster.campaign(1);
        cluster.network.cut_off = vec![n(1)];
        cluster.election_timeout(2);
        cluster.election_timeout(3);
        // Node 3 gives way to node 2, but its timer expires again before the replies arrive.
        cluster.deliver_round();
        cluster.election_timeout(3);
        cluster.deliver_all();
        assert_eq!(
            (&cluster.roles()[1..], &cluster.current_terms()[1..]),
            (&[Candidate; 2][..], &[2, 2][..])
        );
        cluster.campaign(2);
        assert_eq!((&cluster.roles()[1..], cluster.node(2).term()), (&[Leader, Follower][..], 3));
    }
}

/// etcd: `TestPreVoteMigrationCanCompleteElection`. A node with a later term and a shorter log cannot win,
/// and does not prevent the other node from winning.
#[test]
fn a_later_term_with_a_shorter_log_blocks_no_election() {
    for configure in [only_pre_vote as Configure, defaults] {
        let longer = (2, Some(1), &[1, 2, 2][..]);
        let mut cluster = Cluster::restarted(0, &[longer, longer, (4, Some(3), &[1])], configure);
        cluster.network.cut_off = vec![n(1)];
        for id in [3, 2, 3, 2] {
            cluster.campaign(id);
        }
        assert_eq!(cluster.leaders(), [2]);
    }
}

/// etcd: `TestPreVoteMigrationWithFreeStuckPreCandidate`. A pre-candidate whose term is ahead and whose log
/// is behind becomes a follower with the leader's log.
#[test]
fn a_pre_candidate_that_is_ahead_in_terms_rejoins() {
    for configure in [only_pre_vote as Configure, defaults] {
        let longer = (1, Some(1), &[1, 1][..]);
        let mut cluster = Cluster::restarted(0, &[longer, longer, (4, Some(3), &[1])], configure);
        cluster.network.cut_off = vec![n(3)];
        cluster.campaign(1);
        assert_eq!(cluster.leaders(), [1]);
        cluster.network.cut_off.clear();
        cluster.campaign(3);
        assert_eq!(cluster.node(3).role(), PreCandidate);
        let mut simulation = Simulation::new(cluster);
        simulation.run_for(Duration::from_secs(2));
        let cluster = simulation.cluster;
        assert_eq!((cluster.leaders().len(), cluster.node(3).role()), (1, Follower));
        assert_eq!(cluster.logs(), vec![cluster.terms(1); 3]);
    }
}

/// etcd: `testdata/prevote.txt`. Nodes that know no leader grant a pre-vote only to a candidate with an
/// up-to-date log.
#[test]
fn a_pre_vote_needs_an_up_to_date_log() {
    let mut cluster = Cluster::with(3, only_pre_vote);
    cluster.campaign(1);
    cluster.propose(1, &[7]);
    cluster.deliver_except(|_, to, message| to == n(3) && is_append(message));
    cluster.network.cut_off = vec![n(1)];
    // Both lose their leader.
    cluster.election_timeout(2);
    cluster.network.clear();
    cluster.campaign(3);
    assert_eq!((cluster.node(3).role(), cluster.node(3).term()), (PreCandidate, 1));
    cluster.campaign(2);
    assert_eq!((cluster.node(2).role(), cluster.node(2).term()), (Leader, 2));
    assert_eq!(cluster.applied(3), [7]);
}
