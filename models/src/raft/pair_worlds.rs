//! Small worlds that each test the interaction of two features. One term is usually enough, because the
//! properties try reads and elections on copies of the nodes (see `trial.rs`), so the search need not contain
//! them.

use quorate::Run;
use quorate::id::NodeId;
use quorate::raft::MemberChange;

use super::Call::{self, Change, Propose, Read, Transfer};
use super::members::{add, promote, remove};
use super::read_worlds::{leased, led};
use super::worlds::limits;
use super::{Expect, RaftSpec};
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::world::Limits;

/// An empty step of a script, which means that an application may save a snapshot.
const SAVE: &[Call] = &[];

/// Adds the worlds of this module.
#[cfg_attr(fuzzing, inline)]
pub(super) fn add_to(protocol: Protocol) -> Protocol {
    protocol
        .world("lease-learner", "a learner's promises and reads", lease_learner)
        .world("lease-changes", "a transfer and a change of members under a lease", lease_changes)
        .world("lease-slots", "promises and rounds while a member leaves the list", lease_slots)
        .world("lease-snapshot", "a node that promises and then installs a snapshot", lease_snapshot)
        .world("lease-priorities", "an unrequested transfer under a lease", lease_priorities)
        .world("deposed-reads", "a learner that forwards reads to a deposed leader", deposed_reads)
        .world("members-snapshot", "snapshots before, between and after changes of members", members_snapshot)
        .world("promotion", "a new leader during a promotion, and any minority lost", promotion)
        .world("slow-disk", "reads that outlast the disk timeout", slow_disk)
        .world("late-chunks", "a chunk read from disk while later snapshots reuse its log", late_chunks)
        .world(
            "overtaken-load",
            "a snapshot that arrives while its receiver reads entries back",
            overtaken_load,
        )
}

fn under_lease(nodes: u64, script: &[&[Call]]) -> RaftSpec {
    RaftSpec { ends_with_election: false, ..leased(led(nodes, &[0], script)) }
}

/// A membership change that only updates an address, and leaves the voters as they are.
fn new_address() -> Call {
    Change(vec![MemberChange::Move { node: NodeId(0), address: Run::one(1) }])
}

/// A learner forwards a read, or the leader transfers its leadership, while leases are on. The learner's
/// promises must not count towards the lease.
fn lease_learner(level: Level) -> (RaftSpec, Limits) {
    let spec = under_lease(2, &[&[Read(2), Transfer(1)]]);
    let spec = RaftSpec { joiners: 1, member_changes: vec![vec![add(2)]], ..spec };
    (
        spec.configured(|config| config.check_quorum = true),
        limits(2, by_level(level, 0, 1, 1), 0, by_level(level, 1, 2, 2)),
    )
}

/// While leases are on, a transfer or a read is followed by a change that takes away a vote. The change must
/// not restore a lease that the transfer has revoked, and a leader without a vote must not count itself
/// towards the quorum for a read.
fn lease_changes(level: Level) -> (RaftSpec, Limits) {
    let demote = |node| Change(vec![MemberChange::Demote { node: NodeId(node) }]);
    let spec = under_lease(2, &[&[Transfer(1), Read(0)], &[demote(0), demote(1), Change(vec![remove(0)])]]);
    (spec, limits(by_level(level, 1, 2, 2), by_level(level, 0, 0, 1), 0, 2))
}

/// Dropping a removed voter from the list of members moves a learner into its slot. The learner has promised
/// nothing, and must not inherit that voter's promise.
fn lease_slots(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec {
        member_changes: vec![vec![add(2)]],
        joiners: 1,
        cut_links: vec![(0, 2)],
        ..under_lease(2, &[&[Change(vec![remove(1)])], &[new_address()]])
    };
    (spec, limits(by_level(level, 1, 2, 2), by_level(level, 0, 0, 1), 0, 3))
}

/// Adds a node that joins later, and lets applications save snapshots without trailing entries, so that the
/// new node may need a snapshot.
fn joining(spec: RaftSpec) -> RaftSpec {
    RaftSpec { joiners: 1, saves_snapshots: true, ..spec }.configured(|config| config.trailing_entries = 0)
}

/// A new node makes a lease promise and installs a snapshot. The promise must still bind it afterwards.
fn lease_snapshot(level: Level) -> (RaftSpec, Limits) {
    let spec = joining(under_lease(1, &[SAVE, &[Change(vec![add(1)])]]));
    (spec, limits(2, by_level(level, 0, 1, 1), 0, 2))
}

