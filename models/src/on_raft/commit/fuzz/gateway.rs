//! The workload of sagas through any replica: requests are forwarded, callers wait at followers, and a node may stop gracefully.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::gateway::{Config, Failure, Fallback, Gateway, Notice, Request, Submission};
use quorate::saga::workflow::{
    self, Call, Command, Filter, Plan, PlanStep, Remedy, Returned, Status, WallTime, Work, Workflow,
};
use quorate::saga::{Kind, SagaId, StepId, Version};
use quorate::time::Time;
use quorate::{on_raft, raft};
use quorate_check::fuzz::Outcome;
use quorate_check::spec::ensure;

use crate::targets::cluster::{Checked, Cluster, DiskOf, Requests, Workload};

const ONE_ANSWER: &str = "a request is answered once, at its own node";
const ONE_SAGA: &str = "a key names the same saga at every node";
const REJECTED: &str = "no saga exists whose starts were all rejected";
const LISTED: &str = "a list has every saga whose start was accepted before it";
const AWAITED: &str = "a wait ends only with a saga that has ended or needs an operator";
const DRAINED: &str = "a node answers all its requests before it stops";

const CLUSTER: ClusterId = ClusterId(1);
const ENGINE: NodeId = NodeId(99);
const REPLICAS: u64 = 3;
/// The only node that stops, so that a majority remains.
const STOPPING: NodeId = NodeId(0);
const PLAN: &str = "order";
const PIVOT: &str = "charge";
const VERSION: Version = Version(1);
const KEYS: [&str; 4] = ["a", "b", "c", "d"];
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
struct Callers {
    /// Each bit changes one setting.
    switches: u8,
    boots: u64,
    last_request: u64,
    is_stopping: bool,
    /// The unanswered requests, each with its node and the sagas that were known before it.
    open: BTreeMap<RequestId, (NodeId, BTreeSet<SagaId>)>,
    /// The requests whose callers wait for the end of their saga.
    awaiting: BTreeSet<RequestId>,
    /// The sagas for which callers wait, each with the node of those callers.
    waits: BTreeSet<(NodeId, SagaId)>,
    /// The starts that may have taken effect.
    starts: BTreeMap<RequestId, Arc<str>>,
    known: BTreeMap<Arc<str>, SagaId>,
    /// The calls whose functions still run, each with its node.
    running: Vec<(NodeId, Call)>,
    outbox: Requests<Gateway>,
}

/// Runs three gateways under faults. Afterwards every request must have its answer, and every wait its end.
///
/// # Errors
/// The violated property.
#[inline]
pub fn gateway(bytes: &[u8]) -> Outcome {
    let mut u = Unstructured::new(bytes);
    let Ok(&[transport, switches]) = u.bytes(2) else { return Ok(0) };
    let disks = (0..REPLICAS).map(|_| DiskOf::<Gateway>::default()).collect();
    Cluster::start(Callers { switches, ..Callers::default() }, disks, transport)?.run(&mut u)
}

fn wall_time(now: Time) -> WallTime {
    WallTime(0).after(now.since(Time::ZERO))
}

fn is_moving(saga: &Workflow) -> bool {
    matches!(saga.status(true), Status::Running | Status::Compensating)
}

fn any_command(id: RequestId, u: &mut Unstructured<'_>) -> Drawn<Command> {
    let key = Arc::from(*u.choose(&KEYS)?);
    Ok(match u.int_in_range(0..=7)? {
        0 => Command::Get { id, key },
        1 => Command::Cancel { id, key },
        2 => Command::List { id, filter: Filter::All, after: SagaId(0), limit: KEYS.len() },
        3 => Command::Resolve { id, key, step: PIVOT.into(), remedy: Remedy::Retry, unfit: vec![] },
        _ => Command::Start {
            id,
            key,
            name: PLAN.into(),
            version: VERSION,
            input: [u.int_in_range(7..=8)?].into(),
        },
    })
}

