//! The callers and the functions at all gateways. They compare each verdict with the sagas that have really run.

use std::collections::{BTreeMap, BTreeSet};

use quorate::id::{NodeId, RequestId};
use quorate::internal::gateway::{Failure, Gateway, Notice, Request};
use quorate::on_raft;
use quorate::saga::workflow::{self, Call, Command, Status, WallTime, Workflow};
use quorate::saga::{Action, SagaId, StepId};
use quorate::testing::{Application, Node};
use quorate::time::Time;

/// The step that runs at most once.
pub(super) const SINGLE: StepId = StepId(1);

#[derive(Default)]
pub(super) struct Callers {
    /// Whether only hand-overs move the leadership.
    pub(super) is_calm: bool,
    /// Whether no retention passes.
    pub(super) retains_all: bool,
    pub(super) requests: BTreeMap<RequestId, OpenRequest>,
    pub(super) orders: BTreeMap<RequestId, NodeId>,
    pub(super) waits: BTreeSet<(NodeId, SagaId)>,
    pub(super) running: Vec<(NodeId, Call)>,
    pub(super) stopped: Vec<NodeId>,
    /// The commands that a busy replica has returned.
    pub(super) returned: Vec<(NodeId, Command)>,
    /// The saga that each start has begun. Its key is the id of that request.
    pub(super) sagas: BTreeMap<RequestId, SagaId>,
    pub(super) rejected: BTreeSet<RequestId>,
    pub(super) handovers: usize,
    last_calls: BTreeMap<(SagaId, StepId), (u32, Action)>,
    cancelled: BTreeSet<SagaId>,
}

pub(super) struct OpenRequest {
    pub(super) node: NodeId,
    pub(super) command: Command,
    pub(super) awaits: bool,
    /// The latest saga that any caller knew before the request.
    pub(super) latest_saga: SagaId,
}

pub(super) fn stamped(now: Time, command: Command) -> workflow::Request {
    workflow::Request { now: WallTime(1).after(now.since(Time::ZERO)), command }
}

pub(super) fn for_engine(now: Time, command: Command) -> Request {
    Request::Replica(on_raft::Request::Inner(stamped(now, command)))
}

fn is_moving(saga: &Workflow) -> bool {
    matches!(saga.status(true), Status::Running | Status::Compensating)
}

impl Application<Gateway> for Callers {
    fn on_notice(&mut self, node: &Node<Gateway>, notice: &Notice) -> Option<Request> {
        let me = node.id();
        match notice {
            Notice::ClockWanted => return Some(Request::Clock(stamped(node.now, Command::Tick).now)),
            Notice::Replica(on_raft::Notice::Inner(workflow::Notice::TimeWanted)) => {
                return Some(for_engine(node.now, Command::Tick));
            }
            Notice::Replica(notice) => self.on_replica(me, notice),
            Notice::Reply(reply) => self.on_reply(me, reply),
            Notice::Failed { id, failure } => {
                self.close(me, *id);
                self.rejected.extend((*failure != Failure::Unknown).then_some(*id));
            }
            Notice::WaitEnded { id, saga } => {
                assert!(self.waits.remove(&(me, *id)), "nobody waits for {id} at {me}");
                assert!(saga.as_ref().is_none_or(|saga| saga.id == *id && !is_moving(saga)), "{saga:?}");
            }
            Notice::YieldDeferred { .. } => {}
            Notice::Stopped => {
                assert!(self.requests.values().all(|open| open.node != me), "{me} stops before its replies");
                self.stopped.push(me);
            }
        }
        None
    }
}

impl Callers {
    pub(super) fn calm() -> Self {
        Self { is_calm: true, ..Self::default() }
    }

    /// A crash ends the callers and the functions of its node.
    pub(super) fn forget(&mut self, crashed: NodeId) {
        self.requests.retain(|_, open| open.node != crashed);
        self.orders.retain(|_, node| *node != crashed);
        self.waits.retain(|(node, _)| *node != crashed);
        self.running.retain(|(node, _)| *node != crashed);
        self.returned.retain(|(node, _)| *node != crashed);
    }