/// The leader starts a transfer on its own, because the other voter has a higher priority. It must give up
/// its lease as it does for a requested transfer.
fn lease_priorities(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec { priorities: vec![0, 1], ..leased(led(2, &[0, 1], &[])) };
    let spec = spec.configured(|config| (config.pre_vote, config.check_quorum) = (true, true));
    (spec, limits(by_level(level, 1, 2, 2), 1, 0, 0))
}

/// A learner forwards reads to a leader that has been deposed, and cannot hear from the new one. The reads
/// must not be answered with a stale index.
fn deposed_reads(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec {
        joiners: 1,
        member_changes: vec![vec![add(3)]],
        cut_links: vec![(0, 2), (2, 0), (1, 3)],
        ends_with_election: true,
        ..led(3, &[0, 1], &[&[Read(3)], &[Read(0), Read(3)]])
    };
    (spec, limits(2, by_level(level, 0, 1, 1), by_level(level, 0, 1, 1), 3))
}

/// Two membership changes are requested, and then a snapshot is saved, possibly before the second one is
/// applied. The snapshot must contain the membership in effect at its last index, and not a later one.
fn members_snapshot(level: Level) -> (RaftSpec, Limits) {
    let spec = joining(led(1, &[0], &[&[new_address()], &[Change(vec![add(1)])], SAVE]));
    (spec, limits(by_level(level, 1, 2, 2), 1, 0, 3))
}

/// The learner may install three snapshots in a row, so the first and the third use the same log of chunks. A
/// late disk read from the first must not be taken for a chunk of the third. The last request lets the
/// application read a chunk.
fn late_chunks(level: Level) -> (RaftSpec, Limits) {
    let spec = joining(led(1, &[0], &[SAVE, &[Change(vec![add(1)])], SAVE, &[Propose], SAVE]));
    (RaftSpec { has_probes: true, ..spec }, limits(by_level(level, 1, 1, 2), by_level(level, 0, 0, 1), 0, 6))
}

/// Node 2 learns from node 0 that its first entry is committed, and starts to read that entry from disk for its
/// application. Node 1 then leads, and sends it a snapshot that replaces the entry. The late result of the read
/// must not be delivered.
fn overtaken_load(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec {
        initial_snapshots: vec![1, 3, 0],
        cut_links: vec![(0, 1), (1, 0)],
        has_probes: false,
        expect: Expect { reelects: true, ..Expect::default() },
        ..RaftSpec::new(3, 3)
    }
    .without_heartbeats()
    .with_initial_disks(&[(1, &[1, 1, 1]), (2, &[1, 1, 1]), (1, &[1, 1])])
    .with_candidates(&[(2, 0), (3, 1)])
    .configured(|config| (config.max_cached_entries, config.trailing_entries) = (1, 0));
    (spec, limits(2, by_level(level, 0, 1, 1), 0, 0))
}

/// Checks that a leader can still be elected if a learner's promotion is interrupted. The search begins when
/// only the first leader has the joint membership entry. Above quick bounds, that node campaigns again later,
/// and then the learner does.
fn promotion(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec {
        joiners: 1,
        member_changes: vec![vec![add(3), promote(3, None)]],
        cut_links: vec![(0, 2), (2, 0), (3, 1)],
        ..led(3, if level == Level::Quick { &[0, 1] } else { &[0, 1, 0, 3] }, &[])
    };
    (spec, limits(3, by_level(level, 0, 0, 1), 0, 1))
}

/// The leader must read chunks and entries from disk for the only follower that it can reach, and the disk
/// timer may fire during these reads. A leader that steps down for that reason must campaign again once its
/// disk responds.
fn slow_disk(level: Level) -> (RaftSpec, Limits) {
    let spec = RaftSpec {
        initial_snapshots: vec![1, 1, 0],
        cut_links: vec![(0, 1)],
        has_probes: level != Level::Quick,
        ..RaftSpec::new(3, 2)
    }
    .without_heartbeats()
    .with_initial_disks(&[(1, &[1, 1]), (1, &[1]), (1, &[])])
    .with_candidates(&[(2, 0)])
    .configured(|config| {
        config.disk_timeout = config.election_timeout.max;
        (config.max_cached_entries, config.trailing_entries) = (1, 0);
    });
    (spec, limits(2, by_level(level, 0, 1, 1), 0, 0))
}
