//! When a replicated machine starts and stops with its leader, and which requests are refused meanwhile.

use std::sync::Arc;

use quorate::commit::{self, Mode, coordinator};
use quorate::durable::{Image, Recover, RecoverError};
use quorate::either;
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::on_raft::{Member, Notice, OnRaft};
use quorate::raft::{self, Timer};

use crate::bench::{ALICE, Bench, GROUP};

#[test]
fn a_follower_replica_refuses_requests_and_names_the_leader() {
    let mut bench = Bench::new();
    bench.begin(2, Mode::PresumedAbort);
    assert!(matches!(bench.notices(2).last(), Some(Notice::NotLeader { leader: None, .. })));
    bench.elect(1);
    bench.begin(2, Mode::PresumedAbort);
    assert!(matches!(bench.notices(2).last(), Some(Notice::NotLeader { leader: Some(NodeId(1)), .. })));
}

#[test]
fn a_leader_starts_its_machine_after_all_earlier_commits() {
    let mut bench = Bench::new();
    bench.expire(1, Timer::Election);
    // The votes arrive, but none of the first appends.
    bench.deliver_only(|_, _, message| {
        let raft = |message: &raft::Message<_>| {
            matches!(message, raft::Message::RequestVote { .. } | raft::Message::RequestVoteReply { .. })
        };
        matches!(message, quorate::on_raft::Message::Raft(message) if raft(message))
    });
    assert!(bench.replica(1).raft().is_leader() && bench.replica(1).machine().is_none());
    bench.begin(1, Mode::PresumedAbort);
    assert!(matches!(bench.notices(1).last(), Some(Notice::NotLeader { leader: None, .. })));
    bench.deliver_all();
    assert!(bench.replica(1).machine().is_some());
    assert_eq!(
        bench.notices(1).iter().filter(|notice| matches!(notice, Notice::LeadershipGained { .. })).count(),
        1
    );
}

#[test]
fn a_replica_with_too_many_waiting_steps_is_busy() {
    let mut bench = Bench::with(|member| member.max_pending_steps = 2);
    bench.elect(1);
    bench.network.cut_off.extend([NodeId(2), NodeId(3)]);
    for _ in 0..3 {
        bench.begin(1, Mode::PresumedAbort);
    }
    assert_eq!(bench.replica(1).pending_steps(), 2);
    assert!(matches!(bench.notices(1).last(), Some(Notice::Full { .. })));
}

#[test]
fn a_full_log_refuses_requests_but_accepts_votes() {
    assert_accepts_votes(Bench::with(|member| {
        Arc::make_mut(&mut member.raft.config).max_uncommitted_bytes = 1;
    }));
}

#[test]
fn a_busy_replica_refuses_requests_but_accepts_votes() {
    assert_accepts_votes(Bench::with(|member| member.max_pending_steps = 1));
}

/// The limits of `bench` must have room for one request.
fn assert_accepts_votes(mut bench: Bench) {
    let is_raft = |message: &_| matches!(message, quorate::on_raft::Message::Raft(_));
    bench.elect(1);
    bench.begin(1, Mode::PresumedCommit);
    bench.deliver_only(|_, _, message| is_raft(message));
    // The record of the second transaction fills the log while the votes for the first arrive.
    bench.begin(1, Mode::PresumedCommit);
    bench.begin(1, Mode::PresumedCommit);
    assert!(matches!(bench.notices(1).last(), Some(Notice::Full { .. })));
    bench.deliver_only(|_, _, message| !is_raft(message));
    bench.deliver_all();
    assert!(bench.outcomes().iter().all(|outcomes| *outcomes == [commit::Outcome::Commit; 2]));
}

#[test]
fn messages_fill_at_most_twice_the_limit_of_steps() {
    let mut bench = Bench::with(|member| member.max_pending_steps = 2);
    bench.elect(1);
    bench.network.cut_off.extend([NodeId(2), NodeId(3)]);
    // Each answer waits for a majority.
    for number in 1..=20 {
        let tx = commit::TxId { coordinator: GROUP, number };
        let inquiry = commit::Message::Inquire { tx, mode: Mode::PresumedAbort };
        bench.deliver_to(NodeId(1), ALICE, quorate::on_raft::Message::Inner(inquiry));
    }
    assert_eq!(bench.replica(1).pending_steps(), 4);
    assert!(bench.replica(1).machine().is_some(), "the leadership continues");
}

fn limit_commands(member: &mut Member<commit::Member>, max_bytes: usize) {
    Arc::make_mut(&mut member.raft.config).max_command_bytes = max_bytes;
}

