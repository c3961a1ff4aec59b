//! How a node requests, grants and counts votes.

use crate::messages::{append, pre_vote, pre_vote_reply, vote, vote_reply};
use crate::node::{Node, Queries, RoleKind, member};

use super::{Configure, defaults, only_pre_vote, plain};

const ROLES: [RoleKind; 4] =
    [RoleKind::Follower, RoleKind::PreCandidate, RoleKind::Candidate, RoleKind::Leader];

/// Node 1 of 3 in this role. A follower follows node 3.
fn in_role(role: RoleKind) -> Node {
    let configure: Configure = if role == RoleKind::PreCandidate { only_pre_vote } else { plain };
    let mut node = Node::new(member(1, 3, configure));
    match role {
        RoleKind::Follower => node.receive(3, append(1, (0, 0), &[], 0)),
        RoleKind::Leader => node.lead(),
        _ => node.election_timeout(),
    }
    assert_eq!(node.role(), role);
    node.sent.clear();
    node
}

/// etcd: `TestStartAsFollower`. Every node restarts as a follower, even if it was a candidate or a leader.
#[test]
fn a_node_that_voted_for_itself_restarts_as_a_follower() {
    let node = Node::restarted(member(1, 3, defaults), (5, Some(1), &[1, 5]));
    assert_eq!((node.role(), node.leader(), node.term()), (RoleKind::Follower, None, 5));
}

/// etcd: `TestVoteFromAnyState`. A node of any role votes for a candidate of a later term.
#[test]
fn a_node_in_any_role_votes_in_a_later_term() {
    for role in ROLES {
        let mut node = in_role(role);
        let later = node.term() + 1;
        node.receive(2, vote(later, (later, 42)));
        assert_eq!(node.take_sent(), [(2, vote_reply(later, true))], "{role:?}");
        assert_eq!((node.role(), node.term()), (RoleKind::Follower, later), "{role:?}");
    }
}

/// etcd: `TestPreVoteFromAnyState`. A request for a pre-vote changes nothing at a receiver of any role.
#[test]
fn a_pre_vote_changes_nothing_in_any_role() {
    for role in ROLES {
        let mut node = in_role(role);
        let (before, later) = (node.machine.clone(), node.term() + 1);
        node.receive(2, pre_vote(later, (later, 42)));
        assert!(node.machine == before, "{role:?}");
        // A node that knows a leader grants no pre-vote.
        let granted = node.leader().is_none();
        let term = if granted { later } else { node.term() };
        assert_eq!(node.take_sent(), [(2, pre_vote_reply(term, granted))], "{role:?}");
    }
}

/// etcd: `TestAllServerStepdown`. A node of any role follows the leader of a later term, and retains its log.
#[test]
fn a_node_in_any_role_follows_a_later_leader() {
    for role in ROLES {
        let mut node = in_role(role);
        let log = node.log_terms();
        node.receive(2, append(3, (0, 0), &[], 0));
        assert_eq!((node.role(), node.term(), node.leader()), (RoleKind::Follower, 3, Some(2)), "{role:?}");
        assert_eq!(node.log_terms(), log, "{role:?}");
    }
}

/// etcd: `TestRecvMsgVote`. A node grants votes and pre-votes only to a candidate whose last entry is of a
/// later term than its own, or of the same term and not before it.
#[test]
fn only_a_log_that_is_up_to_date_gets_votes() {
    let cases = [
        ((0, 0), false),
        ((1, 1), false),
        ((1, 3), false),
        ((2, 1), false),
        ((2, 2), true),
        ((2, 3), true),
        ((3, 1), true),
        ((3, 3), true),
    ];
    for (last, granted) in cases {
        let mut node = Node::restarted(member(1, 3, defaults), (3, None, &[2, 2]));
        node.receive(2, pre_vote(4, last));
        node.receive(2, vote(4, last));
        let promised = if granted { 4 } else { 3 };
        let expected = [(2, pre_vote_reply(promised, granted)), (2, vote_reply(4, granted))];
        assert_eq!(node.take_sent(), expected, "the candidate's log ends at {last:?}");
    }
}

/// etcd: `TestFollowerVote`. A node votes for one candidate in each term, and may repeat that vote.
#[test]
fn a_node_votes_for_one_candidate_in_a_term() {
    let cases = [
        (None, 2, true),
        (None, 3, true),
        (Some(2), 2, true),
        (Some(3), 3, true),
        (Some(2), 3, false),
        (Some(3), 2, false),
        (Some(1), 2, false),
    ];
    for (voted_for, candidate, granted) in cases {
        let mut node = Node::restarted(member(1, 3, plain), (1, voted_for, &[]));
        node.receive(candidate, vote(1, (0, 0)));
        assert_eq!(node.take_sent(), [(candidate, vote_reply(1, granted))], "voted for {voted_for:?}");
    }
}

