//! Disks of a few kilobytes that are measured after each step, while the state grows until a write is refused.

use std::time::Duration;

use quorate::Payload;
use quorate::id::NodeId;
use quorate::internal::replicated::{Condition, Obstacle};
use quorate::raft::{self, CHUNKS, ChangeError, LOG, MemberChange, Refusal};
use quorate::replicated::{Cause, CommandNumber, Error};

use super::super::group::{ELECTION, Event, Group, INTERVAL, LEADER, SECOND, THIRD};
use super::super::{Command, Notice, Request};
use crate::generated::dice::Dice;
use crate::generated::generator::Run;

const NODES: [NodeId; 3] = [LEADER, SECOND, THIRD];
const DISK_BYTES: u64 = 64_000;
const AMPLE_BYTES: u64 = 1 << 40;
const BLOB_BYTES: u32 = 900;

struct Disks {
    group: Group,
    capacities: [u64; 3],
    /// The size of the state.
    ballast: u32,
}

pub(super) fn run(run: &mut Run) {
    let mut dice = run.dice();
    let scenarios: [fn(&mut Dice); 6] =
        [equal_disks, outgrown_member, outgrown_member, needed_member, removal, oversized_snapshot];
    dice.pick(&scenarios)(&mut dice);
    run.count_events(1);
}

/// A full cluster reads, answers retries and deletes, and then writes again.
fn equal_disks(dice: &mut Dice) {
    let mut disks = Disks::new(dice, [DISK_BYTES; 3]);
    let node = dice.pick(&NODES);
    let id = disks.group.ask(node, |id| Request::OpenSession { id });
    let Ok(Notice::SessionOpened { session, .. }) = disks.group.await_answer(node, id) else {
        panic!("no session")
    };
    let numbered = |disks: &mut Disks, number| {
        let number = Some(CommandNumber { session, number, acknowledged: 0 });
        let id = disks.group.ask(node, |id| Request::Write { id, command: Command::of_size(1000), number });
        disks.group.result(node, id)
    };
    assert_eq!(numbered(&mut disks, 0), Ok(()));
    let refusal = disks.fill(LEADER);
    assert!(matches!(refusal, Error::NotApplied(Cause::DiskFull(_))), "{refusal:?} refuses growth");
    assert!(u64::from(disks.ballast) > DISK_BYTES / 4, "the state has only {} bytes", disks.ballast);
    assert!(
        matches!(numbered(&mut disks, 1), Err(Error::Unknown(Cause::DiskFull(_)))),
        "a new number is refused"
    );
    assert_eq!(numbered(&mut disks, 0), Ok(()), "a retry gets its response");
    let id = disks.group.ask(node, |id| Request::Read { id, query: () });
    assert_eq!(disks.group.result(node, id), Ok(()), "a full cluster reads");
    disks.clear(node);
    disks.run_for(INTERVAL * 6);
    NODES
        .into_iter()
        .for_each(|node| assert_eq!(disks.grow(node), Ok(()), "a deletion makes room at {node}"));
}