    /// Notes a committed state of a saga.
    fn learn(&mut self, saga: &Workflow) {
        let first = *self.sagas.entry(RequestId(saga.key.parse().unwrap())).or_insert(saga.id);
        assert_eq!(first, saga.id, "the start {} has run twice", saga.key);
        let calls = self.last_calls.range((saga.id, StepId(0))..=(saga.id, StepId(u8::MAX)));
        let mut actions = calls.map(|(_, (_, action))| *action);
        let is_true = match saga.status(true) {
            Status::Completed => !self.cancelled.contains(&saga.id) && actions.all(|it| it == Action::Do),
            Status::Compensated => actions.all(|it| it == Action::Undo),
            _ => true,
        };
        assert!(is_true, "a saga must end with all of its effects, or with none: {saga:?}");
        if self.is_calm {
            assert!(
                saga.steps.iter().all(|step| step.restarts == 0),
                "a hand-over counts a restart: {saga:?}"
            );
            assert_eq!(saga.progress.failed_attempts.get(SINGLE), 0, "a hand-over interrupts a single call");
        }
    }

    fn on_replica(&mut self, me: NodeId, notice: &on_raft::Notice<workflow::Request, workflow::Notice>) {
        use on_raft::Notice::*;
        match notice {
            Inner(workflow::Notice::Call(call)) => {
                self.learn(&call.saga);
                let last = self.last_calls.insert((call.saga.id, call.step), (call.number, call.action));
                assert!(
                    last.is_none_or(|(last, _)| last < call.number && call.step != SINGLE),
                    "repeated: {call:?}"
                );
                self.running.push((me, call.clone()));
            }
            Inner(workflow::Notice::Settled(saga)) => self.learn(saga),
            Done { id } | Refused { id, .. } | Interrupted { id } if id.0 > 0 => {
                assert_eq!(self.orders.remove(id), Some(me), "an order has one reply");
                self.handovers += usize::from(matches!(notice, Done { .. }));
            }
            Full { request } => self.returned.push((me, request.command.clone())),
            RecoveryFailed(_) | SnapshotFailed | UnreadableRecord => panic!("{me}: {notice:?}"),
            _ => {}
        }
    }

    fn on_reply(&mut self, me: NodeId, reply: &workflow::Notice) {
        match reply {
            workflow::Notice::Accepted { id, saga } => {
                let open = self.close(me, *id);
                let (Command::Start { key, .. }
                | Command::StartWithItems { key, .. }
                | Command::Cancel { key, .. }
                | Command::Signal { key, .. }
                | Command::Resolve { key, .. }
                | Command::Get { key, .. }) = &open.command
                else {
                    panic!("{reply:?}")
                };
                assert_eq!(*key, saga.key, "the reply to another request");
                self.cancelled.extend(matches!(open.command, Command::Cancel { .. }).then_some(saga.id));
                self.learn(saga);
                self.waits.extend((open.awaits && is_moving(saga)).then_some((me, saga.id)));
            }
            workflow::Notice::Refused { id, reason } => {
                let command = self.close(me, *id).command;
                // The generators of the engine judge when it refuses these.
                if matches!(
                    command,
                    Command::Cancel { .. } | Command::Signal { .. } | Command::Resolve { .. }
                ) {
                    return;
                }
                let is_start = matches!(command, Command::Start { .. } | Command::StartWithItems { .. });
                assert_eq!(is_start, matches!(reason, workflow::Refusal::TooLarge { .. }), "{reason}");
                assert!(is_start || !self.retains_all, "a known saga is missing");
                self.rejected.insert(*id);
            }
            workflow::Notice::Listed { id, sagas } => {
                let open = self.close(me, *id);
                let Command::List { after, limit, .. } = open.command else { panic!("{reply:?}") };
                sagas.iter().for_each(|saga| self.learn(saga));
                if self.retains_all {
                    let ids: Vec<_> = sagas.iter().map(|saga| saga.id.0).collect();
                    let last = open.latest_saga.0.max(ids.last().copied().unwrap_or(0));
                    assert_eq!(ids, (after.0 + 1..=last).take(limit).collect::<Vec<_>>());
                }
            }
            other => panic!("{other:?}"),
        }
    }

    fn close(&mut self, me: NodeId, id: RequestId) -> OpenRequest {
        self.requests
            .remove(&id)
            .filter(|open| open.node == me)
            .expect("a request has one reply, at its own node")
    }
}