impl Callers {
    fn submit(&mut self, node: NodeId, u: &mut Unstructured<'_>, now: Time) -> Drawn<()> {
        self.last_request += 1;
        let id = RequestId(self.last_request);
        let command = any_command(id, u)?;
        let awaits: bool = u.arbitrary()?;
        self.awaiting.extend(awaits.then_some(id));
        if let Command::Start { key, .. } = &command {
            self.starts.insert(id, Arc::clone(key));
        }
        self.open.insert(id, (node, self.known.values().copied().collect()));
        let request = workflow::Request { now: wall_time(now), command };
        self.outbox.push((node, Request::Submit(Submission { request, awaits, fallback: Fallback::Same })));
        Ok(())
    }

    fn send_to_engine(&mut self, node: NodeId, command: Command, now: Time) {
        let request = workflow::Request { now: wall_time(now), command };
        self.outbox.push((node, Request::Replica(on_raft::Request::Inner(request))));
    }

    /// Returns the sagas that were known before the request.
    fn close(&mut self, node: NodeId, id: RequestId) -> Result<BTreeSet<SagaId>, &'static str> {
        let (origin, earlier) = self.open.remove(&id).ok_or(ONE_ANSWER)?;
        ensure(origin == node, ONE_ANSWER).map(|()| earlier)
    }

    fn learn(&mut self, saga: &Workflow) -> Checked {
        let first = *self.known.entry(Arc::clone(&saga.key)).or_insert(saga.id);
        Ok(ensure(first == saga.id, ONE_SAGA)?)
    }

    fn on_reply(&mut self, node: NodeId, reply: workflow::Notice) -> Checked {
        match reply {
            workflow::Notice::Accepted { id, saga, .. } | workflow::Notice::Conflict { id, saga, .. } => {
                self.close(node, id)?;
                if self.awaiting.remove(&id) && is_moving(&saga) {
                    self.waits.insert((node, saga.id));
                }
                self.learn(&saga)
            }
            workflow::Notice::Refused { id, .. } => {
                self.starts.remove(&id);
                Ok(self.close(node, id).map(drop)?)
            }
            workflow::Notice::Listed { id, sagas } => {
                let listed = sagas.iter().map(|saga| saga.id).collect();
                Ok(ensure(self.close(node, id)?.is_subset(&listed), LISTED)?)
            }
            other => Err(format!("{other:?} is no reply")),
        }
    }
}

impl Workload for Callers {
    type Machine = Gateway;

    const MESSAGE_BYTES: usize = 8192;

    fn cluster(&self) -> ClusterId {
        CLUSTER
    }

    fn start(&mut self, me: NodeId, _: Time) -> Result<Config, String> {
        // A crash ends the callers and the functions of its node.
        self.running.retain(|(node, _)| *node != me);
        self.outbox.retain(|(node, _)| *node != me);
        self.open.retain(|_, (node, _)| *node != me);
        self.waits.retain(|(node, _)| *node != me);
        self.is_stopping &= me != STOPPING;
        self.boots += 1;

        let is_set = |bit: u8| self.switches >> bit & 1 == 1;
        let steps = vec![
            PlanStep::new("reserve", Kind::Compensatable, Work::Call, vec![]),
            PlanStep::new(PIVOT, Kind::Pivot, Work::Call, vec![StepId(0)]),
        ];
        let plan = Plan::new(PLAN, VERSION, None, steps).map_err(|error| error.to_string())?;
        let mut engine = workflow::Config::new(CLUSTER, vec![plan], self.boots);
        engine.set_sagas_per_block(if is_set(0) { 1 } else { 2 });
        let mut raft = raft::Config::new(CLUSTER, (0..REPLICAS).map(NodeId));
        raft.trailing_entries = 0;
        raft.max_chunk_bytes = 1000;
        raft.max_append_bytes = 1000;
        let engine = workflow::Member { me: ENGINE, config: engine.into() };
        let mut member = on_raft::Member::new(raft::Member { me, config: raft.into() }, ENGINE, engine);
        member.compact_after_bytes = if is_set(1) { 300 } else { 1 << 20 };
        member.max_pending_steps = if is_set(2) { 2 } else { 1024 };
        member.max_level = if is_set(3) && is_set(4) { u8::from(is_set(5)) } else { u8::MAX };
        Ok(Config {
            member,
            run: self.boots,
            request_timeout: TIMEOUT,
            forwards: !(is_set(6) && is_set(7)),
            drain_time: TIMEOUT,
            may_yield: true,
        })
    }

