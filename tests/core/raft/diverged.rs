//! A deposed leader returns with a change of the members that has never committed. Few random runs reach these states.
//!
//! Entries or a snapshot replace that change, while the new leader is at any stage of its own change. The node crashes after
//! each effect of its repair in turn.

use quorate::id::RequestId;
use quorate::raft::{Index, MemberChange, Message, Notice, Request, Status, StoreId, Timer};

use crate::cluster::{Cluster, n};
use crate::members::{add, remove};
use crate::messages::{append, matched, position};

/// It has neither the first slot nor the last.
const DEPOSED: u64 = 2;
const SUCCESSOR: u64 = 3;

/// How far the successor has demoted the deposed leader.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
enum Stage {
    NotBegun,
    /// Node 1 stops, so the change cannot commit.
    Appended,
    /// The joint members are committed, and a snapshot ends with them.
    Joint,
}

#[test]
fn entries_replace_an_uncommitted_change() {
    repair_each_variant(|_, _| {});
}

#[test]
fn a_snapshot_replaces_an_uncommitted_change() {
    repair_each_variant(|cluster, index| {
        for (chunk, is_last) in [(0, false), (1, true)] {
            let data = vec![7].into();
            cluster.request(
                n(SUCCESSOR),
                Request::SaveSnapshot { id: RequestId(0), index, chunk, data, is_last },
            );
        }
        assert_eq!(cluster.machine(n(SUCCESSOR)).log_start().index, index);
    });
}

fn repair_each_variant(compact: fn(&mut Cluster, Index)) {
    // The lost change lies at the first conflict, at the index of the successor's change, or behind all of its entries.
    let lost = [(0, remove(SUCCESSOR)), (1, add(0, StoreId(9))), (5, remove(DEPOSED))];
    for (commands, change) in lost {
        for stage in [Stage::NotBegun, Stage::Appended, Stage::Joint] {
            for effects in 0.. {
                println!("{change:?}, {stage:?}, a crash after {effects} effects");
                let mut cluster = diverged(commands, change.clone(), stage);
                compact(&mut cluster, Index(if stage == Stage::Joint { 3 } else { 2 }));
                if !repair(&mut cluster, stage, effects) {
                    break;
                }
            }
        }
    }
}

fn diverged(commands: u32, lost: MemberChange, stage: Stage) -> Cluster {
    let request =
        |change| Request::ChangeMembers { id: RequestId(0), changes: vec![change, MemberChange::Force] };
    let mut cluster = Cluster::with(3, |config| config.trailing_entries = 0);
    cluster.nodes.values_mut().for_each(|node| node.loads_wait = false);
    cluster.nodes.values_mut().for_each(|node| node.recovers_each_prefix = false);
    cluster.campaign(DEPOSED);
    cluster.network.cut_off.push(n(DEPOSED));
    (0..commands).for_each(|command| cluster.replicate(DEPOSED, &[command]));
    cluster.request(n(DEPOSED), request(lost));
    assert!(cluster.machine(n(DEPOSED)).is_changing_members());

    cluster.elect(SUCCESSOR);
    if stage == Stage::Appended {
        cluster.network.cut_off.push(n(1));
    }
    if stage >= Stage::Appended {
        cluster.request(n(SUCCESSOR), request(MemberChange::Demote { node: n(DEPOSED) }));
    }
    cluster.deliver_all();
    cluster
}

/// Reconnects the deposed leader, and checks its members after each message. Returns whether it has crashed.
fn repair(cluster: &mut Cluster, stage: Stage, effects: usize) -> bool {
    let mut has_crashed = false;
    cluster.network.cut_off.retain(|node| *node != n(DEPOSED));
    cluster.node_mut(DEPOSED).crash_after = Some(effects);
    for _ in 0..4 {
        cluster.fire(n(SUCCESSOR), Timer::Probe);
        while cluster.deliver_one() {
            if !cluster.node(DEPOSED).is_up() {
                has_crashed = true;
                cluster.crash(n(DEPOSED), 0);
            }
            check_members(cluster);
        }
    }
    let last = if stage == Stage::NotBegun { 2 } else { 3 + u64::from(stage == Stage::Joint) };
    assert_eq!(cluster.machine(n(DEPOSED)).last(), position((2, last)));
    let has_snapshot = cluster.delivered.iter().any(|(.., it)| matches!(it, Message::InstallSnapshot { .. }));
    assert_eq!(has_snapshot, cluster.machine(n(SUCCESSOR)).snapshot().is_some());
    has_crashed
}

/// The members follow from the last entry alone. The application knows them, unless they are the founders since its start.
fn check_members(cluster: &Cluster) {
    let node = cluster.node(DEPOSED);
    let last = node.machine.last();
    let status = match (last.term.0, last.index.0) {
        (1, 2..) => return assert!(node.machine.is_changing_members()),
        (1, _) | (_, 2) => Status::Voter,
        (_, 3) => Status::Demoting,
        _ => Status::Learner,
    };
    let members = node.machine.membership();
    let statuses: Vec<_> = members.members().iter().map(|member| (member.node.0, member.status)).collect();
    assert_eq!(statuses, [(1, Status::Voter), (DEPOSED, status), (SUCCESSOR, Status::Voter)]);
    match node.notices().iter().rfind(|notice| matches!(notice, Notice::MembersChanged { .. })) {
        Some(notice) => assert_eq!(*notice, Notice::MembersChanged { members: members.clone() }),
        None => assert_eq!(status, Status::Voter),
    }
}

#[test]
fn an_append_before_the_snapshot_confirms_no_later_entry() {
    let mut cluster = Cluster::with(3, |config| config.trailing_entries = 0);
    cluster.campaign(DEPOSED);
    cluster.replicate(DEPOSED, &[2, 3]);
    let data = vec![7].into();
    cluster.request(
        n(DEPOSED),
        Request::SaveSnapshot { id: RequestId(0), index: Index(3), chunk: 0, data, is_last: true },
    );
    cluster.propose(DEPOSED, &[4, 5]);
    cluster.network.clear();
    for terms in [&[][..], &[1], &[1, 1], &[1, 1, 2]] {
        cluster.deliver_to(n(DEPOSED), n(SUCCESSOR), append(2, (1, 1), terms, 3));
        assert_eq!(
            cluster.network.next_round(),
            [(n(DEPOSED), n(SUCCESSOR), matched(2, 1 + terms.len() as u64))]
        );
    }
}
