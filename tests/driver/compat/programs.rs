//! Programs written against commit 959a843b. If one needs an edit, the change of the library breaks its users.
//!
//! They cover what `.ci/semver` cannot see: types of parameters and fields, bounds, and behaviour.
#![allow(deprecated, reason = "deprecated items must still work")]

use std::net::TcpListener;
use std::time::Duration;

use quorate::driver::{self, Options, RedbStore};
use quorate::durable::{Identity, Image, Recover};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::{Context, Effect, EffectOf, Input, InputOf, Machine};
use quorate::raft::{self, Raft};
use quorate::time::Time;
use serde::{Deserialize, Serialize};

const CLUSTER: ClusterId = ClusterId(1);
const ME: NodeId = NodeId(1);

/// A context with only the required methods.
struct Effects<M: Machine>(Vec<EffectOf<M>>);

impl<M: Machine> Context<M> for Effects<M> {
    fn now(&self) -> Time {
        Time::ZERO
    }

    fn choose(&mut self, upto: u32) -> u32 {
        upto / 2
    }

    fn emit(&mut self, effect: EffectOf<M>) {
        self.0.push(effect);
    }
}

/// An event loop without disks and timers, for the nodes 1, 2 and so on. Returns the notices.
fn run<M: Machine>(nodes: &mut [M], first: NodeId, input: InputOf<M>) -> Vec<(NodeId, M::Notice)> {
    let (mut inputs, mut notices) = (std::collections::VecDeque::from([(first, input)]), Vec::new());
    while let Some((from, input)) = inputs.pop_front() {
        let mut effects = Effects(Vec::new());
        nodes[usize::try_from(from.0).unwrap() - 1].step(input, &mut effects);
        for effect in effects.0 {
            match effect {
                Effect::Send { to, message, release: _ } => {
                    inputs.push_back((to, Input::Message { from, message }));
                }
                Effect::Notify { notice, release: _ } => notices.push((from, notice)),
                Effect::Persist(_)
                | Effect::SetTimer { .. }
                | Effect::CancelTimer(_)
                | Effect::Load { .. } => {}
            }
        }
    }
    notices
}

/// A payload with only the required traits.
#[derive(Clone, PartialEq)]
struct Opaque(f32);

impl quorate::Payload for Opaque {
    fn size_bytes(&self) -> usize {
        4
    }
}

#[test]
fn raft_commits_in_an_event_loop_of_the_application() {
    let ids = [1, 2, 3].map(NodeId);
    let mut nodes =
        ids.map(|me| Raft::new(raft::Member { me, config: raft::Config::new(CLUSTER, ids).into() }).unwrap());
    for id in ids {
        run(&mut nodes, id, Input::Start);
    }
    run(&mut nodes, ME, Input::Timer(raft::Timer::Election));
    let propose = raft::Request::Propose { id: RequestId(1), commands: [Opaque(0.5)].into_iter().collect() };
    let committed = run(&mut nodes, ME, Input::Request(propose)).into_iter().filter(|(_, notice)| {
        matches!(notice, raft::Notice::Committed { entries, .. } if entries[0].command() == Some(&Opaque(0.5)))
    });
    assert_eq!(committed.count(), 3);
}

#[test]
fn two_participants_commit() {
    use quorate::commit::{Config, Coordinator, Member, Mode, Participant, Vote, coordinator, participant};
    use quorate::either::{Either, Notice};

    let ids = [1, 2, 3].map(NodeId);
    let mut nodes = ids.map(|me| {
        let member = Member { me, config: Config::new(CLUSTER, ids).into() };
        let config = if me == ME { Either::Left(member) } else { Either::Right(member) };
        Either::<Coordinator<Opaque>, Participant<Opaque>>::recover(config, &Image::default(), 0).unwrap()
    });
    let branches = vec![(ids[1], Opaque(1.0)), (ids[2], Opaque(2.0))];
    let begin = coordinator::Request::Begin { id: RequestId(1), mode: Mode::PresumedAbort, branches };
    let (mut notices, mut sum) = (run(&mut nodes, ME, Input::Request(Either::Left(begin))), 0.0);
    while let Some((node, notice)) = notices.pop() {
        let request = match notice {
            Notice::Right(participant::Notice::Prepare { tx, work: _ }) => {
                participant::Request::Vote { tx, vote: Vote::Yes }
            }
            Notice::Right(participant::Notice::Commit { tx, work, .. }) => {
                sum += work.0;
                participant::Request::Done { tx }
            }
            _ => continue,
        };
        notices.extend(run(&mut nodes, node, Input::Request(Either::Right(request))));
    }
    assert_eq!(sum, 3.0);
}

