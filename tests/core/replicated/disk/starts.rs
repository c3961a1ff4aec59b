//! Starts on files that an operator has changed, backups and restores.

use std::sync::Arc;

use quorate::id::{NodeId, RequestId};
use quorate::machine::Machine;
use quorate::raft::LINEAGE;
use quorate::replicated::backup::BackupFault;
use quorate::replicated::{Halt, Member, Message, Replica, Request};
use quorate::testing::{Cluster, Node};

use super::database::{Data, Database};
use super::fixture::{Fixture, config, short_log};
use super::host::{Event, Outage, Part, Store};
use super::internal::replicated::disk::{Echo, Job};
use super::judge::Judge;
use super::rebuilding::{back_up, recover, restore};

const FOUNDER: NodeId = NodeId(9);

fn founder() -> Member {
    Member { me: FOUNDER, config: Arc::new(config(2, &[FOUNDER])) }
}

#[test]
fn a_restart_reads_no_files_and_applies_nothing_twice() {
    let (mut fixture, [leader, follower, _]) = Fixture::new(short_log);
    fixture.write_many(leader, 25);
    let jobs = fixture.jobs(follower).count();
    fixture.event(follower, Event::Restart(Outage::Kill));
    assert_eq!(fixture.read(follower), Ok(25));
    assert_eq!(fixture.jobs(follower).count(), jobs);
}

#[test]
fn an_older_copy_never_replaces_newer_data() {
    let (mut fixture, [leader, _, lagging]) = Fixture::lagging(|_| {});
    fixture.event(lagging, Event::Hold(Part::Writer));
    fixture.event(lagging, Event::Isolate(false));
    fixture.wait(1);
    fixture.write_many(leader, 3);
    // The marker that would replace the copy does not become durable.
    fixture.event(lagging, Event::Hold(Part::Store));
    fixture.event(lagging, Event::Resume(Part::Writer));
    fixture.event(lagging, Event::Restart(Outage::Kill));
    assert!(fixture.host(lagging).stores_copy());
    fixture.event(lagging, Event::Resume(Part::Store));
    assert_eq!((fixture.count(lagging, &Job::Install), fixture.rows(lagging)), (1, 33));
}

#[test]
fn a_deleted_state_serves_no_read_before_its_log_is_replayed() {
    let (mut fixture, [leader, follower, _]) = Fixture::new(|config| config.compact_after_bytes = 400);
    fixture.write_many(leader, 25);
    fixture.event(follower, Event::Hold(Part::Writer));
    fixture.event(follower, Event::Restart(Outage::Deletion));
    let id = fixture.next_id();
    fixture.event(follower, Event::Call(Request::ReadLocal { id, query: () }));
    fixture.wait(1);
    assert_eq!(fixture.answer(follower, id), None);
    fixture.event(follower, Event::Resume(Part::Writer));
    assert_eq!(fixture.result(follower, id), Ok(25));
}

#[test]
fn a_state_of_another_cluster_with_the_same_id_is_refused() {
    let (mut fixture, [leader, follower, _]) = Fixture::new(|_| {});
    let mut other = Fixture::empty(2, Judge::default());
    other.start(leader, config(1, &[leader]), Store::default(), Database::default());
    other.write_many(leader, 1);
    fixture.restart_with(follower, |_, _, database| database.clone_from(&other.host(leader).database));
    assert_eq!(fixture.host(follower).halt(), Some(Halt::ForeignState));
    let refusal = recover(fixture.host(follower), founder()).err();
    assert_eq!(refusal, Some(BackupFault::Incompatible(Halt::ForeignState)));
}

#[test]
fn a_stamp_never_has_an_identity_that_its_store_lacks() {
    // Admission adopts the identity. Its record is emitted by the next step of Raft, if there is one.
    for steps_raft in [false, true] {
        let (mut fixture, [leader, follower, _]) = Fixture::new(|_| {});
        fixture.write_many(leader, 2);
        fixture.wait(1);
        let is_heartbeat =
            |message: &Message| matches!(message, Message::Raft(quorate::raft::Message::Heartbeat { .. }));
        let mut delivered = fixture.cluster.delivered.iter().rev();
        let (.., heartbeat) =
            delivered.find(|(_, to, it)| *to == follower && is_heartbeat(it)).unwrap().clone();
        fixture.restart_with(follower, |_, store, database| {
            store.apply(quorate::durable::Record::Remove { cell: LINEAGE }).unwrap();
            *database = Database::default();
        });
        // The replay has two batches, since one ends at the entry that sets the level.
        fixture.event(follower, Event::Hold(Part::Writer));
        fixture.cluster.deliver_to(follower, leader, heartbeat.clone());
        fixture.event(follower, Event::Hold(Part::Store));
        let origin = fixture.host(leader).origin();
        assert!(fixture.cluster.node_mut(follower).machine.admit_message(
            leader,
            origin,
            &Message::AskVersion
        ));
        assert!(fixture.host(follower).replica.raft().cluster_identity().is_some());
        if steps_raft {
            fixture.cluster.deliver_to(follower, leader, heartbeat);
        }
        fixture.event(follower, Event::Resume(Part::Writer));
        assert_eq!(fixture.rows(follower), if steps_raft { 0 } else { 2 });
        fixture.event(follower, Event::Restart(Outage::Kill));
        assert_eq!(fixture.host(follower).halt(), None);
    }
}

