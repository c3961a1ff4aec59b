//! Files that an operator has deleted, swapped or rolled back, and rebuilds in which any one call fails.

use std::sync::Arc;
use std::time::Duration;

use quorate::durable::{Record, Recover};
use quorate::id::NodeId;
use quorate::raft::{Cell, Entry, StoreId};
use quorate::replicated::backup::{BackupFault, NewCluster};
use quorate::replicated::{Halt, Member, Operation, Replica, Request};

use super::database::Database;
use super::fixture::{Fixture, config, short_log};
use super::host::{Event, Host, Outage, Part, Store};
use super::internal::replicated::disk::{self, Echo, EncodedBatch, FilePart, Job, Rebuild, last_entry};
use super::judge::Judge;
use super::rebuilding::{back_up, recover, restore};
use crate::generated::dice::Dice;

pub(super) const SCENARIOS: [fn(&mut Dice); 7] = [
    deleted_state,
    foreign_state,
    rolled_back_logs,
    rolled_back_leader,
    interrupted_installation,
    failed_rebuild,
    refused_rebuild,
];

const FOUNDER: NodeId = NodeId(9);

fn founder(cluster: u64) -> Member {
    Member { me: FOUNDER, config: Arc::new(config(cluster, &[FOUNDER])) }
}

/// A deleted database is rebuilt from a whole log, and serves no read before that. Behind a marker, its node halts.
fn deleted_state(dice: &mut Dice) {
    let trailing_entries = dice.pick(&[0, 1000]);
    let (mut fixture, [leader, follower, _]) = Fixture::new(|config| {
        short_log(config);
        config.raft.trailing_entries = trailing_entries;
    });
    let rows = 15 + dice.index(10);
    fixture.write_many(leader, rows);
    let snapshot = fixture.host(follower).replica.status().snapshot;
    fixture.event(follower, Event::Hold(Part::Writer));
    fixture.event(follower, Event::Restart(Outage::Deletion));
    let id = fixture.next_id();
    fixture.event(follower, Event::Call(Request::ReadLocal { id, query: () }));
    fixture.wait(1);
    if trailing_entries == 0 {
        assert_eq!(fixture.host(follower).halt(), Some(Halt::StateBehind(snapshot)));
        assert!(fixture.result(follower, id).is_err(), "a halted node serves no read");
    } else {
        assert_eq!(fixture.answer(follower, id), None, "a read waits for the replay");
        fixture.event(follower, Event::Resume(Part::Writer));
        assert!(fixture.result(follower, id).is_ok(), "the replay releases the read");
        assert_eq!(fixture.read(follower), Ok(rows));
    }
}

/// Neither a start nor a recovery accepts the database of another cluster, even of one with the same id.
fn foreign_state(dice: &mut Dice) {
    let (mut fixture, [leader, follower, _]) = Fixture::new(|_| {});
    let mut other = Fixture::empty(2, Judge::default());
    other.start(leader, config(dice.pick(&[1, 3]), &[leader]), Store::default(), Database::default());
    other.write_many(leader, 1);
    fixture.restart_with(follower, |_, _, database| database.clone_from(&other.host(leader).database));
    assert_eq!(fixture.host(follower).halt(), Some(Halt::ForeignState));
    let refusal = recover(fixture.host(follower), founder(2)).err();
    assert_eq!(refusal, Some(BackupFault::Incompatible(Halt::ForeignState)));
}

/// All stores are replaced by older ones. The one database that stays is ahead of the new log, so its node halts.
fn rolled_back_logs(dice: &mut Dice) {
    let (mut fixture, nodes @ [leader, _, ahead]) = Fixture::new(|_| {});
    let older = nodes.map(|node| fixture.host(node).clone());
    fixture.write_many(leader, 5);
    fixture.cluster.application = None;
    for (node, host) in nodes.into_iter().zip(older) {
        fixture.restart_with(node, |_, store, database| {
            *store = host.store;
            if node != ahead {
                *database = host.database;
            }
        });
    }
    fixture.event(ahead, Event::Isolate(true));
    fixture.wait(1);
    let stamped = fixture.host(ahead).database.current.last().index;
    fixture.write_many(fixture.leader().expect("the others elect a leader"), dice.index(9));
    fixture.event(ahead, Event::Isolate(false));
    assert!(fixture.read(ahead).is_err(), "data that are ahead of the log serve no read");
    assert_eq!((fixture.host(ahead).halt(), fixture.rows(ahead)), (Some(Halt::StateAhead(stamped)), 5));
}

