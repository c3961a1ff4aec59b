//! Three gateways whose Raft never times out. The generator moves the leadership, so hours pass at the cost of one tick.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::gateway::{
    Config, Failure, Fallback, Gateway, Message, Notice, Request, Submission, Timer,
};
use quorate::internal::hidden;
use quorate::on_raft::{self, Member};
use quorate::raft;
use quorate::saga::workflow::{self, Call, Command, Engine, Plan, PlanStep, Returned, Status, Work};
use quorate::saga::{Kind, SagaId, Version};
use quorate::testing::{Application, Cluster, Node, Random};
use quorate::time::Delay;
use quorate::wire::Encoding;

use super::callers::{for_engine, stamped};
use super::fixture::config_of;
use super::gateway::is_forwarding;
use super::graphs::NODES;
use crate::generated::inputs::record;

pub(super) const TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const DRAIN_TIME: Duration = Duration::from_secs(5);
pub(super) const MOMENT: Duration = Duration::from_millis(1);
/// Each plan has one step.
pub(super) const PLANS: [&str; 3] = ["reserve", "pack", "charge"];
/// The plan whose step is a pivot, and runs at most once.
pub(super) const SINGLE: usize = 2;
const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The notices of all nodes.
#[derive(Default)]
pub(super) struct Inbox {
    pub(super) calls: Vec<(NodeId, Call)>,
    pub(super) outcomes: BTreeMap<RequestId, Result<workflow::Notice, Failure>>,
    pub(super) ended_waits: Vec<(NodeId, SagaId, Option<Status>)>,
    pub(super) orders: Vec<(RequestId, Result<(), raft::Refusal>)>,
    pub(super) stopped: Vec<NodeId>,
}

impl Application<Gateway> for Inbox {
    fn on_notice(&mut self, node: &Node<Gateway>, notice: &Notice) -> Option<Request> {
        use on_raft::Notice::{Done, Inner, Refused};
        use workflow::Notice as Reply;

        let mut close = |id: &RequestId, outcome| {
            assert!(self.outcomes.insert(*id, outcome).is_none(), "{id} must have one reply");
        };
        match notice {
            Notice::ClockWanted => {
                return Some(Request::Clock(stamped(node.now, Command::Tick).now)).inspect(record);
            }
            Notice::Replica(Inner(Reply::TimeWanted)) => return Some(for_engine(node.now, Command::Tick)),
            Notice::Replica(Inner(Reply::Call(call))) => self.calls.push((node.id(), call.clone())),
            Notice::Replica(Done { id }) if id.0 > 0 => self.orders.push((*id, Ok(()))),
            Notice::Replica(Refused { id, reason }) if id.0 > 0 => self.orders.push((*id, Err(*reason))),
            Notice::Reply(
                reply @ (Reply::Accepted { id, .. }
                | Reply::Conflict { id, .. }
                | Reply::Refused { id, .. }
                | Reply::Listed { id, .. }),
            ) => close(id, Ok(reply.clone())),
            Notice::Failed { id, failure } => {
                record(failure);
                close(id, Err(*failure));
            }
            Notice::WaitEnded { id, saga } => {
                self.ended_waits.push((node.id(), *id, saga.as_ref().map(|saga| saga.status(true))));
            }
            Notice::Stopped => self.stopped.push(node.id()),
            _ => {}
        }
        None
    }
}

pub(super) struct Group {
    pub(super) cluster: Cluster<Gateway, Inbox>,
    last_id: u64,
}

pub(super) fn engine_config(config: &mut Config) -> &mut workflow::Config {
    Arc::make_mut(&mut config.member.machine.config)
}

fn plan(at: usize) -> Plan {
    let kind = if at == SINGLE { Kind::Pivot } else { Kind::Compensatable };
    let mut step = PlanStep::new("step", kind, Work::Call, Vec::new());
    step.is_at_most_once = at == SINGLE;
    step.policy.backoff = Duration::ZERO;
    // These generators decide when a call fails. `timeouts.rs` covers the calls that get no answer.
    step.policy.timeout = Delay::exactly(10 * YEAR);
    step.policy.max_attempts = 1000;
    step.policy.max_undo_attempts = 1000;
    Plan::new(PLANS[at], Version(1), None, vec![step]).unwrap()
}

