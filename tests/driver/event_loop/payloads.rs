//! Raft, sagas and transactions refuse a payload that would read back as another one, and their node continues.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use quorate::commit::{self, Mode, coordinator, paxos, tcc};
use quorate::driver::{self, Driven, MemoryStore, Options};
use quorate::durable::Recover;
use quorate::id::{NodeId, RequestId};
use quorate::saga::{self, Definition, DefinitionId, Kind, SagaId, StepGraph, TaskId, Version, choreography};
use serde::{Deserialize, Serialize};

use crate::tally::{CLUSTER, identity};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Booking {
    Open,
    #[serde(skip)]
    _Local,
    Credit,
    Debit,
}

impl quorate::Payload for Booking {
    fn size_bytes(&self) -> usize {
        1
    }
}

fn assert_refuses<M>(config: M::Config, request: impl Fn(Booking) -> M::Request)
where
    M: Driven + Recover<Request: Debug, Notice: Debug, Entry: Serialize>,
{
    let (node, notices) =
        driver::start::<M, _>(Options::new(identity(1)), config, 0, MemoryStore::new()).unwrap();
    let answer = |booking| {
        node.request(request(booking)).unwrap();
        format!("{:?}", notices.recv_timeout(Duration::from_secs(60)).unwrap().unwrap())
    };
    let answers = [Booking::Credit, Booking::Open].map(answer);
    assert!(answers[0].contains("Unreadable") && !answers[1].contains("Refused"), "{answers:?}");
}

#[test]
fn coordinators_refuse_unreadable_work() {
    let (id, me, other) = (RequestId(1), NodeId(1), NodeId(2));
    let config = Arc::new(commit::Config::new(CLUSTER, [me, other]));
    assert_refuses::<commit::Coordinator<Booking>>(commit::Member { me, config }, |work| {
        coordinator::Request::Begin { id, mode: Mode::PresumedAbort, branches: vec![(other, work)] }
    });
    let config = Arc::new(tcc::Config::new(CLUSTER, [me, other]));
    assert_refuses::<tcc::Coordinator<Booking>>(tcc::Member { me, config }, |work| {
        tcc::coordinator::Request::Begin { id, branches: vec![(other, work)] }
    });
    let config = Arc::new(paxos::Config::new(CLUSTER, [me], [3, 4, 5].map(NodeId), [other]));
    assert_refuses::<paxos::Leader<Booking>>(paxos::Member { me, config }, |work| {
        paxos::leader::Request::Begin { id, branches: vec![(other, work)] }
    });
}

#[test]
fn sagas_refuse_an_unreadable_input() {
    let (id, me, saga, definition, version) =
        (RequestId(1), NodeId(1), SagaId(1), DefinitionId(1), Version(1));
    let (mut steps, policy) = (StepGraph::new(), saga::Policy::default());
    steps.add_step(saga::Step { task: TaskId(1), service: me, kind: Kind::Pivot, after: vec![], policy });
    let plans = [Definition::new(definition, version, steps).unwrap()];
    let config = Arc::new(saga::Config::new(CLUSTER, plans.clone()));
    assert_refuses::<saga::Orchestrator<Booking>>(saga::Member { me, config }, |input| {
        saga::Request::Begin { id, saga, definition, version, input }
    });
    let config = Arc::new(choreography::Config::new(CLUSTER, [me], plans));
    assert_refuses::<choreography::Participant<Booking>>(choreography::Member { me, config }, |input| {
        choreography::Request::Begin { id, saga, definition, version, input }
    });
}

#[cfg(feature = "raft")]
#[test]
fn a_leader_refuses_an_unreadable_command() {
    use quorate::raft::{Config, Member, Notice, Raft, Refusal, Request};

    let (id, me) = (RequestId(1), NodeId(1));
    let member = Member { me, config: Config::new(CLUSTER, [me]).into() };
    let (node, notices) =
        driver::start::<Raft<Booking>, _>(Options::new(identity(1)), member, 0, MemoryStore::new()).unwrap();
    notices.iter().find(|notice| matches!(notice, Notice::Committed { .. })).unwrap();
    node.request(Request::Propose { id, commands: [Booking::Credit].into() }).unwrap();
    assert_eq!(notices.recv(), Some(Notice::Refused { id, reason: Refusal::Unreadable }));
}
