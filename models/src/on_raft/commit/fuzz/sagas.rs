//! The workload of a workflow engine on a Raft group: callers start and cancel sagas, functions answer, and leaders change.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::on_raft::{Managed, Member, Notice, Request};
use quorate::raft::{self, MemberChange};
use quorate::saga::workflow::{self, Call, Command, Filter, Plan, PlanStep, Returned, WallTime, Work};
use quorate::saga::{Kind, SagaId, StepId, Version};
use quorate::saga_on_raft::EngineOnRaft;
use quorate::time::Time;
use quorate_check::fuzz::Outcome;
use quorate_check::simulate::to_usize;
use quorate_check::spec::ensure;

use crate::targets::cluster::{Checked, Cluster, DiskOf, Requests, Workload};

const ONE_SAGA: &str = "a key names the same saga under every leader";
const FENCED: &str = "no two calls of a step have the same number";
const LISTED: &str = "a list has every saga whose start was accepted before it";

const CLUSTER: ClusterId = ClusterId(1);
const ENGINE: NodeId = NodeId(99);
const REPLICAS: u64 = 3;
const PLAN: &str = "order";
const VERSION: Version = Version(1);

type Node = Managed<EngineOnRaft>;

struct Sagas {
    plan: Plan,
    /// Each bit makes one limit small.
    switches: u8,
    starts: u64,
    accepted: BTreeMap<Arc<str>, SagaId>,
    /// The sagas that each list must have.
    lists: Vec<Vec<SagaId>>,
    numbers: BTreeSet<(SagaId, StepId, u32)>,
    /// The calls whose functions still run, each with its node.
    running: Vec<(NodeId, Call)>,
    outbox: Requests<Node>,
}

/// Runs three replicas of an engine under faults. Afterwards every accepted saga must end, or wait for an operator.
///
/// # Errors
/// The violated property.
#[inline]
pub fn sagas(bytes: &[u8]) -> Outcome {
    let mut u = Unstructured::new(bytes);
    let Ok(&[transport, switches]) = u.bytes(2) else { return Ok(0) };
    let steps = vec![
        PlanStep::new("reserve", Kind::Compensatable, Work::Call, vec![]),
        PlanStep::new("charge", Kind::Pivot, Work::Call, vec![StepId(0)]),
        PlanStep::new("ship", Kind::Retriable, Work::Call, vec![StepId(1)]),
    ];
    let workload = Sagas {
        plan: Plan::new(PLAN, VERSION, None, steps).map_err(|error| error.to_string())?,
        switches,
        starts: 0,
        accepted: BTreeMap::new(),
        lists: Vec::new(),
        numbers: BTreeSet::new(),
        running: Vec::new(),
        outbox: Vec::new(),
    };
    let disks = (0..REPLICAS).map(|_| DiskOf::<Node>::default()).collect();
    Cluster::start(workload, disks, transport)?.run(&mut u)
}

impl Sagas {
    fn send(&mut self, node: NodeId, command: Command, now: Time) {
        let now = WallTime(0).after(now.since(Time::ZERO));
        self.outbox.push((node, Request::Inner(workflow::Request { now, command })));
    }

    fn on_engine(&mut self, node: NodeId, notice: workflow::Notice, now: Time) -> Checked {
        match notice {
            workflow::Notice::Accepted { saga, .. } | workflow::Notice::Settled(saga) => {
                let first = *self.accepted.entry(Arc::clone(&saga.key)).or_insert(saga.id);
                ensure(first == saga.id, ONE_SAGA)?;
            }
            workflow::Notice::Listed { id, sagas } => {
                let mut expected = self.lists.get(to_usize(id.0)).into_iter().flatten();
                ensure(expected.all(|id| sagas.iter().any(|saga| saga.id == *id)), LISTED)?;
            }
            workflow::Notice::Call(call) => {
                ensure(self.numbers.insert((call.saga.id, call.step, call.number)), FENCED)?;
                self.running.push((node, call));
            }
            workflow::Notice::TimeWanted => self.send(node, Command::Tick, now),
            _ => {}
        }
        Ok(())
    }
}

impl Workload for Sagas {
    type Machine = Node;

    const MESSAGE_BYTES: usize = 8192;

    fn cluster(&self) -> ClusterId {
        CLUSTER
    }