/// Three nodes, whose stores are replaced by older ones. Only the returned node retains its newer database, and is isolated.
fn rolled_back() -> (Fixture, NodeId) {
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
    (fixture, ahead)
}

#[test]
fn a_state_that_is_ahead_of_rolled_back_logs_halts() {
    // The new log ends before the stamp, or has another entry there.
    for new_writes in [0, 10] {
        let (mut fixture, ahead) = rolled_back();
        let stamped = fixture.host(ahead).database.current.last().index;
        fixture.write_many(fixture.leader().unwrap(), new_writes);
        fixture.event(ahead, Event::Isolate(false));
        assert!(fixture.read(ahead).is_err());
        assert_eq!((fixture.host(ahead).halt(), fixture.rows(ahead)), (Some(Halt::StateAhead(stamped)), 5));
    }
}

#[test]
fn a_leader_whose_log_lacks_the_stamp_halts_at_once() {
    let me = NodeId(1);
    let mut fixture = Fixture::empty(1, Judge::default());
    fixture.start(me, config(1, &[me]), Store::default(), Database::default());
    fixture.write_many(me, 1);
    let older = fixture.host(me).store.clone();
    fixture.write_many(me, 2);
    let stamped = fixture.host(me).database.current.last().index;
    fixture.cluster.application = None;
    fixture.restart_with(me, |_, store, _| *store = older);
    // The first start appends an entry before it halts. So the log of the second one reaches the stamp, in another term.
    for _ in 0..2 {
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

#[test]
fn a_restore_has_the_rows_and_the_index_of_its_backup() {
    let (mut old, [leader, ..]) = Fixture::new(short_log);
    old.write_many(leader, 20);
    let file = back_up(old.host(leader)).unwrap();
    let data = old.host(leader).database.current.clone();
    old.write_many(leader, 5);
    assert!(restore(&file[..file.len() - 1], founder()).is_err());

    let (founded, restored) = restore(&file, founder()).unwrap();
    assert_eq!((&founded.data.rows, restored.last), (&data.rows, data.last()));
    assert_eq!(founded.data.last().index, restored.index);
    let mut new = Fixture::empty(1, Judge::founded_on(&founded.data));
    new.continue_ids(&old);
    new.start(FOUNDER, config(2, &[FOUNDER]), founded.store, Database::with_data(founded.data));
    assert_eq!(new.write(FOUNDER), Ok(21));

    // The newer database of the old cluster cannot take its place.
    new.restart_with(FOUNDER, |_, _, database| database.clone_from(&old.host(leader).database));
    assert_eq!(new.host(FOUNDER).halt(), Some(Halt::ForeignState));
}

#[test]
fn a_recovery_installs_the_copy_that_its_survivor_has_received() {
    let (mut fixture, [leader, _, lagging]) = Fixture::lagging(|_| {});
    fixture.event(lagging, Event::Hold(Part::Writer));
    fixture.event(lagging, Event::Isolate(false));
    fixture.wait(1);
    fixture.write_many(leader, 3);
    assert_eq!((fixture.rows(lagging), fixture.count(lagging, &Job::Install)), (0, 0));
    let (founded, _) = recover(fixture.host(lagging), founder()).unwrap();
    assert_eq!(founded.data.rows, fixture.host(leader).database.current.rows);
}

#[test]
fn each_kind_of_state_refuses_the_snapshot_of_the_other() {
    let me = NodeId(1);
    let mut config = config(1, &[me]);
    short_log(&mut config);
    let member = Member { me, config: Arc::new(config.clone()) };
    let mut on_disk = Fixture::empty(1, Judge::default());
    on_disk.start(me, config.clone(), Store::default(), Database::default());
    on_disk.write_many(me, 20);
    let mut in_memory = Cluster::<Replica<Echo>>::new(1);
    in_memory.add_node(Node::with_disk(me, member.clone(), on_disk.host(me).store.clone(), 0));
    assert!(matches!(in_memory.machine(me).halt(), Some(Halt::UnreadableSnapshot(_))));

    in_memory.add(me, member);
    in_memory.advance(std::time::Duration::from_secs(1));
    for id in (0..20).map(RequestId) {
        in_memory
            .request(me, Request::Write { id, command: super::database::command(id.0, 0), number: None });
    }
    on_disk.start(me, config, in_memory.disk(me).clone(), Database::with_data(Data::default()));
    assert!(matches!(on_disk.host(me).halt(), Some(Halt::UnreadableSnapshot(_))));
}
