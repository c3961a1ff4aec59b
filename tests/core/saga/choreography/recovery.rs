//! Recovery of a participant from its disk.

use std::sync::Arc;

use quorate::durable::{IDENTITY, Identity, Record, Recover, RecoverError};
use quorate::id::NodeId;
use quorate::saga::choreography::{
    Config, Facts, GlobalSagaId, LOW_WATERMARKS, Member, Notice, Participant, Refusal, Rejection,
};
use quorate::saga::{Cause, Definition, End, OnUnknownOutcome, Resolution, SagaId, Version};
use quorate_core::internal::hidden::choreography::{Cell, Event};

use crate::bench::{Bench, CLUSTER, DEFINITION, Disk, ME, SAGA, VERSION, diamond, diamond_with_tail, n, s};
use crate::shared::recovery::{assert_inconsistent, event, with};

/// The node that has written [`disk`].
pub const OWNER: NodeId = NodeId(1);

fn config() -> Config {
    Config::new(CLUSTER, (0..4).map(NodeId), [diamond(OnUnknownOutcome::Retry)])
}

fn member(config: Config) -> Member {
    Member { me: n(1), config: Arc::new(config) }
}

pub fn recover(disk: &Disk) -> Result<Participant<u32>, RecoverError> {
    Participant::recover(member(config()), disk, 0)
}

/// The disk of node 1 after it has learned that its step can begin.
pub fn disk() -> Disk {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.serve_one();
    bench.deliver_one();
    bench.node(n(1)).disk.clone()
}

#[test]
fn recovery_restores_the_durable_state() {
    let machine = recover(&disk()).expect("recovers");
    machine.check().expect("a recovered participant must be valid before its first step");
    let known: Vec<_> =
        machine.sagas().map(|(name, saga)| (name, saga.facts.done.iter().collect())).collect();
    assert_eq!(known, [(SAGA, vec![s(0)])]);
}

#[test]
fn recovery_accepts_a_lower_limit() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.begin_as(GlobalSagaId { initiator: ME, saga: SagaId(2) });
    let mut config = config();
    config.max_sagas = 1;
    let member = Member { me: ME, config: Arc::new(config) };
    let machine = Participant::<u32>::recover(member, &bench.node(ME).disk, 0).expect("recovers");
    assert_eq!((machine.sagas().count(), machine.check()), (2, Ok(())));
}

#[test]
fn a_contradictory_disk_is_refused() {
    let cancelled = Cause::Cancelled;
    let learned = |change: fn(&mut Facts)| {
        let mut facts = Facts::default();
        change(&mut facts);
        with([event(2, 1, Event::Learned(facts))])
    };
    let low_watermarks = Cell::LowWatermarks(vec![(ME, SagaId(2)), (ME, SagaId(1))]);
    let cases = [
        with([Record::Put { cell: IDENTITY, value: Cell::LowWatermarks(vec![]) }]),
        with([Record::Put {
            cell: LOW_WATERMARKS,
            value: Cell::Identity(Identity { cluster: CLUSTER, node: n(1) }),
        }]),
        with([Record::Put { cell: LOW_WATERMARKS, value: low_watermarks }]),
        with([event(2, 9, Event::Done(s(0)))]),
        with([event(2, 1, Event::Done(s(3)))]),
        with([event(2, 1, Event::Done(s(4)))]),
        with([event(2, 1, Event::WithoutEffect(s(1)))]),
        with([event(2, 1, Event::GivenUp(s(0), cancelled))]),
        with([event(2, 1, Event::GivenUp(s(1), cancelled))]),
        with([event(2, 1, Event::GivenUp(s(3), Cause::Exhausted(s(3))))]),
        with([event(2, 1, Event::CancelRequested(Cause::Refused(s(1))))]),
        with([event(2, 1, Event::Stuck(s(2)))]),
        with([event(2, 1, Event::EndAcknowledged)]),
        learned(|facts| facts.cause = Some(Cause::Cancelled)),
        learned(|facts| {
            facts.done = quorate::saga::StepSet::first(4);
            facts.failed = quorate::saga::StepSet::of(quorate::saga::StepId(1));
            facts.cause = Some(Cause::Refused(quorate::saga::StepId(1)));
        }),
    ];
    assert_inconsistent(&cases);
    let over =
        with([Record::Put { cell: LOW_WATERMARKS, value: Cell::LowWatermarks(vec![(ME, SagaId(2))]) }]);
    assert_eq!(recover(&over).expect("recovers").sagas().len(), 0, "entries of forgotten sagas are skipped");
    assert!(recover(&with([event(2, 1, Event::Done(s(255)))])).is_ok_and(|machine| machine.check().is_ok()));
}