    fn start(&mut self, me: NodeId, _: Time) -> Result<Member<workflow::Member>, String> {
        self.running.retain(|(node, _)| *node != me);
        self.starts += 1;
        let either =
            |bit: u8, usual: usize, small: usize| if self.switches >> bit & 1 == 1 { small } else { usual };
        let mut raft = raft::Config::new(CLUSTER, (0..REPLICAS).map(NodeId));
        raft.trailing_entries = 0;
        raft.max_chunk_bytes = either(0, 1000, 64);
        raft.max_cached_entries = either(1, 1000, 2);
        let mut engine = workflow::Config::new(CLUSTER, vec![self.plan.clone()], self.starts);
        engine.set_log_entries_per_saga(either(2, 16, 2) as u64);
        let engine = workflow::Member { me: ENGINE, config: engine.into() };
        let mut member = Member::new(raft::Member { me, config: raft.into() }, ENGINE, engine);
        member.compact_after_bytes = either(3, 1 << 20, 300) as u64;
        member.max_pending_steps = either(4, 1024, 2);
        Ok(member)
    }

    fn act(&mut self, node: NodeId, replica: &Node, u: &mut Unstructured<'_>, now: Time) -> Drawn<()> {
        let leader = replica.node().raft().leader().unwrap_or(node);
        let id = RequestId(self.lists.len() as u64);
        let key = Arc::from(*u.choose(&["a", "b", "c", "d"])?);
        let mut order =
            |change| self.outbox.push((leader, Request::ChangeMembers { id, changes: vec![change] }));
        match u.int_in_range(0..=11)? {
            0 => order(MemberChange::Demote { node }),
            1 => order(MemberChange::Promote { node, replaces: None }),
            2 => self.outbox.push((leader, Request::TransferLeadership { id, to: node })),
            3 => self.send(leader, Command::Cancel { id, key }, now),
            4 => {
                self.lists.push(self.accepted.values().copied().collect());
                self.send(node, Command::List { id, filter: Filter::All, after: SagaId(0), limit: 9 }, now);
            }
            5..=7 => {
                let start =
                    Command::Start { id, key, name: PLAN.into(), version: VERSION, input: [7].into() };
                self.send(leader, start, now);
            }
            _ => {
                let (node, call) = self.running.remove(u.choose_index(self.running.len())?);
                let returned = match u.int_in_range(0..=5)? {
                    0 => Returned::Refused("refused".into()),
                    1 => Returned::Failed("failed".into()),
                    _ => Returned::Done([1].into()),
                };
                self.send(node, call.answer(returned), now);
            }
        }
        Ok(())
    }

    fn take_requests(&mut self, _: Time) -> Result<Requests<Node>, String> {
        Ok(take(&mut self.outbox))
    }

    fn on_notice(
        &mut self,
        me: NodeId,
        _: &Node,
        notice: Notice<workflow::Request, workflow::Notice>,
        now: Time,
    ) -> Checked {
        match notice {
            Notice::Inner(notice) => self.on_engine(me, notice, now)?,
            Notice::Full { request } if matches!(request.command, Command::Answer { .. } | Command::Tick) => {
                self.send(me, request.command, now);
            }
            Notice::RecoveryFailed(_) | Notice::SnapshotFailed | Notice::UnreadableRecord => {
                return Err(format!("{me} reports {notice:?} in a cluster without defects"));
            }
            _ => {}
        }
        Ok(())
    }

    fn check(&mut self, _: NodeId, replica: &Node, _: Time) -> Checked {
        replica.node().check()?;
        Ok(replica.node().machine().map_or(Ok(()), workflow::Engine::check)?)
    }

    /// The leader has every accepted saga, none of them runs, and all replicas have the same records.
    fn is_settled(&mut self, replicas: &[&Node], now: Time) -> bool {
        for (node, call) in take(&mut self.running) {
            self.send(node, call.answer(Returned::Done([1].into())), now);
        }
        let Some(engine) = replicas.iter().find_map(|replica| replica.node().machine()) else { return false };
        let is_at_rest = |id: &SagaId| {
            engine.sagas().any(|saga| saga.id == *id && (saga.ended_at.is_some() || !saga.stuck().is_empty()))
        };
        let first = replicas[0].node().committed();
        self.accepted.values().all(is_at_rest) && replicas.iter().all(|it| it.node().committed() == first)
    }
}