impl Group {
    /// A group that the first node leads.
    pub(super) fn new(adapt: &dyn Fn(NodeId, &mut Config)) -> Self {
        let mut engine = config_of((0..PLANS.len()).map(plan).collect());
        engine.max_restarts = 1000;
        let engine = workflow::Member { me: NodeId(100), config: engine.into() };
        let mut cluster = Cluster::with_application(Random::Seeded(1), Inbox::default());
        for me in NODES {
            let mut raft = raft::Config::new(ClusterId(1), NODES);
            raft.election_timeout = Delay::exactly(YEAR);
            raft.disk_timeout = YEAR;
            let mut config = Config {
                member: Member::new(raft::Member { me, config: raft.into() }, engine.me, engine.clone()),
                run: 1,
                request_timeout: TIMEOUT,
                forwards: true,
                drain_time: DRAIN_TIME,
                may_yield: true,
            };
            adapt(me, &mut config);
            let mut node = Node::new(me, config);
            node.recovers_each_prefix = false;
            cluster.add_node(node);
        }
        let mut group = Self { cluster, last_id: 0 };
        group.deliver();
        group.tick(2 * YEAR);
        group.expire(NODES[0], raft::Timer::Election);
        group.heartbeat();
        group
    }

    /// A group of other nodes, which continues the time and the request ids of this one.
    pub(super) fn successor(&self, nodes: impl Iterator<Item = Node<Gateway>>) -> Self {
        let mut cluster = Cluster::with_application(Random::Seeded(2), Inbox::default());
        cluster.now = self.cluster.now;
        for mut node in nodes {
            node.recovers_each_prefix = false;
            cluster.add_node(node);
        }
        Self { cluster, last_id: self.last_id }
    }

    pub(super) fn request(&mut self, node: NodeId, request: Request) {
        record(&request);
        self.cluster.request(node, request);
    }

    /// Submits a command and returns its reply. Messages are encoded, so that they lose the fields that serde skips.
    pub(super) fn ask(&mut self, node: NodeId, command: Command) -> workflow::Notice {
        let id = self.submit(node, command);
        while !self.cluster.network.is_empty() {
            for (.., message) in self.cluster.network.iter_mut().filter(|(.., it)| is_forwarding(it)) {
                *message = Encoding::decode(&Encoding::Postcard.encode(message).unwrap()).unwrap();
            }
            self.cluster.deliver_round();
        }
        self.outcome(id).expect("the request is answered").expect("the request reaches the engine")
    }

    pub(super) fn leader(&self) -> NodeId {
        self.cluster.find(|gateway| gateway.replica().raft().is_leader()).expect("the group has a leader")
    }

    pub(super) fn followers(&self) -> Vec<NodeId> {
        NODES.into_iter().filter(|node| *node != self.leader()).collect()
    }

    pub(super) fn raft(&self, node: NodeId) -> &raft::Raft<on_raft::ChangeOf<Engine>> {
        self.cluster.machine(node).replica().raft()
    }

    pub(super) fn engine(&self) -> &Engine {
        self.cluster.machine(self.leader()).replica().machine().expect("the leader has an engine")
    }

    pub(super) const fn inbox(&mut self) -> &mut Inbox {
        &mut self.cluster.application
    }

    pub(super) fn deliver(&mut self) {
        self.cluster.deliver_all();
    }

    pub(super) fn deliver_except(&mut self, is_lost: fn(&Message) -> bool) {
        self.cluster.deliver_except(|_, _, message| is_lost(message));
    }

    /// Lets time pass, and ticks each gateway once. Delivers nothing.
    pub(super) fn pass(&mut self, time: Duration) {
        self.cluster.now = self.cluster.now.after(time);
        for node in NODES {
            self.cluster.fire(node, Timer::Tick);
        }
    }

    pub(super) fn tick(&mut self, time: Duration) {
        self.pass(time);
        self.deliver();
    }

    pub(super) fn expire(&mut self, node: NodeId, timer: raft::Timer) {
        self.cluster.fire(node, Timer::Replica(hidden::on_raft::Timer::Raft(timer)));
        self.deliver();
    }