    fn act(&mut self, node: NodeId, _: &Gateway, u: &mut Unstructured<'_>, now: Time) -> Drawn<()> {
        match u.int_in_range(0..=15)? {
            // The driver passes no request to a node that stops.
            0..=8 if node == STOPPING && self.is_stopping => {}
            0 if node == STOPPING => {
                self.is_stopping = true;
                let drain = workflow::Request { now: wall_time(now), command: Command::DrainWithin(TIMEOUT) };
                self.outbox.push((node, Request::Stop(drain)));
            }
            0..=8 => self.submit(node, u, now)?,
            kind => {
                let (node, call) = self.running.remove(u.choose_index(self.running.len())?);
                let returned = match kind {
                    9 => Returned::Refused("refused".into()),
                    10 => Returned::Unstorable("too large".into()),
                    _ => Returned::Done([1].into()),
                };
                self.send_to_engine(node, call.answer(returned), now);
            }
        }
        Ok(())
    }

    fn take_requests(&mut self, _: Time) -> Result<Requests<Gateway>, String> {
        Ok(take(&mut self.outbox))
    }

    fn on_notice(&mut self, me: NodeId, _: &Gateway, notice: Notice, now: Time) -> Checked {
        match notice {
            Notice::Reply(reply) => self.on_reply(me, reply)?,
            Notice::Failed { id, failure } => {
                self.close(me, id)?;
                if failure != Failure::Unknown {
                    self.starts.remove(&id);
                }
            }
            Notice::WaitEnded { id, saga } => {
                ensure(saga.is_none_or(|saga| saga.id == id && !is_moving(&saga)), AWAITED)?;
                self.waits.remove(&(me, id));
            }
            Notice::Stopped => ensure(self.open.values().all(|(node, _)| *node != me), DRAINED)?,
            Notice::ClockWanted => self.outbox.push((me, Request::Clock(wall_time(now)))),
            Notice::Replica(on_raft::Notice::Inner(workflow::Notice::TimeWanted)) => {
                self.send_to_engine(me, Command::Tick, now);
            }
            Notice::Replica(on_raft::Notice::Inner(workflow::Notice::Call(call))) => {
                self.learn(&call.saga)?;
                self.running.push((me, call));
            }
            // The driver repeats these too. A lost answer would stop its saga.
            Notice::Replica(on_raft::Notice::Full { request }) if request.command != Command::Tick => {
                self.send_to_engine(me, request.command, now);
            }
            Notice::Replica(_) | Notice::YieldDeferred { .. } => {}
        }
        Ok(())
    }

    fn check(&mut self, _: NodeId, gateway: &Gateway, _: Time) -> Checked {
        ensure(self.known.keys().all(|key| self.starts.values().any(|started| started == key)), REJECTED)?;
        gateway.replica().check()?;
        Ok(gateway.replica().machine().map_or(Ok(()), workflow::Engine::check)?)
    }

    fn is_settled(&mut self, _: &[&Gateway], now: Time) -> bool {
        for (node, call) in take(&mut self.running) {
            self.send_to_engine(node, call.answer(Returned::Done([1].into())), now);
        }
        // A stop does not wait for the end of a saga.
        let have_waits_ended = self.waits.iter().all(|(node, _)| *node == STOPPING && self.is_stopping);
        self.open.is_empty() && self.outbox.is_empty() && have_waits_ended
    }
}
