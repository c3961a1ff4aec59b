//! Serialised machines: a valid state reads back equal, and an impossible one is refused with a message. The fuzz
//! targets `*_state` cover Raft, and states that are nearly valid.

use std::fmt::Debug;
use std::sync::Arc;

use quorate::commit::coordinator::Coordinator;
use quorate::commit::participant::Participant;
use quorate::commit::paxos::{self, Acceptor, Leader, ResourceManager, leader};
use quorate::commit::tcc::{self, coordinator, service};
use quorate::commit::{self, TxId, Vote};
use quorate::durable::{Image, Recover};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::{Input, InputOf, Machine, Recorder};
use quorate::saga::{self, Kind, Orchestrator, SagaId, StepId, choreography};
use quorate::time::Time;
use quorate_core::internal::hidden;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Changes to a serialised state, and a part of the expected error.
type Case<'a> = (&'a [(&'a str, Value)], &'a str);

/// Serialises `machine`, and asserts that each changed state is refused with the expected error.
fn refused<M: Serialize + DeserializeOwned + PartialEq + Debug>(machine: &M, cases: &[Case<'_>]) {
    let written = serde_json::to_value(machine).unwrap();
    assert_eq!(serde_json::from_value::<M>(written.clone()).unwrap(), *machine);
    for (changes, why) in cases {
        let mut changed = written.clone();
        for (place, value) in *changes {
            let place = changed.pointer_mut(place).unwrap_or_else(|| panic!("no {place} in {written}"));
            *place = value.clone();
        }
        match serde_json::from_value::<M>(changed) {
            Ok(read) => panic!("{changes:?} is accepted: {read:?}"),
            Err(error) => assert!(error.to_string().contains(why), "{changes:?}: {error}"),
        }
    }
}

/// The machine after `inputs`.
fn after<M: Machine>(mut machine: M, inputs: impl IntoIterator<Item = InputOf<M>>) -> M {
    inputs.into_iter().for_each(|input| machine.step(input, &mut Recorder::new(Time::ZERO, &[])));
    machine
}

const TX: TxId = numbered(1);

fn paxos_member(me: u64) -> paxos::Member {
    let names = |from: u64, many: u64| (from..from + many).map(NodeId);
    let config = paxos::Config::new(ClusterId(7), names(1, 2), names(11, 3), names(21, 2));
    paxos::Member { me: NodeId(me), config: Arc::new(config) }
}

fn two_managers() -> commit::Nodes {
    [21, 22].map(NodeId).into_iter().collect()
}

/// A new node of two-phase commit.
fn of_commit<M: Recover<Config = commit::Member, Cell: Clone, Entry: Clone>>(me: u64) -> M {
    let config = Arc::new(commit::Config::new(ClusterId(7), [1, 2, 3].map(NodeId)));
    M::recover(commit::Member { me: NodeId(me), config }, &Image::default(), 0).unwrap()
}

const fn numbered(number: u64) -> TxId {
    TxId { coordinator: NodeId(1), number }
}

#[test]
fn an_impossible_coordinator_is_refused() {
    let begin = |id, mode| {
        let branches = vec![(NodeId(2), 5_u32), (NodeId(3), 6)];
        Input::Request(commit::coordinator::Request::Begin { id: RequestId(id), mode, branches })
    };
    let vote = |node, number| {
        let message = commit::Message::Vote { tx: numbered(number), vote: Vote::Yes };
        Input::Message { from: NodeId(node), message }
    };
    let abort = commit::Mode::PresumedAbort;
    let begun = [begin(1, commit::Mode::PresumedCommit), begin(2, abort), begin(3, abort)];
    let machine = after(of_commit::<Coordinator<u32>>(1), begun);
    let machine = after(machine, [vote(2, 2), vote(3, 2), vote(2, 3)]);
    let (bytes, needed, decided) = ("/bytes", "/journal/needed", "/journal/owners/1/1");
    let (first, second, third) = ("/transactions/0", "/transactions/1", "/transactions/2");
    let at = |transaction: &str, field: &str| format!("{transaction}/{field}");
    refused(
        &machine,
        &[
            (&[("/config/max_bytes", json!(0))], "max_bytes"),
            (&[(&at(first, "number"), json!(2))], "out of order"),
            (&[("/journal/first", json!(0))], "out of range"),
            (&[("/identified", json!(false))], "without an identity"),
            (&[("/reserved", json!(2))], "not reserved"),
            (&[("/next", json!(0))], "not reserved"),
            (&[("/next", json!(3))], "never begun"),
            (&[(bytes, json!(11))], "bytes of work are miscounted"),
            (&[(needed, json!(1))], "needed entries are miscounted"),
            (&[(&at(first, "number"), json!(0))], "has no number"),
            (&[(&at(first, "branches/1/node"), json!(2))], "out of order, or this node"),
            (&[(&at(first, "branches/0/node"), json!(1))], "out of order, or this node"),
            (&[(&at(first, "journal_index"), json!(2))], "not in the journal"),
            (&[(&at(first, "phase"), json!({ "Decided": "Commit" }))], "needs no acknowledgement"),
            (&[(&at(first, "mode"), json!("PresumedAbort"))], "or the other way round"),
            (
                &[(&at(second, "journal_index"), json!(null)), (needed, json!(1)), (decided, json!(null))],
                "or the other way round",
            ),
            (&[(&at(third, "branches/0/work"), json!(5)), (bytes, json!(16))], "still holds work"),
            (
                &[
                    (&at(third, "branches/1/work"), json!(null)),
                    (&at(third, "branches/1/vote"), json!("Yes")),
                    (bytes, json!(8)),
                ],
                "nothing is decided",
            ),
            (&[(&at(third, "branches/0/vote"), json!("No"))], "nothing is decided"),
            (&[(&at(third, "phase"), json!("OnePhase"))], "exactly one participant"),
            (&[(&at(second, "branches"), json!([]))], "an outcome that is kept"),
        ],
    );
}

#[test]
fn an_impossible_participant_is_refused() {
    let from = |message| Input::Message { from: NodeId(1), message };
    let prepare = |number| {
        let (mode, peers) = (commit::Mode::PresumedAbort, [2, 3].map(NodeId).into_iter().collect());
        from(commit::Message::Prepare { tx: numbered(number), mode, peers, work: 5_u32 })
    };
    let ready =
        |number, vote| Input::Request(commit::participant::Request::Vote { tx: numbered(number), vote });
    let (mode, outcome) = (commit::Mode::PresumedAbort, commit::Outcome::Commit);
    let decision = from(commit::Message::Decision { tx: numbered(3), mode, outcome });
    let machine = after(of_commit::<Participant<u32>>(2), (1..=4).map(prepare));
    let machine = after(machine, [ready(2, Vote::Yes), ready(3, Vote::Yes), decision, ready(4, Vote::No)]);
    let written = serde_json::to_value(&machine).unwrap();
    let origin = &written["table"]["origins"][0];
    let of = |branch: u8, field: &str| format!("/table/origins/0/branches/{branch}/{field}");
    let (prepared, decided) =
        (of(1, "state/Prepared/request/one_phase"), |field| of(2, &format!("state/Decided/{field}")));
    refused(
        &machine,
        &[
            (&[("/config/journal_slack", json!(0))], "journal_slack"),
            (&[("/table/origins", json!([origin, origin]))], "coordinators are out of order"),
            (&[("/journal/first", json!(0))], "out of range"),
            (&[("/applied", json!(9))], "beyond the journal"),
            (&[("/identified", json!(false))], "without an identity"),
            (&[(&of(0, "number"), json!(2))], "transactions are out of order"),
            (&[("/table/origins/0/low_watermark", json!(4))], "below the low watermark"),
            (&[("/table/origins/0/tombstones", json!(0))], "tombstones are miscounted"),
            (&[("/table/origins/0/coordinator", json!(2))], "this node as its coordinator"),
            (&[(&of(0, "number"), json!(0))], "this node as its coordinator"),
            (&[(&decided("position"), json!(0))], "position past its entry"),
            (&[(&decided("position"), json!(8))], "position past its entry"),
            (&[(&of(0, "journal_index"), json!(null))], "not in the journal"),
            (&[(&of(1, "journal_index"), json!(null))], "not in the journal"),
            (&[(&of(1, "journal_index"), json!(4))], "not in the journal"),
            (&[(&prepared, json!(true))], "one-phase commit is in doubt"),
            (&[(&decided("heuristic_outcome"), json!("Commit"))], "equals the outcome"),
            (&[(&decided("done"), json!(true))], "what is over is kept"),
            (&[(&decided("work"), json!(null))], "lacks what is to be applied"),
            (&[("/table/counts/live", json!(2))], "live transactions are miscounted"),
            (&[("/table/counts/bytes", json!(11))], "bytes of work are miscounted"),
            (&[("/journal/needed", json!(2))], "needed entries are miscounted"),
            (&[("/table/counts/preparing", json!(0))], "in-doubt or resolved"),
            (&[("/table/counts/in_doubt", json!(0))], "in-doubt or resolved"),
            (&[("/table/counts/resolved", json!(1))], "in-doubt or resolved"),
            (&[("/prepare_timer_set", json!(false))], "without a timer"),
        ],
    );
}

#[test]
fn an_impossible_paxos_leader_is_refused() {
    let branches = vec![(NodeId(21), 5_u32), (NodeId(22), 6)];
    let begin = Input::Request(leader::Request::Begin { id: RequestId(1), branches });
    let leader = after(Leader::new(paxos_member(1)).unwrap(), [begin]);
    let (tx, of_first) = ("/transactions/0", "/transactions/0/branches/0");
    let (by, all) = (format!("{of_first}/by"), format!("{tx}/branches/1/by"));
    let vote = format!("{of_first}/vote");
    let yes = json!({ "ballot": { "round": 0, "rank": 0 }, "vote": "Yes" });
    refused(
        &leader,
        &[
            (&[("/me", json!(11))], "another role"),
            (&[("/config/initial_acceptors", json!(0))], "initial_acceptors"),
            (&[("/rank", json!(1))], "rank differs"),
            (&[("/identified", json!(false))], "no identity"),
            (&[("/next", json!(0))], "without a reservation"),
            (&[("/next", json!(9_999_999))], "without a reservation"),
            (&[("/bytes", json!(1))], "miscounted"),
            (&[("/armed/votes", json!(false))], "its timer is not set"),
            (&[("/transactions/0/tx/number", json!(9))], "never begun"),
            (&[("/transactions/0/tx/coordinator", json!(2))], "never begun"),
            (&[("/transactions/0/branches/0/node", json!(11))], "no resource managers"),
            (&[("/transactions/0/begun_here", json!(false))], "is in ballot 0"),
            (&[("/transactions/0/phase", json!({ "Decided": "Abort" }))], "an aborted transaction"),
            (&[("/transactions/0/phase", json!({ "Decided": "Commit" }))], "work is retained"),
            (
                &[(
                    "/transactions/0/phase",
                    json!({ "Promising": { "ballot": { "round": 9, "rank": 0 }, "by": 0 } }),
                )],
                "not this leader's",
            ),
            (&[(&by, json!(8))], "not an acceptor"),
            (&[(&by, json!(1))], "does not match the phase"),
            (&[(&vote, yes)], "does not match the phase"),
            (&[(&by, json!(3)), (&all, json!(3))], "every vote is chosen"),
        ],
    );
}

#[test]
fn an_impossible_acceptor_is_refused() {
    let vote = hidden::paxos::Message::Vote { tx: TX, managers: two_managers(), vote: Vote::Yes };
    let vote = Input::Message { from: NodeId(21), message: vote };
    let acceptor = after(Acceptor::<u32>::new(paxos_member(11)).unwrap(), [vote]);
    let no = json!({ "ballot": { "round": 0, "rank": 0 }, "vote": "No" });
    let higher = json!({ "ballot": { "round": 5, "rank": 0 }, "vote": "No" });
    refused(
        &acceptor,
        &[
            (&[("/me", json!(1))], "another role"),
            (&[("/identified", json!(false))], "no identity"),
            (&[("/journal/first", json!(0))], "out of range"),
            (&[("/finished_index", json!(9))], "not in the journal"),
            (&[("/live", json!(2))], "live transactions are miscounted"),
            (&[("/journal/needed", json!(1))], "needed entries are miscounted"),
            (&[("/origins/0/finished/spans", json!([[3, 2]]))], "finished numbers are out of order"),
            (&[("/origins/0/finished/spans", json!([[1, 1]]))], "is finished, or has number 0"),
            (&[("/origins/0/live/0/number", json!(0))], "is finished, or has number 0"),
            (&[("/origins/0/live/0/instances", json!([]))], "or there are none"),
            (&[("/origins/0/live/0/asked", json!(true))], "not idle"),
            (&[("/origins/0/live/0/promised/round", json!(3))], "not in the journal"),
            (&[("/origins/0/live/0/instances/1/1", no)], "not persisted"),
            (&[("/origins/0/live/0/instances/1/1", higher)], "than the promised one"),
            (
                &[("/origins/0/live/0/journal_index", json!(1)), ("/journal/needed", json!(1))],
                "not in the journal",
            ),
        ],
    );
}

#[test]
fn an_impossible_resource_manager_is_refused() {
    let prepare = hidden::paxos::Message::Prepare { tx: TX, managers: two_managers(), work: 5 };
    let prepare = Input::Message { from: NodeId(1), message: prepare };
    let manager = after(ResourceManager::<u32>::new(paxos_member(21)).unwrap(), [prepare]);
    refused(
        &manager,
        &[
            (&[("/config/acceptors", json!([11, 12, 21]))], "another role"),
            (&[("/participant/table/counts/live", json!(0))], "miscounted"),
        ],
    );
}

fn tcc_member(me: u64) -> tcc::Member {
    let config = tcc::Config::new(ClusterId(7), [1, 2].map(NodeId));
    tcc::Member { me: NodeId(me), config: Arc::new(config) }
}

#[test]
fn an_impossible_tcc_coordinator_is_refused() {
    let begin = coordinator::Request::Begin { id: RequestId(1), branches: vec![(NodeId(2), 5_u32)] };
    let machine = after(tcc::Coordinator::new(tcc_member(1)).unwrap(), [Input::Request(begin)]);
    let (phase, at) = ("/inner/transactions/0/phase", "/inner/transactions/0/journal_index");
    let empty = json!({ "first": 1, "next": 1, "owners": [], "needed": 0 });
    let one_phase = [(phase, json!("OnePhase")), (at, json!(null)), ("/inner/journal", empty)];
    refused(&machine, &[(&[("/inner/bytes", json!(9))], "miscounted"), (&one_phase, "one-phase commit")]);
}

#[test]
fn an_impossible_tcc_service_is_refused() {
    let from = |message| Input::Message { from: NodeId(1), message };
    let inputs = [
        from(hidden::tcc::Message::Try { tx: TX, work: 5_u32 }),
        Input::Request(service::Request::Reserved { tx: TX }),
        from(hidden::tcc::Message::Confirm { tx: TX }),
        Input::Request(service::Request::Failed { tx: TX }),
    ];
    let machine = after(tcc::Service::new(tcc_member(2)).unwrap(), inputs);
    let another = json!({ "coordinator": 1, "number": 9 });
    let written = serde_json::to_value(&machine).unwrap();
    let (failing, most) = (&written["failing"][0], &written["config"]["max_attempts"]);
    refused(
        &machine,
        &[
            (&[("/config/max_attempts", json!(0))], "max_attempts"),
            (&[("/failing/0/attempts", json!(0))], "number of attempts"),
            (&[("/failing/0/attempts", json!(most.as_u64().unwrap() + 1))], "number of attempts"),
            (&[("/failing/0/wait", json!("Operator"))], "number of attempts"),
            (&[("/failing/0/attempts", most.clone())], "number of attempts"),
            (
                &[("/failing/0/attempts", most.clone()), ("/failing/0/wait", json!("Application"))],
                "number of attempts",
            ),
            (&[("/failing/0/tx", another.clone())], "no outcome to carry out"),
            (&[("/failing", json!([failing, failing]))], "out of order"),
            (&[("/expiring", json!([another, another]))], "out of order"),
            (&[("/expiring", json!([another]))], "reservation_timeout is not set"),
            (&[("/expiry_timer_set", json!(true))], "reservation_timeout is not set"),
        ],
    );
}

/// A compensatable step, then a step of the kind `second`, both at `service`.
fn two_steps(service: NodeId, second: Kind) -> saga::Definition {
    let mut outline = saga::StepGraph::new();
    for (kind, after) in [(Kind::Compensatable, vec![]), (second, vec![StepId(0)])] {
        let (task, policy) = (saga::TaskId(1), saga::Policy::default());
        outline.add_step(saga::Step { task, service, kind, after, policy });
    }
    saga::Definition::new(saga::DefinitionId(5), saga::Version(2), outline).unwrap()
}

#[test]
fn an_impossible_orchestrator_is_refused() {
    let plan = two_steps(NodeId(2), Kind::Pivot);
    let begin = |id: u64| {
        let (definition, version, saga) = (plan.id(), plan.version(), SagaId(id));
        Input::Request(saga::Request::Begin { id: RequestId(id), saga, definition, version, input: 5_u32 })
    };
    let config = saga::Config::new(ClusterId(7), [plan.clone()]);
    let member = saga::Member { me: NodeId(3), config: Arc::new(config) };
    let machine = after(Orchestrator::new(member).unwrap(), [begin(8), begin(9)]);
    let many: Vec<_> = (0..65).map(|_| "Idle").collect();
    let (first, flights) = ("/sagas/0/1/attempts/0", "/sagas/0/1/attempts");
    refused(
        &machine,
        &[
            (&[("/config/max_sagas", json!(0))], "max_sagas"),
            (&[("/config/definitions/0/steps", json!([]))], "no step"),
            (&[("/journal/first", json!(0))], "out of range"),
            (&[("/journal/first", json!(u64::MAX)), ("/journal/next", json!(u64::MAX))], "out of range"),
            (&[("/epoch", json!(u64::MAX))], "at its maximum"),
            (&[("/epoch", json!(0))], "identity or epoch"),
            (&[("/identified", json!(false))], "without an identity"),
            (&[("/superseded", json!(1))], "superseded by an earlier epoch"),
            (&[("/begun", json!(false)), ("/superseded", json!(7))], "before it started"),
            (&[("/sagas/0/0", json!(10))], "not ascending"),
            (&[("/sagas/1/1/log_index", json!(1))], "not in the journal"),
            (&[("/sagas/0/1/log_index", json!(7))], "not in the journal"),
            (
                &[(flights, json!(many)), ("/sagas/0/1/state/failed_attempts", json!(vec![0; 65]))],
                "more than MAX_STEPS steps",
            ),
            (&[(flights, json!([]))], "more than MAX_STEPS steps"),
            (&[(first, json!("Idle"))], "not the steps to call"),
            (&[(first, json!({ "InFlight": "Undo" }))], "not the steps to call"),
            (&[("/sagas/0/1/state/done", json!(2))], "one of its dependencies is not"),
        ],
    );
}

/// Asserts that a stuck first step is refused while the second is in flight, forward and during compensation. `done` is
/// the JSON pointer to the done steps. The changes in `cancelled` start the compensation.
fn assert_stuck_step_refused<M>(machine: &M, done: &str, cancelled: &[(&str, Value)])
where
    M: Serialize + DeserializeOwned + PartialEq + Debug,
{
    let stuck = |action| {
        let second = ("/sagas/0/1/attempts", json!(["Idle", { "InFlight": action }]));
        [(done, json!(1)), ("/sagas/0/1/state/stuck", json!(1)), second]
    };
    let back = [&stuck("Undo"), cancelled].concat();
    refused(machine, &[(&stuck("Do"), "not its turn"), (&back, "not its turn")]);
}

#[test]
fn an_orchestrator_stuck_out_of_turn_is_refused() {
    let plan = two_steps(NodeId(3), Kind::Compensatable);
    let (definition, version, saga) = (plan.id(), plan.version(), SagaId(9));
    let begin = saga::Request::Begin { id: RequestId(1), saga, definition, version, input: 5_u32 };
    let member = saga::Member { me: NodeId(3), config: Arc::new(saga::Config::new(ClusterId(7), [plan])) };
    let machine = after(Orchestrator::new(member).unwrap(), [Input::Request(begin)]);
    let cancelled = [("/sagas/0/1/state/cause", json!("Cancelled"))];
    assert_stuck_step_refused(&machine, "/sagas/0/1/state/done", &cancelled);
}

#[test]
fn a_choreography_stuck_out_of_turn_is_refused() {
    let plan = two_steps(NodeId(3), Kind::Compensatable);
    let (definition, version, saga) = (plan.id(), plan.version(), SagaId(9));
    let begin = choreography::Request::Begin { id: RequestId(1), saga, definition, version, input: 5_u32 };
    let config = Arc::new(choreography::Config::new(ClusterId(7), [NodeId(3)], [plan]));
    let machine = choreography::Participant::new(choreography::Member { me: NodeId(3), config }).unwrap();
    let machine = after(machine, [Input::Request(begin)]);
    let cancelled = [
        ("/sagas/0/1/state/facts/cancel_requested", json!("Cancelled")),
        ("/sagas/0/1/state/facts/cause", json!("Cancelled")),
        ("/sagas/0/1/state/facts/failed", json!(2)),
    ];
    assert_stuck_step_refused(&machine, "/sagas/0/1/state/facts/done", &cancelled);
}

#[test]
fn an_impossible_saga_service_is_refused() {
    use saga::service::{Config, Member, Service};
    let call = |step| {
        let key = saga::IdempotencyKey { owner: NodeId(3), saga: SagaId(1), step: StepId(step) };
        let (epoch, attempt, task, action) = (saga::Epoch(1), 0, saga::TaskId(1), saga::Action::Do);
        let call = saga::Call { key, epoch, attempt, task, action, input: 5_u32, low_watermark: SagaId(1) };
        Input::Message { from: NodeId(3), message: saga::Message::Call(call) }
    };
    let member = Member { me: NodeId(2), config: Arc::new(Config::new(ClusterId(7))) };
    let machine = Service::<u32>::new(member).unwrap();
    let machine = after(machine, [Input::Start, call(0), call(1)]);
    let written = serde_json::to_value(&machine).unwrap();
    let (owner, key) = (&written["owners"][0], &written["keys"][0]);
    refused(
        &machine,
        &[
            (&[("/config/max_keys", json!(0))], "max_keys"),
            (&[("/owners", json!([owner, owner]))], "not ascending"),
            (&[("/keys", json!([key, key]))], "not ascending"),
            (&[("/keys/1/1/log_index", key[1]["log_index"].clone())], "not in the journal"),
            (&[("/journal/first", json!(0))], "out of range"),
            (&[("/journal/first", json!(9))], "out of range"),
            (&[("/journal/first", json!(u64::MAX)), ("/journal/next", json!(u64::MAX))], "out of range"),
            (&[("/journal/next", json!(1))], "not in the journal"),
            (&[("/identified", json!(false))], "without an identity"),
            (
                &[("/identified", json!(false)), ("/keys", json!([])), ("/journal/next", json!(1))],
                "without an identity",
            ),
            (&[("/owners/0/1/low_watermark", json!(2))], "has forgotten"),
            (&[("/owners", json!([]))], "has forgotten"),
            (&[("/keys/0/1/stage", json!("Undone"))], "does not match the stage"),
        ],
    );
}

#[test]
fn an_impossible_choreography_participant_is_refused() {
    let plan = two_steps(NodeId(2), Kind::Pivot);
    let (definition, version, saga) = (plan.id(), plan.version(), SagaId(9));
    let begin = choreography::Request::Begin { id: RequestId(1), saga, definition, version, input: 5_u32 };
    let config = choreography::Config::new(ClusterId(7), [2, 3].map(NodeId), [plan]);
    let machine =
        choreography::Participant::new(choreography::Member { me: NodeId(3), config: Arc::new(config) })
            .unwrap();
    let machine = after(machine, [Input::Request(begin)]);
    let more =
        json!([{ "cancel_requested": null, "cause": null, "done": 1, "failed": 0, "without_effect": 0 }]);
    let many: Vec<_> = (0..65).map(|_| "Idle").collect();
    let (known, flights) = ("/sagas/0/1/known", "/sagas/0/1/attempts");
    refused(
        &machine,
        &[
            (&[("/config/max_sagas", json!(0))], "max_sagas"),
            (&[("/journal/first", json!(0))], "out of range"),
            (&[("/journal/first", json!(u64::MAX)), ("/journal/next", json!(u64::MAX))], "out of range"),
            (&[("/identified", json!(false))], "without an identity"),
            (&[("/low_watermarks", json!([[3, 10]]))], "below the low watermark"),
            (&[("/low_watermarks", json!([[3, 1], [2, 1]]))], "not ascending"),
            (&[("/sagas/0/1/log_index", json!(7))], "not in the journal"),
            (&[(known, json!([]))], "another number of peers"),
            (&[(known, more)], "unknown here"),
            (
                &[
                    (flights, json!(many)),
                    ("/sagas/0/1/state/failed_attempts", json!(vec![0; 65])),
                    ("/sagas/0/1/state/fingerprint", json!(0)),
                    (known, json!([])),
                ],
                "more than MAX_STEPS steps",
            ),
            (&[("/sagas/0/1/attempts/0", json!({ "InFlight": "Do" }))], "not the steps to call"),
        ],
    );
}