#[test]
fn a_saga_waits_while_its_definition_is_missing() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.serve_one();
    bench.deliver_one();
    let old = bench.node(n(1)).config.clone();
    let second = {
        let mut outline = quorate::saga::StepGraph::new();
        let pivot = diamond(OnUnknownOutcome::Retry).steps()[3].clone();
        outline.add_step(quorate::saga::Step { after: vec![], ..pivot });
        Definition::new(DEFINITION, Version(2), outline).expect("valid")
    };
    bench.node_mut(n(1)).config.config = Arc::new(Config::new(CLUSTER, (0..4).map(NodeId), [second]));
    bench.network.clear();
    bench.crash(n(1));
    let shelved = Notice::DefinitionMissing { saga: SAGA, definition: DEFINITION, version: VERSION };
    assert!(bench.notices.contains(&(n(1), shelved)));
    for _ in 0..3 {
        bench.deliver_all();
        bench.fire_all();
    }
    let unknown = Notice::Rejected { from: ME, reason: Rejection::UnknownDefinition };
    assert!(bench.notices.contains(&(n(1), unknown)), "events of the unknown version must be rejected");
    assert!(
        !bench.services.received.contains(&(s(1), quorate::saga::Action::Do)),
        "no step of the saga may run"
    );
    let id = bench.resolve(1, Resolution::Retry);
    assert_eq!(bench.answers(id), [Notice::Refused { id, reason: Refusal::UnknownDefinition }]);
    bench.node_mut(n(1)).config = old;
    bench.crash(n(1));
    bench.run();
    assert_eq!(bench.end(), Some(End::Completed));
}

#[test]
fn a_definition_changed_in_place_counts_as_missing() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.serve_one();
    let other = Config::new(CLUSTER, (0..4).map(NodeId), [diamond_with_tail(OnUnknownOutcome::Retry)]);
    bench.node_mut(n(1)).config.config = Arc::new(other);
    bench.crash(n(1));
    bench.deliver_one();
    let unknown = Notice::Rejected { from: ME, reason: Rejection::UnknownDefinition };
    assert_eq!(bench.notices.last(), Some(&(n(1), unknown)));
}

#[test]
fn a_request_before_the_start_is_carried_out() {
    let mut bench = Bench::not_started([diamond(OnUnknownOutcome::Retry)], |_| {});
    bench.begin();
    bench.step(ME, quorate::machine::Input::Start);
    bench.deliver_all();
    assert_eq!(bench.end(), Some(End::Completed));
    assert_eq!(bench.services.received.len(), 4);
}

#[test]
fn an_invalid_configuration_is_refused() {
    let refused = |change: fn(&mut Config)| {
        let mut config = config();
        change(&mut config);
        Participant::<u32>::new(member(config)).unwrap_err().to_string()
    };
    assert_eq!(refused(|config| config.nodes.reverse()), "nodes must be ascending, without duplicates");
    assert_eq!(refused(|config| config.nodes.push(n(3))), "nodes must be ascending, without duplicates");
    assert_eq!(
        refused(|config| config.nodes.truncate(3)),
        "nodes does not contain n3, a participant: add it"
    );
    let outsider = Participant::<u32>::new(Member { me: n(9), config: Arc::new(config()) });
    assert_eq!(outsider.unwrap_err().to_string(), "nodes does not contain n9, a participant: add it");
    assert_eq!(refused(|config| config.max_sagas = 0), "max_sagas is 0, but must be at least 1");
    assert_eq!(
        refused(|config| config.set_max_log_entries(2047)),
        "max_log_entries must be at least 2048, twice max_sagas for each participant"
    );
    let twice = |config: &mut Config| config.definitions.push(config.definitions[0].clone());
    assert_eq!(refused(twice), "definitions must be ascending by id and version, without duplicates");
}