/// A leader whose log lacks the entry of its stamp halts at its election, before any read could show that.
fn rolled_back_leader(dice: &mut Dice) {
    let me = NodeId(1);
    let mut fixture = Fixture::empty(1, Judge::default());
    fixture.start(me, config(1, &[me]), Store::default(), Database::default());
    fixture.write_many(me, 1);
    let older = fixture.host(me).store.clone();
    fixture.write_many(me, 1 + dice.index(3));
    let stamped = fixture.host(me).database.current.last().index;
    fixture.cluster.application = None;
    fixture.restart_with(me, |_, store, _| *store = older);
    // Each start appends an entry before it halts. So a later log reaches the stamp, in another term.
    for _ in 0..3 {
        fixture.event(me, Event::Hold(Part::Inbox));
        for _ in 0..20 {
            fixture.cluster.expire_next();
            if !fixture.host(me).replica.raft().is_leader() {
                fixture.event(me, Event::Advance(Part::Inbox));
            }
        }
        assert_eq!(fixture.host(me).halt(), Some(Halt::StateAhead(stamped)));
        fixture.event(me, Event::Restart(Outage::Kill));
    }
}

/// A follower that has received a copy, and has not begun to install it. The leader has 33 rows.
fn with_received_copy() -> (Fixture, NodeId) {
    let (mut fixture, [leader, _, lagging]) = Fixture::lagging(|_| {});
    fixture.event(lagging, Event::Hold(Part::Writer));
    fixture.event(lagging, Event::Isolate(false));
    fixture.wait(1);
    fixture.write_many(leader, 3);
    (fixture, lagging)
}

/// The node crashes after any step of its installation. It installs the copy at most once.
fn interrupted_installation(dice: &mut Dice) {
    let (mut fixture, lagging) = with_received_copy();
    // The marker that would replace the copy does not become durable.
    fixture.event(lagging, Event::Hold(Part::Store));
    (0..dice.below(16)).for_each(|_| fixture.event(lagging, Event::Advance(Part::Writer)));
    let has_data = fixture.rows(lagging) > 0;
    let installations = fixture.count(lagging, &Job::Install);
    fixture.event(lagging, Event::Restart(dice.pick(&[Outage::Kill, Outage::PowerCut])));
    [Part::Store, Part::Writer].into_iter().for_each(|part| fixture.event(lagging, Event::Resume(part)));
    assert_eq!(fixture.read(lagging), Ok(33));
    let further = fixture.count(lagging, &Job::Install) - installations;
    assert_eq!(further, usize::from(!has_data), "a copy replaces only older data");
}

/// The files of a new cluster. One call fails, before it has any effect.
struct Failing<'a> {
    survivor: &'a Host,
    store: Store,
    database: Database,
    calls: u64,
    failing: u64,
}

impl Failing<'_> {
    const FAULT: BackupFault = BackupFault::IndexExhausted;

    const fn count_call(&mut self) -> Result<(), BackupFault> {
        self.calls += 1;
        if self.calls == self.failing { Err(Self::FAULT) } else { Ok(()) }
    }

    fn run(&mut self, job: Job) -> Result<(), BackupFault> {
        self.count_call()?;
        assert!(self.database.run(job).is_some(), "each job fits the files");
        Ok(())
    }
}