    pub(super) fn heartbeat(&mut self) {
        self.expire(self.leader(), raft::Timer::Heartbeat);
    }

    /// Expires the timer of the engine.
    pub(super) fn wake_engine(&mut self) {
        self.cluster.fire(self.leader(), Timer::Replica(hidden::on_raft::Timer::Inner(())));
        self.deliver();
    }

    /// Asks Raft itself for a transfer, which does not wait for any call.
    pub(super) fn depose(&mut self, to: NodeId) {
        let request = on_raft::Request::TransferLeadership { id: RequestId(0), to };
        self.request(self.leader(), Request::Replica(request));
    }

    pub(super) fn restart(&mut self, node: NodeId) {
        self.cluster.node_mut(node).config.run += 1;
        self.cluster.restart(node);
    }

    pub(super) const fn next_id(&mut self) -> RequestId {
        self.last_id += 1;
        RequestId(self.last_id)
    }

    pub(super) fn order(&mut self, node: NodeId, to: NodeId) -> RequestId {
        let id = self.next_id();
        self.request(node, Request::HandOver { id, to });
        id
    }

    pub(super) fn submit_with(
        &mut self,
        node: NodeId,
        command: Command,
        awaits: bool,
        fallback: Fallback,
    ) -> RequestId {
        let id = command.id().unwrap();
        let request = stamped(self.cluster.now, command);
        record(&fallback);
        self.request(node, Request::Submit(Submission { request, awaits, fallback }));
        id
    }

    pub(super) fn submit(&mut self, node: NodeId, command: Command) -> RequestId {
        self.submit_with(node, command, false, Fallback::Same)
    }

    /// Submits a command whose caller waits for the end of the saga.
    pub(super) fn submit_and_wait(&mut self, node: NodeId, command: Command) -> RequestId {
        self.submit_with(node, command, true, Fallback::Same)
    }

    /// Starts a saga at the leader. Its key is the id of its request.
    pub(super) fn start(&mut self, plan: usize) -> RequestId {
        let command = self.start_command(plan);
        self.submit(self.leader(), command)
    }

    pub(super) fn start_command(&mut self, plan: usize) -> Command {
        let id = self.next_id();
        Command::start(id, key_of(id), PLANS[plan].into(), Version(1), [].into(), Vec::new())
    }

    pub(super) fn get_command(&mut self, start: RequestId) -> Command {
        Command::Get { id: self.next_id(), key: key_of(start) }
    }

    pub(super) fn cancel(&mut self, call: &Call) {
        let command = Command::Cancel { id: self.next_id(), key: call.saga.key.clone() };
        self.submit(self.leader(), command);
    }

    pub(super) fn answer(&mut self, call: &Call, returned: Returned) {
        self.request(self.leader(), for_engine(self.cluster.now, call.answer(returned)));
    }

    /// Takes the calls that the present leader has made.
    pub(super) fn take_calls(&mut self) -> Vec<Call> {
        let leader = self.leader();
        take(&mut self.inbox().calls)
            .into_iter()
            .filter(|(node, _)| *node == leader)
            .map(|(_, call)| call)
            .collect()
    }

    /// Answers those calls, and returns their number.
    pub(super) fn answer_all(&mut self, returned: &Returned) -> usize {
        let calls = self.take_calls();
        calls.iter().for_each(|call| self.answer(call, returned.clone()));
        calls.len()
    }

    pub(super) fn outcome(&mut self, id: RequestId) -> Option<Result<workflow::Notice, Failure>> {
        self.inbox().outcomes.remove(&id)
    }

    #[track_caller]
    pub(super) fn assert_accepted(&mut self, id: RequestId) -> Arc<workflow::Workflow> {
        match self.outcome(id) {
            Some(Ok(workflow::Notice::Accepted { saga, .. })) => saga,
            other => panic!("{id} must be accepted, but has {other:?}"),
        }
    }
}

pub(super) fn key_of(start: RequestId) -> Arc<str> {
    start.0.to_string().into()
}

pub(super) fn done() -> Returned {
    Returned::Done([].into())
}

pub(super) fn failed() -> Returned {
    Returned::Failed("no route".into())
}