/// A majority with room outgrows one small disk. That node stops leading, and recovers once data is deleted.
fn outgrown_member(dice: &mut Dice) {
    let small = dice.pick(&[LEADER, THIRD, THIRD]);
    let mut disks = Disks::new(dice, NODES.map(|node| if node == small { DISK_BYTES } else { AMPLE_BYTES }));
    let mut refusals = 0;
    while u64::from(disks.ballast) < DISK_BYTES {
        let leader = disks.group.leader().expect("a leader");
        if disks.grow(leader).is_err() {
            refusals += 1;
            assert!(leader == small && refusals < 5, "a minority of full disks stops no write");
            disks.run_for(INTERVAL * 4);
        }
    }
    disks.run_for(INTERVAL * 6);
    let leader = disks.group.leader().filter(|leader| *leader != small).expect("a node with room leads");
    assert_eq!(disks.group.vitals(small).condition, Condition::DiskFull);
    let members = disks.group.vitals(leader).members;
    assert!(
        members.iter().all(|it| (it.waits_for == Some(Obstacle::DiskFull)) == (it.node == small)),
        "{members:?}"
    );

    // Only a command can shrink the state, and the pauses between the attempts double.
    let saved = disks.group.saved(leader);
    disks.run_for(INTERVAL * 4);
    assert_eq!((saved, disks.group.saved(leader)), (1, 1), "the snapshots for a full follower");
    let mut attempts = Vec::new();
    for interval in 0..8 {
        let before = disks.group.saved(leader);
        disks.group.write(leader, Command::default());
        disks.run_for(INTERVAL);
        attempts.extend((before..disks.group.saved(leader)).map(|_| interval));
    }
    // The pauses begin with 2 intervals, and anew whenever no member is full.
    assert!(matches!(attempts[..], [0, 2, 6] | [0, 4]), "useless deletions cause snapshots at {attempts:?}");
    let lost = Notice::Raft(raft::Notice::LongMessagesLost { peer: small });
    assert_eq!(disks.group.count_notices(leader, &lost), 0, "a full follower is no lossy path");

    if dice.one_in(3) {
        disks.capacities = [AMPLE_BYTES; 3];
    } else {
        disks.clear(leader);
        if let Some(dead) = dice.try_pick(&NODES).filter(|node| *node != small) {
            disks.group.cluster.crash(dead, 0);
        }
    }
    disks.run_for(INTERVAL * 16);
    assert_eq!(disks.grow(small), Ok(()), "the small node recovers");
}

/// Beside a dead voter, the smallest disk counts at every node.
fn needed_member(dice: &mut Dice) {
    let mut disks = Disks::new(dice, [AMPLE_BYTES, AMPLE_BYTES, DISK_BYTES]);
    if dice.one_in(2) {
        disks.group.cluster.crash(SECOND, 0);
        disks.run_for(INTERVAL * 5);
        assert_eq!(disks.fill(LEADER), Error::NotApplied(Cause::DiskFull(THIRD)));
    } else {
        // The follower falls behind. No snapshot fits on its disk, but its reserve holds the entries.
        (0..22).for_each(|_| assert_eq!(disks.grow(LEADER), Ok(())));
        disks.capacities[2] = 30_000;
        disks.run_for(INTERVAL);
        assert_eq!(disks.grow(LEADER), Ok(()));
        disks.run_for(INTERVAL * 6);
        disks.group.cluster.crash(SECOND, 0);
        disks.run_for(INTERVAL * 10);
    }
    disks.clear(disks.group.leader().expect("the small node completes a quorum"));
}

/// No removal makes the cluster depend on a full member, unless it does already.
fn removal(dice: &mut Dice) {
    let mut disks = Disks::new(dice, [AMPLE_BYTES; 3]);
    let full = dice.pick(&[Some(LEADER), Some(THIRD), None]);
    disks.capacities =
        NODES.map(|node| if full.is_none_or(|full| full == node) { 2000 } else { AMPLE_BYTES });
    disks.run_for(Duration::ZERO);
    let remove = |disks: &mut Disks, node| {
        let id = disks.group.change(LEADER, vec![MemberChange::Remove { node }]);
        disks.group.result(LEADER, id)
    };
    if let Some(full) = full {
        let refusal = Refusal::MemberChange(ChangeError::NoLiveMajority(full));
        assert_eq!(remove(&mut disks, SECOND), Err(Error::NotApplied(Cause::Refused(refusal))));
    } else {
        disks.group.cluster.crash(SECOND, 0);
        disks.run_for(ELECTION * 2);
    }
    assert_eq!(remove(&mut disks, full.unwrap_or(SECOND)), Ok(()), "a full or dead member is removed");
}

