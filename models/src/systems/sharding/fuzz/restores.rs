//! Fuzzing of a restore: the sections of a backup fill a new cluster, while calls are lost and the restore starts again.

use std::collections::BTreeMap;
use std::time::Duration;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::id::{GroupId, NodeId};
use quorate::internal::sharding::{
    Cut, Operation, Read, Rescue, RescueStep, Steward, Submission, Timing, Write,
};
use quorate::raft::{Index, Status};
use quorate::replicated::StateMachine;
use quorate::sharding::{
    Change, Goals, Group, GroupAnswer, GroupCommand, GroupLimits, GroupQuery, GroupResponse, KeyRange,
    Layout, MapCommand, Mover, MoverCall, NodeInfo, Partitioning, ShardMove, StepReply,
};
use quorate_check::fuzz::Outcome;
use quorate_check::spec::ensure;

use crate::sharding::cluster::{Cluster, GROUPS, KEYS, Op, Registers, key};

const WHOLE: &str = "a section of a backup has all of its shards";
const ENDS: &str = "a restore ends once its calls succeed";
const RESTORED: &str = "after a restore, exactly the owner of a key serves it, with the value of the backup";

const NODE: NodeId = NodeId(1);
const FOUNDING_STEPS_MAX: usize = 8;
const CALLS_MAX: usize = 60;

/// The new cluster.
struct Site<'a> {
    layout: Layout,
    groups: BTreeMap<GroupId, Group<Registers>>,
    /// Each byte decides on one fault. There are none after the last byte.
    faults: &'a [u8],
}

/// The first bytes choose the history of the old cluster, and the others choose the faults of the restore.
///
/// # Errors
/// The violated property.
#[inline]
pub fn restores(bytes: &[u8]) -> Outcome {
    let mut u = Unstructured::new(bytes);
    let Ok(old) = any_cluster(&mut u) else { return Ok(0) };
    let cut = Cut::new(old.map.layout()).map_err(|_| WHOLE)?;
    let mut site = Site { layout: founded_for_restore(), groups: BTreeMap::new(), faults: u.take_rest() };
    for (group, shards) in cut.sections() {
        site.restore(&shards, old.group(group))?;
    }
    site.faults = &[];
    for task in Vec::from_iter(site.layout.moves().cloned()) {
        site.run(&task, None);
    }
    for name in KEYS {
        let owner = |layout: &Layout| layout.shard(&key(name)).map(|shard| shard.group).ok_or(RESTORED);
        let expected = old.group(owner(old.map.layout())?).state().query(name);
        let served: Vec<_> = site.groups.iter().filter_map(|(id, it)| Some((*id, read(it, name)?))).collect();
        ensure(served == [(owner(&site.layout)?, expected)], RESTORED)?;
    }
    Ok(site.layout.shard_count() as u64)
}

fn any_cluster(u: &mut Unstructured<'_>) -> Drawn<Cluster> {
    let mut cluster = Cluster::founded(GroupLimits::default(), 0).0;
    for id in 1..=u.int_in_range(0..=8)? {
        let name = *u.choose(&KEYS)?;
        let Some(shard) = cluster.map.layout().shard(&key(name)).cloned() else { continue };
        let change = match u.int_in_range(0..=3)? {
            0 => Change::Split { at: key(name) },
            1 => Change::Move { range: shard.range, from: shard.group, to: *u.choose(&GROUPS)? },
            kind => {
                let op = Op { id, keys: vec![name], is_deletion: kind == 2 };
                cluster.groups.iter_mut().for_each(|group| write(group, op.clone()));
                continue;
            }
        };
        cluster.map.apply(Index(1), MapCommand::Change(change));
        cluster.finish_moves();
    }
    Ok(cluster)
}

/// A write as another node sends it. Only the owner of its key applies it.
fn write(group: &mut Group<Registers>, op: Op) {
    let call = Write::<Registers>::call(Write::<Registers>(op).request(None));
    if let Ok(Submission::Write(command)) = call.and_then(Submission::<Registers>::of) {
        group.apply(Index(1), command);
    }
}

