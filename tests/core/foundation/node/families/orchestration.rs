//! Sagas whose steps run at other nodes.

use quorate::either::{self, Either};
use quorate::id::RequestId;
use quorate::saga::service::{self, Service};
use quorate::saga::{
    Config, Definition, DefinitionId, End, Kind, Notice, Orchestrator, Policy, Request, RequestRefusal,
    SagaId, Step, StepGraph, TaskId, Version, choreography,
};
use quorate::saga_on_raft::OrchestratorOnRaft;

use super::*;

const LIMIT: usize = 8064;
const ORDER: DefinitionId = DefinitionId(1);

fn definitions(service: NodeId) -> [Definition; 1] {
    let mut steps = StepGraph::new();
    steps.add_step(Step {
        task: TaskId(1),
        service,
        kind: Kind::Pivot,
        after: vec![],
        policy: Policy::default(),
    });
    [Definition::new(ORDER, Version(1), steps).unwrap()]
}

fn config(service: NodeId) -> Config {
    Config::new(CLUSTER, definitions(service))
}

fn choreographed(me: NodeId) -> choreography::Member {
    member(me, choreography::Config::new(CLUSTER, NODES, definitions(TWO)))
}

fn begin(input: Blob) -> Request<Blob> {
    Request::Begin {
        id: RequestId(0),
        saga: SagaId(input.job),
        definition: ORDER,
        version: Version(1),
        input,
    }
}

#[test]
fn an_orchestrator_calls_its_service() {
    let mut fleet = Fleet::<Either<Orchestrator<Blob>, Service<Blob>>>::new(2, |me, _| match me {
        ONE => {
            // The default log would take tens of thousands of sagas to fill.
            let mut config = config(TWO);
            config.max_sagas = 200;
            config.set_max_log_entries(400);
            Either::Left(member(me, config))
        }
        _ => Either::Right(member(me, service::Config::new(CLUSTER))),
    });
    fleet.work(
        0..200,
        |fleet, job| fleet.net.ask(ONE, Either::Left(begin(Blob::mixed(job, LIMIT)))),
        |fleet, at, notice| match notice {
            either::Notice::Left(Notice::Ended { saga, end: End::Completed }) => fleet.finish(saga.0),
            either::Notice::Right(service::Notice::Do { key, .. }) => {
                fleet.net.ask(at, Either::Right(service::Request::Done { key }));
            }
            _ => {}
        },
    );
    assert!(fleet.has_compacted(ONE));
    fleet.restart(ONE);
    let Either::Left(orchestrator) = fleet.machine(ONE) else { panic!("no orchestrator") };
    let recovered = orchestrator.sagas().map(|(id, state)| (state.input.clone(), orchestrator.end(id)));
    assert!(recovered.eq((0..200).map(|job| (Blob::mixed(job, LIMIT), Some(End::Completed)))));
}

#[test]
fn an_input_that_fits_no_message_is_refused() {
    let mut orchestrator = Fleet::<Orchestrator<Blob>>::new(1, |me, _| member(me, config(TWO)));
    let mut initiator = Fleet::<choreography::Participant<Blob>>::new(1, |me, _| choreographed(me));
    let id = RequestId(0);
    let reason = RequestRefusal::TooLarge { limit: LIMIT };
    for input in Blob::too_large(LIMIT) {
        assert_eq!(orchestrator.answer(ONE, begin(input.clone())), Some(Notice::Refused { id, reason }));
        let begin = choreography::Request::Begin {
            id,
            saga: SagaId(1),
            definition: ORDER,
            version: Version(1),
            input,
        };
        assert_eq!(initiator.answer(ONE, begin), Some(choreography::Notice::Refused { id, reason }));
    }
}

#[test]
fn the_input_of_local_steps_may_exceed_a_message() {
    let mut fleet = Fleet::<Orchestrator<Blob>>::new(1, |me, _| member(me, config(me)));
    assert!(matches!(fleet.answer(ONE, begin(Blob::new(0, 60_000))), Some(Notice::Accepted { .. })));
}

/// Returns the limit, if the saga is refused.
fn begin_on_raft(fleet: &mut Fleet<OrchestratorOnRaft<Blob>>, input: Blob) -> Result<(), usize> {
    fleet.net.ask(fleet.leader(), begin(input));
    fleet.first(|_, _, notice| match notice {
        on_raft::Notice::Inner(Notice::Accepted { .. }) => Some(Ok(())),
        on_raft::Notice::Inner(Notice::Refused { reason: RequestRefusal::TooLarge { limit }, .. }) => {
            Some(Err(limit))
        }
        _ => None,
    })
}

#[test]
fn an_input_on_raft_must_fit_into_a_command() {
    let mut fleet = Fleet::new(3, |me, _| replica(me, config(GROUP)));
    let limit = begin_on_raft(&mut fleet, Blob::new(0, 10_000)).unwrap_err();
    assert!((5900..6272).contains(&limit));
    assert_eq!(begin_on_raft(&mut fleet, Blob::new(0, limit)), Ok(()));
}

#[test]
fn records_with_wrong_sizes_do_not_block_the_log() {
    let mut fleet = Fleet::<OrchestratorOnRaft<Blob>>::new(3, |me, _| replica(me, config(GROUP)));
    fleet.net.ask(fleet.leader(), begin(Blob::understated(0, 10_000)));
    fleet.wait(SECOND);
    fleet.net.stop(THREE);
    fleet.wait(SECOND);
    (1..10).for_each(|job| begin_on_raft(&mut fleet, Blob::understated(job, 3000)).unwrap());
    fleet.restart(THREE);
    let commit = fleet.machine(ONE).raft().commit();
    fleet.wait_for(THREE, |replica| replica.raft().commit() >= commit);
}

#[test]
fn each_role_needs_its_own_id() {
    assert_needs_its_own_id::<Orchestrator<Blob>>(|me| member(me, config(TWO)));
    assert_needs_its_own_id::<Service<Blob>>(|me| member(me, service::Config::new(CLUSTER)));
    assert_needs_its_own_id::<choreography::Participant<Blob>>(choreographed);
}
