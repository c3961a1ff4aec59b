//! Recovery of an orchestrator from its disk.

use quorate::durable::{Record, Recover, RecoverError};
use quorate::id::{ClusterId, NodeId};
use quorate::saga::{
    Action, Cell, Config, Definition, EPOCH, End, Entry, Epoch, FORGOTTEN, JOURNAL, Notice, OnUnknownOutcome,
    Orchestrator, RequestRefusal, SagaId, Version,
};
use quorate_core::internal::hidden::saga::Event;

use crate::bench::{Bench, DEFINITION, Disk, ME, SAGA, VERSION, diamond, forward_diamond, member, s};
use crate::shared::recovery::{assert_inconsistent, event, with};

/// The node that has written [`disk`].
pub const OWNER: NodeId = ME;

pub fn recover(disk: &Disk) -> Result<Orchestrator<u32>, RecoverError> {
    Orchestrator::recover(member([diamond(OnUnknownOutcome::Retry)]), disk, 0)
}

/// A disk with one unfinished saga.
pub fn disk() -> Disk {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.deliver_one();
    bench.deliver_one();
    bench.disk
}

#[test]
fn recovery_restores_the_durable_state() {
    let disk = disk();
    let machine = recover(&disk).expect("recovers");
    assert_eq!(machine.epoch(), Epoch(1));
    machine.check().expect("a recovered orchestrator must be valid before its first step");
    let standing: Vec<_> =
        machine.sagas().map(|(id, standing)| (id, standing.done.iter().collect())).collect();
    assert_eq!(standing, [(SAGA, vec![s(0)])]);
}

#[test]
fn a_contradictory_disk_is_refused() {
    assert_eq!(recover(&with([Record::Remove { cell: EPOCH }])).unwrap_err(), RecoverError::Missing(EPOCH));
    let forgotten = Record::append(JOURNAL, 3, Entry::Forgotten { saga: SAGA });
    let too_many: [Event; 2] = [Event::Done(s(4)), Event::Done(s(255))];
    let inconsistent = [
        with([Record::Put { cell: EPOCH, value: Cell::Forgotten(SAGA) }]),
        with([Record::Put { cell: FORGOTTEN, value: Cell::Epoch(Epoch(1)) }]),
        with([Record::Put { cell: EPOCH, value: Cell::Epoch(Epoch(u64::MAX)) }]),
        with([event(3, 9, Event::Done(s(0)))]),
        with([event(3, 1, Event::Done(s(3)))]),
        with([event(3, 1, Event::Refused(s(0)))]),
        with([event(3, 1, Event::Undone(s(0)))]),
        with([event(3, 1, Event::Stuck(s(3)))]),
        with([
            event(3, 1, Event::Done(s(1))),
            event(4, 1, Event::Done(s(2))),
            event(5, 1, Event::Undone(s(1))),
        ]),
        with([forgotten]),
        with([event(3, 1, too_many[0])]),
    ];
    assert_inconsistent(&inconsistent);
    let headless = with([Record::Discard { log: JOURNAL, upto: 1 }]);
    assert!(matches!(recover(&headless), Err(RecoverError::Inconsistent(_))), "the first entry is missing");
    assert!(recover(&with([event(3, 1, too_many[1])])).is_ok_and(|machine| machine.check().is_ok()));
}

#[test]
fn a_saga_waits_while_its_definition_is_missing() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.deliver_one();
    bench.deliver_one();
    let both = bench.member.clone();
    let mut outline = quorate::saga::StepGraph::new();
    outline.add_step(crate::bench::step(1, quorate::saga::Kind::Pivot, &[], OnUnknownOutcome::Retry));
    let second = Definition::new(DEFINITION, Version(2), outline).expect("valid");
    bench.member = member([second.clone()]);
    bench.network.clear();
    bench.crash();
    let shelved = Notice::DefinitionMissing { saga: SAGA, definition: DEFINITION, version: VERSION };
    assert!(bench.notices.contains(&shelved));
    assert!(!bench.fire_one() && bench.network.is_empty(), "the saga must wait");
    for request in [bench.cancel(), bench.resolve(0, quorate::saga::Resolution::Retry), bench.forget(SAGA)] {
        let refused = Notice::Refused { id: request, reason: RequestRefusal::UnknownDefinition };
        assert_eq!(bench.answers(request), [refused]);
    }
    let other = bench.request(|id| quorate::saga::Request::Begin {
        id,
        saga: SagaId(2),
        definition: DEFINITION,
        version: Version(2),
        input: 0,
    });
    assert_eq!(bench.answers(other), [Notice::Accepted { id: other }], "other sagas can begin");
    bench.member = member([both.config.definitions[0].clone(), second]);
    bench.crash();
    bench.run();
    assert_eq!(bench.end(), Some(End::Completed));
}

#[test]
fn a_definition_changed_in_place_counts_as_missing() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.member = member([forward_diamond(OnUnknownOutcome::Retry)]);
    bench.crash();
    assert!(bench.notices.iter().any(|notice| matches!(notice, Notice::DefinitionMissing { .. })));
}

#[test]
fn a_request_before_start_begins_an_epoch() {
    let mut bench = Bench::not_started(Config::new(ClusterId(7), [diamond(OnUnknownOutcome::Retry)]));
    bench.add_executor();
    bench.begin();
    bench.step(quorate::machine::Input::Start);
    assert_eq!(bench.machine().epoch(), Epoch(1));
    bench.run();
    assert_eq!(bench.end(), Some(End::Completed));
    assert_eq!(bench.services.received.iter().filter(|heard| **heard == (s(0), Action::Do)).count(), 1);
}
