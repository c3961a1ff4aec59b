//! Leader election: which node becomes leader, and which must not.

use quorate::raft::{Message, Role, Term, Timer};

use crate::cluster::{Cluster, n};
use crate::messages::{pre_vote, vote, vote_reply};

#[test]
fn three_nodes_elect_the_one_that_asks_first() {
    let mut cluster = Cluster::new(3);
    cluster.election_timeout(1);
    cluster.deliver_all();
    assert!(cluster.node(1).machine.is_leader());
    for follower in [2, 3] {
        assert_eq!(*cluster.node(follower).machine.role(), Role::Follower { leader: Some(n(1)) });
        assert_eq!(cluster.node(follower).machine.term(), Term(1));
    }
}

#[test]
fn of_two_pre_candidates_only_the_lower_id_campaigns() {
    let mut cluster = Cluster::new(3);
    cluster.network.cut_off = vec![n(3)];
    cluster.election_timeout(2);
    cluster.election_timeout(1);
    cluster.deliver_all();
    assert_eq!(cluster.leaders(), [1]);
    assert_eq!(cluster.current_terms(), [1, 1, 0]);
}

#[test]
fn a_pre_candidate_gives_up_one_round_in_each_term() {
    let mut cluster = Cluster::new(3);
    for term in 1..=2 {
        let mut gives_up_for = |rival, asked_term| {
            cluster.election_timeout(2);
            cluster.deliver_to(n(2), n(rival), pre_vote(asked_term, (0, 0)));
            *cluster.node(2).machine.role() == Role::Follower { leader: None }
        };
        assert!(!gives_up_for(3, term), "a higher id");
        assert!(!gives_up_for(1, term - 1), "a refused pre-vote");
        assert!(gives_up_for(1, term));
        assert!(!gives_up_for(1, term), "a second round");
        cluster.deliver_to(n(2), n(3), vote_reply(term, false));
    }
}

#[test]
fn a_deposed_leader_cancels_its_heartbeat_timer() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    let set = |cluster: &Cluster| {
        cluster.node(1).ledger.timers().iter().any(|(timer, _)| timer == Timer::Heartbeat)
    };
    assert!(set(&cluster));
    cluster.deliver_to(n(1), n(2), vote_reply(9, false));
    assert!(!cluster.node(1).machine.is_leader() && !set(&cluster));
}

#[test]
fn a_node_alone_leads_itself_and_commits() {
    let mut cluster = Cluster::new(1);
    cluster.election_timeout(1);
    cluster.propose(1, &[42]);
    assert_eq!(cluster.applied(1), [42]);
}

#[test]
fn a_node_that_was_cut_off_does_not_depose_the_leader() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.network.cut_off = vec![n(3)];
    for _ in 0..5 {
        cluster.election_timeout(3);
        cluster.deliver_all();
    }
    cluster.network.cut_off.clear();
    cluster.election_timeout(3);
    cluster.deliver_all();
    assert!(cluster.node(1).machine.is_leader());
    assert_eq!(cluster.node(3).machine.term(), Term(1), "a pre-vote begins no term");
}

#[test]
fn a_vote_is_durable_before_it_is_sent_and_survives_a_crash() {
    let mut cluster = Cluster::with(3, |config| config.pre_vote = false);
    cluster.node_mut(3).disk_works = false;
    cluster.election_timeout(1);
    cluster.deliver_all();
    let said = cluster.network.iter().any(|(from, ..)| *from == n(3));
    assert!(!said, "n3 sends nothing while its vote is not durable");
    cluster.sync(n(3));
    cluster.crash(n(3), 0);
    cluster.network.clear();
    cluster.deliver_to(n(3), n(2), vote(1, (0, 0)));
    let replies: Vec<_> = cluster.network.iter().filter(|(from, ..)| *from == n(3)).collect();
    assert!(matches!(replies[..], [(_, _, Message::RequestVoteReply { granted: false, .. })]), "{replies:?}");
}

#[test]
fn a_long_log_of_an_old_term_does_not_win_over_a_later_term() {
    let mut cluster = Cluster::new(3);
    cluster.boot(n(1), Cluster::used_disk(1, 2, &[1, 1, 1, 1]), 0);
    cluster.boot(n(2), Cluster::used_disk(2, 2, &[1, 2]), 0);
    cluster.boot(n(3), Cluster::used_disk(3, 2, &[1, 2]), 0);
    cluster.election_timeout(1);
    cluster.deliver_all();
    assert!(!cluster.node(1).machine.is_leader());
    cluster.election_timeout(2);
    cluster.deliver_all();
    assert!(cluster.node(2).machine.is_leader());
    assert_eq!(cluster.terms(1), cluster.terms(2));
}

#[test]
fn stale_votes_and_pre_votes_elect_no_leader() {
    let mut cluster = Cluster::with(5, |config| config.pre_vote = false);
    cluster.election_timeout(1);
    cluster.election_timeout(1);
    assert_eq!(cluster.node(1).machine.term(), Term(2));
    for voter in [2, 3, 4] {
        cluster.deliver_to(n(1), n(voter), vote_reply(1, true));
        cluster.deliver_to(n(1), n(voter), Message::PreVoteReply { term: Term(2), granted: true });
    }
    assert!(!cluster.node(1).machine.is_leader());
    cluster.deliver_to(n(1), n(2), vote_reply(2, true));
    cluster.deliver_to(n(1), n(2), vote_reply(2, true));
    assert!(!cluster.node(1).machine.is_leader(), "a duplicate vote counts once");
    cluster.deliver_to(n(1), n(3), vote_reply(2, true));
    assert!(cluster.node(1).machine.is_leader());
}

#[test]
fn a_leader_without_a_quorum_steps_down() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.election_timeout(1);
    assert!(cluster.node(1).machine.is_leader(), "both followers have replied since the election");
    cluster.election_timeout(1);
    assert!(!cluster.node(1).machine.is_leader());
}

#[test]
fn the_highest_term_does_not_overflow() {
    let mut cluster = Cluster::with(3, |config| config.pre_vote = false);
    cluster.deliver_to(n(1), n(2), vote_reply(u64::MAX, false));
    cluster.fire(n(1), Timer::Election);
    assert_eq!(cluster.node(1).machine.term(), Term(u64::MAX));
}
