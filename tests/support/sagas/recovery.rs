//! Recovery from a disk.

use quorate::durable::{IDENTITY, Identity, JOURNAL, Record, Recover, RecoverError};
use quorate::id::ClusterId;
use quorate::saga::choreography::GlobalSagaId;
use quorate::saga::{Action, EPOCH, OnUnknownOutcome, PerStep, SagaId, Version};

use crate::bench::{Bench, CLUSTER, Disk, FIRST, Fate, SAGA, diamond, n, name, s};
use crate::records::{Cell, Entry, Event};
use crate::recovery::{OWNER, disk, recover};

pub fn with(records: impl IntoIterator<Item = Record<Cell, Entry<u32>>>) -> Disk {
    let mut disk = disk();
    records.into_iter().for_each(|record| disk.apply(record).expect("applies"));
    disk
}

pub fn event(index: u64, saga: u64, event: Event) -> Record<Cell, Entry<u32>> {
    let saga = name(GlobalSagaId { saga: SagaId(saga), ..FIRST });
    Record::append(JOURNAL, index, Entry::Event { saga, event })
}

pub fn assert_inconsistent(disks: &[Disk]) {
    for (at, found) in disks.iter().map(recover).enumerate() {
        assert!(matches!(found, Err(RecoverError::Inconsistent(_))), "case {at}: {found:?}");
    }
}

fn without_log(disk: &Disk) -> Disk {
    let mut copy = Disk::default();
    for cell in [IDENTITY, EPOCH] {
        if let Some(value) = disk.get(cell).cloned() {
            copy.apply(Record::Put { cell, value }).expect("applies");
        }
    }
    copy
}

#[test]
fn a_foreign_disk_is_refused() {
    for (cluster, node) in [(ClusterId(8), OWNER), (CLUSTER, n(9))] {
        let found = Identity { cluster, node };
        let value = Cell::Identity(found);
        let foreign = with([Record::Put { cell: IDENTITY, value }]);
        assert_eq!(recover(&foreign).unwrap_err(), RecoverError::Foreign { found });
    }
}

#[test]
fn a_saga_with_too_many_steps_is_refused_without_its_definition() {
    let machine = recover(&disk()).expect("recovers");
    let mut standing = machine.sagas().map(|(_, standing)| standing.clone()).next().expect("present");
    standing.version = Version(99);
    let next = disk().last_index(JOURNAL).expect("an entry") + 1;
    for (steps, is_refused) in [(64, false), (65, true), (300, true)] {
        standing.failed_attempts = PerStep::new(steps);
        let saga = name(GlobalSagaId { saga: SagaId(9), ..FIRST });
        let entry = Entry::Saga { saga, state: Box::new(standing.clone()) };
        let found = recover(&with([Record::append(JOURNAL, next, entry)]));
        assert_eq!(found.is_err(), is_refused, "{steps} steps: {found:?}");
    }
}

#[test]
fn a_disk_needs_an_identity_and_indices_in_range() {
    let anonymous = with([Record::Remove { cell: IDENTITY }]);
    assert_eq!(recover(&anonymous).unwrap_err(), RecoverError::Missing(IDENTITY));
    for index in [0, u64::MAX] {
        let mut disk = without_log(&disk());
        disk.apply(event(index, 1, Event::Done(s(0)))).expect("applies");
        let expected = RecoverError::Inconsistent("the log's indices are out of range");
        assert_eq!(recover(&disk).unwrap_err(), expected);
    }
}

#[test]
fn a_rewritten_log_recovers_the_same_machine() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.set_fates(2, Action::Do, &[Fate::Lost]);
    bench.begin();
    bench.deliver_all();
    let (machine, disk) = bench.initiator(SAGA);
    assert!(disk.log(JOURNAL).count() > 1);
    let anew = machine.canonicalize(disk).expect("the disk recovers");
    assert_eq!((anew.entries.len(), anew.machine.log_entries()), (1, 1));
    let mut disk = without_log(disk);
    for (index, entry) in (1..).zip(anew.entries) {
        disk.apply(Record::append(JOURNAL, index, entry)).expect("applies");
    }
    anew.machine.check_durable_state(&disk).expect("machine and disk must still agree");
    assert!(anew.machine.sagas().eq(machine.sagas()));
}