#[test]
fn a_large_step_becomes_several_commands() {
    let images =
        [|_: &mut Member<_>| {}, |member: &mut Member<_>| limit_commands(member, 48)].map(|configure| {
            let mut bench = Bench::with(configure);
            bench.elect(1);
            bench.begin(1, Mode::PresumedCommit);
            bench.deliver_all();
            (bench.replica(1).committed().clone(), bench.replica(1).raft().last().index)
        });
    let [(whole, entries), (split, more_entries)] = images;
    assert_eq!(whole, split);
    assert!(more_entries > entries);
}

#[test]
fn a_refused_proposal_restarts_the_machine_like_a_crash() {
    let mut bench = Bench::with(|member| limit_commands(member, 1));
    bench.expire(1, Timer::Election);
    bench.deliver_all();
    // The first record exceeds the size limit of a command. Leaderships begin and end without a loop or a message.
    bench.expect_notice(NodeId(1), |notice| {
        matches!(notice, either::Notice::Left(Notice::LeadershipGained { .. }))
    });
    bench.expect_notice(NodeId(1), |notice| {
        matches!(notice, either::Notice::Left(Notice::LeadershipLost { .. }))
    });
    assert!(bench.replica(1).committed().is_empty());
}

#[test]
fn a_corrupt_committed_log_is_reported_once() {
    let mut bench = Bench::new();
    bench.elect(1);
    bench.begin(1, Mode::PresumedAbort);
    bench.deliver_all();
    // The configuration of another cluster's coordinator: the committed identity differs.
    bench.configure = |member| {
        let config = commit::Config::new(ClusterId(2), [GROUP]);
        member.machine.config = Arc::new(config);
    };
    bench.crash(NodeId(2));
    bench.campaign(2);
    bench.expire(2, Timer::Heartbeat);
    bench.deliver_all();
    let corrupt = |notice: &&_| matches!(notice, Notice::RecoveryFailed(RecoverError::Foreign { .. }));
    assert_eq!(bench.notices(2).iter().filter(corrupt).count(), 1);
    assert!(bench.replica(2).machine().is_none());
}

#[test]
fn an_invalid_configuration_is_refused() {
    let member = || {
        let raft = raft::Config::new(ClusterId(1), [NodeId(1)]);
        let raft = raft::Member { me: NodeId(1), config: Arc::new(raft) };
        let config = Arc::new(commit::Config::new(ClusterId(1), [GROUP]));
        Member::new(raft, GROUP, commit::Member { me: GROUP, config })
    };
    let refused = |change: fn(&mut Member<commit::Member>)| {
        let mut member = member();
        change(&mut member);
        let recovered = OnRaft::<commit::Coordinator<u8>>::recover(member.clone(), &Image::default(), 0);
        assert!(matches!(recovered, Err(RecoverError::Config(_))));
        member.validate().unwrap_err().to_string()
    };
    assert_eq!(member().validate(), Ok(()));
    assert_eq!(
        refused(|member| member.machine_id = NodeId(1)),
        "machine_id is n1, which is also the id of a replica: use another"
    );
    assert_eq!(
        refused(|member| member.max_pending_steps = 0),
        "max_pending_steps is 0, but must be at least 1"
    );
    assert!(refused(|member| member.max_pending_steps = 1 << 16).contains("must exceed max_pending_steps"));
    assert!(refused(|member| member.raft.me = NodeId(9)).contains("voters does not contain n9"));
}

#[test]
fn an_answer_waits_for_a_majority_and_appends_nothing() {
    let mut bench = Bench::new();
    bench.elect(1);
    bench.notices(1);
    let last = bench.replica(1).raft().last();
    // The coordinator refuses a transaction without participants.
    let begin =
        coordinator::Request::Begin { id: RequestId(1), mode: Mode::PresumedAbort, branches: Vec::new() };
    bench.request(NodeId(1), either::Either::Left(begin));
    assert_eq!(bench.notices(1), []);
    bench.deliver_all();
    assert!(matches!(bench.notices(1)[..], [Notice::Inner(coordinator::Notice::Refused { .. })]));
    assert_eq!(bench.replica(1).raft().last(), last);
}

#[test]
fn a_new_leader_recovers_its_machine_from_a_snapshot() {
    let mut bench = Bench::with(|member| {
        member.compact_after_bytes = 100;
        let raft = Arc::make_mut(&mut member.raft.config);
        (raft.trailing_entries, raft.max_chunk_bytes) = (0, 16);
    });
    for leader in [1, 2, 3] {
        bench.crash(NodeId(leader));
        bench.elect(leader);
        bench.begin(leader, Mode::PresumedCommit);
        bench.retry_and_deliver();
        assert!((1..=3).all(|id| bench.replica(id).raft().log_start().index.0 > 0));
    }
    assert_eq!(bench.outcomes(), [[commit::Outcome::Commit; 3]; 2]);
}