impl disk::Database for Failing<'_> {
    type Error = BackupFault;

    fn write(&mut self, records: &[Record<Cell, Entry<Operation>>]) -> Result<(), BackupFault> {
        self.count_call()?;
        records.iter().for_each(|record| self.store.apply(record.clone()).expect("each record applies"));
        Ok(())
    }

    fn adopt_survivor(&mut self) -> Result<Option<Vec<u8>>, BackupFault> {
        self.count_call()?;
        self.database = Database::with_data(self.survivor.database.current.clone());
        Ok(self.database.current.stamp.clone())
    }

    fn unpack(&mut self, is_first: bool, parts: Vec<FilePart>) -> Result<(), BackupFault> {
        self.run(Job::Unpack { is_first, parts })
    }

    fn install(&mut self) -> Result<Option<Vec<u8>>, BackupFault> {
        self.run(Job::Install)?;
        Ok(self.database.current.stamp.clone())
    }

    fn apply(&mut self, batch: EncodedBatch) -> Result<(), BackupFault> {
        self.run(Job::Apply(batch))
    }

    fn sync(&mut self) -> Result<(), BackupFault> {
        self.run(Job::Sync)
    }
}

/// Each call of a restore or a recovery fails in turn. No replica starts on the files that this leaves.
fn failed_rebuild(dice: &mut Dice) {
    let (fixture, lagging) = with_received_copy();
    let survivor = fixture.host(lagging);
    let leader = fixture.host(fixture.leader().expect("a leader"));
    let raft = survivor.replica.raft();
    assert_eq!(
        last_entry(&survivor.store).map(|(owner, last)| (owner.node, last)),
        Ok((lagging, raft.last()))
    );
    let file = dice.one_in(2).then(|| back_up(leader).expect("the leader gives a backup"));
    for failing in 1.. {
        let mut files =
            Failing { survivor, store: Store::default(), database: Database::default(), calls: 0, failing };
        let cluster = NewCluster::new(founder(2), &files.store, StoreId(2 << 32), Duration::ZERO, usize::MAX);
        let rebuild = Rebuild::new(cluster.expect("the setup is valid"), &mut files);
        let result = match &file {
            Some(file) => {
                let mut pieces = file.chunks(100);
                rebuild.restore("rows", || Ok(pieces.next().unwrap_or_default().to_vec()))
            }
            None => rebuild.recover(&survivor.store),
        };
        let starts = !files.store.is_empty() && Replica::<Echo>::recover(founder(2), &files.store, 0).is_ok();
        if files.calls < failing {
            let restored = result.expect("a rebuild without a failure succeeds");
            let data = &files.database.durable;
            assert_eq!(
                (restored.last, data.last().index),
                (raft.last(), restored.index),
                "the old and the new index"
            );
            return assert!(
                starts && data.rows == leader.database.current.rows,
                "the durable data are complete"
            );
        }
        assert_eq!((result.err(), starts), (Some(Failing::FAULT), false), "the failure of call {failing}");
    }
}

fn refused_rebuild(dice: &mut Dice) {
    let (mut fixture, [leader, ..]) = Fixture::new(|config| config.max_version = 1);
    fixture.wait(1);
    fixture.write_many(leader, 3);
    let host = fixture.host(leader);
    let file = back_up(host).expect("the leader gives a backup");
    let with_version = |cluster| {
        let mut member = founder(cluster);
        Arc::make_mut(&mut member.config).max_version = 1;
        member
    };
    assert!(restore(&file, with_version(2)).is_ok() && recover(host, with_version(2)).is_ok());
    assert_eq!(restore(&file[..dice.index(file.len())], with_version(2)).err(), Some(BackupFault::Truncated));
    let outdated = Some(BackupFault::Incompatible(Halt::UnsupportedVersion(1)));
    assert_eq!(
        [restore(&file, founder(2)).err(), recover(host, founder(2)).err()],
        [outdated.clone(), outdated]
    );
    for refusal in [restore(&file, with_version(1)).err(), recover(host, with_version(1)).err()] {
        assert!(
            matches!(&refusal, Some(BackupFault::Setup(error)) if error.field == "cluster"),
            "{refusal:?}"
        );
    }
}