/// A state that grows by more than its commands: its snapshot is abandoned before it fills the disk, and counts from then on.
fn oversized_snapshot(dice: &mut Dice) {
    let mut group = Group::new(dice, 1, &|config| config.compact_after_bytes = 600);
    group.write(LEADER, Command { ballast: Some(dice.pick(&[63_000, 100_000])), ..Command::default() });
    group.cluster.node_mut(LEADER).disk_works = false;
    group.submit(LEADER, Command::of_size(600));
    let chunk_bytes = |group: &Group| CHUNKS.iter().map(|log| group.chunk_bytes(LEADER, *log)).sum::<u64>();
    let mut most = 0;
    while group.cluster.node_mut(LEADER).write_next().is_some() {
        let used_bytes = chunk_bytes(&group);
        most = most.max(used_bytes);
        let free_bytes = DISK_BYTES.saturating_sub(used_bytes);
        group.cluster.request(LEADER, Request::DiskSpace { used_bytes, free_bytes });
    }
    // The last eighth of the reserve is for deletions.
    let limit = DISK_BYTES - DISK_BYTES / 32;
    assert!((limit - 512..=limit).contains(&most), "the abandoned snapshot has taken {most} bytes");
    assert_eq!((chunk_bytes(&group), group.replica(LEADER).room()), (0, Some((LEADER, 0))));
    group.cluster.node_mut(LEADER).disk_works = true;
    group.write(LEADER, Command { ballast: Some(0), ..Command::default() });
    let has_room =
        |group: &Group| group.replica(LEADER).room().is_some_and(|(_, room)| room > DISK_BYTES / 4);
    group.require("a deletion makes room", INTERVAL * 2, &has_room);
}

impl Disks {
    fn new(dice: &mut Dice, capacities: [u64; 3]) -> Self {
        let group = Group::new(dice, 3, &|config| config.max_session_bytes = 1100);
        let mut disks = Self { group, capacities, ballast: 0 };
        disks.run_for(INTERVAL * 2);
        disks
    }

    fn measure(&mut self, node: NodeId) {
        let Some((_, capacity)) = NODES.into_iter().zip(self.capacities).find(|(id, _)| *id == node) else {
            return;
        };
        let mut used_bytes = 0;
        if capacity < AMPLE_BYTES {
            let commands = self.group.cluster.disk(node).log(LOG).filter_map(|(_, entry)| entry.command());
            used_bytes += commands.map(|command| command.size_bytes() as u64 + 4).sum::<u64>();
            used_bytes += CHUNKS.iter().map(|log| self.group.chunk_bytes(node, *log)).sum::<u64>();
        }
        let free_bytes = capacity.checked_sub(used_bytes).expect("no disk overflows");
        self.group.cluster.request(node, Request::DiskSpace { used_bytes, free_bytes });
    }

    fn run_for(&mut self, duration: Duration) {
        NODES.into_iter().for_each(|node| self.measure(node));
        let end = self.group.cluster.now.after(duration);
        while let Some(event) = self.group.next_event(end) {
            let (Event::Arrival((_, node, _)) | Event::Expiry(node, _)) = event;
            let records = self.group.cluster.node(node).records_written;
            self.group.perform(event);
            if self.group.cluster.node(node).records_written > records {
                self.measure(node);
            }
        }
    }

    fn write(&mut self, node: NodeId, command: Command) -> Result<(), Error> {
        let id = self.group.submit(node, command);
        self.run_for(Duration::ZERO);
        self.group.result(node, id)
    }

    fn grow(&mut self, node: NodeId) -> Result<(), Error> {
        let ballast = self.ballast + BLOB_BYTES;
        self.write(node, Command { ballast: Some(ballast), ..Command::of_size(BLOB_BYTES as usize) })?;
        self.ballast = ballast;
        Ok(())
    }

    /// Returns the first refusal.
    fn fill(&mut self, node: NodeId) -> Error {
        (0..100).find_map(|_| self.grow(node).err()).expect("a small disk refuses growth")
    }

    fn clear(&mut self, node: NodeId) {
        self.ballast = 0;
        let deletion = Command { ballast: Some(0), ..Command::default() };
        assert_eq!(self.write(node, deletion), Ok(()), "a full cluster deletes");
    }
}
