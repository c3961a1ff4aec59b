//! Invalid messages from peers cause no panic and never change what is committed.

use quorate::id::LogId;
use quorate::machine::Input;
use quorate::raft::{Entry, EntryPayload, Index, Message, Notice, Outcome, Position, Rejection, Term};

use crate::cluster::{Cluster, n};
use crate::messages::{self, append_reply, heartbeat, matched, pre_vote, vote, vote_reply};

fn rejected(cluster: &Cluster, id: u64) -> Vec<Rejection> {
    let reason = |notice: &Notice<u32>| match notice {
        Notice::Rejected { reason, .. } => Some(*reason),
        _ => None,
    };
    cluster.node(id).notices().iter().filter_map(reason).collect()
}

fn append(term: u64, prev: (u64, u64), terms: &[u64]) -> Message<u32> {
    messages::append(term, prev, terms, u64::MAX)
}

#[test]
fn a_leader_that_is_no_known_member_is_followed() {
    let mut cluster = Cluster::new(3);
    // The node may lack the entry that made it a member.
    cluster.deliver_to(n(1), n(9), append(5, (0, 0), &[5]));
    assert_eq!(rejected(&cluster, 1), []);
    assert_eq!(cluster.node(1).machine.leader(), Some(n(9)));
}

#[test]
fn replies_of_unknown_nodes_do_not_count() {
    let mut cluster = Cluster::new(3);
    cluster.campaign(1);
    let term = cluster.node(1).machine.term();
    cluster.deliver_to(n(1), n(9), vote_reply(term.0 + 7, false));
    assert_eq!(cluster.node(1).machine.term(), term);
}

#[test]
fn a_second_leader_of_a_term_is_not_followed() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.deliver_to(n(1), n(2), append(1, (0, 0), &[1, 1, 1]));
    cluster.deliver_to(n(1), n(2), heartbeat(1, (1, 1), 1));
    assert_eq!(rejected(&cluster, 1), [Rejection::TwoLeaders; 2]);
    assert!(cluster.node(1).machine.is_leader());
}

#[test]
fn entries_with_invalid_terms_or_indices_are_rejected() {
    let mut cluster = Cluster::new(3);
    let malformed = [
        append(3, (0, 0), &[2, 1]),
        append(3, (0, 0), &[4]),
        append(3, (0, 0), &[0]),
        append(3, (1, 0), &[]),
        append(3, (0, 1), &[]),
        append(3, (1, u64::MAX), &[1]),
        append(3, (1, u64::MAX - 1), &[1]),
    ];
    let malformed = malformed.into_iter().chain([heartbeat(3, (4, 1), 1), heartbeat(3, (0, 1), 1)]);
    let count = malformed.clone().count();
    for message in malformed {
        cluster.deliver_to(n(1), n(2), message);
    }
    assert_eq!(rejected(&cluster, 1), vec![Rejection::MalformedEntries; count]);
    assert_eq!(cluster.node(1).machine.last().index, Index(0));
}

#[test]
fn committed_entries_are_never_overwritten() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.propose(1, &[1]);
    cluster.deliver_all();
    cluster.deliver_to(n(2), n(3), append(9, (0, 0), &[9, 9]));
    cluster.deliver_to(n(2), n(3), append(9, (8, 1), &[9]));
    cluster.deliver_to(n(2), n(3), heartbeat(9, (8, 1), 1));
    assert_eq!(rejected(&cluster, 2), [Rejection::ContradictsCommitted; 3]);
    assert_eq!(cluster.terms(2), [1, 1]);
}

#[test]
fn an_acknowledgement_of_unsent_entries_is_ignored() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.propose(1, &[1]);
    cluster.network.clear();
    cluster.deliver_to(n(1), n(2), matched(1, 99));
    assert_eq!(rejected(&cluster, 1), [Rejection::AcknowledgesTooMuch]);
    assert_eq!(cluster.node(1).machine.commit(), Index(1));
    let odd = [
        Outcome::Conflict { at: Index(0), hint: Position::default() },
        Outcome::Conflict {
            at: Index(u64::MAX),
            hint: Position { term: Term(u64::MAX), index: Index(u64::MAX) },
        },
        Outcome::Stale,
    ];
    for outcome in odd {
        cluster.deliver_to(n(1), n(2), append_reply(1, outcome));
    }
    cluster.heartbeat(1);
    cluster.deliver_all();
    assert_eq!(cluster.applied(2), [1]);
}

#[test]
fn a_node_does_not_campaign_against_itself() {
    let mut cluster = Cluster::new(3);
    cluster.deliver_to(n(1), n(1), vote(4, (0, 0)));
    cluster.deliver_to(n(1), n(1), pre_vote(4, (0, 0)));
    cluster.deliver_to(n(1), n(1), append(4, (0, 0), &[]));
    cluster.deliver_to(n(1), n(1), heartbeat(4, (0, 0), 0));
    assert_eq!(rejected(&cluster, 1), [Rejection::FromMyself; 4]);
    assert_eq!(cluster.node(1).machine.term(), Term(0));
}

#[test]
fn an_unrequested_load_result_is_ignored() {
    let mut cluster = Cluster::new(3);
    let before = cluster.node(1).machine.clone();
    let entry = Entry { term: Term(8), payload: EntryPayload::Noop };
    cluster.step(n(1), Input::Loaded { log: LogId(0), from: u64::MAX, entries: vec![entry.clone(), entry] });
    cluster.step(n(1), Input::Loaded { log: LogId(7), from: 1, entries: vec![] });
    assert_eq!(rejected(&cluster, 1), [Rejection::UnexpectedLoad]);
    assert!(before == cluster.node(1).machine);
}