/// etcd: `TestCandidateFallback`. A candidate that follows the leader of its own term has voted for itself in
/// that term, and refuses all others.
#[test]
fn a_candidate_that_yields_has_no_second_vote() {
    for (leader_term, can_vote) in [(1, false), (2, true)] {
        let mut node = in_role(RoleKind::Candidate);
        node.receive(2, append(leader_term, (0, 0), &[], 0));
        let state = (node.role(), node.term(), node.leader());
        assert_eq!(state, (RoleKind::Follower, leader_term, Some(2)));
        node.sent.clear();
        node.receive(3, vote(leader_term, (leader_term, 9)));
        assert_eq!(node.take_sent(), [(3, vote_reply(leader_term, can_vote))]);
    }
}

/// etcd: `TestVoteRequest`. A candidate asks every other node, and names the last entry of its log.
#[test]
fn a_request_for_votes_names_the_last_entry() {
    for log in [&[1][..], &[1, 2], &[2, 2, 2]] {
        let mut node = Node::restarted(member(1, 3, plain), (2, None, log));
        node.election_timeout();
        let request = vote(3, (log[log.len() - 1], log.len() as u64));
        assert_eq!(node.take_sent(), [(2, request.clone()), (3, request)]);
    }
}

/// etcd: `quorum/testdata/majority_vote.txt`. A candidate wins with the votes of a majority of all voters,
/// and not with fewer.
#[test]
fn a_majority_of_votes_elects_a_candidate() {
    // The answer of each voter: yes, no or none. The first "y" is the candidate itself.
    let cases = [
        ("y", true),
        ("y_", false),
        ("ny", false),
        ("yy", true),
        ("y__", false),
        ("yn_", false),
        ("yy_", true),
        ("yyn", true),
        ("nyn", false),
        ("yyny___", false),
        ("_yy_nyn", false),
        ("yyny_ny", true),
        ("yy_nynn", false),
        ("yynynnn", false),
    ];
    for (answers, wins) in cases {
        let candidate = answers.find('y').map_or(0, |at| at as u64 + 1);
        let mut node = Node::new(member(candidate, answers.len() as u64, plain));
        node.election_timeout();
        for (voter, answer) in (1..).zip(answers.chars()) {
            if voter != candidate && answer != '_' {
                node.receive(voter, vote_reply(1, answer == 'y'));
            }
        }
        assert_eq!(node.machine.is_leader(), wins, "{answers}");
    }
}

/// etcd: `TestCandidateSelfVoteAfterLostElection`. A node that lost its election before its own vote was
/// durable stays a follower afterwards.
#[test]
fn an_own_vote_that_is_durable_too_late_does_not_count() {
    for configure in [plain as Configure, only_pre_vote] {
        let mut node = Node::new(member(1, 3, configure));
        node.disk_works = false;
        node.election_timeout();
        node.receive(2, append(1, (0, 0), &[], 0));
        node.resume_disk();
        node.receive(3, vote_reply(1, true));
        node.receive(3, pre_vote_reply(2, true));
        assert_eq!((node.role(), node.leader()), (RoleKind::Follower, Some(2)));
    }
}

/// etcd: `TestCandidateDeliversPreCandidateSelfVoteAfterBecomingCandidate`. A candidate asks for votes only
/// once its own vote is durable.
#[test]
fn a_candidate_asks_once_its_own_vote_is_durable() {
    let mut node = Node::new(member(1, 3, only_pre_vote));
    node.disk_works = false;
    node.election_timeout();
    assert_eq!(node.take_sent().len(), 2, "pre-votes need no disk");
    node.receive(2, pre_vote_reply(1, true));
    assert_eq!((node.role(), node.take_sent()), (RoleKind::Candidate, vec![]));
    node.resume_disk();
    assert_eq!(node.take_sent(), [(2, vote(1, (0, 0))), (3, vote(1, (0, 0)))]);
    node.receive(3, pre_vote_reply(1, true));
    assert_eq!(node.role(), RoleKind::Candidate, "a pre-vote is no vote");
    node.receive(2, vote_reply(1, true));
    assert_eq!(node.role(), RoleKind::Leader);
}

/// A node that needs no vote of others replies to itself, behind its vote.
#[test]
fn a_node_alone_leads_once_its_vote_is_durable() {
    for configure in [plain as Configure, defaults] {
        let mut node = Node::new(member(1, 1, configure));
        node.disk_works = false;
        node.election_timeout();
        assert_eq!(node.role(), RoleKind::Candidate);
        node.resume_disk();
        assert_eq!(node.role(), RoleKind::Leader);
    }
}
