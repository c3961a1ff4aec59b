//! A follower whose disk is too small for the state, beside two nodes with room.

use quorate::id::NodeId;
use quorate::raft::{self, ChangeError, MemberChange, Refusal};
use quorate::replicated::{Cause, Error, Notice, Request};

use super::{Command, DISK_BYTES, Fixture, ID, NODES, push, stored_bytes};

const LEADER: NodeId = NODES[0];
const SOUND: NodeId = NODES[1];
const SMALL: NodeId = NODES[2];
const AMPLE_BYTES: u64 = 1 << 40;

fn started(disks: [u64; 3]) -> Fixture {
    let mut fixture = Fixture::new(disks, |_| {});
    fixture.cluster.nodes.values_mut().for_each(|node| node.recovers_each_prefix = false);
    let leader = fixture.cluster.find(|node| node.raft().is_leader()).unwrap();
    fixture.answer(leader, Request::TransferLeadership { id: ID, to: LEADER });
    fixture.wait(2);
    fixture
}

fn grow(fixture: &mut Fixture, blobs: usize) {
    for _ in 0..blobs {
        fixture.write(LEADER, push(), None).unwrap();
    }
}

/// The state exceeds the whole disk of the small node. The leader's log still has all entries.
fn outgrown() -> Fixture {
    let mut fixture = started([AMPLE_BYTES, AMPLE_BYTES, DISK_BYTES]);
    grow(&mut fixture, 140);
    fixture.wait(4);
    fixture
}

fn remove(fixture: &mut Fixture, node: NodeId) -> Notice<usize, usize> {
    fixture.answer(LEADER, Request::ChangeMembers { id: ID, changes: vec![MemberChange::Remove { node }] })
}

#[test]
fn a_full_follower_recovers_once_data_is_deleted() {
    for dead in [None, Some(SOUND), Some(LEADER)] {
        let mut fixture = outgrown();
        assert_eq!(fixture.write(LEADER, Command::Clear, None), Ok(0));
        if let Some(dead) = dead {
            fixture.cluster.crash(dead, 0);
        }
        fixture.wait(12);
        assert_eq!(fixture.write(SMALL, push(), None), Ok(1), "{dead:?} is dead");
    }
}

#[test]
fn an_empty_follower_recovers_from_an_oversized_snapshot() {
    let mut fixture = outgrown();
    fixture.write(LEADER, Command::Clear, None).unwrap();
    fixture.wait(8);
    // Other files fill the disk for a while, so the follower misses the growth.
    fixture.disks[2] = 1000;
    grow(&mut fixture, 100);
    fixture.wait(5);
    fixture.disks[2] = DISK_BYTES;
    fixture.wait(5);
    fixture.write(LEADER, Command::Clear, None).unwrap();
    fixture.wait(8);
    assert_eq!(fixture.write(SMALL, push(), None), Ok(1));
}

#[test]
fn a_follower_that_stays_full_causes_few_snapshots() {
    let mut fixture = outgrown();
    let saved = |fixture: &Fixture| fixture.cluster.machine(LEADER).status().snapshots_saved;
    fixture.wait(10);
    assert_eq!(saved(&fixture), 1);
    for _ in 0..20 {
        fixture.write(LEADER, Command::DeleteNothing, None).unwrap();
        fixture.wait(1);
    }
    assert_eq!(saved(&fixture), 4);
    let report = Notice::Raft(raft::Notice::LongMessagesLost { peer: SMALL });
    assert!(!fixture.cluster.take_notices(LEADER).contains(&report));
}

#[test]
fn a_needed_follower_gets_entries_if_no_snapshot_fits() {
    let mut fixture = started([AMPLE_BYTES, AMPLE_BYTES, DISK_BYTES]);
    grow(&mut fixture, 40);
    fixture.disks[2] = 30_000;
    fixture.wait(1);
    grow(&mut fixture, 2);
    fixture.wait(5);
    fixture.cluster.crash(SOUND, 0);
    fixture.wait(10);
    assert_eq!(fixture.write(LEADER, Command::Clear, None), Ok(0));
}

#[test]
fn a_removal_that_needs_a_full_member_is_refused() {
    for full in [SMALL, LEADER] {
        let mut fixture = started([AMPLE_BYTES; 3]);
        // The member lacks no entry, so only its room shows the danger.
        fixture.disks = NODES.map(|node| if node == full { 2000 } else { AMPLE_BYTES });
        fixture.settle();
        let cause = Cause::Refused(Refusal::MemberChange(ChangeError::NoLiveMajority(full)));
        assert_eq!(remove(&mut fixture, SOUND), Notice::Failed { id: ID, error: Error::NotApplied(cause) });
        assert_eq!(remove(&mut fixture, full), Notice::Done { id: ID });
    }
}

#[test]
fn a_full_cluster_removes_a_dead_member() {
    let mut fixture = started([2000; 3]);
    fixture.cluster.crash(SOUND, 0);
    fixture.wait(5);
    assert_eq!(remove(&mut fixture, SOUND), Notice::Done { id: ID });
}

#[test]
fn a_needed_follower_begins_no_oversized_snapshot() {
    let mut fixture = outgrown();
    fixture.cluster.crash(SOUND, 0);
    fixture.wait(10);
    assert!(matches!(fixture.cluster.machine(SMALL).raft().received_chunks(), Some((0, _))));
}

#[test]
fn a_snapshot_after_deletions_may_use_the_reserve() {
    let mut fixture = outgrown();
    let logs = [raft::LOG, raft::CHUNKS[0], raft::CHUNKS[1]];
    let entries = logs.into_iter().flat_map(|log| fixture.cluster.disk(SMALL).log(log));
    let used_bytes: u64 = entries.map(|(_, entry)| stored_bytes(entry)).sum();
    fixture.disks[2] = used_bytes + 500;
    fixture.write(LEADER, Command::Clear, None).unwrap();
    fixture.wait(8);
    assert_eq!(fixture.write(SMALL, push(), None), Ok(1));
}
