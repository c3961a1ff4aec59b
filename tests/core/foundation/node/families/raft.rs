//! Bare Raft, and a replicated state machine.

use quorate::id::RequestId;
use quorate::raft::{Config, Entry, Index, Notice, Raft, Refusal, Request};
use quorate::replicated::{self, Replica, StateMachine};

use super::*;

const LIMIT: usize = 6272;

fn bare() -> Fleet<Raft<Blob>> {
    Fleet::new(3, |me, _| member(me, Config::new(CLUSTER, NODES)))
}

fn proposal(commands: impl IntoIterator<Item = Blob>) -> Request<Blob> {
    Request::Propose { id: RequestId(0), commands: commands.into_iter().collect() }
}

/// Commits 200 commands. One follower then receives all of them in batches.
fn replicate(command: fn(u64) -> Blob) {
    let mut fleet = bare();
    fleet.net.stop(THREE);
    fleet.work(
        0..200,
        |fleet, job| fleet.net.ask(fleet.find(Raft::is_leader), proposal([command(job)])),
        |fleet, _, notice| match notice {
            Notice::Committed { entries, .. } => {
                entries.iter().filter_map(Entry::command).for_each(|command| fleet.finish(command.job));
            }
            Notice::Rejected { reason, .. } => panic!("{reason}"),
            _ => {}
        },
    );
    fleet.restart(THREE);
    let commit = fleet.machine(ONE).commit();
    fleet.wait_for(THREE, |raft| raft.commit() >= commit);
    let log = |id| fleet.net.hosts[&id].image.range(JOURNAL, 1..=commit.0);
    assert!(log(ONE).eq(log(THREE)));
}

#[test]
fn bare_raft_replicates() {
    replicate(|job| Blob::mixed(job, LIMIT));
}

#[test]
fn commands_with_wrong_sizes_share_no_long_append() {
    replicate(|job| Blob::understated(job, 3000));
}

/// With a wrong previous entry, the follower would reject a part, and need another round trip.
#[test]
fn the_parts_of_a_long_append_arrive_together() {
    let mut fleet = bare();
    fleet.net.carrier = Carrier::Datagrams;
    fleet.net.stop(THREE);
    fleet.wait(SECOND);
    fleet.net.ask(fleet.find(Raft::is_leader), proposal(vec![Blob::understated(0, 3000); 8]));
    // The next leader sends these entries in a later term.
    fleet.wait(SECOND);
    fleet.restart(fleet.find(Raft::is_leader));
    fleet.wait(SECOND);
    fleet.restart(THREE);
    let before = fleet.machine(THREE).last();
    fleet.wait_for(THREE, |raft| raft.last() != before);
    assert_eq!(fleet.machine(THREE).last(), fleet.machine(ONE).last());
}

#[test]
fn only_a_command_that_fits_no_message_is_refused() {
    let mut fleet = bare();
    let leader = fleet.find(Raft::is_leader);
    for command in Blob::too_large(LIMIT) {
        let refused = Notice::Refused { id: RequestId(0), reason: Refusal::TooLarge { limit: LIMIT } };
        assert_eq!(fleet.answer(leader, proposal([Blob::new(0, 1), command])), Some(refused));
    }
    let several = proposal(vec![Blob::new(0, LIMIT); 3]);
    assert!(matches!(fleet.answer(leader, several), Some(Notice::Accepted { .. })));
}

/// The largest chunks fill several windows. Both ends crash during the transfer.
#[test]
fn bare_raft_sends_a_snapshot() {
    const CHUNKS: u8 = 20;
    const ID: RequestId = RequestId(0);
    let mut fleet = Fleet::<Raft<Blob>>::new(3, |me, _| {
        let mut config = Config::new(CLUSTER, NODES);
        config.trailing_entries = 0;
        member(me, config)
    });
    fleet.net.stop(THREE);
    fleet.wait(SECOND);
    fleet.net.ask(fleet.find(Raft::is_leader), proposal([Blob::new(0, 1)]));
    fleet.wait(SECOND);

    let index = fleet.machine(ONE).commit();
    let save = |chunk: u8, bytes| {
        let data = vec![chunk; bytes].into();
        Request::SaveSnapshot { id: ID, index, chunk: chunk.into(), data, is_last: chunk + 1 == CHUNKS }
    };
    let too_large = Notice::Refused { id: ID, reason: Refusal::TooLarge { limit: LIMIT } };
    assert_eq!(fleet.answer(ONE, save(0, LIMIT + 1)), Some(too_large));
    for node in [ONE, TWO] {
        for chunk in 0..CHUNKS {
            assert_eq!(fleet.answer(node, save(chunk, LIMIT)), Some(Notice::SnapshotSaved { id: ID }));
        }
    }

    fleet.restart(THREE);
    for (chunks, victim) in [(2, THREE), (11, fleet.find(Raft::is_leader))] {
        fleet.wait_for(THREE, |raft| raft.received_chunks().is_some_and(|(done, _)| done >= chunks));
        fleet.restart(victim);
    }
    fleet.first(|_, node, notice| (node == THREE && matches!(notice, Notice::Restore { .. })).then_some(()));
    for chunk in 0..CHUNKS {
        let read = fleet.answer(THREE, Request::ReadSnapshot { id: ID, index, chunk: chunk.into() });
        assert_eq!(read, Some(Notice::SnapshotChunk { id: ID, data: vec![chunk; LIMIT].into() }));
    }

    // The entry of the new leader follows the snapshot.
    fleet.net.ask(THREE, Request::Restored { index });
    let next = fleet.first(|_, node, notice| match notice {
        Notice::Committed { first, .. } if node == THREE => Some(first),
        _ => None,
    });
    assert_eq!(next.0, index.0 + 1);
}

#[derive(Default)]
struct Table(BTreeMap<u64, String>);

impl StateMachine for Table {
    type Command = (u64, String);
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = BTreeMap<u64, String>;

    fn apply(&mut self, _: Index, entry: (u64, String)) {
        self.restore(entry);
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Self::Snapshot {
        self.0.clone()
    }

    fn restore(&mut self, (key, value): (u64, String)) {
        self.0.insert(key, value);
    }
}

/// Returns the number of snapshots that a follower restores after it has missed all `writes`.
fn catch_up(writes: u64) -> u64 {
    let mut fleet = Fleet::<Replica<Table>>::new(3, |me, _| crate::lines::member(me, |_| {}));
    fleet.net.stop(THREE);
    fleet.work(
        0..writes,
        |fleet, job| {
            let command = (job % 50, format!("{job:010}").repeat(625));
            let write = replicated::Request::Write { id: RequestId(job), command, number: None };
            fleet.net.ask(fleet.node_for(job), write);
        },
        |fleet, _, notice| {
            if let replicated::Notice::Applied { id, .. } = notice {
                fleet.finish(id.0);
            }
        },
    );
    fleet.wait(6 * SECOND);
    fleet.restart(THREE);
    let state = fleet.machine(ONE).state().0.clone();
    fleet.wait_for(THREE, |replica| replica.state().0 == state);
    fleet.machine(THREE).status().snapshots_restored
}

#[test]
fn a_replica_catches_up_from_the_log() {
    assert_eq!(catch_up(100), 0);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_replica_catches_up_from_a_snapshot() {
    assert!(catch_up(11_000) > 0);
}