#[test]
fn a_service_runs_a_command_once_across_a_restart() {
    use quorate::driver::service::Setup;
    use quorate::replicated::{Error, StateMachine};

    #[derive(Default)]
    struct Sum(u64);
    #[derive(Serialize, Deserialize)]
    struct Add(u64);

    impl StateMachine for Sum {
        type Command = Add;
        type Response = u64;
        type Query = ();
        type Answer = u64;
        type Snapshot = Option<u64>;

        fn apply(&mut self, _: raft::Index, Add(amount): Add) -> u64 {
            self.0 += amount;
            self.0
        }
        fn query(&self, (): ()) -> u64 {
            self.0
        }
        fn snapshot(&self) -> Option<u64> {
            Some(self.0)
        }
        fn restore(&mut self, sum: u64) {
            self.0 = sum;
        }
    }

    fn retry<T>(attempt: impl Fn() -> Result<T, Error>) -> T {
        (0..20).find_map(|_| attempt().ok()).expect("the service answers")
    }

    let (_exclusive, directory) = (crate::exclusive(), tempfile::tempdir().unwrap());
    let setup = || {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut setup = Setup::new(CLUSTER, ME, [(ME, listener.local_addr().unwrap())]);
        setup.options.listener = Some(listener);
        setup
    };
    setup().create(&directory).unwrap();
    let mut begun = None;
    for _ in 0..2 {
        let service = setup().start::<Sum>(&directory).unwrap();
        let (number, _session) = begun.get_or_insert_with(|| {
            let mut session = retry(|| service.open_session().wait());
            (session.begin(), session)
        });
        assert_eq!(retry(|| service.write_once(*number, Add(5)).wait()), 5);
        assert_eq!(retry(|| service.read(()).wait()), 5);
        service.shutdown();
        service.join().unwrap();
    }
}

#[test]
fn a_saga_is_compensated_on_the_driver() {
    use quorate::saga::*;

    let (_exclusive, directory) = (crate::exclusive(), tempfile::tempdir().unwrap());
    let (definition, version, mut graph) = (DefinitionId(1), Version(1), StepGraph::new());
    let step =
        |task, after| Step { task, service: ME, kind: Kind::Compensatable, after, policy: Policy::default() };
    let first = graph.add_step(step(TaskId(0), vec![]));
    graph.add_step(step(TaskId(1), vec![first]));
    let config = Config::new(CLUSTER, [Definition::new(definition, version, graph).unwrap()]).into();
    let identity = Identity { cluster: CLUSTER, node: ME };
    RedbStore::<(), ()>::create(directory.path(), identity, &[]).unwrap();
    let store = RedbStore::open(directory.path(), identity).unwrap();
    let (node, notices) =
        driver::start::<Orchestrator<u64>, _>(Options::new(identity), Member { me: ME, config }, 0, store)
            .unwrap();
    node.request(Request::Begin { id: RequestId(0), saga: SagaId(1), definition, version, input: 7 })
        .unwrap();
    let end = loop {
        match notices.recv_timeout(Duration::from_secs(120)).unwrap().expect("a notice") {
            Notice::Call(call) => {
                let outcome = match (call.action, call.task) {
                    (Action::Undo, _) => Outcome::Undone,
                    (_, TaskId(0)) => Outcome::Done,
                    _ => Outcome::Refused,
                };
                node.request(Request::Answer(call.answer(outcome))).unwrap();
            }
            Notice::Ended { saga: _, end } => break end,
            _ => {}
        }
    };
    assert!(matches!(end, End::Compensated { .. }));
    node.shutdown();
    node.join().unwrap();
}

#[test]
fn a_delta_travels_as_bytes() {
    use quorate::crdt::{Crdt, LwwRegister, MapOp, OrMap, Replica};

    let mut replica = Replica::new(ME, quorate::clock::Epoch(1));
    let mut here = Crdt::<OrMap<String, LwwRegister<u8>>>::default();
    let (mut there, mut bytes) = (here.clone(), Vec::new());
    let mut delta = here.apply(&mut replica, MapOp::Update("a".to_owned(), 3)).unwrap();
    quorate::wire::encode(&delta, 1000, &mut bytes).unwrap();
    delta = quorate::wire::decode(&bytes).unwrap();
    there.join(&delta);
    assert!(there.iter().map(|(key, register)| (key.as_str(), register.value())).eq([("a", Some(&3))]));
}

#[test]
fn a_policy_opens_its_breaker() {
    use quorate::driver::admission::{CallError, SharedPolicy};
    use quorate::resilience::{breaker, policy, retry};

    let config = policy::Config { breaker: Some(breaker::Config::consecutive(1)), ..Default::default() };
    let policy = SharedPolicy::new("service", config).unwrap();
    let call =
        |result: Result<u8, u8>| policy.call_blocking(retry::Config::default(), retry::Class::of, |_| result);
    assert_eq!((call(Ok(1)), call(Err(2))), (Ok(1), Err(CallError::Failed(2))));
    assert!(matches!(call(Ok(3)), Err(CallError::Refused(_))));
}