/// A read as another node sends it. `None` if the group refuses it.
#[allow(clippy::option_option, reason = "the answer of a group that serves the key is optional")]
fn read(group: &Group<Registers>, name: u8) -> Option<Option<u32>> {
    let call = Read::<Registers>::call(Read::<Registers>(name).request(None));
    let Ok(Submission::Read(query)) = call.and_then(Submission::<Registers>::of) else { return None };
    Read::<Registers>::output_of_call(Submission::<Registers>::answered(group.query(query))).ok()
}

/// The layout in which all keys are lost, as the leader of the map founds it.
fn founded_for_restore() -> Layout {
    let mut steward = Steward::new(Goals::default(), Timing::default(), Partitioning::Order).restoring(true);
    let mut layout = Layout::default();
    let mut changes = vec![Change::AddNode { id: NODE, node: NodeInfo::new("") }];
    for _ in 0..FOUNDING_STEPS_MAX {
        for change in &changes {
            let _refusal_fails_the_restore = layout.apply(change);
        }
        changes = steward.agenda(&layout, &[(NODE, Status::Voter)]).changes(&mut None);
    }
    layout
}

impl Site<'_> {
    /// Whether a fault happens, which it does for one in `period` values of a byte.
    fn has_fault(&mut self, period: u8) -> bool {
        self.faults.split_off_first().is_some_and(|byte| byte % period == 1)
    }

    /// The operator repeats the restore of a section until it has succeeded.
    fn restore(&mut self, shards: &[KeyRange], copy: &Group<Registers>) -> Result<(), &'static str> {
        loop {
            let may_fail = !self.faults.is_empty();
            let is_of_this_cluster = false;
            let rescue = Rescue::from_backup(shards.into(), copy.clone(), is_of_this_cluster, Duration::ZERO);
            if self.attempt(rescue.map_err(|_| WHOLE)?) {
                return Ok(());
            }
            ensure(may_fail, ENDS)?;
        }
    }

    /// Returns false if the rescue fails, or its process crashes.
    fn attempt(&mut self, mut rescue: Rescue<Registers>) -> bool {
        while !self.has_fault(16) {
            match rescue.next(&self.layout, &[NODE]) {
                Ok(RescueStep::Change(change)) => {
                    if let Ok(epoch) = self.layout.apply(&change)
                        && !self.has_fault(8)
                    {
                        rescue.on_changed(change, epoch);
                    }
                }
                Ok(RescueStep::Run(task)) => {
                    let mover = self.run(&task, Some(&mut rescue));
                    rescue.on_run(mover.call().is_none(), mover.obstacle());
                }
                Ok(RescueStep::Done(_)) => return true,
                Err(_) => return false,
            }
        }
        false
    }

    /// Runs a mover until it ends, or is abandoned. Without a rescue, it is the mover of the destination's leader.
    fn run(&mut self, task: &ShardMove, mut rescue: Option<&mut Rescue<Registers>>) -> Mover {
        let layout = self.layout.clone();
        let mut mover = Mover::new(task.clone()).chunk_bytes(1);
        for _ in 0..CALLS_MAX {
            let Some(call) = mover.call().filter(|_| !self.has_fault(32)) else { break };
            let stand_in = rescue.as_mut().and_then(|rescue| rescue.answer(task, &call, &layout));
            let is_lost = self.has_fault(8);
            match (stand_in, call) {
                (Some(reply), _) => mover.on_group(reply),
                (None, MoverCall::Map(change)) => {
                    let response = self.layout.apply(&change);
                    if is_lost { mover.on_failure(&self.layout) } else { mover.on_map(response) }
                }
                (None, call) => match self.call_group(call).filter(|_| !is_lost) {
                    Some(reply) => mover.on_group(reply),
                    None => mover.on_failure(&self.layout),
                },
            }
        }
        mover
    }

    /// A lost group does not reply.
    fn call_group(&mut self, call: MoverCall) -> Option<StepReply> {
        match call {
            MoverCall::Write(id, step) if self.layout.is_available(id) => {
                let response = self.groups.entry(id).or_default().apply(Index(1), GroupCommand::Step(step));
                if let GroupResponse::Step(reply) = response { Some(reply) } else { None }
            }
            MoverCall::Read(id, export) => {
                let answer = self.groups.get(&id)?.query(GroupQuery::Export(export));
                if let GroupAnswer::Step(reply) = answer { Some(reply) } else { None }
            }
            MoverCall::Write(..) | MoverCall::Map(_) => None,
        }
    }
}
