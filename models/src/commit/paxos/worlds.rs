//! The worlds of Paxos Commit: several small clusters, each explored exhaustively. `by_level` picks a bound
//! for the quick, standard and deep check.

use quorate::commit::Vote;

use super::PaxosCommitSpec;
use super::liveness::BALLOTS;
use crate::commit::new_disk;
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::world::Limits;

/// Paxos Commit with all of its worlds.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn protocol() -> Protocol {
    Protocol::new("paxos-commit", "Gray and Lamport, Consensus on Transaction Commit, ACM TODS 31(1), 2006")
        .world("votes", "ballot 0 only: all combinations of votes, and crashes", votes)
        .world("one-acceptor", "F = 0: a second leader takes over, and acceptors forget", one_acceptor)
        .world("takeover", "F = 1: a second leader takes over, with a crash", takeover)
        .standard("two-leaders", "two leaders with a ballot each", two_leaders)
        .world("recovered-leader", "a leader that recovers and begins another ballot", recovered_leader)
        .world("late-reports", "delayed reports of old ballots", late_reports)
        .standard("majority-first", "votes sent to a majority at first", majority_first)
        .standard("forgetting", "resends, inquiries of acceptors, and forgetting", forgetting)
        .world("new-disk", new_disk::VARIES, new_disk::setup::<new_disk::PaxosCommit>)
        .liveness("majority", "one of three acceptors has failed for good", a_majority)
}

type Setup = (PaxosCommitSpec, Limits);

/// Limits that allow this many crashes, of any nodes, and do not restrict the network. As in the paper's
/// specification, any number of messages may be in flight, and each is delivered any number of times, or
/// never.
fn crashing(crashes: u64) -> Limits {
    Limits { crashes: Some(crashes), ..Limits::default() }
}

/// A cluster with the given numbers of nodes, in which the leader of rank `i` may begin `ballots[i]` ballots
/// after ballot 0.
fn balloting(ballots: &[u64], leaders: u64, acceptors: u64, managers: u64) -> PaxosCommitSpec {
    let ballots = Some(ballots.to_vec());
    PaxosCommitSpec { ballots, ..PaxosCommitSpec::new(leaders, acceptors, managers) }
}

/// The normal case: two resource managers vote in ballot 0, and no leader begins another ballot.
fn votes(level: Level) -> Setup {
    let mut spec = PaxosCommitSpec { forgets: true, ..PaxosCommitSpec::new(1, 3, 2) };
    if level != Level::Quick {
        (spec.votes, spec.hurries) = (vec![Vote::Yes, Vote::No, Vote::ReadOnly], true);
    }
    (spec, crashing(by_level(level, 1, 1, 2)))
}

/// With a single acceptor the state space is small enough to combine a takeover by a second leader with
/// acceptors that forget the transaction.
fn one_acceptor(level: Level) -> Setup {
    let spec = PaxosCommitSpec { doubts: true, forgets: true, ..balloting(&[0, 1], 2, 1, 2) };
    (spec, crashing(by_level(level, 1, 1, 2)))
}

/// A second leader takes over, at the bounds of the published run of the TLA+ specification: ballot 0 and one
/// more, two resource managers, three acceptors. This world adds disks, a crash, decisions and
/// acknowledgements. At quick bounds it has one resource manager, which still covers both cases of phase 1: a
/// vote was chosen in ballot 0, or none was.
fn takeover(level: Level) -> Setup {
    let cluster = balloting(&[0, 1], 2, 3, by_level(level, 1, 2, 2));
    (PaxosCommitSpec { doubts: true, forgets: level == Level::Deep, ..cluster }, crashing(1))
}

/// Two leaders compete, with one ballot each after ballot 0. There are three acceptors at deep bounds, and
/// otherwise one.
fn two_leaders(level: Level) -> Setup {
    let cluster = balloting(&[1, 1], 2, by_level(level, 1, 1, 3), 1);
    let spec = PaxosCommitSpec { doubts: true, votes: vec![Vote::Yes], ..cluster };
    (spec, crashing(by_level(level, 1, 2, 1)))
}

/// A leader crashes during its ballot, recovers, and begins another. Acceptors can then report votes from
/// different ballots, and the leader must pick the one from the highest.
fn recovered_leader(level: Level) -> Setup {
    let cluster = balloting(&[2], 1, 3, by_level(level, 1, 1, 2));
    let spec = PaxosCommitSpec { doubts: true, votes: vec![Vote::Yes], ..cluster };
    (spec, crashing(by_level(level, 1, 2, 2)))
}

/// A resource manager's vote is delayed while the leader times out and begins a ballot. Stale votes and
/// reports stay in the network here, to check that no node counts them.
fn late_reports(level: Level) -> Setup {
    let votes = vec![Vote::Yes];
    let spec = PaxosCommitSpec { keeps_late_reports: true, votes, ..balloting(&[1], 1, 3, 1) };
    (spec, crashing(by_level(level, 0, 1, 2)))
}

/// Resource managers first send their vote to only a majority of the acceptors (`initial_acceptors`), and to
/// all of them when the leader retransmits its prepare.
fn majority_first(level: Level) -> Setup {
    let spec = PaxosCommitSpec { resends: true, ..balloting(&[1], 1, 3, by_level(level, 1, 1, 2)) };
    (spec.with_quorum_asked_first(), crashing(by_level(level, 0, 1, 1)))
}

/// Covers the end of a transaction's life: retransmissions, inquiries from idle acceptors, and forgetting.
fn forgetting(level: Level) -> Setup {
    let spec = balloting(&[1, 1], by_level(level, 1, 2, 2), 1, by_level(level, 1, 1, 2));
    (spec.with_everything(), crashing(1))
}

/// The liveness world: one of three acceptors is down for good, and any message may be lost. Duplicates are
/// left out, because liveness does not depend on them.
fn a_majority(level: Level) -> Setup {
    let cluster = balloting(&[BALLOTS], 1, 3, 1);
    let (votes, down) = (vec![Vote::Yes], cluster.config.acceptors.last().copied());
    let spec = PaxosCommitSpec { votes, resends: true, carries_out: true, down, ..cluster };
    (spec, Limits { duplicates: Some(0), ..crashing(by_level(level, 0, 1, 1)) })
}
